//! A change feed of journal appends, for in-process consumers that follow all jobs, such as the trace exporter.
//!
//! Each changed job is recorded once, and its new frames are buffered up to a size limit. A consumer that keeps up
//! therefore reads and decodes nothing. One that falls behind gets only the job IDs and reads the journals, so it can
//! be arbitrarily slow without blocking a writer or missing a frame. A plain event queue is not used, because it would
//! have to drop events or block.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::Timestamp;
use tokio::sync::Notify;

use crate::tail::AppendedFrame;

/// Maximum total encoded size of the buffered frames, in bytes.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum number of job IDs buffered for [`ChangeFeed::take_ids`].
const IDS_MAX: usize = 100_000;

/// The changed jobs, each with all of its new frames in order. If a job's list is empty, read its frames from the journal.
pub type JobAppends = BTreeMap<JobId, Vec<NewFrame>>;

/// A newly appended frame.
#[derive(Debug, Clone)]
pub struct NewFrame {
    pub seq: u64,
    pub at: Timestamp,
    pub events: Arc<[JobEvent]>,
}

/// Collects journal appends until a consumer takes them.
#[derive(Debug, Default)]
pub struct ChangeFeed {
    /// `None` until the feed is started.
    pending: Mutex<Option<PendingAppends>>,
    changed: Notify,
    /// The IDs of the changed jobs, for the consumer that calls `take_ids`. `None` while they are not tracked.
    ids: Mutex<Option<BTreeSet<JobId>>>,
}

#[derive(Debug, Default)]
struct PendingAppends {
    jobs: JobAppends,
    /// Total size of all frames received, whether buffered or not.
    bytes: usize,
}

impl PendingAppends {
    /// Buffers a frame. If this exceeds the size limit, drops all buffered frames instead.
    fn push(&mut self, frame: &AppendedFrame) {
        let had_room = self.bytes <= BYTES_MAX;
        self.bytes += frame.bytes;
        if self.bytes <= BYTES_MAX {
            self.jobs.entry(frame.header.job_id).or_default().push(NewFrame {
                seq: frame.header.seq,
                at: frame.header.at,
                events: Arc::clone(&frame.events),
            });
        } else if had_room {
            for frames in self.jobs.values_mut() {
                *frames = Vec::new();
            }
        }
    }
}

impl ChangeFeed {
    /// Starts tracking appends.
    pub fn start(&self) {
        self.lock().get_or_insert_default();
    }

    /// Records durable appends to `jobs`. `frames` holds the appended frames that are available in memory.
    pub fn publish(&self, jobs: impl IntoIterator<Item = JobId>, frames: &[AppendedFrame]) {
        let jobs: Vec<JobId> = jobs.into_iter().collect();
        let mut ids = self.ids.lock().unwrap_or_else(PoisonError::into_inner);
        ids.take_if(|ids| {
            ids.extend(&jobs);
            ids.len() > IDS_MAX
        });
        drop(ids);
        if let Some(noted) = &mut *self.lock() {
            for frame in frames {
                noted.push(frame);
            }
            for job_id in jobs {
                noted.jobs.entry(job_id).or_default();
            }
            self.changed.notify_one();
        }
    }

    /// Waits until there are appends to take.
    pub async fn wait(&self) {
        while self.lock().as_ref().is_none_or(|noted| noted.jobs.is_empty()) {
            self.changed.notified().await;
        }
    }

    /// Returns the appends since the last call.
    pub fn take(&self) -> JobAppends {
        let noted = self.lock().as_mut().map(std::mem::take);
        noted.unwrap_or_default().jobs
    }

    /// Returns the jobs appended to since the last call, or `None` on the first call or if there were too many.
    pub fn take_ids(&self) -> Option<BTreeSet<JobId>> {
        let mut ids = self.ids.lock().unwrap_or_else(PoisonError::into_inner);
        ids.replace(BTreeSet::new())
    }

    fn lock(&self) -> MutexGuard<'_, Option<PendingAppends>> {
        // Nothing panics while the lock is held.
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
