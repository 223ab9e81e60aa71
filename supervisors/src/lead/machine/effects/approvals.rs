//! Tasks that wait for a person: parking them, applying answers, and expiring approval requests.
//!
//! A parked task holds no agent, slot or reservation. Its next agent replays the recorded steps and reaches the same
//! call.

use anthill_actors::agent::AgentKey;
use anthill_actors::dispatch::CallOrder;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::{JobState, LedgerEntry};
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::ports::clock::Timestamp;

use super::call_answer::CallAnswer;
use super::dispatch::AfterStop;
use crate::lead::machine::lifecycle::LeadState;
use crate::lead::machine::messages::LeadAction;
use crate::lead::machine::tasks::phases::TaskPhase;
use crate::lead::machine::{Lead, MutantConfig};

impl<B: MutantConfig> Lead<B> {
    /// Orders an agent to stop. Once it has stopped, `after` applies, or its task is parked if `after` is `None`.
    pub(crate) fn order_stop(&mut self, from: AgentKey, after: Option<AfterStop>) {
        self.effects.after_stops.extend(after.map(|after| (from, after)));
        self.send_order(from, CallOrder::Stop);
    }

    pub(crate) fn on_stopped(&mut self, from: AgentKey) {
        match self.effects.after_stops.remove(&from) {
            Some(AfterStop::Fail(failure)) => self.on_failed(from, failure),
            Some(AfterStop::Hold(blocker)) => self.on_blocked(from, blocker),
            None => {
                self.phases.remove_agent(from);
                self.park(from.task_id);
                // The answer may have arrived while the agent was stopping.
                self.wake(from.task_id);
            }
        }
    }

    pub(crate) fn park(&mut self, task_id: TaskId) {
        self.journal.release_task(task_id);
        if self
            .journal
            .job
            .tasks
            .get(&task_id)
            .is_some_and(|task| task.status == TaskStatus::Running)
        {
            self.journal.emit(JobEvent::TaskParked { task_id });
        }
    }

    /// Queues a task that is no longer waiting for a person. Does nothing if the task's plan node has not been launched yet,
    /// because launching the node will queue the task.
    pub(crate) fn wake(&mut self, task_id: TaskId) {
        let job = &self.journal.job;
        let is_open = job
            .tasks
            .get(&task_id)
            .is_some_and(|task| !task.status.is_terminal() && !task.outdated);
        let is_launched = job
            .node_of(task_id)
            .is_some_and(|(node, _)| self.progress().has_launched(node));
        let is_idle = self.state == LeadState::Working && self.phases.get(task_id).is_none();
        if is_open && is_launched && is_idle && !job.is_blocked(task_id) {
            self.phases.enter(task_id, TaskPhase::Queued);
        }
    }

    pub(crate) fn on_call_answer(&mut self, answer: &CallAnswer) -> Result<(), UserError> {
        let (event, blob) = answer.to_event(&self.journal.job, self.journal.now)?;
        self.journal.outbox.blobs.extend(blob);
        self.journal.emit(event);
        if let Some(task_id) = self
            .journal
            .job
            .calls
            .get(answer.call_id)
            .map(|entry| entry.task_id)
        {
            self.wake(task_id);
        }
        Ok(())
    }

    /// Expires overdue approval requests, and arms the timer for the next deadline.
    pub(crate) fn expire_approvals(&mut self) {
        loop {
            let next = self.journal.job.calls.waiting().next();
            let Some((at, call_id, task_id)) = next.map(|(at, entry)| (at, entry.call_id, entry.task_id))
            else {
                return;
            };
            if at <= self.journal.now {
                self.settle_call(call_id, CallState::Expired, "nobody approved it in time");
                self.wake(task_id);
                continue;
            }
            return self.arm_expiry(at);
        }
    }

    /// Arms the expiry timer for the future time `at`, unless it is already set to fire by then.
    pub(crate) fn arm_expiry(&mut self, at: Timestamp) {
        if self.expiry_timer.is_none_or(|armed| at < armed) {
            self.expiry_timer = Some(at);
            let wait_ms = at.0 - self.journal.now.0;
            self.journal.issue_now(LeadAction::ArmExpiry { wait_ms });
        }
    }
}

/// Returns the reason and detail for pausing an otherwise idle job, if any call is waiting for a person.
pub(crate) fn call_pause_reason(job: &JobState) -> Option<(ReasonCode, String)> {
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
