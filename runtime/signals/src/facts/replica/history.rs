//! Earlier versions of a replica, stored as an undo log. A version's cost is proportional to the changes since then,
//! not to the replica's size.
//!
//! While a version is pinned, the first change of each entry records the entry's previous value. A read at a version
//! takes the first record from that version on, or the current value if there is none. Removals are not undone: erased
//! and revoked facts must disappear at once, and expired ones no longer count.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::FactOrigin;
use serde::{Deserialize, Serialize};

use super::{EntryKey, FIRST_ID, Replica};
use crate::facts::fact::{EvidenceCell, ExtensionFact, Fact, ScopeCell, ScopeId};
use crate::facts::replica::notes::SHORTLIST;

/// The subject of an undo record. Signals and embeddings sort by their scope tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UndoSubject {
    /// One origin's claim of a signal.
    Signal(ScopeId, SignalId, FactOrigin),
    /// The embedding of a document, by its hash.
    Embedding(ScopeId, SignalId),
    /// Any other entry.
    Entry(EntryKey),
}

/// The value of a subject before a change. Only evidence and shortlists are overwritten. Everything else is either
/// present or absent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PreviousValue {
    /// The subject did not exist.
    Absent,
    /// Evidence for a signal.
    Cell(EvidenceCell),
    /// Evidence for a scope.
    ScopeCell((FactOrigin, ScopeCell)),
    /// A shortlist of conventions.
    Shortlist(Box<ExtensionFact>),
}

/// The key of an undo record: its subject, and the newest version to which the record applies.
pub type RecordKey = (UndoSubject, u64);

/// The undo log that makes pinned versions of a replica readable.
#[derive(Debug, Clone, Default)]
pub struct UndoLog {
    /// The number of outstanding `pin` calls for each version.
    pins: BTreeMap<u64, usize>,
    records: BTreeMap<RecordKey, PreviousValue>,
    by_version: BTreeMap<u64, BTreeSet<UndoSubject>>,
    /// Records that were added or dropped since [`UndoLog::take_unsaved`].
    unsaved: BTreeSet<RecordKey>,
    last_version: u64,
    /// The version that reads see, or `None` for the current state.
    selected: Option<u64>,
}

impl UndoLog {
    /// Returns a new version number for the current state.
    pub const fn new_version(&mut self) -> u64 {
        self.last_version += 1;
        self.last_version
    }

    /// Keeps a version readable until the matching [`UndoLog::unpin`].
    pub fn pin(&mut self, version: u64) {
        self.last_version = self.last_version.max(version);
        *self.pins.entry(version).or_default() += 1;
    }

    /// Releases a version, and drops the records that no other version needs.
    pub fn unpin(&mut self, version: u64) {
        match self.pins.get_mut(&version) {
            Some(readers) if *readers > 1 => *readers -= 1,
            _ => {
                self.pins.remove(&version);
                let next = self.pins.range(version..).next();
                self.prune(version..next.map_or(u64::MAX, |(next, _)| *next));
            }
        }
    }

    /// Returns whether a version is being kept readable.
    pub fn is_pinned(&self, version: u64) -> bool {
        self.pins.contains_key(&version)
    }

    /// Loads stored records. Their versions must be pinned first; records that none of them needs are dropped.
    pub fn restore(&mut self, records: Vec<(RecordKey, PreviousValue)>) {
        for ((subject, version), earlier) in records {
            self.last_version = self.last_version.max(version);
            self.by_version.entry(version).or_default().insert(subject);
            self.records.insert((subject, version), earlier);
        }
        self.prune(0..u64::MAX);
    }

    /// Returns the records that changed since the last call, with `None` for each dropped one.
    pub fn take_unsaved(&mut self) -> Vec<(RecordKey, Option<PreviousValue>)> {
        let keys = std::mem::take(&mut self.unsaved).into_iter();
        keys.map(|key| (key, self.records.get(&key).cloned())).collect()
    }

    /// Returns the number of records.
    pub fn record_count(&self) -> usize {
        self.records.len()
    }

    /// Records a subject's value before a change, unless no pinned version needs it.
    pub fn record(&mut self, subject: UndoSubject, earlier: PreviousValue) {
        if let Some(newest) = self.unrecorded_version(subject) {
            self.insert((subject, newest), earlier);
        }
    }

    /// Returns what was added to a scope tree after the version being read. The first set holds the IDs of new signals and
    /// task documents. The second holds the IDs of documents with a newer embedding.
    pub fn additions(&self, tree: ScopeId) -> (BTreeSet<SignalId>, BTreeSet<SignalId>) {
        let Some(version) = self.selected else {
            return Default::default();
        };
        let since = |first: UndoSubject| {
            let keys = self.records.range((first, 0)..).map(|(key, _)| *key);
            let of_tree = keys.map_while(move |(subject, at)| match (first, subject) {
                (UndoSubject::Signal(..), UndoSubject::Signal(of, id, _))
                | (UndoSubject::Embedding(..), UndoSubject::Embedding(of, id)) => {
                    (of == tree).then_some((id, at))
                }
                _ => None,
            });
            of_tree
                .filter(|(_, at)| *at >= version)
                .map(|(id, _)| id)
                .collect()
        };
        let id = FIRST_ID;
        let origin = FactOrigin { tenant: 0, node: 0 };
        (
            since(UndoSubject::Signal(tree, id, origin)),
            since(UndoSubject::Embedding(tree, id)),
        )
    }

    /// Makes reads see this version, or the current state for `None`. Nothing may be written while a version is
    /// selected.
    pub const fn select(&mut self, version: Option<u64>) {
        self.selected = version;
    }

    /// Returns whether reads see a selected version.
    pub(super) const fn is_selected(&self) -> bool {
        self.selected.is_some()
    }

    /// Returns the subject's value in the version being read, if it has changed since.
    pub(super) fn previous_value(&self, subject: impl FnOnce() -> UndoSubject) -> Option<&PreviousValue> {
        let version = self.selected.filter(|_| !self.records.is_empty())?;
        self.first_record(subject(), version..u64::MAX)
    }

    /// Returns whether an entry exists in the version being read, given that it exists now.
    pub(super) fn entry_existed(&self, entry: EntryKey) -> bool {
        self.previous_value(|| UndoSubject::Entry(entry)) != Some(&PreviousValue::Absent)
    }

    /// Drops the records of a subject that was removed.
    pub(super) fn forget(&mut self, subject: UndoSubject) {
        let records = self.records.range((subject, 0)..(subject, u64::MAX));
        for key in records.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.remove(key);
        }
    }

    /// Returns the newest pinned version, unless that version already has an undo record for this subject.
    fn unrecorded_version(&self, subject: UndoSubject) -> Option<u64> {
        let (newest, _) = self.pins.last_key_value()?;
        self.first_record(subject, *newest..u64::MAX)
            .is_none()
            .then_some(*newest)
    }

    fn first_record(&self, subject: UndoSubject, versions: std::ops::Range<u64>) -> Option<&PreviousValue> {
        let mut records = self
            .records
            .range((subject, versions.start)..(subject, versions.end));
        records.next().map(|(_, earlier)| earlier)
    }

    /// Drops the records in `versions` that no pinned version reads. A pinned version reads only the first
    /// record of each subject from that version on.
    fn prune(&mut self, versions: std::ops::Range<u64>) {
        let mut unneeded = Vec::new();
        for (version, subjects) in self.by_version.range(versions) {
            let reader = self.pins.range(..=version).next_back().map(|(reader, _)| *reader);
            let is_unneeded = |subject: &&UndoSubject| {
                reader.is_none_or(|reader| self.first_record(**subject, reader..*version).is_some())
            };
            unneeded.extend(
                subjects
                    .iter()
                    .filter(is_unneeded)
                    .map(|subject| (*subject, *version)),
            );
        }
        for key in unneeded {
            self.remove(key);
        }
    }

    fn insert(&mut self, key: RecordKey, earlier: PreviousValue) {
        self.by_version.entry(key.1).or_default().insert(key.0);
        self.records.insert(key, earlier);
        self.unsaved.insert(key);
    }

    fn remove(&mut self, key: RecordKey) {
        self.records.remove(&key);
        self.unsaved.insert(key);
        let subjects = self.by_version.entry(key.1).or_default();
        subjects.remove(&key.0);
        if subjects.is_empty() {
            self.by_version.remove(&key.1);
        }
    }
}

impl UndoSubject {
    /// Returns the subject that a fact changes.
    pub fn from_fact(fact: &Fact) -> Self {
        match fact {
            Fact::Signal { signal, .. } => {
                Self::Signal(ScopeId::for_tree(&signal.scope), signal.id, signal.author)
            }
            _ => Self::Entry(fact.entry()),
        }
    }
}

impl PreviousValue {
    /// Converts an entry's value into an undo record. Returns `None` if the log does not track changes to such values.
    fn from_fact(value: Option<&Fact>) -> Option<Self> {
        match value {
            None => Some(Self::Absent),
            Some(Fact::Cell { cell, .. }) => Some(Self::Cell(*cell)),
            Some(Fact::ScopeCell { origin, cell, .. }) => Some(Self::ScopeCell((*origin, cell.clone()))),
            Some(Fact::Other { other, .. }) => Some(Self::Shortlist(other.clone())),
            Some(_) => None,
        }
    }
}

impl Replica {
    pub const fn history(&self) -> &UndoLog {
        &self.history
    }

    /// Returns the undo log, to pin, select or store versions.
    pub const fn history_mut(&mut self) -> &mut UndoLog {
        &mut self.history
    }

    /// Returns the undo record to add if this fact turns out to change its entry.
    pub(super) fn undo_record_for(&self, fact: &Fact) -> Option<(UndoSubject, PreviousValue)> {
        let applies_at_once = matches!(fact, Fact::Tomb { .. })
            || matches!(fact, Fact::Other { other, .. } if other.kind != SHORTLIST);
        if self.history.pins.is_empty() || applies_at_once {
            return None;
        }
        let subject = UndoSubject::from_fact(fact);
        self.history.unrecorded_version(subject)?;
        Some((
            subject,
            PreviousValue::from_fact(self.fact(fact.entry()).as_ref())?,
        ))
    }

    /// Adds undo records so that reads at `version` see the facts in `copy`, a full copy of the replica. Call
    /// this for the newest version first.
    pub fn record_copy(&mut self, version: u64, copy: Vec<Fact>) {
        let copy: BTreeMap<EntryKey, Fact> = copy.into_iter().map(|fact| (fact.entry(), fact)).collect();
        let is_versioned = |fact: &Fact| {
            fact.origin() != FactOrigin::BUILTIN && !matches!(fact, Fact::Tomb { .. } | Fact::Other { .. })
        };
        for fact in self.facts().filter(is_versioned).collect::<Vec<_>>() {
            let subject = UndoSubject::from_fact(&fact);
            let then = copy.get(&fact.entry());
            let differs =
                then != Some(&fact) || self.history.first_record(subject, version..u64::MAX).is_some();
            if let Some(earlier) = PreviousValue::from_fact(then).filter(|_| differs) {
                self.history.insert((subject, version), earlier);
            }
        }
    }
}

#[cfg(test)]
mod tests;
