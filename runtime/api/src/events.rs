//! A job's updates as a resumable stream of server-sent events.
//!
//! An event's ID is the number of its frame in the journal, so a client that reconnects with the last ID gets no gaps
//! and no duplicates, even after a restart of the daemon. Nothing is buffered per client: the next frame is read once
//! the previous one has been consumed, so a slow reader uses no memory and delays no one else.
//!
//! Each frame is encoded once, and all clients get the same bytes. The body is therefore built here, because `axum`
//! would encode its events again for each client.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::run::{JobEnd, JobUpdate};
use anthill_contracts::ports::identity::Caller;
use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use futures::{Stream, StreamExt as _, stream};
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time;

use crate::extract::{CallerSession, InPath, InQuery, header};
use crate::problem::{Problem, redact_error};
use crate::wire::{
    DELAY_EVENT, Delay, END_EVENT, EVENT_STREAM, FRAME_EVENT, JobPath, LAST_EVENT_ID, LIVE_EVENT, LiveChunk,
};

/// The idle time after which a comment is sent, so that a client can distinguish a quiet job from a lost connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

const KEEP_ALIVE_COMMENT: &[u8] = b":\n\n";

/// The header that disables buffering in proxies.
const NO_BUFFERING: (&str, &str) = ("x-accel-buffering", "no");

/// Start position of an event stream.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct EventsQuery {
    /// Number of the first frame. Default: 1. The `Last-Event-ID` header takes precedence.
    from: Option<u64>,
}

/// Streams a job's frames and live updates until its run ends. A client that reconnects after the end of a finished job
/// gets 204, which stops browsers from reconnecting.
pub(crate) async fn follow(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<EventsQuery>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let jobs = session.services.jobs;
    let seen: Option<u64> = last_event_id(&headers)?;
    if let Some(seen) = seen {
        let job = jobs.show(at.job_id).await?.row;
        if job.status.is_terminal() && job.seq <= seen {
            return Ok(StatusCode::NO_CONTENT.into_response());
        }
    }
    let from_seq = seen.map_or(query.from.unwrap_or(1), |seen| seen.saturating_add(1));
    let updates = jobs.watch(at.job_id, from_seq).await?;
    let caller = session.caller;
    Ok(sse_response(updates.map(move |update| {
        encode_update(redact_for(&caller, update), None)
    })))
}

/// Redacts an update for a caller. Only the daemon's owner sees the details of problems with the host
/// machine.
pub(crate) fn redact_for(
    caller: &Caller,
    update: Result<JobUpdate, UserError>,
) -> Result<JobUpdate, UserError> {
    match update {
        update if caller.is_owner => update,
        Ok(JobUpdate::Ended(end)) => Ok(JobUpdate::Ended(end.for_callers())),
        update => update.map_err(|problem| redact_error(&problem)),
    }
}

/// Builds an event stream response, with keep-alive comments while it is idle.
pub(crate) fn sse_response(
    events: impl Stream<Item = Result<Bytes, axum::Error>> + Send + 'static,
) -> Response {
    let events = stream::unfold(Box::pin(events), |mut events| async move {
        let sent = match time::timeout(KEEP_ALIVE_INTERVAL, events.next()).await {
            Ok(event) => event?,
            Err(_) => Ok(Bytes::from_static(KEEP_ALIVE_COMMENT)),
        };
        Some((sent, events))
    });
    let about = [
        ("content-type", EVENT_STREAM),
        ("cache-control", "no-cache"),
        NO_BUFFERING,
    ];
    (about, Body::from_stream(events)).into_response()
}

/// Becomes true when the server stops.
pub(crate) type Stopping = Option<axum::Extension<tokio::sync::watch::Receiver<bool>>>;

/// Waits until the server stops, so that an endless stream does not delay the shutdown.
pub(crate) async fn wait_for_stop(stopping: Stopping) {
    match stopping {
        Some(mut stopping) => drop(stopping.wait_for(|is_stopping| *is_stopping).await),
        None => std::future::pending().await,
    }
}

/// Returns the `Last-Event-ID` of a reconnecting client.
pub(crate) fn last_event_id<T: FromStr>(headers: &HeaderMap) -> Result<Option<T>, Problem> {
    let Some(text) = header(headers, LAST_EVENT_ID)? else {
        return Ok(None);
    };
    let seen = text.trim().parse();
    seen.map(Some).map_err(|_| {
        let message = format!("invalid header `{LAST_EVENT_ID}`: expected the id of an event of this stream");
        Problem::rejected(StatusCode::BAD_REQUEST, &message)
    })
}

/// Encodes an update as an event. If the job will continue by itself after an error, a `delay` event replaces the `end`
/// event, and the client reconnects from its last frame. `end_id`, if given, becomes the ID of either event.
pub(crate) fn encode_update(
    update: Result<JobUpdate, UserError>,
    end_id: Option<&dyn Display>,
) -> Result<Bytes, axum::Error> {
    let update = match delay_reason(&update) {
        Some(why) => Ok(JobUpdate::Delayed { why }),
        None => update,
    };
    let text = match update {
        Ok(JobUpdate::Events(frame)) => {
            let shared = frame.encoded(|frame| encode_event(FRAME_EVENT, Some(&frame.seq), frame))?;
            return Ok(Bytes::from_owner(shared));
        }
        Ok(JobUpdate::Live { task_id, delta }) => {
            encode_event(LIVE_EVENT, None, &LiveChunk { task_id, delta })
        }
        Ok(JobUpdate::Delayed { why }) => encode_event(DELAY_EVENT, end_id, &Delay { why }),
        Ok(JobUpdate::Ended(end)) => encode_event(END_EVENT, end_id, &end),
        // The response's status has already been sent, so the last event reports the error.
        Err(problem) => encode_event(END_EVENT, end_id, &JobEnd::from_error(problem)),
    };
    text.map(Bytes::from)
}

/// Encodes an event, with an ID if a client can resume after it. The data is one line, because compact JSON has no line
/// breaks.
pub(crate) fn encode_event(
    name: &str,
    id: Option<&dyn Display>,
    data: &impl Serialize,
) -> Result<Vec<u8>, axum::Error> {
    let id = id.map_or_else(String::new, |id| format!("id: {id}\n"));
    let mut text = format!("event: {name}\n{id}data: ").into_bytes();
    serde_json::to_writer(&mut text, data).map_err(axum::Error::new)?;
    text.extend_from_slice(b"\n\n");
    Ok(text)
}

/// Returns the error's message if the job will continue by itself after this error. That is the case if the
/// daemon will reopen its stores, or another node of the cluster will continue the stream.
fn delay_reason(update: &Result<JobUpdate, UserError>) -> Option<String> {
    let problem = match update {
        Ok(JobUpdate::Ended(end)) => end.problem.as_ref()?,
        Ok(_) => return None,
        Err(problem) => problem,
    };
    let passing = [
        &codes::DISK_FULL,
        &codes::JOURNAL_GONE,
        &codes::STORE_STOPPED,
        &codes::DATABASE_UNAVAILABLE,
        &codes::OWNER_CHANGED,
    ];
    passing.contains(&problem.code).then(|| problem.message.clone())
}

#[cfg(test)]
mod tests;
