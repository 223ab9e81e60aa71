//! Splits long documents into segments.
//!
//! Each segment is parsed independently, so reading a file of any length needs memory for only one segment. A segment
//! preferably ends between paragraphs, otherwise between lines, otherwise between words. A table row that fits into a
//! segment is never split. Content that has no passages and cannot be split (a script, an image inside a tag) may be
//! left out between two segments.

use std::sync::Arc;

use super::format::InputFormat;
use super::parse::delimited::{self, CsvCells, CsvResumeState, QuotedEdges};
use super::parse::html::{MarkupBoundary, MarkupDialect, MarkupOutline};
use super::parse::{OpenConstruct, lines, markdown};
use super::render::TextRange;

/// Number of bytes before a split point that are checked for a hyphen at the end of a line.
const LINE_END_BYTES: usize = 8;

/// A segment's range and the construct that is open at its start. The construct is set only for formats whose
/// parser does not track it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SegmentBounds {
    pub(super) range: TextRange,
    pub(super) open_construct: Option<OpenConstruct>,
}

/// A candidate split point. Candidates must be offered in ascending order of their start.
#[derive(Clone, Copy)]
enum SplitPoint {
    /// A paragraph boundary.
    Block(usize),
    Line(usize),
    /// A range that must not be split. It has no passages, so it can be left out.
    Opaque(TextRange),
}

/// Splits a text into segments of about `chunk` bytes, and at most 25% more.
pub(super) fn segments(format: InputFormat, text: &str, chunk: usize) -> Vec<SegmentBounds> {
    let mut cutter = Splitter::new(text, chunk);
    if text.len() <= cutter.max {
        return vec![SegmentBounds {
            range: (0, text.len()),
            open_construct: None,
        }];
    }
    match format {
        InputFormat::Markdown | InputFormat::Mdx => markdown_segments(text, cutter),
        InputFormat::Html => markup_segments(text, MarkupDialect::Html, cutter),
        InputFormat::Component => markup_segments(text, MarkupDialect::Component, cutter),
        InputFormat::Xml => markup_segments(text, MarkupDialect::Xml, cutter),
        InputFormat::Json => {
            offer_json_splits(text, &mut cutter);
            without_context(cutter.finish())
        }
        InputFormat::Table => csv_segments(text, cutter),
        InputFormat::Text | InputFormat::AsciiDoc | InputFormat::Extracted => {
            offer_line_splits(text, &mut |mark, line| cutter.offer_line(mark, line));
            without_context(cutter.finish())
        }
        InputFormat::Source(_)
        | InputFormat::Settings(_)
        | InputFormat::Subtitles
        | InputFormat::Log
        | InputFormat::Listing => {
            offer_line_splits(text, &mut |mark, _| cutter.offer(mark));
            without_context(cutter.finish())
        }
    }
}

fn without_context(ranges: Vec<TextRange>) -> Vec<SegmentBounds> {
    ranges
        .into_iter()
        .map(|range| SegmentBounds {
            range,
            open_construct: None,
        })
        .collect()
}

struct Splitter<'a> {
    text: &'a str,
    chunk: usize,
    min: usize,
    max: usize,
    start: usize,
    block: Option<usize>,
    line: Option<usize>,
    /// The start of the open table row, if it is after the start of the current segment.
    row: Option<usize>,
    /// End of the last `SplitPoint::Opaque` range. The search for a word boundary starts no earlier than this.
    opaque_end: usize,
    segments: Vec<TextRange>,
}

impl<'a> Splitter<'a> {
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
            opaque_end: 0,
            segments: Vec::new(),
        }
    }

    fn offer(&mut self, mark: SplitPoint) {
        match mark {
            SplitPoint::Block(at) => {
                // A row this large is page layout, so allow splits between its paragraphs.
                self.row.take_if(|row| at - *row >= self.chunk);
                self.split_until(at);
                if self.row.is_some() {
                    return;
                }
                if at - self.start >= self.chunk {
                    self.split_at(at, at);
                } else if at - self.start >= self.min {
                    self.block = Some(at);
                }
            }
            SplitPoint::Line(at) => {
                self.split_until(at);
                if self.row.is_none() && at - self.start >= self.min && !self.splits_word(at) {
                    self.line = Some(at);
                }
            }
            SplitPoint::Opaque((from, until)) => {
                self.offer(SplitPoint::Line(from));
                if let Some(row) = self.row.filter(|_| until - self.start > self.max) {
                    self.split_at(row, row);
                }
                if until - self.start > self.max {
                    self.split_at(from, until);
                } else {
                    self.opaque_end = until;
                    self.offer(SplitPoint::Line(until));
                }
            }
        }
    }

    /// Offers the start of a line, which may be a table row. A horizontal rule stays with the row above it.
    fn offer_line(&mut self, mark: SplitPoint, line: &str) {
        let (SplitPoint::Block(at) | SplitPoint::Line(at) | SplitPoint::Opaque((at, _))) = mark;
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
        self.row = Some(at).filter(|at| *at > self.start && !self.splits_word(*at));
    }

    fn end_row(&mut self, at: usize) {
        if self.row.is_some() {
            self.split_until(at);
            self.row = None;
        }
    }

    /// Emits segments until the remaining text before `at` fits into a single segment.
    fn split_until(&mut self, at: usize) {
        while at - self.start > self.max {
            let place = self
                .block
                .or(self.row)
                .or(self.line)
                .unwrap_or_else(|| self.word_end(at));
            self.split_at(place, place);
        }
    }

    fn split_at(&mut self, end: usize, next: usize) {
        if end > self.start {
            self.segments.push((self.start, end));
        }
        self.start = next;
        self.block = None;
        self.line = None;
        self.row.take_if(|row| *row <= next);
    }

    /// Whether a split at `at` would divide a word that is hyphenated at the end of a line.
    fn splits_word(&self, at: usize) -> bool {
        let before = self.text.as_bytes()[at.saturating_sub(LINE_END_BYTES)..at].trim_ascii_end();
        matches!(before, [.., letter, b'-'] if letter.is_ascii_alphanumeric() || !letter.is_ascii())
    }

    /// Returns the last word boundary within the segment's size limit, or a character boundary if there is none.
    fn word_end(&self, limit: usize) -> usize {
        let from = (self.start + self.min).max(self.opaque_end);
        let until = (self.start + self.max).min(limit);
        if from >= until {
            return limit;
        }
        let first = self.text.ceil_char_boundary(from);
        let window = &self.text[first..self.text.floor_char_boundary(until).max(first)];
        let letters = window.char_indices().rev();
        let spaces = letters.filter(|(_, letter)| letter.is_whitespace());
        let mut ends = spaces.map(|(at, letter)| first + at + letter.len_utf8());
        if let Some(end) = ends.find(|end| !self.splits_word(*end)) {
            return end;
        }
        let between = self.text.floor_char_boundary(until);
        if between > from {
            between
        } else {
            self.text.ceil_char_boundary(until)
        }
    }

    fn finish(mut self) -> Vec<TextRange> {
        let end = self.text.len();
        self.split_until(end);
        self.split_at(end, end);
        self.segments
    }
}

/// Whether a line looks like the start of a table row.
fn starts_row(line: &str) -> bool {
    let content = line.trim_start();
    line.contains('|') || content.starts_with("* - ") || content.starts_with("<tr")
}

/// Whether a line belongs to the row above it: a horizontal rule, or a cell of a list table or HTML table.
fn continues_row(line: &str) -> bool {
    let content = line.trim_start();
    let is_item = content.len() < line.len() && content.starts_with("- ");
    is_item || lines::is_rule(line) || ["<td", "<th", "</t"].iter().any(|tag| content.starts_with(tag))
}

fn offer_line_splits(text: &str, offer: &mut dyn FnMut(SplitPoint, &str)) {
    let mut after_blank = false;
    for (at, line) in lines::with_offsets(text) {
        let blank = line.trim_ascii().is_empty();
        let mark = if after_blank && !blank {
            SplitPoint::Block(at)
        } else {
            SplitPoint::Line(at)
        };
        offer(mark, line);
        after_blank = blank;
    }
}

/// Splits delimiter-separated values between rows. If a row is too long, the next segment resumes inside it.
fn csv_segments(text: &str, mut cutter: Splitter<'_>) -> Vec<SegmentBounds> {
    let delimiter = delimited::detect_delimiter(text);
    let cells = || CsvCells::new(text, 0, delimiter, QuotedEdges::default());
    for cell in cells().filter(|cell| cell.ends_row) {
        cutter.end_row(cell.end);
        cutter.offer(SplitPoint::Line(cell.end));
        cutter.start_row(cell.end);
    }
    let mut cells = cells().peekable();
    let mut column = 0;
    let mut resume = CsvResumeState::new(delimiter);
    let with_position = |range: TextRange| {
        while let Some(cell) = cells.next_if(|cell| cell.end <= range.1) {
            column = if cell.ends_row { 0 } else { column + 1 };
        }
        let is_quoted = cells
            .peek()
            .is_some_and(|cell| cell.is_quoted && (cell.content.0..=cell.content.1).contains(&range.1));
        resume.edges.ends_quoted = is_quoted;
        let open_construct = Some(OpenConstruct::Csv(resume));
        resume.column = column;
        resume.edges.starts_quoted = is_quoted;
        SegmentBounds {
            range,
            open_construct,
        }
    };
    cutter.finish().into_iter().map(with_position).collect()
}

/// Offers a split after each comma and newline outside JSON strings.
fn offer_json_splits(text: &str, cutter: &mut Splitter<'_>) {
    let mut in_string = false;
    let mut escaped = false;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_string => escaped = true,
            b'"' => in_string = !in_string,
            b',' | b'\n' if !in_string => cutter.offer(SplitPoint::Line(at + 1)),
            _ => {}
        }
    }
}

/// Splits Markdown between blocks, which start at the left margin after a blank line. A fenced code block is split
/// between lines, and the next segment records its fence. A fence whose language is Markdown is ignored.
fn markdown_segments(text: &str, mut cutter: Splitter<'_>) -> Vec<SegmentBounds> {
    let mut after_blank = false;
    let mut fence: Option<(usize, &str)> = None;
    // A fence marker can be arbitrarily long, so all segments of a code block share one copy.
    let mut listings: Vec<(TextRange, Arc<str>)> = Vec::new();
    for (at, line) in lines::with_offsets(text) {
        let is_closing = fence.is_some_and(|(_, marker)| markdown::closes_fence(line, marker));
        if let Some((from, marker)) = fence.filter(|_| is_closing) {
            listings.push(((from, at + line.len()), Arc::from(marker)));
            fence = None;
            cutter.offer(SplitPoint::Line(at));
            after_blank = false;
            continue;
        }
        let content = line.trim_ascii();
        let at_margin = line.starts_with(|letter: char| !letter.is_ascii_whitespace());
        if fence.is_none() && at_margin && (after_blank || content.starts_with('#')) {
            cutter.offer_line(SplitPoint::Block(at), line);
        } else if fence.is_none() {
            cutter.offer_line(SplitPoint::Line(at), line);
        } else {
            cutter.end_row(at);
            cutter.offer(SplitPoint::Line(at));
        }
        if fence.is_none()
            && let Some((marker, info)) = markdown::parse_fence(line)
            && !markdown::is_markdown(info)
        {
            fence = Some((at + line.len(), marker));
        }
        after_blank = content.is_empty();
    }
    // An unclosed fence is ignored.
    let listing_at = |at: usize| {
        let next = listings.partition_point(|(range, _)| range.1 <= at);
        listings.get(next).filter(|(range, _)| range.0 <= at)
    };
    let with_fence = |range: TextRange| SegmentBounds {
        range,
        open_construct: Some(OpenConstruct::CodeFence(markdown::OpenFences {
            open: listing_at(range.0).map(|(_, marker)| Arc::clone(marker)),
            continues: listing_at(range.1).is_some(),
        })),
    };
    cutter.finish().into_iter().map(with_fence).collect()
}

/// Splits HTML or XML at the tags that delimit passages. Tags and omitted content are never split.
fn markup_segments(text: &str, dialect: MarkupDialect, mut cutter: Splitter<'_>) -> Vec<SegmentBounds> {
    let outline = MarkupOutline::new(text, dialect, None);
    let mut done = 0;
    outline.for_each_markup(&mut |range, begins| {
        offer_text_splits(&text[done..range.0], done, &mut cutter);
        match begins {
            MarkupBoundary::Passage => cutter.offer(SplitPoint::Block(range.0)),
            MarkupBoundary::Row => {
                cutter.end_row(range.0);
                cutter.offer(SplitPoint::Block(range.0));
                cutter.start_row(range.0);
            }
            MarkupBoundary::AfterRow => cutter.end_row(range.0),
            MarkupBoundary::Nothing => {}
        }
        cutter.offer(SplitPoint::Opaque(range));
        done = range.1;
    });
    offer_text_splits(&text[done..], done, &mut cutter);
    let with_elements = |range: TextRange| SegmentBounds {
        range,
        open_construct: Some(OpenConstruct::Markup(outline.context_at(range.0))),
    };
    cutter.finish().into_iter().map(with_elements).collect()
}

/// Offers a split at each line end in the text between two tags.
fn offer_text_splits(text: &str, start: usize, cutter: &mut Splitter<'_>) {
    for at in memchr::memchr_iter(b'\n', text.as_bytes()) {
        cutter.offer(SplitPoint::Line(start + at + 1));
    }
}

#[cfg(test)]
mod tests;
