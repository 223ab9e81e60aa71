//! Operator holds, which are checked before an agent starts and before each call.
//!
//! All holds are in memory, so a check is cheap. Work in flight watches a single channel and rechecks only after a
//! kill. Work that is waiting for a slot rechecks whenever a hold is set. Per-scope cancellation tokens are not used,
//! because an agent would need one for its job, tenant, bundle, role and each call.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};

use anthill_contracts::id::TenantId;
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::operations::{Hold, WorkScope};
use anthill_contracts::ports::store::JobRow;
use tokio::sync::watch;

use super::{CallOrigin, Callee};
use crate::metrics;

/// Holds grouped by tenant, so that a check can skip other tenants' holds. The key `None` has the holds for all tenants.
type HoldsByTenant = BTreeMap<Option<TenantId>, Vec<ActiveHold>>;

/// The active holds on a node.
#[derive(Default)]
pub struct HoldRegistry {
    active: RwLock<HoldsByTenant>,
    /// The most recent hold that killed work in flight.
    last_kill: watch::Sender<Option<Arc<Hold>>>,
    /// Signaled whenever a hold is set.
    hold_set: watch::Sender<()>,
    /// When the data was last restored from a backup.
    restored_at: watch::Sender<Option<Timestamp>>,
}

struct ActiveHold {
    hold: Arc<Hold>,
    /// Whether the hold also stops agents that are already running.
    is_kill: bool,
}

impl HoldRegistry {
    /// Fails if a hold blocks starting an agent or, if `callee` is given, this call.
    pub fn check(&self, origin: &CallOrigin, callee: Option<Callee<'_>>) -> Result<(), Box<Blocker>> {
        let found = self.find(&origin.tenant, |held| covers(&held.hold, origin, callee));
        found.map_or(Ok(()), |hold| Err(Box::new(hold_blocker(&hold))))
    }

    /// Runs `doing` until it completes or an operator kills it. If `callee` is set, `doing` is a new call, and any matching
    /// hold prevents it from starting. Otherwise `doing` is part of a running agent, and only a kill stops it.
    pub async fn run_unless_killed<T>(
        &self,
        origin: &CallOrigin,
        callee: Option<Callee<'_>>,
        doing: impl Future<Output = T> + Send,
    ) -> Result<T, Box<Blocker>> {
        // Subscribe before checking, so that a kill after the check is not missed.
        let mut cuts = self.last_kill.subscribe();
        match callee {
            Some(_) => self.check(origin, callee)?,
            None => self.check_not_killed(origin, callee)?,
        }
        tokio::pin!(doing);
        loop {
            tokio::select! {
                biased;
                done = &mut doing => return Ok(done),
                // The channel cannot close, because `self` owns the sender.
                _ = cuts.changed() => {}
            }
            let last = cuts.borrow_and_update().clone();
            let cut = match last.filter(|hold| covers(hold, origin, callee)) {
                // The kill applies even if the hold was released before this task woke up.
                Some(hold) => Err(Box::new(hold_blocker(&hold))),
                // The channel retains only the last of several concurrent kills, so also check the active
                // holds.
                None => self.check_not_killed(origin, callee),
            };
            if cut.is_err() {
                metrics::record_killed_call();
            }
            cut?;
        }
    }

    /// Awaits `waiting`, which typically acquires a slot. Fails as soon as a hold blocks the agent or its call of `callee`.
    pub async fn wait_unless_held<T>(
        &self,
        origin: &CallOrigin,
        callee: Option<Callee<'_>>,
        waiting: impl Future<Output = T> + Send,
    ) -> Result<T, Box<Blocker>> {
        // Subscribe before checking, so that a hold set after the check is not missed.
        let mut news = self.hold_set.subscribe();
        tokio::pin!(waiting);
        loop {
            self.check(origin, callee)?;
            tokio::select! {
                biased;
                // A hold may have been set at the same time.
                turn = &mut waiting => return self.check(origin, callee).map(|()| turn),
                // The channel cannot close, because `self` owns the sender.
                _ = news.changed() => {}
            }
        }
    }

    /// Whether a job that a hold paused would pause again if resumed. True if a hold covers the whole job, or if the hold
    /// that stopped the job is still active.
    pub fn would_pause_again(&self, job: &JobRow) -> bool {
        job.reason == Some(ReasonCode::Held) && self.blocking_hold(job).is_some()
    }

    /// Returns the active hold that blocks a job: one that covers the whole job, or the one that stopped it.
    pub fn blocking_hold(&self, job: &JobRow) -> Option<Arc<Hold>> {
        let origin = CallOrigin {
            tenant: job.tenant.clone(),
            job_id: job.job_id,
            bundle: job.bundle.clone(),
            role: None,
            priority: 0,
            has_budget_waiters: None,
        };
        // A hold on a role or callee does not cover the whole job, so match it against the scope of the hold
        // that stopped the job.
        let met = match job.obstacle.as_deref() {
            Some(Blocker::Hold(met)) => Some(&met.scope),
            _ => None,
        };
        let stops = |held: &ActiveHold| covers(&held.hold, &origin, None) || met == Some(&held.hold.scope);
        self.find(&job.tenant, stops)
    }

    /// Activates a hold, replacing any with the same tenant and scope.
    pub fn set(&self, hold: Hold) {
        let mut standing = self.write();
        let of_tenant = standing.entry(hold.tenant.clone()).or_default();
        of_tenant.retain(|held| held.hold.scope != hold.scope);
        of_tenant.push(ActiveHold {
            hold: Arc::new(hold),
            is_kill: false,
        });
        metrics::record_holds(standing.values().map(Vec::len).sum());
        drop(standing);
        self.hold_set.send_replace(());
    }

    /// Kills the in-flight work that `hold` covers. The hold must already be active. From now on it also stops running
    /// agents.
    pub fn kill(&self, hold: &Hold) {
        for held in self.write().get_mut(&hold.tenant).into_iter().flatten() {
            held.is_kill |= held.hold.scope == hold.scope;
        }
        self.last_kill.send_replace(Some(Arc::new(hold.clone())));
    }

    /// Releases a hold.
    pub fn remove(&self, hold: &Hold) {
        let mut standing = self.write();
        standing.retain(|tenant, of_tenant| {
            of_tenant.retain(|held| *tenant != hold.tenant || held.hold.scope != hold.scope);
            !of_tenant.is_empty()
        });
        metrics::record_holds(standing.values().map(Vec::len).sum());
    }

    /// Returns whether a hold puts a tenant in draft mode.
    pub fn is_draft(&self, tenant: &TenantId) -> bool {
        self.find(tenant, |held| held.hold.scope == WorkScope::Draft)
            .is_some()
    }

    /// Returns whether the triggers of a tenant are held.
    pub fn are_triggers_held(&self, tenant: &TenantId) -> bool {
        self.find(tenant, |held| held.hold.scope == WorkScope::Triggers)
            .is_some()
    }

    /// Returns when the data was last restored from a backup. Work from before then may have run already.
    pub fn restored_at(&self) -> Option<Timestamp> {
        *self.restored_at.borrow()
    }

    /// Sets the time of the last restore from a backup.
    pub fn set_restored_at(&self, at: Option<Timestamp>) {
        self.restored_at.send_replace(at);
    }

    /// Returns all active holds.
    pub fn list(&self) -> Vec<Hold> {
        let standing = self.active.read().unwrap_or_else(PoisonError::into_inner);
        let held = standing.values().flatten();
        held.map(|held| Hold::clone(&held.hold)).collect()
    }

    /// Fails if a kill covers this work.
    fn check_not_killed(&self, origin: &CallOrigin, callee: Option<Callee<'_>>) -> Result<(), Box<Blocker>> {
        let is_cut = |held: &ActiveHold| held.is_kill && covers(&held.hold, origin, callee);
        let found = self.find(&origin.tenant, is_cut);
        found.map_or(Ok(()), |hold| Err(Box::new(hold_blocker(&hold))))
    }

    /// Returns the first global or tenant-specific hold that satisfies the predicate.
    fn find(&self, tenant: &TenantId, is_meant: impl Fn(&ActiveHold) -> bool) -> Option<Arc<Hold>> {
        let standing = self.active.read().unwrap_or_else(PoisonError::into_inner);
        if standing.is_empty() {
            return None;
        }
        let concerned = [None, Some(tenant.clone())];
        let mut candidates = concerned.iter().filter_map(|of| standing.get(of)).flatten();
        let found = candidates.find(|held| is_meant(held));
        found.map(|held| Arc::clone(&held.hold))
    }

    fn write(&self) -> RwLockWriteGuard<'_, HoldsByTenant> {
        self.active.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a hold applies to `origin` or to its call of `callee`.
fn covers(hold: &Hold, origin: &CallOrigin, callee: Option<Callee<'_>>) -> bool {
    let is_of_tenant = hold.tenant.as_ref().is_none_or(|tenant| *tenant == origin.tenant);
    is_of_tenant
        && match &hold.scope {
            WorkScope::All => true,
            WorkScope::Tenant(tenant) => *tenant == origin.tenant,
            WorkScope::Job(job_id) => *job_id == origin.job_id,
            WorkScope::Bundle(name) => origin.bundle.as_ref() == Some(name),
            WorkScope::Role(name) => origin.role.as_ref() == Some(name),
            WorkScope::Tool(name) => {
                matches!(callee, Some(Callee::Tool(tool) | Callee::Write(tool)) if tool == name)
            }
            WorkScope::Effects => matches!(callee, Some(Callee::Write(_))),
            // Draft mode is enforced by the policy, and trigger holds by the triggers.
            WorkScope::Draft | WorkScope::Triggers => false,
            WorkScope::Provider(name) => callee == Some(Callee::Provider(name)),
        }
}

fn hold_blocker(hold: &Hold) -> Blocker {
    Blocker::Hold(hold.clone())
}

#[cfg(test)]
mod tests;
