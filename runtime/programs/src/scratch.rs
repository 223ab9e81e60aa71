//! Scratch directories: a writable directory for each program, removed when it ends.
//!
//! On disks with synchronous discard, removing a directory takes milliseconds and blocks the creation of its siblings.
//! So each scratch directory has its own outer directory, which is reused once it is empty, and no actor waits for the
//! removal. The scratch directory itself is never reused, because processes that escaped from the previous program
//! could still write to it.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use anthill_contracts::digest::Digest;
use rustix::fs::{CWD, Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use tempfile::TempDir;
use tokio::runtime::Handle;

/// Maximum number of directory entries examined when looking for an oversized file. Such a file can only be written
/// just before the program's limits are applied, and there is no time to create more entries than this.
const ENTRIES_MAX: usize = 64;

/// The prefix of the links that give a task's scratch directories a constant path.
const HOME_PREFIX: &str = "home-";

/// Creates scratch directories.
pub(crate) struct ScratchPool {
    root: PathBuf,
    /// The prefix of all directory names. It is followed by the ID of the creating process.
    prefix: String,
    outer: Mutex<OuterDirs>,
}

/// The outer directories, each of which contains at most one scratch directory.
#[derive(Default)]
struct OuterDirs {
    /// The empty outer directories, kept for reuse. They are removed once no outer directory is in use.
    free: Vec<TempDir>,
    used: usize,
}

/// The scratch directory of one program, removed on drop.
pub(crate) struct ProgramScratchDir {
    /// The scratch directory and its outer directory. `None` once they are handed over for removal.
    folders: Option<(TempDir, TempDir)>,
    scratches: Arc<ScratchPool>,
    /// The link that leads to the directory, if there is one.
    link: OnceLock<PathBuf>,
}

impl ScratchPool {
    /// Creates a pool under `root`, which must exist by the time the first directory is created.
    pub(crate) fn new(root: PathBuf) -> Self {
        Self {
            root,
            prefix: "scratch-".to_owned(),
            outer: Mutex::default(),
        }
    }

    /// Creates a pool in a `root` that other pools may share. Directory names include a hash of the path `owner`, so
    /// that this pool never removes the directories of a pool with a different `owner`.
    pub(crate) fn shared(root: PathBuf, owner: &Path) -> Self {
        let owner = Digest::of(owner.as_os_str().as_encoded_bytes());
        let number = u32::from_le_bytes(std::array::from_fn(|index| owner.as_bytes()[index]));
        Self {
            prefix: format!("anthill-{number:08x}-"),
            ..Self::new(root)
        }
    }

    /// Creates a scratch directory for one program.
    pub(crate) fn create(self: &Arc<Self>) -> io::Result<ProgramScratchDir> {
        let free = self.lock().free.pop();
        let outer = free.map_or_else(|| self.create_private_dir(&self.root), Ok)?;
        let folder = self.create_private_dir(outer.path())?;
        self.lock().used += 1;
        Ok(ProgramScratchDir {
            folders: Some((folder, outer)),
            scratches: Arc::clone(self),
            link: OnceLock::new(),
        })
    }

    /// Creates a directory in `parent` that only this user can access.
    fn create_private_dir(&self, parent: &Path) -> io::Result<TempDir> {
        let prefix = format!("{}{}-", self.prefix, std::process::id());
        tempfile::Builder::new()
            .prefix(&prefix)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)
    }

    /// Removes the directories left by processes that no longer exist.
    pub(crate) fn remove_stale(&self) {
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
        for entry in fs::read_dir(&self.root).into_iter().flatten().flatten() {
            let is_link = entry
                .file_name()
                .to_string_lossy()
                .starts_with(&self.link_prefix());
            if is_link && !entry.path().exists() {
                // Another process may have removed the link.
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    fn link_prefix(&self) -> String {
        format!("{HOME_PREFIX}{}", self.prefix)
    }

    fn remove(&self, folder: TempDir, outer: TempDir) {
        // The directory is usually empty, so try the cheap removal first.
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
        // Remove the unused outer directories outside the lock, so that other programs can start.
        drop(unused);
    }

    fn lock(&self) -> MutexGuard<'_, OuterDirs> {
        self.outer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ProgramScratchDir {
    pub(crate) fn path(&self) -> &Path {
        self.folders
            .as_ref()
            .map_or(Path::new(""), |(folder, _)| folder.path())
    }

    /// Returns a path to this directory that is the same in every run of a task. Programs name their home in prompts,
    /// and a changed prompt is not replayed.
    pub(crate) fn link_as_home(&self, task: &str) -> io::Result<&Path> {
        let link = self.scratches.root.join(self.scratches.link_prefix() + task);
        // An earlier run may have left its link.
        let _ = fs::remove_file(&link);
        std::os::unix::fs::symlink(self.path(), &link)?;
        Ok(self.link.get_or_init(|| link))
    }

    /// Whether any of the first [`ENTRIES_MAX`] entries is a file larger than `bytes`. Symlinks are not followed.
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

    /// Returns the directory's unique name.
    pub(crate) fn name(&self) -> Cow<'_, str> {
        self.path().file_name().unwrap_or_default().to_string_lossy()
    }
}

impl AsRef<Path> for ProgramScratchDir {
    fn as_ref(&self) -> &Path {
        self.path()
    }
}

impl Drop for ProgramScratchDir {
    fn drop(&mut self) {
        let Some((folder, outer)) = self.folders.take() else {
            return;
        };
        // The task's next run may already have replaced the link.
        let is_own = |link: &&PathBuf| fs::read_link(link).is_ok_and(|target| target == folder.path());
        if let Some(link) = self.link.get().filter(is_own) {
            // A link that remains is removed as stale.
            let _ = fs::remove_file(link);
        }
        let scratches = Arc::clone(&self.scratches);
        let remove = move || scratches.remove(folder, outer);
        match Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}

/// Removes a directory recursively, even if a program has removed the owner's permissions from parts of it.
pub(crate) fn remove_all(folder: &Path) {
    let removed = fs::remove_dir_all(folder).or_else(|_| {
        restore_permissions(CWD, folder.as_os_str());
        fs::remove_dir_all(folder)
    });
    if let Err(error) = removed {
        tracing::warn!(%error, "failed to remove a program's scratch directory");
    }
}

/// Recursively restores the owner's permissions on a directory. It works through open descriptors, because a leftover
/// process could swap a directory for a symlink.
fn restore_permissions(parent: BorrowedFd<'_>, name: &OsStr) {
    #[cfg(target_os = "linux")]
    let (access, descriptors) = (OFlags::PATH, "/proc/self/fd");
    #[cfg(not(target_os = "linux"))]
    let (access, descriptors) = (OFlags::RDONLY, "/dev/fd");
    let flags = access | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let Ok(folder) = openat(parent, name, flags, Mode::empty()) else {
        return;
    };
    let path = format!("{descriptors}/{}", folder.as_raw_fd());
    // The removal reports any directory that stays inaccessible.
    let _ = fs::set_permissions(&path, Permissions::from_mode(0o700));
    let entries = fs::read_dir(&path).into_iter().flatten().flatten();
    let names: Vec<OsString> = entries.map(|entry| entry.file_name()).collect();
    for name in names {
        restore_permissions(folder.as_fd(), &name);
    }
}

#[cfg(test)]
mod tests;
