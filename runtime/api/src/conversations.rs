//! Routes for conversations, and for the notes on their end users.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::ports::colony::ColonyGate;
use anthill_contracts::ports::conversations::{ConversationEntry, ConversationRow, EntryQuery, NewMessage};
use anthill_contracts::ports::identity::Role;
use axum::{Extension, Json};

use crate::extract::{InBody, InPath, InQuery, Session};
use crate::pages;
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{ListQuery, Page};

type Gate = Extension<Arc<dyn ColonyGate>>;
type Answer<T> = Result<Json<T>, Problem>;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/conversations",
            Role::Viewer,
            "List the tenant's conversations",
            list,
        )
        .query::<ListQuery>()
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
        .answers::<ConversationEntry>(),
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
    InQuery(query): InQuery<ListQuery>,
) -> Answer<Page<ConversationRow>> {
    let rows_max = pages::length(query.limit, 100)?;
    let rows = gate
        .conversations(&session.caller)?
        .list(query.after, rows_max)
        .await?;
    let next = rows.get(rows_max - 1).map(|last| last.key.clone());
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
) -> Answer<ConversationEntry> {
    Ok(Json(
        gate.conversations(&session.caller)?.send(key, message).await?,
    ))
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
