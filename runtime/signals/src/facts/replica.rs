//! A replica: the facts that one node holds, and nothing but facts.
//!
//! It is a map from entries, each named with its origin, to values; merging keeps, entry by entry, the value with the
//! larger stamp. What is derived from facts lies elsewhere. Chosen: the stamp (incarnation, count) as order. Rejected:
//! wall clocks, which lose writes when a clock steps back, and decay inside the merge, which makes the result depend on
//! the order of arrival.
//!
//! What fades is dropped by everybody alone ([`Replica::collect`]), and arrivals that have faded are refused by the same
//! rule; so dropping needs no record of what was dropped, and nothing comes back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_contracts::id::{JobId, ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{Origin, Signal, SignalBody, Visibility};
use cells::Cells;
use changes::Changes;
use claims::Claims;
use log::{Item, Log, Logs};
use others::Others;
use serde::{Deserialize, Serialize};
use shared::SharedMap;

use crate::facts::fact::{Alias, Cell, CellKey, Fact, OtherId, ScopeCell, ScopeId, Stamp, Target, Tomb};
use crate::params::Params;

pub use cells::ORIGINS_PER_KEY_MAX;
pub use history::{Earlier, History, RecordKey, Subject};
pub use log::{Proof, STREAMS_MAX};
pub use others::{OTHER_BYTES_MAX, OTHER_BYTES_PER_ORIGIN_MAX};
pub use take::{ACTIONS_PER_TREE_MAX, CLAIMS_MAX, ENTRIES_PER_STREAM_MAX, FUTURE_MS_MAX, Fading, PARKED_MAX};

pub use crate::facts::fact::Stream;

mod cells;
mod changes;
mod claims;
mod history;
mod log;
pub mod notes;
mod others;
mod shared;
mod take;

/// How far a replica has come with each stream: it holds, or has seen superseded, everything up to that count.
pub type Versions = BTreeMap<Stream, u64>;

/// Bounds for ranges of signal IDs.
const FIRST_ID: SignalId = SignalId::from_bytes([0; 16]);
const LAST_ID: SignalId = SignalId::from_bytes([0xff; 16]);

/// The name of an entry: of what, and by whom.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Entry {
    /// A signal.
    Signal(SignalId, Origin),
    /// A scope's path.
    Scope(ScopeId, Origin),
    /// Evidence of a signal.
    Cell(CellKey, Origin),
    /// Evidence of a scope.
    ScopeCell(ScopeId, Origin),
    /// Two signals that say the same.
    Alias(Alias, Origin),
    /// A tombstone.
    Tomb(Target, Origin),
    /// A fact of a kind of its own.
    Other(OtherId, Origin),
}

/// What became of a fact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Merged {
    /// It was news.
    News,
    /// The replica had it, or something newer.
    Known,
    /// A tombstone covers it.
    Dead,
    /// It has faded; other holders have dropped it, or will by itself.
    Expired,
    /// Its time lies more than a minute ahead; it is kept aside until then.
    Parked,
    /// It contradicts a fact that its origin has written under the same stamp. The larger hash was kept; the caller
    /// sets a tombstone on the origin.
    Equivocation,
    /// A bound on what one origin may fill refuses it.
    Full,
}

/// A signal and when something about it came in last.
#[derive(Debug, Clone, Default)]
struct Proposed {
    claims: Claims<(Stamp, Arc<Signal>)>,
    seen: u64,
}

/// The facts of one node.
#[derive(Debug, Clone, Default)]
pub struct Replica {
    params: Params,
    logs: Logs,
    cells: Cells,
    signals: SharedMap<SignalId, Proposed>,
    scopes: BTreeMap<ScopeId, Claims<(Stamp, ScopePath)>>,
    scope_cells: BTreeMap<ScopeId, Claims<ScopeCell>>,
    aliases: BTreeMap<Alias, Claims<(Stamp, ())>>,
    tombs: BTreeMap<Target, Claims<(Stamp, Tomb)>>,
    others: Others,
    /// The signals of each scope tree.
    trees: SharedMap<(ScopeId, SignalId)>,
    /// The signals whose body is an action.
    actions: BTreeSet<SignalId>,
    /// The signals that each job proposed. Copies for reports lack it.
    born: BTreeSet<(JobId, SignalId)>,
    /// The keys of `aliases` in reverse: the larger ID first.
    followers: BTreeSet<(SignalId, SignalId)>,
    history: History,
    changes: Changes,
    /// Of each tombstone: the least counts of the streams that it has kept out.
    kept_out: BTreeMap<Target, Versions>,
    /// What waits for its time, with what vouches for it.
    parked: BTreeMap<(u64, Stream, u64), (Fact, Option<Proof>)>,
    refused: u64,
    #[cfg(test)]
    bugs: Bugs,
}

/// Known bugs of merging.
#[cfg(test)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Bugs {
    /// The value with the later clock wins, whatever its stamp.
    pub merge_by_wall_clock: bool,
    /// What is merged is decayed to the time of its arrival.
    pub decay_inside_merge: bool,
    /// A fact written after a tombstone brings back what it covers.
    pub tomb_resurrection: bool,
}

impl Replica {
    /// An empty replica.
    pub fn new(params: &Params) -> Self {
        Self {
            params: params.clone(),
            ..Self::default()
        }
    }

    /// Plants known bugs, to show that they are found.
    #[cfg(test)]
    pub const fn plant(&mut self, bugs: Bugs) {
        self.bugs = bugs;
    }

    /// The numbers that its facts fade by.
    pub const fn params(&self) -> &Params {
        &self.params
    }

    /// What stands on a target, joined over everybody who set it: the strongest reason, the latest time.
    pub fn tomb(&self, target: Target) -> Option<Tomb> {
        join(self.tombs.get(&target)?)
    }

    /// What one origin has set on a target.
    pub fn tomb_by(&self, target: Target, origin: Origin) -> Option<Tomb> {
        let (_, tomb) = self.tombs.get(&target)?.get(origin)?;
        Some(*tomb)
    }

    /// Every target with a tombstone, joined over everybody who set it.
    pub fn tombs(&self) -> impl Iterator<Item = Tomb> + '_ {
        self.tombs.values().filter_map(join)
    }

    /// Every origin that has written something here, in order, once for each of its incarnations.
    pub fn origins(&self) -> impl Iterator<Item = Origin> + '_ {
        self.logs.iter().map(|log| log.stream.origin)
    }

    /// Pairs of signals that say the same.
    pub fn aliases(&self) -> impl Iterator<Item = Alias> + '_ {
        self.aliases.keys().copied()
    }

    /// Returns the signals that an alias links directly to this one.
    pub fn linked(&self, signal: SignalId) -> impl Iterator<Item = SignalId> + '_ {
        let alias = |stands, follows| Alias { stands, follows };
        let larger = self
            .aliases
            .range(alias(signal, FIRST_ID)..=alias(signal, LAST_ID));
        let smaller = self.followers.range((signal, FIRST_ID)..=(signal, LAST_ID));
        let larger = larger.map(|(alias, _)| (alias.follows, *alias));
        let smaller = smaller.map(move |(follows, stands)| (*stands, alias(*stands, *follows)));
        larger.chain(smaller).filter_map(|(other, alias)| {
            let mut claims = self.aliases.get(&alias)?.all().iter();
            let exists = claims.any(|(origin, _)| self.history.has(Entry::Alias(alias, *origin)));
            exists.then_some(other)
        })
    }

    /// Returns whether an alias links two signals directly.
    pub fn are_linked(&self, one: SignalId, other: SignalId) -> bool {
        let alias = Alias {
            stands: one.min(other),
            follows: one.max(other),
        };
        let claims = self.aliases.get(&alias).map_or(&[][..], Claims::all);
        claims
            .iter()
            .any(|(origin, _)| self.history.has(Entry::Alias(alias, *origin)))
    }

    /// Returns the signals that a job proposed.
    pub fn born_in(&self, job: JobId) -> impl Iterator<Item = SignalId> {
        self.born
            .range((job, FIRST_ID)..=(job, LAST_ID))
            .map(|(_, id)| *id)
    }

    /// Returns a signal's runs, summed over all its keys.
    pub fn run_count(&self, signal: SignalId) -> u64 {
        let cells = self
            .cells
            .slots_of(signal)
            .flat_map(|slot| self.cells(self.cells.key_of(slot)));
        cells.map(|(_, cell)| u64::from(cell.total)).sum()
    }

    /// Whether a signal is shown to no run: a tombstone stands on it, or on everybody who has proposed it.
    pub fn is_dead(&self, signal: SignalId) -> bool {
        if self.tombs.is_empty() {
            return false;
        }
        if self.tombs.contains_key(&Target::Signal(signal)) {
            return true;
        }
        // The standing claim is that of a revoked origin only if all of them are.
        self.signal(signal)
            .is_some_and(|signal| self.is_revoked(signal.author))
    }

    /// Whether a tombstone stands on an origin or on its tenant.
    pub fn is_revoked(&self, origin: Origin) -> bool {
        self.tombs.contains_key(&Target::Origin(origin))
            || self.tombs.contains_key(&Target::Tenant(origin.tenant))
    }

    /// A signal. Where several have proposed it, it stands as the earliest has said it that is still believed, then as the smaller
    /// origin has.
    pub fn signal(&self, id: SignalId) -> Option<&Arc<Signal>> {
        self.standing(&self.signals.get(id)?.claims)
    }

    fn standing<'a>(&self, claims: &'a Claims<(Stamp, Arc<Signal>)>) -> Option<&'a Arc<Signal>> {
        let signals = claims.all().iter().map(|(_, (_, signal))| signal);
        let signals = signals.filter(|signal| self.has_claim(signal));
        signals.min_by_key(|signal| (self.is_revoked(signal.author), signal.created, signal.author))
    }

    /// What each origin has proposed under this id, in order of origins: they may share it differently.
    pub fn claims(&self, id: SignalId) -> impl Iterator<Item = &Arc<Signal>> {
        let claims = self.signals.get(id).map_or(&[][..], |held| held.claims.all());
        let signals = claims.iter().map(|(_, (_, signal))| signal);
        signals.filter(|signal| self.has_claim(signal))
    }

    /// Returns whether a current claim exists in the version being read.
    fn has_claim(&self, signal: &Signal) -> bool {
        let subject = || Subject::Signal(ScopeId::tree_of(&signal.scope), signal.id, signal.author);
        self.history.earlier(subject).is_none()
    }

    /// Returns the origins of other tenants that have claimed a signal too, and how far each shares it.
    pub fn other_tenants(&self, signal: &Signal) -> Box<[(Origin, Visibility)]> {
        let claims = self.claims(signal.id);
        let others = claims.filter(|claim| claim.author.tenant != signal.author.tenant);
        others.map(|claim| (claim.author, claim.share)).collect()
    }

    /// Returns the signals of a scope tree, by ID.
    pub fn tree(&self, tree: ScopeId) -> impl Iterator<Item = &Arc<Signal>> {
        let ids = self
            .trees
            .starting_at((tree, FIRST_ID))
            .take_while(move |((of, _), ())| *of == tree);
        ids.filter_map(|((_, id), ())| self.signal(*id))
    }

    /// Returns the signals whose body is an action, by ID.
    pub fn actions(&self) -> impl Iterator<Item = &Arc<Signal>> {
        self.actions.iter().filter_map(|id| self.signal(*id))
    }

    /// Every signal, by id.
    pub fn signals(&self) -> impl Iterator<Item = &Arc<Signal>> {
        let held = self.signals.iter();
        held.filter_map(move |(_, held)| self.standing(&held.claims))
    }

    /// The path of a scope.
    pub fn scope(&self, id: ScopeId) -> Option<&ScopePath> {
        let claims = self.scopes.get(&id)?.all().iter();
        let claims = claims.filter(|(origin, _)| self.history.has(Entry::Scope(id, *origin)));
        claims.map(|(_, (_, path))| path).min()
    }

    /// Whether an origin of a tenant, or of the runtime itself, has told the path of a scope.
    pub fn is_named_for(&self, id: ScopeId, tenant: u128) -> bool {
        let claims = self.scopes.get(&id).map_or(&[][..], Claims::all);
        let mut tenants = claims.iter().map(|(origin, _)| origin.tenant);
        tenants.any(|named| named == tenant || named == Origin::BUILTIN.tenant)
    }

    /// Every scope whose path is known.
    pub fn scopes(&self) -> impl Iterator<Item = ScopeId> + '_ {
        self.scopes.keys().copied()
    }

    /// Every scope that holds evidence, in order.
    pub fn scope_ids(&self) -> impl Iterator<Item = ScopeId> + '_ {
        let scopes = self.scope_cells.keys().copied();
        scopes.filter(|scope| self.scope_cells(*scope).next().is_some())
    }

    /// Returns the evidence at a key, by origin.
    pub fn cells(&self, key: &CellKey) -> impl Iterator<Item = (Origin, Cell)> + '_ {
        let cells = self.cells.in_slot(self.cells.slot(key), &self.logs);
        let key = *key;
        cells.filter_map(move |(origin, cell)| {
            match self.history.earlier(|| Subject::Entry(Entry::Cell(key, origin))) {
                None => Some((origin, cell)),
                Some(Earlier::Cell(earlier)) => Some((origin, *earlier)),
                Some(_) => None,
            }
        })
    }

    /// Returns the evidence of a scope, by origin.
    pub fn scope_cells(&self, scope: ScopeId) -> impl Iterator<Item = &(Origin, ScopeCell)> + Clone + '_ {
        let cells = self.scope_cells.get(&scope).map_or(&[][..], Claims::all).iter();
        cells.filter_map(move |held| self.scope_cell_as_read(scope, held))
    }

    fn scope_cell_as_read<'a>(
        &'a self,
        scope: ScopeId,
        held: &'a (Origin, ScopeCell),
    ) -> Option<&'a (Origin, ScopeCell)> {
        match self
            .history
            .earlier(|| Subject::Entry(Entry::ScopeCell(scope, held.0)))
        {
            None => Some(held),
            Some(Earlier::ScopeCell(earlier)) => Some(earlier),
            Some(_) => None,
        }
    }

    /// Returns one origin's current evidence at a key.
    pub fn cell(&self, key: &CellKey, origin: Origin) -> Option<Cell> {
        self.cells.get(self.cells.slot(key)?, origin, &self.logs)
    }

    /// One origin's evidence of a scope.
    pub fn scope_cell(&self, scope: ScopeId, origin: Origin) -> Option<&ScopeCell> {
        let held = self.scope_cells.get(&scope)?.get_key_value(origin)?;
        self.scope_cell_as_read(scope, held).map(|(_, cell)| cell)
    }

    /// Every key that holds evidence, in no order.
    pub fn keys(&self) -> impl Iterator<Item = &CellKey> {
        let keys = self.cells.keys();
        keys.filter(|key| !self.history.is_selected() || self.cells(key).next().is_some())
    }

    /// The same without measures: a mean of tokens is no mean of outcomes, so no reading of outcomes may take it in.
    pub fn signal_keys(&self) -> impl Iterator<Item = &CellKey> {
        self.keys().filter(|key| !key.signal.is_measure())
    }

    /// The keys of one signal that hold evidence, in order.
    pub fn keys_of(&self, signal: SignalId) -> Vec<CellKey> {
        self.cells.keys_of(signal)
    }

    /// Returns whether any origin has reported harm for a signal.
    pub fn has_harm(&self, signal: SignalId) -> bool {
        let slots = self.cells.slots_of(signal);
        let mut cells = slots.flat_map(|slot| self.cells.in_slot(Some(slot), &self.logs));
        cells.any(|(_, cell)| cell.harm > 0)
    }

    /// How many cells of signals it holds.
    pub const fn cell_count(&self) -> usize {
        self.cells.len()
    }

    /// Returns the number of signals.
    pub const fn signal_count(&self) -> usize {
        self.signals.len()
    }

    /// How many facts bounds have refused since the start.
    pub const fn refused(&self) -> u64 {
        self.refused
    }

    /// Bytes of evidence and of its order: cells and streams. Texts of signals are not counted.
    pub fn memory_bytes(&self) -> usize {
        self.cells.memory_bytes() + self.logs.memory_bytes()
    }

    /// The fact behind an entry.
    pub fn fact(&self, entry: Entry) -> Option<Fact> {
        Some(match entry {
            Entry::Signal(id, origin) => {
                let (stamp, signal) = self.signals.get(id)?.claims.get(origin)?;
                Fact::Signal {
                    stamp: *stamp,
                    signal: Box::new(Signal::clone(signal)),
                }
            }
            Entry::Scope(id, origin) => {
                let (stamp, path) = self.scopes.get(&id)?.get(origin)?;
                Fact::Scope {
                    origin,
                    stamp: *stamp,
                    path: path.clone(),
                }
            }
            Entry::Cell(key, origin) => Fact::Cell {
                origin,
                key,
                cell: self.cell(&key, origin)?,
            },
            Entry::ScopeCell(scope, origin) => Fact::ScopeCell {
                origin,
                scope,
                cell: self.scope_cell(scope, origin)?.clone(),
            },
            Entry::Alias(alias, origin) => Fact::Alias {
                origin,
                stamp: self.aliases.get(&alias)?.get(origin)?.0,
                alias,
            },
            Entry::Tomb(target, origin) => {
                let (stamp, tomb) = self.tombs.get(&target)?.get(origin)?;
                Fact::Tomb {
                    stamp: *stamp,
                    tomb: *tomb,
                }
            }
            Entry::Other(id, origin) => {
                let (stamp, other) = self.others.get(id, origin)?;
                Fact::Other {
                    origin,
                    stamp: *stamp,
                    other: Box::new((**other).clone()),
                }
            }
        })
    }

    /// Whether this very fact is held.
    pub fn holds(&self, fact: &Fact) -> bool {
        self.fact(fact.entry()).as_ref() == Some(fact)
    }

    /// What is held under a count of a stream.
    pub fn written_at(&self, stream: Stream, seq: u64) -> Option<Fact> {
        let log = self.logs.find(stream)?;
        let (_, item) = log.between(seq.checked_sub(1)?, seq).next()?;
        self.fact_of(log, item)
    }

    /// What vouches for a fact that is held.
    pub fn proof(&self, fact: &Fact) -> Option<&Proof> {
        let log = self.logs.find(fact.stream())?;
        log.proof(fact.stamp().seq, self.item(fact)?)
    }

    /// Keeps what vouches for a fact, as long as the fact. Answers whether this very fact is held; one that waits for its
    /// time is not yet.
    pub fn keep_proof(&mut self, fact: &Fact, proof: Proof) -> bool {
        let place = (fact.at(), fact.stream(), fact.stamp().seq);
        let waiting = self.parked.get_mut(&place);
        if let Some((_, kept)) = waiting.filter(|(waiting, _)| waiting == fact) {
            *kept = Some(proof.clone());
        }
        let Some(item) = self.item(fact).filter(|_| self.holds(fact)) else {
            return false;
        };
        let log = self.logs.find_mut(fact.stream());
        log.is_some_and(|log| log.keep_proof(fact.stamp().seq, item, proof))
    }

    /// How a stream names a fact.
    fn item(&self, fact: &Fact) -> Option<Item> {
        match fact.entry() {
            Entry::Cell(key, _) => self.cells.slot(&key).map(Item::Slot),
            entry => Some(Item::Entry(entry)),
        }
    }

    /// The names of every entry, in order.
    pub fn entries(&self) -> Vec<Entry> {
        let mut entries = Vec::with_capacity(self.cells.len() + self.signals.len());
        for (id, held) in self.signals.iter() {
            let claims = held.claims.all().iter();
            entries.extend(claims.map(|(origin, _)| Entry::Signal(*id, *origin)));
        }
        for (id, claims) in &self.scopes {
            entries.extend(claims.all().iter().map(|(origin, _)| Entry::Scope(*id, *origin)));
        }
        let cells = entries.len();
        for key in self.cells.keys() {
            entries.extend(self.cells(key).map(|(origin, _)| Entry::Cell(*key, origin)));
        }
        entries[cells..].sort_unstable();
        for (id, claims) in &self.scope_cells {
            entries.extend(
                claims
                    .all()
                    .iter()
                    .map(|(origin, _)| Entry::ScopeCell(*id, *origin)),
            );
        }
        for (alias, claims) in &self.aliases {
            entries.extend(
                claims
                    .all()
                    .iter()
                    .map(|(origin, _)| Entry::Alias(*alias, *origin)),
            );
        }
        for (target, claims) in &self.tombs {
            entries.extend(
                claims
                    .all()
                    .iter()
                    .map(|(origin, _)| Entry::Tomb(*target, *origin)),
            );
        }
        entries.extend(self.others.entries());
        entries
    }

    /// Returns a copy for reports, without the undo log and the order of the streams. It shares signals, evidence and notes.
    #[must_use]
    pub fn for_reading(&self) -> Self {
        Self {
            params: self.params.clone(),
            logs: self.logs.without_entries(),
            cells: self.cells.for_reading(),
            signals: self.signals.clone(),
            scopes: self.scopes.clone(),
            scope_cells: self.scope_cells.clone(),
            aliases: self.aliases.clone(),
            tombs: self.tombs.clone(),
            others: self.others.clone(),
            trees: self.trees.clone(),
            actions: self.actions.clone(),
            followers: self.followers.clone(),
            ..Self::default()
        }
    }

    /// Every fact, in order of entries.
    pub fn facts(&self) -> impl Iterator<Item = Fact> + '_ {
        self.entries().into_iter().filter_map(|entry| self.fact(entry))
    }
}

/// The join of what several have set on one target: a maximum in each part, so that no order plays a part.
fn join(claims: &Claims<(Stamp, Tomb)>) -> Option<Tomb> {
    let tombs = || claims.all().iter().map(|(_, (_, tomb))| tomb);
    let latest = tombs().max_by_key(|tomb| (tomb.at, tomb.by))?;
    let why = tombs().map(|tomb| tomb.why).max()?;
    Some(Tomb { why, ..*latest })
}

impl Fact {
    /// The entry that it is a value of.
    pub fn entry(&self) -> Entry {
        let origin = self.origin();
        match self {
            Self::Signal { signal, .. } => Entry::Signal(signal.id, origin),
            Self::Scope { path, .. } => Entry::Scope(ScopeId::of(path), origin),
            Self::Cell { key, .. } => Entry::Cell(*key, origin),
            Self::ScopeCell { scope, .. } => Entry::ScopeCell(*scope, origin),
            Self::Alias { alias, .. } => Entry::Alias(*alias, origin),
            Self::Tomb { tomb, .. } => Entry::Tomb(tomb.target, origin),
            Self::Other { other, .. } => Entry::Other(other.id(), origin),
        }
    }
}

impl Entry {
    /// Who has written it.
    pub const fn origin(self) -> Origin {
        match self {
            Self::Signal(_, origin)
            | Self::Scope(_, origin)
            | Self::Cell(_, origin)
            | Self::ScopeCell(_, origin)
            | Self::Alias(_, origin)
            | Self::Tomb(_, origin)
            | Self::Other(_, origin) => origin,
        }
    }

    /// Returns whether it names evidence.
    pub const fn is_evidence(self) -> bool {
        match self {
            Self::Cell(..) | Self::ScopeCell(..) => true,
            Self::Other(id, _) => id.is_evidence(),
            Self::Signal(..) | Self::Scope(..) | Self::Alias(..) | Self::Tomb(..) => false,
        }
    }

    /// The name as bytes, the same on every machine: the key of a row.
    pub fn to_bytes(self) -> Vec<u8> {
        encode(&self)
    }
}

impl Replica {
    /// Facts that count at a time, in order of entries: without those that have faded and were not dropped yet.
    pub fn living(&self, now: u64) -> impl Iterator<Item = Fact> + '_ {
        self.facts().filter(move |fact| {
            let is_retired = matches!(fact, Fact::Signal { signal, .. } if self.is_retired(signal.id, now));
            !is_retired && !self.is_faded(fact, now)
        })
    }

    /// The facts that count at a time as bytes: equal facts, equal bytes.
    pub fn canonical_bytes(&self, now: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        for fact in self.living(now) {
            let fact = encode(&fact);
            bytes.extend_from_slice(&(fact.len() as u64).to_le_bytes());
            bytes.extend_from_slice(&fact);
        }
        bytes
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec(value).expect("facts are plain data")
}

/// A piece of a stream without gaps: a replica that has come to `after` and takes the facts in has come to `upto`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// Of which stream.
    pub stream: Stream,
    /// Up to which count the asker was.
    pub after: u64,
    /// Up to which count it is afterwards.
    pub upto: u64,
}

/// The answer to a peer's versions. Facts that were pushed without being asked for travel without spans.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Delta {
    /// What the facts complete.
    pub spans: Vec<Span>,
    /// The facts, oldest first within a stream.
    pub facts: Vec<Fact>,
}

impl Replica {
    /// How far this replica has come with each stream.
    pub fn versions(&self) -> Versions {
        self.logs.versions()
    }

    /// The largest stamp that this replica has come to with an origin.
    pub fn head(&self, origin: Origin) -> Stamp {
        let mut streams = self.logs.iter().rev();
        let last = streams.find(|log| log.stream.origin == origin && log.head > 0);
        last.map_or(Stamp::default(), |log| Stamp {
            inc: log.stream.inc,
            seq: log.head,
        })
    }

    /// The count before this one of a stream that is written here: the next lower one, but where the node has started in
    /// between. A write counts also where a later one has replaced it: the later one may still be lost.
    pub fn written_before(&self, stream: Stream, seq: u64) -> u64 {
        match self.logs.find(stream).map(|log| log.leap) {
            Some((before, behind)) if behind == seq => before,
            _ => seq.saturating_sub(1),
        }
    }

    /// A replica of facts that were kept, come as far as it was when they were kept. Facts and versions must have been
    /// kept together; without versions it asks for everything again.
    pub fn restore(&mut self, facts: impl IntoIterator<Item = Fact>, versions: &Versions, now: u64) {
        for fact in facts {
            self.merge_kept(&fact, now);
        }
        for (stream, head) in versions {
            if self.logs.intern(*stream).is_none() {
                continue;
            }
            if let Some(log) = self.logs.find_mut(*stream) {
                log.head = log.head.max(*head);
            }
        }
    }

    /// Takes in an answer to this replica's versions; `each` hears what became of every fact.
    pub fn absorb(&mut self, delta: Delta, now: u64, mut each: impl FnMut(&Fact, Merged)) {
        let mut stuck = Versions::new();
        for fact in delta.facts {
            let stream = fact.stream();
            let seq = fact.stamp().seq;
            let merged = self.merge(&fact, now);
            if merged == Merged::Full && self.parked.len() >= PARKED_MAX {
                let least = stuck.entry(stream).or_insert(seq);
                *least = (*least).min(seq);
            }
            each(&fact, merged);
        }
        for span in delta.spans {
            // Nothing of this piece could be taken. A replica that did not note that would ask for it for ever.
            let Some(log) = self.logs.find_or_idle(span.stream, now) else {
                continue;
            };
            let upto = stuck
                .get(&span.stream)
                .map_or(span.upto, |seq| span.upto.min(seq.saturating_sub(1)));
            if log.head >= span.after {
                log.come_to(upto);
            }
        }
    }

    /// What a peer with these versions misses, oldest first within a stream and without gaps, at most `bytes_max` of
    /// encoded facts, but at least one fact where there is any. Streams share the bytes, beginning with another each
    /// time the versions have moved, so that no busy stream starves the rest.
    pub fn delta(&self, theirs: &Versions, bytes_max: usize) -> Delta {
        self.delta_of(theirs, bytes_max, |_| true)
    }

    /// Like [`Replica::delta`], restricted to the streams that `is_sent` accepts.
    pub fn delta_of(&self, theirs: &Versions, bytes_max: usize, is_sent: impl Fn(Stream) -> bool) -> Delta {
        let has = |log: &Log| theirs.get(&log.stream).copied().unwrap_or(0);
        let is_missed = |log: &&Log| log.head > has(log) && is_sent(log.stream);
        let mut logs: Vec<&Log> = self.logs.iter().filter(is_missed).collect();
        if logs.is_empty() {
            return Delta::default();
        }
        let turn = theirs.values().fold(0_u64, |sum, head| sum.wrapping_add(*head));
        let places = logs.len();
        logs.rotate_left(usize::try_from(turn % places as u64).expect("less than a length"));
        let mut delta = Delta::default();
        let mut bytes = 0;
        for (index, log) in logs.into_iter().enumerate() {
            if bytes >= bytes_max && !delta.facts.is_empty() {
                break;
            }
            let share = bytes_max.saturating_sub(bytes) / (places - index);
            let span = Span {
                stream: log.stream,
                after: has(log),
                upto: log.head,
            };
            bytes += self.add_piece(log, span, share, &mut delta);
        }
        delta
    }

    /// Adds the facts of a span, about `bytes_max` of them, and returns their size in bytes.
    fn add_piece(&self, log: &Log, mut span: Span, bytes_max: usize, delta: &mut Delta) -> usize {
        let mut bytes = 0;
        let mut last = span.after;
        for (seq, item) in log.between(span.after, span.upto) {
            let Some(fact) = self.fact_of(log, item) else {
                continue;
            };
            let size = encoded_bytes(&fact);
            if bytes > 0 && bytes + size > bytes_max {
                span.upto = last;
                break;
            }
            bytes += size;
            last = seq;
            delta.facts.push(fact);
        }
        if bytes > 0 || span.after > 0 {
            delta.spans.push(span);
        }
        bytes
    }

    fn fact_of(&self, log: &Log, item: Item) -> Option<Fact> {
        match item {
            Item::Slot(slot) => {
                let origin = log.stream.origin;
                let place = self.cells.place(slot, log.number, &self.logs).ok()?;
                let cell = self.cells.at(slot, place, &self.logs);
                let key = *self.cells.key_of(slot);
                Some(Fact::Cell { origin, key, cell })
            }
            Item::Entry(entry) => self.fact(entry),
        }
    }

    /// The facts of [`Replica::delta`] alone.
    pub fn missing(&self, theirs: &Versions, bytes_max: usize) -> Vec<Fact> {
        self.delta(theirs, bytes_max).facts
    }
}

/// Bytes of a fact as it is sent, at most. Encoding each fact to know it would cost more than sending it.
pub fn encoded_bytes(fact: &Fact) -> usize {
    match fact {
        Fact::Signal { signal, .. } => {
            let body = match &signal.body {
                SignalBody::Text { text } => text.len(),
                SignalBody::Action { schema, args } => schema.len() + args.len(),
            };
            let require = signal.trigger.require.iter();
            let required: usize = require.map(|(key, value)| key.len() + value.len() + 10).sum();
            let lists = signal.trigger.terms.len() * 5 + signal.parents.len() * 18;
            200 + body + required + lists + signal.source.len() + signal.scope.as_str().len()
        }
        Fact::Scope { path, .. } => 48 + path.as_str().len(),
        Fact::Cell { .. } => 170,
        Fact::ScopeCell { cell, .. } => 140 + cell.votes.len() * 21,
        Fact::Alias { .. } | Fact::Tomb { .. } => 80,
        Fact::Other { other, .. } => 80 + other.key.len() + other.content.len(),
    }
}

#[cfg(test)]
mod tests;
