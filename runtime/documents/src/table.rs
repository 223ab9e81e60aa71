//! Reads a file as the rows of a table job. Cells are never altered, and a file that could be misread is rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::ops::Range;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::document::Encoding;
use anthill_contracts::job::table::{
    BatchBuilder, Column, TableCell, TableFormat, TableHeader, TableRequest, TableRow, invalid_table,
};
use anthill_contracts::ports::extractor::{DocumentPart, Extractor};

use super::parse::header::{self, SAMPLE_ROWS};
use super::roots::{InputRoots, source_error};
use super::sniff::sniff;

mod json;
mod separated;

const FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;
const COLUMNS_MAX: usize = 2000;
const GROUP_BYTES_MAX: usize = 4096;

type TableResult = Result<(TableHeader, BatchBuilder), UserError>;

pub(super) fn read(
    roots: &InputRoots,
    extractor: Option<&dyn Extractor>,
    request: &TableRequest,
) -> TableResult {
    let (name, (mut file, metadata)) = roots.open_only_file()?;
    if metadata.len() > FILE_BYTES_MAX {
        return Err(invalid_table(format!(
            "`{name}` exceeds {} MiB: split it",
            FILE_BYTES_MAX >> 20
        )));
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)
        .map_err(|error| source_error(&name, &error))?;
    let table = match extractor.filter(|_| bytes.starts_with(b"PK\x03\x04")) {
        Some(extractor) => read_workbook(extractor, &bytes, request),
        None if request.sheet.is_some() => Err(invalid_table("it is no XLSX file, so it has no sheets")),
        None => read_text(&name, bytes, request),
    };
    table.map_err(|error| invalid_table(format!("{name}: {}", error.message)))
}

fn unreadable(why: &str) -> UserError {
    invalid_table(format!(
        "it cannot be read as a table ({why}): save it as XLSX, or as CSV or JSON Lines in UTF-8"
    ))
}

fn read_text(name: &str, bytes: Vec<u8>, request: &TableRequest) -> TableResult {
    let is_utf8 = str::from_utf8(&bytes).is_ok() && !bytes.iter().take(64).any(|byte| *byte == 0);
    let encoding = match &request.encoding {
        Some(label) => anthill_text::encoding::from_label(label)
            .ok_or_else(|| invalid_table(format!("unknown encoding `{label}`: save the file as UTF-8")))?,
        None if is_utf8 => Encoding::Utf8,
        None => sniff(&bytes).map_err(|reason| unreadable(reason.description()))?,
    };
    let is_utf8 = encoding == Encoding::Utf8;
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
    require_columns(&header, request)?;
    if request.encoding.is_none()
        && !matches!(encoding, Encoding::Utf8 | Encoding::Utf16Le | Encoding::Utf16Be)
    {
        let words: Vec<_> = text
            .split([' ', ',', ';', '\t', '\r', '\n'])
            .filter(|word| !word.is_ascii())
            .take(3)
            .collect();
        header.warnings.push(format!(
            "the encoding was guessed, and gives `{:.60}`; if that is wrong, set `--encoding`",
            words.join(" ")
        ));
    }
    header.needs_mark = !is_utf8 || whole.starts_with('\u{feff}');
    Ok((header, batches))
}

fn read_workbook(extractor: &dyn Extractor, bytes: &[u8], request: &TableRequest) -> TableResult {
    let mut workbook = extractor
        .cells(bytes)
        .map_err(|reason| unreadable(reason.description()))?;
    let mut sheets = Vec::new();
    while let Some(location) = workbook.locations.pop() {
        let text = workbook
            .text
            .split_off(usize::try_from(location.start).map_err(invalid_table)?);
        if let DocumentPart::Named(name) = location.part
            && !text.is_empty()
        {
            sheets.insert(0, (name, text));
        }
    }
    let has_header = |text: &str| {
        sheet_rows(text)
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
            let (header, batches) = read_grid(sheet_rows(text), request)?;
            return Ok((
                TableHeader {
                    format: TableFormat::Xlsx,
                    needs_mark: true,
                    ..header
                },
                batches,
            ));
        }
        _ if sheets.is_empty() => return Err(invalid_table("it has no rows")),
        (Some(_), ..) => "several sheets could be meant".to_owned(),
        (.., Some(wanted)) => format!("no sheet `{wanted}` has rows"),
        _ => format!("no sheet has the columns `{}`", request.columns.join("`, `")),
    };
    let names: Vec<&str> = sheets.iter().map(|(name, _)| name.as_str()).collect();
    Err(invalid_table(format!(
        "{problem}: choose one of `{}` with `--sheet`",
        names.join("`, `")
    )))
}

fn sheet_rows(text: &str) -> impl Iterator<Item = Result<Vec<TableCell>, UserError>> {
    text.lines()
        .map(|line| serde_json::from_str::<Vec<TableCell>>(line).map_err(invalid_table))
        .filter(has_text)
}

fn has_text(row: &Result<Vec<TableCell>, UserError>) -> bool {
    !row.as_ref().is_ok_and(|cells| {
        cells
            .iter()
            .all(|cell| matches!(cell, TableCell::Text(text) if text.trim().is_empty()))
    })
}

/// Builds a table from rows that start with optional titles and a header.
fn read_grid(
    mut rows: impl Iterator<Item = Result<Vec<TableCell>, UserError>>,
    request: &TableRequest,
) -> TableResult {
    let first: Vec<_> = rows.by_ref().take(SAMPLE_ROWS).collect::<Result<_, _>>()?;
    let (mut header, Range { end, .. }) = find_header(&first, request)?;
    let names = first[end - 1].clone();
    let wanted: Vec<usize> = request
        .columns
        .iter()
        .filter_map(|name| header.column(name).ok())
        .collect();
    let mut doubts = BTreeMap::new();
    let mut used = header
        .columns
        .iter()
        .rposition(|column| !column.heading.is_empty())
        .map_or(0, |last| last + 1);
    let mut batches = BatchBuilder::default();
    for cells in first.into_iter().skip(end).map(Ok).chain(rows) {
        let number = batches.rows + 1;
        let mut cells = cells?;
        if cells == names && names.len() > 1 {
            doubts
                .entry("follows a repeated header, which was left out")
                .or_insert(number);
            continue;
        }
        if cells.len() < used {
            doubts
                .entry("has fewer cells than the header, perhaps because of a line break outside quotes")
                .or_insert(number);
        }
        if cells.contains(&TableCell::Missing) {
            doubts
                .entry("has a formula without a value, which stays empty")
                .or_insert(number);
        }
        if (0..cells.len()).any(|column| {
            cells[column] == TableCell::Missing && (request.shows_all || wanted.contains(&column))
        }) {
            return Err(invalid_table(format!(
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
            return Err(invalid_table(format!(
                "row {number} (`{:.40}`) has {used} cells, but the header has {}: put cells that contain the separator in quotes, with no space before them",
                cells[0].text(),
                header.columns.len()
            )));
        }
        cells.resize(header.columns.len(), TableCell::Text(String::new()));
        batches.push(&TableRow(number, cells))?;
    }
    header.columns.truncate(used);
    header.warnings.extend(
        doubts
            .into_iter()
            .map(|(doubt, row)| format!("row {row} {doubt}")),
    );
    Ok((header, batches))
}

/// Returns the header and the indices of the rows that form it. If the guessed header lacks the requested
/// columns, other rows are tried.
fn find_header(
    first: &[Vec<TableCell>],
    request: &TableRequest,
) -> Result<(TableHeader, Range<usize>), UserError> {
    let rows: Vec<Vec<String>> = first
        .iter()
        .map(|row| row.iter().map(|cell| cell.text().trim().to_owned()).collect())
        .collect();
    if rows.iter().any(|row| row.len() > COLUMNS_MAX) {
        return Err(too_wide_error());
    }
    let at = |range: Range<usize>| {
        let (upper, lower) = rows
            .get(range.start)
            .zip(rows.get(range.end - 1))
            .ok_or_else(|| invalid_table("it has no rows"))?;
        // A cell of the upper header row is repeated in the heading of each column that it spans, so limit
        // its size.
        if range.len() > 1 && upper.iter().any(|cell| cell.len() > GROUP_BYTES_MAX) {
            return Err(invalid_table(format!(
                "a cell of its header exceeds {GROUP_BYTES_MAX} bytes: shorten it, or set `--header N`"
            )));
        }
        let header = TableHeader {
            columns: build_columns(upper, lower),
            ..TableHeader::default()
        };
        require_columns(&header, request).map(|()| (header, range))
    };
    if let Some(text) = &request.header {
        let (upper, lower) = text.split_once('-').unwrap_or((text, text));
        return match (upper.parse::<usize>(), lower.parse()) {
            (Ok(upper @ 1..SAMPLE_ROWS), Ok(lower)) if (upper..=upper + 1).contains(&lower) => {
                at(upper - 1..lower)
            }
            _ => Err(invalid_table(
                "invalid `header`: expected a row such as `3`, or two such as `1-2`",
            )),
        };
    }
    let guess = header::find(&rows);
    let looks = |row: usize, like: fn(&[String], &[String]) -> bool| {
        rows.get(row + 1).is_none_or(|data| like(&rows[row], data))
    };
    // Try rows below the guessed header only if they look like a header. Otherwise a data cell could match a
    // column name by chance, and the rows above it would be lost.
    let others = (0..rows.len().saturating_sub(1))
        .filter(|row| *row <= guess.end || looks(*row, header::has_label_above_value));
    let (mut found, range) = at(guess.clone()).or_else(|error| {
        others
            .clone()
            .map(|row| row..row + 1)
            .chain(others.map(|row| row..row + 2))
            .find_map(|range| at(range).ok())
            .ok_or(error)
    })?;
    let last = range.end - 1;
    if request.columns.is_empty()
        && !(looks(last, header::is_header)
            && (range.start == 0 || looks(last, header::has_label_above_value)))
    {
        return Err(invalid_table(format!(
            "`{:.60}` may be its header, but looks like data: name a column in the role, or set `--header N`",
            rows[last].join(", ")
        )));
    }
    let place = if range.len() > 1 {
        format!("rows {last} and {}", range.end)
    } else {
        format!("row {}", range.end)
    };
    found.warnings.extend(
        (last > 0).then(|| format!("the header was found in {place}; if that is wrong, set `--header`")),
    );
    Ok((found, range))
}

fn too_wide_error() -> UserError {
    invalid_table(format!("it has more than {COLUMNS_MAX} columns: remove some"))
}

fn require_columns(header: &TableHeader, request: &TableRequest) -> Result<(), UserError> {
    request
        .columns
        .iter()
        .try_for_each(|name| header.column(name).map(drop))
}

/// Builds the columns from two header rows. For a one-row header, `upper` and `lower` are the same row. Names
/// that repeat in `lower` are prefixed with their label in `upper`.
fn build_columns(upper: &[String], lower: &[String]) -> Vec<Column> {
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
