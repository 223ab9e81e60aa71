//! Pinning the job's knowledge snapshot, recalling signals for agents, and reporting outcomes.

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ReceiptId, TaskId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::knowledge::recall::Cut;
use anthill_contracts::knowledge::signal::Receipt;

use super::assignment::receipt_of;
use super::ending::LeadState;
use super::learning::{Holding, LOST_MAX, score_of_plan};
use super::messages::LeadStep;
use super::phases::TaskPhase;
use super::record::{Held, ReceiptPhase};
use super::{Bugs, Lead};

impl<B: Bugs> Lead<B> {
    /// Requests an agent's recall from the job's snapshot, pinning the snapshot first if necessary.
    fn recall_at_beginning(&mut self, key: AgentKey) {
        // Rows learn from earlier rows, so no snapshot is pinned for a table.
        if self.learning.snapshot_pin == Holding::Unasked && self.record.job.table().is_some() {
            self.learning.snapshot_pin = Holding::Held(Cut {
                digest: Digest::of(&[]),
                at: self.record.now,
            });
        }
        match self.learning.snapshot_pin {
            Holding::Unasked => {
                self.learning.snapshot_pin = Holding::Asked;
                let known = self.record.job.beginning.map(|beginning| beginning.cut);
                self.record.hold(LeadStep::TakeCut { known });
            }
            Holding::Asked => {}
            // The knowledge actor stores its response by task ID, so the task's definition must be durable first.
            Holding::Held(cut) if self.record.outbox.durable_seq >= self.record.outbox.tasks_seq => {
                self.record.at_once(Held::Recall(key, cut));
            }
            Holding::Held(cut) => self.record.hold(Held::Recall(key, cut)),
        }
    }

    pub(super) fn on_cut_taken(&mut self, cut: Option<Cut>) {
        if self.learning.snapshot_pin != Holding::Asked {
            return;
        }
        let waiting: Vec<AgentKey> = self.phases.recalling().collect();
        let Some(cut) = cut else {
            // These agents start without a recall. The next agent requests the snapshot again.
            self.learning.snapshot_pin = Holding::Unasked;
            for key in waiting {
                self.on_recalled(key, None);
            }
            return;
        };
        self.learning.snapshot_pin = Holding::Held(cut);
        if self
            .record
            .job
            .beginning
            .is_none_or(|beginning| beginning.cut != cut)
        {
            let inputs = self.material().inputs();
            let documents = u32::try_from(self.material().documents_at_beginning()).unwrap_or(u32::MAX);
            self.record.emit(JobEvent::KnowledgeCut {
                cut,
                inputs,
                documents,
            });
        }
        for key in waiting {
            self.record.hold(Held::Recall(key, cut));
        }
    }

    pub(super) fn on_cut_lost(&mut self, key: AgentKey) {
        if self.phases.of(key.task_id) != Some(TaskPhase::Recalling(key)) {
            return;
        }
        if matches!(self.learning.snapshot_pin, Holding::Held(_)) {
            self.learning.snapshot_pin = Holding::Unasked;
            self.learning.snapshot_losses += 1;
        }
        if self.learning.snapshot_losses > LOST_MAX {
            self.on_recalled(key, None);
        } else {
            self.recall_at_beginning(key);
        }
    }

    /// Starts a recall for an agent, which is started once the result arrives.
    pub(super) fn recall(&mut self, key: AgentKey) {
        self.phases.enter(key.task_id, TaskPhase::Recalling(key));
        self.recall_at_beginning(key);
    }

    pub(super) fn on_recalled(&mut self, key: AgentKey, receipt: Option<Box<Receipt>>) {
        if !self.phases.leave(key.task_id, TaskPhase::Recalling(key)) {
            return;
        }
        let receipt_id = receipt_of(&self.record.job, key);
        if self.bugs.planted().recall_again {
            self.record.receipts.insert(receipt_id, ReceiptPhase::Unanswered);
        }
        match receipt.filter(|receipt| receipt.receipt_id == receipt_id) {
            None => drop(self.record.receipts.insert(receipt_id, ReceiptPhase::Unanswered)),
            Some(receipt) => self.record.emit(JobEvent::SignalExposed {
                task_id: key.task_id,
                receipt,
            }),
        }
        let task = self.record.job.tasks.get(&key.task_id);
        let has_started = task.is_some_and(|task| task.attempt == key.attempt);
        if has_started {
            self.start_agent(key);
        } else if self.state == LeadState::Working {
            if key.kind == AgentKind::Planner && self.standing().leaves_shape_open() {
                self.record.hold(Held::MakePlan);
            } else {
                self.start_attempt(key.task_id);
            }
        }
    }

    /// Drops the pending recalls of a closing job, except for critics that will still review paid work.
    pub(super) fn forget_recalls(&mut self) {
        let reviews = self.reviews_while_closing();
        self.phases.retain(|phase| match phase {
            TaskPhase::Recalling(key) => reviews && key.kind == AgentKind::Critic,
            _ => true,
        });
    }

    /// Returns whether no run reports are outstanding. The first call sends all remaining reports, some of which depend
    /// on the job's result.
    pub(super) fn has_concluded(&mut self) -> bool {
        if !std::mem::replace(&mut self.learning.has_reported_end, true) {
            let open: Vec<(ReceiptId, TaskId)> = self
                .record
                .job
                .receipts
                .iter()
                .filter(|(receipt_id, state)| {
                    !state.credited && !self.record.receipts.contains_key(receipt_id)
                })
                .map(|(receipt_id, state)| (*receipt_id, state.task_id))
                .collect();
            let of_plan = score_of_plan(self);
            for (receipt_id, task_id) in open {
                let outcomes = self.record.outcomes_at_end(receipt_id, task_id, of_plan);
                self.record.conclude(receipt_id, outcomes);
            }
        }
        !self.record.is_reporting()
    }
}
