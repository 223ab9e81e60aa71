//! Model escalation within a task: if checks reject one model's work, a larger model on the list takes over.
//!
//! As when a task is reopened, the new model does not inherit the previous model's steps, versions, reviews,
//! crashes or stalls. Spending does carry over, so escalation does not increase the task's budget.

use serde::{Deserialize, Serialize};

use super::{TaskState, WorkBaseline};
use crate::id::{ReceiptId, TaskId};
use crate::job::budget::Amount;
use crate::job::event::Escalation;
use crate::job::step::StepRecord;
use crate::job::task::{ReasonCode, TaskStatus};
use crate::knowledge::signal::worker_receipt;
use crate::ports::store::{TierOutcome, TierRow};

/// A model that stalled on a task or whose work was rejected, and the task's progress at that point.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedTier {
    /// The model, its successor, and the reason for the escalation.
    pub escalation: Escalation,
    /// Number of the model's last attempt.
    pub attempt: u32,
    /// The task's step count at the escalation.
    pub steps: usize,
    /// The task's total cost at the escalation.
    pub spent: Amount,
    /// Number of times the task had been reopened.
    pub times: u32,
    /// Number of this model's attempts that crashed or stalled, not counting its last attempt.
    #[serde(default)]
    pub lost: u32,
}

impl TaskState {
    /// Returns the receipt id of the task's current worker.
    pub fn worker_receipt(&self, task_id: TaskId) -> ReceiptId {
        worker_receipt(task_id, self.refused_tiers.len())
    }

    /// Whether the receipt belongs to an earlier worker agent, which was replaced when the task escalated.
    pub fn is_refused(&self, task_id: TaskId, receipt_id: ReceiptId) -> bool {
        self.refused_tier(task_id, receipt_id).is_some()
    }

    /// Returns the index in `refused_tiers` of the model that a receipt belongs to.
    pub fn refused_tier(&self, task_id: TaskId, receipt_id: ReceiptId) -> Option<usize> {
        (0..self.refused_tiers.len()).find(|tier| worker_receipt(task_id, *tier) == receipt_id)
    }

    /// Returns the steps that one model made. `tier` is an index into `refused_tiers`; one past the end selects the current
    /// model.
    pub fn steps_of_tier(&self, tier: usize) -> &[StepRecord] {
        let end_of = |tier: usize| self.refused_tiers.get(tier).map(|rejected| rejected.steps);
        let begin = tier.checked_sub(1).and_then(end_of).unwrap_or_default();
        let end = end_of(tier).unwrap_or(self.steps.len());
        self.steps.get(begin..end).unwrap_or_default()
    }

    /// Returns the models from which the task was escalated since it was last reopened.
    fn tiers_since_reopen(&self) -> impl DoubleEndedIterator<Item = &RefusedTier> {
        let times = self.base().times;
        let tiers = self.refused_tiers.iter();
        tiers.filter(move |rejected| rejected.times == times)
    }

    /// Returns the number of agents that crashed, stalled or were replaced by an escalation since the task
    /// was last reopened, across all models.
    ///
    /// The limit on attempts applies per model, but the task's limit on agents applies to all models
    /// together.
    pub fn lost_agents(&self) -> u64 {
        // Also count the last agent of each replaced model.
        let before = self
            .tiers_since_reopen()
            .map(|rejected| u64::from(rejected.lost) + 1);
        before.sum::<u64>() + u64::from(self.lost_attempts())
    }

    /// Returns the number of steps since the task last escalated or was last reopened, whichever is later.
    pub fn steps_of_model(&self) -> u64 {
        let of_others = self
            .refused_tiers
            .last()
            .map_or(0, |rejected| rejected.spent.steps);
        let before = of_others.max(self.base().spent.steps);
        self.spent.steps.saturating_sub(before)
    }

    /// Returns the description of the latest stall that caused an escalation. Ignores stalls before the task was last
    /// reopened.
    pub fn stall_before(&self) -> Option<&str> {
        let mut present = self.tiers_since_reopen();
        let stalled = present.rfind(|rejected| rejected.escalation.reason == ReasonCode::Stalled)?;
        Some(&stalled.escalation.detail)
    }

    /// Returns the attempts, cost and outcome of each model that the task was routed to, in the order in which the models
    /// ran.
    pub fn tiers(&self) -> Vec<TierRow> {
        let mut attempt = 0;
        let mut spent = Amount::ZERO;
        let mut tiers = Vec::new();
        for rejected in &self.refused_tiers {
            tiers.push(TierRow {
                model: rejected.escalation.from.clone(),
                attempts: rejected.attempt.saturating_sub(attempt),
                spent: rejected.spent.minus(spent),
                outcome: TierOutcome::Refused,
            });
            attempt = rejected.attempt;
            spent = rejected.spent;
        }
        // Reused work is not attributed to any model of this job.
        let last = self.model.as_deref().filter(|_| self.reused.is_none());
        tiers.extend(last.map(|model| TierRow {
            model: model.clone(),
            attempts: self.attempt.saturating_sub(attempt),
            spent: self.spent.minus(spent),
            outcome: match self.status {
                TaskStatus::Succeeded => TierOutcome::Accepted,
                TaskStatus::Failed if self.reason.is_some_and(ReasonCode::judges_work) => {
                    TierOutcome::Refused
                }
                _ => TierOutcome::Open,
            },
        }));
        tiers
    }

    /// Escalates the task to a larger model. Returns `false` if the task has already ended.
    pub(super) fn escalate(&mut self, escalation: &Escalation) -> bool {
        if self.status.is_terminal() {
            return false;
        }
        let base = self.base();
        self.refused_tiers.push(RefusedTier {
            escalation: escalation.clone(),
            attempt: self.attempt,
            steps: self.steps.len(),
            spent: self.spent,
            times: base.times,
            lost: self.lost_attempts(),
        });
        // The smaller model's crashes and stalls do not count against the new one.
        self.crashes = 0;
        self.stalls.clear();
        self.base = Some(Box::new(WorkBaseline {
            steps: self.steps.len(),
            versions: self.versions.len(),
            reviews: self.reviews.len(),
            ..base
        }));
        self.model = Some(Box::new(escalation.to.clone()));
        self.status = TaskStatus::Pending;
        true
    }
}
