//! The data directory: made for its owner alone, and held by one process at a time.
//!
//! The lock belongs to an open file and not to the file's existence, so a killed process leaves nothing to clean up.
//! Who holds it stands in the file, for the error message of the one who comes second.
//!
//! `SQLite` writes on to a file that was deleted, and makes an empty one where there is none. So a store looks whether the journal
//! is still [there](OpenFile), and a directory that had one gets no other.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anthill_contracts::ports::store::StoreError;
use rusqlite::ErrorCode;

use crate::sqlite::failure::{cannot_open, corrupt, exhausted, io_failure};

/// The journal, its leases and the smaller blobs.
pub(crate) const JOURNAL_FILE: &str = "journal.db";
/// The projections; may be deleted while no process has the directory open.
pub(crate) const VIEWS_FILE: &str = "views.db";
/// What the node has learned.
pub(crate) const KNOWLEDGE_FILE: &str = "knowledge.db";
/// Small facts of a daemon, such as keys.
pub(crate) const CONTROL_FILE: &str = "control.db";
const LOCK_FILE: &str = "lock";
const KNOWLEDGE_LOCK_FILE: &str = "knowledge.lock";
const CONTROL_LOCK_FILE: &str = "control.lock";
/// Every lock of the directory.
pub(crate) const LOCK_FILES: [&str; 3] = [LOCK_FILE, KNOWLEDGE_LOCK_FILE, CONTROL_LOCK_FILE];
/// Exists while a restore moves files, and after one was interrupted.
pub(crate) const RESTORE_MARKER: &str = "restoring";
/// Most bytes that are read of what a holder says of itself.
const HOLDER_BYTES_MAX: u64 = 200;

/// How often, and at what interval, the journal's lock is tried again. A killed process holds it until the kernel has cleaned up.
const LOCK_RETRIES: u32 = 50;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// The file that marks the directory of a cluster's node, which needs no journal.
pub(crate) const NODE_MARKER: &str = "cluster";

/// A data directory that this process owns until the value is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    /// The directory, without links and relative parts.
    pub(crate) path: PathBuf,
    lock: File,
}

impl Claim {
    /// Writes into the lock who holds it. From then on the directory is one that has had a journal, so this comes when there is
    /// one.
    pub(crate) fn sign(&mut self) -> Result<(), StoreError> {
        write_holder(&mut self.lock).map_err(|error| io_failure(&self.path, &error))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        // Closing the file is not enough: a program that is being started elsewhere in this process holds a copy of it until
        // its own code runs. What cannot be given back goes with the process.
        let _ = self.lock.unlock();
    }
}

/// Every lock of a data directory, held until the value is dropped.
pub(crate) struct AllLocks {
    journal: Claim,
    _knowledge: Claim,
    control: Claim,
}

impl AllLocks {
    /// Takes them, whatever state the directory is in.
    pub(crate) fn take(dir: &Path) -> Result<Self, StoreError> {
        let path = fs::canonicalize(dir).map_err(|error| io_failure(dir, &error))?;
        let claim = |lock: File| Claim {
            path: path.clone(),
            lock,
        };
        let journal = claim(take_journal_lock(&path)?);
        let knowledge = claim(take_lock(&path, KNOWLEDGE_LOCK_FILE)?);
        let control = claim(open_lock(&path, CONTROL_LOCK_FILE)?);
        control.lock.lock().map_err(|error| io_failure(&path, &error))?;
        Ok(Self {
            journal,
            _knowledge: knowledge,
            control,
        })
    }

    /// Records durably which databases the directory has now, so that only their loss is reported later.
    pub(crate) fn sign_for_contents(&mut self) -> Result<(), StoreError> {
        for (claim, file) in [
            (&mut self.journal, JOURNAL_FILE),
            (&mut self.control, CONTROL_FILE),
        ] {
            let written = if claim.path.join(file).exists() {
                write_holder(&mut claim.lock)
            } else {
                claim.lock.set_len(0)
            };
            let synced = written.and_then(|()| claim.lock.sync_all());
            synced.map_err(|error| io_failure(&claim.path, &error))?;
        }
        Ok(())
    }
}

/// Makes the directory if needed and takes its lock.
pub(crate) fn claim(dir: &Path) -> Result<Claim, StoreError> {
    create(dir)?;
    let path = fs::canonicalize(dir).map_err(|error| io_failure(dir, &error))?;
    let lock = take_journal_lock(&path)?;
    check_journal(&path)?;
    if let Some(parent) = path.parent() {
        // The entry of the new directory must last as well; a parent that may not be opened is not ours to sync.
        let _ = sync(parent);
    }
    Ok(Claim { path, lock })
}

/// Makes the directory if needed and takes the lock of its knowledge. That is a lock of its own: a command may add to
/// what is known while no process has the journal open, and a node holds both.
pub(crate) fn claim_knowledge(dir: &Path) -> Result<Claim, StoreError> {
    create(dir)?;
    let path = fs::canonicalize(dir).map_err(|error| io_failure(dir, &error))?;
    let mut lock = take_lock(&path, KNOWLEDGE_LOCK_FILE)?;
    check_restored(&path)?;
    write_holder(&mut lock).map_err(|error| io_failure(&path, &error))?;
    Ok(Claim { path, lock })
}

/// Makes the directory if needed, and has `make` see to the file for the small facts of a daemon. Commands write there beside the
/// daemon, so its lock is held for no longer than that. From then on the directory is one that has had that file.
pub(crate) fn share(
    dir: &Path,
    make: impl FnOnce(&Path) -> Result<(), StoreError>,
) -> Result<PathBuf, StoreError> {
    create(dir)?;
    let path = fs::canonicalize(dir).map_err(|error| io_failure(dir, &error))?;
    let lock = open_lock(&path, CONTROL_LOCK_FILE)?;
    lock.lock().map_err(|error| io_failure(&path, &error))?;
    let mut claim = Claim { path, lock };
    check_restored(&claim.path)?;
    make(&claim.path)?;
    sync(&claim.path)?;
    if !is_signed(&claim.path, CONTROL_LOCK_FILE) {
        // A full disk keeps no reader out; the next process signs.
        let _ = claim.sign();
    }
    Ok(claim.path.clone())
}

/// Whether a process has written into this lock.
fn is_signed(dir: &Path, lock: &str) -> bool {
    fs::metadata(dir.join(lock)).is_ok_and(|lock| lock.len() > 0)
}

/// Refuses where the small facts of a daemon are gone. With an empty file in their place, held work would go on, and jobs under a
/// legal hold would be removed.
pub(crate) fn check_control(dir: &Path) -> Result<(), StoreError> {
    if is_signed(dir, CONTROL_LOCK_FILE) && is_missing(&fs::metadata(dir.join(CONTROL_FILE))) {
        let detail = format!(
            "`{CONTROL_FILE}` is missing (API keys, holds and the audit trail): restore it, or remove `{CONTROL_LOCK_FILE}` to start \
             without them"
        );
        return Err(StoreError::Corrupt { detail });
    }
    check_not_emptied(dir, CONTROL_LOCK_FILE, CONTROL_FILE)
}

/// Refuses a database that was truncated to nothing, which `SQLite` would take for a new one.
fn check_not_emptied(dir: &Path, lock: &str, file: &str) -> Result<(), StoreError> {
    let is_empty = fs::metadata(dir.join(file)).is_ok_and(|about| about.is_file() && about.len() == 0);
    if is_empty && is_signed(dir, lock) {
        let detail = format!("`{file}` is empty");
        return Err(StoreError::Corrupt { detail });
    }
    Ok(())
}

/// Refuses a directory that a restore has left with only some of its files.
fn check_restored(dir: &Path) -> Result<(), StoreError> {
    if dir.join(RESTORE_MARKER).exists() {
        let detail =
            "a restore is running or was interrupted; no data is lost, and running it again completes it";
        return Err(StoreError::Corrupt {
            detail: detail.to_owned(),
        });
    }
    Ok(())
}

/// Finds a directory with a journal in it and touches nothing.
pub(crate) fn find(dir: &Path) -> Result<PathBuf, StoreError> {
    let missing = || StoreError::NoData {
        path: dir.display().to_string(),
    };
    // A directory that may not be entered is there; saying that it is not would send its reader looking elsewhere.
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

/// Refuses where the journal is gone that processes have had here.
pub(crate) fn check_journal(dir: &Path) -> Result<(), StoreError> {
    check_restored(dir)?;
    if dir.join(NODE_MARKER).is_file() {
        return Ok(());
    }
    let journal = dir.join(JOURNAL_FILE);
    if is_signed(dir, LOCK_FILE) && is_missing(&fs::metadata(&journal)) {
        return Err(gone(&journal));
    }
    check_not_emptied(dir, LOCK_FILE, JOURNAL_FILE)
}

/// What a failure to open the data directory's files means. Where its journal is gone, that counts above all else.
pub(crate) fn open_failure(dir: &Path, error: &rusqlite::Error) -> StoreError {
    if let Err(gone) = check_journal(dir) {
        return gone;
    }
    match error.sqlite_error_code() {
        Some(ErrorCode::CannotOpen) if cannot_open(dir) => exhausted(dir),
        Some(ErrorCode::DiskFull) => StoreError::DiskFull {
            detail: error.to_string(),
        },
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => corrupt(error),
        _ => StoreError::NotWritable {
            path: dir.display().to_string(),
            detail: error.to_string(),
        },
    }
}

/// The error where a journal is not where it was.
fn gone(journal: &Path) -> StoreError {
    StoreError::JournalGone {
        path: journal.display().to_string(),
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn is_missing(looked: &io::Result<fs::Metadata>) -> bool {
    looked
        .as_ref()
        .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// A database that this process has open, known from any other file that may come to its path.
#[derive(Debug)]
pub(crate) struct OpenFile {
    path: PathBuf,
    identity: [u64; 2],
}

impl OpenFile {
    /// That of a directory, which has just been opened.
    pub(crate) fn of(dir: &Path, file: &str) -> Result<Self, StoreError> {
        Self::at(dir.join(file))
    }

    /// The one that is at a path now.
    pub(crate) fn at(path: PathBuf) -> Result<Self, StoreError> {
        let about = fs::metadata(&path).map_err(|error| io_failure(directory_of(&path), &error))?;
        Ok(Self {
            identity: identity(&about),
            path,
        })
    }

    /// Whether it is not at its path any more. A path that cannot be looked at says nothing of that.
    pub(crate) fn is_gone(&self) -> bool {
        let looked = fs::metadata(&self.path);
        let is_other = looked
            .as_ref()
            .is_ok_and(|about| identity(about) != self.identity);
        is_other || is_missing(&looked)
    }

    /// Whether another file is at its path.
    pub(crate) fn is_replaced(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|about| identity(&about) != self.identity)
    }

    /// The directory in which it was opened.
    pub(crate) fn directory(&self) -> &Path {
        directory_of(&self.path)
    }

    /// Refuses where this journal is gone.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        if self.is_gone() {
            return Err(gone(&self.path));
        }
        Ok(())
    }
}

/// The device of a file and its number there.
#[cfg(unix)]
fn identity(about: &fs::Metadata) -> [u64; 2] {
    use std::os::unix::fs::MetadataExt as _;
    [about.dev(), about.ino()]
}

/// Elsewhere an open file cannot be deleted.
#[cfg(not(unix))]
const fn identity(_: &fs::Metadata) -> [u64; 2] {
    [0; 2]
}

/// Makes the names in a directory durable.
pub(crate) fn sync(dir: &Path) -> Result<(), StoreError> {
    File::open(dir)
        .and_then(|handle| handle.sync_all())
        .map_err(|error| io_failure(dir, &error))
}

/// Makes a directory that only its owner may enter, and those above it.
pub(crate) fn create(dir: &Path) -> Result<(), StoreError> {
    let mut builder = private_folders();
    builder.recursive(true);
    builder.create(dir).map_err(|error| io_failure(dir, &error))
}

/// Makes folders that only their owner may enter.
pub(crate) fn private_folders() -> fs::DirBuilder {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder
}

/// Options for a file that only its owner may read.
pub(crate) fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Writes a file that only its owner may read, and answers when its content is durable. Its name is not yet.
pub(crate) fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = private().create(true).truncate(true).open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Removes a file, if it is there.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn open_lock(dir: &Path, file: &str) -> Result<File, StoreError> {
    let opened = private().create(true).truncate(false).open(dir.join(file));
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
    // The holder may not have written its name yet; the lock counts, not the text.
    let _ = file.take(HOLDER_BYTES_MAX).read_to_end(&mut bytes);
    // The bound may cut a letter in two.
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
