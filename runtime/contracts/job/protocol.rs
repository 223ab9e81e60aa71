//! What a program that does a role's work and the runtime say to each other: one JSON object on each line.
//!
//! The runtime begins with a [`Begin`]. The program asks, is answered, and ends with `finish` or `fail`. What it asks is
//! reserved, paid, recorded and replayed as with any agent; an answer comes only when nothing else is asked.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::job::artifact::Violation;
use crate::ports::model::{Image, LessonAnswer, Message};

/// The version of this protocol.
pub const PROTOCOL: u32 = 1;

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
    /// Writes that earlier attempts or rounds of the task have made. An equal call returns the recorded result.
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
    /// The job's parameters.
    pub params: Map<String, Value>,
    /// Work and review round, starting at 0.
    pub round: u32,
}

/// A tool that a program can call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BeginTool {
    /// Tool name.
    pub name: String,
    /// Tool description.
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
pub enum Word {
    /// Calls the task's model; the runtime responds with `reply`.
    Ask(Question),
    /// Calls a tool; the runtime responds with `result`.
    Tool(Call),
    /// Proposes a lesson for tasks of this kind.
    Propose(LessonAnswer),
    /// Reports human-readable progress.
    Progress(String),
    /// Finishes with a result: text, or JSON that matches the role's contract. The runtime responds with `rejected` if it
    /// does not match.
    Finish(Value),
    /// Fails without a result.
    Fail(Failure),
}

/// A request to the task's model.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Question {
    /// System prompt.
    #[serde(default)]
    pub system: String,
    /// User prompt.
    pub prompt: String,
    /// Images that follow the prompt.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<Image>,
    /// Earlier turns of the conversation, oldest first.
    #[serde(default)]
    pub before: Vec<Earlier>,
    /// JSON Schema of the response; omit it for plain text.
    #[serde(default)]
    pub schema: Option<Value>,
}

/// An earlier turn of a conversation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Earlier {
    /// A prompt from the program.
    Asked(String),
    /// A response from the model.
    Replied(String),
}

impl From<Earlier> for Message {
    fn from(earlier: Earlier) -> Self {
        match earlier {
            Earlier::Asked(text) => Self::user(text),
            Earlier::Replied(text) => Self::Assistant {
                text,
                tool_calls: Vec::new(),
                state: None,
            },
        }
    }
}

/// A tool call.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Call {
    /// Tool name.
    pub name: String,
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
pub struct Failure {
    /// Whether a retry may succeed.
    #[serde(default)]
    pub again: bool,
    /// Human-readable message.
    pub message: String,
}

/// A response from the runtime to the program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The model's response.
    Reply {
        /// Response text.
        text: String,
        /// Whether the response is complete rather than truncated.
        whole: bool,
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
    /// The result does not match the role's contract; the program may send `finish` again.
    Rejected(Vec<Violation>),
}

/// Any line of the program protocol.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Line {
    /// The first line that a program reads.
    Begin(Box<Begin>),
    /// A response from the runtime to the program.
    Answer(Answer),
    /// A message from the program to the runtime.
    Word(Word),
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
    /// One that is only said in words.
    pub fn new(message: &str) -> Self {
        Self {
            message: message.to_owned(),
            ..Self::default()
        }
    }
}
