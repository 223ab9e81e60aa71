//! Blob compression and reads, and garbage collection after jobs are removed.

use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::JobId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{ReclaimedStorage, StoreError};
use anthill_store::blob_codec::{BlobEncoding, check_length, compress, decode_blob};

use crate::Database;
use crate::columns::{bigint, job_id_param, read_u64, single_row};

/// Bytes above which compression and hashing run on the blocking pool.
const INLINE_BYTES_MAX: usize = 32 * 1024;

/// A blob that is ready to be inserted.
#[derive(Debug, Clone)]
pub(super) struct PackedBlob {
    pub(super) blob: Blob,
    compressed: Option<Arc<[u8]>>,
}

impl PackedBlob {
    pub(super) async fn new(blob: Blob) -> Result<Self, StoreError> {
        let bytes = blob.bytes().len();
        check_length(bytes)?;
        run_cpu_work(bytes, move || {
            let compressed = compress(blob.bytes()).map(Arc::from);
            Ok(Self { blob, compressed })
        })
        .await
    }

    pub(super) fn body(&self) -> &[u8] {
        self.compressed.as_deref().unwrap_or(self.blob.bytes())
    }
}

/// Reads a blob and checks it against its digest.
pub(super) async fn read(db: &Database, digest: Digest) -> Result<Blob, StoreError> {
    let sql = "SELECT bytes, body FROM anthill.blobs WHERE digest = $1";
    let rows = db.query(sql, &[&digest.as_bytes().as_slice()]).await?;
    let row = rows.first().ok_or(StoreError::NoBlob { digest })?;
    let bytes = usize::try_from(read_u64(row, 0)).unwrap_or(usize::MAX);
    let body: Vec<u8> = row.get(1);
    let packing = if body.len() < bytes {
        BlobEncoding::Zstd
    } else {
        BlobEncoding::Plain
    };
    run_cpu_work(bytes, move || decode_blob(digest, body, packing, bytes)).await
}

/// Deletes the blobs that only removed jobs reference. The spending of removed jobs since `month` is retained as one sum per
/// tenant and hour.
pub(super) async fn sweep(db: &Database, month: Timestamp) -> Result<ReclaimedStorage, StoreError> {
    let sql = "WITH gone AS (
                   DELETE FROM anthill.spending s
                   WHERE (hour < $1 OR job_id <> '') AND NOT EXISTS (SELECT FROM anthill.journals j WHERE j.job_id = s.job_id)
                   RETURNING *)
               INSERT INTO anthill.spending AS s
               SELECT '', hour, tenant, anthill.sum_costs(costs) FROM gone WHERE hour >= $1 GROUP BY hour, tenant
               ON CONFLICT (job_id, hour, tenant) DO UPDATE SET costs = anthill.add_costs(s.costs, excluded.costs)";
    db.execute(sql, &[&bigint(month.0)]).await?;
    let sql = "DELETE FROM anthill.spending_totals WHERE hour < $1 AND 0 = ALL (costs)";
    db.execute(sql, &[&bigint(month.0)]).await?;
    let mut freed = ReclaimedStorage::default();
    loop {
        let rows = db.query("SELECT * FROM anthill.sweep()", &[]).await?;
        if read_u64(single_row(&rows), 0) == 0 {
            return Ok(freed);
        }
        freed.bodies += read_u64(single_row(&rows), 1);
        freed.bytes += read_u64(single_row(&rows), 2);
    }
}

/// Returns what a sweep would free after the removal of these jobs.
pub(super) async fn would_free(db: &Database, jobs: &[JobId]) -> Result<ReclaimedStorage, StoreError> {
    // Each link of a blob chain references its predecessor, so the query follows the chains recursively.
    let sql = "WITH RECURSIVE going AS (SELECT DISTINCT unnest($1) AS job_id), candidates AS (
                   SELECT digest FROM anthill.released WHERE digest IS NOT NULL
                   UNION SELECT digest FROM anthill.blob_references JOIN going USING (job_id)
                   UNION SELECT r.digest FROM anthill.blob_references r JOIN candidates c ON r.job_id = c.digest
               ), kept AS (
                   SELECT digest FROM candidates c WHERE EXISTS (
                       SELECT FROM anthill.blob_references r
                       WHERE r.digest = c.digest AND NOT EXISTS (SELECT FROM going g WHERE g.job_id = r.job_id)
                           AND NOT EXISTS (SELECT FROM candidates link WHERE link.digest = r.job_id))
                   UNION SELECT r.digest FROM anthill.blob_references r JOIN kept k ON r.job_id = k.digest)
               SELECT count(*), (coalesce(sum(length(body)), 0) + (SELECT coalesce(sum(bytes), 0) FROM anthill.released)
                   + (SELECT coalesce(sum(length(body)), 0) FROM anthill.frames JOIN going USING (job_id)))::bigint
               FROM (SELECT digest FROM candidates EXCEPT SELECT digest FROM kept) freed JOIN anthill.blobs USING (digest)";
    let rows = db
        .query(sql, &[&jobs.iter().map(job_id_param).collect::<Vec<_>>()])
        .await?;
    Ok(ReclaimedStorage {
        bodies: read_u64(single_row(&rows), 0),
        bytes: read_u64(single_row(&rows), 1),
    })
}

/// Runs `work` inline, or on the blocking pool if `bytes` is large.
async fn run_cpu_work<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    if bytes <= INLINE_BYTES_MAX {
        return work();
    }
    let outcome = tokio::task::spawn_blocking(work).await;
    outcome.unwrap_or_else(|error| {
        Err(StoreError::Stopped {
            detail: error.to_string(),
        })
    })
}
