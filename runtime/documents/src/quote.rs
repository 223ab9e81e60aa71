//! Finding a quotation in a stretch of a document: first in what people read, then in the text with its markup.
//!
//! Passages are searched as one text, so that a quotation may go on from one item of a list to the next, as long as
//! little else stands between them. What is returned is a range of the stretch: the file's own text, never the
//! asker's. Whether a quotation takes whole words and numbers is judged by what people read there, however the text is
//! written: `**un**safe` does not say "safe". Words with too much markup between them are passed over.

use std::cell::OnceCell;

use anthill_contracts::ports::sources::PLACE_BYTES_MAX;
use anthill_text::fold::Folded;
use anthill_text::quotation::{Found, Haystack, Quotation};

use super::render::{Range, Rendering};

/// What may stand between the parts of a quotation that goes over several passages, in bytes; and how many times its
/// own length.
const BETWEEN_BYTES: usize = 512;
const BETWEEN_TIMES: usize = 4;

/// The longest stretch of a text that may say a quotation, in bytes.
pub(super) const fn bytes_max(wanted: &Quotation<'_>) -> usize {
    wanted.text().len() * BETWEEN_TIMES + BETWEEN_BYTES
}

/// A text and its passages, ready to be searched.
pub(super) struct Searched {
    /// Where the text begins to which the places belong, in the whole.
    begin: usize,
    text: String,
    renderings: Vec<Rendering>,
    /// The number of the first character of each rendering.
    starts: Vec<usize>,
    shown: Haystack,
    /// The text with its markup, once it was asked for.
    raw: OnceCell<Haystack>,
    /// Where a long text was cut.
    cuts: Vec<usize>,
}

impl Searched {
    /// Prepares a text with its passages.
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
                // The end of a passage has a number of its own.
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

    /// The place in the whole at which the text begins.
    pub(super) const fn begin(&self) -> usize {
        self.begin
    }

    /// The place in the whole at which the text ends.
    pub(super) const fn end(&self) -> usize {
        self.begin + self.text.len()
    }

    /// The last passages of at least this many bytes, and the text that follows.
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

    /// The words that stand in a range of the whole.
    pub(super) fn words(&self, (start, end): Range) -> &str {
        &self.text[start - self.begin..end - self.begin]
    }

    /// The range of the whole that says it, inside of these `bounds`, and the work that it took.
    pub(super) fn find(&self, wanted: &Quotation<'_>, bounds: Range) -> (Option<Range>, u64) {
        let is_short = |range: Range| range.1.saturating_sub(range.0) as u64 <= PLACE_BYTES_MAX;
        let fits = |range: Range| bounds.0 <= range.0 && range.1 <= bounds.1 && is_short(range);
        let is_close = |found: Found| self.shown_range(found, wanted).is_some_and(fits);
        let (found, work) = self.shown.find_where(wanted, &is_close);
        if let Some(found) = found {
            // A marker may begin before what is kept of the text, or be too long itself.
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

    /// A range without the white space at its ends, which a character that stands for a longer range may bring along.
    fn without_edges(&self, range: Range) -> Range {
        let words = self.words(range);
        let start = range.0 + words.len() - words.trim_start().len();
        (start, start + words.trim().len())
    }

    /// The range of the whole that says it letter by letter, inside of these `bounds`.
    pub(super) fn find_exactly(&self, wanted: &Quotation<'_>, bounds: Range) -> Option<Range> {
        let places = self.text.match_indices(wanted.text());
        let mut ranges = places.map(|(at, words)| (self.begin + at, self.begin + at + words.len()));
        ranges.find(|range| bounds.0 <= range.0 && range.1 <= bounds.1 && self.is_whole(*range))
    }

    /// Whether no letter, word or number is cut where a range begins or ends.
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

    /// From the first letter that was found to the last; nothing where too much stands between two passages.
    fn shown_range(&self, found: Found, wanted: &Quotation<'_>) -> Option<Range> {
        let (first, from) = self.rendering_of(found.first)?;
        let (last, until) = self.rendering_of(found.last)?;
        let start = self.renderings[first].place(from).0;
        let end = self.renderings[last].place(until).1;
        let is_close = first == last || end.saturating_sub(start) <= bytes_max(wanted);
        (start < end && is_close).then_some((start, end))
    }

    /// The same with the markers of the words in it.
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

    /// The rendering that holds a character, and the character's number in it.
    fn rendering_of(&self, number: usize) -> Option<(usize, usize)> {
        let at = self
            .starts
            .partition_point(|start| *start <= number)
            .checked_sub(1)?;
        let within = number - self.starts[at];
        (within < self.renderings[at].chars()).then_some((at, within))
    }
}

/// Writes what stands between two passages: white space, unless a long text was cut there, which may have parted a
/// paragraph or a word.
fn part(folded: &mut Folded, number: usize, between: Option<&str>) {
    match between.map(|between| between.trim_matches([' ', '\t'])) {
        Some("") if between.is_some_and(str::is_empty) => {}
        Some("\n" | "\r\n" | "\r") => folded.push_line_end(number),
        _ => folded.push(' ', number),
    }
}

#[cfg(test)]
mod tests;
