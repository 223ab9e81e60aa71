//! Builds a table from the rows of a sheet or of a file with separators.

use std::ops::Range;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::table::{TableCell, TableHeader, TableRequest, TableRow, invalid_table};
use anthill_contracts::job::table_source::{LoadedTable, RowFilter, SheetLayout};
use anthill_text::humanize::count_with_noun;

use super::columns::{describe_rows, find_header, numbered_columns};
use super::doubts::{self, RowDoubts, RowName};
use crate::parse::header::SAMPLE_ROWS;

/// A table, and the indices of its rows among the non-empty rows of its source.
pub(super) struct Grid {
    pub(super) table: LoadedTable,
    pub(super) header_rows: Range<usize>,
    pub(super) data_rows: Vec<usize>,
}

/// Builds a table from non-empty rows that start with optional titles and a header. `sheet` is the sheet that has them, if any.
pub(super) fn read(
    mut rows: impl Iterator<Item = Result<Vec<TableCell>, UserError>>,
    request: &TableRequest,
    filter: &RowFilter,
    sheet: Option<&SheetLayout>,
) -> Result<Grid, UserError> {
    let mut first: Vec<_> = rows.by_ref().take(SAMPLE_ROWS).collect::<Result<_, _>>()?;
    let (mut header, header_rows) = find_header(&first, request)?;
    let sample = first.split_off(header_rows.end);
    let names = first.pop().unwrap_or_default();
    let wanted: Vec<usize> = request
        .columns
        .iter()
        .filter_map(|name| header.column(name).ok())
        .collect();
    header
        .warnings
        .extend(doubts::about_header(&header, request, &wanted, &sample));
    let mut doubts = RowDoubts::new(&sample);
    let mut used = extent(header.columns.iter().map(|column| column.heading.as_str()));
    let mut table = LoadedTable::default();
    let mut data_rows = Vec::new();
    let mut number = 0;
    let mut repeated = 0;
    let mut rows = (header_rows.end..)
        .zip(sample.into_iter().map(Ok).chain(rows))
        .peekable();
    while let Some((index, cells)) = rows.next() {
        let mut cells = cells?;
        let (in_sheet, is_hidden) = locate(sheet, index);
        let row = RowName {
            number: number + 1,
            in_sheet,
        };
        if cells == names && names.len() > 1 {
            if rows.peek().is_some() {
                doubts.note("follows a repeated header, which was left out", row);
            }
            repeated += 1;
            continue;
        }
        number += 1;
        if filter.skips(number, is_hidden, rows.peek().is_none()) {
            continue;
        }
        doubts.check(row, &cells, used, is_hidden);
        if (0..cells.len()).any(|column| {
            cells[column] == TableCell::Missing && (request.shows_all || wanted.contains(&column))
        }) {
            return Err(invalid_table(format!(
                "{row} has a formula without a value: open the file in a spreadsheet and save it, or add `--skip-rows {number}`"
            )));
        }
        used = used.max(extent(cells.iter().map(TableCell::text)));
        if used > header.columns.len() && header_rows.is_empty() {
            header.columns = numbered_columns(used);
        } else if used > header.columns.len() {
            return Err(invalid_table(format!(
                "{row} (`{:.40}`) has {used} cells, but the header has {}: put cells that contain the separator in quotes, with no space before them; or set `--header`, or add `--skip-rows {number}`",
                cells[0].text(),
                header.columns.len()
            )));
        }
        cells.resize(header.columns.len(), TableCell::Text(String::new()));
        table.batches.push(&TableRow(number, cells))?;
        data_rows.push(index);
    }
    if let Some(start) = filter.last_start().filter(|start| *start > number) {
        return Err(invalid_table(format!(
            "`--skip-rows` names row {start}, but the last is row {number}: count the rows below the header"
        )));
    }
    header.columns.truncate(used);
    header.warnings.extend(doubts.into_warnings());
    table.header = header;
    table
        .settings
        .push(describe_header(&table.header, &header_rows, &names, sheet));
    note_left_out(&mut table, header_rows.start as u64, "title row");
    note_left_out(&mut table, repeated, "repeated header");
    note_left_out(&mut table, number - data_rows.len() as u64, "excluded row");
    Ok(Grid {
        table,
        header_rows,
        data_rows,
    })
}

/// Returns a row's index in its sheet, and whether it is hidden there.
fn locate(sheet: Option<&SheetLayout>, index: usize) -> (Option<u32>, bool) {
    let row = sheet.and_then(|sheet| sheet.rows.get(index).copied());
    (
        row,
        sheet
            .zip(row)
            .is_some_and(|(sheet, row)| sheet.hidden_rows.binary_search(&row).is_ok()),
    )
}

/// Returns the number of texts up to and including the last that is not blank.
fn extent<'a>(mut texts: impl DoubleEndedIterator<Item = &'a str> + ExactSizeIterator) -> usize {
    texts
        .rposition(|text| !text.trim().is_empty())
        .map_or(0, |last| last + 1)
}

/// Describes where the header is, and how many columns are not named exactly as in its last row, `cells`.
fn describe_header(
    header: &TableHeader,
    rows: &Range<usize>,
    cells: &[TableCell],
    sheet: Option<&SheetLayout>,
) -> String {
    if rows.is_empty() {
        return "no header".to_owned();
    }
    let mut renamed = header
        .columns
        .iter()
        .zip(cells)
        .filter(|(column, cell)| column.name != cell.text());
    let names = renamed.next().map(|(first, _)| {
        format!(
            " with {}, such as `{:.40}`",
            count_with_noun(1 + renamed.count() as u64, "renamed column"),
            first.name
        )
    });
    let moved = locate(sheet, rows.start)
        .0
        .filter(|row| *row as usize != rows.start);
    let place = moved.map(|row| format!(" (from row {} of the sheet)", u64::from(row) + 1));
    format!(
        "header in {}{}{}",
        describe_rows(rows),
        place.unwrap_or_default(),
        names.unwrap_or_default()
    )
}

pub(super) fn note_left_out(table: &mut LoadedTable, count: u64, noun: &str) {
    table
        .left_out
        .extend((count > 0).then(|| count_with_noun(count, noun)));
}
