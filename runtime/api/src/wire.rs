//! The API's path, query and body types that are not in `contracts`, shared by server and client.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ApprovalId, JobId, SignalId, TaskId, ToolCallId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::knowledge::report::Rating;
use anthill_contracts::ports::model::ModelDelta;
use anthill_contracts::ports::operations::WorkScope;
use anthill_contracts::ports::store::JobStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

/// The header that makes a request idempotent.
pub(crate) const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The header with the number of the last frame that a streaming client has received.
pub(crate) const LAST_EVENT_ID: &str = "last-event-id";

/// The header that marks a response in which the daemon's paths were redacted. Such a body does not match its hash.
pub(crate) const REDACTED_HEADER: &str = "anthill-redacted";

/// The name of an event that holds a [`Frame`](anthill_contracts::job::event::Frame); its id is the frame's number.
pub(crate) const FRAME_EVENT: &str = "frame";

/// The name of an event that holds a [`LiveChunk`]. It has no id, because it is never resent.
pub(crate) const LIVE_EVENT: &str = "live";

/// The name of an event that holds an [`ArtifactVersion`](anthill_contracts::job::artifact::ArtifactVersion);
/// its id is the `JournalCursor` of its position in the journal.
pub(crate) const ARTIFACT_EVENT: &str = "artifact";

/// The name of the last event, which holds a [`JobEnd`](anthill_contracts::job::run::JobEnd).
pub(crate) const END_EVENT: &str = "end";

/// The name of an event that holds a [`Delay`]. The stream ends after it, and the client reconnects.
pub(crate) const DELAY_EVENT: &str = "delay";

pub(crate) const EVENT_STREAM: &str = "text/event-stream";

/// The content type of opaque bytes.
pub(crate) const OCTET_STREAM: &str = "application/octet-stream";

/// The content type of uploaded documents and bundles.
pub(crate) const TAR: &str = "application/x-tar";

/// One page of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Page<T> {
    /// The rows.
    pub rows: Vec<T>,
    /// Cursor for the next page; null at the end of the list.
    pub next: Option<String>,
}

/// Filters for the job list, which is sorted newest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct JobsQuery {
    /// Only jobs in this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) state: Option<JobStatus>,
    /// Only jobs whose name, goal or id contains this text, ignoring case. One request searches up to 10 000 jobs, so a
    /// page may be short or empty although it has a `next`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) search: Option<String>,
    /// Only jobs of this bundle. As with `search`, one request scans up to 10 000 jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bundle: Option<String>,
    /// Only this end user's jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    /// Only jobs with this label, as `NAME=VALUE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) label: Option<String>,
    /// Only jobs that were submitted at this time or later, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) since: Option<u64>,
    /// Only jobs that were submitted before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) until: Option<u64>,
    /// If true, only jobs in which the job itself, a task or a tool call failed. If false, only the others. As with
    /// `search`, one request scans up to 10 000 jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) trouble: Option<bool>,
    /// Whether the plain calls of the model endpoint are listed. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) calls: Option<bool>,
    /// Only jobs older than this one: `next` from the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) before: Option<JobId>,
    /// Maximum number of rows, 1 to 1000. Default: 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limit: Option<u32>,
}

/// Pagination of an append-only list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RowsQuery {
    /// The first row or frame: `next` from the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) from: Option<u64>,
    /// Maximum number of rows, 1 to 1000. Default: 1000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limit: Option<u32>,
}

/// Pagination of a list whose rows can be added and removed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ListQuery {
    /// Only rows after this cursor: `next` from the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) after: Option<String>,
    /// Maximum number of rows, 1 to 1000. Default: 1000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limit: Option<u32>,
}

/// Filters for a list of calls, which is sorted by job, oldest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct CallsQuery {
    /// Only this job's calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) job_id: Option<JobId>,
    /// Only calls in this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) state: Option<CallState>,
    /// Only calls whose ID, or whose latest approval ID, starts with this text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<String>,
    /// Only calls after this cursor: `next` from the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) after: Option<String>,
    /// Maximum number of rows, 1 to 1000. Default: 100. A page may be shorter although more follow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limit: Option<u32>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct ApprovalPath {
    pub(crate) approval_id: ApprovalId,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct CallPath {
    pub(crate) call_id: ToolCallId,
}

/// An approval of a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Approving")]
pub(crate) struct ApproveBody {
    /// Replaces all of the call's arguments, which invalidates earlier approvals. Omit it to approve the call as shown.
    #[serde(default, deserialize_with = "object", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Map<String, Value>")]
    pub(crate) arguments: Option<Map<String, Value>>,
}

/// Deserializes a JSON object. Rejects `null`, which would otherwise approve the arguments that the caller
/// meant to replace.
fn object<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Map<String, Value>>, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::Object(fields) => Ok(Some(fields)),
        _ => Err(serde::de::Error::custom(
            "expected an object; omit `arguments` to approve the call as shown",
        )),
    }
}

/// A denial of a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Denial {
    /// The reason, which the agent reads; at most 2 000 characters.
    pub(crate) because: String,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct JobPath {
    pub(crate) job_id: JobId,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct TaskPath {
    pub(crate) job_id: JobId,
    pub(crate) task_id: TaskId,
}

/// Path parameters of a blob that a job references.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct BlobPath {
    pub(crate) job_id: JobId,
    pub(crate) digest: Digest,
}

/// The base of a diff.
#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DiffQuery {
    /// The hash of the older body, such as `parent` of an artifact's version.
    pub(crate) from: Digest,
}

/// The base of a job comparison.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ComparisonQuery {
    /// The other job, which comes first in the response.
    pub(crate) from: JobId,
}

/// Pagination of the audit log, which is sorted newest first.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AuditQuery {
    /// Only entries with a lower number than this: `next` from the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) before: Option<u64>,
    /// Maximum number of rows, 1 to 1000. Default: 1000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) limit: Option<u32>,
}

/// The journals to verify.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "WalkQuery")]
pub(crate) struct VerifyJournalsQuery {
    /// Only this job's journal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) job_id: Option<JobId>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct SignalPath {
    pub(crate) signal: SignalId,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct KeyPath {
    pub(crate) id: String,
}

/// Selects a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NodeChoice {
    /// The node's name, or a prefix of its ID.
    pub(crate) node: String,
}

/// Selects the node to drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DrainChoice {
    /// The node's name, or a prefix of its ID. Defaults to the node that receives the request.
    #[serde(default)]
    pub(crate) node: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct BundlePath {
    pub(crate) name: String,
}

/// The abort of a rollout.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Abort {
    /// The reason; at most 500 characters are kept.
    pub(crate) because: String,
}

/// The bundle version to make active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Promotion {
    /// The address of the version.
    pub(crate) address: Digest,
}

/// An accepted job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Submitted")]
pub(crate) struct SubmitResponse {
    /// The job.
    pub(crate) job_id: JobId,
}

/// The scope of a hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScopeQuery {
    /// The scope, such as `tool:fetch`.
    pub(crate) scope: WorkScope,
}

/// The retention exemption of an ended job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Keeping")]
pub(crate) struct KeepJobBody {
    /// Whether the job is kept regardless of its age.
    pub(crate) is_kept: bool,
}

/// A person's answer to a task's question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Reply")]
pub(crate) struct TaskReplyBody {
    /// The answer; must be one of the choices if the task offers any.
    pub(crate) text: String,
}

/// A human verdict on a task's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Judgement {
    /// The verdict.
    pub(crate) rating: Rating,
}

/// The reason why the daemon cannot continue a job now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Delay {
    /// A human-readable explanation.
    pub(crate) why: String,
}

/// A chunk of a model response that is still streaming.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LivePiece")]
pub(crate) struct LiveChunk {
    /// The task.
    pub(crate) task_id: TaskId,
    /// The chunk.
    pub(crate) delta: ModelDelta,
}
