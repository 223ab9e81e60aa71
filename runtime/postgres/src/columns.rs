//! Conversions between the ports' types and column values.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::ports::store::StoreError;
use anthill_store::journal::{GENESIS, JournalHead};
use tokio_postgres::Row;

/// Converts a number to a `bigint`, saturating at `i64::MAX`. No stored number is that large.
pub(crate) fn bigint(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

/// Returns one field of each item, as an array parameter.
pub(crate) fn array_param<'a, T, F>(items: &'a [T], field: impl Fn(&'a T) -> F) -> Vec<F> {
    items.iter().map(field).collect()
}

/// Reads a `bigint`. NULL reads as 0.
pub(crate) fn read_u64(row: &Row, column: usize) -> u64 {
    row.get::<_, Option<i64>>(column)
        .unwrap_or_default()
        .cast_unsigned()
}

/// Converts the bytes of an id or a digest to an array, and fails if their length is wrong.
pub(crate) fn to_array<const N: usize>(bytes: &[u8]) -> Result<[u8; N], StoreError> {
    bytes.try_into().map_err(|_| StoreError::Corrupt {
        detail: format!(
            "an id or hash in the database has {} bytes instead of {N}",
            bytes.len()
        ),
    })
}

/// Reads a hash. NULL reads as the genesis hash, which precedes the first frame.
pub(crate) fn read_hash(row: &Row, column: usize) -> Result<Digest, StoreError> {
    let bytes: Option<&[u8]> = row.get(column);
    bytes.map_or(Ok(GENESIS), |bytes| to_array(bytes).map(Digest::from_bytes))
}

pub(crate) fn job_id(row: &Row, column: usize) -> Result<JobId, StoreError> {
    to_array(row.get(column)).map(JobId::from_bytes)
}

pub(crate) fn job_ids(row: &Row, column: usize) -> Result<Vec<JobId>, StoreError> {
    let ids = row.get::<_, Vec<&[u8]>>(column).into_iter();
    ids.map(|bytes| to_array(bytes).map(JobId::from_bytes)).collect()
}

/// Reads an epoch, a frame's sequence number and a hash from the first three columns.
pub(crate) fn read_head(row: &Row) -> Result<JournalHead, StoreError> {
    Ok(JournalHead {
        epoch: read_u64(row, 0),
        last_seq: read_u64(row, 1),
        head: read_hash(row, 2)?,
    })
}

pub(crate) fn job_id_param(job_id: &JobId) -> &[u8] {
    job_id.as_bytes()
}

/// Returns the row of a statement that always returns one.
pub(crate) fn single_row(rows: &[Row]) -> &Row {
    rows.first().expect("the statement returns one row")
}
