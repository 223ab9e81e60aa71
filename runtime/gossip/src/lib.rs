//! The gossip protocol that replicates facts between nodes, as a state machine without sockets, clock or threads.
//!
//! New facts are pushed to every peer at once. In each round a node also pulls what it lacks by version, oldest first,
//! and a node that is far behind pulls again without waiting for the next round. Range hashes find differences that
//! versions do not reveal, such as an entry lost on disk; they are compared when a peer joins, and then once a minute.
//! Pushing alone would lose facts, pulling alone would delay them, and a single snapshot would block both ends.
//!
//! The exchanges with one peer are independent, and any of their messages may be lost:
//!
//! ```text
//! idle --new local facts--> send Push --> idle
//! idle --tick--> send Pull --Reply--> merge; send Push if the peer lacks facts --> idle
//!                    ^                  |
//!                    +--a large Reply --+
//! idle --repair due--> send Repair --hashes differ--> compare smaller ranges, exchange facts --> idle
//! ```
//!
//! Nodes of a fleet sign their facts. Without keys, as in experiments, the sender is trusted. Message sizes, and bytes
//! per peer and per origin, are limited, so a slow peer does not affect the others. Invalid input is counted and never
//! stops the state machine.
//!
//! This crate may depend on `contracts` and `signals`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_contracts::knowledge::signal::FactOrigin;
use anthill_contracts::ports::fleet::{MEMBERS_MAX, PeerCard, Signatures};
use anthill_signals::facts::codec::FactDecodeError;
use anthill_signals::facts::exchange::{FactExchange, MergeReport};
use anthill_signals::facts::fact::{Fact, ScopeId};
use anthill_signals::facts::replica::{
    Delta, EntryKey, OriginStream, Proof, Replica, VersionSpan, VersionVector, encoded_size_bound,
};
use anthill_signals::facts::writer::{seq_at_start, writes_between};

use self::message::{
    FactPayload, GossipMessageKind, MessageReader, MessageSpan, MessageWriter, PeerVersions,
    SignedBatchEncoder, contiguous_spans, origins,
};
use self::repair::{RangeHashTree, key_hash};
use self::signing::{EquivocationProof, Signer, UnprovenStreams, VerifiedBatch, affects_only};

mod message;
pub mod outgoing;
pub mod peers;
mod repair;
mod signing;

pub use self::outgoing::{DeferredGossip, DurabilityBarrier};
pub use self::peers::GossipPeer;
pub use self::signing::{GossipRejection, sign};

/// Maximum size of a received message. Larger messages are rejected unread.
pub const MESSAGE_BYTES_MAX: usize = 256 * 1024;

/// The short encoding of a version vector is used only if two nodes' sequence numbers differ by at most this much in
/// every stream. The encoding's single byte allows 127, so this leaves a margin.
const SHORT_FORM_GAP: u64 = 100;

/// Maximum number of streams tracked in `Gossip::partial`. Without a limit, a peer could invent any number of them.
const PARTIAL_STREAMS_MAX: usize = 4096;

/// Number of peers per tenant that count as neighbours, with which this node compares range hashes after they connect.
/// They are the next peers that serve the tenant, in a ring ordered by node ID.
const NEIGHBOURS: usize = 4;

/// Maximum time, in milliseconds, by which the timestamp in a sequence number (see [`seq_at_start`]) may be ahead of
/// the local clock. A node whose clock is a year behind cannot establish links anyway.
const SEQ_AHEAD_MS_MAX: u64 = 366 * 24 * 60 * 60 * 1000;

/// Settings of the [`Gossip`] state machine.
#[derive(Debug, Clone, PartialEq)]
pub struct GossipConfig {
    /// This node, as its peers see it.
    pub me: GossipPeer,
    /// Seed for peer selection and jitter. Equal seeds give equal runs.
    pub seed: u64,
    /// Number of peers to pull from per gossip round. One or two are added when many messages are lost.
    pub fanout: usize,
    /// Number of peers that new facts are pushed to.
    pub push_fanout: usize,
    /// Maximum bytes of facts in one message.
    pub message_bytes: usize,
    /// Maximum bytes sent to one peer per round. Pushes and replies beyond that are left to later rounds.
    pub peer_bytes: usize,
    /// Number of gossip rounds between two comparisons of range hashes.
    pub repair_rounds: u64,
    /// Replaces `repair_rounds` while a newly connected neighbour has not had its first hash comparison.
    pub first_repair_rounds: u64,
    /// Burst size of the per-origin rate limit on received facts.
    pub burst_bytes: usize,
    /// Average bytes of one origin's facts that are accepted per round.
    pub origin_bytes: usize,
}

impl GossipConfig {
    /// Returns the defaults for a full mesh: one pull per round (about 250 ms), new facts pushed to every peer, and one
    /// hash comparison per minute.
    pub fn new(me: GossipPeer, seed: u64) -> Self {
        Self {
            me,
            seed,
            fanout: 1,
            push_fanout: MEMBERS_MAX,
            message_bytes: 16 * 1024,
            peer_bytes: 512 * 1024,
            repair_rounds: 240,
            first_repair_rounds: 10,
            burst_bytes: 16 * 1024 * 1024,
            origin_bytes: 64 * 1024,
        }
    }
}

/// An encoded message for a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipMessage {
    /// The peer's node ID.
    pub to: u64,
    pub bytes: Vec<u8>,
}

/// The result of one step of the [`Gossip`] state machine.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct GossipOutput {
    /// Messages to send. Losing one only delays replication. If facts are stored on disk, [`DurabilityBarrier`] decides when the
    /// messages may be sent.
    pub messages: Vec<GossipMessage>,
    /// Facts to persist: received facts that were new to the replica, and facts that this node wrote in response. The
    /// latter are pushed by [`Gossip::on_local_facts`] like any other local fact.
    pub new_facts: Vec<Fact>,
    /// Origins that were caught equivocating: writing two different values with the same `Stamp`.
    pub offenders: BTreeSet<FactOrigin>,
    /// Number of rejected facts and messages, by reason.
    pub rejected: BTreeMap<GossipRejection, u64>,
}

impl GossipOutput {
    fn count_rejected(&mut self, why: GossipRejection, count: usize) {
        if count > 0 {
            *self.rejected.entry(why).or_default() += count as u64;
        }
    }
}

/// Cumulative gossip counters, and the replica's lag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GossipStats {
    pub bytes_sent: u64,
    pub bytes_received: u64,
    pub facts_sent: u64,
    /// Includes facts that were already known.
    pub facts_received: u64,
    /// Received facts that were new to the replica.
    pub new_facts: u64,
    /// Values that were dropped because they are undecodable or invalid.
    pub quarantined: u64,
    /// Input from newer versions: facts of unknown kinds, which are relayed, and messages and repair operations of
    /// unknown kinds, which are skipped.
    pub unknown: u64,
    /// Messages that were oversized, undecodable or from an unknown node.
    pub rejected_messages: u64,
    /// Facts that were decoded but not merged; see [`GossipRejection`].
    pub rejected_facts: u64,
    /// Facts that were deferred because their origin exceeded its rate limit.
    pub rate_limited: u64,
    /// Facts sent or received because a hash comparison found them missing.
    pub repaired: u64,
    pub rounds: u64,
    pub pulls_sent: u64,
    pub replies_received: u64,
    /// The most writes that this replica was missing from any one stream, compared with a peer, in the last gossip round.
    pub lag: u64,
}

/// Cached proofs by stream and sequence number, for facts that go to several peers. Signing takes longer than sending.
type ProofCache = BTreeMap<(OriginStream, u64), Option<Proof>>;

/// The gossip state machine of one node.
#[derive(Debug, Clone)]
pub struct Gossip {
    config: GossipConfig,
    /// The tenants that this node serves. A tenant is advertised to peers only if the certificate allows it.
    tenants: BTreeSet<u128>,
    peers: BTreeMap<u64, GossipPeer>,
    /// Peers with which no hashes have been compared since they joined.
    unchecked: BTreeSet<u64>,
    rng: fastrand::Rng,
    stats: GossipStats,
    /// Progress in the streams of tenants that this node does not serve. It receives only some of their facts, so these
    /// sequence numbers are never advertised as complete versions.
    partial: VersionVector,
    /// Peers to which this node sends pull requests with the long encoding of version vectors, because the short one could
    /// not be decoded in the last exchange.
    long_form: BTreeSet<u64>,
    /// Remaining bytes of each origin's rate limit.
    allowance: BTreeMap<FactOrigin, usize>,
    /// Bytes sent to each peer in the current round.
    sent_this_round: BTreeMap<u64, usize>,
    /// For each peer, the versions that it last reported for the streams that it writes, if this replica is behind in them.
    ahead: BTreeMap<u64, VersionVector>,
    /// Moving average of the fraction of pull requests that got a reply.
    reply_rate: f64,
    pulls_this_round: u64,
    replies_this_round: u64,
    lag: u64,
    repair: repair::RepairState,
    /// `None` if senders are trusted without signatures.
    signer: Option<Signer>,
    unproven: UnprovenStreams,
}

impl Gossip {
    pub fn new(config: GossipConfig) -> Self {
        Self {
            tenants: config.me.tenants.clone(),
            peers: BTreeMap::new(),
            unchecked: BTreeSet::new(),
            rng: fastrand::Rng::with_seed(config.seed),
            stats: GossipStats::default(),
            partial: VersionVector::new(),
            long_form: BTreeSet::new(),
            allowance: BTreeMap::new(),
            sent_this_round: BTreeMap::new(),
            ahead: BTreeMap::new(),
            reply_rate: 1.0,
            pulls_this_round: 0,
            replies_this_round: 0,
            lag: 0,
            repair: repair::RepairState::default(),
            signer: None,
            unproven: UnprovenStreams::default(),
            config,
        }
    }

    /// Enables signatures: this node signs its own facts, and accepts only facts that their origin has signed.
    #[must_use]
    pub fn with_signatures(mut self, signatures: Arc<dyn Signatures>) -> Self {
        self.signer = Some(Signer::new(self.config.me.node, signatures));
        self.update_advertised_tenants();
        self
    }

    /// Adds or updates a peer.
    pub fn add_peer(&mut self, peer: GossipPeer) {
        if peer.node != self.config.me.node {
            self.unproven.forget(peer.node);
            let node = peer.node;
            if self.peers.insert(node, peer).is_none() {
                self.unchecked.insert(node);
            }
        }
    }

    /// Replaces the peers with the currently connected nodes.
    pub fn set_peers(&mut self, cards: BTreeMap<u64, PeerCard>) {
        let known = self.peers.keys().copied();
        let gone: Vec<u64> = known.filter(|node| !cards.contains_key(node)).collect();
        for node in gone {
            self.remove_peer(node);
        }
        for card in cards.into_values() {
            self.add_peer(card.into());
        }
    }

    pub fn remove_peer(&mut self, node: u64) {
        self.peers.remove(&node);
        self.unchecked.remove(&node);
        self.long_form.remove(&node);
        self.ahead.remove(&node);
        self.unproven.forget(node);
    }

    /// Sets the tenants that this node serves. The caller must notify the peers.
    pub fn set_tenants(&mut self, tenants: &BTreeSet<u128>) {
        if self.tenants != *tenants {
            self.tenants.clone_from(tenants);
            self.update_advertised_tenants();
        }
    }

    /// Limits the advertised tenants to those that this node's certificate allows, because peers would reject the
    /// others.
    fn update_advertised_tenants(&mut self) {
        self.config.me.tenants.clone_from(&self.tenants);
        if let Some(allowed) = self.signer.as_ref().and_then(Signer::allowed_tenants) {
            self.config.me.tenants.retain(|tenant| allowed.contains(tenant));
        }
    }

    pub const fn stats(&self) -> &GossipStats {
        &self.stats
    }

    /// Returns, for each peer, how many facts written by that peer are missing here, according to the peer's last report.
    pub fn lags(&self, replica: &Replica) -> BTreeMap<u64, u64> {
        let mine = replica.versions();
        let missing = |(stream, count): (&OriginStream, &u64)| {
            let held = mine.get(stream).copied().unwrap_or(0);
            writes_between(held, *count)
        };
        let lag_of = |node: &u64| {
            let streams = self.ahead.get(node).into_iter().flatten();
            (*node, streams.map(missing).sum::<u64>())
        };
        self.peers.keys().map(lag_of).collect()
    }

    /// Returns the delay until the next round, 250 ms on average. Jitter keeps nodes that started together from pulling
    /// at the same time.
    pub fn next_round_delay_ms(&mut self) -> u64 {
        self.rng.u64(200..=300)
    }

    /// Runs one round. The next is due after [`Gossip::next_round_delay_ms`].
    pub fn on_tick(&mut self, replica: &Replica) -> GossipOutput {
        self.start_round();
        let mut output = GossipOutput::default();
        for node in self.sample_peers(self.config.fanout + self.extra_fanout()) {
            self.pull(replica, node, &mut output);
        }
        if let Some(node) = self.next_repair_peer() {
            self.start_repair(replica, node, &mut output);
        }
        output
    }

    fn pull(&mut self, replica: &Replica, node: u64, output: &mut GossipOutput) {
        let peer = self.peers[&node].clone();
        let mut writing = MessageWriter::new(GossipMessageKind::Pull);
        let versions = self.versions_for(replica, &peer);
        if self.long_form.contains(&node) {
            writing.write_long_versions(&versions);
        } else {
            writing.write_short_versions(&versions);
        }
        self.stats.pulls_sent += 1;
        self.pulls_this_round += 1;
        self.send(output, node, writing);
    }

    /// Pushes facts that this node has just written and added to its replica.
    pub fn on_local_facts(&mut self, replica: &Replica, facts: &[Fact]) -> GossipOutput {
        let mut output = GossipOutput::default();
        let mut proofs = ProofCache::new();
        for node in self.sample_peers(self.config.push_fanout + self.extra_fanout()) {
            self.push(replica, node, facts, &mut proofs, &mut output);
        }
        output
    }

    /// Sends a peer the new facts that it may receive, up to the size limit.
    fn push(
        &mut self,
        replica: &Replica,
        node: u64,
        facts: &[Fact],
        proofs: &mut ProofCache,
        output: &mut GossipOutput,
    ) {
        let peer = self.peers[&node].clone();
        let mut packer = SignedBatchEncoder::new(&[]);
        let mut going = Vec::new();
        for fact in facts {
            if !self.may_send(replica, fact, &peer) {
                continue;
            }
            if packer.len() >= self.remaining_bytes(node) {
                break;
            }
            for sent in self
                .accompanying_signal(replica, fact, &peer)
                .iter()
                .chain([fact])
            {
                let name = (sent.stream(), sent.stamp().seq);
                let proof = proofs.entry(name).or_insert_with(|| self.proof(replica, sent));
                packer.push(sent, proof.as_deref());
            }
            going.push(fact.clone());
        }
        if going.is_empty() {
            return;
        }
        let mut pieces = contiguous_spans(&going);
        for piece in &mut pieces {
            let VersionSpan { stream, after, .. } = piece.span;
            piece.is_partial = !peer.serves(stream.origin);
            // Sequence numbers jump when a node starts. Only the writer knows that the gap is empty.
            if stream.origin.node == self.config.me.node {
                piece.span.after = replica.previous_seq(stream, after.saturating_add(1));
            }
        }
        self.stats.facts_sent += packer.count() as u64;
        let mut writing = MessageWriter::new(GossipMessageKind::Push);
        writing.write_facts(&pieces, packer, &[]);
        self.send(output, node, writing);
    }

    /// Returns whether a fact may be sent to a peer. The peer must be allowed to see it. If this node wrote the fact,
    /// this node's certificate must also allow it.
    fn may_send(&self, replica: &Replica, fact: &Fact, peer: &GossipPeer) -> bool {
        let me = &self.config.me;
        let is_said = || {
            // Skips the certificate lookup for the common case, because a hash comparison visits every fact.
            let is_known = fact.origin().node != me.node || affects_only(fact, &me.tenants);
            is_known
                || self
                    .signer
                    .as_ref()
                    .is_none_or(|signer| signer.is_authorized(fact))
        };
        peer.audience().may_be_sent(replica, fact, &me.tenants) && is_said() && self.may_revoke(replica, fact)
    }

    /// Returns whether a stream is advertised to peers. A stream that this node writes is hidden unless its tenant is
    /// advertised too, because peers would otherwise request it in every round.
    fn is_advertised(&self, stream: OriginStream) -> bool {
        let me = &self.config.me;
        stream.origin.node != me.node || me.serves(stream.origin)
    }

    /// Returns the proof to send with a fact, or `None` if signing is disabled.
    fn proof(&self, replica: &Replica, fact: &Fact) -> Option<Proof> {
        self.signer.as_ref().map(|signer| signer.proof(replica, fact))
    }

    /// Returns whether a fact has a proof. Always true if signing is disabled.
    fn can_prove(&self, replica: &Replica, fact: &Fact) -> bool {
        let signer = self.signer.as_ref();
        signer.is_none_or(|signer| signer.can_prove(replica, fact))
    }

    /// Returns whether a fact is authorized to revoke its target. Always true if signing is disabled.
    fn may_revoke(&self, replica: &Replica, fact: &Fact) -> bool {
        let signer = self.signer.as_ref();
        signer.is_none_or(|signer| signer.may_revoke(replica, fact))
    }

    /// If `fact` is evidence for a peer that does not serve its tenant, returns the signal that must be sent with it.
    ///
    /// The signal is needed because it may not have been shareable when its stream was replicated, and peers never request
    /// it again. Only evidence for the signal's own scope carries it, because every agent run is counted in that scope.
    fn accompanying_signal(&self, replica: &Replica, fact: &Fact, peer: &GossipPeer) -> Option<Fact> {
        let Fact::Cell { origin, key, .. } = fact else {
            return None;
        };
        if peer.serves(*origin) {
            return None;
        }
        let signal = replica.signal(key.signal)?;
        if ScopeId::from_path(&signal.scope) != key.scope {
            return None;
        }
        let proposed = replica.fact(EntryKey::Signal(signal.id, signal.author));
        proposed.filter(|signal| self.can_prove(replica, signal) && self.may_send(replica, signal, peer))
    }

    /// Handles a message from a peer. The link must have authenticated `from`.
    pub fn on_message(
        &mut self,
        facts: &mut dyn FactExchange,
        from: u64,
        bytes: &[u8],
        now: u64,
    ) -> GossipOutput {
        let mut output = GossipOutput::default();
        self.stats.bytes_received += bytes.len() as u64;
        let Some(peer) = self.peers.get(&from).cloned() else {
            // The message is not at fault: its link may have closed since it was sent.
            self.stats.rejected_messages += 1;
            return output;
        };
        if bytes.len() > MESSAGE_BYTES_MAX {
            self.count_skipped(FactDecodeError::TooLarge, &mut output);
            return output;
        }
        let reading = match MessageReader::new(bytes) {
            Ok(reading) => reading,
            Err(error) => {
                self.count_skipped(error, &mut output);
                return output;
            }
        };
        let mine = self.versions_for(facts.replica(), &peer);
        let common: Vec<OriginStream> = mine.keys().copied().collect();
        let (theirs, given) = match (reading.decode_versions(&mine), reading.decode_facts(&common)) {
            (Ok(theirs), Ok(given)) => (theirs, given),
            (Err(error), _) | (_, Err(error)) => {
                self.count_skipped(error, &mut output);
                return output;
            }
        };
        match given {
            Some(given) => self.ingest(facts, &peer, &mine, given, now, &mut output),
            None => {
                self.long_form.insert(from);
            }
        }
        let replica = facts.replica();
        match reading.kind {
            GossipMessageKind::Pull => self.reply_to_pull(replica, &peer, &mine, theirs, &mut output),
            GossipMessageKind::Reply => {
                self.stats.replies_received += 1;
                self.replies_this_round += 1;
                let was_unread = self.push_missing(replica, &peer, &mine, theirs, &mut output);
                let news: usize = output.new_facts.iter().map(encoded_size_bound).sum();
                // Pull again at once if the reply was large, and so probably truncated, or if the peer could
                // not decode our versions and sent nothing. With one pull per round, a joining node would
                // take minutes to catch up.
                if was_unread || news >= self.config.message_bytes / 2 {
                    self.pull(replica, from, &mut output);
                }
            }
            GossipMessageKind::Push => {}
            GossipMessageKind::Repair => {
                self.on_repair(replica, &peer, reading.tree.unwrap_or_default(), &mut output);
            }
        }
        output
    }

    /// Counts a skipped message. A message from a newer version does not count as rejected.
    fn count_skipped(&mut self, error: FactDecodeError, output: &mut GossipOutput) {
        if error == FactDecodeError::NewerVersion {
            self.stats.unknown += 1;
        } else {
            self.stats.rejected_messages += 1;
            output.count_rejected(GossipRejection::Unreadable, 1);
        }
    }

    fn start_round(&mut self) {
        // The certificate may have changed.
        self.update_advertised_tenants();
        if self.pulls_this_round > 0 {
            // A moving average over about ten rounds.
            let share =
                self.replies_this_round.min(self.pulls_this_round) as f64 / self.pulls_this_round as f64;
            self.reply_rate += (share - self.reply_rate) / 10.0;
        }
        self.pulls_this_round = 0;
        self.replies_this_round = 0;
        self.stats.rounds += 1;
        self.stats.lag = self.lag;
        self.lag = 0;
        self.sent_this_round.clear();
        let most = self.config.burst_bytes;
        let more = self.config.origin_bytes;
        self.allowance.retain(|_, left| {
            *left = left.saturating_add(more);
            *left < most
        });
    }

    /// Returns how many extra peers to pull from, to make up for lost messages. The thresholds apply to the reply rate,
    /// which is the square of the delivery rate, because both the request and its reply must arrive.
    fn extra_fanout(&self) -> usize {
        match self.reply_rate {
            share if share > 0.75 => 0,
            share if share > 0.4 => 1,
            _ => 2,
        }
    }

    fn sample_peers(&mut self, count: usize) -> Vec<u64> {
        self.rng.choose_multiple(self.peers.keys().copied(), count)
    }

    /// Returns the peer to compare hashes with in this round, if a comparison is due.
    fn next_repair_peer(&mut self) -> Option<u64> {
        let round = self.stats.rounds;
        if round.is_multiple_of(self.config.first_repair_rounds)
            && let Some(node) = self.next_unchecked()
        {
            return Some(node);
        }
        if !round.is_multiple_of(self.config.repair_rounds.max(1)) {
            return None;
        }
        self.sample_peers(1).pop()
    }

    /// Takes the next neighbour (see `NEIGHBOURS`) with which no hashes have been compared yet. A few neighbours
    /// suffice to find lost facts, because all nodes that serve a tenant hold the same facts for it. If every peer
    /// compared hashes, a restarted node would have to build a hash tree for each of them at once.
    fn next_unchecked(&mut self) -> Option<u64> {
        let me = &self.config.me;
        let peers = &self.peers;
        let neighbours = me.tenants.iter().flat_map(move |tenant| {
            let ring = peers.range(me.node..).chain(peers.range(..me.node));
            let alike = ring.filter(move |(_, peer)| peer.tenants.contains(tenant));
            alike.take(NEIGHBOURS)
        });
        let mut nodes = neighbours.map(|(node, _)| *node);
        let next = nodes.find(|node| self.unchecked.contains(node))?;
        self.unchecked.take(&next)
    }

    /// Returns how many bytes of facts the next message to a peer may hold.
    fn remaining_bytes(&self, node: u64) -> usize {
        let spent = self.sent_this_round.get(&node).copied().unwrap_or(0);
        self.config
            .message_bytes
            .min(self.config.peer_bytes.saturating_sub(spent))
    }

    fn send(&mut self, output: &mut GossipOutput, to: u64, writer: MessageWriter) {
        let bytes = writer.finish();
        self.stats.bytes_sent += bytes.len() as u64;
        *self.sent_this_round.entry(to).or_default() += bytes.len();
        output.messages.push(GossipMessage { to, bytes });
    }

    /// Returns this replica's versions of the streams that a peer can supply.
    fn versions_for(&self, replica: &Replica, peer: &GossipPeer) -> VersionVector {
        let mut versions = replica.versions();
        versions.retain(|stream, _| self.is_advertised(*stream) && peer.serves(stream.origin));
        for (stream, count) in &self.partial {
            if peer.serves(stream.origin) && !self.config.me.serves(stream.origin) {
                let known = versions.entry(*stream).or_default();
                *known = (*known).max(*count);
            }
        }
        let shown = self.unproven.for_peer(peer.node);
        for (stream, count) in shown.filter(|(stream, _)| peer.serves(stream.origin)) {
            let known = versions.entry(*stream).or_default();
            *known = (*known).max(*count);
        }
        versions
    }

    fn reply_to_pull(
        &mut self,
        replica: &Replica,
        peer: &GossipPeer,
        mine: &VersionVector,
        theirs: PeerVersions,
        output: &mut GossipOutput,
    ) {
        if self.remaining_bytes(peer.node) == 0 {
            return;
        }
        let mut writing = MessageWriter::new(GossipMessageKind::Reply);
        match theirs {
            PeerVersions::Decoded(theirs, is_short) => {
                self.record_lag(peer, mine, &theirs);
                if is_short || fits_short_form(mine, &theirs) {
                    writing.write_short_versions(mine);
                } else {
                    writing.write_long_versions(mine);
                }
                self.append_missing(&mut writing, replica, peer, &theirs, is_short);
            }
            PeerVersions::Undecodable | PeerVersions::Absent => writing.write_long_versions(mine),
        }
        self.send(output, peer.node, writing);
    }

    /// After a peer replied to a pull, sends it the facts that it lacks. Returns true if the peer is ahead and could
    /// not decode the short version vector in the request.
    fn push_missing(
        &mut self,
        replica: &Replica,
        peer: &GossipPeer,
        mine: &VersionVector,
        theirs: PeerVersions,
        output: &mut GossipOutput,
    ) -> bool {
        match theirs {
            PeerVersions::Decoded(theirs, is_short) => {
                let is_ahead = self.record_lag(peer, mine, &theirs);
                let was_short = !self.long_form.contains(&peer.node);
                if is_short {
                    self.long_form.remove(&peer.node);
                } else {
                    self.long_form.insert(peer.node);
                }
                let mut writing = MessageWriter::new(GossipMessageKind::Push);
                if self.append_missing(&mut writing, replica, peer, &theirs, is_short) {
                    self.send(output, peer.node, writing);
                }
                is_ahead && was_short && !is_short
            }
            PeerVersions::Undecodable => {
                self.long_form.insert(peer.node);
                false
            }
            PeerVersions::Absent => false,
        }
    }

    /// Records how far a peer is ahead of this replica, and returns whether it is.
    fn record_lag(&mut self, peer: &GossipPeer, mine: &VersionVector, theirs: &VersionVector) -> bool {
        let mut most = 0;
        let mut own = VersionVector::new();
        for (stream, count) in theirs {
            let held = mine.get(stream).copied().unwrap_or(0);
            if *count <= held || !self.config.me.serves(stream.origin) {
                continue;
            }
            most = most.max(writes_between(held, *count));
            if stream.origin.node == peer.node {
                own.insert(*stream, *count);
            }
        }
        self.lag = self.lag.max(most);
        self.ahead.insert(peer.node, own);
        most > 0
    }

    /// Appends the facts that a peer with the given versions lacks. Returns whether anything was appended.
    fn append_missing(
        &mut self,
        writer: &mut MessageWriter,
        replica: &Replica,
        peer: &GossipPeer,
        theirs: &VersionVector,
        is_short: bool,
    ) -> bool {
        let common: Vec<OriginStream> = if is_short {
            theirs.keys().copied().collect()
        } else {
            Vec::new()
        };
        let common_origins = origins(&common);
        let room = self.remaining_bytes(peer.node);
        // The replica measures sizes in memory, whereas the limit here applies to encoded bytes.
        let Delta { spans, facts } = replica.filtered_delta(theirs, room.saturating_mul(3), |stream| {
            self.is_advertised(stream)
        });
        let mut packer = SignedBatchEncoder::new(&common_origins);
        let mut left_out: BTreeMap<OriginStream, u64> = BTreeMap::new();
        for fact in &facts {
            if !self.may_send(replica, fact, peer) {
                continue;
            }
            if !left_out.is_empty() || (!packer.is_empty() && packer.len() >= room) {
                left_out.entry(fact.stream()).or_insert(fact.stamp().seq);
                continue;
            }
            for sent in self.accompanying_signal(replica, fact, peer).iter().chain([fact]) {
                packer.push(sent, self.proof(replica, sent).as_deref());
            }
        }
        let pieces: Vec<MessageSpan> = spans
            .into_iter()
            .filter_map(|span| truncate_span(span, left_out.get(&span.stream)))
            .map(|span| MessageSpan {
                span,
                is_partial: !peer.serves(span.stream.origin),
            })
            .collect();
        if pieces.is_empty() && packer.is_empty() {
            return false;
        }
        self.stats.facts_sent += packer.count() as u64;
        writer.write_facts(&pieces, packer, &common);
        true
    }

    /// Verifies the facts of a message and merges them into the replica.
    fn ingest(
        &mut self,
        exchange: &mut dyn FactExchange,
        peer: &GossipPeer,
        mine: &VersionVector,
        given: FactPayload<'_>,
        now: u64,
        output: &mut GossipOutput,
    ) {
        let FactPayload {
            spans: mut pieces,
            batch,
            proofs,
        } = given;
        // A node that believed its own stream had reached the maximum sequence number would have none left for new
        // writes.
        let latest = seq_at_start(now.saturating_add(SEQ_AHEAD_MS_MAX));
        pieces.retain(|piece| piece.span.upto <= latest);
        self.stats.facts_received += batch.facts.len() as u64;
        self.stats.quarantined += batch.errors.len() as u64;
        output.count_rejected(GossipRejection::Malformed, batch.errors.len());
        let unknown = |fact: &&Fact| matches!(fact, Fact::Other { .. });
        self.stats.unknown += batch.facts.iter().filter(unknown).count() as u64;
        let mut checked = match &self.signer {
            None => VerifiedBatch::unsigned(batch),
            Some(signer) => signer.verify_batch(exchange.replica(), batch, &proofs),
        };
        let mut facts = std::mem::take(&mut checked.facts);
        let sent = facts.len();
        // Unlike unproven facts, unauthorized tombstones are not requested again, because older versions
        // relay them.
        facts.retain(|fact| {
            self.config.me.audience().may_accept(fact) && self.may_revoke(exchange.replica(), fact)
        });
        let rightful = facts.len();
        facts.retain(|fact| {
            let allowed = self.try_charge_rate_limit(fact);
            if !allowed {
                checked.deferred.insert(fact.stream());
            }
            allowed
        });
        output.count_rejected(GossipRejection::RateLimited, rightful - facts.len());
        let spans = self.completed_spans(peer, mine, pieces, &checked);
        let mut received = exchange.receive(Delta { spans, facts }, now);
        self.stats.new_facts += received.new_facts.len() as u64;
        self.record_rejected(&checked, sent - rightful + received.rejected, output);
        output.count_rejected(GossipRejection::Unfit, received.invalid_signals);
        self.revoke_equivocators(exchange, &mut received, &checked.equivocations, now);
        output.offenders.extend(received.equivocators);
        if self.signer.is_some() {
            // Persist every stored fact that has gained a proof, even if the fact itself is not new.
            let proven = checked.proofs.into_iter();
            let kept = proven.filter_map(|(fact, proof)| exchange.store_proof(&fact, proof).then_some(fact));
            received.new_facts = kept.collect();
        }
        output.new_facts.extend(received.new_facts);
        output.new_facts.extend(received.written);
    }

    /// Returns the spans by which a message advances this replica's versions. A stream does not advance if one of its
    /// facts failed verification, and is then requested from other peers.
    fn completed_spans(
        &mut self,
        peer: &GossipPeer,
        mine: &VersionVector,
        pieces: Vec<MessageSpan>,
        batch: &VerifiedBatch,
    ) -> Vec<VersionSpan> {
        let unproven: BTreeSet<OriginStream> = batch.rejected.iter().map(|(stream, _)| *stream).collect();
        let mut spans = Vec::new();
        for MessageSpan { span, is_partial } in pieces {
            if batch.deferred.contains(&span.stream) {
                continue;
            }
            self.unproven.record(peer.node, mine, span, &unproven);
            if unproven.contains(&span.stream) {
                continue;
            }
            // This node holds only part of a stream whose tenant it does not serve, whatever the sender claims.
            let is_served = self.config.me.serves(span.stream.origin);
            if is_served && !is_partial {
                spans.push(span);
            } else if !is_served {
                self.record_partial(span);
            }
        }
        spans
    }

    fn record_partial(&mut self, VersionSpan { stream, after, upto }: VersionSpan) {
        let known = self.partial.get(&stream).copied();
        let has_room = known.is_some() || self.partial.len() < PARTIAL_STREAMS_MAX;
        let known = known.unwrap_or(0);
        if has_room && known >= after {
            self.partial.insert(stream, known.max(upto));
        }
    }

    fn record_rejected(&mut self, batch: &VerifiedBatch, by_rule: usize, output: &mut GossipOutput) {
        let unproven = batch.rejected.iter().map(|(_, why)| *why);
        for why in unproven.chain(std::iter::repeat_n(GossipRejection::Rule, by_rule)) {
            self.stats.rejected_facts += 1;
            output.count_rejected(why, 1);
        }
    }

    /// Writes tombstones for origins that wrote two values with the same stamp. If signing is enabled, this must be proven.
    fn revoke_equivocators(
        &self,
        exchange: &mut dyn FactExchange,
        report: &mut MergeReport,
        contradictions: &BTreeMap<FactOrigin, EquivocationProof>,
        now: u64,
    ) {
        if self.signer.is_some() {
            report
                .equivocators
                .retain(|origin| contradictions.contains_key(origin));
        }
        let own = &self.config.me.tenants;
        for origin in &report.equivocators {
            // Never write as a tenant that this node does not serve, or its peers would send it all of that tenant's
            // facts.
            let tenant = own.get(&origin.tenant).or_else(|| own.first());
            let Some(tomb) = tenant.and_then(|tenant| exchange.revoke_equivocator(*origin, *tenant, now))
            else {
                continue;
            };
            if let (Some(signer), Some(contradiction)) = (&self.signer, contradictions.get(origin)) {
                exchange.store_proof(&tomb, signer.prove_equivocation(&tomb, contradiction));
            }
            report.written.push(tomb);
        }
    }

    fn try_charge_rate_limit(&mut self, fact: &Fact) -> bool {
        let bytes = encoded_size_bound(fact);
        let left = self
            .allowance
            .entry(fact.origin())
            .or_insert(self.config.burst_bytes);
        if *left < bytes {
            self.stats.rate_limited += 1;
            return false;
        }
        *left -= bytes;
        true
    }

    fn start_repair(&mut self, replica: &Replica, node: u64, output: &mut GossipOutput) {
        let peer = self.peers[&node].clone();
        self.ensure_tree(replica, &peer);
        let mut writing = MessageWriter::new(GossipMessageKind::Repair);
        writing.write_tree(&self.repair.first_message());
        self.send(output, node, writing);
    }

    /// Builds the hash tree over the facts of tenants that both nodes serve, unless a recent one is cached.
    fn ensure_tree(&mut self, replica: &Replica, peer: &GossipPeer) {
        let round = self.stats.rounds;
        if self.repair.has_tree_for(peer.node, round) {
            return;
        }
        let me = &self.config.me;
        let shared = replica.facts().filter(|fact| {
            let origin = fact.origin();
            me.serves(origin)
                && peer.serves(origin)
                && self.may_send(replica, fact, peer)
                && self.can_prove(replica, fact)
        });
        let tree = RangeHashTree::from_facts(shared);
        self.repair.set_tree(tree, peer.node, round);
    }

    fn on_repair(&mut self, replica: &Replica, peer: &GossipPeer, body: &[u8], output: &mut GossipOutput) {
        // A cached tree lacks the new facts that came with this message.
        if !output.new_facts.is_empty() {
            self.repair.invalidate();
            self.stats.repaired += output.new_facts.len() as u64;
        }
        if body.is_empty() {
            return;
        }
        self.ensure_tree(replica, peer);
        let answer = self.repair.reply(body);
        self.stats.quarantined += u64::from(answer.is_malformed);
        output.count_rejected(GossipRejection::Malformed, usize::from(answer.is_malformed));
        self.stats.unknown += answer.unknown;
        let packer = self.pack(replica, peer, answer.to_send);
        if answer.body.is_empty() && packer.is_empty() {
            return;
        }
        self.stats.facts_sent += packer.count() as u64;
        self.stats.repaired += packer.count() as u64;
        let mut writing = MessageWriter::new(GossipMessageKind::Repair);
        writing.write_facts(&[], packer, &[]);
        writing.write_tree(&answer.body);
        self.send(output, peer.node, writing);
    }

    /// Encodes the facts with the given key hashes that the peer may receive, up to the size limit.
    fn pack(&self, replica: &Replica, peer: &GossipPeer, mut keys: Vec<u64>) -> SignedBatchEncoder<'static> {
        let mut packer = SignedBatchEncoder::new(&[]);
        if keys.is_empty() {
            return packer;
        }
        keys.sort_unstable();
        for fact in replica.facts() {
            if packer.len() >= self.remaining_bytes(peer.node) {
                break;
            }
            if keys.binary_search(&key_hash(&fact)).is_ok() && self.may_send(replica, &fact, peer) {
                packer.push(&fact, self.proof(replica, &fact).as_deref());
            }
        }
        packer
    }
}

/// Returns whether the short encoding can be used: both vectors have the same streams, with close enough sequence numbers.
fn fits_short_form(mine: &VersionVector, theirs: &VersionVector) -> bool {
    mine.len() == theirs.len()
        && mine.iter().zip(theirs).all(|((stream, mine), (other, theirs))| {
            stream == other && mine.abs_diff(*theirs) <= SHORT_FORM_GAP
        })
}

/// Truncates a span before `left_out`, the first sequence number that did not fit. Returns `None` if nothing remains.
fn truncate_span(span: VersionSpan, left_out: Option<&u64>) -> Option<VersionSpan> {
    let Some(seq) = left_out else {
        return Some(span);
    };
    let upto = span.upto.min(seq - 1);
    (upto > span.after).then_some(VersionSpan { upto, ..span })
}

#[cfg(test)]
mod tests;
