//! Asking a model: requests, replies, what they cost, and the [`Provider`] port.
//!
//! Every request carries, beside its prompt, the same as data, so that a provider which is no language model can work on
//! it. A provider that is one reads the prompt and never looks at the data.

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
mod passed;
mod raw;
mod settings;
mod warning;

pub use billing::{Billing, Counted, Price, Rates, Usage};
pub use error::ModelError;
pub use passed::{ModelApi, PassedFields};
pub use raw::{Delivery, RawReply, RawRequest, Relayed, Resolved};
pub use settings::{Effort, ModelSettings, Temperature, ToolChoice};
pub use warning::ModelWarning;

/// The lowest output limit that a tight budget lowers a request to, in tokens.
pub const ANSWER_TOKENS_FLOOR: u32 = 2_000;

/// One request to a model. What a step's record keeps of it is [`crate::job::request`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct ModelRequest {
    /// Who is asked.
    pub model: ModelName,
    /// Standing instructions; the stable prefix of the prompt.
    pub system: String,
    /// The turns so far, oldest first.
    pub messages: Vec<Message>,
    /// Tools that the model may call.
    pub tools: Vec<ToolSpec>,
    /// The JSON Schema that the final answer must fit, with a name for it.
    pub answer_schema: Option<AnswerSchema>,
    /// Most tokens of the answer.
    pub answer_tokens_max: u32,
    /// What the prompt says, as data: an object whose `kind` says what is asked; null where there is nothing but the prompt.
    #[serde(default)]
    pub data: Value,
    /// Reasoning effort, temperature and tool choice.
    #[serde(default, skip_serializing_if = "ModelSettings::is_empty")]
    pub settings: ModelSettings,
    /// The request of a client of the model endpoint, which takes the place of the prompt, the tools and the schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raw: Option<Arc<RawRequest>>,
    /// The request's relation to others. Never recorded.
    #[serde(skip)]
    pub hints: RequestHints,
}

impl ModelRequest {
    /// Returns the number of its messages, or of its client's items.
    pub fn turns(&self) -> usize {
        self.raw
            .as_ref()
            .map_or(self.messages.len(), |raw| raw.items.len())
    }

    /// Whether the model may call a tool in its response.
    pub fn offers_tools(&self) -> bool {
        !self.tools.is_empty() && self.settings.tool_choice != Some(ToolChoice::None)
    }

    /// Whether it is the first request of a conversation that replaces an earlier one.
    pub const fn starts_new_conversation(&self) -> bool {
        self.hints.folded_messages > 0 && self.messages.len() == 1
    }
}

/// Facts about a request that decide how it is sent, but not what it asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestHints {
    /// Whether later requests will probably extend this one, so that all of it is worth caching.
    pub continues: bool,
    /// Set if other requests share the tools, the system prompt and this many bytes at the start of the messages' texts.
    pub shared_bytes: Option<usize>,
    /// Number of messages of earlier conversations that the first message recounts.
    pub folded_messages: usize,
    /// Whether to send the schema beside tools even to a server that may not support both at once.
    pub schema_with_tools: bool,
    /// Whether it asks for a summary of the conversation.
    pub is_summary: bool,
}

/// An image in a message.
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
    /// The schema.
    pub schema: Arc<Value>,
}

/// One turn of a conversation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "from")]
pub enum Message {
    /// From the runtime or a person.
    User {
        /// The text.
        text: String,
        /// Images that follow the text.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        images: Vec<Image>,
    },
    /// From the model.
    Assistant {
        /// The text; may be empty beside tool calls.
        text: String,
        /// Tools that it asked for.
        tool_calls: Vec<ToolCall>,
        /// What its provider wants back with it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        state: Option<ProviderState>,
    },
    /// The outcome of a tool call.
    Tool {
        /// The id that the model gave its call.
        call: String,
        /// The tool's name.
        tool: String,
        /// What the model is shown.
        text: String,
    },
}

impl Message {
    /// A user message without images.
    pub fn user(text: impl Into<String>) -> Self {
        Self::User {
            text: text.into(),
            images: Vec::new(),
        }
    }

    /// Returns its text.
    pub fn text(&self) -> &str {
        match self {
            Self::User { text, .. } | Self::Assistant { text, .. } | Self::Tool { text, .. } => text,
        }
    }
}

/// What a provider wants back with its own answer when the conversation goes on, such as the thoughts that led to a tool
/// call or a signature of them. Nothing else reads it, and no other provider is sent it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderState {
    /// The provider, by its name in the configuration.
    pub provider: String,
    /// The matter, in a form of its protocol.
    pub value: Value,
}

/// The schema of actions that say how a job is cut into tasks where its spec leaves that open. Their arguments name
/// a plan of the bundle: `{"shape":"NAME"}`.
pub const PLAN_SHAPE_SCHEMA: &str = "plan_shape";

/// The schema of actions that say which model a worker asks. Their arguments are `{"model":"PROVIDER/NAME"}`. The runtime
/// makes them itself, of the models that a job's routing lists.
pub const MODEL_CHOICE_SCHEMA: &str = "model_choice";

/// What an agent that reads and writes words may hand in beside its work: a further field of its answer. It is read
/// apart from the work, so that a lesson out of form spoils no good answer.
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

/// What a model answers that is asked for its opinion on finished work.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct OpinionAnswer {
    /// Whether the work answers the question.
    pub accept: bool,
    /// The problems that the author must fix.
    #[serde(default)]
    pub reasons: Vec<String>,
}

/// What a model answered.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct ModelReply {
    /// The text; may be empty beside tool calls.
    pub text: String,
    /// Tools that it asks for, in its order.
    pub tool_calls: Vec<ToolCall>,
    /// Why it stopped.
    pub stop: StopReason,
    /// Tokens counted by the provider.
    pub usage: Usage,
    /// What it cost by the configured price, one step included.
    pub cost: Amount,
    /// The model that the provider says has answered.
    pub model: String,
    /// Where the numbers of `usage` come from.
    #[serde(default)]
    pub counted: Counted,
    /// Bytes of reasoning that the provider sent apart from the text; they are no part of the answer.
    #[serde(default)]
    pub thought_bytes: u64,
    /// The part of the output tokens that the provider reported as reasoning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reasoning_tokens: Option<u64>,
    /// The provider's id of the response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response_id: Option<String>,
    /// What the provider wants back with this answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<ProviderState>,
    /// Breakdown of `cost`.
    #[serde(default, skip_serializing_if = "Billing::is_empty")]
    pub billing: Billing,
    /// The output limit that was sent, if it is below the request's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answer_tokens_max: Option<u32>,
    /// Whether the provider accepted the request's schema for enforcement. Never recorded.
    #[serde(skip)]
    pub has_schema: bool,
    /// Problems that did not fail the call.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ModelWarning>,
    /// The next action, if `stop` is [`StopReason::Failed`]. Never recorded: a resumed task always asks again.
    #[serde(skip)]
    pub after_failure: Option<Box<AfterFailure>>,
    /// Whether it summarizes the conversation instead of continuing it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_summary: bool,
    /// Its relation to the answer cache, if its job uses that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<Box<CacheUse>>,
    /// The response for a client of the model endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raw: Option<Box<RawReply>>,
}

/// The relation of a reply to the answer cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CacheUse {
    /// It may be served again.
    Stored {
        /// The hash of its request.
        key: Digest,
        /// The time at which the model gave it.
        at: Timestamp,
        /// The time at which it expires.
        until: Timestamp,
    },
    /// It came from the cache.
    Served,
}

impl ModelReply {
    /// Returns a hash of its text and its calls, which the answer cache preserves.
    pub fn content_digest(&self) -> Digest {
        let calls = serde_json::json!(self.tool_calls).to_string();
        Digest::of_parts([self.text.as_bytes(), calls.as_bytes()])
    }

    /// Returns the error, if it is a failed try that ends its request.
    pub fn error(&self) -> Option<&ModelError> {
        match self.after_failure.as_deref()? {
            AfterFailure::Stop(error) => Some(error),
            AfterFailure::Retry(_) | AfterFailure::RetryAtFullLimit => None,
        }
    }

    /// Whether it is a refusal that goes to a client of the model endpoint, which may act on it.
    pub fn is_refusal(&self) -> bool {
        self.raw.as_ref().is_some_and(|raw| raw.refusal.is_some())
    }

    /// Returns the free step that records a provider's rejection of a prompt as too long.
    pub fn too_long(error: &ModelError) -> Self {
        Self {
            text: format!("{}: {error}", codes::PROMPT_TOO_LONG.id),
            stop: StopReason::Context,
            ..Self::default()
        }
    }

    /// Whether it is such a step.
    pub fn is_too_long(&self) -> bool {
        self.stop == StopReason::Context && self.text.starts_with(codes::PROMPT_TOO_LONG.id)
    }

    /// Whether it is a failed try that its asker never saw, and that is therefore not replayed.
    pub fn is_lost(&self) -> bool {
        self.stop == StopReason::Failed && !self.is_refusal()
    }

    /// Whether it is a failed try whose request is to be sent again.
    pub fn is_retried(&self) -> bool {
        matches!(
            self.after_failure.as_deref(),
            Some(AfterFailure::Retry(_) | AfterFailure::RetryAtFullLimit)
        )
    }
}

/// The next action after a try that cost something and brought no answer. The try is recorded as a step, and another one needs
/// a reservation of its own: that is what keeps retries within a budget.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AfterFailure {
    /// Send the request again, and pass this back through [`RequestTurns::retry`].
    Retry(Retry),
    /// Send it again with its full output limit, because the lowered one truncated the response.
    RetryAtFullLimit,
    /// Give up with this error.
    Stop(ModelError),
}

/// Progress of the tries of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retry {
    /// Tries that were sent.
    pub sent: u32,
    /// Tries that failed while the circuit breaker was closed.
    pub failed: u32,
    /// Tries that were charged.
    pub paid: u32,
    /// Time used of the provider's timeout.
    pub elapsed: Duration,
    /// Delay before the next try.
    pub wait: Duration,
}

/// Why a model stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StopReason {
    /// It was done.
    #[default]
    End,
    /// It wants tools to run.
    ToolCalls,
    /// It hit `answer_tokens_max`.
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

/// The tokens that a text of this many bytes is usually taken for: a quarter of them, rounded up. No tokenizer fits every
/// provider, and this errs to the safe side on prose; what is charged is what the provider counts.
pub const fn usual_tokens(bytes: usize) -> u64 {
    (bytes as u64).div_ceil(4)
}

/// What a program answers that stands in for a model.
#[derive(Debug, Clone, PartialEq)]
pub struct Draft {
    /// The text; may be empty beside tool calls.
    pub text: String,
    /// Tools that it asks for.
    pub tool_calls: Vec<ToolCall>,
    /// Why it stopped.
    pub stop: StopReason,
}

/// A program that stands in for a model: it answers from the request's data, and the same request in the same way. It may
/// take its time.
pub type Answerer = Arc<dyn Fn(&ModelRequest) -> Draft + Send + Sync>;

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
    /// A part of the response for a client of the model endpoint. No live view gets it.
    #[serde(skip)]
    Relayed(Relayed),
}

/// Hears the pieces of an answer; must not block.
pub type DeltaSink = Arc<dyn Fn(ModelDelta) + Send + Sync>;

/// What one request waits for because of others, so that tenants have their turns at a provider. A provider asks for both
/// before each try, since it alone knows when one may go out: what waits for its model holds no place. With them it hears for
/// which step of a job it works.
pub trait RequestTurns: Send + Sync {
    /// Returns the reply to record, if the request was dropped while its provider had it.
    fn lost(&self) -> Option<Box<ModelReply>> {
        None
    }

    /// Waits until the request is the next one of its node to go out to its model. The others wait until the answer is
    /// dropped.
    fn next(&self) -> BoxFuture<'_, RequestTurn>;

    /// Waits until the provider has a place for it, which is held until the answer is dropped.
    fn place(&self) -> BoxFuture<'_, RequestTurn>;

    /// Waits until it is on record that the request goes out: should its end never be known, all that it may cost counts as spent.
    /// A provider that may cost something asks for this before each try, when nothing else keeps it waiting.
    fn on_record(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Returns the progress of the request's earlier tries.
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

    /// The span of the step that the request is for, which a provider elsewhere is told; nothing where it is for none.
    fn span(&self) -> Option<TraceParent> {
        None
    }

    /// Whether the request waits for a provider that gives no answer for as long as it has time. Otherwise a person may wait, and has
    /// to hear soon of an address that is wrong.
    fn are_patient(&self) -> bool {
        false
    }

    /// Whether the request is for a row of a table, whose job can try other rows to tell a bad request from an outage.
    fn is_for_row(&self) -> bool {
        false
    }
}

/// A turn of a request. It is over when this value is dropped.
pub type RequestTurn = Box<dyn Send + Sync>;

/// The turns of a request whose node shares out nothing: they come at once.
#[derive(Debug, Clone, Copy)]
pub struct AtOnce;

impl RequestTurns for AtOnce {
    fn next(&self) -> BoxFuture<'_, RequestTurn> {
        self.place()
    }

    fn place(&self) -> BoxFuture<'_, RequestTurn> {
        Box::pin(std::future::ready(Box::new(()) as RequestTurn))
    }
}

/// What answers requests.
pub trait Provider: Send + Sync {
    /// The most that this request can cost, one step included; reserved before it is asked.
    /// `usd_micro` is `None` where the model's price is not known.
    fn worst_case(&self, request: &ModelRequest) -> WorstCase;

    /// What a model of this provider costs; `None` where it is not written down.
    fn price(&self, model: &ModelName) -> Option<Price>;

    /// Returns the API in which it sends requests to a model. Only a provider that has one gets a [`RawRequest`].
    fn api(&self, _model: &ModelName) -> Option<ModelApi> {
        None
    }

    /// Returns the size of a model's context window, if it is known.
    fn context_tokens(&self, _model: &ModelName) -> Option<u32> {
        None
    }

    /// Returns why its configuration does not let a [`RawRequest`] be sent.
    fn objection(&self, _request: &ModelRequest) -> Option<String> {
        None
    }

    /// Asks in turn, retries what is worth retrying, and answers within the provider's own time limit. Waiting for turns does
    /// not count for that. A failed try that may be billed ends the call with a reply; see [`AfterFailure`].
    fn complete(
        &self,
        request: Arc<ModelRequest>,
        deltas: DeltaSink,
        turns: Arc<dyn RequestTurns>,
    ) -> BoxFuture<'_, Result<ModelReply, ModelError>>;
}

/// The most that a request can cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WorstCase {
    /// The bound; `usd_micro` is 0 where the price is not known.
    pub amount: Amount,
    /// The bound at the lowest acceptable output limit, if the limit may be lowered.
    pub floor: Option<Amount>,
    /// Whether the model's price is known.
    pub priced: bool,
}

/// Finds the provider of a model.
pub trait Models: Send + Sync {
    /// The provider that serves this model.
    fn provider(&self, model: &ModelName) -> Result<Arc<dyn Provider>, ModelError>;

    /// Whether a model is hosted, although an agent has addressed a local server by this host and port.
    fn would_disclose(&self, _address: &str, _model: &ModelName) -> bool {
        false
    }

    /// What keeps requests to a model waiting; nothing where they go out at once.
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

/// What keeps requests to a model waiting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModelDelay {
    /// Since when its provider is out of order, and how that shows; `None` where the rate of the model is what they wait for.
    pub outage: Option<(Timestamp, String)>,
    /// When the next one may go out, where that is known.
    pub until: Option<Timestamp>,
}
