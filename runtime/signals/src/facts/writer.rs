//! The single writer of an origin's facts.
//!
//! All facts of an origin share one sequence, so a peer requests its missing facts with a single number, and no stamp
//! is used twice. The counter is held here and persisted with the facts. A counter per entry would need a digest as
//! large as the replica.

use anthill_contracts::id::ScopePath;
use anthill_contracts::knowledge::signal::{FactOrigin, Signal};

use crate::facts::fact::{
    Alias, CellKey, EvidenceCell, ExtensionFact, Fact, ScopeCell, ScopeId, Stamp, Tombstone, TombstoneReason,
    TombstoneTarget,
};
use crate::facts::replica::Replica;

/// The low bits of a sequence number, which count the writes since a node started. The higher bits hold the start time.
const START_BITS: u32 = 20;

/// Returns the sequence number from which a node continues if it starts at `now`.
///
/// Peers may have writes that the node has lost in a crash or by restoring a backup. If the node continued
/// from its stored counter, it would write different values under stamps that peers already know, which is
/// equivocation. A new incarnation on each start would also prevent that, but would fill every node's version
/// vector with streams.
pub const fn seq_at_start(now: u64) -> u64 {
    now.saturating_mul(1 << START_BITS)
}

/// Returns a lower bound on the Unix time at which a stamp was written, in milliseconds. This works because a node's first
/// incarnation number is its creation time in seconds, and later ones count up from that.
pub fn stamped_at(stamp: Stamp) -> u64 {
    (stamp.seq >> START_BITS).max(u64::from(stamp.inc) * 1000)
}

/// Returns the number of writes between two sequence numbers of a stream. If the writer restarted in between, counts
/// only the writes since the restart.
pub const fn writes_between(earlier: u64, later: u64) -> u64 {
    let distance = later.saturating_sub(earlier);
    if distance < 1 << START_BITS {
        distance
    } else {
        later % (1 << START_BITS)
    }
}

/// Stamps one origin's facts and inserts them into its replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FactWriter {
    pub origin: FactOrigin,
    /// The stamp of the last fact that was written.
    pub stamp: Stamp,
}

impl FactWriter {
    /// Creates a writer that continues after the origin's last fact in `replica`. If the origin's counter may have been
    /// lost, `inc` must exceed every incarnation that it has used. Otherwise `inc` may be unchanged.
    pub fn resume(replica: &Replica, origin: FactOrigin, inc: u32) -> Self {
        let head = replica.head(origin);
        let stamp = if head.inc >= inc {
            head
        } else {
            Stamp { inc, seq: 0 }
        };
        Self { origin, stamp }
    }

    /// Creates a writer that continues after `stamp`.
    pub const fn new(origin: FactOrigin, stamp: Stamp) -> Self {
        Self { origin, stamp }
    }

    /// Returns a writer that uses only sequence numbers above `count`.
    #[must_use]
    pub fn with_seq_floor(mut self, count: u64) -> Self {
        self.stamp.seq = self.stamp.seq.max(count);
        self
    }

    /// Advances the sequence number, and returns the new stamp.
    fn next_stamp(&mut self) -> Stamp {
        self.stamp.seq += 1;
        self.stamp
    }

    /// Decays this origin's cell at `key` to `now` and applies `change`. Returns the fact to persist and replicate.
    pub fn update_cell(
        &mut self,
        replica: &mut Replica,
        key: CellKey,
        now: u64,
        change: impl FnOnce(&mut EvidenceCell),
    ) -> Fact {
        let held = replica.cell(&key, self.origin).unwrap_or_default();
        let mut cell = held.decayed_to(now, replica.params());
        change(&mut cell);
        cell.stamp = self.next_stamp();
        let fact = Fact::Cell {
            origin: self.origin,
            key,
            cell,
        };
        replica.write(&fact, now);
        fact
    }

    /// Decays this origin's cell for `scope` to `now` and applies `change`. Returns the new fact.
    pub fn update_scope_cell(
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
        let mut cell = held.decayed_to(now, replica.params());
        change(&mut cell);
        cell.stamp = self.next_stamp();
        let fact = Fact::ScopeCell {
            origin: self.origin,
            scope,
            cell,
        };
        replica.write(&fact, now);
        fact
    }

    /// Claims a signal for this origin, or returns `None` if the replica already has it.
    pub fn claim_if_new(&mut self, replica: &mut Replica, signal: Signal) -> Option<Fact> {
        let is_held = replica.signal(signal.id).is_some();
        (!is_held).then(|| self.claim(replica, signal))
    }

    /// Claims a signal for this origin, even if other origins have claimed it.
    pub fn claim(&mut self, replica: &mut Replica, mut signal: Signal) -> Fact {
        signal.author = self.origin;
        let now = signal.created.0;
        let fact = Fact::Signal {
            stamp: self.next_stamp(),
            signal: Box::new(signal),
        };
        replica.write(&fact, now);
        fact
    }

    /// Writes a scope's path, or returns `None` if the replica already has it.
    pub fn write_scope_if_new(&mut self, replica: &mut Replica, path: &ScopePath) -> Option<Fact> {
        let is_known = replica.scope_path(ScopeId::from_path(path)).is_some();
        (!is_known).then(|| self.write_scope(replica, path))
    }

    /// Writes a scope's path, even if other origins have written it.
    pub fn write_scope(&mut self, replica: &mut Replica, path: &ScopePath) -> Fact {
        let fact = Fact::Scope {
            origin: self.origin,
            stamp: self.next_stamp(),
            path: path.clone(),
        };
        replica.write(&fact, 0);
        fact
    }

    /// Links two near-duplicate signals, or returns `None` if they are already linked.
    pub fn write_alias(&mut self, replica: &mut Replica, alias: Alias) -> Option<Fact> {
        if replica
            .linked_signals(alias.stands)
            .any(|other| other == alias.follows)
        {
            return None;
        }
        let fact = Fact::Alias {
            origin: self.origin,
            stamp: self.next_stamp(),
            alias,
        };
        replica.write(&fact, 0);
        Some(fact)
    }

    /// Writes an extension fact, or returns `None` if its kind or size is invalid. Its time becomes the later of `now`
    /// and that of the value it replaces, so that no value expires before its predecessor.
    pub fn write_extension(
        &mut self,
        replica: &mut Replica,
        mut extension_fact: ExtensionFact,
        now: u64,
    ) -> Option<Fact> {
        if !extension_fact.is_well_formed() {
            return None;
        }
        let held = replica.extension(extension_fact.id(), self.origin);
        extension_fact.at = held.map_or(now, |held| held.at.max(now));
        let fact = Fact::Other {
            origin: self.origin,
            stamp: self.next_stamp(),
            other: Box::new(extension_fact),
        };
        replica.write(&fact, now);
        Some(fact)
    }

    /// Writes a tombstone. Writing it again extends its lifetime, and retains the stronger reason.
    pub fn write_tombstone(
        &mut self,
        replica: &mut Replica,
        target: TombstoneTarget,
        why: TombstoneReason,
        now: u64,
    ) -> Fact {
        // A reason is never weakened, even by the origin that gave it.
        let held = replica.tombstone_by(target, self.origin);
        let why = held.map_or(why, |held| held.why.max(why));
        let fact = Fact::Tomb {
            stamp: self.next_stamp(),
            tomb: Tombstone {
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
