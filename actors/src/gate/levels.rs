//! With how much less than usual work goes on, as leads ask for it before a task begins, and how the calls of each tenant end.
//!
//! Operators set levels, and so does the rule of the daemon; the highest one that means a tenant counts for it. The gate keeps
//! no agent back for them: halving its places was rejected, because agents would wait longer, and a rule that goes by how
//! long they wait would never let go.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Mutex, PoisonError, RwLock};

use anthill_contracts::id::TenantId;
use anthill_contracts::job::level::Level;
use anthill_contracts::ports::operations::{Degradation, Scope};
use anthill_scheduling::degrade::Calls;

use crate::metrics;

/// The levels of a node.
#[derive(Default)]
pub struct Levels {
    standing: RwLock<Standing>,
    /// By tenant, those that have ended since they were last taken.
    calls: Mutex<BTreeMap<TenantId, Calls>>,
}

/// Everything that goes on with less.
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
    /// With how much less than usual tasks of a tenant begin now.
    pub fn of(&self, tenant: &TenantId) -> Level {
        let standing = self.standing.read().unwrap_or_else(PoisonError::into_inner);
        let meant = standing.all().filter(|degradation| means(degradation, tenant));
        meant
            .map(|degradation| degradation.level)
            .max()
            .unwrap_or_default()
    }

    /// Lets work go on as operators have told earlier daemons.
    pub fn open(&self, by_hand: Vec<Degradation>) {
        self.change(|standing| standing.by_hand = by_hand);
    }

    /// Lets work go on as an operator says, in place of what stands for the same work.
    pub fn set(&self, degradation: Degradation) {
        self.change(|standing| replace(&mut standing.by_hand, degradation));
    }

    /// Lets work go on as the rule says, in place of what it has said of the same work.
    pub fn set_by_rule(&self, degradation: Degradation) {
        self.change(|standing| replace(&mut standing.by_rule, degradation));
    }

    /// Everything that goes on with less.
    pub fn list(&self) -> Vec<Degradation> {
        let standing = self.standing.read().unwrap_or_else(PoisonError::into_inner);
        standing.all().cloned().collect()
    }

    /// The calls of models and tools that have ended since this was last asked, by tenant.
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

/// Puts a level in place of the one for the same work; the usual one is not kept.
fn replace(standing: &mut Vec<Degradation>, degradation: Degradation) {
    standing.retain(|known| (&known.tenant, &known.scope) != (&degradation.tenant, &degradation.scope));
    if degradation.level > Level::Usual {
        standing.push(degradation);
    }
}

/// Whether the work of a tenant is meant.
fn means(degradation: &Degradation, tenant: &TenantId) -> bool {
    let is_of_tenant = degradation.tenant.as_ref().is_none_or(|own| own == tenant);
    is_of_tenant
        && match &degradation.scope {
            Scope::All => true,
            Scope::Tenant(meant) => meant == tenant,
            _ => false,
        }
}

/// Whose work is meant, in metrics.
fn kind_of(degradation: &Degradation) -> &'static str {
    match (&degradation.scope, &degradation.tenant) {
        (Scope::All, None) => "all",
        _ => "tenant",
    }
}

#[cfg(test)]
mod tests;
