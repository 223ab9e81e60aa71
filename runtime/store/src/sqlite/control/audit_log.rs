//! The [audit log](crate::control::audit_log) in `SQLite`. Each entry is written in the transaction of the change that it records.

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::operations::AuditEntry;
use rusqlite::{Connection, OptionalExtension as _, Row, ToSql, Transaction, TransactionBehavior, params};

use crate::control::audit_log::{
    AuditChains, CAP_CHECK_INTERVAL, ChainVerifier, ENTRIES_MAX, ROOT, SealedState, StoredAuditEntry,
};

mod retention;
mod verification;

pub use verification::verify_audit_log;

/// The table's schema as of format 2.
const TABLE: &str = "
    -- `principal` is the caller; `hash` is a hash over the row without its number.
    CREATE TABLE IF NOT EXISTS audit (
        number    INTEGER PRIMARY KEY,
        at        INTEGER NOT NULL,
        tenant    TEXT,
        principal TEXT NOT NULL,
        command   TEXT NOT NULL,
        object    TEXT NOT NULL,
        outcome   TEXT NOT NULL,
        hash      BLOB NOT NULL
    ) STRICT;
    CREATE INDEX IF NOT EXISTS audit_of_tenants ON audit (tenant, number);
";

const CHAINS_TABLE: &str = "
    -- `name` is a tenant, '' for entries without one, or '*' for the root. `state` is JSON; `seal` is a hash over both.
    CREATE TABLE IF NOT EXISTS audit_chains (
        name TEXT PRIMARY KEY, state TEXT NOT NULL, seal BLOB NOT NULL
    ) STRICT, WITHOUT ROWID;
";

/// The columns that [`parse_entry`] reads, except the last one, `link`.
const COLUMNS: &str = "number, at, tenant, principal, command, object, outcome, hash";

/// Creates the tables, and adds any entries from format 2 to the hash chains. Runs within the caller's transaction.
///
/// An entry's chain hash covers its stored row hash, so a row that was already corrupt is still detected.
pub(super) fn set_up(conn: &Connection) -> rusqlite::Result<()> {
    conn.execute_batch(TABLE)?;
    conn.execute_batch(CHAINS_TABLE)?;
    if has_column(conn, "audit", "link")? {
        // Another process has migrated the table, or the format number was reset. Chaining the entries again
        // would hide tampering.
        return Ok(());
    }
    conn.execute_batch("ALTER TABLE audit ADD COLUMN link BLOB NOT NULL DEFAULT x''")?;
    let mut ends = AuditChains::default();
    let mut links = Vec::new();
    let mut query = conn.prepare(&format!("SELECT {COLUMNS}, link FROM audit ORDER BY number"))?;
    for entry in query.query_map([], parse_entry)? {
        let mut entry = entry?;
        ends.link(&mut entry);
        links.push((entry.number, entry.link));
    }
    let mut update = conn.prepare("UPDATE audit SET link = ?2 WHERE number = ?1")?;
    for (number, link) in links {
        update.execute(params![number, link])?;
    }
    save_chains(conn, &ends)
}

/// Runs a statement and, if it changed a row, appends `entry` in the same transaction.
pub(super) fn execute_audited(
    conn: &Connection,
    entry: Option<&AuditEntry>,
    statement: impl FnOnce(&Connection) -> rusqlite::Result<usize>,
) -> rusqlite::Result<usize> {
    let Some(entry) = entry else {
        return statement(conn);
    };
    // Take the write lock first, so that two processes never extend a chain from the same link.
    let tx = Transaction::new_unchecked(conn, TransactionBehavior::Immediate)?;
    let rows = statement(conn)?;
    if rows > 0 {
        append_entry(conn, entry)?;
    }
    tx.commit()?;
    Ok(rows)
}

fn append_entry(conn: &Connection, entry: &AuditEntry) -> rusqlite::Result<()> {
    let mut entry = StoredAuditEntry::new(entry);
    let own = load_chains_where(conn, "name IN (?1, ?2)", params![ROOT, entry.chain()])?;
    let mut ends = AuditChains::open(&own);
    if ends.is_root_lost() {
        ends = AuditChains::open(&load_chains(conn)?);
    }
    let mut query = conn.prepare_cached("SELECT coalesce(max(number), 0) FROM audit")?;
    ends.append(&mut entry, query.query_row([], |row| row.get(0))?);
    let [by, command, object, outcome] = &entry.texts;
    let sql = format!("INSERT INTO audit ({COLUMNS}, link) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)");
    conn.prepare_cached(&sql)?.execute(params![
        entry.number,
        entry.at,
        entry.tenant,
        by,
        command,
        object,
        outcome,
        entry.hash,
        entry.link
    ])?;
    save_chains(conn, &ends)?;
    if entry.number % CAP_CHECK_INTERVAL == 0 {
        retention::cap(conn, entry.tenant.as_deref(), ENTRIES_MAX)?;
    }
    Ok(())
}

/// Returns up to `rows_max` entries with sequence numbers below `before`, newest first, optionally for one tenant.
pub(super) fn list(
    conn: &Connection,
    tenant: Option<&TenantId>,
    before: Option<u64>,
    rows_max: usize,
) -> rusqlite::Result<Vec<AuditEntry>> {
    let is_meant = if tenant.is_some() {
        "tenant = ?1"
    } else {
        "?1 IS NULL"
    };
    let sql = format!(
        "SELECT {COLUMNS}, x'' FROM audit WHERE {is_meant} AND number < ?2 ORDER BY number DESC LIMIT ?3"
    );
    let tenant = tenant.map(TenantId::as_str);
    let before = before.map_or(i64::MAX, |number| i64::try_from(number).unwrap_or(i64::MAX));
    let rows_max = i64::try_from(rows_max).unwrap_or(i64::MAX);
    let mut query = conn.prepare_cached(&sql)?;
    let rows = query.query_map(params![tenant, before, rows_max], parse_entry)?;
    rows.map(|entry| Ok(entry?.into_listing_entry())).collect()
}

/// Returns up to `rows_max` entries with sequence numbers above `after`, oldest first.
pub(super) fn list_after(
    conn: &Connection,
    after: i64,
    rows_max: u32,
) -> rusqlite::Result<Vec<StoredAuditEntry>> {
    let sql = format!("SELECT {COLUMNS}, link FROM audit WHERE number > ?1 ORDER BY number LIMIT ?2");
    let mut query = conn.prepare_cached(&sql)?;
    query.query_map(params![after, rows_max], parse_entry)?.collect()
}

/// Removes the entries older than `before` in a new transaction, and returns how many were removed.
pub(super) fn remove_before(conn: &Connection, before: Timestamp) -> rusqlite::Result<usize> {
    let tx = Transaction::new_unchecked(conn, TransactionBehavior::Immediate)?;
    let removed = retention::expire(conn, before)?;
    tx.commit()?;
    Ok(removed)
}

/// Returns the stored states of the root and of all chains.
pub(super) fn load_chains(conn: &Connection) -> rusqlite::Result<Vec<SealedState>> {
    load_chains_where(conn, "true", &[])
}

fn load_chains_where(
    conn: &Connection,
    condition: &str,
    values: &[&dyn ToSql],
) -> rusqlite::Result<Vec<SealedState>> {
    let mut query = conn.prepare_cached(&format!(
        "SELECT name, state, seal FROM audit_chains WHERE {condition}"
    ))?;
    let rows = query.query_map(values, |row| {
        Ok(SealedState {
            name: lossy_text(row, 0)?.unwrap_or_default(),
            state: lossy_text(row, 1)?.unwrap_or_default(),
            seal: row.get(2).unwrap_or_default(),
        })
    })?;
    rows.collect()
}

fn save_chains(conn: &Connection, chains: &AuditChains) -> rusqlite::Result<()> {
    let mut write = conn.prepare_cached("INSERT OR REPLACE INTO audit_chains VALUES (?1, ?2, ?3)")?;
    for SealedState { name, state, seal } in chains.changes() {
        write.execute(params![name, state, seal])?;
    }
    Ok(())
}

/// Verifies the entries that match an SQL condition. The condition must select the oldest entries of each chain.
fn verify_where(
    conn: &Connection,
    chains: &AuditChains,
    condition: &str,
    values: &[&dyn ToSql],
) -> rusqlite::Result<ChainVerifier> {
    let mut walk = chains.start_verification();
    let sql = format!("SELECT {COLUMNS}, link FROM audit WHERE {condition} ORDER BY number");
    for entry in conn.prepare_cached(&sql)?.query_map(values, parse_entry)? {
        walk.visit(&entry?);
    }
    Ok(walk)
}

fn parse_entry(row: &Row<'_>) -> rusqlite::Result<StoredAuditEntry> {
    let texts = [
        lossy_text(row, 3)?,
        lossy_text(row, 4)?,
        lossy_text(row, 5)?,
        lossy_text(row, 6)?,
    ];
    Ok(StoredAuditEntry {
        number: row.get(0)?,
        at: row.get(1).unwrap_or_default(),
        tenant: lossy_text(row, 2)?,
        texts: texts.map(Option::unwrap_or_default),
        hash: row.get(7)?,
        link: row.get(8).unwrap_or_default(),
    })
}

/// Reads a text column that corruption may have made invalid UTF-8. The row then fails its hash check.
fn lossy_text(row: &Row<'_>, column: usize) -> rusqlite::Result<Option<String>> {
    let bytes = row.get_ref(column)?.as_bytes().ok();
    Ok(bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned()))
}

fn has_column(conn: &Connection, table: &str, column: &str) -> rusqlite::Result<bool> {
    let sql = "SELECT 1 FROM pragma_table_info(?1) WHERE name = ?2";
    let found = conn.query_row(sql, [table, column], |_| Ok(())).optional()?;
    Ok(found.is_some())
}

#[cfg(test)]
mod tests;
