//! Finds a quotation in part of a document: first in the rendered text, then in the raw text with its markup.
//!
//! Passages are searched as one text, so a quotation may span adjacent list items if little else separates them. The
//! result is a range of the source, so callers get the file's text and never the query's. Word and number boundaries
//! always come from the rendered text: `**un**safe` does not match "safe". Matches that contain too much markup are
//! skipped.

use std::cell::OnceCell;

use anthill_contracts::ports::sources::PLACE_BYTES_MAX;
use anthill_text::fold::Folded;
use anthill_text::quotation::{Found, Haystack, Quotation};

use super::render::{Range, Rendering};

/// A match across several passages may exceed a multiple of the quotation's length by this many bytes.
const BETWEEN_BYTES: usize = 512;
const BETWEEN_TIMES: usize = 4;

/// Returns the maximum size in bytes of a match that spans several passages.
pub(super) const fn bytes_max(wanted: &Quotation<'_>) -> usize {
    wanted.text().len() * BETWEEN_TIMES + BETWEEN_BYTES
}

/// A text and its rendered blocks, prepared for quotation searches. Offsets count from the start of all text appended
/// so far.
pub(super) struct Searched {
    /// The offset at which `text` starts, after earlier text was dropped.
    begin: usize,
    text: String,
    renderings: Vec<Rendering>,
    /// The character index at which each rendered block starts.
    starts: Vec<usize>,
    shown: Haystack,
    /// The text with its markup, prepared on first use.
    raw: OnceCell<Haystack>,
    /// The offsets at which segments were joined.
    cuts: Vec<usize>,
}

impl Searched {
    pub(super) fn new(text: &str, renderings: Vec<Rendering>) -> Self {
        Self::from(0, text.to_owned(), renderings, Vec::new())
    }

    fn from(begin: usize, text: String, renderings: Vec<Rendering>, cuts: Vec<usize>) -> Self {
        let mut folded = Folded::default();
        let mut starts = Vec::with_capacity(renderings.len());
        let mut next = 0;
        let mut end = None;
        for rendering in &renderings {
            let range = rendering.range();
            if let Some(end) = end {
                // The gap between two passages occupies one character index.
                let cut = cuts.partition_point(|cut| *cut < end);
                let is_cut = cuts.get(cut).is_some_and(|cut| *cut <= range.0);
                let between = text.get(end.saturating_sub(begin)..range.0.saturating_sub(begin));
                part(&mut folded, next, between.filter(|_| is_cut));
                next += 1;
            }
            starts.push(next);
            rendering.fold_into(&mut folded, next);
            next += rendering.chars();
            end = Some(range.1);
        }
        Self {
            begin,
            text,
            renderings,
            starts,
            shown: Haystack::new(&folded),
            raw: OnceCell::new(),
            cuts,
        }
    }

    pub(super) const fn begin(&self) -> usize {
        self.begin
    }

    pub(super) const fn end(&self) -> usize {
        self.begin + self.text.len()
    }

    /// Appends `text` and its rendered blocks. Retains only the last `kept` bytes of the existing text, extended back
    /// to the start of a block.
    pub(super) fn followed_by(mut self, kept: usize, text: &str, mut renderings: Vec<Rendering>) -> Self {
        let end = self.end();
        let cut = self
            .text
            .floor_char_boundary(self.text.len().saturating_sub(kept));
        let first = self
            .renderings
            .partition_point(|rendering| rendering.range().1 <= self.begin + cut);
        let cut = self.renderings.get(first).map_or(cut, |rendering| {
            cut.min(rendering.range().0.saturating_sub(self.begin))
        });
        for rendering in &mut renderings {
            rendering.shift_by(end);
        }
        self.renderings.drain(..first);
        self.renderings.append(&mut renderings);
        self.text.drain(..cut);
        self.text.push_str(text);
        self.cuts.push(end);
        Self::from(self.begin + cut, self.text, self.renderings, self.cuts)
    }

    /// Returns the source text in a range.
    pub(super) fn words(&self, (start, end): Range) -> &str {
        &self.text[start - self.begin..end - self.begin]
    }

    /// Searches for a quotation within `bounds`. Returns the range of the match and the cost of the search.
    pub(super) fn find(&self, wanted: &Quotation<'_>, bounds: Range) -> (Option<Range>, u64) {
        let is_short = |range: Range| range.1.saturating_sub(range.0) as u64 <= PLACE_BYTES_MAX;
        let fits = |range: Range| bounds.0 <= range.0 && range.1 <= bounds.1 && is_short(range);
        let is_close = |found: Found| self.shown_range(found, wanted).is_some_and(fits);
        let (found, work) = self.shown.find_where(wanted, &is_close);
        if let Some(found) = found {
            // The markup may start before the retained text, or make the match too long.
            let widened = self.widened_range(found);
            let widened = widened.filter(|range| range.0 >= self.begin && is_short(*range));
            let range = widened.or_else(|| self.shown_range(found, wanted));
            return (range.map(|range| self.without_edges(range)), work);
        }
        let takes = |found: Found| {
            let range = self.raw_range(found);
            fits(range) && self.is_whole_to_readers(range)
        };
        let (found, more) = self.raw().find_where(wanted, &takes);
        (found.map(|found| self.raw_range(found)), work + more)
    }

    /// Trims whitespace from a range. A character that maps to a longer source range can include some.
    fn without_edges(&self, range: Range) -> Range {
        let words = self.words(range);
        let start = range.0 + words.len() - words.trim_start().len();
        (start, start + words.trim().len())
    }

    /// Searches for an exact match of a quotation within `bounds`.
    pub(super) fn find_exactly(&self, wanted: &Quotation<'_>, bounds: Range) -> Option<Range> {
        let places = self.text.match_indices(wanted.text());
        let mut ranges = places.map(|(at, words)| (self.begin + at, self.begin + at + words.len()));
        ranges.find(|range| bounds.0 <= range.0 && range.1 <= bounds.1 && self.is_whole(*range))
    }

    /// Whether neither end of a range splits a letter, word or number.
    fn is_whole(&self, range: Range) -> bool {
        let is_whole = |place: usize| self.raw().is_whole_at(place - self.begin);
        is_whole(range.0) && is_whole(range.1) && self.is_whole_to_readers(range)
    }

    fn is_whole_to_readers(&self, (start, end): Range) -> bool {
        let is_whole = |place: usize| {
            let behind = self
                .renderings
                .partition_point(|rendering| rendering.range().0 < place);
            let Some(at) = behind.checked_sub(1) else {
                return true;
            };
            self.shown
                .is_whole_at(self.starts[at] + self.renderings[at].chars_before(place))
        };
        is_whole(start) && is_whole(end)
    }

    fn raw(&self) -> &Haystack {
        self.raw.get_or_init(|| Haystack::new(&Folded::of(&self.text)))
    }

    fn raw_range(&self, found: Found) -> Range {
        let length = self.text[found.last..].chars().next().map_or(0, char::len_utf8);
        (self.begin + found.first, self.begin + found.last + length)
    }

    /// Returns the source range of a match in the rendered text, or `None` if it spans passages that are too far apart.
    fn shown_range(&self, found: Found, wanted: &Quotation<'_>) -> Option<Range> {
        let (first, from) = self.rendering_of(found.first)?;
        let (last, until) = self.rendering_of(found.last)?;
        let start = self.renderings[first].place(from).0;
        let end = self.renderings[last].place(until).1;
        let is_close = first == last || end.saturating_sub(start) <= bytes_max(wanted);
        (start < end && is_close).then_some((start, end))
    }

    /// Returns the source range of a match, widened to include the inline markup around its words.
    fn widened_range(&self, found: Found) -> Option<Range> {
        let (first, from) = self.rendering_of(found.first)?;
        let (last, until) = self.rendering_of(found.last)?;
        if first == last {
            return Some(self.renderings[first].range_of(from, until));
        }
        let first = &self.renderings[first];
        let start = first.range_of(from, first.chars() - 1).0;
        Some((start, self.renderings[last].range_of(0, until).1))
    }

    /// Returns the index of the rendered block that contains a character, and the character's index within it.
    fn rendering_of(&self, number: usize) -> Option<(usize, usize)> {
        let at = self
            .starts
            .partition_point(|start| *start <= number)
            .checked_sub(1)?;
        let within = number - self.starts[at];
        (within < self.renderings[at].chars()).then_some((at, within))
    }
}

/// Writes the gap between two passages. It is whitespace, unless a segment boundary there split a paragraph or a word.
fn part(folded: &mut Folded, number: usize, between: Option<&str>) {
    match between.map(|between| between.trim_matches([' ', '\t'])) {
        Some("") if between.is_some_and(str::is_empty) => {}
        Some("\n" | "\r\n" | "\r") => folded.push_line_end(number),
        _ => folded.push(' ', number),
    }
}

#[cfg(test)]
mod tests;
