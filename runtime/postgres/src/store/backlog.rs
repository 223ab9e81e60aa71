//! The buffer that passes durable frames from the writer to the projector.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_store::tail::AppendedFrame;
use tokio::sync::Notify;

/// The time for which appends accumulate before they are projected, unless a reader needs them.
const LINGER: Duration = Duration::from_secs(1);

/// Maximum memory of the buffered frames. The projector reads further ones from the database.
const BACKLOG_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Consecutive frames, with the hash that precedes them.
pub(super) type BufferedRun = (Digest, Vec<AppendedFrame>);

/// The jobs that this process has appended to since their last projection, with as many of their new frames as fit in
/// memory.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    jobs: Mutex<BacklogInner>,
    added: Notify,
}

#[derive(Debug, Default)]
struct BacklogInner {
    frames: BTreeMap<JobId, Vec<BufferedRun>>,
    bytes: usize,
}

impl Backlog {
    /// Adds durable frames that follow the hash `prev`.
    pub(super) fn add(&self, job_id: JobId, prev: Digest, frames: Vec<AppendedFrame>) {
        let pending = &mut *self.lock();
        let runs = pending.frames.entry(job_id).or_default();
        let bytes = weight(&frames);
        if pending.bytes + bytes <= BACKLOG_BYTES_MAX {
            pending.bytes += bytes;
            runs.push((prev, frames));
        }
        self.added.notify_one();
    }

    pub(super) fn requeue(&self, jobs: &[JobId]) {
        let mut pending = self.lock();
        for job_id in jobs {
            pending.frames.entry(*job_id).or_default();
        }
        self.added.notify_one();
    }

    pub(super) fn jobs(&self) -> Vec<JobId> {
        self.lock().frames.keys().copied().collect()
    }

    pub(super) fn take(&self, job_id: JobId) -> Vec<BufferedRun> {
        let mut pending = self.lock();
        let runs = pending.frames.remove(&job_id).unwrap_or_default();
        pending.bytes -= runs.iter().map(|(_, frames)| weight(frames)).sum::<usize>();
        runs
    }

    /// Waits until a job is added, and then for `LINGER`, so that more can accumulate.
    pub(super) async fn linger(&self) {
        self.added.notified().await;
        tokio::time::sleep(LINGER).await;
    }

    fn lock(&self) -> MutexGuard<'_, BacklogInner> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn weight(frames: &[AppendedFrame]) -> usize {
    frames.iter().map(AppendedFrame::memory_bytes).sum()
}
