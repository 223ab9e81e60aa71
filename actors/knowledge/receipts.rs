//! Removes the receipts whose jobs are gone.
//!
//! A receipt goes with its job, so a tenant's limits of age and bytes hold for its receipts as well. Whose job is gone is asked anew in
//! each round. To remove receipts in the same step as their job was rejected: the two lie in different files, and a crash between
//! the writes would leave them.

use std::collections::BTreeMap;

use anthill_contracts::id::JobId;
use anthill_contracts::ports::knowledge::{KnowledgeBatch, KnowledgeError, KnowledgeStore, ReceiptRow};

use super::kept::receipt_of;
use super::pages::Pages;

/// Removes the receipts of jobs that are gone, or only counts them. Answers how many they are, and their bytes. One that does not
/// decode goes by its age alone.
pub async fn collect_receipts<F: Future<Output = bool>>(
    store: &dyn KnowledgeStore,
    is_gone: impl Fn(JobId) -> F,
    dry_run: bool,
) -> Result<(u64, u64), KnowledgeError> {
    let (mut pages, mut receipts, mut bytes) = (Pages::of(store), 0, 0);
    while let Some(page) = pages.next().await? {
        let mut of_jobs: BTreeMap<JobId, Vec<&ReceiptRow>> = BTreeMap::new();
        for row in &page {
            if let Ok(receipt) = receipt_of(row) {
                of_jobs.entry(receipt.job_id).or_default().push(row);
            }
        }
        let mut batch = KnowledgeBatch::default();
        for (job_id, rows) in of_jobs {
            if !is_gone(job_id).await {
                continue;
            }
            for row in rows {
                batch.forgotten.push(row.receipt_id);
                receipts += 1;
                bytes += (row.receipt.len() + row.conclusion.as_ref().map_or(0, Vec::len)) as u64;
            }
        }
        if !dry_run && !batch.forgotten.is_empty() {
            store.commit(batch).await?;
        }
    }
    Ok((receipts, bytes))
}

#[cfg(test)]
mod tests;
