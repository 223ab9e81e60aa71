//! The extracted text of a listed document, by reference and in memory.

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::ports::sources::{Document, SourceError, Sources};

/// The extracted text of a listed document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedText {
    /// Path of the document.
    pub path: String,
    /// Hash of the text.
    pub digest: Digest,
    /// Length of the text.
    pub bytes: u64,
}

/// The extracted text of a document, in memory.
#[derive(Debug, Clone)]
pub struct LoadedText {
    /// Path of the document.
    pub path: String,
    /// The text.
    pub body: Blob,
}

impl ListedText {
    /// Returns the text of a document, if it was extracted.
    pub(super) fn of(document: &Document) -> Option<Self> {
        Some(Self {
            digest: document.extracted?,
            path: document.path.clone(),
            bytes: document.bytes,
        })
    }

    /// Reads the text, which blocks. Returns nothing if the document has changed; the task that reads it reports that.
    pub fn load(self, sources: &dyn Sources) -> Result<Option<LoadedText>, AgentFailure> {
        let Self { path, digest, bytes } = self;
        match sources.bytes(&path, 0, bytes).map(Blob::new) {
            Ok(body) if body.digest() == digest => Ok(Some(LoadedText { path, body })),
            Err(error @ SourceError::DescriptorsExhausted { .. }) => Err(AgentFailure::from(&error)),
            Ok(_) | Err(_) => Ok(None),
        }
    }
}
