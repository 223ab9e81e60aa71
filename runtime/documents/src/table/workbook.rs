//! Chooses the sheet of a workbook, reads its rows, and finds the place for the answers.

use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::table::{TableCell, TableFormat, TableRequest, invalid_table};
use anthill_contracts::job::table_source::{AnswerPlacement, RowFilter, SheetLayout};
use anthill_contracts::ports::extractor::Extractor;

use super::columns::find_header;
use super::grid::{self, Grid, note_left_out};
use super::{TableResult, unreadable};
use crate::parse::header::SAMPLE_ROWS;

/// Maximum size of a workbook that is stored with its job.
const STORED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The last column at which answers may start. A sheet has 16,384.
const FIRST_COLUMN_MAX: u32 = 16_000;

type Sheet = (SheetLayout, String);

pub(super) fn read(
    extractor: &dyn Extractor,
    bytes: Vec<u8>,
    request: &TableRequest,
    filter: &RowFilter,
) -> TableResult {
    let all = extractor
        .sheets(&bytes)
        .map_err(|reason| unreadable(reason.description()))?;
    let (hidden, mut sheets): (Vec<_>, Vec<_>) = all.iter().partition(|(layout, _)| layout.is_hidden);
    sheets.retain(|(_, lines)| !lines.is_empty());
    let (layout, lines) = choose(&sheets, request).map_err(|error| match &hidden[..] {
        [] => error,
        _ => invalid_table(format!(
            "{}; to use the hidden {}, unhide it",
            error.message,
            list_sheets(&hidden)
        )),
    })?;
    let grid = grid::read(rows(lines), request, filter, Some(layout))?;
    let placement = place_answers(layout, &grid, bytes.len());
    let mut table = grid.table;
    table.header.format = TableFormat::Xlsx;
    table.header.needs_mark = true;
    table.settings.insert(0, format!("sheet `{}`", layout.name));
    let spanned = layout.rows.last().map_or(0, |last| u64::from(*last) + 1);
    note_left_out(
        &mut table,
        spanned.saturating_sub(layout.rows.len() as u64),
        "empty row",
    );
    sheets.retain(|(other, _)| other.name != layout.name);
    table
        .left_out
        .extend((!sheets.is_empty()).then(|| format!("the {}", list_sheets(&sheets))));
    table
        .left_out
        .extend((!hidden.is_empty()).then(|| format!("the hidden {}", list_sheets(&hidden))));
    if !sheets.is_empty() && request.sheet.is_none() && request.shows_all {
        table.header.warnings.push(format!(
            "the sheet `{}` was read, and not the {}; if that is wrong, set `--sheet`",
            layout.name,
            list_sheets(&sheets)
        ));
    }
    match placement {
        Ok(placement) => table.workbook = Some((Blob::new(bytes), placement)),
        Err(why) => table.header.warnings.push(format!(
            "XLSX output is a new workbook with only the table's values and number formats, because {why}"
        )),
    }
    Ok(table)
}

fn rows(lines: &str) -> impl Iterator<Item = Result<Vec<TableCell>, UserError>> {
    lines
        .lines()
        .map(|line| serde_json::from_str(line).map_err(invalid_table))
}

fn list_sheets(sheets: &[&Sheet]) -> String {
    let names: Vec<&str> = sheets.iter().map(|(layout, _)| layout.name.as_str()).collect();
    format!(
        "sheet{} `{:.1000}`",
        if names.len() == 1 { "" } else { "s" },
        names.join("`, `")
    )
}

/// Returns the requested sheet, or the only one that fits the request.
fn choose<'a>(sheets: &[&'a Sheet], request: &TableRequest) -> Result<&'a Sheet, UserError> {
    let has_header = |lines: &str| {
        let first = rows(lines).take(SAMPLE_ROWS).collect::<Result<Vec<_>, _>>();
        first.is_ok_and(|rows| find_header(&rows, request).is_ok())
    };
    let mut fitting = sheets.iter().filter(|(layout, lines)| {
        request.sheet.as_ref().map_or_else(
            || sheets.len() == 1 || has_header(lines),
            |wanted| *wanted == layout.name,
        )
    });
    // Without a column to go by, a clear header is no reason to pass over an earlier table of at least the same size.
    let has_rival = |own: &Sheet| {
        let mut earlier = sheets.iter().take_while(|other| other.0.name != own.0.name);
        request.sheet.is_none()
            && request.columns.is_empty()
            && earlier.any(|other| other.0.rows.len() >= own.0.rows.len() && looks_like_table(other))
    };
    let problem = match (fitting.next(), fitting.next(), &request.sheet) {
        (Some(sheet), None, _) if !has_rival(sheet) => return Ok(sheet),
        _ if sheets.is_empty() => return Err(invalid_table("it has no rows")),
        (None, _, Some(wanted)) => format!("no visible sheet `{wanted}` has rows"),
        (None, ..) if request.header.is_some() && !request.columns.is_empty() => {
            return Err(invalid_table(format!(
                "no sheet has the columns `{}` at that `--header`, which does not count empty rows: change or remove it",
                request.columns.join("`, `")
            )));
        }
        (None, ..) if !request.columns.is_empty() => {
            format!("no sheet has the columns `{}`", request.columns.join("`, `"))
        }
        _ => "several sheets could be meant".to_owned(),
    };
    Err(invalid_table(format!(
        "{problem}: choose among the {} with `--sheet`",
        list_sheets(sheets)
    )))
}

/// Whether most of a sheet's first rows have several values, unlike a page of notes.
fn looks_like_table((layout, lines): &Sheet) -> bool {
    let has_values = |row: &Vec<TableCell>| row.iter().filter(|cell| !cell.text().is_empty()).count() > 1;
    2 * rows(lines).take(SAMPLE_ROWS).flatten().filter(has_values).count()
        > layout.rows.len().min(SAMPLE_ROWS)
}

/// Returns the cells for the answers, or the reason why the workbook cannot take them.
fn place_answers<'a>(
    layout: &'a SheetLayout,
    grid: &Grid,
    file_bytes: usize,
) -> Result<AnswerPlacement, &'a str> {
    if let Some(obstacle) = &layout.obstacle {
        return Err(obstacle);
    }
    if file_bytes > STORED_BYTES_MAX {
        return Err("the file exceeds 64 MiB");
    }
    let header = grid
        .header_rows
        .clone()
        .next_back()
        .and_then(|index| layout.rows.get(index));
    let header_row = *header.ok_or("the table has no header")?;
    let overhangs = layout
        .overhangs
        .iter()
        .filter(|(bottom, _)| *bottom >= header_row);
    let column = overhangs
        .map(|(_, right)| right.saturating_add(1))
        .fold(layout.width, u32::max);
    if column > FIRST_COLUMN_MAX {
        return Err("the sheet has no free columns");
    }
    // Sorting a formatted table that lacks the new columns would separate the rows from their answers.
    let is_safe = |&(top, bottom, right): &(Option<u32>, u32, u32)| {
        bottom < header_row || top == Some(header_row) && right.checked_add(1) == Some(column)
    };
    if !layout.tables.iter().all(is_safe) {
        return Err("a range that is formatted as a table cannot get the new columns");
    }
    let mut placement = AnswerPlacement::default();
    placement.sheet.clone_from(&layout.name);
    placement.header_row = header_row;
    placement.column = column;
    placement.rows = grid
        .data_rows
        .iter()
        .filter_map(|index| layout.rows.get(*index))
        .copied()
        .collect();
    Ok(placement)
}

#[cfg(test)]
mod tests {
    use anthill_contracts::job::table_source::LoadedTable;

    use super::*;

    #[test]
    fn answers_go_into_the_workbook_only_where_that_is_safe() {
        let column = |change: fn(&mut SheetLayout), header_rows, file_bytes| {
            let mut layout = SheetLayout::default();
            layout.rows = vec![2, 3];
            layout.width = 2;
            change(&mut layout);
            let grid = Grid {
                table: LoadedTable::default(),
                header_rows,
                data_rows: vec![1],
            };
            place_answers(&layout, &grid, file_bytes)
                .ok()
                .map(|placement| placement.column)
        };
        assert_eq!(
            column(|layout| layout.overhangs = vec![(0, 9), (3, 4)], 0..1, 0),
            Some(5)
        );
        assert_eq!(
            column(|layout| layout.tables = vec![(Some(2), 3, 1)], 0..1, 0),
            Some(2)
        );
        assert_eq!(
            column(|layout| layout.tables = vec![(Some(2), 3, 0)], 0..1, 0),
            None
        );
        assert_eq!(
            column(|layout| layout.obstacle = Some("macros".into()), 0..1, 0),
            None
        );
        assert_eq!(column(|_| (), 0..0, 0), None);
        assert_eq!(column(|_| (), 0..1, STORED_BYTES_MAX + 1), None);
    }
}
