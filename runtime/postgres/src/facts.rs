//! The archive of all nodes' facts, from which a node with an empty disk catches up.
//!
//! A cursor is the id of the oldest transaction that was still running at the time of a read. A sequence
//! number is not used, because it would skip rows that commit out of order.

use anthill_contracts::id::{JobId, ReceiptId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::StoreFuture;
use anthill_contracts::ports::knowledge::{ArchiveBatch, ArchivedFact, FactArchive, ReceiptRow};
use anthill_contracts::ports::store::StoreError;

use crate::database::Database;

/// Selects the facts written since a cursor. Every row includes the next cursor. If no fact has changed,
/// there is one row without a fact.
const READ: &str = "SELECT pg_snapshot_xmin(snapshot)::text::bigint, key, version, value, proof
                    FROM pg_current_snapshot() snapshot LEFT JOIN anthill.facts ON written >= $1::text::xid8";

const WRITE: &str = "SELECT anthill.write_facts($1, $2, $3, $4, $5, $6, $7, $8)";

/// Inserts and deletes receipts. It also deletes a limited number of expired ones, skipping rows that another
/// node has locked, so that a recall never waits long.
const WRITE_RECEIPTS: &str = "
    WITH deleted AS (
        DELETE FROM anthill.receipts WHERE receipt_id = ANY ($5::bytea[] || ARRAY (
            SELECT receipt_id FROM anthill.receipts WHERE at < $6 ORDER BY at LIMIT 2000 FOR UPDATE SKIP LOCKED)))
    INSERT INTO anthill.receipts SELECT * FROM unnest($1::bytea[], $2::bytea[], $3::bigint[], $4::bytea[]) r (id, job, at, receipt)
    WHERE id <> ALL ($5) ORDER BY id ON CONFLICT DO NOTHING";

/// The fact archive of a cluster.
pub struct PgFacts(Database);

impl PgFacts {
    pub const fn new(database: Database) -> Self {
        Self(database)
    }

    async fn write_receipts(&self, batch: &ArchiveBatch) -> Result<(), StoreError> {
        let rows = || batch.receipts.iter();
        let ids: Vec<&[u8]> = rows().map(|(_, row)| &row.receipt_id.as_bytes()[..]).collect();
        let jobs: Vec<&[u8]> = rows().map(|(job_id, _)| &job_id.as_bytes()[..]).collect();
        let times: Vec<i64> = rows().map(|(_, row)| row.at.0.cast_signed()).collect();
        let receipts: Vec<&[u8]> = rows().map(|(_, row)| &*row.receipt).collect();
        let forgotten: Vec<&[u8]> = batch.forgotten.iter().map(|id| &id.as_bytes()[..]).collect();
        let before = batch.expired_before.0.cast_signed();
        self.0
            .query(
                WRITE_RECEIPTS,
                &[&ids, &jobs, &times, &receipts, &forgotten, &before],
            )
            .await?;
        Ok(())
    }
}

impl FactArchive for PgFacts {
    fn read(&self, cursor: u64) -> StoreFuture<'_, (Vec<ArchivedFact>, u64)> {
        Box::pin(async move {
            let rows = self.0.query(READ, &[&cursor.cast_signed()]).await?;
            let next = rows.first().map(|row| row.get::<_, i64>(0).cast_unsigned());
            let facts = rows.into_iter().filter_map(|row| {
                Some(ArchivedFact {
                    key: row.get::<_, Option<_>>(1)?,
                    version: row.get(2),
                    value: row.get(3),
                    proof: row.get(4),
                })
            });
            Ok((facts.collect(), next.unwrap_or(cursor)))
        })
    }

    fn write(&self, batch: ArchiveBatch) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            let ArchiveBatch {
                id,
                facts,
                outcomes,
                is_announced,
                ..
            } = &batch;
            if !batch.receipts.is_empty() || !batch.forgotten.is_empty() {
                self.write_receipts(&batch).await?;
                if facts.is_empty() && outcomes.is_empty() {
                    return Ok(true);
                }
            }
            let ids = outcomes.iter();
            let (jobs, receipts): (Vec<&[u8]>, Vec<&[u8]>) = ids
                .map(|(job, receipt)| (job.as_bytes().as_slice(), receipt.as_bytes().as_slice()))
                .unzip();
            let keys: Vec<&[u8]> = facts.iter().map(|fact| &*fact.key).collect();
            let versions: Vec<&[u8]> = facts.iter().map(|fact| &*fact.version).collect();
            let values: Vec<Option<&[u8]>> = facts.iter().map(|fact| fact.value.as_deref()).collect();
            let proofs: Vec<Option<&[u8]>> = facts.iter().map(|fact| fact.proof.as_deref()).collect();
            let rows = self
                .0
                .query(
                    WRITE,
                    &[
                        id,
                        &jobs,
                        &receipts,
                        &keys,
                        &versions,
                        &values,
                        &proofs,
                        is_announced,
                    ],
                )
                .await?;
            Ok(rows.iter().any(|row| row.get(0)))
        })
    }

    fn receipt(&self, receipt_id: ReceiptId) -> StoreFuture<'_, Option<ReceiptRow>> {
        Box::pin(async move {
            let sql = "SELECT at, receipt FROM anthill.receipts WHERE receipt_id = $1";
            let rows = self.0.query(sql, &[&receipt_id.as_bytes().as_slice()]).await?;
            Ok(rows.first().map(|row| ReceiptRow {
                receipt_id,
                at: Timestamp(row.get::<_, i64>(0).cast_unsigned()),
                receipt: row.get(1),
                conclusion: None,
            }))
        })
    }

    fn receipts_after(&self, last: Option<ReceiptId>) -> StoreFuture<'_, Vec<ReceiptRow>> {
        Box::pin(async move {
            let sql = "SELECT receipt_id, at, receipt FROM anthill.receipts WHERE receipt_id > $1 ORDER BY 1 LIMIT 1000";
            let last = last.map_or_else(Vec::new, |id| id.as_bytes().to_vec());
            let rows = self.0.query(sql, &[&last]).await?;
            let receipts = rows.iter().filter_map(|row| {
                Some(ReceiptRow {
                    receipt_id: ReceiptId::from_bytes(row.get::<_, &[u8]>(0).try_into().ok()?),
                    at: Timestamp(row.get::<_, i64>(1).cast_unsigned()),
                    receipt: row.get(2),
                    conclusion: None,
                })
            });
            Ok(receipts.collect())
        })
    }

    fn is_counted(&self, job_id: JobId, receipt_id: ReceiptId) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            let sql = "SELECT 1 FROM anthill.outcomes WHERE job_id = $1 AND receipt_id = $2";
            let job = job_id.as_bytes().as_slice();
            let receipt = receipt_id.as_bytes().as_slice();
            Ok(!self.0.query(sql, &[&job, &receipt]).await?.is_empty())
        })
    }
}

#[cfg(test)]
mod tests;
