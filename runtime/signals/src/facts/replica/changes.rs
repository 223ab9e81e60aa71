//! Change tracking, so that persisting the replica and taking snapshots need no scan of all facts.

use std::collections::BTreeSet;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::FactOrigin;

use super::{EntryKey, Replica, UndoSubject};
use crate::facts::fact::{Fact, TALLY_KIND, TombstoneTarget};
use crate::facts::tally::{RunSums, RunTally};

/// Tracked changes of a replica.
#[derive(Debug, Clone, Default)]
pub(super) struct ChangeTracker {
    count: u64,
    removals: u64,
    /// The facts removed since the last `take_removed`, or `None` until tracking has started.
    removed: Option<Vec<Fact>>,
    /// See [`Replica::fingerprint`]; `None` if it must be recomputed.
    fingerprint: Option<u128>,
}

impl Replica {
    /// Returns the number of changes so far, and how many of them removed or revoked something.
    pub const fn change_counts(&self) -> (u64, u64) {
        (self.changes.count, self.changes.removals)
    }

    /// Returns the facts that were removed since the last call. The first call starts the tracking.
    pub fn take_removed(&mut self) -> Vec<Fact> {
        self.changes.removed.replace(Vec::new()).unwrap_or_default()
    }

    /// Returns a hash of the signals and their run counts, or 0 if there are only built-in signals.
    ///
    /// It is a sum over entries, so a new fact updates it in constant time. It seeds random choices and is
    /// not collision-resistant. Origins, times and decayed sums are omitted, so that nodes that learned the
    /// same things on different days make the same choices.
    pub fn fingerprint(&mut self) -> u128 {
        let sum = self.changes.fingerprint.unwrap_or_else(|| {
            let signals = self.signals.iter().map(|(id, _)| self.signal_term(*id));
            let cells = self.cells.keys().flat_map(|key| {
                let origins = self.cells(key).map(|(origin, _)| origin);
                origins.map(|origin| self.fingerprint_term(EntryKey::Cell(*key, origin)))
            });
            let tallies = self.extensions(TALLY_KIND);
            let tallies =
                tallies.map(|(origin, tally)| self.fingerprint_term(EntryKey::Other(tally.id(), origin)));
            signals.chain(cells).chain(tallies).fold(0, u128::wrapping_add)
        });
        *self.changes.fingerprint.insert(sum)
    }

    /// Runs `change`, which must return whether it inserted `fact`. Then updates the counts, the undo log and the
    /// fingerprint.
    pub(super) fn track_change(&mut self, fact: &Fact, change: impl FnOnce(&mut Self) -> bool) {
        let undo = self.undo_record_for(fact);
        let before = self
            .changes
            .fingerprint
            .map(|_| self.fingerprint_term(fact.entry()));
        if !change(self) {
            return;
        }
        self.changes.count += 1;
        if let Some((subject, earlier)) = undo {
            self.history.record(subject, earlier);
        }
        if let Fact::Tomb { tomb, .. } = fact {
            self.changes.removals += u64::from(!matches!(tomb.target, TombstoneTarget::Signal(_)));
            self.changes.fingerprint = None;
        }
        if let Some((sum, before)) = self.changes.fingerprint.zip(before) {
            let after = self.fingerprint_term(fact.entry());
            self.changes.fingerprint = Some(sum.wrapping_sub(before).wrapping_add(after));
        }
    }

    /// Tracks the removal of a fact.
    pub(super) fn track_removal(&mut self, fact: Fact) {
        self.history.forget(UndoSubject::from_fact(&fact));
        self.changes.count += 1;
        self.changes.removals += 1;
        self.changes.fingerprint = None;
        if let Some(removed) = &mut self.changes.removed {
            removed.push(fact);
        }
    }

    /// Returns an entry's term in the fingerprint sum.
    fn fingerprint_term(&self, entry: EntryKey) -> u128 {
        match entry {
            EntryKey::Signal(id, _) => self.signal_term(id),
            EntryKey::Cell(key, origin) => {
                let runs = self.cell(&key, origin).map_or(0, |cell| cell.total);
                let scope = key.scope.0.to_le_bytes();
                let bundle = key.bundle;
                let family = bundle.family.to_le_bytes();
                let exact = bundle.exact.to_le_bytes();
                let id = SignalId::of_parts(&[key.signal.as_bytes(), &scope, &family, &exact]);
                odd_multiplier(id).wrapping_mul(runs.into())
            }
            // Count the tallies too: a run that was shown nothing changes no cell, so a recurring task would
            // otherwise get the same seed again.
            EntryKey::Other(id, origin) if id.kind == TALLY_KIND => {
                let tally = self.extension(id, origin).and_then(RunTally::from_fact);
                let runs: u64 = tally
                    .iter()
                    .flat_map(|tally| tally.periods.values())
                    .map(RunSums::runs)
                    .sum();
                odd_multiplier(SignalId::from_bytes(id.hash)).wrapping_mul(runs.into())
            }
            _ => 0,
        }
    }

    fn signal_term(&self, id: SignalId) -> u128 {
        // Skip outages, which are temporary and change no choice. Count the claiming tenants, because a
        // second tenant's claim makes the signal new to that tenant's jobs.
        let claims = self.claims(id).filter(|claim| !claim.body.is_outage());
        let authors = claims
            .map(|claim| claim.author)
            .filter(|author| *author != FactOrigin::BUILTIN);
        let tenants: BTreeSet<u128> = authors.map(|author| author.tenant).collect();
        let is_dead =
            self.signal(id).is_some_and(|signal| !signal.body.is_outage()) && self.is_signal_revoked(id);
        odd_multiplier(id).wrapping_mul(tenants.len() as u128 + (u128::from(is_dead) << 32))
    }
}

/// Returns the ID with its lowest bit set. Multiples of an odd number stay distinct under wrapping
/// multiplication.
const fn odd_multiplier(id: SignalId) -> u128 {
    u128::from_le_bytes(*id.as_bytes()) | 1
}
