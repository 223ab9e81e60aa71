//! An in-memory cache of the newest frames of jobs that a reader is tailing.
//!
//! A reader that has reached the end of a journal is likely to request the next frames. From then on the writer caches
//! that job's durable frames, and the reader gets them without a thread switch, query, hash check or decoding. Each
//! frame is returned only once. All other reads go to the database, so the cache may be dropped at any time.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::{Frame, JobEvent};

use crate::journal::FrameHeader;

/// Maximum total memory of the cached frames, in bytes.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum number of followed jobs.
const JOBS_MAX: usize = 4096;

/// A frame that has just become durable.
#[derive(Debug, Clone)]
pub struct AppendedFrame {
    pub header: FrameHeader,
    pub hash: Digest,
    pub events: Arc<[JobEvent]>,
    /// The length of the encoded events.
    pub bytes: usize,
}

impl AppendedFrame {
    /// Estimates the memory used by the frame's events.
    pub fn memory_bytes(&self) -> usize {
        self.bytes + size_of_val(&*self.events)
    }

    /// Returns the frame as a reader would decode it.
    pub fn to_frame(&self) -> Frame {
        Frame {
            job_id: self.header.job_id,
            seq: self.header.seq,
            epoch: self.header.epoch,
            at: self.header.at,
            events: self.events.to_vec(),
            hash: self.hash,
        }
    }
}

/// Cache of the newest frames of followed jobs.
#[derive(Debug, Default)]
pub struct TailCache(Mutex<TailCacheInner>);

#[derive(Debug, Default)]
struct TailCacheInner {
    /// Consecutive frames of each job, oldest first.
    jobs: HashMap<JobId, VecDeque<AppendedFrame>>,
    bytes: usize,
}

impl TailCache {
    /// Starts caching this job's frames.
    pub fn follow(&self, job_id: JobId) {
        let mut kept = self.lock();
        if kept.jobs.len() >= JOBS_MAX {
            *kept = TailCacheInner::default();
        }
        kept.jobs.entry(job_id).or_default();
    }

    /// Caches these durable frames if their jobs are followed. Clears the cache if it exceeds its size limit.
    pub fn insert(&self, frames: &[AppendedFrame]) {
        let kept = &mut *self.lock();
        for frame in frames {
            if let Some(tail) = kept.jobs.get_mut(&frame.header.job_id) {
                tail.push_back(frame.clone());
                kept.bytes += frame.memory_bytes();
            }
        }
        if kept.bytes > BYTES_MAX {
            *kept = TailCacheInner::default();
        }
    }

    /// Removes and returns up to `frames_max` frames starting at `from_seq`, if that frame is cached. Earlier frames
    /// are dropped.
    pub fn take(&self, job_id: JobId, from_seq: u64, frames_max: usize) -> Option<Vec<Frame>> {
        let mut guard = self.lock();
        let kept = &mut *guard;
        let tail = kept.jobs.get_mut(&job_id)?;
        let first = tail.iter().position(|frame| frame.header.seq == from_seq)?;
        let end = tail.len().min(first.saturating_add(frames_max));
        let taken: Vec<AppendedFrame> = tail.drain(..end).collect();
        kept.bytes -= taken.iter().map(AppendedFrame::memory_bytes).sum::<usize>();
        drop(guard);
        Some(taken[first..].iter().map(AppendedFrame::to_frame).collect())
    }

    pub fn clear(&self) {
        *self.lock() = TailCacheInner::default();
    }

    fn lock(&self) -> MutexGuard<'_, TailCacheInner> {
        // Nothing panics while the lock is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
