//! Compact storage for evidence cells: 64 bytes each, grouped by key.
//!
//! Cells make up most of a replica, so a key is stored once for all its origins, and an origin is a four-byte number. A
//! single map over (key, origin) would repeat the key for every origin.

use std::collections::HashMap;

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::FactOrigin;

use super::copy_on_write::{CowMap, CowVec};
use super::log::{LogItem, StreamLogs, btree_bytes_per_item};
use crate::facts::fact::{CellKey, EvidenceCell, EvidenceSums, Stamp};

/// Maximum number of origins with evidence for one `CellKey`.
pub const ORIGINS_PER_KEY_MAX: usize = 4_096;

/// Milliseconds are packed into 48 bits: enough until the year 10 889.
const AT_MAX: u64 = (1 << 48) - 1;

/// The in-memory form of a cell.
#[derive(Debug, Clone, Copy)]
pub(super) struct PackedCell {
    seq: u64,
    slow_adv: i64,
    fast_adv: i64,
    /// The time in 48 bits, followed by the regime and the harm count.
    time_and_counts: u64,
    /// The stream's index in `StreamLogs` (24 bits), followed by the era.
    stream_and_era: u32,
    total: u32,
    slow: [u32; 2],
    fast: [u32; 2],
    withheld: [u32; 2],
}

impl PackedCell {
    fn new(stream: u32, cell: &EvidenceCell) -> Self {
        Self {
            seq: cell.stamp.seq,
            slow_adv: cell.slow.adv,
            fast_adv: cell.fast.adv,
            time_and_counts: cell.at.min(AT_MAX) << 16 | u64::from(cell.regime) << 8 | u64::from(cell.harm),
            stream_and_era: stream << 8 | u32::from(cell.era),
            total: cell.total,
            slow: [cell.slow.n, cell.slow.y],
            fast: [cell.fast.n, cell.fast.y],
            withheld: [cell.held_n, cell.held_y],
        }
    }

    const fn stream(&self) -> u32 {
        self.stream_and_era >> 8
    }

    fn unpack(&self, inc: u32) -> EvidenceCell {
        let [.., regime, harm] = self.time_and_counts.to_be_bytes();
        EvidenceCell {
            stamp: Stamp { inc, seq: self.seq },
            at: self.time_and_counts >> 16,
            regime,
            harm,
            total: self.total,
            slow: EvidenceSums {
                n: self.slow[0],
                y: self.slow[1],
                adv: self.slow_adv,
            },
            fast: EvidenceSums {
                n: self.fast[0],
                y: self.fast[1],
                adv: self.fast_adv,
            },
            held_n: self.withheld[0],
            held_y: self.withheld[1],
            era: self.stream_and_era.to_le_bytes()[0],
        }
    }
}

/// The cells of one key, sorted by origin.
#[derive(Debug, Clone)]
struct CellSlot {
    key: CellKey,
    cells: Vec<PackedCell>,
    /// A copy of each cell's stream index. Searching it touches a few cache lines instead of one per cell.
    streams: Vec<u32>,
}

/// The index of an origin's cell in a slot, or the index at which to insert it.
pub(super) type CellPosition = Result<usize, usize>;

/// The evidence cells of all signals.
#[derive(Debug, Clone, Default)]
pub(super) struct CellTable {
    /// Maps each key to its slot, for faster lookups than `by_signal` allows. Empty in a copy for reports.
    index: HashMap<CellKey, u32>,
    slots: CowVec<CellSlot>,
    free: Vec<u32>,
    /// The (signal, slot) pairs in one set, which avoids an allocation per signal.
    by_signal: CowMap<(SignalId, u32)>,
    count: usize,
}

impl CellTable {
    /// Returns a copy that shares the evidence. No cell may be added to it.
    pub(super) fn copy_for_reports(&self) -> Self {
        Self {
            slots: self.slots.clone(),
            by_signal: self.by_signal.clone(),
            count: self.count,
            ..Self::default()
        }
    }

    /// Returns every key, in arbitrary order.
    pub(super) fn keys(&self) -> impl Iterator<Item = &CellKey> {
        let filled = self.slots.iter().filter(|slot| !slot.cells.is_empty());
        filled.map(|slot| &slot.key)
    }

    /// Returns the keys of a signal, sorted.
    pub(super) fn keys_for_signal(&self, signal: SignalId) -> Vec<CellKey> {
        let slots = self.slots_for_signal(signal);
        let mut keys: Vec<CellKey> = slots.map(|slot| self.slots[slot as usize].key).collect();
        keys.sort_unstable();
        keys
    }

    pub(super) const fn len(&self) -> usize {
        self.count
    }

    /// Returns the slot of a key.
    pub(super) fn slot(&self, key: &CellKey) -> Option<u32> {
        if self.index.is_empty() {
            return self
                .slots_for_signal(key.signal)
                .find(|slot| self.slot_key(*slot) == key);
        }
        self.index.get(key).copied()
    }

    /// Returns the cells of a slot, in origin order.
    pub(super) fn cells_in_slot<'a>(
        &'a self,
        slot: Option<u32>,
        logs: &'a StreamLogs,
    ) -> impl ExactSizeIterator<Item = (FactOrigin, EvidenceCell)> + 'a {
        let cells = slot.map_or(&[][..], |slot| &self.slots[slot as usize].cells);
        cells.iter().map(|packed| {
            let stream = logs.at(packed.stream()).stream;
            (stream.origin, packed.unpack(stream.inc))
        })
    }

    pub(super) fn slot_key(&self, slot: u32) -> &CellKey {
        &self.slots[slot as usize].key
    }

    /// Returns one origin's cell in a slot.
    pub(super) fn get(&self, slot: u32, origin: FactOrigin, logs: &StreamLogs) -> Option<EvidenceCell> {
        let cells = &self.slots[slot as usize].cells;
        let place = Self::search(cells, origin, logs).ok()?;
        Some(cells[place].unpack(logs.at(cells[place].stream()).stream.inc))
    }

    /// Searches a slot for the cell of the origin that writes `stream`. The cell may be from another incarnation of that
    /// origin.
    pub(super) fn position(&self, slot: u32, stream: u32, logs: &StreamLogs) -> CellPosition {
        let held = &self.slots[slot as usize];
        match held.streams.iter().position(|number| *number == stream) {
            Some(place) => Ok(place),
            None => Self::search(&held.cells, logs.at(stream).stream.origin, logs),
        }
    }

    /// Returns the cell at an index of a slot.
    pub(super) fn cell_at(&self, slot: u32, place: usize, logs: &StreamLogs) -> EvidenceCell {
        let packed = &self.slots[slot as usize].cells[place];
        packed.unpack(logs.at(packed.stream()).stream.inc)
    }

    fn search(cells: &[PackedCell], origin: FactOrigin, logs: &StreamLogs) -> CellPosition {
        cells.binary_search_by(|packed| logs.at(packed.stream()).stream.origin.cmp(&origin))
    }

    /// Returns the slot of a key, allocating one if necessary.
    pub(super) fn slot_or_insert(&mut self, key: CellKey) -> u32 {
        if let Some(slot) = self.index.get(&key) {
            return *slot;
        }
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(CellSlot {
                key,
                cells: Vec::new(),
                streams: Vec::new(),
            });
            u32::try_from(self.slots.len() - 1).expect("bounded by the entries of all streams")
        });
        self.slots[slot as usize].key = key;
        self.index.insert(key, slot);
        self.by_signal.insert((key.signal, slot));
        slot
    }

    /// Stores a cell at the position that [`CellTable::position`] returned. Returns `false` if the key has too many origins.
    pub(super) fn put(&mut self, slot: u32, place: CellPosition, stream: u32, cell: &EvidenceCell) -> bool {
        let CellSlot { cells, streams, .. } = &mut self.slots[slot as usize];
        let packed = PackedCell::new(stream, cell);
        match place {
            Ok(place) => {
                cells[place] = packed;
                streams[place] = stream;
            }
            Err(_) if cells.len() >= ORIGINS_PER_KEY_MAX => return false,
            Err(place) => {
                if cells.len() == cells.capacity() {
                    // Grow by only an eighth, because these vectors are most of a replica's memory.
                    cells.reserve_exact(cells.len() / 8 + 1);
                    streams.reserve_exact(cells.len() / 8 + 1);
                }
                cells.insert(place, packed);
                streams.insert(place, stream);
                self.count += 1;
            }
        }
        true
    }

    /// Removes and returns the cells of a slot for which `drops` is true. Frees the slot if it becomes empty.
    pub(super) fn remove_if(
        &mut self,
        slot: u32,
        logs: &mut StreamLogs,
        drops: impl Fn(FactOrigin, &EvidenceCell) -> bool,
    ) -> Vec<(FactOrigin, EvidenceCell)> {
        let mut gone = Vec::new();
        let held = &mut self.slots[slot as usize];
        held.cells.retain(|packed| {
            let log = logs.at_mut(packed.stream());
            let cell = packed.unpack(log.stream.inc);
            if !drops(log.stream.origin, &cell) {
                return true;
            }
            log.remove(packed.seq, LogItem::Slot(slot));
            gone.push((log.stream.origin, cell));
            false
        });
        held.streams.clear();
        held.streams.extend(held.cells.iter().map(PackedCell::stream));
        self.count -= gone.len();
        if held.cells.is_empty() {
            self.free_slot(slot);
        }
        gone
    }

    fn free_slot(&mut self, slot: u32) {
        let held = &mut self.slots[slot as usize];
        held.cells = Vec::new();
        held.streams = Vec::new();
        let key = held.key;
        if !self.by_signal.remove((key.signal, slot)) {
            return;
        }
        self.free.push(slot);
        self.index.remove(&key);
    }

    /// Returns every slot that is in use.
    pub(super) fn slots(&self) -> Vec<u32> {
        let mut slots: Vec<u32> = self.by_signal.iter().map(|((_, slot), ())| *slot).collect();
        slots.sort_unstable();
        slots
    }

    /// Returns the slots of a signal.
    pub(super) fn slots_for_signal(&self, signal: SignalId) -> impl Iterator<Item = u32> + '_ {
        let slots = self.by_signal.starting_at((signal, 0));
        slots.map_while(move |((of, slot), ())| (*of == signal).then_some(*slot))
    }

    /// Returns the memory used in bytes, including spare capacity and allocator overhead.
    pub(super) fn memory_bytes(&self) -> usize {
        const ALLOCATION: usize = 16;
        let cells: usize = self.slots.iter().map(|slot| slot.cells.capacity()).sum();
        let streams: usize = self.slots.iter().map(|slot| slot.streams.capacity()).sum();
        let map = self.index.capacity() * 8 / 7 * (size_of::<(CellKey, u32)>() + 1);
        cells * size_of::<PackedCell>()
            + streams * size_of::<u32>()
            + self.slots.len() * size_of::<CellSlot>()
            + self.slots.len() * 2 * ALLOCATION
            + map
            + self.free.capacity() * size_of::<u32>()
            + self.by_signal.len() * btree_bytes_per_item(size_of::<(SignalId, u32)>())
    }
}

#[cfg(test)]
mod tests;
