//! `anthill doctor --server`: checks a daemon's health, and suggests fixes.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::colony::Colony;
use anthill_contracts::ports::fleet::{FleetNode, LinkState};
use anthill_contracts::ports::operations::{Degradation, Health, Hold, IdentityProvider, Scope, TenantRow};
use anthill_scheduling::periods::nearly_spent;

use super::{Check, Verdict, show};
use crate::call::Call;
use crate::commands::Common;
use crate::commands::hold::{in_words, option_for};
use crate::commands::tenant::on_disk;
use crate::console::{Console, Failure};
use crate::{blocking, boot, connect, words};

/// The exit code if a problem prevents the daemon from working.
const UNWELL: u8 = 7;

/// The replication lag, in facts, that triggers a warning. Some facts are always in transit.
const FACTS_BEHIND: u64 = 1000;

/// Warn if a node's certificate expires within this time. Renewal is due three days before that.
const CERTIFICATE_LEFT_MS: u64 = 7 * 24 * 60 * 60 * 1000;

/// Queries the daemon, prints the results, and returns the exit code.
pub(super) fn doctor(common: &Common, console: &mut Console) -> Result<u8, Failure> {
    let setting = common.begin(None)?;
    blocking::block_on(async {
        let colony = connect::daemon(&setting, None).await?;
        let checks = Report::of(&colony)
            .await?
            .checks(&setting.call, boot::clock().now());
        show(&checks, &[], console)?;
        let is_well = checks.iter().all(|check| check.verdict != Verdict::Failure);
        Ok(if is_well { 0 } else { UNWELL })
    })
}

/// A daemon's health, holds, degradation levels, tenants and fleet.
#[derive(Debug, Clone)]
pub(in crate::commands) struct Report {
    pub(in crate::commands) health: Health,
    pub(in crate::commands) holds: Result<Vec<Hold>, UserError>,
    pub(in crate::commands) levels: Result<Vec<Degradation>, UserError>,
    pub(in crate::commands) tenants: Result<Vec<TenantRow>, UserError>,
    pub(in crate::commands) nodes: Result<Vec<FleetNode>, UserError>,
}

impl Report {
    /// Queries a daemon. Fails if the health query does; other errors are stored in their fields.
    pub(in crate::commands) async fn of(colony: &Colony) -> Result<Self, UserError> {
        Ok(Self {
            health: colony.upkeep.health().await?,
            holds: colony.holds.list().await,
            levels: colony.holds.degraded().await,
            tenants: colony.tenants.tenants().await,
            nodes: colony.fleet.nodes().await,
        })
    }

    /// Evaluates the report. `call` formats the suggested commands.
    pub(in crate::commands) fn checks(&self, call: &Call, now: Timestamp) -> Vec<Check> {
        let mut checks = health(&self.health, call);
        checks.extend(listed("holds", &self.holds, |hold| Some(held(hold, call))));
        checks.extend(listed("levels", &self.levels, |row| Some(degraded(row, call))));
        checks.extend(listed("tenants", &self.tenants, |row| at_limit(row, call)));
        checks.extend(self.tenants.iter().flatten().filter_map(|row| full(row, call)));
        checks.extend(fleet(&self.nodes, now));
        checks
    }
}

fn health(health: &Health, call: &Call) -> Vec<Check> {
    let Health {
        hindrances,
        version,
        up_ms,
        jobs,
        warnings,
        identity_providers,
    } = health;
    let up = words::time(*up_ms);
    let jobs = words::counted(*jobs, "job");
    let about = format!("version {version}, up for {up}, running {jobs}");
    let verdict = if hindrances.is_empty() {
        Check::new("health", Verdict::Good, "all components are healthy")
    } else {
        Check::new("health", Verdict::Failure, hindrances.join("; "))
    };
    let mut checks = vec![Check::new("daemon", Verdict::Good, about), verdict];
    let warned = warnings
        .iter()
        .map(|warning| Check::new("attention", Verdict::Warning, call.text(warning)));
    checks.extend(warned);
    checks.extend(identity_providers.iter().map(reached));
    checks
}

/// Checks that an identity provider's tokens can be verified. At worst a warning, because callers with API keys are
/// unaffected.
fn reached(provider: &IdentityProvider) -> Check {
    let name = format!("tokens of {}", provider.name);
    match &provider.trouble {
        None => Check::new(&name, Verdict::Good, "the identity provider's keys are available"),
        Some(trouble) => {
            let key = format!("serve.oidc.{}.issuer", provider.name);
            let detail = format!(
                "cannot fetch the identity provider's keys: {trouble}; check `{key}` and the network connection"
            );
            Check::new(&name, Verdict::Warning, detail)
        }
    }
}

/// Maps rows to checks, or returns one failed check if the daemon could not list them.
fn listed<T>(name: &str, rows: &Result<Vec<T>, UserError>, tell: impl Fn(&T) -> Option<Check>) -> Vec<Check> {
    match rows {
        Ok(rows) => rows.iter().filter_map(tell).collect(),
        Err(problem) => vec![Check::failed(name, problem.clone())],
    }
}

fn held(hold: &Hold, call: &Call) -> Check {
    let since = words::moment(hold.since);
    let detail = format!("{} by {} since {since}", hold.scope, hold.by);
    let detail = with_reason(detail, &hold.because);
    let next = format!("resume {}{}", hold.scope, option_for(hold.tenant.as_ref()));
    let next = call.command(&next);
    // Callers restricted to one tenant also see these holds.
    let who = match (&hold.tenant, &hold.scope) {
        (None, Scope::All | Scope::Tenant(_) | Scope::Provider(_)) => {
            ", which only an operator of all tenants may run"
        }
        _ => "",
    };
    Check::new(
        "held back",
        Verdict::Warning,
        format!("{detail}; lift the hold with `{next}`{who}"),
    )
}

fn degraded(row: &Degradation, call: &Call) -> Check {
    let level = in_words(row.level);
    let since = words::moment(row.since);
    let detail = format!("{} at level {level}, by {} since {since}", row.scope, row.by);
    let detail = with_reason(detail, &row.because);
    let next = format!("degrade 0 {}{}", row.scope, option_for(row.tenant.as_ref()));
    let next = call.command(&next);
    Check::new(
        "degraded",
        Verdict::Warning,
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
    format!("{detail}: {}", words::name(because))
}

/// Warns if a tenant has spent 90 % of a budget. Its next call may be rejected, because it could cost more than
/// remains.
fn at_limit(row: &TenantRow, call: &Call) -> Option<Check> {
    let (period, dimension) = nearly_spent(&row.budget, [&row.hour, &row.today, &row.month])?;
    let period = period.as_str();
    let reload = call.command("reload");
    let detail = format!(
        "its {dimension} budget for this {period} is exhausted or nearly exhausted: its jobs wait until the period ends, or \
         until you raise `serve.tenants.{}.budget.{period}` and run `{reload}`",
        row.tenant
    );
    Some(Check::new(
        &format!("tenant {}", row.tenant),
        Verdict::Warning,
        detail,
    ))
}

/// Warns if a tenant's jobs have used up its disk quota, so that it cannot start another.
fn full(row: &TenantRow, call: &Call) -> Option<Check> {
    row.bytes_max.filter(|most| row.bytes >= *most)?;
    let taken = on_disk(row);
    let tenant = &row.tenant;
    let gc = call.command("gc");
    let reload = call.command("reload");
    let detail = format!(
        "its jobs use {taken} on disk; new jobs are rejected until `{gc}` removes finished ones, or you raise \
         `serve.tenants.{tenant}.jobs_bytes_max` and run `{reload}`"
    );
    Some(Check::new(&format!("tenant {tenant}"), Verdict::Warning, detail))
}

/// Checks the fleet, if the daemon belongs to one.
fn fleet(nodes: &Result<Vec<FleetNode>, UserError>, now: Timestamp) -> Vec<Check> {
    let nodes = match nodes {
        Ok(nodes) => nodes,
        Err(problem) if problem.code == &codes::FLEET_NONE => return Vec::new(),
        Err(problem) => return vec![Check::failed("fleet", problem.clone())],
    };
    if !nodes.iter().any(|node| node.state == LinkState::Here) {
        let detail = "this node was revoked, and other nodes reject it; the machine can join as a new node with a different \
         `--data-dir`";
        return vec![Check::new("fleet", Verdict::Warning, detail)];
    }
    let checks: Vec<Check> = nodes.iter().filter_map(|node| in_fleet(node, now)).collect();
    if !checks.is_empty() {
        return checks;
    }
    if nodes.iter().any(|node| node.state == LinkState::Unknown) {
        let detail = "this node cannot reach any other node; operators of all tenants can see why";
        return vec![Check::new("fleet", Verdict::Warning, detail)];
    }
    let members = nodes.iter().filter(|node| node.state != LinkState::Revoked);
    let detail = format!("{}, all up", words::counted(members.count() as u64, "node"));
    vec![Check::new("fleet", Verdict::Good, detail)]
}

/// Warns about a node that is unreachable or lagging, or whose certificate is expiring. Revoked nodes are expected to
/// be down. If other nodes' state is unknown, the cause is reported on the local node.
fn in_fleet(node: &FleetNode, now: Timestamp) -> Option<Check> {
    let why = node.problem.as_deref().unwrap_or_default();
    let link = match node.state {
        LinkState::Revoked | LinkState::Unknown => return None,
        LinkState::Down => {
            let since = node.since.map(|since| format!(" since {}", words::moment(since)));
            let away = with_reason(format!("unreachable{}", since.unwrap_or_default()), why);
            Some(format!("{away}; check that `anthill serve` is running there"))
        }
        LinkState::Up => node
            .problem
            .as_ref()
            .map(|_| with_reason("a link is down; reconnecting".to_owned(), why)),
        LinkState::Here => node.problem.as_ref().map(|_| words::name(why).into_owned()),
    };
    let lag = node.lag.filter(|lag| *lag >= FACTS_BEHIND).map(|lag| {
        let facts = words::counted(lag, "fact");
        format!("{facts} from this node not received yet; replication catches up automatically")
    });
    let ends = node.certificate_ends;
    let certificate = (ends.0 < now.0.saturating_add(CERTIFICATE_LEFT_MS)).then(|| {
        let word = if ends <= now { "expired" } else { "expires" };
        let when = words::moment(ends);
        format!("its certificate {word} at {when}; it can rejoin with a new token")
    });
    let told: Vec<String> = link.into_iter().chain(lag).chain(certificate).collect();
    let name = format!("node {}", words::name(&node.name));
    (!told.is_empty()).then(|| Check::new(&name, Verdict::Warning, told.join("; ")))
}

#[cfg(test)]
mod tests;
