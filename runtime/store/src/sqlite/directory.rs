//! Creation and locking of the data directory, which is private to its owner and locked by one process at a time.
//!
//! The lock is tied to an open file, not to the file's existence, so a killed process leaves nothing to clean up. The
//! file names the holder, for the error message of a second process.
//!
//! `SQLite` keeps writing to a deleted file, and creates an empty one if a file is missing. The store therefore
//! [checks](FileIdentity) that the journal still exists, and never creates a new one in a directory that once had one.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anthill_contracts::ports::store::StoreError;
use rusqlite::ErrorCode;

use crate::sqlite::failure::{corrupt_error, descriptors_exhausted, io_failure, lacks_descriptors};

/// The journal, its leases and the smaller blobs.
pub(crate) const JOURNAL_FILE: &str = "journal.db";
/// The projections; may be deleted while no process has the directory open.
pub(crate) const VIEWS_FILE: &str = "views.db";
/// The node's knowledge: facts and receipts.
pub(crate) const KNOWLEDGE_FILE: &str = "knowledge.db";
/// The control store: small daemon records, such as API keys.
pub(crate) const CONTROL_FILE: &str = "control.db";
const LOCK_FILE: &str = "lock";
const KNOWLEDGE_LOCK_FILE: &str = "knowledge.lock";
const CONTROL_LOCK_FILE: &str = "control.lock";
pub(crate) const LOCK_FILES: [&str; 3] = [LOCK_FILE, KNOWLEDGE_LOCK_FILE, CONTROL_LOCK_FILE];
/// Exists while a restore moves files, and after one was interrupted.
pub(crate) const RESTORE_MARKER: &str = "restoring";
/// Maximum number of bytes read from a lock file to identify its holder.
const HOLDER_BYTES_MAX: u64 = 200;

/// Number of retries for the journal's lock, `LOCK_PAUSE` apart. Retries are needed because a killed process holds the lock
/// until the kernel has cleaned up.
const LOCK_RETRIES: u32 = 50;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// The file that marks a directory as belonging to a cluster node. Such a directory needs no journal.
pub(crate) const NODE_MARKER: &str = "cluster";

/// A lock on a data directory, released on drop.
#[derive(Debug)]
pub(crate) struct DirectoryLock {
    /// The canonical path of the directory.
    pub(crate) path: PathBuf,
    file: File,
}

impl DirectoryLock {
    /// Writes this process's identity to the lock file. A non-empty lock file also records that its database has
    /// existed, so call this only after creating the database.
    pub(crate) fn record_holder(&mut self) -> Result<(), StoreError> {
        write_holder(&mut self.file).map_err(|error| io_failure(&self.path, &error))
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process being spawned holds a copy of the descriptor until it execs.
        // If unlocking fails, the lock is released when the process exits.
        let _ = self.file.unlock();
    }
}

/// All locks of a data directory, released on drop.
pub(crate) struct AllLocks {
    journal: DirectoryLock,
    _knowledge: DirectoryLock,
    control: DirectoryLock,
}

impl AllLocks {
    /// Acquires all locks, regardless of the directory's state.
    pub(crate) fn acquire(dir: &Path) -> Result<Self, StoreError> {
        let path = fs::canonicalize(dir).map_err(|error| io_failure(dir, &error))?;
        let claim = |file: File| DirectoryLock {
            path: path.clone(),
            file,
        };
        let journal = claim(take_journal_lock(&path)?);
        let knowledge = claim(take_lock(&path, KNOWLEDGE_LOCK_FILE)?);
        let control = claim(open_lock(&path, CONTROL_LOCK_FILE)?);
        control.file.lock().map_err(|error| io_failure(&path, &error))?;
        Ok(Self {
            journal,
            _knowledge: knowledge,
            control,
        })
    }

    /// Durably records in the lock files which databases currently exist. Only those databases can later be reported as
    /// lost.
    pub(crate) fn record_databases(&mut self) -> Result<(), StoreError> {
        for (claim, file) in [
            (&mut self.journal, JOURNAL_FILE),
            (&mut self.control, CONTROL_FILE),
        ] {
            let written = if claim.path.join(file).exists() {
                write_holder(&mut claim.file)
            } else {
                claim.file.set_len(0)
            };
            let synced = written.and_then(|()| claim.file.sync_all());
            synced.map_err(|error| io_failure(&claim.path, &error))?;
        }
        Ok(())
    }
}

/// Creates the directory if needed and acquires the journal's lock.
pub(crate) fn lock_journal(dir: &Path) -> Result<DirectoryLock, StoreError> {
    create(dir)?;
    let path = fs::canonicalize(dir).map_err(|error| io_failure(dir, &error))?;
    let file = take_journal_lock(&path)?;
    check_journal(&path)?;
    if let Some(parent) = path.parent() {
        // Make the new directory's entry durable too. Ignore errors, because the parent may belong to someone else and
        // be unreadable.
        let _ = sync(parent);
    }
    Ok(DirectoryLock { path, file })
}

/// Creates the directory if needed and acquires the knowledge database's lock. This lock is separate, so that a command
/// can add knowledge without opening the journal. A node holds both.
pub(crate) fn lock_knowledge(dir: &Path) -> Result<DirectoryLock, StoreError> {
    create(dir)?;
    let path = fs::canonicalize(dir).map_err(|error| io_failure(dir, &error))?;
    let mut file = take_lock(&path, KNOWLEDGE_LOCK_FILE)?;
    check_no_restore_pending(&path)?;
    write_holder(&mut file).map_err(|error| io_failure(&path, &error))?;
    Ok(DirectoryLock { path, file })
}

/// Creates the directory if needed, and runs `make` under the control lock to create the control database. The lock is
/// released afterwards, because commands write to that database alongside the daemon. Also records that the database
/// has existed.
pub(crate) fn init_control(
    dir: &Path,
    make: impl FnOnce(&Path) -> Result<(), StoreError>,
) -> Result<PathBuf, StoreError> {
    create(dir)?;
    let path = fs::canonicalize(dir).map_err(|error| io_failure(dir, &error))?;
    let file = open_lock(&path, CONTROL_LOCK_FILE)?;
    file.lock().map_err(|error| io_failure(&path, &error))?;
    let mut claim = DirectoryLock { path, file };
    check_no_restore_pending(&claim.path)?;
    make(&claim.path)?;
    sync(&claim.path)?;
    if !has_had_holder(&claim.path, CONTROL_LOCK_FILE) {
        // A full disk must not block readers. The next process will try again.
        let _ = claim.record_holder();
    }
    Ok(claim.path.clone())
}

/// Whether a process has written to this lock file, which shows that its database has existed.
fn has_had_holder(dir: &Path, lock: &str) -> bool {
    fs::metadata(dir.join(lock)).is_ok_and(|lock| lock.len() > 0)
}

/// Fails if the control database has been lost. Starting with an empty one would resume held work and remove jobs under
/// a legal hold.
pub(crate) fn check_control(dir: &Path) -> Result<(), StoreError> {
    if has_had_holder(dir, CONTROL_LOCK_FILE) && is_missing(&fs::metadata(dir.join(CONTROL_FILE))) {
        let detail = format!(
            "`{CONTROL_FILE}` is missing (API keys, holds and the audit trail): restore it, or remove `{CONTROL_LOCK_FILE}` to start \
             without them"
        );
        return Err(StoreError::Corrupt { detail });
    }
    check_not_emptied(dir, CONTROL_LOCK_FILE, CONTROL_FILE)
}

/// Fails if a database was truncated to zero bytes, which `SQLite` would treat as a new one.
fn check_not_emptied(dir: &Path, lock: &str, file: &str) -> Result<(), StoreError> {
    let is_empty = fs::metadata(dir.join(file)).is_ok_and(|about| about.is_file() && about.len() == 0);
    if is_empty && has_had_holder(dir, lock) {
        let detail = format!("`{file}` is empty");
        return Err(StoreError::Corrupt { detail });
    }
    Ok(())
}

/// Fails if a restore is running or was interrupted, because the directory may then have only some of its files.
fn check_no_restore_pending(dir: &Path) -> Result<(), StoreError> {
    if dir.join(RESTORE_MARKER).exists() {
        let detail =
            "a restore is running or was interrupted; no data is lost, and running it again completes it";
        return Err(StoreError::Corrupt {
            detail: detail.to_owned(),
        });
    }
    Ok(())
}

/// Returns the canonical path of `dir` if it contains a journal. Modifies nothing.
pub(crate) fn find(dir: &Path) -> Result<PathBuf, StoreError> {
    let missing = || StoreError::NoData {
        path: dir.display().to_string(),
    };
    // Do not report an inaccessible directory as missing, which would mislead the user.
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => missing(),
        _ => io_failure(dir, &error),
    };
    let path = fs::canonicalize(dir).map_err(failed)?;
    check_journal(&path)?;
    let journal = fs::metadata(path.join(JOURNAL_FILE)).map_err(failed)?;
    if journal.is_file() {
        Ok(path)
    } else {
        Err(missing())
    }
}

/// Fails if the directory once had a journal that is now missing or empty.
pub(crate) fn check_journal(dir: &Path) -> Result<(), StoreError> {
    check_no_restore_pending(dir)?;
    if dir.join(NODE_MARKER).is_file() {
        return Ok(());
    }
    let journal = dir.join(JOURNAL_FILE);
    if has_had_holder(dir, LOCK_FILE) && is_missing(&fs::metadata(&journal)) {
        return Err(journal_gone(&journal));
    }
    check_not_emptied(dir, LOCK_FILE, JOURNAL_FILE)
}

/// Converts a failure to open a database into a store error. A lost journal takes precedence over other causes.
pub(crate) fn open_failure(dir: &Path, error: &rusqlite::Error) -> StoreError {
    if let Err(gone) = check_journal(dir) {
        return gone;
    }
    match error.sqlite_error_code() {
        Some(ErrorCode::CannotOpen) if lacks_descriptors(dir) => descriptors_exhausted(dir),
        Some(ErrorCode::DiskFull) => StoreError::DiskFull {
            detail: error.to_string(),
        },
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => corrupt_error(error),
        _ => StoreError::NotWritable {
            path: dir.display().to_string(),
            detail: error.to_string(),
        },
    }
}

fn journal_gone(journal: &Path) -> StoreError {
    StoreError::JournalGone {
        path: journal.display().to_string(),
    }
}

fn parent_dir(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn is_missing(looked: &io::Result<fs::Metadata>) -> bool {
    looked
        .as_ref()
        .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// The path and inode of an open file, for detecting that it was deleted or replaced.
#[derive(Debug)]
pub(crate) struct FileIdentity {
    path: PathBuf,
    identity: [u64; 2],
}

impl FileIdentity {
    /// Captures the identity of `file` in `dir`. Call this right after opening the file.
    pub(crate) fn in_dir(dir: &Path, file: &str) -> Result<Self, StoreError> {
        Self::from_path(dir.join(file))
    }

    /// Captures the identity of the file currently at `path`.
    pub(crate) fn from_path(path: PathBuf) -> Result<Self, StoreError> {
        let about = fs::metadata(&path).map_err(|error| io_failure(parent_dir(&path), &error))?;
        Ok(Self {
            identity: identity(&about),
            path,
        })
    }

    /// Whether the file was deleted or replaced. Returns `false` if the path cannot be inspected.
    pub(crate) fn is_gone(&self) -> bool {
        let looked = fs::metadata(&self.path);
        let is_other = looked
            .as_ref()
            .is_ok_and(|about| identity(about) != self.identity);
        is_other || is_missing(&looked)
    }

    /// Whether a different file is now at the path.
    pub(crate) fn is_replaced(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|about| identity(&about) != self.identity)
    }

    pub(crate) fn directory(&self) -> &Path {
        parent_dir(&self.path)
    }

    /// Fails with [`StoreError::JournalGone`] if the file was deleted or replaced.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        if self.is_gone() {
            return Err(journal_gone(&self.path));
        }
        Ok(())
    }
}

/// Returns a file's device and inode numbers.
#[cfg(unix)]
fn identity(about: &fs::Metadata) -> [u64; 2] {
    use std::os::unix::fs::MetadataExt as _;
    [about.dev(), about.ino()]
}

/// Returns a constant, because an open file cannot be deleted on other platforms.
#[cfg(not(unix))]
const fn identity(_: &fs::Metadata) -> [u64; 2] {
    [0; 2]
}

/// Makes the entries of a directory durable.
pub(crate) fn sync(dir: &Path) -> Result<(), StoreError> {
    File::open(dir)
        .and_then(|handle| handle.sync_all())
        .map_err(|error| io_failure(dir, &error))
}

/// Creates a directory and its missing parents, accessible only to the owner.
pub(crate) fn create(dir: &Path) -> Result<(), StoreError> {
    let mut builder = private_dir_builder();
    builder.recursive(true);
    builder.create(dir).map_err(|error| io_failure(dir, &error))
}

/// Returns a builder for directories that only the owner can access.
pub(crate) fn private_dir_builder() -> fs::DirBuilder {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder
}

/// Returns open options for a file that only the owner can access.
pub(crate) fn private_file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Writes and syncs a file that only the owner can access. Its directory entry is not synced.
pub(crate) fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = private_file_options().create(true).truncate(true).open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

pub(crate) fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn open_lock(dir: &Path, file: &str) -> Result<File, StoreError> {
    let opened = private_file_options()
        .create(true)
        .truncate(false)
        .open(dir.join(file));
    opened.map_err(|error| io_failure(dir, &error))
}

#[expect(
    clippy::disallowed_methods,
    reason = "opening a store blocks, and precedes every actor"
)]
fn take_journal_lock(dir: &Path) -> Result<File, StoreError> {
    for _ in 0..LOCK_RETRIES {
        match take_lock(dir, LOCK_FILE) {
            Err(StoreError::InUse { .. }) => std::thread::sleep(LOCK_PAUSE),
            taken => return taken,
        }
    }
    take_lock(dir, LOCK_FILE)
}

fn take_lock(dir: &Path, file: &str) -> Result<File, StoreError> {
    let mut file = open_lock(dir, file)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(StoreError::InUse {
            path: dir.display().to_string(),
            holder: read_holder(&mut file),
        }),
        Err(TryLockError::Error(error)) => Err(io_failure(dir, &error)),
    }
}

fn write_holder(file: &mut File) -> io::Result<()> {
    let program = std::env::current_exe().ok();
    let program = program
        .as_deref()
        .and_then(Path::file_name)
        .map(|name| name.to_string_lossy().into_owned());
    file.set_len(0)?;
    file.seek(SeekFrom::Start(0))?;
    writeln!(
        file,
        "process {} ({})",
        std::process::id(),
        program.as_deref().unwrap_or("unknown")
    )
}

fn read_holder(file: &mut File) -> String {
    let mut bytes = Vec::new();
    // The holder may not have written its name yet, which does not affect the lock.
    let _ = file.take(HOLDER_BYTES_MAX).read_to_end(&mut bytes);
    // The size limit may split a character.
    let holder: String = String::from_utf8_lossy(&bytes)
        .trim()
        .chars()
        .filter(|character| !character.is_control())
        .collect();
    if holder.is_empty() {
        "another process".to_owned()
    } else {
        holder
    }
}

#[cfg(test)]
mod tests;
