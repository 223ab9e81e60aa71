//! The job slots of a node, counted by tenant and by pool.
//!
//! A job holds its slot from before its run starts until the run ends. Counting the jobs that have a lead would be a
//! race: two jobs that start at once could both see the last free slot.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::id::TenantId;

/// A tenant may run this many jobs for each job slot that remains free.
const JOBS_PER_FREE_SLOT: usize = 8;

/// The share of the slots that a job may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JobSlotPool {
    /// Every slot.
    All,
    /// Half of the slots, for the jobs that a single daemon resumes automatically. This leaves capacity for new jobs.
    Resumed,
    /// An additional eighth of the slots, reserved for tenants without a running job, because the other slots may be
    /// occupied for days.
    Spare,
}

/// The reason why a job gets no slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoSlotReason {
    /// The job's tenant is at its limit.
    Tenant,
    /// The node is draining.
    Closed,
    /// The node, or the pool, is at its limit.
    Node,
}

/// The job slots of a node.
pub(super) struct JobSlots(Mutex<JobSlotsState>);

#[derive(Default)]
struct JobSlotsState {
    jobs_max: usize,
    is_closed: bool,
    by_tenant: BTreeMap<TenantId, usize>,
    by_pool: [usize; 3],
}

/// One job's slot, which is freed on drop.
pub(super) struct JobSlot {
    slots: Arc<JobSlots>,
    pool: JobSlotPool,
    pub(super) tenant: TenantId,
    /// The number of slots that the tenant held just after acquiring this one.
    pub(super) tenant_jobs: usize,
}

impl JobSlotsState {
    fn available(&self, pool: JobSlotPool) -> usize {
        let share = match pool {
            _ if self.is_closed => 0,
            JobSlotPool::All => self.jobs_max,
            JobSlotPool::Resumed => (self.jobs_max / 2).max(1),
            JobSlotPool::Spare => self.jobs_max / 8,
        };
        let free = self.jobs_max.saturating_sub(self.by_pool.iter().sum());
        free.min(share.saturating_sub(self.by_pool[pool as usize]))
    }
}

impl JobSlots {
    /// Creates `jobs_max` slots, but at least one.
    pub(super) fn new(jobs_max: usize) -> Self {
        let places = Self(Mutex::default());
        places.set_jobs_max(jobs_max);
        places
    }

    /// Changes the number of slots. Jobs above the new limit keep theirs.
    pub(super) fn set_jobs_max(&self, jobs_max: usize) {
        self.state().jobs_max = jobs_max.max(1);
    }

    /// Returns the number of slots.
    pub(super) fn jobs_max(&self) -> usize {
        self.state().jobs_max
    }

    /// Takes a slot for a tenant, unless it already holds `tenant_jobs_max`.
    pub(super) fn take(
        self: &Arc<Self>,
        pool: JobSlotPool,
        tenant: &TenantId,
        tenant_jobs_max: Option<usize>,
    ) -> Result<JobSlot, NoSlotReason> {
        let mut slots = self.state();
        let tenant_jobs = slots.by_tenant.get(tenant).copied().unwrap_or_default() + 1;
        if tenant_jobs_max.is_some_and(|most| tenant_jobs > most) {
            return Err(NoSlotReason::Tenant);
        }
        if slots.available(pool) == 0 {
            return Err(if slots.is_closed {
                NoSlotReason::Closed
            } else {
                NoSlotReason::Node
            });
        }
        slots.by_tenant.insert(tenant.clone(), tenant_jobs);
        slots.by_pool[pool as usize] += 1;
        drop(slots);
        Ok(JobSlot {
            slots: Arc::clone(self),
            pool,
            tenant: tenant.clone(),
            tenant_jobs,
        })
    }

    /// Returns the number of free slots in a pool.
    pub(super) fn available(&self, pool: JobSlotPool) -> usize {
        self.state().available(pool)
    }

    /// Stops granting slots.
    pub(super) fn close(&self) {
        self.state().is_closed = true;
    }

    /// Whether [`Self::close`] was called.
    pub(super) fn is_closed(&self) -> bool {
        self.state().is_closed
    }

    /// Returns the number of slots that each tenant holds.
    pub(super) fn counts_by_tenant(&self) -> BTreeMap<TenantId, usize> {
        self.state().by_tenant.clone()
    }

    /// Returns the number of slots in use.
    pub(super) fn in_use(&self) -> usize {
        self.state().by_pool.iter().sum()
    }

    fn state(&self) -> MutexGuard<'_, JobSlotsState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a tenant with `jobs` jobs leaves enough free slots for others. A tenant's first job always passes this check.
/// Fixed per-tenant shares are not used, because they would be idle most of the time.
pub(super) const fn leaves_enough_free(jobs: usize, free: usize) -> bool {
    jobs <= 1 || jobs <= free.saturating_mul(JOBS_PER_FREE_SLOT)
}

impl Drop for JobSlot {
    fn drop(&mut self) {
        let mut slots = self.slots.state();
        slots.by_pool[self.pool as usize] -= 1;
        if let Some(jobs) = slots.by_tenant.get_mut(&self.tenant) {
            *jobs -= 1;
        }
        slots.by_tenant.retain(|_, jobs| *jobs > 0);
    }
}

#[cfg(test)]
mod tests;
