//! Reads a directory into a tree. As in git, ignore rules apply only to files that are neither tracked nor in the tree.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{AtFlags, Dir, FileType, statat};

use super::disk::DirectoryHandle;
use super::ignored::{IGNORE_FILE, IgnoreRules, is_private};
use super::tree::{DEPTH_MAX, FileTree, check_totals, is_git_dir_name};

/// Minimum number of entries for a directory to be split between two threads.
const PARALLEL_ENTRIES_MIN: usize = 32;

/// Maximum number of entries that are searched for moved files.
const MOVE_SEARCH_ENTRIES_MAX: usize = 200_000;

/// Metadata that identifies an unchanged file without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct InodeStamp {
    /// The inode's change time in nanoseconds. Unlike the modification time, programs cannot set it.
    ctime: i128,
    inode: i128,
    length: i128,
}

/// A directory's tree and file metadata, as last scanned or written.
#[derive(Default)]
pub struct DirectorySnapshot {
    pub tree: FileTree,
    pub(super) stamps: HashMap<Arc<str>, InodeStamp>,
    /// Files that are left out of the tree: those named like credentials, and ignored files whose content differs from
    /// the input directory's.
    pub(super) excluded: HashMap<Arc<str>, InodeStamp>,
}

struct DirectoryScanner<'a> {
    before: &'a DirectorySnapshot,
    /// The latest change time in `before`. File system clocks are coarse, so a file with this time may have changed
    /// unnoticed.
    latest: i128,
    filter: &'a (dyn Fn(&str, FileType) -> bool + Sync),
    tracked: &'a BTreeSet<String>,
    found: DirectorySnapshot,
    bytes: usize,
    /// Whether the scan is already split between two threads.
    is_parallel: bool,
}

/// Reads the files below `root` that `filter` accepts. Files that are unchanged since `before` are not read
/// again.
pub fn scan(
    root: &Path,
    before: &DirectorySnapshot,
    rules: &IgnoreRules,
    tracked: &BTreeSet<String>,
    filter: &(dyn Fn(&str, FileType) -> bool + Sync),
) -> Result<DirectorySnapshot, String> {
    let mut scan = DirectoryScanner {
        before,
        latest: before
            .stamps
            .values()
            .map(|stamp| stamp.ctime)
            .max()
            .unwrap_or_default(),
        filter,
        tracked,
        found: DirectorySnapshot::default(),
        bytes: 0,
        is_parallel: false,
    };
    let root = DirectoryHandle::open(root).map_err(|error| format!("expected a directory: {error}"))?;
    scan.scan_directory(&root, "", rules)?;
    Ok(scan.found)
}

/// Finds files that have moved to an ignored path since the snapshot `before`, and adds them to the snapshot
/// `after`. Otherwise such a move would look like a deletion.
pub(super) fn recover_moved_files(
    root: &Path,
    before: &DirectorySnapshot,
    after: &mut DirectorySnapshot,
    rules: &IgnoreRules,
) -> io::Result<()> {
    let is_gone = |path: &&Arc<str>| !after.stamps.contains_key(*path);
    let mut gone: Vec<&Arc<str>> = before.stamps.keys().filter(is_gone).collect();
    if gone.is_empty() {
        return Ok(());
    }
    // Files that moved to a path that is not ignored have already been found.
    let inodes: BTreeSet<i128> = after.stamps.values().map(|stamp| stamp.inode).collect();
    gone.retain(|path| {
        !inodes.contains(&before.stamps[*path].inode)
            || !after
                .tree
                .0
                .values()
                .any(|entry| Some(entry) == before.tree.0.get(*path))
    });
    let latest = before
        .stamps
        .values()
        .map(|stamp| stamp.ctime)
        .max()
        .unwrap_or_default();
    let root = DirectoryHandle::open(root)?;
    let mut open = VecDeque::from([String::new()]);
    let mut visited = 0;
    while let Some(prefix) = open
        .pop_front()
        .filter(|_| !gone.is_empty() && visited < MOVE_SEARCH_ENTRIES_MAX)
    {
        let inside = format!("{prefix}.");
        let Ok((directory, _)) = root.open_parent(&inside) else {
            continue;
        };
        for name in entry_names(&directory)?
            .iter()
            .filter(|name| !is_git_dir_name(name))
        {
            let path = format!("{prefix}{name}");
            let (kind, stamp) = stat_entry(&directory, name)?;
            visited += 1;
            if kind.is_dir() {
                open.push_back(path + "/");
                continue;
            }
            if !kind.is_file() || after.tree.0.contains_key(&*path) {
                continue;
            }
            let input = rules.input().filter(|input| stat_entry(input, &path).is_ok());
            let is_source = |old: &&Arc<str>| {
                let known = before.stamps[*old];
                let is_renamed = known.inode == stamp.inode;
                let is_rewritten = stamp.ctime >= latest
                    && !IgnoreRules::default().would_ignore(&FileTree::default(), &path);
                let has_content = || {
                    let new = directory.read(name).ok();
                    new.zip(before.tree.0.get(*old))
                        .is_some_and(|(new, old)| new.bytes.starts_with(&old.bytes))
                };
                // Matching inodes are not enough here: an overlay copies up an input file when it is changed,
                // and may reuse an inode that was just freed.
                if let Some(input) = input {
                    return is_renamed
                        && known.length == stamp.length
                        && has_content()
                        && directory.read(name).ok() != input.read(&path).ok();
                }
                (old.rsplit('/').next() == Some(name) && (is_renamed || is_rewritten))
                    || (known.length > 0 && (is_renamed || known.length == stamp.length) && has_content())
            };
            if let Some(source) = gone.iter().position(is_source) {
                gone.swap_remove(source);
                after.tree.0.insert(path.as_str().into(), directory.read(name)?);
                after.stamps.insert(path.into(), stamp);
            }
        }
    }
    Ok(())
}

/// Returns the type and stamp of a directory entry, without following a link.
pub(super) fn stat_entry(directory: &DirectoryHandle, name: &str) -> io::Result<(FileType, InodeStamp)> {
    let about = statat(&directory.0, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let stamp = InodeStamp {
        ctime: i128::from(about.st_ctime) * 1_000_000_000 + i128::from(about.st_ctime_nsec),
        inode: about.st_ino.into(),
        length: about.st_size.into(),
    };
    Ok((FileType::from_raw_mode(about.st_mode), stamp))
}

impl DirectoryScanner<'_> {
    /// Scans a directory. `prefix` is its path with a trailing slash.
    fn scan_directory(
        &mut self,
        directory: &DirectoryHandle,
        prefix: &str,
        outer: &IgnoreRules,
    ) -> Result<(), String> {
        if prefix.matches('/').count() > DEPTH_MAX {
            return Err(format!("`{prefix}` is more than {DEPTH_MAX} directories deep"));
        }
        let mut names = entry_names(directory).map_err(|error| format!("`{prefix}`: {error}"))?;
        names.retain(|name| !is_git_dir_name(name));
        names.sort_unstable();
        let own = names.iter().find(|name| *name == IGNORE_FILE);
        let own = own.and_then(|name| directory.read(name).ok());
        let rules = outer.enter(prefix, own);
        let visit = |scan: &mut Self, names: &[String]| {
            names.iter().try_for_each(|name| {
                scan.scan_entry(directory, name, format!("{prefix}{name}").into(), &rules)
            })
        };
        if self.is_parallel || names.len() < PARALLEL_ENTRIES_MIN {
            return visit(self, &names);
        }
        self.is_parallel = true;
        let mut other = Self {
            found: DirectorySnapshot::default(),
            bytes: 0,
            ..*self
        };
        let (first, second) = names.split_at(names.len() / 2);
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new()
                .spawn_scoped(scope, || visit(&mut other, second))
                .map_err(|error| error.to_string())?;
            visit(self, first)?;
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        self.is_parallel = false;
        self.found.tree.0.extend(other.found.tree.0);
        self.found.stamps.extend(other.found.stamps);
        self.found.excluded.extend(other.found.excluded);
        self.bytes += other.bytes;
        check_totals(self.found.tree.0.len(), self.bytes)
    }

    fn scan_entry(
        &mut self,
        directory: &DirectoryHandle,
        name: &str,
        path: Arc<str>,
        rules: &IgnoreRules,
    ) -> Result<(), String> {
        let failed = |error: io::Error| format!("`{path}`: {error}");
        let (kind, stamp) = match stat_entry(directory, name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            looked => looked.map_err(failed)?,
        };
        let known = self.before.tree.0.get(&path).filter(|_| !kind.is_dir());
        let is_known = known.is_some() || kind.is_dir() && self.before.tree.has_directory(&path);
        let is_ignored =
            || rules.ignores(&path, kind.is_dir()) && (is_private(name) || !self.tracked.contains(&*path));
        if !is_known && (is_ignored() || !(self.filter)(&path, kind)) {
            if kind.is_file()
                && (is_private(name)
                    || rules.was_ignored(&path)
                        && rules.input().and_then(|input| input.read(&path).ok())
                            != directory.read(name).ok())
            {
                self.found.excluded.insert(path, stamp);
            }
            return Ok(());
        }
        let is_unchanged = self.before.stamps.get(&path) == Some(&stamp) && stamp.ctime < self.latest;
        let entry = match (kind, known) {
            (FileType::Directory, _) => {
                return self.scan_directory(
                    &directory.open_child(name).map_err(failed)?,
                    &format!("{path}/"),
                    rules,
                );
            }
            (_, Some(known)) if is_unchanged => Arc::clone(known),
            (FileType::RegularFile | FileType::Symlink, _) => directory.read(name).map_err(failed)?,
            _ => return Ok(()),
        };
        self.bytes += entry.bytes.len();
        self.found.stamps.insert(Arc::clone(&path), stamp);
        self.found.tree.0.insert(path, entry);
        check_totals(self.found.tree.0.len(), self.bytes)
    }
}

/// Returns the names in a directory, skipping any that are not UTF-8.
pub(super) fn entry_names(directory: &DirectoryHandle) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(&directory.0)? {
        let name = entry?.file_name().to_str().map(str::to_owned);
        names.extend(name.ok().filter(|name| name != "." && name != ".."));
    }
    Ok(names)
}
