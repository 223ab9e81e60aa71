//! Which jobs have a lead, as far as it can be known from here.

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

/// How often a job of another process is asked for news.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// How many such looks there are for each one at whether it still runs, which costs a walk over its journal.
const LOOKS_PER_STATUS: u32 = 10;

/// The first wait for news of a job on another node. It doubles while the job is quiet.
const REMOTE_WAIT: Duration = Duration::from_millis(25);

/// How often it doubles.
const REMOTE_DOUBLINGS: u32 = 4;

/// Running jobs that are read at once.
const PAGE_ROWS: usize = 1000;

/// Who leads jobs.
pub(super) enum Leads {
    /// The node of this process, and the other nodes of its cluster.
    Own(Arc<Shared>),
    /// Another process, if this says that one holds the data directory. It carries out one job: any other one that says
    /// that it runs lost its process before it could say how it ended. The clock is that of this process.
    Other(Arc<dyn Fn() -> bool + Send + Sync>, Arc<dyn Clock>),
}

/// What comes behind everything that is recorded of a job.
pub(super) enum Following {
    /// A run in this process, which tells all of it.
    Run(JobWatch),
    /// There may be something by now.
    More,
    /// Nothing, unless the job is resumed.
    Nothing,
}

impl Leads {
    /// Jobs with what is known of their leads.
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

    /// The run of a job in this process, from a frame on, where one is under way.
    pub(super) fn run(&self, job_id: JobId, from_seq: u64) -> Option<JobWatch> {
        match self {
            Self::Own(shared) => shared.node.watch(job_id, from_seq),
            Self::Other(..) => None,
        }
    }

    /// The tenant of a job that has a run in this process. The store knows that of every job, but would first take in all that
    /// a run has just written.
    pub(super) fn tenant(&self, job_id: JobId) -> Option<TenantId> {
        match self {
            Self::Own(shared) => shared.node.tenant_of(job_id),
            Self::Other(..) => None,
        }
    }

    /// How the last run of a job ended, where its journal does not tell it.
    pub(super) fn untold_end(&self, job_id: JobId) -> Option<JobEnd> {
        match self {
            // A cluster retries such a job, and in the end records the problem.
            Self::Own(shared) if !shared.cluster.is_shared() => shared.node.untold_end(job_id),
            _ => None,
        }
    }

    /// Whether the cluster continues a job whose run on this node has ended like this.
    pub(super) fn continues_after(&self, end: &JobEnd) -> bool {
        let is_cut_short = end.problem.is_some() || end.reason == Some(ReasonCode::Interrupted);
        is_cut_short && matches!(self, Self::Own(shared) if shared.cluster.is_shared())
    }

    /// Whether this is a node of a cluster that is shutting down or has lost its lease, so that watchers should ask another.
    pub(super) fn is_leaving(&self) -> bool {
        let Self::Own(shared) = self else { return false };
        let is_over = !shared.is_serving.load(Ordering::SeqCst) || shared.node.has_ended();
        shared.cluster.is_shared() && (is_over || shared.cluster.is_lost())
    }

    /// Waits for what comes behind the last frame of a job; `next_seq` is the number of the next one, and `looks` says how
    /// often that was asked before.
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

/// Returns the rows of those of these jobs that a node owns or is about to claim.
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

/// Returns the rows of those of these jobs that run or are about to.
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

/// Waits for what follows the last frame of a job that this daemon or its cluster may run.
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

/// The job that another process works on. It may have been submitted long before the others, and resumed, so every page is
/// looked through.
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
