//! Job state derived from model calls: billing, warnings and fallbacks.

use serde::{Deserialize, Serialize};

use super::{JobState, TaskState};
use crate::id::{ModelName, TaskId};
use crate::job::budget::Amount;
use crate::job::step::{StepKind, StepRecord};
use crate::ports::model::{Billing, ModelWarning};

const WARNINGS_MAX: usize = 16;

/// A task's switch from an unavailable model to its fallback.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fallback {
    from: ModelName,
    to: ModelName,
    /// Whether only the critic switched. The worker agent then continues its conversation with the same model.
    is_critics: bool,
    /// Whether the fallback has responded. Until it has, a resumed task tries the original model again.
    pub(super) has_responded: bool,
}

impl TaskState {
    /// Returns the model that the task's worker or critic actually calls: the fallback of `model` if it has switched,
    /// and otherwise `model`.
    pub fn model_for<'a>(&'a self, model: &'a ModelName, is_critic: bool) -> &'a ModelName {
        let mut own = self
            .fallbacks
            .iter()
            .filter(|fallback| is_critic || !fallback.is_critics);
        let fallback = own.find(|fallback| fallback.from == *model);
        fallback.map_or(model, |fallback| &fallback.to)
    }

    /// Whether the task has switched to `model` as a fallback.
    pub fn fell_back_to(&self, model: &ModelName) -> bool {
        self.fallbacks.iter().any(|fallback| fallback.to == *model)
    }

    /// Whether a lowered output limit has already truncated one of the task's responses. Lowering the limit
    /// again would then waste money.
    pub fn needs_full_limit(&self) -> bool {
        let details = self.steps.iter().filter_map(|step| step.details.as_ref());
        let mut warnings = details.flat_map(|details| &details.warnings);
        warnings.any(|warning| matches!(warning, ModelWarning::LoweredLimitReached { .. }))
    }

    /// Whether the work is unrepresentative of the chosen model, because a fallback was used or `is_truncated` is set.
    pub fn is_impaired(&self) -> bool {
        self.is_truncated || !self.fallbacks.is_empty()
    }
}

impl JobState {
    /// Applies a recorded step, and returns the position of its task.
    pub(super) fn record_step(&mut self, task_id: TaskId, step: &StepRecord) -> usize {
        let position = self.charge(task_id, step.cost);
        self.billing = self.billing.plus(step.billing());
        if let StepKind::Tool { call_id, ok, .. } = step.kind {
            self.calls.record_step(call_id, ok);
        }
        for warning in step.details.iter().flat_map(|details| &details.warnings) {
            self.tasks[position].is_truncated |= matches!(warning, ModelWarning::PromptTruncated { .. });
            self.add_warning(warning.clone());
        }
        let task = &mut self.tasks[position];
        task.estimated |= step.kind.is_estimated();
        // A failed try costs zero steps, and does not count as a response from the fallback.
        if matches!(step.kind, StepKind::Model { .. })
            && step.cost.steps > 0
            && let Some(fallback) = task.fallbacks.last_mut()
        {
            fallback.has_responded = true;
        }
        if self.keeps_history {
            task.steps.push(step.clone());
        }
        position
    }

    /// Charges a call whose result was never recorded, and returns the position of its task.
    pub(super) fn charge_lost_step(&mut self, task_id: TaskId, cost: Amount) -> usize {
        let position = self.charge(task_id, cost);
        self.billing = self.billing.plus(Billing::bound(cost));
        self.tasks[position].estimated = true;
        position
    }

    /// Applies a task's switch to a fallback, and returns the task's position.
    pub(super) fn fall_back(
        &mut self,
        task_id: TaskId,
        from: &ModelName,
        to: &ModelName,
        is_critics: bool,
    ) -> Option<usize> {
        self.add_warning(ModelWarning::FellBack {
            from: from.clone(),
            to: to.clone(),
        });
        let fallback = Fallback {
            from: from.clone(),
            to: to.clone(),
            is_critics,
            has_responded: false,
        };
        self.update_task(task_id, |task| task.fallbacks.push(fallback))
    }

    pub(super) fn add_warning(&mut self, warning: ModelWarning) {
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings.insert(warning);
        }
    }
}
