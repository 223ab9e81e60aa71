//! Asks the person at the terminal about the calls that a paused job waits for.

use std::collections::BTreeSet;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::ApprovalId;
use anthill_contracts::job::call::{ApprovalVerdict, CallState};
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::ports::calls::{CallFilter, CallRow, CallView};
use anthill_contracts::ports::store::{JobRow, JobStatus};
use serde_json::Value;

use super::prompt::{Prompt, print_line};
use crate::call_answer::CallAnswer;
use crate::connect::JobBackend;
use crate::edit::{self, Assignment};
use crate::invocation::CliInvocation;
use crate::ledger;
use crate::view::fields::LabelledLines;
use crate::view::{self, escape};

/// The prompt for approving a call.
const CHOICES: &str = "Approve? [y]es, [n]o, [e]dit, [l]ater, [q]uit asking:";

/// Prompts for approvals, and remembers the requests that it must not ask about again.
#[derive(Default)]
pub(super) struct Approver {
    seen: BTreeSet<ApprovalId>,
}

/// The result of prompting for approvals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PromptOutcome {
    /// A call was answered, so the job may be running again.
    Answered,
    /// The call is still waiting.
    Deferred,
    /// The user wants no more prompts, or cannot answer any.
    Stopped,
}

impl Approver {
    /// Whether a job paused because all its remaining work waits for a person to answer calls.
    pub(super) fn is_needed(end: &JobEnd) -> bool {
        end.status == JobStatus::Paused && ledger::waits_for_person(end.reason)
    }

    /// Stops prompting for a call's current approval request if it already has an approval. This happens when the call
    /// needs several approvers.
    pub(super) fn skip(&mut self, row: &CallRow) {
        let approval = row
            .approval
            .as_ref()
            .filter(|approval| !approval.approved_by.is_empty());
        self.seen.extend(approval.map(|approval| approval.approval_id));
    }

    /// Asks about the waiting calls until one is answered.
    pub(super) async fn ask(
        &mut self,
        place: &JobBackend,
        job: &JobRow,
        call: &CliInvocation,
    ) -> Result<PromptOutcome, UserError> {
        let Some(mut prompt) = Prompt::open()? else {
            return Ok(PromptOutcome::Stopped);
        };
        let filter = CallFilter {
            state: Some(CallState::Waiting),
            ..ledger::all_calls_filter(Some(job.job_id))
        };
        for view in ledger::read_calls(&*place.jobs, filter, |_| true).await? {
            let approval_id = view.row.approval.as_ref().map(|approval| approval.approval_id);
            let Some(approval_id) = approval_id.filter(|id| self.seen.insert(*id)) else {
                continue;
            };
            print_line("");
            print_line(&view::call::detail_lines(&view, job).join("\n"));
            match self
                .ask_about_call(&mut prompt, place, approval_id, &view, call)
                .await
            {
                PromptOutcome::Deferred => {}
                asked => return Ok(asked),
            }
        }
        Ok(PromptOutcome::Deferred)
    }

    /// Asks about one call until an answer is accepted, or the person gives up.
    async fn ask_about_call(
        &mut self,
        prompt: &mut Prompt,
        place: &JobBackend,
        approval_id: ApprovalId,
        view: &CallView,
        call: &CliInvocation,
    ) -> PromptOutcome {
        let mut arguments = view.arguments.clone();
        loop {
            let answer = match read_verdict(prompt, &view.arguments, &mut arguments).await {
                Ok(verdict) => CallAnswer::Approval(approval_id, verdict),
                Err(asked) => return asked,
            };
            let problem = match answer.submit(&*place.control).await {
                Ok(answered) => {
                    print_line(&answer.describe_outcome(&answered.row, call));
                    self.skip(&answered.row);
                    return PromptOutcome::Answered;
                }
                Err(problem) => problem,
            };
            print_line(&escape::line(&call.text(&problem.message)));
            if problem.code == &codes::CALLER_REFUSED {
                print_line(&approvers_message(&view.row));
                return PromptOutcome::Stopped;
            }
            if [&codes::CALL_CLOSED, &codes::CALL_NOT_FOUND].contains(&problem.code) {
                // Another approver was faster, or the request has expired.
                return PromptOutcome::Answered;
            }
        }
    }
}

/// Reads a verdict, or returns why there is none. Edits accumulate in `arguments`, and are shown before they can be approved.
async fn read_verdict(
    prompt: &mut Prompt,
    original: &Value,
    arguments: &mut Value,
) -> Result<ApprovalVerdict, PromptOutcome> {
    loop {
        let choice = prompt.ask(CHOICES).await.ok_or(PromptOutcome::Stopped)?;
        match choice.to_ascii_lowercase().as_str() {
            "y" | "yes" => return Ok(edit::approval_verdict(arguments, original)),
            "n" | "no" => {
                let because = prompt.ask("Reason, for the agent (empty to go back):").await;
                let because = because.ok_or(PromptOutcome::Stopped)?;
                if !because.is_empty() {
                    return Ok(ApprovalVerdict::Deny(because));
                }
            }
            "e" | "edit" => {
                let line = prompt.ask("NAME=VALUE (empty to go back):").await;
                let line = line.ok_or(PromptOutcome::Stopped)?;
                if !line.is_empty() {
                    apply_edit(&line, arguments);
                }
            }
            "l" | "later" => return Err(PromptOutcome::Deferred),
            "q" | "quit" => return Err(PromptOutcome::Stopped),
            _ => {}
        }
    }
}

/// Applies an assignment, and shows the arguments that would be approved.
fn apply_edit(line: &str, arguments: &mut Value) {
    let assignment = line.parse::<Assignment>();
    let changed = assignment.and_then(|set| set.apply(arguments).map_err(|problem| problem.message));
    if let Err(message) = changed {
        print_line(&format!("not changed: {message}"));
    }
    let mut fields = LabelledLines::default();
    fields.add("arguments", escape::indented(arguments));
    fields
        .lines(view::call::LABEL_WIDTH)
        .for_each(|line| print_line(&line));
}

fn approvers_message(row: &CallRow) -> String {
    let named = row.approval.as_ref().map(|approval| &approval.terms.approvers);
    match named.filter(|names| !names.is_empty()) {
        Some(callers) => format!(
            "the rule names these approvers: {}",
            escape::line(&callers.join(", "))
        ),
        None => format!(
            "an admin or an approver of the tenant `{}`, other than the submitter, can answer it",
            row.tenant
        ),
    }
}
