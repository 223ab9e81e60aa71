//! Job liveness: determines which jobs have a lead, from the information available to this process.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::cluster::Assignment;
use anthill_contracts::ports::services::JobView;
use anthill_contracts::ports::store::{JobFilter, JobRow, JobStatus, Store, StoreError};

use super::JobServiceInner;
use anthill_supervisors::watch::{JobEnd, JobWatch};

/// The poll interval for a job that another process runs.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Whether the job is still running is checked only once in this many polls, because the check scans its journal.
const POLLS_PER_STATUS_CHECK: u32 = 10;

/// The initial poll interval for a job on another node. It doubles while the job has no new frames.
const REMOTE_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Maximum number of times that [`REMOTE_POLL_INTERVAL`] doubles.
const REMOTE_DOUBLINGS: u32 = 4;

/// Number of running jobs in one read.
const PAGE_ROWS: usize = 1000;

/// The process in which the jobs' leads run.
pub(super) enum LeadProcess {
    /// The node of this process, and the other nodes of its cluster.
    Local(Arc<JobServiceInner>),
    /// Another process, if there is one. The callback returns whether a process has locked the data directory. That process
    /// runs a single job, so any other job that is marked as running was left behind by a process that died. The clock
    /// belongs to this process.
    External(Arc<dyn Fn() -> bool + Send + Sync>, Arc<dyn Clock>),
}

/// The result of waiting at the end of a job's journal.
pub(super) enum JournalTail {
    /// The job runs in this process, and the watch yields all further updates.
    Run(JobWatch),
    /// New frames may have been written.
    MaybeMore,
    /// Nothing follows unless the job is resumed.
    Ended,
}

impl LeadProcess {
    /// Annotates jobs with whether each has a lead or is queued.
    pub(super) async fn to_views(
        &self,
        store: &dyn Store,
        rows: Vec<JobRow>,
    ) -> Result<Vec<JobView>, StoreError> {
        let mut queued = BTreeSet::new();
        let led: BTreeSet<JobId> = match self {
            Self::Local(shared) => {
                let active = active_job_assignments(shared, &rows).await?;
                queued.extend(
                    active
                        .iter()
                        .filter(|row| row.owner.is_none())
                        .map(|row| row.job_id),
                );
                active.into_iter().map(|row| row.job_id).collect()
            }
            Self::External(is_held, _)
                if rows.iter().any(|row| row.status == JobStatus::Running) && is_held() =>
            {
                let newest = newest_running(store).await?;
                let running = rows.iter().filter(|row| row.status == JobStatus::Running);
                running
                    .filter(|row| row.parent().or(Some(row.job_id)) == newest)
                    .map(|row| row.job_id)
                    .collect()
            }
            Self::External(..) => BTreeSet::new(),
        };
        let view = |row: JobRow| JobView {
            is_led: led.contains(&row.job_id),
            is_queued: queued.contains(&row.job_id),
            row,
        };
        Ok(rows.into_iter().map(view).collect())
    }

    /// Watches a job from `from_seq`, if it is running in this process.
    pub(super) fn watch_local(&self, job_id: JobId, from_seq: u64) -> Option<JobWatch> {
        match self {
            Self::Local(shared) => shared.node.watch(job_id, from_seq),
            Self::External(..) => None,
        }
    }

    /// Returns the tenant of a job that runs in this process. This avoids querying the store, which would
    /// first apply all the frames that the run has just written.
    pub(super) fn tenant(&self, job_id: JobId) -> Option<TenantId> {
        match self {
            Self::Local(shared) => shared.node.tenant_of(job_id),
            Self::External(..) => None,
        }
    }

    /// Returns how a job's last run ended, if its journal does not record that.
    pub(super) fn unrecorded_end(&self, job_id: JobId) -> Option<JobEnd> {
        match self {
            // A cluster retries such a job, and eventually records the problem.
            Self::Local(shared) if !shared.cluster.is_shared() => shared.node.unjournaled_end(job_id),
            _ => None,
        }
    }

    /// Whether the cluster will resume a job that stopped on this node with `end`.
    pub(super) fn continues_after(&self, end: &JobEnd) -> bool {
        let is_cut_short = end.problem.is_some() || end.reason == Some(ReasonCode::Interrupted);
        is_cut_short && matches!(self, Self::Local(shared) if shared.cluster.is_shared())
    }

    /// Whether this is a cluster node that is shutting down or has lost its lease, so that watchers should switch to
    /// another.
    pub(super) fn is_leaving(&self) -> bool {
        let Self::Local(shared) = self else { return false };
        let is_over = !shared.is_serving.load(Ordering::SeqCst) || shared.node.has_ended();
        shared.cluster.is_shared() && (is_over || shared.cluster.is_lost())
    }

    /// Waits for more frames at the end of a job's journal. `next_seq` is the next frame's sequence number, and `looks` is
    /// the number of earlier polls.
    pub(super) async fn wait_at_tail(
        &self,
        store: &dyn Store,
        job_id: JobId,
        next_seq: u64,
        looks: u32,
    ) -> Result<JournalTail, StoreError> {
        if let Self::Local(shared) = self {
            return wait_at_tail_in_daemon(shared, job_id, next_seq, looks).await;
        }
        if looks.is_multiple_of(POLLS_PER_STATUS_CHECK) {
            let row = store.job(job_id).await?;
            let views = self.to_views(store, row.into_iter().collect()).await?;
            if !views.iter().any(|view| view.is_led) {
                return Ok(JournalTail::Ended);
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(JournalTail::MaybeMore)
    }
}

/// Returns the assignments of the given jobs that a node owns or is about to claim.
pub(super) async fn active_assignments(
    inner: &JobServiceInner,
    jobs: Vec<JobId>,
) -> Result<Vec<Assignment>, StoreError> {
    let is_claimed = inner.cluster.is_shared() || inner.is_serving.load(Ordering::SeqCst);
    if jobs.is_empty() || !is_claimed {
        return Ok(Vec::new());
    }
    let mut rows = inner.cluster.coordinator().assignments(jobs).await?;
    let now = inner.clock.now();
    rows.retain(|row| row.owner.is_some() || row.wake_at.is_some_and(|at| at <= now));
    Ok(rows)
}

/// Returns the assignments of the given jobs that are running or about to run.
async fn active_job_assignments(
    inner: &JobServiceInner,
    jobs: &[JobRow],
) -> Result<Vec<Assignment>, StoreError> {
    let (here, others): (Vec<_>, Vec<_>) = jobs.iter().partition(|job| inner.node.is_leading(job.job_id));
    // Ownership alone is not enough: a job keeps its owner for a moment after it has ended or paused for a
    // person.
    let may_run =
        |job: &&JobRow| inner.is_due(job) || job.status == JobStatus::Running && inner.cluster.is_shared();
    let active = active_assignments(
        inner,
        others.into_iter().filter(may_run).map(|job| job.job_id).collect(),
    )
    .await?;
    let here = here.into_iter().map(|job| Assignment {
        owner: Some(inner.cluster.node_id()),
        ..Assignment::new(job.job_id, job.tenant.clone())
    });
    Ok(here.chain(active).collect())
}

/// Waits at the end of the journal of a job that this daemon or its cluster may run.
async fn wait_at_tail_in_daemon(
    inner: &JobServiceInner,
    job_id: JobId,
    next_seq: u64,
    looks: u32,
) -> Result<JournalTail, StoreError> {
    let is_shared = inner.cluster.is_shared();
    loop {
        let changed = inner.job_changed.notified();
        let run = inner.node.watch(job_id, next_seq);
        if let Some(run) = run.filter(|_| !is_shared || inner.node.is_leading(job_id)) {
            return Ok(JournalTail::Run(run));
        }
        if active_assignments(inner, vec![job_id]).await?.is_empty() {
            return Ok(JournalTail::Ended);
        }
        if is_shared {
            tokio::time::sleep(REMOTE_POLL_INTERVAL * 2_u32.pow(looks.min(REMOTE_DOUBLINGS))).await;
            return Ok(JournalTail::MaybeMore);
        }
        changed.await;
    }
}

/// Returns the job that another process is running: the most recently updated running job, or its parent. All running jobs
/// are searched, because the process may have resumed an old one.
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
