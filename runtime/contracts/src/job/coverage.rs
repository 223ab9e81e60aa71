//! What the tasks of a job have read of its documents, and what they have not.

use std::collections::BTreeSet;

use crate::digest::Digest;
use crate::job::document::{Encoding, SkipReason, Skipped};
use crate::ports::sources::{Document, Listing};

/// What was read and what was not, for those who work on what others have read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Coverage {
    /// What there was to read.
    pub listing: Listing,
    /// Documents whose task failed, wholly or for a part, and why.
    pub failed: Vec<Skipped>,
    /// Paths of documents that were not reached before the job stopped, wholly or for a part.
    pub unread: Vec<String>,
    /// Paths of documents that are not what they were: nothing is quoted from them any more.
    pub set_aside: BTreeSet<String>,
    /// Paths of documents of which an agent with tools has seen something; nothing where each had a task of its own.
    pub opened: Option<BTreeSet<String>>,
}

impl Coverage {
    /// Everything was read.
    pub fn whole(listing: Listing) -> Self {
        Self {
            listing,
            ..Self::default()
        }
    }

    /// Sets documents aside that are not what they were.
    pub fn set_aside(&mut self, paths: Vec<String>) {
        let changed = |path: &String| Skipped {
            path: path.clone(),
            reason: SkipReason::Changed,
        };
        self.failed.extend(paths.iter().map(changed));
        self.set_aside.extend(paths);
    }

    /// The hash that a document had when the job listed it.
    pub fn digest(&self, path: &str) -> Option<Digest> {
        Some(self.document(path)?.digest)
    }

    /// How the bytes of this document become text; nothing where it is no document of the job.
    pub fn encoding(&self, path: &str) -> Option<Encoding> {
        let known = self.document(path).filter(|_| !self.set_aside.contains(path));
        Some(known?.encoding)
    }

    fn document(&self, path: &str) -> Option<&Document> {
        let documents = &self.listing.documents;
        let found = documents.binary_search_by(|document| document.path.as_str().cmp(path));
        found.ok().map(|index| &documents[index])
    }

    /// Documents that an agent which finds its own way neither opened nor quotes, and of which nothing else is said.
    pub fn not_opened(&self, cited: &BTreeSet<&str>) -> Vec<Skipped> {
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
        let named = not_opened.map(|path| Skipped {
            path: path.to_owned(),
            reason: SkipReason::NotOpened,
        });
        named.collect()
    }

    /// Every file that was not read, or not to its end, sorted by path.
    pub fn skipped(&self) -> Vec<Skipped> {
        let mut skipped = self.listing.skipped.clone();
        skipped.extend(self.failed.iter().cloned());
        skipped.extend(self.unread.iter().map(|path| Skipped {
            path: path.clone(),
            reason: SkipReason::NotReached,
        }));
        skipped.sort_by(|one, other| one.path.cmp(&other.path));
        skipped.dedup_by(|later, earlier| later.path == earlier.path);
        skipped
    }
}
