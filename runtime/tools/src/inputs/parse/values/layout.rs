//! Infers the delimiter and the title rows of separated values from the first rows.

use super::cells::{Cells, Edges};

/// The delimiters. Of two that fit equally well, the later one is chosen: decimal commas are common between the others.
const DELIMITERS: [u8; 4] = [b'|', b',', b';', b'\t'];

/// Size of the sample.
const SAMPLE_BYTES: usize = 64 * 1024;
const SAMPLE_ROWS: usize = 100;

/// The shape of a row that has text.
#[derive(Debug, Clone, Copy, Default)]
struct Shape {
    start: usize,
    cells: usize,
    /// The number of cells up to the last one with text.
    extent: usize,
    /// The number of cells with text.
    filled: usize,
    is_comment: bool,
}

/// Returns the delimiter that a first line such as `sep=;` declares, and the length of that line.
pub(super) fn declaration(text: &str) -> Option<(u8, usize)> {
    let line = text.split_inclusive('\n').next()?;
    let (name, rest) = line.trim_start_matches('"').split_at_checked("sep=".len())?;
    let (delimiter, rest) = rest.as_bytes().split_first()?;
    let is_padding = |byte: &u8| byte == delimiter || b"\" \r\n".contains(byte);
    let is_sign = DELIMITERS.contains(delimiter) || b":^~#!@$%&*/".contains(delimiter);
    (name.eq_ignore_ascii_case("sep=") && is_sign && rest.iter().all(is_padding))
        .then_some((*delimiter, line.len()))
}

/// Returns the declared delimiter, or the one that gives most rows the same number of cells.
pub(in crate::inputs) fn delimiter(text: &str) -> u8 {
    if let Some((delimiter, _)) = declaration(text) {
        return delimiter;
    }
    let fit = |delimiter: &u8| {
        let mut counts: Vec<usize> = shapes(text, 0, *delimiter).iter().map(|row| row.cells).collect();
        counts.retain(|cells| *cells > 1);
        counts.sort_unstable();
        let equal = counts.chunk_by(usize::eq).map(<[usize]>::len).max();
        equal.map(|equal| equal + counts.len())
    };
    let best = DELIMITERS.into_iter().max_by_key(fit);
    best.filter(|best| fit(best).is_some()).unwrap_or(b',')
}

/// Returns the start of the table itself. Comments and rows that are much narrower than the others are titles.
pub(super) fn table_start(text: &str, start: usize, delimiter: u8) -> usize {
    let rows = shapes(text, start, delimiter);
    let mut extents: Vec<usize> = rows
        .iter()
        .map(|row| row.extent)
        .filter(|extent| *extent > 1)
        .collect();
    extents.sort_unstable();
    // A few rows with a delimiter in them do not give a single column a second one.
    let width = extents
        .get(extents.len() / 2)
        .filter(|_| extents.len() * 4 >= rows.len());
    let width = width.copied().unwrap_or(1);
    let is_wide = |row: &Shape| {
        let is_filled = row.filled * 2 > width || row.filled + 1 >= width;
        row.extent >= width && is_filled && (!row.is_comment || row.cells == width)
    };
    let Some(wide) = rows.iter().position(is_wide) else {
        return start;
    };
    // A header may lack a column that the rows have, such as their names.
    let is_short_header =
        wide == 1 && rows[0].extent > 2 && rows[0].extent + 1 == width && !rows[0].is_comment;
    if is_short_header { start } else { rows[wide].start }
}

fn shapes(text: &str, start: usize, delimiter: u8) -> Vec<Shape> {
    let sample = &text[..text.floor_char_boundary(SAMPLE_BYTES)];
    let (mut rows, mut row) = (Vec::new(), Shape::default());
    for cell in Cells::new(sample, start, delimiter, Edges::default()) {
        let content = sample[cell.content.0..cell.content.1].trim();
        if row.cells == 0 {
            row.start = cell.start;
            row.is_comment = content.starts_with("# ");
        }
        row.cells += 1;
        if !content.is_empty() {
            row.extent = row.cells;
            row.filled += 1;
        }
        if cell.ends_row {
            rows.extend(Some(std::mem::take(&mut row)).filter(|row| row.extent > 0));
        }
        if rows.len() == SAMPLE_ROWS {
            break;
        }
    }
    rows
}
