//! Routes for conversations, and for the notes on their end users.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::ports::conversations::{
    ChatToken, ChatTokenRequest, ConversationEntry, ConversationRow, ConversationUpdate, EntryQuery,
    Feedback, NewMessage,
};
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::services::ServiceProvider;
use anthill_contracts::ports::store::JobFilter;
use axum::response::Response;
use axum::{Extension, Json};
use futures::StreamExt as _;
use http::HeaderMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::events::{Stopping, encode_event, last_event_id, sse_response, wait_for_stop};
use crate::extract::{CallerSession, InBody, InPath, InQuery};
use crate::pages;
use crate::problem::{Problem, redact_error};
use crate::route::Route;
use crate::wire::{EVENT_STREAM, LAST_EVENT_ID, Page};

type ConversationProvider = Extension<Arc<dyn ServiceProvider>>;
/// The maximum number of conversations that one filtered request scans.
const SCANNED_CONVERSATIONS_MAX: usize = 2000;

type ConversationResponse<T> = Result<Json<T>, Problem>;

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
#[schemars(rename = "Cursor")]
struct ConversationEventsQuery {
    /// The `seq` of the last entry that the caller has.
    after: u64,
}

/// Filters for the list of conversations. A filtered page may be short or empty even if `next` shows that more follow.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ConversationsQuery {
    /// Only this end user's conversations.
    user: Option<String>,
    /// Only conversations with this label, as `NAME=VALUE`.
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
            CallerRole::Viewer,
            "List the tenant's conversations",
            list,
        )
        .query::<ConversationsQuery>()
        .returns::<Page<ConversationRow>>(),
        Route::get(
            "/v1/conversations/{key}",
            CallerRole::Viewer,
            "Show a conversation",
            show,
        )
        .returns::<ConversationRow>(),
        Route::delete(
            "/v1/conversations/{key}",
            CallerRole::Developer,
            "Cancel a conversation's turn, and delete its log",
            delete,
        ),
        Route::post(
            "/v1/conversations/{key}/messages",
            CallerRole::Developer,
            "Send a message to a conversation, or start one",
            send,
        )
        .takes::<NewMessage>()
        .returns::<NewEntry>(),
        Route::get(
            "/v1/conversations/{key}/entries",
            CallerRole::Viewer,
            "Read or wait for the next entries of a conversation",
            entries,
        )
        .query::<EntryQuery>()
        .returns::<Page<ConversationEntry>>(),
        Route::post(
            "/v1/conversations/{key}/stop",
            CallerRole::Developer,
            "Cancel a conversation's current turn",
            stop,
        ),
        Route::get(
            "/v1/conversations/{key}/events",
            CallerRole::Viewer,
            "Stream a conversation's entries and live text",
            events,
        )
        .query::<ConversationEventsQuery>()
        .header(LAST_EVENT_ID, "The `seq` of the last entry that the client has.")
        .returns_bytes(EVENT_STREAM),
        Route::post(
            "/v1/conversations/{key}/feedback",
            CallerRole::Developer,
            "Record feedback on a reply",
            feedback,
        )
        .takes::<Feedback>()
        .returns::<NewEntry>(),
    ]
}

pub(crate) fn user_routes() -> Vec<Route> {
    vec![
        Route::post(
            "/v1/chat-tokens",
            CallerRole::Developer,
            "Create a token with which an end user's browser can use `/v1/chat`",
            create_token,
        )
        .takes::<ChatTokenRequest>()
        .returns::<ChatToken>(),
        Route::get(
            "/v1/users/{user}/notes",
            CallerRole::Viewer,
            "Show the agents' notes on an end user",
            notes,
        )
        .returns::<BTreeMap<String, String>>(),
        Route::delete(
            "/v1/users/{user}/notes",
            CallerRole::Developer,
            "Delete the agents' notes on an end user",
            forget_user,
        ),
    ]
}

async fn list(
    session: CallerSession,
    gate: ConversationProvider,
    InQuery(query): InQuery<ConversationsQuery>,
) -> ConversationResponse<Page<ConversationRow>> {
    let rows_max = pages::page_size(query.limit, 100)?;
    let filter = JobFilter {
        user: query.user,
        label: query.label,
        ..JobFilter::default()
    };
    filter.check()?;
    let searched = if filter.row_text().is_some() {
        SCANNED_CONVERSATIONS_MAX
    } else {
        rows_max
    };
    let mut rows = gate
        .conversations(&session.caller)?
        .list(query.after, searched)
        .await?;
    let end = rows.get(searched - 1).map(|last| last.key.clone());
    rows.retain(|row| filter.matches_user_and_label(row.user.as_ref(), &row.labels));
    let next = rows.get(rows_max - 1).map(|last| last.key.clone()).or(end);
    rows.truncate(rows_max);
    Ok(Json(Page { rows, next }))
}

async fn show(
    session: CallerSession,
    gate: ConversationProvider,
    InPath(key): InPath<String>,
) -> ConversationResponse<ConversationRow> {
    Ok(Json(gate.conversations(&session.caller)?.show(key).await?))
}

async fn delete(
    session: CallerSession,
    gate: ConversationProvider,
    InPath(key): InPath<String>,
) -> Result<(), Problem> {
    Ok(gate.conversations(&session.caller)?.delete(key).await?)
}

async fn send(
    session: CallerSession,
    gate: ConversationProvider,
    InPath(key): InPath<String>,
    InBody(message): InBody<NewMessage>,
) -> ConversationResponse<NewEntry> {
    let entry = gate
        .conversations(&session.caller)?
        .send(key.clone(), message)
        .await?;
    Ok(Json(NewEntry { key, entry }))
}

async fn entries(
    session: CallerSession,
    gate: ConversationProvider,
    InPath(key): InPath<String>,
    InQuery(query): InQuery<EntryQuery>,
) -> ConversationResponse<Page<ConversationEntry>> {
    let rows = gate.conversations(&session.caller)?.entries(key, query).await?;
    let next = rows.last().map(|last| last.seq.to_string());
    Ok(Json(Page { rows, next }))
}

async fn events(
    session: CallerSession,
    gate: ConversationProvider,
    stopping: Stopping,
    InPath(key): InPath<String>,
    InQuery(cursor): InQuery<ConversationEventsQuery>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let updates = gate
        .conversations(&session.caller)?
        .watch(key, last_event_id(&headers)?.unwrap_or(cursor.after))
        .await?;
    Ok(sse_response(updates.take_until(wait_for_stop(stopping)).map(
        |update| {
            let event = match update.map_err(|problem| redact_error(&problem)) {
                Ok(ConversationUpdate::Entry(entry)) => encode_event("entry", Some(&entry.seq), &entry),
                Ok(ConversationUpdate::Text(to, change)) => encode_event(
                    "text",
                    None,
                    &json!({ "kind": "text", "to": to, "text": change.text, "replaces": change.replaces }),
                ),
                Err(problem) => encode_event(
                    "problem",
                    None,
                    &json!({ "code": problem.code.id, "detail": problem.message }),
                ),
            };
            event.map(Into::into)
        },
    )))
}

async fn feedback(
    session: CallerSession,
    gate: ConversationProvider,
    InPath(key): InPath<String>,
    InBody(feedback): InBody<Feedback>,
) -> ConversationResponse<NewEntry> {
    let entry = gate
        .conversations(&session.caller)?
        .feedback(key.clone(), feedback)
        .await?;
    Ok(Json(NewEntry { key, entry }))
}

async fn create_token(
    session: CallerSession,
    gate: ConversationProvider,
    InBody(request): InBody<ChatTokenRequest>,
) -> ConversationResponse<ChatToken> {
    Ok(Json(gate.conversations(&session.caller)?.token(request).await?))
}

async fn stop(
    session: CallerSession,
    gate: ConversationProvider,
    InPath(key): InPath<String>,
) -> Result<(), Problem> {
    Ok(gate.conversations(&session.caller)?.stop(key).await?)
}

async fn notes(
    session: CallerSession,
    gate: ConversationProvider,
    InPath(user): InPath<String>,
) -> ConversationResponse<BTreeMap<String, String>> {
    Ok(Json(gate.conversations(&session.caller)?.notes(user).await?))
}

async fn forget_user(
    session: CallerSession,
    gate: ConversationProvider,
    InPath(user): InPath<String>,
) -> Result<(), Problem> {
    Ok(gate.conversations(&session.caller)?.forget(user).await?)
}
