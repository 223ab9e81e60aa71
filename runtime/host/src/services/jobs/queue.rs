//! Per-tenant job queues. A queued job is stored and ready to run, but no node owns it. The claim loop therefore starts it
//! like a job whose node has stopped: oldest first, and within its tenant's limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::ports::cluster::TenantQueue;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::StoreError;
use tokio::sync::OwnedMutexGuard;

use super::ownership::HeldJobPolicy;
use super::{JobPermit, JobServiceInner};

/// The limits of a tenant that has a queue.
#[derive(Debug, Clone, Copy)]
struct QueueLimits {
    jobs_max: usize,
    queue_max: usize,
}

impl QueueLimits {
    /// Fails if `jobs`, the number of running and waiting jobs, exceeds the tenant's limits.
    fn check(self, tenant: &TenantId, jobs: usize) -> Result<(), UserError> {
        let Self { jobs_max, queue_max } = self;
        if jobs <= jobs_max.saturating_add(queue_max) {
            return Ok(());
        }
        anthill_actors::metrics::record_refused_action(tenant, "quota");
        let message = format!(
            "the queue of tenant `{tenant}` is full: its `jobs_max` is {jobs_max}, and its `queue_max` is {queue_max}"
        );
        Err(UserError::new(&codes::TENANT_LIMIT, message))
    }
}

/// A new job that this node owns.
pub(super) struct NewJob {
    /// The job's permit, or `None` if it must be queued.
    pub(super) permit: Option<JobPermit>,
    /// The locks to hold until the job has started or been released.
    pub(super) guards: Vec<OwnedMutexGuard<()>>,
}

impl JobServiceInner {
    /// Takes a permit for a new job. Returns `None` if the job must be queued.
    pub(super) async fn take_permit_or_queue(
        self: &Arc<Self>,
        job_id: JobId,
        caller: &Caller,
        tenant: &TenantId,
    ) -> Result<Option<JobPermit>, UserError> {
        let Some(limits) = self.queue_limits(job_id, tenant) else {
            return self.take_permit(job_id, caller, tenant).map(Some);
        };
        let queue = self.tenant_queue(tenant).await?;
        limits.check(tenant, queue.running + queue.waiting + 1)?;
        if queue.waiting > 0 || queue.running >= limits.jobs_max {
            return Ok(None);
        }
        Ok(self.take_permit(job_id, caller, tenant).ok())
    }

    /// Acquires a new job, given the result of [`Self::take_permit_or_queue`].
    pub(super) async fn acquire_new(
        &self,
        job_id: JobId,
        tenant: &TenantId,
        room: Option<JobPermit>,
    ) -> Result<NewJob, UserError> {
        let limits = self.queue_limits(job_id, tenant);
        if let Some(room) = room {
            let guards = vec![self.lock_job(job_id).await];
            match self.acquire_to_run(job_id, tenant).await {
                // Another node has taken the tenant's last slot.
                Err(problem) if problem.code == &codes::TENANT_LIMIT && limits.is_some() => {}
                acquired => {
                    let permit = Some(room);
                    return acquired.map(|()| NewJob { permit, guards });
                }
            }
        }
        let name = format!("queue:{tenant}");
        let guards = vec![self.locks.lock(&name).await, self.lock_job(job_id).await];
        self.acquire(job_id, tenant).await?;
        // Count after acquiring, so that the count includes this job. Nodes that queue jobs concurrently then cannot
        // exceed the limit together.
        let checked = self
            .tenant_queue(tenant)
            .await
            .map_err(UserError::from)
            .and_then(|queue| {
                limits.map_or(Ok(()), |limits| {
                    limits.check(tenant, queue.running + queue.waiting)
                })
            });
        if checked.is_err() {
            self.release(job_id, tenant, HeldJobPolicy::MayResume).await;
        }
        checked.map(|()| NewJob { permit: None, guards })
    }

    /// Returns how long the first job of each queue has waited.
    pub(super) async fn queue_ages(&self) -> Result<BTreeMap<TenantId, Duration>, StoreError> {
        let mut ages = BTreeMap::new();
        for tenant in self.admission.queues().into_keys() {
            if let Some(job_id) = self.tenant_queue(&tenant).await?.first
                && let Some(job) = self.store.job(job_id).await?
            {
                let since = job.until.unwrap_or_default().max(job.updated_at);
                ages.insert(
                    tenant,
                    Duration::from_millis(self.clock.now().0.saturating_sub(since.0)),
                );
            }
        }
        Ok(ages)
    }

    /// Returns the total number of queued jobs of the tenants that are at their job limit.
    pub(super) async fn queued_at_limit(&self) -> Result<u64, StoreError> {
        let mut jobs = 0;
        for tenant in self.admission.queues().into_keys() {
            let queue = self.tenant_queue(&tenant).await?;
            if self
                .admission
                .jobs_max(&tenant)
                .is_some_and(|most| queue.running >= most)
            {
                jobs += queue.waiting as u64;
            }
        }
        Ok(jobs)
    }

    /// Returns the queue of a tenant.
    pub(super) async fn tenant_queue(&self, tenant: &TenantId) -> Result<TenantQueue, StoreError> {
        self.cluster
            .coordinator()
            .queue(tenant.clone(), self.clock.now())
            .await
    }

    /// Returns the queue limits for a new job, or `None` if it cannot be queued. A plain call is never
    /// queued, because its client would not wait, and a stopping node queues nothing.
    fn queue_limits(&self, job_id: JobId, tenant: &TenantId) -> Option<QueueLimits> {
        let queue_max = *self.admission.queues().get(tenant)?;
        let jobs_max = self.admission.jobs_max(tenant)?;
        (!job_id.is_call() && !self.slots.is_closed()).then_some(QueueLimits { jobs_max, queue_max })
    }
}
