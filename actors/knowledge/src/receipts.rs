//! Deletes receipts that have expired or whose jobs are gone.
//!
//! Receipts and jobs are in different files and cannot be deleted atomically, so a crash may orphan receipts.
//! Each round therefore checks all of them.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::knowledge::{KnowledgeBatch, KnowledgeStore, ReceiptRow};

use super::pages::ReceiptPages;
use super::persistence::decode_receipt;

/// Determines when the receipts of existing jobs expire.
#[derive(Debug, Clone, Default)]
pub struct ReceiptExpiry {
    /// Receipts issued before this time have expired.
    pub before: Timestamp,
    /// Jobs whose receipts never expire.
    pub exempt: BTreeSet<JobId>,
}

/// Deletes the receipts that have expired or whose jobs are gone, and returns their count and size in bytes. With
/// `dry_run`, only counts them.
///
/// A corrupt or external receipt has no job, so only its age matters. `gone_among` is called once per page,
/// and returns which of the given jobs no longer exist.
pub async fn delete_expired_receipts<F: Future<Output = Result<BTreeSet<JobId>, UserError>>>(
    store: &dyn KnowledgeStore,
    expiry: &ReceiptExpiry,
    gone_among: impl Fn(Vec<JobId>) -> F,
    dry_run: bool,
) -> Result<(u64, u64), UserError> {
    let mut pages = ReceiptPages::new(store);
    let mut receipts = 0;
    let mut bytes = 0;
    while let Some(page) = pages.next_page().await? {
        let mut of_jobs: BTreeMap<Option<JobId>, Vec<&ReceiptRow>> = BTreeMap::new();
        for row in &page {
            let receipt =
                decode_receipt(row).inspect_err(|error| tracing::warn!(%error, "cannot read a receipt"));
            let of_job = receipt.ok().filter(|receipt| receipt.external.is_none());
            let job_id = of_job.map(|receipt| receipt.job_id);
            of_jobs.entry(job_id).or_default().push(row);
        }
        let gone = gone_among(of_jobs.keys().flatten().copied().collect()).await?;
        let mut batch = KnowledgeBatch::default();
        for (job_id, mut rows) in of_jobs {
            match job_id {
                Some(job_id) if gone.contains(&job_id) => {}
                Some(job_id) if expiry.exempt.contains(&job_id) => continue,
                _ => rows.retain(|row| row.at < expiry.before),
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
