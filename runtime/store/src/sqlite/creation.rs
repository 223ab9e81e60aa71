//! A new database: made whole under another name before it gets its own.
//!
//! The engine syncs every step by which a new file comes to its log and its tables, seven times for each of four files, and a first
//! start waited for all of them. Here there is one sync, before the file gets its name. So a power cut leaves no database or a whole
//! one, and at most a draft, which the next start throws away. The way rejected was to leave out the syncs in the file itself: what a
//! power cut leaves of it then cannot be told from a damaged database.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use anthill_contracts::ports::store::StoreError;
use rusqlite::backup::{Backup, StepResult};
use rusqlite::{Connection, ffi};

use crate::sqlite::directory::{self, open_failure};
use crate::sqlite::failure::io_failure;
use crate::sqlite::schema;

/// What the names of the files end with in which the engine looks for what a database lacks.
const LOGS: [&str; 3] = ["-wal", "-shm", "-journal"];

/// Makes a database in a directory where there is none, with what `set_up` puts into it. Its content is durable then, and its name
/// once the directory was synced. No other process may make the same one meanwhile.
pub(crate) fn create(
    dir: &Path,
    file: &str,
    set_up: impl FnOnce(&mut Connection) -> rusqlite::Result<()>,
) -> Result<(), StoreError> {
    let path = dir.join(file);
    let draft = dir.join(format!("{file}.new"));
    let failed = |error: io::Error| io_failure(&path, &error);
    // A link counts as well, wherever it leads.
    if fs::symlink_metadata(&path).is_ok() {
        return Ok(());
    }
    directory::remove(&draft).map_err(failed)?;
    for log in LOGS {
        // That of a database that was deleted by hand would be taken for that of the new one.
        directory::remove(&dir.join(format!("{file}{log}"))).map_err(failed)?;
    }
    // `SQLite` would make it readable for all; the files beside it inherit its mode.
    let made = directory::private().create_new(true).open(&draft);
    made.map_err(failed)?;
    fill(&draft, set_up).map_err(|error| open_failure(dir, &error))?;
    let synced = File::open(&draft).and_then(|written| written.sync_all());
    synced.and_then(|()| fs::rename(&draft, &path)).map_err(failed)
}

/// Copies all that a connection holds into a new database.
pub(crate) fn copy(from: &Connection, to: &mut Connection) -> rusqlite::Result<()> {
    match Backup::new(from, to)?.step(-1)? {
        StepResult::Done => Ok(()),
        _ => Err(rusqlite::Error::SqliteFailure(
            ffi::Error::new(ffi::SQLITE_BUSY),
            None,
        )),
    }
}

/// Writes what a new database holds, all of it into this file and nothing durably.
fn fill(draft: &Path, set_up: impl FnOnce(&mut Connection) -> rusqlite::Result<()>) -> rusqlite::Result<()> {
    let mut conn = Connection::open_with_flags(draft, schema::writer_flags())?;
    conn.pragma_update(None, "synchronous", "OFF")?;
    conn.pragma_update_and_check(None, "journal_mode", "MEMORY", |_| Ok(()))?;
    set_up(&mut conn)?;
    schema::set_wal(&conn)?;
    conn.close().map_err(|(_, error)| error)
}

#[cfg(test)]
mod tests;
