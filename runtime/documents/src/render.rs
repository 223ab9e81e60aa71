//! Readable text that remembers where each of its characters stands.
//!
//! Markup is removed, entities are decoded and white space is collapsed, and yet every character keeps the range
//! of the decoded text that it came from. So a quotation of what people read can be traced back to the bytes.

use std::sync::Arc;

use anthill_contracts::job::document::Structure;
use anthill_text::fold::Folded;
use anthill_text::{script, sentence};

/// Longest text of one passage, in bytes; longer paragraphs become several passages.
pub(super) const PASSAGE_BYTES_MAX: usize = 4 * 1024;

/// The text between two cells of a row.
pub(super) const CELL_SEPARATOR: &str = " | ";

/// Each passage gets its own copy of the outline and the header, so the copies are limited: each heading to this many
/// bytes, and a header to a multiple of the row's size that a row with all of its columns rarely reaches.
const OUTER_HEADING_BYTES_MAX: usize = 150;
const HEADER_BYTES_MIN: usize = 512;
const HEADER_BYTES_PER_ROW_BYTE: usize = 32;

/// A half-open range of bytes of the decoded text.
pub(super) type Range = (usize, usize);

/// One paragraph, list item or table row as people read it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rendering {
    /// The readable text; never empty, no white space at its ends.
    pub(super) text: String,
    /// The nearest heading above.
    pub(super) heading: Option<Arc<str>>,
    /// Its role in the document.
    pub(super) role: Role,
    /// Where each character of `text` came from, in order.
    places: Vec<Range>,
    /// Ranges of inline markup, such as bold words and links, with their markers.
    inline: Vec<Range>,
    /// Numbers of the characters that stand for white space with a line end in it, in order.
    line_ends: Vec<u32>,
}

/// The role of a rendering, in a form that renderings can share.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Role {
    /// The open headings, outermost first. The last one may be the nearest heading.
    pub(super) headings: Arc<[Arc<str>]>,
    pub(super) is_code: bool,
    pub(super) header: Option<Arc<str>>,
}

impl Rendering {
    /// Returns the structure of its passages.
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

    /// The text as it is compared; the places are numbers of characters.
    pub(super) fn fold_into(&self, folded: &mut Folded, first: usize) {
        let mut line_ends = self.line_ends.iter().peekable();
        for (number, letter) in self.text.chars().enumerate() {
            if line_ends.next_if(|at| **at as usize == number).is_some() {
                folded.push_line_end(first + number);
            } else {
                folded.push(letter, first + number);
            }
        }
    }

    /// Moves it on in the text by this many bytes.
    pub(super) fn shift_by(&mut self, bytes: usize) {
        for (start, end) in self.places.iter_mut().chain(&mut self.inline) {
            *start += bytes;
            *end += bytes;
        }
    }

    /// Where its first character begins and its last one ends.
    pub(super) fn range(&self) -> Range {
        let first = self.places.first().map_or(0, |place| place.0);
        (first, self.places.last().map_or(first, |place| place.1))
    }

    /// Where the character of this number stands.
    pub(super) fn place(&self, number: usize) -> Range {
        self.places[number]
    }

    /// How many of its characters begin before a place.
    pub(super) fn chars_before(&self, at: usize) -> usize {
        self.places.partition_point(|place| place.0 < at)
    }

    /// How many characters it has.
    pub(super) const fn chars(&self) -> usize {
        self.places.len()
    }

    /// The range from one character to another, widened so that it does not cut the markers of inline markup
    /// whose words it holds entirely: `**bold** word` and not `bold** word`.
    pub(super) fn range_of(&self, first: usize, last: usize) -> Range {
        let mut range = (self.places[first].0, self.places[last].1);
        for _ in 0..self.inline.len().min(8) {
            let widened = self
                .inline
                .iter()
                .fold(range, |found, markup| self.widen(found, *markup));
            if widened == range {
                break;
            }
            range = widened;
        }
        range
    }

    fn widen(&self, range: Range, markup: Range) -> Range {
        let overlaps = markup.0 < range.1 && range.0 < markup.1;
        let sticks_out_once = (markup.0 < range.0) != (markup.1 > range.1);
        if !overlaps || !sticks_out_once {
            return range;
        }
        let from = self.places.partition_point(|place| place.0 < markup.0);
        let until = self.places.partition_point(|place| place.0 < markup.1);
        let holds_all_words = self.places[from..until]
            .iter()
            .all(|place| range.0 <= place.0 && place.1 <= range.1);
        if holds_all_words {
            (range.0.min(markup.0), range.1.max(markup.1))
        } else {
            range
        }
    }

    /// Cuts the text into pieces that are no longer than a passage may be, at the ends of sentences where it can.
    pub(super) fn pieces(&self) -> Vec<(&str, Range)> {
        let mut pieces = Vec::new();
        let mut rest = self.text.as_str();
        let mut first = 0;
        while !rest.is_empty() {
            let cut = piece_end(rest);
            let (piece, after) = rest.split_at(cut);
            let text = piece.trim_end();
            let last = first + text.chars().count() - 1;
            pieces.push((text, (self.places[first].0, self.places[last].1)));
            let gap = after.len() - after.trim_start().len();
            first += piece.chars().count() + after[..gap].chars().count();
            rest = &after[gap..];
        }
        // A long run of empty cells has no place in the file.
        pieces.retain(|(_, (start, end))| start < end);
        pieces
    }
}

/// Where a piece that begins `text` ends: after at least one character that is no space.
fn piece_end(text: &str) -> usize {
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

/// What stands between two words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum White {
    /// Shown as a space.
    Space,
    /// Shown as a space, and a line ends there.
    LineEnd,
    /// Shown as a line end.
    Break,
}

/// Builds a rendering from characters in reading order.
#[derive(Debug, Default)]
pub(super) struct Builder {
    text: String,
    places: Vec<Range>,
    inline: Vec<Range>,
    line_ends: Vec<u32>,
    white: Option<(Range, White)>,
    /// Where the text begins to which the places belong, in the whole.
    shift: usize,
}

impl Builder {
    /// Adds one character that stands at `place`. White space is collapsed, control characters are dropped.
    pub(super) fn push(&mut self, letter: char, place: Range) {
        let place = self.shifted(place);
        if letter.is_whitespace() {
            let is_line_end = script::is_line_end(letter);
            return self.add_white(place, if is_line_end { White::LineEnd } else { White::Space });
        }
        if letter.is_control() {
            return;
        }
        if let Some((range, white)) = self.white.take() {
            if white != White::Space {
                self.line_ends
                    .push(u32::try_from(self.places.len()).unwrap_or(u32::MAX));
            }
            self.text.push(if white == White::Break { '\n' } else { ' ' });
            self.places.push(range);
        }
        self.text.push(letter);
        self.places.push(place);
    }

    /// Adds white space in which a line ends.
    pub(super) fn push_line_end(&mut self, place: Range) {
        self.add_white(self.shifted(place), White::LineEnd);
    }

    /// Adds a line end that is shown.
    pub(super) fn push_break(&mut self, place: Range) {
        self.add_white(self.shifted(place), White::Break);
    }

    fn add_white(&mut self, place: Range, white: White) {
        if !self.text.is_empty() {
            let (range, kind) = self.white.get_or_insert((place, white));
            range.1 = range.1.max(place.1);
            *kind = white.max(*kind);
        }
    }

    const fn shifted(&self, place: Range) -> Range {
        (place.0 + self.shift, place.1 + self.shift)
    }

    /// Adds text that stands as it is at `start`.
    pub(super) fn push_str(&mut self, text: &str, start: usize) {
        for (at, letter) in text.char_indices() {
            self.push(letter, (start + at, start + at + letter.len_utf8()));
        }
    }

    /// Adds text that differs from what stands at `place`; each of its characters gets the whole place.
    pub(super) fn push_decoded(&mut self, text: &str, place: Range) {
        for letter in text.chars() {
            self.push(letter, place);
        }
    }

    /// Adds text that the file does not have here. Its place is the end of the text so far, or `start` if there is none.
    pub(super) fn push_unplaced(&mut self, text: &str, start: usize) {
        let (text, at) = match self.places.last() {
            Some((_, end)) => (text, *end),
            None => (text.trim_start(), start),
        };
        self.text.push_str(text);
        self.places.extend(text.chars().map(|_| (at, at)));
    }

    /// Takes the text so far as a table cell. A `|` that would look like a separator becomes a broken bar.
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

    /// Adds a cell.
    pub(super) fn append(&mut self, mut cell: Self) {
        let before = u32::try_from(self.places.len()).unwrap_or(u32::MAX);
        let line_ends = cell.line_ends.iter().map(|at| at.saturating_add(before));
        self.line_ends.extend(line_ends);
        self.text.push_str(&cell.text);
        self.places.append(&mut cell.places);
        self.inline.append(&mut cell.inline);
    }

    /// Returns the place of the first character.
    pub(super) fn start(&self) -> Option<usize> {
        self.places.first().map(|(start, _)| *start)
    }

    /// Remembers a range of inline markup.
    pub(super) fn mark_inline(&mut self, range: Range) {
        self.inline.push(self.shifted(range));
    }

    /// Moves the text to which places belong on by this many bytes.
    pub(super) const fn shift_by(&mut self, bytes: usize) {
        self.shift += bytes;
    }

    /// Moves it back.
    pub(super) const fn shift_back(&mut self, bytes: usize) {
        self.shift -= bytes;
    }

    /// The text so far.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Whether there is any.
    pub(super) const fn has_text(&self) -> bool {
        !self.text.is_empty()
    }

    /// Ends the rendering and starts the next one. Nothing comes of text without a letter or digit: rules,
    /// bullets and table borders are no passages.
    pub(super) fn take(&mut self, heading: Option<&Arc<str>>) -> Option<Rendering> {
        let shift = self.shift;
        let built = std::mem::take(self);
        self.shift = shift;
        built.text.contains(char::is_alphanumeric).then(|| Rendering {
            text: built.text,
            heading: heading.cloned(),
            role: Role::default(),
            places: built.places,
            inline: built.inline,
            line_ends: built.line_ends,
        })
    }
}

#[cfg(test)]
mod tests;
