//! The models of its list that a task has gone through: where checks refuse the work of one, a larger one takes over.
//!
//! For a model that takes over, the steps, versions and reviews of the one before are none of its own, as for a task
//! that is reopened, and neither are its lost attempts. What the task may spend is counted on: a list of models buys no
//! budget.

use serde::{Deserialize, Serialize};

use super::{Base, TaskState};
use crate::id::{ReceiptId, TaskId};
use crate::job::budget::Amount;
use crate::job::event::Escalation;
use crate::job::step::StepRecord;
use crate::job::task::{ReasonCode, TaskStatus};
use crate::knowledge::signal::worker_receipt;
use crate::ports::store::{TierOutcome, TierRow};

/// A model whose work on a task was refused, or that has stalled, and how far the task had come by then.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedTier {
    /// Which model, which one followed, and why.
    pub escalation: Escalation,
    /// Number of its last attempt.
    pub attempt: u32,
    /// Steps of the task by then.
    pub steps: usize,
    /// What the task had cost by then.
    pub spent: Amount,
    /// How often the task had been reopened.
    pub times: u32,
    /// How many of its attempts had crashed or got nowhere before the last one.
    #[serde(default)]
    pub lost: u32,
}

impl TaskState {
    /// The receipt of the current worker.
    pub fn worker_receipt(&self, task_id: TaskId) -> ReceiptId {
        worker_receipt(task_id, self.refused_tiers.len())
    }

    /// Whether a receipt is that of a worker whose work was refused.
    pub fn is_refused(&self, task_id: TaskId, receipt_id: ReceiptId) -> bool {
        self.refused_tier(task_id, receipt_id).is_some()
    }

    /// The place of the refused model that a receipt is of.
    pub fn refused_tier(&self, task_id: TaskId, receipt_id: ReceiptId) -> Option<usize> {
        (0..self.refused_tiers.len()).find(|tier| worker_receipt(task_id, *tier) == receipt_id)
    }

    /// The steps of one model; the current model comes behind the refused ones.
    pub fn steps_of_tier(&self, tier: usize) -> &[StepRecord] {
        let end_of = |tier: usize| self.refused_tiers.get(tier).map(|refused| refused.steps);
        let begin = tier.checked_sub(1).and_then(end_of).unwrap_or_default();
        let end = end_of(tier).unwrap_or(self.steps.len());
        self.steps.get(begin..end).unwrap_or_default()
    }

    /// The models whose work was refused since it was last reopened.
    fn present_tiers(&self) -> impl DoubleEndedIterator<Item = &RefusedTier> {
        let times = self.base().times;
        let tiers = self.refused_tiers.iter();
        tiers.filter(move |refused| refused.times == times)
    }

    /// How many agents have come to nothing since it was last reopened, whichever model they had: each model has
    /// attempts of its own, but the task has one share of agents.
    pub fn lost_agents(&self) -> u64 {
        // The last agent of a model that was refused is lost as well.
        let before = self.present_tiers().map(|refused| u64::from(refused.lost) + 1);
        before.sum::<u64>() + u64::from(self.lost_attempts())
    }

    /// Steps of its present work that were taken since the current model has taken it over.
    pub fn steps_of_model(&self) -> u64 {
        let of_others = self.refused_tiers.last().map_or(0, |refused| refused.spent.steps);
        let before = of_others.max(self.base().spent.steps);
        self.spent.steps.saturating_sub(before)
    }

    /// What was seen last of a smaller model that got nowhere with its present work.
    pub fn stall_before(&self) -> Option<&str> {
        let mut present = self.present_tiers();
        let stalled = present.rfind(|refused| refused.escalation.reason == ReasonCode::Stalled)?;
        Some(&stalled.escalation.detail)
    }

    /// What each model has done that was chosen for it from a list, in the order in which they worked on it.
    pub fn tiers(&self) -> Vec<TierRow> {
        let mut attempt = 0;
        let mut spent = Amount::ZERO;
        let mut tiers = Vec::new();
        for refused in &self.refused_tiers {
            tiers.push(TierRow {
                model: refused.escalation.from.clone(),
                attempts: refused.attempt.saturating_sub(attempt),
                spent: refused.spent.minus(spent),
                outcome: TierOutcome::Refused,
            });
            attempt = refused.attempt;
            spent = refused.spent;
        }
        // Work that was taken from an earlier job is that of no model here.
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

    /// Hands the task on to a larger model; false where it has ended.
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
        // What has befallen the smaller model says nothing of this one.
        self.crashes = 0;
        self.stalls.clear();
        self.base = Some(Box::new(Base {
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
