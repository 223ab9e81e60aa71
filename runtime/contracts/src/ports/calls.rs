//! User-facing views of tool calls: rows of the effect ledger, and queries over them.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::digest::Digest;
use crate::id::{JobId, TaskId, TenantId, ToolCallId};
use crate::job::call::{Approval, CallState, PolicyDecision};
use crate::ports::clock::Timestamp;
use crate::ports::tool::EffectClass;

/// A call in a job's effect ledger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallRow {
    /// The call, which is also its idempotency key.
    pub call_id: ToolCallId,
    /// The job.
    pub job_id: JobId,
    /// Position in the job's ledger, starting at 0.
    pub position: u64,
    /// The job's tenant.
    pub tenant: TenantId,
    /// The caller who submitted the job to a daemon.
    pub submitter: Option<String>,
    /// The task.
    pub task_id: TaskId,
    /// Label of the task's item, if its node maps over a list.
    pub label: Option<String>,
    /// The calling role.
    pub role: Option<String>,
    /// The tool's name.
    pub tool: String,
    /// The tool's effect class.
    pub effect: EffectClass,
    /// State of the call.
    pub state: CallState,
    /// Explanation of the state, such as the rule's message or the reason for a denial.
    pub detail: String,
    /// The latest policy decision.
    pub decision: PolicyDecision,
    /// The deciding rule; null if a default applied.
    pub rule: Option<String>,
    /// The latest request for approval, if any.
    pub approval: Option<Approval>,
    /// The caller who denied or resolved the call.
    pub settled_by: Option<String>,
    /// Digest of the arguments that are sent.
    pub arguments_digest: Digest,
    /// Digest of the arguments that the agent asked for, if an approver edited them.
    pub requested_digest: Option<Digest>,
    /// Digest of the agent's reason.
    pub reason_digest: Option<Digest>,
    /// Digest of the tool's result.
    pub result_digest: Option<Digest>,
    /// Number of times that the call may have been sent.
    pub sends: u32,
    /// The earlier call whose outcome was reused for this one.
    pub replays: Option<ToolCallId>,
    /// The call that this one compensates.
    pub undoes: Option<ToolCallId>,
    /// Time of the first decision.
    pub at: Timestamp,
    /// Time at which it entered its state.
    pub updated_at: Timestamp,
}

/// A call with its arguments, reason and result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallView {
    /// The call.
    #[serde(flatten)]
    pub row: CallRow,
    /// The exact arguments that are sent.
    pub arguments: Value,
    /// The arguments that the agent asked for, if an approver edited them.
    pub requested: Option<Value>,
    /// The agent's reason for the call, in its own words. Treat it as untrusted text.
    pub reason: Option<String>,
    /// The tool's result.
    pub result: Option<String>,
}

/// A cursor into a list of calls, written `JOB:POSITION`. The list is ordered by job, and then by position in the job's
/// ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallCursor {
    pub job_id: JobId,
    /// The position in the job's ledger.
    pub position: u64,
}

impl fmt::Display for CallCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.job_id, self.position)
    }
}

impl FromStr for CallCursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let cursor = text.split_once(':').and_then(|(job, position)| {
            Some(Self {
                job_id: job.parse().ok()?,
                position: position.parse().ok()?,
            })
        });
        cursor.ok_or_else(|| "invalid cursor: pass the `next` of the previous page".to_owned())
    }
}

/// Selects ledger entries. They are listed by job, oldest first, and then by position.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CallFilter {
    /// Only calls of this tenant.
    pub tenant: Option<TenantId>,
    /// Only calls of this job.
    pub job_id: Option<JobId>,
    /// Only calls in this state.
    pub state: Option<CallState>,
    /// Only calls whose ID, or whose latest approval ID, starts with this prefix.
    pub id_prefix: Option<String>,
    /// Only calls after this cursor.
    pub after: Option<CallCursor>,
    /// Maximum number of rows.
    pub rows_max: usize,
}

/// Counts of one tenant's calls that are waiting for a person.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OpenCallCounts {
    /// Number of calls waiting for approval.
    pub waiting: u64,
    /// The time at which the oldest call waiting for approval started to wait.
    pub waiting_since: Option<Timestamp>,
    /// Number of effects in doubt.
    pub in_doubt: u64,
}

/// Selects calls for an audit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CallAuditQuery {
    /// Only calls at or after this time, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// Only calls before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    /// Only calls of this tool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// The `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// A tool call of any effect class, for an audit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditedCall {
    /// Time of the first policy decision, or of the latest change if that decision precedes the query's `since`. For a call
    /// to which no rule applied, the time of the outcome.
    pub at: Timestamp,
    /// The job's tenant.
    pub tenant: TenantId,
    /// The job.
    pub job_id: JobId,
    /// The task.
    pub task_id: TaskId,
    /// The tool's name.
    pub tool: String,
    /// Whether the tool writes.
    pub writes: bool,
    /// The call's id, which is also its idempotency key.
    pub key: ToolCallId,
    /// The policy decision.
    pub decision: PolicyDecision,
    /// The deciding rule; null if a default applied.
    pub rule: Option<String>,
    /// The callers who approved it.
    pub approved_by: Vec<String>,
    /// The caller who denied or resolved it.
    pub settled_by: Option<String>,
    /// The outcome.
    pub outcome: CallState,
    /// Explanation of the outcome.
    pub detail: String,
}

/// One page of an audit of calls.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallAudit {
    /// The calls. A page may be empty although more follow.
    pub rows: Vec<AuditedCall>,
    /// Cursor of the next page; null on the last one.
    pub next: Option<String>,
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::OpenCallCounts as OpenCalls;
