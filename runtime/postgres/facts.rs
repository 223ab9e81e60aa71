//! The facts of all nodes, from which a node with an empty disk catches up.
//!
//! A cursor is the oldest transaction that was still running at a read. A sequence would skip rows that commit out of order.

use anthill_contracts::id::{JobId, ReceiptId};
use anthill_contracts::ports::cluster::Stored;
use anthill_contracts::ports::knowledge::{ArchiveBatch, ArchivedFact, FactArchive};

use crate::database::Database;

/// Returns the next cursor in every row, and one row without a fact if none has changed.
const READ: &str = "SELECT pg_snapshot_xmin(snapshot)::text::bigint, key, version, value, proof
                    FROM pg_current_snapshot() snapshot LEFT JOIN anthill.facts ON written >= $1::text::xid8";

const WRITE: &str = "SELECT anthill.write_facts($1, $2, $3, $4, $5, $6, $7, $8)";

/// The fact archive of a cluster.
pub struct PgFacts(Database);

impl PgFacts {
    /// Returns the archive in this database.
    pub const fn new(database: Database) -> Self {
        Self(database)
    }
}

impl FactArchive for PgFacts {
    fn read(&self, cursor: u64) -> Stored<'_, (Vec<ArchivedFact>, u64)> {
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

    fn write(&self, batch: ArchiveBatch) -> Stored<'_, bool> {
        Box::pin(async move {
            let ArchiveBatch {
                id,
                facts,
                outcomes,
                is_announced,
            } = &batch;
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

    fn is_counted(&self, job_id: JobId, receipt_id: ReceiptId) -> Stored<'_, bool> {
        Box::pin(async move {
            let sql = "SELECT 1 FROM anthill.outcomes WHERE job_id = $1 AND receipt_id = $2";
            let (job, receipt) = (job_id.as_bytes().as_slice(), receipt_id.as_bytes().as_slice());
            Ok(!self.0.query(sql, &[&job, &receipt]).await?.is_empty())
        })
    }
}

#[cfg(test)]
mod tests;
