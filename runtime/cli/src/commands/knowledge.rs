//! `anthill knowledge`: inspects and curates learned signals, with their origins and measured effects.
//!
//! The commands go through the data directory's daemon if one is running. Otherwise, reads can run alongside any other
//! process, while changes need exclusive access to the directory, as a job does.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{SignalId, TenantId};
use anthill_contracts::knowledge::external::PinRequest;
use anthill_contracts::knowledge::report::{
    KnowledgeStats, RevocationRequest, RevocationTarget, SignalContribution, SignalFilter,
};
use anthill_contracts::knowledge::signal::{
    EXAMPLE_PREFIX, OBJECTION_PREFIX, Polarity, Proposal, SignalBody, SignalState, Trigger,
};
use anthill_contracts::knowledge::usage::KindCost;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::services::{KnowledgeControl, KnowledgeReads};
use anthill_signals::choice::route;
use anthill_signals::facts::codec::{SNAPSHOT_MAGIC, decode_snapshot};
use arguments::{ContributeArguments, PinArguments, RevokeArguments, SignalListArguments};
use history::OriginNames;
use serde_json::json;

use crate::commands::{GlobalOptions, node, tenant};
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::invocation::CliInvocation;
use crate::read_file::{self, FileConstraints};
use crate::write_file::{self, WriteDestination};
use crate::{blocking, connect, display, notices, offline, tables};

mod arguments;
mod benefit;
mod external;
mod history;
mod impact;
mod query;
mod skill;
mod text_file;

pub use arguments::KnowledgeCommand;
pub(super) use external::lesson_line;

/// Maximum length of a signal's content in a table, in characters.
const BODY_CHARS_MAX: usize = 64;

/// The maximum number of attempts to lock a data directory's knowledge store.
const LOCK_TRIES: u32 = 60;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The size limit and magic bytes of a knowledge export.
const SNAPSHOT_LIMITS: FileConstraints = FileConstraints {
    bytes_max: 1 << 30,
    prefix: SNAPSHOT_MAGIC,
};

pub(super) fn perform(
    common: &GlobalOptions,
    command: KnowledgeCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = &common.load_settings(None)?;
    match command {
        KnowledgeCommand::Recall(asked) => blocking::block_on(external::recall(setting, asked, console)),
        KnowledgeCommand::Outcome(asked) => blocking::block_on(external::outcome(setting, asked, console)),
        KnowledgeCommand::Propose {
            receipt,
            says,
            supersedes,
        } => blocking::block_on(external::propose(setting, receipt, says, supersedes, console)),
        KnowledgeCommand::Pin(asked) => blocking::block_on(pin(setting, asked, true, console)),
        KnowledgeCommand::Unpin(asked) => blocking::block_on(pin(setting, asked, false, console)),
        KnowledgeCommand::Consolidate { tenant } => blocking::block_on(consolidate(setting, tenant, console)),
        KnowledgeCommand::Skill { scope, out, tenant } => blocking::block_on(async {
            skill::export(&*open_reader(setting, tenant).await?, &scope, &out, console).await
        }),
        KnowledgeCommand::Contribute(asked) => contribute(setting, asked, console),
        KnowledgeCommand::Revoke(asked) => blocking::block_on_all_cores(revoke(setting, asked, console)),
        KnowledgeCommand::Import { file } if text_file::is_text_export(&file) => {
            blocking::block_on_all_cores(text_file::import(setting, &file, console))
        }
        KnowledgeCommand::Import { file } => import(setting, &file, console),
        KnowledgeCommand::List(filter) => blocking::block_on(list(setting, filter, console)),
        KnowledgeCommand::Show { signal, tenant } => blocking::block_on(async {
            let knowledge = open_reader(setting, tenant).await?;
            let id = find_signal(&*knowledge, &signal).await?;
            let life = knowledge.signal(id).await?;
            let names = OriginNames {
                nodes: node::node_names(setting).await,
                tenants: tenant::tenants_by_number(setting).await,
            };
            history::show(&life, &names, console)
        }),
        KnowledgeCommand::Query(asked) => blocking::block_on(query::perform(setting, asked, console)),
        KnowledgeCommand::Stats { tenant, kind } => blocking::block_on(async {
            let knowledge = open_reader(setting, tenant).await?;
            if let Some(kind) = kind {
                return benefit::show_kind(&knowledge.benefit().await?, &kind, console);
            }
            // Ignore errors, because an older daemon does not report costs.
            let costs = knowledge.costs().await.unwrap_or_default();
            show_stats(&knowledge.stats().await?, &costs, &setting.call, console)
        }),
        KnowledgeCommand::Export {
            file,
            since: None,
            tenant,
        } if text_file::is_text_export(&file) => {
            blocking::block_on(text_file::export(setting, &file, tenant, console))
        }
        KnowledgeCommand::Export { file, since, tenant } => {
            export(setting, &file, since.as_deref(), tenant, console)
        }
    }
}

/// Opens the knowledge base for reading: through the daemon if there is one, and otherwise from the data directory. If
/// `tenant` is set, only what that tenant may see is readable.
async fn open_reader(
    setting: &CommandContext,
    tenant: Option<TenantId>,
) -> Result<Arc<dyn KnowledgeReads>, CommandFailure> {
    Ok(match connect::daemon_services(setting, tenant.clone()).await? {
        Some(services) => services.knowledge,
        None => offline::open_reads(&setting.config, &owner_caller(tenant))?,
    })
}

/// Runs the operation `verb` on the daemon's knowledge base. Without a daemon, runs it on the data
/// directory's knowledge base while holding its lock.
async fn with_knowledge_control<T>(
    setting: &CommandContext,
    tenant: Option<TenantId>,
    verb: impl AsyncFnOnce(Arc<dyn KnowledgeControl>) -> Result<T, UserError>,
) -> Result<T, CommandFailure> {
    let mut tries = 1;
    let (control, alone) = loop {
        if let Some(services) = connect::daemon_services(setting, tenant.clone()).await? {
            return Ok(verb(services.teaching).await?);
        }
        // Retry, because another such command holds the lock only briefly.
        let is_locked =
            |problem: &UserError| [&codes::KNOWLEDGE_NOT_KEPT, &codes::DATA_IN_USE].contains(&problem.code);
        match offline::open_control(&setting.config, &owner_caller(tenant.clone())).await {
            Err(problem) if is_locked(&problem) && tries < LOCK_TRIES => {
                tokio::time::sleep(LOCK_RETRY_DELAY).await;
            }
            opened => break opened?,
        }
        tries += 1;
    };
    let answer = verb(control).await;
    alone.stop().await?;
    Ok(answer?)
}

/// Returns the caller that represents the data directory's owner, restricted to `tenant` if one is given.
fn owner_caller(tenant: Option<TenantId>) -> Caller {
    Caller {
        tenant,
        ..Caller::owner()
    }
}

/// Resolves a unique signal ID prefix, with or without `signal_`.
async fn find_signal(knowledge: &dyn KnowledgeReads, text: &str) -> Result<SignalId, UserError> {
    let body = text.strip_prefix("signal_").unwrap_or(text);
    let filter = SignalFilter {
        id: Some(format!("signal_{}", body.to_ascii_uppercase())),
        limit: Some(2),
        ..SignalFilter::default()
    };
    let mut fitting = knowledge.signals(filter).await?.into_iter().map(|row| row.signal);
    match (fitting.next(), fitting.next()) {
        (None, _) => {
            let message = format!("signal `{text}` not found");
            Err(UserError::new(&codes::SIGNAL_NOT_FOUND, message))
        }
        (Some(signal), None) => Ok(signal),
        (Some(one), Some(other)) => {
            let message = format!("`{text}` is ambiguous: it matches {one} and {other}");
            Err(UserError::new(&codes::ID_AMBIGUOUS, message))
        }
    }
}

async fn list(
    setting: &CommandContext,
    filter: SignalListArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let wanted = SignalFilter {
        state: filter.state.map(Into::into),
        scope: filter.scope,
        limit: Some(filter.limit),
        ..SignalFilter::default()
    };
    let rows = open_reader(setting, filter.tenant).await?.signals(wanted).await?;
    if console.is_json() {
        console.document(&json!({ "signals": rows }))?;
        return Ok(0);
    }
    let mut table = tables::table([
        "SIGNAL", "STATE", "SCOPE", "CONTENT", "SHOWN", "RUNS", "GAIN", "95 %", "NODES", "SOURCE",
    ]);
    for row in &rows {
        table.add_row([
            row.signal.to_string(),
            if row.pinned && row.state == SignalState::Active {
                "pinned"
            } else {
                row.state.as_str()
            }
            .to_owned(),
            row.scope.to_string(),
            shorten_for_cell(&signal_content(row.polarity, &row.body)),
            display::count(row.exposures),
            format_runs(row.runs, row.shipped.iter().map(|one| one.runs).max()),
            format_gain(row.gain.mean),
            format!("{} to {}", format_gain(row.gain.low), format_gain(row.gain.high)),
            row.origins.to_string(),
            display::shorten(&row.source, 32),
        ]);
    }
    console.line(tables::render(&table))?;
    Ok(0)
}

/// Formats the number of observed runs. `shipped` is the weight, in runs, of any prior evidence that is built into
/// anthill, and is appended if it is not zero.
fn format_runs(seen: f64, shipped: Option<u16>) -> String {
    match shipped {
        Some(shipped) if shipped > 0 => format!("{seen:.1} + {shipped} shipped"),
        _ => format!("{seen:.1}"),
    }
}

/// Formats a signal's content, prefixed with `model:` if it chooses a model, and with `do:` or `avoid:` otherwise.
fn signal_content(polarity: Polarity, body: &SignalBody) -> String {
    if let Some(model) = route::chosen_model(body) {
        return format!("model: {model}");
    }
    match body {
        SignalBody::Text { text } => format!("{}: {text}", polarity.as_str()),
        SignalBody::Action { schema, args } => format!("{}: {schema} {args}", polarity.as_str()),
    }
}

/// Truncates a signal's content for a table cell. First removes or shortens the fixed prefixes that introduce an
/// example or an objection to a model, because they alone would fill the cell.
fn shorten_for_cell(said: &str) -> String {
    let said = said
        .replacen(EXAMPLE_PREFIX, "", 1)
        .replacen(OBJECTION_PREFIX, "Rejected: ", 1);
    display::shorten(&said, BODY_CHARS_MAX)
}

/// Formats a success rate, clamped to the range 0 to 1. The estimate is the sum of a baseline and a gain that
/// are both normally distributed, so it and its interval can fall outside that range. The knowledge base
/// needs the raw values, but they would confuse users.
fn format_rate(value: f64) -> String {
    format!("{:.3}", value.clamp(0.0, 1.0))
}

/// Formats a gain with its sign, clamped to the range -1 to 1 for the same reason as [`format_rate`].
fn format_gain(value: f64) -> String {
    format!("{:+.3}", value.clamp(-1.0, 1.0))
}

fn show_stats(
    told: &KnowledgeStats,
    costs: &[KindCost],
    call: &CliInvocation,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    if console.is_json() {
        let mut document = json!(told);
        document["costs"] = json!(costs);
        console.document(&document)?;
        return Ok(0);
    }
    let KnowledgeStats {
        stats,
        damaged_rows,
        external,
        benefit,
    } = told;
    let by_state: Vec<String> = stats
        .signals
        .iter()
        .map(|(state, count)| format!("{} {state}", display::count(*count)))
        .collect();
    benefit::show(benefit, console)?;
    benefit::show_costs(costs, console)?;
    console.line("")?;
    console.line(format!("signals            {}", by_state.join(", ")))?;
    console.line(format!(
        "shown              {}",
        display::count_with_noun(stats.exposures, "time")
    ))?;
    external::show_reporting_rates(external, console)?;
    console.line(format!("regime changes     {}", stats.regime_bumps))?;
    console.line(format!("facts              {}", display::count(stats.facts)))?;
    if stats.newer > 0 {
        console.line(format!(
            "from newer nodes   {}, stored and forwarded",
            display::count(stats.newer)
        ))?;
    }
    if *damaged_rows > 0 {
        console.line(format!(
            "damaged rows       {damaged_rows}, skipped; see `{}`",
            call.command("explain AH0603")
        ))?;
    }
    Ok(0)
}

fn contribute(
    setting: &CommandContext,
    asked: ContributeArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let (polarity, text) = asked.says.into_lesson();
    let body = match asked.schema {
        None => SignalBody::Text { text },
        Some(schema) => {
            let value: serde_json::Value = serde_json::from_str(&text).map_err(|error| {
                UserError::new(
                    &codes::SIGNAL_REFUSED,
                    format!("invalid action: expected JSON ({error})"),
                )
            })?;
            SignalBody::Action {
                schema,
                args: value.to_string(),
            }
        }
    };
    let contribution = SignalContribution {
        scope: asked.scope,
        proposal: Proposal {
            polarity,
            body,
            trigger: Trigger {
                require: asked
                    .require
                    .into_iter()
                    .map(|pair| (pair.key, pair.value))
                    .collect(),
                terms: Vec::new(),
            },
            parents: Vec::new(),
            source: asked.source,
        },
        share: asked.share.into(),
    };
    let verb = async |knowledge: Arc<dyn KnowledgeControl>| knowledge.contribute(contribution).await;
    let taken = blocking::block_on_all_cores(with_knowledge_control(setting, asked.tenant, verb))?;
    if console.is_json() {
        console.document(&json!(taken))?;
        return Ok(0);
    }
    let news = added_status((taken.is_revoked, taken.is_new));
    console.line(format!("{} {news}", taken.signal))?;
    if let Some(scope) = taken.scope {
        console.line(format!("  is in the scope {scope}, which that role reads"))?;
    }
    if let Some(warning) = taken.warning {
        notices::notice(&format!("warning: {warning}"));
    }
    for near in taken.near {
        console.line(format!("  is a near duplicate of {near}"))?;
    }
    Ok(0)
}

/// Describes the status of an added signal, given as `(is_revoked, is_new)`.
const fn added_status(added: (bool, bool)) -> &'static str {
    match added {
        (true, _) => "was revoked, superseded or quarantined, and remains unused",
        (false, true) => "is new",
        (false, false) => "already exists",
    }
}

async fn pin(
    setting: &CommandContext,
    asked: PinArguments,
    pinned: bool,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let signal = find_signal(&*open_reader(setting, asked.tenant.clone()).await?, &asked.signal).await?;
    let pin = PinRequest { signal, pinned };
    with_knowledge_control(setting, asked.tenant, async |knowledge| knowledge.pin(pin).await).await?;
    if console.is_json() {
        console.document(&pin)?;
    } else {
        console.line(format!(
            "{signal} is {}",
            if pinned { "pinned" } else { "not pinned" }
        ))?;
    }
    Ok(0)
}

async fn consolidate(
    setting: &CommandContext,
    tenant: Option<TenantId>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let started = connect::require_daemon(setting, tenant)
        .await?
        .teaching
        .consolidate()
        .await?;
    if console.is_json() {
        console.document(&started)?;
        return Ok(0);
    }
    console.line(format!(
        "{} started",
        display::count_with_noun(started.jobs.len() as u64, "job")
    ))?;
    if started.jobs.is_empty() {
        console.line("  no near duplicates are left to merge")?;
    }
    for job_id in started.jobs {
        console.line(format!("  {job_id}"))?;
    }
    Ok(0)
}

async fn revoke(
    setting: &CommandContext,
    asked: RevokeArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let RevokeArguments { what, erase, tenant } = asked;
    let what = match (what.signal, what.source, what.node, what.everything_of) {
        (Some(signal), ..) => {
            let knowledge = open_reader(setting, tenant.clone()).await?;
            RevocationTarget::Signal(find_signal(&*knowledge, &signal).await?)
        }
        (_, Some(source), ..) => RevocationTarget::Source(source),
        (_, _, Some(name), _) => RevocationTarget::Node(node::resolve_id(setting, &name).await?),
        (.., Some(name)) => RevocationTarget::Tenant(name),
        (None, None, None, None) => {
            return Err(UserError::new(&codes::USAGE, "specify what to revoke").into());
        }
    };
    let request = RevocationRequest { what, erase };
    let verb = async |knowledge: Arc<dyn KnowledgeControl>| knowledge.revoke(request).await;
    let reach = with_knowledge_control(setting, tenant, verb).await?;
    if erase && !console.is_json() {
        console.line("erased; the journals of jobs that were shown it keep a copy until `anthill erase job` or their retention ends")?;
    }
    impact::show(&reach, console)
}

fn import(setting: &CommandContext, file: &Path, console: &mut Console) -> Result<u8, CommandFailure> {
    let bytes = read_snapshot_file(file)?;
    let verb = async |knowledge: Arc<dyn KnowledgeControl>| knowledge.import(bytes).await;
    let taken = blocking::block_on_all_cores(with_knowledge_control(setting, None, verb))?;
    if console.is_json() {
        console.document(&json!(taken))?;
        return Ok(0);
    }
    let news = display::count_with_noun(taken.taken as u64, "new fact");
    console.line(format!(
        "{news}, {} known, {} revoked here, {} rejected",
        taken.known, taken.revoked, taken.refused
    ))?;
    Ok(0)
}

/// Exports the facts that may be shared with `tenant`, omitting any that are in the earlier export `since`.
fn export(
    setting: &CommandContext,
    file: &Path,
    since: Option<&Path>,
    tenant: Option<TenantId>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let known = since.map(read_snapshot_file).transpose()?.unwrap_or_default();
    let (bytes, facts, written) = blocking::block_on(async {
        let bytes = open_reader(setting, tenant).await?.export(known).await?;
        let facts = decode_snapshot(&bytes).map_err(|error| UserError::new(&codes::ANSWER_UNKNOWN, error))?;
        let written = write_file::write_whole(file, &bytes).await?;
        Ok((bytes, facts.len(), written))
    })?;
    let size = display::count(bytes.len() as u64);
    let told = display::count_with_noun(facts as u64, "fact");
    match written {
        // The export went to standard output, so print the summary on standard error.
        WriteDestination::ToOutput => notices::notice(&format!("{told}, {size} bytes")),
        WriteDestination::ToFile if console.is_json() => {
            console.document(&json!({ "facts": facts, "bytes": bytes.len() }))?;
        }
        WriteDestination::ToFile => console.line(format!("{told}, {size} bytes in {}", file.display()))?,
    }
    Ok(0)
}

/// Reads and validates a binary export, up to the size limit.
fn read_snapshot_file(file: &Path) -> Result<Vec<u8>, UserError> {
    let bytes = read_file::bytes(file, SNAPSHOT_LIMITS)
        .map_err(|error| error.to_user_error(file, &codes::SNAPSHOT_INVALID))?;
    decode_snapshot(&bytes)
        .map_err(|error| UserError::new(error.code(), format!("{}: {error}", file.display())))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests;
