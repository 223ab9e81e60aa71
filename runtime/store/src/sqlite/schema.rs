//! Connection setup for the database files, and the journal's schema.
//!
//! `journal.db` is the source of truth and is written with `synchronous=FULL`, so a power failure loses no acknowledged
//! frame. All frames are in one B-tree keyed by job number and sequence number, so an append touches one page of its
//! job and no index, and a job is read in one range scan. `views.db` can be rebuilt from the journal, so it is written
//! with `synchronous=NORMAL`, which needs no sync per commit.

use std::path::Path;
use std::time::Duration;

use anthill_contracts::ports::store::{ScrubDepth, StoreError};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};

use crate::sqlite::directory::{JOURNAL_FILE, VIEWS_FILE, open_failure};
use crate::sqlite::failure::{read_failure, write_failure};
use crate::sqlite::formats;
use crate::sqlite::options::StoreOptions;

/// The journal's schema version.
pub(crate) const JOURNAL_FORMAT: u32 = formats::JOURNAL.supported;

/// Number of low bits of a frame's key that hold its sequence number. The higher bits hold the job's `job_no`.
pub(crate) const SEQ_BITS: u32 = 32;

/// How long to wait for a locked database. Readers in another process may hold a lock briefly.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// The page cache size of one connection. The operating system caches the files too, so a larger cache costs
/// memory and gains no speed.
pub(crate) const CACHE_KIB: i64 = 2 * 1024;
const PAGE_BYTES: u64 = 4096;
const READER_FLAGS: OpenFlags = OpenFlags::SQLITE_OPEN_READ_ONLY.union(OpenFlags::SQLITE_OPEN_NO_MUTEX);

/// One migration per schema version, each upgrading from the previous version.
const JOURNAL_MIGRATIONS: [&str; JOURNAL_FORMAT as usize] = [
    "
    -- Where each job stands: its fence and its head. `seal` is a hash over the row.
    CREATE TABLE leases (
        job_no   INTEGER PRIMARY KEY,
        job_id   BLOB NOT NULL UNIQUE,
        holder   BLOB NOT NULL,
        epoch    INTEGER NOT NULL,
        last_seq INTEGER NOT NULL,
        head     BLOB NOT NULL,
        seal     BLOB NOT NULL
    ) STRICT;
    -- `id` is job_no << 32 | seq.
    CREATE TABLE frames (
        id    INTEGER PRIMARY KEY,
        epoch INTEGER NOT NULL,
        at    INTEGER NOT NULL,
        body  BLOB NOT NULL,
        hash  BLOB NOT NULL
    ) STRICT;
    -- `form`: 0 as it is, 1 zstd, 2 in a file, 3 zstd in a file. `bytes` is the length as it is.
    CREATE TABLE blobs (
        blob_no INTEGER PRIMARY KEY,
        digest  BLOB NOT NULL UNIQUE,
        form    INTEGER NOT NULL,
        bytes   INTEGER NOT NULL,
        body    BLOB
    ) STRICT;
    CREATE TABLE snapshots (
        job_no INTEGER PRIMARY KEY,
        seq    INTEGER NOT NULL,
        state  BLOB NOT NULL,
        hash   BLOB NOT NULL
    ) STRICT;
    -- For people with `sqlite3`.
    CREATE VIEW journal AS
        SELECT hex(job_id) AS job_id, id & 4294967295 AS seq, frames.epoch,
               datetime(at / 1000, 'unixepoch') AS at, length(body) AS bytes, hex(hash) AS hash
        FROM frames JOIN leases ON job_no = id >> 32;
",
    "
    -- Jobs that are gone for every reader and whose frames are still here.
    CREATE TABLE removed (job_no INTEGER PRIMARY KEY) STRICT;
    -- Bodies that frames of removed jobs have named; each goes unless another journal names it.
    CREATE TABLE released (digest BLOB PRIMARY KEY) STRICT, WITHOUT ROWID;
",
    "
    -- About how many bytes a job takes: its frames, and the bodies that it has brought. The seal leaves it out: it only weighs jobs
    -- against each other. Of what is here already, only the frames are known by their job.
    ALTER TABLE leases ADD COLUMN bytes INTEGER NOT NULL DEFAULT 0;
    UPDATE leases SET bytes = (
        SELECT coalesce(sum(length(body)), 0) FROM frames WHERE id >= job_no << 32 AND id < (job_no + 1) << 32
    );
",
    "
    -- What removed jobs have cost each tenant in the hour that began then.
    CREATE TABLE removed_costs (
        hour INTEGER, tenant TEXT, costs TEXT NOT NULL, PRIMARY KEY (hour, tenant)
    ) STRICT, WITHOUT ROWID;
",
    "
    -- Frames may have event format 2. The tables stay as they are; older programs must refuse the whole journal.
",
    "
    -- Frames may have event format 3.
",
    "
    -- Frames may have event format 4.
",
    "
    -- Frames may have event format 5, and listings may have new reasons for skipped files.
",
    "
    -- Frames may have event format 6, and bundles may have MCP servers, skills and settings of `bash`.
",
    "
    -- Frames may have event format 7, and bundles may have roles that workers run.
",
    "
    -- Frames may have event format 8, and bundles may have cards, delegation and compaction.
",
    "
    -- Frames may have event format 9.
",
    "
    -- Frames may have event format 10, and tools may be functions or have `once`, `repeatable`, `success` and `form`.
",
    "
    -- Frames may have event format 11, model requests and replies may be raw JSON, and a step's id need not follow from its position.
",
    "
    -- Frames may have event format 12, whose steps name chains of blobs, and `removed_costs` holds the cost of knowledge embeddings too.
",
    "
    -- A recorded request may quote the result of a step, and a task may have several open waits.
",
    "
    -- Event format 13: shared artifacts and child jobs.
",
    "
    -- Event format 14: the rows of a table.
",
    "
    -- Event format 15: the ignored files of a workspace, the patch of a paused job, and the context of a turn.
",
    "
    -- Event formats 16 and 17: the messages that steer a turn, whether it teaches, and a job's labels and end user.
",
    "
    -- Event format 18: the version of a job's prompts, and the warnings of its tasks.
",
    "
    -- A frame whose body starts with the byte 0 is compressed with zstd.
",
];

/// Opens the journal for its single writer and migrates its tables.
pub(crate) fn open_journal(dir: &Path, options: &StoreOptions) -> Result<Connection, StoreError> {
    let rejected = |error: rusqlite::Error| open_failure(dir, &error);
    let mut conn = Connection::open_with_flags(dir.join(JOURNAL_FILE), writer_flags()).map_err(rejected)?;
    configure(&conn, CACHE_KIB).map_err(rejected)?;
    let found = user_version(&conn).map_err(rejected)?;
    formats::JOURNAL.check(found)?;
    set_up_durable(&conn).map_err(rejected)?;
    migrate(&mut conn, found).map_err(rejected)?;
    // Set the size limit last, so that a journal that is already full can still be migrated and opened.
    // Otherwise no job could be removed from it.
    set_size_limit(&conn, options).map_err(rejected)?;
    Ok(conn)
}

/// Opens the projection database for the projector, without creating its tables.
pub(crate) fn open_views(dir: &Path) -> rusqlite::Result<Connection> {
    let conn = Connection::open_with_flags(dir.join(VIEWS_FILE), writer_flags())?;
    configure(&conn, CACHE_KIB)?;
    set_wal(&conn)?;
    conn.pragma_update(None, "synchronous", "NORMAL")?;
    Ok(conn)
}

pub(crate) fn open_journal_read_only(dir: &Path) -> Result<Connection, StoreError> {
    let conn = open_read_only(&dir.join(JOURNAL_FILE)).map_err(|error| open_failure(dir, &error))?;
    match user_version(&conn).map_err(read_failure)? {
        0 => Err(StoreError::NoData {
            path: dir.display().to_string(),
        }),
        // An older format also has the tables that readers query.
        found => formats::JOURNAL.check(found).map(|()| conn),
    }
}

pub(crate) fn open_views_read_only(dir: &Path) -> rusqlite::Result<Connection> {
    open_read_only(&dir.join(VIEWS_FILE))
}

/// Copies the write-ahead log into the database, and returns whether all of it was copied. A reader of an older
/// snapshot can prevent that.
///
/// Automatic checkpoints are not used, because they swallow errors: a failed sync of the database would be retried and
/// appear to succeed, and the log that still held the frames would be overwritten.
pub(crate) fn checkpoint(conn: &Connection, mode: &str) -> rusqlite::Result<bool> {
    conn.query_row(&format!("PRAGMA wal_checkpoint({mode})"), [], |row| {
        let is_held: bool = row.get(0)?;
        let pages: i64 = row.get(1)?;
        let copied: i64 = row.get(2)?;
        Ok(!is_held && pages == copied)
    })
}

/// Erases deleted rows from a database and its log. The outer error is a failed checkpoint, after which the file cannot
/// be trusted.
///
/// The database is rewritten with `VACUUM`, because `secure_delete` alone is not enough: a page retains copies of rows
/// that have moved to another page. A large database is rewritten only if `depth` is [`ScrubDepth::Full`].
pub(crate) fn scrub(conn: &Connection, depth: ScrubDepth) -> rusqlite::Result<Result<(), StoreError>> {
    /// The largest database that can be rewritten in about a second.
    const ROUTINE_BYTES_MAX: u64 = 128 * 1024 * 1024;
    let mut scrubbed = Ok(());
    if depth == ScrubDepth::Full || database_bytes(conn)? <= ROUTINE_BYTES_MAX {
        scrubbed = conn
            .execute_batch("VACUUM")
            .map_err(|error| write_failure(&error));
    }
    if !checkpoint(conn, "TRUNCATE")? {
        scrubbed = scrubbed.and(Err(StoreError::Busy { queue_max: 1 }));
    }
    Ok(scrubbed)
}

pub(crate) fn open_read_only(path: &Path) -> rusqlite::Result<Connection> {
    let mut conn = Connection::open_with_flags(path, READER_FLAGS)?;
    // The first read fails in a read-only directory, where the write-ahead log cannot be shared. No process
    // writes there either, so open the file as immutable, unless a log was left behind.
    if user_version(&conn).is_err() && !has_wal(path) {
        conn = open_immutable(path)?;
    }
    configure(&conn, CACHE_KIB)?;
    Ok(conn)
}

/// Like [`open_read_only`], but creates no companion files for a database that no process has open. Reads may fail if a
/// process then starts writing.
pub(crate) fn open_to_inspect(path: &Path) -> rusqlite::Result<Connection> {
    if path.with_extension("db-wal").exists() {
        return open_read_only(path);
    }
    let conn = open_immutable(path)?;
    configure(&conn, CACHE_KIB).map(|()| conn)
}

fn open_immutable(path: &Path) -> rusqlite::Result<Connection> {
    let uri = format!("file:{}?immutable=1", escape_uri_path(path));
    Connection::open_with_flags(uri, READER_FLAGS | OpenFlags::SQLITE_OPEN_URI)
}

pub(super) fn has_wal(path: &Path) -> bool {
    let mut log = path.as_os_str().to_owned();
    log.push("-wal");
    std::fs::metadata(log).is_ok_and(|log| log.len() > 0)
}

fn escape_uri_path(path: &Path) -> String {
    let text = path.to_string_lossy();
    text.replace('%', "%25").replace('?', "%3f").replace('#', "%23")
}

pub(crate) fn writer_flags() -> OpenFlags {
    OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE | OpenFlags::SQLITE_OPEN_NO_MUTEX
}

pub(crate) fn configure(conn: &Connection, cache_kib: i64) -> rusqlite::Result<()> {
    conn.busy_timeout(BUSY_TIMEOUT)?;
    conn.set_prepared_statement_cache_capacity(64);
    // Without this, a cached statement is parsed and planned again for each new bound value.
    conn.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
    conn.pragma_update(None, "cache_size", -cache_kib)?;
    conn.pragma_update_and_check(None, "secure_delete", "ON", |_| Ok(()))?;
    conn.pragma_update(None, "trusted_schema", "OFF")
}

/// Configures a connection so that no commit is lost, and disables automatic checkpoints.
pub(crate) fn set_up_durable(conn: &Connection) -> rusqlite::Result<()> {
    set_wal(conn)?;
    conn.pragma_update(None, "synchronous", "FULL")?;
    // On macOS a plain `fsync` does not flush the drive's cache.
    conn.pragma_update(None, "fullfsync", "ON")?;
    conn.pragma_update(None, "checkpoint_fullfsync", "ON")?;
    conn.pragma_update_and_check(None, "wal_autocheckpoint", 0, |_| Ok(()))
}

/// Sets whether commits are synced. An unsynced commit is in the write-ahead log, so it survives a crash of the process, and the
/// next synced commit makes it durable.
pub(crate) fn set_synced(conn: &Connection, is_synced: bool) -> rusqlite::Result<()> {
    conn.pragma_update(None, "synchronous", if is_synced { "FULL" } else { "NORMAL" })
}

/// Applies the size limit from `options`. A file that is already larger keeps its size.
pub(crate) fn set_size_limit(conn: &Connection, options: &StoreOptions) -> rusqlite::Result<()> {
    let Some(bytes_max) = options.database_bytes_max else {
        return Ok(());
    };
    let pages = i64::try_from(bytes_max / PAGE_BYTES).unwrap_or(i64::MAX);
    conn.pragma_update_and_check(None, "max_page_count", pages, |_| Ok(()))
}

/// Switches a database to write-ahead logging.
pub(crate) fn set_wal(conn: &Connection) -> rusqlite::Result<()> {
    conn.pragma_update_and_check(None, "journal_mode", "WAL", |_| Ok(()))
}

/// Migrates the journal's tables from version `found`, which is 0 for an empty database.
pub(crate) fn migrate(conn: &mut Connection, found: u32) -> rusqlite::Result<()> {
    for (format, statements) in (1_u32..).zip(JOURNAL_MIGRATIONS).skip(found as usize) {
        let tx = conn.transaction()?;
        tx.execute_batch(statements)?;
        tx.pragma_update(None, "user_version", format)?;
        tx.commit()?;
        tracing::info!(format, "migrated the journal");
    }
    Ok(())
}

/// Returns the bytes that a database uses, including pages that are still in its log. Free pages are not counted,
/// because new rows reuse them.
pub(crate) fn database_bytes(conn: &Connection) -> rusqlite::Result<u64> {
    let pages = |sql: &str| conn.query_row(sql, [], |row| row.get::<_, u32>(0));
    let used = pages("PRAGMA page_count")?.saturating_sub(pages("PRAGMA freelist_count")?);
    Ok(u64::from(used) * PAGE_BYTES)
}

/// Describes the first corrupt page or index of a database, if it has one.
pub(crate) fn first_corrupt_page(conn: &Connection) -> rusqlite::Result<Option<String>> {
    let verdict: String = conn.query_row("PRAGMA integrity_check(1)", [], |row| row.get(0))?;
    Ok(verdict
        .lines()
        .last()
        .filter(|line| *line != "ok")
        .map(str::to_owned))
}

/// Returns the schema version, or 0 if the database has no tables.
pub(crate) fn user_version(conn: &Connection) -> rusqlite::Result<u32> {
    conn.query_row("PRAGMA user_version", [], |row| row.get(0))
}

/// Fails if this database in `dir` has a newer format. A missing or unreadable file is reported by the code that opens
/// it.
pub(crate) fn check_format(format: formats::DatabaseFormat, dir: &Path) -> Result<(), StoreError> {
    let found = open_read_only(&dir.join(format.file)).and_then(|conn| user_version(&conn));
    format.check(found.unwrap_or(0))
}

/// Fails if any database of a data directory has a newer format. Changes none of them.
pub fn check_formats(dir: &Path) -> Result<(), StoreError> {
    [
        formats::JOURNAL,
        formats::VIEWS,
        formats::CONTROL,
        formats::KNOWLEDGE,
    ]
    .into_iter()
    .try_for_each(|format| check_format(format, dir))
}
