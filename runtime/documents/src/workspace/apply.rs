//! Applies a workspace's changes to the directory that it was copied from, merging them with any changes made there
//! since.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use anthill_contracts::ports::workspace::ApplyPatchError;
use rustix::fs::{AtFlags, Mode, fchmod, fsync, renameat, statat};

use super::disk::DirectoryHandle;
use super::merge;
use super::scan::entry_names;
use super::tree::{FileChanges, FileTree, TreeEntry, TreeEntryKind};

/// The name prefix of the temporary file that is written before it replaces the old one.
const TEMPORARY_PREFIX: &str = ".anthill-unfinished";

/// A new file under a temporary name, in the nearest existing directory above its destination.
struct StagedFile<'a> {
    path: &'a str,
    temporary: String,
}

/// Checks every file and stages all new content before changing anything. Returns the number of files changed.
pub fn apply(root: &Path, base: &FileTree, changes: FileChanges) -> Result<usize, ApplyPatchError> {
    let root = DirectoryHandle::open(root).map_err(|error| ApplyPatchError::Untouched(error.to_string()))?;
    let mut planned = Vec::new();
    let mut removed = BTreeSet::new();
    for (path, new) in changes {
        let untouched = |problem| ApplyPatchError::Untouched(format!("`{path}`{problem}"));
        let current = match root
            .open_parent(&path)
            .and_then(|(parent, name)| parent.read(name))
        {
            Ok(entry) => Some(entry),
            // The file does not exist, or the patch removes the file or directory that blocks its path.
            Err(error) if error.kind() == io::ErrorKind::NotFound || base.path_conflict(&path).is_some() => {
                None
            }
            Err(error) => return Err(untouched(format!(": {error}"))),
        };
        let merged = merge::merge_file(base.0.get(&path), current.as_ref(), new.as_ref());
        match merged.map_err(|place| untouched(format!("{place} differs from the job's copy")))? {
            merged if merged == current => {}
            Some(entry) => planned.push((path, current, entry)),
            None => _ = removed.insert(path),
        }
    }
    let mut staged = Vec::new();
    let staging = planned.iter().try_for_each(|(path, current, entry)| {
        let mut stage = || {
            check_removable(&root, path, &removed)?;
            let temporary = format!(
                "{}{TEMPORARY_PREFIX}-{}",
                existing_parent(&root, path),
                staged.len()
            );
            staged.push(StagedFile {
                path,
                temporary: temporary.clone(),
            });
            write_staged(&root, &temporary, path, current.as_ref(), entry)
        };
        stage().map_err(|error| ApplyPatchError::Untouched(format!("`{path}`: {error}")))
    });
    if let Err(problem) = staging {
        for file in &staged {
            // Cleanup is best effort.
            let _ = root
                .open_parent(&file.temporary)
                .and_then(|(parent, name)| parent.unlink(name));
        }
        return Err(problem);
    }
    let all = removed.len() + staged.len();
    let removals = removed.iter().map(|path| (&**path, root.remove(path)));
    let renames = staged
        .iter()
        .map(|file| (file.path, rename_into_place(&root, file)));
    for (done, (path, outcome)) in removals.chain(renames).enumerate() {
        outcome.map_err(|error| {
            ApplyPatchError::Partly(format!("`{path}`: {error}; {done} of {all} files were changed, and the new ones that are missing are named `{TEMPORARY_PREFIX}-N`"))
        })?;
    }
    Ok(all)
}

/// Fails if `path` is a directory that contains a file not in `removed`, such as an ignored one.
fn check_removable(root: &DirectoryHandle, path: &str, removed: &BTreeSet<Arc<str>>) -> io::Result<()> {
    let Ok(directory) = root
        .open_parent(path)
        .and_then(|(parent, name)| parent.open_child(name))
    else {
        return Ok(());
    };
    for name in entry_names(&directory)? {
        let inner = format!("{path}/{name}");
        let prefix = format!("{inner}/");
        if removed.iter().any(|path| path.starts_with(&prefix)) {
            check_removable(root, &inner, removed)?;
        } else if !removed.contains(&*inner) {
            return Err(io::Error::other(format!(
                "`{inner}` is in the way; remove it, and apply the patch again"
            )));
        }
    }
    Ok(())
}

/// Returns the deepest existing directory above `path`, with a trailing slash.
fn existing_parent<'a>(root: &DirectoryHandle, path: &'a str) -> &'a str {
    let mut parents = path.rmatch_indices('/').map(|(slash, _)| &path[..=slash]);
    parents
        .find(|parent| root.open_parent(&format!("{parent}.")).is_ok())
        .unwrap_or_default()
}

/// Writes a temporary file with the permissions of the file that it will replace.
fn write_staged(
    root: &DirectoryHandle,
    temporary: &str,
    path: &str,
    current: Option<&Arc<TreeEntry>>,
    entry: &TreeEntry,
) -> io::Result<()> {
    let (parent, name) = root.open_parent(temporary)?;
    parent.unlink(name)?;
    let Some(file) = parent.create(name, entry)? else {
        return Ok(());
    };
    if let Some(current) = current.filter(|current| current.kind != TreeEntryKind::Link) {
        let (parent, name) = root.open_parent(path)?;
        let old = statat(&parent.0, name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode & 0o777;
        let mode = match entry.kind {
            kind if kind == current.kind => old,
            TreeEntryKind::Executable => old | (old & 0o444) >> 2,
            _ => old & 0o666,
        };
        fchmod(&file, Mode::from_raw_mode(mode))?;
    }
    file.sync_all()
}

fn rename_into_place(root: &DirectoryHandle, file: &StagedFile<'_>) -> io::Result<()> {
    let (from, temporary) = root.open_parent(&file.temporary)?;
    let (parent, name) = root.make_parent(file.path)?;
    renameat(&from.0, temporary, &parent.0, name)?;
    // Ignore errors: some file systems cannot sync a directory, and the rename has succeeded.
    let _ = fsync(&parent.0);
    Ok(())
}
