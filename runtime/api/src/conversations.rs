//! Routes for conversations, and for the notes on their end users.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::ports::colony::ColonyGate;
use anthill_contracts::ports::conversations::{
    ChatToken, ChatTokenRequest, ConversationEntry, ConversationRow, ConversationUpdate, EntryQuery,
    Feedback, NewMessage,
};
use anthill_contracts::ports::identity::Role;
use anthill_contracts::ports::store::JobFilter;
use axum::response::Response;
use axum::{Extension, Json};
use futures::StreamExt as _;
use http::HeaderMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::events::{Stopping, last_seen, stopped, streamed, written};
use crate::extract::{InBody, InPath, InQuery, Session};
use crate::pages;
use crate::problem::{Problem, outwards};
use crate::route::Route;
use crate::wire::{EVENT_STREAM, LAST_EVENT_ID, Page};

type Gate = Extension<Arc<dyn ColonyGate>>;
/// The maximum number of conversations that one filtered request scans.
const SEARCHED_MAX: usize = 2000;

type Answer<T> = Result<Json<T>, Problem>;

/// The entry that a request has added.
#[derive(Serialize, JsonSchema)]
struct NewEntry {
    /// The key of its conversation.
    // This must be the first field, because a deletion finds cached copies of this response by their prefix.
    key: String,
    #[serde(flatten)]
    entry: ConversationEntry,
}

/// The start of a conversation's stream.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct Cursor {
    /// The `seq` of the last entry that the caller has.
    after: u64,
}

/// Filters for the list of conversations. A filtered page may be short or empty although it has a `next`.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ConversationsQuery {
    /// Only this end user's.
    user: Option<String>,
    /// Only those with this label, as `NAME=VALUE`.
    label: Option<String>,
    /// Only rows after this cursor: `next` from the previous page.
    after: Option<String>,
    /// Maximum number of rows, 1 to 1000. Default: 100.
    limit: Option<u32>,
}

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/conversations",
            Role::Viewer,
            "List the tenant's conversations",
            list,
        )
        .query::<ConversationsQuery>()
        .answers::<Page<ConversationRow>>(),
        Route::get(
            "/v1/conversations/{key}",
            Role::Viewer,
            "Show a conversation",
            show,
        )
        .answers::<ConversationRow>(),
        Route::delete(
            "/v1/conversations/{key}",
            Role::Developer,
            "Cancel a conversation's turn, and delete its log",
            delete,
        ),
        Route::post(
            "/v1/conversations/{key}/messages",
            Role::Developer,
            "Send a message to a conversation, or start one",
            send,
        )
        .takes::<NewMessage>()
        .answers::<NewEntry>(),
        Route::get(
            "/v1/conversations/{key}/entries",
            Role::Viewer,
            "Read or wait for the next entries of a conversation",
            entries,
        )
        .query::<EntryQuery>()
        .answers::<Page<ConversationEntry>>(),
        Route::post(
            "/v1/conversations/{key}/stop",
            Role::Developer,
            "Cancel a conversation's current turn",
            stop,
        ),
        Route::get(
            "/v1/conversations/{key}/events",
            Role::Viewer,
            "Stream a conversation's entries and live text",
            events,
        )
        .query::<Cursor>()
        .header(LAST_EVENT_ID, "The `seq` of the last entry that the client has.")
        .answers_bytes(EVENT_STREAM),
        Route::post(
            "/v1/conversations/{key}/feedback",
            Role::Developer,
            "Record feedback on a reply",
            feedback,
        )
        .takes::<Feedback>()
        .answers::<NewEntry>(),
    ]
}

pub(crate) fn user_routes() -> Vec<Route> {
    vec![
        Route::post(
            "/v1/chat-tokens",
            Role::Developer,
            "Create a token with which an end user's browser can use `/v1/chat`",
            token,
        )
        .takes::<ChatTokenRequest>()
        .answers::<ChatToken>(),
        Route::get(
            "/v1/users/{user}/notes",
            Role::Viewer,
            "Show the agents' notes on an end user",
            notes,
        )
        .answers::<BTreeMap<String, String>>(),
        Route::delete(
            "/v1/users/{user}/notes",
            Role::Developer,
            "Delete the agents' notes on an end user",
            forget,
        ),
    ]
}

async fn list(
    session: Session,
    gate: Gate,
    InQuery(query): InQuery<ConversationsQuery>,
) -> Answer<Page<ConversationRow>> {
    let rows_max = pages::length(query.limit, 100)?;
    let filter = JobFilter {
        user: query.user,
        label: query.label,
        ..JobFilter::default()
    };
    filter.check()?;
    let searched = if filter.row_text().is_some() {
        SEARCHED_MAX
    } else {
        rows_max
    };
    let mut rows = gate
        .conversations(&session.caller)?
        .list(query.after, searched)
        .await?;
    let end = rows.get(searched - 1).map(|last| last.key.clone());
    rows.retain(|row| filter.has_marks(row.user.as_ref(), &row.labels));
    let next = rows.get(rows_max - 1).map(|last| last.key.clone()).or(end);
    rows.truncate(rows_max);
    Ok(Json(Page { rows, next }))
}

async fn show(session: Session, gate: Gate, InPath(key): InPath<String>) -> Answer<ConversationRow> {
    Ok(Json(gate.conversations(&session.caller)?.show(key).await?))
}

async fn delete(session: Session, gate: Gate, InPath(key): InPath<String>) -> Result<(), Problem> {
    Ok(gate.conversations(&session.caller)?.delete(key).await?)
}

async fn send(
    session: Session,
    gate: Gate,
    InPath(key): InPath<String>,
    InBody(message): InBody<NewMessage>,
) -> Answer<NewEntry> {
    let entry = gate
        .conversations(&session.caller)?
        .send(key.clone(), message)
        .await?;
    Ok(Json(NewEntry { key, entry }))
}

async fn entries(
    session: Session,
    gate: Gate,
    InPath(key): InPath<String>,
    InQuery(query): InQuery<EntryQuery>,
) -> Answer<Page<ConversationEntry>> {
    let rows = gate.conversations(&session.caller)?.entries(key, query).await?;
    let next = rows.last().map(|last| last.seq.to_string());
    Ok(Json(Page { rows, next }))
}

async fn events(
    session: Session,
    gate: Gate,
    stopping: Stopping,
    InPath(key): InPath<String>,
    InQuery(cursor): InQuery<Cursor>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let updates = gate
        .conversations(&session.caller)?
        .watch(key, last_seen(&headers)?.unwrap_or(cursor.after))
        .await?;
    Ok(streamed(updates.take_until(stopped(stopping)).map(|update| {
        let event = match update.map_err(|problem| outwards(&problem)) {
            Ok(ConversationUpdate::Entry(entry)) => written("entry", Some(&entry.seq), &entry),
            Ok(ConversationUpdate::Text(to, change)) => written(
                "text",
                None,
                &json!({ "kind": "text", "to": to, "text": change.text, "replaces": change.replaces }),
            ),
            Err(problem) => written(
                "problem",
                None,
                &json!({ "code": problem.code.id, "detail": problem.message }),
            ),
        };
        event.map(Into::into)
    })))
}

async fn feedback(
    session: Session,
    gate: Gate,
    InPath(key): InPath<String>,
    InBody(feedback): InBody<Feedback>,
) -> Answer<NewEntry> {
    let entry = gate
        .conversations(&session.caller)?
        .feedback(key.clone(), feedback)
        .await?;
    Ok(Json(NewEntry { key, entry }))
}

async fn token(session: Session, gate: Gate, InBody(request): InBody<ChatTokenRequest>) -> Answer<ChatToken> {
    Ok(Json(gate.conversations(&session.caller)?.token(request).await?))
}

async fn stop(session: Session, gate: Gate, InPath(key): InPath<String>) -> Result<(), Problem> {
    Ok(gate.conversations(&session.caller)?.stop(key).await?)
}

async fn notes(
    session: Session,
    gate: Gate,
    InPath(user): InPath<String>,
) -> Answer<BTreeMap<String, String>> {
    Ok(Json(gate.conversations(&session.caller)?.notes(user).await?))
}

async fn forget(session: Session, gate: Gate, InPath(user): InPath<String>) -> Result<(), Problem> {
    Ok(gate.conversations(&session.caller)?.forget(user).await?)
}
