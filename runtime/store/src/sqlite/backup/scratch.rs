//! A private temporary directory. If its process is killed, the next one that is created beside it removes it.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::{Builder, NamedTempFile, TempDir};

use crate::sqlite::directory;

/// The start of the directory's name.
pub(super) const PREFIX: &str = ".anthill-scratch-";

/// The subdirectory for a copy of the data. It is created after the lock is taken.
const DATA: &str = "data";

/// The directory, which is removed when this is dropped.
pub(super) struct Scratch {
    dir: TempDir,
    _lock: File,
}

impl Scratch {
    /// Creates one in `parent`.
    pub(super) fn new(parent: &Path) -> io::Result<Self> {
        remove_abandoned(parent);
        let private = Permissions::from_mode(0o700);
        let dir = Builder::new()
            .prefix(PREFIX)
            .permissions(private)
            .tempdir_in(parent)?;
        let lock = File::open(dir.path())?;
        // Some network file systems cannot lock a directory. No other process can then take it for abandoned either.
        let _ = lock.try_lock();
        directory::private_folders().create(dir.path().join(DATA))?;
        Ok(Self { dir, _lock: lock })
    }

    /// The directory for a copy of the data.
    pub(super) fn data(&self) -> PathBuf {
        self.dir.path().join(DATA)
    }

    /// Creates a file with mode 600 beside the data.
    pub(super) fn file(&self) -> io::Result<NamedTempFile> {
        NamedTempFile::new_in(self.dir.path())
    }
}

fn remove_abandoned(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let path = entry.path();
        let is_scratch = name.as_encoded_bytes().starts_with(PREFIX.as_bytes())
            && entry.file_type().is_ok_and(|kind| kind.is_dir())
            && path.join(DATA).exists();
        if is_scratch && File::open(&path).is_ok_and(|dir| dir.try_lock().is_ok()) {
            // A leftover that cannot be removed does not affect this run.
            let _ = fs::remove_dir_all(&path);
        }
    }
}
