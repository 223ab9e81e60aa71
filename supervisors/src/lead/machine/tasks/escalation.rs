//! Model escalation: if a model's work is rejected in every round, or the model stalls, the next larger model in its
//! list takes over the task.
//!
//! A rejection may come from a contract, a program, a Rust check or a critic. A stalled agent escalates immediately,
//! because restarting the same model would use steps that the larger one needs. A model's doubt about its own work does
//! not escalate, nor does a failure that is unrelated to the work, such as a provider error, an exhausted budget or a
//! cancellation. The larger model is not asked for a verdict first, because that costs as much as doing the work and
//! the checks have already given one.
//!
//! A task escalates at most once per model in its list. It gets no new budget, because its spending limit was announced
//! before the job started. Each model therefore leaves the last few steps to the next one. Otherwise a model whose loop
//! is detected late would use them all.
//!
//! A task that started at a degraded [`DegradationLevel`] stays on its smallest model while the degradation lasts.

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_actors::worker::RejectedWork;
use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::{ModelName, TaskId};
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::job::event::{Escalation, JobEvent};
use anthill_contracts::job::state::{JobState, TaskState};
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::store::TierOutcome;
use anthill_text::long_integer;

use super::assignment::{author_role, default_model, routed_model};
use super::subplan_budgets::agents_left;
use crate::lead::machine::effects::history::forbids_retry;
use crate::lead::machine::journal::buffer::JournalBuffer;
use crate::lead::machine::learning::outcomes::is_only_opinion;
use crate::lead::machine::mutants::LeadMutants;
use crate::lead::machine::plan::parts::pinned_model;

/// The number of a task's steps that a model leaves to the next one, once it has taken that many itself. This covers a
/// model call, a document read, an answer and one revision. Leaving more would starve a model that is slow but making
/// progress.
pub(crate) const STEPS_FOR_NEXT_MODEL: u64 = 4;

/// Escalates tasks to larger models.
#[derive(Debug)]
pub(crate) struct ModelEscalation<'a> {
    pub(crate) journal: &'a mut JournalBuffer,
    pub(crate) roles: &'a Roles,
    pub(crate) mutants: LeadMutants,
}

impl ModelEscalation<'_> {
    /// Escalates a task whose work was rejected for `reason`. Returns `false` if no model can take it over.
    pub(crate) fn escalate(&mut self, task_id: TaskId, reason: ReasonCode, detail: &str) -> bool {
        let Some(escalation) = self.build_escalation(task_id, reason, detail) else {
            return false;
        };
        self.journal.release_task(task_id);
        self.journal.finalize_lessons(task_id, Some(reason));
        self.journal.emit(JobEvent::TaskEscalated { task_id, escalation });
        true
    }

    /// Journals the model that a worker starts with, unless a receipt already names it. Without this record, work would be
    /// attributed to the model only when that work is rejected.
    pub(crate) fn record_model(&mut self, worker: AgentKey) {
        if let Some(model) = self.unrecorded_model(worker).cloned() {
            let task_id = worker.task_id;
            self.journal.emit(JobEvent::ModelChosen { task_id, model });
        }
    }

    fn unrecorded_model(&self, worker: AgentKey) -> Option<&ModelName> {
        let job = &self.journal.job;
        let spec = job.spec.as_ref()?;
        let task = job.tasks.get(&worker.task_id)?;
        if worker.kind != AgentKind::Worker || routed_model(job, worker).is_some() {
            return None;
        }
        let role = self.roles.get(author_role(job, worker.task_id)?)?;
        // The job's model list applies only to roles that call a model. A program is assumed to call one only
        // if its role names models.
        let has_list =
            (role.is_model() || !role.spec.models.is_empty()) && spec.models_of(Some(&role.spec)).len() > 1;
        let model = default_model(spec, Some(&role.spec), task.level);
        (has_list && task.model.as_deref() != Some(model)).then_some(model)
    }

    /// Whether a worker must be denied further steps, because its task's last steps are reserved for the next model.
    pub(crate) fn withholds_steps(&self, from: AgentKey) -> bool {
        let job = &self.journal.job;
        let left = job.ledger.task_remaining(from.task_id, Dimension::Steps);
        let own = job.tasks.get(&from.task_id).map_or(0, TaskState::steps_of_model);
        let are_last = left.is_some_and(|left| left <= STEPS_FOR_NEXT_MODEL) && own >= STEPS_FOR_NEXT_MODEL;
        if from.kind != AgentKind::Worker || !are_last {
            return false;
        }
        // A program decides on its own calls, so it would need just as many steps with another model.
        let next = self.next_model(from.task_id);
        next.is_some_and(|(role, _)| role.is_model())
    }

    /// Reclassifies a failure as a stall if the worker ran out of steps only because the last ones are reserved for the
    /// next model.
    pub(crate) fn reclassify_failure(&self, from: AgentKey, failure: AgentFailure) -> AgentFailure {
        let lacks_steps = failure.reason == ReasonCode::BudgetExhausted(Dimension::Steps);
        if !lacks_steps || !self.withholds_steps(from) {
            return failure;
        }
        let task = self.journal.job.tasks.get(&from.task_id);
        let steps = task.map_or(0, TaskState::steps_of_model);
        AgentFailure {
            reason: ReasonCode::Stalled,
            detail: format!(
                "it did not finish in {steps} steps; the remaining steps are reserved for a larger model"
            ),
            ..failure
        }
    }

    fn build_escalation(&self, task_id: TaskId, reason: ReasonCode, detail: &str) -> Option<Escalation> {
        let is_refused = reason.judges_work() || reason == ReasonCode::Stalled;
        if !is_refused && !self.mutants.escalates_on_any_failure || long_integer::is_too_long(detail) {
            return None;
        }
        let (_, [from, to]) = self.next_model(task_id)?;
        let reviews = self.journal.job.tasks.get(&task_id)?.current_reviews();
        Some(Escalation {
            from: from.clone(),
            to: to.clone(),
            reason: match reviews.last() {
                Some(review) if reason == ReasonCode::CriticRejected && is_only_opinion(review) => {
                    ReasonCode::OpinionRejected
                }
                _ => reason,
            },
            detail: detail.to_owned(),
        })
    }

    /// Returns the worker's role with its current model and the next one in its list, or `None` if the task cannot
    /// escalate.
    fn next_model(&self, task_id: TaskId) -> Option<(&ReadyRole, [&ModelName; 2])> {
        let job = &self.journal.job;
        let spec = job.spec.as_ref()?;
        let task = job.tasks.get(&task_id)?;
        let is_pinned = job
            .node_of(task_id)
            .is_some_and(|(_, node)| pinned_model(node).is_some());
        if is_pinned || task.level.min(self.journal.degradation) >= DegradationLevel::SmallModels {
            return None;
        }
        let role: &ReadyRole = self.roles.get(author_role(job, task_id)?)?;
        let worker = AgentKey {
            task_id,
            attempt: task.attempt,
            kind: AgentKind::Worker,
        };
        let from =
            routed_model(job, worker).unwrap_or_else(|| default_model(spec, Some(&role.spec), task.level));
        let models = spec.models_of(Some(&role.spec));
        let place = models.iter().position(|model| model == from)?;
        let to = models.get(place + 1)?;
        // A program that called no model would behave the same with another one.
        let has_asked = last_model_call(task, task.refused_tiers.len()).is_some();
        // `agents_left` still counts the agent that just failed, so a second one must be left.
        let has_agent = agents_left(job, task_id).is_none_or(|left| left > 1);
        // The next model needs at least one step.
        let has_step = job.ledger.task_remaining(task_id, Dimension::Steps) != Some(0);
        let may_retry = !forbids_retry(job, task_id);
        (has_asked && has_agent && has_step && may_retry).then_some((role, [from, to]))
    }
}

/// Returns the last model call made for the task's work by the model at position `tier` in the escalation order.
fn last_model_call(task: &TaskState, tier: usize) -> Option<&StepRecord> {
    let asks =
        |step: &&StepRecord| step.phase == StepPhase::Work && matches!(step.kind, StepKind::Model { .. });
    task.steps_of_tier(tier).iter().rfind(asks)
}

/// Returns the previous model's rejected work, to show to the model that took over. Returns `None` if the task was
/// reopened since, because that work had different input, or if the model stalled and left no answer.
pub(crate) fn rejected_work(task: &TaskState) -> Option<RejectedWork> {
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
    Some(RejectedWork {
        step: last_model_call(task, before.len())?.clone(),
        violations: violations.unwrap_or_else(told),
    })
}

/// If `event` ends one model's work on a task, returns the role, the model's tier (from 1) and the outcome.
pub fn tier_outcome<'a>(job: &'a JobState, event: &JobEvent) -> Option<(&'a str, usize, TierOutcome)> {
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
