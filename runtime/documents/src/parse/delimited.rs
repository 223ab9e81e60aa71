//! Parser for delimiter-separated values: CSV, TSV and their variants.
//!
//! The `csv` crate is not used, because every character must map to its source offset, and a stray quotation mark must
//! not swallow the rest of the file.

use super::PassageWriter;
use super::fields::{blob_placeholder, is_blob};
use super::table::{self, RowBuilder, RowKind};

mod cells;
mod layout;

pub(crate) use self::cells::{CsvCell, CsvCells, QuotedEdges};
pub(crate) use self::layout::{DELIMITERS, declared_delimiter, detect_delimiter};

/// The parser state at the start of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CsvResumeState {
    pub(crate) delimiter: u8,
    /// The column of the segment's first cell.
    pub(crate) column: usize,
    pub(crate) edges: QuotedEdges,
}

impl CsvResumeState {
    /// Returns the state at the start of a row.
    pub(crate) fn new(delimiter: u8) -> Self {
        Self {
            delimiter,
            column: 0,
            edges: QuotedEdges::default(),
        }
    }
}

pub(super) fn parse(text: &str, resume: Option<CsvResumeState>, page: &mut PassageWriter) {
    let resume = resume.unwrap_or_else(|| CsvResumeState::new(detect_delimiter(text)));
    let mut start = 0;
    let mut table_start = 0;
    let mut header_end = 0;
    if !page.tables.is_open() {
        start = declared_delimiter(text).map_or(0, |(_, length)| length);
        (table_start, header_end) = layout::table_start(text, start, resume.delimiter);
    }
    let mut row = RowBuilder::starting_at(resume.column);
    for cell in CsvCells::new(text, start, resume.delimiter, resume.edges) {
        write_cell(text, &cell, page);
        row.end_cell(page);
        if cell.ends_row && cell.start < table_start {
            std::mem::take(&mut row).end(page);
        } else if cell.ends_row {
            let kind = if cell.start < header_end {
                RowKind::Header
            } else {
                RowKind::Unmarked
            };
            table::end_row(std::mem::take(&mut row), kind, page);
        }
    }
}

fn write_cell(text: &str, cell: &CsvCell, page: &mut PassageWriter) {
    let (start, end) = cell.content;
    let content = &text[start..end];
    if is_blob(content.trim()) {
        for (letter, place) in blob_placeholder(content, start) {
            page.current.push(letter, place);
        }
        return;
    }
    if cell.is_quoted {
        page.current.mark_inline(cell.raw);
    }
    let mut letters = content.char_indices().peekable();
    while let Some((at, letter)) = letters.next() {
        // Skip an ANSI colour code, which ends with a letter.
        if letter == '\u{1b}' && letters.next_if(|(_, next)| *next == '[').is_some() {
            letters.find(|(_, next)| !next.is_ascii_digit() && *next != ';');
            continue;
        }
        let is_escape =
            |(_, next): &(usize, char)| cell.is_quoted && matches!(letter, '"' | '\\') && *next == '"';
        match letters.next_if(is_escape) {
            Some(_) => page.current.push('"', (start + at, start + at + 2)),
            None => page
                .current
                .push(letter, (start + at, start + at + letter.len_utf8())),
        }
    }
}

#[cfg(test)]
mod tests;
