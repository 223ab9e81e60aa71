//! The job service: submission, the concurrency limit, resumption after a restart, and draining.
//!
//! Tenant isolation is enforced in one module, [`tenant_scope`]. Every method that takes a job id goes through it, and a job
//! that the caller may not see is reported as missing. Operations that start or end a run execute in a detached task,
//! because a request's future is dropped when its connection breaks, and a run must not be left half started.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anthill_actors::metrics::record_refused_action;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId, TenantId};
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::calls::OpenCallCounts;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::cluster::Assignment;
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::services::{JobAdmission, JobControl, JobReads};
use anthill_contracts::ports::store::{JobRow, OpenJobs, Store, StoreError};
use anthill_text::line;
use blob_access::JobBlobIndex;
use claims::ClaimLoop;
use control::CallerJobControl;
use crash_loop::CrashLoopGuard;
use detached::DetachedTasks;
use futures::future::BoxFuture;
use idempotency::IdempotencyKeys;
use leads::LeadProcess;
use local_commands::LocalJobCommands;
use locks::KeyedLock;
use ownership::{HeldJobPolicy, Ownership};
use reads::CallerJobReads;
use routing::JobRouter;
use slots::{JobSlot, JobSlotPool, JobSlots, NoSlotReason};
use tenant_scope::TenantScope;
use tokio::sync::{Notify, OwnedMutexGuard};
use tracing::{info, warn};

use crate::services::cluster::Cluster;
use crate::services::rollouts::Rollouts;
use anthill_supervisors::node::{CallClaim, JobRun, Node, RunningJob};

mod actor_tree;
mod audit;
mod batches;
mod blob_access;
mod calls;
mod children;
mod claims;
mod comparison;
mod control;
mod crash_loop;
mod detached;
mod drain;
mod forks;
mod idempotency;
mod leads;
mod lessons;
mod local_commands;
mod locks;
mod ownership;
mod peers;
mod pending_writes;
mod queue;
mod reads;
mod remote_commands;
mod remote_text;
mod routing;
mod slots;
mod suspects;
mod tenant_scope;
#[cfg(test)]
mod test_journal;
#[cfg(test)]
mod testing;
mod wakeup;
mod watch;
mod why;

/// The end of the error message for a tenant that holds most of a node's slots.
const SLOTS_RESERVED: &str = "the remaining slots are reserved for other tenants";

/// The prefix of the pause message of a job that a daemon outside a cluster failed to run. The job stays paused until a
/// person resumes it or the daemon restarts.
pub const CANNOT_RUN: &str = "the daemon cannot run the job";

/// The pause detail of a job that waits for a node with the resources it needs.
pub const STRANDED: &str = "no node has the resources that the job needs";

/// Maximum number of characters of one text, such as a task's failure message, in a response that contains many.
const TEXT_CHARS_MAX: usize = 300;

/// The dependencies of a [`JobService`].
pub struct JobServiceArguments {
    /// The node that runs the jobs.
    pub node: Node,
    /// The daemons that share the jobs, which may be this one alone.
    pub cluster: Cluster,
    pub store: Arc<dyn Store>,
    /// The store of idempotency keys, crash loop records and the audit log. A daemon always has one. If it is `None`,
    /// idempotency keys are ignored.
    pub control: Option<Arc<dyn ControlStore>>,
    /// Decides which jobs each caller may submit.
    pub admission: Arc<dyn JobAdmission>,
    pub clock: Arc<dyn Clock>,
    /// Maximum number of concurrent jobs, at least 1. Further jobs are rejected with [`codes::SERVER_BUSY`].
    pub jobs_max: usize,
}

/// The service through which callers submit, read and change a node's jobs. Clones share their state.
#[derive(Clone)]
pub struct JobService {
    shared: Arc<JobServiceInner>,
    tasks: DetachedTasks,
}

/// The state that all callers of a [`JobService`] share.
struct JobServiceInner {
    node: Node,
    cluster: Cluster,
    store: Arc<dyn Store>,
    control: Option<Arc<dyn ControlStore>>,
    idempotency_keys: Option<IdempotencyKeys>,
    crash_loop: CrashLoopGuard,
    admission: Arc<dyn JobAdmission>,
    clock: Arc<dyn Clock>,
    slots: Arc<JobSlots>,
    /// A separate slot pool for the model endpoint's plain calls, which do not count against `slots`.
    call_slots: Arc<JobSlots>,
    locks: KeyedLock,
    ownership: Ownership,
    /// Wakes the claim loop.
    claim_wakeup: Notify,
    /// Wakes the watchers of jobs that are not running, when a job starts or is released.
    job_changed: Notify,
    /// Whether the service was opened and is not shutting down.
    is_serving: AtomicBool,
    /// The number of times that held jobs have been woken.
    hold_releases: AtomicU64,
    /// The number of child jobs that this node has assigned to a node, including itself.
    placements: AtomicUsize,
    blob_index: Arc<JobBlobIndex>,
    /// Only a daemon has rollouts.
    rollouts: OnceLock<Arc<Rollouts>>,
}

/// A permit to run a job until it next ends or pauses. It occupies one of the node's job slots.
struct JobPermit {
    shared: Arc<JobServiceInner>,
    /// The service's `hold_releases` counter when this permit was acquired. If the counter has changed by the time the job
    /// stops, the job may have missed a wake-up while it was pausing.
    hold_releases: u64,
    slot: JobSlot,
}

impl JobPermit {
    fn new(inner: &Arc<JobServiceInner>, slot: JobSlot) -> Self {
        Self {
            shared: Arc::clone(inner),
            hold_releases: inner.hold_releases.load(Ordering::SeqCst),
            slot,
        }
    }

    /// Waits for a run to end, releases its job, and reports the outcome to its rollout.
    async fn hold_until_end(self, JobRun { job_id, watch }: JobRun) {
        let rollouts = self.shared.rollouts.get().cloned();
        self.shared.job_changed.notify_waiters();
        let end = watch.into_end().await;
        let rivalled = end
            .detail
            .contains(Blocker::TABLE_CONFLICT)
            .then(|| Arc::downgrade(&self.shared));
        // Boxed, so that these futures take no memory while the job runs.
        Box::pin(self.release(job_id, end)).await;
        if let Some(rollouts) = rollouts {
            Box::pin(rollouts.record_end(job_id)).await;
        }
        if let Some(shared) = rivalled {
            Box::pin(pending_writes::resume_after_rival(shared, job_id)).await;
        }
    }

    async fn release(self, job_id: JobId, end: JobEnd) {
        let shared = &self.shared;
        let tenant = self.slot.tenant.clone();
        // Free the slot first: a CLI command has only one, and may already be responding to this job's pause.
        drop(self.slot);
        if let Some(problem) = &end.problem {
            return shared.release_failed(job_id, &tenant, problem).await;
        }
        shared.ownership.reset_failures(job_id);
        let _turn = shared.lock_job(job_id).await;
        if shared.node.is_leading(job_id) {
            return;
        }
        // Cancel a paused shadow job, because nobody will answer it or raise its budget.
        let is_stuck =
            job_id.is_shadow() && !matches!(end.reason, Some(ReasonCode::Held | ReasonCode::Interrupted));
        if end.status.is_terminal() || is_stuck && shared.node.cancel(job_id).await.is_ok() {
            return shared.assign(Assignment::new(job_id, tenant)).await;
        }
        // A hold may have been released while the job's last calls finished. The job was not paused yet, so the wake-up
        // skipped it.
        let is_missed = shared.hold_releases.load(Ordering::SeqCst) != self.hold_releases;
        let held = if is_missed {
            HeldJobPolicy::MayResume
        } else {
            HeldJobPolicy::Wait
        };
        // Acquire the job again, because a caller may have locked and released it since the run ended.
        if shared.acquire(job_id, &tenant).await.is_ok() {
            shared.release(job_id, &tenant, held).await;
        }
    }
}

impl JobService {
    /// Creates the service for a node that has already started.
    pub fn new(arguments: JobServiceArguments) -> Self {
        let is_alone = !arguments.cluster.is_shared();
        let shared = JobServiceInner {
            node: arguments.node,
            cluster: arguments.cluster,
            store: arguments.store,
            control: arguments.control.clone(),
            idempotency_keys: arguments.control.clone().map(IdempotencyKeys::new),
            crash_loop: CrashLoopGuard::new(arguments.control.filter(|_| is_alone)),
            call_slots: Arc::new(JobSlots::new(arguments.admission.calls_max())),
            admission: arguments.admission,
            clock: arguments.clock,
            slots: Arc::new(JobSlots::new(arguments.jobs_max)),
            locks: KeyedLock::default(),
            ownership: Ownership::default(),
            claim_wakeup: Notify::new(),
            job_changed: Notify::new(),
            is_serving: AtomicBool::default(),
            hold_releases: AtomicU64::default(),
            placements: AtomicUsize::default(),
            blob_index: Arc::default(),
            rollouts: OnceLock::new(),
        };
        let service = Self {
            shared: Arc::new(shared),
            tasks: DetachedTasks::default(),
        };
        service.host_children();
        service
    }

    /// Enables rollouts, which then choose the bundle version of new jobs and count their outcomes.
    pub fn set_rollouts(&self, rollouts: Arc<Rollouts>) {
        self.shared.rollouts.get_or_init(|| rollouts);
    }

    /// Changes the limit on concurrent jobs. Lowering it stops no running job; the excess slots disappear as jobs end.
    pub fn set_jobs_max(&self, jobs_max: usize) {
        self.shared.slots.set_jobs_max(jobs_max);
        self.shared.claim_wakeup.notify_one();
    }

    /// Starts the claim loop, and returns the number of jobs that earlier daemons left open.
    ///
    /// A single daemon finds these jobs in its journals and resumes them in about half of its slots, which leaves capacity
    /// for new jobs. If earlier daemons crashed repeatedly, it resumes the suspected jobs in groups, and quarantines the one
    /// that caused the crashes. A cluster node only resumes held jobs and returns 0, because the jobs of a departed node are
    /// already available for any node to claim.
    pub async fn open(&self) -> Result<usize, UserError> {
        let shared = &self.shared;
        let mut count = 0;
        if shared.cluster.is_shared() {
            remote_commands::serve(self);
            self.serve_children();
            self.serve_interrupts();
            shared.publish_card().await?;
            self.tasks.spawn(claims::refresh_card(Arc::clone(shared)));
            self.tasks.spawn(claims::stranded::watch(Arc::clone(shared)));
            self.tasks.spawn(claims::record_outages(Arc::clone(shared)));
            // This node's configuration may have raised a budget that jobs are waiting for.
            self.resume_held_jobs();
        } else {
            let started = shared.clock.mono();
            let (jobs, admitting_groups) = crash_loop::seed_open_jobs(Arc::clone(shared)).await?;
            let took = shared.clock.mono().saturating_sub(started);
            info!(jobs, ?took, "found the open jobs of earlier daemons");
            self.tasks.spawn(admitting_groups);
            count = jobs;
        }
        shared.is_serving.store(true, Ordering::SeqCst);
        self.tasks.spawn(ClaimLoop::new(Arc::clone(shared)).run());
        Ok(count)
    }

    /// Resumes, in the background, the jobs that wait because of a hold, an exhausted tenant budget or their tenant's
    /// job limit. The claim loop's slot limit applies, and jobs that would only pause again are skipped. Several nodes
    /// may call this for the same cause.
    pub fn resume_held_jobs(&self) {
        self.shared.claim_wakeup.notify_one();
        self.tasks.spawn(self.resume_held_jobs_future());
    }

    /// Like [`Self::resume_held_jobs`], but returns the work as a future, for example to follow [other
    /// work](Self::run_detached).
    pub fn resume_held_jobs_future(&self) -> impl Future<Output = ()> + Send + use<> {
        wakeup::wake_held(Arc::clone(&self.shared))
    }

    /// Returns a future that resumes the caller's jobs that paused because `provider` failed, or `None` if there are no
    /// such jobs.
    pub async fn resume_provider_jobs_future(
        &self,
        provider: &str,
        caller: &Caller,
    ) -> Result<Option<BoxFuture<'static, ()>>, UserError> {
        let jobs = wakeup::paused_by_provider(&self.shared, provider, caller).await?;
        if jobs.is_empty() {
            return Ok(None);
        }
        let shared = Arc::clone(&self.shared);
        let provider = provider.to_owned();
        let going_on = async move { wakeup::wake(&shared, jobs, Some(&provider)).await };
        Ok(Some(Box::pin(going_on)))
    }

    /// Runs `work` to completion even if the caller stops waiting, then runs the follow-up future that it returns.
    pub async fn run_detached<T, R>(
        &self,
        work: impl Future<Output = Result<(T, R), UserError>> + Send + 'static,
    ) -> Result<T, UserError>
    where
        T: Send + 'static,
        R: Future<Output = ()> + Send + 'static,
    {
        self.tasks.run_detached(work).await
    }

    /// Returns the number of running or starting jobs of each tenant.
    pub fn running_counts(&self) -> BTreeMap<TenantId, usize> {
        self.shared.slots.counts_by_tenant()
    }

    /// Counts the open jobs by tenant and pause reason.
    pub async fn open_jobs(&self) -> Result<OpenJobs, StoreError> {
        self.shared.store.open_jobs().await
    }

    /// Returns the calls that wait for a person, by tenant.
    pub async fn open_calls(&self) -> Result<BTreeMap<TenantId, OpenCallCounts>, StoreError> {
        self.shared.store.open_calls().await
    }

    /// Returns how long the first job in each tenant's queue has waited.
    pub async fn queue_ages(&self) -> Result<BTreeMap<TenantId, Duration>, StoreError> {
        self.shared.queue_ages().await
    }

    /// Returns the number of a tenant's jobs that are ready to run and that no node has claimed.
    pub async fn queue_length(&self, tenant: &TenantId) -> Result<usize, StoreError> {
        Ok(self.shared.tenant_queue(tenant).await?.waiting)
    }

    pub fn running_jobs(&self) -> Vec<RunningJob> {
        self.shared.node.running_jobs()
    }

    /// Whether any open job of `tenant` uses a bundle with this name.
    pub async fn is_bundle_in_use(&self, tenant: &TenantId, bundle: &str) -> Result<bool, UserError> {
        let is_its = |job: &JobRow| job.tenant == *tenant && job.bundle.as_deref() == Some(bundle);
        let found = wakeup::find_open(&*self.shared.store, is_its).await?;
        Ok(!found.is_empty())
    }

    pub fn admission(&self) -> &dyn JobAdmission {
        &*self.shared.admission
    }

    /// Claims the right to make the model call of a model endpoint job that runs on this node.
    pub fn claim_call(&self, job_id: JobId) -> Option<CallClaim> {
        self.shared.node.claim_call(job_id)
    }

    /// Returns the job's owner, if that is another node.
    pub async fn remote_owner(&self, job_id: JobId) -> Result<Option<NodeId>, UserError> {
        self.shared.remote_owner(job_id).await
    }

    /// Returns read access to the jobs that `caller` may see.
    pub fn reads(&self, caller: &Caller) -> Arc<dyn JobReads> {
        Arc::new(CallerJobReads(self.shared.tenant_scope(caller)))
    }

    /// Returns a handle with which `caller` submits, resumes, cancels and judges jobs.
    pub fn control(&self, caller: &Caller) -> Arc<dyn JobControl> {
        Arc::new(CallerJobControl(self.router(caller.clone())))
    }

    fn router(&self, caller: Caller) -> JobRouter {
        JobRouter {
            local: Arc::new(LocalJobCommands::new(caller, Arc::clone(&self.shared))),
            tasks: self.tasks.clone(),
        }
    }

    /// Permanently removes an ended job, unless its journal has grown past `last_seq`. Returns whether it was removed.
    /// A job with a corrupt journal is left for a person to inspect.
    pub async fn remove(&self, job_id: JobId, last_seq: u64) -> Result<bool, UserError> {
        let shared = &self.shared;
        // Lock the job, because a person may invalidate one of its tasks, which starts a new run.
        let _turn = shared.lock_job(job_id).await;
        let tenant = match shared.store.job(job_id).await {
            Ok(Some(row)) if !shared.node.is_leading(job_id) => row.tenant,
            // The removal below reports the corruption.
            Err(StoreError::Corrupt { .. }) => TenantId::default(),
            other => return Ok(other.map(|_| false)?),
        };
        match shared.acquire(job_id, &tenant).await {
            Err(problem) if problem.code == &codes::OWNER_CHANGED => return Ok(false),
            acquired => acquired?,
        };
        let removed = shared.store.remove(job_id, last_seq).await;
        match removed {
            Err(StoreError::OutOfOrder { .. }) => {
                shared.release(job_id, &tenant, HeldJobPolicy::MayResume).await;
            }
            _ => shared.assign(Assignment::new(job_id, tenant)).await,
        }
        match removed {
            Ok(()) => Ok(true),
            Err(StoreError::OutOfOrder { .. } | StoreError::NoJob { .. }) => Ok(false),
            Err(error @ StoreError::Corrupt { .. }) => {
                warn!(%job_id, %error, "cannot remove an ended job");
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Deletes the idempotency keys of jobs that were created before `before` and no longer exist.
    pub async fn prune_idempotency_keys(&self, before: Timestamp) -> Result<(), UserError> {
        match &self.shared.idempotency_keys {
            Some(submissions) => submissions.prune(&*self.shared.store, before).await,
            None => Ok(()),
        }
    }
}

/// Returns unrestricted read access to the stored jobs, which another process may be running. `is_held` returns whether
/// another process has locked the data directory, and may block on the disk.
pub fn stored_job_reads(
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    is_held: Arc<dyn Fn() -> bool + Send + Sync>,
) -> Arc<dyn JobReads> {
    Arc::new(CallerJobReads(TenantScope::new(
        Caller::owner(),
        store,
        Arc::default(),
        LeadProcess::External(is_held, clock),
    )))
}

impl JobServiceInner {
    /// Returns access to the jobs that `caller` may see.
    fn tenant_scope(self: &Arc<Self>, caller: &Caller) -> TenantScope {
        TenantScope::new(
            caller.clone(),
            Arc::clone(&self.store),
            Arc::clone(&self.blob_index),
            LeadProcess::Local(Arc::clone(self)),
        )
    }

    /// Takes the lock that serializes changes to a job and its ownership.
    async fn lock_job(&self, job_id: JobId) -> OwnedMutexGuard<()> {
        self.locks.lock(&job_id.to_string()).await
    }

    /// Runs an admission query on a blocking thread, because it may access the disk.
    async fn with_admission<T: Send + 'static>(
        &self,
        question: impl FnOnce(&dyn JobAdmission) -> T + Send + 'static,
    ) -> Result<T, UserError> {
        let admission = Arc::clone(&self.admission);
        let asking = tokio::task::spawn_blocking(move || question(&*admission));
        asking
            .await
            .map_err(|error| UserError::new(&codes::DEFECT, error))
    }

    /// Takes a permit to run this job. A call to the model endpoint takes it from the separate `call_slots` pool.
    fn take_permit(
        self: &Arc<Self>,
        job_id: JobId,
        caller: &Caller,
        tenant: &TenantId,
    ) -> Result<JobPermit, UserError> {
        if !job_id.is_call() || self.slots.is_closed() {
            return self.take_job_permit(caller, tenant);
        }
        let place = self
            .call_slots
            .take(JobSlotPool::All, tenant, None)
            .map_err(|_| {
                let most = self.call_slots.jobs_max();
                let message = format!(
                    "the limit of {most} concurrent model calls is reached: raise `serve.connections_max`"
                );
                UserError::new(&codes::SERVER_BUSY, message)
            })?;
        if caller.tenant.is_some()
            && !slots::leaves_enough_free(place.tenant_jobs, self.call_slots.available(JobSlotPool::All))
        {
            record_refused_action(tenant, "quota");
            let message = format!(
                "tenant `{tenant}` is making {} model calls, and {SLOTS_RESERVED}",
                place.tenant_jobs - 1
            );
            return Err(UserError::new(&codes::TENANT_LIMIT, message));
        }
        Ok(JobPermit::new(self, place))
    }

    /// Takes a permit for one more job of `tenant`. A caller with access to all tenants may use every slot; one that is
    /// limited to a tenant must leave some for the others.
    fn take_job_permit(self: &Arc<Self>, caller: &Caller, tenant: &TenantId) -> Result<JobPermit, UserError> {
        let most = self.admission.jobs_max(tenant);
        let place = self.slots.take(JobSlotPool::All, tenant, most).map_err(|full| {
            let message = match full {
                NoSlotReason::Tenant => {
                    record_refused_action(tenant, "quota");
                    return ownership::tenant_full_error(tenant, most);
                }
                NoSlotReason::Closed => "the node is stopping and accepts no new jobs".to_owned(),
                NoSlotReason::Node => format!(
                    "the limit of {} concurrent jobs is reached",
                    self.slots.jobs_max()
                ),
            };
            UserError::new(&codes::SERVER_BUSY, message)
        })?;
        if caller.tenant.is_some()
            && !slots::leaves_enough_free(place.tenant_jobs, self.slots.available(JobSlotPool::All))
        {
            record_refused_action(tenant, "quota");
            let message = format!(
                "tenant `{tenant}` is running {} jobs, and {SLOTS_RESERVED}",
                place.tenant_jobs - 1
            );
            return Err(UserError::new(&codes::TENANT_LIMIT, message));
        }
        Ok(JobPermit::new(self, place))
    }
}

/// Flattens a job's text to one line and truncates it to [`TEXT_CHARS_MAX`].
fn truncate_text(text: &str) -> String {
    line::shorten(text, TEXT_CHARS_MAX)
}
