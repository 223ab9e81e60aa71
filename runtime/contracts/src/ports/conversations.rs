//! Conversations: agents with a key, a mailbox and a history. Each turn is a job.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::codes;
use crate::fault::UserError;
use crate::id::JobId;
use crate::job::budget::{Amount, Limits, Millis};
use crate::job::conversation::{Reminder, TurnCall};
use crate::job::spec::JobSpec;
use crate::job::status::JobStatus;
use crate::ports::clock::Timestamp;

type Answer<'a, T> = BoxFuture<'a, Result<T, UserError>>;

/// The conversations of one caller's tenant.
pub trait Conversations: Send + Sync {
    /// Adds a message to a mailbox, and returns its entry once that is durable.
    fn send(&self, key: String, message: NewMessage) -> Answer<'_, ConversationEntry>;
    /// Returns up to `rows_max` conversations after the one with this key, in an arbitrary but stable order.
    fn list(&self, after: Option<String>, rows_max: usize) -> Answer<'_, Vec<ConversationRow>>;
    /// Returns one conversation.
    fn show(&self, key: String) -> Answer<'_, ConversationRow>;
    /// Returns the next entries of a conversation.
    fn entries(&self, key: String, query: EntryQuery) -> Answer<'_, Vec<ConversationEntry>>;
    /// Has the current turn cancelled, if there is one.
    fn stop(&self, key: String) -> Answer<'_, ()>;
    /// Cancels the current turn, and deletes the conversation.
    fn delete(&self, key: String) -> Answer<'_, ()>;
    /// Returns the notes on an end user.
    fn notes(&self, user: String) -> Answer<'_, BTreeMap<String, String>>;
    /// Deletes the notes on an end user.
    fn forget(&self, user: String) -> Answer<'_, ()>;
}

/// A message to a conversation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMessage {
    /// The text, up to 64 KiB.
    pub text: String,
    /// The sender's ID for it. A message with a known ID is not added again.
    pub id: Option<String>,
    /// What happens if the conversation is busy.
    #[serde(default)]
    pub if_busy: IfBusy,
    /// Required for the first message. Later ones replace the settings.
    pub settings: Option<ConversationSettings>,
}

/// The treatment of a message that arrives during a turn.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum IfBusy {
    /// It waits.
    #[default]
    Queue,
    /// It cancels the current turn, and then waits behind any earlier messages.
    Interrupt,
    /// It is rejected.
    Reject,
}

/// The agent and limits of a conversation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConversationSettings {
    /// The job of each turn, without a goal.
    #[schemars(with = "BTreeMap<String, serde_json::Value>")]
    pub job: Box<JobSpec>,
    /// The end user whose notes the agent has. It cannot change.
    pub user: Option<String>,
    /// Limits for all turns together.
    #[serde(default)]
    pub budget: Limits,
    /// The idle time after which it is deleted; by default it is kept.
    pub keep: Option<Millis>,
    /// The keys of the conversations that its agent may write to.
    #[serde(default)]
    pub peers: Vec<String>,
    /// Whether turns use and teach lessons, which can carry an end user's words to others. Requires the role `operator`.
    #[serde(default)]
    pub learns: bool,
}

/// The state of a conversation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConversationRow {
    /// Its key.
    pub key: String,
    /// Its end user.
    pub user: Option<String>,
    /// The number of its last entry.
    pub seq: u64,
    /// The time of that entry.
    pub updated_at: Timestamp,
    /// The number of messages without a reply.
    pub pending: usize,
    /// The job of the current turn.
    pub job_id: Option<JobId>,
    /// What its ended turns and summaries have cost.
    pub spent: Amount,
    /// Its pending reminders, by name.
    pub reminders: BTreeMap<String, Reminder>,
}

/// Selects entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EntryQuery {
    /// The `seq` of the last entry that the caller has.
    pub after: u64,
    /// How long to wait for an entry, up to 30,000 ms.
    pub wait_ms: u64,
}

/// An entry of a conversation's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConversationEntry {
    /// Its number, from 1.
    pub seq: u64,
    /// Its time.
    pub at: Timestamp,
    /// What happened.
    #[serde(flatten)]
    pub event: ConversationEvent,
}

/// An event in a conversation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ConversationEvent {
    /// A message was accepted.
    Message {
        /// Its text.
        text: String,
        /// The sender's ID for it.
        id: Option<String>,
        /// Its source.
        from: MessageSource,
        /// The sender's choice.
        if_busy: IfBusy,
    },
    /// A turn or a summary has started.
    Started {
        /// The `seq` of the turn's message.
        to: Option<u64>,
    },
    /// It has a job, whose events include live text.
    Submitted {
        /// The job.
        job_id: JobId,
    },
    /// It cannot continue yet, for example without an approval.
    Waiting {
        /// The job, unless it could not be submitted yet.
        job_id: Option<JobId>,
        /// The cause.
        detail: String,
    },
    /// It is being cancelled.
    Stopped {
        /// The `seq` of the message, unless only a summary is cancelled.
        to: Option<u64>,
        /// The cause.
        detail: String,
    },
    /// A turn has ended.
    Reply {
        /// The `seq` of its message.
        to: u64,
        /// How it has ended.
        #[serde(flatten)]
        end: TurnEnd,
    },
    /// The job that summarizes older turns for the model has ended.
    Summary(TurnEnd),
    /// The conversation is being deleted.
    Deleted,
}

/// The source of a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MessageSource {
    /// A client of the API.
    User,
    /// The reminder of this name.
    Reminder(String),
    /// The agent of the conversation with this key.
    Peer(String),
}

/// The outcome of a turn.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TurnEnd {
    /// Its job, unless that was rejected.
    pub job_id: Option<JobId>,
    /// `succeeded`, `failed` or `cancelled`.
    pub status: JobStatus,
    /// The job's output.
    pub text: String,
    /// Why it has not succeeded.
    pub detail: String,
    /// All its writes, and its latest reads.
    pub calls: Vec<TurnCall>,
    /// Its cost.
    pub spent: Amount,
}

/// Checks a key, user or message ID. It may become a segment of a URL.
pub fn check_label(what: &str, label: &str) -> Result<(), UserError> {
    if label.len() > 200 || label.contains(char::is_control) || matches!(label, "" | "." | "..") {
        return Err(UserError::new(
            &codes::REQUEST_INVALID,
            format!("invalid {what}: expected 1 to 200 bytes on one line, other than `.` and `..`"),
        ));
    }
    Ok(())
}
