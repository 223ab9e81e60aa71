//! Storage for extension facts, which are merged like all other facts.
//!
//! They are limited by size, because a release cannot judge the value of unknown kinds: these must not fill a node, and
//! one origin must not fill the shared limit. An index by signal lets an erasure visit only that signal's facts instead
//! of scanning all of them.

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

/// Maximum total size of the extension facts in one replica, in bytes. Notes are exempt.
pub const OTHER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum size per origin, in bytes. It takes four malicious origins to crowd out all others.
pub const OTHER_BYTES_PER_ORIGIN_MAX: usize = OTHER_BYTES_MAX / 4;

/// The overhead per fact besides its key and content: its ID, its writer and its log item.
const ENTRY_BYTES: usize = 128;

fn bytes_of(other: &Other) -> usize {
    // A note is about as large as a signal, and is likewise limited only by the number of entries per stream.
    let is_note = notes::KINDS.contains(&other.kind)
        && other.content.len() <= size_of::<JobId>() + notes::TASK_BYTES_MAX;
    if is_note {
        0
    } else {
        ENTRY_BYTES + other.key.len() + other.content.len()
    }
}

/// An extension fact with its stamp.
pub(super) type Carried = (Stamp, Arc<Other>);

/// The extension facts of a replica.
#[derive(Debug, Clone, Default)]
pub(super) struct Others {
    claims: SharedMap<OtherId, Claims<Carried>>,
    by_signal: SharedMap<(SignalId, OtherId, Origin)>,
    by_origin: BTreeMap<Origin, usize>,
    bytes: usize,
}

impl Others {
    /// Returns one origin's value for an ID.
    pub(super) fn get(&self, id: OtherId, origin: Origin) -> Option<&Carried> {
        self.claims.get(id)?.get(origin)
    }

    /// Returns the keys of all entries, sorted.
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

    /// Returns the entries about a signal, in order, starting at `kind`.
    pub(super) fn about(&self, signal: SignalId, kind: u8) -> impl Iterator<Item = Entry> + '_ {
        let least = OtherId { kind, hash: [0; 16] };
        let from = (signal, least, Origin::default());
        let about = self.by_signal.starting_at(from).map(|(key, ())| key);
        about
            .take_while(move |(of, _, _)| *of == signal)
            .map(|(_, id, origin)| Entry::Other(*id, *origin))
    }

    /// Returns the expired entries.
    pub(super) fn faded<'a>(&'a self, now: u64, params: &'a Params) -> impl Iterator<Item = Entry> + 'a {
        let faded = self
            .all()
            .filter(move |(_, _, (_, other))| other.is_faded(now, params));
        faded.map(|(id, origin, _)| Entry::Other(id, origin))
    }

    /// Whether a value fits within the size limits, after subtracting the value that it replaces.
    pub(super) fn has_room(&self, origin: Origin, other: &Other) -> bool {
        let held = self.held_bytes(other.id(), origin);
        let more = bytes_of(other).saturating_sub(held);
        let by_origin = self.by_origin.get(&origin).copied().unwrap_or(0);
        // Tallies leave capacity for the facts that affect runs, such as pins.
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

    /// Merges an origin's value, and returns how it compared with the stored one.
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

    /// Removes one origin's value, and returns its stamp.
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
