//! An in-memory tree of an archive's paths, used to resolve its links.
//!
//! Paths are byte strings joined by `/`. The root is the empty path.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use anthill_contracts::ports::store::StoreError;

use super::{ArchiveEntry, Content, Kind, invalid, invalid_name};

/// Maximum number of files and directories. Hidden ones are counted separately, and ignored beyond the limit.
pub(super) const ENTRIES_MAX: usize = 100_000;

/// Maximum total length of all names and link targets, in bytes.
pub(super) const NAMES_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum length of a path, in bytes.
pub(super) const PATH_BYTES_MAX: usize = 1024;

/// Maximum number of links that are followed to reach one file.
const LINKS_MAX: usize = 16;

/// Maximum number of lookups for all links of an archive.
const STEPS_MAX: usize = 2_000_000;

const LEAVES: &str =
    "is a symbolic link to something outside the archive; pack the file itself, with `tar -h`";
const HIDES: &str = "is a symbolic link to a hidden file; pack the file itself, with `tar -h`";
const LOOPS: &str = "is a symbolic link that forms a loop; remove it";
const UNLINKED: &str = "is a hard link to a file that is not in the archive";

#[derive(Clone)]
enum Node {
    Directory,
    /// A file, or the reason why this member cannot be read as one.
    Leaf(Result<Content, &'static str>),
    Link(Vec<u8>),
}

/// The number and total length of names, for enforcing the limits.
#[derive(Default)]
struct Tally {
    names: usize,
    bytes: usize,
}

/// The archive members seen so far, by path.
#[derive(Default)]
pub(super) struct Tree {
    nodes: BTreeMap<Vec<u8>, Node>,
    visible: Tally,
    hidden: Tally,
}

/// Flattens a tree into entries by resolving its links.
struct Resolver<'a> {
    nodes: &'a BTreeMap<Vec<u8>, Node>,
    tally: Tally,
    steps: usize,
    entries: Vec<ArchiveEntry>,
}

impl Tally {
    fn add(&mut self, bytes: usize) -> Result<(), StoreError> {
        self.names += 1;
        self.bytes += bytes;
        if self.names > ENTRIES_MAX {
            return Err(invalid(format!(
                "it has more than {ENTRIES_MAX} files and directories"
            )));
        }
        if self.bytes > NAMES_BYTES_MAX {
            return Err(invalid(format!(
                "its file names total more than {NAMES_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }
}

impl Tree {
    /// Adds the member with the index `member`, and its parent directories.
    pub(super) fn insert(&mut self, name: Vec<u8>, kind: Kind, member: usize) -> Result<(), StoreError> {
        let mut node = match kind {
            Kind::Directory => Node::Directory,
            Kind::File { bytes } => Node::Leaf(Ok(Content {
                member,
                bytes,
                is_repeated: false,
            })),
            Kind::HardLink(target) => {
                let target = normalized(&target).ok();
                match target.as_ref().and_then(|target| self.nodes.get(target)) {
                    // `tar` writes a link to itself for a file that its arguments name twice.
                    Some(_) if target.as_ref() == Some(&name) => return Ok(()),
                    Some(Node::Directory) | None => Node::Leaf(Err(UNLINKED)),
                    Some(node) => node.clone(),
                }
            }
            Kind::SymbolicLink(target) => Node::Link(target),
            Kind::Special => Node::Leaf(Err("is neither a file nor a directory")),
        };
        let known = self
            .nodes
            .get(&name)
            .or(name.is_empty().then_some(&Node::Directory));
        match (known, &mut node) {
            (None, _) => {}
            (Some(Node::Directory), Node::Directory) => return Ok(()),
            (Some(Node::Leaf(Ok(_))), Node::Leaf(Ok(content))) => content.is_repeated = true,
            _ if is_hidden(&name) => return Ok(()),
            _ => return Err(invalid_name(path(&name), "appears twice")),
        }
        let mut above = parent(&name);
        while !above.is_empty() && !self.nodes.contains_key(above) {
            self.add(above.to_vec(), Node::Directory)?;
            above = parent(above);
        }
        if !matches!(self.nodes.get(above), None | Some(Node::Directory)) && !is_hidden(&name) {
            return Err(invalid_name(path(above), "appears twice"));
        }
        self.add(name, node)
    }

    fn add(&mut self, name: Vec<u8>, node: Node) -> Result<(), StoreError> {
        let bytes = match &node {
            Node::Link(target) => name.len() + target.len(),
            _ => name.len(),
        };
        if !is_hidden(&name) {
            self.visible.add(bytes)?;
        } else if self.hidden.add(bytes).is_err() {
            return Ok(());
        }
        self.nodes.insert(name, node);
        Ok(())
    }

    /// Returns all files, with links resolved. Hidden links to directories are left out.
    pub(super) fn entries(self) -> Result<Vec<ArchiveEntry>, StoreError> {
        let mut resolver = Resolver {
            nodes: &self.nodes,
            tally: self.visible,
            steps: 0,
            entries: Vec::new(),
        };
        for (name, node) in &self.nodes {
            match node {
                Node::Leaf(content) => resolver.push(name, *content),
                Node::Link(_) => resolver.follow(name, name, 0)?,
                Node::Directory => {}
            }
        }
        Ok(resolver.entries)
    }
}

impl Resolver<'_> {
    fn push(&mut self, name: &[u8], content: Result<Content, &'static str>) {
        let name = path(name).to_owned();
        self.entries.push(ArchiveEntry { name, content });
    }

    /// Adds the files that `link` leads to, under `name`. `depth` counts the directory links that led here.
    fn follow(&mut self, link: &[u8], name: &[u8], depth: usize) -> Result<(), StoreError> {
        let nodes = self.nodes;
        let target = match self.resolve(link)? {
            Ok(target) => target,
            Err(why) => {
                self.push(name, Err(why));
                return Ok(());
            }
        };
        if let Some(Node::Leaf(content)) = nodes.get(&target) {
            self.push(name, *content);
            return Ok(());
        }
        if is_hidden(name) {
            return Ok(());
        }
        if depth == LINKS_MAX || path(link).starts_with(path(&target)) {
            self.push(name, Err(LOOPS));
            return Ok(());
        }
        let prefix = [&target, &b"/"[..]].concat();
        for (inner, node) in nodes.range(prefix.clone()..) {
            let Some(below) = inner.strip_prefix(prefix.as_slice()) else {
                break;
            };
            self.step()?;
            if is_hidden(below) {
                continue;
            }
            let copy = normalized(&[name, below].join(&b'/'))?;
            self.tally.add(copy.len())?;
            match node {
                Node::Leaf(content) => self.push(&copy, *content),
                Node::Link(_) => self.follow(inner, &copy, depth + 1)?,
                Node::Directory => {}
            }
        }
        Ok(())
    }

    /// Returns the name of the file or directory that a link leads to, or the reason why there is none.
    fn resolve(&mut self, link: &[u8]) -> Result<Result<Vec<u8>, &'static str>, StoreError> {
        let nodes = self.nodes;
        let mut pending: Vec<&[u8]> = parts(link).rev().collect();
        let mut at = Vec::new();
        let mut links = 0;
        while let Some(part) = pending.pop() {
            self.step()?;
            if part == b".." {
                if at.is_empty() {
                    return Ok(Err(LEAVES));
                }
                at.truncate(parent(&at).len());
                continue;
            }
            if !at.is_empty() {
                at.push(b'/');
            }
            at.extend_from_slice(part);
            match nodes.get(&at) {
                Some(Node::Link(_)) if links == LINKS_MAX => return Ok(Err(LOOPS)),
                Some(Node::Link(target)) if !target.starts_with(b"/") && target.len() <= PATH_BYTES_MAX => {
                    links += 1;
                    at.truncate(parent(&at).len());
                    pending.extend(parts(target).rev());
                }
                Some(Node::Link(_)) | None => return Ok(Err(LEAVES)),
                Some(Node::Directory | Node::Leaf(_)) => {}
            }
        }
        // Kubernetes keeps the files of a mounted volume in a directory whose name starts with two dots.
        let is_private = parts(&at).any(|part| part.starts_with(b".") && !part.starts_with(b".."));
        Ok(if is_private { Err(HIDES) } else { Ok(at) })
    }

    fn step(&mut self) -> Result<(), StoreError> {
        self.steps += 1;
        if self.steps > STEPS_MAX {
            return Err(invalid("it has too many symbolic links; pack it with `tar -h`"));
        }
        Ok(())
    }
}

/// Removes `./` and repeated slashes from `name`. Fails if the name could escape the archive, or is too long.
pub(super) fn normalized(name: &[u8]) -> Result<Vec<u8>, StoreError> {
    if name.starts_with(b"/") || parts(name).any(|part| part == b"..") {
        return Err(invalid_name(path(name), "points outside its directory"));
    }
    let name = parts(name).collect::<Vec<_>>().join(&b'/');
    if name.len() > PATH_BYTES_MAX {
        return Err(invalid_name(
            path(&name),
            &format!("is longer than {PATH_BYTES_MAX} bytes"),
        ));
    }
    Ok(name)
}

pub(super) fn is_hidden(name: &[u8]) -> bool {
    parts(name).any(|part| part.starts_with(b"."))
}

pub(super) fn path(name: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(name))
}

fn parts(name: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    let parts = name.split(|byte| *byte == b'/');
    parts.filter(|part| !matches!(*part, b"" | b"."))
}

fn parent(name: &[u8]) -> &[u8] {
    &name[..name.iter().rposition(|byte| *byte == b'/').unwrap_or(0)]
}
