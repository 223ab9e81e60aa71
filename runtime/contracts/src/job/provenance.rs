//! Where a job comes from, beyond its specification: the version of its bundle, a rollout, or the job that it was forked from.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::{JobId, ModelName, NAME_CHARS_MAX, TaskId};
use crate::job::child::ParentTask;

/// The origin of a job.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Provenance {
    /// The version of its bundle: `NAME@NUMBER` if it was pushed, or the name under which a candidate is listed.
    pub version: Option<String>,
    /// The key under which the knowledge records what the job teaches. A rollback withdraws everything under it.
    pub teaches_as: Option<Digest>,
    /// Its part in a rollout.
    pub trial: Option<Trial>,
    /// The job that it was forked from.
    pub fork: Option<ForkPoint>,
    /// The task that it works on, if it is a child job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<ParentTask>,
}

/// A job's part in a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Trial {
    /// The rollout.
    pub rollout_id: Digest,
    /// Position of the stage in which the job was submitted, starting at 0.
    pub stage: usize,
    /// Whether it runs on the candidate.
    pub is_candidate: bool,
}

/// Where a fork branches off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ForkPoint {
    /// The job whose record it is served.
    pub parent: JobId,
    /// The parent's task that runs live in any case, with everything that depends on it.
    pub at: Option<TaskId>,
}

/// The changes that a fork makes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ForkRequest {
    /// A task of the parent to run live, with everything that depends on it.
    pub at: Option<TaskId>,
    /// The bundle to run on instead of the parent's, as a job names it.
    pub bundle: Option<String>,
    /// The model for every worker.
    pub model: Option<ModelName>,
    /// Whether writes that the parent did not make are executed. Otherwise the fork is a draft.
    pub live: bool,
}

/// Returns the name of a `fork` or a `shadow` of the job with this name.
pub fn name_of_copy(kind: &str, name: &str) -> String {
    format!("{kind}-{name}").chars().take(NAME_CHARS_MAX).collect()
}
