//! Going on with jobs that no caller resumes: those that an earlier daemon has left open, and paused ones whose time has come.
//!
//! A daemon is ready when it knows which jobs these are; going on with them takes as long as the jobs do. So they wait here,
//! and count as led meanwhile: a watcher waits for their run, a caller resumes them before their turn, or cancels them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::{JobFilter, JobRow, JobStatus, Store, StoreError};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::task::JoinSet;
use tracing::{debug, warn};

use super::{Room, Shared};
use anthill_supervisors::metrics;

/// Jobs that are read at once. A store with a damaged journal looks through all jobs for each page, so pages are large.
const PAGE_ROWS: usize = 10_000;

/// A job that is open.
pub(super) struct Open {
    pub(super) job_id: JobId,
    pub(super) tenant: TenantId,
    /// How much of it is [done].
    pub(super) done: u64,
    /// The provider over which it has paused, where a person lets it go on all the same.
    pub(super) provider: Option<String>,
    /// At how many deaths of the daemon in a row it ran and did not get on; `None` where other jobs are suspected of them.
    pub(super) deaths: Option<u32>,
}

impl Open {
    pub(super) fn of(row: JobRow) -> Self {
        Self {
            job_id: row.job_id,
            done: done(&row),
            provider: None,
            tenant: row.tenant,
            deaths: Some(0),
        }
    }
}

/// How much of a job is done, as a number that rises whenever the job gets on.
const fn done(row: &JobRow) -> u64 {
    row.spent.steps + row.tasks_succeeded
}

/// Jobs with which a daemon goes on by itself, and has not done so yet.
#[derive(Default)]
pub(super) struct Waiting(Mutex<BTreeMap<JobId, Option<watch::Sender<()>>>>);

impl Waiting {
    /// Takes jobs in.
    pub(super) fn add(&self, jobs: &[Open]) {
        let mut waiting = self.lock();
        for job in jobs {
            waiting.entry(job.job_id).or_default();
        }
    }

    /// Whether a job is one of them.
    pub(super) fn has(&self, job_id: JobId) -> bool {
        self.lock().contains_key(&job_id)
    }

    /// Lets a job go. Those who wait for its run look for it now.
    pub(super) fn remove(&self, job_id: JobId) {
        self.lock().remove(&job_id);
    }

    /// Lets all of them go.
    pub(super) fn clear(&self) {
        self.lock().clear();
    }

    /// Waits until a job is none of them.
    pub(super) async fn left(&self, job_id: JobId) {
        let gone = self.lock().get_mut(&job_id).map(|told| {
            // Most jobs have no watcher, so that a hundred thousand of them cost little.
            told.get_or_insert_with(|| watch::channel(()).0).subscribe()
        });
        if let Some(mut gone) = gone {
            // Nothing is ever sent: the sender is dropped when the job leaves.
            let _ = gone.changed().await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<JobId, Option<watch::Sender<()>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The jobs with which a daemon goes on when it starts, the oldest first, with their tenants. It notes when the time of others comes.
pub(super) async fn left_open(shared: &Shared) -> Result<Vec<Open>, StoreError> {
    find_open(&*shared.store, |job| goes_on_now(shared, job)).await
}

/// The jobs that have not ended for which this is so, the oldest first.
pub(super) async fn find_open(
    store: &dyn Store,
    is_wanted: impl Fn(&JobRow) -> bool + Send,
) -> Result<Vec<Open>, StoreError> {
    find(store, &[JobStatus::Running, JobStatus::Paused], is_wanted).await
}

/// Goes on with the jobs that have paused over held work or a used-up budget, but for those that would only do so again.
pub(super) async fn go_on_with_held(shared: Arc<Shared>) {
    // Before the look at the store: a job that pauses behind that look has missed it, and sees so.
    shared.liftings.fetch_add(1, Ordering::SeqCst);
    let is_free = |job: &JobRow| {
        let is_held = job.submitter.is_some() && job.reason == Some(ReasonCode::Held);
        is_held && !shared.waiting.has(job.job_id) && !shared.node.stops_again(job)
    };
    let found = find(&*shared.store, &[JobStatus::Paused], is_free).await;
    match found {
        Ok(jobs) => {
            shared.waiting.add(&jobs);
            go_on(shared, jobs).await;
        }
        Err(problem) => {
            warn!(%problem, "cannot list the jobs paused by a hold or limit; retrying in the next hour");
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
    let mut found = find(&*shared.store, &[JobStatus::Paused], is_its).await?;
    for job in &mut found {
        job.provider = Some(provider.to_owned());
    }
    Ok(found)
}

/// Goes on with jobs that a person wants to go on, but for those that are about to.
pub(super) async fn go_on_with_wanted(shared: Arc<Shared>, mut jobs: Vec<Open>) {
    jobs.retain(|job| !shared.waiting.has(job.job_id));
    shared.waiting.add(&jobs);
    go_on(shared, jobs).await;
}

/// Goes on with jobs whose time has come, as far as they still wait for that.
pub(super) async fn go_on_with_due(shared: Arc<Shared>, jobs: Vec<JobId>) {
    let mut open = Vec::new();
    for job_id in jobs {
        match open_row(&shared, job_id, None).await {
            Ok(row) => open.extend(row.map(Open::of)),
            Err(problem) => {
                warn!(%job_id, %problem, "cannot read a job that is due to resume; resume it with `anthill job resume`");
            }
        }
    }
    shared.waiting.add(&open);
    go_on(shared, open).await;
}

/// The jobs in some states for which this is so, the oldest first.
async fn find(
    store: &dyn Store,
    states: &[JobStatus],
    is_wanted: impl Fn(&JobRow) -> bool + Send,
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
            found.extend(page.into_iter().filter(&is_wanted).map(Open::of));
        }
    }
    // An id begins with the time at which it was made.
    found.sort_unstable_by_key(|job| job.job_id);
    Ok(found)
}

/// Whether a daemon goes on by itself with a job that it has taken in: the end of its process has stopped it, it was held
/// back, or the time is over for which it waits.
fn goes_on(job: &JobRow, now: Timestamp) -> bool {
    let is_due = match job.status {
        JobStatus::Running => true,
        JobStatus::Paused => {
            matches!(job.reason, Some(ReasonCode::Interrupted | ReasonCode::Held))
                || job.until.is_some_and(|until| until <= now)
        }
        JobStatus::Succeeded | JobStatus::Failed | JobStatus::Cancelled => false,
    };
    job.submitter.is_some() && is_due
}

/// The same, unless the job would only pause again. Notes when its time comes, also where that has come before and the clock
/// was set back.
fn goes_on_now(shared: &Shared, job: &JobRow) -> bool {
    let now = shared.clock.now();
    if let Some(until) = job.until.filter(|until| *until > now) {
        shared.timetable.note(until, job.job_id);
    }
    goes_on(job, now) && !shared.node.stops_again(job)
}

/// A job, where it still is one with which a daemon goes on by itself, or has paused over this provider: a caller may have been
/// faster.
async fn open_row(
    shared: &Shared,
    job_id: JobId,
    provider: Option<&str>,
) -> Result<Option<JobRow>, StoreError> {
    if shared.node.is_leading(job_id) {
        return Ok(None);
    }
    let job = shared.store.job(job_id).await?;
    let is_wanted = |job: &JobRow| provider.is_some() && job.provider.as_deref() == provider;
    Ok(job.filter(|job| is_wanted(job) || goes_on_now(shared, job)))
}

/// Goes on with jobs, each as soon as there is room, and with those of one tenant in their order. A tenant that has as many
/// jobs as it may keeps no other one waiting.
pub(super) async fn go_on(shared: Arc<Shared>, jobs: Vec<Open>) {
    let mut by_tenant: BTreeMap<TenantId, Vec<Open>> = BTreeMap::new();
    for job in jobs {
        by_tenant.entry(job.tenant.clone()).or_default().push(job);
    }
    let mut tenants = JoinSet::new();
    for of_tenant in by_tenant {
        tenants.spawn(go_on_in_order(Arc::clone(&shared), of_tenant));
    }
    while tenants.join_next().await.is_some() {}
}

async fn go_on_in_order(shared: Arc<Shared>, (tenant, jobs): (TenantId, Vec<Open>)) {
    let mut runs = JoinSet::new();
    for job in jobs {
        if !shared.waiting.has(job.job_id) {
            continue;
        }
        let Some(room) = own_room(&shared, &tenant).await else {
            debug!("the service is draining; the next daemon will resume the remaining jobs");
            // It may have drained before these jobs were taken in.
            shared.waiting.clear();
            break;
        };
        while runs.try_join_next().is_some() {}
        runs.spawn(go_on_with(job, room));
    }
    // Dropped here, a run that is about to begin would never end.
    while runs.join_next().await.is_some() {}
}

/// Waits for room for one more job with which the daemon goes on by itself; nothing where the service drains. The place is
/// taken last: while this waits for jobs of other tenants, callers may have it.
async fn own_room(shared: &Arc<Shared>, tenant: &TenantId) -> Option<(OwnedSemaphorePermit, Room)> {
    let jobs_max = || shared.admission.jobs_max(tenant);
    loop {
        shared.places.free(tenant, jobs_max).await;
        let spare = async {
            shared.places.free(tenant, || Some(1)).await;
            Arc::clone(&shared.spare_permits).acquire_owned().await
        };
        let (own_permit, is_spare) = tokio::select! {
            biased;
            permit = Arc::clone(&shared.own_permits).acquire_owned() => (permit.ok()?, false),
            permit = spare => (permit.ok()?, true),
        };
        let permit = Arc::clone(&shared.permits).acquire_owned().await.ok()?;
        // Another job of the tenant may have got a spare place meanwhile.
        let most = if is_spare { Some(1) } else { jobs_max() };
        if let Some(place) = shared.places.try_take(tenant, most) {
            return Some((own_permit, Room::new(shared, place, permit)));
        }
    }
}

/// Goes on with one job and keeps its room until the run ends.
async fn go_on_with(job: Open, (_own_permit, room): (OwnedSemaphorePermit, Room)) {
    let (shared, job_id) = (&Arc::clone(&room.shared), job.job_id);
    let turn = shared.turns.take(&job_id.to_string()).await;
    if !shared.waiting.has(job_id) {
        // A caller was faster.
        return;
    }
    // One that cannot be read is gone on with all the same: that says what is wrong.
    if matches!(open_row(shared, job_id, job.provider.as_deref()).await, Ok(None)) {
        // A caller was faster, or work is held back again.
        shared.waiting.remove(job_id);
        return;
    }
    // Before its journal is read, which may be what ends the daemon.
    shared.starts.begins(&job).await;
    let resumed = shared.node.resume(job_id, None).await;
    shared.waiting.remove(job_id);
    drop(turn);
    match resumed {
        Ok(run) => room.follow(run).await,
        Err(_) if shared.permits.is_closed() => {}
        Err(problem) => {
            warn!(%job_id, %problem, "cannot resume an open job; resume it with `anthill job resume`");
            metrics::job_left();
        }
    }
    shared.starts.ends(job_id).await;
}

#[cfg(test)]
mod tests;
