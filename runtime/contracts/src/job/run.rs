//! Updates that are sent to the watchers of a running job: durable frames, streamed model output, and the outcome.
//!
//! A run of a job starts with a new lead and lasts until the job ends or pauses, so a job may have several runs. Watchers
//! receive the same updates in the job's process, in another local process and over the network.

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

/// The outcome of one run of a job, which lasts until the job ends or pauses.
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
    /// Returns the outcome that the job's journal records.
    pub fn from_state(job: &JobState) -> Self {
        Self {
            status: job.status,
            reason: job.reason,
            detail: job.detail.clone(),
            output: job.output,
            problem: None,
        }
    }

    /// Returns the outcome of a run that stopped with an error that is not in the journal. The job remains open.
    pub fn from_error(problem: UserError) -> Self {
        Self {
            status: JobStatus::Running,
            reason: None,
            detail: problem.message.clone(),
            output: None,
            problem: Some(problem),
        }
    }

    /// Redacts the error, if any, for remote callers. See [`UserError::for_callers`].
    #[must_use]
    pub fn for_callers(self) -> Self {
        match self.problem {
            Some(problem) => Self::from_error(problem.for_callers()),
            None => self,
        }
    }
}

/// A frame shared by all watchers of a job. Its wire encoding is cached, so that the watchers can share that too.
#[derive(Debug)]
pub struct SharedFrame {
    frame: Frame,
    encoded: OnceLock<Arc<[u8]>>,
}

impl SharedFrame {
    /// Returns the frame's wire encoding for remote watchers, calling `encode` if it is not cached yet.
    ///
    /// All callers must use the same encoding. Concurrent first calls may each run `encode`.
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

/// An update sent to the watchers of a job.
#[derive(Debug, Clone)]
pub enum JobUpdate {
    /// A frame became durable.
    Events(Arc<SharedFrame>),
    /// A streamed fragment of a model's response.
    Live { task_id: TaskId, delta: ModelDelta },
    /// The daemon cannot continue the job right now, and resumes it automatically once the cause has cleared.
    Delayed {
        /// Human-readable cause of the delay.
        why: String,
    },
    /// The run ended. This is the last update.
    Ended(JobEnd),
}

// Former names, for backward compatibility.
#[doc(hidden)]
impl JobEnd {
    pub fn told_by(job: &JobState) -> Self {
        Self::from_state(job)
    }

    pub fn broken(problem: UserError) -> Self {
        Self::from_error(problem)
    }
}
