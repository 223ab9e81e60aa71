//! The control store in its own `SQLite` file: small daemon records, such as API keys and the idempotency keys of jobs.
//!
//! CLI commands write to it alongside a running daemon, and `SQLite` serializes their writes: a single
//! statement checks a row's version and replaces the row. So no process has exclusive access, and the data
//! directory's lock is not involved. One connection behind a mutex is enough for a few writes per second.
//!
//! Every row has a hash. A row that does not match its hash is reported as corrupt, and is listed without its value.
//! After a failed write, the file is reopened before any other operation. A deleted file is recreated from the open
//! connection. The [audit log](audit_log) is stored in the same file.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::control::{
    AuditedControl, ControlChange, ControlRow, ControlSpace, ControlStore,
};
use anthill_contracts::ports::operations::AuditEntry;
use anthill_contracts::ports::store::{AuditLogReport, ScrubDepth, StoreError};
use futures::future::BoxFuture;
use rusqlite::{Connection, ErrorCode, OptionalExtension as _, Row, TransactionBehavior, params};

use crate::control::audit_log::{SealedState, StoredAuditEntry};
use crate::control::{StoredRow, is_valid_version, row_hash, with_next_version};
use crate::sqlite::directory::{self, CONTROL_FILE, FileIdentity, open_failure};
use crate::sqlite::failure::{StoreHealth, io_failure, read_failure, stopped_error, write_failure};
use crate::sqlite::{creation, formats, schema};

mod audit_log;
mod cache;

pub use audit_log::verify_audit_log;
use cache::RowCache;

/// The schema version.
const FORMAT: u32 = formats::CONTROL.supported;

const TABLE: &str = "
    -- `version` counts the writes of a row; `hash` is a hash over the rest of it.
    CREATE TABLE IF NOT EXISTS facts (
        space   TEXT NOT NULL,
        name    TEXT NOT NULL,
        version INTEGER NOT NULL,
        value   BLOB NOT NULL,
        hash    BLOB NOT NULL,
        PRIMARY KEY (space, name)
    ) STRICT, WITHOUT ROWID;
";

/// Maximum size of the page cache, in KiB.
const CACHE_KIB: i64 = 1024;

/// Bytes that a write adds to the write-ahead log in addition to its value: two pages.
const WRITE_OVERHEAD_BYTES: u64 = 8192;

/// Size of the write-ahead log that triggers a checkpoint.
const CHECKPOINT_BYTES: u64 = 4 * 1024 * 1024;

/// The file that stores the first admin's key.
const ADMIN_KEY_FILE: &str = "admin.key";

/// The name of the admin key file while it is being written.
const ADMIN_KEY_TEMP_FILE: &str = "admin.key.new";

/// The control database of a data directory. Several processes may have it open.
pub struct ControlDb {
    dir: PathBuf,
    connection: Arc<Mutex<ControlConnection>>,
    cache: Arc<RowCache>,
}

/// A connection to the control database, with its health and cache.
struct ControlConnection {
    conn: Connection,
    file: FileIdentity,
    health: StoreHealth,
    cache: Arc<RowCache>,
    /// Approximate number of bytes that this process has added to the write-ahead log since the last checkpoint.
    log_bytes: u64,
}

impl ControlDb {
    /// Opens the control database, creating it and the data directory if necessary. Blocks on disk I/O.
    pub fn open(dir: &Path) -> Result<Self, StoreError> {
        let dir = directory::init_control(dir, |dir| {
            directory::check_control(dir)?;
            creation::create(dir, CONTROL_FILE, create_tables)
        })?;
        let cache = Arc::default();
        let connection = Arc::new(Mutex::new(ControlConnection::open(&dir, &cache)?));
        Ok(Self {
            dir,
            connection,
            cache,
        })
    }

    /// Opens the control database for a brief inspection, without changing or migrating it. Returns `None` if there is
    /// none.
    pub fn open_read_only(dir: &Path) -> Result<Option<Self>, StoreError> {
        let path = dir.join(CONTROL_FILE);
        if !path.exists() {
            return Ok(None);
        }
        let rejected = |error: rusqlite::Error| open_failure(dir, &error);
        let conn = schema::open_to_inspect(&path).map_err(rejected)?;
        formats::CONTROL.check(schema::user_version(&conn).map_err(rejected)?)?;
        let cache = Arc::default();
        let connection = Arc::new(Mutex::new(ControlConnection::new(conn, dir, &cache)?));
        let dir = dir.to_owned();
        Ok(Some(Self {
            dir,
            connection,
            cache,
        }))
    }

    /// Saves the first admin's key in a file that only the data directory's owner can read, and returns its path.
    /// Replaces an existing file. Blocks on disk I/O.
    pub fn save_admin_key(dir: &Path, text: &str) -> Result<PathBuf, StoreError> {
        let dir = dir.canonicalize().map_err(|error| io_failure(dir, &error))?;
        let file = dir.join(ADMIN_KEY_FILE);
        let kept = write_key(&dir.join(ADMIN_KEY_TEMP_FILE), &file, text);
        kept.map_err(|error| io_failure(&file, &error))?;
        directory::sync(&dir)?;
        Ok(file)
    }

    /// Returns up to `rows_max` audit log entries, newest first. If given, `tenant` selects one tenant, and `before` is an
    /// exclusive upper bound on the sequence numbers.
    pub async fn trail(
        &self,
        tenant: Option<TenantId>,
        before: Option<u64>,
        rows_max: usize,
    ) -> Result<Vec<AuditEntry>, StoreError> {
        let reading = self.run(move |open| {
            let read = audit_log::list(&open.conn, tenant.as_ref(), before, rows_max);
            read.map_err(read_failure)
        });
        reading.await
    }

    /// Removes the audit log entries older than `before`.
    pub async fn forget_trail(&self, before: Timestamp) -> Result<(), StoreError> {
        let forgetting =
            self.run(move |open| open.write(0, None, |conn| audit_log::remove_before(conn, before)));
        forgetting.await.map(drop)
    }

    /// Returns the stored states of the audit log's chains, for copying to another store.
    pub async fn export_chains(&self) -> Result<Vec<SealedState>, StoreError> {
        self.run(|open| audit_log::load_chains(&open.conn).map_err(read_failure))
            .await
    }

    /// Returns up to `rows_max` audit entries in their stored form, in order, starting after the sequence number `after`.
    pub async fn export_entries(
        &self,
        after: i64,
        rows_max: u32,
    ) -> Result<Vec<StoredAuditEntry>, StoreError> {
        let reading =
            self.run(move |open| audit_log::list_after(&open.conn, after, rows_max).map_err(read_failure));
        reading.await
    }

    /// Runs `work` on the blocking pool, with exclusive use of the connection.
    ///
    /// After a failed write the connection is reopened first, because `SQLite`'s cached state cannot be trusted and a
    /// daemon must recover from a full disk.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut ControlConnection) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let dir = self.dir.clone();
        let open = Arc::clone(&self.connection);
        let working = tokio::task::spawn_blocking(move || {
            let mut open = open.lock().unwrap_or_else(PoisonError::into_inner);
            if open.file.is_gone() {
                open.reopen(&dir)?;
            }
            if open.health.check().is_err()
                && let Ok(again) = ControlConnection::open(&dir, &open.cache)
            {
                // Close the old connection only after opening the new one, because closing the last connection would
                // checkpoint the log.
                *open = again;
            }
            work(&mut open)
        });
        let worked = working.await;
        worked.unwrap_or_else(|error| Err(stopped_error(error.to_string())))
    }
}

impl AuditedControl for ControlDb {
    fn scrub(&self, depth: ScrubDepth) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.run(move |open| {
            schema::scrub(&open.conn, depth).map_err(|error| open.handle_write_error(&error))?
        }))
    }

    fn trail(
        &self,
        tenant: Option<TenantId>,
        before: Option<u64>,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<AuditEntry>, StoreError>> {
        Box::pin(self.trail(tenant, before, rows_max))
    }

    fn forget_trail(&self, before: Timestamp) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.forget_trail(before))
    }
}

impl ControlStore for ControlDb {
    fn get(
        &self,
        space: ControlSpace,
        name: String,
    ) -> BoxFuture<'_, Result<Option<ControlRow>, StoreError>> {
        Box::pin(async move {
            match self.cache.get(space, &name) {
                Some(row) => Ok(row),
                None => self.run(move |open| open.get(space, &name)).await,
            }
        })
    }

    fn list(
        &self,
        space: ControlSpace,
        after: String,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<ControlRow>, StoreError>> {
        Box::pin(self.run(move |open| open.list(space, &after, rows_max)))
    }

    fn swap(&self, space: ControlSpace, row: ControlRow) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(self.run(move |open| open.swap(space, row, None)))
    }

    fn remove(
        &self,
        space: ControlSpace,
        name: String,
        version: u64,
    ) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(self.run(move |open| open.remove(space, &name, version, None)))
    }

    fn swap_unsynced(&self, space: ControlSpace, row: ControlRow) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(self.run(move |open| open.unsynced(|open| open.swap(space, row, None))))
    }

    fn remove_unsynced(
        &self,
        space: ControlSpace,
        name: String,
        version: u64,
    ) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(self.run(move |open| open.unsynced(|open| open.remove(space, &name, version, None))))
    }

    fn record(
        &self,
        entry: AuditEntry,
        change: Option<ControlChange>,
    ) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(self.run(move |open| match change {
            Some(ControlChange::Swap(space, row)) => open.swap(space, row, Some(&entry)),
            Some(ControlChange::Remove(space, name, version)) => {
                open.remove(space, &name, version, Some(&entry))
            }
            None => open.write(0, Some(&entry), |_| Ok(1)),
        }))
    }

    fn verify_trail(&self) -> BoxFuture<'_, Result<AuditLogReport, StoreError>> {
        Box::pin(async move {
            // Restore the file if it was deleted. Verification then uses its own connection, so that it delays no key
            // lookup.
            self.run(|_| Ok(())).await?;
            let dir = self.dir.clone();
            let verified = tokio::task::spawn_blocking(move || verify_audit_log(&dir)).await;
            let report = verified.unwrap_or_else(|error| Err(stopped_error(error.to_string())))?;
            Ok(report.unwrap_or_default())
        })
    }
}

impl ControlConnection {
    /// Opens the existing control database in `dir`, and creates any missing tables.
    fn open(dir: &Path, cache: &Arc<RowCache>) -> Result<Self, StoreError> {
        let rejected = |error: rusqlite::Error| open_failure(dir, &error);
        let mut conn =
            Connection::open_with_flags(dir.join(CONTROL_FILE), schema::writer_flags()).map_err(rejected)?;
        schema::configure(&conn, CACHE_KIB).map_err(rejected)?;
        let found = schema::user_version(&conn).map_err(rejected)?;
        formats::CONTROL.check(found)?;
        schema::set_up_durable(&conn).map_err(rejected)?;
        if found < FORMAT {
            create_tables(&mut conn).map_err(rejected)?;
        }
        Self::new(conn, dir, cache)
    }

    fn new(conn: Connection, dir: &Path, cache: &Arc<RowCache>) -> Result<Self, StoreError> {
        cache.clear();
        Ok(Self {
            cache: Arc::clone(cache),
            conn,
            file: FileIdentity::in_dir(dir, CONTROL_FILE)?,
            health: StoreHealth::default(),
            log_bytes: 0,
        })
    }

    /// Reopens the database after its file was deleted or replaced. If there is no file, first recreates it from this
    /// connection. Fails if the whole data directory is gone.
    fn reopen(&mut self, dir: &Path) -> Result<(), StoreError> {
        fs::metadata(dir).map_err(|error| io_failure(dir, &error))?;
        tracing::warn!("`{CONTROL_FILE}` was deleted or replaced; recreating it unless a replacement exists");
        let copy = |to: &mut Connection| creation::copy(&self.conn, to);
        directory::init_control(dir, |dir| creation::create(dir, CONTROL_FILE, copy))?;
        *self = Self::open(dir, &self.cache)?;
        Ok(())
    }

    fn get(&self, space: ControlSpace, name: &str) -> Result<Option<ControlRow>, StoreError> {
        let sql = "SELECT name, version, value, hash FROM facts WHERE space = ?1 AND name = ?2";
        let mut query = self.conn.prepare_cached(sql).map_err(read_failure)?;
        let found = query
            .query_row(params![space.as_str(), name], parse_row)
            .optional();
        let found = found.map_err(read_failure)?;
        let row = found.map(|found| found.verify(space, CONTROL_FILE)).transpose()?;
        self.cache.put(space, name, row.as_ref());
        Ok(row)
    }

    fn list(&self, space: ControlSpace, after: &str, rows_max: usize) -> Result<Vec<ControlRow>, StoreError> {
        let sql = "SELECT name, version, value, hash FROM facts WHERE space = ?1 AND name > ?2 ORDER BY name LIMIT ?3";
        let mut query = self.conn.prepare_cached(sql).map_err(read_failure)?;
        let rows_max = i64::try_from(rows_max).unwrap_or(i64::MAX);
        let rows = query.query_map(params![space.as_str(), after, rows_max], parse_row);
        rows.map_err(read_failure)?
            .map(|row| Ok(row.map_err(read_failure)?.into_listing_row(space)))
            .collect()
    }

    fn swap(
        &mut self,
        space: ControlSpace,
        row: ControlRow,
        entry: Option<&AuditEntry>,
    ) -> Result<bool, StoreError> {
        let Some(row) = with_next_version(row)? else {
            return Ok(false);
        };
        // Both statements write the same values. Version 1 has no previous row to compare with.
        let sql = if row.version == 1 {
            "INSERT OR IGNORE INTO facts (space, name, version, value, hash) VALUES (?1, ?2, ?3, ?4, ?5)"
        } else {
            "UPDATE facts SET version = ?3, value = ?4, hash = ?5 WHERE space = ?1 AND name = ?2 AND version = ?3 - 1"
        };
        self.cache.invalidate(space, &row.name);
        let is_written = self.write(row.value.len(), entry, |conn| {
            let hash = row_hash(space, &row);
            conn.prepare_cached(sql)?
                .execute(params![space.as_str(), row.name, row.version, row.value, hash])
        })?;
        if is_written {
            self.cache.put(space, &row.name, Some(&row));
        }
        Ok(is_written)
    }

    fn remove(
        &mut self,
        space: ControlSpace,
        name: &str,
        version: u64,
        entry: Option<&AuditEntry>,
    ) -> Result<bool, StoreError> {
        if !is_valid_version(version) {
            return Ok(false);
        }
        self.cache.invalidate(space, name);
        self.write(0, entry, |conn| {
            let sql = "DELETE FROM facts WHERE space = ?1 AND name = ?2 AND version = ?3";
            conn.prepare_cached(sql)?
                .execute(params![space.as_str(), name, version])
        })
    }

    /// Runs a write without syncing it.
    fn unsynced(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<bool, StoreError>,
    ) -> Result<bool, StoreError> {
        schema::set_synced(&self.conn, false).map_err(|error| self.handle_write_error(&error))?;
        let written = write(self);
        schema::set_synced(&self.conn, true).map_err(|error| self.handle_write_error(&error))?;
        written
    }

    /// Durably executes one statement together with its audit entry, and returns whether it changed a row.
    fn write(
        &mut self,
        bytes: usize,
        entry: Option<&AuditEntry>,
        statement: impl FnOnce(&Connection) -> rusqlite::Result<usize>,
    ) -> Result<bool, StoreError> {
        self.health.check()?;
        let written = audit_log::execute_audited(&self.conn, entry, statement).and_then(|rows| {
            if rows > 0 {
                self.log_bytes += bytes as u64 + WRITE_OVERHEAD_BYTES;
            }
            if self.log_bytes >= CHECKPOINT_BYTES && schema::checkpoint(&self.conn, "PASSIVE")? {
                self.log_bytes = 0;
            }
            Ok(rows > 0)
        });
        written.map_err(|error| self.handle_write_error(&error))
    }

    fn handle_write_error(&self, error: &rusqlite::Error) -> StoreError {
        if error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy) {
            // Another process held the write lock beyond the busy timeout. Nothing has been written.
            return StoreError::Busy { queue_max: 1 };
        }
        let failure = write_failure(error);
        self.health.stop(failure.clone());
        failure
    }
}

/// Creates the missing tables. Another process may be doing so concurrently, in a file from an older version.
fn create_tables(conn: &mut Connection) -> rusqlite::Result<()> {
    let tx = conn.transaction_with_behavior(TransactionBehavior::Immediate)?;
    tx.execute_batch(TABLE)?;
    audit_log::set_up(&tx)?;
    tx.pragma_update(None, "user_version", FORMAT)?;
    tx.commit()
}

fn parse_row(row: &Row<'_>) -> rusqlite::Result<StoredRow> {
    Ok(StoredRow {
        row: ControlRow {
            name: row.get(0)?,
            version: row.get(1)?,
            value: row.get(2)?,
        },
        hash: row.get(3)?,
    })
}

/// Writes a key to `draft`, then atomically renames it to `file`.
fn write_key(draft: &Path, file: &Path, text: &str) -> io::Result<()> {
    directory::remove_if_exists(draft)?;
    let mut out = directory::private_file_options().create_new(true).open(draft)?;
    writeln!(out, "{text}")?;
    out.sync_all()?;
    fs::rename(draft, file)
}

#[cfg(test)]
mod tests;
