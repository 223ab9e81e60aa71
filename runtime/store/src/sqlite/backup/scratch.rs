//! Private temporary directories. One left by a killed process is removed when the next is created in the same parent.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::{Builder, NamedTempFile, TempDir};

use crate::sqlite::directory;

pub(super) const PREFIX: &str = ".anthill-scratch-";

/// The subdirectory for a copy of the data. It is created after the lock is taken.
const DATA: &str = "data";

/// A temporary directory that is locked while in use and removed on drop.
pub(super) struct ScratchDir {
    dir: TempDir,
    _lock: File,
}

impl ScratchDir {
    /// Creates a scratch directory in `parent`, after removing abandoned ones.
    pub(super) fn new(parent: &Path) -> io::Result<Self> {
        remove_abandoned(parent);
        let private = Permissions::from_mode(0o700);
        let dir = Builder::new()
            .prefix(PREFIX)
            .permissions(private)
            .tempdir_in(parent)?;
        let lock = File::open(dir.path())?;
        // Ignore a failure: some network file systems cannot lock directories. There, other processes cannot take the
        // lock either, so they never treat this directory as abandoned.
        let _ = lock.try_lock();
        directory::private_dir_builder().create(dir.path().join(DATA))?;
        Ok(Self { dir, _lock: lock })
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.dir.path().join(DATA)
    }

    /// Creates a temporary file with mode 600 in the scratch directory.
    pub(super) fn temp_file(&self) -> io::Result<NamedTempFile> {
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
