//! Maps ranges of extracted text to the pages, slides or cells that they came from.

use std::io::{self, BufRead as _, BufReader, Read};

use anthill_contracts::job::document::Place;
use anthill_contracts::ports::extractor::{Location, Part};

/// Returns a name such as `page 3`, `slides 2-3` or `Prices!B3:D3`, if the original has parts. `text` reads the text from an
/// offset.
pub(super) fn name<R: Read>(
    locations: &[Location],
    place: Place,
    text: impl Fn(u64) -> R,
) -> io::Result<Option<String>> {
    let last_byte = place.end.saturating_sub(1).max(place.start);
    let point = |offset: u64, edge: Edge| {
        let before = &locations[..locations.partition_point(|location| location.start <= offset)];
        let Some(Location { start, part }) = before.last() else {
            return Ok(None);
        };
        Point::of(part, text(*start).take(offset - start + 1), edge)
    };
    let first = point(place.start, Edge::First)?;
    let last = point(last_byte, Edge::Last)?;
    Ok(match (first, last) {
        (Some(first), Some(last)) => Some(first.until(&last)),
        (first, last) => first.or(last).map(|point| point.name()),
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Edge {
    First,
    Last,
}

/// The smallest part of the original document that contains a given byte of the extracted text.
#[derive(Debug, PartialEq, Eq)]
enum Point<'a> {
    Numbered(&'static str, u32),
    Cell {
        sheet: &'a str,
        row: usize,
        column: usize,
    },
    Named(&'a str),
}

impl<'a> Point<'a> {
    /// Returns the point of the last byte of `text`, which starts where `part` starts.
    fn of(part: &'a Part, text: impl Read, edge: Edge) -> io::Result<Option<Self>> {
        Ok(match part {
            Part::Page(number) => Some(Self::Numbered("page", *number)),
            Part::Slide(number) => Some(Self::Numbered("slide", *number)),
            Part::Named(name) => (!name.is_empty()).then_some(Self::Named(name)),
            Part::Rows { sheet, row, column } => {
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
            Self::Cell { sheet, row, column } => format!("{}!{}{row}", quoted(sheet), letters(*column)),
            Self::Named(name) => (*name).to_owned(),
        }
    }

    fn until(&self, last: &Self) -> String {
        match (self, last) {
            _ if self == last => self.name(),
            (Self::Numbered(unit, first), Self::Numbered(same, last)) if unit == same => {
                format!("{unit}s {first}-{last}")
            }
            (Self::Cell { sheet: same, .. }, Self::Cell { sheet, row, column }) if sheet == same => {
                format!("{}:{}{row}", self.name(), letters(*column))
            }
            _ => format!("{} to {}", self.name(), last.name()),
        }
    }
}

/// Counts the rows above the last byte of a table's text, and the cells to its left.
fn cells_before(text: impl Read, edge: Edge) -> io::Result<(usize, usize)> {
    let mut rows = 0;
    let mut line = Vec::new();
    for (number, next) in BufReader::new(text).split(b'\n').enumerate() {
        (rows, line) = (number, next?);
    }
    // A range that ends at a cell's border does not include the next cell.
    while edge == Edge::Last && matches!(line.last(), Some(b' ' | b'|')) {
        line.pop();
    }
    Ok((rows, memchr::memchr_iter(b'|', &line).count().saturating_sub(1)))
}

/// Returns the letters of a column: `A` for 1, `AA` for 27.
fn letters(mut column: usize) -> String {
    let mut letters = String::new();
    while let Some(index) = column.checked_sub(1) {
        letters.insert(0, ('A'..='Z').nth(index % 26).unwrap_or('A'));
        column = index / 26;
    }
    letters
}

/// Quotes a sheet name as a spreadsheet formula would.
fn quoted(sheet: &str) -> String {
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
