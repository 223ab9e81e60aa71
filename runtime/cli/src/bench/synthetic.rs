//! Synthetic documents, so that a benchmark measures agents and not file I/O.

use anthill_contracts::digest::Digest;
use anthill_contracts::job::document::{DocumentKind, DocumentSlice, Encoding, Passage, Structure};
use anthill_contracts::ports::sources::{Document, DocumentListing, InputSources, LocatedQuote, SourceError};

/// A source of identical one-sentence documents.
pub(super) struct SyntheticSources {
    pub(super) documents: usize,
}

const TEXT: &str = "An ant that waits costs nothing.";

impl InputSources for SyntheticSources {
    fn list(&self) -> Result<DocumentListing, SourceError> {
        let documents = (0..self.documents).map(|index| Document {
            path: format!("folder/document-{index:06}.txt"),
            digest: Digest::of(TEXT.as_bytes()),
            bytes: TEXT.len() as u64,
            encoding: Encoding::Utf8,
            kind: DocumentKind::Text,
            cuts: Vec::new(),
            extracted: None,
        });
        Ok(DocumentListing {
            documents: documents.collect(),
            skipped: Vec::new(),
        })
    }

    fn read(&self, slice: &DocumentSlice) -> Result<Vec<Passage>, SourceError> {
        let start = slice.start;
        let end = slice.end;
        let text = TEXT.to_owned();
        Ok(vec![Passage {
            path: slice.path.clone(),
            start,
            end,
            text,
            heading: None,
            structure: Structure::default(),
        }])
    }

    fn bytes(&self, path: &str, _: u64, _: u64) -> Result<Vec<u8>, SourceError> {
        Err(SourceError::Outside {
            path: path.to_owned(),
        })
    }

    fn locate(&self, _: &str, _: &str) -> Result<Option<LocatedQuote>, SourceError> {
        Ok(None)
    }
}
