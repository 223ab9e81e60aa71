//! Scans a whole file once to determine whether it is a document, its format, and its segments.
//!
//! A scan stores the hash of every segment. Reading a segment later verifies that hash, which guarantees that the text
//! is the one that was listed without hashing the rest of the file.

use std::borrow::Cow;
use std::fs::Metadata;
use std::io;
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::job::attachment::PLACEHOLDER;
use anthill_contracts::job::document::{Encoding, SkipReason};
use anthill_contracts::ports::sources::Document;

use super::decode::DecodedRange;
use super::extraction::{ExtractionStore, SpooledText};
use super::format::InputFormat;
use super::gaps::UnreadParts;
use super::parse::{self, ParseContext};
use super::segment_window::AdjacentText;
use super::{images, sniff, split};

/// The result of scanning one file.
#[derive(Debug, Clone)]
pub(super) enum ScanOutcome {
    Document(Arc<DocumentScan>),
    Skipped(SkipReason),
}

/// The metadata and segments of a document at the time of its scan.
#[derive(Debug)]
pub(super) struct DocumentScan {
    pub(super) digest: Digest,
    pub(super) bytes: u64,
    pub(super) encoding: Encoding,
    pub(super) format: InputFormat,
    pub(super) segments: Vec<DocumentSegment>,
    /// The extracted text. If set, `bytes` and the segments refer to it instead of the file.
    pub(super) spooled: Option<SpooledText>,
    pub(super) unread_parts: UnreadParts,
    /// Whether a model must be shown the file.
    pub(super) is_visual: bool,
}

/// A byte range of a document that can be parsed independently.
#[derive(Debug)]
pub(super) struct DocumentSegment {
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) digest: Digest,
    pub(super) context: ParseContext,
    pub(super) content: SegmentContent,
}

impl DocumentScan {
    /// Returns whether the next segment directly continues segment `number`, with nothing omitted in between.
    pub(super) fn text_after(&self, number: usize) -> AdjacentText {
        let end = self.segments.get(number).map(|segment| segment.end);
        match self.segments.get(number + 1) {
            Some(next) if Some(next.start) == end => AdjacentText::Present,
            _ => AdjacentText::Absent,
        }
    }

    /// Returns the index of the last segment that starts at or before `offset`.
    pub(super) fn segment_at(&self, offset: u64) -> usize {
        let behind = self.segments.partition_point(|segment| segment.start <= offset);
        behind.saturating_sub(1)
    }

    /// Builds the document's entry for a listing.
    pub(super) fn document(&self, path: String) -> Document {
        Document {
            path,
            digest: self.digest,
            bytes: self.bytes,
            encoding: self.encoding,
            kind: self.format.document_kind(),
            // Omit chunks without text, so that no reader is given an empty chunk.
            cuts: self
                .segments
                .iter()
                .filter(|segment| segment.content == SegmentContent::Text)
                .skip(1)
                .map(|segment| segment.start)
                .collect(),
            extracted: self.spooled.map(|spooled| spooled.digest),
        }
    }
}

pub(super) fn scan(path: &str, bytes: &[u8], chunk: usize) -> ScanOutcome {
    let sniffed = match InputFormat::detect(path, b"") {
        InputFormat::Table => sniff::sniff_padded(bytes),
        _ => sniff::sniff(bytes),
    };
    let encoding = match sniffed {
        Ok(encoding) => encoding,
        Err(reason) => return ScanOutcome::Skipped(reason),
    };
    match split_into_segments(bytes, encoding, chunk, |text| {
        InputFormat::detect(path, text.as_bytes())
    }) {
        Ok(scan) => ScanOutcome::Document(Arc::new(scan)),
        Err(reason) => ScanOutcome::Skipped(reason),
    }
}

/// Extracts, scans and stores the text of a recognized file. An error indicates a problem with the host, not with the
/// file.
pub(super) fn scan_extracted(
    path: &str,
    file: Vec<u8>,
    chunk: usize,
    extraction: &ExtractionStore,
    reads_images: bool,
) -> io::Result<ScanOutcome> {
    let is_pdf = images::is_pdf(&file);
    let original = Digest::of(&file);
    let extracted = extraction.extractor.extract(path, &file);
    drop(file);
    let scanned = extracted.and_then(|extracted| {
        let scan = split_into_segments(extracted.text.as_bytes(), Encoding::Utf8, chunk, |_| {
            InputFormat::Extracted
        })?;
        Ok((extracted, scan))
    });
    let (extracted, mut scan) = match scanned {
        Ok(scanned) => scanned,
        Err(SkipReason::ReaderFailed) => {
            return Err(io::Error::other("the extraction process could not run"));
        }
        Err(reason) => return Ok(ScanOutcome::Skipped(reason)),
    };
    scan.unread_parts = UnreadParts::from_text(&extracted.text);
    scan.is_visual =
        reads_images && (extracted.text == PLACEHOLDER || is_pdf && scan.unread_parts.take_scanned());
    let spooled = extraction.store(&extracted)?;
    scan.digest = spooled.document_digest(original);
    scan.spooled = Some(spooled);
    Ok(ScanOutcome::Document(Arc::new(scan)))
}

/// Splits a text into segments, using the format that `format_of` chooses for it.
fn split_into_segments(
    bytes: &[u8],
    encoding: Encoding,
    chunk: usize,
    format_of: impl FnOnce(&str) -> InputFormat,
) -> Result<DocumentScan, SkipReason> {
    let decoded = DecodedRange::new(bytes.to_vec(), 0, encoding).ok_or(SkipReason::UnknownEncoding)?;
    let whole = LoadedFile {
        bytes,
        text: parse::normalize_line_endings(decoded.text()),
        decoded: &decoded,
        chunk,
    };
    for format in format_of(decoded.text()).with_fallback() {
        let (segments, found) = whole.segments(format);
        if found == SegmentContent::Text {
            return Ok(DocumentScan {
                digest: Digest::of(bytes),
                bytes: bytes.len() as u64,
                encoding,
                format,
                segments,
                spooled: None,
                unread_parts: UnreadParts::default(),
                is_visual: false,
            });
        }
    }
    Err(SkipReason::Empty)
}

/// A whole file as bytes and as text.
struct LoadedFile<'a> {
    bytes: &'a [u8],
    text: Cow<'a, str>,
    decoded: &'a DecodedRange,
    chunk: usize,
}

/// Whether a segment or file has any readable text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SegmentContent {
    Empty,
    Text,
}

impl LoadedFile<'_> {
    fn segments(&self, format: InputFormat) -> (Vec<DocumentSegment>, SegmentContent) {
        let mut context = ParseContext::default();
        let mut found = SegmentContent::Empty;
        let mut segments = Vec::new();
        for piece in split::segments(format, &self.text, self.chunk) {
            if piece.open_construct.is_some() || !format.parser_tracks_open_construct() {
                context.open_construct = piece.open_construct;
            }
            // Normalization turned a multi-byte line ending into several characters, and no segment may start within
            // it.
            let [from, until] =
                [piece.range.0, piece.range.1].map(|at| self.decoded.text().ceil_char_boundary(at));
            if from == until {
                continue;
            }
            let parsed = parse::parse(format, &self.text[from..until], &context);
            let here = if parsed.renderings.iter().all(|passage| {
                parse::fields::is_only_data(&passage.text, matches!(format, InputFormat::Json))
            }) {
                SegmentContent::Empty
            } else {
                SegmentContent::Text
            };
            found = found.max(here);
            // The byte order mark is part of the first segment.
            let start = if from == 0 {
                0
            } else {
                self.decoded.file_start(from)
            };
            let end = self.decoded.file_end(until);
            let bytes = |offset: u64| usize::try_from(offset).unwrap_or(self.bytes.len());
            segments.push(DocumentSegment {
                start,
                end,
                digest: Digest::of(&self.bytes[bytes(start)..bytes(end)]),
                context: std::mem::replace(&mut context, parsed.context),
                content: here,
            });
        }
        (segments, found)
    }
}

/// File metadata that detects a change without reading the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileFingerprint {
    length: u64,
    modified: Option<std::time::SystemTime>,
    #[cfg(unix)]
    inode: (u64, u64, i64, i64),
}

impl FileFingerprint {
    pub(super) fn from_metadata(metadata: &Metadata) -> Self {
        #[cfg(unix)]
        use std::os::unix::fs::MetadataExt as _;
        Self {
            length: metadata.len(),
            modified: metadata.modified().ok(),
            #[cfg(unix)]
            inode: (
                metadata.dev(),
                metadata.ino(),
                metadata.ctime(),
                metadata.ctime_nsec(),
            ),
        }
    }
}

#[cfg(test)]
mod tests;
