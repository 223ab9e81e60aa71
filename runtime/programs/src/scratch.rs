//! Scratch folders: where a program may write, gone with it.
//!
//! Some disks are told at once which blocks a removed folder has left free. That takes milliseconds, in which no other
//! folder can be made beside it. So each lies in an outer folder of its own, which serves another program once it is empty
//! again, and no actor waits for the removal. The folder itself serves one program only: processes that have escaped
//! from an ended program could still write there.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::Digest;
use rustix::fs::{CWD, Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use tempfile::TempDir;
use tokio::runtime::Handle;

/// Maximum number of entries that are examined for an oversized file. A program needs longer to create more than its limits
/// take to apply.
const ENTRIES_MAX: usize = 64;

/// Makes the folders of programs.
pub(crate) struct Scratches {
    root: PathBuf,
    /// How the names of all its folders begin; the process that made one follows.
    prefix: String,
    outer: Mutex<Outer>,
}

/// The folders in which those of the programs lie, one in each.
#[derive(Default)]
struct Outer {
    /// The empty ones; gone when none is in use.
    free: Vec<TempDir>,
    /// How many are in use.
    used: usize,
}

/// The folder of one program.
pub(crate) struct Scratch {
    /// The folder, and the one in which it lies alone; `None` once they are handed over to be removed.
    folders: Option<(TempDir, TempDir)>,
    scratches: Arc<Scratches>,
}

impl Scratches {
    /// Folders below this one, which exists when the first is made.
    pub(crate) fn new(root: PathBuf) -> Self {
        Self {
            root,
            prefix: "scratch-".to_owned(),
            outer: Mutex::default(),
        }
    }

    /// Folders in a directory that others use too. They are named after `owner`, so that no other's are ever cleared.
    pub(crate) fn shared(root: PathBuf, owner: &Path) -> Self {
        let owner = Digest::of(owner.as_os_str().as_encoded_bytes());
        let number = u32::from_le_bytes(std::array::from_fn(|index| owner.as_bytes()[index]));
        Self {
            prefix: format!("anthill-{number:08x}-"),
            ..Self::new(root)
        }
    }

    /// A folder for one program.
    pub(crate) fn make(self: &Arc<Self>) -> io::Result<Scratch> {
        let free = self.lock().free.pop();
        let outer = free.map_or_else(|| self.folder_in(&self.root), Ok)?;
        let folder = self.folder_in(outer.path())?;
        self.lock().used += 1;
        Ok(Scratch {
            folders: Some((folder, outer)),
            scratches: Arc::clone(self),
        })
    }

    /// A new folder that only this user can open.
    fn folder_in(&self, parent: &Path) -> io::Result<TempDir> {
        let prefix = format!("{}{}-", self.prefix, std::process::id());
        tempfile::Builder::new()
            .prefix(&prefix)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)
    }

    /// Removes what processes have left that were killed.
    pub(crate) fn clear(&self) {
        for entry in fs::read_dir(&self.root).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let maker = name
                .to_str()
                .and_then(|name| name.strip_prefix(&self.prefix)?.split('-').next());
            let maker = maker.and_then(|maker| Pid::from_raw(maker.parse().ok()?));
            if maker.is_some_and(|maker| test_kill_process(maker) == Err(Errno::SRCH)) {
                remove_all(&entry.path());
            }
        }
    }

    fn remove(&self, folder: TempDir, outer: TempDir) {
        // Most programs leave nothing behind.
        let folder = folder.keep();
        if fs::remove_dir(&folder).is_err() {
            remove_all(&folder);
        }
        let unused = {
            let mut folders = self.lock();
            folders.free.push(outer);
            folders.used -= 1;
            if folders.used == 0 {
                std::mem::take(&mut folders.free)
            } else {
                Vec::new()
            }
        };
        // Other programs can start meanwhile.
        drop(unused);
    }

    fn lock(&self) -> MutexGuard<'_, Outer> {
        self.outer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Scratch {
    pub(crate) fn path(&self) -> &Path {
        self.folders
            .as_ref()
            .map_or(Path::new(""), |(folder, _)| folder.path())
    }

    /// Returns whether one of the first files in it has more than this many bytes. Links are not followed.
    pub(crate) fn has_file_over(&self, bytes: u64) -> bool {
        let mut open = vec![self.path().to_owned()];
        let mut left = ENTRIES_MAX;
        while let Some(folder) = open.pop() {
            for entry in fs::read_dir(folder).into_iter().flatten().flatten().take(left) {
                left -= 1;
                match entry.metadata() {
                    Ok(about) if about.is_dir() => open.push(entry.path()),
                    Ok(about) if about.is_file() && about.len() > bytes => return true,
                    _ => {}
                }
            }
        }
        false
    }

    /// The name of the folder, which no other has.
    pub(crate) fn name(&self) -> Cow<'_, str> {
        self.path().file_name().unwrap_or_default().to_string_lossy()
    }
}

impl AsRef<Path> for Scratch {
    fn as_ref(&self) -> &Path {
        self.path()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let Some((folder, outer)) = self.folders.take() else {
            return;
        };
        let scratches = Arc::clone(&self.scratches);
        let remove = move || scratches.remove(folder, outer);
        match Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}

/// Removes a folder with all that it holds, also where a program has made folders that their owner may not change.
pub(crate) fn remove_all(folder: &Path) {
    let removed = fs::remove_dir_all(folder).or_else(|_| {
        unlock(CWD, folder.as_os_str());
        fs::remove_dir_all(folder)
    });
    if let Err(error) = removed {
        tracing::warn!(%error, "failed to remove a program's scratch directory");
    }
}

/// Gives its owner all rights to a folder and to those in it. Each is held while that is done: a process that was left behind could
/// put a link in its place.
fn unlock(parent: BorrowedFd<'_>, name: &OsStr) {
    #[cfg(target_os = "linux")]
    let (access, descriptors) = (OFlags::PATH, "/proc/self/fd");
    #[cfg(not(target_os = "linux"))]
    let (access, descriptors) = (OFlags::RDONLY, "/dev/fd");
    let flags = access | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let Ok(folder) = openat(parent, name, flags, Mode::empty()) else {
        return;
    };
    let path = format!("{descriptors}/{}", folder.as_raw_fd());
    // What stays locked is told by the removal.
    let _ = fs::set_permissions(&path, Permissions::from_mode(0o700));
    let entries = fs::read_dir(&path).into_iter().flatten().flatten();
    let names: Vec<OsString> = entries.map(|entry| entry.file_name()).collect();
    for name in names {
        unlock(folder.as_fd(), &name);
    }
}

#[cfg(test)]
mod tests;
