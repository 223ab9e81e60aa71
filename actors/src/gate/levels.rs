//! The tenants' degradation levels, which leads query before starting a task, and their call failure counts.
//!
//! Operators and the daemon's automatic rule both set levels, and the highest that applies to a tenant wins. The gate
//! does not throttle agents by level. Halving the slots would lengthen waits, so a rule based on wait times would never
//! lower the level again.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Mutex, PoisonError, RwLock};

use anthill_contracts::id::TenantId;
use anthill_contracts::job::level::Level;
use anthill_contracts::ports::operations::{Degradation, Scope};
use anthill_scheduling::degrade::Calls;

use crate::metrics;

/// The degradation levels on a node.
#[derive(Default)]
pub struct Levels {
    standing: RwLock<Standing>,
    /// The calls that have ended since the last [`Self::take_calls`], by tenant.
    calls: Mutex<BTreeMap<TenantId, Calls>>,
}

/// The degradations in effect, by source.
#[derive(Default)]
struct Standing {
    by_hand: Vec<Degradation>,
    by_rule: Vec<Degradation>,
}

impl Standing {
    fn all(&self) -> impl Iterator<Item = &Degradation> {
        self.by_hand.iter().chain(&self.by_rule)
    }
}

impl Levels {
    /// Returns the level at which the tenant's tasks currently start.
    pub fn of(&self, tenant: &TenantId) -> Level {
        let standing = self.standing.read().unwrap_or_else(PoisonError::into_inner);
        let meant = standing.all().filter(|degradation| means(degradation, tenant));
        meant
            .map(|degradation| degradation.level)
            .max()
            .unwrap_or_default()
    }

    /// Restores the levels that operators set before this daemon started.
    pub fn open(&self, by_hand: Vec<Degradation>) {
        self.change(|standing| standing.by_hand = by_hand);
    }

    /// Sets an operator's level, replacing the previous manual one for the same scope.
    pub fn set(&self, degradation: Degradation) {
        self.change(|standing| replace(&mut standing.by_hand, degradation));
    }

    /// Sets the automatic rule's level, replacing its previous one for the same scope.
    pub fn set_by_rule(&self, degradation: Degradation) {
        self.change(|standing| replace(&mut standing.by_rule, degradation));
    }

    /// Returns all degradations in effect.
    pub fn list(&self) -> Vec<Degradation> {
        let standing = self.standing.read().unwrap_or_else(PoisonError::into_inner);
        standing.all().cloned().collect()
    }

    /// Returns and resets the per-tenant counts of finished model and tool calls.
    pub fn take_calls(&self) -> BTreeMap<TenantId, Calls> {
        mem::take(&mut *self.calls.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Counts a call that has ended.
    pub(super) fn count(&self, tenant: &TenantId, has_failed: bool) {
        let mut calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        let own = calls.entry(tenant.clone()).or_default();
        own.ended += 1;
        own.failed += u64::from(has_failed);
    }

    fn change(&self, change: impl FnOnce(&mut Standing)) {
        let mut standing = self.standing.write().unwrap_or_else(PoisonError::into_inner);
        change(&mut standing);
        for kind in ["all", "tenant"] {
            let of_kind = standing.all().filter(|degradation| kind_of(degradation) == kind);
            let highest = of_kind.map(|degradation| degradation.level).max();
            metrics::degraded(kind, highest.unwrap_or_default());
        }
    }
}

/// Replaces the entry with the same tenant and scope. The default level is not stored.
fn replace(standing: &mut Vec<Degradation>, degradation: Degradation) {
    standing.retain(|known| (&known.tenant, &known.scope) != (&degradation.tenant, &degradation.scope));
    if degradation.level > Level::Usual {
        standing.push(degradation);
    }
}

/// Whether a degradation applies to `tenant`.
fn means(degradation: &Degradation, tenant: &TenantId) -> bool {
    let is_of_tenant = degradation.tenant.as_ref().is_none_or(|own| own == tenant);
    is_of_tenant
        && match &degradation.scope {
            Scope::All => true,
            Scope::Tenant(meant) => meant == tenant,
            _ => false,
        }
}

/// Returns the metric label for a degradation's scope.
fn kind_of(degradation: &Degradation) -> &'static str {
    match (&degradation.scope, &degradation.tenant) {
        (Scope::All, None) => "all",
        _ => "tenant",
    }
}

#[cfg(test)]
mod tests;
