//! Reads a directory into a tree. As in git, ignore rules apply only to files that the tree does not have yet.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use rustix::fs::{AtFlags, Dir, FileType, statat};

use super::disk::Directory;
use super::tree::{DEPTH_MAX, Entry, Tree, check_totals, is_git};

/// The name of a file with ignore rules.
pub(crate) const IGNORE_FILE: &str = ".gitignore";

/// Credentials, version control data and caches, which are ignored whatever a project's rules say.
static ALWAYS_IGNORED: LazyLock<Gitignore> = LazyLock::new(|| {
    let names = ".hg .svn .jj .ssh .aws .gnupg .netrc .npmrc .pypirc .git-credentials .env .env.* !.env.example .venv \
                 node_modules .anthill anthill-out __pycache__ .pytest_cache .mypy_cache .ruff_cache .DS_Store";
    rules(names.split(' '))
});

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
pub(crate) struct Seen {
    pub(crate) tree: Tree,
    pub(super) stamps: HashMap<Arc<str>, Stamp>,
}

/// A scan in progress.
struct Scan<'a> {
    before: &'a Seen,
    /// The latest time among its stamps. Clocks of file systems are coarse, so a file of that time may have changed unnoticed.
    latest: i128,
    takes: &'a dyn Fn(&str, FileType) -> bool,
    /// The rules of the open directories, each with the length of its directory's path.
    rules: Vec<(usize, Gitignore)>,
    found: Seen,
    bytes: usize,
}

/// Reads the files below `root` that `takes` accepts. Those that have not changed since `before` are not read again.
pub(crate) fn scan(
    root: &Path,
    before: &Seen,
    takes: &dyn Fn(&str, FileType) -> bool,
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
        rules: Vec::new(),
        found: Seen::default(),
        bytes: 0,
    };
    let root = Directory::open(root).map_err(|error| format!("expected a directory: {error}"))?;
    scan.directory(&root, "")?;
    Ok(scan.found)
}

/// Adds the ignored files to `after` that are files which `before` had elsewhere. Otherwise such a move would be a deletion.
pub(super) fn keep_moved(root: &Path, before: &Seen, after: &mut Seen) -> io::Result<()> {
    let is_gone = |path: &&Arc<str>| !after.tree.0.contains_key(*path);
    let mut gone: Vec<&Arc<str>> = before.stamps.keys().filter(is_gone).collect();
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
            let is_source = |old: &&Arc<str>| {
                let known = before.stamps[*old];
                let is_renamed = known.inode == stamp.inode;
                let is_rewritten = stamp.changed >= latest && !is_ignored(&[], &path, kind);
                let has_content = || {
                    let new = directory.read(name).ok();
                    new.zip(before.tree.0.get(*old))
                        .is_some_and(|(new, old)| new.bytes.starts_with(&old.bytes))
                };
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
    fn directory(&mut self, directory: &Directory, prefix: &str) -> Result<(), String> {
        if self.rules.len() > DEPTH_MAX {
            return Err(format!("`{prefix}` is more than {DEPTH_MAX} directories deep"));
        }
        let names = names(directory).map_err(|error| format!("`{prefix}`: {error}"))?;
        let own = names.iter().find(|name| *name == IGNORE_FILE);
        let own = own.and_then(|name| directory.read(name).ok());
        self.rules.push((prefix.len(), rules_of(own.as_ref())));
        for name in names.iter().filter(|name| !is_git(name)) {
            self.entry(directory, name, format!("{prefix}{name}").into())?;
        }
        self.rules.pop();
        Ok(())
    }

    fn entry(&mut self, directory: &Directory, name: &str, path: Arc<str>) -> Result<(), String> {
        let failed = |error: io::Error| format!("`{path}`: {error}");
        let (kind, stamp) = match look(directory, name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            looked => looked.map_err(failed)?,
        };
        let known = self.before.tree.0.get(&path).filter(|_| !kind.is_dir());
        let is_known = known.is_some() || kind.is_dir() && self.before.tree.has_directory(&path);
        if !is_known && (is_ignored(&self.rules, &path, kind) || !(self.takes)(&path, kind)) {
            return Ok(());
        }
        let is_unchanged = self.before.stamps.get(&path) == Some(&stamp) && stamp.changed < self.latest;
        let entry = match (kind, known) {
            (FileType::Directory, _) => {
                return self.directory(&directory.child(name).map_err(failed)?, &format!("{path}/"));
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

/// Whether a new file of a tree would be ignored.
pub(crate) fn would_ignore(tree: &Tree, path: &str) -> bool {
    let starts = std::iter::once(0).chain(path.match_indices('/').map(|(slash, _)| slash + 1));
    let own = |start| tree.0.get(&*format!("{}{IGNORE_FILE}", &path[..start]));
    let rules: Vec<_> = starts.map(|start| (start, rules_of(own(start)))).collect();
    is_ignored(&rules, path, FileType::RegularFile)
}

/// Whether a path or a directory above it is ignored. The deepest rule decides.
fn is_ignored(rules: &[(usize, Gitignore)], path: &str, kind: FileType) -> bool {
    let matched =
        |rules: &Gitignore, path: &str| rules.matched_path_or_any_parents(path, kind.is_dir()).map(drop);
    let mut own = rules
        .iter()
        .rev()
        .map(|(start, rules)| matched(rules, &path[*start..]));
    matched(&ALWAYS_IGNORED, path).is_ignore()
        || own
            .find(|found| !found.is_none())
            .is_some_and(|found| found.is_ignore())
}

fn rules_of(file: Option<&Arc<Entry>>) -> Gitignore {
    file.map_or_else(Gitignore::empty, |file| {
        rules(
            String::from_utf8_lossy(&file.bytes)
                .trim_start_matches('\u{feff}')
                .lines(),
        )
    })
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

/// Compiles ignore rules. Like git, it skips invalid lines.
fn rules<'a>(lines: impl Iterator<Item = &'a str>) -> Gitignore {
    let mut builder = GitignoreBuilder::new(".");
    for line in lines {
        let _ = builder.add_line(None, line);
    }
    builder.build().unwrap_or_else(|_| Gitignore::empty())
}
