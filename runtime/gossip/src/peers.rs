//! Peers as data: which nodes there are, and for whom they work.

use std::collections::BTreeSet;

use anthill_contracts::knowledge::signal::Origin;
use anthill_contracts::ports::fleet::PeerCard;
use anthill_signals::facts::visibility::Audience;

/// A node that this one talks to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Peer {
    /// Its number, as in its origins.
    pub node: u64,
    /// The tenants that it works for.
    pub tenants: BTreeSet<u128>,
    /// The groups that these have opted in to.
    pub groups: BTreeSet<u32>,
}

impl From<PeerCard> for Peer {
    fn from(card: PeerCard) -> Self {
        let PeerCard {
            node,
            tenants,
            groups,
        } = card;
        Self {
            node,
            tenants,
            groups,
        }
    }
}

impl Peer {
    /// What it may have is decided for this audience.
    pub const fn audience(&self) -> Audience<'_> {
        Audience {
            node: self.node,
            tenants: &self.tenants,
            groups: &self.groups,
        }
    }

    /// Whether it may have all facts of an origin.
    pub fn serves(&self, origin: Origin) -> bool {
        self.audience().serves(origin)
    }
}
