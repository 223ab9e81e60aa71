//! Rendered text with a map from each character back to its source.
//!
//! Rendering removes markup, decodes entities and collapses whitespace. Each character retains its range in the decoded
//! file, so a quotation of the rendered text can be traced back to bytes.

use std::sync::Arc;

use anthill_contracts::job::document::Structure;
use anthill_text::fold::FoldedText;
use anthill_text::{script, sentence};

/// Longer paragraphs are split into several passages.
pub(super) const PASSAGE_BYTES_MAX: usize = 4 * 1024;

pub(super) const CELL_SEPARATOR: &str = " | ";

/// Maximum size of a heading in a passage's outline. Headings and table headers are truncated because each
/// passage has its own copy. A table header is limited to `HEADER_BYTES_PER_ROW_BYTE` times the row's size or
/// to `HEADER_BYTES_MIN`, whichever is larger. A row that fills all its columns rarely reaches that limit.
const OUTER_HEADING_BYTES_MAX: usize = 150;
const HEADER_BYTES_MIN: usize = 512;
const HEADER_BYTES_PER_ROW_BYTE: usize = 32;

/// A half-open byte range in the decoded text.
pub(super) type TextRange = (usize, usize);

/// One paragraph, list item or table row, rendered as plain text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RenderedBlock {
    /// Never empty, and without leading or trailing whitespace.
    pub(super) text: String,
    /// The nearest preceding heading.
    pub(super) heading: Option<Arc<str>>,
    pub(super) role: BlockRole,
    /// The source range of each character of `text`.
    source_ranges: Vec<TextRange>,
    /// Source ranges of inline markup, such as bold text and links, including the markers.
    inline_markup: Vec<TextRange>,
    /// Ascending indices of the characters that replace whitespace containing a line break.
    line_ends: Vec<u32>,
}

/// A block's position in the document structure, in a form that blocks can share.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct BlockRole {
    /// The open headings, outermost first. The last one may be the nearest heading.
    pub(super) headings: Arc<[Arc<str>]>,
    pub(super) is_code: bool,
    pub(super) header: Option<Arc<str>>,
}

impl RenderedBlock {
    /// Returns the `Structure` (outline, table header and code flag) that this block's passages carry.
    pub(super) fn structure(&self) -> Structure {
        let mut outline: Vec<&str> = self.role.headings.iter().map(|title| &**title).collect();
        // A document's title is often repeated as its first heading.
        outline.dedup();
        outline.pop_if(|last| Some(*last) == self.heading.as_deref());
        let header_bytes = HEADER_BYTES_MIN.max(self.text.len() * HEADER_BYTES_PER_ROW_BYTE);
        let copy = |text: &str, bytes_max| text[..text.floor_char_boundary(bytes_max)].to_owned();
        Structure {
            outline: outline
                .into_iter()
                .map(|title| copy(title, OUTER_HEADING_BYTES_MAX))
                .collect(),
            is_code: self.role.is_code,
            header: self
                .role
                .header
                .as_deref()
                .map(|header| copy(header, header_bytes)),
        }
    }

    /// Appends the text to `folded` for comparison, numbering its characters from `first`.
    pub(super) fn fold_into(&self, folded: &mut FoldedText, first: usize) {
        let mut line_ends = self.line_ends.iter().peekable();
        for (number, letter) in self.text.chars().enumerate() {
            if line_ends.next_if(|at| **at as usize == number).is_some() {
                folded.push_line_end(first + number);
            } else {
                folded.push(letter, first + number);
            }
        }
    }

    /// Adds `bytes` to all source ranges.
    pub(super) fn shift_by(&mut self, bytes: usize) {
        for (start, end) in self.source_ranges.iter_mut().chain(&mut self.inline_markup) {
            *start += bytes;
            *end += bytes;
        }
    }

    /// Returns the source range from the first character to the last.
    pub(super) fn range(&self) -> TextRange {
        let first = self.source_ranges.first().map_or(0, |place| place.0);
        (first, self.source_ranges.last().map_or(first, |place| place.1))
    }

    /// Returns the source range of the character at index `number`.
    pub(super) fn char_range(&self, number: usize) -> TextRange {
        self.source_ranges[number]
    }

    /// Returns the number of characters that start before source offset `at`.
    pub(super) fn chars_before(&self, at: usize) -> usize {
        self.source_ranges.partition_point(|place| place.0 < at)
    }

    pub(super) const fn char_count(&self) -> usize {
        self.source_ranges.len()
    }

    /// Returns the source range of the characters `first..=last`. If they cover all the text of some inline
    /// markup, the range is widened to include its markers: `**bold** word`, not `bold** word`.
    pub(super) fn range_with_markup(&self, first: usize, last: usize) -> TextRange {
        let mut range = (self.source_ranges[first].0, self.source_ranges[last].1);
        for _ in 0..self.inline_markup.len().min(8) {
            let widened = self
                .inline_markup
                .iter()
                .fold(range, |found, markup| self.widen(found, *markup));
            if widened == range {
                break;
            }
            range = widened;
        }
        range
    }

    fn widen(&self, range: TextRange, markup: TextRange) -> TextRange {
        let overlaps = markup.0 < range.1 && range.0 < markup.1;
        let sticks_out_once = (markup.0 < range.0) != (markup.1 > range.1);
        if !overlaps || !sticks_out_once {
            return range;
        }
        let from = self.source_ranges.partition_point(|place| place.0 < markup.0);
        let until = self.source_ranges.partition_point(|place| place.0 < markup.1);
        let holds_all_words = self.source_ranges[from..until]
            .iter()
            .all(|place| range.0 <= place.0 && place.1 <= range.1);
        if holds_all_words {
            (range.0.min(markup.0), range.1.max(markup.1))
        } else {
            range
        }
    }

    /// Splits the text into passages within the size limit, at sentence boundaries if possible.
    pub(super) fn split_passages(&self) -> Vec<(&str, TextRange)> {
        let mut pieces = Vec::new();
        let mut rest = self.text.as_str();
        let mut first = 0;
        while !rest.is_empty() {
            let cut = first_passage_len(rest);
            let (piece, after) = rest.split_at(cut);
            let text = piece.trim_end();
            let last = first + text.chars().count() - 1;
            pieces.push((text, (self.source_ranges[first].0, self.source_ranges[last].1)));
            let gap = after.len() - after.trim_start().len();
            first += piece.chars().count() + after[..gap].chars().count();
            rest = &after[gap..];
        }
        // A long run of empty cells has no source range.
        pieces.retain(|(_, (start, end))| start < end);
        pieces
    }
}

/// Returns the length of the first passage of `text`, which includes at least one non-space character.
fn first_passage_len(text: &str) -> usize {
    if text.len() <= PASSAGE_BYTES_MAX {
        return text.len();
    }
    let window = &text[..text.floor_char_boundary(PASSAGE_BYTES_MAX)];
    let sentences = sentence::split(window);
    let last = sentences
        .iter()
        .rev()
        .map(|(at, _)| *at)
        .find(|at| *at < window.len());
    last.filter(|at| *at > PASSAGE_BYTES_MAX / 2)
        .or_else(|| window.rfind([' ', '\n']).filter(|at| *at > 0))
        .unwrap_or(window.len())
}

/// The kind of whitespace between two words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WhitespaceKind {
    Space,
    /// A line break that is rendered as a space.
    LineEnd,
    /// A line break that is preserved.
    Break,
}

/// Builds a rendered block from characters in reading order.
#[derive(Debug, Default)]
pub(super) struct RenderedBlockBuilder {
    text: String,
    source_ranges: Vec<TextRange>,
    inline_markup: Vec<TextRange>,
    line_ends: Vec<u32>,
    pending_whitespace: Option<(TextRange, WhitespaceKind)>,
    /// The offset that is added to each source range, for parsers that work on a substring.
    shift: usize,
}

impl RenderedBlockBuilder {
    /// Adds a character with the source range `place`. Collapses whitespace and drops control characters.
    pub(super) fn push(&mut self, letter: char, place: TextRange) {
        let place = self.shifted(place);
        if letter.is_whitespace() {
            let is_line_end = script::is_line_end(letter);
            return self.add_whitespace(
                place,
                if is_line_end {
                    WhitespaceKind::LineEnd
                } else {
                    WhitespaceKind::Space
                },
            );
        }
        if letter.is_control() {
            return;
        }
        if let Some((range, white)) = self.pending_whitespace.take() {
            if white != WhitespaceKind::Space {
                self.line_ends
                    .push(u32::try_from(self.source_ranges.len()).unwrap_or(u32::MAX));
            }
            self.text
                .push(if white == WhitespaceKind::Break { '\n' } else { ' ' });
            self.source_ranges.push(range);
        }
        self.text.push(letter);
        self.source_ranges.push(place);
    }

    /// Adds a line break that is rendered as a space.
    pub(super) fn push_line_end(&mut self, place: TextRange) {
        self.add_whitespace(self.shifted(place), WhitespaceKind::LineEnd);
    }

    /// Adds a line break that is preserved.
    pub(super) fn push_break(&mut self, place: TextRange) {
        self.add_whitespace(self.shifted(place), WhitespaceKind::Break);
    }

    fn add_whitespace(&mut self, place: TextRange, white: WhitespaceKind) {
        if !self.text.is_empty() {
            let (range, kind) = self.pending_whitespace.get_or_insert((place, white));
            range.1 = range.1.max(place.1);
            *kind = white.max(*kind);
        }
    }

    const fn shifted(&self, place: TextRange) -> TextRange {
        (place.0 + self.shift, place.1 + self.shift)
    }

    /// Adds text that appears verbatim in the source at `start`.
    pub(super) fn push_str(&mut self, text: &str, start: usize) {
        for (at, letter) in text.char_indices() {
            self.push(letter, (start + at, start + at + letter.len_utf8()));
        }
    }

    /// Adds text that was decoded from the source range `place`. Each character maps to the whole range.
    pub(super) fn push_decoded(&mut self, text: &str, place: TextRange) {
        for letter in text.chars() {
            self.push(letter, place);
        }
    }

    /// Adds text that is not in the source. It maps to an empty source range at the end of the text added so
    /// far, or at `start` if the builder is empty.
    pub(super) fn push_synthetic(&mut self, text: &str, start: usize) {
        let (text, at) = match self.source_ranges.last() {
            Some((_, end)) => (text, *end),
            None => (text.trim_start(), start),
        };
        self.text.push_str(text);
        self.source_ranges.extend(text.chars().map(|_| (at, at)));
    }

    /// Takes the current text as a table cell. A `|` that would look like a separator is replaced with a broken bar.
    pub(super) fn take_cell(&mut self) -> Self {
        let mut cell = std::mem::take(self);
        self.shift = cell.shift;
        if cell.text.contains('|') {
            let words = cell
                .text
                .split(' ')
                .map(|word| if word == "|" { "\u{a6}" } else { word });
            cell.text = words.collect::<Vec<_>>().join(" ");
        }
        cell
    }

    pub(super) fn append(&mut self, mut cell: Self) {
        let before = u32::try_from(self.source_ranges.len()).unwrap_or(u32::MAX);
        let line_ends = cell.line_ends.iter().map(|at| at.saturating_add(before));
        self.line_ends.extend(line_ends);
        self.text.push_str(&cell.text);
        self.source_ranges.append(&mut cell.source_ranges);
        self.inline_markup.append(&mut cell.inline_markup);
    }

    /// Returns the source offset of the first character.
    pub(super) fn start(&self) -> Option<usize> {
        self.source_ranges.first().map(|(start, _)| *start)
    }

    pub(super) fn mark_inline(&mut self, range: TextRange) {
        self.inline_markup.push(self.shifted(range));
    }

    /// Increases the offset that is added to subsequent source ranges.
    pub(super) const fn shift_by(&mut self, bytes: usize) {
        self.shift += bytes;
    }

    /// Undoes `shift_by`.
    pub(super) const fn shift_back(&mut self, bytes: usize) {
        self.shift -= bytes;
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) const fn has_text(&self) -> bool {
        !self.text.is_empty()
    }

    /// Finishes the current block and resets the builder. Returns `None` if the text has no letter or digit, because
    /// horizontal rules, bullets and table borders are not passages.
    pub(super) fn take_block(&mut self, heading: Option<&Arc<str>>) -> Option<RenderedBlock> {
        let shift = self.shift;
        let built = std::mem::take(self);
        self.shift = shift;
        built.text.contains(char::is_alphanumeric).then(|| RenderedBlock {
            text: built.text,
            heading: heading.cloned(),
            role: BlockRole::default(),
            source_ranges: built.source_ranges,
            inline_markup: built.inline_markup,
            line_ends: built.line_ends,
        })
    }
}

#[cfg(test)]
mod tests;
