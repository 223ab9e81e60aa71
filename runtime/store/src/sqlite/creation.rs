//! Atomic creation of a database, which is built under a temporary name and then renamed.
//!
//! `SQLite` syncs each step of setting up a new file's log and tables. That is seven syncs for each of four
//! files, which would delay the first start. This module syncs once, before the rename. A power failure
//! therefore leaves either no database or a complete one, and at most a temporary file that the next start
//! discards. The file is not built in place without syncs, because a partial file left by a power failure
//! would be indistinguishable from a corrupt database.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use anthill_contracts::ports::store::StoreError;
use rusqlite::backup::{Backup, StepResult};
use rusqlite::{Connection, ffi};

use crate::sqlite::directory::{self, open_failure};
use crate::sqlite::failure::io_failure;
use crate::sqlite::schema;

/// Suffixes of a database's log files, which `SQLite` uses for recovery.
const LOG_SUFFIXES: [&str; 3] = ["-wal", "-shm", "-journal"];

/// Creates the database `file` in `dir` unless it exists, and initializes it with `set_up`. The content is durable on
/// return, but the file name is durable only once the directory is synced. No other process may create the same database
/// concurrently.
pub(crate) fn create(
    dir: &Path,
    file: &str,
    set_up: impl FnOnce(&mut Connection) -> rusqlite::Result<()>,
) -> Result<(), StoreError> {
    let path = dir.join(file);
    let draft = dir.join(format!("{file}.new"));
    let failed = |error: io::Error| io_failure(&path, &error);
    // A symbolic link counts as existing, whatever its target.
    if fs::symlink_metadata(&path).is_ok() {
        return Ok(());
    }
    directory::remove_if_exists(&draft).map_err(failed)?;
    for log in LOG_SUFFIXES {
        // A log left by a manually deleted database would be applied to the new one.
        directory::remove_if_exists(&dir.join(format!("{file}{log}"))).map_err(failed)?;
    }
    // `SQLite` would create the file world-readable. Its companion files inherit its mode.
    let made = directory::private_file_options().create_new(true).open(&draft);
    made.map_err(failed)?;
    initialize(&draft, set_up).map_err(|error| open_failure(dir, &error))?;
    let synced = File::open(&draft).and_then(|written| written.sync_all());
    synced.and_then(|()| fs::rename(&draft, &path)).map_err(failed)
}

/// Copies a connection's whole database into a new one.
pub(crate) fn copy(from: &Connection, to: &mut Connection) -> rusqlite::Result<()> {
    match Backup::new(from, to)?.step(-1)? {
        StepResult::Done => Ok(()),
        _ => Err(rusqlite::Error::SqliteFailure(
            ffi::Error::new(ffi::SQLITE_BUSY),
            None,
        )),
    }
}

/// Initializes the database at `draft`, without syncing or using a log file.
fn initialize(
    draft: &Path,
    set_up: impl FnOnce(&mut Connection) -> rusqlite::Result<()>,
) -> rusqlite::Result<()> {
    let mut conn = Connection::open_with_flags(draft, schema::writer_flags())?;
    conn.pragma_update(None, "synchronous", "OFF")?;
    conn.pragma_update_and_check(None, "journal_mode", "MEMORY", |_| Ok(()))?;
    set_up(&mut conn)?;
    schema::set_wal(&conn)?;
    conn.close().map_err(|(_, error)| error)
}

#[cfg(test)]
mod tests;
