//! The protocol between the runtime and a program that runs a role: one JSON object per line.
//!
//! The runtime first sends a [`Begin`]. The program then sends requests, receives responses, and ends with `finish` or
//! `fail`. Its requests are reserved, charged, recorded and replayed as for any agent. The runtime responds to each
//! request before it reads the program's next line.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::job::artifact::Violation;
use crate::job::conversation::ChatMessage;
use crate::job::conversation::TurnContext;
use crate::ports::model::{
    Effort, Image, LessonAnswer, Message, ModelReply, PassedFields, ProviderState, RawReply, RawRequest,
    StopReason, Temperature, ToolChoice,
};
use crate::ports::tool::ToolCall;

/// The version of this protocol.
pub const PROTOCOL_VERSION: u32 = 1;

/// The heading that precedes the lessons in a system prompt.
pub const LESSONS_HEADING: &str = "Lessons from similar tasks:\n";

/// The first line that a program reads.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Begin {
    /// Protocol version.
    pub protocol: u32,
    /// The task to run.
    pub task: BeginTask,
    /// The task's input; its `kind` is `goal`, `item`, `document` or `outputs`. For a role that proposes changes, `target`
    /// contains the artifact to change.
    pub input: Value,
    /// Lessons learned on similar tasks.
    pub lessons: Vec<String>,
    /// The option selected for each of the role's strategies. The program chooses for any strategy that is missing.
    #[serde(default)]
    pub strategies: Map<String, Value>,
    /// Violations found in the previous round.
    pub rejected: Vec<Violation>,
    /// The tools that can be called.
    pub tools: Vec<BeginTool>,
    /// Limits of the run.
    pub limits: BeginLimits,
    /// The task's span in W3C Trace Context format, the same in every attempt, for programs that create or propagate spans.
    /// Also set in the `TRACEPARENT` environment variable.
    #[serde(default)]
    pub traceparent: String,
    /// Writes made by earlier attempts or rounds of the task. Repeating one of these calls returns its
    /// recorded result.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<EarlierEffect>,
}

/// A write that an earlier attempt made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EarlierEffect {
    /// Tool name.
    pub name: String,
    /// The arguments that were sent.
    pub args: Value,
    /// The tool's result.
    pub result: String,
}

/// The task that a program runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BeginTask {
    /// Task id. It is the same in every attempt, so it can serve as an idempotency key for external effects.
    pub id: String,
    /// The plan node.
    pub node: String,
    /// The role.
    pub role: String,
    /// The job's goal.
    pub goal: String,
    /// Instructions for this node in addition to the goal.
    pub instructions: Option<String>,
    /// The text of the delegation, if the task is a subtask.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subtask: Option<String>,
    /// The job's parameters.
    pub params: Map<String, Value>,
    /// Work and review round, starting at 0.
    pub round: u32,
    /// The conversation, if the job is a turn of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversation: Option<Arc<TurnContext>>,
    /// The conversation as model messages, ending with the new message.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub messages: Vec<ChatMessage>,
}

/// A tool that a program can call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BeginTool {
    /// Tool name.
    pub name: String,
    /// Tool description.
    #[serde(default)]
    pub description: String,
    /// JSON Schema of its arguments.
    pub args: Value,
}

/// Limits of a program's run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BeginLimits {
    /// Maximum model and tool calls for the task.
    pub steps_max: u32,
    /// Maximum tokens per model response.
    pub answer_tokens_max: u32,
    /// Maximum run time, in seconds.
    pub seconds_max: u32,
}

/// A message from the program to the runtime.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Word")]
pub enum ProgramMessage {
    /// Calls the task's model; the runtime responds with `reply`.
    Ask(Box<AskRequest>),
    /// Calls a tool; the runtime responds with `result`.
    Tool(ToolCallRequest),
    /// Announces a step that the program executes itself. The runtime responds with `run` if the step may run, and with
    /// `result` otherwise.
    Step(ProgramStep),
    /// Reports the outcome of such a step; the runtime responds with `result` once the outcome is durable.
    Done(StepOutcome),
    /// Proposes a lesson for tasks of this kind.
    Propose(LessonAnswer),
    /// Reports human-readable progress.
    Progress(String),
    /// Finishes with a result: text, or JSON that matches the role's contract. The runtime responds with `rejected` if it
    /// does not match.
    Finish(Value),
    /// Fails without a result.
    Fail(ProgramFailure),
    /// Continues the program's work after its lease has expired, instead of replaying it. The runtime responds with
    /// `rejected` if any of the program's earlier requests was not recorded.
    Resume(AnsweredRequests),
}

/// The requests for which a program received responses under earlier leases of its task.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AnsweredRequests {
    /// The number of model replies that the program had received before it sent its oldest unanswered model call. If
    /// all its calls are answered, the total number of replies. Replies within `requests` are not counted.
    pub replies: usize,
    /// The run's `step` and `tool` requests that have a `result`, as they were sent.
    pub requests: Vec<ProgramMessage>,
}

/// A request to the task's model.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "Question")]
pub struct AskRequest {
    /// System prompt.
    pub system: String,
    /// User prompt. It may be omitted if `before` ends with a prompt or with the results of tools.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prompt: Option<String>,
    /// Images that follow the prompt.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<Image>,
    /// Earlier turns of the conversation, oldest first.
    pub before: Vec<HistoryMessage>,
    /// JSON Schema of the response; omit it for plain text.
    pub schema: Option<Value>,
    /// Tools that the model may call. The program runs them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tools: Vec<BeginTool>,
    /// Whether the model must, may or must not call a tool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tool_choice: Option<ToolChoice>,
    /// Sampling temperature, instead of the role's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub temperature: Option<Temperature>,
    /// Reasoning effort, instead of the role's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reasoning_effort: Option<Effort>,
    /// Maximum tokens of the response, if below the job's limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer_tokens_max: Option<u32>,
    /// Whether to append the task's lessons to the system prompt.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lessons: bool,
    /// Fields that are sent to the provider unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passed: Option<Box<PassedFields>>,
    /// The ids of the unfinished steps that enclose this call, outermost first, each followed by `/`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub within: String,
    /// The raw request of a model endpoint client. It replaces all fields except the output limit, `lessons` and
    /// `within`.
    #[schemars(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub raw: Option<Box<RawRequest>>,
}

impl ProgramMessage {
    /// Returns the ids of the unfinished steps that enclose this request, as a path. This is the `within` of a model call,
    /// the `key` of a tool call or step, and empty for other messages.
    pub fn path(&self) -> &str {
        match self {
            Self::Ask(question) => &question.within,
            Self::Tool(ToolCallRequest { key, .. }) | Self::Step(ProgramStep { key, .. }) => key,
            _ => "",
        }
    }
}

/// Returns a step's text without the record that an SDK appends to a failure, from which it restores the exception.
pub fn without_exception(text: &str) -> &str {
    text.split_once("\nanthill/exception ")
        .map_or(text, |(message, _)| message)
}

/// Whether a request's `path` includes the step with this `id`.
pub fn is_within(path: &str, id: &str) -> bool {
    path.match_indices('/').any(|(at, _)| path[..at].ends_with(id))
}

impl AskRequest {
    /// Returns the text of the latest user prompt, or an empty string if there is none.
    pub fn latest_prompt(&self) -> &str {
        let earlier = self.before.iter().rev().find_map(|turn| match turn {
            HistoryMessage::Asked(text) | HistoryMessage::Shown { text, .. } => Some(text),
            _ => None,
        });
        self.prompt.as_ref().or(earlier).map_or("", String::as_str)
    }

    /// Appends `lessons`, one per line, to the system prompt under [`LESSONS_HEADING`].
    pub fn add_lessons(&mut self, lessons: &str) {
        if !lessons.is_empty() {
            self.system.extend(["\n\n", LESSONS_HEADING, lessons]);
        }
    }
}

/// An earlier turn of a conversation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[schemars(rename = "Earlier")]
pub enum HistoryMessage {
    /// A prompt from the program.
    Asked(String),
    /// A prompt with images.
    Shown {
        /// The prompt.
        text: String,
        /// Images that follow it.
        images: Vec<Image>,
    },
    /// A response from the model.
    Replied(String),
    /// A response that requested tool calls.
    Called {
        /// The response text.
        #[serde(default)]
        text: String,
        /// The tool calls.
        calls: Vec<RequestedCall>,
        /// Provider state. It is ignored, because only state that the runtime has recorded is sent back to a provider.
        #[schemars(skip)]
        #[serde(default, skip_serializing_if = "Option::is_none")]
        state: Option<ProviderState>,
    },
    /// The result of a tool call that the model requested.
    Returned {
        /// The call's id.
        id: String,
        /// The result.
        text: String,
    },
}

impl From<HistoryMessage> for Message {
    /// Drops the provider state, and leaves the tool name of a result empty.
    fn from(turn: HistoryMessage) -> Self {
        let assistant = |text, calls: Vec<RequestedCall>| Self::Assistant {
            text,
            tool_calls: calls.into_iter().map(ToolCall::from).collect(),
            state: None,
        };
        match turn {
            HistoryMessage::Asked(text) => Self::user(text),
            HistoryMessage::Shown { text, images } => Self::User { text, images },
            HistoryMessage::Replied(text) => assistant(text, Vec::new()),
            HistoryMessage::Called { text, calls, .. } => assistant(text, calls),
            HistoryMessage::Returned { id, text } => Self::Tool {
                call: id,
                tool: String::new(),
                text,
            },
        }
    }
}

/// A tool call that a model requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RequestedCall {
    /// The call's id, as assigned by the model.
    pub id: String,
    /// Tool name.
    pub name: String,
    /// Tool arguments; a string if the model wrote invalid JSON.
    pub args: Value,
}

impl From<RequestedCall> for ToolCall {
    fn from(call: RequestedCall) -> Self {
        Self {
            call: call.id,
            tool: call.name,
            args: call.args,
        }
    }
}

/// A step that a program executes itself, subject to the job's policy and recorded in its effect ledger.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "OwnStep")]
pub struct ProgramStep {
    /// The name used in policy rules and shown to people: 1 to 64 characters of `A-Za-z0-9_-`.
    pub name: String,
    /// Distinguishes the step from concurrent ones; for example, the id of the model's call. The key of a nested step
    /// starts with the ids of the enclosing steps, each followed by `/`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// The step's arguments.
    #[serde(default)]
    pub args: Map<String, Value>,
    /// The step's side effects.
    #[serde(default)]
    pub effect: StepEffect,
    /// The reason for the step, shown to an approver.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Whether a write may run again with the same `id` when its outcome is unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub idempotent: bool,
    /// Set if the program already started this step under an earlier lease: the `id` of the `run` message that it received.
    /// The program then reports the step's outcome instead of executing it again.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub started: String,
}

/// The side effects of a step that a program executes itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StepEffect {
    /// It changes nothing, and may run again.
    Read,
    /// It writes, and never runs twice.
    #[default]
    Write,
    /// It writes, and needs approval.
    Ask,
}

/// The outcome of a step that a program executed itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StepOutcome {
    /// The `id` from the step's `run` message.
    pub id: String,
    /// Whether the step succeeded. If not, it had no effect, unless `unknown` is set.
    pub ok: bool,
    /// The step's result, or the reason for its failure.
    #[serde(default)]
    pub text: String,
    /// Whether the step failed in a way that leaves its effect unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unknown: bool,
}

/// A tool call.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Call")]
pub struct ToolCallRequest {
    /// Tool name.
    pub name: String,
    /// Distinguishes the call from concurrent ones.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// Tool arguments.
    #[serde(default)]
    pub args: Map<String, Value>,
    /// The reason for the call, shown to an approver.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// A failure reported by a program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Failure")]
pub struct ProgramFailure {
    /// Whether a retry may succeed.
    #[serde(default)]
    pub again: bool,
    /// Whether to pause the job with the reason `diverged` instead of failing, because the program cannot
    /// continue from its recorded steps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pause: bool,
    /// Human-readable message.
    pub message: String,
}

/// A response from the runtime to the program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Answer")]
pub enum RuntimeMessage {
    /// The model's response.
    Reply(Box<AskReply>),
    /// An instruction to run a step now and to send `done` afterwards.
    Run {
        /// The step's id. For a write that may have had an effect, it is the same after a restart, so it can serve as an
        /// idempotency key.
        id: String,
        /// The arguments to use, which an approver may have edited.
        args: Value,
        /// Whether the step blocks other requests. If so, until the step's `done` arrives, the runtime handles only
        /// `progress`, `fail` and requests that are nested in this step.
        exclusive: bool,
    },
    /// The result of a tool call.
    Result {
        /// Whether the call succeeded.
        ok: bool,
        /// Tool output.
        text: String,
        /// Whether the call's effect is unknown because its result was lost or timed out.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        unknown: bool,
        /// A remark by the runtime: the call was edited by an approver, recorded as a draft, or not repeated.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
    },
    /// The work does not match the role's contract, or a request is invalid; the program may send another.
    Rejected(Vec<Violation>),
}

/// A model's response.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Reply")]
pub struct AskReply {
    /// Response text.
    pub text: String,
    /// Whether the response is complete rather than truncated.
    pub whole: bool,
    /// Why the model stopped.
    pub stop: StopReason,
    /// The tool calls that the model requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub calls: Vec<RequestedCall>,
    /// The tokens that were charged.
    pub tokens: ReplyTokens,
    /// Opaque state that must be sent back to the provider with these calls.
    #[schemars(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<ProviderState>,
    /// The response for a client of the model endpoint.
    #[schemars(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub raw: Option<Box<RawReply>>,
}

/// The tokens of a model call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Tokens")]
pub struct ReplyTokens {
    /// Input tokens.
    #[serde(rename = "in")]
    pub input: u64,
    /// Input tokens that were read from the provider's cache.
    pub cached: u64,
    /// Output tokens.
    #[serde(rename = "out")]
    pub output: u64,
}

impl From<&ModelReply> for RuntimeMessage {
    fn from(reply: &ModelReply) -> Self {
        Self::Reply(Box::new(reply.into()))
    }
}

impl From<&ModelReply> for AskReply {
    fn from(reply: &ModelReply) -> Self {
        let calls = reply.tool_calls.iter().map(|call| RequestedCall {
            id: call.call.clone(),
            name: call.tool.clone(),
            args: call.args.clone(),
        });
        Self {
            text: reply.text.clone(),
            whole: matches!(reply.stop, StopReason::End | StopReason::ToolCalls),
            stop: reply.stop,
            calls: calls.collect(),
            tokens: ReplyTokens {
                input: reply.usage.tokens_in,
                cached: reply.usage.cached_in,
                output: reply.usage.tokens_out,
            },
            state: reply.state.clone().filter(|_| !reply.tool_calls.is_empty()),
            raw: reply.raw.clone(),
        }
    }
}

/// Any line of the program protocol.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(rename = "Line")]
pub enum ProtocolLine {
    /// The first line that a program reads.
    Begin(Box<Begin>),
    /// A response from the runtime to the program.
    Answer(RuntimeMessage),
    /// A message from the program to the runtime.
    Word(ProgramMessage),
}

/// The input of a check program: a single JSON object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CheckInput {
    /// The task that produced the work.
    pub task: BeginTask,
    /// The input that the role received.
    pub input: Value,
    /// The work to check: JSON or text.
    pub work: Value,
}

/// The output of a check program. Plain text lines are also treated as violations.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum CheckOutput {
    /// The violations found.
    Objections(Vec<Objection>),
    /// A score and the violations found.
    Scored {
        /// Score from 0 to 1.
        score: f64,
        /// The violations found.
        #[serde(default)]
        violations: Vec<Objection>,
    },
}

/// One violation found by a check program.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Objection {
    /// Short name for the kind of violation.
    #[serde(default)]
    pub code: Option<String>,
    /// Description of the violation, for the role that must fix it.
    pub message: String,
    /// Location, such as a JSON pointer into the work.
    #[serde(default)]
    pub at: Option<String>,
}

impl Objection {
    /// Creates a violation with only a message.
    pub fn new(message: &str) -> Self {
        Self {
            message: message.to_owned(),
            ..Self::default()
        }
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    AskReply as Reply, AskRequest as Question, HistoryMessage as Earlier, PROTOCOL_VERSION as PROTOCOL,
    ProgramFailure as Failure, ProgramMessage as Word, ProgramStep as OwnStep, ProtocolLine as Line,
    ReplyTokens as Tokens, RuntimeMessage as Answer, ToolCallRequest as Call,
};
