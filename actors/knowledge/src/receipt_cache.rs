//! A cache of recent receipts. Most requests for a receipt arrive soon after it is issued, and need no store lookup.

use std::collections::{HashMap, VecDeque};

use anthill_contracts::id::ReceiptId;
use anthill_contracts::knowledge::signal::Receipt;

use super::KnowledgeHandle;
use super::persistence::ConclusionRow;

/// The capacity of the cache. It exceeds the mailbox's capacity so that an entry cannot be evicted while the result of an
/// older store lookup is still waiting in the mailbox.
const RECENT_MAX: usize = 4 * KnowledgeHandle::WAITING_MAX;

/// Recent receipts, each with whether its run has concluded.
#[derive(Default)]
pub(super) struct ReceiptCache {
    pub(super) receipts: HashMap<ReceiptId, (Receipt, bool)>,
    order: VecDeque<ReceiptId>,
    /// The most recent conclusions, which a store read may not reflect yet. Each is paired with the number of
    /// times that its ID occurs in `written`.
    conclusions: HashMap<ReceiptId, (ConclusionRow, usize)>,
    written: VecDeque<ReceiptId>,
}

impl ReceiptCache {
    pub(super) fn conclusion(&self, id: ReceiptId) -> Option<&ConclusionRow> {
        self.conclusions.get(&id).map(|(row, _)| row)
    }

    pub(super) fn put_conclusion(&mut self, id: ReceiptId, row: ConclusionRow) {
        if let Some((_, is_concluded)) = self.receipts.get_mut(&id) {
            *is_concluded = true;
        }
        let writes = self.conclusions.get(&id).map_or(0, |(_, writes)| *writes);
        self.conclusions.insert(id, (row, writes + 1));
        self.written.push_back(id);
        if self.written.len() > RECENT_MAX
            && let Some(oldest) = self.written.pop_front()
            && let Some((_, writes)) = self.conclusions.get_mut(&oldest)
        {
            *writes -= 1;
            if *writes == 0 {
                self.conclusions.remove(&oldest);
            }
        }
    }

    pub(super) fn put(&mut self, receipt: Receipt, is_concluded: bool) {
        let id = receipt.receipt_id;
        if self.receipts.insert(id, (receipt, is_concluded)).is_none() {
            self.order.push_back(id);
        }
        if self.order.len() > RECENT_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.receipts.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests;
