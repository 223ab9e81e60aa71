//! Who may have what: the one rule for everything that is shown, exported or sent.
//!
//! It is asked where facts leave, for what has left is gone: a private signal stays on its node, a tenant's facts go to
//! those who work for the tenant, and to others goes only what was shared with them: the signal, its tombstone, and
//! counts of five runs or more. A signal that goes to the nodes of others has helped its own tenant before, and names no
//! secret, person or machine. Those who receive facts ask once more, as far as a fact alone can tell: a sender may be an
//! older program, or lie. Rejected: to ask the receiver for everything, who cannot count runs that it was not told of.

use std::collections::BTreeSet;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{Origin, Signal, Visibility};

use super::fact::{Fact, ScopeId};
use super::redact;
use super::replica::Replica;

/// Fewest runs, Q16.16, of which a count leaves its tenant.
pub const RUNS_TO_LEAVE: u32 = 5 << 16;

/// The outcomes, Q16.16, that a signal's runs inside of its tenant add up to before it goes to the nodes of others: three
/// successes.
const SUCCESSES_TO_LEAVE: u64 = 3 << 16;

/// The reader who is to have a signal: a node, and for whom it works.
#[derive(Debug, Clone, Copy)]
pub struct Audience<'a> {
    /// The node's number; 0 for the reader of a file.
    pub node: u64,
    /// The tenants for which it works.
    pub tenants: &'a BTreeSet<u128>,
    /// The groups that these have joined.
    pub groups: &'a BTreeSet<u32>,
}

impl Audience<'_> {
    /// Whether it may have all facts of an origin: those of its tenants, and the runtime's own.
    pub fn serves(&self, origin: Origin) -> bool {
        origin.tenant == Origin::BUILTIN.tenant || self.tenants.contains(&origin.tenant)
    }

    /// Whether it may have what an origin has shared so far.
    pub fn sees(&self, origin: Origin, share: Visibility) -> bool {
        match share {
            _ if origin == Origin::BUILTIN => true,
            Visibility::Private => origin.node == self.node && self.serves(origin),
            Visibility::Tenant => self.serves(origin),
            Visibility::Group(group) => self.serves(origin) || self.groups.contains(&group),
            Visibility::Public => true,
        }
    }

    /// Whether it may have a fact that its own node holds.
    pub fn may_have(&self, replica: &Replica, fact: &Fact) -> bool {
        self.has_a_right_to(replica, fact, |_| true)
    }

    /// Whether it may be sent a fact by a node that works for these tenants. Whether a signal has helped is for its own
    /// tenant to say; others pass on what has left it.
    pub fn may_be_sent(&self, replica: &Replica, fact: &Fact, tenants: &BTreeSet<u128>) -> bool {
        self.has_a_right_to(replica, fact, |signal| {
            let has_left = !tenants.contains(&signal.author.tenant);
            (has_left || has_helped(replica, signal)) && redact::unfit(signal).is_none()
        })
    }

    /// Whether it may keep a fact that another node has sent, as far as the fact alone tells.
    pub fn may_take(&self, fact: &Fact) -> bool {
        let origin = fact.origin();
        if self.serves(origin) {
            return true;
        }
        match fact {
            Fact::Signal { signal, .. } => self.sees(origin, signal.share) && redact::unfit(signal).is_none(),
            Fact::Cell { cell, .. } => cell.slow.n >= RUNS_TO_LEAVE,
            Fact::Scope { .. } | Fact::ScopeCell { .. } => false,
            Fact::Other { other, .. } => !other.is_evidence(),
            Fact::Alias { .. } | Fact::Tomb { .. } => true,
        }
    }

    /// Whether a fact was shared with it. `leaves` says of a signal that is shared with others than its tenant whether it
    /// may go there yet.
    fn has_a_right_to(&self, replica: &Replica, fact: &Fact, leaves: impl Fn(&Signal) -> bool) -> bool {
        let origin = fact.origin();
        let reaches =
            |signal: &Signal| self.sees(origin, signal.share) && (self.serves(origin) || leaves(signal));
        let sees = |signal: SignalId| match replica.signal(signal) {
            // Every program has the built-in ones from the start. They need not travel; what was seen of them does.
            Some(signal) if signal.author == Origin::BUILTIN => self.serves(origin),
            Some(signal) => reaches(signal),
            // Without the signal itself no node can tell how far it is shared; its tenant may have it, others not.
            None => self.serves(origin),
        };
        match fact {
            Fact::Signal { signal, .. } => reaches(signal),
            Fact::Cell { key, cell, .. } => {
                sees(key.signal) && (self.serves(origin) || cell.slow.n >= RUNS_TO_LEAVE)
            }
            Fact::Alias { alias, .. } => sees(alias.stands) && sees(alias.follows),
            Fact::Scope { .. } | Fact::ScopeCell { .. } => self.serves(origin),
            // This program cannot tell for how many runs a count of an unknown kind stands, so none leaves its tenant.
            Fact::Other { other, .. } if other.is_evidence() && !self.serves(origin) => false,
            Fact::Other { other, .. } => other.about.map_or_else(|| self.serves(origin), sees),
            // No node may go on using what was found to do harm.
            Fact::Tomb { .. } => true,
        }
    }
}

/// Whether runs inside of its author's tenant have done well with a signal. Runs of the scopes below are counted at the
/// signal's own scope, too.
fn has_helped(replica: &Replica, signal: &Signal) -> bool {
    let home = ScopeId::of(&signal.scope);
    let tenant = signal.author.tenant;
    let keys = replica.keys_of(signal.id);
    let at_home = keys
        .iter()
        .filter(|key| [home, ScopeId::UNMATCHED].contains(&key.scope));
    let cells = at_home.flat_map(|key| replica.cells(key));
    let inside = cells.filter(|(origin, _)| origin.tenant == tenant);
    let outcomes: u64 = inside.map(|(_, cell)| u64::from(cell.slow.y)).sum();
    outcomes >= SUCCESSES_TO_LEAVE
}

#[cfg(test)]
mod tests;
