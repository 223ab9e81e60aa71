//! Table handling for all formats. Each row is one passage, which carries its table's header.
//!
//! A header row is also a passage, without a header, so no text is lost if a first row is mistaken for a header.

use std::sync::Arc;

use super::Page;
use crate::parse::header::is_header;
use crate::render::{Builder, CELL_SEPARATOR};

/// Longer headers are truncated.
const HEADER_BYTES_MAX: usize = 4096;

/// Longer column labels are truncated.
const LABEL_BYTES_MAX: usize = 300;

/// Maximum number of columns that are tracked for a header, or for a row that is split across segments.
const COLUMNS_MAX: usize = 1024;

/// Maximum nesting depth of open tables.
const NESTED_MAX: usize = 8;

/// A row under construction.
#[derive(Debug, Default)]
pub(super) struct Row {
    /// The non-empty cells, with their columns.
    cells: Vec<(usize, Cell)>,
    column: usize,
}

#[derive(Debug)]
enum Cell {
    Own(Builder),
    /// The text of a merged cell that starts in another row or column.
    Repeated(Arc<str>),
}

impl Cell {
    fn text(&self) -> &str {
        match self {
            Self::Own(cell) => cell.text(),
            Self::Repeated(text) => text,
        }
    }
}

impl Row {
    /// Starts a row at `column`.
    pub(super) fn at(column: usize) -> Self {
        Self {
            cells: Vec::new(),
            column: column.min(COLUMNS_MAX),
        }
    }

    pub(super) const fn column(&self) -> usize {
        self.column
    }

    /// Takes the current text of `page` as the next cell.
    pub(super) fn end_cell(&mut self, page: &mut Page) {
        let cell = page.current.take_cell();
        self.add(Cell::Own(cell));
    }

    /// Adds a cell that repeats text from another cell. The text may be empty.
    pub(super) fn repeat(&mut self, text: Arc<str>) {
        self.add(Cell::Repeated(text));
    }

    fn add(&mut self, cell: Cell) {
        if !cell.text().is_empty() {
            self.cells.push((self.column, cell));
        }
        self.column += 1;
    }

    /// Whether any cell has text that is not repeated from another cell.
    pub(super) fn has_text(&self) -> bool {
        self.start().is_some()
    }

    /// Returns the text of the last non-empty cell if it is in `column`, otherwise an empty string.
    pub(super) fn text_at(&self, column: usize) -> &str {
        let last = self.cells.last().filter(|(last, _)| *last == column);
        last.map_or("", |(_, cell)| cell.text())
    }

    fn labels(&self) -> Vec<String> {
        let mut labels = Vec::new();
        for (column, cell) in self.cells.iter().take_while(|(column, _)| *column < COLUMNS_MAX) {
            labels.resize(*column, String::new());
            labels.push(shortened(cell.text(), LABEL_BYTES_MAX).to_owned());
        }
        labels
    }

    /// Ends the row as a passage without a header.
    pub(super) fn end(self, page: &mut Page) {
        self.end_under(None, page);
    }

    fn start(&self) -> Option<usize> {
        self.cells.iter().find_map(|(_, cell)| match cell {
            Cell::Own(cell) => cell.start(),
            Cell::Repeated(_) => None,
        })
    }

    fn end_under(self, header: Option<Arc<str>>, page: &mut Page) {
        let Some(start) = self.start() else {
            return;
        };
        let mut last = 0;
        for (column, cell) in self.cells {
            page.current
                .push_unplaced(&CELL_SEPARATOR.repeat(column - last), start);
            match cell {
                Cell::Own(cell) => page.current.append(cell),
                Cell::Repeated(text) => page.current.push_unplaced(&text, start),
            }
            last = column;
        }
        page.work += page.current.text().len() as u64;
        let header = header.filter(|header| **header != *page.current.text());
        page.end_passage(header);
    }
}

/// The open tables, outermost first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Tables(Vec<Table>);

impl Tables {
    /// Opens a table inside the open ones.
    pub(super) fn open(&mut self) {
        if self.0.len() == NESTED_MAX {
            self.0.remove(0);
        }
        self.0.push(Table::default());
    }

    /// Closes the innermost table.
    pub(super) fn close(&mut self) {
        self.0.pop();
    }

    pub(super) const fn is_open(&self) -> bool {
        !self.0.is_empty()
    }

    pub(super) fn has_marked_header(&self) -> bool {
        self.0.last().is_some_and(|table| table.is_marked)
    }

    fn innermost(&mut self) -> &mut Table {
        if !self.is_open() {
            self.open();
        }
        self.0.last_mut().expect("a table was opened")
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Table {
    state: State,
    header: Option<Arc<str>>,
    is_marked: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum State {
    #[default]
    Empty,
    /// One unmarked row has been read. The next row decides whether it is the header.
    FirstRow(Vec<String>),
    /// The labels of the preceding rows, which were marked as a header.
    Header(Vec<String>),
    Body,
}

/// The role of a row, according to its markup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum RowKind {
    /// Consecutive header rows are joined by column.
    Header,
    #[default]
    Data,
    /// Data, or the header if it is the first row and looks like one.
    Unmarked,
}

/// Ends a row of the innermost table.
pub(super) fn end_row(row: Row, kind: RowKind, page: &mut Page) {
    if !row.has_text() {
        return;
    }
    let header = page.tables.innermost().take(&row, kind);
    row.end_under(header, page);
}

impl Table {
    /// Updates the state with the next row, and returns the header that applies to it.
    fn take(&mut self, row: &Row, kind: RowKind) -> Option<Arc<str>> {
        match (std::mem::replace(&mut self.state, State::Body), kind) {
            (above, RowKind::Header) => {
                let labels = match above {
                    State::Header(above) => stacked(above, row.labels()),
                    _ => row.labels(),
                };
                self.state = State::Header(labels);
                self.is_marked = true;
                return None;
            }
            (State::Empty, RowKind::Unmarked) => self.state = State::FirstRow(row.labels()),
            (State::Header(labels), _) => self.header = joined(&labels),
            (State::FirstRow(first), _) if is_header(&first, &row.labels()) => {
                self.header = joined(&first);
            }
            _ => {}
        }
        self.header.clone()
    }
}

/// Joins the labels of two header rows by column.
fn stacked(mut above: Vec<String>, below: Vec<String>) -> Vec<String> {
    above.resize(above.len().max(below.len()), String::new());
    for (upper, lower) in above.iter_mut().zip(below) {
        if *upper != lower && !lower.is_empty() {
            let both = format!("{upper} {lower}");
            shortened(both.trim_start(), LABEL_BYTES_MAX).clone_into(upper);
        }
    }
    above
}

fn joined(labels: &[String]) -> Option<Arc<str>> {
    let header = labels.join(CELL_SEPARATOR);
    let header = shortened(header.trim_start(), HEADER_BYTES_MAX);
    header.contains(char::is_alphanumeric).then(|| header.into())
}

fn shortened(text: &str, bytes_max: usize) -> &str {
    text[..text.floor_char_boundary(bytes_max)].trim_end()
}

#[cfg(test)]
mod tests;
