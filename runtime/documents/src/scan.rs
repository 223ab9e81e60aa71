//! Scans a whole file once to determine whether it is a document, its format, and its segments.
//!
//! A scan stores the hash of every segment. Reading a segment later verifies that hash, which guarantees that the text
//! is the one that was listed without hashing the rest of the file.

use std::borrow::Cow;
use std::fs::Metadata;
use std::io;
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::job::document::{Encoding, SkipReason};
use anthill_contracts::ports::sources::Document;

use super::decode::Decoded;
use super::extraction::{Extraction, Spooled};
use super::format::Format;
use super::gaps::Gaps;
use super::parse::{self, Context};
use super::spread::Text;
use super::{cut, sniff};

/// The result of scanning one file.
#[derive(Debug, Clone)]
pub(super) enum Verdict {
    Document(Arc<Scan>),
    Skipped(SkipReason),
}

/// The metadata and segments of a document at the time of its scan.
#[derive(Debug)]
pub(super) struct Scan {
    pub(super) digest: Digest,
    pub(super) bytes: u64,
    pub(super) encoding: Encoding,
    pub(super) format: Format,
    pub(super) segments: Vec<Segment>,
    /// The extracted text. If set, `bytes` and the segments refer to it instead of the file.
    pub(super) spooled: Option<Spooled>,
    pub(super) gaps: Gaps,
}

/// A byte range of a document that can be parsed independently.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) digest: Digest,
    pub(super) context: Context,
    pub(super) found: Found,
}

impl Scan {
    /// Returns whether the next segment directly continues segment `number`, with nothing omitted in between.
    pub(super) fn text_behind(&self, number: usize) -> Text {
        let end = self.segments.get(number).map(|segment| segment.end);
        match self.segments.get(number + 1) {
            Some(next) if Some(next.start) == end => Text::Unseen,
            _ => Text::Nothing,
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
            kind: self.format.kind(),
            // Do not create chunks without text, so that no reader receives one.
            cuts: self
                .segments
                .iter()
                .filter(|segment| segment.found == Found::Text)
                .skip(1)
                .map(|segment| segment.start)
                .collect(),
            extracted: self.spooled.map(|spooled| spooled.digest),
        }
    }
}

pub(super) fn scan(path: &str, bytes: &[u8], chunk: usize) -> Verdict {
    let sniffed = match Format::of(path, b"") {
        Format::Table => sniff::sniff_padded(bytes),
        _ => sniff::sniff(bytes),
    };
    let encoding = match sniffed {
        Ok(encoding) => encoding,
        Err(reason) => return Verdict::Skipped(reason),
    };
    match cut_up(bytes, encoding, chunk, |text| Format::of(path, text.as_bytes())) {
        Ok(scan) => Verdict::Document(Arc::new(scan)),
        Err(reason) => Verdict::Skipped(reason),
    }
}

/// Extracts, scans and stores the text of a recognized file. An error indicates a problem with the host, not with the
/// file.
pub(super) fn scan_extracted(
    path: &str,
    file: Vec<u8>,
    chunk: usize,
    extraction: &Extraction,
) -> io::Result<Verdict> {
    let original = Digest::of(&file);
    let extracted = extraction.extractor.extract(path, &file);
    drop(file);
    let scanned = extracted.and_then(|extracted| {
        let scan = cut_up(extracted.text.as_bytes(), Encoding::Utf8, chunk, |_| {
            Format::Extracted
        })?;
        Ok((extracted, scan))
    });
    let (extracted, mut scan) = match scanned {
        Ok(scanned) => scanned,
        Err(SkipReason::ReaderFailed) => {
            return Err(io::Error::other("the extraction process could not run"));
        }
        Err(reason) => return Ok(Verdict::Skipped(reason)),
    };
    scan.gaps = Gaps::of(&extracted.text);
    let spooled = extraction.store(&extracted)?;
    scan.digest = spooled.with_file(original);
    scan.spooled = Some(spooled);
    Ok(Verdict::Document(Arc::new(scan)))
}

/// Splits a text into segments, using the format that `format_of` chooses for it.
fn cut_up(
    bytes: &[u8],
    encoding: Encoding,
    chunk: usize,
    format_of: impl FnOnce(&str) -> Format,
) -> Result<Scan, SkipReason> {
    let decoded = Decoded::new(bytes.to_vec(), 0, encoding).ok_or(SkipReason::UnknownEncoding)?;
    let whole = Whole {
        bytes,
        text: parse::with_line_feeds(decoded.text()),
        decoded: &decoded,
        chunk,
    };
    for format in format_of(decoded.text()).attempts() {
        let (segments, found) = whole.segments(format);
        if found == Found::Text {
            return Ok(Scan {
                digest: Digest::of(bytes),
                bytes: bytes.len() as u64,
                encoding,
                format,
                segments,
                spooled: None,
                gaps: Gaps::default(),
            });
        }
    }
    Err(SkipReason::Empty)
}

/// A whole file as bytes and as text.
struct Whole<'a> {
    bytes: &'a [u8],
    text: Cow<'a, str>,
    decoded: &'a Decoded,
    chunk: usize,
}

/// Whether a segment or file has any readable text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Found {
    Nothing,
    Text,
}

impl Whole<'_> {
    fn segments(&self, format: Format) -> (Vec<Segment>, Found) {
        let mut context = Context::default();
        let mut found = Found::Nothing;
        let mut segments = Vec::new();
        for piece in cut::segments(format, &self.text, self.chunk) {
            if piece.inside.is_some() || !format.hands_on() {
                context.inside = piece.inside;
            }
            // Normalization turned a multi-byte line ending into several characters, and no segment may start within
            // it.
            let [from, until] =
                [piece.range.0, piece.range.1].map(|at| self.decoded.text().ceil_char_boundary(at));
            if from == until {
                continue;
            }
            let parsed = parse::parse(format, &self.text[from..until], &context);
            let here = if parsed
                .renderings
                .iter()
                .all(|passage| parse::fields::is_only_data(&passage.text, matches!(format, Format::Json)))
            {
                Found::Nothing
            } else {
                Found::Text
            };
            found = found.max(here);
            // The byte order mark is part of the first segment.
            let start = if from == 0 { 0 } else { self.decoded.start(from) };
            let end = self.decoded.end(until);
            let bytes = |offset: u64| usize::try_from(offset).unwrap_or(self.bytes.len());
            segments.push(Segment {
                start,
                end,
                digest: Digest::of(&self.bytes[bytes(start)..bytes(end)]),
                context: std::mem::replace(&mut context, parsed.context),
                found: here,
            });
        }
        (segments, found)
    }
}

/// File metadata that detects a change without reading the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fingerprint {
    length: u64,
    modified: Option<std::time::SystemTime>,
    #[cfg(unix)]
    inode: (u64, u64, i64, i64),
}

impl Fingerprint {
    pub(super) fn of(metadata: &Metadata) -> Self {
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
