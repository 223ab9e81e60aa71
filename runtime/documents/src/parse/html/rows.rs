//! Table rows in HTML, `DocBook` and DITA. A row that is only page layout is not data, so its cells are read as prose.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::element::{CellSpan, ElementKind, ends_row, is_cell};
use super::outline::{MarkupItem, MarkupItemKind, MarkupOutline};
use crate::parse::PassageWriter;
use crate::parse::table::{self, RowBuilder, RowKind};

/// In a table without a marked header, a cell larger than this is treated as page layout rather than data.
const CELL_BYTES_MAX: usize = 500;

/// Merged cells are only tracked in this many leading columns.
const MERGED_COLUMNS_MAX: usize = 64;

/// Maximum number of bytes from merged cells that are repeated in one data row.
const REPEATED_BYTES_MAX: usize = 200;

/// The cells that span into the following rows, keyed by column. Each has its text and its number of remaining rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MergedCells(BTreeMap<usize, (Arc<str>, u16)>);

/// A summary of a row's cells, used to classify the row.
#[derive(Default)]
struct RowSummary {
    cells: usize,
    header_cells: usize,
    /// Whether a `<td>` has text.
    has_data: bool,
    content: RowContent,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum RowContent {
    #[default]
    Values,
    /// Code, a long paragraph, or several paragraphs in one cell.
    Prose,
    /// Headings or tables.
    Layout,
}

impl RowSummary {
    /// Summarizes the items that follow a row's start tag, up to the end of the row.
    fn from_items(items: &[MarkupItem], outline: &MarkupOutline<'_>) -> Self {
        let mut survey = Self::default();
        let mut is_header = false;
        let mut bytes = 0;
        let mut is_parted = false;
        for item in items {
            match &item.kind {
                MarkupItemKind::Open(name) if &**name == "table" => {
                    return survey.with_content(RowContent::Layout);
                }
                MarkupItemKind::Open(name) | MarkupItemKind::Close(name) if ends_row(name) => break,
                MarkupItemKind::Open(name) if is_cell(name) => {
                    is_header = &**name == "th";
                    bytes = 0;
                    is_parted = false;
                    survey.cells += 1;
                    survey.header_cells += usize::from(is_header);
                }
                MarkupItemKind::Open(name) => match ElementKind::from_name(name) {
                    ElementKind::Heading if !is_header => return survey.with_content(RowContent::Layout),
                    ElementKind::Preformatted => survey = survey.with_content(RowContent::Prose),
                    element => is_parted |= bytes > 0 && element == ElementKind::Block,
                },
                MarkupItemKind::Text if outline.is_shown(outline.placement(item)) => {
                    bytes += item.range.1 - item.range.0;
                    survey.has_data |= !is_header && !is_blank(&outline.text()[item.range.0..item.range.1]);
                    if is_parted || bytes > CELL_BYTES_MAX {
                        survey = survey.with_content(RowContent::Prose);
                    }
                }
                _ => {}
            }
        }
        survey
    }

    fn with_content(mut self, holds: RowContent) -> Self {
        self.content = self.content.max(holds);
        self
    }
}

fn is_blank(text: &str) -> bool {
    text.split("&nbsp;").all(|part| part.trim().is_empty())
}

/// A data row that is being parsed.
pub(super) struct OpenRow {
    row: RowBuilder,
    kind: RowKind,
    open_cell_span: Option<CellSpan>,
    /// Merged cells that span into this row from the rows above.
    above: MergedCells,
    repeated_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TableSection {
    Head,
    Body,
}

impl OpenRow {
    /// Starts a row, given the items after its start tag. Returns `None` if the row is page layout.
    pub(super) fn start(
        items: &[MarkupItem],
        outline: &MarkupOutline<'_>,
        section: TableSection,
        page: &mut PassageWriter,
    ) -> Option<Self> {
        let survey = RowSummary::from_items(items, outline);
        let above = std::mem::take(&mut page.merged_cells);
        let is_marked = page.tables.has_marked_header();
        let is_header = section == TableSection::Head || (survey.header_cells > 0 && !survey.has_data);
        let is_alone = survey.cells + above.0.len() < 2;
        let kind = match survey.content {
            RowContent::Layout => return None,
            // A single wide cell is the title of a table or of a group of rows.
            _ if survey.cells == 0 || (is_alone && (!is_marked || is_header)) => return None,
            _ if is_header => RowKind::Header,
            _ if is_marked || survey.header_cells > 0 => RowKind::Data,
            RowContent::Prose => return None,
            RowContent::Values => RowKind::Unmarked,
        };
        Some(Self {
            row: RowBuilder::default(),
            kind,
            open_cell_span: None,
            above,
            repeated_bytes: 0,
        })
    }

    /// Ends the open cell and starts the next one.
    pub(super) fn start_cell(&mut self, span: CellSpan, page: &mut PassageWriter) {
        self.end_cell(page);
        while self.above.0.contains_key(&self.row.next_column()) {
            self.fill_merged_column(page);
        }
        self.open_cell_span = Some(span);
    }

    pub(super) fn end(mut self, page: &mut PassageWriter) {
        self.end_cell(page);
        while self.above.0.range(self.row.next_column()..).next().is_some() {
            self.fill_merged_column(page);
        }
        table::end_row(self.row, self.kind, page);
    }

    fn end_cell(&mut self, page: &mut PassageWriter) {
        let Some(span) = self.open_cell_span.take() else {
            return;
        };
        if span == CellSpan::ONE {
            return self.row.end_cell(page);
        }
        let first = self.row.next_column();
        self.row.end_cell(page);
        let text = Some(self.row.text_at(first)).filter(|text| text.len() <= REPEATED_BYTES_MAX);
        let mut text: Arc<str> = text.unwrap_or_default().into();
        for column in first..MERGED_COLUMNS_MAX.min(first + usize::from(span.columns)) {
            if column > first {
                // A header label applies to each of its columns, but a value is not repeated.
                if self.kind != RowKind::Header {
                    text = Arc::default();
                }
                self.row.push_repeated(Arc::clone(&text));
            }
            if span.rows > 1 {
                page.merged_cells
                    .0
                    .insert(column, (Arc::clone(&text), span.rows - 1));
            }
        }
    }

    /// Fills the next column with the merged cell that covers it, if any.
    fn fill_merged_column(&mut self, page: &mut PassageWriter) {
        let column = self.row.next_column();
        let (text, rows) = self.above.0.remove(&column).unwrap_or_default();
        if rows > 1 {
            page.merged_cells.0.insert(column, (Arc::clone(&text), rows - 1));
        }
        self.repeated_bytes += text.len();
        // A header row does not repeat merged text, because its labels are joined with those of the rows
        // above.
        let is_shown = self.kind != RowKind::Header && self.repeated_bytes <= REPEATED_BYTES_MAX;
        self.row
            .push_repeated(if is_shown { text } else { Arc::default() });
    }
}
