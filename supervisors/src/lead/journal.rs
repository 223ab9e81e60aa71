//! Journal reads and writes for the lead.

use std::time::Duration;

use anthill_contracts::fault::FaultKind;
use anthill_contracts::id::JobId;
use anthill_contracts::ports::store::{Append, DurabilityFuture, Store, StoreError};
use futures::future::BoxFuture;

use super::budgeted_job::BudgetedJob;

/// Maximum number of attempts to enqueue a frame while the store's queue is full.
const TRIES_MAX: u32 = 200;

/// The delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Appends a frame and waits until it is durable, retrying while the store's queue is full.
pub(crate) async fn append_with_retry(store: &dyn Store, append: Append) -> Result<(), StoreError> {
    enqueue_with_retry(store, append).await?.await
}

/// Enqueues a frame, retrying while the store's queue is full. The lead cannot make progress without it anyway.
pub(crate) async fn enqueue_with_retry(
    store: &dyn Store,
    append: Append,
) -> Result<DurabilityFuture, StoreError> {
    retry_transient(|| store.enqueue(append.clone())).await
}

async fn retry_transient<'a, T>(
    enqueue: impl Fn() -> BoxFuture<'a, Result<T, StoreError>>,
) -> Result<T, StoreError> {
    for _ in 1..TRIES_MAX {
        match enqueue().await {
            Err(error) if error.fault() == FaultKind::Transient => tokio::time::sleep(RETRY_DELAY).await,
            outcome => return outcome,
        }
    }
    enqueue().await
}

/// Rebuilds a job's state from its journal, starting from its snapshot if there is a readable one.
pub(crate) async fn fold(store: &dyn Store, job_id: JobId) -> Result<BudgetedJob, StoreError> {
    const FRAMES_AT_ONCE: usize = 512;
    let snapshot = store.snapshot(job_id).await?;
    let kept =
        snapshot.and_then(|kept| Some((kept.seq, rmp_serde::from_slice::<BudgetedJob>(&kept.state).ok()?)));
    let (mut seq, mut job) = kept.unwrap_or_else(|| (0, BudgetedJob::new(job_id)));
    loop {
        let frames = store.frames(job_id, seq + 1, FRAMES_AT_ONCE).await?;
        let Some(last) = frames.last() else { return Ok(job) };
        seq = last.seq;
        frames
            .iter()
            .flat_map(|frame| &frame.events)
            .for_each(|event| job.apply(event));
    }
}

#[cfg(test)]
mod tests;
