//! Adds columns to a sheet of an existing workbook.
//!
//! Libraries that load and save a workbook lose what they do not model, such as pivot tables and some charts. So this inserts
//! cells into the sheet's XML, and copies the other parts byte for byte.

use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::fmt::Write as _;

use anthill_contracts::digest::Blob;
use anthill_contracts::job::document::SkipReason;
use anthill_contracts::job::table_source::AnswerPlacement;
use rust_xlsxwriter::utility::column_number_to_name;

use super::package::Package;
use super::sheet_layout::{is_hidden, main_part, parse_range, position, range, row_index, sheet_parts};
use super::xml::{self, Element, Piece};
use crate::limits::{ByteBudget, Result, unpacked_max};

/// Excel's limits on the columns of a sheet, and on the UTF-16 units of a cell.
const COLUMNS_MAX: u32 = 16_384;
const CELL_UNITS_MAX: usize = 32_767;

/// A value in the form that a spreadsheet stores.
#[derive(Clone, Copy)]
pub(crate) enum SheetCell<'a> {
    Text(&'a str),
    Number(f64),
    Boolean(bool),
}

/// A workbook, and the cells that it gets.
pub(crate) struct AddedColumns {
    file: Blob,
    placement: AnswerPlacement,
    names: Vec<String>,
    /// The XML of the new cells, by row.
    rows: BTreeMap<u32, String>,
}

impl AddedColumns {
    pub(crate) const fn new(file: Blob, placement: AnswerPlacement, names: Vec<String>) -> Self {
        Self {
            file,
            placement,
            names,
            rows: BTreeMap::new(),
        }
    }

    /// Adds the new cells of the table's next row.
    pub(crate) fn push<'a>(
        &mut self,
        cells: impl Iterator<Item = SheetCell<'a>>,
    ) -> Result<(), Box<dyn Error>> {
        let row = *self
            .placement
            .rows
            .get(self.rows.len())
            .ok_or("the sheet has no such row")?;
        self.rows.insert(row, self.cells_xml(row, cells)?);
        Ok(())
    }

    fn cells_xml<'a>(
        &self,
        row: u32,
        cells: impl Iterator<Item = SheetCell<'a>>,
    ) -> Result<String, Box<dyn Error>> {
        let mut xml = String::new();
        for (cell, column) in cells.zip(self.placement.column..) {
            if column >= COLUMNS_MAX {
                return Err("the sheet has no more columns".into());
            }
            let at = reference(row, column, false);
            match cell {
                SheetCell::Text("") => {}
                SheetCell::Text(text) if text.encode_utf16().count() > CELL_UNITS_MAX => {
                    return Err(format!("a cell exceeds {CELL_UNITS_MAX} characters").into());
                }
                SheetCell::Text(text) => write!(
                    xml,
                    r#"<c r="{at}" t="inlineStr"><is><t xml:space="preserve">{}</t></is></c>"#,
                    escape(text)
                )?,
                SheetCell::Number(number) => write!(xml, r#"<c r="{at}"><v>{number}</v></c>"#)?,
                SheetCell::Boolean(truth) => {
                    write!(xml, r#"<c r="{at}" t="b"><v>{}</v></c>"#, u8::from(truth))?;
                }
            }
        }
        Ok(xml)
    }

    /// Returns the workbook with its new columns.
    pub(crate) fn finish(mut self) -> Result<Vec<u8>, Box<dyn Error>> {
        let header_row = self.placement.header_row;
        let header = self.cells_xml(header_row, self.names.iter().map(|name| SheetCell::Text(name)))?;
        self.rows.insert(header_row, header);
        self.rewrite_package()
            .map_err(|reason| reason.description().into())
    }

    fn rewrite_package(mut self) -> Result<Vec<u8>> {
        let rows = std::mem::take(&mut self.rows);
        let bytes = self.file.bytes();
        let mut package = Package::open(bytes, &mut ByteBudget::new(unpacked_max(bytes.len())))?;
        let sheet = sheet_parts(&mut package)?
            .remove(&self.placement.sheet)
            .ok_or(SkipReason::Damaged)?;
        let mut parts = HashMap::new();
        for table in package.relationships(&sheet)?.of_type("table") {
            parts.extend(
                self.extend_table(&package.read_xml(table)?)?
                    .map(|source| (table.to_owned(), source)),
            );
        }
        let source = self.insert_cells(&package.read_xml(&sheet)?, rows)?;
        parts.insert(sheet, source);
        let main = main_part(&mut package)?;
        let source = package.read_xml(&main)?;
        if source.contains("_FilterDatabase") {
            parts.insert(main, self.widen_filter_name(&source)?);
        }
        package.copy_with(&parts)
    }

    fn last_column(&self) -> u32 {
        (self.placement.column..)
            .take(self.names.len())
            .last()
            .unwrap_or(self.placement.column)
    }

    fn insert_cells(&self, source: &str, mut rows: BTreeMap<u32, String>) -> Result<String> {
        let mut row = None;
        let mut next_column = 0;
        let mut prefix = String::new();
        let mut header_style = None;
        let mut is_dropping = false;
        let rewritten = xml::rewrite(source, |piece, out| {
            match piece {
                Piece::Close(name) if is_dropping => is_dropping = name != "c",
                _ if is_dropping => {}
                Piece::Open(tag, is_empty) if tag.name == "row" => {
                    row = Some(row_index(&tag, row));
                    next_column = 0;
                    prefix = tag.prefix();
                    out.push_str(&tag.tag_with(&[("spans", None)], is_empty));
                }
                Piece::Open(tag, is_empty) if tag.name == "c" => {
                    let stated = tag.attribute("r").and_then(|at| position(&at));
                    let (own_row, column) = stated.unwrap_or((row.unwrap_or_default(), next_column));
                    row = Some(own_row);
                    next_column = column.saturating_add(1);
                    if column < self.placement.column || !rows.contains_key(&own_row) {
                        if own_row == self.placement.header_row && !is_empty {
                            header_style = tag.number("s");
                        }
                        return true;
                    }
                    // Such a cell has only a style.
                    is_dropping = !is_empty;
                }
                Piece::Close(name) if name == "row" => {
                    let mut cells = row.and_then(|row| rows.remove(&row)).unwrap_or_default();
                    if let Some(style) = header_style.take() {
                        cells = cells.replace("<c ", &format!(r#"<c s="{style}" "#));
                    }
                    // Text is escaped, so each `<` starts a tag.
                    out.push_str(
                        &cells
                            .replace('<', &format!("<{prefix}"))
                            .replace(&format!("<{prefix}/"), &format!("</{prefix}")),
                    );
                    return true;
                }
                Piece::Open(tag, is_empty) if tag.name == "col" => {
                    return !self.try_unhide(&tag, is_empty, out);
                }
                Piece::Open(tag, is_empty) => return !self.try_widen(&tag, is_empty, out),
                _ => return true,
            }
            false
        })?;
        if rows.is_empty() {
            Ok(rewritten)
        } else {
            Err(SkipReason::Damaged)
        }
    }

    /// Splits a range of hidden columns so that the new ones are visible, and returns whether the tag is such a range.
    fn try_unhide(&self, tag: &Element, is_empty: bool, out: &mut String) -> bool {
        let [min, max] = ["min", "max"].map(|name| tag.number(name).unwrap_or_default());
        let first = min.max(self.placement.column as usize + 1);
        let last = max.min(self.last_column() as usize + 1);
        if !is_hidden(tag) || first > last {
            return false;
        }
        let mut ranges = [(min, first - 1), (first, last), (last + 1, max)]
            .into_iter()
            .filter(|(from, to)| from <= to)
            .peekable();
        while let Some((from, to)) = ranges.next() {
            let mut changes = vec![("min", Some(from.to_string())), ("max", Some(to.to_string()))];
            if from == first {
                changes.extend([("hidden", None), ("width", Some("12".to_owned()))]);
            }
            out.push_str(&tag.tag_with(&changes, is_empty || ranges.peek().is_some()));
        }
        true
    }

    /// Widens the name that repeats the range of the sheet's filter. Some spreadsheets sort by the name's range.
    fn widen_filter_name(&self, source: &str) -> Result<String> {
        let mut sheets = Vec::new();
        let mut start = None;
        xml::rewrite(source, |piece, out| {
            match piece {
                Piece::Open(tag, _) if tag.name == "sheet" => {
                    sheets.push(tag.attribute("name").unwrap_or_default());
                }
                Piece::Open(tag, false)
                    if tag
                        .attribute("name")
                        .is_some_and(|name| name == "_xlnm._FilterDatabase") =>
                {
                    let sheet = tag.number("localSheetId").and_then(|index| sheets.get(index));
                    start = (sheet == Some(&self.placement.sheet)).then_some(out.len());
                }
                Piece::Close(_) => {
                    let at = start
                        .take()
                        .and_then(|start| Some(start + out[start..].rfind('!')? + 1));
                    if let Some((at, [(top, left), (bottom, right)])) =
                        at.and_then(|at| Some((at, self.widened(parse_range(&out[at..])?)?)))
                    {
                        out.truncate(at);
                        out.extend([&reference(top, left, true), ":", &reference(bottom, right, true)]);
                    }
                }
                _ => {}
            }
            true
        })
    }

    /// Returns a range with the new columns, or `None` if it lies above the table.
    fn widened(&self, [first, (bottom, right)]: [(u32, u32); 2]) -> Option<[(u32, u32); 2]> {
        (bottom >= self.placement.header_row).then(|| [first, (bottom, right.max(self.last_column()))])
    }

    /// Writes a tag whose range must include the new columns, and returns whether it is one. Otherwise, sorting by a filter
    /// would separate the rows from their answers.
    fn try_widen(&self, tag: &Element, is_empty: bool, out: &mut String) -> bool {
        let is_affected = ["dimension", "autoFilter", "sortState", "table"].contains(&&*tag.name);
        let Some([(top, left), (bottom, right)]) = is_affected.then(|| self.widened(range(tag)?)).flatten()
        else {
            return false;
        };
        let widened = format!(
            "{}:{}",
            reference(top, left, false),
            reference(bottom, right, false)
        );
        out.push_str(&tag.tag_with(&[("ref", Some(widened))], is_empty));
        true
    }

    /// Adds the columns to a range that is formatted as a table. Returns `None` for a table with another header.
    fn extend_table(&self, source: &str) -> Result<Option<String>> {
        let table = xml::parse(source)?;
        if range(&table).is_none_or(|[(top, _), _]| top != self.placement.header_row) {
            return Ok(None);
        }
        let prefix = table.prefix();
        let columns = table.descendants("tableColumn");
        let last_id = columns
            .iter()
            .filter_map(|column| column.number("id"))
            .max()
            .unwrap_or_default();
        let rewritten = xml::rewrite(source, |piece, out| match piece {
            Piece::Open(tag, is_empty) if tag.name == "tableColumns" => {
                out.push_str(&tag.tag_with(
                    &[("count", Some((columns.len() + self.names.len()).to_string()))],
                    is_empty,
                ));
                false
            }
            Piece::Open(tag, is_empty) => !self.try_widen(&tag, is_empty, out),
            Piece::Close(name) if name == "tableColumns" => {
                out.extend((1..).zip(&self.names).map(|(count, name)| {
                    format!(
                        r#"<{prefix}tableColumn id="{}" name="{}"/>"#,
                        last_id.saturating_add(count),
                        escape(name)
                    )
                }));
                true
            }
            _ => true,
        });
        rewritten.map(Some)
    }
}

fn reference(row: u32, column: u32, is_absolute: bool) -> String {
    let mark = if is_absolute { "$" } else { "" };
    let column = column_number_to_name(u16::try_from(column.min(COLUMNS_MAX - 1)).unwrap_or_default());
    format!("{mark}{column}{mark}{}", u64::from(row) + 1)
}

/// Escapes text for XML. Spreadsheets write a character that XML forbids as `_xHHHH_`.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, letter) in text.char_indices() {
        let starts_escape = matches!(text.as_bytes().get(at..at + 7), Some([b'_', b'x', digits @ .., b'_']) if digits.iter().all(u8::is_ascii_hexdigit));
        let code = u32::from(letter);
        match letter {
            '<' | '>' | '&' | '"' | '\r' | '\n' | '\t' => escaped.extend(["&#", &code.to_string(), ";"]),
            _ if starts_escape || matches!(letter, '\0'..' ' | '\u{fffe}' | '\u{ffff}') => {
                escaped.extend(["_x", &format!("{code:04X}"), "_"]);
            }
            _ => escaped.push(letter),
        }
    }
    escaped
}

#[cfg(test)]
mod tests;
