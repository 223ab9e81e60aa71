//! Applies a workspace's changes to the directory that it was copied from, merged with what people have changed there since.

use std::io;
use std::path::Path;
use std::sync::Arc;

use anthill_contracts::ports::workspace::NotApplied;
use rustix::fs::{AtFlags, Mode, fchmod, fsync, renameat, statat};

use super::disk::Directory;
use super::merge;
use super::tree::{Changes, Entry, Kind, Tree};

/// The name under which a file is written before it replaces the old one.
const UNFINISHED: &str = ".anthill-unfinished";

/// Checks every file before it changes any, and returns the number of files changed.
pub(crate) fn apply(root: &Path, base: &Tree, changes: Changes) -> Result<usize, NotApplied> {
    let root = Directory::open(root).map_err(|error| NotApplied::Untouched(error.to_string()))?;
    let mut planned = Vec::new();
    for (path, new) in changes {
        let untouched = |problem| NotApplied::Untouched(format!("`{path}`{problem}"));
        let current = match root.parent(&path).and_then(|(parent, name)| parent.read(name)) {
            Ok(entry) => Some(entry),
            // What is in the way is among the files that the patch removes.
            Err(error) if error.kind() == io::ErrorKind::NotFound || base.obstacle(&path).is_some() => None,
            Err(error) => return Err(untouched(format!(": {error}"))),
        };
        let merged = merge::file(base.0.get(&path), current.as_ref(), new.as_ref());
        let merged = merged.map_err(|place| untouched(format!("{place} differs from the job's copy")))?;
        if merged != current {
            planned.push((path, current, merged));
        }
    }
    planned.sort_by_key(|(.., new)| new.is_some());
    for (done, (path, current, new)) in planned.iter().enumerate() {
        let written = match new {
            Some(entry) => replace(&root, path, current.as_ref(), entry),
            None => root.remove(path),
        };
        written.map_err(|error| match done {
            0 => NotApplied::Untouched(format!("`{path}`: {error}")),
            _ => NotApplied::Partly(format!(
                "`{path}`: {error}; {done} of {} files were changed",
                planned.len()
            )),
        })?;
    }
    Ok(planned.len())
}

/// Replaces a file in one step, and keeps its permissions.
fn replace(root: &Directory, path: &str, current: Option<&Arc<Entry>>, entry: &Entry) -> io::Result<()> {
    let (parent, name) = root.make_parent(path)?;
    let write = || {
        parent.unlink(UNFINISHED)?;
        if let Some(file) = parent.create(UNFINISHED, entry)? {
            if let Some(current) = current.filter(|current| current.kind != Kind::Link) {
                let old = statat(&parent.0, name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode & 0o777;
                let mode = match entry.kind {
                    kind if kind == current.kind => old,
                    Kind::Executable => old | (old & 0o444) >> 2,
                    _ => old & 0o666,
                };
                fchmod(&file, Mode::from_raw_mode(mode))?;
            }
            file.sync_all()?;
        }
        Ok(renameat(&parent.0, UNFINISHED, &parent.0, name)?)
    };
    write().inspect_err(|_: &io::Error| drop(parent.unlink(UNFINISHED)))?;
    // Some file systems cannot sync a directory, and the file is in place.
    let _ = fsync(&parent.0);
    Ok(())
}
