//! Tracks which of a job's documents its tasks have read.

use std::collections::BTreeSet;

use crate::digest::Digest;
use crate::job::document::{Encoding, SkipReason, SkippedFile};
use crate::ports::sources::{Document, DocumentListing};

/// Records which of a job's documents were read. It is passed to tasks that build on the output of the reading tasks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Coverage {
    /// All of the job's input files.
    pub listing: DocumentListing,
    /// Documents whose task failed for all or part of the document, with the reason.
    pub failed: Vec<SkippedFile>,
    /// Paths of documents that were unread or only partly read when the job stopped.
    pub unread: Vec<String>,
    /// Paths of documents that changed after they were listed. They are no longer quoted.
    pub set_aside: BTreeSet<String>,
    /// Paths of documents that an agent has at least partly seen through its tools. `None` if each document had its own
    /// task.
    pub opened: Option<BTreeSet<String>>,
}

impl Coverage {
    /// Creates a coverage in which every listed document was read.
    pub fn whole(listing: DocumentListing) -> Self {
        Self {
            listing,
            ..Self::default()
        }
    }

    /// Marks documents as changed since they were listed, which also counts them as failed.
    pub fn mark_changed(&mut self, paths: Vec<String>) {
        let changed = |path: &String| SkippedFile {
            path: path.clone(),
            reason: SkipReason::Changed,
        };
        self.failed.extend(paths.iter().map(changed));
        self.set_aside.extend(paths);
    }

    /// Returns the digest that a document had when the job listed it.
    pub fn digest(&self, path: &str) -> Option<Digest> {
        Some(self.document(path)?.digest)
    }

    /// Returns a document's encoding, or `None` if it is not one of the job's documents or has changed.
    pub fn encoding(&self, path: &str) -> Option<Encoding> {
        let known = self.document(path).filter(|_| !self.set_aside.contains(path));
        Some(known?.encoding)
    }

    fn document(&self, path: &str) -> Option<&Document> {
        let documents = &self.listing.documents;
        let found = documents.binary_search_by(|document| document.path.as_str().cmp(path));
        found.ok().map(|index| &documents[index])
    }

    /// Returns the documents that an agent with tools neither opened nor cited, excluding any already listed in
    /// `failed`.
    pub fn not_opened(&self, cited: &BTreeSet<&str>) -> Vec<SkippedFile> {
        let Some(opened) = &self.opened else {
            return Vec::new();
        };
        let told: BTreeSet<&str> = self.failed.iter().map(|file| file.path.as_str()).collect();
        let documents = self
            .listing
            .documents
            .iter()
            .map(|document| document.path.as_str());
        let not_opened =
            documents.filter(|path| !opened.contains(*path) && !cited.contains(path) && !told.contains(path));
        let named = not_opened.map(|path| SkippedFile {
            path: path.to_owned(),
            reason: SkipReason::NotOpened,
        });
        named.collect()
    }

    /// Returns all files that were not read completely, sorted by path.
    pub fn skipped(&self) -> Vec<SkippedFile> {
        let mut skipped = self.listing.skipped.clone();
        skipped.extend(self.failed.iter().cloned());
        skipped.extend(self.unread.iter().map(|path| SkippedFile {
            path: path.clone(),
            reason: SkipReason::NotReached,
        }));
        skipped.sort_by(|one, other| one.path.cmp(&other.path));
        skipped.dedup_by(|later, earlier| later.path == earlier.path);
        skipped
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
impl Coverage {
    pub fn set_aside(&mut self, paths: Vec<String>) {
        self.mark_changed(paths);
    }
}
