//! The effect ledger from the command line: reading its pages, and answering its calls.

use std::collections::BTreeMap;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ApprovalId, JobId, TaskId, ToolCallId};
use anthill_contracts::job::call::{CallState, Finding, Resolution, Verdict};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::calls::{CallCursor, CallFilter, CallRow, CallView};
use anthill_contracts::ports::colony::{JobControl, JobReads};
use anthill_contracts::ports::store::JobRow;

use crate::call::Call;
use crate::view::{self, exact};
use crate::words;

/// Rows that are read at once.
const PAGE_ROWS: usize = 200;

/// A person's answer to a call.
#[derive(Debug, Clone)]
pub(crate) enum CallAnswer {
    /// An answer to a request for approval.
    Approval(ApprovalId, Verdict),
    /// The resolution of an effect in doubt.
    Resolution(ToolCallId, Resolution),
}

impl CallAnswer {
    /// Submits the answer, and returns the call once the answer is durable.
    pub(crate) async fn submit(&self, control: &dyn JobControl) -> Result<CallView, UserError> {
        match self.clone() {
            Self::Approval(approval_id, verdict) => control.approve(approval_id, verdict).await,
            Self::Resolution(call_id, resolution) => control.resolve(call_id, resolution).await,
        }
    }

    /// Describes what the answer did to the call, and what happens next.
    pub(crate) fn outcome(&self, row: &CallRow, call: &Call) -> String {
        let (tool, job_id) = (&row.tool, row.job_id);
        let answered = match self {
            Self::Approval(_, Verdict::Deny(_)) => {
                return format!("`{tool}` is denied; {job_id} continues, and its agent is told why");
            }
            Self::Approval(answered, _) => answered,
            Self::Resolution(call_id, resolution) => {
                let finding = match resolution.finding {
                    Finding::Done => "is recorded as done",
                    Finding::Failed => "is recorded as failed",
                    Finding::Retry => "had no effect and may be sent again",
                };
                return format!("`{tool}` ({call_id}) {finding}");
            }
        };
        let renewed = row.approval.as_ref().filter(|now| now.approval_id != *answered);
        let renewed = renewed.map_or_else(String::new, |now| {
            format!(" under the new ID {}", now.approval_id)
        });
        match (row.state, &row.approval) {
            (CallState::Waiting, Some(approval)) => {
                let missing =
                    u64::from(approval.terms.quorum).saturating_sub(approval.approved_by.len() as u64);
                format!(
                    "`{tool}` has {} approvals{renewed} and waits for {}: {}",
                    view::call::tally(approval),
                    words::counted(missing, "more approver"),
                    view::call::show_command(row, call),
                )
            }
            (CallState::Denied | CallState::Expired | CallState::Withdrawn, _) => {
                let detail = exact::line(&row.detail);
                format!(
                    "`{tool}` was approved{renewed}, but is now {}: {detail}",
                    row.state
                )
            }
            _ => format!("`{tool}` is approved{renewed}; {job_id} continues"),
        }
    }
}

/// Whether a reason code means that a call waits for a person.
pub(crate) const fn is_parked(reason: Option<ReasonCode>) -> bool {
    matches!(
        reason,
        Some(ReasonCode::AwaitingApproval | ReasonCode::EffectInDoubt)
    )
}

/// Returns the tasks of a job that wait for a person, each with the state of its call. Reads at most `rows_max` calls per state.
pub(crate) async fn parked(
    jobs: &dyn JobReads,
    job: &JobRow,
    rows_max: usize,
) -> Result<BTreeMap<TaskId, CallState>, UserError> {
    let counts = [
        (CallState::Waiting, job.effects.waiting),
        (CallState::InDoubt, job.effects.in_doubt),
    ];
    let mut parked = BTreeMap::new();
    for (state, _) in counts.into_iter().filter(|(_, count)| *count > 0) {
        let filter = CallFilter {
            state: Some(state),
            rows_max,
            ..all_of(Some(job.job_id))
        };
        let calls = read(jobs, filter, |_| true).await?;
        parked.extend(calls.iter().map(|view| (view.row.task_id, state)));
    }
    Ok(parked)
}

/// Returns the filter for all calls of one job, or of every job.
pub(crate) fn all_of(job_id: Option<JobId>) -> CallFilter {
    CallFilter {
        job_id,
        rows_max: usize::MAX,
        ..CallFilter::default()
    }
}

/// Returns the calls that pass both the filter and the predicate, from as many pages as needed.
pub(crate) async fn read(
    jobs: &dyn JobReads,
    mut filter: CallFilter,
    keep: impl Fn(&CallRow) -> bool,
) -> Result<Vec<CallView>, UserError> {
    let (mut calls, rows_max) = (Vec::new(), filter.rows_max);
    while calls.len() < rows_max {
        filter.rows_max = PAGE_ROWS.min(rows_max - calls.len());
        let page = jobs.calls(filter.clone()).await?;
        let Some(last) = page.last() else { break };
        filter.after = Some(CallCursor {
            job_id: last.row.job_id,
            position: last.row.position,
        });
        calls.extend(page.into_iter().filter(|view| keep(&view.row)));
    }
    Ok(calls)
}

#[cfg(test)]
mod tests;
