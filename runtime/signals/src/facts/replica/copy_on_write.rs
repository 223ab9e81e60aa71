//! Chunked copy-on-write collections, so that cloning a replica does not stall the actor that owns it. A write copies only
//! the chunk that it changes, and only while a clone shares it.

use std::ops::{Index, IndexMut};
use std::sync::Arc;

/// Elements per chunk of a [`CowVec`].
const CHUNK_LEN: usize = 16;

/// A copy-on-write vector that only grows.
#[derive(Debug, Clone)]
pub(super) struct CowVec<T>(Vec<Arc<Vec<T>>>);

impl<T> Default for CowVec<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Clone> CowVec<T> {
    pub(super) fn len(&self) -> usize {
        self.0
            .last()
            .map_or(0, |last| (self.0.len() - 1) * CHUNK_LEN + last.len())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flat_map(|piece| piece.iter())
    }

    pub(super) fn push(&mut self, value: T) {
        match self.0.last_mut() {
            Some(last) if last.len() < CHUNK_LEN => Arc::make_mut(last).push(value),
            _ => self.0.push(Arc::new(vec![value])),
        }
    }
}

impl<T> Index<usize> for CowVec<T> {
    type Output = T;

    fn index(&self, place: usize) -> &T {
        &self.0[place / CHUNK_LEN][place % CHUNK_LEN]
    }
}

impl<T: Clone> IndexMut<usize> for CowVec<T> {
    fn index_mut(&mut self, place: usize) -> &mut T {
        &mut Arc::make_mut(&mut self.0[place / CHUNK_LEN])[place % CHUNK_LEN]
    }
}

/// A chunk of a [`CowMap`] is split when it reaches this many entries.
const MAP_CHUNK_MAX: usize = if cfg!(test) { 4 } else { 128 };

type MapChunk<K, V> = Arc<Vec<(K, V)>>;

/// A copy-on-write ordered map, or an ordered set if `V` is `()`.
#[derive(Debug, Clone)]
pub(super) struct CowMap<K, V = ()> {
    /// Each chunk with the lower bound of its keys. Keys below all bounds belong in the first chunk.
    chunks: Vec<(K, MapChunk<K, V>)>,
    len: usize,
}

impl<K, V> Default for CowMap<K, V> {
    fn default() -> Self {
        Self {
            chunks: Vec::new(),
            len: 0,
        }
    }
}

impl<K: Ord + Copy, V: Clone + Default> CowMap<K, V> {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.chunks.iter().flat_map(|(_, piece)| piece.iter())
    }

    /// Returns the entries starting at `key`.
    pub(super) fn starting_at(&self, key: K) -> impl Iterator<Item = &(K, V)> {
        let (piece, Ok(mut skipped) | Err(mut skipped)) = self.find(key);
        self.chunks[piece..]
            .iter()
            .flat_map(move |(_, piece)| &piece[std::mem::take(&mut skipped)..])
    }

    pub(super) fn get(&self, key: K) -> Option<&V> {
        let (piece, place) = self.find(key);
        place.ok().map(|place| &self.chunks[piece].1[place].1)
    }

    pub(super) fn get_mut(&mut self, key: K) -> Option<&mut V> {
        let (piece, place) = self.find(key);
        place
            .ok()
            .map(|place| &mut Arc::make_mut(&mut self.chunks[piece].1)[place].1)
    }

    pub(super) fn get_or_default(&mut self, key: K) -> &mut V {
        self.insert(key);
        self.get_mut(key).expect("it was just inserted")
    }

    /// Adds a key with the default value, unless it is present.
    pub(super) fn insert(&mut self, key: K) {
        let (piece, Err(place)) = self.find(key) else {
            return;
        };
        if self.chunks.is_empty() {
            self.chunks.push((key, Arc::default()));
        }
        let (least, entries) = &mut self.chunks[piece];
        *least = key.min(*least);
        let entries = Arc::make_mut(entries);
        entries.insert(place, (key, V::default()));
        self.len += 1;
        if entries.len() == MAP_CHUNK_MAX {
            let upper = entries.split_off(MAP_CHUNK_MAX / 2);
            self.chunks.insert(piece + 1, (upper[0].0, Arc::new(upper)));
        }
    }

    /// Removes a key, and returns whether it was present.
    pub(super) fn remove(&mut self, key: K) -> bool {
        let (piece, Ok(place)) = self.find(key) else {
            return false;
        };
        let entries = Arc::make_mut(&mut self.chunks[piece].1);
        entries.remove(place);
        if entries.is_empty() {
            self.chunks.remove(piece);
        }
        self.len -= 1;
        true
    }

    fn find(&self, key: K) -> (usize, Result<usize, usize>) {
        let piece = self
            .chunks
            .partition_point(|(least, _)| *least <= key)
            .saturating_sub(1);
        let place = self.chunks.get(piece).map_or(Err(0), |(_, entries)| {
            entries.binary_search_by(|(held, _)| held.cmp(&key))
        });
        (piece, place)
    }
}

#[cfg(test)]
mod tests;
