//! Where long documents are cut.
//!
//! A document is read in segments, each parsed by itself, so that a file of any length costs the memory of one
//! segment. Segments end between paragraphs where they can, else between lines, else between words. A table row that fits into a segment is never cut. What holds no
//! passages and cannot be cut (a script, an image inside a tag) may lie between two segments.

use std::sync::Arc;

use super::format::Format;
use super::parse::html::{Begins, Dialect, Outline};
use super::parse::values::{self, Cells, Edges, Resume};
use super::parse::{Inside, lines, markdown};
use super::render::Range;

/// How far before a cut the end of a line is looked for, with the hyphen before it.
const LINE_END_BYTES: usize = 8;

/// A segment of a text, and what the text before it has left open, where its own parser does not tell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) range: Range,
    pub(super) inside: Option<Inside>,
}

/// A place where a document may be cut, in ascending order of their starts.
#[derive(Clone, Copy)]
enum Mark {
    /// Between two paragraphs.
    Block(usize),
    /// Between two lines.
    Line(usize),
    /// Never inside this range, and no passage is lost where it is left out.
    Opaque(Range),
}

/// Cuts a whole text into segments of about `chunk` bytes, a quarter more at most.
pub(super) fn segments(format: Format, text: &str, chunk: usize) -> Vec<Piece> {
    let mut cutter = Cutter::new(text, chunk);
    if text.len() <= cutter.max {
        return vec![Piece {
            range: (0, text.len()),
            inside: None,
        }];
    }
    match format {
        Format::Markdown | Format::Mdx => markdown_segments(text, cutter),
        Format::Html => page_segments(text, Dialect::Html, cutter),
        Format::Component => page_segments(text, Dialect::Component, cutter),
        Format::Xml => page_segments(text, Dialect::Xml, cutter),
        Format::Json => {
            mark_values(text, &mut cutter);
            plain(cutter.finish())
        }
        Format::Table => values_segments(text, cutter),
        Format::Text | Format::AsciiDoc | Format::Extracted => {
            mark_lines(text, &mut |mark, line| cutter.offer_line(mark, line));
            plain(cutter.finish())
        }
        Format::Source(_) | Format::Settings(_) | Format::Subtitles | Format::Log | Format::Listing => {
            mark_lines(text, &mut |mark, _| cutter.offer(mark));
            plain(cutter.finish())
        }
    }
}

fn plain(ranges: Vec<Range>) -> Vec<Piece> {
    ranges
        .into_iter()
        .map(|range| Piece { range, inside: None })
        .collect()
}

struct Cutter<'a> {
    text: &'a str,
    chunk: usize,
    min: usize,
    max: usize,
    start: usize,
    block: Option<usize>,
    line: Option<usize>,
    /// The start of the open table row, unless the segment starts there or later.
    row: Option<usize>,
    /// End of the last opaque range: words are looked for only after it.
    clear: usize,
    done: Vec<Range>,
}

impl<'a> Cutter<'a> {
    fn new(text: &'a str, chunk: usize) -> Self {
        Self {
            text,
            chunk,
            min: chunk - chunk / 4,
            max: chunk + chunk / 4,
            start: 0,
            block: None,
            line: None,
            row: None,
            clear: 0,
            done: Vec::new(),
        }
    }

    fn offer(&mut self, mark: Mark) {
        match mark {
            Mark::Block(at) => {
                // A row of this size arranges a page, and is cut between its paragraphs.
                self.row.take_if(|row| at - *row >= self.chunk);
                self.reach(at);
                if self.row.is_some() {
                    return;
                }
                if at - self.start >= self.chunk {
                    self.cut(at, at);
                } else if at - self.start >= self.min {
                    self.block = Some(at);
                }
            }
            Mark::Line(at) => {
                self.reach(at);
                if self.row.is_none() && at - self.start >= self.min && !self.parts_word(at) {
                    self.line = Some(at);
                }
            }
            Mark::Opaque((from, until)) => {
                self.offer(Mark::Line(from));
                if let Some(row) = self.row.filter(|_| until - self.start > self.max) {
                    self.cut(row, row);
                }
                if until - self.start > self.max {
                    self.cut(from, until);
                } else {
                    self.clear = until;
                    self.offer(Mark::Line(until));
                }
            }
        }
    }

    /// Offers the start of a line, which may be a table row. A rule stays with the row above it.
    fn offer_line(&mut self, mark: Mark, line: &str) {
        let (Mark::Block(at) | Mark::Line(at) | Mark::Opaque((at, _))) = mark;
        if self.row.is_some_and(|row| at - row < self.min) && continues_row(line) {
            return;
        }
        self.end_row(at);
        self.offer(mark);
        if starts_row(line) {
            self.start_row(at);
        }
    }

    fn start_row(&mut self, at: usize) {
        self.row = Some(at).filter(|at| *at > self.start && !self.parts_word(*at));
    }

    fn end_row(&mut self, at: usize) {
        if self.row.is_some() {
            self.reach(at);
            self.row = None;
        }
    }

    /// Cuts until what lies before `at` fits into one segment.
    fn reach(&mut self, at: usize) {
        while at - self.start > self.max {
            let place = self
                .block
                .or(self.row)
                .or(self.line)
                .unwrap_or_else(|| self.word_end(at));
            self.cut(place, place);
        }
    }

    fn cut(&mut self, end: usize, next: usize) {
        if end > self.start {
            self.done.push((self.start, end));
        }
        self.start = next;
        self.block = None;
        self.line = None;
        self.row.take_if(|row| *row <= next);
    }

    /// Whether a hyphen at the end of a line stands right before, and the word goes on.
    fn parts_word(&self, at: usize) -> bool {
        let before = self.text.as_bytes()[at.saturating_sub(LINE_END_BYTES)..at].trim_ascii_end();
        matches!(before, [.., letter, b'-'] if letter.is_ascii_alphanumeric() || !letter.is_ascii())
    }

    /// The last place between two words that keeps the segment below its bound, or between two characters.
    fn word_end(&self, limit: usize) -> usize {
        let from = (self.start + self.min).max(self.clear);
        let until = (self.start + self.max).min(limit);
        if from >= until {
            return limit;
        }
        let first = self.text.ceil_char_boundary(from);
        let window = &self.text[first..self.text.floor_char_boundary(until).max(first)];
        let letters = window.char_indices().rev();
        let spaces = letters.filter(|(_, letter)| letter.is_whitespace());
        let mut ends = spaces.map(|(at, letter)| first + at + letter.len_utf8());
        if let Some(end) = ends.find(|end| !self.parts_word(*end)) {
            return end;
        }
        let between = self.text.floor_char_boundary(until);
        if between > from {
            between
        } else {
            self.text.ceil_char_boundary(until)
        }
    }

    fn finish(mut self) -> Vec<Range> {
        let end = self.text.len();
        self.reach(end);
        self.cut(end, end);
        self.done
    }
}

/// Whether a line looks like the start of a table row.
fn starts_row(line: &str) -> bool {
    let content = line.trim_start();
    line.contains('|') || content.starts_with("* - ") || content.starts_with("<tr")
}

/// Whether a line belongs to the row above it: a rule, or a cell of a list table or of HTML.
fn continues_row(line: &str) -> bool {
    let content = line.trim_start();
    let is_item = content.len() < line.len() && content.starts_with("- ");
    is_item || lines::is_rule(line) || ["<td", "<th", "</t"].iter().any(|tag| content.starts_with(tag))
}

fn mark_lines(text: &str, offer: &mut dyn FnMut(Mark, &str)) {
    let mut after_blank = false;
    for (at, line) in lines::of(text) {
        let blank = line.trim_ascii().is_empty();
        let mark = if after_blank && !blank {
            Mark::Block(at)
        } else {
            Mark::Line(at)
        };
        offer(mark, line);
        after_blank = blank;
    }
}

/// Separated values are cut between rows. If a row is too long for that, the next segment resumes inside of it.
fn values_segments(text: &str, mut cutter: Cutter<'_>) -> Vec<Piece> {
    let delimiter = values::delimiter(text);
    let cells = || Cells::new(text, 0, delimiter, Edges::default());
    for cell in cells().filter(|cell| cell.ends_row) {
        cutter.end_row(cell.end);
        cutter.offer(Mark::Line(cell.end));
        cutter.start_row(cell.end);
    }
    let mut cells = cells().peekable();
    let mut column = 0;
    let mut resume = Resume::new(delimiter);
    let with_position = |range: Range| {
        while let Some(cell) = cells.next_if(|cell| cell.end <= range.1) {
            column = if cell.ends_row { 0 } else { column + 1 };
        }
        let is_quoted = cells
            .peek()
            .is_some_and(|cell| cell.is_quoted && (cell.content.0..=cell.content.1).contains(&range.1));
        resume.edges.ends_quoted = is_quoted;
        let inside = Some(Inside::Values(resume));
        resume.column = column;
        resume.edges.starts_quoted = is_quoted;
        Piece { range, inside }
    };
    cutter.finish().into_iter().map(with_position).collect()
}

/// Values of JSON end with a comma or a line outside of strings.
fn mark_values(text: &str, cutter: &mut Cutter<'_>) {
    let mut in_string = false;
    let mut escaped = false;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_string => escaped = true,
            b'"' => in_string = !in_string,
            b',' | b'\n' if !in_string => cutter.offer(Mark::Line(at + 1)),
            _ => {}
        }
    }
}

/// Blocks of Markdown begin after a blank line at the left margin. A listing is cut between its lines, and what comes
/// after the cut knows its fence; a fence that says it holds Markdown fences nothing.
fn markdown_segments(text: &str, mut cutter: Cutter<'_>) -> Vec<Piece> {
    let mut after_blank = false;
    let mut fence: Option<(usize, &str)> = None;
    // A marker may be as long as a line, and is kept once for all segments of its listing.
    let mut listings: Vec<(Range, Arc<str>)> = Vec::new();
    for (at, line) in lines::of(text) {
        let is_closing = fence.is_some_and(|(_, marker)| markdown::closes(line, marker));
        if let Some((from, marker)) = fence.filter(|_| is_closing) {
            listings.push(((from, at + line.len()), Arc::from(marker)));
            fence = None;
            cutter.offer(Mark::Line(at));
            after_blank = false;
            continue;
        }
        let content = line.trim_ascii();
        let at_margin = line.starts_with(|letter: char| !letter.is_ascii_whitespace());
        if fence.is_none() && at_margin && (after_blank || content.starts_with('#')) {
            cutter.offer_line(Mark::Block(at), line);
        } else if fence.is_none() {
            cutter.offer_line(Mark::Line(at), line);
        } else {
            cutter.end_row(at);
            cutter.offer(Mark::Line(at));
        }
        if fence.is_none()
            && let Some((marker, info)) = markdown::fence_of(line)
            && !markdown::is_markdown(info)
        {
            fence = Some((at + line.len(), marker));
        }
        after_blank = content.is_empty();
    }
    // A fence that is never closed fences nothing.
    let listing_at = |at: usize| {
        let next = listings.partition_point(|(range, _)| range.1 <= at);
        listings.get(next).filter(|(range, _)| range.0 <= at)
    };
    let with_fence = |range: Range| Piece {
        range,
        inside: Some(Inside::Listing(markdown::Fences {
            open: listing_at(range.0).map(|(_, marker)| Arc::clone(marker)),
            continues: listing_at(range.1).is_some(),
        })),
    };
    cutter.finish().into_iter().map(with_fence).collect()
}

/// Passages of a page begin and end with tags; tags themselves and what is left out are never cut.
fn page_segments(text: &str, dialect: Dialect, mut cutter: Cutter<'_>) -> Vec<Piece> {
    let outline = Outline::new(text, dialect, None);
    let mut done = 0;
    outline.for_each_markup(&mut |range, begins| {
        mark_text(&text[done..range.0], done, &mut cutter);
        match begins {
            Begins::Passage => cutter.offer(Mark::Block(range.0)),
            Begins::Row => {
                cutter.end_row(range.0);
                cutter.offer(Mark::Block(range.0));
                cutter.start_row(range.0);
            }
            Begins::AfterRow => cutter.end_row(range.0),
            Begins::Nothing => {}
        }
        cutter.offer(Mark::Opaque(range));
        done = range.1;
    });
    mark_text(&text[done..], done, &mut cutter);
    let with_elements = |range: Range| Piece {
        range,
        inside: Some(Inside::Page(outline.around(range.0))),
    };
    cutter.finish().into_iter().map(with_elements).collect()
}

/// Long text between two tags may be cut where its lines end.
fn mark_text(text: &str, start: usize, cutter: &mut Cutter<'_>) {
    for at in memchr::memchr_iter(b'\n', text.as_bytes()) {
        cutter.offer(Mark::Line(start + at + 1));
    }
}

#[cfg(test)]
mod tests;
