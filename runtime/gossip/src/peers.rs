//! Gossip peers, and the tenants and groups that they serve.

use std::collections::BTreeSet;

use anthill_contracts::knowledge::signal::FactOrigin;
use anthill_contracts::ports::fleet::PeerCard;
use anthill_signals::facts::visibility::Audience;

/// A node that takes part in gossip.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GossipPeer {
    /// The node's ID, as in `FactOrigin::node`.
    pub node: u64,
    /// The tenants that the node serves.
    pub tenants: BTreeSet<u128>,
    /// The groups that those tenants have opted in to.
    pub groups: BTreeSet<u32>,
}

impl From<PeerCard> for GossipPeer {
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

impl GossipPeer {
    /// Returns the audience that determines which facts the peer may receive.
    pub const fn audience(&self) -> Audience<'_> {
        Audience {
            node: self.node,
            tenants: &self.tenants,
            groups: &self.groups,
        }
    }

    /// Returns whether the peer may receive all facts of an origin.
    pub fn serves(&self, origin: FactOrigin) -> bool {
        self.audience().serves(origin)
    }
}
