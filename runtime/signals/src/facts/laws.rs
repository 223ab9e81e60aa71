//! Randomized test of the merge laws: after any schedule of a small fleet, all replicas must hold the same bytes and
//! compute the same numbers.
//!
//! A schedule includes loss, duplication, reordering, truncated replies, clock skew of seconds, crashes, tombstones on
//! signals and garbage collection. Its clock runs fast enough for entries to expire during the run.
//!
//! After a *fair* schedule, pulling by version alone must make the replicas equal. A *foul* schedule adds faults that
//! versions cannot repair: nodes that leave permanently, lost counters, revoked origins, clocks that are minutes ahead,
//! and origins that sign two values under one stamp. It may therefore end with a comparison of ranges. The same is
//! needed if one replica drops a retired signal and another revives it, because retirement does not depend on the
//! signal's fact alone. Long fair schedules therefore propose no signals.

mod seeded_bugs;

use std::collections::BTreeMap;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{
    BundleClass, FactOrigin, Polarity, Signal, SignalBody, Trigger, Visibility,
};
use anthill_contracts::ports::clock::Timestamp;

use crate::beliefs::evidence::{self, SignalEvidence};
use crate::facts::fact::{
    Alias, CellKey, ExtensionFact, Fact, ScopeId, TombstoneReason, TombstoneTarget, VOTES_MAX,
};
use crate::facts::fixed;
use crate::facts::replica::{FactMergeOutcome, MergeMutants, Replica, VersionVector};
use crate::facts::writer::FactWriter;
use crate::params::Params;

pub use seeded_bugs::Planted;

const NODES: usize = 4;
const SIGNALS: u64 = 5;
const SCOPES: [&str; 3] = ["read", "read/text", "plan"];
/// Extension kinds that no release knows yet. One of them is an evidence kind.
const KINDS: [u8; 2] = [7, 200];
const HALF_LIFE_MS: u64 = 60_000;
const START_MS: u64 = 1_700_000_000_000;
const SKEW_MS: u64 = 5_000;

/// Maximum amount by which a faulty clock runs ahead.
const AHEAD_MS: u64 = 240_000;

/// A seeded pseudo-random number generator (splitmix64, Sebastiano Vigna 2015).
#[derive(Debug)]
struct Dice(u64);

impl Dice {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    fn place(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).expect("less than a length")
    }
}

/// A simulated node. `kept` is what its disk held at the last sync.
struct Node {
    replica: Replica,
    writer: FactWriter,
    skew_ms: u64,
    kept: (Vec<Fact>, VersionVector),
}

struct Fleet {
    dice: Dice,
    params: Params,
    bugs: MergeMutants,
    now: u64,
    nodes: Vec<Node>,
    born: u64,
    in_flight: Vec<(usize, Fact)>,
    is_foul: bool,
    is_long: bool,
    ended: Ended,
}

/// The result of one schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Ended {
    /// Whether every law held.
    pub is_lawful: bool,
    /// Whether the replicas differed until their ranges were compared.
    pub is_repaired: bool,
    /// The number of future-dated facts that were buffered until they were due.
    pub parked: u64,
    /// The number of times that a replica saw two different values under one stamp.
    pub equivocations: u64,
    /// Facts of unknown kinds that a replica holds at the end.
    pub others: u64,
}

/// The combined results of many schedules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tally {
    /// The number of fair schedules, after which pulling by version must make the replicas equal.
    pub fair: u64,
    /// The number of foul schedules, which have faults that pulling by version cannot repair.
    pub foul: u64,
    /// The number of foul schedules that needed a comparison of ranges.
    pub repaired: u64,
    /// See [`Ended::parked`].
    pub parked: u64,
    /// See [`Ended::equivocations`].
    pub equivocations: u64,
    /// See [`Ended::others`].
    pub others: u64,
    /// The seed of the first schedule that broke a law. No later schedule was run.
    pub broken: Option<u64>,
}

/// Returns the first of `seeds` whose schedule breaks a law when these bugs are injected.
pub fn hunt(bugs: MergeMutants, seeds: std::ops::Range<u64>) -> Option<u64> {
    tally(bugs, seeds).broken
}

/// Runs one schedule per seed with these bugs injected, and stops at the first that breaks a law.
pub fn tally(bugs: MergeMutants, seeds: std::ops::Range<u64>) -> Tally {
    let mut tally = Tally::default();
    for seed in seeds {
        let ended = play(bugs, seed);
        *(if is_foul(seed) {
            &mut tally.foul
        } else {
            &mut tally.fair
        }) += 1;
        tally.repaired += u64::from(ended.is_repaired);
        tally.parked += ended.parked;
        tally.equivocations += ended.equivocations;
        tally.others += ended.others;
        if !ended.is_lawful {
            tally.broken = Some(seed);
            break;
        }
    }
    tally
}

const fn is_foul(seed: u64) -> bool {
    seed % 2 == 1
}

/// Plays one schedule.
pub fn play(bugs: MergeMutants, seed: u64) -> Ended {
    let mut fleet = Fleet::new(bugs, seed);
    for _ in 0..60 {
        fleet.step();
    }
    fleet.heal();
    fleet.ended.others = fleet.nodes[0].replica.unknown_fact_count() as u64;
    fleet.ended.is_lawful &= fleet.is_equal() && (fleet.is_foul || !fleet.ended.is_repaired);
    fleet.ended
}

impl Fleet {
    fn new(bugs: MergeMutants, seed: u64) -> Self {
        let params = Params {
            slow_half_life_ms: HALF_LIFE_MS,
            fast_half_life_ms: HALF_LIFE_MS / 64,
            ..Params::default()
        };
        let mut fleet = Self {
            dice: Dice(seed),
            params,
            bugs,
            now: START_MS,
            nodes: Vec::new(),
            born: 0,
            in_flight: Vec::new(),
            is_foul: is_foul(seed),
            is_long: seed % 4 != 2,
            ended: Ended {
                is_lawful: true,
                ..Ended::default()
            },
        };
        for _ in 0..NODES {
            let node = fleet.newcomer();
            fleet.nodes.push(node);
        }
        fleet
    }

    fn empty(&self) -> Replica {
        let mut replica = Replica::new(&self.params);
        replica.inject_bugs(self.bugs);
        replica
    }

    fn newcomer(&mut self) -> Node {
        let replica = self.empty();
        self.born += 1;
        let origin = FactOrigin {
            tenant: 1 + u128::from(self.born % 2),
            node: self.born,
        };
        Node {
            writer: FactWriter::resume(&replica, origin, 1),
            replica,
            skew_ms: self.dice.below(2 * SKEW_MS + 1),
            kept: (Vec::new(), VersionVector::new()),
        }
    }

    fn clock(&self, node: usize) -> u64 {
        self.now + self.nodes[node].skew_ms - SKEW_MS
    }

    fn step(&mut self) {
        // Mostly moments, sometimes hours: one half-life is a minute here.
        let is_free = self.is_long || self.now < START_MS + 12 * HALF_LIFE_MS;
        self.now += match self.dice.below(40) {
            0 if self.is_long => 21 * HALF_LIFE_MS,
            1..4 if is_free => 3 * HALF_LIFE_MS,
            _ => 100 + self.dice.below(4_000),
        };
        let node = self.dice.place(self.nodes.len());
        match self.dice.below(100) {
            0..40 => self.write(node),
            40..60 => self.deliver(),
            60..80 => self.ask(node, 0.3),
            80..86 => self.keep(node),
            86..90 => self.crash(node),
            // A clock is set, perhaps back.
            90..93 => self.set_clock(node),
            93..95 if self.is_foul => self.replace(node),
            95..97 if self.is_foul => self.equivocate(node),
            _ => {
                let now = self.clock(node);
                self.nodes[node].replica.collect_garbage(now);
            }
        }
    }

    fn set_clock(&mut self, place: usize) {
        let is_wrong = self.is_foul && self.dice.below(2) == 0;
        let most = if is_wrong { SKEW_MS + AHEAD_MS } else { 2 * SKEW_MS };
        self.nodes[place].skew_ms = self.dice.below(most + 1);
    }

    fn write(&mut self, place: usize) {
        let now = self.clock(place);
        let what = self.dice.below(40);
        let number = self.dice.below(SIGNALS);
        let scope = SCOPES[self.dice.place(SCOPES.len())];
        let path = scope_path(scope);
        let amount = self.dice.below(1 << 16);
        let revoked = self.nodes[self.dice.place(self.nodes.len())].writer.origin;
        let votes = self.dice.below(3);
        let Node { replica, writer, .. } = &mut self.nodes[place];
        // No run is shown what its node knows to be dead, so none leaves evidence of it.
        let is_unshown = !self.is_foul && replica.is_signal_revoked(signal_id(number));
        let what = if is_unshown && what >= 14 { 8 } else { what };
        let amount = i64::try_from(amount).expect("below one");
        if what >= 30 {
            // Two runs end in one millisecond.
            writer.update_cell(replica, key(number, scope), now, |cell| cell.total += 1);
        }
        let fact = match what {
            0..4 if self.is_foul || !self.is_long => writer.claim_if_new(replica, signal(number, now)),
            0..6 => writer.write_scope_if_new(replica, &path),
            6 => {
                let stands = signal_id(number);
                let follows = signal_id(number + 1);
                writer.write_alias(replica, Alias { stands, follows })
            }
            7 => {
                let why = if amount % 2 == 0 {
                    TombstoneReason::Erasure
                } else {
                    TombstoneReason::Quarantine
                };
                let target = match amount % 8 {
                    // An origin that is revoked and writes on has left the fleet.
                    _ if !self.is_foul => TombstoneTarget::Signal(signal_id(number)),
                    0 => TombstoneTarget::Origin(revoked),
                    1 => TombstoneTarget::Tenant(2),
                    _ => TombstoneTarget::Signal(signal_id(number)),
                };
                Some(writer.write_tombstone(replica, target, why, now))
            }
            12..14 => writer.write_extension(replica, other(None, amount), now),
            22..26 => writer.write_extension(replica, other(Some(signal_id(number)), amount), now),
            8..12 => Some(
                writer.update_scope_cell(replica, ScopeId::from_path(&path), now, |cell| {
                    cell.slow = cell.slow.with_run(amount, amount - fixed::ONE / 2);
                    if votes == 0 && cell.votes.len() < VOTES_MAX {
                        cell.votes.push((signal_id(number), 1));
                    }
                }),
            ),
            _ => Some(writer.update_cell(replica, key(number, scope), now, |cell| {
                cell.slow = cell.slow.with_run(amount, amount - fixed::ONE / 2);
                cell.fast = cell.fast.with_run(amount, amount - fixed::ONE / 2);
                cell.total += 1;
            })),
        };
        // The push: to some, none or all, some of them twice.
        let Some(fact) = fact else { return };
        for _ in 0..self.dice.below(4) {
            let to = self.dice.place(self.nodes.len());
            self.in_flight.push((to, fact.clone()));
        }
    }

    /// Delivers a random fact that is in flight. Some facts are lost instead.
    fn deliver(&mut self) {
        if self.in_flight.is_empty() {
            return;
        }
        let (to, fact) = self.in_flight.swap_remove(self.dice.place(self.in_flight.len()));
        if to < self.nodes.len() && self.dice.below(10) >= 3 {
            let now = self.clock(to);
            let merged = self.nodes[to].replica.merge(fact, now);
            self.ended.parked += u64::from(merged == FactMergeOutcome::Parked);
        }
    }

    /// Makes a node sign two values under one stamp. A node that sees both keeps the same value, whichever arrives first.
    fn equivocate(&mut self, place: usize) {
        let now = self.clock(place);
        let number = self.dice.below(SIGNALS);
        let scope = SCOPES[self.dice.place(SCOPES.len())];
        let what = self.dice.below(3);
        let Node { replica, writer, .. } = &mut self.nodes[place];
        let one = match what {
            0 => writer.update_scope_cell(replica, key(number, scope).scope, now, |cell| cell.control_n += 1),
            1 => writer
                .write_extension(replica, other(Some(signal_id(number)), 0), now)
                .expect("it is small"),
            _ => writer.update_cell(replica, key(number, scope), now, |cell| cell.total += 1),
        };
        let two = contradict(&one);
        let larger = if hash(&two) > hash(&one) { &two } else { &one };
        for turn in 0..2 {
            let to = self.dice.place(self.nodes.len());
            let at = &mut self.ended;
            let now = self.now + self.nodes[to].skew_ms - SKEW_MS;
            let replica = &mut self.nodes[to].replica;
            let pair = if turn == 0 { [&one, &two] } else { [&two, &one] };
            let merged = pair.map(|fact| replica.merge(fact.clone(), now));
            // Where it was refused, or a later value stands, there is nothing to choose between.
            let held = replica
                .fact(one.entry())
                .filter(|held| held.stamp() == one.stamp());
            at.equivocations += u64::from(merged[1] == FactMergeOutcome::Equivocation);
            at.is_lawful &= held.is_none_or(|held| held == *larger);
        }
    }

    /// Makes one node pull its missing facts from another. The reply may be truncated, lost or duplicated.
    fn ask(&mut self, to: usize, loss: f64) {
        let from = self.dice.place(self.nodes.len());
        if from == to || (self.dice.below(1_000) as f64) < loss * 1_000.0 {
            return;
        }
        let bytes_max = self.dice.place(2_000);
        let versions = self.nodes[to].replica.versions();
        let delta = self.nodes[from].replica.delta(&versions, bytes_max);
        let now = self.clock(to);
        for _ in 0..=self.dice.below(2) {
            let parked = &mut self.ended.parked;
            self.nodes[to]
                .replica
                .merge_delta(delta.clone(), now, |_, merged| {
                    *parked += u64::from(merged == FactMergeOutcome::Parked);
                });
        }
    }

    /// Makes everything that a node holds durable.
    fn keep(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        node.kept = (node.replica.facts().collect(), node.replica.versions());
    }

    /// Crashes a node, which loses everything that is not durable. Its own facts are durable before any peer sees them. In a
    /// foul schedule it may lose them too, along with its sequence counter, and then starts a new incarnation.
    fn crash(&mut self, place: usize) {
        let now = self.clock(place);
        let is_lost = self.is_foul && self.dice.below(2) == 0;
        let mut replica = self.empty();
        let node = &mut self.nodes[place];
        let FactWriter { origin, stamp } = node.writer;
        let (mut facts, mut versions) = node.kept.clone();
        if !is_lost {
            facts.extend(node.replica.facts().filter(|fact| fact.origin() == origin));
            versions.extend(
                node.replica
                    .versions()
                    .into_iter()
                    .filter(|(stream, _)| stream.origin == origin),
            );
        }
        replica.restore(facts, &versions, now);
        node.writer = if is_lost {
            FactWriter::resume(&replica, origin, stamp.inc + 1)
        } else {
            FactWriter::new(origin, stamp)
        };
        node.replica = replica;
    }

    /// Permanently replaces a node with an empty one.
    fn replace(&mut self, place: usize) {
        let newcomer = self.newcomer();
        self.nodes[place] = newcomer;
    }

    /// Restores the network. Every node pulls from every other, and compares ranges if that is not enough.
    fn heal(&mut self) {
        // Clocks agree at the end, because what is read at one time is compared; and no clock was ever further ahead,
        // so whatever anybody has dropped has faded for all.
        self.now += AHEAD_MS + SKEW_MS;
        let now = self.now;
        for node in &mut self.nodes {
            node.replica.collect_garbage(now);
        }
        let pairs = (0..self.nodes.len()).flat_map(|to| (0..self.nodes.len()).map(move |from| (to, from)));
        let pairs: Vec<(usize, usize)> = pairs.filter(|(to, from)| to != from).collect();
        for (to, from) in pairs.repeat(2) {
            let versions = self.nodes[to].replica.versions();
            let delta = self.nodes[from].replica.delta(&versions, usize::MAX);
            self.nodes[to].replica.merge_delta(delta, now, |_, _| {});
        }
        let mut bytes = self.nodes.iter().map(|node| node.replica.canonical_bytes(now));
        let first = bytes.next();
        if bytes.all(|other| Some(other) == first) {
            return;
        }
        self.ended.is_repaired = true;
        for (to, from) in pairs.repeat(2) {
            for fact in self.nodes[from].replica.live_facts(now).collect::<Vec<_>>() {
                self.nodes[to].replica.merge(fact, now);
            }
        }
    }

    fn is_equal(&mut self) -> bool {
        let before: Vec<_> = self.nodes.iter().map(|node| self.view(&node.replica)).collect();
        // Half of them collect; readings at one time are the same before and after.
        for node in self.nodes.iter_mut().step_by(2) {
            node.replica.collect_garbage(self.now);
        }
        let after: Vec<_> = self.nodes.iter().map(|node| self.view(&node.replica)).collect();
        let is_equal = before.iter().chain(&after).all(|view| *view == before[0]);
        for node in &mut self.nodes {
            node.replica.collect_garbage(self.now);
        }
        is_equal && self.nodes.iter().all(|node| rests(&node.replica))
    }

    /// Returns a replica's final state: its canonical bytes, and the evidence for every `CellKey`.
    fn view(&self, replica: &Replica) -> (Vec<u8>, BTreeMap<CellKey, [u64; 3]>) {
        let readings = (0..SIGNALS).flat_map(|number| SCOPES.map(|scope| key(number, scope)));
        let readings = readings.map(|key| {
            let SignalEvidence { n, y, adv } =
                evidence::read_at(replica, &key, self.now, &self.params, |_| fixed::ONE);
            (key, [n.to_bits(), y.to_bits(), adv.to_bits()])
        });
        (replica.canonical_bytes(self.now), readings.collect())
    }
}

/// Whether all facts that an erasure covers are gone from the replica.
fn rests(replica: &Replica) -> bool {
    let erased = replica
        .tombstones()
        .filter(|tomb| tomb.why == TombstoneReason::Erasure);
    let mut erased = erased.map(|tomb| tomb.target);
    erased.all(|target| match target {
        TombstoneTarget::Signal(id) => {
            replica.signal(id).is_none()
                && replica.keys_for_signal(id).is_empty()
                && KINDS.iter().all(|kind| {
                    replica
                        .extensions(*kind)
                        .all(|(_, other)| other.about != Some(id))
                })
        }
        TombstoneTarget::Origin(origin) => replica
            .facts()
            .all(|fact| is_tomb(&fact) || fact.origin() != origin),
        TombstoneTarget::Tenant(tenant) => replica
            .facts()
            .all(|fact| is_tomb(&fact) || fact.origin().tenant != tenant),
    })
}

/// Returns a different value with the same stamp.
fn contradict(fact: &Fact) -> Fact {
    let mut other = fact.clone();
    match &mut other {
        Fact::Cell { cell, .. } => cell.total += 1,
        Fact::ScopeCell { cell, .. } => cell.control_n += 1,
        Fact::Other { other, .. } => other.content.push(1),
        _ => {}
    }
    other
}

/// Returns the hash that breaks a tie between two values with the same stamp. The larger hash wins.
fn hash(fact: &Fact) -> [u8; 32] {
    let bytes = match fact {
        Fact::Cell { cell, .. } => rmp_serde::to_vec(cell),
        Fact::ScopeCell { cell, .. } => rmp_serde::to_vec(cell),
        Fact::Other { other, .. } => rmp_serde::to_vec(&**other),
        _ => rmp_serde::to_vec(fact),
    };
    *blake3::hash(&bytes.expect("facts are plain data")).as_bytes()
}

const fn is_tomb(fact: &Fact) -> bool {
    matches!(fact, Fact::Tomb { .. })
}

fn scope_path(text: &str) -> ScopePath {
    text.parse().expect("a scope")
}

fn signal_id(number: u64) -> SignalId {
    let mut bytes = [0; 16];
    bytes[8..].copy_from_slice(&number.to_be_bytes());
    SignalId::from_bytes(bytes)
}

fn key(number: u64, scope: &str) -> CellKey {
    CellKey {
        signal: signal_id(number),
        scope: ScopeId::from_path(&scope_path(scope)),
        bundle: BundleClass::default(),
    }
}

/// Returns an extension fact such as a newer release would write, optionally about a signal.
fn other(about: Option<SignalId>, amount: i64) -> ExtensionFact {
    let [first, second, ..] = amount.to_le_bytes();
    ExtensionFact {
        kind: KINDS[usize::from(first % 2)],
        at: 0,
        about,
        key: vec![second % 2],
        content: amount.to_be_bytes().to_vec(),
    }
}

fn signal(number: u64, now: u64) -> Signal {
    Signal {
        id: signal_id(number),
        scope: scope_path("read/text"),
        polarity: Polarity::Do,
        body: SignalBody::Text {
            text: format!("do {number}"),
        },
        tokens: 4,
        trigger: Trigger::default(),
        parents: Vec::new(),
        author: FactOrigin::BUILTIN,
        born_in: None,
        created: Timestamp(now),
        bundle: BundleClass::default(),
        share: Visibility::Tenant,
        source: String::new(),
    }
}

#[cfg(test)]
mod tests;
