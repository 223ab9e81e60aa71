//! Garbage collection for removed jobs: deletes their frames, and the blobs that no other journal references.
//!
//! Jobs share blobs by content, so a blob is deleted only after all journals have been scanned. A reader scans while
//! appends continue, and the writer deletes in small batches between them. Two tables let the work survive a crash:
//! `removed` lists the jobs whose frames still exist, and `released` the blobs that those frames referenced. An append
//! that references a blob removes it from `released` in the same transaction, so a blob that is reused during the scan
//! survives.
//!
//! Reference counts are not used, because every append would have to write them, and one wrong count would lose a blob.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::chain::predecessor;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::store::{ReclaimedStorage, StoreError};
use anthill_contracts::stored;
use rusqlite::{Connection, ErrorCode};

use crate::encoding::decode_events;
use crate::sqlite::blobs::{self, BlobFolder};
use crate::sqlite::failure::{read_failure, stopped_error, write_failure};
use crate::sqlite::packing::unpack_frame;
use crate::sqlite::schema::{self, SEQ_BITS};
use crate::sqlite::{frames, leases};

/// Maximum number of frames or blobs in one batch.
const BATCH_ROWS: usize = 256;

/// A batch ends once its frames or blobs reach this size.
const BATCH_BYTES: u64 = 1024 * 1024;

/// Maximum number of bundles whose file lists are cached.
const CACHED_BUNDLES_MAX: usize = 1024;

/// Maximum number of visited blob chain links that are remembered.
const VISITED_LINKS_MAX: usize = 200_000;

/// Bytes that deleting a row adds to the write-ahead log: one page of a table or an index.
const ROW_LOG_BYTES: u64 = 4096;

/// A batch of rows that the writer deletes in one transaction.
#[derive(Debug, Clone)]
pub(crate) enum SweepBatch {
    Frames {
        keys: Range<i64>,
        referenced: Vec<Digest>,
        /// The job's `job_no`, if these are its last frames.
        completed_job: Option<i64>,
    },
    /// Blobs that removed jobs referenced. The flag says whether another journal still references the blob.
    Blobs(Vec<(Digest, bool)>),
}

impl SweepBatch {
    /// Estimates the bytes that deleting this batch adds to the write-ahead log.
    pub(crate) const fn log_bytes(&self) -> u64 {
        let rows = match self {
            Self::Frames { referenced, .. } => referenced.len(),
            Self::Blobs(bodies) => 2 * bodies.len(),
        };
        rows as u64 * ROW_LOG_BYTES
    }
}

/// Deletes a batch within the writer's transaction.
pub(crate) fn delete_batch(conn: &Connection, batch: &SweepBatch) -> rusqlite::Result<()> {
    match batch {
        SweepBatch::Frames {
            keys,
            referenced,
            completed_job,
        } => {
            // Skip the batch if the job is already fully swept. A cancelled sweep may have submitted the same batch,
            // and the job number may since have been reused by a new job.
            let job_no = keys.start >> SEQ_BITS;
            if !conn
                .prepare_cached("SELECT 1 FROM removed WHERE job_no = ?1")?
                .exists([job_no])?
            {
                return Ok(());
            }
            // Delete the frames first, so that the list of blobs can reuse their pages even if the file is at its size
            // limit.
            conn.prepare_cached("DELETE FROM frames WHERE id >= ?1 AND id < ?2")?
                .execute([keys.start, keys.end])?;
            let mut release = conn.prepare_cached("INSERT OR IGNORE INTO released (digest) VALUES (?1)")?;
            for digest in referenced {
                release.execute([digest.as_bytes()])?;
            }
            if let Some(job_no) = completed_job {
                conn.prepare_cached("DELETE FROM removed WHERE job_no = ?1")?
                    .execute([job_no])?;
            }
        }
        SweepBatch::Blobs(bodies) => {
            let mut remove = conn.prepare_cached("DELETE FROM blobs WHERE digest = ?1")?;
            for (digest, is_named) in bodies {
                // Keep a blob that an append has referenced since the scan. That append removed it from
                // `released`.
                if remove_from_released(conn, *digest)? && !is_named {
                    remove.execute([digest.as_bytes()])?;
                }
            }
        }
    }
    Ok(())
}

/// Removes a blob from the deletion candidates in `released`, and returns whether it was listed.
pub(crate) fn remove_from_released(conn: &Connection, digest: Digest) -> rusqlite::Result<bool> {
    let removed = conn
        .prepare_cached("DELETE FROM released WHERE digest = ?1")?
        .execute([digest.as_bytes()])?;
    Ok(removed > 0)
}

/// Whether an earlier process has left frames or blobs to be swept.
pub(crate) fn has_pending_work(conn: &Connection) -> rusqlite::Result<bool> {
    let sql = "SELECT EXISTS (SELECT 1 FROM removed) OR EXISTS (SELECT 1 FROM released)";
    conn.query_row(sql, [], |row| row.get(0))
}

/// One garbage collection pass. It has a dedicated connection, because it may take minutes.
pub(crate) struct Sweep {
    conn: Connection,
    scanner: BlobRefScanner,
    /// The `job_no` of each removed job whose frames still exist. Jobs removed after this sweep started are left for the
    /// next.
    removed: Vec<i64>,
    has_scanned: bool,
    freed: ReclaimedStorage,
}

/// A page of consecutive frames.
struct SweepPage {
    keys: Range<i64>,
    referenced: Vec<Digest>,
    bytes: u64,
    is_last: bool,
    /// Set if it could not be determined which blobs one of the frames references.
    damage: Option<StoreError>,
}

impl Sweep {
    /// Starts a sweep of the journals in a data directory.
    pub(crate) fn open(dir: &Path, folder: Arc<BlobFolder>) -> Result<Self, StoreError> {
        let conn = schema::open_journal_read_only(dir)?;
        // Blobs for which no reference has been found so far. The table may exceed memory and spill to a temporary
        // file. It is dropped with the connection.
        let table = "CREATE TEMP TABLE unnamed (digest BLOB PRIMARY KEY) WITHOUT ROWID";
        conn.execute_batch(table).map_err(temp_table_failure)?;
        let removed = removed_job_numbers(&conn).map_err(read_failure)?;
        let scanner = BlobRefScanner::new(folder);
        Ok(Self {
            conn,
            scanner,
            removed,
            has_scanned: false,
            freed: ReclaimedStorage::default(),
        })
    }

    /// Returns the next batch to delete, or `None` at the end. The previous batch must already be durable.
    pub(crate) fn next_batch(&mut self) -> Result<Option<SweepBatch>, StoreError> {
        if let Some(job_no) = self.removed.last().copied() {
            let page = self.read_page(frame_keys(job_no), &BTreeSet::new())?;
            if let Some(error) = page.damage {
                tracing::warn!(%error, "a removed journal is damaged; the blobs it references may never be freed");
            }
            if page.is_last {
                self.removed.pop();
            }
            self.freed.bytes += page.bytes;
            return Ok(Some(SweepBatch::Frames {
                keys: page.keys,
                referenced: page.referenced,
                completed_job: page.is_last.then_some(job_no),
            }));
        }
        if !self.has_scanned {
            self.find_unreferenced(&BTreeSet::new())?;
            self.has_scanned = true;
        }
        self.next_blob_batch().map_err(read_failure)
    }

    /// Removes the files of blobs whose rows were deleted, and returns the total that was freed.
    pub(crate) fn finish(self) -> Result<ReclaimedStorage, StoreError> {
        let has_row = |digest| blobs::exists(&self.conn, digest).map_err(read_failure);
        self.scanner.folder.remove_orphans(has_row)?;
        Ok(self.freed)
    }

    /// Computes how much a sweep would free if `jobs` were also removed.
    pub(crate) fn would_free(mut self, jobs: &[JobId]) -> Result<ReclaimedStorage, StoreError> {
        let mut without: BTreeSet<i64> = self.removed.iter().copied().collect();
        let jobs: BTreeSet<&JobId> = jobs.iter().collect();
        if !jobs.is_empty() {
            // A job with a corrupt lease row cannot be removed.
            let leases = leases::load_all(&self.conn)?.into_iter().flatten();
            without.extend(
                leases
                    .filter(|lease| jobs.contains(&lease.job_id))
                    .map(|lease| lease.job_no),
            );
        }
        // Old jobs have consecutive numbers, so their frames can be read in one pass.
        let numbers: Vec<i64> = without.iter().copied().collect();
        for run in numbers.chunk_by(|one, next| one + 1 == *next) {
            let mut keys = frame_keys(run[0]).start..frame_keys(run[run.len() - 1]).end;
            loop {
                let page = self.read_page(keys.clone(), &BTreeSet::new())?;
                self.freed.bytes += page.bytes;
                self.execute_for_each("INSERT OR IGNORE INTO unnamed VALUES (?1)", &page.referenced)?;
                if page.is_last {
                    break;
                }
                keys.start = page.keys.end;
            }
        }
        self.find_unreferenced(&without)?;
        Ok(self.freed)
    }

    /// Finds the candidate blobs that no journal references, ignoring the jobs in `without`, and sums their sizes. Fails if
    /// a journal cannot be read completely, so that no blob is deleted.
    fn find_unreferenced(&mut self, without: &BTreeSet<i64>) -> Result<(), StoreError> {
        let released = "INSERT OR IGNORE INTO unnamed SELECT digest FROM released";
        self.conn.execute(released, []).map_err(temp_table_failure)?;
        self.scanner.clear_visited();
        let mut keys = 0..i64::MAX;
        while self.has_unreferenced().map_err(read_failure)? {
            let page = self.read_page(keys.clone(), without)?;
            if let Some(damage) = page.damage {
                return Err(damage);
            }
            self.execute_for_each("DELETE FROM unnamed WHERE digest = ?1", &page.referenced)?;
            if page.is_last {
                break;
            }
            keys.start = page.keys.end;
        }
        // A blob that is stored in a separate file counts with its uncompressed size.
        let sum = "SELECT count(*), coalesce(sum(coalesce(length(body), bytes)), 0)
                   FROM unnamed CROSS JOIN blobs USING (digest)";
        let sums = self
            .conn
            .query_row(sum, [], |row| Ok((row.get(0)?, row.get::<_, u64>(1)?)));
        let (bodies, bytes) = sums.map_err(read_failure)?;
        self.freed.bodies = bodies;
        self.freed.bytes += bytes;
        Ok(())
    }

    fn has_unreferenced(&self) -> rusqlite::Result<bool> {
        let sql = "SELECT EXISTS (SELECT 1 FROM unnamed)";
        self.conn.prepare_cached(sql)?.query_row([], |row| row.get(0))
    }

    /// Executes `sql` for each digest, in one transaction.
    fn execute_for_each(&self, sql: &str, bodies: &[Digest]) -> Result<(), StoreError> {
        let changed = self.conn.unchecked_transaction().and_then(|tx| {
            for digest in bodies {
                tx.prepare_cached(sql)?.execute([digest.as_bytes()])?;
            }
            tx.commit()
        });
        changed.map_err(temp_table_failure)
    }

    /// Reads one batch of frames, skipping the jobs in `without`.
    fn read_page(&mut self, keys: Range<i64>, without: &BTreeSet<i64>) -> Result<SweepPage, StoreError> {
        // Scanning all journals may take minutes, and must not delay process exit.
        if self.scanner.folder.is_closed() {
            return Err(stopped_error("the store is closed".to_owned()));
        }
        let sql = "SELECT id, body FROM frames WHERE id >= ?1 AND id < ?2 ORDER BY id";
        let mut statement = self.conn.prepare_cached(sql).map_err(read_failure)?;
        let mut rows = statement.query([keys.start, keys.end]).map_err(read_failure)?;
        let mut count = 0;
        let mut page = SweepPage {
            keys,
            referenced: Vec::new(),
            bytes: 0,
            is_last: true,
            damage: None,
        };
        while let Some(row) = rows.next().map_err(read_failure)? {
            let key: i64 = row.get(0).map_err(read_failure)?;
            if count == BATCH_ROWS || page.bytes >= BATCH_BYTES {
                page.keys.end = key;
                page.is_last = false;
                break;
            }
            count += 1;
            if without.contains(&(key >> SEQ_BITS)) {
                continue;
            }
            let frame: Vec<u8> = row.get(1).map_err(read_failure)?;
            page.bytes += frame.len() as u64;
            let events = decode_events(&unpack_frame(frame))
                .map_err(|error| confirm_too_new(&self.conn, key >> SEQ_BITS, error));
            match events.and_then(|events| self.scanner.referenced_blobs(&events, &self.conn)) {
                Ok(named) => page.referenced.extend(named),
                Err(error @ StoreError::Corrupt { .. }) => page.damage = Some(error),
                Err(error) => return Err(error),
            }
        }
        Ok(page)
    }

    /// Returns the first batch of blobs in `released`. Processing a batch removes its blobs from that table, whether
    /// they are deleted or retained.
    fn next_blob_batch(&self) -> rusqlite::Result<Option<SweepBatch>> {
        let sql = "SELECT released.digest, unnamed.digest IS NULL, coalesce(length(body), 0) FROM released
                   LEFT JOIN unnamed ON unnamed.digest = released.digest
                   LEFT JOIN blobs ON blobs.digest = released.digest ORDER BY released.digest";
        let mut statement = self.conn.prepare_cached(sql)?;
        let mut rows = statement.query([])?;
        let mut bodies = Vec::new();
        let mut bytes = 0;
        while let Some(row) = rows.next()? {
            bodies.push((Digest::from_bytes(row.get(0)?), row.get(1)?));
            bytes += row.get::<_, u64>(2)?;
            if bodies.len() == BATCH_ROWS || bytes >= BATCH_BYTES {
                break;
            }
        }
        Ok((!bodies.is_empty()).then_some(SweepBatch::Blobs(bodies)))
    }
}

/// Finds the blobs that frames reference.
pub(crate) struct BlobRefScanner {
    folder: Arc<BlobFolder>,
    /// The digests of each bundle's files, by the bundle's digest.
    bundles: BTreeMap<Digest, Vec<Digest>>,
    /// Blobs of a chain that were already returned together with all their predecessors. They are not followed again.
    visited_links: HashSet<Digest>,
}

impl BlobRefScanner {
    pub(crate) fn new(folder: Arc<BlobFolder>) -> Self {
        Self {
            folder,
            bundles: BTreeMap::new(),
            visited_links: HashSet::new(),
        }
    }

    /// Clears the visited links, so that whole chains are returned again.
    pub(crate) fn clear_visited(&mut self) {
        self.visited_links.clear();
    }

    /// Returns the blobs that a frame references: its events' blobs, and any unvisited predecessors in their blob chains.
    /// For a job's submission, also returns the bundle and its files.
    pub(crate) fn referenced_blobs(
        &mut self,
        events: &[JobEvent],
        conn: &Connection,
    ) -> Result<Vec<Digest>, StoreError> {
        let mut named: Vec<Digest> = events.iter().flat_map(JobEvent::blob_digests).collect();
        for event in events {
            for last in event.chains() {
                named.extend(self.unvisited_predecessors(*last, conn)?);
            }
            if let JobEvent::JobSubmitted { spec } = event
                && let Some(BundleRef::Kept { address, .. }) = &spec.bundle
            {
                named.push(*address);
                named.extend(self.bundle_files(*address, conn)?);
            }
        }
        Ok(named)
    }

    /// Returns the predecessors of a chain link, up to the first one already visited.
    fn unvisited_predecessors(&mut self, last: Digest, conn: &Connection) -> Result<Vec<Digest>, StoreError> {
        if self.visited_links.len() >= VISITED_LINKS_MAX {
            self.clear_visited();
        }
        let mut found = Vec::new();
        let mut link = Some(last);
        while let Some(address) = link.filter(|address| self.visited_links.insert(*address)) {
            link = match blobs::read(conn, &self.folder, address) {
                Ok(body) => predecessor(&body),
                // The link is missing or corrupt, so no reader can reach its predecessors.
                Err(StoreError::NoBlob { .. } | StoreError::Corrupt { .. }) => None,
                Err(error) => return Err(error),
            };
            found.extend(link);
        }
        Ok(found)
    }

    fn bundle_files(&mut self, address: Digest, conn: &Connection) -> Result<Vec<Digest>, StoreError> {
        if let Some(files) = self.bundles.get(&address) {
            return Ok(files.clone());
        }
        let bundle = match blobs::read(conn, &self.folder, address) {
            Ok(body) => match stored::decode_json("a job's bundle", body.bytes()) {
                // A bundle that does not parse references no files. Its job cannot be resumed either.
                Err(StoreError::Corrupt { .. }) => Bundle::default(),
                bundle => bundle?,
            },
            Err(StoreError::NoBlob { .. }) => Bundle::default(),
            Err(error) => return Err(error),
        };
        let files: Vec<Digest> = bundle.files.into_values().collect();
        if self.bundles.len() >= CACHED_BUNDLES_MAX {
            self.bundles.clear();
        }
        self.bundles.insert(address, files.clone());
        Ok(files)
    }
}

/// Turns a `TooNew` error into `Corrupt` unless the job's hash chain is intact up to the newer frame. This is needed because
/// a sweep checks no hashes, and a flipped bit can look like a new event type.
fn confirm_too_new(conn: &Connection, job_no: i64, error: StoreError) -> StoreError {
    if !matches!(error, StoreError::TooNew { .. }) {
        return error;
    }
    let mut sound = leases::load_all(conn).into_iter().flatten().flatten();
    let lease = sound.find(|lease| lease.job_no == job_no);
    let newer = lease.and_then(|lease| frames::check_not_newer(conn, &lease).err());
    newer.unwrap_or_else(|| StoreError::Corrupt {
        detail: "a journal frame cannot be decoded".to_owned(),
    })
}

fn removed_job_numbers(conn: &Connection) -> rusqlite::Result<Vec<i64>> {
    let mut statement = conn.prepare("SELECT job_no FROM removed")?;
    statement.query_map([], |row| row.get(0))?.collect()
}

/// Returns the key range of a job's frames.
const fn frame_keys(job_no: i64) -> Range<i64> {
    job_no << SEQ_BITS..(job_no + 1) << SEQ_BITS
}

/// Classifies a failure of the temporary table. A full disk is not reported as journal corruption.
fn temp_table_failure(error: rusqlite::Error) -> StoreError {
    match error.sqlite_error_code() {
        Some(ErrorCode::DiskFull) => write_failure(&error),
        _ => read_failure(error),
    }
}

#[cfg(test)]
mod tests;
