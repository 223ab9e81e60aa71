//! Types for the extracted text of an input document: a reference to it ([`ListedText`]) and the loaded text
//! ([`LoadedText`]).

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::ports::sources::{Document, InputSources, SourceError};

/// A reference to the extracted text of a listed document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedText {
    /// The document's path.
    pub path: String,
    pub digest: Digest,
    /// The length of the text.
    pub bytes: u64,
}

/// The extracted text of a document, in memory.
#[derive(Debug, Clone)]
pub struct LoadedText {
    /// The document's path.
    pub path: String,
    pub body: Blob,
}

impl ListedText {
    /// Returns a reference to a document's text, if any was extracted.
    pub(crate) fn from_document(document: &Document) -> Option<Self> {
        Some(Self {
            digest: document.extracted?,
            path: document.path.clone(),
            bytes: document.bytes,
        })
    }

    /// Reads the text with blocking I/O. Returns `None` if the document has changed, which the task that reads it will
    /// report.
    pub fn load(self, sources: &dyn InputSources) -> Result<Option<LoadedText>, AgentFailure> {
        let Self { path, digest, bytes } = self;
        match sources.bytes(&path, 0, bytes).map(Blob::new) {
            Ok(body) if body.digest() == digest => Ok(Some(LoadedText { path, body })),
            Err(error @ SourceError::DescriptorsExhausted { .. }) => Err(AgentFailure::from(&error)),
            Ok(_) | Err(_) => Ok(None),
        }
    }
}
