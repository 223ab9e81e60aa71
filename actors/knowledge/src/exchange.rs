//! Replication of facts between nodes: drives the gossip state machine over a transport.
//!
//! Incoming facts pass through the knowledge base and are persisted like any others. Facts written by this node are
//! sent only once they are durable, in any kind of message; see [`anthill_gossip::outgoing`]. The actor enforces this,
//! because it may write before replication has started.
//!
//! The peers and this node's tenants are stored in the [`Fleet`], which the actor shares with its handle. They are not
//! sent to the actor as messages, because a restarted actor would know no peers, and messages can be dropped under
//! load.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anthill_contracts::ports::fleet::{PeerCard, Signatures};
use anthill_contracts::ports::transport::Transport;
use anthill_gossip::{Config, Gossip, Output, Peer, Pending, Send as Message};
use anthill_signals::base::KnowledgeBase;
use anthill_signals::facts::fact::Fact;
use tokio::sync::watch;

use crate::metrics;

/// The dependencies of replication.
#[derive(Clone)]
pub struct ExchangeArguments {
    pub transport: Arc<dyn Transport>,
    /// Signs this node's facts and verifies the facts of other nodes.
    pub signatures: Arc<dyn Signatures>,
}

/// State shared between the replicator and the node's peer links. It outlives the actor.
#[derive(Clone, Default)]
pub(super) struct Fleet {
    /// This node's number, or 0 until the actor has started.
    pub(super) node: Arc<AtomicU64>,
    /// The connected peers, by node number.
    pub(super) peers: watch::Sender<BTreeMap<u64, PeerCard>>,
    /// The description of this node that its peers receive.
    pub(super) card: watch::Sender<PeerCard>,
    /// For each peer, the number of its facts that this node lacks.
    pub(super) lags: watch::Sender<BTreeMap<u64, u64>>,
    /// The dependencies of replication, or `None` until the node joins a fleet.
    pub(super) exchange: watch::Sender<Option<ExchangeArguments>>,
}

impl Fleet {
    /// Adds to the tenants that this node serves.
    pub(super) fn work_for(&self, tenants: impl IntoIterator<Item = u128>) {
        self.card.send_if_modified(|card| {
            let before = card.tenants.len();
            card.tenants.extend(tenants);
            card.tenants.len() > before
        });
    }
}

/// An input to the replicator.
pub(super) enum Word {
    /// A message from a peer.
    Arrived { from: u64, message: Vec<u8> },
    /// A gossip round is due.
    Round,
}

/// Replicates one node's facts with its peers.
pub(super) struct Exchange {
    gossip: Gossip,
    transport: Arc<dyn Transport>,
    fleet: Fleet,
    peers: watch::Receiver<BTreeMap<u64, PeerCard>>,
}

impl Exchange {
    /// Creates the replicator for `node`. `seed` must differ at each start.
    pub(super) fn new(
        arguments: ExchangeArguments,
        node: u64,
        groups: BTreeSet<u32>,
        fleet: Fleet,
        seed: u64,
    ) -> Self {
        fleet
            .card
            .send_modify(|card| (card.node, card.groups) = (node, groups));
        let me = Peer::from(fleet.card.borrow().clone());
        let mut peers = fleet.peers.subscribe();
        // After a restart, the new replicator must learn the existing peers.
        peers.mark_changed();
        Self {
            gossip: Gossip::new(Config::new(me, seed)).signed(arguments.signatures),
            transport: arguments.transport,
            fleet,
            peers,
        }
    }

    /// Handles an input. Returns the facts to persist, and the messages to pass to [`Exchange::carry`] once all of this
    /// node's writes are durable.
    pub(super) fn on(&mut self, word: Word, base: &mut KnowledgeBase, now: u64) -> (Vec<Fact>, Vec<Message>) {
        self.meet(base);
        let output = match word {
            Word::Arrived { from, message } => {
                metrics::knowledge_bytes("in", message.len());
                self.gossip.on_message(base, from, &message, now)
            }
            Word::Round => {
                let output = self.gossip.on_tick(base.replica());
                self.tell_lags(base);
                output
            }
        };
        for offender in &output.offenders {
            tracing::warn!(
                node = offender.node,
                "an origin sent conflicting facts and is no longer trusted"
            );
        }
        for (why, facts) in &output.refused {
            metrics::knowledge_refused(why.as_str(), *facts);
        }
        metrics::knowledge_received(output.news.len());
        (output.news, output.sends)
    }

    /// Returns the delay until the next round.
    pub(super) fn pause(&mut self) -> Duration {
        Duration::from_millis(self.gossip.pause_ms())
    }

    /// Sends the messages that waited for a batch to become durable, and pushes this node's new facts from that batch.
    pub(super) fn release(&mut self, base: &KnowledgeBase, batch: Pending) {
        let Pending { fresh, sends } = batch;
        self.carry(sends);
        if !fresh.is_empty() {
            self.meet(base);
            let Output { sends, .. } = self.gossip.on_fresh(base.replica(), &fresh);
            self.carry(sends);
        }
    }

    /// Updates the gossip state with the current tenants and peers. This must precede any send: a signal of a tenant
    /// that is not yet known to be local would be shared before it has proved useful.
    fn meet(&mut self, base: &KnowledgeBase) {
        self.fleet.work_for(base.tenant_numbers());
        self.gossip.work_for(&self.fleet.card.borrow().tenants);
        // `self` also holds a sender, so the channel never closes.
        if self.peers.has_changed().unwrap_or(false) {
            let cards = self.peers.borrow_and_update().clone();
            self.gossip.meet(cards);
        }
    }

    /// Publishes how far this node lags behind each peer, if that has changed.
    fn tell_lags(&self, base: &KnowledgeBase) {
        let lags = self.gossip.lags(base.replica());
        self.fleet.lags.send_if_modified(|told| {
            let has_changed = *told != lags;
            *told = lags;
            has_changed
        });
    }

    pub(super) fn carry(&self, messages: Vec<Message>) {
        for Message { to, bytes } in messages {
            metrics::knowledge_bytes("out", bytes.len());
            self.transport.send(to, bytes);
        }
    }
}
