//! Per-tenant disk quotas, which prevent one tenant from filling the disk for the others.
//!
//! A tenant's usage is compared with three thresholds. Above 75% of its quota, its oldest finished jobs are removed
//! early. At 100%, its new jobs are rejected. At 125%, its running jobs pause.
//!
//! Usage is read from the store at most once per second, and less often for a tenant with many jobs and
//! plenty of headroom. Counting writes in memory instead would not avoid these reads, which are needed after
//! every restart and every job removal.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::store::{JobRow, Store, StoreError};
use tokio::sync::Notify;

use crate::metrics;

/// Minimum time for which a usage reading is cached.
const CACHE_TIME_MIN: Duration = Duration::from_secs(1);

/// The assumed maximum rate at which a tenant's jobs grow.
const BYTES_PER_MS_MAX: u64 = 16 * 1024;

/// How long a usage reading is cached, in milliseconds per job of the tenant. This constant is for user reports, and
/// `CHECK_MS_PER_JOB` is for quota checks. Checks cache longer, because every node runs them for all busy tenants.
const REPORT_MS_PER_JOB: u64 = 1;
const CHECK_MS_PER_JOB: u64 = 50;

/// A reading of the total size of a tenant's jobs.
#[derive(Debug, Clone, Copy)]
struct UsageReading {
    /// The monotonic time of the reading.
    at: Duration,
    bytes: u64,
    jobs: u64,
}

impl UsageReading {
    /// Returns how long the reading may be cached. This is `ms_per_job` for each job, reduced if the tenant could reach its
    /// quota sooner. The result is at least [`CACHE_TIME_MIN`].
    fn lifetime(self, quota: Option<u64>, ms_per_job: u64) -> Duration {
        let room = quota.unwrap_or(u64::MAX).saturating_sub(self.bytes);
        Duration::from_millis((self.jobs * ms_per_job).min(room / BYTES_PER_MS_MAX)).max(CACHE_TIME_MIN)
    }
}

/// The tenants' disk quotas, in bytes.
#[derive(Debug, Clone, Default)]
pub struct DiskQuotas {
    /// The quota of unlisted tenants, or `None` for no quota.
    pub default_quota: Option<u64>,
    /// Per-tenant overrides.
    pub tenants: BTreeMap<TenantId, u64>,
}

/// A tenant's disk usage relative to its quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum QuotaLevel {
    /// Below the quota.
    Free,
    /// At or above the quota, so new jobs are rejected.
    Full,
    /// At least 25% above the quota, so running jobs pause.
    Over,
}

impl QuotaLevel {
    const fn from_usage(taken: u64, quota: u64) -> Self {
        if taken < quota {
            Self::Free
        } else if taken < quota.saturating_add(quota / 4) {
            Self::Full
        } else {
            Self::Over
        }
    }
}

/// Tracks the tenants' disk usage and enforces their quotas.
pub struct DiskQuotaTracker {
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    quotas: Mutex<DiskQuotas>,
    /// The latest reading for each tenant.
    readings: Mutex<BTreeMap<TenantId, UsageReading>>,
    /// Notified whenever a quota rejects something.
    rejected: Notify,
}

impl DiskQuotaTracker {
    pub fn new(quotas: DiskQuotas, store: Arc<dyn Store>, clock: Arc<dyn Clock>) -> Self {
        Self {
            store,
            clock,
            quotas: Mutex::new(quotas),
            readings: Mutex::default(),
            rejected: Notify::new(),
        }
    }

    /// Replaces the quotas.
    pub fn set_quotas(&self, quotas: DiskQuotas) {
        *lock(&self.quotas) = quotas;
    }

    /// Whether any tenant has a quota.
    pub fn has_quotas(&self) -> bool {
        let quotas = lock(&self.quotas);
        quotas.default_quota.is_some() || !quotas.tenants.is_empty()
    }

    /// Reloads the usage of all known tenants. Call this after removing jobs.
    pub async fn refresh_all(&self) {
        for tenant in self.tenants() {
            self.refresh(&tenant).await;
        }
    }

    /// Whether a held job would pause again because its tenant is far over quota. Each futile resume would count
    /// against the job's agent limit and write to the disk.
    pub(super) fn would_pause_again(&self, job: &JobRow) -> bool {
        job.reason == Some(ReasonCode::Held) && self.is_over(&job.tenant)
    }

    /// Waits until a quota rejects something. Returns immediately if that has happened since the last call, or if any
    /// tenant is so far over quota that its jobs are paused.
    pub async fn wait_for_rejection(&self) {
        if !self.tenants().iter().any(|tenant| self.is_over(tenant)) {
            self.rejected.notified().await;
        }
    }

    /// Returns how many bytes of the tenant's finished jobs must be removed to make space for new ones.
    pub async fn surplus(&self, tenant: &TenantId) -> Result<u64, StoreError> {
        let Some(quota) = self.quota(tenant) else {
            return Ok(0);
        };
        let (bytes, _) = self.store.total_size(tenant.clone()).await?;
        Ok(surplus(bytes, quota))
    }

    /// Like [`Self::surplus`], for a given usage.
    pub fn surplus_at(&self, tenant: &TenantId, bytes: u64) -> u64 {
        self.quota(tenant).map_or(0, |quota| surplus(bytes, quota))
    }

    /// Returns the tenant's usage and quota, in bytes.
    pub async fn usage(&self, tenant: &TenantId) -> (u64, Option<u64>) {
        (
            self.used_bytes(tenant, REPORT_MS_PER_JOB).await,
            self.quota(tenant),
        )
    }

    /// Rejects a new job if the tenant has reached its quota.
    pub(super) async fn check_new_job(&self, tenant: &TenantId) -> Result<(), UserError> {
        let Some(quota) = self.exceeded_quota(tenant, QuotaLevel::Full).await else {
            return Ok(());
        };
        let message = format!("the jobs of tenant `{tenant}` have reached their disk quota of {quota} bytes");
        Err(UserError::new(&codes::TENANT_FULL, message))
    }

    /// Blocks a running job if its tenant is far over quota.
    pub(super) async fn check_running_job(&self, tenant: &TenantId) -> Result<(), Box<Blocker>> {
        let Some(quota) = self.exceeded_quota(tenant, QuotaLevel::Over).await else {
            return Ok(());
        };
        let words = format!(
            "{}: the tenant's jobs far exceed their disk quota of {quota} bytes",
            codes::TENANT_FULL.id
        );
        Err(Box::new(Blocker::Other(words)))
    }

    /// If the tenant's usage has reached the level `least`, records a rejection and returns the quota.
    async fn exceeded_quota(&self, tenant: &TenantId, least: QuotaLevel) -> Option<u64> {
        let quota = self.quota(tenant)?;
        if QuotaLevel::from_usage(self.used_bytes(tenant, CHECK_MS_PER_JOB).await, quota) < least {
            return None;
        }
        metrics::record_refused_action(tenant, "quota");
        self.rejected.notify_one();
        Some(quota)
    }

    /// Returns the tenants that have a cached reading.
    fn tenants(&self) -> Vec<TenantId> {
        lock(&self.readings).keys().cloned().collect()
    }

    /// Whether the tenant was far over quota at the latest reading.
    fn is_over(&self, tenant: &TenantId) -> bool {
        let taken = lock(&self.readings).get(tenant).map(|usage| usage.bytes);
        let known = taken.zip(self.quota(tenant));
        known.is_some_and(|(taken, quota)| QuotaLevel::from_usage(taken, quota) == QuotaLevel::Over)
    }

    fn quota(&self, tenant: &TenantId) -> Option<u64> {
        let quotas = lock(&self.quotas);
        quotas.tenants.get(tenant).copied().or(quotas.default_quota)
    }

    async fn used_bytes(&self, tenant: &TenantId, ms_per_job: u64) -> u64 {
        match self.cached_bytes(tenant, ms_per_job) {
            Some(taken) => taken,
            None => self.refresh(tenant).await,
        }
    }

    async fn refresh(&self, tenant: &TenantId) -> u64 {
        let at = self.clock.mono();
        // Treat an unreadable size as zero, so that no job is rejected because of it. The store itself
        // reports when it cannot write.
        let (bytes, jobs) = self.store.total_size(tenant.clone()).await.unwrap_or_default();
        lock(&self.readings).insert(tenant.clone(), UsageReading { at, bytes, jobs });
        bytes
    }

    /// Returns the tenant's cached usage, or `None` if the caller must refresh it. Other callers use the stale value
    /// meanwhile.
    fn cached_bytes(&self, tenant: &TenantId, ms_per_job: u64) -> Option<u64> {
        let now = self.clock.mono();
        let quota = self.quota(tenant);
        let mut known = lock(&self.readings);
        let usage = known.get_mut(tenant)?;
        if now.saturating_sub(usage.at) < usage.lifetime(quota, ms_per_job) {
            return Some(usage.bytes);
        }
        usage.at = now;
        None
    }
}

/// Returns the usage above three quarters of the quota.
const fn surplus(taken: u64, quota: u64) -> u64 {
    taken.saturating_sub(quota - quota / 4)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Poisoning is harmless, because no update can panic halfway.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
