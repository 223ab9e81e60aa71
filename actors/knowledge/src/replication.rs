//! Replication of facts between nodes: drives the gossip state machine over a transport.
//!
//! Incoming facts pass through the knowledge base and are persisted like any others. No message contains a
//! fact written by this node until that fact is durable; see [`anthill_gossip::outgoing`]. The actor enforces
//! this, because it may write before replication has started.
//!
//! The peers and this node's tenants are stored in the [`FleetState`], which the actor shares with its handle. They are not
//! sent to the actor as messages, because a restarted actor would know no peers, and messages can be dropped under
//! load.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anthill_contracts::ports::fleet::{PeerCard, Signatures};
use anthill_contracts::ports::transport::Transport;
use anthill_gossip::{
    DeferredGossip, Gossip, GossipConfig, GossipMessage as Message, GossipOutput, GossipPeer,
};
use anthill_signals::base::KnowledgeBase;
use anthill_signals::facts::fact::Fact;
use tokio::sync::watch;

use crate::metrics;

/// The dependencies of replication.
#[derive(Clone)]
pub struct ReplicationArguments {
    pub transport: Arc<dyn Transport>,
    /// Signs this node's facts and verifies the facts of other nodes.
    pub signatures: Arc<dyn Signatures>,
}

/// State shared between the replicator and the node's peer links. It outlives the actor.
#[derive(Clone, Default)]
pub(super) struct FleetState {
    /// This node's number, or 0 until the actor has started.
    pub(super) node: Arc<AtomicU64>,
    /// The connected peers, by node number.
    pub(super) peers: watch::Sender<BTreeMap<u64, PeerCard>>,
    /// The description of this node that its peers receive.
    pub(super) card: watch::Sender<PeerCard>,
    /// For each peer, the number of its facts that this node lacks.
    pub(super) lags: watch::Sender<BTreeMap<u64, u64>>,
    /// The dependencies of replication, or `None` until the node joins a fleet.
    pub(super) replication: watch::Sender<Option<ReplicationArguments>>,
}

impl FleetState {
    /// Adds to the tenants that this node serves.
    pub(super) fn add_tenants(&self, tenants: impl IntoIterator<Item = u128>) {
        self.card.send_if_modified(|card| {
            let before = card.tenants.len();
            card.tenants.extend(tenants);
            card.tenants.len() > before
        });
    }
}

/// An input to the replicator.
pub(super) enum GossipInput {
    /// A message from a peer.
    Arrived { from: u64, message: Vec<u8> },
    /// A gossip round is due.
    Round,
}

/// Replicates one node's facts with its peers.
pub(super) struct Replicator {
    gossip: Gossip,
    transport: Arc<dyn Transport>,
    fleet: FleetState,
    peers: watch::Receiver<BTreeMap<u64, PeerCard>>,
}

impl Replicator {
    /// Creates the replicator for `node`. `seed` must differ at each start.
    pub(super) fn new(
        arguments: ReplicationArguments,
        node: u64,
        groups: BTreeSet<u32>,
        fleet: FleetState,
        seed: u64,
    ) -> Self {
        fleet
            .card
            .send_modify(|card| (card.node, card.groups) = (node, groups));
        let me = GossipPeer::from(fleet.card.borrow().clone());
        let mut peers = fleet.peers.subscribe();
        // After a restart, the new replicator must learn the existing peers.
        peers.mark_changed();
        Self {
            gossip: Gossip::new(GossipConfig::new(me, seed)).with_signatures(arguments.signatures),
            transport: arguments.transport,
            fleet,
            peers,
        }
    }

    /// Handles an input. Returns the facts to persist, and the messages to pass to [`Replicator::send`] once all of this
    /// node's writes are durable.
    pub(super) fn handle(
        &mut self,
        input: GossipInput,
        base: &mut KnowledgeBase,
        now: u64,
    ) -> (Vec<Fact>, Vec<Message>) {
        self.sync_membership(base);
        let output = match input {
            GossipInput::Arrived { from, message } => {
                metrics::record_gossip_bytes("in", message.len());
                self.gossip.on_message(base, from, &message, now)
            }
            GossipInput::Round => {
                let output = self.gossip.on_tick(base.replica());
                self.publish_lags(base);
                output
            }
        };
        for offender in &output.offenders {
            tracing::warn!(
                node = offender.node,
                "an origin sent conflicting facts and is no longer trusted"
            );
        }
        for (why, facts) in &output.rejected {
            metrics::record_rejected_facts(why.as_str(), *facts);
        }
        metrics::record_received_facts(output.new_facts.len());
        (output.new_facts, output.messages)
    }

    pub(super) fn next_round_delay(&mut self) -> Duration {
        Duration::from_millis(self.gossip.next_round_delay_ms())
    }

    /// Sends the messages that waited for a batch to become durable, and pushes this node's new facts from that batch.
    pub(super) fn release(&mut self, base: &KnowledgeBase, batch: DeferredGossip) {
        let DeferredGossip {
            local_facts,
            messages,
        } = batch;
        self.send(messages);
        if !local_facts.is_empty() {
            self.sync_membership(base);
            let GossipOutput { messages, .. } = self.gossip.on_local_facts(base.replica(), &local_facts);
            self.send(messages);
        }
    }

    /// Updates the gossip state with the current tenants and peers. This must precede any send, because
    /// gossip holds back unproven signals only for tenants that it knows to be local.
    fn sync_membership(&mut self, base: &KnowledgeBase) {
        self.fleet.add_tenants(base.tenant_numbers());
        self.gossip.set_tenants(&self.fleet.card.borrow().tenants);
        // `self` also holds a sender, so the channel never closes.
        if self.peers.has_changed().unwrap_or(false) {
            let cards = self.peers.borrow_and_update().clone();
            self.gossip.set_peers(cards);
        }
    }

    /// Publishes how far this node lags behind each peer, if that has changed.
    fn publish_lags(&self, base: &KnowledgeBase) {
        let lags = self.gossip.lags(base.replica());
        self.fleet.lags.send_if_modified(|told| {
            let has_changed = *told != lags;
            *told = lags;
            has_changed
        });
    }

    pub(super) fn send(&self, messages: Vec<Message>) {
        for Message { to, bytes } in messages {
            metrics::record_gossip_bytes("out", bytes.len());
            self.transport.send(to, bytes);
        }
    }
}
