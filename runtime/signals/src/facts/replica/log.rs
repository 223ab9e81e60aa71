//! Per-stream logs that index each incarnation's writes by sequence number, the order in which peers request them.
//!
//! A log item refers to the entry whose current value has that sequence number. If the entry is overwritten, its item
//! moves to the new number. A range is thus read by skipping superseded writes, and the cost of a delta is proportional
//! to its size. Streams are numbered, and cells refer to their stream by number.

use std::collections::{BTreeMap, btree_map};

use super::{EntryKey, OriginStream, VersionVector};

/// Maximum number of streams in a replica. Beyond it, facts of unknown streams are rejected.
pub const STREAMS_MAX: usize = 65_536;

/// Streams without live entries are dropped only if the replica has more streams than this.
const IDLE_STREAMS_MAX: usize = 4_096;

/// Evidence that a fact's origin wrote it, such as a signature. The bytes are opaque to this crate.
pub type Proof = Box<[u8]>;

/// A reference to the storage of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogItem {
    /// A cell in this slot of the cell table.
    Slot(u32),
    /// Any other entry.
    Entry(EntryKey),
}

/// The log of one stream.
#[derive(Debug, Clone)]
pub(super) struct StreamLog {
    pub(super) stream: OriginStream,
    /// The stream's index in `StreamLogs`, by which cells refer to it.
    pub(super) number: u32,
    /// The sequence number up to which all writes have been merged.
    pub(super) head: u64,
    /// The time of the stream's latest activity.
    pub(super) last_activity: u64,
    /// Whether this node writes the stream.
    pub(super) is_local: bool,
    /// The sequence numbers on either side of the latest range that the local writer skipped.
    pub(super) last_gap: (u64, u64),
    cells: BTreeMap<u64, u32>,
    other_entries: BTreeMap<u64, EntryKey>,
    /// The proofs of items, by sequence number.
    proofs: BTreeMap<u64, Proof>,
}

impl StreamLog {
    /// Returns the items with sequence numbers above `after` and up to `upto`, oldest first.
    pub(super) fn between(&self, after: u64, upto: u64) -> impl Iterator<Item = (u64, LogItem)> + '_ {
        let from = after.saturating_add(1);
        let upto = upto.max(from);
        let mut cells = self.cells.range(from..=upto).peekable();
        let mut rest = self.other_entries.range(from..=upto).peekable();
        std::iter::from_fn(move || {
            let cell_first = match (cells.peek(), rest.peek()) {
                (Some((a, _)), Some((b, _))) => a <= b,
                (cell, _) => cell.is_some(),
            };
            if cell_first {
                cells.next().map(|(seq, slot)| (*seq, LogItem::Slot(*slot)))
            } else {
                rest.next().map(|(seq, entry)| (*seq, LogItem::Entry(*entry)))
            }
        })
    }

    /// Advances the head to `seq`, and then over any consecutive entries that arrived out of order.
    pub(super) fn advance_to(&mut self, seq: u64) {
        self.head = self.head.max(seq);
        while let Some(next) = self.head.checked_add(1) {
            if !self.cells.contains_key(&next) && !self.other_entries.contains_key(&next) {
                return;
            }
            self.head = next;
        }
    }

    /// Returns the number of entries.
    pub(super) fn len(&self) -> usize {
        self.cells.len() + self.other_entries.len()
    }

    /// Records an entry. Returns `true` if another entry already has this sequence number, which means that the origin
    /// has used it twice.
    pub(super) fn insert(&mut self, seq: u64, item: LogItem) -> bool {
        match item {
            LogItem::Slot(slot) => {
                let before = self.cells.insert(seq, slot);
                before.is_some_and(|held| held != slot) || self.other_entries.contains_key(&seq)
            }
            LogItem::Entry(entry) => {
                let before = self.other_entries.insert(seq, entry);
                before.is_some_and(|held| held != entry) || self.cells.contains_key(&seq)
            }
        }
    }

    /// Removes an item and its proof, if it is the item at `seq`.
    pub(super) fn remove(&mut self, seq: u64, item: LogItem) {
        let is_gone = match item {
            LogItem::Slot(slot) => remove_if_equal(&mut self.cells, seq, &slot),
            LogItem::Entry(entry) => remove_if_equal(&mut self.other_entries, seq, &entry),
        };
        if is_gone {
            self.proofs.remove(&seq);
        }
    }

    /// Returns an item's proof, if it is the only item at `seq`.
    pub(super) fn proof(&self, seq: u64, item: LogItem) -> Option<&Proof> {
        self.proofs.get(&seq).filter(|_| self.is_only_item(seq, item))
    }

    /// Stores an item's proof, which is kept as long as the item is. Returns `false` unless it is the only
    /// item at `seq`.
    pub(super) fn store_proof(&mut self, seq: u64, item: LogItem, proof: Proof) -> bool {
        let stands = self.is_only_item(seq, item);
        if stands {
            self.proofs.insert(seq, proof);
        }
        stands
    }

    /// Drops the proof at `seq`, after a conflicting value has arrived for that number.
    pub(super) fn drop_proof(&mut self, seq: u64) {
        self.proofs.remove(&seq);
    }

    fn is_only_item(&self, seq: u64, item: LogItem) -> bool {
        match item {
            LogItem::Slot(slot) => {
                self.cells.get(&seq) == Some(&slot) && !self.other_entries.contains_key(&seq)
            }
            LogItem::Entry(entry) => {
                self.other_entries.get(&seq) == Some(&entry) && !self.cells.contains_key(&seq)
            }
        }
    }

    /// Estimates the memory used in bytes, assuming that B-tree nodes are at least half full.
    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.cells.len() * btree_bytes_per_item(size_of::<u64>() + size_of::<u32>())
            + self.other_entries.len() * btree_bytes_per_item(size_of::<u64>() + size_of::<EntryKey>())
            + self.proofs.len() * btree_bytes_per_item(size_of::<u64>() + size_of::<Proof>())
            + self.proofs.values().map(|proof| proof.len()).sum::<usize>()
    }
}

/// Removes the item at `seq` if it equals `item`, and returns whether it did.
fn remove_if_equal<T: PartialEq>(items: &mut BTreeMap<u64, T>, seq: u64, item: &T) -> bool {
    match items.entry(seq) {
        btree_map::Entry::Occupied(held) if held.get() == item => {
            held.remove();
            true
        }
        _ => false,
    }
}

/// Estimates a B-tree's memory use per item, for items of `item` bytes. A node has room for 11 items, plus 24 bytes of node
/// and allocator overhead. Inserting in ascending order leaves six items in each node.
pub(super) const fn btree_bytes_per_item(item: usize) -> usize {
    (11 * item + 24).div_ceil(6)
}

/// The logs of all streams, by index and by stream ID.
#[derive(Debug, Clone, Default)]
pub(super) struct StreamLogs {
    all: Vec<StreamLog>,
    numbers: BTreeMap<OriginStream, u32>,
    /// The most recently looked-up stream, cached because facts arrive stream by stream.
    last: Option<(OriginStream, u32)>,
}

impl StreamLogs {
    /// Returns a stream's index, assigning one if necessary. Returns `None` if there are too many streams.
    pub(super) fn intern(&mut self, stream: OriginStream) -> Option<u32> {
        if let Some(number) = self.number(stream) {
            return Some(number);
        }
        // Numbers must fit in the 24 bits that a packed cell has for them.
        let number = u32::try_from(self.all.len())
            .ok()
            .filter(|number| *number < 1 << 24)?;
        if self.numbers.len() >= STREAMS_MAX {
            return None;
        }
        self.all.push(StreamLog {
            stream,
            number,
            head: 0,
            last_activity: 0,
            is_local: false,
            last_gap: (0, 0),
            cells: BTreeMap::new(),
            other_entries: BTreeMap::new(),
            proofs: BTreeMap::new(),
        });
        self.numbers.insert(stream, number);
        Some(number)
    }

    /// Returns a copy with only the streams' IDs and heads.
    pub(super) fn without_entries(&self) -> Self {
        let empty = |log: &StreamLog| StreamLog {
            cells: BTreeMap::new(),
            other_entries: BTreeMap::new(),
            proofs: BTreeMap::new(),
            ..*log
        };
        Self {
            all: self.all.iter().map(empty).collect(),
            numbers: self.numbers.clone(),
            last: None,
        }
    }

    /// Returns a stream's log.
    pub(super) fn find(&self, stream: OriginStream) -> Option<&StreamLog> {
        self.numbers.get(&stream).map(|number| self.at(*number))
    }

    pub(super) fn find_mut(&mut self, stream: OriginStream) -> Option<&mut StreamLog> {
        let number = self.number(stream)?;
        Some(self.at_mut(number))
    }

    /// Returns a stream's log. Creates an empty one only while there are fewer than `IDLE_STREAMS_MAX` streams, because
    /// streams without facts must not use up the capacity that facts need.
    pub(super) fn find_or_insert_idle(&mut self, stream: OriginStream, now: u64) -> Option<&mut StreamLog> {
        if self.number(stream).is_none() && self.numbers.len() < IDLE_STREAMS_MAX {
            let number = self.intern(stream)?;
            self.at_mut(number).last_activity = now;
        }
        self.find_mut(stream)
    }

    fn number(&mut self, stream: OriginStream) -> Option<u32> {
        if let Some((_, number)) = self.last.filter(|(last, _)| *last == stream) {
            return Some(number);
        }
        let number = *self.numbers.get(&stream)?;
        self.last = Some((stream, number));
        Some(number)
    }

    pub(super) fn at(&self, number: u32) -> &StreamLog {
        &self.all[number as usize]
    }

    pub(super) fn at_mut(&mut self, number: u32) -> &mut StreamLog {
        &mut self.all[number as usize]
    }

    /// Returns the logs, ordered by origin and incarnation.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &StreamLog> {
        self.numbers.values().map(|number| self.at(*number))
    }

    /// Returns the version vector.
    pub(super) fn versions(&self) -> VersionVector {
        let come_to = self.iter().filter(|log| log.head > 0);
        come_to.map(|log| (log.stream, log.head)).collect()
    }

    /// Drops the empty streams that have been inactive since `before`, if there are many streams. Their indexes stay
    /// allocated until the replica is reloaded, because cells refer to streams by index.
    pub(super) fn prune_idle(&mut self, before: u64) {
        if self.numbers.len() <= IDLE_STREAMS_MAX {
            return;
        }
        self.last = None;
        let logs = &self.all;
        self.numbers.retain(|_, number| {
            let log = &logs[*number as usize];
            log.len() > 0 || log.last_activity >= before
        });
    }

    /// Estimates the memory used, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.all.iter().map(StreamLog::memory_bytes).sum::<usize>()
            + self.numbers.len() * 2 * size_of::<(OriginStream, u32)>()
    }
}

#[cfg(test)]
mod tests;
