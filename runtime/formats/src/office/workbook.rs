//! Reads the cells of XLSX, XLS and ODS workbooks.

use std::io::{Cursor, Read as _};

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::ExtractedText;
use calamine::{Data, Dimensions, Ods, OdsError, Range, Reader, Xls, XlsError, Xlsx, XlsxError};

use self::formats::FormatCodes;
use super::number;
use super::package::Package;
use super::sheet::{Sheet, SheetValue};
use crate::kind;
use crate::limits::{ByteBudget, Result, TEXT_BYTES_MAX, damaged};
use crate::text::{TextBuilder, cell_text};

mod formats;

/// Reads an XLSX workbook. The cells are streamed, so only non-empty ones take memory.
pub(super) fn read_xlsx(package: &mut Package) -> Result<ExtractedText> {
    let has_merges = verify_entries(package)?;
    let bytes = package.consistent_bytes();
    let mut workbook = Xlsx::new(Cursor::new(&*bytes)).map_err(damaged)?;
    let mut text = TextBuilder::default();
    let mut budget = ByteBudget::new(TEXT_BYTES_MAX);
    for name in workbook.sheet_names() {
        let mut cells = match workbook.worksheet_cells_reader(&name) {
            // A sheet that holds only a chart.
            Err(XlsxError::NotAWorksheet(_)) => continue,
            other => other.map_err(damaged)?,
        };
        let mut sheet = Sheet::default();
        while let Some((cell, style)) = cells.next_cell_with_style_id().map_err(damaged)? {
            let style = cells.styles().get(style);
            let code = style.and_then(|style| style.number_format.as_ref());
            let mut value = to_sheet_value(
                &cell.get_value().clone().into(),
                code.map(|code| code.format_code.as_str()),
            );
            value.is_bold = style
                .and_then(|style| style.font.as_ref())
                .is_some_and(calamine::Font::is_bold);
            let (row, column) = cell.get_position();
            sheet.insert(row, column, value, &mut budget)?;
        }
        drop(cells);
        if has_merges {
            sheet.merge(
                &workbook.merge_cells_by_sheet_name(&name).unwrap_or_default(),
                &mut budget,
            )?;
        }
        sheet.write(&name, &mut text)?;
    }
    text.finish(SkipReason::Empty)
}

pub(super) fn read_xls(bytes: &[u8]) -> Result<ExtractedText> {
    let workbook = Xls::new(Cursor::new(bytes)).map_err(|error| match error {
        XlsError::Password => SkipReason::Encrypted,
        _ => SkipReason::Damaged,
    })?;
    let mut stream = Vec::new();
    let mut file = cfb::CompoundFile::open(Cursor::new(bytes)).map_err(damaged)?;
    if let Ok(mut found) = file.open_stream("Workbook") {
        found.read_to_end(&mut stream).map_err(damaged)?;
    }
    read_ranges(workbook, &formats::from_xls(&stream), |workbook, name| {
        workbook.merge_cells_by_sheet_name(name).unwrap_or_default()
    })
}

pub(super) fn read_ods(package: &mut Package) -> Result<ExtractedText> {
    verify_entries(package)?;
    let bytes = package.consistent_bytes();
    let workbook = Ods::new(Cursor::new(&*bytes)).map_err(|error| match error {
        OdsError::Password => SkipReason::Encrypted,
        _ => SkipReason::Damaged,
    })?;
    let codes = formats::from_ods(&package.read_xml("content.xml")?)?;
    read_ranges(workbook, &codes, |_, _| Vec::new())
}

/// Checks every entry against its declared size, before calamine reads any. Returns whether any cells may be merged.
pub(super) fn verify_entries(package: &mut Package) -> Result<bool> {
    package.names().iter().try_fold(false, |has_merges, name| {
        let bytes = package.read(name)?.unwrap_or_default();
        Ok(has_merges || kind::contains(&bytes, b"mergeCell"))
    })
}

fn read_ranges<'a, W: Reader<Cursor<&'a [u8]>>>(
    mut workbook: W,
    codes: &[FormatCodes],
    merges: impl Fn(&W, &str) -> Vec<Dimensions>,
) -> Result<ExtractedText> {
    let mut text = TextBuilder::default();
    let mut budget = ByteBudget::new(TEXT_BYTES_MAX);
    for (index, name) in workbook.sheet_names().into_iter().enumerate() {
        let range: Range<Data> = workbook.worksheet_range(&name).map_err(damaged)?;
        let (top, left) = range.start().unwrap_or_default();
        let mut sheet = Sheet::default();
        for (cells, row) in range.rows().zip(top..) {
            for (data, column) in cells.iter().zip(left..).filter(|(data, _)| **data != Data::Empty) {
                let code = codes.get(index).and_then(|codes| codes.get(&(row, column)));
                sheet.insert(
                    row,
                    column,
                    to_sheet_value(data, code.map(AsRef::as_ref)),
                    &mut budget,
                )?;
            }
        }
        sheet.merge(&merges(&workbook, &name), &mut budget)?;
        sheet.write(&name, &mut text)?;
    }
    text.finish(SkipReason::Empty)
}

fn to_sheet_value(data: &Data, code: Option<&str>) -> SheetValue {
    let text = match (data, code) {
        (Data::Float(value), Some(code)) => number::apply_format(*value, code),
        (Data::Int(value), Some(code)) => i32::try_from(*value)
            .map_or_else(|_| value.to_string(), |it| number::apply_format(it.into(), code)),
        (Data::Float(value), None) => number::format_general(*value),
        (Data::DateTime(value), _) => number::format_date(*value),
        (Data::DateTimeIso(value), _) => value.trim_end_matches("T00:00:00").replace('T', " "),
        (Data::DurationIso(value), _) => value.replace(['P', 'T', 'S'], "").replace(['H', 'M'], ":"),
        (Data::Bool(value), _) => value.to_string().to_uppercase(),
        _ => data.to_string(),
    };
    SheetValue {
        text: cell_text(&text),
        ..SheetValue::default()
    }
}
