//! Reads journal frames, verifying each against its predecessor.

use std::ops::ControlFlow;

use anthill_contracts::digest::Digest;
use anthill_contracts::job::event::Frame;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::StoreError;
use rusqlite::{Connection, OptionalExtension, Row};

use crate::journal::{ChainCorruption, ChainCursor, FrameHeader, GENESIS, RawFrame, WalkError};
use crate::sqlite::failure::read_failure;
use crate::sqlite::leases::LeaseRow;
use crate::sqlite::packing::unpack_frame;

/// Visits a job's frames from sequence number `from` up to the head in its lease row. Stops early if `visit` breaks.
///
/// The lease and the frames must be read in one transaction, because the head moves. A missing frame at the end is
/// reported as corruption.
pub(crate) fn walk(
    conn: &Connection,
    lease: &LeaseRow,
    from: u64,
    mut visit: impl FnMut(Frame) -> Result<ControlFlow<()>, StoreError>,
) -> Result<(), WalkError> {
    walk_raw(conn, lease, from, |frame, _| visit(frame))
}

/// Like [`walk`], but also passes the stored form of each frame.
pub(crate) fn walk_raw(
    conn: &Connection,
    lease: &LeaseRow,
    from: u64,
    mut visit: impl FnMut(Frame, RawFrame) -> Result<ControlFlow<()>, StoreError>,
) -> Result<(), WalkError> {
    if from > lease.head.last_seq {
        return Ok(());
    }
    let mut link = ChainCursor::new(from, previous_hash(conn, lease, from)?);
    let sql = "SELECT id, epoch, at, body, hash FROM frames WHERE id BETWEEN ?1 AND ?2 ORDER BY id";
    let mut statement = conn.prepare_cached(sql).map_err(unreadable)?;
    let keys = [lease.frame_key(from), lease.frame_key(lease.head.last_seq)];
    let rows = statement
        .query_map(keys, |row| decode(lease, row))
        .map_err(unreadable)?;
    for row in rows {
        let raw =
            row.map_err(|error| WalkError::Corrupt(ChainCorruption::new(link.seq, &error.to_string())))?;
        let frame = link.check(&raw, &lease.head)?;
        if visit(frame, raw).map_err(WalkError::Store)?.is_break() {
            return Ok(());
        }
    }
    if link.seq <= lease.head.last_seq {
        return Err(WalkError::Corrupt(ChainCorruption::new(
            link.seq,
            "the frame was acknowledged but is missing",
        )));
    }
    Ok(())
}

/// Fails if the job's journal has a frame written by a newer version, unless corruption precedes that frame.
pub(crate) fn check_not_newer(conn: &Connection, lease: &LeaseRow) -> Result<(), StoreError> {
    match walk(conn, lease, 1, |_| Ok(ControlFlow::Continue(()))) {
        Err(WalkError::Store(error @ StoreError::TooNew { .. })) => Err(error),
        _ => Ok(()),
    }
}

/// Returns the sequence number of the job's last frame in the table, regardless of the head in the lease row.
pub(crate) fn last_stored_seq(conn: &Connection, lease: &LeaseRow) -> Result<u64, StoreError> {
    let sql = "SELECT max(id) FROM frames WHERE id BETWEEN ?1 AND ?2";
    let keys = [lease.frame_key(0), lease.frame_key(u64::from(u32::MAX))];
    let last: Option<i64> = conn
        .query_row(sql, keys, |row| row.get(0))
        .map_err(read_failure)?;
    Ok(last.map_or(0, |key| u64::try_from(key - lease.frame_key(0)).unwrap_or(0)))
}

fn previous_hash(conn: &Connection, lease: &LeaseRow, from: u64) -> Result<Digest, WalkError> {
    if from == 1 {
        return Ok(GENESIS);
    }
    let sql = "SELECT hash FROM frames WHERE id = ?1";
    let mut statement = conn.prepare_cached(sql).map_err(unreadable)?;
    let hash = statement
        .query_row([lease.frame_key(from - 1)], |row| row.get(0))
        .optional();
    match hash.map_err(unreadable)? {
        Some(bytes) => Ok(Digest::from_bytes(bytes)),
        None => Err(WalkError::Corrupt(ChainCorruption::new(
            from - 1,
            "the frame is missing",
        ))),
    }
}

fn decode(lease: &LeaseRow, row: &Row<'_>) -> rusqlite::Result<RawFrame> {
    Ok(RawFrame {
        header: FrameHeader {
            job_id: lease.job_id,
            seq: row.get::<_, i64>(0)?.abs_diff(lease.frame_key(0)),
            epoch: row.get(1)?,
            at: Timestamp(row.get(2)?),
        },
        body: unpack_frame(row.get(3)?),
        hash: Digest::from_bytes(row.get(4)?),
    })
}

fn unreadable(error: rusqlite::Error) -> WalkError {
    WalkError::Store(read_failure(error))
}
