//! Reads the individual cells of an XLSX workbook, for table jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;

use anthill_contracts::job::table::TableCell;
use anthill_contracts::job::table_source::SheetLayout;
use anthill_contracts::ports::extractor::{DocumentPart, ExtractedText, Location};
use calamine::{Data, Dimensions, ExcelDateTime, Reader as _, SheetType, SheetVisible, Xlsx};

use super::package::Package;
use super::{number, sheet_layout, workbook};
use crate::limits::{ByteBudget, Result, UNPACKED_BYTES_MAX, damaged, unpacked_max};

/// The number of days between the epochs of the 1900 and 1904 date systems.
const DAYS_TO_1904: f64 = 1462.0;

type Workbook<'a> = Xlsx<Cursor<&'a [u8]>>;

/// Returns a part for each sheet. Its name is the sheet's layout as JSON, and its text has a line for each row.
pub(crate) fn read_cells(_: &str, bytes: &[u8]) -> Result<ExtractedText> {
    let mut unpacked = ByteBudget::new(unpacked_max(bytes.len()));
    let mut package = Package::open(bytes, &mut unpacked)?;
    let is_uncalculated = package
        .read("xl/workbook.xml")?
        .is_some_and(|xml| crate::kind::contains(&xml, b"fullCalcOnLoad=\"1\""));
    let has_merges = workbook::verify_entries(&mut package)?;
    let parts = sheet_layout::sheet_parts(&mut package).unwrap_or_default();
    let bytes = package.consistent_bytes();
    let mut workbook = Xlsx::new(Cursor::new(&*bytes)).map_err(damaged)?;
    let mut budget = ByteBudget::new(UNPACKED_BYTES_MAX);
    let mut extracted = ExtractedText::default();
    let mut sheets = workbook.sheets_metadata().to_vec();
    sheets.retain(|sheet| sheet.typ == SheetType::WorkSheet);
    for sheet in sheets {
        let start = extracted.text.len() as u64;
        let mut layout = SheetLayout::default();
        layout.name = sheet.name;
        layout.is_hidden = sheet.visible != SheetVisible::Visible;
        if !layout.is_hidden {
            let mut cells = read_sheet_cells(&mut workbook, &layout.name)?;
            mark_missing_values(
                &mut cells,
                formula_positions(&mut workbook, &layout.name)?,
                is_uncalculated,
            );
            let merges = has_merges
                .then(|| workbook.merge_cells_by_sheet_name(&layout.name).ok())
                .flatten();
            write_rows(
                cells,
                &merges.unwrap_or_default(),
                &mut layout,
                &mut extracted.text,
                &mut budget,
            )?;
            let part = parts.get(&layout.name);
            if part.is_none_or(|part| sheet_layout::survey(&mut package, part, &mut layout).is_err()) {
                layout.obstacle = Some("the file is in an unusual form".to_owned());
            }
        }
        let part = DocumentPart::Named(serde_json::to_string(&layout).map_err(damaged)?);
        extracted.locations.push(Location { start, part });
    }
    Ok(extracted)
}

/// Splits the result of [`read_cells`] into its sheets.
pub(crate) fn split_sheets(mut extracted: ExtractedText) -> Result<Vec<(SheetLayout, String)>> {
    let mut sheets = Vec::new();
    while let Some(Location {
        start,
        part: DocumentPart::Named(layout),
    }) = extracted.locations.pop()
    {
        let lines = extracted.text.split_off(usize::try_from(start).map_err(damaged)?);
        sheets.push((serde_json::from_str(&layout).map_err(damaged)?, lines));
    }
    sheets.reverse();
    Ok(sheets)
}

fn mark_missing_values(
    cells: &mut BTreeMap<(u32, u32), TableCell>,
    formulas: Vec<(u32, u32)>,
    is_uncalculated: bool,
) {
    // Some libraries store 0 for every formula, and leave the calculation to the spreadsheet.
    let has_placeholders = is_uncalculated
        && formulas
            .iter()
            .all(|at| matches!(cells.get(at), Some(TableCell::Number { number, .. }) if number == "0"));
    for at in formulas {
        if has_placeholders || !cells.contains_key(&at) {
            cells.insert(at, TableCell::Missing);
        }
    }
}

/// Appends a line for each row that has a value, and records the extent of the values in the layout.
fn write_rows(
    mut cells: BTreeMap<(u32, u32), TableCell>,
    merges: &[Dimensions],
    layout: &mut SheetLayout,
    text: &mut String,
    budget: &mut ByteBudget,
) -> Result<()> {
    let rows: BTreeSet<u32> = cells.keys().map(|(row, _)| *row).collect();
    let columns: BTreeSet<u32> = cells.keys().map(|(_, column)| *column).collect();
    layout.width = columns.last().map_or(0, |last| last.saturating_add(1));
    layout.overhangs = merges
        .iter()
        .map(|merge| merge.end)
        .filter(|(_, right)| *right >= layout.width)
        .collect();
    // Copy a vertically merged cell into each of its rows, so that every row is self-contained.
    for merge in merges.iter().filter(|merge| merge.start.0 < merge.end.0) {
        if let Some(cell) = cells.get(&merge.start).cloned() {
            cells.extend(
                rows.range(merge.start.0..=merge.end.0)
                    .map(|row| ((*row, merge.start.1), cell.clone())),
            );
        }
    }
    for row in rows {
        let line: Vec<TableCell> = columns
            .iter()
            .map(|column| {
                cells
                    .remove(&(row, *column))
                    .unwrap_or(TableCell::Text(String::new()))
            })
            .collect();
        let json = serde_json::to_string(&line).map_err(damaged)?;
        budget.spend(json.len())?;
        if !line
            .iter()
            .all(|cell| matches!(cell, TableCell::Text(text) if text.trim().is_empty()))
        {
            text.extend([&json, "\n"]);
            layout.rows.push(row);
        }
    }
    Ok(())
}

fn formula_positions(workbook: &mut Workbook, sheet: &str) -> Result<Vec<(u32, u32)>> {
    let mut positions = Vec::new();
    let mut formulas = workbook.worksheet_cells_reader(sheet).map_err(damaged)?;
    while let Some(formula) = formulas.next_formula().map_err(damaged)? {
        positions.extend((!formula.get_value().is_empty()).then(|| formula.get_position()));
    }
    Ok(positions)
}

fn read_sheet_cells(workbook: &mut Workbook, sheet: &str) -> Result<BTreeMap<(u32, u32), TableCell>> {
    let mut cells = BTreeMap::new();
    let mut values = workbook.worksheet_cells_reader(sheet).map_err(damaged)?;
    while let Some((value, style)) = values.next_cell_with_style_id().map_err(damaged)? {
        let format = values
            .styles()
            .get(style)
            .and_then(|style| style.number_format.as_ref());
        let format = format.map_or("General", |format| format.format_code.as_str());
        let numeric = |text, number: f64, format: &str| TableCell::Number {
            text,
            number: number.to_string(),
            format: format.to_owned(),
        };
        let cell = match value.get_value().clone().into() {
            Data::Empty => continue,
            Data::Float(number) => numeric(format_number(number, format), number, format),
            Data::DateTime(date) => {
                // The built-in East Asian formats of dates and times have no fixed code.
                let format = match format {
                    "General" if date.as_f64() < 1.0 => "hh:mm:ss",
                    "General" => "yyyy-mm-dd",
                    _ => format,
                };
                numeric(number::format_date(date), serial_days(date), format)
            }
            Data::Bool(truth) => TableCell::Json {
                json: truth.to_string(),
            },
            data => TableCell::Text(data.to_string()),
        };
        cells.insert(value.get_position(), cell);
    }
    Ok(cells)
}

/// Returns a date's serial number in the 1900 date system.
fn serial_days(date: ExcelDateTime) -> f64 {
    let days = date.as_f64();
    let default = ExcelDateTime::new(days, calamine::ExcelDateTimeType::DateTime, false);
    if date.is_duration() || days < 1.0 || default == date {
        days
    } else {
        days + DAYS_TO_1904
    }
}

/// Returns a number as its format shows it, with as many decimals as it needs.
fn format_number(value: f64, format: &str) -> String {
    let digits = |text: &str| text.replace(|letter: char| !letter.is_ascii_digit(), "");
    let exact = if value.fract() == 0.0 {
        value.to_string()
    } else {
        number::format_general(value)
    };
    let by_size = || {
        let (limit, rest) = format.strip_prefix("[<=")?.split_once(']')?;
        rest.split(';').nth(usize::from(value > limit.parse().ok()?))
    };
    let format = by_size().unwrap_or(format);
    // Postal codes and phone numbers, such as `00000\-0000`.
    let mask = format.replace(['\\', '"'], "");
    let places = mask.matches('0').count();
    if mask.chars().all(|letter| "0- ()".contains(letter)) && digits(&exact) == exact && exact.len() <= places
    {
        let mut padded = std::iter::repeat_n('0', places - exact.len()).chain(exact.chars());
        return mask
            .chars()
            .filter_map(|letter| {
                if letter == '0' {
                    padded.next()
                } else {
                    Some(letter)
                }
            })
            .collect();
    }
    let first = format.split(';').next().unwrap_or(format);
    let (start, end) = first.split_at(
        first
            .find(".0")
            .map(|at| at + 2)
            .or_else(|| Some(first.rfind('0')? + 1))
            .unwrap_or(0),
    );
    let finer = (1..16).map(|more| {
        format!(
            "{start}{}{}{end}",
            if start.contains('.') { "" } else { "." },
            "0".repeat(more)
        )
    });
    let mut shown = [format.to_owned()]
        .into_iter()
        .chain(finer)
        .map(|format| number::apply_format(value, &format));
    shown
        .find(|shown| digits(shown).contains(digits(&exact).trim_matches('0')))
        .unwrap_or(exact)
}

#[cfg(test)]
mod tests;
