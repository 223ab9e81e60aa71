//! Per-tenant concurrency limits, so that one tenant cannot starve the others.
//!
//! A single limit for all callers would be filled by the busiest one. Here each tenant has its own, and the callers
//! with access to all tenants count as one more tenant.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use anthill_contracts::id::TenantId;
use tokio::sync::Semaphore;

/// A semaphore for each tenant, which exists only while its permits are held or awaited.
pub struct TenantSemaphores<Holder = TenantId> {
    permits_per_tenant: usize,
    tenants: Mutex<BTreeMap<Option<Holder>, Weak<Semaphore>>>,
}

impl<Holder: Ord + Clone> TenantSemaphores<Holder> {
    /// Creates a set in which each tenant has `permits_per_tenant` permits.
    pub fn new(permits_per_tenant: usize) -> Self {
        Self {
            permits_per_tenant,
            tenants: Mutex::default(),
        }
    }

    /// Returns a separate set with half as many permits per tenant.
    pub(crate) fn with_half_permits(&self) -> Self {
        Self::new((self.permits_per_tenant / 2).max(1))
    }

    /// Returns a tenant's semaphore, which lives as long as any of its permits.
    pub fn semaphore(&self, tenant: Option<&Holder>) -> Arc<Semaphore> {
        let mut tenants = self.tenants.lock().unwrap_or_else(PoisonError::into_inner);
        tenants.retain(|_, room| room.strong_count() > 0);
        if let Some(room) = tenants.get(&tenant.cloned()).and_then(Weak::upgrade) {
            return room;
        }
        let room = Arc::new(Semaphore::new(self.permits_per_tenant));
        tenants.insert(tenant.cloned(), Arc::downgrade(&room));
        room
    }
}

#[cfg(test)]
mod tests;
