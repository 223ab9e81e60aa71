//! Infers the delimiter and the title rows of a CSV file from its first rows.

use super::cells::{CsvCells, QuotedEdges};
use crate::parse::header::{self, SAMPLE_ROWS};

/// The candidate delimiters. A tie goes to the later one, because decimal commas are common in files that use
/// semicolons or tabs.
pub(crate) const DELIMITERS: [u8; 4] = *b"|,;\t";

const SAMPLE_BYTES: usize = 64 * 1024;

/// Returns the delimiter that a first line such as `sep=;` declares, and the length of that line.
pub(crate) fn declared_delimiter(text: &str) -> Option<(u8, usize)> {
    let line = text.split_inclusive('\n').next()?;
    let (name, rest) = line.trim_start_matches('"').split_at_checked("sep=".len())?;
    let (delimiter, rest) = rest.as_bytes().split_first()?;
    let is_padding = |byte: &u8| byte == delimiter || b"\" \r\n".contains(byte);
    let is_sign = DELIMITERS.contains(delimiter) || b":^~#!@$%&*/".contains(delimiter);
    (name.eq_ignore_ascii_case("sep=") && is_sign && rest.iter().all(is_padding))
        .then_some((*delimiter, line.len()))
}

/// Returns the declared delimiter, or the one that gives most rows the same number of cells.
pub(crate) fn detect_delimiter(text: &str) -> u8 {
    if let Some((delimiter, _)) = declared_delimiter(text) {
        return delimiter;
    }
    let fit = |delimiter: &u8| {
        let mut counts: Vec<usize> = sample_rows(text, 0, *delimiter).1.iter().map(Vec::len).collect();
        counts.retain(|cells| *cells > 1);
        counts.sort_unstable();
        let equal = counts.chunk_by(usize::eq).map(<[usize]>::len).max();
        equal.map(|equal| equal + counts.len())
    };
    let best = DELIMITERS.into_iter().max_by_key(fit);
    best.filter(|best| fit(best).is_some()).unwrap_or(b',')
}

/// Returns two offsets: the start of the table after any title rows, and the end of its header. The second is 0
/// unless the header has two rows.
pub(super) fn table_start(text: &str, start: usize, delimiter: u8) -> (usize, usize) {
    let (starts, rows) = sample_rows(text, start, delimiter);
    let header = header::find(&rows);
    let end = starts.get(header.end).filter(|_| header.len() > 1);
    (*starts.get(header.start).unwrap_or(&start), *end.unwrap_or(&0))
}

/// Returns the start offsets and cells of the first non-empty rows.
fn sample_rows(text: &str, start: usize, delimiter: u8) -> (Vec<usize>, Vec<Vec<String>>) {
    let text = &text[..text.floor_char_boundary(SAMPLE_BYTES)];
    let mut rows = Vec::new();
    let mut row = (start, Vec::new());
    for cell in CsvCells::new(text, start, delimiter, QuotedEdges::default()) {
        row.1.push(text[cell.content.0..cell.content.1].trim().to_owned());
        if cell.ends_row {
            rows.extend(
                Some(std::mem::replace(&mut row, (cell.end, Vec::new())))
                    .filter(|(_, cells)| !cells.iter().all(String::is_empty)),
            );
        }
        if rows.len() == SAMPLE_ROWS {
            break;
        }
    }
    rows.into_iter().unzip()
}
