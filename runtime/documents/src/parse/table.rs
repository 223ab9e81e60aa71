//! Table handling for all formats. Each row is one passage, which carries its table's header.
//!
//! A header row is also a passage, without a header, so no text is lost if a first row is mistaken for a header.

use std::sync::Arc;

use super::PassageWriter;
use crate::parse::header::is_header;
use crate::render::{CELL_SEPARATOR, RenderedBlockBuilder};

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
pub(super) struct RowBuilder {
    /// The non-empty cells, with their columns.
    cells: Vec<(usize, RowCell)>,
    next_column: usize,
}

#[derive(Debug)]
enum RowCell {
    Source(RenderedBlockBuilder),
    /// The text of a merged cell that starts in another row or column.
    Repeated(Arc<str>),
}

impl RowCell {
    fn text(&self) -> &str {
        match self {
            Self::Source(cell) => cell.text(),
            Self::Repeated(text) => text,
        }
    }
}

impl RowBuilder {
    /// Starts a row at `column`.
    pub(super) fn starting_at(column: usize) -> Self {
        Self {
            cells: Vec::new(),
            next_column: column.min(COLUMNS_MAX),
        }
    }

    pub(super) const fn next_column(&self) -> usize {
        self.next_column
    }

    /// Takes the current text of `page` as the next cell.
    pub(super) fn end_cell(&mut self, page: &mut PassageWriter) {
        let cell = page.current.take_cell();
        self.add(RowCell::Source(cell));
    }

    /// Adds a cell that repeats text from another cell. The text may be empty.
    pub(super) fn push_repeated(&mut self, text: Arc<str>) {
        self.add(RowCell::Repeated(text));
    }

    fn add(&mut self, cell: RowCell) {
        if !cell.text().is_empty() {
            self.cells.push((self.next_column, cell));
        }
        self.next_column += 1;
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
            labels.push(truncate(cell.text(), LABEL_BYTES_MAX).to_owned());
        }
        labels
    }

    /// Ends the row as a passage without a header.
    pub(super) fn end(self, page: &mut PassageWriter) {
        self.end_with_header(None, page);
    }

    fn start(&self) -> Option<usize> {
        self.cells.iter().find_map(|(_, cell)| match cell {
            RowCell::Source(cell) => cell.start(),
            RowCell::Repeated(_) => None,
        })
    }

    fn end_with_header(self, header: Option<Arc<str>>, page: &mut PassageWriter) {
        let Some(start) = self.start() else {
            return;
        };
        let mut last = 0;
        for (column, cell) in self.cells {
            page.current
                .push_synthetic(&CELL_SEPARATOR.repeat(column - last), start);
            match cell {
                RowCell::Source(cell) => page.current.append(cell),
                RowCell::Repeated(text) => page.current.push_synthetic(&text, start),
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
pub(crate) struct TableStack(Vec<OpenTable>);

impl TableStack {
    pub(super) fn open(&mut self) {
        if self.0.len() == NESTED_MAX {
            self.0.remove(0);
        }
        self.0.push(OpenTable::default());
    }

    pub(super) fn close(&mut self) {
        self.0.pop();
    }

    pub(super) const fn is_open(&self) -> bool {
        !self.0.is_empty()
    }

    pub(super) fn has_marked_header(&self) -> bool {
        self.0.last().is_some_and(|table| table.has_marked_header)
    }

    fn innermost(&mut self) -> &mut OpenTable {
        if !self.is_open() {
            self.open();
        }
        self.0.last_mut().expect("a table was opened")
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct OpenTable {
    state: HeaderState,
    header: Option<Arc<str>>,
    has_marked_header: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum HeaderState {
    #[default]
    Empty,
    /// The first row has been read, and its markup does not say whether it is a header. The next row decides that.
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
pub(super) fn end_row(row: RowBuilder, kind: RowKind, page: &mut PassageWriter) {
    if !row.has_text() {
        return;
    }
    let header = page.tables.innermost().header_for_next_row(&row, kind);
    row.end_with_header(header, page);
}

impl OpenTable {
    /// Updates the state with the next row, and returns the header that applies to it.
    fn header_for_next_row(&mut self, row: &RowBuilder, kind: RowKind) -> Option<Arc<str>> {
        match (std::mem::replace(&mut self.state, HeaderState::Body), kind) {
            (above, RowKind::Header) => {
                let labels = match above {
                    HeaderState::Header(above) => merge_labels(above, row.labels()),
                    _ => row.labels(),
                };
                self.state = HeaderState::Header(labels);
                self.has_marked_header = true;
                return None;
            }
            (HeaderState::Empty, RowKind::Unmarked) => self.state = HeaderState::FirstRow(row.labels()),
            (HeaderState::Header(labels), _) => self.header = join_labels(&labels),
            (HeaderState::FirstRow(first), _) if is_header(&first, &row.labels()) => {
                self.header = join_labels(&first);
            }
            _ => {}
        }
        self.header.clone()
    }
}

/// Joins the labels of two header rows by column.
fn merge_labels(mut above: Vec<String>, below: Vec<String>) -> Vec<String> {
    above.resize(above.len().max(below.len()), String::new());
    for (upper, lower) in above.iter_mut().zip(below) {
        if *upper != lower && !lower.is_empty() {
            let both = format!("{upper} {lower}");
            truncate(both.trim_start(), LABEL_BYTES_MAX).clone_into(upper);
        }
    }
    above
}

fn join_labels(labels: &[String]) -> Option<Arc<str>> {
    let header = labels.join(CELL_SEPARATOR);
    let header = truncate(header.trim_start(), HEADER_BYTES_MAX);
    header.contains(char::is_alphanumeric).then(|| header.into())
}

fn truncate(text: &str, bytes_max: usize) -> &str {
    text[..text.floor_char_boundary(bytes_max)].trim_end()
}

#[cfg(test)]
mod tests;
