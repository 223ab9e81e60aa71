//! Recorded steps: calls that a task has already paid for, and that must never be repeated.
//!
//! A step is one model response or one tool outcome. Its record references the request and the response by digest. A
//! resumed task reads them back and continues, without repeating any recorded call.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::{StepId, ToolCallId};
use crate::job::budget::Amount;
use crate::job::conversation::TurnStep;
use crate::ports::model::{Billing, ModelWarning, TokenCountSource};

/// The tool through which a model submits its answer as the call's argument.
pub const POST_ARTIFACT: &str = "post_artifact";

/// A phrase in a paused job's `detail`, used if charges for failed model calls exhausted the budget. The provider's error
/// follows it.
pub const FAILED_TRIES: &str = "failed tries were charged";

/// The prefix of a paused job's `detail` if a task reached its step limit.
pub const TASK_AT_STEP_LIMIT: &str = "a task has reached `work.steps_per_task_max`";

/// The phase of a task that a step belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Phase")]
pub enum StepPhase {
    /// A step by the worker.
    Work,
    /// A step by the critic.
    Review,
}

/// One recorded step of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StepRecord {
    /// The step's id. It is derived from the task and `seq`, unless the task had several model calls in flight.
    pub step_id: StepId,
    /// Sequence number within the task, starting at 0, without gaps.
    pub seq: u32,
    /// Whether the worker or the critic ran the step.
    pub phase: StepPhase,
    /// Work and review round, starting at 0.
    pub round: u32,
    /// Kind of step.
    pub kind: StepKind,
    /// Digest of the request blob (a `ModelRequest` or a `ToolCall`, as JSON).
    pub request: Digest,
    /// Digest of the response blob (a `ModelReply` or a `ToolOutput`, as JSON).
    pub answer: Digest,
    /// Cost of the step.
    pub cost: Amount,
    /// Details of the step; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Box<CallDetails>>,
}

impl StepRecord {
    /// Returns the breakdown of the step's cost. For a step in event format 1 or 2, it is derived from
    /// whether the token counts were estimated.
    pub fn billing(&self) -> Billing {
        match &self.details {
            Some(details) => details.billing,
            None if self.kind.is_estimated() => Billing::bound(self.cost),
            None => Billing::default(),
        }
    }

    /// Returns a key that sorts a task's steps in request order. Identical requests are replayed in that order.
    pub fn arrival(&self) -> (u32, u32) {
        let arrival = self.details.as_ref().and_then(|details| details.arrival);
        arrival.unwrap_or((self.seq, 0))
    }

    /// Whether the step's request replaced the task's conversation with a shorter one.
    pub fn starts_new_conversation(&self) -> bool {
        self.details
            .as_ref()
            .is_some_and(|details| details.new_conversation)
    }
}

/// Details of a step.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, in a stored format"
)]
pub struct CallDetails {
    /// Breakdown of the step's cost.
    pub billing: Billing,
    /// Problems that did not fail the call.
    pub warnings: Vec<ModelWarning>,
    /// Whether the request started a new conversation, because the previous one exceeded `work.context_tokens_max`.
    pub new_conversation: bool,
    /// Set if a restarted program did not repeat its recorded request: a description of the difference.
    #[serde(default)]
    pub mismatch: Option<String>,
    /// Whether the model summarized its conversation, which then continues from that summary.
    #[serde(default)]
    pub summary: bool,
    /// Whether the answer came from the answer cache, or from the record of a fork's parent.
    #[serde(default)]
    pub cached: bool,
    /// The key under which the answer cache holds this step's answer.
    #[serde(default)]
    pub cache_key: Option<Digest>,
    /// Whether a program received the answer. If so, a further model request does not mean that the answer was rejected, so
    /// the answer may still be cached.
    #[serde(default)]
    pub of_program: bool,
    /// The truncated error message of a failed model call or a failed call of a bundle's tool.
    #[serde(default)]
    pub failure: Option<String>,
    /// The position of a model call in request order, if it was recorded out of that order. Holds the task's step count
    /// when the request arrived, and a tie-breaker: 0 if no other call was open, otherwise the number of calls that the
    /// program had opened so far, including this one.
    #[serde(default)]
    pub arrival: Option<(u32, u32)>,
    /// Hashes of the ids by which later model endpoint calls can refer to this response.
    #[serde(default)]
    pub names: Vec<Digest>,
    /// The digest of the last link of each [blob chain](super::chain) that stores part of the request. Other calls may
    /// share these chains.
    #[serde(default)]
    pub chains: Vec<Digest>,
    /// Details of the step that are specific to a conversation turn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn: Option<TurnStep>,
}

/// Kind of step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StepKind {
    /// A model call.
    Model {
        /// Provider and model that responded, such as `builtin/extract`.
        model: String,
        /// Source of the token counts in `cost`.
        #[serde(default)]
        counted: TokenCountSource,
        /// The requested model name, if the provider responded under a different one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        alias: Option<String>,
    },
    /// A tool call.
    Tool {
        /// The call, which is also the idempotency key of its effect.
        call_id: ToolCallId,
        /// The tool's name.
        tool: String,
        /// Whether the call succeeded.
        ok: bool,
    },
}

impl StepKind {
    /// Whether the step's cost includes tokens that no provider counted.
    pub const fn is_estimated(&self) -> bool {
        matches!(self, Self::Model { counted, .. } if !counted.is_whole())
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::StepPhase as Phase;
