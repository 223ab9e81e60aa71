//! Storage for extension facts, which are merged like all other facts.
//!
//! Their total size is limited, because a release cannot judge whether facts of unknown kinds are useful:
//! they must not fill a node, and one origin must not use up the shared limit. An index by signal lets an
//! erasure visit only that signal's facts instead of scanning all of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::id::{JobId, SignalId};
use anthill_contracts::knowledge::signal::FactOrigin;

use super::EntryKey;
use super::claims::{OriginRegisters, StampComparison, StampedValue};
use super::copy_on_write::CowMap;
use crate::facts::fact::{ExtensionFact, ExtensionId, Stamp, TALLY_KIND};
use crate::facts::replica::notes;
use crate::params::Params;

/// Maximum total size of the extension facts in one replica, in bytes. Notes are exempt.
pub const EXTENSION_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum size per origin, in bytes. It takes four malicious origins to crowd out all others.
pub const EXTENSION_BYTES_PER_ORIGIN_MAX: usize = EXTENSION_BYTES_MAX / 4;

/// The overhead per fact besides its key and content: its ID, its writer and its log item.
const ENTRY_BYTES: usize = 128;

fn counted_bytes(fact: &ExtensionFact) -> usize {
    // A note is about as large as a signal, and is likewise limited only by the number of entries per stream.
    let is_note =
        notes::KINDS.contains(&fact.kind) && fact.content.len() <= size_of::<JobId>() + notes::TASK_BYTES_MAX;
    if is_note {
        0
    } else {
        ENTRY_BYTES + fact.key.len() + fact.content.len()
    }
}

/// An extension fact with its stamp.
pub(super) type StampedExtension = (Stamp, Arc<ExtensionFact>);

/// The extension facts of a replica.
#[derive(Debug, Clone, Default)]
pub(super) struct ExtensionTable {
    claims: CowMap<ExtensionId, OriginRegisters<StampedExtension>>,
    by_signal: CowMap<(SignalId, ExtensionId, FactOrigin)>,
    bytes_by_origin: BTreeMap<FactOrigin, usize>,
    bytes: usize,
}

impl ExtensionTable {
    /// Returns one origin's value for an ID.
    pub(super) fn get(&self, id: ExtensionId, origin: FactOrigin) -> Option<&StampedExtension> {
        self.claims.get(id)?.get(origin)
    }

    /// Returns the keys of all entries, sorted.
    pub(super) fn entries(&self) -> impl Iterator<Item = EntryKey> + '_ {
        self.all().map(|(id, origin, _)| EntryKey::Other(id, origin))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (ExtensionId, FactOrigin, &StampedExtension)> {
        self.starting_at(ExtensionId {
            kind: 0,
            hash: [0; 16],
        })
    }

    pub(super) fn starting_at(
        &self,
        first: ExtensionId,
    ) -> impl Iterator<Item = (ExtensionId, FactOrigin, &StampedExtension)> {
        self.claims.starting_at(first).flat_map(|(id, claims)| {
            let claims = claims.all().iter();
            claims.map(|(origin, carried)| (*id, *origin, carried))
        })
    }

    /// Returns the entries about a signal whose kind is `kind` or higher, in order.
    pub(super) fn entries_about(&self, signal: SignalId, kind: u8) -> impl Iterator<Item = EntryKey> + '_ {
        let least = ExtensionId { kind, hash: [0; 16] };
        let from = (signal, least, FactOrigin::default());
        let about = self.by_signal.starting_at(from).map(|(key, ())| key);
        about
            .take_while(move |(of, _, _)| *of == signal)
            .map(|(_, id, origin)| EntryKey::Other(*id, *origin))
    }

    /// Returns the expired entries.
    pub(super) fn expired<'a>(&'a self, now: u64, params: &'a Params) -> impl Iterator<Item = EntryKey> + 'a {
        let faded = self
            .all()
            .filter(move |(_, _, (_, other))| other.is_expired(now, params));
        faded.map(|(id, origin, _)| EntryKey::Other(id, origin))
    }

    /// Whether a value fits within the size limits, after subtracting the value that it replaces.
    pub(super) fn has_capacity(&self, origin: FactOrigin, fact: &ExtensionFact) -> bool {
        let held = self.stored_bytes(fact.id(), origin);
        let more = counted_bytes(fact).saturating_sub(held);
        let by_origin = self.bytes_by_origin.get(&origin).copied().unwrap_or(0);
        // Tallies get a lower limit, which leaves capacity for the facts that affect runs, such as pins.
        let limit = |max: usize| {
            if fact.kind == TALLY_KIND && more > 0 {
                max / 8 * 7
            } else {
                max
            }
        };
        self.bytes + more <= limit(EXTENSION_BYTES_MAX)
            && by_origin + more <= limit(EXTENSION_BYTES_PER_ORIGIN_MAX)
    }

    fn stored_bytes(&self, id: ExtensionId, origin: FactOrigin) -> usize {
        self.get(id, origin).map_or(0, |(_, held)| counted_bytes(held))
    }

    /// Merges an origin's value, and returns how it compared with the stored one.
    pub(super) fn merge(
        &mut self,
        origin: FactOrigin,
        stamp: Stamp,
        fact: &ExtensionFact,
    ) -> StampComparison {
        let id = fact.id();
        let before = self.stored_bytes(id, origin);
        let claims = self.claims.get_or_default(id);
        let order = claims.merge(origin, (stamp, Arc::new(fact.clone())));
        self.update_sizes(origin, before, self.stored_bytes(id, origin));
        if let Some(signal) = fact.about {
            self.by_signal.insert((signal, id, origin));
        }
        order
    }

    fn update_sizes(&mut self, origin: FactOrigin, before: usize, after: usize) {
        self.bytes = self.bytes - before + after;
        let by_origin = self.bytes_by_origin.entry(origin).or_default();
        *by_origin = *by_origin - before + after;
        if *by_origin == 0 {
            self.bytes_by_origin.remove(&origin);
        }
    }

    /// Removes one origin's value, and returns its stamp.
    pub(super) fn remove(&mut self, id: ExtensionId, origin: FactOrigin) -> Option<Stamp> {
        let claims = self.claims.get_mut(id)?;
        let (stamp, other) = claims.get(origin)?.clone();
        claims.remove(origin);
        if claims.all().is_empty() {
            self.claims.remove(id);
        }
        if let Some(signal) = other.about {
            self.by_signal.remove((signal, id, origin));
        }
        self.update_sizes(origin, counted_bytes(&other), 0);
        Some(stamp)
    }
}

impl StampedValue for StampedExtension {
    fn stamp(&self) -> Stamp {
        self.0
    }

    fn hash(&self) -> [u8; 32] {
        super::claims::content_hash(&*self.1)
    }
}

#[cfg(test)]
mod tests;
