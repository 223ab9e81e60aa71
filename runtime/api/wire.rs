//! What stands in paths, queries and bodies beside the types of `contracts`; server and client share it.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, SignalId, TaskId};
use anthill_contracts::knowledge::report::Rating;
use anthill_contracts::ports::model::ModelDelta;
use anthill_contracts::ports::operations::Scope;
use anthill_contracts::ports::store::JobStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The header under whose value a request is carried out once.
pub(crate) const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The header with the number of the last frame that a client of a stream has seen.
pub(crate) const LAST_EVENT_ID: &str = "last-event-id";

/// The name of an event that holds a [`Frame`](anthill_contracts::job::event::Frame); its id is the frame's number.
pub(crate) const FRAME_EVENT: &str = "frame";

/// The name of an event that holds a [`LivePiece`]; it has no id, for it is never sent again.
pub(crate) const LIVE_EVENT: &str = "live";

/// The name of an event that holds an [`ArtifactVersion`](anthill_contracts::job::artifact::ArtifactVersion); its id is the
/// [`Cursor`](anthill_contracts::job::posted::Cursor) of its place in the journal.
pub(crate) const ARTIFACT_EVENT: &str = "artifact";

/// The name of the last event, which holds a [`JobEnd`](anthill_contracts::job::run::JobEnd).
pub(crate) const END_EVENT: &str = "end";

/// The name of an event that holds a [`Delay`]; the stream ends behind it, and its client comes back.
pub(crate) const DELAY_EVENT: &str = "delay";

/// The content type of a stream of events.
pub(crate) const EVENT_STREAM: &str = "text/event-stream";

/// The content type of bytes that only their reader understands.
pub(crate) const OCTETS: &str = "application/octet-stream";

/// The content type of documents and bundles that are sent: a tar archive.
pub(crate) const TAR: &str = "application/x-tar";

/// A part of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Page<T> {
    /// The rows.
    pub(crate) rows: Vec<T>,
    /// What the next page is asked for with; nothing at the end of the list.
    pub(crate) next: Option<String>,
}

/// Which jobs are listed, the newest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct JobsQuery {
    /// Only jobs in this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) state: Option<JobStatus>,
    /// Only jobs older than this one: `next` of the page before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) before: Option<JobId>,
    /// Most rows, 1 to 1000; 100 where it is left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limit: Option<u32>,
}

/// Which part of a list that only grows is answered.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RowsQuery {
    /// The first row, or the first frame: `next` of the page before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) from: Option<u64>,
    /// Most rows, 1 to 1000; as many where it is left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limit: Option<u32>,
}

/// Which part of a list is answered whose rows come and go.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ListQuery {
    /// Only rows behind this place: `next` of the page before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) after: Option<String>,
    /// Most rows, 1 to 1000; as many where it is left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limit: Option<u32>,
}

/// A job.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct JobPath {
    pub(crate) job_id: JobId,
}

/// A task of a job.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct TaskPath {
    pub(crate) job_id: JobId,
    pub(crate) task_id: TaskId,
}

/// A body that a job names.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct BodyPath {
    pub(crate) job_id: JobId,
    pub(crate) digest: Digest,
}

/// With what a body is compared.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DiffQuery {
    /// The hash of the older body, such as `parent` of an artifact's version.
    pub(crate) from: Digest,
}

/// With what a job is compared.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ComparisonQuery {
    /// The other job, which stands first in the answer.
    pub(crate) from: JobId,
}

/// Which changes of the daemon are listed, the newest first.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AuditQuery {
    /// Only those with lower numbers than this one: `next` of the page before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) before: Option<u64>,
    /// Most rows, 1 to 1000; as many where it is left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limit: Option<u32>,
}

/// Which journals are walked.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct WalkQuery {
    /// That of this job alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) job_id: Option<JobId>,
}

/// A signal.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct SignalPath {
    pub(crate) signal: SignalId,
}

/// A key.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct KeyPath {
    pub(crate) id: String,
}

/// Which node is meant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NodeChoice {
    /// Its name, or the first digits of its number.
    pub(crate) node: String,
}

/// A bundle.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct BundlePath {
    pub(crate) name: String,
}

/// For which version the name of a bundle is to stand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Promotion {
    /// The address of the version.
    pub(crate) address: Digest,
}

/// A job that was taken in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Submitted {
    /// The job.
    pub(crate) job_id: JobId,
}

/// What is held back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScopeQuery {
    /// The scope, such as `tool:fetch`.
    pub(crate) scope: Scope,
}

/// Whether an ended job is kept whatever its age.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Keeping {
    /// Whether it is.
    pub(crate) is_kept: bool,
}

/// What a person answers a task that has asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Reply {
    /// The answer; one of the choices, where the task offers some.
    pub(crate) text: String,
}

/// What a person thinks of a task's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Judgement {
    /// The verdict.
    pub(crate) rating: Rating,
}

/// Why the daemon cannot go on with a job now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Delay {
    /// In words.
    pub(crate) why: String,
}

/// A piece of an answer that is still being written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct LivePiece {
    /// The task.
    pub(crate) task_id: TaskId,
    /// The piece.
    pub(crate) delta: ModelDelta,
}
