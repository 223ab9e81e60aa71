//! `anthill approval`: tool calls that wait for a person's permission.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ApprovalId, ToolCallId};
use anthill_contracts::job::call::{ApprovalVerdict, CallState};
use anthill_contracts::ports::calls::CallView;
use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use serde_json::json;

use crate::call_answer::CallAnswer;
use crate::commands::{GlobalOptions, calls};
use crate::console::{CommandFailure, Console};
use crate::edit::{self, Assignment};
use crate::view::{self, escape};
use crate::{display, tables};

pub(super) mod bulk;

/// The subcommands of `anthill approval`.
#[derive(Debug, Subcommand)]
pub enum ApprovalCommand {
    /// List the calls that wait for approval, oldest job first
    List {
        /// List only this job's calls: job ID, ID prefix, or name
        #[arg(long, value_name = "JOB")]
        job: Option<String>,
        /// Include requests that were answered, expired or withdrawn
        #[arg(long)]
        all: bool,
    },
    /// Show a call with its exact arguments, the agent's reason and the deciding rule
    Show {
        /// Approval ID, call ID, or a prefix of either
        #[arg(value_name = "APPROVAL", value_parser = NonEmptyStringValueParser::new())]
        id: String,
    },
    /// Approve a call, optionally with edited arguments
    ///
    /// The approval covers exactly the arguments and the rule that `approval show` prints for this ID. An edit gives
    /// the request a new ID and voids earlier approvals. With a daemon, the command exits once the answer is stored.
    /// Without one, it continues the job as `job resume` does.
    Approve {
        /// Approval ID or ID prefix
        #[arg(value_name = "APPROVAL", value_parser = NonEmptyStringValueParser::new())]
        id: String,
        /// Replace all arguments with this JSON object, or with the one in a file
        #[arg(long, value_name = "JSON|@FILE")]
        args: Option<String>,
        /// Change one argument; VALUE is plain text if the argument is a string, and JSON otherwise; can be repeated
        #[arg(long, value_name = "NAME=VALUE")]
        set: Vec<Assignment>,
    },
    /// Deny a call
    ///
    /// With a daemon, the command exits once the answer is stored. Without one, it continues the job as `job resume`
    /// does.
    Deny {
        /// Approval ID or ID prefix
        #[arg(value_name = "APPROVAL", value_parser = NonEmptyStringValueParser::new())]
        id: String,
        /// Reason for the denial; passed to the agent
        #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
        because: String,
    },
}

pub(super) fn perform(
    common: &GlobalOptions,
    command: ApprovalCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    match command {
        ApprovalCommand::List { job, all } => {
            let state = (!all).then_some(CallState::Waiting);
            let calls = calls::list(common, job.as_deref(), state, |row| row.approval.is_some())?;
            print_list(&calls, console)
        }
        ApprovalCommand::Show { id } => calls::show(common, &id, ApprovalId::PREFIX, console),
        ApprovalCommand::Approve { id, args, set } => {
            let replaced = args.as_deref().map(edit::parse_arguments).transpose()?;
            let verdict = |view: &CallView| {
                let mut arguments = replaced.unwrap_or_else(|| view.arguments.clone());
                set.iter().try_for_each(|set| set.apply(&mut arguments))?;
                Ok(edit::approval_verdict(&arguments, &view.arguments))
            };
            submit_verdict(common, &id, verdict, console)
        }
        ApprovalCommand::Deny { id, because } => {
            submit_verdict(common, &id, |_| Ok(ApprovalVerdict::Deny(because)), console)
        }
    }
}

fn submit_verdict(
    common: &GlobalOptions,
    id: &str,
    verdict: impl FnOnce(&CallView) -> Result<ApprovalVerdict, UserError>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let answer_to = |view: &CallView| {
        // Require an approval ID. A call keeps its ID when its arguments are edited, so a call ID does not
        // identify what the approver has seen.
        let approval = view.row.approval.as_ref();
        let Some(approval) = approval.filter(|_| !id.starts_with(&format!("{}_", ToolCallId::PREFIX))) else {
            let message =
                format!("`{id}` is a call ID; pass the approval ID that `anthill approval list` shows");
            return Err(UserError::new(&codes::USAGE, message).into());
        };
        Ok(CallAnswer::Approval(approval.approval_id, verdict(view)?))
    };
    calls::answer(common, id, ApprovalId::PREFIX, answer_to, console)
}

fn print_list(calls: &[CallView], console: &mut Console) -> Result<u8, CommandFailure> {
    if console.is_json() {
        console.document(&json!({ "approvals": calls }))?;
        return Ok(0);
    }
    let head = [
        "APPROVAL",
        "JOB",
        "STATE",
        "APPROVED",
        "EXPIRES",
        "TOOL",
        "ARGUMENTS",
    ];
    let mut table = tables::table(head);
    for view in calls {
        let row = &view.row;
        let Some(approval) = &row.approval else { continue };
        table.add_row([
            approval.approval_id.to_string(),
            row.job_id.to_string(),
            row.state.to_string(),
            view::call::approval_count_label(approval),
            display::timestamp(approval.terms.expires_at),
            escape::line(&row.tool),
            escape::preview(&view.arguments, calls::ARGUMENTS_CHARS_MAX),
        ]);
    }
    console.line(tables::render(&table))?;
    Ok(0)
}
