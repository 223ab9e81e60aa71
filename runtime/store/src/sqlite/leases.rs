//! A job's lease row: its epoch and the head of its hash chain, sealed by a hash.
//!
//! The head reveals a truncated journal, from which acknowledged frames are missing. The seal protects the row itself,
//! because a flipped bit in the epoch could let a fenced writer back in.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::StoreError;
use rusqlite::{Connection, OptionalExtension, Row, params};

use crate::journal::JournalHead;
use crate::sqlite::failure::read_failure;
use crate::sqlite::schema::SEQ_BITS;

const SEAL_CONTEXT: &str = "anthill 2026 lease row v1";

/// One row of `leases`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaseRow {
    /// The job's integer key within this database.
    pub(crate) job_no: i64,
    pub(crate) job_id: JobId,
    /// The node that took the last lease.
    pub(crate) holder: NodeId,
    pub(crate) head: JournalHead,
}

impl LeaseRow {
    /// Returns the primary key of this job's frame `seq`.
    pub(crate) fn frame_key(&self, seq: u64) -> i64 {
        let seq = i64::try_from(seq).expect("frames are numbered up to 32 bits");
        assert!(seq >> SEQ_BITS == 0, "a frame's number fits its part of the key");
        self.job_no << SEQ_BITS | seq
    }

    fn seal(&self) -> Digest {
        let mut hasher = blake3::Hasher::new_derive_key(SEAL_CONTEXT);
        hasher
            .update(&self.job_no.to_le_bytes())
            .update(self.job_id.as_bytes())
            .update(self.holder.as_bytes());
        hasher
            .update(&self.head.epoch.to_le_bytes())
            .update(&self.head.last_seq.to_le_bytes());
        hasher.update(self.head.head.as_bytes());
        Digest::from_bytes(*hasher.finalize().as_bytes())
    }
}

/// Loads a job's row, if it has one, and verifies its seal.
pub(crate) fn load(conn: &Connection, job_id: JobId) -> Result<Option<LeaseRow>, StoreError> {
    let sql = "SELECT job_no, job_id, holder, epoch, last_seq, head, seal FROM leases WHERE job_id = ?1";
    let row = conn
        .prepare_cached(sql)
        .map_err(read_failure)?
        .query_row([job_id.as_bytes()], decode)
        .optional();
    row.map_err(read_failure)?
        .map(|(lease, seal)| verify_seal(lease, seal))
        .transpose()
}

/// A row, or the job ID and error of a corrupt one.
pub(crate) type ListedLease = Result<LeaseRow, (JobId, StoreError)>;

/// Loads all rows, in order of creation.
pub(crate) fn load_all(conn: &Connection) -> Result<Vec<ListedLease>, StoreError> {
    load_page(conn, i64::MIN, i64::MAX).map(|(leases, _)| leases)
}

/// Returns up to `rows_max` rows whose `job_no` is above `after`, and the last `job_no` that was read.
pub(crate) fn load_page(
    conn: &Connection,
    mut after: i64,
    rows_max: i64,
) -> Result<(Vec<ListedLease>, i64), StoreError> {
    let sql = "SELECT job_no, job_id, holder, epoch, last_seq, head, seal FROM leases WHERE job_no > ?1 ORDER BY job_no LIMIT ?2";
    let mut statement = conn.prepare_cached(sql).map_err(read_failure)?;
    let rows = statement
        .query_map([after, rows_max], decode)
        .map_err(read_failure)?;
    let mut leases = Vec::new();
    for row in rows {
        let (lease, seal) = row.map_err(read_failure)?;
        let job_id = lease.job_id;
        after = lease.job_no;
        leases.push(verify_seal(lease, seal).map_err(|error| (job_id, error)));
    }
    Ok((leases, after))
}

/// Returns the jobs whose last frame was appended at `since` or later.
pub(crate) fn changed_since(conn: &Connection, since: Timestamp) -> rusqlite::Result<Vec<JobId>> {
    let sql = format!(
        "SELECT job_id FROM leases JOIN frames ON id = (job_no << {SEQ_BITS} | last_seq) WHERE at >= ?1"
    );
    let mut statement = conn.prepare_cached(&sql)?;
    let rows = statement.query_map([since.0], |row| row.get(0).map(JobId::from_bytes))?;
    rows.collect()
}

/// Inserts and returns the row of a new job, with the next free `job_no`.
pub(crate) fn insert(
    conn: &Connection,
    job_id: JobId,
    holder: NodeId,
    head: JournalHead,
) -> rusqlite::Result<LeaseRow> {
    // Do not reuse the number of a removed job until its frames have been swept.
    let sql = "SELECT max(coalesce((SELECT max(job_no) FROM leases), 0),
                          coalesce((SELECT max(job_no) FROM removed), 0)) + 1";
    let job_no: i64 = conn.prepare_cached(sql)?.query_row([], |row| row.get(0))?;
    let lease = LeaseRow {
        job_no,
        job_id,
        holder,
        head,
    };
    let sql = "INSERT INTO leases (job_no, job_id, holder, epoch, last_seq, head, seal)
               VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)";
    conn.prepare_cached(sql)?.execute(params![
        job_no,
        job_id.as_bytes(),
        holder.as_bytes(),
        head.epoch,
        head.last_seq,
        head.head.as_bytes(),
        lease.seal().as_bytes()
    ])?;
    Ok(lease)
}

/// Returns the approximate size of a job, in bytes.
pub(crate) fn job_bytes(conn: &Connection, job_no: i64) -> rusqlite::Result<u64> {
    let sql = "SELECT bytes FROM leases WHERE job_no = ?1";
    conn.prepare_cached(sql)?.query_row([job_no], |row| row.get(0))
}

/// Updates the row if its epoch and last sequence number still equal `before`, and adds `bytes` to the job's size. Returns
/// `false` otherwise. This is the final fencing check, and runs in the transaction that writes the frames.
pub(crate) fn update(
    conn: &Connection,
    lease: &LeaseRow,
    before: (u64, u64),
    bytes: u64,
) -> rusqlite::Result<bool> {
    let sql = "UPDATE leases SET holder = ?2, epoch = ?3, last_seq = ?4, head = ?5, seal = ?6,
               bytes = bytes + ?9
               WHERE job_no = ?1 AND epoch = ?7 AND last_seq = ?8";
    let changed = conn.prepare_cached(sql)?.execute(params![
        lease.job_no,
        lease.holder.as_bytes(),
        lease.head.epoch,
        lease.head.last_seq,
        lease.head.head.as_bytes(),
        lease.seal().as_bytes(),
        before.0,
        before.1,
        bytes
    ])?;
    Ok(changed == 1)
}

/// Removes a job's row, which hides the job from all readers. Its frames are left for the sweep.
pub(crate) fn remove(conn: &Connection, job_no: i64) -> rusqlite::Result<()> {
    for sql in [
        "DELETE FROM leases WHERE job_no = ?1",
        "DELETE FROM snapshots WHERE job_no = ?1",
        "INSERT INTO removed (job_no) VALUES (?1)",
    ] {
        conn.prepare_cached(sql)?.execute([job_no])?;
    }
    Ok(())
}

fn decode(row: &Row<'_>) -> rusqlite::Result<(LeaseRow, Digest)> {
    let head = JournalHead {
        epoch: row.get(3)?,
        last_seq: row.get(4)?,
        head: Digest::from_bytes(row.get(5)?),
    };
    let lease = LeaseRow {
        job_no: row.get(0)?,
        job_id: JobId::from_bytes(row.get(1)?),
        holder: NodeId::from_bytes(row.get(2)?),
        head,
    };
    Ok((lease, Digest::from_bytes(row.get(6)?)))
}

fn verify_seal(lease: LeaseRow, seal: Digest) -> Result<LeaseRow, StoreError> {
    if lease.seal() == seal {
        return Ok(lease);
    }
    let detail = format!("checksum mismatch in the lease row of job {}", lease.job_id);
    Err(StoreError::Corrupt { detail })
}
