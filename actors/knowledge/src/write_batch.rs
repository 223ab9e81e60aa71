//! Group commit for the knowledge store: rows accumulate in one batch while the previous batch is being written.
//!
//! At most one batch is in flight, so batches become durable in order with any store, and everything queued meanwhile
//! shares the next sync. Each waiter is called when its batch is durable.
//!
//! A batch that holds only the snapshots and receipts of jobs is written without a sync. A job's journal has its receipts too, and a
//! job that loses its snapshot in a power failure continues with current knowledge.

use std::collections::BTreeMap;

use anthill_contracts::id::ReceiptId;
use anthill_contracts::ports::knowledge::{FactRow, KnowledgeBatch, KnowledgeError, ReceiptRow};

/// A callback that runs when a batch is durable or has failed.
pub(super) type Waiter = Box<dyn FnOnce(Result<(), KnowledgeError>) + Send>;

/// The pending writes, and the callbacks that wait for them.
#[derive(Default)]
pub(super) struct WriteBatch {
    facts: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    issued: Vec<ReceiptRow>,
    concluded: Vec<(ReceiptId, Vec<u8>)>,
    revised: Vec<(ReceiptId, Vec<u8>)>,
    forgotten: Vec<ReceiptId>,
    waiters: Vec<Waiter>,
    needs_sync: bool,
    in_flight: bool,
}

impl WriteBatch {
    /// Queues a row, or its deletion if `value` is `None`. The last value for a key wins.
    pub(super) fn put(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        self.needs_sync = true;
        self.put_unsynced(key, value);
    }

    /// Like [`Self::put`], but the row alone causes no sync.
    pub(super) fn put_unsynced(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        self.facts.insert(key, value);
    }

    /// Queues a newly issued receipt.
    pub(super) fn add_receipt(&mut self, row: ReceiptRow) {
        self.issued.push(row);
    }

    /// Queues the conclusion of a receipt's run.
    pub(super) fn add_conclusion(&mut self, receipt_id: ReceiptId, conclusion: Vec<u8>) {
        self.concluded.push((receipt_id, conclusion));
    }

    /// Queues a conclusion that replaces the stored one.
    pub(super) fn replace_conclusion(&mut self, receipt_id: ReceiptId, conclusion: Vec<u8>) {
        self.revised.push((receipt_id, conclusion));
    }

    /// Queues receipts for deletion.
    pub(super) fn delete_receipts(&mut self, receipts: Vec<ReceiptId>) {
        self.forgotten.extend(receipts);
    }

    /// Registers a callback for when everything queued so far has been written, and synced if `needs_sync` is set.
    pub(super) fn add_waiter(&mut self, waiter: Waiter, needs_sync: bool) {
        self.needs_sync |= needs_sync;
        self.waiters.push(waiter);
    }

    /// Takes the pending batch and marks it as in flight. Returns it with its waiters and whether it needs a sync,
    /// or `None` if it is empty or another is in flight.
    pub(super) fn start_write(&mut self) -> Option<(KnowledgeBatch, Vec<Waiter>, bool)> {
        let is_empty = self.facts.is_empty()
            && self.issued.is_empty()
            && self.concluded.is_empty()
            && self.revised.is_empty()
            && self.forgotten.is_empty()
            && self.waiters.is_empty();
        if self.in_flight || is_empty {
            return None;
        }
        self.in_flight = true;
        let facts = std::mem::take(&mut self.facts);
        let batch = KnowledgeBatch {
            facts: facts
                .into_iter()
                .map(|(key, value)| FactRow { key, value })
                .collect(),
            issued: std::mem::take(&mut self.issued),
            concluded: std::mem::take(&mut self.concluded),
            revised: std::mem::take(&mut self.revised),
            forgotten: std::mem::take(&mut self.forgotten),
            ..KnowledgeBatch::default()
        };
        let changes_receipts =
            !(batch.concluded.is_empty() && batch.revised.is_empty() && batch.forgotten.is_empty());
        let needs_sync = std::mem::take(&mut self.needs_sync) || changes_receipts;
        Some((batch, std::mem::take(&mut self.waiters), needs_sync))
    }

    /// Marks the in-flight batch as finished, whether or not it succeeded.
    pub(super) const fn finish_write(&mut self) {
        self.in_flight = false;
    }
}
