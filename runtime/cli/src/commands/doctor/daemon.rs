//! `anthill doctor --server`: checks a daemon's health, and suggests fixes.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::{FleetNode, LinkState};
use anthill_contracts::ports::operations::{
    DaemonHealth, Degradation, Hold, IdentityProvider, TenantRow, WorkScope,
};
use anthill_contracts::ports::services::CallerServices;
use anthill_scheduling::periods::nearly_spent;

use super::{DoctorCheck, DoctorVerdict, print_checks};
use crate::commands::GlobalOptions;
use crate::commands::hold::{describe_level, tenant_option};
use crate::commands::tenant::format_disk_usage;
use crate::console::{CommandFailure, Console};
use crate::invocation::CliInvocation;
use crate::{blocking, boot, connect, display};

/// The exit code if a problem prevents the daemon from working.
const EXIT_UNHEALTHY: u8 = 7;

/// The replication lag, in facts, that triggers a warning. Some facts are always in transit.
const LAG_WARNING_FACTS: u64 = 1000;

/// Warn if a node's certificate expires within this time. By then, its renewal is three days overdue.
const CERTIFICATE_WARNING_MS: u64 = 7 * 24 * 60 * 60 * 1000;

/// Queries the daemon, prints the results, and returns the exit code.
pub(super) fn doctor(common: &GlobalOptions, console: &mut Console) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on(async {
        let services = connect::require_daemon(&setting, None).await?;
        let checks = DaemonReport::fetch(&services)
            .await?
            .checks(&setting.call, boot::clock().now());
        print_checks(&checks, &[], console)?;
        let is_well = checks.iter().all(|check| check.verdict != DoctorVerdict::Failure);
        Ok(if is_well { 0 } else { EXIT_UNHEALTHY })
    })
}

/// A daemon's health, holds, degradation levels, tenants and fleet.
#[derive(Debug, Clone)]
pub(in crate::commands) struct DaemonReport {
    pub(in crate::commands) health: DaemonHealth,
    pub(in crate::commands) holds: Result<Vec<Hold>, UserError>,
    pub(in crate::commands) levels: Result<Vec<Degradation>, UserError>,
    pub(in crate::commands) tenants: Result<Vec<TenantRow>, UserError>,
    pub(in crate::commands) nodes: Result<Vec<FleetNode>, UserError>,
}

impl DaemonReport {
    /// Queries a daemon. Fails if the health query does; other errors are stored in their fields.
    pub(in crate::commands) async fn fetch(services: &CallerServices) -> Result<Self, UserError> {
        Ok(Self {
            health: services.upkeep.health().await?,
            holds: services.holds.list().await,
            levels: services.holds.degraded().await,
            tenants: services.tenants.tenants().await,
            nodes: services.fleet.nodes().await,
        })
    }

    /// Evaluates the report. `call` formats the suggested commands.
    pub(in crate::commands) fn checks(&self, call: &CliInvocation, now: Timestamp) -> Vec<DoctorCheck> {
        let mut checks = health_checks(&self.health, call);
        checks.extend(row_checks("holds", &self.holds, |hold| {
            Some(hold_check(hold, call))
        }));
        checks.extend(row_checks("levels", &self.levels, |row| {
            Some(degradation_check(row, call))
        }));
        checks.extend(row_checks("tenants", &self.tenants, |row| {
            budget_check(row, call)
        }));
        checks.extend(
            self.tenants
                .iter()
                .flatten()
                .filter_map(|row| disk_quota_check(row, call)),
        );
        checks.extend(fleet_checks(&self.nodes, now));
        checks
    }
}

fn health_checks(health: &DaemonHealth, call: &CliInvocation) -> Vec<DoctorCheck> {
    let DaemonHealth {
        hindrances,
        version,
        up_ms,
        jobs,
        warnings,
        identity_providers,
    } = health;
    let up = display::duration(*up_ms);
    let jobs = display::count_with_noun(*jobs, "job");
    let about = format!("version {version}, up for {up}, running {jobs}");
    let verdict = if hindrances.is_empty() {
        DoctorCheck::new("health", DoctorVerdict::Good, "all components are healthy")
    } else {
        DoctorCheck::new("health", DoctorVerdict::Failure, hindrances.join("; "))
    };
    let mut checks = vec![DoctorCheck::new("daemon", DoctorVerdict::Good, about), verdict];
    let warned = warnings
        .iter()
        .map(|warning| DoctorCheck::new("attention", DoctorVerdict::Warning, call.text(warning)));
    checks.extend(warned);
    checks.extend(identity_providers.iter().map(identity_provider_check));
    checks
}

/// Checks that an identity provider's tokens can be verified. A failure is only a warning, because callers
/// with API keys are unaffected.
fn identity_provider_check(provider: &IdentityProvider) -> DoctorCheck {
    let name = format!("tokens of {}", provider.name);
    match &provider.trouble {
        None => DoctorCheck::new(
            &name,
            DoctorVerdict::Good,
            "the identity provider's keys are available",
        ),
        Some(trouble) => {
            let key = format!("serve.oidc.{}.issuer", provider.name);
            let detail = format!(
                "cannot fetch the identity provider's keys: {trouble}; check `{key}` and the network connection"
            );
            DoctorCheck::new(&name, DoctorVerdict::Warning, detail)
        }
    }
}

/// Maps rows to checks, or returns one failed check if the daemon could not list them.
fn row_checks<T>(
    name: &str,
    rows: &Result<Vec<T>, UserError>,
    tell: impl Fn(&T) -> Option<DoctorCheck>,
) -> Vec<DoctorCheck> {
    match rows {
        Ok(rows) => rows.iter().filter_map(tell).collect(),
        Err(problem) => vec![DoctorCheck::failed(name, problem.clone())],
    }
}

fn hold_check(hold: &Hold, call: &CliInvocation) -> DoctorCheck {
    let since = display::timestamp(hold.since);
    let detail = format!("{} by {} since {since}", hold.scope, hold.by);
    let detail = with_reason(detail, &hold.because);
    let next = format!("resume {}{}", hold.scope, tenant_option(hold.tenant.as_ref()));
    let next = call.command(&next);
    // Callers restricted to one tenant see these holds but cannot lift them, so say who can.
    let who = match (&hold.tenant, &hold.scope) {
        (None, WorkScope::All | WorkScope::Tenant(_) | WorkScope::Provider(_)) => {
            ", which only an operator of all tenants may run"
        }
        _ => "",
    };
    DoctorCheck::new(
        "held back",
        DoctorVerdict::Warning,
        format!("{detail}; lift the hold with `{next}`{who}"),
    )
}

fn degradation_check(row: &Degradation, call: &CliInvocation) -> DoctorCheck {
    let level = describe_level(row.level);
    let since = display::timestamp(row.since);
    let detail = format!("{} at level {level}, by {} since {since}", row.scope, row.by);
    let detail = with_reason(detail, &row.because);
    let next = format!("degrade 0 {}{}", row.scope, tenant_option(row.tenant.as_ref()));
    let next = call.command(&next);
    DoctorCheck::new(
        "degraded",
        DoctorVerdict::Warning,
        format!(
            "{detail}; levels set by a rule reset automatically; reset an operator's level with `{next}`"
        ),
    )
}

fn with_reason(detail: String, because: &str) -> String {
    if because.is_empty() {
        return detail;
    }
    // Tenant operators write this text. Forcing it onto one line prevents it from faking another check.
    format!("{detail}: {}", display::sanitize_line(because))
}

/// Warns if a tenant has spent 90 % of a budget. Its next call may be rejected, because it could cost more than
/// remains.
fn budget_check(row: &TenantRow, call: &CliInvocation) -> Option<DoctorCheck> {
    let (period, dimension) = nearly_spent(&row.budget, [&row.hour, &row.today, &row.month])?;
    let period = period.as_str();
    let reload = call.command("reload");
    let detail = format!(
        "its {dimension} budget for this {period} is exhausted or nearly exhausted: its jobs wait until the period ends, or \
         until you raise `serve.tenants.{}.budget.{period}` and run `{reload}`",
        row.tenant
    );
    Some(DoctorCheck::new(
        &format!("tenant {}", row.tenant),
        DoctorVerdict::Warning,
        detail,
    ))
}

/// Warns if a tenant's jobs have used up its disk quota, so that it cannot start another.
fn disk_quota_check(row: &TenantRow, call: &CliInvocation) -> Option<DoctorCheck> {
    row.bytes_max.filter(|most| row.bytes >= *most)?;
    let taken = format_disk_usage(row);
    let tenant = &row.tenant;
    let gc = call.command("gc");
    let reload = call.command("reload");
    let detail = format!(
        "its jobs use {taken} on disk; new jobs are rejected until `{gc}` removes finished ones, or you raise \
         `serve.tenants.{tenant}.jobs_bytes_max` and run `{reload}`"
    );
    Some(DoctorCheck::new(
        &format!("tenant {tenant}"),
        DoctorVerdict::Warning,
        detail,
    ))
}

/// Checks the fleet, if the daemon belongs to one.
fn fleet_checks(nodes: &Result<Vec<FleetNode>, UserError>, now: Timestamp) -> Vec<DoctorCheck> {
    let nodes = match nodes {
        Ok(nodes) => nodes,
        Err(problem) if problem.code == &codes::FLEET_NONE => return Vec::new(),
        Err(problem) => return vec![DoctorCheck::failed("fleet", problem.clone())],
    };
    if !nodes.iter().any(|node| node.state == LinkState::Here) {
        let detail = "this node was revoked, and other nodes reject it; the machine can join as a new node with a different \
         `--data-dir`";
        return vec![DoctorCheck::new("fleet", DoctorVerdict::Warning, detail)];
    }
    let checks: Vec<DoctorCheck> = nodes.iter().filter_map(|node| node_check(node, now)).collect();
    if !checks.is_empty() {
        return checks;
    }
    if nodes.iter().any(|node| node.state == LinkState::Unknown) {
        let detail = "this node cannot reach any other node; operators of all tenants can see why";
        return vec![DoctorCheck::new("fleet", DoctorVerdict::Warning, detail)];
    }
    let members = nodes.iter().filter(|node| node.state != LinkState::Revoked);
    let detail = format!(
        "{}, all up",
        display::count_with_noun(members.count() as u64, "node")
    );
    vec![DoctorCheck::new("fleet", DoctorVerdict::Good, detail)]
}

/// Warns about a node that is unreachable or lagging, or whose certificate is expiring. Skips revoked nodes, because
/// they are expected to be down. Also skips nodes whose state is unknown, because the check of the local node reports
/// the cause of that.
fn node_check(node: &FleetNode, now: Timestamp) -> Option<DoctorCheck> {
    let why = node.problem.as_deref().unwrap_or_default();
    let link = match node.state {
        LinkState::Revoked | LinkState::Unknown => return None,
        LinkState::Down => {
            let since = node
                .since
                .map(|since| format!(" since {}", display::timestamp(since)));
            let away = with_reason(format!("unreachable{}", since.unwrap_or_default()), why);
            Some(format!("{away}; check that `anthill serve` is running there"))
        }
        LinkState::Up => node
            .problem
            .as_ref()
            .map(|_| with_reason("a link is down; reconnecting".to_owned(), why)),
        LinkState::Here => node
            .problem
            .as_ref()
            .map(|_| display::sanitize_line(why).into_owned()),
    };
    let lag = node.lag.filter(|lag| *lag >= LAG_WARNING_FACTS).map(|lag| {
        let facts = display::count_with_noun(lag, "fact");
        format!("{facts} from this node not received yet; replication catches up automatically")
    });
    let ends = node.certificate_ends;
    let certificate = (ends.0 < now.0.saturating_add(CERTIFICATE_WARNING_MS)).then(|| {
        let word = if ends <= now { "expired" } else { "expires" };
        let when = display::timestamp(ends);
        format!("its certificate {word} at {when}; it can rejoin with a new token")
    });
    let told: Vec<String> = link.into_iter().chain(lag).chain(certificate).collect();
    let name = format!("node {}", display::sanitize_line(&node.name));
    (!told.is_empty()).then(|| DoctorCheck::new(&name, DoctorVerdict::Warning, told.join("; ")))
}

#[cfg(test)]
mod tests;
