//! The schema and queries of the knowledge database: facts by key, receipts by ID and time.

use std::path::Path;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::ReceiptId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::knowledge::{FactRow, KnowledgeBatch, ReceiptRow};
use anthill_contracts::ports::store::StoreError;
use rusqlite::{Connection, OptionalExtension, Row, Transaction, params};

use crate::sqlite::directory::{self, KNOWLEDGE_FILE, open_failure};
use crate::sqlite::failure::read_failure;
use crate::sqlite::options::StoreOptions;
use crate::sqlite::{creation, formats, schema};

/// The schema version.
pub(crate) const FORMAT: u32 = formats::KNOWLEDGE.supported;

/// Approximate bytes that removing a receipt adds to the write-ahead log: one page of the ID index.
const REMOVAL_BYTES: usize = 4096;

const TABLES: &str = "
    -- `hash` is a hash over key and value.
    CREATE TABLE facts (
        key   BLOB PRIMARY KEY,
        value BLOB NOT NULL,
        hash  BLOB NOT NULL
    ) STRICT, WITHOUT ROWID;
    -- `hash` is a hash over id, time and receipt; `end_hash` one over id and conclusion.
    CREATE TABLE receipts (
        receipt_id BLOB PRIMARY KEY,
        at         INTEGER NOT NULL,
        receipt    BLOB NOT NULL,
        hash       BLOB NOT NULL,
        conclusion BLOB,
        end_hash   BLOB
    ) STRICT;
    CREATE INDEX receipts_by_time ON receipts (at);
";

/// Selects the receipts whose run has no recorded outcome. Excludes external agents' receipts, whose IDs start with
/// [`ReceiptId::EXTERNAL`].
const IS_OPEN: &str = "conclusion IS NULL AND substr(receipt_id, 1, 6) <> x'006578746e00'";

/// Opens the database for its single writer, and creates or upgrades its tables if necessary.
pub(super) fn open(dir: &Path, options: &StoreOptions) -> Result<Connection, StoreError> {
    creation::create(dir, KNOWLEDGE_FILE, create_tables)?;
    directory::sync(dir)?;
    let rejected = |error: rusqlite::Error| open_failure(dir, &error);
    let path = dir.join(KNOWLEDGE_FILE);
    let mut conn = Connection::open_with_flags(path, schema::writer_flags()).map_err(rejected)?;
    schema::configure(&conn, schema::CACHE_KIB).map_err(rejected)?;
    let found = schema::user_version(&conn).map_err(rejected)?;
    formats::KNOWLEDGE.check(found)?;
    schema::set_up_durable(&conn).map_err(rejected)?;
    schema::set_size_limit(&conn, options).map_err(rejected)?;
    if found == 0 {
        create_tables(&mut conn).map_err(rejected)?;
    } else if found < FORMAT {
        upgrade(&conn).map_err(rejected)?;
    }
    Ok(conn)
}

fn create_tables(conn: &mut Connection) -> rusqlite::Result<()> {
    let tx = conn.transaction()?;
    tx.execute_batch(TABLES)?;
    upgrade(&tx)?;
    tx.commit()
}

/// Upgrades to the current format. All formats have the same tables, so the format number only locks out older anthill
/// versions. Versions that use format 1 would change facts without recording them in the undo log. Format 2 versions cannot
/// read the receipts of external agents. Format 3 versions support neither exact lesson IDs nor the credit in receipts.
fn upgrade(conn: &Connection) -> rusqlite::Result<()> {
    conn.execute_batch(&format!(
        "CREATE INDEX IF NOT EXISTS open_receipts ON receipts (at) WHERE {IS_OPEN}"
    ))?;
    conn.pragma_update(None, "user_version", FORMAT)
}

/// Opens the database read-only. Returns `None` if it has no tables yet.
pub(super) fn open_read_only(path: &Path) -> Result<Option<Connection>, StoreError> {
    let conn = schema::open_read_only(path).map_err(|error| open_failure(path, &error))?;
    match schema::user_version(&conn).map_err(read_failure)? {
        0 => Ok(None),
        found => formats::KNOWLEDGE.check(found).map(|()| Some(conn)),
    }
}

/// Writes a batch within a transaction.
pub(super) fn write(tx: &Transaction<'_>, batch: &KnowledgeBatch) -> rusqlite::Result<()> {
    let mut put = tx.prepare_cached("INSERT OR REPLACE INTO facts (key, value, hash) VALUES (?1, ?2, ?3)")?;
    let mut drop = tx.prepare_cached("DELETE FROM facts WHERE key = ?1")?;
    for row in &batch.facts {
        match &row.value {
            Some(value) => put.execute(params![row.key, value, fact_hash(&row.key, value)])?,
            None => drop.execute(params![row.key])?,
        };
    }
    let mut issue = tx.prepare_cached(
        "INSERT OR IGNORE INTO receipts (receipt_id, at, receipt, hash) VALUES (?1, ?2, ?3, ?4)",
    )?;
    for row in &batch.issued {
        let hash = receipt_hash(row.receipt_id, row.at, &row.receipt);
        issue.execute(params![
            row.receipt_id.as_bytes(),
            sql_timestamp(row.at),
            row.receipt,
            hash
        ])?;
    }
    // The first conclusion of a run wins.
    let mut conclude = tx.prepare_cached(
        "UPDATE receipts SET conclusion = ?2, end_hash = ?3 WHERE receipt_id = ?1 AND conclusion IS NULL",
    )?;
    for (receipt_id, conclusion) in &batch.concluded {
        let hash = conclusion_hash(*receipt_id, conclusion);
        conclude.execute(params![receipt_id.as_bytes(), conclusion, hash])?;
    }
    for (receipt_id, conclusion) in &batch.revised {
        let mut revise =
            tx.prepare_cached("UPDATE receipts SET conclusion = ?2, end_hash = ?3 WHERE receipt_id = ?1")?;
        revise.execute(params![
            receipt_id.as_bytes(),
            conclusion,
            conclusion_hash(*receipt_id, conclusion)
        ])?;
    }
    for row in &batch.replaced {
        let hash = receipt_hash(row.receipt_id, row.at, &row.receipt);
        tx.prepare_cached("UPDATE receipts SET receipt = ?2, hash = ?3 WHERE receipt_id = ?1")?
            .execute(params![row.receipt_id.as_bytes(), row.receipt, hash])?;
    }
    for receipt_id in &batch.forgotten {
        let mut forget = tx.prepare_cached("DELETE FROM receipts WHERE receipt_id = ?1")?;
        forget.execute(params![receipt_id.as_bytes()])?;
    }
    Ok(())
}

/// Estimates the bytes that a batch adds to the write-ahead log.
pub(super) fn estimated_bytes(batch: &KnowledgeBatch) -> u64 {
    let facts = batch
        .facts
        .iter()
        .map(|row| row.key.len() + row.value.as_ref().map_or(0, Vec::len));
    let issued = batch.issued.iter().map(|row| row.receipt.len());
    let concluded = batch
        .concluded
        .iter()
        .chain(&batch.revised)
        .map(|(_, conclusion)| conclusion.len());
    let forgotten = batch.forgotten.iter().map(|_| REMOVAL_BYTES);
    facts
        .chain(issued)
        .chain(concluded)
        .chain(forgotten)
        .sum::<usize>() as u64
}

/// Returns all facts in key order. A fact that does not match its hash is returned without its value.
pub(super) fn facts(conn: &Connection) -> Result<Vec<FactRow>, StoreError> {
    let mut query = conn
        .prepare("SELECT key, value, hash FROM facts ORDER BY key")
        .map_err(read_failure)?;
    let rows = query
        .query_map([], |row| {
            let key: Vec<u8> = row.get(0)?;
            let value: Vec<u8> = row.get(1)?;
            let hash: Vec<u8> = row.get(2)?;
            let is_whole = hash == fact_hash(&key, &value);
            Ok(FactRow {
                key,
                value: is_whole.then_some(value),
            })
        })
        .map_err(read_failure)?;
    rows.collect::<Result<_, _>>().map_err(read_failure)
}

const RECEIPT_COLUMNS: &str = "SELECT receipt_id, at, receipt, hash, conclusion, end_hash FROM receipts";

pub(super) fn receipt(conn: &Connection, receipt_id: ReceiptId) -> Result<Option<ReceiptRow>, StoreError> {
    let mut query = conn
        .prepare_cached(&format!("{RECEIPT_COLUMNS} WHERE receipt_id = ?1"))
        .map_err(read_failure)?;
    let found = query
        .query_row(params![receipt_id.as_bytes()], read_receipt)
        .optional();
    found.map_err(read_failure)?.transpose()
}

/// Returns the receipts from time `from` onwards, oldest first.
pub(super) fn receipts_since(
    conn: &Connection,
    from: Timestamp,
    rows_max: usize,
) -> Result<Vec<ReceiptRow>, StoreError> {
    let order = "WHERE at >= ?1 ORDER BY at, receipt_id LIMIT ?2";
    query_receipts(conn, order, from, rows_max)
}

/// Returns the receipts issued at or after `from` whose run has no recorded outcome, newest first. Receipts of external
/// agents are excluded.
pub(super) fn open_receipts(
    conn: &Connection,
    from: Timestamp,
    rows_max: usize,
) -> Result<Vec<ReceiptRow>, StoreError> {
    let order = format!("WHERE at >= ?1 AND {IS_OPEN} ORDER BY at DESC, receipt_id DESC LIMIT ?2");
    query_receipts(conn, &order, from, rows_max)
}

fn query_receipts(
    conn: &Connection,
    order: &str,
    from: Timestamp,
    rows_max: usize,
) -> Result<Vec<ReceiptRow>, StoreError> {
    let mut query = conn
        .prepare_cached(&format!("{RECEIPT_COLUMNS} {order}"))
        .map_err(read_failure)?;
    let rows_max = i64::try_from(rows_max).unwrap_or(i64::MAX);
    let rows = query
        .query_map(params![sql_timestamp(from), rows_max], read_listed_receipt)
        .map_err(read_failure)?;
    rows.map(|row| row.map_err(read_failure)).collect()
}

/// Reads a receipt for a listing. A corrupt one is returned with only its ID and time, so that it can still be deleted.
fn read_listed_receipt(row: &Row<'_>) -> rusqlite::Result<ReceiptRow> {
    if let Ok(Ok(receipt)) = read_receipt(row) {
        return Ok(receipt);
    }
    Ok(ReceiptRow {
        receipt_id: ReceiptId::from_bytes(row.get(0)?),
        at: Timestamp(u64::try_from(row.get::<_, i64>(1)?).unwrap_or(0)),
        receipt: Vec::new(),
        conclusion: None,
    })
}

/// Reads a receipt. The inner error reports a checksum mismatch.
fn read_receipt(row: &Row<'_>) -> rusqlite::Result<Result<ReceiptRow, StoreError>> {
    let id: [u8; 16] = row.get(0)?;
    let at: i64 = row.get(1)?;
    let receipt: Vec<u8> = row.get(2)?;
    let hash: Vec<u8> = row.get(3)?;
    let conclusion: Option<Vec<u8>> = row.get(4)?;
    let ended: Option<Vec<u8>> = row.get(5)?;
    let receipt_id = ReceiptId::from_bytes(id);
    let at = Timestamp(u64::try_from(at).unwrap_or(0));
    let end = conclusion
        .as_ref()
        .map(|conclusion| conclusion_hash(receipt_id, conclusion).to_vec());
    if hash != receipt_hash(receipt_id, at, &receipt) || ended != end {
        return Ok(Err(StoreError::Corrupt {
            detail: format!("checksum mismatch in receipt {receipt_id}"),
        }));
    }
    Ok(Ok(ReceiptRow {
        receipt_id,
        at,
        receipt,
        conclusion,
    }))
}

fn fact_hash(key: &[u8], value: &[u8]) -> [u8; 8] {
    truncate_hash(&Digest::of_parts([b"fact v1".as_slice(), key, value]))
}

fn receipt_hash(receipt_id: ReceiptId, at: Timestamp, receipt: &[u8]) -> [u8; 8] {
    let at = at.0.to_le_bytes();
    truncate_hash(&Digest::of_parts([
        b"receipt v1".as_slice(),
        receipt_id.as_bytes(),
        &at,
        receipt,
    ]))
}

fn conclusion_hash(receipt_id: ReceiptId, conclusion: &[u8]) -> [u8; 8] {
    truncate_hash(&Digest::of_parts([
        b"conclusion v1".as_slice(),
        receipt_id.as_bytes(),
        conclusion,
    ]))
}

/// Truncates a hash to eight bytes, which is enough for its only purpose of detecting bit rot.
fn truncate_hash(digest: &Digest) -> [u8; 8] {
    let mut short = [0; 8];
    short.copy_from_slice(&digest.as_bytes()[..8]);
    short
}

fn sql_timestamp(at: Timestamp) -> i64 {
    i64::try_from(at.0).unwrap_or(i64::MAX)
}
