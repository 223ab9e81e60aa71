//! `anthill approval approve-all` and `deny-all`: one answer for all waiting calls of a job and a tool.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::call::{ApprovalVerdict, CallState};
use anthill_contracts::ports::calls::CallView;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::call_answer::{CallAnswer, submit_all};
use crate::commands::{GlobalOptions, calls, run};
use crate::connect::JobBackend;
use crate::console::{CommandFailure, Console};
use crate::session::Continuation;
use crate::view::{Audience, escape};
use crate::{blocking, display};

const SAMPLE_CALLS: usize = 5;

#[derive(Debug, Subcommand)]
pub(crate) enum BulkCommand {
    /// Approve all waiting calls of one tool in a job, after showing their number and a sample
    ApproveAll(CallSelection),
    /// Deny all waiting calls of one tool in a job, after showing their number and a sample
    DenyAll {
        /// The calls
        #[command(flatten)]
        calls: CallSelection,
        /// Reason for the denial; passed to the agents
        #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
        because: String,
    },
}

impl BulkCommand {
    pub(crate) fn perform(self, common: &GlobalOptions, console: &mut Console) -> Result<u8, CommandFailure> {
        match self {
            Self::ApproveAll(calls) => answer(common, &calls, &ApprovalVerdict::Approve, console),
            Self::DenyAll { calls, because } => {
                answer(common, &calls, &ApprovalVerdict::Deny(because), console)
            }
        }
    }
}

/// The calls to answer.
#[derive(Debug, Args)]
pub(crate) struct CallSelection {
    /// Job ID, ID prefix, or name
    #[arg(long, value_name = "JOB")]
    job: String,
    /// Name of the tool
    #[arg(long, value_name = "TOOL")]
    tool: String,
    /// Answer the calls if exactly this many wait [default: only show their number and a sample]
    #[arg(long, value_name = "NUMBER")]
    confirm: Option<usize>,
}

fn answer(
    common: &GlobalOptions,
    selection: &CallSelection,
    verdict: &ApprovalVerdict,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let calls = calls::list_with_context(&setting, Some(&selection.job), Some(CallState::Waiting), |row| {
        row.tool == selection.tool
    })?;
    let counted = format!(
        "{} of `{}`",
        display::count_with_noun(calls.len() as u64, "waiting call"),
        escape::line(&selection.tool)
    );
    if calls.is_empty() || selection.confirm.is_some_and(|number| number != calls.len()) {
        let expected = selection
            .confirm
            .map_or_else(String::new, |number| format!(", not {number}"));
        let list = setting.call.command("approval list");
        let message =
            format!("the job has {counted}{expected}, so nothing was answered: check them with `{list}`");
        return Err(UserError::new(&codes::USAGE, message).into());
    }
    if selection.confirm.is_none() {
        return print_preview(&calls, &counted, console).map(|()| 0);
    }
    let approvals = calls.iter().filter_map(|view| view.row.approval.as_ref());
    let answers: Vec<_> = approvals
        .map(|approval| CallAnswer::Approval(approval.approval_id, verdict.clone()))
        .collect();

    let audience = Audience::of(console, common.quiet);
    blocking::block_on_all_cores(async {
        let Some(place) = JobBackend::with_daemon(&setting).await? else {
            return run::resume_locally(
                &setting,
                calls[0].row.job_id,
                Continuation::Calls(answers),
                audience,
                console,
            )
            .await;
        };
        setting.reject_policy_flag()?;
        place
            .close_after(submit_all(&answers, &*place.control).await)
            .await?;
        if console.is_json() {
            console.document(&json!({ "answered": answers.len() }))?;
        } else {
            let watch = setting
                .call
                .command(&format!("job watch {}", calls[0].row.job_id));
            console.line(format!("{} {counted}; follow the job with `{watch}`, and get a table's results with `anthill job rows`",
                if *verdict == ApprovalVerdict::Approve {
                    "approved"
                } else {
                    "denied"
                }
            ))?;
        }
        Ok(0)
    })
}

fn print_preview(calls: &[CallView], counted: &str, console: &mut Console) -> Result<(), CommandFailure> {
    let sample: Vec<_> = calls
        .iter()
        .step_by(calls.len().div_ceil(SAMPLE_CALLS))
        .cloned()
        .collect();
    let mut reasons = std::collections::BTreeMap::<_, usize>::new();
    for call in calls {
        *reasons.entry(call.row.detail.as_str()).or_default() += 1;
    }
    if console.is_json() {
        return console.document(&json!({ "waiting": calls.len(), "reasons": reasons, "sample": sample }));
    }
    console.line(format!("{counted}, such as:"))?;
    super::print_list(&sample, console)?;
    for (reason, count) in reasons.iter().filter(|(reason, _)| !reason.is_empty()) {
        console.line(format!("{count} of them: {}", escape::line(reason)))?;
    }
    console.line(format!(
        "nothing was answered; to answer all of them, add `--confirm {}`",
        calls.len()
    ))
}
