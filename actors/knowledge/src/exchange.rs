//! The exchange of facts with other nodes: the gossip machine with its timer, over whatever carries its messages.
//!
//! What arrives goes through the knowledge base like everything else, and is kept like everything else. What this node has
//! written is told when it is durable, in whatever message: see [`anthill_gossip::outgoing`]. The actor sees to that, because
//! it writes before there is an exchange.
//!
//! Who the peers are, and for whom this node works, stands in the [`Fleet`] that the actor shares with its handle. Rejected:
//! to mail that to the actor. One that is started again would know no peer, and mail can be dropped where much arrives.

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

/// What a node needs to exchange facts.
#[derive(Clone)]
pub struct ExchangeArguments {
    /// Carries the messages.
    pub transport: Arc<dyn Transport>,
    /// Signs what this node has written, and knows what others have.
    pub signatures: Arc<dyn Signatures>,
}

/// What the exchange and the links of a node tell each other. It outlives the actor.
#[derive(Clone, Default)]
pub(super) struct Fleet {
    /// The number of this node; 0 until the actor has started.
    pub(super) node: Arc<AtomicU64>,
    /// The nodes to which links lead, by number.
    pub(super) peers: watch::Sender<BTreeMap<u64, PeerCard>>,
    /// This node, as its peers are to know it.
    pub(super) card: watch::Sender<PeerCard>,
    /// Facts that each peer has written and this node lacks.
    pub(super) lags: watch::Sender<BTreeMap<u64, u64>>,
    /// What the exchange needs; `None` as long as the node is alone.
    pub(super) exchange: watch::Sender<Option<ExchangeArguments>>,
}

impl Fleet {
    /// The node works for these tenants, too.
    pub(super) fn work_for(&self, tenants: impl IntoIterator<Item = u128>) {
        self.card.send_if_modified(|card| {
            let before = card.tenants.len();
            card.tenants.extend(tenants);
            card.tenants.len() > before
        });
    }
}

/// What others tell the exchange.
pub(super) enum Word {
    /// A message of a peer has arrived.
    Arrived { from: u64, message: Vec<u8> },
    /// A round is due.
    Round,
}

/// The exchange of one node.
pub(super) struct Exchange {
    gossip: Gossip,
    transport: Arc<dyn Transport>,
    fleet: Fleet,
    peers: watch::Receiver<BTreeMap<u64, PeerCard>>,
}

impl Exchange {
    /// The exchange of the node with this number; `seed` is another one at each start.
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
        // Those that an actor before this one knew are news to this one.
        peers.mark_changed();
        Self {
            gossip: Gossip::new(Config::new(me, seed)).signed(arguments.signatures),
            transport: arguments.transport,
            fleet,
            peers,
        }
    }

    /// Does what a word asks for; answers the facts to be kept, and messages for [`Exchange::carry`] as soon as everything is
    /// durable that this node has written.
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

    /// Time until the next round.
    pub(super) fn pause(&mut self) -> Duration {
        Duration::from_millis(self.gossip.pause_ms())
    }

    /// Sends what was held up by a batch that is durable now, and the facts of this node in it.
    pub(super) fn release(&mut self, base: &KnowledgeBase, batch: Pending) {
        let Pending { fresh, sends } = batch;
        self.carry(sends);
        if !fresh.is_empty() {
            self.meet(base);
            let Output { sends, .. } = self.gossip.on_fresh(base.replica(), &fresh);
            self.carry(sends);
        }
    }

    /// Goes by the tenants and the peers that there are now. Tenants come before anything is sent: a signal of one that this
    /// node does not know to work for would leave before it has helped.
    fn meet(&mut self, base: &KnowledgeBase) {
        self.fleet.work_for(base.tenant_numbers());
        self.gossip.work_for(&self.fleet.card.borrow().tenants);
        // This end holds a sender, too, so the channel is never closed.
        if self.peers.has_changed().unwrap_or(false) {
            let cards = self.peers.borrow_and_update().clone();
            self.gossip.meet(cards);
        }
    }

    /// Tells how far behind its peers this node is, where that has changed.
    fn tell_lags(&self, base: &KnowledgeBase) {
        let lags = self.gossip.lags(base.replica());
        self.fleet.lags.send_if_modified(|told| {
            let has_changed = *told != lags;
            *told = lags;
            has_changed
        });
    }

    /// Sends messages.
    pub(super) fn carry(&self, messages: Vec<Message>) {
        for Message { to, bytes } in messages {
            metrics::knowledge_bytes("out", bytes.len());
            self.transport.send(to, bytes);
        }
    }
}
