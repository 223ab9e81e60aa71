//! The newest frames of jobs that somebody is following, in memory.
//!
//! A reader that has reached the end of a journal is likely to ask for the next frames. From then on the writer leaves that job's
//! durable frames here, and the reader takes them without a thread, a query, a hash or a decoder. Each frame is handed out once.
//! Every other read goes to the database, so everything here may be dropped at any time.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::{Frame, JobEvent};

use crate::journal::FrameHeader;

/// Maximum memory of all frames together.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// Most jobs.
const JOBS_MAX: usize = 4096;

/// A frame that has just become durable.
#[derive(Debug, Clone)]
pub struct Appended {
    /// Its header.
    pub header: FrameHeader,
    /// Its chain hash.
    pub hash: Digest,
    /// Its events.
    pub events: Arc<[JobEvent]>,
    /// Its encoded length.
    pub bytes: usize,
}

impl Appended {
    /// Estimates the memory that its events hold.
    pub fn weight(&self) -> usize {
        self.bytes + size_of_val(&*self.events)
    }

    /// Returns the frame as a reader would decode it.
    pub fn frame(&self) -> Frame {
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
pub struct Tails(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    /// Consecutive frames of each job, oldest first.
    jobs: HashMap<JobId, VecDeque<Appended>>,
    bytes: usize,
}

impl Tails {
    /// Keeps the frames of this job from now on.
    pub fn follow(&self, job_id: JobId) {
        let mut kept = self.lock();
        if kept.jobs.len() >= JOBS_MAX {
            *kept = Kept::default();
        }
        kept.jobs.entry(job_id).or_default();
    }

    /// Keeps those of these durable frames whose jobs are followed.
    pub fn keep(&self, frames: &[Appended]) {
        let kept = &mut *self.lock();
        for frame in frames {
            if let Some(tail) = kept.jobs.get_mut(&frame.header.job_id) {
                tail.push_back(frame.clone());
                kept.bytes += frame.weight();
            }
        }
        if kept.bytes > BYTES_MAX {
            *kept = Kept::default();
        }
    }

    /// Takes frames from a number on, if that frame is here. Earlier ones are dropped.
    pub fn take(&self, job_id: JobId, from_seq: u64, frames_max: usize) -> Option<Vec<Frame>> {
        let mut guard = self.lock();
        let kept = &mut *guard;
        let tail = kept.jobs.get_mut(&job_id)?;
        let first = tail.iter().position(|frame| frame.header.seq == from_seq)?;
        let end = tail.len().min(first.saturating_add(frames_max));
        let taken: Vec<Appended> = tail.drain(..end).collect();
        kept.bytes -= taken.iter().map(Appended::weight).sum::<usize>();
        drop(guard);
        Some(taken[first..].iter().map(Appended::frame).collect())
    }

    /// Drops all frames.
    pub fn clear(&self) {
        *self.lock() = Kept::default();
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
