//! What a daemon is asked for one look at it: how it is, which jobs have stopped, and the part of a long list that is on the
//! screen.
//!
//! Of ten thousand jobs those are read that can be seen. The way rejected was to follow the events of jobs: most of them
//! would be sent for nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName, TaskId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::why::Why;
use anthill_contracts::ports::calls::{CallFilter, CallView};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::colony::{Answer, Colony, JobReads, JobView, PAGE_ROWS_MAX};
use anthill_contracts::ports::store::{JobFilter, JobRow, JobStatus, TaskRow};
use futures::{StreamExt as _, stream};

use crate::commands::doctor::daemon::Report;
use crate::ledger;

/// Longest wait for all answers of a look.
const PATIENCE: Duration = Duration::from_secs(10);

/// Milliseconds without a word in its journal after which a running job is asked why. Its answer holds for as long, so none is
/// older than the last word.
pub(super) const STILL_MS: u64 = 10_000;

/// The same after which it may hang: as long as the alert `AnthillJobStuck` waits.
pub(super) const STUCK_MS: u64 = 30 * 60 * 1000;

/// Jobs that are asked at each look whether they hang.
const STUCK_ASKED: usize = 32;

/// Jobs that are asked at once why they are still.
const ASKED_AT_ONCE: usize = 4;

/// Number of calls that are listed one by one, both of those in doubt and of those that wait for approval.
pub(super) const CALLS_LISTED: usize = 20;

/// The long list that is on the screen, and from where on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Part {
    /// Jobs, the newest first.
    Jobs {
        /// Only those in this state.
        state: Option<JobStatus>,
        /// Only those whose name, tenant or id has this in it.
        search: String,
        /// Only those that are older than this one.
        before: Option<JobId>,
    },
    /// Tasks of a job.
    Tasks {
        /// The job.
        job_id: JobId,
        /// The position of the first one.
        from: u64,
    },
    /// None.
    Nothing,
}

/// Why jobs do not move, each with the time at which it was asked. Clones are the same.
#[derive(Debug, Clone, Default)]
pub(super) struct Whys(Arc<Mutex<BTreeMap<JobId, (Timestamp, Why)>>>);

/// What is asked for.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    /// The list.
    pub(super) part: Part,
    /// Most rows of it.
    pub(super) rows: usize,
    /// The model of the job whose tasks are wanted, where it is known already.
    pub(super) model: Option<ModelName>,
    /// What earlier looks have left.
    pub(super) whys: Whys,
}

/// What a daemon has answered.
#[derive(Debug)]
pub(super) struct Answers {
    /// When it was asked.
    pub(super) at: Timestamp,
    /// What it says of itself.
    pub(super) report: Report,
    /// Jobs that have paused, the newest first.
    pub(super) paused: Vec<JobView>,
    /// The first calls that need a person, those in doubt first.
    pub(super) calls: Vec<CallView>,
    /// Jobs that run and may hang, or have lost their lead, with what is known of that.
    pub(super) still: Vec<(JobView, Why)>,
    /// The list that was asked for.
    pub(super) part: Part,
    /// What stands in it.
    pub(super) rows: Rows,
}

/// What stands in a part of a list.
#[derive(Debug)]
pub(super) enum Rows {
    /// Jobs.
    Jobs(JobPage),
    /// A job with tasks; nothing where it is gone.
    Tasks(Option<Box<OpenJob>>),
    /// Nothing was asked for.
    Nothing,
}

/// Some jobs, the newest first.
#[derive(Debug)]
pub(super) struct JobPage {
    /// The jobs.
    pub(super) jobs: Vec<JobView>,
    /// Why those of them do not move that run and have written nothing lately.
    pub(super) whys: Vec<Why>,
    /// The job behind which the next page begins; nothing where there is none.
    pub(super) next: Option<JobId>,
}

/// A job that is looked at alone.
#[derive(Debug)]
pub(super) struct OpenJob {
    /// The job.
    pub(super) view: JobView,
    /// Why it does not move, or what it does.
    pub(super) why: Why,
    /// The model that works where a task names no other one.
    pub(super) model: Option<ModelName>,
    /// Some of its tasks.
    pub(super) tasks: Vec<TaskRow>,
    /// Tasks that wait for a person, each with the state of its call.
    pub(super) parked: BTreeMap<TaskId, CallState>,
}

/// Asks a daemon. One that takes too long counts as away.
pub(super) async fn ask(colony: &Colony, wanted: Wanted, now: Timestamp) -> Result<Answers, UserError> {
    let told = tokio::time::timeout(PATIENCE, answers(colony, wanted, now)).await;
    told.unwrap_or_else(|_| {
        Err(UserError::new(
            &codes::SERVER_AWAY,
            "the daemon is not responding",
        ))
    })
}

async fn answers(colony: &Colony, wanted: Wanted, now: Timestamp) -> Result<Answers, UserError> {
    let jobs = &*colony.jobs;
    let (report, paused, still, rows) = tokio::try_join!(
        Report::of(colony),
        jobs.list(all_in(JobStatus::Paused)),
        still(jobs, &wanted.whys, now),
        rows(jobs, &wanted, now)
    )?;
    Ok(Answers {
        at: now,
        report,
        paused,
        calls: open_calls(jobs).await,
        still,
        part: wanted.part,
        rows,
    })
}

/// Returns the first calls that need a person. An older daemon has no ledger, and the rest of its page is still useful.
async fn open_calls(jobs: &dyn JobReads) -> Vec<CallView> {
    let mut calls = Vec::new();
    for state in [CallState::InDoubt, CallState::Waiting] {
        let filter = CallFilter {
            state: Some(state),
            rows_max: CALLS_LISTED,
            ..CallFilter::default()
        };
        calls.extend(jobs.calls(filter).await.unwrap_or_default());
    }
    calls
}

/// Jobs in a state. Those that need a person may stand behind hundreds that do not.
fn all_in(state: JobStatus) -> JobFilter {
    JobFilter {
        state: Some(state),
        rows_max: PAGE_ROWS_MAX,
        ..JobFilter::default()
    }
}

/// Jobs that run and may hang or have no lead, those first that have been silent longest.
async fn still(jobs: &dyn JobReads, whys: &Whys, now: Timestamp) -> Result<Vec<(JobView, Why)>, UserError> {
    let mut found = jobs.list(all_in(JobStatus::Running)).await?;
    found.retain(|job| silence(&job.row, now) >= if job.is_led { STUCK_MS } else { STILL_MS });
    found.sort_by_key(|job| job.row.updated_at);
    found.truncate(STUCK_ASKED);
    let job_ids: Vec<JobId> = found.iter().map(|job| job.row.job_id).collect();
    let whys = whys.of(|job_id| jobs.why(job_id), &job_ids, now).await;
    let told = found.into_iter().filter_map(|job| {
        let why = whys.iter().find(|why| why.job_id == job.row.job_id)?.clone();
        Some((job, why))
    });
    Ok(told.collect())
}

impl Whys {
    /// Why these jobs do not move. Those are asked that have not answered lately, a few at once. One that is gone meanwhile is
    /// missing.
    pub(super) async fn of<'a>(
        &self,
        ask: impl Fn(JobId) -> Answer<'a, Why>,
        job_ids: &[JobId],
        now: Timestamp,
    ) -> Vec<Why> {
        let asked: Vec<Answer<'a, Why>> = {
            let mut known = self.lock();
            known.retain(|_, (at, _)| now.0.abs_diff(at.0) < STILL_MS);
            let unknown = job_ids.iter().filter(|job_id| !known.contains_key(job_id));
            unknown.map(|job_id| ask(*job_id)).collect()
        };
        let told: Vec<Result<Why, UserError>> = stream::iter(asked).buffered(ASKED_AT_ONCE).collect().await;
        let mut known = self.lock();
        known.extend(told.into_iter().flatten().map(|why| (why.job_id, (now, why))));
        let found = job_ids.iter().filter_map(|job_id| known.get(job_id));
        found.map(|(_, why)| why.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<JobId, (Timestamp, Why)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Milliseconds since a job has written something.
fn silence(row: &JobRow, now: Timestamp) -> u64 {
    now.0.saturating_sub(row.updated_at.0)
}

async fn rows(jobs: &dyn JobReads, wanted: &Wanted, now: Timestamp) -> Result<Rows, UserError> {
    match &wanted.part {
        Part::Jobs {
            state,
            search,
            before,
        } => {
            let filter = JobFilter {
                state: *state,
                before: *before,
                // What a job is called is known when it is read.
                rows_max: if search.is_empty() {
                    wanted.rows
                } else {
                    PAGE_ROWS_MAX
                },
                ..JobFilter::default()
            };
            page(jobs, filter, search, wanted, now).await
        }
        Part::Tasks { job_id, from } => open(jobs, *job_id, *from, wanted).await,
        Part::Nothing => Ok(Rows::Nothing),
    }
}

async fn page(
    jobs: &dyn JobReads,
    filter: JobFilter,
    search: &str,
    wanted: &Wanted,
    now: Timestamp,
) -> Result<Rows, UserError> {
    let read_max = filter.rows_max;
    let mut found = jobs.list(filter).await?;
    let oldest = found.last().filter(|_| found.len() >= read_max);
    let mut next = oldest.map(|job| job.row.job_id);
    found.retain(|job| is_found(&job.row, search));
    if found.len() > wanted.rows {
        found.truncate(wanted.rows);
        next = found.last().map(|job| job.row.job_id);
    }
    let is_still = |row: &JobRow| row.status == JobStatus::Running && silence(row, now) >= STILL_MS;
    let still = found.iter().filter(|job| is_still(&job.row));
    let still: Vec<JobId> = still.map(|job| job.row.job_id).collect();
    let whys = wanted.whys.of(|job_id| jobs.why(job_id), &still, now).await;
    Ok(Rows::Jobs(JobPage {
        jobs: found,
        whys,
        next,
    }))
}

/// Whether a job has this in its name, its tenant's or its id, in small or capital letters. Nothing is in all of them.
fn is_found(row: &JobRow, search: &str) -> bool {
    let search = search.to_lowercase();
    let id = row.job_id.to_string();
    let texts = [row.name.as_str(), row.tenant.as_str(), &id];
    texts.iter().any(|text| text.to_lowercase().contains(&search))
}

async fn open(jobs: &dyn JobReads, job_id: JobId, from: u64, wanted: &Wanted) -> Result<Rows, UserError> {
    let view = match jobs.show(job_id).await {
        Err(problem) if problem.code == &codes::JOB_NOT_FOUND => return Ok(Rows::Tasks(None)),
        view => view?,
    };
    let model = match &wanted.model {
        Some(model) => Some(model.clone()),
        None => model_of(jobs, job_id).await?,
    };
    Ok(Rows::Tasks(Some(Box::new(OpenJob {
        parked: ledger::parked(jobs, &view.row, PAGE_ROWS_MAX).await?,
        view,
        why: jobs.why(job_id).await?,
        model,
        tasks: jobs.tasks_at(job_id, from..from + wanted.rows as u64).await?,
    }))))
}

/// The model that a job was submitted with. Its first frame tells it, which may be long, so it is read once.
async fn model_of(jobs: &dyn JobReads, job_id: JobId) -> Result<Option<ModelName>, UserError> {
    Ok(jobs.spec(job_id).await?.map(|spec| spec.model.clone()))
}
