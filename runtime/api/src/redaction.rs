//! Removes the daemon's paths from every response to a caller who does not own the daemon.
//!
//! Journals record real paths, and programs print them, so outgoing responses are filtered. That also covers jobs that
//! are already stored, and routes that are added later. A response without such a path is sent unchanged.

use std::borrow::Cow;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::job::rows::BatchResults;
use anthill_contracts::job::table::TableCell;
use anthill_contracts::ports::services::PrivatePath;
use anthill_text::long_integer;
use axum::body::{self, Body, Bytes};
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use futures::TryStreamExt as _;
use http::HeaderValue;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use serde_json::Value;

use self::paths::{TextOrigin, redact_paths};
use crate::extract::CallerSession;
use crate::problem::{PROBLEM_JSON, Problem};
use crate::wire::{EVENT_STREAM, REDACTED_HEADER};

mod paths;

/// The routes that report on the host machine, and whose responses may name any of its files.
const MACHINE_ROUTES: [&str; 5] = [
    "/v1/activity",
    "/v1/collect",
    "/v1/health",
    "/v1/nodes",
    "/v1/reload",
];

/// The fields that hold text from a user or a model, and are therefore redacted less. An approver, for
/// example, must see a call's real arguments.
const USER_FIELDS: [&str; 35] = [
    "about",
    "answer",
    "args",
    "arguments",
    "assignment",
    "at",
    "because",
    "cells",
    "choices",
    "comment",
    "contracts",
    "delta",
    "deny",
    "description",
    "edit",
    "exclude",
    "goal",
    "include",
    "instructions",
    "items",
    "label",
    "labels",
    "layout",
    "name",
    "output",
    "params",
    "preface",
    "quotes",
    "requested",
    "result",
    "system",
    "text",
    "trigger",
    "user",
    "value",
];

/// The JSON prefix of a job input with an absolute path.
const ABSOLUTE_INPUT_PREFIX: &str = r#""path":"/"#;

/// The prefix of an event's data line.
const DATA_PREFIX: &str = "data: ";

/// Filters the response to a request.
pub(crate) async fn redact(
    session: CallerSession,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let route = request.uri().path();
    let is_body = route.contains("/bodies/");
    // A model endpoint response holds only the model's output, so it needs no redaction.
    let is_model_call = anthill_endpoint::api_for_path(route).is_some();
    let origin = if MACHINE_ROUTES.contains(&route) {
        TextOrigin::Machine
    } else {
        TextOrigin::Daemon
    };
    let response = next.run(request).await;
    if session.caller.is_owner || is_model_call && response.status().is_success() {
        return Ok(response);
    }
    let paths = session.services.private_paths;
    let kind = response.headers().get(CONTENT_TYPE);
    match kind.and_then(|kind| kind.to_str().ok()) {
        Some(EVENT_STREAM) => Ok(response.map(|events| redact_events(events, paths))),
        Some("application/json" | PROBLEM_JSON) => {
            rewrite(response, |json| redact_json(json, &paths, origin)).await
        }
        _ if is_body => rewrite(response, |text| redact_blob(text, &paths)).await,
        _ => Ok(response),
    }
}

/// Filters the results of a table before they become a file, which may be compressed.
pub(crate) fn redact_batch(batch: &mut BatchResults, paths: &[PrivatePath]) {
    for row in &mut batch.rows {
        row.error = row
            .error
            .as_ref()
            .map(|error| redact_paths(error, paths, TextOrigin::Daemon).into_owned());
        for cell in &mut row.output {
            if let TableCell::Text(text) | TableCell::Json { json: text } = cell {
                *text = redact_paths(text, paths, TextOrigin::User).into_owned();
            }
        }
    }
}

/// Replaces a response's text if `change` returns a new one.
async fn rewrite(
    response: Response,
    change: impl FnOnce(&str) -> Option<String>,
) -> Result<Response, Problem> {
    let (mut head, content) = response.into_parts();
    // The handler has already built the whole body in memory.
    let bytes = body::to_bytes(content, usize::MAX).await;
    let bytes = bytes.map_err(|error| UserError::new(&codes::DEFECT, error))?;
    let Some(text) = str::from_utf8(&bytes).ok().and_then(change) else {
        return Ok(Response::from_parts(head, bytes.into()));
    };
    head.headers.remove(CONTENT_LENGTH);
    head.headers
        .insert(REDACTED_HEADER, HeaderValue::from_static("true"));
    Ok(Response::from_parts(head, text.into()))
}

/// Filters a stream in which each chunk is one event, with its data in the last line.
fn redact_events(events: Body, paths: Arc<[PrivatePath]>) -> Body {
    Body::from_stream(events.into_data_stream().map_ok(move |event| {
        let parts = str::from_utf8(&event)
            .ok()
            .and_then(|text| text.split_once(DATA_PREFIX));
        let filtered = parts.and_then(|(head, json)| {
            let json = redact_json(json.trim_end(), &paths, TextOrigin::Daemon)?;
            Some(format!("{head}{DATA_PREFIX}{json}\n\n"))
        });
        filtered.map_or(event, Bytes::from)
    }))
}

/// Returns a job's blob with the private paths removed, or `None` if it contains none. Every blob except the
/// job's bundle counts as user text.
fn redact_blob(text: &str, paths: &[PrivatePath]) -> Option<String> {
    if serde_json::from_str::<Bundle>(text).is_ok_and(|bundle| !bundle.roles.is_empty()) {
        return redact_json(text, paths, TextOrigin::Daemon);
    }
    into_changed(redact_paths(text, paths, TextOrigin::User))
}

/// Returns a JSON document with the private paths removed, or `None` if it contains none.
fn redact_json(json: &str, paths: &[PrivatePath], origin: TextOrigin) -> Option<String> {
    let as_text = into_changed(redact_paths(json, paths, origin));
    if as_text.is_none() && !json.contains(ABSOLUTE_INPUT_PREFIX) {
        return None;
    }
    // A document that is nested too deeply to parse is filtered as text.
    let Ok(mut value) = long_integer::parse(json.as_bytes()) else {
        return as_text;
    };
    redact_value(&mut value, paths, origin).then(|| value.to_string())
}

/// Replaces the paths in a value, and returns whether there were any.
fn redact_value(value: &mut Value, paths: &[PrivatePath], origin: TextOrigin) -> bool {
    let mut has_changed = false;
    match value {
        Value::String(text) => {
            if let Some(new) = into_changed(redact_paths(text, paths, origin)) {
                *text = new;
                has_changed = true;
            }
        }
        Value::Array(items) => {
            for item in items {
                has_changed |= redact_value(item, paths, origin);
            }
        }
        Value::Object(fields) => {
            // The `text` beside a `remedy` is the daemon's explanation of a job's state.
            let is_explanation = fields.contains_key("remedy");
            for (name, field) in fields {
                let is_users =
                    origin == TextOrigin::User || (!is_explanation && USER_FIELDS.contains(&name.as_str()));
                has_changed |= redact_value(field, paths, if is_users { TextOrigin::User } else { origin });
                has_changed |= !is_users && name == "inputs" && redact_inputs(field);
            }
        }
        _ => {}
    }
    has_changed
}

/// Replaces each absolute input path with its last component. A path is still absolute at this point if the daemon's owner
/// submitted it, or if its directory is no longer configured.
fn redact_inputs(inputs: &mut Value) -> bool {
    let mut has_changed = false;
    for input in inputs.as_array_mut().into_iter().flatten() {
        if let Some(Value::String(path)) = input.get_mut("path")
            && path.starts_with('/')
        {
            *path = paths::last_component(path).to_owned();
            has_changed = true;
        }
    }
    has_changed
}

fn into_changed(text: Cow<'_, str>) -> Option<String> {
    match text {
        Cow::Borrowed(_) => None,
        Cow::Owned(text) => Some(text),
    }
}

#[cfg(test)]
mod tests;
