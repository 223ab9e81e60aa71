//! Conversations: agents with a key, a mailbox and a history. Each turn is a job.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::codes;
use crate::fault::UserError;
use crate::id::JobId;
use crate::id::TenantId;
use crate::job::budget::{Amount, BudgetLimits, Millis};
use crate::job::conversation::SteeringMessage;
use crate::job::conversation::{Reminder, TurnCall};
use crate::job::spec::JobSpec;
use crate::job::status::JobStatus;
use crate::knowledge::report::Rating;
use crate::ports::clock::Timestamp;
use crate::ports::identity::Caller;

type ConversationFuture<'a, T> = BoxFuture<'a, Result<T, UserError>>;

/// The conversations of one caller's tenant.
pub trait Conversations: Send + Sync {
    /// Adds a message to a mailbox, and returns its entry once that is durable.
    fn send(&self, key: String, message: NewMessage) -> ConversationFuture<'_, ConversationEntry>;
    /// Like [`Self::send`], for a message from the trigger `name`. The message's settings apply only if the
    /// conversation has none.
    fn trigger(
        &self,
        name: String,
        key: String,
        message: NewMessage,
    ) -> ConversationFuture<'_, ConversationEntry>;

    /// Returns up to `rows_max` conversations that follow the one whose key is `after`, in an arbitrary but stable order.
    fn list(&self, after: Option<String>, rows_max: usize) -> ConversationFuture<'_, Vec<ConversationRow>>;
    /// Returns one conversation.
    fn show(&self, key: String) -> ConversationFuture<'_, ConversationRow>;
    /// Returns the entries of a conversation that follow `query.after`.
    fn entries(&self, key: String, query: EntryQuery) -> ConversationFuture<'_, Vec<ConversationEntry>>;
    /// Streams the entries that follow `after`, and the live text of the current turn.
    fn watch(&self, key: String, after: u64) -> ConversationFuture<'_, ConversationUpdates>;

    /// Records feedback on a reply, as a verdict on the reply's job.
    fn feedback(&self, key: String, feedback: Feedback) -> ConversationFuture<'_, ConversationEntry>;

    /// Creates a token for an end user's browser.
    fn token(&self, request: ChatTokenRequest) -> ConversationFuture<'_, ChatToken>;

    /// Requests cancellation of the current turn, if there is one.
    fn stop(&self, key: String) -> ConversationFuture<'_, ()>;
    /// Cancels the current turn, and deletes the conversation.
    fn delete(&self, key: String) -> ConversationFuture<'_, ()>;
    /// Returns the agents' notes about an end user.
    fn notes(&self, user: String) -> ConversationFuture<'_, BTreeMap<String, String>>;
    /// Deletes the agents' notes about an end user.
    fn forget(&self, user: String) -> ConversationFuture<'_, ()>;
}

/// The interface through which the agent of a turn accesses its conversation.
pub trait TurnHost: Send + Sync {
    /// Returns the steering messages for a job's agent, in order. The list is empty unless the job is the
    /// conversation's current turn.
    fn steering(
        &self,
        tenant: TenantId,
        key: String,
        job_id: JobId,
    ) -> ConversationFuture<'_, Vec<SteeringMessage>>;

    /// Returns the sink for the text of a job's reply.
    fn live_text(&self, job_id: JobId) -> Arc<dyn Fn(TextChange) + Send + Sync>;
}

/// A change to the text of a reply in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextChange {
    /// The new text.
    pub text: String,
    /// Whether it replaces all earlier text, instead of continuing it.
    pub replaces: bool,
}

impl TextChange {
    /// Returns the change from one text to another.
    pub fn between(old: &str, new: &str) -> Self {
        let rest = new.strip_prefix(old);
        Self {
            text: rest.unwrap_or(new).to_owned(),
            replaces: rest.is_none(),
        }
    }

    /// Applies the change to `text`.
    pub fn apply(&self, text: &mut String) {
        if self.replaces {
            text.clear();
        }
        text.push_str(&self.text);
    }
}

/// A stream of a conversation's updates.
pub type ConversationUpdates = BoxStream<'static, Result<ConversationUpdate, UserError>>;

/// An item of [`ConversationUpdates`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConversationUpdate {
    /// The next entry.
    Entry(Box<ConversationEntry>),
    /// A change to the live text of a reply. The number is the `seq` of the message that is being replied to.
    Text(u64, TextChange),
}

/// Feedback on a reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Feedback {
    /// The `seq` of the message that was replied to.
    pub to: u64,
    /// The verdict.
    pub rating: Rating,
    /// A comment of up to 4,000 bytes. It becomes a lesson only if the conversation has `learns` set.
    pub comment: Option<String>,
}

/// A request for an end user's token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChatTokenRequest {
    /// The settings of the user's chats. They must include `user`.
    pub settings: ConversationSettings,
    /// The origin of the page that may use it, such as `https://shop.example.com`.
    pub origin: String,
    /// Restricts the token to this chat. By default, it gives access to all chats between this user and agent.
    pub chat: Option<String>,
    /// Its lifetime in seconds, up to 3,600; defaults to 900.
    pub seconds: Option<u32>,
    /// The major version of the AI SDK that the page uses; defaults to 7. Version 6 cannot retract text that
    /// was already streamed.
    pub ai_sdk: Option<u8>,
}

impl ChatTokenRequest {
    /// Returns the conversation key for a chat ID. No chat ID can map to a conversation of another user or agent.
    pub fn key_of(&self, chat: &str) -> Result<String, UserError> {
        if self.chat.as_ref().is_some_and(|only| only != chat) {
            return Err(UserError::new(
                &codes::CALLER_REFUSED,
                "the token is for another chat",
            ));
        }
        if chat.contains('/') {
            return Err(UserError::new(
                &codes::REQUEST_INVALID,
                "invalid chat ID: it must have no `/`",
            ));
        }
        let key = format!(
            "{}/{}/{chat}",
            self.settings.job.name,
            self.settings.user.as_deref().unwrap_or_default()
        );
        check_label("chat ID", chat)?;
        check_label("key of job name, user and chat ID", &key).map(|()| key)
    }
}

/// An end user's token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChatToken {
    /// The bearer token for `/v1/chat`.
    pub token: String,
    /// Its expiry.
    pub expires_at: Timestamp,
}

/// The rights that a [`ChatToken`] grants.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ChatGrant {
    /// The token's creator, on whose behalf the turns run.
    pub issuer: Caller,
    /// The request with which the token was created.
    pub terms: ChatTokenRequest,
}

/// A message to a conversation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMessage {
    /// The text, up to 64 KiB.
    pub text: String,
    /// The sender's ID for the message. A message whose ID is already known is not added again.
    pub id: Option<String>,
    /// The action to take if the conversation is busy.
    #[serde(default)]
    pub if_busy: IfBusy,
    /// The conversation's settings. Required in the first message; in a later message, they replace the
    /// current settings.
    pub settings: Option<ConversationSettings>,
}

impl NewMessage {
    /// Maximum length of `text`, in bytes.
    pub const TEXT_BYTES_MAX: usize = 64 * 1024;
}

/// How to handle a message that arrives during a turn.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum IfBusy {
    /// The message is queued.
    #[default]
    Queue,
    /// The message joins the current turn after the agent's next tool call. If the agent makes no further call, it is
    /// queued.
    Steer,
    /// The message cancels the current turn, and is then queued after any earlier messages.
    Interrupt,
    /// The message is rejected.
    Reject,
}

/// The agent and limits of a conversation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConversationSettings {
    /// The job specification used for each turn, without a goal.
    #[schemars(with = "BTreeMap<String, serde_json::Value>")]
    pub job: Box<JobSpec>,
    /// The end user whose notes the agent uses. It cannot be changed.
    pub user: Option<String>,
    /// Limits for all turns together.
    #[serde(default)]
    pub budget: BudgetLimits,
    /// The idle time after which the conversation is deleted; by default it is never deleted.
    pub keep: Option<Millis>,
    /// The keys of the conversations that its agent may write to.
    #[serde(default)]
    pub peers: Vec<String>,
    /// Whether lessons are learned from turns, which can expose an end user's text to others. Requires the
    /// role `operator`.
    #[serde(default)]
    pub learns: bool,
}

impl ConversationSettings {
    /// Returns the default settings for a job.
    pub fn new(job: JobSpec) -> Self {
        Self {
            job: Box::new(job),
            user: None,
            budget: BudgetLimits::default(),
            keep: None,
            peers: Vec::new(),
            learns: false,
        }
    }
}

/// The state of a conversation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConversationRow {
    /// Its key.
    pub key: String,
    /// Its end user.
    pub user: Option<String>,
    /// The number of its last entry; 0 if it is damaged and cannot be read.
    pub seq: u64,
    /// The time of the conversation's last entry.
    pub updated_at: Timestamp,
    /// The labels of its job, if it has any.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The number of messages without a reply.
    pub pending: usize,
    /// The `seq` of the first message without a reply.
    pub current: Option<u64>,
    /// The job of the current turn.
    pub job_id: Option<JobId>,
    /// The total cost of its finished turns and summaries.
    pub spent: Amount,
    /// Its pending reminders, by name.
    pub reminders: BTreeMap<String, Reminder>,
}

impl ConversationRow {
    /// Creates the row of an unreadable conversation, of which only the key is known.
    pub fn unreadable(key: String) -> Self {
        Self {
            key,
            user: None,
            seq: 0,
            updated_at: Timestamp(0),
            labels: BTreeMap::new(),
            pending: 0,
            current: None,
            job_id: None,
            spent: Amount::default(),
            reminders: BTreeMap::new(),
        }
    }
}

/// Selects entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EntryQuery {
    /// The `seq` of the last entry that the caller has.
    pub after: u64,
    /// Maximum time to wait for an entry, up to 30,000 ms.
    pub wait_ms: u64,
}

/// An entry of a conversation's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConversationEntry {
    /// Its number, from 1.
    pub seq: u64,
    /// Its time.
    pub at: Timestamp,
    /// The event.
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
        /// The action that the sender chose for a busy conversation.
        if_busy: IfBusy,
    },
    /// A turn has started, or the conversation has started to summarize its older turns.
    Started {
        /// The `seq` of the turn's message.
        to: Option<u64>,
    },
    /// A job was submitted for the turn or summary. Its events include the live text.
    Submitted {
        /// The job.
        job_id: JobId,
    },
    /// The turn or summary cannot continue yet, for example because it needs an approval.
    Waiting {
        /// The job, unless it could not be submitted yet.
        job_id: Option<JobId>,
        /// The cause.
        detail: String,
    },
    /// The job has resumed.
    Resumed,
    /// The turn or summary is being cancelled.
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
        /// The outcome of the turn.
        #[serde(flatten)]
        end: TurnEnd,
    },
    /// The job that summarizes older turns for the model has ended.
    Summary(TurnEnd),
    /// A reply has received feedback.
    Feedback {
        /// The `seq` of the message that was replied to.
        to: u64,
        /// The verdict.
        rating: Rating,
        /// The comment.
        comment: Option<String>,
        /// The reason why the feedback was not applied to the knowledge base, if it was not.
        detail: String,
    },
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
    /// The trigger of this name.
    Trigger(String),
}

/// The outcome of a turn.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TurnEnd {
    /// The turn's job; null if its submission was rejected.
    pub job_id: Option<JobId>,
    /// `succeeded`, `failed` or `cancelled`.
    pub status: JobStatus,
    /// The text that the agent wrote alongside its tool calls. It ends with an empty line.
    #[serde(default)]
    pub preface: String,
    /// The job's output; after a cancellation, the part that was already shown.
    pub text: String,
    /// The reason why the turn did not succeed. For a successful turn, the warnings of its job.
    pub detail: String,
    /// All of the turn's writes, and its most recent read-only calls.
    pub calls: Vec<TurnCall>,
    /// Its cost.
    pub spent: Amount,
    /// The `seq` of each steering message that joined the turn. Each such message gets a copy of this reply, without the
    /// calls and the cost.
    #[serde(default)]
    pub steered: Vec<u64>,
}

impl TurnEnd {
    /// Returns all text of the turn, which is also the final state of its live text.
    pub fn shown(&self) -> String {
        [&*self.preface, &self.text].concat().trim_end().to_owned()
    }
}

/// Validates a key, user or message ID, any of which may become a segment of a URL.
pub fn check_label(what: &str, label: &str) -> Result<(), UserError> {
    if label.len() > 200 || label.contains(char::is_control) || matches!(label, "" | "." | "..") {
        return Err(UserError::new(
            &codes::REQUEST_INVALID,
            format!("invalid {what}: expected 1 to 200 bytes on one line, other than `.` and `..`"),
        ));
    }
    Ok(())
}
