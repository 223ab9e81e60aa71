//! The tenants' degradation levels, which leads query before starting a task, and their call failure counts.
//!
//! Operators and the daemon's automatic rule both set levels, and the highest that applies to a tenant wins.
//! A level does not reduce the number of agent slots: that would lengthen waits, so a rule based on wait
//! times would never lower the level again.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Mutex, PoisonError, RwLock};

use anthill_contracts::id::TenantId;
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::ports::operations::{Degradation, WorkScope};
use anthill_scheduling::degrade::TenantCallCounts;

use crate::metrics;

/// The degradation levels on a node.
#[derive(Default)]
pub struct DegradationLevels {
    active: RwLock<ActiveDegradations>,
    /// The calls that have ended since the last [`Self::take_calls`], by tenant.
    calls: Mutex<BTreeMap<TenantId, TenantCallCounts>>,
}

/// The degradations in effect, by source.
#[derive(Default)]
struct ActiveDegradations {
    manual: Vec<Degradation>,
    automatic: Vec<Degradation>,
}

impl ActiveDegradations {
    fn all(&self) -> impl Iterator<Item = &Degradation> {
        self.manual.iter().chain(&self.automatic)
    }
}

impl DegradationLevels {
    /// Returns the level at which the tenant's tasks currently start.
    pub fn level_for(&self, tenant: &TenantId) -> DegradationLevel {
        let standing = self.active.read().unwrap_or_else(PoisonError::into_inner);
        let meant = standing
            .all()
            .filter(|degradation| applies_to(degradation, tenant));
        meant
            .map(|degradation| degradation.level)
            .max()
            .unwrap_or_default()
    }

    /// Restores the levels that operators set before this daemon started.
    pub fn restore(&self, by_hand: Vec<Degradation>) {
        self.update(|standing| standing.manual = by_hand);
    }

    /// Sets an operator's level, replacing the previous manual one for the same scope.
    pub fn set(&self, degradation: Degradation) {
        self.update(|standing| replace_entry(&mut standing.manual, degradation));
    }

    /// Sets the automatic rule's level, replacing its previous one for the same scope.
    pub fn set_by_rule(&self, degradation: Degradation) {
        self.update(|standing| replace_entry(&mut standing.automatic, degradation));
    }

    /// Returns all degradations in effect.
    pub fn list(&self) -> Vec<Degradation> {
        let standing = self.active.read().unwrap_or_else(PoisonError::into_inner);
        standing.all().cloned().collect()
    }

    /// Returns and resets the per-tenant counts of finished model and tool calls.
    pub fn take_calls(&self) -> BTreeMap<TenantId, TenantCallCounts> {
        mem::take(&mut *self.calls.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Counts a call that has ended.
    pub(super) fn count_call(&self, tenant: &TenantId, has_failed: bool) {
        let mut calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        let own = calls.entry(tenant.clone()).or_default();
        own.ended += 1;
        own.failed += u64::from(has_failed);
    }

    fn update(&self, change: impl FnOnce(&mut ActiveDegradations)) {
        let mut standing = self.active.write().unwrap_or_else(PoisonError::into_inner);
        change(&mut standing);
        for kind in ["all", "tenant"] {
            let of_kind = standing
                .all()
                .filter(|degradation| scope_label(degradation) == kind);
            let highest = of_kind.map(|degradation| degradation.level).max();
            metrics::record_degradation(kind, highest.unwrap_or_default());
        }
    }
}

/// Replaces the entry with the same tenant and scope. The default level is not stored.
fn replace_entry(standing: &mut Vec<Degradation>, degradation: Degradation) {
    standing.retain(|known| (&known.tenant, &known.scope) != (&degradation.tenant, &degradation.scope));
    if degradation.level > DegradationLevel::Usual {
        standing.push(degradation);
    }
}

/// Whether a degradation applies to `tenant`.
fn applies_to(degradation: &Degradation, tenant: &TenantId) -> bool {
    let is_of_tenant = degradation.tenant.as_ref().is_none_or(|own| own == tenant);
    is_of_tenant
        && match &degradation.scope {
            WorkScope::All => true,
            WorkScope::Tenant(meant) => meant == tenant,
            _ => false,
        }
}

/// Returns the metric label for a degradation's scope.
fn scope_label(degradation: &Degradation) -> &'static str {
    match (&degradation.scope, &degradation.tenant) {
        (WorkScope::All, None) => "all",
        _ => "tenant",
    }
}

#[cfg(test)]
mod tests;
