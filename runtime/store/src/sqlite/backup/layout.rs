//! The entries of a data directory, grouped by their role in backup and restore.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;

use super::scratch;
use crate::sqlite::directory::{LOCK_FILES, NODE_MARKER, RESTORE_MARKER, VIEWS_FILE};
use crate::sqlite::integrity::DATABASES;

/// Blobs that are too large for the journal.
pub(super) const BLOBS: &str = "blobs";
/// Uploaded documents, in one directory for each tenant and upload.
pub(super) const UPLOADS: &str = "uploads";
/// Pushed bundles.
pub(super) const BUNDLES: &str = "bundles";
/// The keys, certificates and members of the fleet.
pub(super) const FLEET: &str = "fleet";

/// Small files that are copied last. A database may refer to some of them, and the rest are independent of all databases.
pub(super) const SETTINGS: [&str; 6] = [
    "admin.key",
    "has-limits",
    "has-policy",
    "job-policies",
    "prices.json",
    "outputs",
];

/// The prefix of the directories in which a restore keeps the data that it replaced.
pub(super) const REPLACED_PREFIX: &str = "replaced-";

/// Entries that anthill recreates on demand, not including the projections.
const DERIVED: [&str; 3] = ["programs", "anthill.sock", "admin.key.new"];

/// The suffixes of a database file and its companion files.
const DATABASE_SUFFIXES: [&str; 5] = ["", "-wal", "-shm", "-journal", ".new"];

/// Returns the entries that a backup contains.
pub(super) fn saved_entries() -> impl Iterator<Item = &'static str> {
    let trees = [BLOBS, UPLOADS, BUNDLES, FLEET];
    DATABASES.into_iter().chain(trees).chain(SETTINGS)
}

/// Returns the entries that a restore moves aside. They include write-ahead logs, because a leftover log would corrupt the
/// restored database.
pub(super) fn replaced_entries() -> impl Iterator<Item = String> {
    let databases = DATABASES.into_iter().chain([VIEWS_FILE]);
    let files = databases.flat_map(|name| DATABASE_SUFFIXES.map(|suffix| format!("{name}{suffix}")));
    let others = saved_entries()
        .filter(|name| !DATABASES.contains(name))
        .chain(DERIVED);
    files.chain(others.map(str::to_owned))
}

/// Whether a directory has anything that a restore would move aside.
pub(super) fn has_data(dir: &Path) -> bool {
    replaced_entries().any(|name| fs::symlink_metadata(dir.join(name)).is_ok())
}

/// Whether anthill uses an entry of this name.
pub(super) fn is_reserved(name: &OsStr) -> bool {
    let mut fixed = LOCK_FILES.into_iter().chain([RESTORE_MARKER, NODE_MARKER]);
    fixed.any(|own| name == own) || replaced_entries().any(|own| name == own.as_str())
}

/// Returns the names of the entries that anthill did not create.
pub(super) fn foreign_entries(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let names = entries
        .map(|entry| entry.file_name())
        .filter(|name| !is_reserved(name));
    let mut names: Vec<String> = names.map(|name| name.to_string_lossy().into_owned()).collect();
    // The last two are temporary files, and the file system's own directory.
    let expected = [REPLACED_PREFIX, scratch::PREFIX, ".tmp", "lost+found"];
    names.retain(|name| !expected.iter().any(|prefix| name.starts_with(prefix)));
    names.sort();
    names
}
