//! Effect ledger types: policy decisions, approvals and outcomes of tool calls.
//!
//! The ledger records every write, and every other call that a rule applied to. Arguments, reasons and results are
//! stored as blobs, so a call that waits for a person uses little memory.

use std::fmt;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::digest::{Blob, Digest};
use crate::id::{ApprovalId, ToolCallId};
use crate::job::status::JobStatus;
use crate::job::task::ReasonCode;
use crate::ports::clock::Timestamp;
use crate::ports::tool::{EffectClass, canonical_json};

/// Maximum size of a write's arguments, in bytes of JSON.
pub const ARGUMENTS_BYTES_MAX: usize = 1024 * 1024;

/// Maximum nesting of a call's arguments. JSON parsers have a limit too, and responses wrap the arguments further.
pub const ARGUMENTS_DEPTH_MAX: usize = 64;

/// Maximum length of a reason or a note on a call, in characters.
pub const NOTE_CHARS_MAX: usize = 2000;

/// The result of every write in draft mode.
pub const DRAFT_RESULT: &str = r#"{"draft":true}"#;

/// Returns the blob that stores a call's arguments. Equal arguments have equal digests.
pub fn arguments_blob(arguments: &Value) -> Blob {
    Blob::new(canonical_json(arguments).into_bytes())
}

/// Returns a digest of `arguments` that treats equal numbers, such as `50` and `50.0`, as identical.
pub fn normalized_digest(arguments: &Value) -> Digest {
    arguments_blob(&normalized(arguments)).digest()
}

/// Returns the deduplication key of a write that must happen only once. Calls have the same key if their values for the
/// arguments in `names` are equal. `7` and `"7"` count as equal.
pub fn deduplication_key(tool: &str, names: &[String], arguments: &Value) -> Digest {
    let values = names.iter().map(|name| match normalized(&arguments[name]) {
        Value::String(text) => text,
        other => canonical_json(&other),
    });
    let parts: Vec<String> = std::iter::once(tool.to_owned()).chain(values).collect();
    Digest::of_parts(parts.iter().map(String::as_bytes))
}

fn normalized(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(normalized).collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, field)| (name, normalized(field)))
            .collect(),
        // `to_string` gives the shortest decimal, without an exponent or a trailing `.0`. Adding zero drops the sign of
        // -0.
        Value::Number(number) if number.is_f64() => {
            let decimal = (number.as_f64().unwrap_or_default() + 0.0).to_string();
            let whole = decimal.parse::<i64>().map(Value::from);
            whole
                .or_else(|_| decimal.parse::<u64>().map(Value::from))
                .unwrap_or_else(|_| value.clone())
        }
        _ => value.clone(),
    }
}

/// Returns an error message if `arguments` is nested deeper than [`ARGUMENTS_DEPTH_MAX`].
pub fn nesting_error(arguments: &Value) -> Option<String> {
    fn depth(value: &Value) -> usize {
        let inner = match value {
            Value::Array(items) => items.iter().map(depth).max(),
            Value::Object(fields) => fields.values().map(depth).max(),
            _ => return 0,
        };
        1 + inner.unwrap_or(0)
    }
    (depth(arguments) > ARGUMENTS_DEPTH_MAX)
        .then(|| format!("the arguments are nested more than {ARGUMENTS_DEPTH_MAX} deep"))
}

/// A policy decision, ordered from the most to the least permissive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Decision")]
pub enum PolicyDecision {
    /// The call runs.
    Allow,
    /// The call waits for approval.
    Ask,
    /// The call does not run.
    Deny,
}

impl PolicyDecision {
    /// Returns the name used in tables and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Ask => "ask",
            Self::Deny => "deny",
        }
    }
}

/// The state of a call in the effect ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CallState {
    /// Waiting for approval.
    Waiting,
    /// Allowed or approved, but has not taken effect yet.
    Allowed,
    /// Denied by policy or by an approver.
    Denied,
    /// Not approved in time.
    Expired,
    /// Never sent, because its task ended or restarted first.
    Withdrawn,
    /// Recorded and possibly sent; its outcome is not known yet.
    Prepared,
    /// It took effect.
    Done,
    /// It had no effect.
    Failed,
    /// It may or may not have taken effect; a person must resolve it.
    InDoubt,
    /// Recorded in draft mode, and never sent.
    Drafted,
    /// Not sent, because the outcome of an identical earlier call was reused.
    Replayed,
    /// It took effect and was undone.
    Compensated,
}

impl CallState {
    pub const ALL: [Self; 12] = [
        Self::Waiting,
        Self::Allowed,
        Self::Denied,
        Self::Expired,
        Self::Withdrawn,
        Self::Prepared,
        Self::Done,
        Self::Failed,
        Self::InDoubt,
        Self::Drafted,
        Self::Replayed,
        Self::Compensated,
    ];

    /// Returns the name used in tables and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Allowed => "allowed",
            Self::Denied => "denied",
            Self::Expired => "expired",
            Self::Withdrawn => "withdrawn",
            Self::Prepared => "prepared",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::InDoubt => "in_doubt",
            Self::Drafted => "drafted",
            Self::Replayed => "replayed",
            Self::Compensated => "compensated",
        }
    }

    /// Whether the call's task cannot continue until a person acts.
    pub const fn needs_person(self) -> bool {
        matches!(self, Self::Waiting | Self::InDoubt)
    }
}

impl fmt::Display for CallState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A policy decision on one call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallDecision {
    /// The call's id, which is also its idempotency key.
    pub call_id: ToolCallId,
    /// Sequence number of its step within the task.
    pub seq: u32,
    /// The tool's name.
    pub tool: String,
    /// The tool's effect class.
    pub effect: EffectClass,
    /// Digest of the arguments that the decision applies to, as canonical JSON.
    pub arguments: Digest,
    /// Digest of the agent's reason for the call, if it gave one.
    pub reason: Option<Digest>,
    /// The decision.
    pub decision: PolicyDecision,
    /// The deciding rule; null if a default applied.
    pub rule: Option<String>,
    /// The rule's message, or why the call is denied.
    pub message: String,
    /// The required approval, if the decision is `ask` and the job is not a draft.
    pub approval: Option<ApprovalTerms>,
    /// The call that this one compensates, if any.
    pub undoes: Option<ToolCallId>,
    /// For a write: digest of the arguments after normalizing their numbers. Set only if it differs from `arguments`.
    #[serde(default)]
    pub normalized: Option<Digest>,
    /// The deduplication key of a write that must happen only once: a digest of its identifying arguments.
    #[serde(default)]
    pub once: Option<Digest>,
}

/// The terms of an approval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApprovalTerms {
    /// Hash of the tool's version and the deciding rule.
    pub binding: Digest,
    /// Number of different approvers required.
    pub quorum: u32,
    /// The callers who may approve; if empty, every approver of the tenant may.
    pub approvers: Vec<String>,
    /// The expiry time. After it, the call can no longer be approved, and is not sent unless it was sent before.
    pub expires_at: Timestamp,
}

/// A request for approval, and the answers so far.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Approval {
    /// Hash of the call, the tool's version, the exact arguments and the deciding rule. An edit changes it.
    pub approval_id: ApprovalId,
    /// The terms of the approval.
    pub terms: ApprovalTerms,
    /// The callers who approved these arguments.
    pub approved_by: Vec<String>,
}

/// An approver's answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Verdict")]
pub enum ApprovalVerdict {
    /// Approves the call as shown.
    Approve,
    /// Replaces the arguments and approves the result. Earlier approvals no longer count.
    Edit(Arc<Value>),
    /// Denies the call, with a reason that the agent reads.
    Deny(String),
}

/// A person's conclusion about whether a write that is in doubt took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Finding")]
pub enum EffectFinding {
    /// It took effect.
    Done,
    /// It had no effect; the call is reported to the agent as failed.
    Failed,
    /// It had no effect; the call is sent again.
    Retry,
}

/// The resolution of an effect in doubt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Resolution {
    /// The actual outcome of the call.
    pub finding: EffectFinding,
    /// For `done`: the tool's result, as the agent will read it.
    #[serde(default)]
    pub result: Option<String>,
    /// The evidence for the finding; at most 2 000 characters.
    #[serde(default)]
    pub because: String,
}

/// The outcome that a job will record once compensation has finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeferredEnd {
    /// The final status.
    pub status: JobStatus,
    /// Reason code, if the job did not succeed.
    pub reason: Option<ReasonCode>,
    /// Human-readable detail.
    pub detail: String,
    /// Digest of the result.
    pub output: Option<Digest>,
}

/// Counts of a job's effect ledger entries, for the states that are reported to users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct CallCounts {
    /// Calls waiting for approval.
    pub waiting: u64,
    /// Writes in doubt.
    pub in_doubt: u64,
    /// Writes that took effect and were not undone. Compensating calls are not counted.
    pub done: u64,
    /// Writes recorded in draft mode.
    pub drafted: u64,
    /// Writes that were undone.
    pub compensated: u64,
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    ApprovalVerdict as Verdict, EffectFinding as Finding, PolicyDecision as Decision,
    deduplication_key as once_digest, nesting_error as excessive_nesting,
};
