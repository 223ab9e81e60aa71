//! An in-memory knowledge store, for nodes that need no persistence.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use anthill_contracts::id::ReceiptId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::knowledge::{
    FactRow, KnowledgeBatch, KnowledgeError, KnowledgeStore, ReceiptRow,
};
use futures::future::BoxFuture;

/// A knowledge store that lasts only as long as the process. Nodes that share it through an `Arc` see each other's
/// data.
#[derive(Debug, Default)]
pub struct MemoryKnowledge {
    rows: Mutex<KnowledgeRows>,
}

#[derive(Debug, Default)]
struct KnowledgeRows {
    facts: BTreeMap<Vec<u8>, Vec<u8>>,
    receipts: BTreeMap<ReceiptId, ReceiptRow>,
}

impl MemoryKnowledge {
    fn with_rows<T>(&self, look: impl FnOnce(&mut KnowledgeRows) -> T) -> T {
        look(&mut self.rows.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl KnowledgeRows {
    fn commit(&mut self, batch: KnowledgeBatch) {
        for row in batch.facts {
            match row.value {
                Some(value) => {
                    self.facts.insert(row.key, value);
                }
                None => {
                    self.facts.remove(&row.key);
                }
            }
        }
        for issued in batch.issued {
            self.receipts.entry(issued.receipt_id).or_insert(issued);
        }
        for (receipt_id, conclusion) in batch.concluded {
            if let Some(row) = self.receipts.get_mut(&receipt_id) {
                row.conclusion.get_or_insert(conclusion);
            }
        }
        for (receipt_id, conclusion) in batch.revised {
            if let Some(row) = self.receipts.get_mut(&receipt_id) {
                row.conclusion = Some(conclusion);
            }
        }
        for new in batch.replaced {
            if let Some(row) = self.receipts.get_mut(&new.receipt_id) {
                row.receipt = new.receipt;
            }
        }
        for receipt_id in &batch.forgotten {
            self.receipts.remove(receipt_id);
        }
    }

    fn facts(&self) -> Vec<FactRow> {
        let row = |(key, value): (&Vec<u8>, &Vec<u8>)| FactRow {
            key: key.clone(),
            value: Some(value.clone()),
        };
        self.facts.iter().map(row).collect()
    }

    fn receipts_since(&self, from: Timestamp, rows_max: usize) -> Vec<ReceiptRow> {
        let mut rows: Vec<ReceiptRow> = self
            .receipts
            .values()
            .filter(|row| row.at >= from)
            .cloned()
            .collect();
        rows.sort_by_key(|row| (row.at, row.receipt_id));
        rows.truncate(rows_max);
        rows
    }
}

impl KnowledgeStore for MemoryKnowledge {
    fn load_facts(&self) -> BoxFuture<'_, Result<Vec<FactRow>, KnowledgeError>> {
        Box::pin(async move { Ok(self.with_rows(|rows| rows.facts())) })
    }

    fn receipt(&self, receipt_id: ReceiptId) -> BoxFuture<'_, Result<Option<ReceiptRow>, KnowledgeError>> {
        Box::pin(async move { Ok(self.with_rows(|rows| rows.receipts.get(&receipt_id).cloned())) })
    }

    fn receipts_since(
        &self,
        from: Timestamp,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ReceiptRow>, KnowledgeError>> {
        Box::pin(async move { Ok(self.with_rows(|rows| rows.receipts_since(from, rows_max))) })
    }

    fn open_receipts(
        &self,
        from: Timestamp,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ReceiptRow>, KnowledgeError>> {
        Box::pin(async move {
            let mut rows = self.with_rows(|rows| rows.receipts_since(from, usize::MAX));
            rows.retain(|row| row.conclusion.is_none() && !row.receipt_id.is_external());
            rows.reverse();
            rows.truncate(rows_max);
            Ok(rows)
        })
    }

    fn commit(&self, batch: KnowledgeBatch) -> BoxFuture<'_, Result<(), KnowledgeError>> {
        // Apply the batch now rather than on the first poll, so that batches commit in call order.
        self.with_rows(|rows| rows.commit(batch));
        Box::pin(async { Ok(()) })
    }

    fn close(&self) -> Result<(), KnowledgeError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
