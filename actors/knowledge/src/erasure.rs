//! Erases lessons, and their copies in receipts.

use std::collections::BTreeSet;

use anthill_contracts::id::{JobId, SignalId, TenantId};
use anthill_contracts::knowledge::signal::{Origin, Receipt};
use anthill_contracts::ports::knowledge::{ArchiveBatch, KnowledgeBatch, KnowledgeError, ReceiptRow};
use anthill_signals::base::{ErasedSignals, KnowledgeBase, TaskErasures, Teachers};
use anthill_signals::facts::fact::Fact;

use super::archive::unavailable;
use super::pages::Pages;
use super::{KnowledgeHandle, KnowledgeMessage, KnowledgeState, kept};

/// Work on the actor's state.
pub(super) type Visit = Box<dyn FnOnce(&mut KnowledgeState) + Send>;

impl KnowledgeHandle {
    /// Runs a function on the knowledge, and returns its result when that and its facts are durable.
    pub(super) async fn visit<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut KnowledgeBase, u64) -> (T, Vec<Fact>) + Send + 'static,
    ) -> Result<T, KnowledgeError> {
        let (sender, result) = tokio::sync::oneshot::channel();
        let visit: Visit = Box::new(|state| {
            let now = state.now();
            let (value, facts) = work(&mut state.base, now);
            state.keep(&facts);
            let _ = sender.send(value);
        });
        self.call(|reply| KnowledgeMessage::Visit { visit, reply })
            .await?;
        result.await.map_err(|_| KnowledgeError::Away)
    }

    /// Returns the jobs of which a lesson or a task is stored.
    pub async fn teachers(&self) -> Result<BTreeSet<JobId>, KnowledgeError> {
        self.visit(|base, _| (base.teachers(), Vec::new())).await
    }

    /// Returns the signals that an erasure would remove.
    pub async fn taught_by(&self, teachers: Teachers) -> Result<BTreeSet<SignalId>, KnowledgeError> {
        self.visit(move |base, _| (base.taught_by(&teachers), Vec::new()))
            .await
    }

    /// Erases them, and this node's copies of the teachers' tasks.
    pub async fn erase(&self, teachers: Teachers) -> Result<(), KnowledgeError> {
        self.visit(move |base, now| ((), base.erase(&teachers, now)))
            .await
    }

    /// Evicts the lessons that still have such a task from another node.
    pub async fn erase_orphaned_tasks(&self, teachers: Teachers) -> Result<(), KnowledgeError> {
        self.visit(move |base, now| ((), base.erase_orphaned_tasks(&teachers, now)))
            .await
    }

    /// Returns the signals that were erased here or on a peer.
    pub async fn erased(&self) -> Result<ErasedSignals, KnowledgeError> {
        self.call(|reply| KnowledgeMessage::GetErased { reply }).await
    }

    /// Returns the marks of the erasures of tasks, here or on a peer. The withdrawal of those tasks is durable by then.
    pub async fn task_erasures(&self) -> Result<TaskErasures, KnowledgeError> {
        self.visit(|base, _| (base.task_erasures(), Vec::new())).await
    }

    /// Returns the recalls of outside agents of which this node has a receipt or a lesson, by their job IDs.
    pub async fn recalls(&self, tenant: Option<&TenantId>) -> Result<BTreeSet<JobId>, KnowledgeError> {
        let number = tenant.map(Origin::tenant_number);
        let mut recalls = self
            .visit(move |base, _| (base.external_teachers(number), Vec::new()))
            .await?;
        let mut pages = Pages::of(&*self.store);
        while let Some(rows) = pages.next().await? {
            let receipts = rows
                .iter()
                .filter(|row| row.receipt_id.is_external())
                .filter_map(|row| kept::receipt_of(row).ok());
            recalls.extend(
                receipts
                    .filter(|receipt| tenant.is_none_or(|tenant| *tenant == receipt.tenant))
                    .map(|receipt| receipt.job_id),
            );
        }
        Ok(recalls)
    }

    /// Removes erased signals from this node's receipts, and deletes all receipts of erased work. The archive's copies of such
    /// receipts are deleted.
    pub async fn clear_receipts(&self, work: Option<&Teachers>) -> Result<(), KnowledgeError> {
        let erased = self.erased().await?;
        if erased.is_empty() && work.is_none() {
            return Ok(());
        }
        let changes = |rows: &[ReceiptRow]| {
            let mut batch = KnowledgeBatch::default();
            for receipt in rows.iter().filter_map(|row| kept::receipt_of(row).ok()) {
                if work.is_some_and(|work| work.covers(&receipt)) {
                    batch.forgotten.push(receipt.receipt_id);
                } else {
                    batch.replaced.extend(without(receipt, &erased));
                }
            }
            Some(batch).filter(|batch| *batch != KnowledgeBatch::default())
        };
        let mut pages = Pages::of(&*self.store);
        while let Some(rows) = pages.next().await? {
            if let Some(batch) = changes(&rows) {
                self.store.commit(batch).await?;
            }
        }
        let Some(archive) = self.archive.as_ref().map(|archive| &archive.facts) else {
            return Ok(());
        };
        let mut last = None;
        loop {
            let rows = archive
                .receipts_after(last)
                .await
                .map_err(|error| unavailable(&error))?;
            let Some(row) = rows.last() else { return Ok(()) };
            last = Some(row.receipt_id);
            if let Some(KnowledgeBatch {
                mut forgotten,
                replaced,
                ..
            }) = changes(&rows)
            {
                forgotten.extend(replaced.iter().map(|row| row.receipt_id));
                let batch = ArchiveBatch {
                    forgotten,
                    ..ArchiveBatch::default()
                };
                archive.write(batch).await.map_err(|error| unavailable(&error))?;
            }
        }
    }
}

/// Returns the row of a receipt without erased signals, if it has any.
fn without(mut receipt: Receipt, erased: &ErasedSignals) -> Option<ReceiptRow> {
    let tenants = [None, Some(Origin::tenant_number(&receipt.tenant))];
    let before = receipt.exposures.len();
    receipt.exposures.retain(|exposure| {
        !tenants
            .iter()
            .any(|tenant| erased.contains(&(exposure.signal, *tenant)))
    });
    (receipt.exposures.len() < before).then(|| kept::receipt_row(&receipt))
}
