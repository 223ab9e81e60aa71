//! Pinning the job's knowledge snapshot, recalling signals for agents, and reporting outcomes.

use anthill_actors::agent::{AgentKey, AgentKind};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ReceiptId, TaskId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::knowledge::recall::SnapshotRef;
use anthill_contracts::knowledge::signal::Receipt;

use super::outcomes::{SNAPSHOT_LOSSES_MAX, SnapshotPinState, plan_score};
use crate::lead::machine::journal::buffer::{DeferredAction, ReceiptPhase};
use crate::lead::machine::lifecycle::LeadState;
use crate::lead::machine::messages::LeadAction;
use crate::lead::machine::tasks::assignment::agent_receipt_id;
use crate::lead::machine::tasks::phases::TaskPhase;
use crate::lead::machine::{Lead, MutantConfig};

impl<B: MutantConfig> Lead<B> {
    /// Requests an agent's recall from the job's snapshot, pinning the snapshot first if necessary.
    fn recall_from_snapshot(&mut self, key: AgentKey) {
        // Rows learn from earlier rows, so no snapshot is pinned for a table.
        if self.learning.snapshot_pin == SnapshotPinState::NotRequested && self.journal.job.table().is_some()
        {
            self.learning.snapshot_pin = SnapshotPinState::Pinned(SnapshotRef {
                digest: Digest::of(&[]),
                at: self.journal.now,
            });
        }
        match self.learning.snapshot_pin {
            SnapshotPinState::NotRequested => {
                self.learning.snapshot_pin = SnapshotPinState::Requested;
                let known = self.journal.job.beginning.map(|beginning| beginning.cut);
                self.journal.defer(LeadAction::PinSnapshot { known });
            }
            SnapshotPinState::Requested => {}
            // The knowledge actor stores its response by task ID, so the task's definition must be durable first.
            SnapshotPinState::Pinned(cut)
                if self.journal.outbox.durable_seq >= self.journal.outbox.tasks_seq =>
            {
                self.journal.issue_now(DeferredAction::Recall(key, cut));
            }
            SnapshotPinState::Pinned(cut) => self.journal.defer(DeferredAction::Recall(key, cut)),
        }
    }

    pub(crate) fn on_snapshot_pinned(&mut self, cut: Option<SnapshotRef>) {
        if self.learning.snapshot_pin != SnapshotPinState::Requested {
            return;
        }
        let waiting: Vec<AgentKey> = self.phases.recalling().collect();
        let Some(cut) = cut else {
            // These agents start without a recall. The next agent requests the snapshot again.
            self.learning.snapshot_pin = SnapshotPinState::NotRequested;
            for key in waiting {
                self.on_recalled(key, None);
            }
            return;
        };
        self.learning.snapshot_pin = SnapshotPinState::Pinned(cut);
        if self
            .journal
            .job
            .beginning
            .is_none_or(|beginning| beginning.cut != cut)
        {
            let inputs = self.task_context().inputs_digest();
            let documents = u32::try_from(self.task_context().initial_document_count()).unwrap_or(u32::MAX);
            self.journal.emit(JobEvent::KnowledgeCut {
                cut,
                inputs,
                documents,
            });
        }
        for key in waiting {
            self.journal.defer(DeferredAction::Recall(key, cut));
        }
    }

    pub(crate) fn on_snapshot_lost(&mut self, key: AgentKey) {
        if self.phases.get(key.task_id) != Some(TaskPhase::Recalling(key)) {
            return;
        }
        if matches!(self.learning.snapshot_pin, SnapshotPinState::Pinned(_)) {
            self.learning.snapshot_pin = SnapshotPinState::NotRequested;
            self.learning.snapshot_losses += 1;
        }
        if self.learning.snapshot_losses > SNAPSHOT_LOSSES_MAX {
            self.on_recalled(key, None);
        } else {
            self.recall_from_snapshot(key);
        }
    }

    /// Starts a recall for an agent, which is started once the result arrives.
    pub(crate) fn recall(&mut self, key: AgentKey) {
        self.phases.enter(key.task_id, TaskPhase::Recalling(key));
        self.recall_from_snapshot(key);
    }

    pub(crate) fn on_recalled(&mut self, key: AgentKey, receipt: Option<Box<Receipt>>) {
        if !self.phases.leave(key.task_id, TaskPhase::Recalling(key)) {
            return;
        }
        let receipt_id = agent_receipt_id(&self.journal.job, key);
        if self.mutants.enabled().recall_again {
            self.journal
                .receipt_phases
                .insert(receipt_id, ReceiptPhase::RecallFailed);
        }
        match receipt.filter(|receipt| receipt.receipt_id == receipt_id) {
            None => drop(
                self.journal
                    .receipt_phases
                    .insert(receipt_id, ReceiptPhase::RecallFailed),
            ),
            Some(receipt) => self.journal.emit(JobEvent::SignalExposed {
                task_id: key.task_id,
                receipt,
            }),
        }
        let task = self.journal.job.tasks.get(&key.task_id);
        let has_started = task.is_some_and(|task| task.attempt == key.attempt);
        if has_started {
            self.start_agent(key);
        } else if self.state == LeadState::Working {
            if key.kind == AgentKind::Planner && self.progress().has_auto_shape() {
                self.journal.defer(DeferredAction::MakePlan);
            } else {
                self.start_attempt(key.task_id);
            }
        }
    }

    /// Drops the pending recalls of a closing job, but keeps those for critics that will still review paid-for work.
    pub(crate) fn cancel_recalls(&mut self) {
        let reviews = self.reviews_while_closing();
        self.phases.retain(|phase| match phase {
            TaskPhase::Recalling(key) => reviews && key.kind == AgentKind::Critic,
            _ => true,
        });
    }

    /// Returns whether no run reports are outstanding. The first call sends all remaining reports, some of which depend
    /// on the job's result.
    pub(crate) fn poll_final_reports(&mut self) -> bool {
        if !std::mem::replace(&mut self.learning.has_reported_end, true) {
            let open: Vec<(ReceiptId, TaskId)> = self
                .journal
                .job
                .receipts
                .iter()
                .filter(|(receipt_id, state)| {
                    !state.credited && !self.journal.receipt_phases.contains_key(receipt_id)
                })
                .map(|(receipt_id, state)| (*receipt_id, state.task_id))
                .collect();
            let of_plan = plan_score(self);
            for (receipt_id, task_id) in open {
                let outcomes = self.journal.outcomes_at_end(receipt_id, task_id, of_plan);
                self.journal.report_run(receipt_id, outcomes);
            }
        }
        !self.journal.is_reporting()
    }
}
