//! Per-origin registers: the values that several origins have written for one subject. Each origin's value with the
//! larger stamp wins.

use std::sync::Arc;

use anthill_contracts::id::ScopePath;
use anthill_contracts::knowledge::signal::{FactOrigin, Signal};
use serde::Serialize;

use crate::facts::fact::{ScopeCell, Stamp, Tombstone};

/// A value with a stamp.
pub(super) trait StampedValue: PartialEq {
    /// Returns the value's position among its origin's writes.
    fn stamp(&self) -> Stamp;

    /// Returns a content hash, which breaks the tie between two values with the same stamp.
    fn hash(&self) -> [u8; 32];
}

/// Hashes a value's content.
pub(super) fn content_hash(value: &impl Serialize) -> [u8; 32] {
    let bytes = rmp_serde::to_vec(value).expect("facts are plain data");
    *blake3::hash(&bytes).as_bytes()
}

macro_rules! stamped {
    ($($value:ty as $plain:ty),*) => {
        $(impl StampedValue for (Stamp, $value) {
            fn stamp(&self) -> Stamp {
                self.0
            }

            fn hash(&self) -> [u8; 32] {
                let plain: &$plain = &self.1;
                content_hash(plain)
            }
        })*
    };
}

stamped!(Arc<Signal> as Signal, ScopePath as ScopePath, () as (), Tombstone as Tombstone);

impl StampedValue for ScopeCell {
    fn stamp(&self) -> Stamp {
        self.stamp
    }

    fn hash(&self) -> [u8; 32] {
        content_hash(self)
    }
}

/// The result of comparing a value with the stored one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StampComparison {
    /// The value is newer. Holds the stamp of the replaced value, if there was one.
    Newer(Option<Stamp>),
    /// The value is equal or older.
    Known,
    /// The value differs, but has the same stamp.
    Conflict,
}

/// Each origin's value for one subject, sorted by origin.
#[derive(Debug, Clone)]
pub(super) struct OriginRegisters<T>(Vec<(FactOrigin, T)>);

impl<T> Default for OriginRegisters<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: StampedValue> OriginRegisters<T> {
    /// Returns every claim, in origin order.
    pub(super) fn all(&self) -> &[(FactOrigin, T)] {
        &self.0
    }

    fn position(&self, origin: FactOrigin) -> Result<usize, usize> {
        self.0.binary_search_by_key(&origin, |(of, _)| *of)
    }

    /// Returns one origin's claim.
    pub(super) fn get(&self, origin: FactOrigin) -> Option<&T> {
        self.get_key_value(origin).map(|(_, value)| value)
    }

    /// Returns one origin's claim with the origin.
    pub(super) fn get_key_value(&self, origin: FactOrigin) -> Option<&(FactOrigin, T)> {
        Some(&self.0[self.position(origin).ok()?])
    }

    /// Merges an origin's value. The larger stamp wins, and the larger hash breaks a tie. Returns how the value compared
    /// with the stored one.
    pub(super) fn merge(&mut self, origin: FactOrigin, value: T) -> StampComparison {
        let held = match self.position(origin) {
            Ok(place) => &mut self.0[place].1,
            Err(place) => {
                // Grow slowly, since entries usually have a single claim.
                self.0.reserve_exact(self.0.len() / 2 + 1);
                self.0.insert(place, (origin, value));
                return StampComparison::Newer(None);
            }
        };
        let order = held.stamp().cmp(&value.stamp());
        if order.is_gt() || *held == value {
            return StampComparison::Known;
        }
        let before = held.stamp();
        if order.is_lt() {
            *held = value;
            return StampComparison::Newer(Some(before));
        }
        if held.hash() < value.hash() {
            *held = value;
        }
        StampComparison::Conflict
    }

    pub(super) fn remove(&mut self, origin: FactOrigin) {
        if let Ok(place) = self.position(origin) {
            self.0.remove(place);
        }
    }
}
