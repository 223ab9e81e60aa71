//! Visibility: the single access rule for every fact that is shown, exported or sent.
//!
//! The sender enforces it, because a leak cannot be undone. A private signal stays on its node, and a tenant's facts go
//! to the nodes that serve the tenant. Others get only shared data: the signal, its tombstone, and evidence from at
//! least five runs. Before a signal goes to other tenants' nodes, it must have helped its own tenant, and must name no
//! secret, person or machine.
//!
//! Receivers repeat the checks that need only the fact itself, because a sender may be an older release or dishonest.
//! They cannot check everything, since they do not have the runs that were not sent to them.

use std::collections::BTreeSet;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{FactOrigin, Signal, Visibility};

use super::fact::{Fact, ScopeId};
use super::redact;
use super::replica::Replica;

/// Minimum number of runs, in Q16.16, for a cell to leave its tenant.
pub const SHARED_RUNS_MIN: u32 = 5 << 16;

/// Minimum sum of a signal's outcomes within its tenant, in Q16.16, before it goes to other tenants' nodes: three
/// successes.
const SHARED_SUCCESSES_MIN: u64 = 3 << 16;

/// A recipient of facts: a node, and the tenants that it serves.
#[derive(Debug, Clone, Copy)]
pub struct Audience<'a> {
    /// The node's numeric ID, or 0 if the facts are exported to a file.
    pub node: u64,
    /// The tenants that the node serves.
    pub tenants: &'a BTreeSet<u128>,
    /// The groups that these tenants have joined.
    pub groups: &'a BTreeSet<u32>,
}

impl Audience<'_> {
    /// Whether an origin belongs to one of the audience's tenants, or is the built-in origin.
    pub fn serves(&self, origin: FactOrigin) -> bool {
        origin.tenant == FactOrigin::BUILTIN.tenant || self.tenants.contains(&origin.tenant)
    }

    /// Whether the audience may see an origin's signal that has the visibility `share`.
    pub fn may_see(&self, origin: FactOrigin, share: Visibility) -> bool {
        match share {
            _ if origin == FactOrigin::BUILTIN => true,
            Visibility::Private => origin.node == self.node && self.serves(origin),
            Visibility::Tenant => self.serves(origin),
            Visibility::Group(group) => self.serves(origin) || self.groups.contains(&group),
            Visibility::Public => true,
        }
    }

    /// Whether the audience may read a fact from the local replica. Unlike [`Self::may_be_sent`], this does not require
    /// a shared signal to have helped or to pass the redaction check.
    pub fn may_read(&self, replica: &Replica, fact: &Fact) -> bool {
        self.may_access(replica, fact, |_| true)
    }

    /// Whether a node that serves `tenants` may send a fact to this audience. Only the nodes of a signal's
    /// own tenant check that it has helped. Other nodes forward it without that check.
    pub fn may_be_sent(&self, replica: &Replica, fact: &Fact, tenants: &BTreeSet<u128>) -> bool {
        self.may_access(replica, fact, |signal| {
            let has_left = !tenants.contains(&signal.author.tenant);
            (has_left || has_helped(replica, signal)) && redact::first_redaction(signal).is_none()
        })
    }

    /// Whether the audience may store a fact from another node, judging only by the fact itself.
    pub fn may_accept(&self, fact: &Fact) -> bool {
        let origin = fact.origin();
        if self.serves(origin) {
            return true;
        }
        match fact {
            Fact::Signal { signal, .. } => {
                self.may_see(origin, signal.share) && redact::first_redaction(signal).is_none()
            }
            Fact::Cell { cell, .. } => cell.slow.n >= SHARED_RUNS_MIN,
            Fact::Scope { .. } | Fact::ScopeCell { .. } => false,
            Fact::Other { other, .. } => !other.is_evidence(),
            Fact::Alias { .. } | Fact::Tomb { .. } => true,
        }
    }

    /// Whether a fact is shared with the audience. If a signal's visibility extends beyond its tenant, `leaves` decides
    /// whether the signal is ready to leave the tenant.
    fn may_access(&self, replica: &Replica, fact: &Fact, leaves: impl Fn(&Signal) -> bool) -> bool {
        let origin = fact.origin();
        let reaches =
            |signal: &Signal| self.may_see(origin, signal.share) && (self.serves(origin) || leaves(signal));
        let sees = |signal: SignalId| match replica.signal(signal) {
            // Every node has the built-in signals, so only their evidence is replicated.
            Some(signal) if signal.author == FactOrigin::BUILTIN => self.serves(origin),
            Some(signal) => reaches(signal),
            // Without the signal, its visibility is unknown, so only the origin's tenant may have the fact.
            None => self.serves(origin),
        };
        match fact {
            Fact::Signal { signal, .. } => reaches(signal),
            Fact::Cell { key, cell, .. } => {
                sees(key.signal) && (self.serves(origin) || cell.slow.n >= SHARED_RUNS_MIN)
            }
            Fact::Alias { alias, .. } => sees(alias.stands) && sees(alias.follows),
            Fact::Scope { .. } | Fact::ScopeCell { .. } => self.serves(origin),
            // This release cannot know how many runs the evidence of an unknown kind covers, so none of it leaves its
            // tenant.
            Fact::Other { other, .. } if other.is_evidence() && !self.serves(origin) => false,
            Fact::Other { other, .. } => other.about.map_or_else(|| self.serves(origin), sees),
            // Tombstones go to every node, so that none keeps using a harmful signal.
            Fact::Tomb { .. } => true,
        }
    }
}

/// Whether a signal has had enough successes within its author's tenant. Runs in descendant scopes are also counted in
/// the signal's own scope.
fn has_helped(replica: &Replica, signal: &Signal) -> bool {
    let home = ScopeId::from_path(&signal.scope);
    let tenant = signal.author.tenant;
    let keys = replica.keys_for_signal(signal.id);
    let at_home = keys
        .iter()
        .filter(|key| [home, ScopeId::UNMATCHED].contains(&key.scope));
    let cells = at_home.flat_map(|key| replica.cells(key));
    let inside = cells.filter(|(origin, _)| origin.tenant == tenant);
    let outcomes: u64 = inside.map(|(_, cell)| u64::from(cell.slow.y)).sum();
    outcomes >= SHARED_SUCCESSES_MIN
}

#[cfg(test)]
mod tests;
