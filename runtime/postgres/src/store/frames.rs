//! Reads frames, checking each against its predecessor, and reads and writes snapshots.

use anthill_contracts::id::JobId;
use anthill_contracts::job::event::Frame;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{JournalSnapshot, StoreError};
use anthill_store::journal::{
    AppendRejection, ChainCorruption, ChainCursor, FrameHeader, GENESIS, JournalHead, RawFrame, WalkError,
    check_snapshot, snapshot_hash,
};
use tokio_postgres::Row;

use crate::Database;
use crate::columns::{bigint, job_id_param, read_hash, read_u64, single_row};

/// Maximum number of frames in one query.
pub(super) const PAGE_FRAMES: usize = 512;

/// A head that accepts any epoch and any journal length.
const ANY_HEAD: JournalHead = JournalHead {
    epoch: u64::MAX,
    ..JournalHead::EMPTY
};

/// Reads up to `frames_max` frames, starting at sequence number `from`.
pub(super) async fn read(
    db: &Database,
    job_id: JobId,
    from: u64,
    frames_max: usize,
) -> Result<Vec<Frame>, StoreError> {
    let mut frames = Vec::new();
    while frames.len() < frames_max {
        let wanted = PAGE_FRAMES.min(frames_max - frames.len());
        let rows = fetch_rows(db, job_id, from.max(1) + frames.len() as u64, wanted).await?;
        let before = frames.len();
        let next = from.max(1) + frames.len() as u64;
        decode(job_id, next, &rows, &ANY_HEAD, &mut frames)
            .map_err(|error| error.into_store_error(job_id))?;
        if frames.len() - before < wanted {
            break;
        }
    }
    Ok(frames)
}

/// Returns the rows of up to `count` frames starting at sequence number `from`, preceded by the previous frame's row.
pub(super) async fn fetch_rows(
    db: &Database,
    job_id: JobId,
    from: u64,
    count: usize,
) -> Result<Vec<Row>, StoreError> {
    let sql = "SELECT seq, epoch, at, hash, CASE WHEN seq >= $2 THEN body END FROM anthill.frames
               WHERE job_id = $1 AND seq >= $2 - 1 ORDER BY seq LIMIT $3";
    db.query(
        sql,
        &[
            &job_id_param(&job_id),
            &bigint(from),
            &bigint(count + usize::from(from > 1)),
        ],
    )
    .await
}

/// Verifies and decodes the result of `fetch_rows`, appending to `frames` and stopping at the first invalid
/// frame.
pub(super) fn decode(
    job_id: JobId,
    from: u64,
    rows: &[Row],
    head: &JournalHead,
    frames: &mut Vec<Frame>,
) -> Result<(), WalkError> {
    let (prev, rest) = match rows.split_first() {
        Some((first, rest)) if read_u64(first, 0) == from - 1 => {
            (read_hash(first, 3).map_err(WalkError::Store)?, rest)
        }
        Some(_) if from > 1 => {
            return Err(WalkError::Corrupt(ChainCorruption::new(
                from - 1,
                "the frame is missing",
            )));
        }
        _ => (GENESIS, rows),
    };
    let mut link = ChainCursor::new(from, prev);
    for row in rest {
        let header = FrameHeader {
            job_id,
            seq: read_u64(row, 0),
            epoch: read_u64(row, 1),
            at: Timestamp(read_u64(row, 2)),
        };
        let raw = RawFrame {
            header,
            hash: read_hash(row, 3).map_err(WalkError::Store)?,
            body: row.get(4),
        };
        frames.push(link.check(&raw, head)?);
    }
    Ok(())
}

/// Stores a snapshot, unless a newer one is stored.
pub(super) async fn put_snapshot(
    db: &Database,
    job_id: JobId,
    snapshot: &JournalSnapshot,
) -> Result<(), StoreError> {
    check_snapshot(snapshot)?;
    let JournalSnapshot { seq, state } = snapshot;
    let checksum = snapshot_hash(job_id, *seq, state);
    let sql = "SELECT anthill.put_snapshot($1, $2, $3, $4)";
    let rows = db
        .query(
            sql,
            &[
                &job_id_param(&job_id),
                &bigint(*seq),
                &checksum.as_bytes().as_slice(),
                state,
            ],
        )
        .await?;
    match single_row(&rows).get::<_, Option<i64>>(0).map(i64::cast_unsigned) {
        None => Err(StoreError::NoJob { job_id }),
        Some(last) if last < *seq => {
            Err(AppendRejection::OutOfOrder { last }.into_store_error(job_id, 0, *seq))
        }
        Some(_) => Ok(()),
    }
}

/// Reads and checks the snapshot of a job.
pub(super) async fn snapshot(db: &Database, job_id: JobId) -> Result<Option<JournalSnapshot>, StoreError> {
    let sql = "SELECT seq, hash, state FROM anthill.snapshots WHERE job_id = $1";
    let rows = db.query(sql, &[&job_id_param(&job_id)]).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    let snapshot = JournalSnapshot {
        seq: read_u64(row, 0),
        state: row.get(2),
    };
    if read_hash(row, 1)? == snapshot_hash(job_id, snapshot.seq, &snapshot.state) {
        return Ok(Some(snapshot));
    }
    let detail = format!("checksum mismatch in the snapshot of job {job_id}");
    Err(StoreError::Corrupt { detail })
}
