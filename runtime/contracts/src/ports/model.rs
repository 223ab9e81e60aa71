//! Model requests, replies and costs, and the [`ModelProvider`] port.
//!
//! Every request also carries the content of its prompt as structured data, for providers that are not
//! language models. A language model provider reads only the prompt.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::codes;
use crate::digest::Digest;
use crate::id::ModelName;
use crate::job::budget::Amount;
use crate::knowledge::signal::Polarity;
use crate::ports::clock::Timestamp;
use crate::ports::tool::{ToolCall, ToolSpec};
use crate::trace::TraceParent;

mod answer_format;
mod billing;
mod error;
mod passthrough;
mod raw;
mod settings;
mod warning;

pub use billing::{Billing, Price, Rates, TokenCountSource, Usage};
pub use error::ModelError;
pub use passthrough::{ModelApi, PassedFields};
pub use raw::{Delivery, RawReply, RawRequest, RelayedChunk, ResolvedRequestData};
pub use settings::{Effort, ModelSettings, Temperature, ToolChoice};
pub use warning::ModelWarning;

/// The lowest output limit, in tokens, to which a tight budget can reduce a request.
pub const ANSWER_TOKENS_FLOOR: u32 = 2_000;

/// A request to a model. See [`crate::job::request`] for the form in which a step records it.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct ModelRequest {
    /// The model to call.
    pub model: ModelName,
    /// The system instructions, which are the stable prefix of the prompt.
    pub system: String,
    /// The turns so far, oldest first.
    pub messages: Vec<Message>,
    /// Tools that the model may call.
    pub tools: Vec<ToolSpec>,
    /// The named JSON Schema that the final answer must match.
    pub answer_schema: Option<AnswerSchema>,
    /// Maximum number of output tokens.
    pub answer_tokens_max: u32,
    /// The prompt's content as structured data: an object whose `kind` identifies the type of request. Null if the
    /// request has only a prompt.
    #[serde(default)]
    pub data: Value,
    /// Reasoning effort, temperature and tool choice.
    #[serde(default, skip_serializing_if = "ModelSettings::is_empty")]
    pub settings: ModelSettings,
    /// The original request of a model endpoint client. If set, it is sent instead of the prompt, tools and schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raw: Option<Arc<RawRequest>>,
    /// Hints about how the request relates to others. Never recorded.
    #[serde(skip)]
    pub hints: RequestHints,
}

impl ModelRequest {
    /// Returns the number of messages, or of items if this is a raw request.
    pub fn turns(&self) -> usize {
        self.raw
            .as_ref()
            .map_or(self.messages.len(), |raw| raw.items.len())
    }

    /// Whether the model may call a tool in its response.
    pub fn offers_tools(&self) -> bool {
        !self.tools.is_empty() && self.settings.tool_choice != Some(ToolChoice::None)
    }

    /// Whether this request starts a new conversation, in which a summary replaces the earlier messages.
    pub const fn starts_new_conversation(&self) -> bool {
        self.hints.folded_messages > 0 && self.messages.len() == 1
    }
}

/// Hints that affect how a request is sent, but not its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestHints {
    /// Whether later requests will probably extend this one, so that all of it is worth caching.
    pub continues: bool,
    /// The length of the message prefix that this request shares with other requests, in bytes of text. If set, those
    /// requests also share its tools and system prompt.
    pub shared_bytes: Option<usize>,
    /// The number of messages from earlier conversations that the first message summarizes.
    pub folded_messages: usize,
    /// Whether to send the schema together with tools, even to a server that may not support both at once.
    pub schema_with_tools: bool,
    /// Whether it asks for a summary of the conversation.
    pub is_summary: bool,
}

/// An image in a message.
// For a PDF that a job attaches, `data` is the whole `data:` URL and `media_type` has no meaning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Image {
    /// File format.
    pub media_type: ImageType,
    /// The file's bytes, in base64.
    pub data: String,
}

/// File format of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ImageType {
    /// PNG.
    #[serde(rename = "image/png")]
    Png,
    /// JPEG.
    #[serde(rename = "image/jpeg")]
    Jpeg,
    /// GIF.
    #[serde(rename = "image/gif")]
    Gif,
    /// WebP.
    #[serde(rename = "image/webp")]
    Webp,
}

/// A named JSON Schema.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AnswerSchema {
    /// Its name, such as `report`.
    pub name: String,
    pub schema: Arc<Value>,
}

/// One turn of a conversation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "from")]
pub enum Message {
    /// A message from the runtime or a person.
    User {
        text: String,
        /// Images that follow the text.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        images: Vec<Image>,
    },
    /// A message from the model.
    Assistant {
        /// The text, which may be empty if there are tool calls.
        text: String,
        /// The tool calls that the model requested.
        tool_calls: Vec<ToolCall>,
        /// Opaque state that must be sent back to the provider with this message.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        state: Option<ProviderState>,
    },
    /// The outcome of a tool call.
    Tool {
        /// The id that the model gave its call.
        call: String,
        /// The tool's name.
        tool: String,
        /// The result, as shown to the model.
        text: String,
    },
}

impl Message {
    /// Creates a user message without images.
    pub fn user(text: impl Into<String>) -> Self {
        Self::User {
            text: text.into(),
            images: Vec::new(),
        }
    }

    pub fn text(&self) -> &str {
        match self {
            Self::User { text, .. } | Self::Assistant { text, .. } | Self::Tool { text, .. } => text,
        }
    }
}

/// Opaque state from a provider's reply that must be sent back when the conversation continues, such as the reasoning behind
/// a tool call or its signature. Only that provider reads it, and it is never sent to another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderState {
    /// The provider, by its name in the configuration.
    pub provider: String,
    /// The state, in the format of the provider's protocol.
    pub value: Value,
}

/// The `schema` of action signals that choose a job's plan if the job's spec does not. Their arguments name a plan of the
/// bundle: `{"shape":"NAME"}`.
pub const PLAN_SHAPE_SCHEMA: &str = "plan_shape";

/// The `schema` of action signals that choose a worker agent's model. Their arguments are `{"model":"PROVIDER/NAME"}`. The
/// runtime generates these signals from a job's routing list.
pub const MODEL_CHOICE_SCHEMA: &str = "model_choice";

/// The lessons that a language model agent may propose in an extra field of its answer. The field is parsed
/// separately from the work, so that a malformed lesson does not invalidate a good answer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct LessonsAnswer {
    /// Up to three tips for other tasks of this kind; usually none.
    #[serde(default)]
    pub lessons: Vec<LessonAnswer>,
}

/// A tip.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LessonAnswer {
    /// `do` for advice, `avoid` for a warning.
    pub polarity: Polarity,
    /// One or two sentences that apply beyond this task.
    pub text: String,
}

/// A reviewing model's verdict on finished work.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct OpinionAnswer {
    /// Whether the work answers the question.
    pub accept: bool,
    /// The problems that the author must fix.
    #[serde(default)]
    pub reasons: Vec<String>,
}

/// A model's reply to a request.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct ModelReply {
    /// The text, which may be empty if there are tool calls.
    pub text: String,
    /// The tool calls that the model requested, in order.
    pub tool_calls: Vec<ToolCall>,
    pub stop: StopReason,
    /// Tokens counted by the provider.
    pub usage: Usage,
    /// The cost at the configured price, including one step.
    pub cost: Amount,
    /// The model that responded, as reported by the provider.
    pub model: String,
    /// The source of the counts in `usage`.
    #[serde(default)]
    pub counted: TokenCountSource,
    /// Bytes of reasoning that the provider sent separately from the text. They are not part of the answer.
    #[serde(default)]
    pub thought_bytes: u64,
    /// The part of the output tokens that the provider reported as reasoning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reasoning_tokens: Option<u64>,
    /// The provider's id of the response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response_id: Option<String>,
    /// Opaque state that must be sent back to the provider with this reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<ProviderState>,
    /// Breakdown of `cost`.
    #[serde(default, skip_serializing_if = "Billing::is_empty")]
    pub billing: Billing,
    /// The output limit that was actually sent, if it was lower than the request's `answer_tokens_max`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answer_tokens_max: Option<u32>,
    /// Whether the provider accepted the request's schema for enforcement. Never recorded.
    #[serde(skip)]
    pub has_schema: bool,
    /// Problems that did not fail the call.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ModelWarning>,
    /// The next action, if `stop` is [`StopReason::Failed`]. Never recorded: a resumed task always resends the request.
    #[serde(skip)]
    pub after_failure: Option<Box<AfterFailure>>,
    /// Whether it summarizes the conversation instead of continuing it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_summary: bool,
    /// The reply's status in the answer cache, if its job uses the cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<Box<CacheUse>>,
    /// The response for a client of the model endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raw: Option<Box<RawReply>>,
}

/// The status of a reply in the answer cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CacheUse {
    /// The reply may be served again from the cache.
    Stored {
        /// The hash of its request.
        key: Digest,
        /// The time at which the model produced the reply.
        at: Timestamp,
        /// The time at which it expires.
        until: Timestamp,
    },
    /// The reply came from the cache.
    Served,
}

impl ModelReply {
    /// Returns a hash of the text and the tool calls, which stays the same if the reply is served from the answer
    /// cache.
    pub fn content_digest(&self) -> Digest {
        let calls = serde_json::json!(self.tool_calls).to_string();
        Digest::of_parts([self.text.as_bytes(), calls.as_bytes()])
    }

    /// Returns the error if this is a failed try that will not be retried.
    pub fn error(&self) -> Option<&ModelError> {
        match self.after_failure.as_deref()? {
            AfterFailure::Stop(error) => Some(error),
            AfterFailure::Retry(_) | AfterFailure::RetryAtFullLimit => None,
        }
    }

    /// Whether this is a provider's rejection that is relayed to a model endpoint client, so that the client can act on it.
    pub fn is_refusal(&self) -> bool {
        self.raw.as_ref().is_some_and(|raw| raw.refusal.is_some())
    }

    /// Creates the zero-cost reply that records a provider's rejection of a prompt as too long.
    pub fn too_long(error: &ModelError) -> Self {
        Self {
            text: format!("{}: {error}", codes::PROMPT_TOO_LONG.id),
            stop: StopReason::Context,
            ..Self::default()
        }
    }

    /// Whether this reply records a prompt that was rejected as too long; see [`Self::too_long`].
    pub fn is_too_long(&self) -> bool {
        self.stop == StopReason::Context && self.text.starts_with(codes::PROMPT_TOO_LONG.id)
    }

    /// Whether this is a failed try that was never returned to the requester. Such a try is skipped on replay.
    pub fn is_lost(&self) -> bool {
        self.stop == StopReason::Failed && !self.is_refusal()
    }

    /// Whether this is a failed try whose request will be sent again.
    pub fn is_retried(&self) -> bool {
        matches!(
            self.after_failure.as_deref(),
            Some(AfterFailure::Retry(_) | AfterFailure::RetryAtFullLimit)
        )
    }
}

/// The next action after a try that incurred a cost but produced no answer. The try is recorded as a step, and each
/// further try needs its own reservation, which keeps retries within the budget.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AfterFailure {
    /// Send the request again. For the next try, [`RequestScheduler::retry`] must return this state.
    Retry(Retry),
    /// Send it again with its full output limit, because the lowered one truncated the response.
    RetryAtFullLimit,
    /// Give up with this error.
    Stop(ModelError),
}

/// The retry state of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retry {
    /// Tries that were sent.
    pub sent: u32,
    /// Tries that failed while the circuit breaker was closed.
    pub failed: u32,
    /// Tries that were charged.
    pub paid: u32,
    /// The part of the provider's timeout that has been used.
    pub elapsed: Duration,
    /// Delay before the next try.
    pub wait: Duration,
}

/// Why a model stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StopReason {
    /// The model finished its answer.
    #[default]
    End,
    /// The model requested tool calls.
    ToolCalls,
    /// The answer reached `answer_tokens_max`.
    Length,
    /// The model refused to answer.
    Refusal,
    /// A content filter of the provider withheld the answer, or the rest of it.
    Filtered,
    /// Prompt and answer have filled the model's context.
    Context,
    /// The provider could not enforce the schema, and the response is discarded.
    SchemaFailure,
    /// A try failed after the provider had accepted it. The text describes the failure.
    Failed,
}

/// Estimates the tokens in a text of this many bytes: a quarter of them, rounded up. No tokenizer fits every provider,
/// and this estimate is conservative for prose. Charges use the provider's own count.
pub const fn estimate_tokens(bytes: usize) -> u64 {
    (bytes as u64).div_ceil(4)
}

/// The reply of a program that simulates a model.
#[derive(Debug, Clone, PartialEq)]
pub struct SimulatedReply {
    /// The text, which may be empty if there are tool calls.
    pub text: String,
    /// The tool calls that the program requests.
    pub tool_calls: Vec<ToolCall>,
    pub stop: StopReason,
}

/// A program that simulates a model. It computes its reply from the request's data, and must be deterministic. It may
/// be slow.
pub type ModelSimulator = Arc<dyn Fn(&ModelRequest) -> SimulatedReply + Send + Sync>;

/// A fragment of a streaming response, for live views. Never recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ModelDelta {
    /// More text.
    Text(String),
    /// The request is retried after a failure.
    Retry {
        /// Number of the failed attempt, starting at 1.
        attempt: u32,
        /// Delay before the retry.
        wait: Duration,
    },
    /// A part of the response for a client of the model endpoint. It is not sent to live views.
    #[serde(skip)]
    Relayed(RelayedChunk),
}

/// Receives the fragments of a streaming response. It must not block.
pub type DeltaSink = Arc<dyn Fn(ModelDelta) + Send + Sync>;

/// Schedules one request, so that tenants share a provider fairly. It also gives the provider information about the job step
/// that the request belongs to.
///
/// A provider must await [`Self::next`] and [`Self::place`] before each try, because only the provider knows when a try
/// can be sent. A request must not hold a slot while it waits for its model to become available.
pub trait RequestScheduler: Send + Sync {
    /// Returns the reply to record in place of a response, if the request was dropped while in flight.
    fn lost(&self) -> Option<Box<ModelReply>> {
        None
    }

    /// Waits until this request is first in the node's queue for its model. Other requests wait until the
    /// returned permit is dropped.
    fn next(&self) -> BoxFuture<'_, RequestPermit>;

    /// Waits for a free slot at the provider. The slot is held until the returned permit is dropped.
    fn place(&self) -> BoxFuture<'_, RequestPermit>;

    /// Waits until the journal records that the request is being sent, so that its worst-case cost counts as
    /// spent if the outcome is lost. A provider that may incur a cost must await this before each try, after
    /// all other waits.
    fn on_record(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Returns the retry state from the request's earlier tries.
    fn retry(&self) -> Retry {
        Retry::default()
    }

    /// Returns the output tokens that the tenant's budget has reserved for the request, if there is a tenant.
    fn tokens_out_max(&self) -> Option<u64> {
        None
    }

    /// Returns the model that takes the task over if this one is unavailable.
    fn fallback(&self) -> Option<ModelName> {
        None
    }

    /// Returns the trace span of the request's step, to propagate to a remote provider, or `None` if the request
    /// belongs to no step.
    fn span(&self) -> Option<TraceParent> {
        None
    }

    /// Whether to keep waiting for an unresponsive provider until the request times out. If `false`, a person may be
    /// waiting, so a wrong address must be reported quickly.
    fn are_patient(&self) -> bool {
        false
    }

    /// Whether the request is for a table row. If so, the job can try other rows to distinguish a bad request
    /// from an outage.
    fn is_for_row(&self) -> bool {
        false
    }
}

/// A scheduling permit of a request, released on drop.
pub type RequestPermit = Box<dyn Send + Sync>;

/// A [`RequestScheduler`] that does no scheduling and grants every permit immediately.
#[derive(Debug, Clone, Copy)]
pub struct ImmediateScheduler;

impl RequestScheduler for ImmediateScheduler {
    fn next(&self) -> BoxFuture<'_, RequestPermit> {
        self.place()
    }

    fn place(&self) -> BoxFuture<'_, RequestPermit> {
        Box::pin(std::future::ready(Box::new(()) as RequestPermit))
    }
}

/// A backend that serves model requests.
pub trait ModelProvider: Send + Sync {
    /// Returns the maximum cost of this request, including one step. That amount is reserved before the request is
    /// sent. If the model's price is unknown, `usd_micro` is 0 and [`WorstCase::priced`] is `false`.
    fn worst_case(&self, request: &ModelRequest) -> WorstCase;

    /// Returns the price of one of this provider's models, if it is known.
    fn price(&self, model: &ModelName) -> Option<Price>;

    /// Returns the API that the provider uses for a model. A provider that returns `None` is never passed a [`RawRequest`].
    fn api(&self, _model: &ModelName) -> Option<ModelApi> {
        None
    }

    /// Returns the size of a model's context window, if it is known.
    fn context_tokens(&self, _model: &ModelName) -> Option<u32> {
        None
    }

    /// Whether a model can read images.
    fn has_vision(&self, _model: &ModelName) -> bool {
        true
    }

    /// Returns the configured settings that change each request for a model. `body` has the fields that they add.
    fn request_settings(&self, _model: &ModelName) -> Option<Value> {
        None
    }

    /// Returns an error message if the provider's configuration forbids sending this request's [`RawRequest`].
    fn objection(&self, _request: &ModelRequest) -> Option<String> {
        None
    }

    /// Sends the request when the scheduler `turns` allows, retries transient failures, and returns within
    /// the provider's own timeout. Time spent waiting for permits does not count towards the timeout.
    ///
    /// A failed try that may be billed must end the call with a reply instead of an error; see [`AfterFailure`].
    fn complete(
        &self,
        request: Arc<ModelRequest>,
        deltas: DeltaSink,
        turns: Arc<dyn RequestScheduler>,
    ) -> BoxFuture<'_, Result<ModelReply, ModelError>>;
}

/// The maximum cost of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WorstCase {
    /// The upper bound; `usd_micro` is 0 if the price is unknown.
    pub amount: Amount,
    /// The upper bound at the lowest acceptable output limit, if the limit may be lowered.
    pub floor: Option<Amount>,
    /// Whether the model's price is known.
    pub priced: bool,
}

/// Finds the provider of a model.
pub trait Models: Send + Sync {
    /// Returns the provider that serves this model.
    fn provider(&self, model: &ModelName) -> Result<Arc<dyn ModelProvider>, ModelError>;

    /// Whether calling this model would disclose data that was meant to stay local. That is the case if the agent addressed
    /// a local server at `address` (host and port), but the model is hosted remotely.
    fn would_disclose(&self, _address: &str, _model: &ModelName) -> bool {
        false
    }

    /// Returns the reason why requests to a model are delayed, or `None` if they are sent immediately.
    fn delay(&self, model: &ModelName) -> Option<ModelDelay> {
        let _ = model;
        None
    }

    /// Returns the model that takes new tasks while this one is unavailable.
    fn fallback(&self, model: &ModelName) -> Option<ModelName> {
        let _ = model;
        None
    }
}

/// The reason why requests to a model are delayed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModelDelay {
    /// The start and description of the provider's outage; `None` if requests are waiting for the model's rate limit.
    pub outage: Option<(Timestamp, String)>,
    /// The time at which the next request may be sent, if known.
    pub until: Option<Timestamp>,
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    ImmediateScheduler as AtOnce, ModelProvider as Provider, ModelSimulator as Answerer,
    RelayedChunk as Relayed, RequestPermit as RequestTurn, RequestScheduler as RequestTurns,
    ResolvedRequestData as Resolved, SimulatedReply as Draft, TokenCountSource as Counted,
    estimate_tokens as usual_tokens,
};
