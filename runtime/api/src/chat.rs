//! `/v1/chat`: an end user's conversations, as the AI SDK's `useChat` expects them.
//!
//! An end user sees the agent's text and a turn's status, but no tool call, cost or cause of a failure.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::attachment::COUNT_MAX;
use anthill_contracts::knowledge::report::Rating;
use anthill_contracts::ports::conversations::{
    ChatTokenRequest, ConversationEntry, ConversationEvent, ConversationRow, Conversations, EntryQuery,
    Feedback, IfBusy, MessageSource, NewMessage, check_label,
};
use anthill_contracts::ports::services::Uploads;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::events::Stopping;
use crate::extract::{InBody, InPath, InQuery};
use crate::problem::Problem;
use crate::uploads::attach_file;

mod chunks;

/// The number of entries that one page of a history covers.
const PAGE_ENTRIES: u64 = 1024;

/// A message that was sent without an ID gets this prefix and its `seq` as its ID.
const MESSAGE_ID_PREFIX: &str = "message-";

const ATTACHMENT_TYPES: [&str; 6] = [
    "image/png",
    "image/jpeg",
    "image/webp",
    "image/gif",
    "image/bmp",
    "application/pdf",
];

/// The end user who holds a chat token.
pub(crate) struct EndUser {
    pub(crate) conversations: Arc<dyn Conversations>,
    /// The conversations service with the `viewer` role, used for feedback. A viewer's verdict counts as end-user feedback,
    /// which never replaces a verdict from another source.
    pub(crate) as_viewer: Arc<dyn Conversations>,
    pub(crate) uploads: Arc<dyn Uploads>,
    pub(crate) terms: ChatTokenRequest,
}

type User = Extension<Arc<EndUser>>;

/// A message request. The client sends its whole history, but only the last message is used.
#[derive(Deserialize)]
struct ChatRequest {
    id: String,
    messages: Vec<UiMessage>,
    #[serde(default)]
    trigger: String,
    #[serde(default)]
    if_busy: IfBusy,
}

#[derive(Deserialize)]
struct UiMessage {
    id: Option<String>,
    role: String,
    parts: Vec<Value>,
}

#[derive(Deserialize)]
struct HistoryQuery {
    before: Option<u64>,
}

pub(crate) fn router() -> Router {
    Router::new()
        .route("/", post(send))
        .route("/{id}", get(history))
        .route("/{id}/stream", get(resume))
        .route("/{id}/stop", post(stop))
        .route("/{id}/feedback", post(feedback))
}

fn invalid_request(message: &str) -> Problem {
    UserError::new(&codes::REQUEST_INVALID, message).into()
}

/// Hides the cause of an error, which may name the operator's budget, bundle or model, and logs it instead.
fn conceal_cause(problem: UserError) -> UserError {
    if problem.code == &codes::SUBMISSION_DIFFERS {
        return problem;
    }
    // Any user can fill a mailbox, so a warning here would let them flood the log.
    if problem.code == &codes::CONVERSATION_CLOSED {
        tracing::debug!(%problem, "rejected a browser's message");
    } else {
        tracing::warn!(%problem, "a browser's request failed");
    }
    UserError::new(problem.code, "the chat cannot take this request now")
}

fn cannot_regenerate() -> Problem {
    invalid_request(
        "a reply cannot be regenerated, because its calls may have had effects: send a new message",
    )
}

impl EndUser {
    /// Returns a chat's conversation, or `None` if it has none yet.
    async fn find_conversation(&self, chat: &str) -> Result<Option<ConversationRow>, UserError> {
        match self.conversations.show(self.terms.key_of(chat)?).await {
            Err(problem) if problem.code == &codes::CONVERSATION_NOT_FOUND => Ok(None),
            Ok(row) if row.user != self.terms.settings.user => Err(UserError::new(
                &codes::CALLER_REFUSED,
                "the chat belongs to another user",
            )),
            row => row.map(Some).map_err(conceal_cause),
        }
    }

    /// Detects a resent message: if the ID of `message` is one that was generated for an earlier message without an ID,
    /// returns the earlier message's `seq`. Fails if the two texts differ.
    async fn seq_of_generated_id(
        &self,
        row: &ConversationRow,
        message: &NewMessage,
    ) -> Result<Option<u64>, UserError> {
        let seq = message
            .id
            .as_deref()
            .and_then(|id| id.strip_prefix(MESSAGE_ID_PREFIX)?.parse().ok());
        let Some(seq) = seq.filter(|seq| (1..=row.seq).contains(seq)) else {
            return Ok(None);
        };
        let query = EntryQuery {
            after: seq - 1,
            wait_ms: 0,
        };
        let entries = self
            .conversations
            .entries(row.key.clone(), query)
            .await
            .map_err(conceal_cause)?;
        match entries.first().map(|entry| &entry.event) {
            Some(ConversationEvent::Message {
                text,
                id: None,
                from: MessageSource::User,
                ..
            }) => (*text == message.text).then_some(Some(seq)).ok_or_else(|| {
                UserError::new(
                    &codes::SUBMISSION_DIFFERS,
                    "a different message was sent with this `id`",
                )
            }),
            _ => Ok(None),
        }
    }

    /// Returns the text of a message's parts. A file is uploaded, and becomes the line that attaches it.
    async fn message_text(&self, parts: &[Value]) -> Result<String, Problem> {
        if parts.iter().filter(|part| part["type"] == "file").count() > COUNT_MAX {
            return Err(invalid_request(&format!(
                "a message can have at most {COUNT_MAX} attachments"
            )));
        }
        let mut lines = Vec::new();
        let mut files = Vec::new();
        for part in parts {
            if let Some(text) = part["text"].as_str().filter(|_| part["type"] == "text") {
                lines.push(text.to_owned());
                continue;
            }
            if part["type"] != "file" || !self.terms.settings.job.uses_images() {
                return Err(invalid_request(
                    "a message can have only text: remove its attachments",
                ));
            }
            let is_supported = |(head, _): &(&str, &str)| {
                ATTACHMENT_TYPES
                    .iter()
                    .any(|kind| head.strip_prefix("data:") == Some(kind))
            };
            let data = part["url"]
                .as_str()
                .and_then(|url| url.split_once(";base64,"))
                .filter(is_supported);
            let bytes = data.and_then(|(_, data)| BASE64_STANDARD.decode(data).ok());
            let bytes = bytes.ok_or_else(|| {
                invalid_request(
                    "invalid attachment: expected the `data:` URL of a PNG, JPEG, WebP, GIF, BMP or PDF file",
                )
            })?;
            files.push((part["filename"].as_str().unwrap_or_default(), bytes));
        }
        // Nothing is stored for a message that has an invalid part.
        for (name, bytes) in files {
            lines.push(
                attach_file(&*self.uploads, name, bytes)
                    .await
                    .map_err(conceal_cause)?,
            );
        }
        Ok(lines.join("\n"))
    }

    async fn stream_reply(&self, key: String, to: u64, stopping: Stopping) -> Result<Response, Problem> {
        let can_withdraw = self.terms.ai_sdk.is_none_or(|version| version >= 7);
        Ok(chunks::reply_response(
            self.conversations.watch(key, to).await.map_err(conceal_cause)?,
            to,
            can_withdraw,
            stopping,
        ))
    }
}

async fn send(
    user: User,
    stopping: Stopping,
    InBody(mut request): InBody<ChatRequest>,
) -> Result<Response, Problem> {
    let last = request
        .messages
        .pop()
        .filter(|last| last.role == "user")
        .ok_or_else(|| {
            invalid_request(
                "the last message must be the user's: a browser cannot approve a call or supply its result",
            )
        })?;
    let message = NewMessage {
        text: user.message_text(&last.parts).await?,
        id: last.id,
        if_busy: request.if_busy,
        settings: Some(user.terms.settings.clone()),
    };
    // The user can fix these errors, so check them here, before causes are hidden.
    message.id.iter().try_for_each(|id| check_label("`id`", id))?;
    if message.text.trim().is_empty() || message.text.len() > NewMessage::TEXT_BYTES_MAX {
        return Err(invalid_request(
            "invalid `text`: expected up to 64 KiB that are not all spaces",
        ));
    }
    // A client also uses regeneration to retry a message that never arrived. Only the message's ID can
    // distinguish such a retry from a real regeneration.
    let regenerates = request.trigger == "regenerate-message";
    if regenerates && message.id.is_none() {
        return Err(cannot_regenerate());
    }
    let key = user.terms.key_of(&request.id)?;
    let before = user.find_conversation(&request.id).await?;
    let known = match &before {
        Some(row) => user.seq_of_generated_id(row, &message).await?,
        None => None,
    };
    let seq = match known {
        Some(seq) => seq,
        None => {
            user.conversations
                .send(key.clone(), message)
                .await
                .map_err(conceal_cause)?
                .seq
        }
    };
    if regenerates && before.is_some_and(|row| seq < row.current.unwrap_or(row.seq)) {
        return Err(cannot_regenerate());
    }
    user.stream_reply(key, seq, stopping).await
}

async fn resume(user: User, stopping: Stopping, InPath(chat): InPath<String>) -> Result<Response, Problem> {
    match user.find_conversation(&chat).await? {
        Some(ConversationRow {
            key,
            current: Some(to),
            ..
        }) => user.stream_reply(key, to, stopping).await,
        _ => Ok(StatusCode::NO_CONTENT.into_response()),
    }
}

async fn history(
    user: User,
    InPath(chat): InPath<String>,
    InQuery(query): InQuery<HistoryQuery>,
) -> Result<Json<Value>, Problem> {
    let Some(row) = user.find_conversation(&chat).await? else {
        return Ok(Json(json!({ "messages": [], "pending": 0, "before": null })));
    };
    let last = query
        .before
        .map_or(row.seq, |before| before.saturating_sub(1).min(row.seq));
    let start = last.saturating_sub(PAGE_ENTRIES);
    let mut after = start;
    let mut messages = Vec::new();
    while after < last {
        let entries = user
            .conversations
            .entries(row.key.clone(), EntryQuery { after, wait_ms: 0 })
            .await
            .map_err(conceal_cause)?;
        after = entries.last().map_or(last, |entry| entry.seq);
        messages.extend(
            entries
                .into_iter()
                .filter(|entry| entry.seq <= last)
                .filter_map(ui_message),
        );
    }
    messages.sort_by_key(|(position, _)| *position);
    let messages: Vec<Value> = messages.into_iter().map(|(_, message)| message).collect();
    Ok(Json(
        json!({ "messages": messages, "pending": row.pending, "before": (start > 0).then_some(start + 1) }),
    ))
}

/// Converts an entry into a UI message and its sort position. A reply sorts after the last message that it answers.
fn ui_message(entry: ConversationEntry) -> Option<(u64, Value)> {
    let parts = |text: &str| json!([{ "type": "text", "text": text }]);
    match entry.event {
        ConversationEvent::Message {
            text,
            id,
            from: MessageSource::User,
            ..
        } => {
            let id = id.unwrap_or_else(|| format!("{MESSAGE_ID_PREFIX}{}", entry.seq));
            Some((
                entry.seq,
                json!({ "id": id, "role": "user", "parts": parts(&text) }),
            ))
        }
        ConversationEvent::Reply { to, end } if !end.steered.contains(&to) => {
            let metadata = json!({ "to": to, "status": end.status });
            let message = json!({ "id": chunks::reply_id(to), "role": "assistant", "parts": parts(&end.shown()), "metadata": metadata });
            Some((end.steered.last().copied().unwrap_or(to), message))
        }
        _ => None,
    }
}

async fn stop(user: User, InPath(chat): InPath<String>) -> Result<(), Problem> {
    if let Some(row) = user.find_conversation(&chat).await? {
        user.conversations.stop(row.key).await.map_err(conceal_cause)?;
    }
    Ok(())
}

async fn feedback(
    user: User,
    InPath(chat): InPath<String>,
    InBody(feedback): InBody<Feedback>,
) -> Result<(), Problem> {
    // A `harmful` rating would quarantine lessons for all users.
    if feedback.rating == Rating::Harmful {
        return Err(invalid_request("invalid `rating`: expected `good` or `bad`"));
    }
    let row = user
        .find_conversation(&chat)
        .await?
        .ok_or_else(|| invalid_request("the chat has no reply"))?;
    match user.as_viewer.feedback(row.key, feedback).await {
        Ok(_) => Ok(()),
        Err(problem) if problem.code == &codes::REQUEST_INVALID => Err(problem.into()),
        Err(problem) => Err(conceal_cause(problem).into()),
    }
}
