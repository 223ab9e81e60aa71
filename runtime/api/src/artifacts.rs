//! Routes for artifacts: diffs between versions, and a stream of new versions.
//!
//! A version's content is read by its hash, like every other blob of a job, so diffs take hashes too. Addressing them
//! by artifact and version number would require reading all of a job's versions to find two.

use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::job::posted_versions::{JournalCursor, PostedVersion};
use anthill_contracts::job::run::JobUpdate;
use anthill_contracts::ports::identity::CallerRole;
use axum::body::Bytes;
use axum::response::{IntoResponse, Response};
use futures::{StreamExt as _, stream};
use http::header::X_CONTENT_TYPE_OPTIONS;
use http::{HeaderMap, StatusCode};
use similar::TextDiff;
use tokio::sync::Semaphore;

use crate::events;
use crate::extract::{CallerSession, InPath, InQuery};
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{ARTIFACT_EVENT, BlobPath, DiffQuery, EVENT_STREAM, JobPath, LAST_EVENT_ID};

/// The maximum size of a blob to diff. A diff needs many times as much memory.
const DIFF_BYTES_MAX: usize = 1024 * 1024;

/// The time limit of a diff. Lines that are not matched by then count as replaced.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// Limits the number of concurrent diffs. Further requests wait.
static DIFF_PERMITS: Semaphore = Semaphore::const_new(2);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/jobs/{job_id}/bodies/{digest}/diff",
            CallerRole::Viewer,
            "Diff a body against an older one line by line, such as two versions of an artifact",
            diff,
        )
        .query::<DiffQuery>()
        .returns_bytes("text/plain"),
        Route::get(
            "/v1/jobs/{job_id}/artifacts/events",
            CallerRole::Viewer,
            "Stream a job's artifacts: each version as it is posted, and the outcome of the run",
            follow,
        )
        .header(
            LAST_EVENT_ID,
            "The ID of the last event received, or a journal position as `FRAME.EVENT`. The stream resumes after it.",
        )
        .returns_bytes(EVENT_STREAM)
        .returns_empty(
            StatusCode::NO_CONTENT,
            "The job has ended and there are no more events.",
        ),
    ]
}

async fn diff(
    session: CallerSession,
    InPath(BlobPath { job_id, digest }): InPath<BlobPath>,
    InQuery(query): InQuery<DiffQuery>,
) -> Result<Response, Problem> {
    let jobs = session.services.jobs;
    let older = check_diff_size(jobs.body(job_id, query.from).await?)?;
    let newer = check_diff_size(jobs.body(job_id, digest).await?)?;
    // The semaphore is never closed.
    let permit = DIFF_PERMITS.acquire().await;
    let comparing = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        unified_diff(query.from, &older, digest, &newer)
    });
    let told = comparing
        .await
        .map_err(|error| UserError::new(&codes::DEFECT, error))?;
    // Browsers must never interpret model output as HTML.
    Ok(([(X_CONTENT_TYPE_OPTIONS, "nosniff")], told).into_response())
}

/// Returns the blob if it is small enough to diff.
fn check_diff_size(body: Blob) -> Result<Blob, UserError> {
    if body.bytes().len() <= DIFF_BYTES_MAX {
        return Ok(body);
    }
    let message = format!(
        "{} exceeds the diff limit of {DIFF_BYTES_MAX} bytes",
        body.digest()
    );
    Err(UserError::new(&codes::FILE_TOO_LARGE, message))
}

/// Returns the difference between two blobs in the format of `diff -u`, or an empty string if they are equal.
fn unified_diff(from: Digest, older: &Blob, to: Digest, newer: &Blob) -> String {
    let [older, newer] = [older, newer].map(|body| String::from_utf8_lossy(body.bytes()));
    let lines = TextDiff::configure()
        .timeout(DIFF_TIMEOUT)
        .diff_lines(&*older, &*newer);
    lines
        .unified_diff()
        .header(&from.to_string(), &to.to_string())
        .to_string()
}

/// Streams every artifact version after the client's cursor, and then the outcome of the run. A client that reconnects
/// after the end of a finished job gets 204, which stops browsers from reconnecting.
async fn follow(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let jobs = session.services.jobs;
    let seen: Option<JournalCursor> = events::last_event_id(&headers)?;
    if let Some(seen) = seen {
        let job = jobs.show(at.job_id).await?.row;
        if job.status.is_terminal() && job.seq < seen.frame {
            return Ok(StatusCode::NO_CONTENT.into_response());
        }
    }
    let after = seen.unwrap_or_default();
    let mut next_frame = after.frame;
    let updates = jobs.watch(at.job_id, after.frame).await?;
    let caller = session.caller;
    let told = updates.flat_map(move |update| {
        stream::iter(match update {
            Ok(JobUpdate::Events(frame)) => {
                next_frame = frame.seq.saturating_add(1);
                let posted = PostedVersion::all_in(&frame).filter(|posted| posted.cursor > after);
                posted.map(|posted| artifact_event(&posted)).collect::<Vec<_>>()
            }
            Ok(JobUpdate::Live { .. }) => Vec::new(),
            last => {
                // The last event's ID points past all frames that were read, so that a reconnecting client
                // skips them. If none were read, the ID is the client's own cursor.
                let behind_read = JournalCursor {
                    frame: next_frame,
                    event: 0,
                };
                let last = events::redact_for(&caller, last);
                vec![events::encode_update(last, Some(&behind_read.max(after)))]
            }
        })
    });
    Ok(events::sse_response(told))
}

fn artifact_event(posted: &PostedVersion) -> Result<Bytes, axum::Error> {
    events::encode_event(ARTIFACT_EVENT, Some(&posted.cursor), &*posted.version).map(Bytes::from)
}

#[cfg(test)]
mod tests;
