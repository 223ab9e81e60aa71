//! Finds the open jobs that should run again, and makes them available to the claim loop. This happens when a single daemon
//! starts, a hold is lifted, or a provider is resumed.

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

use super::JobServiceInner;
use super::ownership::{HeldJobPolicy, is_abandoned};

/// Number of jobs in one read. It is large because a store with a corrupt journal scans all jobs for each page.
const PAGE_ROWS: usize = 10_000;

/// Maximum number of jobs that are woken concurrently.
const CONCURRENT_WAKES_MAX: usize = 32;

/// A job that has not ended.
pub(super) struct ResumableJob {
    pub(super) job_id: JobId,
    pub(super) tenant: TenantId,
    /// The job's [`job_progress`] counter.
    pub(super) progress: u64,
    /// The number of consecutive daemon crashes during which the job ran without progress. `None` if other jobs are
    /// suspected of causing them.
    pub(super) deaths: Option<u32>,
}

impl ResumableJob {
    pub(super) fn from_row(row: &JobRow) -> Self {
        Self {
            job_id: row.job_id,
            progress: job_progress(row),
            tenant: row.tenant.clone(),
            deaths: Some(0),
        }
    }
}

/// Returns a counter that increases whenever the job makes progress.
pub(super) const fn job_progress(row: &JobRow) -> u64 {
    row.spent.steps + row.tasks_succeeded
}

/// Returns the jobs that a single daemon resumes at startup, oldest first, and the assignments of all jobs that have a
/// wake time. Pauses abandoned jobs, which it will not resume.
pub(super) async fn scan_at_startup(
    inner: &JobServiceInner,
) -> Result<(Vec<ResumableJob>, BTreeMap<JobId, Assignment>), StoreError> {
    let mut rows = BTreeMap::new();
    let mut abandoned = Vec::new();
    let due = find_open(&*inner.store, |job| {
        abandoned.extend(is_abandoned(job).then_some(job.job_id));
        let Some(at) = inner.wake_time(job, HeldJobPolicy::MayResume) else {
            return false;
        };
        let row = Assignment {
            wake_at: Some(at),
            ..Assignment::new(job.job_id, job.tenant.clone())
        };
        rows.insert(job.job_id, row);
        at <= inner.clock.now()
    });
    let due = due.await?;
    for job_id in abandoned {
        inner.pause_abandoned(job_id).await;
    }
    Ok((due, rows))
}

/// Stores the assignments of a single daemon's jobs, before it serves callers.
pub(super) async fn seed_assignments(
    inner: &JobServiceInner,
    rows: Vec<Assignment>,
) -> Result<(), UserError> {
    for row in &rows {
        inner.acquire(row.job_id, &row.tenant).await?;
    }
    let cluster = &inner.cluster;
    Ok(cluster
        .retrying_coordinator()
        .assign(cluster.node_id(), rows)
        .await?)
}

/// Returns the open jobs that match `is_wanted`, oldest first.
pub(super) async fn find_open(
    store: &dyn Store,
    is_wanted: impl FnMut(&JobRow) -> bool + Send,
) -> Result<Vec<ResumableJob>, StoreError> {
    find(store, &[JobStatus::Running, JobStatus::Paused], is_wanted).await
}

/// Lets the claim loop resume the jobs that a hold or an exhausted budget paused, unless they would only pause again.
pub(super) async fn wake_held(inner: Arc<JobServiceInner>) {
    // Increment before reading the store. A job that pauses after the read is not woken here, but notices
    // that the counter has changed.
    inner.hold_releases.fetch_add(1, Ordering::SeqCst);
    let is_due = |job: &JobRow| {
        inner
            .wake_time(job, HeldJobPolicy::MayResume)
            .is_some_and(|at| at <= inner.clock.now())
    };
    let is_free = |job: &JobRow| job.reason == Some(ReasonCode::Held) && is_due(job);
    loop {
        match find(&*inner.store, &[JobStatus::Paused], is_free).await {
            Ok(jobs) => {
                // The reload that triggered this may also have fixed the cause of a failed run.
                for job in &jobs {
                    inner.ownership.reset_failures(job.job_id);
                }
                return wake(&inner, jobs, None).await;
            }
            Err(StoreError::Unavailable { .. }) => tokio::time::sleep(Duration::from_secs(1)).await,
            Err(problem) => {
                return warn!(%problem, "cannot list the jobs paused by a hold or limit; retrying in the next hour");
            }
        }
    }
}

/// Returns the caller's jobs that paused because `provider` failed.
pub(super) async fn paused_by_provider(
    inner: &JobServiceInner,
    provider: &str,
    caller: &Caller,
) -> Result<Vec<ResumableJob>, StoreError> {
    let is_its = |job: &JobRow| {
        job.provider.as_deref() == Some(provider) && job.submitter.is_some() && caller.sees(&job.tenant)
    };
    find(&*inner.store, &[JobStatus::Paused], is_its).await
}

/// Recomputes from their journals when these jobs should resume. Before that, requeues each job that is still paused because
/// of `provider`. Skips the jobs that another node owns.
pub(super) async fn wake(inner: &JobServiceInner, jobs: Vec<ResumableJob>, provider: Option<&str>) {
    let waking = stream::iter(jobs).for_each_concurrent(
        CONCURRENT_WAKES_MAX,
        |ResumableJob { job_id, tenant, .. }| async move {
            let _turn = inner.lock_job(job_id).await;
            if inner.node.is_leading(job_id) || inner.acquire(job_id, &tenant).await.is_err() {
                return;
            }
            let is_stopped =
                |job: JobRow| job.status == JobStatus::Paused && job.provider.as_deref() == provider;
            if provider.is_some() && inner.node.row(job_id).await.is_ok_and(is_stopped) {
                inner.ownership.reset_failures(job_id);
                if let Err(problem) = inner.node.requeue(job_id).await {
                    warn!(%job_id, %problem, "cannot queue the job; resume it with `anthill job resume`");
                }
            }
            inner.release(job_id, &tenant, HeldJobPolicy::MayResume).await;
        },
    );
    waking.await;
}

/// Returns the jobs in `states` that match `is_wanted`, oldest first.
async fn find(
    store: &dyn Store,
    states: &[JobStatus],
    mut is_wanted: impl FnMut(&JobRow) -> bool + Send,
) -> Result<Vec<ResumableJob>, StoreError> {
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
            found.extend(
                page.iter()
                    .filter(|job| is_wanted(job))
                    .map(ResumableJob::from_row),
            );
        }
    }
    // An id starts with its creation time.
    found.sort_unstable_by_key(|job| job.job_id);
    Ok(found)
}
