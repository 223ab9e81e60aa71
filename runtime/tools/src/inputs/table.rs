//! Reads a file as the rows of a job. No cell is changed, and a file that could be misread is rejected.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::ops::Range;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::document::Encoding;
use anthill_contracts::job::table::{
    Batches, Cell, Column, TableFormat, TableHeader, TableRequest, TableRow, invalid,
};
use anthill_contracts::ports::extractor::{Extractor, Part};

use super::parse::header::{self, SAMPLE_ROWS};
use super::roots::{Roots, refusal};
use super::sniff::sniff;

mod json;
mod separated;

const FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;
const COLUMNS_MAX: usize = 2000;

type Table = Result<(TableHeader, Batches), UserError>;

pub(super) fn read(roots: &Roots, extractor: Option<&dyn Extractor>, request: &TableRequest) -> Table {
    let (name, (mut file, metadata)) = roots.only_file()?;
    if metadata.len() > FILE_BYTES_MAX {
        return Err(invalid(format!(
            "`{name}` exceeds {} MiB: split it",
            FILE_BYTES_MAX >> 20
        )));
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)
        .map_err(|error| refusal(&name, &error))?;
    let table = match extractor.filter(|_| bytes.starts_with(b"PK\x03\x04")) {
        Some(extractor) => of_workbook(extractor, &bytes, request),
        None if request.sheet.is_some() => Err(invalid("it is no XLSX file, so it has no sheets")),
        None => of_text(&name, bytes, request),
    };
    table.map_err(|error| invalid(format!("{name}: {}", error.message)))
}

fn unreadable(why: &str) -> UserError {
    invalid(format!(
        "it cannot be read as a table ({why}): save it as XLSX, or as CSV or JSON Lines in UTF-8"
    ))
}

fn of_text(name: &str, bytes: Vec<u8>, request: &TableRequest) -> Table {
    let is_utf8 = str::from_utf8(&bytes).is_ok() && !bytes.iter().take(64).any(|byte| *byte == 0);
    let encoding = if is_utf8 {
        Encoding::Utf8
    } else {
        sniff(&bytes).map_err(|reason| unreadable(reason.words()))?
    };
    let whole = if is_utf8 {
        String::from_utf8(bytes).ok()
    } else {
        anthill_text::encoding::decode(&bytes, encoding)
    };
    let whole = whole.ok_or_else(|| unreadable("unknown encoding"))?;
    let text = whole.trim_start_matches('\u{feff}').trim_end_matches('\u{1a}');
    let is_separated = matches!(TableFormat::of(name), Some(TableFormat::Csv | TableFormat::Tsv))
        && !text.starts_with("{\"");
    let is_json = TableFormat::of(name) == Some(TableFormat::Jsonl)
        || !is_separated && text.trim_start().starts_with(['{', '[']);
    let (mut header, batches) = if is_json {
        json::read(name, text)?
    } else {
        separated::read(name, text, request)?
    };
    has_columns(&header, request)?;
    header.needs_mark = !is_utf8 || whole.starts_with('\u{feff}');
    Ok((header, batches))
}

fn of_workbook(extractor: &dyn Extractor, bytes: &[u8], request: &TableRequest) -> Table {
    let mut workbook = extractor
        .cells(bytes)
        .map_err(|reason| unreadable(reason.words()))?;
    let mut sheets = Vec::new();
    while let Some(location) = workbook.locations.pop() {
        let text = workbook
            .text
            .split_off(usize::try_from(location.start).map_err(invalid)?);
        if let Part::Named(name) = location.part
            && !text.is_empty()
        {
            sheets.insert(0, (name, text));
        }
    }
    let has_header = |text: &str| {
        rows_of_sheet(text)
            .take(SAMPLE_ROWS)
            .collect::<Result<Vec<_>, _>>()
            .is_ok_and(|rows| find_header(&rows, request).is_ok())
    };
    let mut fitting = sheets.iter().filter(|(name, text)| {
        request
            .sheet
            .as_ref()
            .map_or_else(|| sheets.len() == 1 || has_header(text), |wanted| wanted == name)
    });
    let problem = match (fitting.next(), fitting.next(), &request.sheet) {
        (Some((_, text)), None, _) => {
            let (header, batches) = of_grid(rows_of_sheet(text), request)?;
            return Ok((
                TableHeader {
                    format: TableFormat::Xlsx,
                    needs_mark: true,
                    ..header
                },
                batches,
            ));
        }
        _ if sheets.is_empty() => return Err(invalid("it has no rows")),
        (Some(_), ..) => "several sheets could be meant".to_owned(),
        (.., Some(wanted)) => format!("no sheet `{wanted}` has rows"),
        _ => format!("no sheet has the columns `{}`", request.columns.join("`, `")),
    };
    let names: Vec<&str> = sheets.iter().map(|(name, _)| name.as_str()).collect();
    Err(invalid(format!(
        "{problem}: choose one of `{}` with `--sheet`",
        names.join("`, `")
    )))
}

fn rows_of_sheet(text: &str) -> impl Iterator<Item = Result<Vec<Cell>, UserError>> {
    text.lines()
        .map(|line| serde_json::from_str::<Vec<Cell>>(line).map_err(invalid))
        .filter(has_text)
}

fn has_text(row: &Result<Vec<Cell>, UserError>) -> bool {
    !row.as_ref().is_ok_and(|cells| {
        cells
            .iter()
            .all(|cell| matches!(cell, Cell::Text(text) if text.trim().is_empty()))
    })
}

/// Returns the table in rows that start with titles and a header.
fn of_grid(mut rows: impl Iterator<Item = Result<Vec<Cell>, UserError>>, request: &TableRequest) -> Table {
    let first: Vec<_> = rows.by_ref().take(SAMPLE_ROWS).collect::<Result<_, _>>()?;
    let (mut header, end) = find_header(&first, request)?;
    let mut used = header
        .columns
        .iter()
        .rposition(|column| !column.heading.is_empty())
        .map_or(0, |last| last + 1);
    let mut batches = Batches::default();
    for (number, cells) in (1..).zip(first.into_iter().skip(end).map(Ok).chain(rows)) {
        let mut cells = cells?;
        if cells.contains(&Cell::Missing) {
            return Err(invalid(format!(
                "row {number} has a formula without a value: open the file in a spreadsheet and save it"
            )));
        }
        used = used.max(
            cells
                .iter()
                .rposition(|cell| !cell.text().trim().is_empty())
                .map_or(0, |last| last + 1),
        );
        if used > header.columns.len() {
            return Err(invalid(format!(
                "row {number} (`{:.40}`) has {used} cells, but the header has {}: put cells that contain the separator in quotes",
                cells[0].text(),
                header.columns.len()
            )));
        }
        cells.resize(header.columns.len(), Cell::Text(String::new()));
        batches.push(&TableRow(number, cells))?;
    }
    header.columns.truncate(used);
    Ok((header, batches))
}

/// Returns the header, and the position of the first row below it. The wanted columns correct a wrong guess.
fn find_header(first: &[Vec<Cell>], request: &TableRequest) -> Result<(TableHeader, usize), UserError> {
    let rows: Vec<Vec<String>> = first
        .iter()
        .map(|row| row.iter().map(|cell| cell.text().trim().to_owned()).collect())
        .collect();
    if rows.iter().any(|row| row.len() > COLUMNS_MAX) {
        return Err(too_wide());
    }
    let guess = header::find(&rows);
    let Some([names, rest @ ..]) = rows.get(guess.end - 1..) else {
        return Err(invalid("it has no rows"));
    };
    if request.columns.is_empty() && rest.first().is_some_and(|data| !header::is_header(names, data)) {
        return Err(invalid(format!(
            "its first row (`{:.60}`) looks like data: add a header, or name a column in the role",
            names.join(", ")
        )));
    }
    let at = |range: Range<usize>| {
        let header = TableHeader {
            columns: columns(&rows[range.start], &rows[range.end - 1]),
            titles: range.start,
            ..TableHeader::default()
        };
        has_columns(&header, request).map(|()| (header, range.end))
    };
    // Only the next row is tried below the guess: a later match would be data, and the rows above it would be lost.
    at(guess.clone()).or_else(|error| {
        (0..rows.len().min(guess.end + 1))
            .find_map(|row| at(row..row + 1).ok())
            .ok_or(error)
    })
}

fn too_wide() -> UserError {
    invalid(format!("it has more than {COLUMNS_MAX} columns: remove some"))
}

fn has_columns(header: &TableHeader, request: &TableRequest) -> Result<(), UserError> {
    request
        .columns
        .iter()
        .try_for_each(|name| header.column(name).map(drop))
}

/// Returns the columns of two header rows, which are the same row if there is one. The upper one tells equal names apart.
fn columns(upper: &[String], lower: &[String]) -> Vec<Column> {
    let mut taken = BTreeSet::new();
    let mut group = "";
    (0..upper.len().max(lower.len()))
        .map(|position| {
            let [above, own] = [upper, lower].map(|row| row.get(position).map_or("", String::as_str));
            if !above.is_empty() || own.is_empty() {
                group = above;
            }
            let heading = if group == own {
                own.to_owned()
            } else {
                format!("{group} {own}").trim().to_owned()
            };
            let is_unique = !own.is_empty() && lower.iter().filter(|other| *other == own).count() == 1;
            let mut name = if is_unique {
                own.to_owned()
            } else {
                heading.clone()
            };
            while name.is_empty() || !taken.insert(name.clone()) {
                name = format!("{name} column {}", position + 1).trim().into();
            }
            Column { name, heading }
        })
        .collect()
}

#[cfg(test)]
mod tests;
