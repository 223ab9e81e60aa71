//! The single writer of an origin's facts.
//!
//! Every fact of an origin gets the next count, whatever it is about; so others ask for what they miss with one number,
//! and nothing can be written twice under one stamp. Chosen: the count lives here and is durable with the facts.
//! Rejected: a count per entry, which needs a digest as long as the replica.

use anthill_contracts::id::ScopePath;
use anthill_contracts::knowledge::signal::{Origin, Signal};

use crate::facts::fact::{Alias, Cell, CellKey, Fact, Other, ScopeCell, ScopeId, Stamp, Target, Tomb, Why};
use crate::facts::replica::Replica;

/// Low bits of a count, for what a node writes between two starts; those above them say when it started.
const START_BITS: u32 = 20;

/// The count that a node goes on from which starts at this time.
///
/// What it wrote last may be lost here and held by others: by a crash, or because its store was put back from a backup. With
/// the next count of its store it would say something else under a stamp that they know, which is what a liar does. A new
/// incarnation at each start would do as well, and fill the versions of all nodes with streams.
pub const fn count_at_start(now: u64) -> u64 {
    now.saturating_mul(1 << START_BITS)
}

/// A moment, in milliseconds since 1970, before which a node had no such stamp to write under. Its first incarnation is the second
/// in which it was made, and the next ones follow that.
pub fn stamped_at(stamp: Stamp) -> u64 {
    (stamp.seq >> START_BITS).max(u64::from(stamp.inc) * 1000)
}

/// How many writes lie between two counts of a stream; where its writer has started in between, those since then.
pub const fn writes_between(earlier: u64, later: u64) -> u64 {
    let distance = later.saturating_sub(earlier);
    if distance < 1 << START_BITS {
        distance
    } else {
        later % (1 << START_BITS)
    }
}

/// Stamps the facts of one origin and lays them into its replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Writer {
    /// Who writes.
    pub origin: Origin,
    /// The stamp of the last fact that was written.
    pub stamp: Stamp,
}

impl Writer {
    /// A writer that goes on where the replica's own facts end. `inc` must be larger than any that the origin has used
    /// before where its count may have been lost, and may be the same where it is durable.
    pub fn resume(replica: &Replica, origin: Origin, inc: u32) -> Self {
        let head = replica.head(origin);
        let stamp = if head.inc >= inc {
            head
        } else {
            Stamp { inc, seq: 0 }
        };
        Self { origin, stamp }
    }

    /// A writer that goes on after this stamp.
    pub const fn new(origin: Origin, stamp: Stamp) -> Self {
        Self { origin, stamp }
    }

    /// The same writer, which writes under no count up to this one.
    #[must_use]
    pub fn beyond(mut self, count: u64) -> Self {
        self.stamp.seq = self.stamp.seq.max(count);
        self
    }

    /// The stamp of the next fact.
    fn next(&mut self) -> Stamp {
        self.stamp.seq += 1;
        self.stamp
    }

    /// Changes this origin's evidence at a key, after its decay up to `now` is folded in. Answers the fact to keep and
    /// to send.
    pub fn cell(
        &mut self,
        replica: &mut Replica,
        key: CellKey,
        now: u64,
        change: impl FnOnce(&mut Cell),
    ) -> Fact {
        let held = replica.cell(&key, self.origin).unwrap_or_default();
        let mut cell = held.brought_to(now, replica.params());
        change(&mut cell);
        cell.stamp = self.next();
        let fact = Fact::Cell {
            origin: self.origin,
            key,
            cell,
        };
        replica.write(&fact, now);
        fact
    }

    /// Changes this origin's evidence of a scope, after its decay up to `now` is folded in.
    pub fn scope_cell(
        &mut self,
        replica: &mut Replica,
        scope: ScopeId,
        now: u64,
        change: impl FnOnce(&mut ScopeCell),
    ) -> Fact {
        let held = replica
            .scope_cell(scope, self.origin)
            .cloned()
            .unwrap_or_default();
        let mut cell = held.brought_to(now, replica.params());
        change(&mut cell);
        cell.stamp = self.next();
        let fact = Fact::ScopeCell {
            origin: self.origin,
            scope,
            cell,
        };
        replica.write(&fact, now);
        fact
    }

    /// Proposes a signal in this origin's name; `None` where the replica holds it already.
    pub fn signal(&mut self, replica: &mut Replica, signal: Signal) -> Option<Fact> {
        let is_held = replica.signal(signal.id).is_some();
        (!is_held).then(|| self.claim(replica, signal))
    }

    /// Proposes a signal in this origin's name, also where the replica holds it in the name of others.
    pub fn claim(&mut self, replica: &mut Replica, mut signal: Signal) -> Fact {
        signal.author = self.origin;
        let now = signal.created.0;
        let fact = Fact::Signal {
            stamp: self.next(),
            signal: Box::new(signal),
        };
        replica.write(&fact, now);
        fact
    }

    /// Tells the path behind a scope's number; `None` where the replica knows it.
    pub fn scope(&mut self, replica: &mut Replica, path: &ScopePath) -> Option<Fact> {
        let is_known = replica.scope(ScopeId::of(path)).is_some();
        (!is_known).then(|| self.name_scope(replica, path))
    }

    /// Tells the path behind a scope's number, also where others have told it.
    pub fn name_scope(&mut self, replica: &mut Replica, path: &ScopePath) -> Fact {
        let fact = Fact::Scope {
            origin: self.origin,
            stamp: self.next(),
            path: path.clone(),
        };
        replica.write(&fact, 0);
        fact
    }

    /// Says that two signals mean the same; `None` where the replica knows it.
    pub fn alias(&mut self, replica: &mut Replica, alias: Alias) -> Option<Fact> {
        if replica.linked(alias.stands).any(|other| other == alias.follows) {
            return None;
        }
        let fact = Fact::Alias {
            origin: self.origin,
            stamp: self.next(),
            alias,
        };
        replica.write(&fact, 0);
        Some(fact)
    }

    /// Writes a fact of a kind of its own; `None` where it is larger than anybody may write. Its time becomes `now`, or
    /// that of the value that it replaces where that is the later: no value fades before one that it has replaced.
    pub fn other(&mut self, replica: &mut Replica, mut other: Other, now: u64) -> Option<Fact> {
        if !other.is_sound() {
            return None;
        }
        let held = replica.other(other.id(), self.origin);
        other.at = held.map_or(now, |held| held.at.max(now));
        let fact = Fact::Other {
            origin: self.origin,
            stamp: self.next(),
            other: Box::new(other),
        };
        replica.write(&fact, now);
        Some(fact)
    }

    /// Sets a tombstone. Setting it again makes it stand longer; a stronger reason stays.
    pub fn tomb(&mut self, replica: &mut Replica, target: Target, why: Why, now: u64) -> Fact {
        // No origin takes back a reason, not even the one that gave it.
        let held = replica.tomb_by(target, self.origin);
        let why = held.map_or(why, |held| held.why.max(why));
        let fact = Fact::Tomb {
            stamp: self.next(),
            tomb: Tomb {
                target,
                why,
                by: self.origin,
                at: now,
            },
        };
        replica.write(&fact, now);
        fact
    }
}

#[cfg(test)]
mod tests;
