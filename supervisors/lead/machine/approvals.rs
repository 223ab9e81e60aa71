//! Tasks that wait for a person: parking them, the answers that people give, and requests that expire.
//!
//! A parked task holds no agent, slot or reservation. Its next agent replays the recorded steps and arrives at the same call.

use anthill_actors::agent::AgentKey;
use anthill_actors::dispatch::CallOrder;
use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ApprovalId, TaskId, ToolCallId};
use anthill_contracts::job::call::{
    ARGUMENTS_BYTES_MAX, CallState, Finding, NOTE_CHARS_MAX, Resolution, Verdict, arguments_blob,
};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::{JobState, LedgerEntry};
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::ports::clock::Timestamp;

use super::dispatch::AfterStop;
use super::ending::LeadState;
use super::messages::LeadStep;
use super::phases::TaskPhase;
use super::{Bugs, Lead};

/// The result of a write that a person has confirmed without giving one.
const CONFIRMED: &str = r#"{"confirmed":true}"#;

/// A person's answer on a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallAnswer {
    /// The call.
    pub call_id: ToolCallId,
    /// The caller, who has the permission to answer for the job's tenant.
    pub by: String,
    /// The answer.
    pub kind: CallAnswerKind,
}

/// The two kinds of answer on a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallAnswerKind {
    /// An answer to a request for approval.
    Approval {
        /// The request that the approver has seen.
        approval_id: ApprovalId,
        /// The answer.
        verdict: Verdict,
        /// Whether the operator lets the submitter approve.
        allows_self_approval: bool,
    },
    /// The resolution of an effect in doubt.
    Resolution(Resolution),
}

impl CallAnswer {
    /// Returns the event that records it, with the blob that the event names, or the reason why the job does not accept it.
    pub fn record(&self, job: &JobState, now: Timestamp) -> Result<(JobEvent, Option<Blob>), UserError> {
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
                    Verdict::Edit(arguments) if !arguments.is_object() => {
                        return Err(invalid("the arguments must be an object"));
                    }
                    Verdict::Edit(arguments) => Some(limited(arguments_blob(arguments))?),
                    Verdict::Deny(because) => check_note(because).map(|()| None)?,
                    Verdict::Approve => None,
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
        verdict: &Verdict,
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
        let Some(approval) = entry
            .approval
            .as_ref()
            .filter(|known| known.approval_id == approval_id)
        else {
            return closed("was replaced, because the call or its rule has changed");
        };
        let approvers = &approval.terms.approvers;
        if entry.state != CallState::Waiting {
            closed(&format!("is closed: the call's state is `{}`", entry.state))
        } else if now >= approval.terms.expires_at {
            closed("has expired")
        } else if !approvers.is_empty() && !approvers.contains(by) {
            refused(format!(
                "{by} is not among the rule's approvers: {}",
                approvers.join(", ")
            ))
        } else if barred == Some(by) && !matches!(verdict, Verdict::Deny(_)) {
            refused(format!(
                "{by} submitted the job and cannot approve its calls: ask another approver, or have the operator set \
                 `policy.self_approval`"
            ))
        } else if *verdict == Verdict::Approve && approval.approved_by.contains(by) {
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
            (Finding::Done, result) => (CallState::Done, Some(result.as_deref().unwrap_or(CONFIRMED))),
            (_, Some(_)) => return Err(invalid("only a call that took effect has a result")),
            (Finding::Retry, None) if entry.is_earlier => {
                let message =
                    "its task has ended or restarted, so it cannot be sent again: resolve it as failed";
                return Err(invalid(message));
            }
            (Finding::Retry, None) => (CallState::Allowed, None),
            (Finding::Failed, None) => (CallState::Failed, None),
        };
        let result = result
            .map(|text| limited(Blob::new(text.as_bytes().to_vec())))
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

fn invalid(message: &str) -> UserError {
    UserError::new(&codes::REQUEST_INVALID, message)
}

fn check_note(note: &str) -> Result<(), UserError> {
    if note.chars().count() > NOTE_CHARS_MAX {
        return Err(invalid(&format!(
            "invalid reason: expected at most {NOTE_CHARS_MAX} characters"
        )));
    }
    Ok(())
}

fn limited(blob: Blob) -> Result<Blob, UserError> {
    if blob.bytes().len() > ARGUMENTS_BYTES_MAX {
        return Err(invalid(&format!(
            "arguments and results are limited to {ARGUMENTS_BYTES_MAX} bytes"
        )));
    }
    Ok(blob)
}

impl<B: Bugs> Lead<B> {
    /// Orders an agent to stop. Unless something else follows, its task is parked when it has.
    pub(super) fn stop(&mut self, from: AgentKey, after: Option<AfterStop>) {
        self.after_stops.extend(after.map(|after| (from, after)));
        self.order(from, CallOrder::Stop);
    }

    pub(super) fn on_stopped(&mut self, from: AgentKey) {
        match self.after_stops.remove(&from) {
            Some(AfterStop::Fail(failure)) => self.on_failed(from, failure),
            Some(AfterStop::Hold(obstacle)) => self.on_held(from, obstacle),
            None => {
                self.phases.let_go(from);
                self.park(from.task_id);
                // The answer may have come while the agent was stopping.
                self.wake(from.task_id);
            }
        }
    }

    pub(super) fn park(&mut self, task_id: TaskId) {
        self.record.release_all(task_id);
        if self
            .record
            .job
            .tasks
            .get(&task_id)
            .is_some_and(|task| task.status == TaskStatus::Running)
        {
            self.record.emit(JobEvent::TaskParked { task_id });
        }
    }

    /// Queues a task that no longer waits for a person. One whose node has not been launched is queued with that.
    fn wake(&mut self, task_id: TaskId) {
        let job = &self.record.job;
        let is_open = job
            .tasks
            .get(&task_id)
            .is_some_and(|task| !task.status.is_terminal() && !task.outdated);
        let is_launched = job
            .node_of(task_id)
            .is_some_and(|(node, _)| self.standing().has_launched(node));
        let is_idle = self.state == LeadState::Working && self.phases.of(task_id).is_none();
        if is_open && is_launched && is_idle && !job.calls.blocks(task_id) {
            self.phases.enter(task_id, TaskPhase::Queued);
        }
    }

    pub(super) fn on_call_answer(&mut self, answer: &CallAnswer) -> Result<(), UserError> {
        let (event, blob) = answer.record(&self.record.job, self.record.now)?;
        self.record.outbox.blobs.extend(blob);
        self.record.emit(event);
        if let Some(task_id) = self
            .record
            .job
            .calls
            .get(answer.call_id)
            .map(|entry| entry.task_id)
        {
            self.wake(task_id);
        }
        Ok(())
    }

    /// Ends the requests for approval whose time is up, and keeps one timer for the next.
    pub(super) fn expire_approvals(&mut self) {
        loop {
            let next = self.record.job.calls.waiting().next();
            let Some((at, call_id, task_id)) = next.map(|(at, entry)| (at, entry.call_id, entry.task_id))
            else {
                return;
            };
            if at <= self.record.now {
                self.settle(call_id, CallState::Expired, "nobody approved it in time");
                self.wake(task_id);
                continue;
            }
            if self.expiry_timer.is_none_or(|armed| at < armed) {
                self.expiry_timer = Some(at);
                let wait_ms = at.0 - self.record.now.0;
                self.record.at_once(LeadStep::ArmExpiry { wait_ms });
            }
            return;
        }
    }
}

/// Returns why a job with nothing left to do must pause for a person to answer on a call, if it must.
pub(super) fn pause_for_calls(job: &JobState) -> Option<(ReasonCode, String)> {
    let blocks = |entry: &&LedgerEntry| {
        let is_open = job
            .tasks
            .get(&entry.task_id)
            .is_some_and(|task| !task.status.is_terminal());
        entry.state.needs_person() && (is_open || job.compensation.is_some())
    };
    let open = job.calls.entries().iter().filter(blocks);
    let first = open
        .clone()
        .min_by_key(|entry| entry.state != CallState::InDoubt)?;
    let more = match open.count() - 1 {
        0 => String::new(),
        more => format!("; other calls that wait for a person: {more}"),
    };
    let tool = &first.tool;
    Some(match (&first.approval, first.state) {
        (Some(approval), CallState::Waiting) => {
            let detail = format!(
                "a call of `{tool}` needs approval: {}{more}",
                approval.approval_id
            );
            (ReasonCode::AwaitingApproval, detail)
        }
        _ => (
            ReasonCode::EffectInDoubt,
            format!("a call of `{tool}` is in doubt: {}{more}", first.call_id),
        ),
    })
}
