//! Storage for the text extracted from one job's PDF, Office and mail files.
//!
//! Each text is extracted once and appended to an unlinked temporary file, so memory does not grow with the number of
//! documents. An evicting cache is not used, because every search would extract the evicted documents again.

use std::io::{self, Read, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::digest::Digest;
use anthill_contracts::job::document::SourceRange;
use anthill_contracts::ports::extractor::{ExtractedText, Extractor, Location};
use tempfile::SpooledTempFile;

/// Bytes of text that stay in memory before a temporary file is created.
const MEMORY_BYTES_MAX: usize = 128 * 1024;

/// An extractor and the texts that it has produced.
pub(super) struct ExtractionStore {
    pub(super) extractor: Arc<dyn Extractor>,
    spool: Mutex<SpooledTempFile>,
}

/// The ranges of the temporary file that hold a document's text and its `Location` list.
#[derive(Debug, Clone, Copy)]
pub(super) struct SpooledText {
    pub(super) digest: Digest,
    text: SourceRange,
    locations: SourceRange,
}

/// A reader over a range of the temporary file.
pub(super) struct SpoolReader<'a> {
    spool: &'a Mutex<SpooledTempFile>,
    rest: SourceRange,
}

impl ExtractionStore {
    pub(super) fn new(extractor: Arc<dyn Extractor>, folder: &Path) -> Self {
        Self {
            extractor,
            spool: Mutex::new(SpooledTempFile::new_in(MEMORY_BYTES_MAX, folder)),
        }
    }

    pub(super) fn store(&self, extracted: &ExtractedText) -> io::Result<SpooledText> {
        Ok(SpooledText {
            digest: Digest::of(extracted.text.as_bytes()),
            text: self.append(extracted.text.as_bytes())?,
            locations: self.append(&serde_json::to_vec(&extracted.locations)?)?,
        })
    }

    /// Reads a text from the offset `start` to its end.
    pub(super) fn text(&self, spooled: &SpooledText, start: u64) -> SpoolReader<'_> {
        let SourceRange { start: first, end } = spooled.text;
        self.reader(SourceRange {
            start: first.saturating_add(start).min(end),
            end,
        })
    }

    pub(super) fn locations(&self, spooled: &SpooledText) -> io::Result<Vec<Location>> {
        let mut json = Vec::new();
        self.reader(spooled.locations).read_to_end(&mut json)?;
        Ok(serde_json::from_slice(&json)?)
    }

    const fn reader(&self, rest: SourceRange) -> SpoolReader<'_> {
        SpoolReader {
            spool: &self.spool,
            rest,
        }
    }

    fn append(&self, bytes: &[u8]) -> io::Result<SourceRange> {
        let mut spool = self.spool.lock().unwrap_or_else(PoisonError::into_inner);
        let start = spool.seek(SeekFrom::End(0))?;
        spool.write_all(bytes)?;
        let end = start + bytes.len() as u64;
        Ok(SourceRange { start, end })
    }
}

impl SpooledText {
    /// Computes the document's digest from the digests of the file and of its extracted text. The text is included so
    /// that work is not reused if another version of anthill extracted different text from the same file.
    pub(super) fn document_digest(&self, file: Digest) -> Digest {
        Digest::of_parts([file.as_bytes().as_slice(), self.digest.as_bytes()])
    }
}

impl Read for SpoolReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut spool = self.spool.lock().unwrap_or_else(PoisonError::into_inner);
        spool.seek(SeekFrom::Start(self.rest.start))?;
        let read = Read::take(&mut *spool, self.rest.end - self.rest.start).read(into)?;
        self.rest.start += read as u64;
        Ok(read)
    }
}

#[cfg(test)]
mod tests;
