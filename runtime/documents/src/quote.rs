//! Finds a quotation in part of a document: first in the rendered text, then in the raw text with its markup.
//!
//! Passages are searched as one text, so a quotation may span adjacent list items if little else separates them. The
//! result is a range of the source, so callers get the file's text and never the query's. Word and number boundaries
//! always come from the rendered text: `**un**safe` does not match "safe". Matches that contain too much markup are
//! skipped.

use std::cell::OnceCell;

use anthill_contracts::ports::sources::QUOTE_RANGE_BYTES_MAX;
use anthill_text::fold::FoldedText;
use anthill_text::quotation::{Haystack, Quotation, QuotationMatch};

use super::render::{RenderedBlock, TextRange};

/// A match across several passages may be at most `MATCH_LENGTH_FACTOR` times the quotation's length, plus
/// this many bytes.
const MATCH_SLACK_BYTES: usize = 512;
const MATCH_LENGTH_FACTOR: usize = 4;

/// Returns the maximum size in bytes of a match that spans several passages.
pub(super) const fn match_bytes_max(wanted: &Quotation<'_>) -> usize {
    wanted.text().len() * MATCH_LENGTH_FACTOR + MATCH_SLACK_BYTES
}

/// A text and its rendered blocks, prepared for quotation searches. Offsets count from the start of all text appended
/// so far.
pub(super) struct QuoteSearcher {
    /// The offset at which `text` starts, after earlier text was dropped.
    start_offset: usize,
    text: String,
    renderings: Vec<RenderedBlock>,
    /// The character index at which each rendered block starts.
    starts: Vec<usize>,
    rendered: Haystack,
    /// The text with its markup, prepared on first use.
    raw: OnceCell<Haystack>,
    /// The offsets at which segments were joined.
    segment_joins: Vec<usize>,
}

impl QuoteSearcher {
    pub(super) fn new(text: &str, renderings: Vec<RenderedBlock>) -> Self {
        Self::build(0, text.to_owned(), renderings, Vec::new())
    }

    fn build(
        start_offset: usize,
        text: String,
        renderings: Vec<RenderedBlock>,
        segment_joins: Vec<usize>,
    ) -> Self {
        let mut folded = FoldedText::default();
        let mut starts = Vec::with_capacity(renderings.len());
        let mut next = 0;
        let mut end = None;
        for rendering in &renderings {
            let range = rendering.range();
            if let Some(end) = end {
                // The gap between two passages occupies one character index.
                let cut = segment_joins.partition_point(|cut| *cut < end);
                let is_cut = segment_joins.get(cut).is_some_and(|cut| *cut <= range.0);
                let between =
                    text.get(end.saturating_sub(start_offset)..range.0.saturating_sub(start_offset));
                push_gap(&mut folded, next, between.filter(|_| is_cut));
                next += 1;
            }
            starts.push(next);
            rendering.fold_into(&mut folded, next);
            next += rendering.char_count();
            end = Some(range.1);
        }
        Self {
            start_offset,
            text,
            renderings,
            starts,
            rendered: Haystack::new(&folded),
            raw: OnceCell::new(),
            segment_joins,
        }
    }

    pub(super) const fn start_offset(&self) -> usize {
        self.start_offset
    }

    pub(super) const fn end_offset(&self) -> usize {
        self.start_offset + self.text.len()
    }

    /// Appends `text` and its rendered blocks. Retains only the last `kept` bytes of the existing text, extended back
    /// to the start of a block.
    pub(super) fn append_segment(
        mut self,
        kept: usize,
        text: &str,
        mut renderings: Vec<RenderedBlock>,
    ) -> Self {
        let end = self.end_offset();
        let cut = self
            .text
            .floor_char_boundary(self.text.len().saturating_sub(kept));
        let first = self
            .renderings
            .partition_point(|rendering| rendering.range().1 <= self.start_offset + cut);
        let cut = self.renderings.get(first).map_or(cut, |rendering| {
            cut.min(rendering.range().0.saturating_sub(self.start_offset))
        });
        for rendering in &mut renderings {
            rendering.shift_by(end);
        }
        self.renderings.drain(..first);
        self.renderings.append(&mut renderings);
        self.text.drain(..cut);
        self.text.push_str(text);
        self.segment_joins.push(end);
        Self::build(
            self.start_offset + cut,
            self.text,
            self.renderings,
            self.segment_joins,
        )
    }

    pub(super) fn source_text(&self, (start, end): TextRange) -> &str {
        &self.text[start - self.start_offset..end - self.start_offset]
    }

    /// Searches for a quotation within `bounds`. Returns the range of the match and the cost of the search.
    pub(super) fn find(&self, wanted: &Quotation<'_>, bounds: TextRange) -> (Option<TextRange>, u64) {
        let is_short = |range: TextRange| range.1.saturating_sub(range.0) as u64 <= QUOTE_RANGE_BYTES_MAX;
        let fits = |range: TextRange| bounds.0 <= range.0 && range.1 <= bounds.1 && is_short(range);
        let is_close = |found: QuotationMatch| self.rendered_match_range(found, wanted).is_some_and(fits);
        let (found, work) = self.rendered.find_where(wanted, &is_close);
        if let Some(found) = found {
            // The markup may start before the retained text, or make the match too long.
            let widened = self.widened_range(found);
            let widened = widened.filter(|range| range.0 >= self.start_offset && is_short(*range));
            let range = widened.or_else(|| self.rendered_match_range(found, wanted));
            return (range.map(|range| self.trim_range(range)), work);
        }
        let takes = |found: QuotationMatch| {
            let range = self.raw_range(found);
            fits(range) && self.is_on_rendered_boundaries(range)
        };
        let (found, more) = self.raw().find_where(wanted, &takes);
        (found.map(|found| self.raw_range(found)), work + more)
    }

    /// Trims whitespace from a source range, which may contain some if one rendered character maps to several
    /// source characters.
    fn trim_range(&self, range: TextRange) -> TextRange {
        let words = self.source_text(range);
        let start = range.0 + words.len() - words.trim_start().len();
        (start, start + words.trim().len())
    }

    /// Searches for an exact match of a quotation within `bounds`.
    pub(super) fn find_exact(&self, wanted: &Quotation<'_>, bounds: TextRange) -> Option<TextRange> {
        let places = self.text.match_indices(wanted.text());
        let mut ranges =
            places.map(|(at, words)| (self.start_offset + at, self.start_offset + at + words.len()));
        ranges.find(|range| bounds.0 <= range.0 && range.1 <= bounds.1 && self.is_on_boundaries(*range))
    }

    /// Whether neither end of a range splits a letter, word or number.
    fn is_on_boundaries(&self, range: TextRange) -> bool {
        let is_whole = |place: usize| self.raw().is_boundary(place - self.start_offset);
        is_whole(range.0) && is_whole(range.1) && self.is_on_rendered_boundaries(range)
    }

    fn is_on_rendered_boundaries(&self, (start, end): TextRange) -> bool {
        let is_whole = |place: usize| {
            let behind = self
                .renderings
                .partition_point(|rendering| rendering.range().0 < place);
            let Some(at) = behind.checked_sub(1) else {
                return true;
            };
            self.rendered
                .is_boundary(self.starts[at] + self.renderings[at].chars_before(place))
        };
        is_whole(start) && is_whole(end)
    }

    fn raw(&self) -> &Haystack {
        self.raw
            .get_or_init(|| Haystack::new(&FoldedText::new(&self.text)))
    }

    fn raw_range(&self, quotation_match: QuotationMatch) -> TextRange {
        let length = self.text[quotation_match.last..]
            .chars()
            .next()
            .map_or(0, char::len_utf8);
        (
            self.start_offset + quotation_match.first,
            self.start_offset + quotation_match.last + length,
        )
    }

    /// Returns the source range of a match in the rendered text, or `None` if it spans passages that are too far apart.
    fn rendered_match_range(
        &self,
        quotation_match: QuotationMatch,
        wanted: &Quotation<'_>,
    ) -> Option<TextRange> {
        let (first, from) = self.block_at(quotation_match.first)?;
        let (last, until) = self.block_at(quotation_match.last)?;
        let start = self.renderings[first].char_range(from).0;
        let end = self.renderings[last].char_range(until).1;
        let is_close = first == last || end.saturating_sub(start) <= match_bytes_max(wanted);
        (start < end && is_close).then_some((start, end))
    }

    /// Returns the source range of a match, widened to include the inline markup around its words.
    fn widened_range(&self, quotation_match: QuotationMatch) -> Option<TextRange> {
        let (first, from) = self.block_at(quotation_match.first)?;
        let (last, until) = self.block_at(quotation_match.last)?;
        if first == last {
            return Some(self.renderings[first].range_with_markup(from, until));
        }
        let first = &self.renderings[first];
        let start = first.range_with_markup(from, first.char_count() - 1).0;
        Some((start, self.renderings[last].range_with_markup(0, until).1))
    }

    /// Returns the index of the rendered block that contains a character, and the character's index within it.
    fn block_at(&self, number: usize) -> Option<(usize, usize)> {
        let at = self
            .starts
            .partition_point(|start| *start <= number)
            .checked_sub(1)?;
        let within = number - self.starts[at];
        (within < self.renderings[at].char_count()).then_some((at, within))
    }
}

/// Appends the separator between two passages, given the source text `between` them: nothing if they are adjacent, a
/// line end if a single line break separates them, and otherwise a space.
fn push_gap(folded: &mut FoldedText, number: usize, between: Option<&str>) {
    match between.map(|between| between.trim_matches([' ', '\t'])) {
        Some("") if between.is_some_and(str::is_empty) => {}
        Some("\n" | "\r\n" | "\r") => folded.push_line_end(number),
        _ => folded.push(' ', number),
    }
}

#[cfg(test)]
mod tests;
