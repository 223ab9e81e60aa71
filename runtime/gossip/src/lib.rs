//! The gossip protocol that replicates facts between nodes, as a state machine without sockets, clock or threads.
//!
//! New facts are pushed to every peer at once. In each round a node also pulls what it lacks by version, oldest first,
//! and a node that is far behind pulls again without waiting for the next round. Range hashes find differences that
//! versions do not reveal, such as an entry lost on disk; they are compared when a peer joins, and then once a minute.
//! Pushing alone would lose facts, pulling alone would delay them, and a single snapshot would block both ends.
//!
//! Nodes of a fleet sign their facts. Without keys, as in experiments, the sender is trusted. Message sizes, and bytes
//! per peer and per origin, are limited, so a slow peer does not affect the others. Invalid input is counted and never
//! stops the state machine.
//!
//! This crate may depend on `contracts` and `signals`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_contracts::knowledge::signal::Origin;
use anthill_contracts::ports::fleet::{MEMBERS_MAX, PeerCard, Signatures};
use anthill_signals::facts::codec::Flaw;
use anthill_signals::facts::exchange::{Exchange, Received};
use anthill_signals::facts::fact::{Fact, ScopeId};
use anthill_signals::facts::replica::{Delta, Entry, Proof, Replica, Span, Stream, Versions, encoded_bytes};
use anthill_signals::facts::writer::{count_at_start, writes_between};

use self::message::{Given, Kind, Piece, Reading, SignedPacker, Theirs, Writing, origins, runs};
use self::repair::{Tree, key_hash};
use self::signing::{Checked, Contradiction, Shown, Signer, is_within};

mod message;
pub mod outgoing;
pub mod peers;
mod repair;
mod signing;

pub use self::outgoing::{Outgoing, Pending};
pub use self::peers::Peer;
pub use self::signing::{Refused, sign};

/// Maximum size of a received message. Larger messages are rejected unread.
pub const MESSAGE_BYTES_MAX: usize = 256 * 1024;

/// Maximum difference between two sequence numbers for which the short form is used. Its single byte allows 127; this
/// leaves a margin.
const SHORT_FORM_GAP: u64 = 100;

/// Maximum number of partially replicated streams to track. Without a limit, a peer could invent any number of them.
const PARTIAL_STREAMS_MAX: usize = 4096;

/// Peers per tenant that a node compares hashes with after they join: the next ones that serve the tenant, in a ring
/// ordered by node number.
const NEIGHBOURS: usize = 4;

/// Maximum lead of a stream's sequence number over the local clock, in milliseconds; see [`count_at_start`]. A node
/// whose clock is a year behind cannot establish links anyway.
const COUNT_AHEAD_MS_MAX: u64 = 366 * 24 * 60 * 60 * 1000;

/// Settings of the [`Gossip`] state machine.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// This node, as its peers see it.
    pub me: Peer,
    /// Seed for peer selection and jitter. Equal seeds give equal runs.
    pub seed: u64,
    /// Number of peers to pull from per round. One or two are added when many messages are lost.
    pub fanout: usize,
    /// Number of peers that new facts are pushed to.
    pub push_fanout: usize,
    /// Maximum bytes of facts in one message.
    pub message_bytes: usize,
    /// Maximum bytes sent to one peer per round. Pushes and replies beyond that are left to later rounds.
    pub peer_bytes: usize,
    /// Number of rounds between two hash comparisons.
    pub tree_rounds: u64,
    /// Number of rounds between two hash comparisons while newly joined neighbours remain unchecked.
    pub first_tree_rounds: u64,
    /// Burst size of the per-origin rate limit on received facts.
    pub burst_bytes: usize,
    /// Average bytes of one origin's facts that are accepted per round.
    pub origin_bytes: usize,
}

impl Config {
    /// Returns the defaults for a full mesh: one pull per round (about 250 ms), new facts pushed to every peer, and one
    /// hash comparison per minute.
    pub fn new(me: Peer, seed: u64) -> Self {
        Self {
            me,
            seed,
            fanout: 1,
            push_fanout: MEMBERS_MAX,
            message_bytes: 16 * 1024,
            peer_bytes: 512 * 1024,
            tree_rounds: 240,
            first_tree_rounds: 10,
            burst_bytes: 16 * 1024 * 1024,
            origin_bytes: 64 * 1024,
        }
    }
}

/// An encoded message for a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Send {
    /// The peer's node number.
    pub to: u64,
    pub bytes: Vec<u8>,
}

/// The result of one step of the [`Gossip`] state machine.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Output {
    /// Messages to send. Losing one only delays replication. If facts are stored on disk, [`Outgoing`] decides when the
    /// messages may be sent.
    pub sends: Vec<Send>,
    /// Facts to persist: received facts that were new to the replica, and facts that this node wrote in response. The
    /// latter are pushed by [`Gossip::on_fresh`] like any other local fact.
    pub news: Vec<Fact>,
    /// Origins that were found to have written two values under one stamp.
    pub offenders: BTreeSet<Origin>,
    /// Number of rejected facts and messages, by reason.
    pub refused: BTreeMap<Refused, u64>,
}

impl Output {
    fn refuse(&mut self, why: Refused, count: usize) {
        if count > 0 {
            *self.refused.entry(why).or_default() += count as u64;
        }
    }
}

/// Cumulative gossip counters, and the replica's lag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stats {
    pub bytes_sent: u64,
    pub bytes_received: u64,
    pub facts_sent: u64,
    /// Includes facts that were already known.
    pub facts_received: u64,
    /// Received facts that were new to the replica.
    pub news: u64,
    /// Values that were dropped because they are undecodable or invalid.
    pub quarantined: u64,
    /// Input from newer versions: facts of unknown kinds, which are relayed, and messages and repair operations of
    /// unknown kinds, which are skipped.
    pub unknown: u64,
    /// Messages that were oversized, undecodable or from an unknown node.
    pub refused: u64,
    /// Facts that were decoded but not merged; see [`Refused`].
    pub refused_facts: u64,
    /// Facts that were deferred because their origin exceeded its rate limit.
    pub limited: u64,
    /// Facts sent or received because a hash comparison found them missing.
    pub repaired: u64,
    pub rounds: u64,
    pub asked: u64,
    pub answered: u64,
    /// The largest number of writes in one stream by which this replica trailed a peer in the last round.
    pub lag: u64,
}

/// Cached proofs by stream and sequence number, for facts that go to several peers. Signing takes longer than sending.
type Proofs = BTreeMap<(Stream, u64), Option<Proof>>;

/// The gossip state machine of one node.
#[derive(Debug, Clone)]
pub struct Gossip {
    config: Config,
    /// The tenants that this node serves. A tenant is advertised to peers only if the certificate allows it.
    tenants: BTreeSet<u128>,
    peers: BTreeMap<u64, Peer>,
    /// Peers with which no hashes have been compared since they joined.
    unchecked: BTreeSet<u64>,
    chance: fastrand::Rng,
    stats: Stats,
    /// Progress in streams of other tenants, of which this node receives only a part. Never advertised as a complete
    /// version.
    partial: Versions,
    /// Peers that get pull requests in the long form, because the last exchange showed that they could not decode the
    /// short form.
    long_form: BTreeSet<u64>,
    /// Remaining bytes of each origin's rate limit.
    allowance: BTreeMap<Origin, usize>,
    /// Bytes sent to each peer in the current round.
    spent: BTreeMap<u64, usize>,
    /// For each peer, the last reported versions of its own streams, if it is ahead of this replica in them.
    ahead: BTreeMap<u64, Versions>,
    /// Moving average of the fraction of pull requests that got a reply.
    answer_share: f64,
    asked_of_late: u64,
    answered_of_late: u64,
    lag: u64,
    repair: repair::Repair,
    /// `None` if senders are trusted without signatures.
    signer: Option<Signer>,
    shown: Shown,
}

impl Gossip {
    pub fn new(config: Config) -> Self {
        Self {
            tenants: config.me.tenants.clone(),
            peers: BTreeMap::new(),
            unchecked: BTreeSet::new(),
            chance: fastrand::Rng::with_seed(config.seed),
            stats: Stats::default(),
            partial: Versions::new(),
            long_form: BTreeSet::new(),
            allowance: BTreeMap::new(),
            spent: BTreeMap::new(),
            ahead: BTreeMap::new(),
            answer_share: 1.0,
            asked_of_late: 0,
            answered_of_late: 0,
            lag: 0,
            repair: repair::Repair::default(),
            signer: None,
            shown: Shown::default(),
            config,
        }
    }

    /// Enables signatures: this node signs its own facts, and accepts only facts that their origin has signed.
    #[must_use]
    pub fn signed(mut self, signatures: Arc<dyn Signatures>) -> Self {
        self.signer = Some(Signer::new(self.config.me.node, signatures));
        self.claim_tenants();
        self
    }

    /// Adds or updates a peer.
    pub fn add(&mut self, peer: Peer) {
        if peer.node != self.config.me.node {
            self.shown.forget(peer.node);
            let node = peer.node;
            if self.peers.insert(node, peer).is_none() {
                self.unchecked.insert(node);
            }
        }
    }

    /// Replaces the peers with the currently connected nodes.
    pub fn meet(&mut self, cards: BTreeMap<u64, PeerCard>) {
        let known = self.peers.keys().copied();
        let gone: Vec<u64> = known.filter(|node| !cards.contains_key(node)).collect();
        for node in gone {
            self.remove(node);
        }
        for card in cards.into_values() {
            self.add(card.into());
        }
    }

    pub fn remove(&mut self, node: u64) {
        self.peers.remove(&node);
        self.unchecked.remove(&node);
        self.long_form.remove(&node);
        self.ahead.remove(&node);
        self.shown.forget(node);
    }

    /// Sets the tenants that this node serves. The caller must notify the peers.
    pub fn work_for(&mut self, tenants: &BTreeSet<u128>) {
        if self.tenants != *tenants {
            self.tenants.clone_from(tenants);
            self.claim_tenants();
        }
    }

    /// Drops the advertised tenants that this node's certificate does not allow. Peers apply the same rule and would
    /// reject them.
    fn claim_tenants(&mut self) {
        self.config.me.tenants.clone_from(&self.tenants);
        if let Some(allowed) = self.signer.as_ref().and_then(Signer::tenants) {
            self.config.me.tenants.retain(|tenant| allowed.contains(tenant));
        }
    }

    pub const fn stats(&self) -> &Stats {
        &self.stats
    }

    /// Returns, for each peer, how many of its own writes this replica lacks, according to the peer's last report.
    pub fn lags(&self, replica: &Replica) -> BTreeMap<u64, u64> {
        let mine = replica.versions();
        let missing = |(stream, count): (&Stream, &u64)| {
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
    pub fn pause_ms(&mut self) -> u64 {
        self.chance.u64(200..=300)
    }

    /// Runs one round. The next is due after [`Gossip::pause_ms`].
    pub fn on_tick(&mut self, replica: &Replica) -> Output {
        self.begin_round();
        let mut output = Output::default();
        for node in self.chosen(self.config.fanout + self.more_peers()) {
            self.ask(replica, node, &mut output);
        }
        if let Some(node) = self.compared() {
            self.begin_repair(replica, node, &mut output);
        }
        output
    }

    fn ask(&mut self, replica: &Replica, node: u64, output: &mut Output) {
        let peer = self.peers[&node].clone();
        let mut writing = Writing::new(Kind::Ask);
        let versions = self.versions_for(replica, &peer);
        if self.long_form.contains(&node) {
            writing.long(&versions);
        } else {
            writing.short(&versions);
        }
        self.stats.asked += 1;
        self.asked_of_late += 1;
        self.send(output, node, writing);
    }

    /// Pushes facts that this node has just written and added to its replica.
    pub fn on_fresh(&mut self, replica: &Replica, facts: &[Fact]) -> Output {
        let mut output = Output::default();
        let mut proofs = Proofs::new();
        for node in self.chosen(self.config.push_fanout + self.more_peers()) {
            self.push(replica, node, facts, &mut proofs, &mut output);
        }
        output
    }

    /// Sends a peer those new facts that it may receive, up to the size limit.
    fn push(
        &mut self,
        replica: &Replica,
        node: u64,
        facts: &[Fact],
        proofs: &mut Proofs,
        output: &mut Output,
    ) {
        let peer = self.peers[&node].clone();
        let mut packer = SignedPacker::new(&[]);
        let mut going = Vec::new();
        for fact in facts {
            if !self.goes(replica, fact, &peer) {
                continue;
            }
            if packer.len() >= self.room(node) {
                break;
            }
            for sent in self.signal_along(replica, fact, &peer).iter().chain([fact]) {
                let name = (sent.stream(), sent.stamp().seq);
                let proof = proofs.entry(name).or_insert_with(|| self.proof(replica, sent));
                packer.push(sent, proof.as_deref());
            }
            going.push(fact.clone());
        }
        if going.is_empty() {
            return;
        }
        let mut pieces = runs(&going);
        for piece in &mut pieces {
            let Span { stream, after, .. } = piece.span;
            piece.is_partial = !peer.serves(stream.origin);
            // Sequence numbers jump when a node starts. Only the writer knows that the gap is empty.
            if stream.origin.node == self.config.me.node {
                piece.span.after = replica.written_before(stream, after.saturating_add(1));
            }
        }
        self.stats.facts_sent += packer.count() as u64;
        let mut writing = Writing::new(Kind::Give);
        writing.facts(&pieces, packer, &[]);
        self.send(output, node, writing);
    }

    /// Returns whether a fact may be sent to a peer: the peer may see it and, if this node wrote it, its certificate
    /// allows it.
    fn goes(&self, replica: &Replica, fact: &Fact, peer: &Peer) -> bool {
        let me = &self.config.me;
        let is_said = || {
            // Skips the certificate lookup for the common case, because a hash comparison visits every fact.
            let is_known = fact.origin().node != me.node || is_within(fact, &me.tenants);
            is_known || self.signer.as_ref().is_none_or(|signer| signer.may_say(fact))
        };
        peer.audience().may_be_sent(replica, fact, &me.tenants) && is_said() && self.may_revoke(replica, fact)
    }

    /// Returns whether a stream is advertised to peers. This node hides its own streams of tenants that it does not
    /// advertise, or peers would request them in every round.
    fn is_advertised(&self, stream: Stream) -> bool {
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

    /// Returns the signal to send along with evidence that goes to a peer outside its tenant.
    ///
    /// The signal may not have been shareable when its own stream was replicated, and no peer requests it again. Every
    /// run is counted at the signal's own scope, so only evidence for that scope needs to carry it.
    fn signal_along(&self, replica: &Replica, fact: &Fact, peer: &Peer) -> Option<Fact> {
        let Fact::Cell { origin, key, .. } = fact else {
            return None;
        };
        if peer.serves(*origin) {
            return None;
        }
        let signal = replica.signal(key.signal)?;
        if ScopeId::of(&signal.scope) != key.scope {
            return None;
        }
        let proposed = replica.fact(Entry::Signal(signal.id, signal.author));
        proposed.filter(|signal| self.can_prove(replica, signal) && self.goes(replica, signal, peer))
    }

    /// Handles a message from a peer. The link must have authenticated `from`.
    pub fn on_message(&mut self, facts: &mut dyn Exchange, from: u64, bytes: &[u8], now: u64) -> Output {
        let mut output = Output::default();
        self.stats.bytes_received += bytes.len() as u64;
        let Some(peer) = self.peers.get(&from).cloned() else {
            // The message is not at fault: its link may have closed since it was sent.
            self.stats.refused += 1;
            return output;
        };
        if bytes.len() > MESSAGE_BYTES_MAX {
            self.pass_over(Flaw::TooLarge, &mut output);
            return output;
        }
        let reading = match Reading::new(bytes) {
            Ok(reading) => reading,
            Err(flaw) => {
                self.pass_over(flaw, &mut output);
                return output;
            }
        };
        let mine = self.versions_for(facts.replica(), &peer);
        let common: Vec<Stream> = mine.keys().copied().collect();
        let (theirs, given) = match (reading.theirs(&mine), reading.given(&common)) {
            (Ok(theirs), Ok(given)) => (theirs, given),
            (Err(flaw), _) | (_, Err(flaw)) => {
                self.pass_over(flaw, &mut output);
                return output;
            }
        };
        match given {
            Some(given) => self.take(facts, &peer, &mine, given, now, &mut output),
            None => {
                self.long_form.insert(from);
            }
        }
        let replica = facts.replica();
        match reading.kind {
            Kind::Ask => self.answer(replica, &peer, &mine, theirs, &mut output),
            Kind::Answer => {
                self.stats.answered += 1;
                self.answered_of_late += 1;
                let was_unread = self.give_rest(replica, &peer, &mine, theirs, &mut output);
                let news: usize = output.news.iter().map(encoded_bytes).sum();
                // Pull again at once: a full reply was truncated, and a peer that could not decode our versions sent
                // nothing. With one pull per round, a joining node would take minutes to catch up.
                if was_unread || news >= self.config.message_bytes / 2 {
                    self.ask(replica, from, &mut output);
                }
            }
            Kind::Give => {}
            Kind::Tree => self.on_tree(replica, &peer, reading.tree.unwrap_or_default(), &mut output),
        }
        output
    }

    /// Counts a skipped message. A message from a newer version does not count as rejected.
    fn pass_over(&mut self, flaw: Flaw, output: &mut Output) {
        if flaw == Flaw::Newer {
            self.stats.unknown += 1;
        } else {
            self.stats.refused += 1;
            output.refuse(Refused::Unreadable, 1);
        }
    }

    fn begin_round(&mut self) {
        // The certificate may have changed.
        self.claim_tenants();
        if self.asked_of_late > 0 {
            // A moving average over about ten rounds.
            let share = self.answered_of_late.min(self.asked_of_late) as f64 / self.asked_of_late as f64;
            self.answer_share += (share - self.answer_share) / 10.0;
        }
        self.asked_of_late = 0;
        self.answered_of_late = 0;
        self.stats.rounds += 1;
        self.stats.lag = self.lag;
        self.lag = 0;
        self.spent.clear();
        let most = self.config.burst_bytes;
        let more = self.config.origin_bytes;
        self.allowance.retain(|_, left| {
            *left = left.saturating_add(more);
            *left < most
        });
    }

    /// Returns how many peers to add to the fanout to make up for lost messages. The reply rate is the square of the
    /// delivery rate, because the request and its reply must both arrive.
    fn more_peers(&self) -> usize {
        match self.answer_share {
            share if share > 0.75 => 0,
            share if share > 0.4 => 1,
            _ => 2,
        }
    }

    fn chosen(&mut self, count: usize) -> Vec<u64> {
        self.chance.choose_multiple(self.peers.keys().copied(), count)
    }

    /// Returns the peer to compare hashes with in this round, if a comparison is due.
    fn compared(&mut self) -> Option<u64> {
        let round = self.stats.rounds;
        if round.is_multiple_of(self.config.first_tree_rounds)
            && let Some(node) = self.next_unchecked()
        {
            return Some(node);
        }
        if !round.is_multiple_of(self.config.tree_rounds.max(1)) {
            return None;
        }
        self.chosen(1).pop()
    }

    /// Takes the next unchecked neighbour. All nodes that serve a tenant hold the same facts for it, so a few are
    /// enough to find what one has lost. If all of them checked, a restarted node would have to build a tree for each
    /// at once.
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
    fn room(&self, node: u64) -> usize {
        let spent = self.spent.get(&node).copied().unwrap_or(0);
        self.config
            .message_bytes
            .min(self.config.peer_bytes.saturating_sub(spent))
    }

    fn send(&mut self, output: &mut Output, to: u64, writing: Writing) {
        let bytes = writing.finish();
        self.stats.bytes_sent += bytes.len() as u64;
        *self.spent.entry(to).or_default() += bytes.len();
        output.sends.push(Send { to, bytes });
    }

    /// Returns this replica's versions of the streams that a peer can supply.
    fn versions_for(&self, replica: &Replica, peer: &Peer) -> Versions {
        let mut versions = replica.versions();
        versions.retain(|stream, _| self.is_advertised(*stream) && peer.serves(stream.origin));
        for (stream, count) in &self.partial {
            if peer.serves(stream.origin) && !self.config.me.serves(stream.origin) {
                let known = versions.entry(*stream).or_default();
                *known = (*known).max(*count);
            }
        }
        let shown = self.shown.by(peer.node);
        for (stream, count) in shown.filter(|(stream, _)| peer.serves(stream.origin)) {
            let known = versions.entry(*stream).or_default();
            *known = (*known).max(*count);
        }
        versions
    }

    fn answer(
        &mut self,
        replica: &Replica,
        peer: &Peer,
        mine: &Versions,
        theirs: Theirs,
        output: &mut Output,
    ) {
        if self.room(peer.node) == 0 {
            return;
        }
        let mut writing = Writing::new(Kind::Answer);
        match theirs {
            Theirs::Told(theirs, is_short) => {
                self.note_lag(peer, mine, &theirs);
                if is_short || are_near(mine, &theirs) {
                    writing.short(mine);
                } else {
                    writing.long(mine);
                }
                self.put_missing(&mut writing, replica, peer, &theirs, is_short);
            }
            Theirs::Unreadable | Theirs::Unsaid => writing.long(mine),
        }
        self.send(output, peer.node, writing);
    }

    /// Sends the peer that replied to a pull the facts that it lacks. Returns true if the peer is ahead and could not
    /// decode the request's short form.
    fn give_rest(
        &mut self,
        replica: &Replica,
        peer: &Peer,
        mine: &Versions,
        theirs: Theirs,
        output: &mut Output,
    ) -> bool {
        match theirs {
            Theirs::Told(theirs, is_short) => {
                let is_ahead = self.note_lag(peer, mine, &theirs);
                let was_short = !self.long_form.contains(&peer.node);
                if is_short {
                    self.long_form.remove(&peer.node);
                } else {
                    self.long_form.insert(peer.node);
                }
                let mut writing = Writing::new(Kind::Give);
                if self.put_missing(&mut writing, replica, peer, &theirs, is_short) {
                    self.send(output, peer.node, writing);
                }
                is_ahead && was_short && !is_short
            }
            Theirs::Unreadable => {
                self.long_form.insert(peer.node);
                false
            }
            Theirs::Unsaid => false,
        }
    }

    /// Records how far a peer is ahead of this replica, and returns whether it is.
    fn note_lag(&mut self, peer: &Peer, mine: &Versions, theirs: &Versions) -> bool {
        let mut most = 0;
        let mut own = Versions::new();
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
    fn put_missing(
        &mut self,
        writing: &mut Writing,
        replica: &Replica,
        peer: &Peer,
        theirs: &Versions,
        is_short: bool,
    ) -> bool {
        let common: Vec<Stream> = if is_short {
            theirs.keys().copied().collect()
        } else {
            Vec::new()
        };
        let common_origins = origins(&common);
        let room = self.room(peer.node);
        // The replica measures sizes in memory, whereas the limit here applies to encoded bytes.
        let Delta { spans, facts } = replica.delta_of(theirs, room.saturating_mul(3), |stream| {
            self.is_advertised(stream)
        });
        let mut packer = SignedPacker::new(&common_origins);
        let mut left_out: BTreeMap<Stream, u64> = BTreeMap::new();
        for fact in &facts {
            if !self.goes(replica, fact, peer) {
                continue;
            }
            if !left_out.is_empty() || (!packer.is_empty() && packer.len() >= room) {
                left_out.entry(fact.stream()).or_insert(fact.stamp().seq);
                continue;
            }
            for sent in self.signal_along(replica, fact, peer).iter().chain([fact]) {
                packer.push(sent, self.proof(replica, sent).as_deref());
            }
        }
        let pieces: Vec<Piece> = spans
            .into_iter()
            .filter_map(|span| upto_cut(span, left_out.get(&span.stream)))
            .map(|span| Piece {
                span,
                is_partial: !peer.serves(span.stream.origin),
            })
            .collect();
        if pieces.is_empty() && packer.is_empty() {
            return false;
        }
        self.stats.facts_sent += packer.count() as u64;
        writing.facts(&pieces, packer, &common);
        true
    }

    /// Verifies the facts of a message and merges them into the replica.
    fn take(
        &mut self,
        exchange: &mut dyn Exchange,
        peer: &Peer,
        mine: &Versions,
        given: Given<'_>,
        now: u64,
        output: &mut Output,
    ) {
        let Given {
            mut pieces,
            batch,
            proofs,
        } = given;
        // A node that believed its own stream had reached the maximum sequence number would have none left for new
        // writes.
        let latest = count_at_start(now.saturating_add(COUNT_AHEAD_MS_MAX));
        pieces.retain(|piece| piece.span.upto <= latest);
        self.stats.facts_received += batch.facts.len() as u64;
        self.stats.quarantined += batch.flaws.len() as u64;
        output.refuse(Refused::Damaged, batch.flaws.len());
        let unknown = |fact: &&Fact| matches!(fact, Fact::Other { .. });
        self.stats.unknown += batch.facts.iter().filter(unknown).count() as u64;
        let mut checked = match &self.signer {
            None => Checked::unsigned(batch),
            Some(signer) => signer.check(exchange.replica(), batch, &proofs),
        };
        let mut facts = std::mem::take(&mut checked.facts);
        let sent = facts.len();
        // Unlike unproven facts, these are not requested again, because older versions relay such tombstones.
        facts.retain(|fact| {
            self.config.me.audience().may_take(fact) && self.may_revoke(exchange.replica(), fact)
        });
        let rightful = facts.len();
        facts.retain(|fact| {
            let allowed = self.is_allowed(fact);
            if !allowed {
                checked.held_back.insert(fact.stream());
            }
            allowed
        });
        output.refuse(Refused::Limited, rightful - facts.len());
        let spans = self.completed(peer, mine, pieces, &checked);
        let mut received = exchange.receive(Delta { spans, facts }, now);
        self.stats.news += received.news.len() as u64;
        self.note_refused(&checked, sent - rightful + received.refused, output);
        output.refuse(Refused::Unfit, received.unfit);
        self.convict(exchange, &mut received, &checked.contradictions, now);
        output.offenders.extend(received.offenders);
        if self.signer.is_some() {
            // Persist every stored fact that has gained a proof, even if the fact itself is not new.
            let proven = checked.proofs.into_iter();
            let kept = proven.filter_map(|(fact, proof)| exchange.keep_proof(&fact, proof).then_some(fact));
            received.news = kept.collect();
        }
        output.news.extend(received.news);
        output.news.extend(received.written);
    }

    /// Returns the spans that a message completes. A stream with unproven facts does not advance, and is requested from
    /// other peers.
    fn completed(
        &mut self,
        peer: &Peer,
        mine: &Versions,
        pieces: Vec<Piece>,
        checked: &Checked,
    ) -> Vec<Span> {
        let unproven: BTreeSet<Stream> = checked.refused.iter().map(|(stream, _)| *stream).collect();
        let mut spans = Vec::new();
        for Piece { span, is_partial } in pieces {
            if checked.held_back.contains(&span.stream) {
                continue;
            }
            self.shown.note(peer.node, mine, span, &unproven);
            if unproven.contains(&span.stream) {
                continue;
            }
            // This node holds only part of a stream whose tenant it does not serve, whatever the sender claims.
            let is_served = self.config.me.serves(span.stream.origin);
            if is_served && !is_partial {
                spans.push(span);
            } else if !is_served {
                self.note_partial(span);
            }
        }
        spans
    }

    fn note_partial(&mut self, Span { stream, after, upto }: Span) {
        let known = self.partial.get(&stream).copied();
        let has_room = known.is_some() || self.partial.len() < PARTIAL_STREAMS_MAX;
        let known = known.unwrap_or(0);
        if has_room && known >= after {
            self.partial.insert(stream, known.max(upto));
        }
    }

    fn note_refused(&mut self, checked: &Checked, by_rule: usize, output: &mut Output) {
        let unproven = checked.refused.iter().map(|(_, why)| *why);
        for why in unproven.chain(std::iter::repeat_n(Refused::Rule, by_rule)) {
            self.stats.refused_facts += 1;
            output.refuse(why, 1);
        }
    }

    /// Writes tombstones for origins that equivocated. If signing is enabled, their own signatures must prove it.
    fn convict(
        &self,
        exchange: &mut dyn Exchange,
        received: &mut Received,
        contradictions: &BTreeMap<Origin, Contradiction>,
        now: u64,
    ) {
        if self.signer.is_some() {
            received
                .offenders
                .retain(|origin| contradictions.contains_key(origin));
        }
        let own = &self.config.me.tenants;
        for origin in &received.offenders {
            // Never write as a tenant that this node does not serve, or its peers would send it all of that tenant's
            // facts.
            let tenant = own.get(&origin.tenant).or_else(|| own.first());
            let Some(tomb) = tenant.and_then(|tenant| exchange.convict(*origin, *tenant, now)) else {
                continue;
            };
            if let (Some(signer), Some(contradiction)) = (&self.signer, contradictions.get(origin)) {
                exchange.keep_proof(&tomb, signer.conviction(&tomb, contradiction));
            }
            received.written.push(tomb);
        }
    }

    fn is_allowed(&mut self, fact: &Fact) -> bool {
        let bytes = encoded_bytes(fact);
        let left = self
            .allowance
            .entry(fact.origin())
            .or_insert(self.config.burst_bytes);
        if *left < bytes {
            self.stats.limited += 1;
            return false;
        }
        *left -= bytes;
        true
    }

    fn begin_repair(&mut self, replica: &Replica, node: u64, output: &mut Output) {
        let peer = self.peers[&node].clone();
        self.make_tree(replica, &peer);
        let mut writing = Writing::new(Kind::Tree);
        writing.tree(&self.repair.question());
        self.send(output, node, writing);
    }

    /// Builds the hash tree over the facts of tenants that both nodes serve, unless a recent one is cached.
    fn make_tree(&mut self, replica: &Replica, peer: &Peer) {
        let round = self.stats.rounds;
        if self.repair.is_made_for(peer.node, round) {
            return;
        }
        let me = &self.config.me;
        let shared = replica.facts().filter(|fact| {
            let origin = fact.origin();
            me.serves(origin)
                && peer.serves(origin)
                && self.goes(replica, fact, peer)
                && self.can_prove(replica, fact)
        });
        let tree = Tree::of(shared);
        self.repair.made(tree, peer.node, round);
    }

    fn on_tree(&mut self, replica: &Replica, peer: &Peer, body: &[u8], output: &mut Output) {
        // A cached tree lacks the new facts that came with this message.
        if !output.news.is_empty() {
            self.repair.forget();
            self.stats.repaired += output.news.len() as u64;
        }
        if body.is_empty() {
            return;
        }
        self.make_tree(replica, peer);
        let answer = self.repair.answer(body);
        self.stats.quarantined += u64::from(answer.is_damaged);
        output.refuse(Refused::Damaged, usize::from(answer.is_damaged));
        self.stats.unknown += answer.unknown;
        let packer = self.pack(replica, peer, answer.giving);
        if answer.body.is_empty() && packer.is_empty() {
            return;
        }
        self.stats.facts_sent += packer.count() as u64;
        self.stats.repaired += packer.count() as u64;
        let mut writing = Writing::new(Kind::Tree);
        writing.facts(&[], packer, &[]);
        writing.tree(&answer.body);
        self.send(output, peer.node, writing);
    }

    /// Encodes the facts with the given key hashes that the peer may receive, up to the size limit.
    fn pack(&self, replica: &Replica, peer: &Peer, mut keys: Vec<u64>) -> SignedPacker<'static> {
        let mut packer = SignedPacker::new(&[]);
        if keys.is_empty() {
            return packer;
        }
        keys.sort_unstable();
        for fact in replica.facts() {
            if packer.len() >= self.room(peer.node) {
                break;
            }
            if keys.binary_search(&key_hash(&fact)).is_ok() && self.goes(replica, &fact, peer) {
                packer.push(&fact, self.proof(replica, &fact).as_deref());
            }
        }
        packer
    }
}

/// Returns whether both sides have the same streams, with sequence numbers close enough for the short form.
fn are_near(mine: &Versions, theirs: &Versions) -> bool {
    mine.len() == theirs.len()
        && mine.iter().zip(theirs).all(|((stream, mine), (other, theirs))| {
            stream == other && mine.abs_diff(*theirs) <= SHORT_FORM_GAP
        })
}

/// Truncates a span before `left_out`, the first sequence number that did not fit. Returns `None` if nothing remains.
fn upto_cut(span: Span, left_out: Option<&u64>) -> Option<Span> {
    let Some(seq) = left_out else {
        return Some(span);
    };
    let upto = span.upto.min(seq - 1);
    (upto > span.after).then_some(Span { upto, ..span })
}

#[cfg(test)]
mod tests;
