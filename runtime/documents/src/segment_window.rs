//! A sliding window over consecutive segments, searched as one text so that a quotation can cross a segment boundary.
//!
//! Whole documents are not joined, because they can be of any length. From earlier segments, the window
//! retains only slightly more text than the longest possible match.

use anthill_contracts::job::document::SourceRange;
use anthill_contracts::ports::sources::QUOTE_RANGE_BYTES_MAX;
use anthill_text::quotation::Quotation;

use super::decode::DecodedRange;
use super::quote::{QuoteSearcher, match_bytes_max};
use super::render::{RenderedBlock, TextRange};

/// Bytes of context that are needed on each side of a match to check its word boundaries.
pub(super) const CONTEXT_BYTES: usize = 256;

/// A decoded segment with its rendered blocks.
pub(super) struct RenderedSegment {
    pub(super) decoded: DecodedRange,
    pub(super) renderings: Vec<RenderedBlock>,
    pub(super) file_range: SourceRange,
}

/// The most recently read segments.
pub(super) struct SegmentWindow {
    searcher: QuoteSearcher,
    /// Each segment with its start offset in the joined text.
    segments: Vec<(usize, DecodedRange)>,
    /// The file offset at which the last segment ends.
    end: u64,
}

impl SegmentWindow {
    pub(super) fn new(page: RenderedSegment) -> Self {
        Self {
            searcher: QuoteSearcher::new(page.decoded.text(), page.renderings),
            segments: vec![(0, page.decoded)],
            end: page.file_range.end,
        }
    }

    /// Appends the next segment, retaining at least `kept` bytes of the earlier ones. Starts a new window if content
    /// was omitted between the segments.
    pub(super) fn slide(mut self, page: RenderedSegment, kept: usize) -> Self {
        if page.file_range.start != self.end {
            return Self::new(page);
        }
        let at = self.searcher.end_offset();
        let searcher = self
            .searcher
            .append_segment(kept, page.decoded.text(), page.renderings);
        self.segments
            .retain(|(start, decoded)| start + decoded.text().len() > searcher.start_offset());
        self.segments.push((at, page.decoded));
        Self {
            searcher,
            segments: self.segments,
            end: page.file_range.end,
        }
    }

    /// Searches for a quotation, and returns its file range and source text. Ignores a match near an edge at
    /// which the document continues, because another window covers that match with its context.
    pub(super) fn find(
        &self,
        wanted: &Quotation<'_>,
        (before, behind): WindowNeighbors,
    ) -> Option<(SourceRange, String)> {
        self.resolve_match(self.searcher.find(wanted, self.bounds(before, behind)).0?)
    }

    /// Like `find`, but accepts only exact matches.
    pub(super) fn find_exact(
        &self,
        wanted: &Quotation<'_>,
        (before, behind): WindowNeighbors,
    ) -> Option<(SourceRange, String)> {
        self.resolve_match(self.searcher.find_exact(wanted, self.bounds(before, behind))?)
    }

    /// Returns whether preceding text was dropped. Assumes that the window started at the start of the document or
    /// after omitted content.
    pub(super) const fn text_before(&self) -> AdjacentText {
        if self.searcher.start_offset() == 0 {
            AdjacentText::Absent
        } else {
            AdjacentText::Present
        }
    }

    fn bounds(&self, before: AdjacentText, behind: AdjacentText) -> TextRange {
        let margin = |text| {
            if text == AdjacentText::Present {
                CONTEXT_BYTES
            } else {
                0
            }
        };
        let end = self.searcher.end_offset();
        (
            self.searcher.start_offset() + margin(before),
            end.saturating_sub(margin(behind)),
        )
    }

    fn resolve_match(&self, range: TextRange) -> Option<(SourceRange, String)> {
        let place = (range.0 < range.1).then(|| self.file_range(range))?;
        // Some characters take more bytes in the file's encoding than in UTF-8.
        let is_short = place.end.saturating_sub(place.start) <= QUOTE_RANGE_BYTES_MAX;
        is_short.then(|| (place, self.searcher.source_text(range).to_owned()))
    }

    fn file_range(&self, (start, end): TextRange) -> SourceRange {
        let holding = |at: usize| {
            let next = self.segments.partition_point(|(start, _)| *start <= at);
            &self.segments[next.saturating_sub(1)]
        };
        let (first, begin) = holding(start);
        let (last, until) = holding(end - 1);
        SourceRange {
            start: begin.file_start(start - first),
            end: until.file_end(end - last),
        }
    }
}

/// Whether the document has adjoining text before a window, and after it.
pub(super) type WindowNeighbors = (AdjacentText, AdjacentText);

/// Whether text adjoins a window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AdjacentText {
    Absent,
    /// There is text outside the window.
    Present,
}

/// Returns how many bytes to retain from earlier segments. This is enough for any match, with its context, to
/// fit entirely into one window.
pub(super) const fn overlap_bytes(wanted: &Quotation<'_>) -> usize {
    match_bytes_max(wanted) + 2 * CONTEXT_BYTES
}
