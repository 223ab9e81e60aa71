//! Collections whose copies share their content in small pieces, so that copying a replica does not stall its owner. A write
//! copies only the piece that it changes, and only while a copy exists.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};
use std::sync::Arc;

use anthill_contracts::id::SignalId;

/// Elements per piece of a [`SharedVec`].
const PIECE: usize = 16;

/// A vector that only grows.
#[derive(Debug, Clone)]
pub(super) struct SharedVec<T>(Vec<Arc<Vec<T>>>);

impl<T> Default for SharedVec<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Clone> SharedVec<T> {
    pub(super) fn len(&self) -> usize {
        self.0
            .last()
            .map_or(0, |last| (self.0.len() - 1) * PIECE + last.len())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flat_map(|piece| piece.iter())
    }

    pub(super) fn push(&mut self, value: T) {
        match self.0.last_mut() {
            Some(last) if last.len() < PIECE => Arc::make_mut(last).push(value),
            _ => self.0.push(Arc::new(vec![value])),
        }
    }
}

impl<T> Index<usize> for SharedVec<T> {
    type Output = T;

    fn index(&self, place: usize) -> &T {
        &self.0[place / PIECE][place % PIECE]
    }
}

impl<T: Clone> IndexMut<usize> for SharedVec<T> {
    fn index_mut(&mut self, place: usize) -> &mut T {
        &mut Arc::make_mut(&mut self.0[place / PIECE])[place % PIECE]
    }
}

/// An ordered map. IDs are hashes, so their first 12 bits divide it evenly.
#[derive(Debug, Clone, Default)]
pub(super) struct SharedMap<V> {
    pieces: BTreeMap<u16, Arc<Vec<(SignalId, V)>>>,
    len: usize,
}

impl<V: Clone + Default> SharedMap<V> {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(SignalId, V)> {
        self.pieces.values().flat_map(|piece| piece.iter())
    }

    pub(super) fn get(&self, id: SignalId) -> Option<&V> {
        let piece = self.pieces.get(&prefix(id))?;
        Some(&piece[find(piece, id).ok()?].1)
    }

    pub(super) fn get_mut(&mut self, id: SignalId) -> Option<&mut V> {
        let piece = self.pieces.get_mut(&prefix(id))?;
        let place = find(piece, id).ok()?;
        Some(&mut Arc::make_mut(piece)[place].1)
    }

    pub(super) fn get_or_default(&mut self, id: SignalId) -> &mut V {
        let piece = Arc::make_mut(self.pieces.entry(prefix(id)).or_default());
        let place = find(piece, id).unwrap_or_else(|place| {
            piece.insert(place, (id, V::default()));
            self.len += 1;
            place
        });
        &mut piece[place].1
    }

    pub(super) fn remove(&mut self, id: SignalId) {
        if let Some(piece) = self.pieces.get_mut(&prefix(id))
            && let Ok(place) = find(piece, id)
        {
            Arc::make_mut(piece).remove(place);
            self.len -= 1;
        }
    }
}

fn prefix(id: SignalId) -> u16 {
    let [first, second, ..] = *id.as_bytes();
    u16::from_be_bytes([first, second]) >> 4
}

fn find<V>(piece: &[(SignalId, V)], id: SignalId) -> Result<usize, usize> {
    piece.binary_search_by_key(&id, |(id, _)| *id)
}

#[cfg(test)]
mod tests;
