//! A job's origin, beyond its spec: its bundle version, its rollout, and the job that it was forked from.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::{JobId, ModelName, NAME_CHARS_MAX, TaskId};
use crate::job::child::ParentTask;

/// The origin of a job.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Provenance {
    /// The bundle's version: `NAME@NUMBER` for a pushed bundle, or the configured name of a rollout's candidate.
    pub version: Option<String>,
    /// The key under which knowledge learned from this job is recorded. Rolling the bundle version back
    /// withdraws everything under this key.
    pub teaches_as: Option<Digest>,
    /// The rollout that the job takes part in, if any.
    pub trial: Option<Trial>,
    /// The job that this one was forked from.
    pub fork: Option<ForkPoint>,
    /// The parent's task that this job works on, if it is a child job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<ParentTask>,
}

/// A job's participation in a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Trial {
    /// The rollout.
    pub rollout_id: Digest,
    /// Position of the stage in which the job was submitted, starting at 0.
    pub stage: usize,
    /// Whether the job runs on the candidate.
    pub is_candidate: bool,
}

/// The point at which a fork branches off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ForkPoint {
    /// The job whose recorded steps the fork replays.
    pub parent: JobId,
    /// A task of the parent job that is run again instead of replayed, as is everything that depends on it.
    pub at: Option<TaskId>,
}

/// The changes that a fork makes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ForkRequest {
    /// A task of the parent job to run again instead of replaying it, along with everything that depends on it.
    pub at: Option<TaskId>,
    /// The bundle to use instead of the parent's, in the same form as in a job specification.
    pub bundle: Option<String>,
    /// The model for every worker.
    pub model: Option<ModelName>,
    /// Whether the fork executes writes that the parent did not make. If false, the fork is a draft.
    pub live: bool,
}

/// Returns the name for a copy of the job `name`. `kind` is `fork` or `shadow`.
pub fn copy_job_name(kind: &str, name: &str) -> String {
    format!("{kind}-{name}").chars().take(NAME_CHARS_MAX).collect()
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::copy_job_name as name_of_copy;
