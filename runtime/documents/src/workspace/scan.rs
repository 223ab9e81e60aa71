//! Reads a directory into a tree. As in git, ignore rules apply only to files that are neither tracked nor in the tree.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{AtFlags, Dir, FileType, statat};

use super::disk::Directory;
use super::ignored::{IGNORE_FILE, IgnoreRules, is_private};
use super::tree::{DEPTH_MAX, Tree, check_totals, is_git};

/// The number of names from which two threads share a directory.
const SHARED_NAMES_MIN: usize = 32;

/// Most names that are searched for files that have moved.
const SEARCHED_MAX: usize = 200_000;

/// The metadata by which an unchanged file is recognized without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    /// The time of the last change to the inode, in nanoseconds. No program can set it.
    changed: i128,
    inode: i128,
    length: i128,
}

/// A tree as it was last seen in a directory.
#[derive(Default)]
pub struct Seen {
    pub tree: Tree,
    pub(super) stamps: HashMap<Arc<str>, Stamp>,
    /// The files that were left out because they are named like credentials, or are changed but ignored.
    pub(super) private: HashMap<Arc<str>, Stamp>,
}

/// A scan in progress.
struct Scan<'a> {
    before: &'a Seen,
    /// The latest time among its stamps. Clocks of file systems are coarse, so a file of that time may have changed unnoticed.
    latest: i128,
    takes: &'a (dyn Fn(&str, FileType) -> bool + Sync),
    tracked: &'a BTreeSet<String>,
    found: Seen,
    bytes: usize,
    /// Whether a second thread has a part of it.
    is_shared: bool,
}

/// Reads the files below `root` that `takes` accepts. Those that have not changed since `before` are not read again.
pub fn scan(
    root: &Path,
    before: &Seen,
    rules: &IgnoreRules,
    tracked: &BTreeSet<String>,
    takes: &(dyn Fn(&str, FileType) -> bool + Sync),
) -> Result<Seen, String> {
    let mut scan = Scan {
        before,
        latest: before
            .stamps
            .values()
            .map(|stamp| stamp.changed)
            .max()
            .unwrap_or_default(),
        takes,
        tracked,
        found: Seen::default(),
        bytes: 0,
        is_shared: false,
    };
    let root = Directory::open(root).map_err(|error| format!("expected a directory: {error}"))?;
    scan.directory(&root, "", rules)?;
    Ok(scan.found)
}

/// Adds the ignored files to `after` that are files which `before` had elsewhere. Otherwise such a move would be a deletion.
pub(super) fn keep_moved(
    root: &Path,
    before: &Seen,
    after: &mut Seen,
    rules: &IgnoreRules,
) -> io::Result<()> {
    let is_gone = |path: &&Arc<str>| !after.stamps.contains_key(*path);
    let mut gone: Vec<&Arc<str>> = before.stamps.keys().filter(is_gone).collect();
    if gone.is_empty() {
        return Ok(());
    }
    // What has moved to a place that is not ignored is found already.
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
        .map(|stamp| stamp.changed)
        .max()
        .unwrap_or_default();
    let root = Directory::open(root)?;
    let mut open = VecDeque::from([String::new()]);
    let mut visited = 0;
    while let Some(prefix) = open
        .pop_front()
        .filter(|_| !gone.is_empty() && visited < SEARCHED_MAX)
    {
        let inside = format!("{prefix}.");
        let Ok((directory, _)) = root.parent(&inside) else {
            continue;
        };
        for name in names(&directory)?.iter().filter(|name| !is_git(name)) {
            let path = format!("{prefix}{name}");
            let (kind, stamp) = look(&directory, name)?;
            visited += 1;
            if kind.is_dir() {
                open.push_back(path + "/");
                continue;
            }
            if !kind.is_file() || after.tree.0.contains_key(&*path) {
                continue;
            }
            let input = rules.input().filter(|input| look(input, &path).is_ok());
            let is_source = |old: &&Arc<str>| {
                let known = before.stamps[*old];
                let is_renamed = known.inode == stamp.inode;
                let is_rewritten =
                    stamp.changed >= latest && !IgnoreRules::default().would_ignore(&Tree::default(), &path);
                let has_content = || {
                    let new = directory.read(name).ok();
                    new.zip(before.tree.0.get(*old))
                        .is_some_and(|(new, old)| new.bytes.starts_with(&old.bytes))
                };
                // An overlay copies a file of the input when it is changed, maybe to an inode that has just become free.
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

/// Returns the type and the stamp of a name, without following a link.
pub(super) fn look(directory: &Directory, name: &str) -> io::Result<(FileType, Stamp)> {
    let about = statat(&directory.0, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let stamp = Stamp {
        changed: i128::from(about.st_ctime) * 1_000_000_000 + i128::from(about.st_ctime_nsec),
        inode: about.st_ino.into(),
        length: about.st_size.into(),
    };
    Ok((FileType::from_raw_mode(about.st_mode), stamp))
}

impl Scan<'_> {
    /// Scans a directory whose path, with its slash, is `prefix`.
    fn directory(&mut self, directory: &Directory, prefix: &str, outer: &IgnoreRules) -> Result<(), String> {
        if prefix.matches('/').count() > DEPTH_MAX {
            return Err(format!("`{prefix}` is more than {DEPTH_MAX} directories deep"));
        }
        let mut names = names(directory).map_err(|error| format!("`{prefix}`: {error}"))?;
        names.retain(|name| !is_git(name));
        names.sort_unstable();
        let own = names.iter().find(|name| *name == IGNORE_FILE);
        let own = own.and_then(|name| directory.read(name).ok());
        let rules = outer.enter(prefix, own);
        let visit = |scan: &mut Self, names: &[String]| {
            names
                .iter()
                .try_for_each(|name| scan.entry(directory, name, format!("{prefix}{name}").into(), &rules))
        };
        if self.is_shared || names.len() < SHARED_NAMES_MIN {
            return visit(self, &names);
        }
        self.is_shared = true;
        let mut other = Self {
            found: Seen::default(),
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
        self.is_shared = false;
        self.found.tree.0.extend(other.found.tree.0);
        self.found.stamps.extend(other.found.stamps);
        self.found.private.extend(other.found.private);
        self.bytes += other.bytes;
        check_totals(self.found.tree.0.len(), self.bytes)
    }

    fn entry(
        &mut self,
        directory: &Directory,
        name: &str,
        path: Arc<str>,
        rules: &IgnoreRules,
    ) -> Result<(), String> {
        let failed = |error: io::Error| format!("`{path}`: {error}");
        let (kind, stamp) = match look(directory, name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            looked => looked.map_err(failed)?,
        };
        let known = self.before.tree.0.get(&path).filter(|_| !kind.is_dir());
        let is_known = known.is_some() || kind.is_dir() && self.before.tree.has_directory(&path);
        let is_ignored =
            || rules.ignores(&path, kind.is_dir()) && (is_private(name) || !self.tracked.contains(&*path));
        if !is_known && (is_ignored() || !(self.takes)(&path, kind)) {
            if kind.is_file()
                && (is_private(name)
                    || rules.was_ignored(&path)
                        && rules.input().and_then(|input| input.read(&path).ok())
                            != directory.read(name).ok())
            {
                self.found.private.insert(path, stamp);
            }
            return Ok(());
        }
        let is_unchanged = self.before.stamps.get(&path) == Some(&stamp) && stamp.changed < self.latest;
        let entry = match (kind, known) {
            (FileType::Directory, _) => {
                return self.directory(
                    &directory.child(name).map_err(failed)?,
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

/// Returns the names in a directory that are UTF-8.
pub(super) fn names(directory: &Directory) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(&directory.0)? {
        let name = entry?.file_name().to_str().map(str::to_owned);
        names.extend(name.ok().filter(|name| name != "." && name != ".."));
    }
    Ok(names)
}
