//! A run of a job as its watchers hear of it: every durable frame, pieces of answers, and how the run ended.
//!
//! A job may have several runs: each begins with a lead and ends when the job ends or pauses. What a watcher hears is the
//! same in the process of the job, beside it and over the network.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::fault::UserError;
use crate::id::TaskId;
use crate::job::event::Frame;
use crate::job::state::JobState;
use crate::job::task::ReasonCode;
use crate::ports::model::ModelDelta;
use crate::ports::store::JobStatus;

/// The outcome of one run of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobEnd {
    /// Current job status.
    pub status: JobStatus,
    /// Reason code, if the job paused or failed.
    pub reason: Option<ReasonCode>,
    /// Human-readable detail, if the job paused or failed.
    pub detail: String,
    /// Digest of the result or partial result.
    pub output: Option<Digest>,
    /// The error that stopped the lead itself, if any. It is not recorded in the journal.
    pub problem: Option<UserError>,
}

impl JobEnd {
    /// The end that the journal tells.
    pub fn told_by(job: &JobState) -> Self {
        Self {
            status: job.status,
            reason: job.reason,
            detail: job.detail.clone(),
            output: job.output,
            problem: None,
        }
    }

    /// The end of a run that the journal does not tell: the job stays open.
    pub fn broken(problem: UserError) -> Self {
        Self {
            status: JobStatus::Running,
            reason: None,
            detail: problem.message.clone(),
            output: None,
            problem: Some(problem),
        }
    }

    /// The end as callers elsewhere may read it; see [`UserError::for_callers`].
    #[must_use]
    pub fn for_callers(self) -> Self {
        match self.problem {
            Some(problem) => Self::broken(problem.for_callers()),
            None => self,
        }
    }
}

/// A frame as all watchers of its job are handed it: what one of them has had it encoded to, the others find encoded.
#[derive(Debug)]
pub struct SharedFrame {
    frame: Frame,
    encoded: OnceLock<Arc<[u8]>>,
}

impl SharedFrame {
    /// The frame in the one form in which it is sent to watchers elsewhere. Two that ask first at the same moment may both
    /// encode it.
    pub fn encoded<E>(&self, encode: impl FnOnce(&Frame) -> Result<Vec<u8>, E>) -> Result<Arc<[u8]>, E> {
        if let Some(known) = self.encoded.get() {
            return Ok(Arc::clone(known));
        }
        let made = encode(&self.frame)?;
        Ok(Arc::clone(self.encoded.get_or_init(|| made.into())))
    }
}

impl From<Frame> for SharedFrame {
    fn from(frame: Frame) -> Self {
        Self {
            frame,
            encoded: OnceLock::new(),
        }
    }
}

impl Deref for SharedFrame {
    type Target = Frame;

    fn deref(&self) -> &Frame {
        &self.frame
    }
}

/// What a watcher hears.
#[derive(Debug, Clone)]
pub enum JobUpdate {
    /// A frame is durable.
    Events(Arc<SharedFrame>),
    /// A piece of an answer.
    Live {
        /// The task.
        task_id: TaskId,
        /// The piece.
        delta: ModelDelta,
    },
    /// The daemon cannot go on with the job now; it does so by itself when this has passed.
    Delayed {
        /// What keeps it from that, for people.
        why: String,
    },
    /// The run has ended; nothing follows.
    Ended(JobEnd),
}
