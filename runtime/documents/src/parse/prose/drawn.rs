//! Tables drawn in plain text, either with bars (Markdown, Org, SQL shells, reStructuredText grids) or with horizontal
//! rules that mark the columns (reStructuredText simple tables).

use std::sync::Arc;

use super::{BlockExtent, BlockStart, ProseBlock, is_blank};
use crate::parse::PassageWriter;
use crate::parse::lines::{self, Line};
use crate::parse::table::{self, RowBuilder, RowKind};

/// The characters that separate cells.
const BARS: [char; 3] = ['|', '\u{2502}', '\u{2503}'];

const HEADER_LINES_MAX: usize = 4;

/// Maximum number of columns in a table without bars.
const RULED_COLUMNS_MAX: usize = 64;

/// Maximum number of lines that are inspected to recognize a grid table.
const GRID_LINES_MAX: usize = 40;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DrawnTable {
    /// The character position of each column after the first. Empty for a table with bars.
    column_starts: Arc<[usize]>,
    /// Whether the table starts with a horizontal rule. If so, its cells may wrap, and a table without bars also ends
    /// with a rule.
    is_framed: bool,
    /// Number of header lines that remain to be read.
    header_lines: usize,
    /// Whether horizontal rules separate all rows, as in a reStructuredText grid table.
    is_grid: bool,
}

/// Returns the table that starts on the first line.
pub(super) fn block_start(lines: &[Line<'_>]) -> Option<BlockStart> {
    let first = lines[0].1;
    let second = lines.get(1)?.1;
    let is_framed = lines::is_rule(first);
    let (rule, row) = if is_framed {
        (first, second)
    } else {
        (second, first)
    };
    let has_bars = if lines::is_rule(rule) {
        row.contains(BARS) && rule.contains(|sign: char| !matches!(sign, '-' | '=') && !sign.is_whitespace())
    } else {
        is_between_bars(first) && is_between_bars(second)
    };
    let columns = if has_bars {
        Vec::new()
    } else {
        ruled_columns(rule)?
    };
    let mut table = DrawnTable {
        column_starts: columns.into(),
        is_framed,
        header_lines: 0,
        is_grid: first.trim_start().starts_with("+-") && is_grid(lines),
    };
    if lines::is_rule(row) || table.split_cells((0, row))?.len() < 2 {
        return None;
    }
    let body = &lines[usize::from(is_framed)..];
    table.header_lines = table.count_header_lines(body);
    Some(BlockStart {
        markup_lines: usize::from(is_framed),
        block: ProseBlock::Drawn(table),
    })
}

/// Whether a framed table has more horizontal rules than the three that a database client draws.
fn is_grid(lines: &[Line<'_>]) -> bool {
    let table = lines
        .iter()
        .take(GRID_LINES_MAX)
        .take_while(|(_, line)| line.trim_start().starts_with(['+', '|']));
    table.filter(|(_, line)| lines::is_rule(line)).count() > 3
}

fn is_between_bars(line: &str) -> bool {
    let content = line.trim();
    content.starts_with(BARS) && content.ends_with(BARS) && content.matches(BARS).count() > 2
}

/// Returns the start of each column but the first, given a horizontal rule such as `====  ======`.
fn ruled_columns(rule: &str) -> Option<Vec<usize>> {
    let is_run = |run: &str| run.len() >= 2 && run.trim_matches(['=', '-']).is_empty();
    if !rule.is_ascii() || !rule.split_whitespace().all(is_run) {
        return None;
    }
    let bytes = rule.trim_end().as_bytes();
    let starts = (0..bytes.len()).filter(|at| bytes[*at] != b' ' && (*at == 0 || bytes[at - 1] == b' '));
    let columns: Vec<usize> = starts.skip(1).collect();
    (1..RULED_COLUMNS_MAX).contains(&columns.len()).then_some(columns)
}

impl DrawnTable {
    /// Counts the lines above the horizontal rule that ends the header. In a framed table, that rule must use `=`.
    fn count_header_lines(&self, lines: &[Line<'_>]) -> usize {
        let in_table = |(_, line): &&Line<'_>| lines::is_rule(line) || self.split_cells((0, line)).is_some();
        let top: Vec<&str> = lines
            .iter()
            .take(HEADER_LINES_MAX + 2)
            .take_while(in_table)
            .map(|(_, line)| *line)
            .collect();
        let ends_header = |line: &&str| lines::is_rule(line) && (!self.is_framed || line.contains('='));
        let count = top.iter().position(ends_header);
        count.filter(|count| count + 1 < top.len()).unwrap_or(0)
    }

    /// Returns the kind of the next row. A reStructuredText table always marks its header.
    fn next_row_kind(&self) -> RowKind {
        match self.header_lines {
            1.. => RowKind::Header,
            0 if self.column_starts.is_empty() && !self.is_grid => RowKind::Unmarked,
            0 => RowKind::Data,
        }
    }

    /// Splits a line into cells. Returns `None` if it is not a row of this table.
    fn split_cells<'a>(&self, (start, line): Line<'a>) -> Option<Vec<Line<'a>>> {
        let line = line.trim_end();
        if self.column_starts.is_empty() {
            return line.contains(BARS).then(|| split_at_bars((start, line)));
        }
        let mut cells = Vec::new();
        let mut from = 0;
        let positions = line.char_indices().enumerate();
        for (_, (at, _)) in positions.filter(|(number, _)| self.column_starts.binary_search(number).is_ok()) {
            cells.push((
                start + from,
                Some(&line[from..at]).filter(|cell| cell.ends_with(' '))?,
            ));
            from = at;
        }
        cells.push((start + from, &line[from..]));
        (!line.is_empty()).then_some(cells)
    }

    pub(super) fn read(&mut self, lines: &[Line<'_>], page: &mut PassageWriter) -> BlockExtent {
        let mut pending = PendingRow::default();
        let mut extent = BlockExtent::Open;
        let mut is_after_rule = false;
        for (number, line) in lines.iter().copied().enumerate() {
            let is_rule = lines::is_rule(line.1);
            let is_gap =
                is_blank(line.1) && self.is_framed && !self.column_starts.is_empty() && !is_after_rule;
            if is_rule {
                pending.end(page);
            } else if let Some(cells) = self.split_cells(line) {
                if !self.is_framed || !pending.continue_with(&cells) {
                    pending.end(page);
                    pending.kind = self.next_row_kind();
                    pending.cells = cells.into_iter().map(|cell| vec![cell]).collect();
                }
            } else if !is_gap {
                extent = BlockExtent::Closed(number);
                break;
            }
            is_after_rule = is_rule;
            self.header_lines = self.header_lines.saturating_sub(1);
        }
        pending.end(page);
        extent
    }
}

fn split_at_bars((start, line): Line<'_>) -> Vec<Line<'_>> {
    let inner = line.trim_start();
    let inner = inner.strip_prefix(BARS).unwrap_or(inner);
    let mut at = start + line.len() - inner.len();
    let mut cells = Vec::new();
    for cell in inner.split_inclusive(BARS) {
        cells.push((at, cell.strip_suffix(BARS).unwrap_or(cell)));
        at += cell.len();
    }
    cells
}

/// A row whose last cell may continue on the next line.
#[derive(Default)]
struct PendingRow<'a> {
    cells: Vec<Vec<Line<'a>>>,
    kind: RowKind,
}

impl<'a> PendingRow<'a> {
    /// Adds a line if it continues only the last cell, and returns whether it was consumed. Other cells cannot be
    /// continued, because a passage's text must be in file order.
    fn continue_with(&mut self, cells: &[Line<'a>]) -> bool {
        let Some(column) = cells.iter().position(|(_, cell)| !is_blank(cell)) else {
            return true;
        };
        let is_last = column > 0 && column + 1 == self.cells.len() && column + 1 == cells.len();
        if is_last {
            self.cells[column].push(cells[column]);
        }
        is_last
    }

    fn end(&mut self, page: &mut PassageWriter) {
        let mut row = RowBuilder::default();
        for cell in self.cells.drain(..) {
            for (start, line) in cell {
                page.current.push_line_end((start, start));
                page.current.push_str(line, start);
            }
            row.end_cell(page);
        }
        table::end_row(row, self.kind, page);
    }
}
