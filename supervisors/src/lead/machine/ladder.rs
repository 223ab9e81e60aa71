//! The ladder: where checks have refused the work of a model in all rounds, or the model has stalled, a larger one of
//! its list takes the task over.
//!
//! Refusals count by a contract, a program, a check in Rust or a critic. A stalled agent hands its task on at once: to
//! let the same model begin anew costs steps that the larger one needs. A model that doubts itself hands nothing on,
//! and neither does a failure that says nothing of the work, such as a provider that fails, a used-up budget or a
//! cancelled job. The choice rejected was to ask the larger model for a verdict first: that costs as much as its work,
//! and checks have given the verdict already.
//!
//! A task is handed on at most as often as its list is long, and gets no new budget for it: what a task may spend was
//! told before the job began. So a model leaves the last steps to the next one; else a model whose loop is found late
//! would take them all.
//!
//! While work goes on with [less](Level) than usual, what has begun so stays with its smallest model.

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_actors::worker::RefusedWork;
use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::{ModelName, TaskId};
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::event::{Escalation, JobEvent};
use anthill_contracts::job::level::Level;
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::step::{Phase, StepKind, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::store::TierOutcome;

use super::assignment::{author_of, routed, usual_model};
use super::bugs::LeadBugs;
use super::history::forbids_retry;
use super::learning::is_opinion;
use super::parts::pinned_model;
use super::record::Record;
use super::shares::agents_left;

/// How many steps of its task a model leaves to the next one of its list, once it has taken as many itself: enough for
/// a question, a look at the documents, an answer, and that answer mended. More would be missing where a model gets on
/// and only takes long.
pub(super) const STEPS_FOR_NEXT: u64 = 4;

/// Tasks that larger models take over.
#[derive(Debug)]
pub(super) struct Ladder<'a> {
    pub(super) record: &'a mut Record,
    pub(super) roles: &'a Roles,
    pub(super) planted: LeadBugs,
}

impl Ladder<'_> {
    /// Hands a task on whose work was refused for this reason; false where there is none to take it over.
    pub(super) fn climb(&mut self, task_id: TaskId, reason: ReasonCode, detail: &str) -> bool {
        let Some(escalation) = self.escalation(task_id, reason, detail) else {
            return false;
        };
        self.record.release_all(task_id);
        self.record.propose(task_id, Some(reason));
        self.record.emit(JobEvent::TaskEscalated { task_id, escalation });
        true
    }

    /// Puts on record with which model of its list a worker begins, where no receipt says so. Else only the work that this model
    /// was refused would count for it.
    pub(super) fn note_model(&mut self, worker: AgentKey) {
        if let Some(model) = self.unrecorded_model(worker).cloned() {
            let task_id = worker.task_id;
            self.record.emit(JobEvent::ModelChosen { task_id, model });
        }
    }

    fn unrecorded_model(&self, worker: AgentKey) -> Option<&ModelName> {
        let job = &self.record.job;
        let spec = job.spec.as_ref()?;
        let task = job.tasks.get(&worker.task_id)?;
        if worker.kind != AgentKind::Worker || routed(job, worker).is_some() {
            return None;
        }
        let role = self.roles.get(author_of(job, worker.task_id)?)?;
        // The job's list is for roles that ask a model; of a program that is known only where it names models itself.
        let has_list =
            (role.is_model() || !role.spec.models.is_empty()) && spec.models_of(Some(&role.spec)).len() > 1;
        let model = usual_model(spec, Some(&role.spec), task.level);
        (has_list && task.model.as_deref() != Some(model)).then_some(model)
    }

    /// Whether a worker gets no further step, because the last ones of its task are for the next model of the list.
    pub(super) fn keeps_steps(&self, from: AgentKey) -> bool {
        let job = &self.record.job;
        let left = job.ledger.task_left(from.task_id, Dimension::Steps);
        let own = job.tasks.get(&from.task_id).map_or(0, TaskState::steps_of_model);
        let are_last = left.is_some_and(|left| left <= STEPS_FOR_NEXT) && own >= STEPS_FOR_NEXT;
        if from.kind != AgentKind::Worker || !are_last {
            return false;
        }
        // A program asks by its own plan, and would ask for as much with another model.
        let next = self.next_model(from.task_id);
        next.is_some_and(|(role, _)| role.is_model())
    }

    /// The failure as the lead takes it: a worker that lacks steps only because the last ones are kept for the next
    /// model has stalled.
    pub(super) fn judged(&self, from: AgentKey, failure: AgentFailure) -> AgentFailure {
        let lacks_steps = failure.reason == ReasonCode::BudgetExhausted(Dimension::Steps);
        if !lacks_steps || !self.keeps_steps(from) {
            return failure;
        }
        let task = self.record.job.tasks.get(&from.task_id);
        let steps = task.map_or(0, TaskState::steps_of_model);
        AgentFailure {
            reason: ReasonCode::Stalled,
            detail: format!(
                "it did not finish in {steps} steps; the remaining steps are reserved for a larger model"
            ),
            ..failure
        }
    }

    fn escalation(&self, task_id: TaskId, reason: ReasonCode, detail: &str) -> Option<Escalation> {
        let is_refused = reason.judges_work() || reason == ReasonCode::Stalled;
        if !is_refused && !self.planted.climbs_unrefused {
            return None;
        }
        let (_, [from, to]) = self.next_model(task_id)?;
        let reviews = self.record.job.tasks.get(&task_id)?.own_reviews();
        Some(Escalation {
            from: from.clone(),
            to: to.clone(),
            reason: match reviews.last() {
                Some(review) if reason == ReasonCode::CriticRejected && is_opinion(review) => {
                    ReasonCode::OpinionRejected
                }
                _ => reason,
            },
            detail: detail.to_owned(),
        })
    }

    /// The role of a task's worker, with the model whose turn it is and the next one of its list; nothing where that
    /// could not take the task over.
    fn next_model(&self, task_id: TaskId) -> Option<(&ReadyRole, [&ModelName; 2])> {
        let job = &self.record.job;
        let spec = job.spec.as_ref()?;
        let task = job.tasks.get(&task_id)?;
        let is_pinned = job
            .node_of(task_id)
            .is_some_and(|(_, node)| pinned_model(node).is_some());
        if is_pinned || task.level.min(self.record.level) >= Level::SmallModels {
            return None;
        }
        let role: &ReadyRole = self.roles.get(author_of(job, task_id)?)?;
        let worker = AgentKey {
            task_id,
            attempt: task.attempt,
            kind: AgentKind::Worker,
        };
        let from = routed(job, worker).unwrap_or_else(|| usual_model(spec, Some(&role.spec), task.level));
        let models = spec.models_of(Some(&role.spec));
        let place = models.iter().position(|model| model == from)?;
        let to = models.get(place + 1)?;
        // A program that has asked no model would do the same again.
        let has_asked = last_question(task, task.refused_tiers.len()).is_some();
        // The agent that has failed is one of those that are left.
        let has_agent = agents_left(job, task_id).is_none_or(|left| left > 1);
        // A model that could not be asked takes nothing over.
        let has_step = job.ledger.task_left(task_id, Dimension::Steps) != Some(0);
        let may_retry = !forbids_retry(job, task_id);
        (has_asked && has_agent && has_step && may_retry).then_some((role, [from, to]))
    }
}

/// The last step in which one of a task's models was asked for the work.
fn last_question(task: &TaskState, tier: usize) -> Option<&StepRecord> {
    let asks = |step: &&StepRecord| step.phase == Phase::Work && matches!(step.kind, StepKind::Model { .. });
    task.steps_of_tier(tier).iter().rfind(asks)
}

/// The refused work of the model before, for the one that has taken the task over. Nothing once the task was reopened,
/// because that work was for other input, and nothing of a stalled model, which has left no answer to show.
pub(super) fn refused_work(task: &TaskState) -> Option<RefusedWork> {
    let (last, before) = task.refused_tiers.split_last()?;
    let escalation = &last.escalation;
    if last.times != task.base().times || escalation.reason == ReasonCode::Stalled {
        return None;
    }
    let reviewed = task.reviews.get(..task.base().reviews).unwrap_or_default().last();
    let violations = match escalation.reason {
        ReasonCode::CriticRejected | ReasonCode::OpinionRejected => {
            reviewed.map(|review| review.violations.clone())
        }
        _ => None,
    };
    let told = || {
        vec![Violation {
            reason: escalation.reason,
            detail: escalation.detail.clone(),
        }]
    };
    Some(RefusedWork {
        step: last_question(task, before.len())?.clone(),
        violations: violations.unwrap_or_else(told),
    })
}

/// What an event says of the work of one model of a list: its role, which model of the task it is, from 1, and what
/// became of the work.
pub fn tier_end<'a>(job: &'a JobState, event: &JobEvent) -> Option<(&'a str, usize, TierOutcome)> {
    let (JobEvent::TaskEscalated { task_id, .. }
    | JobEvent::TaskSucceeded { task_id, .. }
    | JobEvent::TaskFailed { task_id, .. }) = event
    else {
        return None;
    };
    let task = job.tasks.get(task_id)?;
    let (_, node) = job.node_of(*task_id)?;
    let (tier, outcome) = match event {
        JobEvent::TaskEscalated { .. } => (task.refused_tiers.len(), TierOutcome::Refused),
        _ => (task.refused_tiers.len() + 1, task.tiers().last()?.outcome),
    };
    Some((node.role.as_deref()?, tier, outcome))
}
