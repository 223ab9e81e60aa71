//! An in-memory file tree, and the storage format for changes to it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::artifact::encode_body;
use anthill_contracts::job::document::{
    DocumentKind, DocumentSlice, Encoding, Passage, SkipReason, SkippedFile,
};
use anthill_contracts::ports::sources::{Document, DocumentListing, InputSources, LocatedQuote, SourceError};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::sniff::sniff;

/// Maximum number of files in a tree.
pub const FILES_MAX: usize = 50_000;

/// Maximum total size of a tree's files.
pub const BYTES_MAX: usize = 256 * 1024 * 1024;

pub const FILE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Maximum number of directories in a file's path.
pub const DEPTH_MAX: usize = 64;

/// Size bounds for the blobs of a stored tree: a blob may end once it has the first size, and must end at the second.
const PACK_BYTES: [usize; 2] = [1024 * 1024, 8 * 1024 * 1024];

/// The file types that git distinguishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TreeEntryKind {
    #[default]
    File,
    Executable,
    Link,
}

/// A file in a tree. For a link, `bytes` is its target.
#[derive(Debug)]
pub struct TreeEntry {
    pub kind: TreeEntryKind,
    pub bytes: Vec<u8>,
    encoding: OnceLock<Result<Encoding, SkipReason>>,
}

/// Files by their slash-separated paths. Clones share their entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileTree(pub BTreeMap<Arc<str>, Arc<TreeEntry>>);

/// The new state of each changed file, or `None` if it was removed.
pub type FileChanges = BTreeMap<Arc<str>, Option<Arc<TreeEntry>>>;

/// The stored form of a file. A blob is a JSON object that maps paths to these.
#[derive(Serialize, Deserialize)]
struct StoredTreeEntry<'a> {
    kind: TreeEntryKind,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    base64: bool,
    content: Cow<'a, str>,
}

impl PartialEq for TreeEntry {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind && self.bytes == other.bytes
    }
}

impl Eq for TreeEntry {}

impl TreeEntry {
    pub fn new(kind: TreeEntryKind, bytes: Vec<u8>) -> Arc<Self> {
        let encoding = OnceLock::new();
        Arc::new(Self {
            kind,
            bytes,
            encoding,
        })
    }

    /// Creates the entry for a new file. It is executable if it starts with a shebang, because `write_file` takes no
    /// mode.
    pub fn for_new_file(bytes: Vec<u8>) -> Arc<Self> {
        let kind = if bytes.starts_with(b"#!") {
            TreeEntryKind::Executable
        } else {
            TreeEntryKind::File
        };
        Self::new(kind, bytes)
    }

    /// Returns the file's encoding, or the reason that it is not text.
    pub fn encoding(&self) -> Result<Encoding, SkipReason> {
        *self.encoding.get_or_init(|| match self.kind {
            TreeEntryKind::Link => Err(SkipReason::SymbolicLink),
            _ if !self.bytes.contains(&0) && str::from_utf8(&self.bytes).is_ok() => Ok(Encoding::Utf8),
            _ => sniff(&self.bytes),
        })
    }
}

impl FileTree {
    /// Returns the changes that turn this tree into `other`.
    pub fn changes_to(&self, other: &Self) -> FileChanges {
        let mut changes = FileChanges::new();
        let mut old = self.0.iter().peekable();
        for (path, entry) in &other.0 {
            while let Some((removed, _)) = old.next_if(|(earlier, _)| *earlier < path) {
                changes.insert(Arc::clone(removed), None);
            }
            if old
                .next_if(|(same, _)| *same == path)
                .is_none_or(|(_, before)| before != entry)
            {
                changes.insert(Arc::clone(path), Some(Arc::clone(entry)));
            }
        }
        changes.extend(old.map(|(removed, _)| (Arc::clone(removed), None)));
        changes
    }

    pub fn apply_changes(&mut self, changes: FileChanges) {
        for (path, entry) in changes {
            match entry {
                Some(entry) => self.0.insert(path, entry),
                None => self.0.remove(&path),
            };
        }
    }

    /// Returns a copy of this tree with the stored changes applied in order.
    pub fn with_stored_changes(&self, blobs: &[Blob]) -> Result<Self, AgentFailure> {
        let mut tree = self.clone();
        for blob in blobs {
            let damaged = |error| AgentFailure::defect(format!("cannot decode {}: {error}", blob.digest()));
            tree.apply_changes(decode(blob).map_err(damaged)?);
        }
        Ok(tree)
    }

    /// Encodes the whole tree as blobs. Their boundaries are chosen by path hash, so that different versions of a
    /// project share most blobs.
    pub fn encode_packs(&self) -> Vec<Blob> {
        let mut packs = Vec::new();
        let mut pack = FileChanges::new();
        let mut bytes = 0;
        for (path, entry) in &self.0 {
            pack.insert(Arc::clone(path), Some(Arc::clone(entry)));
            bytes += entry.bytes.len();
            let may_end = bytes >= PACK_BYTES[0] && Digest::of(path.as_bytes()).as_bytes()[0] == 0;
            if may_end || bytes >= PACK_BYTES[1] {
                packs.extend(encode(&std::mem::take(&mut pack)));
                bytes = 0;
            }
        }
        packs.extend(encode(&pack));
        packs
    }

    /// Whether `path` is a directory that contains files.
    pub fn has_directory(&self, path: &str) -> bool {
        let prefix = format!("{path}/");
        let mut later = self
            .0
            .range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        later.next().is_some_and(|(other, _)| other.starts_with(&prefix))
    }

    /// Returns the reason that a file cannot be created at `path`, if any.
    pub fn path_conflict(&self, path: &str) -> Option<String> {
        let mut parents = path.match_indices('/').map(|(end, _)| &path[..end]);
        match parents.find(|parent| self.0.contains_key(*parent)) {
            Some(parent) => Some(format!("`{parent}` is a file or a link, not a directory")),
            None => self
                .has_directory(path)
                .then(|| format!("`{path}` is a directory")),
        }
    }

    /// Checks the limits on the number and the size of files.
    pub fn check_size(&self) -> Result<(), String> {
        check_totals(self.0.len(), self.0.values().map(|entry| entry.bytes.len()).sum())
    }
}

pub fn check_totals(files: usize, bytes: usize) -> Result<(), String> {
    if files > FILES_MAX || bytes > BYTES_MAX {
        let mib = BYTES_MAX >> 20;
        return Err(format!(
            "a workspace holds at most {FILES_MAX} files and {mib} MiB"
        ));
    }
    Ok(())
}

pub fn check_file(path: &str, bytes: usize) -> Result<(), String> {
    if bytes > FILE_BYTES_MAX {
        let mib = FILE_BYTES_MAX >> 20;
        return Err(format!(
            "`{path}` exceeds the limit of {mib} MiB for a file of a workspace"
        ));
    }
    Ok(())
}

/// Whether a name could refer to `.git` on some file system. A file written there could be executed on the user's
/// machine.
pub fn is_git_dir_name(name: &str) -> bool {
    if !name.contains(['g', 'G']) {
        return false;
    }
    let name = name
        .trim_end_matches(['.', ' '])
        .replace(|letter: char| !letter.is_ascii(), "");
    name.eq_ignore_ascii_case(".git") || name.eq_ignore_ascii_case("git~1")
}

/// Encodes changes as a blob. Returns `None` if there are none.
pub fn encode(changes: &FileChanges) -> Option<Blob> {
    let files = changes.iter().map(|(path, entry)| {
        let stored = entry.as_ref().map(|entry| {
            let text = str::from_utf8(&entry.bytes)
                .ok()
                .filter(|text| !text.contains('\0'));
            StoredTreeEntry {
                kind: entry.kind,
                base64: text.is_none(),
                content: text.map_or_else(|| STANDARD.encode(&entry.bytes).into(), Cow::Borrowed),
            }
        });
        (path, stored)
    });
    (!changes.is_empty()).then(|| Blob::new(encode_body(&files.collect::<BTreeMap<_, _>>())))
}

fn decode(blob: &Blob) -> Result<FileChanges, Box<dyn std::error::Error>> {
    let files: BTreeMap<Arc<str>, Option<StoredTreeEntry<'_>>> = serde_json::from_slice(blob.bytes())?;
    let entry = |stored: StoredTreeEntry<'_>| {
        let bytes = stored.content.into_owned().into_bytes();
        let bytes = if stored.base64 {
            STANDARD.decode(bytes)?
        } else {
            bytes
        };
        Ok::<_, base64::DecodeError>(TreeEntry::new(stored.kind, bytes))
    };
    let changes = files
        .into_iter()
        .map(|(path, stored)| Ok((path, stored.map(entry).transpose()?)));
    changes.collect()
}

/// Exposes the files as plain text to the read-only tools. Nothing is parsed, so there are no passages.
impl InputSources for FileTree {
    fn list(&self) -> Result<DocumentListing, SourceError> {
        let mut listing = DocumentListing::default();
        let digest = Digest::of(&[]);
        for (path, entry) in &self.0 {
            let path = path.to_string();
            match entry.encoding() {
                Ok(encoding) => listing.documents.push(Document {
                    path,
                    digest,
                    bytes: entry.bytes.len() as u64,
                    encoding,
                    kind: DocumentKind::Text,
                    cuts: Vec::new(),
                    extracted: None,
                }),
                Err(reason) => listing.skipped.push(SkippedFile { path, reason }),
            }
        }
        Ok(listing)
    }

    fn read(&self, _: &DocumentSlice) -> Result<Vec<Passage>, SourceError> {
        Ok(Vec::new())
    }

    fn bytes(&self, path: &str, start: u64, bytes_max: u64) -> Result<Vec<u8>, SourceError> {
        let missing = || SourceError::Missing {
            path: path.to_owned(),
        };
        let bytes = &self.0.get(path).ok_or_else(missing)?.bytes;
        let [start, end] = [start, start.saturating_add(bytes_max)]
            .map(|offset| usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len()));
        Ok(bytes[start..end].to_vec())
    }

    fn locate(&self, _: &str, _: &str) -> Result<Option<LocatedQuote>, SourceError> {
        Ok(None)
    }
}
