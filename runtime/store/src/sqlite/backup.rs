//! Backup and restore of a data directory. All functions block on disk I/O.
//!
//! A backup takes no lock on the store, so it can run alongside any process that holds the directory, including an
//! older version. Neither a backup nor a restore migrates the data, because a rollback needs it in its old format.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::StoreError;
use serde::Serialize;

use crate::sqlite::directory;
use crate::sqlite::integrity::check_integrity;

mod archive;
mod changes;
mod files;
mod layout;
mod restore;
mod scratch;
mod snapshot;

pub use archive::BackupManifest;
pub use changes::{JobChange, JournalChanges, LostWrite, compare_journals, visit_facts};
pub use restore::{Restore, UnpackedBackup, current_data};

use archive::BackupArchive;
use files::file_error;
use scratch::ScratchDir;

/// The policy for a file or data that already exists at the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OverwritePolicy {
    Refuse,
    Replace,
}

/// The result of a backup that was written and verified.
#[derive(Debug, Serialize)]
pub struct CreatedBackup {
    #[serde(flatten)]
    pub manifest: BackupManifest,
    /// The size of the backup file.
    pub bytes: u64,
    /// Entries of the data directory that anthill did not create, and that the backup leaves out.
    pub skipped: Vec<String>,
    /// Uploads and pushed bundles that are in use, but were already missing from the data directory.
    pub missing: Vec<String>,
}

/// Writes a consistent backup of `dir` to `file`, which appears only when it is complete, verified and durable.
pub fn create(
    dir: &Path,
    file: &Path,
    policy: OverwritePolicy,
    now: Timestamp,
) -> Result<CreatedBackup, UserError> {
    let dir = resolve_source(dir)?;
    let (parent, target) = resolve_target(&dir, file, policy)?;
    let scratch = ScratchDir::new(&parent).map_err(|error| unwritable(file, &error))?;
    let taken = snapshot::copy_data_dir(&dir, &scratch.data_dir())?;
    check_integrity(&scratch.data_dir())?;
    let manifest = BackupManifest {
        format: BackupManifest::FORMAT,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        created_at: now,
        data_dir: dir.display().to_string(),
        jobs: taken.jobs,
        unfinished_jobs: taken.unfinished_jobs,
    };
    let unwritten = |error: io::Error| unwritable(file, &error);
    let draft = scratch.temp_file().map_err(unwritten)?;
    let bytes = archive::write(draft.as_file(), &manifest, &scratch.data_dir()).map_err(unwritten)?;
    BackupArchive::open(draft.path())?;
    let published = match policy {
        OverwritePolicy::Refuse => draft.persist_noclobber(&target),
        OverwritePolicy::Replace => draft.persist(&target),
    };
    published.map_err(|failed| match failed.error.kind() {
        io::ErrorKind::AlreadyExists => already_exists(file),
        _ => unwritten(failed.error),
    })?;
    directory::sync(&parent)?;
    let mut skipped = layout::foreign_entries(&dir);
    skipped.retain(|name| dir.join(name) != target);
    Ok(CreatedBackup {
        manifest,
        bytes,
        skipped,
        missing: taken
            .missing
            .iter()
            .map(|path| path.display().to_string())
            .collect(),
    })
}

/// Resolves the data directory. Fails if it has no data or has lost a database.
fn resolve_source(dir: &Path) -> Result<PathBuf, UserError> {
    match directory::find(dir) {
        // A node may have keys or knowledge before it has run a job.
        Err(StoreError::NoData { .. }) if layout::has_data(dir) => {}
        found => drop(found?),
    }
    directory::check_control(dir)?;
    fs::canonicalize(dir).map_err(|error| file_error("read", dir, &error))
}

/// Resolves the backup file's parent directory and path. Rejects a path that must not be written.
fn resolve_target(dir: &Path, file: &Path, policy: OverwritePolicy) -> Result<(PathBuf, PathBuf), UserError> {
    let refused = |why: &str| {
        let message = format!("invalid backup file `{}`: {why}", file.display());
        UserError::new(&codes::USAGE, message)
    };
    let is_special = fs::metadata(file).is_ok_and(|about| !about.is_file());
    let is_directory = file.as_os_str().as_encoded_bytes().ends_with(b"/");
    let name = file
        .file_name()
        .filter(|_| !is_special && !is_directory && file != Path::new("-"));
    let name =
        name.ok_or_else(|| refused("expected the path of a regular file, such as `anthill.backup`"))?;
    let parent = Path::new(".").join(file);
    let parent = parent.parent().unwrap_or(&parent);
    let parent = fs::canonicalize(parent).map_err(|error| unwritable(file, &error))?;
    let target = parent.join(name);
    let first = target
        .strip_prefix(dir)
        .ok()
        .and_then(|below| below.iter().next());
    if first.is_some_and(layout::is_reserved) {
        return Err(refused("the data directory uses this path"));
    }
    if policy == OverwritePolicy::Refuse && fs::symlink_metadata(&target).is_ok() {
        return Err(already_exists(file));
    }
    Ok((parent, target))
}

fn unwritable(file: &Path, error: &io::Error) -> UserError {
    let mut problem = file_error("write", file, error);
    if problem.code != &codes::DISK_FULL {
        problem.code = &codes::OUTPUT_NOT_WRITABLE;
    }
    problem
}

fn already_exists(file: &Path) -> UserError {
    let message = format!("`{}` already exists", file.display());
    UserError::new(&codes::REPLACE_REQUIRED, message)
}

#[cfg(test)]
mod tests;
