//! Writes a bundle's files to a directory in which its programs can run.
//!
//! The directory is content-addressed, so all jobs of a bundle share it. It is a copy of journaled data, so
//! it can be deleted whenever no program runs in it and is recreated on demand. Cleanup therefore removes the
//! directories that have not been used recently. It does not check which bundles are still referenced,
//! because that would require scanning all jobs and bundle names.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::ports::program::ProgramFiles;

/// The directories that hold bundle files.
pub(crate) struct BundleDirs {
    root: PathBuf,
    /// The directories in which a program was started since the last sweep.
    used: Mutex<HashMap<PathBuf, BundleDirGuard>>,
}

/// Protects a bundle directory from removal while a running program holds a clone.
pub(crate) type BundleDirGuard = Arc<()>;

impl BundleDirs {
    pub(crate) fn new(root: PathBuf) -> Self {
        Self {
            root,
            used: Mutex::default(),
        }
    }

    /// Returns the directory with `files`, creating or repairing it, for a program that is about to start.
    pub(crate) fn prepare(&self, files: &ProgramFiles) -> io::Result<(PathBuf, BundleDirGuard)> {
        // Hold the lock while writing, because other programs of the bundle may start at the same time.
        let mut used = self.used();
        let folder = materialize(&self.root, files)?;
        let hold = Arc::clone(used.entry(folder.clone()).or_default());
        Ok((folder, hold))
    }

    /// Removes the directories that were not used since the last sweep, or only counts them if `dry_run` is
    /// set. Returns their number and total size in bytes.
    pub(crate) fn sweep(&self, dry_run: bool) -> io::Result<(u64, u64)> {
        let entries = match fs::read_dir(&self.root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((0, 0)),
            entries => entries?,
        };
        let mut folders = 0;
        let mut bytes = 0;
        for entry in entries {
            let folder = entry?.path();
            // Lock once per directory, so that programs can start in between.
            let used = self.used();
            if used.contains_key(&folder) || !is_bundle_dir(&folder) {
                continue;
            }
            let of_folder = total_size(&folder);
            if !dry_run && let Err(error) = fs::remove_dir_all(&folder) {
                // A directory that needs manual cleanup must not block the removal of others.
                tracing::warn!(folder = %folder.display(), %error, "failed to remove a bundle's files");
                continue;
            }
            folders += 1;
            bytes += of_folder;
        }
        if !dry_run {
            self.used().retain(|_, hold| Arc::strong_count(hold) > 1);
        }
        Ok((folders, bytes))
    }

    fn used(&self) -> MutexGuard<'_, HashMap<PathBuf, BundleDirGuard>> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether `folder` is a bundle directory. This includes incomplete ones left by a killed process, whose names start
/// with a dot.
fn is_bundle_dir(folder: &Path) -> bool {
    let name = folder.file_name().and_then(OsStr::to_str).unwrap_or_default();
    name.trim_start_matches('.').starts_with("b3-") && folder.is_dir()
}

/// Returns the total size of all files under `folder`.
fn total_size(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(about) if about.is_dir() => total_size(&entry.path()),
        Ok(about) => about.len(),
        Err(_) => 0,
    });
    bytes.sum()
}

/// Returns the directory with `files` under `root`, creating it if it is missing and repairing it if it differs.
pub(crate) fn materialize(root: &Path, files: &ProgramFiles) -> io::Result<PathBuf> {
    let name = files.address.to_string().replace(':', "-");
    let folder = root.join(&name);
    if !folder.is_dir() {
        // Use a temporary name, so that a crash cannot leave a directory that looks complete.
        let unfinished = root.join(format!(".{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&unfinished);
        fs::create_dir_all(&unfinished)?;
        fs::set_permissions(&unfinished, Permissions::from_mode(0o700))?;
        repair(&unfinished, files)?;
        let placed = fs::rename(&unfinished, &folder);
        if placed.is_err() {
            let _ = fs::remove_dir_all(&unfinished);
        }
        // Another process may have created it first.
        if !folder.is_dir() {
            placed?;
        }
    }
    repair(&folder, files)?;
    Ok(folder)
}

/// Rewrites each file that is missing or differs. Programs may be running in the directory, so files are replaced
/// atomically and unrelated files are left alone.
fn repair(folder: &Path, files: &ProgramFiles) -> io::Result<()> {
    for (path, blob) in &files.files {
        let path = folder.join(path);
        if fs::read(&path).is_ok_and(|bytes| bytes == blob.bytes()) {
            continue;
        }
        let parent = path.parent().unwrap_or(folder);
        for part in parent.ancestors().take_while(|part| *part != folder) {
            if part.exists() && !part.is_dir() {
                fs::remove_file(part)?;
            }
        }
        fs::create_dir_all(parent)?;
        let unfinished = parent.join(format!(".unfinished-{}", std::process::id()));
        // A killed process with the same ID may have left this file.
        let _ = fs::remove_file(&unfinished);
        fs::write(&unfinished, blob.bytes())?;
        // Copies inherit this mode. The sandbox, not the mode, keeps programs from writing to the original.
        fs::set_permissions(&unfinished, Permissions::from_mode(0o700))?;
        if path.is_dir() {
            fs::remove_dir_all(&path)?;
        }
        fs::rename(&unfinished, &path)?;
    }
    Ok(())
}
