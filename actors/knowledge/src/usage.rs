//! Reports on how lessons are used: cost counters, where a job's lessons came from, and a feed of finished runs.

use std::collections::BTreeSet;

use anthill_contracts::id::{JobId, ReceiptId, SignalId};
use anthill_contracts::knowledge::recall::RunReport;
use anthill_contracts::knowledge::signal::{FactOrigin, Receipt};
use anthill_contracts::knowledge::usage::{JobLessons, UsedLesson, WorkCost};
use anthill_contracts::ports::knowledge::KnowledgeError;
use tokio::sync::broadcast;

use super::erasure::StateVisitor;
use super::{KnowledgeHandle, KnowledgeMessage, persistence};

impl KnowledgeHandle {
    /// Persists the exposure and cost counters.
    pub async fn flush_counters(&self) -> Result<(), KnowledgeError> {
        self.with_base(|base, now| ((), base.flush_counters(now))).await
    }

    /// Returns the lessons that were first learned in `jobs`, and the origin of each lesson in `used`.
    pub async fn job_lessons(
        &self,
        jobs: BTreeSet<JobId>,
        used: BTreeSet<SignalId>,
    ) -> Result<JobLessons, KnowledgeError> {
        let own = [self.node(), FactOrigin::BUILTIN.node];
        self.with_base(move |base, _| {
            let replica = base.replica();
            let is_lesson = |id: &SignalId| {
                replica
                    .signal(*id)
                    .is_some_and(|signal| signal.body.text().is_some())
            };
            let mut lessons = JobLessons::default();
            lessons.learned.extend(
                jobs.into_iter()
                    .flat_map(|job_id| replica.proposed_by(job_id))
                    .filter(is_lesson),
            );
            for id in used {
                let node = replica.signal(id).map(|signal| signal.author.node);
                lessons
                    .used
                    .push(UsedLesson::new(id, node.filter(|node| !own.contains(node))));
            }
            (lessons, Vec::new())
        })
        .await
    }

    /// Returns the texts of the lessons that a run on this node was shown.
    pub async fn shown_lessons(&self, id: ReceiptId) -> Result<Vec<(SignalId, String)>, KnowledgeError> {
        let Some(row) = self.store.receipt(id).await? else {
            return Ok(Vec::new());
        };
        let shown = persistence::decode_receipt(&row)?
            .exposures
            .into_iter()
            .filter(|one| one.kept);
        Ok(shown
            .filter_map(|one| Some((one.signal, one.body.text()?.to_owned())))
            .collect())
    }

    /// Subscribes to the reports of job runs that finish from now on. A slow reader misses some.
    pub fn subscribe_ended_runs(&self) -> broadcast::Receiver<RunReport> {
        self.ended.subscribe()
    }

    pub(super) fn add_cost(&self, receipt: &Receipt, cost: WorkCost) {
        let tenant = FactOrigin::tenant_number(&receipt.tenant);
        let scope = receipt.scope.clone();
        let arm = receipt.arm;
        let visit: StateVisitor = Box::new(move |state| state.base.count_cost(tenant, &scope, arm, cost));
        let reply = ractor::concurrency::oneshot().0.into();
        if let Ok(mailbox) = self.mailbox() {
            let _ = mailbox.try_send(KnowledgeMessage::Visit { visit, reply });
        }
    }
}
