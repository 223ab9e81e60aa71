//! Parser for text extracted from PDF, Office and mail files, in the form that
//! `anthill_contracts::ports::extractor::Extracted` describes.

use super::table::{self, Row, RowKind};
use super::{Page, lines};

/// The block in which a segment ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Block {
    Paragraph,
    /// A table whose next cell is in this column.
    Table(usize),
}

/// Parses one segment that starts in `block`, and returns the block in which it ends.
pub(super) fn parse(text: &str, mut block: Option<Block>, page: &mut Page) -> Option<Block> {
    for (start, line) in lines::of(text) {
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
                Some(Block::Paragraph)
            }
            None if line.starts_with("| ") => Some(row(start, line, 0, RowKind::Header, page)),
            Some(Block::Table(column)) => Some(row(start, line, column, RowKind::Data, page)),
            None | Some(Block::Paragraph) => {
                page.current.push_str(line, start);
                Some(Block::Paragraph)
            }
        };
    }
    block
}

/// Parses a row, or the rest of one, starting at `column`.
fn row(start: usize, line: &str, column: usize, kind: RowKind, page: &mut Page) -> Block {
    let cells = line.strip_prefix('|').filter(|_| column == 0).unwrap_or(line);
    let mut at = start + line.len() - cells.len();
    let mut row = Row::at(column);
    for cell in cells.split('|') {
        page.current.push_str(cell, at);
        row.end_cell(page);
        at += cell.len() + 1;
    }
    let next = if line.ends_with('\n') { 0 } else { row.column() - 1 };
    table::end_row(row, kind, page);
    Block::Table(next)
}
