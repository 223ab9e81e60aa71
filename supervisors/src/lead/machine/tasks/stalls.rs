//! Stalled attempts. The task restarts, and its next agent is shown what the previous one kept repeating.
//!
//! An agent that replayed the same steps would stall again, so the next attempt starts without them. It counts toward
//! the attempts that each of the task's models has. After the last one the task fails, and the plan determines what
//! happens next. The discarded steps remain in the journal and count against the task's budget.
//!
//! If a larger model can take over the task, escalation takes precedence over a restart.

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::RoutingSpec;
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::task::ReasonCode;

use super::phases::{TaskPhase, TaskPhases};
use super::subplan_budgets::agents_left;
use crate::lead::machine::effects::history::forbids_retry;
use crate::lead::machine::journal::buffer::JournalBuffer;
use crate::lead::machine::mutants::LeadMutants;

/// Handles tasks whose agents have stalled.
#[derive(Debug)]
pub(crate) struct StallHandler<'a> {
    pub(crate) journal: &'a mut JournalBuffer,
    pub(crate) phases: &'a mut TaskPhases,
    /// Whether this lead is still starting agents. If not, the next lead retries the task.
    pub(crate) starts_agents: bool,
    pub(crate) mutants: LeadMutants,
}

impl StallHandler<'_> {
    /// Restarts a stalled worker's task. Returns `false` if the failure is not a stall, the task has no attempts,
    /// agents or steps left, or an irreversible write forbids a retry.
    pub(crate) fn try_restart(&mut self, from: AgentKey, failure: &AgentFailure) -> bool {
        let task_id = from.task_id;
        let job = &self.journal.job;
        let lost = job.tasks.get(&task_id).map_or(0, TaskState::lost_attempts) + 1;
        // A stalled critic is not restarted, because it would judge the same work in the same way.
        let is_stalled = failure.reason == ReasonCode::Stalled && from.kind == AgentKind::Worker;
        // `agents_left` still counts the agent that stalled.
        let may_go_on = lost < attempts_max(job)
            && !forbids_retry(job, task_id)
            && agents_left(job, task_id).is_none_or(|left| left > 1)
            && job.ledger.task_remaining(task_id, Dimension::Steps) != Some(0);
        if !is_stalled || !may_go_on {
            return false;
        }
        self.journal.release_task(task_id);
        self.journal.emit(JobEvent::TaskRetried {
            task_id,
            attempt: from.attempt,
            detail: failure.detail.clone(),
            reason: (!self.mutants.keeps_stalled_steps).then_some(failure.reason),
        });
        if self.starts_agents {
            self.phases.enter(task_id, TaskPhase::Queued);
        }
        true
    }
}

/// Returns the failure to record for a task. If it ran out of steps after an earlier attempt stalled, the stall is
/// reported as the cause.
pub(crate) fn root_cause(job: &JobState, task_id: TaskId, failure: AgentFailure) -> AgentFailure {
    let task = job.tasks.get(&task_id);
    let own = task.and_then(|task| task.stalls.last()).map(String::as_str);
    let seen = own.or_else(|| task.and_then(TaskState::stall_before));
    let lacks_steps = failure.reason == ReasonCode::BudgetExhausted(Dimension::Steps);
    match seen.filter(|_| lacks_steps) {
        Some(seen) => AgentFailure {
            reason: ReasonCode::Stalled,
            detail: format!("{}; before that, {seen}", failure.detail),
            ..failure
        },
        None => failure,
    }
}

/// Returns the number of attempts that each of a task's models has, including attempts that crash or stall.
pub(crate) fn attempts_max(job: &JobState) -> u32 {
    job.spec.as_ref().map_or(1, |spec| spec.work.attempts_max)
}

/// Returns the notes on stalled attempts to show to a task's next agent. A stall of the previous, smaller model is included
/// only if `routing.show_failed` is set.
pub(crate) fn stall_notes(task: &TaskState, routing: &RoutingSpec) -> impl Iterator<Item = Violation> {
    let before = task.stall_before().filter(|_| routing.show_failed);
    let own = task.stalls.iter().map(String::as_str);
    before.into_iter().chain(own).map(|seen| Violation {
        reason: ReasonCode::Stalled,
        detail: seen.to_owned(),
    })
}
