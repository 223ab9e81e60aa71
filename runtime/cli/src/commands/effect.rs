//! `anthill effect`: lists the writes of jobs, and resolves those in doubt.

use anthill_contracts::id::ToolCallId;
use anthill_contracts::job::call::{CallState, EffectFinding, Resolution};
use anthill_contracts::ports::calls::CallView;
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser as _};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::call_answer::CallAnswer;
use crate::commands::{GlobalOptions, calls};
use crate::console::{CommandFailure, Console};
use crate::view::escape;
use crate::{display, tables};

/// The subcommands of `anthill effect`.
#[derive(Debug, Subcommand)]
pub enum EffectCommand {
    /// List the calls of tools that write, oldest job first
    List {
        /// List only this job's calls: job ID, ID prefix, or name
        #[arg(long, value_name = "JOB")]
        job: Option<String>,
        /// List only calls in this state
        #[arg(
            long,
            value_name = "STATE",
            value_parser = PossibleValuesParser::new(CallState::ALL.map(CallState::as_str))
                .try_map(|name| serde_json::from_value::<CallState>(name.into()))
        )]
        state: Option<CallState>,
    },
    /// Show a call with its exact arguments, idempotency key, decision and result
    Show {
        /// Call ID or ID prefix
        #[arg(value_name = "CALL", value_parser = NonEmptyStringValueParser::new())]
        id: String,
    },
    /// Record whether a write that is in doubt took effect
    ///
    /// First look the call up in the system that it was sent to; `effect show` prints its arguments and key. With a
    /// daemon, the command exits once the answer is stored. Without one, it continues an unfinished job as `job resume`
    /// does.
    Resolve {
        /// Call ID or ID prefix
        #[arg(value_name = "CALL", value_parser = NonEmptyStringValueParser::new())]
        id: String,
        /// The write's outcome.
        #[command(flatten)]
        finding: FindingFlags,
        /// With `--done`: the tool's result, passed to the agent
        #[arg(long, value_name = "TEXT", conflicts_with_all = ["failed", "retry"])]
        result: Option<String>,
        /// How the outcome was established; recorded in the journal
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
    },
}

/// The outcome of a write that is in doubt. Exactly one flag is set.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct FindingFlags {
    /// The write took effect
    #[arg(long)]
    done: bool,
    /// The write had no effect; report it to the agent as failed
    #[arg(long)]
    failed: bool,
    /// The write had no effect; send it again
    #[arg(long)]
    retry: bool,
}

pub(super) fn perform(
    common: &GlobalOptions,
    command: EffectCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    match command {
        EffectCommand::List { job, state } => {
            let calls = calls::list(common, job.as_deref(), state, |row| row.effect.writes())?;
            print_list(&calls, console)
        }
        EffectCommand::Show { id } => calls::show(common, &id, ToolCallId::PREFIX, console),
        EffectCommand::Resolve {
            id,
            finding,
            result,
            because,
        } => {
            let resolution = Resolution {
                finding: match finding {
                    FindingFlags { done: true, .. } => EffectFinding::Done,
                    FindingFlags { retry: true, .. } => EffectFinding::Retry,
                    FindingFlags { .. } => EffectFinding::Failed,
                },
                result,
                because: because.unwrap_or_default(),
            };
            let answer = |view: &CallView| Ok(CallAnswer::Resolution(view.row.call_id, resolution));
            calls::answer(common, &id, ToolCallId::PREFIX, answer, console)
        }
    }
}

fn print_list(calls: &[CallView], console: &mut Console) -> Result<u8, CommandFailure> {
    if console.is_json() {
        console.document(&json!({ "effects": calls }))?;
        return Ok(0);
    }
    let mut table = tables::table(["CALL", "JOB", "STATE", "UPDATED", "TOOL", "ARGUMENTS"]);
    for view in calls {
        let row = &view.row;
        table.add_row([
            row.call_id.to_string(),
            row.job_id.to_string(),
            row.state.to_string(),
            display::timestamp(row.updated_at),
            escape::line(&row.tool),
            escape::preview(&view.arguments, calls::ARGUMENTS_CHARS_MAX),
        ]);
    }
    console.line(tables::render(&table))?;
    Ok(0)
}
