//! Lays out the files of a bundle where its programs can be started.
//!
//! The folder is named after what it holds, so one that is there serves every job of the bundle. It is a copy of what the
//! journal keeps and can be deleted whenever no program runs there: the next one finds it laid out anew. So what goes is decided
//! by use. The way rejected was to ask which bundles jobs and names still mean, which takes a walk over all of them.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::ports::program::ProgramFiles;

/// The folders of bundles.
pub(crate) struct Folders {
    root: PathBuf,
    /// Those in which a program was started since the last removal.
    used: Mutex<HashMap<PathBuf, FolderHold>>,
}

/// Keeps a folder as long as a program that runs there holds it as well.
pub(crate) type FolderHold = Arc<()>;

impl Folders {
    /// Folders below this one, which exists when the first is laid out.
    pub(crate) fn new(root: PathBuf) -> Self {
        Self {
            root,
            used: Mutex::default(),
        }
    }

    /// The folder with these files, for a program that is about to start.
    pub(crate) fn lay_out(&self, files: &ProgramFiles) -> io::Result<(PathBuf, FolderHold)> {
        // One at a time lays files out: others of the same bundle start at the same moment.
        let mut used = self.used();
        let folder = placed(&self.root, files)?;
        let hold = Arc::clone(used.entry(folder.clone()).or_default());
        Ok((folder, hold))
    }

    /// Removes the folders that were not used since this has last removed any, or only counts them. Answers how many they are, and
    /// the bytes of their files.
    pub(crate) fn sweep(&self, dry_run: bool) -> io::Result<(u64, u64)> {
        let entries = match fs::read_dir(&self.root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((0, 0)),
            entries => entries?,
        };
        let mut folders = 0;
        let mut bytes = 0;
        for entry in entries {
            let folder = entry?.path();
            // Taken anew for each, so that programs can start in between.
            let used = self.used();
            if used.contains_key(&folder) || !is_of_bundle(&folder) {
                continue;
            }
            let of_folder = bytes_below(&folder);
            if !dry_run && let Err(error) = fs::remove_dir_all(&folder) {
                // One that a person has to see to keeps no other one.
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

    fn used(&self) -> MutexGuard<'_, HashMap<PathBuf, FolderHold>> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether files of a bundle lie in a folder; a killed process leaves one that is not whole, with a dot before its name.
fn is_of_bundle(folder: &Path) -> bool {
    let name = folder.file_name().and_then(OsStr::to_str).unwrap_or_default();
    name.trim_start_matches('.').starts_with("b3-") && folder.is_dir()
}

/// Bytes of all files below a folder.
fn bytes_below(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(about) if about.is_dir() => bytes_below(&entry.path()),
        Ok(about) => about.len(),
        Err(_) => 0,
    });
    bytes.sum()
}

/// The folder with these files below `root`; written where it is not there, and mended where it is not as it should be.
pub(crate) fn placed(root: &Path, files: &ProgramFiles) -> io::Result<PathBuf> {
    let name = files.address.to_string().replace(':', "-");
    let folder = root.join(&name);
    if !folder.is_dir() {
        // A process that is killed here leaves a folder that is never taken for a whole one.
        let unfinished = root.join(format!(".{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&unfinished);
        fs::create_dir_all(&unfinished)?;
        fs::set_permissions(&unfinished, Permissions::from_mode(0o700))?;
        mend(&unfinished, files)?;
        let placed = fs::rename(&unfinished, &folder);
        if placed.is_err() {
            let _ = fs::remove_dir_all(&unfinished);
        }
        // Another process may have been faster.
        if !folder.is_dir() {
            placed?;
        }
    }
    mend(&folder, files)?;
    Ok(folder)
}

/// Writes each file anew that is not as it should be. Programs run in this folder, so nothing else in it may go away, and no
/// file even for a moment.
fn mend(folder: &Path, files: &ProgramFiles) -> io::Result<()> {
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
        // A process with this number may have been killed before.
        let _ = fs::remove_file(&unfinished);
        fs::write(&unfinished, blob.bytes())?;
        // A copy has the same mode. The sandbox keeps a program from writing to the original.
        fs::set_permissions(&unfinished, Permissions::from_mode(0o700))?;
        if path.is_dir() {
            fs::remove_dir_all(&path)?;
        }
        fs::rename(&unfinished, &path)?;
    }
    Ok(())
}
