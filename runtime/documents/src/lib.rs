//! A job's files: the file system implementation of the [`InputSources`] port, and the editable copies of a
//! [`workspace`].
//!
//! Each document is scanned once and then read in segments. A whole file is only in memory during its scan, and scans
//! run one at a time, so the largest file limits memory use regardless of the number of concurrent readers. Memory
//! mapping is not used, because it needs `unsafe` and a file that shrinks would kill the process. All offsets are byte
//! offsets into the file as stored, whatever its encoding, or into its extracted text.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ::metrics::counter;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::job::attachment::attached_uploads;
use anthill_contracts::job::document::{DocumentSlice, Passage, SkipReason, SkippedFile, SourceRange};
use anthill_contracts::job::extracted_text::{Provenance, TextRef};
use anthill_contracts::job::spec::{InputSpec, JobSpec, WorkSpec};
use anthill_contracts::job::table::{BatchBuilder, TableHeader, TableRequest};
use anthill_contracts::job::table_source::{LoadedTable, RowFilter};
use anthill_contracts::job::workspace::WorkspaceSpec;
use anthill_contracts::ports::extractor::Extractor;
use anthill_contracts::ports::sources::{DocumentListing, InputSources, LocatedQuote, SourceError};
use anthill_text::quotation::Quotation;
use anthill_text::{encoding, name};

use self::decode::DecodedRange;
use self::extraction::ExtractionStore;
use self::render::{RenderedBlock, TextRange};
use self::roots::{FILES_MAX, InputRoots, source_error};
use self::scan::{DocumentScan, DocumentSegment, FileFingerprint, ScanOutcome};
use self::segment_window::{AdjacentText, RenderedSegment, SegmentWindow};
use crate::workspace::tree::TreeEntryKind;

pub use self::generated::GeneratedPaths;
pub use self::images::{is_image, is_pdf};
pub use self::page::readable_text;

mod byte_search;
mod decode;
mod extraction;
mod format;
mod gaps;
mod generated;
mod images;
mod location;
pub mod metrics;
mod page;
mod parse;
mod quote;
pub mod reading;
mod render;
mod roots;
mod scan;
mod segment_window;
pub(crate) mod sniff;
mod split;
mod table;
pub mod workspace;

/// Size limits for input files and their chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceLimits {
    /// Larger files are reported as skipped.
    pub file_bytes_max: u64,
    /// Approximate size of the chunks that longer documents are split into. Clamped between [`Self::CHUNK_BYTES_MIN`]
    /// and [`Self::CHUNK_BYTES_MAX`].
    pub chunk_bytes: u64,
}

impl SourceLimits {
    /// Minimum chunk size. A smaller chunk would not fit a paragraph.
    pub const CHUNK_BYTES_MIN: u64 = 1024;
    /// Maximum chunk size. Each reader holds one chunk in memory.
    pub const CHUNK_BYTES_MAX: u64 = 256 * 1024;

    /// Returns the limits configured in the `work` section of a spec.
    pub const fn from_spec(work: &WorkSpec) -> Self {
        Self {
            file_bytes_max: work.file_bytes_max,
            chunk_bytes: work.chunk_bytes,
        }
    }

    fn chunk_size(&self) -> usize {
        let bytes = self
            .chunk_bytes
            .clamp(Self::CHUNK_BYTES_MIN, Self::CHUNK_BYTES_MAX);
        usize::try_from(bytes).expect("the upper bound fits into any usize")
    }
}

impl Default for SourceLimits {
    fn default() -> Self {
        Self::from_spec(&WorkSpec::default())
    }
}

/// The folders and files on disk that are one job's inputs.
///
/// With one input, paths are relative to it. With several, each path starts with the name of its input's folder or file
/// (`name~2` if two have the same name). Files and folders whose names start with a dot are excluded, and `.gitignore`
/// files have no effect by default. Symbolic links are reported as skipped and never followed, but the path of an input
/// itself may contain one.
pub struct FolderSources {
    roots: InputRoots,
    limits: SourceLimits,
    extraction: Option<ExtractionStore>,
    reads_images: bool,
    /// Mail files that an earlier release of anthill read as plain text. They are not extracted, because the
    /// job's recorded offsets refer to the raw file.
    unextracted: Mutex<HashSet<String>>,
    scan_cache: Mutex<HashMap<String, (FileFingerprint, ScanOutcome)>>,
    /// Cached input paths, used to resolve inexact file names.
    cached_paths: Mutex<Option<Arc<[String]>>>,
    /// Held while a whole file is in memory.
    scan_lock: Mutex<()>,
}

impl FolderSources {
    /// Opens the inputs without reading them, which is left to [`InputSources::list`]. Fails if an input does not exist or a
    /// glob is invalid.
    pub fn open(inputs: &[InputSpec], limits: SourceLimits) -> Result<Self, SourceError> {
        Ok(Self {
            roots: InputRoots::open(inputs)?,
            limits,
            extraction: None,
            reads_images: false,
            unextracted: Mutex::default(),
            scan_cache: Mutex::new(HashMap::new()),
            cached_paths: Mutex::new(None),
            scan_lock: Mutex::new(()),
        })
    }

    /// Uses each input's label, if it has one, as its path prefix. Paths only have a prefix if there are several
    /// inputs.
    #[must_use]
    pub fn with_labels(mut self, labels: &[Option<&str>]) -> Self {
        self.roots.assign_labels(labels);
        self
    }

    /// Keeps the paths of a chat's only input when its attachments become further inputs.
    #[must_use]
    pub fn with_chat_paths(mut self, spec: &JobSpec) -> Self {
        let attached = attached_uploads(&spec.goal).chain(spec.earlier_uploads());
        if spec.conversation.is_some()
            && attached.filter_map(|upload| spec.upload_input(upload)).min() == Some(1)
        {
            self.roots.remove_first_label();
        }
        self
    }

    /// Excludes the files that anthill itself generated.
    #[must_use]
    pub fn without_generated(mut self, own: GeneratedPaths) -> Self {
        self.roots.exclude_generated(own);
        self
    }

    /// Returns the paths and contents of the files that a workspace would hold, excluding symbolic links.
    pub fn workspace_files(&self, workspace: &WorkspaceSpec) -> Result<Vec<(String, Vec<u8>)>, SourceError> {
        let files = self.roots.read_workspace_tree(workspace)?.0.into_iter();
        let files = files.filter(|(_, entry)| entry.kind != TreeEntryKind::Link);
        Ok(files
            .map(|(path, entry)| (path.to_string(), entry.bytes.clone()))
            .collect())
    }

    /// Applies ignore files such as `.gitignore`, so that only the files that a workspace would hold are listed.
    #[must_use]
    pub const fn with_ignore_files(mut self) -> Self {
        self.roots.obeys_ignore_files = true;
        self
    }

    /// Enables text extraction for the files that `extractor` recognizes. The extracted text is stored in an
    /// unlinked file in the directory `temporary`.
    #[must_use]
    pub fn with_extractor(mut self, extractor: Arc<dyn Extractor>, temporary: &Path) -> Self {
        self.extraction = Some(ExtractionStore::new(extractor, temporary));
        self
    }

    /// If `is_on`, lists images and scanned PDFs as documents. Call it after [`Self::with_extractor`].
    #[must_use]
    pub fn with_images(mut self, is_on: bool) -> Self {
        if let Some(extraction) = self.extraction.as_mut().filter(|_| is_on) {
            extraction.extractor = Arc::new(images::ImageExtractor(Arc::clone(&extraction.extractor)));
            self.reads_images = true;
        }
        self
    }

    /// Scans a file, or returns the cached result if the file has not changed.
    fn scan_cached(&self, path: &str) -> Result<ScanOutcome, SourceError> {
        let (file, metadata) = self.roots.open_file(path)?;
        let fingerprint = FileFingerprint::from_metadata(&metadata);
        if let Some(verdict) = self.cached_scan(path, fingerprint) {
            return Ok(verdict);
        }
        let _alone = lock(&self.scan_lock);
        // Another reader may have scanned the file while this one waited for the lock.
        if let Some(verdict) = self.cached_scan(path, fingerprint) {
            return Ok(verdict);
        }
        let verdict = self.scan_file(path, &file)?;
        let unchanged = file
            .metadata()
            .is_ok_and(|now| FileFingerprint::from_metadata(&now) == fingerprint);
        if unchanged {
            let mut judged = lock(&self.scan_cache);
            if judged.len() >= FILES_MAX {
                judged.clear();
            }
            judged.insert(path.to_owned(), (fingerprint, verdict.clone()));
        }
        Ok(verdict)
    }

    fn stop_extracting(&self, path: &str) {
        let _alone = lock(&self.scan_lock);
        lock(&self.unextracted).insert(path.to_owned());
        lock(&self.scan_cache).remove(path);
    }

    fn cached_scan(&self, path: &str, fingerprint: FileFingerprint) -> Option<ScanOutcome> {
        let judged = lock(&self.scan_cache);
        let (known, verdict) = judged.get(path)?;
        (*known == fingerprint).then(|| verdict.clone())
    }

    /// Reads and scans a whole file. The caller must hold `scan_lock`.
    fn scan_file(&self, path: &str, file: &File) -> Result<ScanOutcome, SourceError> {
        let failed = |error: &io::Error| source_error(path, error);
        let length = file.metadata().map_err(|error| failed(&error))?.len();
        if length > self.limits.file_bytes_max {
            return Ok(ScanOutcome::Skipped(SkipReason::TooLarge));
        }
        let mut bytes = Vec::new();
        bytes
            .try_reserve_exact(usize::try_from(length).unwrap_or(usize::MAX))
            .map_err(|_| roots::unreadable(path, "there is not enough memory for it"))?;
        let bound = self.limits.file_bytes_max.saturating_add(1);
        file.take(bound)
            .read_to_end(&mut bytes)
            .map_err(|error| failed(&error))?;
        if bytes.len() as u64 >= bound {
            return Ok(ScanOutcome::Skipped(SkipReason::TooLarge));
        }
        counter!(metrics::FILE_BYTES).increment(bytes.len() as u64);
        let chunk = self.limits.chunk_size();
        let extraction = self
            .extraction
            .as_ref()
            .filter(|_| !lock(&self.unextracted).contains(path));
        let verdict = match extraction {
            Some(extraction) if extraction.extractor.recognizes(path, &bytes) => {
                scan::scan_extracted(path, bytes, chunk, extraction, self.reads_images).map_err(|error| {
                    tracing::warn!(%path, %error, "failed to extract or store the text of a document");
                    roots::unreadable(path, &format!("its text cannot be extracted or stored: {error}"))
                })?
            }
            _ => scan::scan(path, &bytes, chunk),
        };
        let outcome = match verdict {
            ScanOutcome::Document(_) => "document",
            ScanOutcome::Skipped(_) => "skipped",
        };
        counter!(metrics::FILES, "outcome" => outcome).increment(1);
        Ok(verdict)
    }

    /// Opens a document's content at offset `start`: its extracted text if it has one, otherwise its file.
    fn open_content(
        &self,
        path: &str,
        scan: Option<&DocumentScan>,
        start: u64,
    ) -> Result<Box<dyn Read + '_>, SourceError> {
        let spooled = scan.and_then(|scan| scan.spooled.as_ref());
        if let Some((extraction, spooled)) = self.extraction.as_ref().zip(spooled) {
            return Ok(Box::new(extraction.text(spooled, start)));
        }
        let (mut file, _) = self.roots.open_file(path)?;
        file.seek(SeekFrom::Start(start))
            .map_err(|error| source_error(path, &error))?;
        Ok(Box::new(file))
    }

    /// Returns the header of the table row at `range`, if any.
    fn table_header_at(
        &self,
        path: &str,
        scan: &DocumentScan,
        range: SourceRange,
    ) -> Result<Option<String>, SourceError> {
        let page = self.render_segment(path, scan, &scan.segments[scan.segment_at(range.start)])?;
        let renderings = page.renderings.iter();
        let mut passages = renderings.flat_map(|rendering| block_passages(path, &page.decoded, rendering));
        let row = passages.find(|passage| passage.start < range.end && range.start < passage.end);
        Ok(row.and_then(|row| row.structure.header.filter(|header| *header != row.text)))
    }

    /// Reads and decodes a segment. Fails if it has changed since the file was scanned.
    fn read_segment(
        &self,
        path: &str,
        scan: &DocumentScan,
        segment: &DocumentSegment,
    ) -> Result<DecodedRange, SourceError> {
        let changed = || SourceError::Changed {
            path: path.to_owned(),
        };
        let content = self.open_content(path, Some(scan), segment.start)?;
        let bytes = read_at_most(path, content, segment.end - segment.start)?;
        if Digest::of(&bytes) != segment.digest {
            return Err(changed());
        }
        DecodedRange::new(bytes, segment.start, scan.encoding).ok_or_else(changed)
    }

    /// Reads a segment and parses its passages.
    fn render_segment(
        &self,
        path: &str,
        scan: &DocumentScan,
        segment: &DocumentSegment,
    ) -> Result<RenderedSegment, SourceError> {
        let decoded = self.read_segment(path, scan, segment)?;
        let renderings = parse::parse(scan.format, decoded.text(), &segment.context).renderings;
        Ok(RenderedSegment {
            decoded,
            renderings,
            file_range: SourceRange {
                start: segment.start,
                end: segment.end,
            },
        })
    }

    /// Finds a quotation by searching the file for its encoded bytes, so that only the segments around a match are parsed.
    fn locate_bytes(
        &self,
        path: &str,
        scan: &DocumentScan,
        wanted: &Quotation<'_>,
    ) -> Result<Option<(SourceRange, String)>, SourceError> {
        // A byte match proves nothing if one character's encoding can occur inside another's.
        let is_sure = encoding::is_self_synchronizing(scan.encoding);
        let Some(needle) = encoding::encode(wanted.text(), scan.encoding).filter(|_| is_sure) else {
            return Ok(None);
        };
        let around = segment_window::CONTEXT_BYTES as u64;
        let mut looked_at = None;
        let mut found = None;
        let mut takes = |start: u64| {
            let end = start + needle.len() as u64 + around;
            let first = scan.segment_at(start.saturating_sub(around));
            let last = scan.segment_at(end);
            // Search each range of segments only once, because one search covers all of its matches.
            if looked_at.replace((first, last)) != Some((first, last)) {
                found = self.find_exact(path, scan, first, last, wanted);
            }
            found.is_some()
        };
        let content = self.open_content(path, Some(scan), 0)?;
        byte_search::find(content, &needle, &mut takes).map_err(|error| source_error(path, &error))?;
        found.transpose()
    }

    /// Searches the segments `first..=last` for an exact match of a quotation.
    fn find_exact(
        &self,
        path: &str,
        scan: &DocumentScan,
        first: usize,
        last: usize,
        wanted: &Quotation<'_>,
    ) -> Option<Result<(SourceRange, String), SourceError>> {
        let mut spread: Option<SegmentWindow> = None;
        for segment in &scan.segments[first..=last] {
            let page = match self.render_segment(path, scan, segment) {
                Ok(page) => page,
                Err(error) => return Some(Err(error)),
            };
            spread = Some(match spread {
                Some(before) => before.slide(page, usize::MAX),
                None => SegmentWindow::new(page),
            });
        }
        let before = first.checked_sub(1);
        let before = before.map_or(AdjacentText::Absent, |before| scan.text_after(before));
        let beside = (before, scan.text_after(last));
        spread?.find_exact(wanted, beside).map(Ok)
    }

    /// Searches the parsed text of every segment for a quotation, allowing inexact matches.
    fn locate_words(
        &self,
        path: &str,
        scan: &DocumentScan,
        wanted: &Quotation<'_>,
    ) -> Result<Option<(SourceRange, String)>, SourceError> {
        let mut spread: Option<SegmentWindow> = None;
        for (number, segment) in scan.segments.iter().enumerate() {
            let page = self.render_segment(path, scan, segment)?;
            let seen = match spread {
                Some(before) => before.slide(page, segment_window::overlap_bytes(wanted)),
                None => SegmentWindow::new(page),
            };
            let beside = (seen.text_before(), scan.text_after(number));
            if let Some(found) = seen.find(wanted, beside) {
                return Ok(Some(found));
            }
            spread = Some(seen);
        }
        Ok(None)
    }

    /// Returns the input paths found by the most recent directory walk.
    pub fn input_paths(&self) -> Result<Arc<[String]>, SourceError> {
        if let Some(names) = lock(&self.cached_paths).as_ref() {
            return Ok(Arc::clone(names));
        }
        let names: Arc<[String]> = self.roots.walk()?.files.into();
        *lock(&self.cached_paths) = Some(Arc::clone(&names));
        Ok(names)
    }
}

impl InputSources for FolderSources {
    fn table(&self, request: &TableRequest) -> Result<(TableHeader, BatchBuilder), UserError> {
        let table = self.load_table(request, &RowFilter::default())?;
        Ok((table.header, table.batches))
    }

    fn load_table(&self, request: &TableRequest, filter: &RowFilter) -> Result<LoadedTable, UserError> {
        table::read(
            &self.roots,
            self.extraction.as_ref().map(|extraction| &*extraction.extractor),
            request,
            filter,
        )
    }

    fn directory(&self) -> Option<&Path> {
        self.roots.directory()
    }

    fn is_visual(&self, path: &str) -> bool {
        self.reads_images
            && matches!(self.scan_cached(path), Ok(ScanOutcome::Document(scan)) if scan.is_visual)
    }

    fn file_bytes(&self, path: &str, bytes_max: u64) -> Result<Vec<u8>, SourceError> {
        read_at_most(path, self.open_content(path, None, 0)?, bytes_max)
    }

    fn file_input(&self, index: usize) -> Option<String> {
        self.roots.file_path(index)
    }

    fn is_upload(&self) -> bool {
        self.roots.is_upload()
    }

    fn selects(&self, path: &str, is_directory: bool) -> bool {
        self.roots.selects(path, is_directory)
    }

    fn snapshot(&self, workspace: &WorkspaceSpec) -> Result<Vec<Blob>, SourceError> {
        Ok(self.roots.read_workspace_tree(workspace)?.encode_packs())
    }

    fn list(&self) -> Result<DocumentListing, SourceError> {
        self.list_until(&|_| false)
    }

    fn list_until(
        &self,
        is_enough: &dyn Fn(&DocumentListing) -> bool,
    ) -> Result<DocumentListing, SourceError> {
        let walked = self.roots.walk()?;
        *lock(&self.cached_paths) = Some(walked.files.clone().into());
        let mut listing = DocumentListing {
            documents: Vec::new(),
            skipped: walked.skipped,
        };
        for path in walked.files {
            if is_enough(&listing) {
                break;
            }
            let reason = match self.scan_cached(&path) {
                Ok(ScanOutcome::Document(scan)) => {
                    listing.skipped.extend(scan.unread_parts.skipped(&path));
                    listing.documents.push(scan.document(path));
                    continue;
                }
                Ok(ScanOutcome::Skipped(reason)) => reason,
                // This error is not caused by the file, so it must not be reported as skipped.
                Err(error @ SourceError::DescriptorsExhausted { .. }) => return Err(error),
                // The file was deleted during the listing, so there is nothing to read or report.
                Err(SourceError::Missing { .. }) => continue,
                Err(SourceError::Outside { .. }) => SkipReason::SymbolicLink,
                Err(error) => {
                    tracing::debug!(%path, %error, "an input file cannot be read");
                    SkipReason::Unreadable
                }
            };
            listing.skipped.push(SkippedFile { path, reason });
        }
        listing.documents.sort_by(|one, other| one.path.cmp(&other.path));
        listing.skipped.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(listing)
    }

    fn read(&self, slice: &DocumentSlice) -> Result<Vec<Passage>, SourceError> {
        let scan = match self.scan_cached(&slice.path)? {
            ScanOutcome::Document(scan) if scan.digest == slice.digest => scan,
            ScanOutcome::Document(scan)
                if scan
                    .spooled
                    .is_some_and(|text| text.document_digest(slice.digest) == scan.digest) =>
            {
                self.stop_extracting(&slice.path);
                return self.read(slice);
            }
            ScanOutcome::Document(_) | ScanOutcome::Skipped(_) => {
                return Err(SourceError::Changed {
                    path: slice.path.clone(),
                });
            }
        };
        let mut passages = Vec::new();
        let overlaps = |segment: &&DocumentSegment| segment.start < slice.end && slice.start < segment.end;
        for segment in scan.segments.iter().filter(overlaps) {
            let decoded = self.read_segment(&slice.path, &scan, segment)?;
            let parsed = parse::parse(scan.format, decoded.text(), &segment.context);
            for rendering in &parsed.renderings {
                passages.extend(block_passages(&slice.path, &decoded, rendering));
            }
        }
        passages.retain(|passage| (slice.start..slice.end).contains(&passage.start));
        if scan.spooled.is_some() {
            passages.retain(|passage| gaps::parse_note(&passage.text).is_none());
        }
        Ok(passages)
    }

    fn bytes(&self, path: &str, start: u64, bytes_max: u64) -> Result<Vec<u8>, SourceError> {
        let scan = match self
            .extraction
            .as_ref()
            .map(|_| self.scan_cached(path))
            .transpose()?
        {
            Some(ScanOutcome::Document(scan)) => Some(scan),
            Some(ScanOutcome::Skipped(_)) | None => None,
        };
        read_at_most(path, self.open_content(path, scan.as_deref(), start)?, bytes_max)
    }

    /// Ignores quotations shorter than 8 characters (4 in scripts without spaces) or longer than 2000.
    fn locate(&self, path: &str, quote: &str) -> Result<Option<LocatedQuote>, SourceError> {
        let ScanOutcome::Document(scan) = self.scan_cached(path)? else {
            return Ok(None);
        };
        let Some(wanted) = Quotation::new(quote) else {
            return Ok(None);
        };
        let found = match self.locate_bytes(path, &scan, &wanted)? {
            Some(found) => Some(found),
            None => self.locate_words(path, &scan, &wanted)?,
        };
        Ok(found.map(|(place, quote)| LocatedQuote {
            place,
            quote,
            encoding: scan.encoding,
        }))
    }

    fn provenance(&self, path: &str, range: SourceRange) -> Result<Provenance, SourceError> {
        let ScanOutcome::Document(scan) = self.scan_cached(path)? else {
            return Ok(Provenance::default());
        };
        let mut provenance = Provenance {
            header: self.table_header_at(path, &scan, range)?,
            ..Provenance::default()
        };
        if let Some((extraction, spooled)) = self.extraction.as_ref().zip(scan.spooled.as_ref()) {
            let failed = |error| source_error(path, &error);
            let locations = extraction.locations(spooled).map_err(failed)?;
            let text = |start| extraction.text(spooled, start);
            provenance.location = location::describe(&locations, range, text).map_err(failed)?;
            provenance.extracted = Some(TextRef::new(path, spooled.digest));
        }
        Ok(provenance)
    }

    fn resolve(&self, path: &str) -> Result<String, SourceError> {
        if self.roots.open_file(path).is_ok() {
            return Ok(path.to_owned());
        }
        let names = self.input_paths()?;
        let known: Vec<&str> = names.iter().map(String::as_str).collect();
        Ok(name::resolve(&known, path).unwrap_or(path).to_owned())
    }
}

fn read_at_most(path: &str, content: impl Read, bytes_max: u64) -> Result<Vec<u8>, SourceError> {
    let mut bytes = Vec::new();
    let read = content.take(bytes_max).read_to_end(&mut bytes);
    read.map_err(|error| source_error(path, &error))?;
    Ok(bytes)
}

fn block_passages(path: &str, decoded: &DecodedRange, block: &RenderedBlock) -> Vec<Passage> {
    let passage = |(text, range): (&str, TextRange)| {
        let SourceRange { start, end } = file_range(decoded, range);
        Passage {
            path: path.to_owned(),
            start,
            end,
            text: text.to_owned(),
            heading: block.heading.as_deref().map(str::to_owned),
            structure: block.structure(),
        }
    };
    block.split_passages().into_iter().map(passage).collect()
}

fn file_range(decoded: &DecodedRange, (start, end): TextRange) -> SourceRange {
    SourceRange {
        start: decoded.file_start(start),
        end: decoded.file_end(end),
    }
}

/// Ignores poisoning: values are inserted whole, so a panic cannot leave the maps inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
