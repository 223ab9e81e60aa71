//! An in-memory tree of an archive's paths, used to resolve its links.
//!
//! Paths are byte strings joined by `/`. The root is the empty path.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use anthill_contracts::ports::store::StoreError;

use super::{ArchiveEntry, MemberKind, MemberRef, invalid, invalid_name};

/// Maximum number of files and directories. Visible and hidden entries are counted separately. Too many visible entries are
/// an error, whereas excess hidden entries are skipped.
pub(super) const ENTRIES_MAX: usize = 100_000;

/// Maximum total length of all names and link targets, in bytes.
pub(super) const NAMES_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum length of a path, in bytes.
pub(super) const PATH_BYTES_MAX: usize = 1024;

/// Maximum number of links that are followed to reach one file.
const LINKS_MAX: usize = 16;

/// Maximum total number of path lookups spent on resolving an archive's symbolic links. An archive that needs more is
/// rejected.
const LOOKUPS_MAX: usize = 2_000_000;

const LINK_ESCAPES: &str =
    "is a symbolic link to something outside the archive; pack the file itself, with `tar -h`";
const LINK_TO_HIDDEN: &str = "is a symbolic link to a hidden file; pack the file itself, with `tar -h`";
const LINK_LOOP: &str = "is a symbolic link that forms a loop; remove it";
const DANGLING_HARD_LINK: &str = "is a hard link to a file that is not in the archive";

#[derive(Clone)]
enum MemberNode {
    Directory,
    /// A file, or the reason why this member cannot be read as one.
    Leaf(Result<MemberRef, &'static str>),
    Link(Vec<u8>),
}

/// The number and total length of names, for enforcing the limits.
#[derive(Default)]
struct NameCounter {
    names: usize,
    bytes: usize,
}

/// The archive members seen so far, by path.
#[derive(Default)]
pub(super) struct MemberTree {
    nodes: BTreeMap<Vec<u8>, MemberNode>,
    visible: NameCounter,
    hidden: NameCounter,
}

/// Flattens a tree into entries by resolving its links.
struct LinkResolver<'a> {
    nodes: &'a BTreeMap<Vec<u8>, MemberNode>,
    tally: NameCounter,
    lookups: usize,
    entries: Vec<ArchiveEntry>,
}

impl NameCounter {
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

impl MemberTree {
    /// Adds the member with the index `member`, and its parent directories.
    pub(super) fn insert(
        &mut self,
        name: Vec<u8>,
        kind: MemberKind,
        member: usize,
    ) -> Result<(), StoreError> {
        let mut node = match kind {
            MemberKind::Directory => MemberNode::Directory,
            MemberKind::File { bytes } => MemberNode::Leaf(Ok(MemberRef {
                member,
                bytes,
                is_repeated: false,
            })),
            MemberKind::HardLink(target) => {
                let target = normalize_name(&target).ok();
                match target.as_ref().and_then(|target| self.nodes.get(target)) {
                    // `tar` writes a hard link from a file to itself if its arguments name the file twice.
                    Some(_) if target.as_ref() == Some(&name) => return Ok(()),
                    Some(MemberNode::Directory) | None => MemberNode::Leaf(Err(DANGLING_HARD_LINK)),
                    Some(node) => node.clone(),
                }
            }
            MemberKind::SymbolicLink(target) => MemberNode::Link(target),
            MemberKind::Special => MemberNode::Leaf(Err("is neither a file nor a directory")),
        };
        let known = self
            .nodes
            .get(&name)
            .or(name.is_empty().then_some(&MemberNode::Directory));
        match (known, &mut node) {
            (None, _) => {}
            (Some(MemberNode::Directory), MemberNode::Directory) => return Ok(()),
            (Some(MemberNode::Leaf(Ok(_))), MemberNode::Leaf(Ok(content))) => content.is_repeated = true,
            _ if is_hidden(&name) => return Ok(()),
            _ => return Err(invalid_name(path(&name), "appears twice")),
        }
        let mut above = parent(&name);
        while !above.is_empty() && !self.nodes.contains_key(above) {
            self.add(above.to_vec(), MemberNode::Directory)?;
            above = parent(above);
        }
        if !matches!(self.nodes.get(above), None | Some(MemberNode::Directory)) && !is_hidden(&name) {
            return Err(invalid_name(path(above), "appears twice"));
        }
        self.add(name, node)
    }

    fn add(&mut self, name: Vec<u8>, node: MemberNode) -> Result<(), StoreError> {
        let bytes = match &node {
            MemberNode::Link(target) => name.len() + target.len(),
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
        let mut resolver = LinkResolver {
            nodes: &self.nodes,
            tally: self.visible,
            lookups: 0,
            entries: Vec::new(),
        };
        for (name, node) in &self.nodes {
            match node {
                MemberNode::Leaf(content) => resolver.push(name, *content),
                MemberNode::Link(_) => resolver.follow(name, name, 0)?,
                MemberNode::Directory => {}
            }
        }
        Ok(resolver.entries)
    }
}

impl LinkResolver<'_> {
    fn push(&mut self, name: &[u8], content: Result<MemberRef, &'static str>) {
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
        if let Some(MemberNode::Leaf(content)) = nodes.get(&target) {
            self.push(name, *content);
            return Ok(());
        }
        if is_hidden(name) {
            return Ok(());
        }
        if depth == LINKS_MAX || path(link).starts_with(path(&target)) {
            self.push(name, Err(LINK_LOOP));
            return Ok(());
        }
        let prefix = [&target, &b"/"[..]].concat();
        for (inner, node) in nodes.range(prefix.clone()..) {
            let Some(below) = inner.strip_prefix(prefix.as_slice()) else {
                break;
            };
            self.count_lookup()?;
            if is_hidden(below) {
                continue;
            }
            let copy = normalize_name(&[name, below].join(&b'/'))?;
            self.tally.add(copy.len())?;
            match node {
                MemberNode::Leaf(content) => self.push(&copy, *content),
                MemberNode::Link(_) => self.follow(inner, &copy, depth + 1)?,
                MemberNode::Directory => {}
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
            self.count_lookup()?;
            if part == b".." {
                if at.is_empty() {
                    return Ok(Err(LINK_ESCAPES));
                }
                at.truncate(parent(&at).len());
                continue;
            }
            if !at.is_empty() {
                at.push(b'/');
            }
            at.extend_from_slice(part);
            match nodes.get(&at) {
                Some(MemberNode::Link(_)) if links == LINKS_MAX => return Ok(Err(LINK_LOOP)),
                Some(MemberNode::Link(target))
                    if !target.starts_with(b"/") && target.len() <= PATH_BYTES_MAX =>
                {
                    links += 1;
                    at.truncate(parent(&at).len());
                    pending.extend(parts(target).rev());
                }
                Some(MemberNode::Link(_)) | None => return Ok(Err(LINK_ESCAPES)),
                Some(MemberNode::Directory | MemberNode::Leaf(_)) => {}
            }
        }
        // Kubernetes keeps the files of a mounted volume in a directory whose name starts with two dots.
        let is_private = parts(&at).any(|part| part.starts_with(b".") && !part.starts_with(b".."));
        Ok(if is_private { Err(LINK_TO_HIDDEN) } else { Ok(at) })
    }

    fn count_lookup(&mut self) -> Result<(), StoreError> {
        self.lookups += 1;
        if self.lookups > LOOKUPS_MAX {
            return Err(invalid("it has too many symbolic links; pack it with `tar -h`"));
        }
        Ok(())
    }
}

/// Removes `./` and repeated slashes from `name`. Fails if the name could escape the archive, or is too long.
pub(super) fn normalize_name(name: &[u8]) -> Result<Vec<u8>, StoreError> {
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
