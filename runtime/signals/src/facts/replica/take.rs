//! Merging facts into the replica: limits, stamp comparison, tombstones and expiry.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{Origin, Signal, SignalBody};

use super::claims::{Claims, Order, Stamped, content_hash};
use super::{Earlier, Entry, Item, Merged, Proof, Proposed, Replica, Stream, Subject};
use crate::facts::codec::is_short;
use crate::facts::fact::{
    Cell, CellKey, Fact, Other, PIN_KIND, ScopeId, Stamp, TALLY_KIND, Target, Tomb, VOTES_MAX, Why,
};
use crate::facts::fixed::HALF_LIVES_MAX;
use crate::facts::replica::OtherId;
use crate::facts::replica::notes;

/// The cell keys and signals that may have expired.
#[derive(Debug, Clone, Default)]
pub struct Fading {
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
enum Source {
    /// This node wrote the fact, or loaded it from its store. It is never parked: a future time means that the clock
    /// has stepped back, and later writes must build on the fact.
    Here,
    /// Another node sent the fact.
    Elsewhere,
}

impl Replica {
    /// Inserts a fact that this node's writer has just created. Advances the stream's head to it, since no earlier
    /// write can be missing.
    pub fn write(&mut self, fact: impl Borrow<Fact>, now: u64) -> Merged {
        let fact = fact.borrow();
        let stream = fact.stream();
        let seq = fact.stamp().seq;
        let merged = self.take(fact, Source::Here, now);
        if let Some(log) = self.logs.find_mut(stream) {
            if log.head.saturating_add(1) < seq {
                log.leap = (log.head, seq);
            }
            log.head = log.head.max(seq);
            log.is_own = true;
        }
        merged
    }

    /// Merges a single fact, such as a pushed one. Earlier facts of its stream may still be missing, so the version
    /// advances only if it is the next one.
    pub fn merge(&mut self, fact: impl Borrow<Fact>, now: u64) -> Merged {
        self.merge_from(Source::Elsewhere, fact.borrow(), now)
    }

    /// Merges a fact that was loaded from this node's store.
    pub(super) fn merge_kept(&mut self, fact: &Fact, now: u64) -> Merged {
        self.merge_from(Source::Here, fact, now)
    }

    fn merge_from(&mut self, source: Source, fact: &Fact, now: u64) -> Merged {
        let stream = fact.stream();
        let seq = fact.stamp().seq;
        let merged = self.take(fact, source, now);
        let Some(log) = self.logs.find_mut(stream) else {
            return merged;
        };
        // A fact that did not fit in the parking buffer must be requested again.
        let waits = merged == Merged::Full && self.parked.len() >= PARKED_MAX;
        if log.head.checked_add(1) == Some(seq) && !waits {
            log.come_to(seq);
        }
        merged
    }

    fn take(&mut self, fact: &Fact, source: Source, now: u64) -> Merged {
        if !is_sound(fact) {
            self.refused += 1;
            return Merged::Full;
        }
        let stream = fact.stream();
        let Some(number) = self.logs.intern(stream) else {
            self.refused += 1;
            return Merged::Full;
        };
        let log = self.logs.at_mut(number);
        log.seen = log.seen.max(now);
        if source == Source::Elsewhere && is_ahead(fact, now) {
            return self.park(fact.clone());
        }
        if self.is_faded(fact, now) || self.is_evicted(fact) {
            return Merged::Expired;
        }
        if let Some(target) = self.cover(fact, now) {
            self.record_exclusion(target, stream, fact.stamp().seq);
            return Merged::Dead;
        }
        if self.logs.at(number).len() >= ENTRIES_PER_STREAM_MAX && self.fact(fact.entry()).is_none() {
            self.refused += 1;
            return Merged::Full;
        }
        let mut merged = Merged::Known;
        self.tracked(fact, |replica| {
            merged = replica.insert(fact, number, now);
            matches!(merged, Merged::News | Merged::Equivocation)
        });
        if merged == Merged::Equivocation && self.holds(fact) {
            // The previous value's proof does not apply to this one.
            self.logs.at_mut(number).drop_proof(fact.stamp().seq);
        }
        merged
    }

    fn insert(&mut self, fact: &Fact, number: u32, now: u64) -> Merged {
        let entry = fact.entry();
        let origin = fact.origin();
        let stamp = fact.stamp();
        let order = match fact {
            Fact::Cell { key, cell, .. } => return self.insert_cell(*key, number, *cell, now),
            Fact::Signal { stamp, signal } => {
                let value = (*stamp, Arc::new(Signal::clone(signal)));
                self.trees.insert((ScopeId::tree_of(&signal.scope), signal.id));
                if matches!(signal.body, SignalBody::Action { .. }) {
                    self.actions.insert(signal.id);
                }
                self.born.extend(signal.born_in.map(|job| (job, signal.id)));
                let held = self.signals.get_or_default(signal.id);
                held.seen = held.seen.max(now);
                held.claims.settle(origin, value)
            }
            Fact::Scope { path, .. } => {
                let claims = self.scopes.entry(ScopeId::of(path)).or_default();
                claims.settle(origin, (stamp, path.clone()))
            }
            Fact::ScopeCell { scope, cell, .. } => self
                .scope_cells
                .entry(*scope)
                .or_default()
                .settle(origin, cell.clone()),
            Fact::Alias { alias, .. } => {
                self.followers.insert((alias.follows, alias.stands));
                self.aliases
                    .entry(*alias)
                    .or_default()
                    .settle(origin, (stamp, ()))
            }
            Fact::Tomb { tomb, .. } => self
                .tombs
                .entry(tomb.target)
                .or_default()
                .settle(origin, (stamp, *tomb)),
            Fact::Other { other, .. } => {
                if !self.others.has_room(origin, other) {
                    self.refused += 1;
                    return Merged::Full;
                }
                self.others.settle(origin, stamp, other)
            }
        };
        let merged = self.note(order, entry, stamp, number);
        match fact {
            Fact::Signal { .. } => self.keep_earliest(entry),
            Fact::Tomb { tomb, .. } => self.apply_tombstone(tomb),
            Fact::Other { other, .. } if other.kind == notes::EVICTION => self.apply_eviction(other),
            _ => {}
        }
        merged
    }

    /// Updates the stream logs after an entry was merged, and returns the outcome.
    fn note(&mut self, order: Order, entry: Entry, stamp: Stamp, number: u32) -> Merged {
        let Order::Newer(before) = order else {
            return match order {
                Order::Contradicts => Merged::Equivocation,
                _ => Merged::Known,
            };
        };
        let item = Item::Entry(entry);
        self.forget(entry.origin(), before, item);
        if self.logs.at_mut(number).note(stamp.seq, item) {
            Merged::Equivocation
        } else {
            Merged::News
        }
    }

    /// Removes an entry's previous log item.
    fn forget(&mut self, origin: Origin, before: Option<Stamp>, item: Item) {
        let Some(Stamp { inc, seq }) = before else {
            return;
        };
        if let Some(log) = self.logs.find_mut(Stream { origin, inc }) {
            log.forget(seq, item);
        }
    }

    fn insert_cell(&mut self, key: CellKey, number: u32, cell: Cell, now: u64) -> Merged {
        let cell = self.received(cell, now);
        let origin = self.logs.at(number).stream.origin;
        let slot = self.cells.open(key);
        let place = self.cells.place(slot, number, &self.logs);
        let held = place.ok().map(|place| self.cells.at(slot, place, &self.logs));
        let before = held.map(|held| held.stamp);
        if let Some(held) = held {
            if held == cell || self.is_older(&cell, &held) {
                return Merged::Known;
            }
            if held.stamp == cell.stamp {
                if content_hash(&cell) > content_hash(&held) {
                    self.cells.put(slot, place, number, &cell);
                }
                return Merged::Equivocation;
            }
        }
        if !self.cells.put(slot, place, number, &cell) {
            self.refused += 1;
            return Merged::Full;
        }
        if let Some(signal) = self.signals.get_mut(key.signal) {
            signal.seen = signal.seen.max(now);
        }
        self.forget(origin, before, Item::Slot(slot));
        if self.logs.at_mut(number).note(cell.stamp.seq, Item::Slot(slot)) {
            Merged::Equivocation
        } else {
            Merged::News
        }
    }

    #[cfg(not(test))]
    const fn received(&self, cell: Cell, _now: u64) -> Cell {
        let _ = self;
        cell
    }

    #[cfg(test)]
    fn received(&self, cell: Cell, now: u64) -> Cell {
        if self.bugs.decay_inside_merge {
            return cell.brought_to(now, &self.params);
        }
        cell
    }

    fn is_older(&self, new: &Cell, held: &Cell) -> bool {
        #[cfg(test)]
        if self.bugs.merge_by_wall_clock {
            return new.at <= held.at;
        }
        let _ = self;
        new.stamp < held.stamp
    }

    /// Drops the latest claim of a signal that has more than [`CLAIMS_MAX`].
    fn keep_earliest(&mut self, entry: Entry) {
        let Entry::Signal(id, _) = entry else { return };
        let Some(held) = self.signals.get(id) else { return };
        if held.claims.all().len() <= CLAIMS_MAX {
            return;
        }
        let ranks = held.claims.all().iter();
        let latest = ranks.max_by_key(|(origin, (_, signal))| (signal.created, *origin));
        if let Some(origin) = latest.map(|(origin, _)| *origin) {
            self.remove(Entry::Signal(id, origin));
        }
    }

    fn park(&mut self, fact: Fact) -> Merged {
        if self.parked.len() >= PARKED_MAX {
            self.refused += 1;
            return Merged::Full;
        }
        let place = (fact.at(), fact.stream(), fact.stamp().seq);
        self.parked.insert(place, (fact, None));
        Merged::Parked
    }

    /// Returns the target of an unexpired tombstone that excludes a fact, if any.
    fn cover(&self, fact: &Fact, now: u64) -> Option<Target> {
        if self.tombs.is_empty() || matches!(fact, Fact::Tomb { .. }) {
            return None;
        }
        let origin = fact.origin();
        let falls = fact.is_evidence() || matches!(fact, Fact::Other { .. });
        [
            Some(Target::Tenant(origin.tenant)),
            Some(Target::Origin(origin)),
            subject(fact).map(Target::Signal),
        ]
        .into_iter()
        .flatten()
        .find(|target| {
            self.why(*target, now).is_some_and(|why| match target {
                Target::Tenant(_) => true,
                Target::Origin(_) => falls || why == Why::Erasure,
                Target::Signal(_) => why == Why::Erasure,
            }) && !self.is_back(*target, fact)
        })
    }

    #[cfg(not(test))]
    const fn is_back(&self, _target: Target, _fact: &Fact) -> bool {
        let _ = self;
        false
    }

    #[cfg(test)]
    fn is_back(&self, target: Target, fact: &Fact) -> bool {
        self.bugs.tomb_resurrection && self.tomb(target).is_some_and(|tomb| fact.at() > tomb.at)
    }

    /// Returns the strongest reason among a target's unexpired tombstones.
    fn why(&self, target: Target, now: u64) -> Option<Why> {
        let claims = self.tombs.get(&target)?.all().iter().map(|(_, (_, tomb))| tomb);
        let standing = claims.filter(|tomb| !self.is_tomb_over(tomb, now));
        standing.map(|tomb| tomb.why).max()
    }

    fn record_exclusion(&mut self, target: Target, stream: Stream, seq: u64) {
        let streams = self.kept_out.entry(target).or_default();
        let least = streams.entry(stream).or_insert(seq);
        *least = (*least).min(seq);
    }

    /// Removes the entries that a tombstone covers.
    fn apply_tombstone(&mut self, tomb: &Tomb) {
        let is_erasure = tomb.why == Why::Erasure;
        let covered: Vec<Entry> = match tomb.target {
            Target::Signal(id) if is_erasure => self.entries_about(id),
            Target::Signal(_) => return,
            Target::Origin(origin) => {
                let mut written = self.written_by(|stream| stream.origin == origin);
                written.retain(|entry| is_erasure || falls_with_origin(*entry));
                written
            }
            Target::Tenant(tenant) => self.written_by(|stream| stream.origin.tenant == tenant),
        };
        for entry in covered {
            if matches!(entry, Entry::Tomb(..)) {
                continue;
            }
            if let Some(stamp) = self.remove(entry) {
                let origin = entry.origin();
                let stream = Stream {
                    origin,
                    inc: stamp.inc,
                };
                self.record_exclusion(tomb.target, stream, stamp.seq);
            }
        }
    }

    fn entries_about(&self, id: SignalId) -> Vec<Entry> {
        let keys = self.cells.keys_of(id);
        let cells = keys
            .iter()
            .flat_map(|key| self.cells(key).map(|(origin, _)| Entry::Cell(*key, origin)));
        let claims = self.signals.get(id).map_or(&[][..], |held| held.claims.all());
        let signals = claims.iter().map(|(origin, _)| Entry::Signal(id, *origin));
        cells.chain(signals).chain(self.others.about(id, 0)).collect()
    }

    /// Returns whether a fact's tenant has evicted its signal since the fact was written.
    fn is_evicted(&self, fact: &Fact) -> bool {
        let is_decision = matches!(fact, Fact::Other { other, .. } if [notes::EVICTION, notes::SUCCESSOR, PIN_KIND].contains(&other.kind));
        let evicted_at = subject(fact).and_then(|id| self.evicted_at(id, fact.origin().tenant));
        !is_decision && evicted_at >= Some(fact.at())
    }

    /// Returns whether an origin should reserve the rest of its stream for evidence and tombstones.
    pub fn is_nearly_full(&self, origin: Origin) -> bool {
        self.logs
            .iter()
            .any(|log| log.stream.origin == origin && log.len() >= ENTRIES_PER_STREAM_MAX / 8 * 7)
    }

    /// Returns the time at which a tenant last evicted a signal.
    pub fn evicted_at(&self, id: SignalId, tenant: u128) -> Option<u64> {
        notes::of(self, notes::EVICTION, id, tenant)
            .map(|note| note.at)
            .max()
    }

    fn apply_eviction(&mut self, note: &Other) {
        for entry in note.about.map(|id| self.entries_about(id)).unwrap_or_default() {
            if self.fact(entry).is_some_and(|fact| self.is_evicted(&fact)) {
                self.remove(entry);
            }
        }
    }

    fn written_by(&self, is_meant: impl Fn(Stream) -> bool) -> Vec<Entry> {
        let logs = self.logs.iter().filter(|log| is_meant(log.stream));
        logs.flat_map(|log| {
            log.between(0, u64::MAX).map(|(_, item)| match item {
                Item::Slot(slot) => Entry::Cell(*self.cells.key_of(slot), log.stream.origin),
                Item::Entry(entry) => entry,
            })
        })
        .collect()
    }

    /// Removes an entry, and returns its stamp.
    pub fn remove(&mut self, entry: Entry) -> Option<Stamp> {
        let origin = entry.origin();
        let fact = self.fact(entry)?;
        let stamp = match entry {
            Entry::Cell(key, _) => {
                let slot = self.cells.slot(&key)?;
                let gone = self.cells.drop_from(slot, &mut self.logs, |of, _| of == origin);
                gone.first().map(|(_, cell)| cell.stamp)
            }
            Entry::Signal(id, _) => {
                let held = self.signals.get_mut(id)?;
                let stamp = take_out(&mut held.claims, origin);
                if held.claims.all().is_empty() {
                    self.signals.remove(id);
                }
                stamp
            }
            Entry::Scope(id, _) => take_out_of(&mut self.scopes, &id, origin),
            Entry::ScopeCell(id, _) => take_out_of(&mut self.scope_cells, &id, origin),
            Entry::Alias(alias, _) => take_out_of(&mut self.aliases, &alias, origin),
            Entry::Tomb(target, _) => take_out_of(&mut self.tombs, &target, origin),
            Entry::Other(id, _) => self.others.remove(id, origin),
        };
        self.forget(origin, stamp, Item::Entry(entry));
        if let Fact::Signal { signal, .. } = &fact
            && let Some(job) = signal.born_in
        {
            self.born.remove(&(job, signal.id));
        }
        match &fact {
            Fact::Signal { signal, .. } if self.signals.get(signal.id).is_none() => {
                self.trees.remove((ScopeId::tree_of(&signal.scope), signal.id));
                self.actions.remove(&signal.id);
            }
            Fact::Alias { alias, .. } if !self.aliases.contains_key(alias) => {
                self.followers.remove(&(alias.follows, alias.stands));
            }
            _ => {}
        }
        self.track_removal(fact);
        stamp
    }
}

/// Returns the signal that a fact is, or is about.
const fn subject(fact: &Fact) -> Option<SignalId> {
    match fact {
        Fact::Signal { signal, .. } => Some(signal.id),
        Fact::Cell { key, .. } => Some(key.signal),
        Fact::Other { other, .. } => other.about,
        _ => None,
    }
}

/// Whether every tombstone on an origin covers this entry of it. That holds for evidence, which is no longer trusted,
/// and for extension facts, which this release may be unable to judge. Signals are retained for auditing.
const fn falls_with_origin(entry: Entry) -> bool {
    entry.is_evidence() || matches!(entry, Entry::Other(..))
}

fn take_out<T: Stamped>(claims: &mut Claims<T>, origin: Origin) -> Option<Stamp> {
    let stamp = claims.get(origin)?.stamp();
    claims.remove(origin);
    Some(stamp)
}

fn take_out_of<K: Ord, T: Stamped>(
    map: &mut BTreeMap<K, Claims<T>>,
    key: &K,
    origin: Origin,
) -> Option<Stamp> {
    let claims = map.get_mut(key)?;
    let stamp = take_out(claims, origin);
    if claims.all().is_empty() {
        map.remove(key);
    }
    stamp
}

/// Whether a fact's time is further in the future than clock skew explains.
fn is_ahead(fact: &Fact, now: u64) -> bool {
    fact.at() > now.saturating_add(FUTURE_MS_MAX)
}

/// Whether a fact is within the limits of its kind. Every replica rejects a fact that is not.
fn is_sound(fact: &Fact) -> bool {
    match fact {
        Fact::Signal { signal, .. } => is_short(signal),
        Fact::ScopeCell { cell, .. } => cell.votes.len() <= VOTES_MAX,
        Fact::Alias { alias, .. } => alias.stands < alias.follows,
        Fact::Other { other, .. } => other.is_sound(),
        _ => true,
    }
}

/// The tolerated clock skew. Facts dated further ahead are parked: real clocks differ by seconds, forged times by
/// years.
pub const FUTURE_MS_MAX: u64 = 60_000;

/// The retention of an outage's signal, in milliseconds. An outage applies for at most two hours, and a new one may
/// appear every hour.
const OUTAGE_KEPT_MS: u64 = 3 * 60 * 60 * 1000;

/// Whether a signal is an outage that is past its retention.
fn is_past(signal: &Signal, now: u64) -> bool {
    signal.body.is_outage() && now.saturating_sub(signal.created.0) > OUTAGE_KEPT_MS
}

/// The number of live actions per tenant and scope tree at which agents can propose no more.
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
    pub(super) fn is_faded(&self, fact: &Fact, now: u64) -> bool {
        match fact {
            Fact::Cell { cell, .. } => cell.is_faded(now, &self.params),
            Fact::ScopeCell { cell, .. } => cell.is_faded(now, &self.params),
            Fact::Tomb { tomb, .. } => self.is_tomb_over(tomb, now),
            Fact::Other { other, .. } => other.is_faded(now, &self.params),
            Fact::Signal { signal, .. } => is_past(signal, now),
            Fact::Scope { .. } | Fact::Alias { .. } => false,
        }
    }

    /// Whether a tombstone has expired: everything that it covers has then expired too, allowing for clock skew.
    pub(super) fn is_tomb_over(&self, tomb: &Tomb, now: u64) -> bool {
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
                .flat_map(|kind| self.others_about(id, kind));
            marks.any(|(_, mark)| !mark.is_faded(now, &self.params))
        };
        age > self.horizon_ms() && !self.has_evidence(id, now) && !is_kept()
    }

    /// Whether a signal has any unexpired evidence.
    pub fn has_evidence(&self, id: SignalId, now: u64) -> bool {
        self.cells.slots_of(id).any(|slot| {
            let mut cells = self.cells.in_slot(Some(slot), &self.logs);
            cells.any(|(_, cell)| !cell.is_faded(now, &self.params))
        })
    }

    /// Drops expired entries, and merges the parked facts that are due. Returns the number of dropped entries. It is
    /// safe to call at any time and repeatedly: reads for the same time give the same results before and after.
    pub fn collect(&mut self, now: u64) -> usize {
        for (fact, proof) in self.take_due(now) {
            self.merge(&fact, now);
            if let Some(proof) = proof {
                self.keep_proof(&fact, proof);
            }
        }
        self.collect_among(&self.fading(now), now)
    }

    /// Finds the cells and the signals that may have expired. This scans all of them, and can run on a copy.
    pub fn fading(&self, now: u64) -> Fading {
        let has_faded = |slot: &u32| {
            let mut cells = self.cells.in_slot(Some(*slot), &self.logs);
            cells.any(|(_, cell)| cell.is_faded(now, &self.params))
        };
        let slots = self.cells.slots().into_iter().filter(has_faded);
        let signals = self
            .signals
            .iter()
            .filter(|(id, held)| self.faded_claims(*id, held, now).next().is_some());
        Fading {
            keys: slots.map(|slot| *self.cells.key_of(slot)).collect(),
            signals: signals.map(|(id, _)| *id).collect(),
        }
    }

    /// Drops expired entries, but checks only the cells and signals in `fading`. Returns the number of dropped entries.
    pub fn collect_among(&mut self, fading: &Fading, now: u64) -> usize {
        let mut dropped = 0;
        for key in fading.keys.iter().copied() {
            let (params, Some(slot)) = (&self.params, self.cells.slot(&key)) else {
                continue;
            };
            let gone = self
                .cells
                .drop_from(slot, &mut self.logs, |_, cell| cell.is_faded(now, params));
            dropped += gone.len();
            for (origin, cell) in gone {
                self.track_removal(Fact::Cell { origin, key, cell });
            }
        }
        for entry in self.faded_entries(&fading.signals, now) {
            dropped += usize::from(self.remove(entry).is_some());
            if let Entry::Tomb(target, _) = entry {
                self.ask_again(target);
            }
        }
        self.logs.forget_silent(now.saturating_sub(self.horizon_ms()));
        dropped
    }

    fn faded_claims(&self, id: SignalId, held: &Proposed, now: u64) -> impl Iterator<Item = Entry> {
        let is_unseen = now.saturating_sub(held.seen) > self.horizon_ms();
        let is_gone = is_unseen && self.is_retired(id, now);
        let claims = held.claims.all().iter();
        let gone = claims.filter(move |(_, (_, signal))| is_gone || is_past(signal, now));
        gone.map(move |(origin, _)| Entry::Signal(id, *origin))
    }

    fn faded_entries(&self, signals: &[SignalId], now: u64) -> Vec<Entry> {
        let scope_cells = self.scope_cells.iter().flat_map(|(scope, claims)| {
            let faded = claims
                .all()
                .iter()
                .filter(|(_, cell)| cell.is_faded(now, &self.params));
            faded.map(|(origin, _)| Entry::ScopeCell(*scope, *origin))
        });
        let tombs = self.tombs.iter().flat_map(|(target, claims)| {
            let over = claims
                .all()
                .iter()
                .filter(|(_, (_, tomb))| self.is_tomb_over(tomb, now));
            over.map(|(origin, _)| Entry::Tomb(*target, *origin))
        });
        let signals = signals.iter().filter_map(|id| Some((id, self.signals.get(*id)?)));
        let signals = signals.flat_map(|(id, held)| self.faded_claims(*id, held, now));
        let others = self.others.faded(now, &self.params);
        scope_cells.chain(tombs).chain(signals).chain(others).collect()
    }

    /// Rewinds the streams whose facts an expired tombstone excluded, so that these are requested again: peers may have
    /// facts that were written since. This node's own streams are exempt, because rewinding them would hide its later
    /// writes from all peers.
    fn ask_again(&mut self, target: Target) {
        for (stream, least) in self.kept_out.remove(&target).unwrap_or_default() {
            let log = self.logs.find_mut(stream).filter(|log| !log.is_own);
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
        let lives = |signal: &&Arc<Signal>| !self.is_dead(signal.id) && !self.is_retired(signal.id, now);
        let of_tree = self
            .actions()
            .filter(|signal| ScopeId::tree_of(&signal.scope) == ScopeId::tree_of(scope));
        let of_tenant = of_tree.filter(|signal| signal.author.tenant == tenant);
        of_tenant.filter(lives).take(ACTIONS_PER_TREE_MAX).count() == ACTIONS_PER_TREE_MAX
    }
}

impl Replica {
    /// Returns the extension facts of one kind, ordered by ID and origin.
    pub fn others(&self, kind: u8) -> impl Iterator<Item = (Origin, &Other)> + '_ {
        let of_kind = self
            .others
            .starting_at(OtherId { kind, hash: [0; 16] })
            .take_while(move |(id, _, _)| id.kind == kind);
        of_kind.map(|(_, origin, (_, other))| (origin, &**other))
    }

    /// Returns the extension facts of one kind that are about a signal.
    pub fn others_about(&self, signal: SignalId, kind: u8) -> impl Iterator<Item = (Origin, &Other)> + '_ {
        self.others
            .about(signal, kind)
            .map_while(move |entry| match entry {
                Entry::Other(id, origin) if id.kind == kind => Some((origin, self.other(id, origin)?)),
                _ => None,
            })
    }

    /// Returns each origin's value of an extension fact, in the version being read.
    pub fn others_named(&self, id: OtherId) -> impl Iterator<Item = (Origin, &Other)> + '_ {
        let values = self
            .others
            .starting_at(id)
            .take_while(move |(name, ..)| *name == id);
        values.filter_map(|(id, origin, (_, other))| {
            match self.history.earlier(|| Subject::Entry(Entry::Other(id, origin))) {
                None => Some((origin, &**other)),
                Some(Earlier::Shortlist(earlier)) => Some((origin, &**earlier)),
                Some(_) => None,
            }
        })
    }

    /// Returns one origin's current value of an extension fact.
    pub fn other(&self, id: OtherId, origin: Origin) -> Option<&Other> {
        self.others.get(id, origin).map(|(_, other)| &**other)
    }

    /// Returns the number of extension facts whose kinds only newer releases know.
    pub fn other_count(&self) -> usize {
        self.others
            .all()
            .filter(|(id, ..)| !matches!(id.kind, PIN_KIND | TALLY_KIND) && !notes::KINDS.contains(&id.kind))
            .count()
    }
}
