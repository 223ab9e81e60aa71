//! Finds the titles, headers and rows among the cells of a sheet.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::ports::extractor::DocumentPart;
use calamine::Dimensions;

use crate::limits::{ByteBudget, Result};
use crate::table::{self, Row};
use crate::text::TextBuilder;

/// Maximum number of consecutive empty columns within one table. Cells beyond a wider gap are written separately.
const COLUMN_GAP_MAX: u32 = 16;

/// Number of rows that are compared with a possible header.
const LOOKAHEAD: usize = 8;

#[derive(Default, Clone)]
pub(super) struct SheetValue {
    pub(super) text: String,
    pub(super) is_bold: bool,
    /// The number of further columns that the cell is merged across.
    pub(super) span: u32,
}

/// The non-empty cells, by 0-based row and column.
#[derive(Default)]
pub(super) struct Sheet(BTreeMap<u32, Vec<(u32, SheetValue)>>);

/// A row with at least one cell.
#[derive(Clone, Copy)]
struct SheetLine<'a> {
    row: u32,
    cells: &'a [(u32, SheetValue)],
}

impl Sheet {
    pub(super) fn insert(
        &mut self,
        row: u32,
        column: u32,
        value: SheetValue,
        budget: &mut ByteBudget,
    ) -> Result<()> {
        if !value.text.is_empty() {
            budget.spend(value.text.len() + " | ".len())?;
            let cells = self.0.entry(row).or_default();
            if let Err(index) = cells.binary_search_by_key(&column, |cell| cell.0) {
                cells.insert(index, (column, value));
            }
        }
        Ok(())
    }

    /// Repeats a merged cell's value in the other rows that it covers, so that each row is self-contained.
    pub(super) fn merge(&mut self, regions: &[Dimensions], budget: &mut ByteBudget) -> Result<()> {
        for &Dimensions {
            start: (top, left),
            end: (bottom, right),
        } in regions
        {
            let cells = self.0.get_mut(&top).filter(|_| top <= bottom);
            let Some((_, value)) = cells.and_then(|cells| cells.iter_mut().find(|cell| cell.0 == left))
            else {
                continue;
            };
            value.span = right.saturating_sub(left);
            let value = value.clone();
            let rows: Vec<u32> = self.0.range(top..=bottom).skip(1).map(|(row, _)| *row).collect();
            for row in rows {
                self.insert(row, left, value.clone(), budget)?;
            }
        }
        Ok(())
    }

    pub(super) fn write(&self, name: &str, text: &mut TextBuilder) -> Result<()> {
        let columns: BTreeSet<u32> = self.0.values().flatten().map(|cell| cell.0).collect();
        let columns: Vec<u32> = columns.into_iter().collect();
        let bands: Vec<&[u32]> = columns
            .chunk_by(|left, right| right - left <= COLUMN_GAP_MAX + 1)
            .collect();
        let band_of = |cell: &(u32, SheetValue)| bands.partition_point(|band| band[0] <= cell.0) - 1;
        let mut lines = vec![Vec::new(); bands.len()];
        for (&row, cells) in &self.0 {
            for cells in cells.chunk_by(|left, right| bands.len() == 1 || band_of(left) == band_of(right)) {
                lines[band_of(&cells[0])].push(SheetLine { row, cells });
            }
        }
        if !lines.is_empty() {
            text.set_location(DocumentPart::Named(format!("sheet {name}")));
            text.write_heading(1, name)?;
        }
        for mut rest in lines.iter().map(Vec::as_slice) {
            while let Some(first) = rest.first() {
                let length = table_length(rest);
                if let (1, [(column, value)]) = (length, first.cells) {
                    text.set_location(first.part(name, *column));
                    text.write_paragraph(&value.text)?;
                } else {
                    write_table(name, &rest[..length], text)?;
                }
                rest = &rest[length..];
            }
        }
        Ok(())
    }
}

impl SheetLine<'_> {
    fn left(&self) -> u32 {
        self.cells[0].0
    }

    fn right(&self) -> u32 {
        self.cells
            .last()
            .map_or(0, |(column, value)| column.saturating_add(value.span))
    }

    fn get(&self, column: u32) -> Option<&str> {
        let index = self.cells.binary_search_by_key(&column, |cell| cell.0).ok()?;
        Some(&self.cells[index].1.text)
    }

    fn is_bold(&self) -> bool {
        self.cells.iter().all(|(_, value)| value.is_bold)
    }

    fn has_number(&self) -> bool {
        self.cells.iter().any(|(_, value)| is_number(&value.text))
    }

    fn part(&self, sheet: &str, left: u32) -> DocumentPart {
        DocumentPart::Rows {
            sheet: sheet.to_owned(),
            row: self.row.saturating_add(1),
            column: left.saturating_add(1),
        }
    }

    fn row_from(&self, left: u32) -> Row {
        let mut row = Row::new();
        for (column, value) in self.cells {
            row.resize((column - left) as usize, Some(String::new()));
            row.push(Some(value.text.clone()));
            row.extend((0..value.span).take(table::SPAN_MAX).map(|_| None));
        }
        row
    }
}

/// Returns the number of lines in the table that starts at `lines[0]`, or 1 if that line is a title rather than a header.
fn table_length(lines: &[SheetLine]) -> usize {
    if is_title(lines) {
        return 1;
    }
    let header = &lines[0];
    let is_after_gap = |index: usize| lines[index].row > lines[index - 1].row + 1;
    let ends =
        |&index: &usize| is_after_gap(index) && starts_new_block(header, &lines[index - 1], &lines[index..]);
    (1..lines.len()).find(ends).unwrap_or(lines.len())
}

/// Whether the first line is a title, a note, or a label with its value.
fn is_title(lines: &[SheetLine]) -> bool {
    let [first, next, ..] = lines else {
        return true;
    };
    if let [(column, value)] = first.cells {
        // A single cell is a title, unless it is the header of a two-column table whose row labels have no
        // heading.
        return !(value.span == 0
            && next.row == first.row + 1
            && next.left() < *column
            && next.cells.len() == 2);
    }
    let is_label = first.cells[0].1.text.ends_with(':') && !first.cells[1].1.text.ends_with(':');
    let is_banner =
        next.row > first.row + 1 && 2 * first.cells.len() <= next.cells.len() && !next.has_number();
    let is_wider_header = |index: usize| {
        let line = &lines[index];
        let looks_different = first.has_number() || line.is_bold() && !first.is_bold();
        looks_different
            && line.right() > first.right()
            // Require a second wider line, because a single one is just a row with a note beside it.
            && lines[index + 1..].iter().take(LOOKAHEAD).any(|it| it.right() > first.right())
            && line.cells.len() > first.cells.len()
            && !line.has_number()
    };
    is_label || is_banner || (1..lines.len() - 1).take(LOOKAHEAD).any(is_wider_header)
}

/// Whether the lines after a gap start a new block, instead of continuing the table under `header`.
fn starts_new_block(header: &SheetLine, previous: &SheetLine, lines: &[SheetLine]) -> bool {
    let titles = lines
        .iter()
        .take(LOOKAHEAD)
        .take_while(|line| line.cells.len() == 1)
        .count();
    let (first, second) = match &lines[titles..] {
        [first, second, ..] => (first, second),
        rest => return rest.is_empty(),
    };
    if first.cells.len() == 1 {
        return true;
    }
    if header.is_bold() && !previous.is_bold() && !second.is_bold() {
        return first.is_bold();
    }
    let mut cells = first.cells.iter();
    let is_unlike_data = cells.clone().any(|(column, value)| {
        !is_number(&value.text) && second.get(*column).is_some_and(is_number) && previous.row != header.row
    });
    let repeats_header = cells.any(|(column, value)| header.get(*column) == Some(&value.text));
    let has_other_columns = [first, second]
        .iter()
        .all(|line| line.right() != header.right() && line.right() != previous.right());
    let is_titled = titles > 0 && previous.has_number();
    repeats_header || !first.has_number() && (is_unlike_data || has_other_columns || is_titled)
}

fn write_table(sheet: &str, lines: &[SheetLine], text: &mut TextBuilder) -> Result<()> {
    let left = lines.iter().map(SheetLine::left).min().unwrap_or(0);
    let mut header = match lines {
        [upper, lower, _, ..] => table::join_header_rows(&upper.row_from(left), &lower.row_from(left)),
        _ => None,
    };
    let mut next_row = None;
    text.start_table();
    for line in &lines[usize::from(header.is_some())..] {
        if next_row != Some(line.row) {
            text.set_location(line.part(sheet, left));
        }
        next_row = line.row.checked_add(1);
        text.write_row(&table::cell_texts(
            header.take().unwrap_or_else(|| line.row_from(left)),
        ))?;
    }
    Ok(())
}

fn is_number(text: &str) -> bool {
    text.contains(char::is_numeric) && !text.contains(char::is_alphabetic)
}
