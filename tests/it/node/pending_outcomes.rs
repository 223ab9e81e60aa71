//! Run outcomes that the knowledge store failed to persist are applied when the node restarts.

use std::sync::Arc;

use anthill_contracts::id::ReceiptId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::knowledge::{
    FactRow, KnowledgeBatch, KnowledgeError, KnowledgeStore, ReceiptRow,
};
use anthill_contracts::ports::store::JobStatus;
use anthill_store::MemoryKnowledge;
use futures::future::BoxFuture;
use serde_json::json;

use super::count;
use super::rig::{Act, Colony, colony, patiently};

/// A disk that is full by the time when the first run ends.
struct Full(Arc<MemoryKnowledge>);

impl KnowledgeStore for Full {
    fn load_facts(&self) -> BoxFuture<'_, Result<Vec<FactRow>, KnowledgeError>> {
        self.0.load_facts()
    }

    fn receipt(&self, receipt_id: ReceiptId) -> BoxFuture<'_, Result<Option<ReceiptRow>, KnowledgeError>> {
        self.0.receipt(receipt_id)
    }

    fn receipts_since(
        &self,
        from: Timestamp,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ReceiptRow>, KnowledgeError>> {
        self.0.receipts_since(from, rows_max)
    }

    fn open_receipts(
        &self,
        from: Timestamp,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ReceiptRow>, KnowledgeError>> {
        self.0.open_receipts(from, rows_max)
    }

    fn commit(&self, batch: KnowledgeBatch) -> BoxFuture<'_, Result<(), KnowledgeError>> {
        if batch.concluded.is_empty() {
            return self.0.commit(batch);
        }
        let detail = "the disk is full".to_owned();
        Box::pin(async { Err(KnowledgeError::NotKept { detail }) })
    }

    fn close(&self) -> Result<(), KnowledgeError> {
        self.0.close()
    }
}

async fn open_receipts(colony: &Colony) -> usize {
    let open = colony.learned.open_receipts(Timestamp(0), usize::MAX).await;
    open.expect("it is in memory").len()
}

async fn facts(colony: &Colony) -> usize {
    colony
        .learned
        .load_facts()
        .await
        .expect("they are in memory")
        .len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unrecorded_outcomes_are_applied_after_a_restart() {
    let colony = colony()
        .await
        .learning_in(|learned| Arc::new(Full(learned)))
        .await;
    let (job_id, end) = colony.run(json!({})).await;
    assert_eq!(end.status, JobStatus::Succeeded, "{}", end.detail);
    let events = colony.events(job_id).await;
    assert!(count(&events, "signal_exposed") > 0);
    assert_eq!(count(&events, "signal_credited"), 0, "nothing was taken in");
    let open = open_receipts(&colony).await;
    let before = facts(&colony).await;
    assert!(open > 0);

    let colony = colony.again(|_, _| Act::Extract).await;
    patiently(async {
        while open_receipts(&colony).await > 0 {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    })
    .await;
    assert!(facts(&colony).await > before, "and it moved something");

    // A third node finds nothing to tell, and a stop does not wait for it.
    let told = facts(&colony).await;
    let colony = colony.again(|_, _| Act::Extract).await;
    patiently(colony.node.stop()).await;
    assert_eq!(facts(&colony).await, told);
}

/// A short job must not end before its predecessors were told of, whenever there was time for that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn immediate_stop_still_applies_pending_outcomes() {
    let colony = colony()
        .await
        .learning_in(|learned| Arc::new(Full(learned)))
        .await;
    colony.run(json!({})).await;
    assert!(open_receipts(&colony).await > 0);
    let colony = colony.again(|_, _| Act::Extract).await;
    patiently(colony.node.stop()).await;
    assert_eq!(open_receipts(&colony).await, 0);
}
