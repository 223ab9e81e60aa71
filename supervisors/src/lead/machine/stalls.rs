//! Stalled attempts: their task begins anew, and the next agent is told what the last one has repeated.
//!
//! An agent that reads the same steps back would repeat them again, so the next attempt begins without them. It is one
//! of the attempts that each model of a task has; after the last one the task fails, and the plan says what follows
//! from that. The steps stay on record and count in the task's budget.
//!
//! Where a larger model can take the task over, it does so first, and the smaller one does not begin anew.

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::RoutingSpec;
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::task::ReasonCode;

use super::bugs::LeadBugs;
use super::history::forbids_retry;
use super::phases::{Phases, TaskPhase};
use super::record::Record;
use super::shares::agents_left;

/// Tasks whose agents have stalled.
#[derive(Debug)]
pub(super) struct Stalls<'a> {
    pub(super) record: &'a mut Record,
    pub(super) phases: &'a mut Phases,
    /// Whether the lead starts agents now; else the next lead does.
    pub(super) starts_agents: bool,
    pub(super) planted: LeadBugs,
}

impl Stalls<'_> {
    /// Begins the task of a stalled worker anew. False where the agent has failed in another way, or the task has used
    /// up its attempts, its agents or its steps.
    pub(super) fn begin_anew(&mut self, from: AgentKey, failure: &AgentFailure) -> bool {
        let task_id = from.task_id;
        let job = &self.record.job;
        let lost = job.tasks.get(&task_id).map_or(0, TaskState::lost_attempts) + 1;
        // A stalled critic is not started anew: it has no other way to judge the same work.
        let is_stalled = failure.reason == ReasonCode::Stalled && from.kind == AgentKind::Worker;
        // The stalled agent is one of those that are left.
        let may_go_on = lost < attempts_max(job)
            && !forbids_retry(job, task_id)
            && agents_left(job, task_id).is_none_or(|left| left > 1)
            && job.ledger.task_left(task_id, Dimension::Steps) != Some(0);
        if !is_stalled || !may_go_on {
            return false;
        }
        self.record.release_all(task_id);
        self.record.emit(JobEvent::TaskRetried {
            task_id,
            attempt: from.attempt,
            detail: failure.detail.clone(),
            reason: Some(failure.reason).filter(|_| !self.planted.keeps_stalled_steps),
        });
        if self.starts_agents {
            self.phases.enter(task_id, TaskPhase::Queued);
        }
        true
    }
}

/// Why a task fails. Where its steps are used up and an earlier attempt has stalled, the stall is the cause.
pub(super) fn cause(job: &JobState, task_id: TaskId, failure: AgentFailure) -> AgentFailure {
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

/// How many attempts each model of a task has, counting those that crash or stall.
pub(super) fn attempts_max(job: &JobState) -> u32 {
    job.spec.as_ref().map_or(1, |spec| spec.work.attempts_max)
}

/// What the next agent of a task is told of stalled attempts; of those of smaller models only where the job has their
/// refused work shown as well.
pub(super) fn reflections(task: &TaskState, routing: &RoutingSpec) -> impl Iterator<Item = Violation> {
    let before = task.stall_before().filter(|_| routing.show_failed);
    let own = task.stalls.iter().map(String::as_str);
    before.into_iter().chain(own).map(|seen| Violation {
        reason: ReasonCode::Stalled,
        detail: seen.to_owned(),
    })
}
