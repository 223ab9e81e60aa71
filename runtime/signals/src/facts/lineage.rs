//! Lineage: the derivation graph of signals, and the tombstones that a revocation needs.
//!
//! A signal lists its parents. Revoking a source, a tenant or a signal must also revoke everything derived
//! from it. This module computes the tombstones, and the caller writes them. Revocation only adds tombstones,
//! so it commutes with all other writes, and a descendant that arrives later is found by the next maintenance
//! pass. A tombstone cannot target a source, because every replica would have to resolve the source to the
//! same signals before it could merge.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{FactOrigin, Signal};

use crate::facts::fact::{Tombstone, TombstoneReason, TombstoneTarget};
use crate::facts::replica::Replica;

/// The subject of a revocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Revocation {
    /// One signal.
    Signal(SignalId),
    /// Each of these signals.
    Signals(Vec<SignalId>),
    /// Everything that came from a source.
    Source(String),
    /// Everything that a tenant has written.
    Tenant(u128),
    /// Everything that a node has written, including its evidence.
    Node {
        /// The node's numeric ID.
        node: u64,
        /// The tenant for which it was written, or `None` for all tenants.
        tenant: Option<u128>,
    },
}

/// Whether an origin belongs to this node and, if one is given, to this tenant.
fn belongs_to_node(origin: FactOrigin, node: u64, tenant: Option<u128>) -> bool {
    let is_meant = origin.node == node && tenant.is_none_or(|tenant| origin.tenant == tenant);
    is_meant && origin != FactOrigin::BUILTIN
}

/// Returns these signals and all their transitive descendants. Terminates even if parents form a cycle.
pub fn descendants(replica: &Replica, from: &[SignalId]) -> BTreeSet<SignalId> {
    let mut children: BTreeMap<SignalId, Vec<SignalId>> = BTreeMap::new();
    for signal in replica.signals() {
        for parent in &signal.parents {
            children.entry(*parent).or_default().push(signal.id);
        }
    }
    let mut found: BTreeSet<SignalId> = from.iter().copied().collect();
    let mut open: Vec<SignalId> = from.to_vec();
    while let Some(signal) = open.pop() {
        let grown = children.get(&signal).into_iter().flatten();
        open.extend(grown.filter(|child| found.insert(**child)));
    }
    found
}

/// Returns the signals that a revocation names directly, without their descendants.
pub fn roots(replica: &Replica, what: &Revocation) -> Vec<SignalId> {
    let chosen = |pick: &dyn Fn(&Signal) -> bool| {
        let signals = replica.signals().filter(|signal| pick(signal));
        signals.map(|signal| signal.id).collect()
    };
    // Revoking a node or a tenant spares the signals that other, unrevoked origins have also claimed.
    let said_alone = |is_meant: &dyn Fn(FactOrigin) -> bool| {
        chosen(&|signal| {
            let authors = || replica.claims(signal.id).map(|claim| claim.author);
            authors().any(is_meant) && authors().all(|author| is_meant(author) || replica.is_revoked(author))
        })
    };
    match what {
        Revocation::Signal(signal) => vec![*signal],
        Revocation::Signals(signals) => signals.clone(),
        Revocation::Source(source) => chosen(&|signal| signal.source == *source),
        Revocation::Tenant(tenant) => said_alone(&|author| author.tenant == *tenant),
        Revocation::Node { node, tenant } => said_alone(&|author| belongs_to_node(author, *node, *tenant)),
    }
}

/// Returns all signals that a revocation affects: its roots and their descendants.
pub fn affected_signals(replica: &Replica, what: &Revocation) -> BTreeSet<SignalId> {
    descendants(replica, &roots(replica, what))
}

/// Returns the tombstones to write for a revocation. Omits targets that already have a tombstone with an equal or stronger
/// reason. A revoked signal is never restored.
pub fn tombstones_for(
    replica: &Replica,
    what: &Revocation,
    why: TombstoneReason,
    by: FactOrigin,
    at: u64,
) -> Vec<Tombstone> {
    let mut signals = affected_signals(replica, what);
    let named: BTreeSet<TombstoneTarget> = match what {
        Revocation::Tenant(tenant) => BTreeSet::from([TombstoneTarget::Tenant(*tenant)]),
        Revocation::Node { node, tenant } => {
            // The node's tombstone already covers the signals that only this node claimed. They get no
            // tombstones of their own, so other nodes can still claim them, for example as a bundle's
            // lessons.
            if why != TombstoneReason::Erasure {
                for fallen in roots(replica, what) {
                    signals.remove(&fallen);
                }
            }
            let origins = replica.origins();
            let origins = origins.filter(|origin| belongs_to_node(*origin, *node, *tenant));
            origins.map(TombstoneTarget::Origin).collect()
        }
        Revocation::Signal(_) | Revocation::Signals(_) | Revocation::Source(_) => BTreeSet::new(),
    };
    named
        .into_iter()
        .chain(signals.into_iter().map(TombstoneTarget::Signal))
        .filter(|target| replica.tombstone(*target).is_none_or(|tomb| tomb.why < why))
        .map(|target| Tombstone { target, why, by, at })
        .collect()
}

/// Returns the tombstones for descendants that arrived after their ancestor was revoked.
pub fn overdue_tombstones(replica: &Replica, by: FactOrigin, at: u64) -> Vec<Tombstone> {
    let mut dead: BTreeMap<TombstoneReason, Vec<SignalId>> = BTreeMap::new();
    for tomb in replica.tombstones() {
        let of_reason = dead.entry(tomb.why).or_default();
        if let TombstoneTarget::Signal(signal) = tomb.target {
            of_reason.push(signal);
        }
    }
    if dead.is_empty() {
        return Vec::new();
    }
    // A signal is also revoked if all origins that claimed it are.
    let held = replica.signals().map(|signal| signal.id);
    let fallen = held.filter(|signal| replica.is_signal_revoked(*signal));
    dead.entry(TombstoneReason::Quarantine)
        .or_default()
        .extend(fallen);
    let mut due: BTreeMap<SignalId, Tombstone> = BTreeMap::new();
    // The strongest reason comes first and wins.
    for (why, from) in dead.into_iter().rev() {
        let grown = descendants(replica, &from).into_iter();
        for signal in grown.filter(|signal| !replica.is_signal_revoked(*signal)) {
            let target = TombstoneTarget::Signal(signal);
            due.entry(signal).or_insert(Tombstone { target, why, by, at });
        }
    }
    due.into_values().collect()
}

/// Returns the signals that are transitively linked to this one as near duplicates.
pub fn aliases(replica: &Replica, signal: SignalId) -> Vec<SignalId> {
    let mut same = BTreeSet::from([signal]);
    let mut open = vec![signal];
    while let Some(next) = open.pop() {
        open.extend(replica.linked_signals(next).filter(|other| same.insert(*other)));
    }
    same.remove(&signal);
    same.into_iter().collect()
}

#[cfg(test)]
mod tests;
