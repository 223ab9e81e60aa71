//! All receipts of a store, page by page: there may be millions.

use anthill_contracts::id::ReceiptId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::knowledge::{KnowledgeError, KnowledgeStore, ReceiptRow};

/// Receipts that are read, and removed, at once. Runs that wait for their own receipts come in between.
const PAGE_ROWS: usize = 250;

/// A walk over all receipts, the oldest first. It misses none that stays, whatever is removed meanwhile.
pub(super) struct Pages<'a> {
    store: &'a dyn KnowledgeStore,
    /// The last one that was answered.
    last: Option<(Timestamp, ReceiptId)>,
    /// How many of its millisecond were answered: the store begins a list with all of these.
    ties: usize,
}

impl<'a> Pages<'a> {
    /// From the first one on.
    pub(super) fn of(store: &'a dyn KnowledgeStore) -> Self {
        Self {
            store,
            last: None,
            ties: 0,
        }
    }

    /// The next ones; nothing behind the last.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<ReceiptRow>>, KnowledgeError> {
        let from = self.last.map_or(Timestamp(0), |(at, _)| at);
        let mut rows = self.store.receipts_since(from, self.ties + PAGE_ROWS).await?;
        let Some(last) = rows.last().map(|row| (row.at, row.receipt_id)) else {
            return Ok(None);
        };
        self.ties = rows.iter().filter(|row| row.at == last.0).count();
        rows.retain(|row| Some((row.at, row.receipt_id)) > self.last);
        self.last = self.last.max(Some(last));
        Ok(Some(rows).filter(|rows| !rows.is_empty()))
    }
}
