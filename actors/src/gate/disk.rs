//! What the jobs of a tenant may take on the disk, so that its neighbours find room whatever it does.
//!
//! One sum decides three things. From three quarters of its quota on, the oldest ended jobs of a tenant go before their time;
//! at the quota no further job of it begins; and a quarter above it, its jobs pause rather than fill the disk. The store knows
//! what each job takes and is asked for it once a second at most, and less often for a tenant with many jobs and much room. To count here what jobs write was rejected: what they have
//! written before would have to be read anyway, after each start and each removal.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::obstacle::Obstacle;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::store::{JobRow, Store, StoreError};
use tokio::sync::Notify;

use crate::metrics;

/// The shortest time for which a sum counts.
const KNOWN_FOR: Duration = Duration::from_secs(1);

/// The assumed maximum rate at which a tenant's jobs grow.
const BYTES_PER_MS_MAX: u64 = 16 * 1024;

/// The time for which a sum counts, for each job that was read for it. Every node checks the quotas of all busy tenants, so
/// that must read far fewer jobs a second than a person's report may.
const REPORT_MS_PER_JOB: u64 = 1;
const CHECK_MS_PER_JOB: u64 = 50;

/// The size of a tenant's jobs.
#[derive(Debug, Clone, Copy)]
struct Usage {
    /// The monotonic time at which it was read.
    at: Duration,
    bytes: u64,
    jobs: u64,
}

impl Usage {
    /// Returns the time for which it counts: this long for each job that was read, unless the quota could be reached sooner.
    fn lifetime(self, quota: Option<u64>, ms_per_job: u64) -> Duration {
        let room = quota.unwrap_or(u64::MAX).saturating_sub(self.bytes);
        Duration::from_millis((self.jobs * ms_per_job).min(room / BYTES_PER_MS_MAX)).max(KNOWN_FOR)
    }
}

/// How many bytes the jobs of tenants may take.
#[derive(Debug, Clone, Default)]
pub struct DiskQuotas {
    /// Those of each tenant that is not named; `None` where only the disk limits them.
    pub usual: Option<u64>,
    /// Those of these tenants.
    pub tenants: BTreeMap<TenantId, u64>,
}

/// How much of its quota a tenant takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fill {
    /// There is room for another job.
    Free,
    /// There is none.
    Full,
    /// Jobs that run have taken far more since then.
    Over,
}

impl Fill {
    const fn of(taken: u64, quota: u64) -> Self {
        if taken < quota {
            Self::Free
        } else if taken < quota.saturating_add(quota / 4) {
            Self::Full
        } else {
            Self::Over
        }
    }
}

/// What tenants take on the disk of a node.
pub struct Disk {
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    quotas: Mutex<DiskQuotas>,
    /// The last sum of each tenant.
    known: Mutex<BTreeMap<TenantId, Usage>>,
    /// Told whenever a tenant is refused something.
    refused: Notify,
}

impl Disk {
    /// The disk of this store, with these quotas.
    pub fn new(quotas: DiskQuotas, store: Arc<dyn Store>, clock: Arc<dyn Clock>) -> Self {
        Self {
            store,
            clock,
            quotas: Mutex::new(quotas),
            known: Mutex::default(),
            refused: Notify::new(),
        }
    }

    /// Lets other quotas hold.
    pub fn set_quotas(&self, quotas: DiskQuotas) {
        *lock(&self.quotas) = quotas;
    }

    /// Whether any tenant has a quota.
    pub fn has_quotas(&self) -> bool {
        let quotas = lock(&self.quotas);
        quotas.usual.is_some() || !quotas.tenants.is_empty()
    }

    /// Asks for all sums anew: jobs were removed.
    pub async fn look_again(&self) {
        for tenant in self.tenants() {
            self.look(&tenant).await;
        }
    }

    /// Whether a held job would only pause again, for want of room. Each try would cost it agents, and write to the disk.
    pub(super) fn stop_again(&self, job: &JobRow) -> bool {
        job.reason == Some(ReasonCode::Held) && self.is_over(&job.tenant)
    }

    /// Waits until a tenant is refused something, or has been since this was last asked. One whose jobs cannot go on for want of room
    /// is refused all the time.
    pub async fn refuses(&self) {
        if !self.tenants().iter().any(|tenant| self.is_over(tenant)) {
            self.refused.notified().await;
        }
    }

    /// How many bytes of a tenant's ended jobs have to go, so that there is room for new ones.
    pub async fn surplus(&self, tenant: &TenantId) -> Result<u64, StoreError> {
        let Some(quota) = self.quota(tenant) else {
            return Ok(0);
        };
        let (bytes, _) = self.store.total_size(tenant.clone()).await?;
        Ok(surplus(bytes, quota))
    }

    /// Returns the surplus of a tenant whose jobs take this many bytes.
    pub fn surplus_at(&self, tenant: &TenantId, bytes: u64) -> u64 {
        self.quota(tenant).map_or(0, |quota| surplus(bytes, quota))
    }

    /// How many bytes the jobs of a tenant take, and how many they may.
    pub async fn usage(&self, tenant: &TenantId) -> (u64, Option<u64>) {
        (self.taken(tenant, REPORT_MS_PER_JOB).await, self.quota(tenant))
    }

    /// Refuses another job of a tenant that has filled its quota.
    pub(super) async fn admit(&self, tenant: &TenantId) -> Result<(), UserError> {
        let Some(quota) = self.filled(tenant, Fill::Full).await else {
            return Ok(());
        };
        let message = format!("the jobs of tenant `{tenant}` have reached their disk quota of {quota} bytes");
        Err(UserError::new(&codes::TENANT_FULL, message))
    }

    /// Refuses to go on with a job of a tenant that takes far more than its quota.
    pub(super) async fn go_on(&self, tenant: &TenantId) -> Result<(), Box<Obstacle>> {
        let Some(quota) = self.filled(tenant, Fill::Over).await else {
            return Ok(());
        };
        let words = format!(
            "{}: the tenant's jobs far exceed their disk quota of {quota} bytes",
            codes::TENANT_FULL.id
        );
        Err(Box::new(Obstacle::Other(words)))
    }

    /// The quota of a tenant that has filled it at least so far.
    async fn filled(&self, tenant: &TenantId, least: Fill) -> Option<u64> {
        let quota = self.quota(tenant)?;
        if Fill::of(self.taken(tenant, CHECK_MS_PER_JOB).await, quota) < least {
            return None;
        }
        metrics::refused_action(tenant, "quota");
        self.refused.notify_one();
        Some(quota)
    }

    /// The tenants whose sums are known.
    fn tenants(&self) -> Vec<TenantId> {
        lock(&self.known).keys().cloned().collect()
    }

    /// Whether a tenant took far more than its quota when that was last looked at.
    fn is_over(&self, tenant: &TenantId) -> bool {
        let taken = lock(&self.known).get(tenant).map(|usage| usage.bytes);
        let known = taken.zip(self.quota(tenant));
        known.is_some_and(|(taken, quota)| Fill::of(taken, quota) == Fill::Over)
    }

    fn quota(&self, tenant: &TenantId) -> Option<u64> {
        let quotas = lock(&self.quotas);
        quotas.tenants.get(tenant).copied().or(quotas.usual)
    }

    async fn taken(&self, tenant: &TenantId, ms_per_job: u64) -> u64 {
        match self.known(tenant, ms_per_job) {
            Some(taken) => taken,
            None => self.look(tenant).await,
        }
    }

    async fn look(&self, tenant: &TenantId) -> u64 {
        let at = self.clock.mono();
        // A sum that cannot be read refuses nothing: the store itself says when nothing can be written.
        let (bytes, jobs) = self.store.total_size(tenant.clone()).await.unwrap_or_default();
        lock(&self.known).insert(tenant.clone(), Usage { at, bytes, jobs });
        bytes
    }

    /// The sum that counts for a tenant; nothing where the caller has to ask for it. Others go by the old one meanwhile.
    fn known(&self, tenant: &TenantId, ms_per_job: u64) -> Option<u64> {
        let now = self.clock.mono();
        let quota = self.quota(tenant);
        let mut known = lock(&self.known);
        let usage = known.get_mut(tenant)?;
        if now.saturating_sub(usage.at) < usage.lifetime(quota, ms_per_job) {
            return Some(usage.bytes);
        }
        usage.at = now;
        None
    }
}

/// What a tenant takes above three quarters of its quota.
const fn surplus(taken: u64, quota: u64) -> u64 {
    taken.saturating_sub(quota - quota / 4)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Every change is made of steps that cannot panic.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
