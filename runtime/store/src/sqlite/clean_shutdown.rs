//! The clean-shutdown marker, which lets a large store open without reading all of its jobs.
//!
//! The marker is stored in `views.db` and fingerprints the journal file. It therefore no longer matches if either file
//! is replaced, or if the journal is written to.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rusqlite::Connection;

use crate::sqlite::directory::JOURNAL_FILE;
use crate::sqlite::schema;

/// Fingerprints a journal that is not open for writing. Returns `None` if it has a write-ahead log to recover.
pub(super) fn journal_stamp(dir: &Path) -> Option<String> {
    let path = dir.join(JOURNAL_FILE);
    let file = fs::metadata(&path).ok().filter(|_| !schema::has_wal(&path))?;
    Some(format!(
        "{} {} {}.{}",
        file.ino(),
        file.len(),
        file.ctime(),
        file.ctime_nsec()
    ))
}

/// Records that the projections cover the whole journal, which must be closed.
pub(super) fn mark(views: &Connection, dir: &Path) -> rusqlite::Result<()> {
    views
        .execute("INSERT INTO closed VALUES (?1)", [journal_stamp(dir)])
        .map(drop)
}

/// Removes the marker, and returns whether it matched `stamp`.
pub(super) fn take(views: &Connection, stamp: Option<&str>) -> rusqlite::Result<bool> {
    let matching = views.execute("DELETE FROM closed WHERE stamp = ?1", [stamp])?;
    // The condition avoids a write if the table is empty.
    views.execute("DELETE FROM closed WHERE rowid > 0", [])?;
    Ok(matching > 0)
}
