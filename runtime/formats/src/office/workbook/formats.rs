//! Finds the number formats of XLS and ODS cells, which calamine does not return.

use std::collections::HashMap;
use std::rc::Rc;

use crate::limits::{ByteBudget, Result, TEXT_BYTES_MAX};
use crate::office::xml;

/// The format codes of one sheet's cells, by 0-based row and column.
pub(super) type FormatCodes = HashMap<(u32, u32), Rc<str>>;

/// The file version of Excel 97 and later.
const VERSION: u16 = 0x600;

// Record types of [MS-XLS].
const FORMULA: u16 = 0x6;
const END: u16 = 0xA;
const SHEET: u16 = 0x85;
const SEVERAL_NUMBERS: u16 = 0xBD;
const CELL_STYLE: u16 = 0xE0;
const NUMBER: u16 = 0x203;
const SHORT_NUMBER: u16 = 0x27E;
const FORMAT: u16 = 0x41E;

/// Formats that a file uses without defining them.
const BUILT_IN: [(u16, &str); 6] = [
    (1, "0"),
    (2, "0.00"),
    (3, "#,##0"),
    (4, "#,##0.00"),
    (9, "0%"),
    (10, "0.00%"),
];

/// Returns the codes of each sheet in the `Workbook` stream.
pub(super) fn from_xls(stream: &[u8]) -> Vec<FormatCodes> {
    // Earlier versions store their formats differently.
    if u16_at(stream, 4) != Some(VERSION) {
        return Vec::new();
    }
    let mut formats = HashMap::from(BUILT_IN.map(|(id, code)| (id, Rc::<str>::from(code))));
    let mut styles = Vec::new();
    let mut sheets = Vec::new();
    for (kind, data) in records(stream) {
        match (kind, data) {
            (FORMAT, [low, high, _, _, flags, code @ ..]) => {
                let units = code.chunks_exact(1 + usize::from(flags & 1));
                let units: Vec<u16> = units
                    .map(|unit| u16_at(unit, 0).unwrap_or(unit[0].into()))
                    .collect();
                formats.insert(
                    u16::from_le_bytes([*low, *high]),
                    String::from_utf16_lossy(&units).into(),
                );
            }
            (CELL_STYLE, _) => styles.push(u16_at(data, 2)),
            (SHEET, _) => sheets.extend(
                data.first_chunk()
                    .map(|start| u32::from_le_bytes(*start) as usize),
            ),
            _ => {}
        }
    }
    let code = |style: u16| formats.get(styles.get(usize::from(style))?.as_ref()?).cloned();
    let sheet = |start: usize| {
        let mut codes = FormatCodes::new();
        for (kind, data) in records(stream.get(start..).unwrap_or_default()) {
            let count = match kind {
                NUMBER | SHORT_NUMBER | FORMULA => 1,
                SEVERAL_NUMBERS => data.len().saturating_sub(6) / 6,
                _ => 0,
            };
            codes.extend((0..count).zip(0..).filter_map(|(index, offset)| {
                let position = (u32::from(u16_at(data, 0)?), u32::from(u16_at(data, 2)?) + offset);
                Some((position, code(u16_at(data, 4 + 6 * index)?)?))
            }));
        }
        codes
    };
    sheets.into_iter().map(sheet).collect()
}

/// Returns the type and data of each record, up to the end of the current part.
fn records(mut rest: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let kind = u16_at(rest, 0).filter(|&kind| kind != END)?;
        let (data, tail) = rest.get(4..)?.split_at_checked(u16_at(rest, 2)?.into())?;
        rest = tail;
        Some((kind, data))
    })
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// Returns codes for the percentages and amounts of money in each sheet of `content.xml`.
pub(super) fn from_ods(content: &str) -> Result<Vec<FormatCodes>> {
    let mut sheets: Vec<FormatCodes> = Vec::new();
    let mut budget = ByteBudget::new(TEXT_BYTES_MAX);
    let mut rows = 0..0_u32;
    let mut column = 0_u32;
    xml::for_each_tag(content, |tag| {
        let after = |start: u32, repeats: &str| {
            start.saturating_add(tag.attribute(repeats).and_then(|it| it.parse().ok()).unwrap_or(1))
        };
        match tag.name.as_str() {
            "table" => {
                sheets.push(FormatCodes::new());
                rows = 0..0;
            }
            "table-row" => (rows, column) = (rows.end..after(rows.end, "number-rows-repeated"), 0),
            "table-cell" | "covered-table-cell" => {
                let columns = column..after(column, "number-columns-repeated");
                column = columns.end;
                let code: Rc<str> = match (tag.attribute("value-type").as_deref(), tag.attribute("currency"))
                {
                    (Some("percentage"), _) => "0.####%".into(),
                    (Some("currency"), Some(currency)) => format!("#,##0.00## \"{currency}\"").into(),
                    _ => return Ok(()),
                };
                budget.spend(
                    rows.len()
                        .saturating_mul(columns.len())
                        .saturating_mul(size_of::<Rc<str>>()),
                )?;
                if let Some(codes) = sheets.last_mut() {
                    for row in rows.clone() {
                        codes.extend(columns.clone().map(|column| ((row, column), Rc::clone(&code))));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok(sheets)
}
