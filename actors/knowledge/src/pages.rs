//! Paginated iteration over a store's receipts, of which there may be millions.

use anthill_contracts::id::ReceiptId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::knowledge::{KnowledgeError, KnowledgeStore, ReceiptRow};

/// The number of receipts that are read or deleted at a time, so that lookups for runs are served in between.
const PAGE_ROWS: usize = 250;

/// A cursor over all receipts, oldest first. Concurrent deletions never make it skip a remaining receipt.
pub(super) struct ReceiptPages<'a> {
    store: &'a dyn KnowledgeStore,
    /// The last receipt returned.
    last: Option<(Timestamp, ReceiptId)>,
    /// The number of returned receipts with the same timestamp as `last`. The next query returns these again.
    ties: usize,
}

impl<'a> ReceiptPages<'a> {
    pub(super) fn new(store: &'a dyn KnowledgeStore) -> Self {
        Self {
            store,
            last: None,
            ties: 0,
        }
    }

    /// Returns the next page, or `None` at the end.
    pub(super) async fn next_page(&mut self) -> Result<Option<Vec<ReceiptRow>>, KnowledgeError> {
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
