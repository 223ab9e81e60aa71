//! The operators' audit log: who changed what. Each entry is written in the transaction of the change that it records.
//!
//! Entries are removed by age and by a cap for each tenant, so a busy caller costs no other tenant its entries and does not fill
//! the disk. Rejecting changes at the cap is no option: a key must always be revocable.
//!
//! The entries of each tenant form a hash chain, as do those without a tenant. A writer continues a chain from its sealed
//! [state](chains), never from the rows, and verifies the rows that it removes. So no write repairs a chain that was tampered with.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::operations::AuditEntry;
use rusqlite::{Connection, OptionalExtension as _, Row, Transaction, TransactionBehavior, params};

use chains::{Chain, Root};
pub use verification::verify_trail;

mod chains;
mod retention;
mod verification;

/// Maximum number of entries in a chain at the time that they are counted.
pub(super) const ENTRIES_MAX: u32 = 100_000;

/// Entries between two counts. A count walks over all entries of a tenant, and the change waits for it.
pub(super) const COUNTED_EVERY: i64 = 1_000;

/// The table as of format 2.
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

/// The columns that [`stored`] reads.
const COLUMNS: &str = "number, at, tenant, principal, command, object, outcome, hash";

/// Creates the tables and chains the entries of format 2, within the caller's transaction.
///
/// A link covers the stored hash of its row, so a row that was damaged before remains damaged.
pub(super) fn set_up(conn: &Connection) -> rusqlite::Result<()> {
    conn.execute_batch(TABLE)?;
    conn.execute_batch(chains::TABLE)?;
    if has_column(conn, "audit", "link")? {
        // Another process has migrated it, or its format number was reset. Chaining it again would hide tampering.
        return Ok(());
    }
    conn.execute_batch("ALTER TABLE audit ADD COLUMN link BLOB NOT NULL DEFAULT x''")?;
    let (mut root, mut all) = (Root::default(), chains::Chains::new());
    let mut links = Vec::new();
    let mut query = conn.prepare("SELECT number, tenant, hash FROM audit ORDER BY number")?;
    let mut rows = query.query([])?;
    while let Some(row) = rows.next()? {
        let (number, hash): (i64, Vec<u8>) = (row.get(0)?, row.get(2)?);
        let chain = all.entry(chain_name(row, 1)?).or_default();
        links.push((number, root.append(chain, number, &hash)));
    }
    let mut update = conn.prepare("UPDATE audit SET link = ?2 WHERE number = ?1")?;
    for (number, link) in links {
        update.execute(params![number, link.as_bytes()])?;
    }
    all.iter().try_for_each(|(name, chain)| chain.save(conn, name))?;
    root.save(conn)
}

/// Runs a statement, and adds an entry if it changed a row: both or neither.
pub(super) fn with_entry(
    conn: &Connection,
    entry: Option<&AuditEntry>,
    statement: impl FnOnce(&Connection) -> rusqlite::Result<usize>,
) -> rusqlite::Result<usize> {
    let Some(entry) = entry else {
        return statement(conn);
    };
    // The write lock is taken first, so that two processes never continue a chain from the same link.
    let tx = Transaction::new_unchecked(conn, TransactionBehavior::Immediate)?;
    let rows = statement(conn)?;
    if rows > 0 {
        add(conn, entry)?;
    }
    tx.commit()?;
    Ok(rows)
}

fn add(conn: &Connection, entry: &AuditEntry) -> rusqlite::Result<()> {
    let tenant = entry.tenant.as_ref().map(TenantId::as_str);
    let name = tenant.unwrap_or_default();
    let (mut root, mut chain) = (Root::load(conn)?, Chain::load(conn, name)?);
    let mut query = conn.prepare_cached("SELECT coalesce(max(number), 0) FROM audit")?;
    let highest: i64 = query.query_row([], |row| row.get(0))?;
    let (number, hash) = (highest.max(root.number).saturating_add(1), hash_of(entry));
    let link = root.append(&mut chain, number, &hash);
    let sql = format!("INSERT INTO audit ({COLUMNS}, link) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)");
    conn.prepare_cached(&sql)?.execute(params![
        number,
        entry.at.0,
        tenant,
        entry.by,
        entry.command,
        entry.object,
        entry.outcome,
        hash,
        link.as_bytes()
    ])?;
    root.date_findings(entry.at);
    chain.save(conn, name)?;
    root.save(conn)?;
    if number % COUNTED_EVERY == 0 {
        retention::cap(conn, tenant, ENTRIES_MAX)?;
    }
    Ok(())
}

/// Returns the entries of a tenant, or all, the newest first: at most `rows_max`, with numbers below `before`.
pub(super) fn list(
    conn: &Connection,
    tenant: Option<&TenantId>,
    (before, rows_max): (Option<u64>, usize),
) -> rusqlite::Result<Vec<AuditEntry>> {
    let is_meant = if tenant.is_some() {
        "tenant = ?1"
    } else {
        "?1 IS NULL"
    };
    let sql =
        format!("SELECT {COLUMNS} FROM audit WHERE {is_meant} AND number < ?2 ORDER BY number DESC LIMIT ?3");
    let tenant = tenant.map(TenantId::as_str);
    let before = before.map_or(i64::MAX, |number| i64::try_from(number).unwrap_or(i64::MAX));
    let rows_max = i64::try_from(rows_max).unwrap_or(i64::MAX);
    let mut query = conn.prepare_cached(&sql)?;
    let rows = query.query_map(params![tenant, before, rows_max], |row| {
        let (mut entry, is_intact) = stored(row)?;
        if !is_intact {
            "this entry is damaged".clone_into(&mut entry.outcome);
        }
        Ok(entry)
    })?;
    rows.collect()
}

/// Removes the entries from before a time, in a transaction of its own. Returns their number.
pub(super) fn forget(conn: &Connection, before: Timestamp) -> rusqlite::Result<usize> {
    let tx = Transaction::new_unchecked(conn, TransactionBehavior::Immediate)?;
    let removed = retention::expire(conn, before)?;
    tx.commit()?;
    Ok(removed)
}

/// Reads an entry, and whether it matches its hash.
fn stored(row: &Row<'_>) -> rusqlite::Result<(AuditEntry, bool)> {
    let tenant: Option<String> = row.get(2)?;
    let entry = AuditEntry {
        number: row.get(0)?,
        at: Timestamp(row.get(1)?),
        tenant: tenant.as_ref().and_then(|tenant| tenant.parse().ok()),
        by: row.get(3)?,
        command: row.get(4)?,
        object: row.get(5)?,
        outcome: row.get(6)?,
    };
    let is_intact =
        tenant.is_some() == entry.tenant.is_some() && row.get::<_, Vec<u8>>(7)? == hash_of(&entry);
    Ok((entry, is_intact))
}

/// Reads a tenant column as the name of a chain, which is empty for entries without a tenant.
fn chain_name(row: &Row<'_>, column: usize) -> rusqlite::Result<String> {
    let name = row.get_ref(column)?.as_bytes().unwrap_or_default();
    Ok(String::from_utf8_lossy(name).into_owned())
}

fn has_column(conn: &Connection, table: &str, column: &str) -> rusqlite::Result<bool> {
    let sql = "SELECT 1 FROM pragma_table_info(?1) WHERE name = ?2";
    let found = conn.query_row(sql, [table, column], |_| Ok(())).optional()?;
    Ok(found.is_some())
}

fn hash_of(entry: &AuditEntry) -> [u8; 32] {
    let at = entry.at.0.to_le_bytes();
    let texts = [&entry.by, &entry.command, &entry.object, &entry.outcome];
    let tenant = entry.tenant.as_ref().map_or("", TenantId::as_str);
    let parts = [&at[..], tenant.as_bytes()].into_iter();
    *Digest::of_parts(parts.chain(texts.map(String::as_bytes))).as_bytes()
}

#[cfg(test)]
mod tests;
