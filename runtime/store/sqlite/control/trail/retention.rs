//! Removal of the oldest audit entries. It moves the anchors of their chains, and records the flaws that it would otherwise erase.
//!
//! Everything here runs within the caller's write transaction.

use anthill_contracts::ports::clock::Timestamp;
use rusqlite::{Connection, OptionalExtension as _, ToSql, params};

use super::chains::{self, Chain, Root};
use super::verification::{Walk, missing_chains, missing_end};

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

/// Removes the entries that precede the first one at or after `before`, and older findings. Returns the number of entries.
pub(super) fn expire(conn: &Connection, before: Timestamp) -> rusqlite::Result<usize> {
    let condition =
        "number < coalesce((SELECT number FROM audit WHERE at >= ?1 ORDER BY number LIMIT 1), ?2)";
    let removed = remove(conn, condition, params![before.0, i64::MAX])?;
    let (found, all) = (Root::load(conn)?, Chain::load_all(conn)?);
    let mut root = found.clone();
    root.findings
        .retain(|finding| finding.until.is_none_or(|until| until >= before));
    // These two flaws are in no row that could expire, so they become findings, which do.
    if let Some(flaw) = missing_chains(&root, &all) {
        root.record(flaw);
        root.length = chains::total_length(&all);
    }
    let mut has_entries = conn.prepare_cached("SELECT 1 FROM audit WHERE tenant IS nullif(?1, '')")?;
    for (name, mut chain) in all {
        if chain.anchor != chain.head && !has_entries.exists([&name])? {
            root.record(missing_end(&name));
            chain.anchor = chain.head;
            chain.save(conn, &name)?;
        }
    }
    if root != found {
        root.save(conn)?;
    }
    Ok(removed)
}

/// Verifies and removes the entries that meet an SQL condition, which must select the oldest ones of each chain.
fn remove(conn: &Connection, condition: &str, values: &[&dyn ToSql]) -> rusqlite::Result<usize> {
    let all = Chain::load_all(conn)?;
    let walk = Walk::over(conn, &all, condition, values)?;
    for (name, anchor) in walk.ends {
        if let Some(chain) = all.get(&name) {
            Chain { anchor, ..*chain }.save(conn, &name)?;
        }
    }
    if !walk.flaws.is_empty() {
        let mut root = Root::load(conn)?;
        for flaw in walk.flaws {
            root.record(flaw);
        }
        root.save(conn)?;
    }
    conn.prepare_cached(&format!("DELETE FROM audit WHERE {condition}"))?
        .execute(values)
}
