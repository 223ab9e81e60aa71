//! Retention of audit entries. Removing the oldest entries advances the start of their chains, and records
//! any integrity violations among them, so that the removal hides none.
//!
//! All functions run within the caller's write transaction.

use anthill_contracts::ports::clock::Timestamp;
use rusqlite::{Connection, OptionalExtension as _, ToSql, params};

use super::{load_chains, lossy_text, save_chains, verify_where};
use crate::control::audit_log::AuditChains;

/// Removes all but the newest `entries_max` entries of a tenant.
pub(super) fn cap(conn: &Connection, tenant: Option<&str>, entries_max: u32) -> rusqlite::Result<()> {
    let sql = "SELECT number FROM audit WHERE tenant IS ?1 ORDER BY number DESC LIMIT 1 OFFSET ?2";
    let mut query = conn.prepare_cached(sql)?;
    let last = query.query_row(params![tenant, entries_max], |row| row.get::<_, i64>(0));
    if let Some(last) = last.optional()? {
        remove(conn, "tenant IS ?1 AND number <= ?2", params![tenant, last])?;
    }
    Ok(())
}

/// Removes the oldest entries, stopping at the first one dated `before` or later. Also removes the violations recorded
/// before that time. Returns the number of entries removed.
pub(super) fn expire(conn: &Connection, before: Timestamp) -> rusqlite::Result<usize> {
    let condition =
        "number < coalesce((SELECT number FROM audit WHERE at >= ?1 ORDER BY number LIMIT 1), ?2)";
    let removed = remove(conn, condition, params![before.0, i64::MAX])?;
    let mut query = conn.prepare_cached("SELECT DISTINCT tenant FROM audit")?;
    let occupied = query.query_map([], |row| Ok(lossy_text(row, 0)?.unwrap_or_default()))?;
    let mut ends = AuditChains::open(&load_chains(conn)?);
    ends.expire(before, &occupied.collect::<Result<_, _>>()?);
    save_chains(conn, &ends)?;
    Ok(removed)
}

/// Verifies and removes the entries that match an SQL condition. The condition must select the oldest entries of each chain.
fn remove(conn: &Connection, condition: &str, values: &[&dyn ToSql]) -> rusqlite::Result<usize> {
    let mut ends = AuditChains::open(&load_chains(conn)?);
    ends.advance_anchors(verify_where(conn, &ends, condition, values)?);
    save_chains(conn, &ends)?;
    conn.prepare_cached(&format!("DELETE FROM audit WHERE {condition}"))?
        .execute(values)
}
