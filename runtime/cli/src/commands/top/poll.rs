//! Polls a daemon for its health, its blocked jobs and the visible part of a long list.
//!
//! Only the visible jobs are read, even if there are thousands. Job events are not streamed, because most of them would
//! never be shown.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName, TaskId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::explanation::JobExplanation;
use anthill_contracts::ports::calls::{CallFilter, CallView};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::services::{CallerServices, JobReads, JobView, PAGE_ROWS_MAX, PortFuture};
use anthill_contracts::ports::store::{JobFilter, JobRow, JobStatus, TaskRow};
use futures::{StreamExt as _, stream};

use crate::commands::doctor::daemon::DaemonReport;
use crate::ledger;

/// The timeout for all requests of one poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a running job must go without a journal write before its [`JobExplanation`] is queried. Explanations are
/// cached for the same time, so a cached one is never used if it predates the job's last write.
pub(super) const IDLE_MS: u64 = 10_000;

/// The time without a journal write after which a job may be stuck. Matches the `AnthillJobStuck` alert.
pub(super) const STUCK_MS: u64 = 30 * 60 * 1000;

/// The maximum number of possibly stuck jobs that one poll checks.
const STUCK_CHECKS_MAX: usize = 32;

const CONCURRENT_WHY_QUERIES: usize = 4;

/// The maximum number of calls listed for each of two states: in doubt, and waiting for approval.
pub(super) const CALLS_LISTED_MAX: usize = 20;

/// The list on the screen and the position at which its page starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum VisibleList {
    /// Jobs, newest first.
    Jobs {
        state: Option<JobStatus>,
        /// Text that the job's name, tenant or ID must contain.
        search: String,
        /// The page cursor: only older jobs are listed.
        before: Option<JobId>,
    },
    Tasks {
        job_id: JobId,
        /// The index of the first task on the page.
        from: u64,
    },
    Nothing,
}

/// A cache of the reasons why jobs are blocked, each with the time of its query. Clones share the cache.
#[derive(Debug, Clone, Default)]
pub(super) struct ExplanationCache(Arc<Mutex<BTreeMap<JobId, (Timestamp, JobExplanation)>>>);

/// The parameters of one poll.
#[derive(Debug, Clone)]
pub(super) struct PollRequest {
    pub(super) list: VisibleList,
    pub(super) rows_max: usize,
    /// The model of the job whose tasks this poll requests. Set if an earlier poll has already read it.
    pub(super) model: Option<ModelName>,
    pub(super) whys: ExplanationCache,
}

/// The results of one poll.
#[derive(Debug)]
pub(super) struct PollResponse {
    pub(super) polled_at: Timestamp,
    pub(super) report: DaemonReport,
    /// Paused jobs, newest first.
    pub(super) paused: Vec<JobView>,
    /// The first calls that need attention, starting with those in doubt.
    pub(super) calls: Vec<CallView>,
    /// Running jobs that may be stuck or have lost their lead.
    pub(super) stalled: Vec<(JobView, JobExplanation)>,
    /// The list that was requested.
    pub(super) list: VisibleList,
    pub(super) rows: ListRows,
}

/// The contents of a [`VisibleList`].
#[derive(Debug)]
pub(super) enum ListRows {
    Jobs(JobPage),
    /// `None` if the job no longer exists.
    Tasks(Option<Box<JobDetails>>),
    Nothing,
}

/// One page of jobs, newest first.
#[derive(Debug)]
pub(super) struct JobPage {
    pub(super) jobs: Vec<JobView>,
    /// A `JobExplanation` for each job on this page that is running but has not written to its journal recently.
    pub(super) whys: Vec<JobExplanation>,
    /// The cursor of the next page, if there is one.
    pub(super) next: Option<JobId>,
}

/// The detail view of one job.
#[derive(Debug)]
pub(super) struct JobDetails {
    pub(super) view: JobView,
    /// The reasons why the job is blocked, or its current activity.
    pub(super) why: JobExplanation,
    /// The default model, for tasks that do not name their own.
    pub(super) model: Option<ModelName>,
    /// The visible page of tasks.
    pub(super) tasks: Vec<TaskRow>,
    /// Tasks that wait for a person, each with the state of its call.
    pub(super) parked: BTreeMap<TaskId, CallState>,
}

/// Polls a daemon. A timeout is reported as the daemon being unavailable.
pub(super) async fn poll_daemon(
    services: &CallerServices,
    request: PollRequest,
    now: Timestamp,
) -> Result<PollResponse, UserError> {
    let told = tokio::time::timeout(POLL_TIMEOUT, fetch_all(services, request, now)).await;
    told.unwrap_or_else(|_| {
        Err(UserError::new(
            &codes::SERVER_AWAY,
            "the daemon is not responding",
        ))
    })
}

async fn fetch_all(
    services: &CallerServices,
    request: PollRequest,
    now: Timestamp,
) -> Result<PollResponse, UserError> {
    let jobs = &*services.jobs;
    let (report, paused, stalled, rows) = tokio::try_join!(
        DaemonReport::fetch(services),
        jobs.list(full_page_filter(JobStatus::Paused)),
        stalled_jobs(jobs, &request.whys, now),
        fetch_rows(jobs, &request, now)
    )?;
    Ok(PollResponse {
        polled_at: now,
        report,
        paused,
        calls: open_calls(jobs).await,
        stalled,
        list: request.list,
        rows,
    })
}

/// Returns the first calls that are in doubt or wait for approval. Errors are ignored, because an older daemon has no
/// effect ledger, and the rest of the dashboard is still useful without it.
async fn open_calls(jobs: &dyn JobReads) -> Vec<CallView> {
    let mut calls = Vec::new();
    for state in [CallState::InDoubt, CallState::Waiting] {
        let filter = CallFilter {
            state: Some(state),
            rows_max: CALLS_LISTED_MAX,
            ..CallFilter::default()
        };
        calls.extend(jobs.calls(filter).await.unwrap_or_default());
    }
    calls
}

/// Returns a filter for the largest possible page of jobs in `state`, because a job that needs attention may
/// be listed after hundreds that do not.
fn full_page_filter(state: JobStatus) -> JobFilter {
    JobFilter {
        state: Some(state),
        rows_max: PAGE_ROWS_MAX,
        ..JobFilter::default()
    }
}

/// Returns running jobs that may be stuck or have no lead, longest idle first.
async fn stalled_jobs(
    jobs: &dyn JobReads,
    whys: &ExplanationCache,
    now: Timestamp,
) -> Result<Vec<(JobView, JobExplanation)>, UserError> {
    let mut found = jobs.list(full_page_filter(JobStatus::Running)).await?;
    found.retain(|job| idle_ms(&job.row, now) >= if job.is_led { STUCK_MS } else { IDLE_MS });
    found.sort_by_key(|job| job.row.updated_at);
    found.truncate(STUCK_CHECKS_MAX);
    let job_ids: Vec<JobId> = found.iter().map(|job| job.row.job_id).collect();
    let whys = whys.get_or_query(|job_id| jobs.why(job_id), &job_ids, now).await;
    let told = found.into_iter().filter_map(|job| {
        let why = whys.iter().find(|why| why.job_id == job.row.job_id)?.clone();
        Some((job, why))
    });
    Ok(told.collect())
}

impl ExplanationCache {
    /// Returns why these jobs are blocked. Those without a fresh cache entry are queried, a few at a time. A job whose
    /// query fails, for example because it no longer exists, is omitted.
    pub(super) async fn get_or_query<'a>(
        &self,
        ask: impl Fn(JobId) -> PortFuture<'a, JobExplanation>,
        job_ids: &[JobId],
        now: Timestamp,
    ) -> Vec<JobExplanation> {
        let asked: Vec<PortFuture<'a, JobExplanation>> = {
            let mut known = self.lock();
            known.retain(|_, (at, _)| now.0.abs_diff(at.0) < IDLE_MS);
            let unknown = job_ids.iter().filter(|job_id| !known.contains_key(job_id));
            unknown.map(|job_id| ask(*job_id)).collect()
        };
        let told: Vec<Result<JobExplanation, UserError>> = stream::iter(asked)
            .buffered(CONCURRENT_WHY_QUERIES)
            .collect()
            .await;
        let mut known = self.lock();
        known.extend(told.into_iter().flatten().map(|why| (why.job_id, (now, why))));
        let found = job_ids.iter().filter_map(|job_id| known.get(job_id));
        found.map(|(_, why)| why.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<JobId, (Timestamp, JobExplanation)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the milliseconds since a job's last journal write.
fn idle_ms(row: &JobRow, now: Timestamp) -> u64 {
    now.0.saturating_sub(row.updated_at.0)
}

async fn fetch_rows(
    jobs: &dyn JobReads,
    request: &PollRequest,
    now: Timestamp,
) -> Result<ListRows, UserError> {
    match &request.list {
        VisibleList::Jobs {
            state,
            search,
            before,
        } => {
            let filter = JobFilter {
                state: *state,
                before: *before,
                // The search is applied on the client, so it needs a full page.
                rows_max: if search.is_empty() {
                    request.rows_max
                } else {
                    PAGE_ROWS_MAX
                },
                ..JobFilter::default()
            };
            fetch_job_page(jobs, filter, search, request, now).await
        }
        VisibleList::Tasks { job_id, from } => fetch_job_details(jobs, *job_id, *from, request).await,
        VisibleList::Nothing => Ok(ListRows::Nothing),
    }
}

async fn fetch_job_page(
    jobs: &dyn JobReads,
    filter: JobFilter,
    search: &str,
    request: &PollRequest,
    now: Timestamp,
) -> Result<ListRows, UserError> {
    let read_max = filter.rows_max;
    let mut found = jobs.list(filter).await?;
    let oldest = found.last().filter(|_| found.len() >= read_max);
    let mut next = oldest.map(|job| job.row.job_id);
    found.retain(|job| matches_search(&job.row, search));
    if found.len() > request.rows_max {
        found.truncate(request.rows_max);
        next = found.last().map(|job| job.row.job_id);
    }
    let is_still = |row: &JobRow| row.status == JobStatus::Running && idle_ms(row, now) >= IDLE_MS;
    let still = found.iter().filter(|job| is_still(&job.row));
    let still: Vec<JobId> = still.map(|job| job.row.job_id).collect();
    let whys = request
        .whys
        .get_or_query(|job_id| jobs.why(job_id), &still, now)
        .await;
    Ok(ListRows::Jobs(JobPage {
        jobs: found,
        whys,
        next,
    }))
}

/// Whether a job's name, tenant or ID contains `search`, ignoring case. An empty search matches every job.
fn matches_search(row: &JobRow, search: &str) -> bool {
    let search = search.to_lowercase();
    let id = row.job_id.to_string();
    let texts = [row.name.as_str(), row.tenant.as_str(), &id];
    texts.iter().any(|text| text.to_lowercase().contains(&search))
}

async fn fetch_job_details(
    jobs: &dyn JobReads,
    job_id: JobId,
    from: u64,
    request: &PollRequest,
) -> Result<ListRows, UserError> {
    let view = match jobs.show(job_id).await {
        Err(problem) if problem.code == &codes::JOB_NOT_FOUND => return Ok(ListRows::Tasks(None)),
        view => view?,
    };
    let model = match &request.model {
        Some(model) => Some(model.clone()),
        None => fetch_model(jobs, job_id).await?,
    };
    Ok(ListRows::Tasks(Some(Box::new(JobDetails {
        parked: ledger::parked_tasks(jobs, &view.row, PAGE_ROWS_MAX).await?,
        view,
        why: jobs.why(job_id).await?,
        model,
        tasks: jobs
            .tasks_at(job_id, from..from + request.rows_max as u64)
            .await?,
    }))))
}

/// Returns the model that a job was submitted with. Callers cache it, because it comes from the first frame, which can
/// be large.
async fn fetch_model(jobs: &dyn JobReads, job_id: JobId) -> Result<Option<ModelName>, UserError> {
    Ok(jobs.spec(job_id).await?.map(|spec| spec.model.clone()))
}
