//! Job ownership: a node acquires a job before writing to it. When it releases the job, it stores the job's wake time, which
//! is when some node should resume it.
//!
//! Every function here that takes a job expects the caller to hold the job's lock, so that a release never
//! undoes a later acquisition by the same node. Writes use the database handle that retries until the outcome
//! is known, so a lost reply cannot strand a job.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::event::LABELS_FORMAT;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::{Acquisition, AcquisitionOutcome, Assignment, Resources};
use anthill_contracts::ports::store::{JobRow, JobStatus, StoreError};
use anthill_supervisors::metrics;
use tracing::warn;

use super::{CANNOT_RUN, JobServiceInner};

/// The number of failed runs after which a cluster node quarantines a job.
const FAILURES_MAX: u32 = 3;

/// The delay before a job that failed to run is offered to the cluster again.
const FAILURE_DELAY: Duration = Duration::from_secs(1);

/// The delay before retrying to acquire a job whose tenant is at its job limit. The retry is needed because a caller may see
/// one job end, and submit another, just before the node releases the first.
const RELEASE_DELAY: Duration = Duration::from_millis(100);

/// Whether a job that a hold or a tenant's budget has paused may be claimed again once its node releases it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HeldJobPolicy {
    /// The job has just been blocked, and waits.
    Wait,
    /// The job may be claimed, unless it would only pause again.
    MayResume,
}

/// The bookkeeping of a node's acquisitions and releases.
#[derive(Default)]
pub(super) struct Ownership {
    /// Assignments that are waiting for the next write.
    pending: Mutex<Vec<Assignment>>,
    writing: tokio::sync::Mutex<()>,
    /// Each job's number of consecutive runs that failed on this node for a reason that its journal does not record.
    failures: Mutex<BTreeMap<JobId, u32>>,
}

impl Ownership {
    /// Resets a job's count of failed runs.
    pub(super) fn reset_failures(&self, job_id: JobId) {
        lock(&self.failures).remove(&job_id);
    }
}

impl JobServiceInner {
    /// Makes this node the owner of a job. Fails with [`codes::OWNER_CHANGED`] if another node owns it.
    pub(super) async fn acquire(&self, job_id: JobId, tenant: &TenantId) -> Result<Assignment, UserError> {
        self.acquire_within(job_id, tenant, None).await
    }

    /// Acquires a job in order to run it, enforcing its tenant's limit across all nodes.
    pub(super) async fn acquire_to_run(&self, job_id: JobId, tenant: &TenantId) -> Result<(), UserError> {
        // A single daemon's slots already enforce the limit.
        let most = self
            .admission
            .jobs_max(tenant)
            .filter(|_| self.cluster.is_shared() && !job_id.is_call());
        match self.acquire_within(job_id, tenant, most).await {
            Err(problem) if problem.code == &codes::TENANT_LIMIT => tokio::time::sleep(RELEASE_DELAY).await,
            outcome => return outcome.map(drop),
        }
        let acquired = self.acquire_within(job_id, tenant, most).await;
        acquired.map(drop).inspect_err(|problem| {
            if problem.code == &codes::TENANT_LIMIT {
                anthill_actors::metrics::record_refused_action(tenant, "quota");
            }
        })
    }

    async fn acquire_within(
        &self,
        job_id: JobId,
        tenant: &TenantId,
        tenant_jobs_max: Option<usize>,
    ) -> Result<Assignment, UserError> {
        let acquisition = Acquisition {
            node_id: self.cluster.node_id(),
            job_id,
            tenant: tenant.clone(),
            tenant_jobs_max,
        };
        match self.cluster.retrying_coordinator().acquire(acquisition).await? {
            AcquisitionOutcome::Granted(assignment) => Ok(assignment),
            AcquisitionOutcome::Owned(owner) => Err(StoreError::Owned { job_id, owner }.into()),
            AcquisitionOutcome::TenantFull => Err(tenant_full_error(tenant, tenant_jobs_max)),
        }
    }

    /// Releases a job with the wake time computed from its journal. Does nothing if the job is running here.
    pub(super) async fn release(&self, job_id: JobId, tenant: &TenantId, held: HeldJobPolicy) {
        if self.node.is_leading(job_id) {
            return;
        }
        let mut released = Assignment::new(job_id, tenant.clone());
        released.wake_at = match self.node.row(job_id).await {
            Ok(row) => self.wake_time(&row, held),
            Err(problem) if problem.code == &codes::JOB_NOT_FOUND => None,
            // Make the job due, so that the node that claims it reports the problem.
            Err(_) => Some(self.clock.now()),
        };
        if self.has_given_up(job_id) {
            released.wake_at = None;
        }
        if released.wake_at.is_some() {
            // If this fails, the first node to claim the job computes its needs.
            released.needs = self.stored_job_needs(job_id).await.unwrap_or_default();
        }
        self.assign(released).await;
    }

    /// Stores the assignment of a job that this node owns. Assignments that arrive during a write are batched into the
    /// next one.
    pub(super) async fn assign(&self, row: Assignment) {
        lock(&self.ownership.pending).push(row);
        let writing = self.ownership.writing.lock().await;
        let rows = std::mem::take(&mut *lock(&self.ownership.pending));
        if rows.is_empty() {
            return;
        }
        let wakes = rows.iter().any(|row| row.wake_at.is_some());
        // Stop retrying if this node has left the cluster, because its jobs are then due anyway.
        while let Err(problem) = self
            .cluster
            .retrying_coordinator()
            .assign(self.cluster.node_id(), rows.clone())
            .await
            && self.cluster.is_shared()
            && !self.cluster.is_lost()
        {
            warn!(%problem, "cannot release jobs; retrying");
            tokio::time::sleep(FAILURE_DELAY).await;
        }
        drop(writing);
        if wakes && self.cluster.is_shared() {
            self.cluster.poll_now();
        }
        self.job_changed.notify_waiters();
        self.claim_wakeup.notify_one();
    }

    /// Releases a job whose run failed for a reason that its journal does not record. Takes the job's lock itself.
    ///
    /// A single daemon leaves the job stopped until a person resumes it or the daemon restarts. A cluster instead retries
    /// the job and eventually quarantines it, which records the problem. This is because a cluster never restarts as a
    /// whole, and the other nodes cannot see an unrecorded problem.
    pub(super) async fn release_failed(&self, job_id: JobId, tenant: &TenantId, problem: &UserError) {
        let is_shared = self.cluster.is_shared();
        let passing = [
            &codes::FENCED,
            &codes::OWNER_CHANGED,
            &codes::DATABASE_UNAVAILABLE,
        ];
        if !is_shared || !(self.slots.is_closed() || passing.contains(&problem.code)) {
            *lock(&self.ownership.failures).entry(job_id).or_default() += 1;
            if is_shared && !self.has_given_up(job_id) {
                warn!(%job_id, %problem, "cannot run the job on this node");
                tokio::time::sleep(FAILURE_DELAY).await;
            }
        }
        let _turn = self.lock_job(job_id).await;
        if self.node.is_leading(job_id) {
            return;
        }
        // Retry, because nothing else would release a job that this node still owns.
        while let Err(problem) = self.acquire(job_id, tenant).await {
            if problem.code == &codes::OWNER_CHANGED
                || !is_shared
                || self.cluster.is_lost()
                || self.slots.is_closed()
            {
                return;
            }
            warn!(%job_id, %problem, "cannot release the job; retrying");
            tokio::time::sleep(FAILURE_DELAY).await;
        }
        if is_shared && self.has_given_up(job_id) {
            let UserError { code, message } = problem.clone().for_callers();
            let why = format!(
                "the job failed to run {FAILURES_MAX} times: {}: {message}",
                code.id
            );
            self.quarantine(job_id, why).await;
        } else if !is_shared {
            self.record_failure(job_id, problem).await;
        }
        self.release(job_id, tenant, HeldJobPolicy::MayResume).await;
    }

    /// Journals why a single daemon cannot run a job, so that people are notified. The daemon resumes the job after a
    /// restart.
    async fn record_failure(&self, job_id: JobId, problem: &UserError) {
        let of_store = [
            &codes::DISK_FULL,
            &codes::STORE_STOPPED,
            &codes::STORE_BUSY,
            &codes::JOURNAL_GONE,
            &codes::DATA_CORRUPT,
            &codes::DATA_TOO_NEW,
            &codes::FENCED,
        ];
        if of_store.contains(&problem.code) || self.slots.is_closed() || self.node.has_ended() {
            return;
        }
        let UserError { code, message } = problem.clone().for_callers();
        let detail = format!("{CANNOT_RUN}: {}: {message}", code.id);
        // A held job stays held, so that the next reload retries it.
        let is_new = |job: JobRow| {
            should_auto_resume(&job, self.clock.now())
                && job.reason != Some(ReasonCode::Held)
                && job.detail.as_ref() != Some(&detail)
        };
        if self.node.row(job_id).await.is_ok_and(is_new)
            && let Err(problem) = self.node.interrupt(job_id, &detail).await
        {
            warn!(%job_id, %problem, "cannot pause the job");
        }
    }

    /// Pauses an owned job until a person resumes it, unless it has ended.
    pub(super) async fn quarantine(&self, job_id: JobId, why: String) {
        let row = self.node.row(job_id).await;
        if row.is_ok_and(|row| row.status.is_terminal()) || job_id.is_child() {
            return;
        }
        warn!(%job_id, why, "setting the job aside; it must now be resumed manually");
        match self.node.quarantine(job_id, why).await {
            Ok(()) => self.ownership.reset_failures(job_id),
            Err(problem) => {
                warn!(%job_id, %problem, "cannot pause the job");
                lock(&self.ownership.failures).insert(job_id, FAILURES_MAX);
            }
        }
        metrics::job_not_resumed();
    }

    /// Pauses an owned job for which [`is_abandoned`] is true, so that it no longer appears to be running.
    pub(super) async fn pause_abandoned(&self, job_id: JobId) {
        let why = "its process died, and the daemon does not resume a job that was started without it";
        if let Err(problem) = self.node.interrupt(job_id, why).await {
            warn!(%job_id, %problem, "cannot pause the job");
        }
    }

    /// Returns the time from which a node should resume a job that has no lead.
    pub(super) fn wake_time(&self, job: &JobRow, held: HeldJobPolicy) -> Option<Timestamp> {
        let now = self.clock.now();
        let is_over = job.until.is_some_and(|until| until <= now);
        let waits = job.reason == Some(ReasonCode::Held) && held == HeldJobPolicy::Wait && !is_over;
        if should_auto_resume(job, now) && !waits && !self.node.stops_again(job) {
            // Use the submission time, so that the oldest job is claimed first.
            return Some(job.submitted_at.min(now));
        }
        let is_timed = job.status == JobStatus::Paused && job.submitter.is_some() && !job.job_id.is_child();
        job.until.filter(|until| is_timed && *until > now)
    }

    /// Whether a node should resume a job now.
    pub(super) fn is_due(&self, job: &JobRow) -> bool {
        let wake_at = self.wake_time(job, HeldJobPolicy::MayResume);
        wake_at.is_some_and(|at| at <= self.clock.now()) && !self.has_given_up(job.job_id)
    }

    fn has_given_up(&self, job_id: JobId) -> bool {
        let most = if self.cluster.is_shared() { FAILURES_MAX } else { 1 };
        lock(&self.ownership.failures).get(&job_id) >= Some(&most)
    }

    /// Returns the resources that a stored job needs. The set is empty on a single daemon.
    pub(super) async fn stored_job_needs(&self, job_id: JobId) -> Result<Resources, UserError> {
        if !self.cluster.is_shared() {
            return Ok(Resources::new());
        }
        match self.store.spec(job_id).await? {
            Some(spec) => self.needs(JobSpec::clone(&spec)).await,
            None => Ok(Resources::new()),
        }
    }

    /// Returns the resources that a job needs.
    pub(super) async fn needs(&self, spec: JobSpec) -> Result<Resources, UserError> {
        let mut needs = self
            .with_admission(move |admission| admission.needs(&spec))
            .await?;
        let is_secret = |need: &String| need.starts_with("secret:");
        // Nodes of the previous version can never meet a need for a secret.
        if needs.iter().any(is_secret) && !self.cluster.allows_format(LABELS_FORMAT).await? {
            needs.retain(|need| !is_secret(need));
        }
        Ok(needs)
    }

    /// Returns the subset of `needs` that this node does not meet.
    pub(super) async fn unmet_needs(&self, needs: &Resources) -> Result<Resources, UserError> {
        if needs.is_empty() {
            return Ok(Resources::new());
        }
        let asked = needs.clone();
        Ok(needs - &self.with_admission(|admission| admission.met(asked)).await?)
    }
}

/// Returns the error for a tenant that is at its limit of concurrent jobs.
pub(super) fn tenant_full_error(tenant: &TenantId, jobs_max: Option<usize>) -> UserError {
    let most = jobs_max.unwrap_or_default();
    let message = format!("tenant `{tenant}` has reached its limit of concurrent jobs: {most}");
    UserError::new(&codes::TENANT_LIMIT, message)
}

/// Whether a job without a lead is recorded as running, although no daemon will resume it.
pub(super) fn is_abandoned(job: &JobRow) -> bool {
    job.status == JobStatus::Running && job.submitter.is_none()
}

/// Whether a daemon resumes a job automatically. It does so if the job's process stopped, a hold paused the job, or the
/// job's wait is over.
fn should_auto_resume(job: &JobRow, now: Timestamp) -> bool {
    let is_due = match job.status {
        JobStatus::Running => true,
        JobStatus::Paused => {
            matches!(job.reason, Some(ReasonCode::Interrupted | ReasonCode::Held))
                || job.until.is_some_and(|until| until <= now)
        }
        JobStatus::Succeeded | JobStatus::Failed | JobStatus::Cancelled => false,
    };
    // Only its parent resumes a child.
    job.submitter.is_some() && is_due && !job.job_id.is_child()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
