//! Routes for jobs: submitting, reading, resuming, cancelling and rating them.
//!
//! Lists are paginated in the store, so a page of fifty tasks reads fifty rows even if the job has a hundred thousand.

use std::time::Duration;

use anthill_contracts::digest::Blob;
use anthill_contracts::id::JobId;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::budget::BudgetLimits;
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::forecast::Forecast;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::knowledge::verdict::{JobVerdict, VerdictResponse};
use anthill_contracts::ports::identity::{Caller, CallerRole};
use anthill_contracts::ports::services::{JobView, PAGE_ROWS_MAX, Resumption, Submission};
use anthill_contracts::ports::store::{ArtifactRow, JobFilter, JobRow, JobStatus, StepRow, TaskRow};
use anthill_contracts::trace::{TRACEPARENT, TraceParent};
use axum::Json;
use axum::body::Bytes;
use axum::response::{IntoResponse, Response};
use futures::StreamExt as _;
use http::header::{CACHE_CONTROL, ETAG, IF_NONE_MATCH, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::events;
use crate::extract::{CallerSession, InBody, InPath, InQuery, header};
use crate::pages::{PageRange, page_size};
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{
    BlobPath, EVENT_STREAM, IDEMPOTENCY_KEY, JobPath, JobsQuery, Judgement, LAST_EVENT_ID, OCTET_STREAM,
    Page, RowsQuery, SubmitResponse, TaskPath, TaskReplyBody,
};

/// The default number of jobs on a page.
const JOBS_DEFAULT: usize = 100;

/// Maximum number of jobs that one request searches.
const SEARCHED_JOBS_MAX: usize = 10_000;

const FRAMES_PER_READ: usize = 64;

/// A page of frames ends at this size even if it is below its row limit, because some frames contain long lists.
const FRAME_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The `Cache-Control` value for a blob, which never changes and is private to its reader.
const BLOB_CACHE_CONTROL: &str = "private, max-age=31536000, immutable";

/// The maximum time that a request waits for the end of a job's run.
const WAIT_MS_MAX: u64 = 10_000;

/// Options for showing a job.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
struct ShowQuery {
    /// Delays the response until the job has ended or paused, for at most this many milliseconds, up to 10,000.
    wait_ms: u64,
}

pub(crate) fn routes() -> Vec<Route> {
    read_routes().into_iter().chain(write_routes()).collect()
}

fn read_routes() -> [Route; 9] {
    let viewer = CallerRole::Viewer;
    [
        Route::get("/v1/jobs", viewer, "List jobs, newest first", list)
            .query::<JobsQuery>()
            .returns::<Page<JobView>>(),
        Route::get("/v1/jobs/{job_id}", viewer, "Show one job", show)
            .query::<ShowQuery>()
            .returns::<JobView>(),
        Route::get(
            "/v1/jobs/{job_id}/plan",
            viewer,
            "Show a job's plan, which has no nodes until the job is planned",
            plan,
        )
        .returns::<Plan>(),
        Route::get(
            "/v1/jobs/{job_id}/tasks",
            viewer,
            "List the tasks of a job",
            tasks,
        )
        .query::<RowsQuery>()
        .returns::<Page<TaskRow>>(),
        Route::get(
            "/v1/jobs/{job_id}/steps",
            viewer,
            "List the steps of a job",
            steps,
        )
        .query::<RowsQuery>()
        .returns::<Page<StepRow>>(),
        Route::get(
            "/v1/jobs/{job_id}/artifacts",
            viewer,
            "List the artifacts of a job",
            artifacts,
        )
        .query::<RowsQuery>()
        .returns::<Page<ArtifactRow>>(),
        Route::get(
            "/v1/jobs/{job_id}/frames",
            viewer,
            "Read the journal of a job",
            frames,
        )
        .query::<RowsQuery>()
        .returns::<Page<Frame>>(),
        Route::get(
            "/v1/jobs/{job_id}/events",
            viewer,
            "Stream a job's journal, partial model output and outcome",
            events::follow,
        )
        .query::<events::EventsQuery>()
        .header(
            LAST_EVENT_ID,
            "The ID of the last event received. The stream resumes after it.",
        )
        .returns_bytes(EVENT_STREAM)
        .returns_empty(
            StatusCode::NO_CONTENT,
            "The job has ended and there are no more events.",
        ),
        Route::get(
            "/v1/jobs/{job_id}/bodies/{digest}",
            viewer,
            "Read a job's result, model request or response by its hash",
            body,
        )
        .header(
            "if-none-match",
            "The quoted hash, if the client has the body cached.",
        )
        .returns_bytes(OCTET_STREAM)
        .returns_empty(StatusCode::NOT_MODIFIED, "The cached body is current."),
    ]
}

fn write_routes() -> [Route; 8] {
    let developer = CallerRole::Developer;
    [
        Route::post("/v1/jobs", developer, "Submit a job", submit)
            .header(
                IDEMPOTENCY_KEY,
                "A key chosen by the caller. Resubmitting the same job with the same key returns the job that was already started.",
            )
            .header(
                TRACEPARENT,
                "The parent span, in W3C Trace Context format. The job's spans become its children.",
            )
            .takes::<JobSpec>()
            .returns::<SubmitResponse>(),
        Route::post(
            "/v1/forecasts",
            developer,
            "Forecast what a job would do and cost, without running it",
            forecast,
        )
        .takes::<JobSpec>()
        .returns::<Forecast>(),
        Route::post(
            "/v1/jobs/{job_id}/cancel",
            developer,
            "Cancel a job permanently",
            cancel,
        )
        .returns::<JobEnd>(),
        Route::post(
            "/v1/jobs/{job_id}/resume",
            developer,
            "Resume a paused job, optionally raising its limits or discarding incorrect work",
            resume,
        )
        .takes::<Resumption>(),
        Route::post(
            "/v1/jobs/{job_id}/verdict",
            developer,
            "Record or change a human verdict on a job or one of its tasks, with a comment or the right answer",
            judge_job,
        )
        .takes::<JobVerdict>()
        .returns::<VerdictResponse>(),
        Route::post(
            "/v1/jobs/{job_id}/tasks/{task_id}/verdict",
            developer,
            "Record a human verdict on a task's work",
            judge,
        )
        .takes::<Judgement>(),
        Route::post(
            "/v1/jobs/{job_id}/tasks/{task_id}/answer",
            developer,
            "Answer the question of a task that is waiting for human input",
            reply,
        )
        .takes::<TaskReplyBody>(),
        Route::post(
            "/v1/jobs/{job_id}/budget",
            developer,
            "Raise a job's limits, whether or not it is running",
            top_up,
        )
        .takes::<BudgetLimits>(),
    ]
}

async fn list(
    session: CallerSession,
    InQuery(query): InQuery<JobsQuery>,
) -> Result<Json<Page<JobView>>, Problem> {
    let rows_max = page_size(query.limit, JOBS_DEFAULT)?;
    let search = query.search.as_deref().map(str::to_lowercase);
    let matches = |job: &JobRow| {
        let has = |text: &str| {
            [
                job.name.clone(),
                job.goal.to_lowercase(),
                job.job_id.to_string().to_lowercase(),
            ]
            .iter()
            .any(|field| field.contains(text))
        };
        let has_trouble = job.trouble.is_some() || job.status == JobStatus::Failed;
        (query.bundle.is_none() || query.bundle == job.bundle)
            && query.trouble.is_none_or(|wanted| wanted == has_trouble)
            && search.as_deref().is_none_or(has)
    };
    let is_filtered = search.is_some() || query.bundle.is_some() || query.trouble.is_some();
    // An ID starts with 48 bits of time.
    let first_id_at = |ms: u64| JobId::new(ms.min((1 << 48) - 1), 0);
    let mut filter = JobFilter {
        tenant: None,
        state: query.state,
        before: query.before.into_iter().chain(query.until.map(first_id_at)).min(),
        rows_max: if is_filtered { PAGE_ROWS_MAX } else { rows_max },
        forks_of: None,
        user: query.user.clone(),
        label: query.label.clone(),
        skips_calls: query.calls == Some(false),
    };
    let mut rows = Vec::new();
    'search: for _ in 0..SEARCHED_JOBS_MAX / PAGE_ROWS_MAX {
        let read = session.services.jobs.list(filter.clone()).await?;
        let is_last = read.len() < filter.rows_max;
        for job in read {
            if Some(job.row.job_id) < query.since.map(first_id_at) {
                return Ok(Json(Page { rows, next: None }));
            }
            filter.before = Some(job.row.job_id);
            if matches(&job.row) {
                rows.push(job);
            }
            if rows.len() >= rows_max {
                break 'search;
            }
        }
        if is_last {
            return Ok(Json(Page { rows, next: None }));
        }
    }
    let next = filter.before.map(|job_id| job_id.to_string());
    Ok(Json(Page { rows, next }))
}

async fn show(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<ShowQuery>,
) -> Result<Json<JobView>, Problem> {
    if query.wait_ms > 0 {
        let updates = session.services.jobs.watch(at.job_id, u64::MAX).await?;
        let wait = Duration::from_millis(query.wait_ms.min(WAIT_MS_MAX));
        // After a timeout, the response shows a running job.
        let _ = tokio::time::timeout(wait, updates.count()).await;
    }
    Ok(Json(session.services.jobs.show(at.job_id).await?))
}

async fn plan(session: CallerSession, InPath(at): InPath<JobPath>) -> Result<Json<Plan>, Problem> {
    Ok(Json(session.services.jobs.plan(at.job_id).await?))
}

async fn tasks(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<RowsQuery>,
) -> Result<Json<Page<TaskRow>>, Problem> {
    let part = PageRange::from_query(&query)?;
    let rows = session.services.jobs.tasks_at(at.job_id, part.positions());
    Ok(part.page(rows.await?))
}

async fn steps(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<RowsQuery>,
) -> Result<Json<Page<StepRow>>, Problem> {
    let part = PageRange::from_query(&query)?;
    let rows = session.services.jobs.steps_at(at.job_id, part.positions());
    Ok(part.page(rows.await?))
}

async fn artifacts(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<RowsQuery>,
) -> Result<Json<Page<ArtifactRow>>, Problem> {
    let part = PageRange::from_query(&query)?;
    let rows = session.services.jobs.artifacts_at(at.job_id, part.positions());
    Ok(part.page(rows.await?))
}

async fn frames(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InQuery(query): InQuery<RowsQuery>,
) -> Result<Json<Page<Frame>>, Problem> {
    let rows_max = page_size(query.limit, PAGE_ROWS_MAX)?;
    let mut next_seq = query.from.unwrap_or(1).max(1);
    let mut rows = Vec::new();
    let mut bytes = 0;
    while rows.len() < rows_max && bytes < FRAME_BYTES_MAX {
        let wanted = FRAMES_PER_READ.min(rows_max - rows.len());
        let read = session.services.jobs.frames(at.job_id, next_seq, wanted).await?;
        let is_end = read.len() < wanted;
        for frame in read {
            next_seq = frame.seq.saturating_add(1);
            bytes += serde_json::to_vec(&frame).map_or(0, |json| json.len());
            rows.push(frame);
        }
        if is_end {
            return Ok(Json(Page { rows, next: None }));
        }
    }
    let next = Some(next_seq.to_string());
    Ok(Json(Page { rows, next }))
}

async fn body(
    session: CallerSession,
    InPath(at): InPath<BlobPath>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    // Fetch the blob even if the client has cached it, so that only authorized callers learn that it exists.
    let blob = session.services.jobs.body(at.job_id, at.digest).await?;
    let tag = format!("\"{}\"", at.digest);
    let is_known = headers.get_all(IF_NONE_MATCH).iter().any(|value| {
        let mut tags = value.to_str().unwrap_or_default().split(',').map(str::trim);
        tags.any(|known| known == "*" || known.trim_start_matches("W/") == tag)
    });
    let about = [(ETAG, tag), (CACHE_CONTROL, BLOB_CACHE_CONTROL.to_owned())];
    if is_known {
        return Ok((StatusCode::NOT_MODIFIED, about).into_response());
    }
    // Browsers must never interpret model output as HTML.
    let plain = [(X_CONTENT_TYPE_OPTIONS, "nosniff")];
    Ok((about, plain, Bytes::from_owner(BlobBody(blob))).into_response())
}

/// Wraps a blob as a response body without copying it.
struct BlobBody(Blob);

impl AsRef<[u8]> for BlobBody {
    fn as_ref(&self) -> &[u8] {
        self.0.bytes()
    }
}

async fn submit(
    session: CallerSession,
    headers: HeaderMap,
    InBody(mut spec): InBody<JobSpec>,
) -> Result<Json<SubmitResponse>, Problem> {
    check_sender(&spec, &session.caller)?;
    let key = header(&headers, IDEMPOTENCY_KEY)?.map(str::to_owned);
    spec.trace = trace_parent(&headers);
    let submission = Submission { spec, key };
    let job_id = session.services.control.submit(submission).await?;
    Ok(Json(SubmitResponse { job_id }))
}

async fn forecast(session: CallerSession, InBody(spec): InBody<JobSpec>) -> Result<Json<Forecast>, Problem> {
    check_sender(&spec, &session.caller)?;
    Ok(Json(session.services.control.forecast(spec).await?))
}

/// Rejects a job that sets `submitter` or `trace`, or names a tenant other than the caller's. The tenant `default` counts as
/// unspecified, because clients send it for a job that names none.
fn check_sender(spec: &JobSpec, caller: &Caller) -> Result<(), Problem> {
    let names_another = |own: &&TenantId| spec.tenant != **own && spec.tenant != TenantId::default();
    let message = match caller.tenant.as_ref().filter(names_another) {
        Some(own) => format!(
            "invalid tenant `{}`: omit it, or use the caller's tenant `{own}`",
            spec.tenant
        ),
        None if spec.submitter.is_some() => {
            "invalid field `submitter`: omit it; the caller is the submitter".to_owned()
        }
        None if spec.trace.is_some() => {
            format!("invalid field `trace`: expected the header `{TRACEPARENT}` instead")
        }
        None => return Ok(()),
    };
    Err(Problem::rejected(StatusCode::BAD_REQUEST, &message))
}

/// Returns the request's parent span. As the standard requires, a duplicate or malformed header is ignored.
pub(crate) fn trace_parent(headers: &HeaderMap) -> Option<TraceParent> {
    let mut sent = headers.get_all(TRACEPARENT).iter();
    let only = sent.next().filter(|_| sent.next().is_none())?;
    only.to_str().ok()?.parse().ok()
}

async fn cancel(session: CallerSession, InPath(at): InPath<JobPath>) -> Result<Json<JobEnd>, Problem> {
    let end = session.services.control.cancel(at.job_id).await?;
    Ok(Json(if session.caller.is_owner {
        end
    } else {
        end.for_callers()
    }))
}

async fn resume(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InBody(how): InBody<Resumption>,
) -> Result<(), Problem> {
    Ok(session.services.control.resume(at.job_id, how).await?)
}

async fn judge(
    session: CallerSession,
    InPath(at): InPath<TaskPath>,
    InBody(judgement): InBody<Judgement>,
) -> Result<(), Problem> {
    let verdict = JobVerdict::on_task(at.task_id, judgement.rating);
    session.services.control.judge(at.job_id, verdict).await?;
    Ok(())
}

async fn judge_job(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InBody(verdict): InBody<JobVerdict>,
) -> Result<Json<VerdictResponse>, Problem> {
    Ok(Json(session.services.control.judge(at.job_id, verdict).await?))
}

async fn reply(
    session: CallerSession,
    InPath(at): InPath<TaskPath>,
    InBody(reply): InBody<TaskReplyBody>,
) -> Result<(), Problem> {
    let control = session.services.control;
    Ok(control.answer(at.job_id, at.task_id, reply.text).await?)
}

async fn top_up(
    session: CallerSession,
    InPath(at): InPath<JobPath>,
    InBody(budget): InBody<BudgetLimits>,
) -> Result<(), Problem> {
    Ok(session.services.control.top_up(at.job_id, budget).await?)
}

#[cfg(test)]
mod tests;
