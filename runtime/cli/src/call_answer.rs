//! A person's answer to a call that waits for approval or is in doubt.

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ApprovalId, ToolCallId};
use anthill_contracts::job::call::{ApprovalVerdict, CallState, EffectFinding, Resolution};
use anthill_contracts::ports::calls::{CallRow, CallView};
use anthill_contracts::ports::services::JobControl;
use futures::{StreamExt as _, stream};

use crate::display;
use crate::invocation::CliInvocation;
use crate::view::{self, escape};

/// A person's answer to a call.
#[derive(Debug, Clone)]
pub(crate) enum CallAnswer {
    Approval(ApprovalId, ApprovalVerdict),
    /// The resolution of a write that is in doubt.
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
    pub(crate) fn describe_outcome(&self, row: &CallRow, call: &CliInvocation) -> String {
        let tool = &row.tool;
        let job_id = row.job_id;
        let answered = match self {
            Self::Approval(_, ApprovalVerdict::Deny(_)) => {
                return format!("`{tool}` is denied; {job_id} continues, and its agent is told why");
            }
            Self::Approval(answered, _) => answered,
            Self::Resolution(call_id, resolution) => {
                let finding = match resolution.finding {
                    EffectFinding::Done => "is recorded as done",
                    EffectFinding::Failed => "is recorded as failed",
                    EffectFinding::Retry => "had no effect and may be sent again",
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
                    view::call::approval_count_label(approval),
                    display::count_with_noun(missing, "more approver"),
                    view::call::show_command(row, call),
                )
            }
            (CallState::Denied | CallState::Expired | CallState::Withdrawn, _) => {
                let detail = escape::line(&row.detail);
                format!(
                    "`{tool}` was approved{renewed}, but is now {}: {detail}",
                    row.state
                )
            }
            _ => format!("`{tool}` is approved{renewed}; {job_id} continues, and checks the policy again"),
        }
    }
}

/// Submits answers concurrently, so that their job does not pause after each. A rejected answer does not stop the
/// others.
pub(crate) async fn submit_all(answers: &[CallAnswer], control: &dyn JobControl) -> Result<(), UserError> {
    const AT_ONCE: usize = 16;
    let results = stream::iter(answers)
        .map(|answer| answer.submit(control))
        .buffer_unordered(AT_ONCE);
    let errors: Vec<_> = results.filter_map(async |result| result.err()).collect().await;
    errors.first().map_or(Ok(()), |first| {
        Err(UserError::new(
            first.code,
            format!(
                "{} of {} answers were rejected, the first: {}",
                errors.len(),
                answers.len(),
                first.message
            ),
        ))
    })
}

#[cfg(test)]
mod tests;
