//! Parser for text extracted from PDF, Office and mail files, in the form that
//! `anthill_contracts::ports::extractor::ExtractedText` describes.

use super::table::{self, RowBuilder, RowKind};
use super::{PassageWriter, lines};

/// The block in which a segment ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExtractedBlock {
    Paragraph,
    /// A table whose next cell is in this column.
    Table(usize),
}

/// Parses one segment that starts in `block`, and returns the block in which it ends.
pub(super) fn parse(
    text: &str,
    mut block: Option<ExtractedBlock>,
    page: &mut PassageWriter,
) -> Option<ExtractedBlock> {
    for (start, line) in lines::with_offsets(text) {
        let marks = line.len() - line.trim_start_matches('#').len();
        block = match block {
            _ if line.trim().is_empty() => {
                page.end_block();
                page.tables.close();
                None
            }
            None if (1..=6).contains(&marks) && line[marks..].starts_with(' ') => {
                page.current.push_str(&line[marks..], start + marks);
                page.end_heading(marks);
                Some(ExtractedBlock::Paragraph)
            }
            None if line.starts_with("| ") => Some(parse_row(start, line, 0, RowKind::Header, page)),
            Some(ExtractedBlock::Table(column)) => Some(parse_row(start, line, column, RowKind::Data, page)),
            None | Some(ExtractedBlock::Paragraph) => {
                page.current.push_str(line, start);
                Some(ExtractedBlock::Paragraph)
            }
        };
    }
    block
}

/// Parses a row, or the rest of one, starting at `column`.
fn parse_row(
    start: usize,
    line: &str,
    column: usize,
    kind: RowKind,
    page: &mut PassageWriter,
) -> ExtractedBlock {
    let cells = line.strip_prefix('|').filter(|_| column == 0).unwrap_or(line);
    let mut at = start + line.len() - cells.len();
    let mut row = RowBuilder::starting_at(column);
    for cell in cells.split('|') {
        page.current.push_str(cell, at);
        row.end_cell(page);
        at += cell.len() + 1;
    }
    let next = if line.ends_with('\n') {
        0
    } else {
        row.next_column() - 1
    };
    table::end_row(row, kind, page);
    ExtractedBlock::Table(next)
}
