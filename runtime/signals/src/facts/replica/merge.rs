//! Merging facts into the replica: limits, stamp comparison, tombstones and expiry.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{FactOrigin, Signal, SignalBody};

use super::claims::{OriginRegisters, StampComparison, StampedValue, content_hash};
use super::{
    EntryKey, FactMergeOutcome, LogItem, OriginStream, PreviousValue, Proof, Replica, SignalClaims,
    UndoSubject,
};
use crate::facts::codec::is_within_limits;
use crate::facts::fact::{
    CellKey, EvidenceCell, ExtensionFact, Fact, PIN_KIND, ScopeId, Stamp, TALLY_KIND, Tombstone,
    TombstoneReason, TombstoneTarget, VOTES_MAX,
};
use crate::facts::fixed::HALF_LIVES_MAX;
use crate::facts::replica::ExtensionId;
use crate::facts::replica::notes;

/// The cell keys and signals that may have expired.
#[derive(Debug, Clone, Default)]
pub struct ExpiryCandidates {
    keys: Vec<CellKey>,
    signals: Vec<SignalId>,
}

/// Maximum number of live entries per stream.
pub const ENTRIES_PER_STREAM_MAX: usize = 1 << 21;

/// Maximum number of claims per signal. The earliest ones are retained.
pub const CLAIMS_MAX: usize = 16;

/// Maximum number of buffered future-dated facts.
pub const PARKED_MAX: usize = 1_024;

/// The source of a fact that is being merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FactSource {
    /// This node wrote the fact, or loaded it from its store. The fact is merged even if it is future-dated, because that
    /// means that the clock has stepped back, and later writes must build on the fact.
    Local,
    /// Another node sent the fact.
    Remote,
}

impl Replica {
    /// Inserts a fact that this node's writer has just created. Advances the stream's head to it, since no earlier
    /// write can be missing.
    pub fn write(&mut self, fact: impl Borrow<Fact>, now: u64) -> FactMergeOutcome {
        let fact = fact.borrow();
        let stream = fact.stream();
        let seq = fact.stamp().seq;
        let merged = self.apply(fact, FactSource::Local, now);
        if let Some(log) = self.logs.find_mut(stream) {
            if log.head.saturating_add(1) < seq {
                log.last_gap = (log.head, seq);
            }
            log.head = log.head.max(seq);
            log.is_local = true;
        }
        merged
    }

    /// Merges a single fact, such as a pushed one. Earlier facts of its stream may still be missing, so the version advances
    /// only if this fact is the next in sequence.
    pub fn merge(&mut self, fact: impl Borrow<Fact>, now: u64) -> FactMergeOutcome {
        self.merge_from(FactSource::Remote, fact.borrow(), now)
    }

    /// Merges a fact that was loaded from this node's store.
    pub(super) fn merge_stored(&mut self, fact: &Fact, now: u64) -> FactMergeOutcome {
        self.merge_from(FactSource::Local, fact, now)
    }

    fn merge_from(&mut self, source: FactSource, fact: &Fact, now: u64) -> FactMergeOutcome {
        let stream = fact.stream();
        let seq = fact.stamp().seq;
        let merged = self.apply(fact, source, now);
        let Some(log) = self.logs.find_mut(stream) else {
            return merged;
        };
        // A fact that did not fit in the parking buffer must be requested again.
        let waits = merged == FactMergeOutcome::Full && self.parked.len() >= PARKED_MAX;
        if log.head.checked_add(1) == Some(seq) && !waits {
            log.advance_to(seq);
        }
        merged
    }

    fn apply(&mut self, fact: &Fact, source: FactSource, now: u64) -> FactMergeOutcome {
        if !is_well_formed(fact) {
            self.rejected += 1;
            return FactMergeOutcome::Full;
        }
        let stream = fact.stream();
        let Some(number) = self.logs.intern(stream) else {
            self.rejected += 1;
            return FactMergeOutcome::Full;
        };
        let log = self.logs.at_mut(number);
        log.last_activity = log.last_activity.max(now);
        if source == FactSource::Remote && is_future_dated(fact, now) {
            return self.park(fact.clone());
        }
        if self.is_expired(fact, now) || self.is_evicted(fact) {
            return FactMergeOutcome::Expired;
        }
        if let Some(target) = self.covering_target(fact, now) {
            self.record_exclusion(target, stream, fact.stamp().seq);
            return FactMergeOutcome::Revoked;
        }
        if self.logs.at(number).len() >= ENTRIES_PER_STREAM_MAX && self.fact(fact.entry()).is_none() {
            self.rejected += 1;
            return FactMergeOutcome::Full;
        }
        let mut merged = FactMergeOutcome::Known;
        self.track_change(fact, |replica| {
            merged = replica.insert(fact, number, now);
            matches!(merged, FactMergeOutcome::New | FactMergeOutcome::Equivocation)
        });
        if merged == FactMergeOutcome::Equivocation && self.contains(fact) {
            // The previous value's proof does not apply to this one.
            self.logs.at_mut(number).drop_proof(fact.stamp().seq);
        }
        merged
    }

    fn insert(&mut self, fact: &Fact, number: u32, now: u64) -> FactMergeOutcome {
        let entry = fact.entry();
        let origin = fact.origin();
        let stamp = fact.stamp();
        let order = match fact {
            Fact::Cell { key, cell, .. } => return self.insert_cell(*key, number, *cell, now),
            Fact::Signal { stamp, signal } => {
                let value = (*stamp, Arc::new(Signal::clone(signal)));
                self.trees.insert((ScopeId::for_tree(&signal.scope), signal.id));
                if matches!(signal.body, SignalBody::Action { .. }) {
                    self.actions.insert(signal.id);
                }
                self.by_job.extend(signal.born_in.map(|job| (job, signal.id)));
                let held = self.signals.get_or_default(signal.id);
                held.last_activity = held.last_activity.max(now);
                held.claims.merge(origin, value)
            }
            Fact::Scope { path, .. } => {
                let claims = self.scopes.entry(ScopeId::from_path(path)).or_default();
                claims.merge(origin, (stamp, path.clone()))
            }
            Fact::ScopeCell { scope, cell, .. } => self
                .scope_cells
                .entry(*scope)
                .or_default()
                .merge(origin, cell.clone()),
            Fact::Alias { alias, .. } => {
                self.reverse_aliases.insert((alias.follows, alias.stands));
                self.aliases.entry(*alias).or_default().merge(origin, (stamp, ()))
            }
            Fact::Tomb { tomb, .. } => self
                .tombstones
                .entry(tomb.target)
                .or_default()
                .merge(origin, (stamp, *tomb)),
            Fact::Other { other, .. } => {
                if !self.extensions.has_capacity(origin, other) {
                    self.rejected += 1;
                    return FactMergeOutcome::Full;
                }
                self.extensions.merge(origin, stamp, other)
            }
        };
        let merged = self.update_logs(order, entry, stamp, number);
        match fact {
            Fact::Signal { .. } => self.limit_claims(entry),
            Fact::Tomb { tomb, .. } => self.apply_tombstone(tomb),
            Fact::Other { other, .. } if other.kind == notes::EVICTION => self.apply_eviction(other),
            _ => {}
        }
        merged
    }

    /// Updates the stream logs after an entry was merged, and returns the outcome.
    fn update_logs(
        &mut self,
        comparison: StampComparison,
        entry: EntryKey,
        stamp: Stamp,
        number: u32,
    ) -> FactMergeOutcome {
        let StampComparison::Newer(before) = comparison else {
            return match comparison {
                StampComparison::Conflict => FactMergeOutcome::Equivocation,
                _ => FactMergeOutcome::Known,
            };
        };
        let item = LogItem::Entry(entry);
        self.remove_log_item(entry.origin(), before, item);
        if self.logs.at_mut(number).insert(stamp.seq, item) {
            FactMergeOutcome::Equivocation
        } else {
            FactMergeOutcome::New
        }
    }

    /// Removes an entry's previous log item.
    fn remove_log_item(&mut self, origin: FactOrigin, before: Option<Stamp>, item: LogItem) {
        let Some(Stamp { inc, seq }) = before else {
            return;
        };
        if let Some(log) = self.logs.find_mut(OriginStream { origin, inc }) {
            log.remove(seq, item);
        }
    }

    fn insert_cell(&mut self, key: CellKey, number: u32, cell: EvidenceCell, now: u64) -> FactMergeOutcome {
        let cell = self.apply_decay_bug(cell, now);
        let origin = self.logs.at(number).stream.origin;
        let slot = self.cells.slot_or_insert(key);
        let place = self.cells.position(slot, number, &self.logs);
        let held = place
            .ok()
            .map(|place| self.cells.cell_at(slot, place, &self.logs));
        let before = held.map(|held| held.stamp);
        if let Some(held) = held {
            if held == cell || self.is_older(&cell, &held) {
                return FactMergeOutcome::Known;
            }
            if held.stamp == cell.stamp {
                if content_hash(&cell) > content_hash(&held) {
                    self.cells.put(slot, place, number, &cell);
                }
                return FactMergeOutcome::Equivocation;
            }
        }
        if !self.cells.put(slot, place, number, &cell) {
            self.rejected += 1;
            return FactMergeOutcome::Full;
        }
        if let Some(signal) = self.signals.get_mut(key.signal) {
            signal.last_activity = signal.last_activity.max(now);
        }
        self.remove_log_item(origin, before, LogItem::Slot(slot));
        if self
            .logs
            .at_mut(number)
            .insert(cell.stamp.seq, LogItem::Slot(slot))
        {
            FactMergeOutcome::Equivocation
        } else {
            FactMergeOutcome::New
        }
    }

    #[cfg(not(test))]
    const fn apply_decay_bug(&self, cell: EvidenceCell, _now: u64) -> EvidenceCell {
        let _ = self;
        cell
    }

    #[cfg(test)]
    fn apply_decay_bug(&self, cell: EvidenceCell, now: u64) -> EvidenceCell {
        if self.bugs.decay_inside_merge {
            return cell.decayed_to(now, &self.params);
        }
        cell
    }

    fn is_older(&self, new: &EvidenceCell, held: &EvidenceCell) -> bool {
        #[cfg(test)]
        if self.bugs.merge_by_wall_clock {
            return new.at <= held.at;
        }
        let _ = self;
        new.stamp < held.stamp
    }

    /// Drops the latest claim of a signal that has more than [`CLAIMS_MAX`].
    fn limit_claims(&mut self, entry: EntryKey) {
        let EntryKey::Signal(id, _) = entry else { return };
        let Some(held) = self.signals.get(id) else { return };
        if held.claims.all().len() <= CLAIMS_MAX {
            return;
        }
        let ranks = held.claims.all().iter();
        let latest = ranks.max_by_key(|(origin, (_, signal))| (signal.created, *origin));
        if let Some(origin) = latest.map(|(origin, _)| *origin) {
            self.remove(EntryKey::Signal(id, origin));
        }
    }

    fn park(&mut self, fact: Fact) -> FactMergeOutcome {
        if self.parked.len() >= PARKED_MAX {
            self.rejected += 1;
            return FactMergeOutcome::Full;
        }
        let place = (fact.time_ms(), fact.stream(), fact.stamp().seq);
        self.parked.insert(place, (fact, None));
        FactMergeOutcome::Parked
    }

    /// Returns the target of an unexpired tombstone that excludes a fact, if any.
    fn covering_target(&self, fact: &Fact, now: u64) -> Option<TombstoneTarget> {
        if self.tombstones.is_empty() || matches!(fact, Fact::Tomb { .. }) {
            return None;
        }
        let origin = fact.origin();
        let falls = fact.is_evidence() || matches!(fact, Fact::Other { .. });
        [
            Some(TombstoneTarget::Tenant(origin.tenant)),
            Some(TombstoneTarget::Origin(origin)),
            subject(fact).map(TombstoneTarget::Signal),
        ]
        .into_iter()
        .flatten()
        .find(|target| {
            self.strongest_reason(*target, now)
                .is_some_and(|why| match target {
                    TombstoneTarget::Tenant(_) => true,
                    TombstoneTarget::Origin(_) => falls || why == TombstoneReason::Erasure,
                    TombstoneTarget::Signal(_) => why == TombstoneReason::Erasure,
                })
                && !self.is_resurrected_by_bug(*target, fact)
        })
    }

    #[cfg(not(test))]
    const fn is_resurrected_by_bug(&self, _target: TombstoneTarget, _fact: &Fact) -> bool {
        let _ = self;
        false
    }

    #[cfg(test)]
    fn is_resurrected_by_bug(&self, target: TombstoneTarget, fact: &Fact) -> bool {
        self.bugs.tomb_resurrection
            && self
                .tombstone(target)
                .is_some_and(|tomb| fact.time_ms() > tomb.at)
    }

    /// Returns the strongest reason among a target's unexpired tombstones.
    fn strongest_reason(&self, target: TombstoneTarget, now: u64) -> Option<TombstoneReason> {
        let claims = self
            .tombstones
            .get(&target)?
            .all()
            .iter()
            .map(|(_, (_, tomb))| tomb);
        let standing = claims.filter(|tomb| !self.is_tombstone_expired(tomb, now));
        standing.map(|tomb| tomb.why).max()
    }

    fn record_exclusion(&mut self, target: TombstoneTarget, stream: OriginStream, seq: u64) {
        let streams = self.excluded_from.entry(target).or_default();
        let least = streams.entry(stream).or_insert(seq);
        *least = (*least).min(seq);
    }

    /// Removes the entries that a tombstone covers.
    fn apply_tombstone(&mut self, tomb: &Tombstone) {
        let is_erasure = tomb.why == TombstoneReason::Erasure;
        let covered: Vec<EntryKey> = match tomb.target {
            TombstoneTarget::Signal(id) if is_erasure => self.entries_about(id),
            TombstoneTarget::Signal(_) => return,
            TombstoneTarget::Origin(origin) => {
                let mut written = self.entries_written_by(|stream| stream.origin == origin);
                written.retain(|entry| is_erasure || is_revoked_with_origin(*entry));
                written
            }
            TombstoneTarget::Tenant(tenant) => {
                self.entries_written_by(|stream| stream.origin.tenant == tenant)
            }
        };
        for entry in covered {
            if matches!(entry, EntryKey::Tomb(..)) {
                continue;
            }
            if let Some(stamp) = self.remove(entry) {
                let origin = entry.origin();
                let stream = OriginStream {
                    origin,
                    inc: stamp.inc,
                };
                self.record_exclusion(tomb.target, stream, stamp.seq);
            }
        }
    }

    fn entries_about(&self, id: SignalId) -> Vec<EntryKey> {
        let keys = self.cells.keys_for_signal(id);
        let cells = keys
            .iter()
            .flat_map(|key| self.cells(key).map(|(origin, _)| EntryKey::Cell(*key, origin)));
        let claims = self.signals.get(id).map_or(&[][..], |held| held.claims.all());
        let signals = claims.iter().map(|(origin, _)| EntryKey::Signal(id, *origin));
        cells
            .chain(signals)
            .chain(self.extensions.entries_about(id, 0))
            .collect()
    }

    /// Returns whether the tenant that wrote a fact has since evicted the fact's signal.
    fn is_evicted(&self, fact: &Fact) -> bool {
        let is_decision = matches!(fact, Fact::Other { other, .. } if [notes::EVICTION, notes::SUCCESSOR, PIN_KIND].contains(&other.kind));
        let evicted_at = subject(fact).and_then(|id| self.evicted_at(id, fact.origin().tenant));
        !is_decision && evicted_at >= Some(fact.time_ms())
    }

    /// Returns whether one of an origin's streams has used 7/8 of its entries. The rest is reserved for
    /// evidence and tombstones.
    pub fn is_nearly_full(&self, origin: FactOrigin) -> bool {
        self.logs
            .iter()
            .any(|log| log.stream.origin == origin && log.len() >= ENTRIES_PER_STREAM_MAX / 8 * 7)
    }

    /// Returns the time at which a tenant last evicted a signal.
    pub fn evicted_at(&self, id: SignalId, tenant: u128) -> Option<u64> {
        notes::for_lesson(self, notes::EVICTION, id, tenant)
            .map(|note| note.at)
            .max()
    }

    fn apply_eviction(&mut self, note: &ExtensionFact) {
        for entry in note.about.map_or_default(|id| self.entries_about(id)) {
            if self.fact(entry).is_some_and(|fact| self.is_evicted(&fact)) {
                self.remove(entry);
            }
        }
    }

    fn entries_written_by(&self, is_meant: impl Fn(OriginStream) -> bool) -> Vec<EntryKey> {
        let logs = self.logs.iter().filter(|log| is_meant(log.stream));
        logs.flat_map(|log| {
            log.between(0, u64::MAX).map(|(_, item)| match item {
                LogItem::Slot(slot) => EntryKey::Cell(*self.cells.slot_key(slot), log.stream.origin),
                LogItem::Entry(entry) => entry,
            })
        })
        .collect()
    }

    /// Removes an entry, and returns its stamp.
    pub fn remove(&mut self, entry: EntryKey) -> Option<Stamp> {
        let origin = entry.origin();
        let fact = self.fact(entry)?;
        let stamp = match entry {
            EntryKey::Cell(key, _) => {
                let slot = self.cells.slot(&key)?;
                let gone = self.cells.remove_if(slot, &mut self.logs, |of, _| of == origin);
                gone.first().map(|(_, cell)| cell.stamp)
            }
            EntryKey::Signal(id, _) => {
                let held = self.signals.get_mut(id)?;
                let stamp = remove_claim(&mut held.claims, origin);
                if held.claims.all().is_empty() {
                    self.signals.remove(id);
                }
                stamp
            }
            EntryKey::Scope(id, _) => remove_claim_at(&mut self.scopes, &id, origin),
            EntryKey::ScopeCell(id, _) => remove_claim_at(&mut self.scope_cells, &id, origin),
            EntryKey::Alias(alias, _) => remove_claim_at(&mut self.aliases, &alias, origin),
            EntryKey::Tomb(target, _) => remove_claim_at(&mut self.tombstones, &target, origin),
            EntryKey::Other(id, _) => self.extensions.remove(id, origin),
        };
        self.remove_log_item(origin, stamp, LogItem::Entry(entry));
        if let Fact::Signal { signal, .. } = &fact
            && let Some(job) = signal.born_in
        {
            self.by_job.remove(&(job, signal.id));
        }
        match &fact {
            Fact::Signal { signal, .. } if self.signals.get(signal.id).is_none() => {
                self.trees.remove((ScopeId::for_tree(&signal.scope), signal.id));
                self.actions.remove(&signal.id);
            }
            Fact::Alias { alias, .. } if !self.aliases.contains_key(alias) => {
                self.reverse_aliases.remove(&(alias.follows, alias.stands));
            }
            _ => {}
        }
        self.track_removal(fact);
        stamp
    }
}

/// Returns the ID of the signal that a fact contains or refers to.
const fn subject(fact: &Fact) -> Option<SignalId> {
    match fact {
        Fact::Signal { signal, .. } => Some(signal.id),
        Fact::Cell { key, .. } => Some(key.signal),
        Fact::Other { other, .. } => other.about,
        _ => None,
    }
}

/// Whether an entry is removed when its origin gets a tombstone of any kind. Evidence is removed because it is no longer
/// trusted, and extension facts are removed because this release may be unable to judge them. Signals are retained for
/// auditing.
const fn is_revoked_with_origin(entry: EntryKey) -> bool {
    entry.is_evidence() || matches!(entry, EntryKey::Other(..))
}

fn remove_claim<T: StampedValue>(claims: &mut OriginRegisters<T>, origin: FactOrigin) -> Option<Stamp> {
    let stamp = claims.get(origin)?.stamp();
    claims.remove(origin);
    Some(stamp)
}

fn remove_claim_at<K: Ord, T: StampedValue>(
    map: &mut BTreeMap<K, OriginRegisters<T>>,
    key: &K,
    origin: FactOrigin,
) -> Option<Stamp> {
    let claims = map.get_mut(key)?;
    let stamp = remove_claim(claims, origin);
    if claims.all().is_empty() {
        map.remove(key);
    }
    stamp
}

/// Whether a fact's time is further in the future than clock skew explains.
fn is_future_dated(fact: &Fact, now: u64) -> bool {
    fact.time_ms() > now.saturating_add(FUTURE_MS_MAX)
}

/// Whether a fact is within the limits of its kind. Every replica rejects a fact that is not.
fn is_well_formed(fact: &Fact) -> bool {
    match fact {
        Fact::Signal { signal, .. } => is_within_limits(signal),
        Fact::ScopeCell { cell, .. } => cell.votes.len() <= VOTES_MAX,
        Fact::Alias { alias, .. } => alias.stands < alias.follows,
        Fact::Other { other, .. } => other.is_well_formed(),
        _ => true,
    }
}

/// Maximum tolerated clock skew. A fact dated further in the future is buffered until it is due. One minute is enough,
/// because honest clocks differ by seconds, whereas forged timestamps are typically years ahead.
pub const FUTURE_MS_MAX: u64 = 60_000;

/// The retention of an outage's signal, in milliseconds. An outage applies for at most two hours, and a new one may
/// appear every hour.
const OUTAGE_RETENTION_MS: u64 = 3 * 60 * 60 * 1000;

/// Whether a signal is an outage that is past its retention.
fn is_expired_outage(signal: &Signal, now: u64) -> bool {
    signal.body.is_outage() && now.saturating_sub(signal.created.0) > OUTAGE_RETENTION_MS
}

/// Maximum number of action signals, excluding revoked and retired ones, per tenant and scope tree. At this limit, new ones
/// from agents are rejected. People and bundles can still add them.
pub const ACTIONS_PER_TREE_MAX: usize = 4_096;

impl Replica {
    /// Returns the age at which all evidence has expired, or `u64::MAX` if decay is disabled.
    fn horizon_ms(&self) -> u64 {
        match self.params.slow_half_life_ms {
            0 => u64::MAX,
            half_life => half_life.saturating_mul(HALF_LIVES_MAX),
        }
    }

    /// Whether a fact has expired. Expiry is permanent.
    pub(super) fn is_expired(&self, fact: &Fact, now: u64) -> bool {
        match fact {
            Fact::Cell { cell, .. } => cell.is_expired(now, &self.params),
            Fact::ScopeCell { cell, .. } => cell.is_expired(now, &self.params),
            Fact::Tomb { tomb, .. } => self.is_tombstone_expired(tomb, now),
            Fact::Other { other, .. } => other.is_expired(now, &self.params),
            Fact::Signal { signal, .. } => is_expired_outage(signal, now),
            Fact::Scope { .. } | Fact::Alias { .. } => false,
        }
    }

    /// Whether a tombstone has expired: everything that it covers has then expired too, allowing for clock skew.
    pub(super) fn is_tombstone_expired(&self, tomb: &Tombstone, now: u64) -> bool {
        now.saturating_sub(tomb.at) > self.horizon_ms().saturating_add(2 * FUTURE_MS_MAX)
    }

    /// Whether a signal is old and unused, and has neither evidence nor a pin left.
    pub fn is_retired(&self, id: SignalId, now: u64) -> bool {
        let Some(held) = self.signals.get(id) else {
            return true;
        };
        let latest = held.claims.all().iter().map(|(_, (_, signal))| signal.created.0);
        let age = now.saturating_sub(latest.max().unwrap_or(0));
        let is_kept = || {
            let mut marks = [PIN_KIND, notes::IN_USE]
                .into_iter()
                .flat_map(|kind| self.extensions_about(id, kind));
            marks.any(|(_, mark)| !mark.is_expired(now, &self.params))
        };
        age > self.horizon_ms() && !self.has_evidence(id, now) && !is_kept()
    }

    /// Whether a signal has any unexpired evidence.
    pub fn has_evidence(&self, id: SignalId, now: u64) -> bool {
        self.cells.slots_for_signal(id).any(|slot| {
            let mut cells = self.cells.cells_in_slot(Some(slot), &self.logs);
            cells.any(|(_, cell)| !cell.is_expired(now, &self.params))
        })
    }

    /// Drops expired entries, and merges the parked facts that are due. Returns the number of dropped entries. It is
    /// safe to call at any time and repeatedly: reads for the same time give the same results before and after.
    pub fn collect_garbage(&mut self, now: u64) -> usize {
        for (fact, proof) in self.take_due(now) {
            self.merge(&fact, now);
            if let Some(proof) = proof {
                self.store_proof(&fact, proof);
            }
        }
        self.collect_garbage_among(&self.expiry_candidates(now), now)
    }

    /// Finds the cells and the signals that may have expired. This scans all of them, and can run on a copy.
    pub fn expiry_candidates(&self, now: u64) -> ExpiryCandidates {
        let has_faded = |slot: &u32| {
            let mut cells = self.cells.cells_in_slot(Some(*slot), &self.logs);
            cells.any(|(_, cell)| cell.is_expired(now, &self.params))
        };
        let slots = self.cells.slots().into_iter().filter(has_faded);
        let signals = self
            .signals
            .iter()
            .filter(|(id, held)| self.expired_claims(*id, held, now).next().is_some());
        ExpiryCandidates {
            keys: slots.map(|slot| *self.cells.slot_key(slot)).collect(),
            signals: signals.map(|(id, _)| *id).collect(),
        }
    }

    /// Drops expired entries, but checks only the cells and signals in `candidates`. Returns the number of dropped entries.
    pub fn collect_garbage_among(&mut self, candidates: &ExpiryCandidates, now: u64) -> usize {
        let mut dropped = 0;
        for key in candidates.keys.iter().copied() {
            let (params, Some(slot)) = (&self.params, self.cells.slot(&key)) else {
                continue;
            };
            let gone = self
                .cells
                .remove_if(slot, &mut self.logs, |_, cell| cell.is_expired(now, params));
            dropped += gone.len();
            for (origin, cell) in gone {
                self.track_removal(Fact::Cell { origin, key, cell });
            }
        }
        for entry in self.expired_entries(&candidates.signals, now) {
            dropped += usize::from(self.remove(entry).is_some());
            if let EntryKey::Tomb(target, _) = entry {
                self.rewind_excluded(target);
            }
        }
        self.logs.prune_idle(now.saturating_sub(self.horizon_ms()));
        dropped
    }

    fn expired_claims(&self, id: SignalId, held: &SignalClaims, now: u64) -> impl Iterator<Item = EntryKey> {
        let is_unseen = now.saturating_sub(held.last_activity) > self.horizon_ms();
        let is_gone = is_unseen && self.is_retired(id, now);
        let claims = held.claims.all().iter();
        let gone = claims.filter(move |(_, (_, signal))| is_gone || is_expired_outage(signal, now));
        gone.map(move |(origin, _)| EntryKey::Signal(id, *origin))
    }

    fn expired_entries(&self, signals: &[SignalId], now: u64) -> Vec<EntryKey> {
        let scope_cells = self.scope_cells.iter().flat_map(|(scope, claims)| {
            let faded = claims
                .all()
                .iter()
                .filter(|(_, cell)| cell.is_expired(now, &self.params));
            faded.map(|(origin, _)| EntryKey::ScopeCell(*scope, *origin))
        });
        let tombs = self.tombstones.iter().flat_map(|(target, claims)| {
            let over = claims
                .all()
                .iter()
                .filter(|(_, (_, tomb))| self.is_tombstone_expired(tomb, now));
            over.map(|(origin, _)| EntryKey::Tomb(*target, *origin))
        });
        let signals = signals.iter().filter_map(|id| Some((id, self.signals.get(*id)?)));
        let signals = signals.flat_map(|(id, held)| self.expired_claims(*id, held, now));
        let others = self.extensions.expired(now, &self.params);
        scope_cells.chain(tombs).chain(signals).chain(others).collect()
    }

    /// Requests again the facts that an expired tombstone had excluded, by rewinding the versions of their streams. This is
    /// needed because peers may have facts that were written after the tombstone. This node's own streams are not rewound,
    /// because that would hide its later writes from all peers.
    fn rewind_excluded(&mut self, target: TombstoneTarget) {
        for (stream, least) in self.excluded_from.remove(&target).unwrap_or_default() {
            let log = self.logs.find_mut(stream).filter(|log| !log.is_local);
            if let Some(log) = log {
                log.head = log.head.min(least.saturating_sub(1));
            }
        }
    }

    /// Removes and returns the parked facts that are due, with their proofs.
    pub fn take_due(&mut self, now: u64) -> Vec<(Fact, Option<Proof>)> {
        let mut due = Vec::new();
        while let Some(entry) = self.parked.first_entry() {
            if entry.key().0 > now.saturating_add(FUTURE_MS_MAX) {
                break;
            }
            due.push(entry.remove());
        }
        due
    }

    /// Whether a tenant has [`ACTIONS_PER_TREE_MAX`] actions in a scope's tree that are neither revoked nor retired.
    /// Only local writes check this. Remote facts are merged regardless, so that replicas converge.
    pub fn is_tree_full(&self, tenant: u128, scope: &ScopePath, now: u64) -> bool {
        if self.actions.len() < ACTIONS_PER_TREE_MAX {
            return false;
        }
        let lives =
            |signal: &&Arc<Signal>| !self.is_signal_revoked(signal.id) && !self.is_retired(signal.id, now);
        let of_tree = self
            .actions()
            .filter(|signal| ScopeId::for_tree(&signal.scope) == ScopeId::for_tree(scope));
        let of_tenant = of_tree.filter(|signal| signal.author.tenant == tenant);
        of_tenant.filter(lives).take(ACTIONS_PER_TREE_MAX).count() == ACTIONS_PER_TREE_MAX
    }
}

impl Replica {
    /// Returns the extension facts of one kind, ordered by ID and origin.
    pub fn extensions(&self, kind: u8) -> impl Iterator<Item = (FactOrigin, &ExtensionFact)> + '_ {
        let of_kind = self
            .extensions
            .starting_at(ExtensionId { kind, hash: [0; 16] })
            .take_while(move |(id, _, _)| id.kind == kind);
        of_kind.map(|(_, origin, (_, other))| (origin, &**other))
    }

    /// Returns the extension facts of one kind that are about a signal.
    pub fn extensions_about(
        &self,
        signal: SignalId,
        kind: u8,
    ) -> impl Iterator<Item = (FactOrigin, &ExtensionFact)> + '_ {
        self.extensions
            .entries_about(signal, kind)
            .map_while(move |entry| match entry {
                EntryKey::Other(id, origin) if id.kind == kind => Some((origin, self.extension(id, origin)?)),
                _ => None,
            })
    }

    /// Returns each origin's value of an extension fact, in the version being read.
    pub fn extensions_by_id(
        &self,
        id: ExtensionId,
    ) -> impl Iterator<Item = (FactOrigin, &ExtensionFact)> + '_ {
        let values = self
            .extensions
            .starting_at(id)
            .take_while(move |(name, ..)| *name == id);
        values.filter_map(|(id, origin, (_, other))| {
            match self
                .history
                .previous_value(|| UndoSubject::Entry(EntryKey::Other(id, origin)))
            {
                None => Some((origin, &**other)),
                Some(PreviousValue::Shortlist(earlier)) => Some((origin, &**earlier)),
                Some(_) => None,
            }
        })
    }

    /// Returns one origin's current value of an extension fact.
    pub fn extension(&self, id: ExtensionId, origin: FactOrigin) -> Option<&ExtensionFact> {
        self.extensions.get(id, origin).map(|(_, other)| &**other)
    }

    /// Returns the number of extension facts whose kinds only newer releases know.
    pub fn unknown_fact_count(&self) -> usize {
        self.extensions
            .all()
            .filter(|(id, ..)| !matches!(id.kind, PIN_KIND | TALLY_KIND) && !notes::KINDS.contains(&id.kind))
            .count()
    }
}
