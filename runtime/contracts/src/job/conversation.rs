//! The conversation context of a turn's job, and the tools that modify the conversation.
//!
//! These tools only validate their arguments. The conversation applies the recorded calls after the turn ends, so
//! forking or replaying the job has no effect on it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::job::call::CallState;
use crate::ports::clock::Timestamp;

/// The tool that edits a note.
pub const REMEMBER: &str = "remember";
/// The tool that sets or cancels a reminder.
pub const REMIND: &str = "remind";
/// The tool that sends a message to another conversation.
pub const SEND_MESSAGE: &str = "send_message";
/// The tools that are only available in a conversation turn.
pub const CONVERSATION_TOOLS: [&str; 3] = [REMEMBER, REMIND, SEND_MESSAGE];
/// The result that every conversation tool returns. It is also used to tell these tools apart from bundle-defined tools that
/// have the same names.
pub const DEFERRED: &str = "Queued for the end of this turn. The next turn shows the outcome.";

/// A conversation at the start of a turn. The new message is the job's goal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TurnContext {
    /// The conversation's key.
    pub key: String,
    /// The end user.
    pub user: Option<String>,
    /// The start of the turn.
    pub now: Timestamp,
    /// A summary of the turns before `history`.
    pub summary: String,
    /// The number of turns that are in neither the summary nor the history.
    pub omitted: u64,
    /// The latest turns, oldest first.
    pub history: Vec<PastTurn>,
    /// The notes on the end user, by name.
    pub notes: BTreeMap<String, String>,
    /// The pending reminders, by name.
    pub reminders: BTreeMap<String, Reminder>,
    /// The keys of the conversations that the agent may write to.
    pub peers: Vec<String>,
    /// Whether lessons may be learned from the turn.
    pub teaches: bool,
}

/// A message that arrived during a turn and is passed to that turn's agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Steering")]
pub struct SteeringMessage {
    /// Sequence number of the message's entry in the conversation.
    pub seq: u64,
    /// Its text.
    pub text: String,
}

/// Conversation-specific details of a step. They apply to the agent that writes a turn's reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TurnStep {
    /// The steering messages that had arrived by the time a tool call ended.
    Steered(Vec<SteeringMessage>),
    /// A model has responded.
    Responded {
        /// Sequence numbers of the steering messages in the request.
        steered: Vec<u64>,
        /// Whether the response had text alongside its tool calls, and that text was shown to the user.
        is_preface: bool,
    },
}

/// A message in the form that chat APIs and agent frameworks take.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChatMessage {
    /// `user` or `assistant`.
    pub role: String,
    /// Its text.
    pub content: String,
}

/// Formats the text that accompanied tool calls as a preface to the reply. Trims it, and appends a blank line unless empty.
pub fn format_preface(text: &str) -> String {
    match text.trim() {
        "" => String::new(),
        text => format!("{text}\n\n"),
    }
}

/// An earlier turn.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PastTurn {
    /// Its message.
    pub message: String,
    /// Its tool calls.
    pub calls: Vec<TurnCall>,
    /// Its reply, or why there is none.
    pub reply: String,
}

/// A tool call of a turn. Long texts are truncated; the job has them in full.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TurnCall {
    /// The tool.
    pub tool: String,
    /// The arguments, as JSON.
    pub arguments: String,
    /// Its state when the turn ended.
    pub state: CallState,
    /// Its result, or why it has none.
    pub result: String,
}

/// A message that an agent has scheduled for itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Reminder {
    /// When it is sent.
    pub due: Timestamp,
    /// Its text.
    pub text: String,
}

/// The arguments of [`REMEMBER`].
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Remember {
    /// The note's name. An existing note of this name is replaced.
    #[schemars(length(min = 1, max = 64))]
    pub name: String,
    /// Its text. An empty text deletes the note.
    #[schemars(length(max = 1000))]
    pub text: String,
}

/// The arguments of [`REMIND`].
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Remind {
    /// The reminder's name. A pending reminder of this name is replaced.
    #[schemars(length(min = 1, max = 64))]
    pub name: String,
    /// The message that you will get. An empty text cancels the reminder.
    #[schemars(length(max = 1000))]
    pub text: String,
    /// The delay from now.
    pub seconds: u32,
}

/// The arguments of [`SEND_MESSAGE`].
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SendMessage {
    /// The key of a peer.
    pub to: String,
    /// The message.
    #[schemars(length(min = 1, max = 16_000))]
    pub text: String,
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{SteeringMessage as Steering, format_preface as as_preface};
