//! `AsciiDoc` section titles, code blocks and tables.

use super::{BlockExtent, BlockStart, ProseBlock, is_blank, push_tail};
use crate::parse::PassageWriter;
use crate::parse::lines::{Line, LineReader};
use crate::parse::table::{self, RowBuilder, RowKind};

const TABLE_DELIMITER: &str = "|===";

/// A table between two `|===` lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AsciiDocTable {
    /// The number of columns, once it is known.
    columns: Option<usize>,
    next_row_kind: RowKind,
    column: usize,
}

/// Returns the block that starts on the first line, or on the second if the first holds its attributes.
pub(super) fn block_start(lines: &[Line<'_>], page: &PassageWriter) -> Option<BlockStart> {
    let attributes = Some(lines[0].1.trim_end()).filter(|line| is_attributes(line));
    let markup_lines = 1 + usize::from(attributes.is_some());
    let marker = lines.get(markup_lines - 1)?.1.trim_end();
    if marker.starts_with(TABLE_DELIMITER) {
        let attributes = attributes.unwrap_or_default();
        let block = ProseBlock::AsciiDocTable(AsciiDocTable {
            columns: declared_columns(attributes),
            next_row_kind: match (attributes.contains("noheader"), attributes.contains("header")) {
                (true, _) => RowKind::Data,
                (false, true) => RowKind::Header,
                (false, false) => RowKind::Unmarked,
            },
            column: 0,
        });
        return Some(BlockStart { markup_lines, block });
    }
    let is_run_of = |sign| marker.len() >= 4 && marker.trim_matches(sign).is_empty();
    // A marker of more than four characters directly below text is a title's underline.
    let is_underline = attributes.is_none() && marker.len() > 4 && page.current.has_text();
    let marker = match marker {
        _ if marker.starts_with("```") => "```",
        _ if (is_run_of('-') || is_run_of('.')) && !is_underline => marker,
        _ => return None,
    };
    let block = ProseBlock::Delimited(marker.into());
    Some(BlockStart { markup_lines, block })
}

fn is_attributes(line: &str) -> bool {
    line.starts_with('[') && line.ends_with(']') && !line.contains("] ")
}

/// Returns the number of columns in `cols="1,2"`, `cols="3*"` or `cols=3`.
fn declared_columns(attributes: &str) -> Option<usize> {
    let (_, value) = attributes.split_once("cols=")?;
    let list = match value.strip_prefix(['"', '\'']) {
        Some(quoted) => quoted.split(['"', '\'']).next()?,
        None => value.split([',', ']']).next()?,
    };
    let times = |column: &str| {
        column
            .split_once('*')
            .and_then(|(times, _)| times.trim().parse().ok())
    };
    let counts = list.split([',', ';']).map(|column| times(column).unwrap_or(1));
    Some(
        list.parse()
            .unwrap_or_else(|_| counts.fold(0, usize::saturating_add)),
    )
}

/// Adds a line that is outside any block.
pub(super) fn push_line((start, line): Line<'_>, prose: &mut LineReader, page: &mut PassageWriter) {
    let title = line.trim_start_matches('=');
    let level = line.len() - title.len();
    let is_title = (1..=6).contains(&level) && title.starts_with(' ');
    if !is_title && !is_attributes(line.trim_end()) {
        return prose.push_str(line, start, page);
    }
    prose.finish(page);
    page.end_block();
    if is_title {
        page.current
            .push_str(title.trim_end().trim_end_matches('='), start + level);
        page.end_heading(level);
    }
}

impl AsciiDocTable {
    pub(super) fn read(&mut self, lines: &[Line<'_>], page: &mut PassageWriter) -> BlockExtent {
        let end = lines
            .iter()
            .position(|(_, line)| line.starts_with(TABLE_DELIMITER));
        // A row starts at its first `|`.
        let mut row = (self.column > 0).then(|| RowBuilder::starting_at(self.column));
        for (start, line) in lines[..end.unwrap_or(lines.len())].iter().copied() {
            let mut rest = line;
            let mut cells = 0;
            while let Some(at) = next_cell(rest) {
                let before = strip_cell_format(&rest[..at]);
                page.current.push_str(before, start + line.len() - rest.len());
                row = Some(self.start_cell(row, page));
                rest = &rest[at + 1..];
                cells += 1;
            }
            push_tail((start, line), rest, page);
            // The first row is the first line or, with one cell per line, all cells up to a blank line.
            if self.columns.is_none() && (cells > 1 || is_blank(line)) {
                self.columns = row.as_ref().map(|row| row.next_column() + 1);
            }
        }
        let mut row = row.unwrap_or_default();
        self.column = row.next_column();
        row.end_cell(page);
        if self.is_full(&row) {
            self.column = 0;
        }
        self.end_row(row, page);
        end.map_or(BlockExtent::Open, |end| BlockExtent::Closed(end + 1))
    }

    /// Ends the current cell, and returns the row of the next one.
    fn start_cell(&mut self, row: Option<RowBuilder>, page: &mut PassageWriter) -> RowBuilder {
        let Some(mut row) = row else {
            page.end_block();
            return RowBuilder::default();
        };
        row.end_cell(page);
        if self.is_full(&row) {
            self.end_row(std::mem::take(&mut row), page);
        }
        row
    }

    fn is_full(&self, row: &RowBuilder) -> bool {
        self.columns.is_some_and(|columns| row.next_column() >= columns)
    }

    fn end_row(&mut self, row: RowBuilder, page: &mut PassageWriter) {
        if row.has_text() {
            table::end_row(
                row,
                std::mem::replace(&mut self.next_row_kind, RowKind::Data),
                page,
            );
        }
    }
}

/// Returns the position of the next `|` that is not escaped.
fn next_cell(text: &str) -> Option<usize> {
    let mut bars = text.match_indices('|').map(|(at, _)| at);
    bars.find(|at| !text[..*at].ends_with('\\'))
}

/// Strips the next cell's format specifier, such as the `a` of `a|` or the `^` of `^|`, from the preceding text.
fn strip_cell_format(text: &str) -> &str {
    let (before, format) = text.rsplit_once(' ').unwrap_or(("", text));
    let style = format.trim_start_matches(['<', '^', '>', '.']);
    let is_format = matches!(style, "" | "a" | "d" | "e" | "h" | "l" | "m" | "s");
    if is_format { before } else { text }
}
