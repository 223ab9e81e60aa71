//! The replica: one node's copy of the facts, as a state-based CRDT.
//!
//! It maps entries, each of which includes its origin, to values. For each entry, a merge retains the value with the
//! larger stamp (incarnation, sequence number). Nothing derived from the facts is stored here. Wall clocks do not order
//! writes, because a clock that steps back would lose them. Decay is not applied in the merge, because the result would
//! depend on the order of arrival.
//!
//! Each node drops expired facts independently ([`Replica::collect_garbage`]), and rejects arriving ones by the same rule. So
//! garbage collection needs no tombstones, and dropped facts never return.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_contracts::id::{JobId, ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{FactOrigin, Signal, SignalBody, Visibility};
use cells::CellTable;
use changes::ChangeTracker;
use claims::OriginRegisters;
use copy_on_write::CowMap;
use extensions::ExtensionTable;
use log::{LogItem, StreamLog, StreamLogs};
use serde::{Deserialize, Serialize};

use crate::facts::fact::{
    Alias, CellKey, EvidenceCell, ExtensionId, Fact, ScopeCell, ScopeId, Stamp, Tombstone, TombstoneTarget,
};
use crate::params::Params;

pub use cells::ORIGINS_PER_KEY_MAX;
pub use extensions::{EXTENSION_BYTES_MAX, EXTENSION_BYTES_PER_ORIGIN_MAX};
pub use history::{PreviousValue, RecordKey, UndoLog, UndoSubject};
pub use log::{Proof, STREAMS_MAX};
pub use merge::{
    ACTIONS_PER_TREE_MAX, CLAIMS_MAX, ENTRIES_PER_STREAM_MAX, ExpiryCandidates, FUTURE_MS_MAX, PARKED_MAX,
};

pub use crate::facts::fact::OriginStream;

mod cells;
mod changes;
mod claims;
mod copy_on_write;
mod extensions;
mod history;
mod log;
mod merge;
pub mod notes;

/// A version vector. For each stream, it holds the sequence number up to which every write is either in the replica or known
/// to be superseded.
pub type VersionVector = BTreeMap<OriginStream, u64>;

/// Bounds for ranges of signal IDs.
const FIRST_ID: SignalId = SignalId::from_bytes([0; 16]);
const LAST_ID: SignalId = SignalId::from_bytes([0xff; 16]);

/// The key of an entry: its subject and its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EntryKey {
    Signal(SignalId, FactOrigin),
    /// A scope's path.
    Scope(ScopeId, FactOrigin),
    /// Evidence for a signal.
    Cell(CellKey, FactOrigin),
    /// Evidence for a scope.
    ScopeCell(ScopeId, FactOrigin),
    /// A link between two near-duplicate signals.
    Alias(Alias, FactOrigin),
    Tomb(TombstoneTarget, FactOrigin),
    Other(ExtensionId, FactOrigin),
}

/// The outcome of merging one fact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FactMergeOutcome {
    /// The fact was new, and was stored.
    New,
    /// The replica already had the fact, or a newer value.
    Known,
    /// A tombstone covers the fact.
    Revoked,
    /// The fact has expired. Other replicas drop it independently.
    Expired,
    /// The fact's time is more than a minute in the future, so it is buffered until it is due.
    Parked,
    /// The origin has written a different fact under the same stamp. The one with the larger hash wins, and the caller
    /// must write a tombstone for the origin.
    Equivocation,
    /// The fact was rejected because a size limit is reached.
    Full,
}

/// The claims of one signal, and the time of the latest activity on it.
#[derive(Debug, Clone, Default)]
struct SignalClaims {
    claims: OriginRegisters<(Stamp, Arc<Signal>)>,
    last_activity: u64,
}

/// One node's replica of the facts.
#[derive(Debug, Clone, Default)]
pub struct Replica {
    params: Params,
    logs: StreamLogs,
    cells: CellTable,
    signals: CowMap<SignalId, SignalClaims>,
    scopes: BTreeMap<ScopeId, OriginRegisters<(Stamp, ScopePath)>>,
    scope_cells: BTreeMap<ScopeId, OriginRegisters<ScopeCell>>,
    aliases: BTreeMap<Alias, OriginRegisters<(Stamp, ())>>,
    tombstones: BTreeMap<TombstoneTarget, OriginRegisters<(Stamp, Tombstone)>>,
    extensions: ExtensionTable,
    /// The signals of each scope tree.
    trees: CowMap<(ScopeId, SignalId)>,
    /// The signals whose body is an action.
    actions: BTreeSet<SignalId>,
    /// The signals that each job proposed. Empty in a copy for reports.
    by_job: BTreeSet<(JobId, SignalId)>,
    /// The keys of `aliases` reversed, with the larger ID first.
    reverse_aliases: BTreeSet<(SignalId, SignalId)>,
    history: UndoLog,
    changes: ChangeTracker,
    /// For each tombstone and stream, the lowest sequence number of a fact that the tombstone has excluded.
    excluded_from: BTreeMap<TombstoneTarget, VersionVector>,
    /// Future-dated facts with their proofs, buffered until they are due.
    parked: BTreeMap<(u64, OriginStream, u64), (Fact, Option<Proof>)>,
    rejected: u64,
    #[cfg(test)]
    bugs: MergeMutants,
}

/// Merge bugs that tests can inject.
#[cfg(test)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MergeMutants {
    /// The value with the later wall time wins, regardless of its stamp.
    pub merge_by_wall_clock: bool,
    /// Merged values are decayed to their arrival time.
    pub decay_inside_merge: bool,
    /// A fact written after a tombstone resurrects the tombstone's target.
    pub tomb_resurrection: bool,
}

impl Replica {
    /// Creates an empty replica.
    pub fn new(params: &Params) -> Self {
        Self {
            params: params.clone(),
            ..Self::default()
        }
    }

    /// Injects bugs, to show that the tests detect them.
    #[cfg(test)]
    pub const fn inject_bugs(&mut self, bugs: MergeMutants) {
        self.bugs = bugs;
    }

    /// Returns the parameters by which facts decay.
    pub const fn params(&self) -> &Params {
        &self.params
    }

    /// Returns the join of all origins' tombstones on a target: the strongest reason and the latest time.
    pub fn tombstone(&self, target: TombstoneTarget) -> Option<Tombstone> {
        join_tombstones(self.tombstones.get(&target)?)
    }

    /// Returns one origin's tombstone on a target.
    pub fn tombstone_by(&self, target: TombstoneTarget, origin: FactOrigin) -> Option<Tombstone> {
        let (_, tomb) = self.tombstones.get(&target)?.get(origin)?;
        Some(*tomb)
    }

    /// Returns the joined tombstone of every target that has one.
    pub fn tombstones(&self) -> impl Iterator<Item = Tombstone> + '_ {
        self.tombstones.values().filter_map(join_tombstones)
    }

    /// Returns the origin of every known stream, in order. An origin appears once per incarnation.
    pub fn origins(&self) -> impl Iterator<Item = FactOrigin> + '_ {
        self.logs.iter().map(|log| log.stream.origin)
    }

    /// Returns all pairs of near-duplicate signals.
    pub fn aliases(&self) -> impl Iterator<Item = Alias> + '_ {
        self.aliases.keys().copied()
    }

    /// Returns the signals that an alias links directly to this one.
    pub fn linked_signals(&self, signal: SignalId) -> impl Iterator<Item = SignalId> + '_ {
        let alias = |stands, follows| Alias { stands, follows };
        let larger = self
            .aliases
            .range(alias(signal, FIRST_ID)..=alias(signal, LAST_ID));
        let smaller = self.reverse_aliases.range((signal, FIRST_ID)..=(signal, LAST_ID));
        let larger = larger.map(|(alias, _)| (alias.follows, *alias));
        let smaller = smaller.map(move |(follows, stands)| (*stands, alias(*stands, *follows)));
        larger.chain(smaller).filter_map(|(other, alias)| {
            let mut claims = self.aliases.get(&alias)?.all().iter();
            let exists =
                claims.any(|(origin, _)| self.history.entry_existed(EntryKey::Alias(alias, *origin)));
            exists.then_some(other)
        })
    }

    /// Returns whether an alias links two signals directly.
    pub fn are_linked(&self, one: SignalId, other: SignalId) -> bool {
        let alias = Alias {
            stands: one.min(other),
            follows: one.max(other),
        };
        let claims = self.aliases.get(&alias).map_or(&[][..], OriginRegisters::all);
        claims
            .iter()
            .any(|(origin, _)| self.history.entry_existed(EntryKey::Alias(alias, *origin)))
    }

    /// Returns the signals that a job proposed.
    pub fn proposed_by(&self, job: JobId) -> impl Iterator<Item = SignalId> {
        self.by_job
            .range((job, FIRST_ID)..=(job, LAST_ID))
            .map(|(_, id)| *id)
    }

    /// Returns a signal's number of runs, summed over all its cell keys.
    pub fn run_count(&self, signal: SignalId) -> u64 {
        let cells = self
            .cells
            .slots_for_signal(signal)
            .flat_map(|slot| self.cells(self.cells.slot_key(slot)));
        cells.map(|(_, cell)| u64::from(cell.total)).sum()
    }

    /// Whether a signal is revoked: either the signal has a tombstone, or every origin that claimed it is
    /// revoked.
    pub fn is_signal_revoked(&self, signal: SignalId) -> bool {
        if self.tombstones.is_empty() {
            return false;
        }
        if self.tombstones.contains_key(&TombstoneTarget::Signal(signal)) {
            return true;
        }
        // The winning claim is from a revoked origin only if all claims are.
        self.signal(signal)
            .is_some_and(|signal| self.is_revoked(signal.author))
    }

    /// Whether a tombstone covers an origin or its tenant.
    pub fn is_revoked(&self, origin: FactOrigin) -> bool {
        self.tombstones.contains_key(&TombstoneTarget::Origin(origin))
            || self
                .tombstones
                .contains_key(&TombstoneTarget::Tenant(origin.tenant))
    }

    /// Returns a signal. If several origins have claimed it, prefers an unrevoked origin, then the earliest claim, then the
    /// smaller origin.
    pub fn signal(&self, id: SignalId) -> Option<&Arc<Signal>> {
        self.winning_claim(&self.signals.get(id)?.claims)
    }

    fn winning_claim<'a>(
        &self,
        claims: &'a OriginRegisters<(Stamp, Arc<Signal>)>,
    ) -> Option<&'a Arc<Signal>> {
        let signals = claims.all().iter().map(|(_, (_, signal))| signal);
        let signals = signals.filter(|signal| self.claim_existed(signal));
        signals.min_by_key(|signal| (self.is_revoked(signal.author), signal.created, signal.author))
    }

    /// Returns each origin's claim of a signal, in origin order. The claims may differ in visibility.
    pub fn claims(&self, id: SignalId) -> impl Iterator<Item = &Arc<Signal>> {
        let claims = self.signals.get(id).map_or(&[][..], |held| held.claims.all());
        let signals = claims.iter().map(|(_, (_, signal))| signal);
        signals.filter(|signal| self.claim_existed(signal))
    }

    /// Returns whether a claim that exists now also existed in the version being read.
    fn claim_existed(&self, signal: &Signal) -> bool {
        let subject = || UndoSubject::Signal(ScopeId::for_tree(&signal.scope), signal.id, signal.author);
        self.history.previous_value(subject).is_none()
    }

    /// Returns the other tenants' origins that have also claimed a signal, each with its visibility.
    pub fn other_tenant_claims(&self, signal: &Signal) -> Box<[(FactOrigin, Visibility)]> {
        let claims = self.claims(signal.id);
        let others = claims.filter(|claim| claim.author.tenant != signal.author.tenant);
        others.map(|claim| (claim.author, claim.share)).collect()
    }

    /// Returns the signals of a scope tree, in ID order.
    pub fn signals_in_tree(&self, tree: ScopeId) -> impl Iterator<Item = &Arc<Signal>> {
        let ids = self
            .trees
            .starting_at((tree, FIRST_ID))
            .take_while(move |((of, _), ())| *of == tree);
        ids.filter_map(|((_, id), ())| self.signal(*id))
    }

    /// Returns the signals whose body is an action, in ID order.
    pub fn actions(&self) -> impl Iterator<Item = &Arc<Signal>> {
        self.actions.iter().filter_map(|id| self.signal(*id))
    }

    /// Returns every signal, in ID order.
    pub fn signals(&self) -> impl Iterator<Item = &Arc<Signal>> {
        let held = self.signals.iter();
        held.filter_map(move |(_, held)| self.winning_claim(&held.claims))
    }

    /// Returns the path of a scope.
    pub fn scope_path(&self, id: ScopeId) -> Option<&ScopePath> {
        let claims = self.scopes.get(&id)?.all().iter();
        let claims = claims.filter(|(origin, _)| self.history.entry_existed(EntryKey::Scope(id, *origin)));
        claims.map(|(_, (_, path))| path).min()
    }

    /// Whether the path of a scope was written by an origin of `tenant` or is built in.
    pub fn has_scope_path(&self, id: ScopeId, tenant: u128) -> bool {
        let claims = self.scopes.get(&id).map_or(&[][..], OriginRegisters::all);
        let mut tenants = claims.iter().map(|(origin, _)| origin.tenant);
        tenants.any(|named| named == tenant || named == FactOrigin::BUILTIN.tenant)
    }

    /// Returns every scope whose path is known.
    pub fn scopes(&self) -> impl Iterator<Item = ScopeId> + '_ {
        self.scopes.keys().copied()
    }

    /// Returns every scope that has evidence, in order.
    pub fn scopes_with_evidence(&self) -> impl Iterator<Item = ScopeId> + '_ {
        let scopes = self.scope_cells.keys().copied();
        scopes.filter(|scope| self.scope_cells(*scope).next().is_some())
    }

    /// Returns each origin's evidence for a `CellKey`.
    pub fn cells(&self, key: &CellKey) -> impl Iterator<Item = (FactOrigin, EvidenceCell)> + '_ {
        let cells = self.cells.cells_in_slot(self.cells.slot(key), &self.logs);
        let key = *key;
        cells.filter_map(move |(origin, cell)| {
            match self
                .history
                .previous_value(|| UndoSubject::Entry(EntryKey::Cell(key, origin)))
            {
                None => Some((origin, cell)),
                Some(PreviousValue::Cell(earlier)) => Some((origin, *earlier)),
                Some(_) => None,
            }
        })
    }

    /// Returns the evidence for a scope, by origin.
    pub fn scope_cells(&self, scope: ScopeId) -> impl Iterator<Item = &(FactOrigin, ScopeCell)> + Clone + '_ {
        let cells = self
            .scope_cells
            .get(&scope)
            .map_or(&[][..], OriginRegisters::all)
            .iter();
        cells.filter_map(move |held| self.versioned_scope_cell(scope, held))
    }

    fn versioned_scope_cell<'a>(
        &'a self,
        scope: ScopeId,
        held: &'a (FactOrigin, ScopeCell),
    ) -> Option<&'a (FactOrigin, ScopeCell)> {
        match self
            .history
            .previous_value(|| UndoSubject::Entry(EntryKey::ScopeCell(scope, held.0)))
        {
            None => Some(held),
            Some(PreviousValue::ScopeCell(earlier)) => Some(earlier),
            Some(_) => None,
        }
    }

    /// Returns one origin's current evidence for a `CellKey`.
    pub fn cell(&self, key: &CellKey, origin: FactOrigin) -> Option<EvidenceCell> {
        self.cells.get(self.cells.slot(key)?, origin, &self.logs)
    }

    /// Returns one origin's evidence for a scope.
    pub fn scope_cell(&self, scope: ScopeId, origin: FactOrigin) -> Option<&ScopeCell> {
        let held = self.scope_cells.get(&scope)?.get_key_value(origin)?;
        self.versioned_scope_cell(scope, held).map(|(_, cell)| cell)
    }

    /// Returns every `CellKey` that has evidence, in arbitrary order.
    pub fn keys(&self) -> impl Iterator<Item = &CellKey> {
        let keys = self.cells.keys();
        keys.filter(|key| !self.history.is_selected() || self.cells(key).next().is_some())
    }

    /// Like [`Self::keys`], but without measurements such as token counts, which must not be read as outcomes.
    pub fn signal_keys(&self) -> impl Iterator<Item = &CellKey> {
        self.keys().filter(|key| !key.signal.is_measure())
    }

    /// Returns the cell keys under which a signal has evidence, sorted.
    pub fn keys_for_signal(&self, signal: SignalId) -> Vec<CellKey> {
        self.cells.keys_for_signal(signal)
    }

    /// Returns whether any origin has reported harm for a signal.
    pub fn has_harm(&self, signal: SignalId) -> bool {
        let slots = self.cells.slots_for_signal(signal);
        let mut cells = slots.flat_map(|slot| self.cells.cells_in_slot(Some(slot), &self.logs));
        cells.any(|(_, cell)| cell.harm > 0)
    }

    /// Returns the number of signal cells.
    pub const fn cell_count(&self) -> usize {
        self.cells.len()
    }

    /// Returns the number of signals.
    pub const fn signal_count(&self) -> usize {
        self.signals.len()
    }

    /// Returns the number of facts that limits have rejected since the replica was created.
    pub const fn rejected_count(&self) -> u64 {
        self.rejected
    }

    /// Returns the memory used by cells and stream logs, in bytes. Signal texts are not counted.
    pub fn memory_bytes(&self) -> usize {
        self.cells.memory_bytes() + self.logs.memory_bytes()
    }

    /// Returns the current value of an entry.
    pub fn fact(&self, entry: EntryKey) -> Option<Fact> {
        Some(match entry {
            EntryKey::Signal(id, origin) => {
                let (stamp, signal) = self.signals.get(id)?.claims.get(origin)?;
                Fact::Signal {
                    stamp: *stamp,
                    signal: Box::new(Signal::clone(signal)),
                }
            }
            EntryKey::Scope(id, origin) => {
                let (stamp, path) = self.scopes.get(&id)?.get(origin)?;
                Fact::Scope {
                    origin,
                    stamp: *stamp,
                    path: path.clone(),
                }
            }
            EntryKey::Cell(key, origin) => Fact::Cell {
                origin,
                key,
                cell: self.cell(&key, origin)?,
            },
            EntryKey::ScopeCell(scope, origin) => Fact::ScopeCell {
                origin,
                scope,
                cell: self.scope_cell(scope, origin)?.clone(),
            },
            EntryKey::Alias(alias, origin) => Fact::Alias {
                origin,
                stamp: self.aliases.get(&alias)?.get(origin)?.0,
                alias,
            },
            EntryKey::Tomb(target, origin) => {
                let (stamp, tomb) = self.tombstones.get(&target)?.get(origin)?;
                Fact::Tomb {
                    stamp: *stamp,
                    tomb: *tomb,
                }
            }
            EntryKey::Other(id, origin) => {
                let (stamp, other) = self.extensions.get(id, origin)?;
                Fact::Other {
                    origin,
                    stamp: *stamp,
                    other: Box::new((**other).clone()),
                }
            }
        })
    }

    /// Whether the replica has exactly this fact.
    pub fn contains(&self, fact: &Fact) -> bool {
        self.fact(fact.entry()).as_ref() == Some(fact)
    }

    /// Returns the fact at a sequence number of a stream, if the replica still has it.
    pub fn fact_at_seq(&self, stream: OriginStream, seq: u64) -> Option<Fact> {
        let log = self.logs.find(stream)?;
        let (_, item) = log.between(seq.checked_sub(1)?, seq).next()?;
        self.resolve_item(log, item)
    }

    /// Returns the proof of a stored fact.
    pub fn proof(&self, fact: &Fact) -> Option<&Proof> {
        let log = self.logs.find(fact.stream())?;
        log.proof(fact.stamp().seq, self.log_item(fact)?)
    }

    /// Stores a fact's proof, which is kept as long as the fact is. Returns whether the replica has exactly this fact. A
    /// buffered future-dated fact gets the proof too, but the result is then `false`.
    pub fn store_proof(&mut self, fact: &Fact, proof: Proof) -> bool {
        let place = (fact.time_ms(), fact.stream(), fact.stamp().seq);
        let waiting = self.parked.get_mut(&place);
        if let Some((_, kept)) = waiting.filter(|(waiting, _)| waiting == fact) {
            *kept = Some(proof.clone());
        }
        let Some(item) = self.log_item(fact).filter(|_| self.contains(fact)) else {
            return false;
        };
        let log = self.logs.find_mut(fact.stream());
        log.is_some_and(|log| log.store_proof(fact.stamp().seq, item, proof))
    }

    /// Returns the item that refers to a fact in its stream's log.
    fn log_item(&self, fact: &Fact) -> Option<LogItem> {
        match fact.entry() {
            EntryKey::Cell(key, _) => self.cells.slot(&key).map(LogItem::Slot),
            entry => Some(LogItem::Entry(entry)),
        }
    }

    /// Returns the keys of all entries, sorted.
    pub fn entries(&self) -> Vec<EntryKey> {
        let mut entries = Vec::with_capacity(self.cells.len() + self.signals.len());
        for (id, held) in self.signals.iter() {
            let claims = held.claims.all().iter();
            entries.extend(claims.map(|(origin, _)| EntryKey::Signal(*id, *origin)));
        }
        for (id, claims) in &self.scopes {
            entries.extend(
                claims
                    .all()
                    .iter()
                    .map(|(origin, _)| EntryKey::Scope(*id, *origin)),
            );
        }
        let cells = entries.len();
        for key in self.cells.keys() {
            entries.extend(self.cells(key).map(|(origin, _)| EntryKey::Cell(*key, origin)));
        }
        entries[cells..].sort_unstable();
        for (id, claims) in &self.scope_cells {
            entries.extend(
                claims
                    .all()
                    .iter()
                    .map(|(origin, _)| EntryKey::ScopeCell(*id, *origin)),
            );
        }
        for (alias, claims) in &self.aliases {
            entries.extend(
                claims
                    .all()
                    .iter()
                    .map(|(origin, _)| EntryKey::Alias(*alias, *origin)),
            );
        }
        for (target, claims) in &self.tombstones {
            entries.extend(
                claims
                    .all()
                    .iter()
                    .map(|(origin, _)| EntryKey::Tomb(*target, *origin)),
            );
        }
        entries.extend(self.extensions.entries());
        entries
    }

    /// Returns a copy for reports, without the undo log and the contents of the stream logs. It shares signals,
    /// evidence and notes with this replica.
    #[must_use]
    pub fn copy_for_reports(&self) -> Self {
        Self {
            params: self.params.clone(),
            logs: self.logs.without_entries(),
            cells: self.cells.copy_for_reports(),
            signals: self.signals.clone(),
            scopes: self.scopes.clone(),
            scope_cells: self.scope_cells.clone(),
            aliases: self.aliases.clone(),
            tombstones: self.tombstones.clone(),
            extensions: self.extensions.clone(),
            trees: self.trees.clone(),
            actions: self.actions.clone(),
            reverse_aliases: self.reverse_aliases.clone(),
            ..Self::default()
        }
    }

    /// Returns every fact, in entry order.
    pub fn facts(&self) -> impl Iterator<Item = Fact> + '_ {
        self.entries().into_iter().filter_map(|entry| self.fact(entry))
    }
}

/// Joins several origins' tombstones on one target. Takes the maximum of each field, so the order of the
/// tombstones does not matter.
fn join_tombstones(claims: &OriginRegisters<(Stamp, Tombstone)>) -> Option<Tombstone> {
    let tombs = || claims.all().iter().map(|(_, (_, tomb))| tomb);
    let latest = tombs().max_by_key(|tomb| (tomb.at, tomb.by))?;
    let why = tombs().map(|tomb| tomb.why).max()?;
    Some(Tombstone { why, ..*latest })
}

impl Fact {
    /// Returns the key of the entry that this fact is a value of.
    pub fn entry(&self) -> EntryKey {
        let origin = self.origin();
        match self {
            Self::Signal { signal, .. } => EntryKey::Signal(signal.id, origin),
            Self::Scope { path, .. } => EntryKey::Scope(ScopeId::from_path(path), origin),
            Self::Cell { key, .. } => EntryKey::Cell(*key, origin),
            Self::ScopeCell { scope, .. } => EntryKey::ScopeCell(*scope, origin),
            Self::Alias { alias, .. } => EntryKey::Alias(*alias, origin),
            Self::Tomb { tomb, .. } => EntryKey::Tomb(tomb.target, origin),
            Self::Other { other, .. } => EntryKey::Other(other.id(), origin),
        }
    }
}

impl EntryKey {
    /// Returns the origin that writes the entry.
    pub const fn origin(self) -> FactOrigin {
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

    /// Returns whether the entry is evidence.
    pub const fn is_evidence(self) -> bool {
        match self {
            Self::Cell(..) | Self::ScopeCell(..) => true,
            Self::Other(id, _) => id.is_evidence(),
            Self::Signal(..) | Self::Scope(..) | Self::Alias(..) | Self::Tomb(..) => false,
        }
    }

    /// Encodes the key as bytes that are the same on every machine.
    pub fn to_bytes(self) -> Vec<u8> {
        encode(&self)
    }
}

impl Replica {
    /// Returns the facts that are live at `now`, in entry order. Omits expired facts that have not been collected yet.
    pub fn live_facts(&self, now: u64) -> impl Iterator<Item = Fact> + '_ {
        self.facts().filter(move |fact| {
            let is_retired = matches!(fact, Fact::Signal { signal, .. } if self.is_retired(signal.id, now));
            !is_retired && !self.is_expired(fact, now)
        })
    }

    /// Encodes the live facts canonically: equal facts give equal bytes.
    pub fn canonical_bytes(&self, now: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        for fact in self.live_facts(now) {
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

/// A contiguous range of a stream. Merging the range's facts advances a replica from version `after` to `upto`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionSpan {
    pub stream: OriginStream,
    /// The requester's version of the stream: the exclusive start of the range.
    pub after: u64,
    /// The inclusive end of the range.
    pub upto: u64,
}

/// The facts that a peer is missing, in reply to its version vector. Unsolicited pushes have no spans.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Delta {
    /// The ranges that the facts cover.
    pub spans: Vec<VersionSpan>,
    /// The facts, oldest first within a stream.
    pub facts: Vec<Fact>,
}

impl Replica {
    /// Returns the version vector.
    pub fn versions(&self) -> VersionVector {
        self.logs.versions()
    }

    /// Returns the highest stamp that this replica has reached for an origin.
    pub fn head(&self, origin: FactOrigin) -> Stamp {
        let mut streams = self.logs.iter().rev();
        let last = streams.find(|log| log.stream.origin == origin && log.head > 0);
        last.map_or(Stamp::default(), |log| Stamp {
            inc: log.stream.inc,
            seq: log.head,
        })
    }

    /// Returns the sequence number before `seq` in a stream that this node writes. That is `seq - 1`, unless a restart
    /// skipped numbers in between. Writes that were since overwritten are not skipped, because the overwriting write may yet
    /// be lost.
    pub fn previous_seq(&self, stream: OriginStream, seq: u64) -> u64 {
        match self.logs.find(stream).map(|log| log.last_gap) {
            Some((before, behind)) if behind == seq => before,
            _ => seq.saturating_sub(1),
        }
    }

    /// Loads stored facts and their version vector, which must have been stored together. Without versions, the replica
    /// requests everything again.
    pub fn restore(&mut self, facts: impl IntoIterator<Item = Fact>, versions: &VersionVector, now: u64) {
        for fact in facts {
            self.merge_stored(&fact, now);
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

    /// Merges a delta and advances the version vector. Calls `each` with the outcome for every fact.
    pub fn merge_delta(&mut self, delta: Delta, now: u64, mut each: impl FnMut(&Fact, FactMergeOutcome)) {
        let mut stuck = VersionVector::new();
        for fact in delta.facts {
            let stream = fact.stream();
            let seq = fact.stamp().seq;
            let merged = self.merge(&fact, now);
            if merged == FactMergeOutcome::Full && self.parked.len() >= PARKED_MAX {
                let least = stuck.entry(stream).or_insert(seq);
                *least = (*least).min(seq);
            }
            each(&fact, merged);
        }
        for span in delta.spans {
            // Track the stream even if none of the span's facts was stored, or the replica would request them forever.
            let Some(log) = self.logs.find_or_insert_idle(span.stream, now) else {
                continue;
            };
            let upto = stuck
                .get(&span.stream)
                .map_or(span.upto, |seq| span.upto.min(seq.saturating_sub(1)));
            if log.head >= span.after {
                log.advance_to(upto);
            }
        }
    }

    /// Returns the facts that a peer with these versions is missing, oldest first within a stream and without gaps. The
    /// delta is limited to about `bytes_max` encoded bytes, but has at least one fact if any is missing. Streams share
    /// the limit, and the first stream rotates as the versions advance, so that a busy stream cannot starve the rest.
    pub fn delta(&self, theirs: &VersionVector, bytes_max: usize) -> Delta {
        self.filtered_delta(theirs, bytes_max, |_| true)
    }

    /// Like [`Replica::delta`], restricted to the streams that `is_sent` accepts.
    pub fn filtered_delta(
        &self,
        theirs: &VersionVector,
        bytes_max: usize,
        is_sent: impl Fn(OriginStream) -> bool,
    ) -> Delta {
        let has = |log: &StreamLog| theirs.get(&log.stream).copied().unwrap_or(0);
        let is_missed = |log: &&StreamLog| log.head > has(log) && is_sent(log.stream);
        let mut logs: Vec<&StreamLog> = self.logs.iter().filter(is_missed).collect();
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
            let span = VersionSpan {
                stream: log.stream,
                after: has(log),
                upto: log.head,
            };
            bytes += self.add_span(log, span, share, &mut delta);
        }
        delta
    }

    /// Adds a span's facts to `delta`, up to about `bytes_max` bytes. Returns their size in bytes.
    fn add_span(&self, log: &StreamLog, mut span: VersionSpan, bytes_max: usize, delta: &mut Delta) -> usize {
        let mut bytes = 0;
        let mut last = span.after;
        for (seq, item) in log.between(span.after, span.upto) {
            let Some(fact) = self.resolve_item(log, item) else {
                continue;
            };
            let size = encoded_size_bound(&fact);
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

    fn resolve_item(&self, log: &StreamLog, item: LogItem) -> Option<Fact> {
        match item {
            LogItem::Slot(slot) => {
                let origin = log.stream.origin;
                let place = self.cells.position(slot, log.number, &self.logs).ok()?;
                let cell = self.cells.cell_at(slot, place, &self.logs);
                let key = *self.cells.slot_key(slot);
                Some(Fact::Cell { origin, key, cell })
            }
            LogItem::Entry(entry) => self.fact(entry),
        }
    }

    /// Returns the facts of [`Replica::delta`], without the spans.
    pub fn missing_facts(&self, theirs: &VersionVector, bytes_max: usize) -> Vec<Fact> {
        self.delta(theirs, bytes_max).facts
    }
}

/// Returns an upper bound on a fact's encoded size. Encoding each fact to measure it would cost more than sending it.
pub fn encoded_size_bound(fact: &Fact) -> usize {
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
