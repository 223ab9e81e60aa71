//! `anthill pause`, `kill`, `resume` and `degrade`: manages a daemon's holds and degradation levels.
//!
//! These commands require a daemon. Without one there is nothing to hold, because work starts only when the user runs a
//! command.

use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::ports::operations::{
    Degradation, DegradeRequest, Hold, HoldControl, HoldRequest, WorkScope,
};
use anthill_contracts::ports::services::JobReads;
use clap::builder::TypedValueParser as _;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::commands::{GlobalOptions, prefix};
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::{blocking, connect, display, notices, tables};

/// Maximum length of a reason in a table, in characters.
const REASON_CHARS_MAX: usize = 60;

/// `anthill pause`, `anthill kill`, `anthill resume` and `anthill degrade`.
#[derive(Debug, Subcommand)]
pub enum HoldCommand {
    /// Pause work in a scope, or list current holds and degradation levels
    ///
    /// No new work starts in the scope; calls and programs in flight may finish. Jobs that reach paused work pause too,
    /// and resume automatically after `anthill resume SCOPE`. Without a scope, lists the holds and degradation levels.
    Pause {
        /// `all`, `effects` (all writes), `draft` (draft mode), `triggers`, `tenant:NAME`, `job:JOB`, `bundle:NAME`, `role:NAME`, `tool:NAME` or `provider:NAME`
        #[arg(value_parser = parse_scope)]
        scope: Option<ScopeArgument>,
        /// The hold's reason and tenant.
        #[command(flatten)]
        about: HoldOptions,
    },
    /// Pause work in a scope and abort its calls and programs in flight
    ///
    /// A write that is aborted in flight is in doubt until `anthill effect resolve` records its outcome.
    Kill {
        /// `all`, `effects` (all writes), `tenant:NAME`, `job:JOB`, `bundle:NAME`, `role:NAME`, `tool:NAME` or `provider:NAME`
        #[arg(value_parser = parse_scope)]
        scope: ScopeArgument,
        /// The hold's reason and tenant.
        #[command(flatten)]
        about: HoldOptions,
    },
    /// Lift a hold and resume the jobs that it paused
    Resume {
        /// Scope as listed by `anthill pause`, such as `effects`, or a provider that has failed
        #[arg(value_parser = parse_scope)]
        scope: ScopeArgument,
        /// Lift the hold placed by a caller of this tenant
        #[arg(long, value_name = "NAME")]
        tenant: Option<TenantId>,
    },
    /// Set a degradation level to slow work down instead of stopping it
    ///
    /// Level 0 restores normal operation. Each level includes the ones before it. Tasks that have already started are
    /// not affected.
    ///
    /// 1: Each job runs half as many agents concurrently.
    ///
    /// 2: Workers start with the smallest model in their list and do not escalate.
    ///
    /// 3: Worker prompts are limited to half of `work.context_tokens_max`.
    ///
    /// 4: Models are not offered tools that access the network; programs keep theirs.
    Degrade {
        /// Degradation level, 0 to 4
        #[arg(value_parser = clap::value_parser!(u8).try_map(DegradationLevel::try_from))]
        level: DegradationLevel,
        /// `all` or `tenant:NAME`
        #[arg(default_value = "all")]
        scope: WorkScope,
        /// Reason for the change
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
        /// Apply only to this tenant's work, as if set by its own operators
        #[arg(long, value_name = "NAME")]
        tenant: Option<TenantId>,
    },
}

/// The options shared by `pause` and `kill`.
#[derive(Debug, Args)]
pub struct HoldOptions {
    /// Reason for the hold, shown on the jobs that it pauses
    #[arg(long, value_name = "TEXT", requires = "scope")]
    pub because: Option<String>,
    /// Apply only to this tenant's work
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<TenantId>,
}

/// A hold's scope, as given on the command line.
#[derive(Debug, Clone)]
pub enum ScopeArgument {
    /// A scope that needs no job lookup. This includes a full job ID, so that a hold on a deleted job can still be
    /// lifted.
    Known(WorkScope),
    /// A job's name or ID prefix.
    Job(String),
}

impl ScopeArgument {
    /// Resolves the scope, looking up the job if necessary.
    async fn resolve(self, jobs: &dyn JobReads) -> Result<WorkScope, CommandFailure> {
        match self {
            Self::Known(scope) => Ok(scope),
            Self::Job(job) => Ok(WorkScope::Job(prefix::resolve_job(jobs, &job).await?)),
        }
    }
}

/// Parses a scope. A bare job ID is accepted as that job's scope.
fn parse_scope(text: &str) -> Result<ScopeArgument, String> {
    if let Ok(job_id) = text.parse::<JobId>() {
        return Ok(ScopeArgument::Known(WorkScope::Job(job_id)));
    }
    let id = Some(text).filter(|text| text.starts_with("job_"));
    let job = text.strip_prefix("job:").filter(|job| !job.is_empty()).or(id);
    match (text.parse::<WorkScope>(), job) {
        (Ok(scope), _) => Ok(ScopeArgument::Known(scope)),
        (Err(_), Some(job)) => Ok(ScopeArgument::Job(job.to_owned())),
        (Err(invalid), None) => Err(invalid),
    }
}

pub(super) fn perform(
    common: &GlobalOptions,
    command: HoldCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on(async {
        let (scope, about, cuts_off) = match command {
            HoldCommand::Pause { scope: None, about } => {
                let holds = connect::require_daemon(&setting, about.tenant).await?.holds;
                return print_list(&holds.list().await?, &holds.degraded().await?, console);
            }
            HoldCommand::Pause {
                scope: Some(scope),
                about,
            } => (scope, about, false),
            HoldCommand::Kill { scope, about } => (scope, about, true),
            HoldCommand::Resume { scope, tenant } => {
                let services = connect::require_daemon(&setting, tenant).await?;
                let scope = scope.resolve(&*services.jobs).await?;
                return resume(&*services.holds, scope, console).await;
            }
            HoldCommand::Degrade {
                level,
                scope,
                because,
                tenant,
            } => {
                let holds = connect::require_daemon(&setting, tenant).await?.holds;
                let request = DegradeRequest {
                    scope,
                    level,
                    because: because.unwrap_or_default(),
                };
                return print_level(&holds.degrade(request).await?, console);
            }
        };
        let services = connect::require_daemon(&setting, about.tenant.clone()).await?;
        let request = HoldRequest {
            scope: scope.resolve(&*services.jobs).await?,
            because: about.because.unwrap_or_default(),
            cuts_off,
        };
        let hold = services.holds.hold(request).await?;
        print_hold(&setting, &hold, about.tenant, console)
    })
}

fn print_list(rows: &[Hold], degraded: &[Degradation], console: &mut Console) -> Result<u8, CommandFailure> {
    if console.is_json() {
        console.document(&json!({ "holds": rows, "degraded": degraded }))?;
        return Ok(0);
    }
    let mut table = tables::table(["SCOPE", "APPLIES TO", "SINCE", "BY", "REASON"]);
    for row in rows {
        table.add_row([
            row.scope.to_string(),
            tenant_label(row.tenant.as_ref()),
            display::timestamp(row.since),
            row.by.clone(),
            display::shorten(&row.because, REASON_CHARS_MAX),
        ]);
    }
    console.line(tables::render(&table))?;
    if degraded.is_empty() {
        return Ok(0);
    }
    let mut levels = tables::table(["LEVEL", "SCOPE", "APPLIES TO", "SINCE", "BY", "REASON"]);
    for row in degraded {
        levels.add_row([
            describe_level(row.level),
            row.scope.to_string(),
            tenant_label(row.tenant.as_ref()),
            display::timestamp(row.since),
            row.by.clone(),
            display::shorten(&row.because, REASON_CHARS_MAX),
        ]);
    }
    console.line("")?;
    console.line(tables::render(&levels))?;
    Ok(0)
}

/// Formats the `APPLIES TO` column.
fn tenant_label(tenant: Option<&TenantId>) -> String {
    tenant.map_or_else(|| "all tenants".to_owned(), |tenant| format!("tenant {tenant}"))
}

/// Returns the `--tenant` option for a suggested command, or an empty string.
pub(super) fn tenant_option(tenant: Option<&TenantId>) -> String {
    tenant.map_or_else(String::new, |tenant| format!(" --tenant {tenant}"))
}

/// Formats a level with its meaning, such as `2: the smallest models`.
pub(super) fn describe_level(level: DegradationLevel) -> String {
    format!("{}: {}", u8::from(level), level.description())
}

fn warn(warning: Option<&str>) {
    if let Some(warning) = warning {
        notices::notice(&format!("warning: {warning}"));
    }
}

/// Prints the new degradation level.
fn print_level(degradation: &Degradation, console: &mut Console) -> Result<u8, CommandFailure> {
    warn(degradation.warning.as_deref());
    if console.is_json() {
        console.document(degradation)?;
        return Ok(0);
    }
    let Degradation { scope, level, .. } = degradation;
    console.line(format!("{scope} now runs at level {}", describe_level(*level)))?;
    Ok(0)
}

/// Prints a new hold and the command that lifts it.
fn print_hold(
    setting: &CommandContext,
    hold: &Hold,
    tenant: Option<TenantId>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    warn(hold.warning.as_deref());
    if console.is_json() {
        console.document(hold)?;
        return Ok(0);
    }
    let option = tenant_option(tenant.as_ref());
    let lifting = setting.call.command(&format!("resume {}{option}", hold.scope));
    let only = tenant.map_or_else(String::new, |tenant| format!(" for tenant {tenant}"));
    console.line(format!(
        "{} is paused{only}; lift the hold with `{lifting}`",
        hold.scope
    ))?;
    Ok(0)
}

/// Lifts a hold and lists the remaining ones, which may still block a job.
async fn resume(
    holds: &dyn HoldControl,
    scope: WorkScope,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    holds.lift(scope.clone()).await?;
    let rest = holds.list().await?;
    if console.is_json() {
        console.document(&json!({ "lifted": scope, "holds": rest }))?;
        return Ok(0);
    }
    console.line(format!(
        "lifted the hold on {scope}; the jobs that it paused resume"
    ))?;
    if !rest.is_empty() {
        let rest: Vec<String> = rest.iter().map(|hold| hold.scope.to_string()).collect();
        console.line(format!("still paused: {}", rest.join(", ")))?;
    }
    Ok(0)
}
