//! Validation of a person's answer about a tool call: an approval verdict, or the resolution of a write in doubt.

use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ApprovalId, ToolCallId};
use anthill_contracts::job::call::{
    ARGUMENTS_BYTES_MAX, ApprovalVerdict, CallState, EffectFinding, NOTE_CHARS_MAX, Resolution,
    arguments_blob, nesting_error,
};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::{JobState, LedgerEntry};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::identity::caller_id;
use serde::{Deserialize, Serialize};

/// The result recorded for a write that a person confirms without supplying a result.
const DEFAULT_CONFIRMED_RESULT: &str = r#"{"confirmed":true}"#;

/// A person's answer about a tool call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallAnswer {
    pub call_id: ToolCallId,
    /// The caller who answered. They are authorized to answer for the job's tenant.
    pub by: String,
    pub kind: CallAnswerKind,
}

/// The content of a [`CallAnswer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallAnswerKind {
    /// An answer to an approval request.
    Approval {
        /// The request that the approver saw.
        approval_id: ApprovalId,
        verdict: ApprovalVerdict,
        /// Whether the operator allows the job's submitter to approve its calls.
        allows_self_approval: bool,
    },
    /// The resolution of a write in doubt.
    Resolution(Resolution),
}

impl CallAnswer {
    /// Validates the answer against the job. Returns the event that records it and any blob that the event refers to.
    pub fn to_event(&self, job: &JobState, now: Timestamp) -> Result<(JobEvent, Option<Blob>), UserError> {
        let call_id = self.call_id;
        let entry = job.calls.get(call_id);
        let entry =
            entry.ok_or_else(|| UserError::new(&codes::CALL_NOT_FOUND, format!("no such call {call_id}")))?;
        match &self.kind {
            CallAnswerKind::Resolution(resolution) => self.resolve(entry, resolution),
            CallAnswerKind::Approval {
                approval_id,
                verdict,
                allows_self_approval,
            } => {
                let submitter = job.spec.as_ref().and_then(|spec| spec.submitter.as_deref());
                let barred = submitter.filter(|_| !allows_self_approval);
                self.check_approver(entry, *approval_id, verdict, barred, now)?;
                let edit = match verdict {
                    ApprovalVerdict::Edit(arguments) if !arguments.is_object() => {
                        return Err(invalid_request("the arguments must be an object"));
                    }
                    ApprovalVerdict::Edit(arguments) => match nesting_error(arguments) {
                        Some(problem) => return Err(invalid_request(&problem)),
                        None => Some(check_size(arguments_blob(arguments))?),
                    },
                    ApprovalVerdict::Deny(because) => check_note(because).map(|()| None)?,
                    ApprovalVerdict::Approve => None,
                };
                let event = JobEvent::ApprovalAnswered {
                    task_id: entry.task_id,
                    call_id,
                    approval_id: *approval_id,
                    by: self.by.clone(),
                    verdict: verdict.clone(),
                };
                Ok((event, edit))
            }
        }
    }

    fn check_approver(
        &self,
        entry: &LedgerEntry,
        approval_id: ApprovalId,
        verdict: &ApprovalVerdict,
        barred: Option<&str>,
        now: Timestamp,
    ) -> Result<(), UserError> {
        let closed = |why: &str| {
            Err(UserError::new(
                &codes::CALL_CLOSED,
                format!("{approval_id} {why}"),
            ))
        };
        let refused = |why: String| Err(UserError::new(&codes::CALLER_REFUSED, why));
        let by = &self.by;
        let is_caller = |name: &str| caller_id(name) == caller_id(by);
        let is_among = |names: &[String]| names.iter().any(|name| is_caller(name));
        let Some(approval) = entry
            .approval
            .as_ref()
            .filter(|known| known.approval_id == approval_id)
        else {
            return closed("was replaced, because the call or its rule has changed");
        };
        // Any approver may deny, so that a request can still be closed if its named approvers are gone.
        let approvers = &approval.terms.approvers;
        let is_denial = matches!(verdict, ApprovalVerdict::Deny(_));
        if entry.state != CallState::Waiting {
            closed(&format!("is closed: the call's state is `{}`", entry.state))
        } else if now >= approval.terms.expires_at {
            closed("has expired")
        } else if !approvers.is_empty() && !is_among(approvers) && !is_denial {
            refused(format!(
                "{by} is not among the rule's approvers: {}",
                approvers.join(", ")
            ))
        } else if barred.is_some_and(is_caller) && !is_denial {
            refused(format!(
                "{by} submitted the job and cannot approve its calls: ask another approver, or have the operator set \
                 `policy.self_approval`"
            ))
        } else if *verdict == ApprovalVerdict::Approve && is_among(&approval.approved_by) {
            closed(&format!(
                "was already approved by {by}, and needs a different approver"
            ))
        } else {
            Ok(())
        }
    }

    fn resolve(
        &self,
        entry: &LedgerEntry,
        resolution: &Resolution,
    ) -> Result<(JobEvent, Option<Blob>), UserError> {
        let Resolution {
            finding,
            result,
            because,
        } = resolution;
        if entry.state != CallState::InDoubt {
            let message = format!(
                "{} is not in doubt: its state is `{}`",
                entry.call_id, entry.state
            );
            return Err(UserError::new(&codes::CALL_CLOSED, message));
        }
        check_note(because)?;
        let (state, result) = match (finding, result) {
            (EffectFinding::Done, result) => (
                CallState::Done,
                Some(result.as_deref().unwrap_or(DEFAULT_CONFIRMED_RESULT)),
            ),
            (_, Some(_)) => return Err(invalid_request("only a call that took effect has a result")),
            (EffectFinding::Retry, None) if entry.is_earlier => {
                let message =
                    "its task has ended or restarted, so it cannot be sent again: resolve it as failed";
                return Err(invalid_request(message));
            }
            (EffectFinding::Retry, None) => (CallState::Allowed, None),
            (EffectFinding::Failed, None) => (CallState::Failed, None),
        };
        let result = result
            .map(|text| check_size(Blob::new(text.as_bytes().to_vec())))
            .transpose()?;
        let event = JobEvent::CallSettled {
            task_id: entry.task_id,
            call_id: entry.call_id,
            state,
            result: result.as_ref().map(Blob::digest),
            detail: because.clone(),
            by: Some(self.by.clone()),
        };
        Ok((event, result))
    }
}

fn invalid_request(message: &str) -> UserError {
    UserError::new(&codes::REQUEST_INVALID, message)
}

fn check_note(note: &str) -> Result<(), UserError> {
    if note.chars().count() > NOTE_CHARS_MAX {
        return Err(invalid_request(&format!(
            "invalid reason: expected at most {NOTE_CHARS_MAX} characters"
        )));
    }
    Ok(())
}

fn check_size(blob: Blob) -> Result<Blob, UserError> {
    if blob.bytes().len() > ARGUMENTS_BYTES_MAX {
        return Err(invalid_request(&format!(
            "arguments and results are limited to {ARGUMENTS_BYTES_MAX} bytes"
        )));
    }
    Ok(blob)
}
