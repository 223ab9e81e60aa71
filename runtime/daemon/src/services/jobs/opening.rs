//! Finding the open jobs that should run again, and making them due: at the start of a single daemon, when a hold is lifted, and
//! when a provider is resumed. The claim loop runs them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::cluster::Assignment;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::{JobFilter, JobRow, JobStatus, Store, StoreError};
use futures::{StreamExt as _, stream};
use tracing::warn;

use super::Shared;
use super::ownership::{Held, is_abandoned};

/// Jobs that are read at once. A store with a damaged journal looks through all jobs for each page, so pages are large.
const PAGE_ROWS: usize = 10_000;

/// Jobs that are made due at once.
const WAKES_AT_ONCE: usize = 32;

/// A job that is open.
pub(super) struct Open {
    pub(super) job_id: JobId,
    pub(super) tenant: TenantId,
    /// How much of it is [done].
    pub(super) done: u64,
    /// At how many deaths of the daemon in a row it ran and did not get on; `None` where other jobs are suspected of them.
    pub(super) deaths: Option<u32>,
}

impl Open {
    pub(super) fn of(row: &JobRow) -> Self {
        Self {
            job_id: row.job_id,
            done: done(row),
            tenant: row.tenant.clone(),
            deaths: Some(0),
        }
    }
}

/// How much of a job is done, as a number that rises whenever the job gets on.
pub(super) const fn done(row: &JobRow) -> u64 {
    row.spent.steps + row.tasks_succeeded
}

/// Returns the jobs that a single daemon resumes at its start, the oldest first, and the rows of all jobs that have a wake time.
/// It pauses those that it will not resume.
pub(super) async fn left_open(
    shared: &Shared,
) -> Result<(Vec<Open>, BTreeMap<JobId, Assignment>), StoreError> {
    let mut rows = BTreeMap::new();
    let mut abandoned = Vec::new();
    let due = find_open(&*shared.store, |job| {
        abandoned.extend(is_abandoned(job).then_some(job.job_id));
        let Some(at) = shared.wake_of(job, Held::MayResume) else {
            return false;
        };
        let row = Assignment {
            wake_at: Some(at),
            ..Assignment::new(job.job_id, job.tenant.clone())
        };
        rows.insert(job.job_id, row);
        at <= shared.clock.now()
    });
    let due = due.await?;
    for job_id in abandoned {
        shared.pause_abandoned(job_id).await;
    }
    Ok((due, rows))
}

/// Stores the rows of a single daemon's jobs, before it serves callers.
pub(super) async fn seed(shared: &Shared, rows: Vec<Assignment>) -> Result<(), UserError> {
    for row in &rows {
        shared.acquire(row.job_id, &row.tenant).await?;
    }
    let cluster = &shared.cluster;
    Ok(cluster.patient().assign(cluster.node_id(), rows).await?)
}

/// The jobs that have not ended for which this is so, the oldest first.
pub(super) async fn find_open(
    store: &dyn Store,
    is_wanted: impl FnMut(&JobRow) -> bool + Send,
) -> Result<Vec<Open>, StoreError> {
    find(store, &[JobStatus::Running, JobStatus::Paused], is_wanted).await
}

/// Makes the jobs due that have paused over held work or a used-up budget, except those that would only do so again.
pub(super) async fn wake_held(shared: Arc<Shared>) {
    // Before the look at the store: a job that pauses behind that look has missed it, and sees so.
    shared.liftings.fetch_add(1, Ordering::SeqCst);
    let is_due = |job: &JobRow| {
        shared
            .wake_of(job, Held::MayResume)
            .is_some_and(|at| at <= shared.clock.now())
    };
    let is_free = |job: &JobRow| job.reason == Some(ReasonCode::Held) && is_due(job);
    loop {
        match find(&*shared.store, &[JobStatus::Paused], is_free).await {
            Ok(jobs) => {
                // The cause of a failed run may have been fixed with the same reload.
                for job in &jobs {
                    shared.ownership.forgive(job.job_id);
                }
                return wake(&shared, jobs, None).await;
            }
            Err(StoreError::Unavailable { .. }) => tokio::time::sleep(Duration::from_secs(1)).await,
            Err(problem) => {
                return warn!(%problem, "cannot list the jobs paused by a hold or limit; retrying in the next hour");
            }
        }
    }
}

/// The jobs of a caller that have paused over a provider that failed.
pub(super) async fn stopped_by(
    shared: &Shared,
    provider: &str,
    caller: &Caller,
) -> Result<Vec<Open>, StoreError> {
    let is_its = |job: &JobRow| {
        job.provider.as_deref() == Some(provider) && job.submitter.is_some() && caller.sees(&job.tenant)
    };
    find(&*shared.store, &[JobStatus::Paused], is_its).await
}

/// Gives jobs the wake time that follows from their journals. Those that are still paused over `provider` are queued first.
/// A job that another node owns is left to that node.
pub(super) async fn wake(shared: &Shared, jobs: Vec<Open>, provider: Option<&str>) {
    let waking =
        stream::iter(jobs).for_each_concurrent(WAKES_AT_ONCE, |Open { job_id, tenant, .. }| async move {
            let _turn = shared.turn_with(job_id).await;
            if shared.node.is_leading(job_id) || shared.acquire(job_id, &tenant).await.is_err() {
                return;
            }
            let is_stopped =
                |job: JobRow| job.status == JobStatus::Paused && job.provider.as_deref() == provider;
            if provider.is_some() && shared.node.row(job_id).await.is_ok_and(is_stopped) {
                shared.ownership.forgive(job_id);
                if let Err(problem) = shared.node.requeue(job_id).await {
                    warn!(%job_id, %problem, "cannot queue the job; resume it with `anthill job resume`");
                }
            }
            shared.release(job_id, &tenant, Held::MayResume).await;
        });
    waking.await;
}

/// The jobs in some states for which this is so, the oldest first.
async fn find(
    store: &dyn Store,
    states: &[JobStatus],
    mut is_wanted: impl FnMut(&JobRow) -> bool + Send,
) -> Result<Vec<Open>, StoreError> {
    let mut found = Vec::new();
    for state in states {
        let mut filter = JobFilter {
            state: Some(*state),
            rows_max: PAGE_ROWS,
            ..JobFilter::default()
        };
        loop {
            let page = store.jobs(filter.clone()).await?;
            let Some(last) = page.last() else { break };
            filter.before = Some(last.job_id);
            found.extend(page.iter().filter(|job| is_wanted(job)).map(Open::of));
        }
    }
    // An id begins with the time at which it was made.
    found.sort_unstable_by_key(|job| job.job_id);
    Ok(found)
}
