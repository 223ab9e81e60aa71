//! Erasure of lessons and of their copies in receipts.

use std::collections::BTreeSet;

use anthill_contracts::id::{JobId, SignalId, TenantId};
use anthill_contracts::knowledge::signal::{FactOrigin, Receipt};
use anthill_contracts::ports::knowledge::{ArchiveBatch, KnowledgeBatch, KnowledgeError, ReceiptRow};
use anthill_signals::base::{ErasedSignals, ErasureFilter, KnowledgeBase, TaskErasureMarkers};
use anthill_signals::facts::fact::Fact;

use super::archive::unavailable;
use super::pages::ReceiptPages;
use super::{KnowledgeHandle, KnowledgeMessage, KnowledgeState, persistence};

/// A closure that runs on the actor's state.
pub(super) type StateVisitor = Box<dyn FnOnce(&mut KnowledgeState) + Send>;

impl KnowledgeHandle {
    /// Runs `work` on the knowledge base, and returns its result once the facts that it produced are durable.
    pub(super) async fn with_base<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut KnowledgeBase, u64) -> (T, Vec<Fact>) + Send + 'static,
    ) -> Result<T, KnowledgeError> {
        let (sender, result) = tokio::sync::oneshot::channel();
        let visit: StateVisitor = Box::new(|state| {
            let now = state.now();
            let (value, facts) = work(&mut state.base, now);
            state.persist_and_replicate(&facts);
            let _ = sender.send(value);
        });
        self.call(|reply| KnowledgeMessage::Visit { visit, reply })
            .await?;
        result.await.map_err(|_| KnowledgeError::Away)
    }

    /// Returns the jobs that contributed a stored lesson or a stored task text.
    pub async fn source_jobs(&self) -> Result<BTreeSet<JobId>, KnowledgeError> {
        self.with_base(|base, _| (base.source_jobs(), Vec::new())).await
    }

    /// Returns the signals that [`Self::erase`] would remove.
    pub async fn erasable_signals(
        &self,
        teachers: ErasureFilter,
    ) -> Result<BTreeSet<SignalId>, KnowledgeError> {
        self.with_base(move |base, _| (base.signals_taught_by(&teachers), Vec::new()))
            .await
    }

    /// Erases the signals that were learned only from the selected jobs, and this node's copies of those
    /// jobs' tasks.
    pub async fn erase(&self, teachers: ErasureFilter) -> Result<(), KnowledgeError> {
        self.with_base(move |base, now| ((), base.erase(&teachers, now)))
            .await
    }

    /// Evicts the lessons that are still linked to a task of the selected jobs, where the link was stored by another node.
    pub async fn erase_orphaned_tasks(&self, teachers: ErasureFilter) -> Result<(), KnowledgeError> {
        self.with_base(move |base, now| ((), base.erase_orphaned_tasks(&teachers, now)))
            .await
    }

    /// Returns the signals that were erased here or on a peer.
    pub async fn erased_signals(&self) -> Result<ErasedSignals, KnowledgeError> {
        self.call(|reply| KnowledgeMessage::GetErased { reply }).await
    }

    /// Returns the markers that record task erasures on this node and its peers. Waits until those erasures are durable.
    pub async fn task_erasures(&self) -> Result<TaskErasureMarkers, KnowledgeError> {
        self.with_base(|base, _| (base.task_erasures(), Vec::new())).await
    }

    /// Returns the job ID of each recall by an external agent, if this node stores a receipt or a lesson from that recall.
    pub async fn external_recall_jobs(
        &self,
        tenant: Option<&TenantId>,
    ) -> Result<BTreeSet<JobId>, KnowledgeError> {
        let number = tenant.map(FactOrigin::tenant_number);
        let mut recalls = self
            .with_base(move |base, _| (base.external_source_jobs(number), Vec::new()))
            .await?;
        let mut pages = ReceiptPages::new(&*self.store);
        while let Some(rows) = pages.next_page().await? {
            let receipts = rows
                .iter()
                .filter(|row| row.receipt_id.is_external())
                .filter_map(|row| persistence::decode_receipt(row).ok());
            recalls.extend(
                receipts
                    .filter(|receipt| tenant.is_none_or(|tenant| *tenant == receipt.tenant))
                    .map(|receipt| receipt.job_id),
            );
        }
        Ok(recalls)
    }

    /// Removes erased signals from this node's receipts, and deletes the receipts that match the filter `work`. In the
    /// archive, receipts that contain erased signals are deleted instead of edited.
    pub async fn scrub_receipts(&self, work: Option<&ErasureFilter>) -> Result<(), KnowledgeError> {
        let erased = self.erased_signals().await?;
        if erased.is_empty() && work.is_none() {
            return Ok(());
        }
        let changes = |rows: &[ReceiptRow]| {
            let mut batch = KnowledgeBatch::default();
            for receipt in rows
                .iter()
                .filter_map(|row| persistence::decode_receipt(row).ok())
            {
                if work.is_some_and(|work| work.covers(&receipt)) {
                    batch.forgotten.push(receipt.receipt_id);
                } else {
                    batch.replaced.extend(row_without_erased(receipt, &erased));
                }
            }
            Some(batch).filter(|batch| *batch != KnowledgeBatch::default())
        };
        let mut pages = ReceiptPages::new(&*self.store);
        while let Some(rows) = pages.next_page().await? {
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

/// Returns the receipt's row with the erased signals removed, or `None` if it contains none.
fn row_without_erased(mut receipt: Receipt, erased: &ErasedSignals) -> Option<ReceiptRow> {
    let tenants = [None, Some(FactOrigin::tenant_number(&receipt.tenant))];
    let before = receipt.exposures.len();
    receipt.exposures.retain(|exposure| {
        !tenants
            .iter()
            .any(|tenant| erased.contains(&(exposure.signal, *tenant)))
    });
    (receipt.exposures.len() < before).then(|| persistence::receipt_row(&receipt))
}
