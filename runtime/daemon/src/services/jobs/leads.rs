//! Job liveness: determines which jobs have a lead, from the information available to this process.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::cluster::Assignment;
use anthill_contracts::ports::colony::JobView;
use anthill_contracts::ports::store::{JobFilter, JobRow, JobStatus, Store, StoreError};

use super::Shared;
use anthill_supervisors::watch::{JobEnd, JobWatch};

/// The poll interval for a job that another process runs.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The number of polls per check that the job is still running, which costs a scan of its journal.
const LOOKS_PER_STATUS: u32 = 10;

/// The initial poll interval for a job on another node. It doubles while the job has no new frames.
const REMOTE_WAIT: Duration = Duration::from_millis(25);

/// Maximum number of times that [`REMOTE_WAIT`] doubles.
const REMOTE_DOUBLINGS: u32 = 4;

/// Number of running jobs in one read.
const PAGE_ROWS: usize = 1000;

/// The process in which the jobs' leads run.
pub(super) enum Leads {
    /// The node of this process, and the other nodes of its cluster.
    Own(Arc<Shared>),
    /// Another process, if the callback reports that one holds the data directory. That process runs a single job, so
    /// any other job that is marked as running lost its process before it could record its end. The clock is this
    /// process's.
    Other(Arc<dyn Fn() -> bool + Send + Sync>, Arc<dyn Clock>),
}

/// The result of waiting at the end of a job's journal.
pub(super) enum Following {
    /// The job runs in this process, and the watch yields all further updates.
    Run(JobWatch),
    /// New frames may have been written.
    More,
    /// Nothing follows unless the job is resumed.
    Nothing,
}

impl Leads {
    /// Annotates jobs with whether each has a lead or is queued.
    pub(super) async fn views(
        &self,
        store: &dyn Store,
        rows: Vec<JobRow>,
    ) -> Result<Vec<JobView>, StoreError> {
        let mut queued = BTreeSet::new();
        let led: BTreeSet<JobId> = match self {
            Self::Own(shared) => {
                let active = active_among(shared, &rows).await?;
                queued.extend(
                    active
                        .iter()
                        .filter(|row| row.owner.is_none())
                        .map(|row| row.job_id),
                );
                active.into_iter().map(|row| row.job_id).collect()
            }
            Self::Other(is_held, _)
                if rows.iter().any(|row| row.status == JobStatus::Running) && is_held() =>
            {
                let newest = newest_running(store).await?;
                let running = rows.iter().filter(|row| row.status == JobStatus::Running);
                running
                    .filter(|row| row.parent().or(Some(row.job_id)) == newest)
                    .map(|row| row.job_id)
                    .collect()
            }
            Self::Other(..) => BTreeSet::new(),
        };
        let view = |row: JobRow| JobView {
            is_led: led.contains(&row.job_id),
            is_queued: queued.contains(&row.job_id),
            row,
        };
        Ok(rows.into_iter().map(view).collect())
    }

    /// Watches a job from `from_seq`, if it is running in this process.
    pub(super) fn run(&self, job_id: JobId, from_seq: u64) -> Option<JobWatch> {
        match self {
            Self::Own(shared) => shared.node.watch(job_id, from_seq),
            Self::Other(..) => None,
        }
    }

    /// Returns the tenant of a job that runs in this process. The store has every job's tenant, but would first apply
    /// all the frames that the run has just written.
    pub(super) fn tenant(&self, job_id: JobId) -> Option<TenantId> {
        match self {
            Self::Own(shared) => shared.node.tenant_of(job_id),
            Self::Other(..) => None,
        }
    }

    /// Returns the end of a job's last run, if its journal does not record it.
    pub(super) fn untold_end(&self, job_id: JobId) -> Option<JobEnd> {
        match self {
            // A cluster retries such a job, and eventually records the problem.
            Self::Own(shared) if !shared.cluster.is_shared() => shared.node.untold_end(job_id),
            _ => None,
        }
    }

    /// Whether the cluster resumes a job whose run on this node ended with `end`.
    pub(super) fn continues_after(&self, end: &JobEnd) -> bool {
        let is_cut_short = end.problem.is_some() || end.reason == Some(ReasonCode::Interrupted);
        is_cut_short && matches!(self, Self::Own(shared) if shared.cluster.is_shared())
    }

    /// Whether this is a cluster node that is shutting down or has lost its lease, so that watchers should switch to
    /// another.
    pub(super) fn is_leaving(&self) -> bool {
        let Self::Own(shared) = self else { return false };
        let is_over = !shared.is_serving.load(Ordering::SeqCst) || shared.node.has_ended();
        shared.cluster.is_shared() && (is_over || shared.cluster.is_lost())
    }

    /// Waits at the end of a job's journal. `next_seq` is the next frame's sequence number, and `looks` is the number
    /// of earlier polls.
    pub(super) async fn following(
        &self,
        store: &dyn Store,
        job_id: JobId,
        next_seq: u64,
        looks: u32,
    ) -> Result<Following, StoreError> {
        if let Self::Own(shared) = self {
            return following(shared, job_id, next_seq, looks).await;
        }
        if looks.is_multiple_of(LOOKS_PER_STATUS) {
            let row = store.job(job_id).await?;
            let views = self.views(store, row.into_iter().collect()).await?;
            if !views.iter().any(|view| view.is_led) {
                return Ok(Following::Nothing);
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
        Ok(Following::More)
    }
}

/// Returns the assignments of the given jobs that a node owns or is about to claim.
pub(super) async fn active(shared: &Shared, jobs: Vec<JobId>) -> Result<Vec<Assignment>, StoreError> {
    let is_claimed = shared.cluster.is_shared() || shared.is_serving.load(Ordering::SeqCst);
    if jobs.is_empty() || !is_claimed {
        return Ok(Vec::new());
    }
    let mut rows = shared.cluster.coordinator().assignments(jobs).await?;
    let now = shared.clock.now();
    rows.retain(|row| row.owner.is_some() || row.wake_at.is_some_and(|at| at <= now));
    Ok(rows)
}

/// Returns the assignments of the given jobs that are running or about to run.
async fn active_among(shared: &Shared, jobs: &[JobRow]) -> Result<Vec<Assignment>, StoreError> {
    let (here, others): (Vec<_>, Vec<_>) = jobs.iter().partition(|job| shared.node.is_leading(job.job_id));
    // A job keeps its owner for a moment after it has ended or paused for a person.
    let may_run =
        |job: &&JobRow| shared.is_due(job) || job.status == JobStatus::Running && shared.cluster.is_shared();
    let active = active(
        shared,
        others.into_iter().filter(may_run).map(|job| job.job_id).collect(),
    )
    .await?;
    let here = here.into_iter().map(|job| Assignment {
        owner: Some(shared.cluster.node_id()),
        ..Assignment::new(job.job_id, job.tenant.clone())
    });
    Ok(here.chain(active).collect())
}

/// Waits at the end of the journal of a job that this daemon or its cluster may run.
async fn following(
    shared: &Shared,
    job_id: JobId,
    next_seq: u64,
    looks: u32,
) -> Result<Following, StoreError> {
    let is_shared = shared.cluster.is_shared();
    loop {
        let changed = shared.changed.notified();
        let run = shared.node.watch(job_id, next_seq);
        if let Some(run) = run.filter(|_| !is_shared || shared.node.is_leading(job_id)) {
            return Ok(Following::Run(run));
        }
        if active(shared, vec![job_id]).await?.is_empty() {
            return Ok(Following::Nothing);
        }
        if is_shared {
            tokio::time::sleep(REMOTE_WAIT * 2_u32.pow(looks.min(REMOTE_DOUBLINGS))).await;
            return Ok(Following::More);
        }
        changed.await;
    }
}

/// Returns the job that another process is running: the most recently updated running job, or its parent. All pages are
/// searched, because it may be an old job that was resumed.
async fn newest_running(store: &dyn Store) -> Result<Option<JobId>, StoreError> {
    let mut filter = JobFilter {
        state: Some(JobStatus::Running),
        rows_max: PAGE_ROWS,
        ..JobFilter::default()
    };
    let mut newest: Option<JobRow> = None;
    loop {
        let page = store.jobs(filter.clone()).await?;
        let next = page.last().filter(|_| page.len() == PAGE_ROWS);
        filter.before = next.map(|job| job.job_id);
        newest = newest.into_iter().chain(page).max_by_key(|job| job.updated_at);
        if filter.before.is_none() {
            return Ok(newest.map(|job| job.parent().unwrap_or(job.job_id)));
        }
    }
}
