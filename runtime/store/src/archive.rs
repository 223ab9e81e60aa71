//! Reader for uploaded archives: tar, tar.gz and zip.
//!
//! An archive is untrusted, and is read twice. The first pass writes nothing: it checks names and sizes and resolves
//! links against the archive's own names, never against the file system. The second pass delivers the content of the
//! files that the caller selected. A link is delivered as its target's content, so callers create only regular files.
//! The target may come later in the archive, or be a file that the caller did not select.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

use anthill_contracts::ports::store::StoreError;

use self::tree::MemberTree;

mod members;
mod sparse;
mod tree;

/// Maximum number of members, including hidden ones.
const MEMBERS_MAX: usize = 1_000_000;

/// The size of a tar header.
const TAR_BLOCK_BYTES: u64 = 512;

/// Limits on unpacked sizes.
#[derive(Debug, Clone, Copy)]
pub struct ArchiveLimits {
    /// Maximum total size of the files, in bytes.
    pub bytes_max: u64,
    /// Maximum size of one file that is not hidden, in bytes.
    pub file_bytes_max: u64,
}

/// A reader for an archive in any supported format. All problems with the archive are reported as
/// [`StoreError::Invalid`].
pub struct ArchiveReader<R> {
    source: R,
    limits: ArchiveLimits,
}

/// An archive entry other than a directory.
#[derive(Debug, Clone)]
pub struct ArchiveEntry {
    /// The relative path, without `.` or `..`. A caller may change it before extracting.
    pub name: PathBuf,
    /// The content, or the reason why the entry cannot be extracted.
    content: Result<MemberRef, &'static str>,
}

/// The type of an archive member.
enum MemberKind {
    /// A file with its declared unpacked size.
    File {
        bytes: u64,
    },
    Directory,
    /// A hard link to an earlier member.
    HardLink(Vec<u8>),
    SymbolicLink(Vec<u8>),
    /// A device or a pipe.
    Special,
}

/// A reference to the archive member that holds a file's bytes.
#[derive(Debug, Clone, Copy)]
struct MemberRef {
    member: usize,
    bytes: u64,
    /// Whether this member replaced an earlier file of the same name.
    is_repeated: bool,
}

impl ArchiveEntry {
    /// Returns whether any path component starts with a dot, like `.git`, `.DS_Store` and the `._NAME` files of macOS.
    pub fn is_hidden(&self) -> bool {
        tree::is_hidden(self.name.as_os_str().as_encoded_bytes())
    }

    /// Returns whether this is a readable `.gitignore` that is in a visible directory and appears only once in the
    /// archive.
    pub(crate) fn is_ignore_file(&self) -> bool {
        let is_visible = |parent: &Path| !tree::is_hidden(parent.as_os_str().as_encoded_bytes());
        self.name.ends_with(".gitignore")
            && self.name.parent().is_some_and(is_visible)
            && self.content.is_ok()
            && !self.is_repeated()
    }

    /// Returns whether several files have this name. The content is that of the last one.
    pub(crate) fn is_repeated(&self) -> bool {
        self.content.is_ok_and(|content| content.is_repeated)
    }
}

impl<R: Read + Seek> ArchiveReader<R> {
    /// Wraps `source`. The format is detected from its first bytes.
    pub const fn new(source: R, limits: ArchiveLimits) -> Self {
        Self { source, limits }
    }

    /// Lists the entries. A link to a directory is replaced by the files in that directory.
    pub fn list(&mut self) -> Result<Vec<ArchiveEntry>, StoreError> {
        let limits = self.limits;
        let mut tree = MemberTree::default();
        let mut total = 0_u64;
        members::for_each(&mut self.source, limits.bytes_max, &mut |number, member| {
            if number >= MEMBERS_MAX {
                return Err(invalid(format!("it has more than {MEMBERS_MAX} entries")));
            }
            let name = tree::normalize_name(&member.name)?;
            if let MemberKind::File { bytes } = member.kind {
                total = total.saturating_add(bytes);
                limits.check_total(total)?;
                if bytes > limits.file_bytes_max && !tree::is_hidden(&name) {
                    return Err(limits.too_large_error(tree::path(&name)));
                }
            }
            tree.insert(name, member.kind, number)
        })?;
        tree.entries()
    }

    /// Calls `store` once for each distinct content among `entries`, passing all names that share the content. `store` must
    /// read to the end, so that truncation and corruption are detected. The size limits are checked first, and shared
    /// content counts toward them once per name.
    pub fn extract(
        &mut self,
        entries: &[ArchiveEntry],
        mut store: impl FnMut(&[&Path], &mut dyn Read) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut wanted: BTreeMap<usize, Vec<&Path>> = BTreeMap::new();
        let mut total = 0_u64;
        for entry in entries {
            let content = entry.content.map_err(|why| invalid_name(&entry.name, why))?;
            if content.bytes > self.limits.file_bytes_max {
                return Err(self.limits.too_large_error(&entry.name));
            }
            total = total.saturating_add(content.bytes);
            wanted.entry(content.member).or_default().push(&entry.name);
        }
        self.limits.check_total(total)?;
        members::for_each(&mut self.source, self.limits.bytes_max, &mut |number, member| {
            let (Some(names), MemberKind::File { bytes }) = (wanted.get(&number), member.kind) else {
                return Ok(());
            };
            let mut content = ExactSizeReader {
                inner: member.content,
                remaining: bytes,
                name: names[0],
            };
            store(names, &mut content)
        })
    }
}

impl ArchiveLimits {
    fn check_total(self, bytes: u64) -> Result<(), StoreError> {
        if bytes > self.bytes_max {
            let detail = format!("its files total more than {} bytes when unpacked", self.bytes_max);
            return Err(invalid(detail));
        }
        Ok(())
    }

    fn too_large_error(self, name: &Path) -> StoreError {
        invalid_name(name, &format!("has more than {} bytes", self.file_bytes_max))
    }
}

/// A reader that fails unless the content has exactly its declared size, because the limits were checked against that size.
struct ExactSizeReader<'a> {
    inner: &'a mut dyn Read,
    remaining: u64,
    name: &'a Path,
}

impl Read for ExactSizeReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let name = self.name.display();
        let damaged = |why: &str| io::Error::other(format!("`{name}` is damaged: {why}"));
        let read = self
            .inner
            .read(into)
            .map_err(|error| damaged(&error.to_string()))?;
        if read == 0 && self.remaining > 0 && !into.is_empty() {
            return Err(damaged("it is truncated"));
        }
        let left = self.remaining.checked_sub(read as u64);
        self.remaining = left.ok_or_else(|| damaged("it is larger than declared"))?;
        Ok(read)
    }
}

pub(crate) fn invalid_name(name: &Path, why: &str) -> StoreError {
    invalid(format!("`{}` {why}", name.display()))
}

pub(crate) fn invalid(detail: impl std::fmt::Display) -> StoreError {
    StoreError::Invalid {
        detail: detail.to_string(),
    }
}

#[cfg(test)]
mod tests;
