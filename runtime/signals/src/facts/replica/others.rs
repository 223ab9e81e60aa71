//! Facts of kinds that this program does not know, merged and kept like all others.
//!
//! They are counted in bytes, because this program cannot tell what they are worth: an unknown kind must not fill a
//! node, and one origin must not fill what all of them share. Beside the facts stands whom they are about, so that
//! erasing a signal costs what was said of it and not a look at everything.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::id::{JobId, SignalId};
use anthill_contracts::knowledge::signal::Origin;

use super::Entry;
use super::claims::{Claims, Order, Stamped};
use super::shared::SharedMap;
use crate::facts::fact::{Other, OtherId, Stamp, TALLY_KIND};
use crate::facts::replica::notes;
use crate::params::Params;

/// Most bytes that facts of unknown kinds take in one replica, all together.
pub const OTHER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Most of them by one origin: it takes four that mean harm to keep everybody else's out.
pub const OTHER_BYTES_PER_ORIGIN_MAX: usize = OTHER_BYTES_MAX / 4;

/// What a fact counts beside its key and its content: its name, its writer and its place in the stream.
const ENTRY_BYTES: usize = 128;

fn bytes_of(other: &Other) -> usize {
    // Notes are about as large as signals, and like them are limited by the entries of a stream.
    let is_note = notes::KINDS.contains(&other.kind)
        && other.content.len() <= size_of::<JobId>() + notes::TASK_BYTES_MAX;
    if is_note {
        0
    } else {
        ENTRY_BYTES + other.key.len() + other.content.len()
    }
}

/// A value with its place in the order of its origin.
pub(super) type Carried = (Stamp, Arc<Other>);

/// All of them.
#[derive(Debug, Clone, Default)]
pub(super) struct Others {
    claims: SharedMap<OtherId, Claims<Carried>>,
    by_signal: SharedMap<(SignalId, OtherId, Origin)>,
    by_origin: BTreeMap<Origin, usize>,
    bytes: usize,
}

impl Others {
    /// One origin's value of a name.
    pub(super) fn get(&self, id: OtherId, origin: Origin) -> Option<&Carried> {
        self.claims.get(id)?.get(origin)
    }

    /// All names and who wrote them, in order.
    pub(super) fn entries(&self) -> impl Iterator<Item = Entry> + '_ {
        self.all().map(|(id, origin, _)| Entry::Other(id, origin))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (OtherId, Origin, &Carried)> {
        self.starting_at(OtherId {
            kind: 0,
            hash: [0; 16],
        })
    }

    pub(super) fn starting_at(&self, first: OtherId) -> impl Iterator<Item = (OtherId, Origin, &Carried)> {
        self.claims.starting_at(first).flat_map(|(id, claims)| {
            let claims = claims.all().iter();
            claims.map(|(origin, carried)| (*id, *origin, carried))
        })
    }

    /// Returns the entries about a signal, in order from a kind on.
    pub(super) fn about(&self, signal: SignalId, kind: u8) -> impl Iterator<Item = Entry> + '_ {
        let least = OtherId { kind, hash: [0; 16] };
        let from = (signal, least, Origin::default());
        let about = self.by_signal.starting_at(from).map(|(key, ())| key);
        about
            .take_while(move |(of, _, _)| *of == signal)
            .map(|(_, id, origin)| Entry::Other(*id, *origin))
    }

    /// What has faded.
    pub(super) fn faded<'a>(&'a self, now: u64, params: &'a Params) -> impl Iterator<Item = Entry> + 'a {
        let faded = self
            .all()
            .filter(move |(_, _, (_, other))| other.is_faded(now, params));
        faded.map(|(id, origin, _)| Entry::Other(id, origin))
    }

    /// Whether a value fits beside all others, in place of the one that it replaces.
    pub(super) fn has_room(&self, origin: Origin, other: &Other) -> bool {
        let held = self.held_bytes(other.id(), origin);
        let more = bytes_of(other).saturating_sub(held);
        let by_origin = self.by_origin.get(&origin).copied().unwrap_or(0);
        // Tallies leave room for the facts that affect runs, such as pins.
        let limit = |max: usize| {
            if other.kind == TALLY_KIND && more > 0 {
                max / 8 * 7
            } else {
                max
            }
        };
        self.bytes + more <= limit(OTHER_BYTES_MAX) && by_origin + more <= limit(OTHER_BYTES_PER_ORIGIN_MAX)
    }

    fn held_bytes(&self, id: OtherId, origin: Origin) -> usize {
        self.get(id, origin).map_or(0, |(_, held)| bytes_of(held))
    }

    /// Puts a value in place of its origin's where it is the newer.
    pub(super) fn settle(&mut self, origin: Origin, stamp: Stamp, other: &Other) -> Order {
        let id = other.id();
        let before = self.held_bytes(id, origin);
        let claims = self.claims.get_or_default(id);
        let order = claims.settle(origin, (stamp, Arc::new(other.clone())));
        self.count(origin, before, self.held_bytes(id, origin));
        if let Some(signal) = other.about {
            self.by_signal.insert((signal, id, origin));
        }
        order
    }

    fn count(&mut self, origin: Origin, before: usize, after: usize) {
        self.bytes = self.bytes - before + after;
        let by_origin = self.by_origin.entry(origin).or_default();
        *by_origin = *by_origin - before + after;
        if *by_origin == 0 {
            self.by_origin.remove(&origin);
        }
    }

    /// Drops one origin's value. Answers the stamp that it had.
    pub(super) fn remove(&mut self, id: OtherId, origin: Origin) -> Option<Stamp> {
        let claims = self.claims.get_mut(id)?;
        let (stamp, other) = claims.get(origin)?.clone();
        claims.remove(origin);
        if claims.all().is_empty() {
            self.claims.remove(id);
        }
        if let Some(signal) = other.about {
            self.by_signal.remove((signal, id, origin));
        }
        self.count(origin, bytes_of(&other), 0);
        Some(stamp)
    }
}

impl Stamped for Carried {
    fn stamp(&self) -> Stamp {
        self.0
    }

    fn hash(&self) -> [u8; 32] {
        super::claims::content_hash(&*self.1)
    }
}

#[cfg(test)]
mod tests;
