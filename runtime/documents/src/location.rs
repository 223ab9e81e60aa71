//! Maps ranges of extracted text to the pages, slides or cells that they came from.

use std::io::{self, BufRead as _, BufReader, Read};

use anthill_contracts::job::document::SourceRange;
use anthill_contracts::ports::extractor::{DocumentPart, Location};

/// Returns a location such as `page 3`, `slides 2-3` or `Prices!B3:D3`, if the original document has such
/// parts. `text` returns a reader that starts at the given offset.
pub(super) fn describe<R: Read>(
    locations: &[Location],
    range: SourceRange,
    text: impl Fn(u64) -> R,
) -> io::Result<Option<String>> {
    let last_byte = range.end.saturating_sub(1).max(range.start);
    let point = |offset: u64, edge: RangeEdge| {
        let before = &locations[..locations.partition_point(|location| location.start <= offset)];
        let Some(Location { start, part }) = before.last() else {
            return Ok(None);
        };
        DocumentPoint::locate(part, text(*start).take(offset - start + 1), edge)
    };
    let first = point(range.start, RangeEdge::First)?;
    let last = point(last_byte, RangeEdge::Last)?;
    Ok(match (first, last) {
        (Some(first), Some(last)) => Some(first.range_name(&last)),
        (first, last) => first.or(last).map(|point| point.name()),
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RangeEdge {
    First,
    Last,
}

/// The smallest part of the original document that contains a given byte of the extracted text.
#[derive(Debug, PartialEq, Eq)]
enum DocumentPoint<'a> {
    Numbered(&'static str, u32),
    Cell {
        sheet: &'a str,
        row: usize,
        column: usize,
    },
    Named(&'a str),
}

impl<'a> DocumentPoint<'a> {
    /// Returns the `DocumentPoint` that contains the last byte of `text`. `text` must begin at the start of `part`.
    fn locate(part: &'a DocumentPart, text: impl Read, edge: RangeEdge) -> io::Result<Option<Self>> {
        Ok(match part {
            DocumentPart::Page(number) => Some(Self::Numbered("page", *number)),
            DocumentPart::Slide(number) => Some(Self::Numbered("slide", *number)),
            DocumentPart::Named(name) => (!name.is_empty()).then_some(Self::Named(name)),
            DocumentPart::Rows { sheet, row, column } => {
                let (rows, columns) = cells_before(text, edge)?;
                Some(Self::Cell {
                    sheet,
                    row: *row as usize + rows,
                    column: *column as usize + columns,
                })
            }
        })
    }

    fn name(&self) -> String {
        match self {
            Self::Numbered(unit, number) => format!("{unit} {number}"),
            Self::Cell { sheet, row, column } => {
                format!("{}!{}{row}", quote_sheet_name(sheet), column_letters(*column))
            }
            Self::Named(name) => (*name).to_owned(),
        }
    }

    fn range_name(&self, last: &Self) -> String {
        match (self, last) {
            _ if self == last => self.name(),
            (Self::Numbered(unit, first), Self::Numbered(same, last)) if unit == same => {
                format!("{unit}s {first}-{last}")
            }
            (Self::Cell { sheet: same, .. }, Self::Cell { sheet, row, column }) if sheet == same => {
                format!("{}:{}{row}", self.name(), column_letters(*column))
            }
            _ => format!("{} to {}", self.name(), last.name()),
        }
    }
}

/// Counts the rows above the last byte of a table's text, and the cells to its left.
fn cells_before(text: impl Read, edge: RangeEdge) -> io::Result<(usize, usize)> {
    let mut rows = 0;
    let mut line = Vec::new();
    for (number, next) in BufReader::new(text).split(b'\n').enumerate() {
        (rows, line) = (number, next?);
    }
    // A range that ends at a cell's border does not include the next cell.
    while edge == RangeEdge::Last && matches!(line.last(), Some(b' ' | b'|')) {
        line.pop();
    }
    Ok((rows, memchr::memchr_iter(b'|', &line).count().saturating_sub(1)))
}

/// Returns the letters of a column: `A` for 1, `AA` for 27.
fn column_letters(mut column: usize) -> String {
    let mut letters = String::new();
    while let Some(index) = column.checked_sub(1) {
        letters.insert(0, ('A'..='Z').nth(index % 26).unwrap_or('A'));
        column = index / 26;
    }
    letters
}

/// Quotes a sheet name as a spreadsheet formula would.
fn quote_sheet_name(sheet: &str) -> String {
    let is_word = sheet
        .chars()
        .all(|letter| letter.is_alphanumeric() || letter == '_');
    if is_word && !sheet.starts_with(char::is_numeric) {
        return sheet.to_owned();
    }
    format!("'{}'", sheet.replace('\'', "''"))
}

#[cfg(test)]
mod tests;
