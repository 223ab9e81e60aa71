//! Finds tables among the fragments of a page: consecutive rows whose cells are aligned in columns.
//!
//! Most writers draw a table cell by cell, so the lines of a wrapped cell follow each other.

use std::ops::Range;

use super::fragment::Fragment;
use super::prose;

/// Maximum number of lines in one cell. Longer runs side by side are columns of text.
const CELL_LINES_MAX: usize = 12;
const COLUMNS_MAX: usize = 64;

/// Maximum number of consecutive rows that do not fit a table's columns.
const IRREGULAR_ROWS_MAX: usize = 2;

/// Maximum length of a line in a header cell. A longer one is prose with a wide space in it.
const HEADER_LINE_BYTES_MAX: usize = 70;

/// A page is sorted by position only if its mean fragment length is at most this. Longer fragments suggest columns of prose.
const SORTED_CELL_BYTES_MAX: usize = 20;

type Cell<'a> = &'a [Fragment];

#[derive(Clone, Copy)]
pub(super) struct HorizontalSpan {
    left: f64,
    right: f64,
}

impl HorizontalSpan {
    fn from_cell(cell: Cell) -> Self {
        let spans = cell.iter().map(|line| Self {
            left: line.left,
            right: line.right,
        });
        spans.reduce(Self::union).unwrap_or(Self {
            left: 0.0,
            right: 0.0,
        })
    }

    fn union(self, other: Self) -> Self {
        Self {
            left: self.left.min(other.left),
            right: self.right.max(other.right),
        }
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.left < other.right && other.left < self.right
    }

    fn is_aligned_with(self, other: Self) -> bool {
        let left = self.left - other.left;
        let right = self.right - other.right;
        left.abs() < 2.0 || right.abs() < 2.0 || (left + right).abs() < 5.0
    }
}

pub(super) struct PdfTable {
    /// The index range of the table's fragments.
    pub(super) range: Range<usize>,
    pub(super) columns: Vec<HorizontalSpan>,
    pub(super) rows: Vec<Vec<String>>,
}

/// Returns the tables of a page. If the page is one large table that was not drawn row by row, sorts
/// `fragments` by position.
pub(super) fn find_tables(fragments: &mut Vec<Fragment>) -> Vec<PdfTable> {
    let drawn = tables_in_order(fragments);
    let covered = |tables: &[PdfTable]| {
        let large = tables
            .iter()
            .filter(|it| it.columns.len() > 2 && it.rows.len() > 3);
        large.map(|table| table.range.len()).sum::<usize>()
    };
    let bytes: usize = fragments.iter().map(|fragment| fragment.text.len()).sum();
    if bytes > SORTED_CELL_BYTES_MAX * fragments.len() || 2 * covered(&drawn) >= fragments.len() {
        return drawn;
    }
    let mut sorted = fragments.clone();
    sorted.sort_by(|one, other| other.y.total_cmp(&one.y));
    for line in sorted.chunk_by_mut(Fragment::is_on_line_of) {
        line.sort_by(|one, other| one.left.total_cmp(&other.left));
    }
    let found = tables_in_order(&sorted);
    let in_tables: usize = drawn.iter().map(|table| table.range.len()).sum();
    if 4 * covered(&found) < 3 * sorted.len() || covered(&found) < 2 * in_tables {
        return drawn;
    }
    *fragments = sorted;
    found
}

fn tables_in_order(fragments: &[Fragment]) -> Vec<PdfTable> {
    let mut tables = Vec::new();
    let mut start = 0;
    while start < fragments.len() {
        let header = read_row(&fragments[start..], 3);
        // Lines above the other cells are a caption, not part of the first cell.
        let is_caption = header
            .iter()
            .skip(1)
            .all(|cell| cell[0].y < header[0][0].y - 0.8 * cell[0].size);
        let skipped = if is_caption { 1 } else { fragment_count(&header) };
        let table = if is_caption {
            None
        } else {
            read_table(fragments, start, header)
        };
        start = table.as_ref().map_or(start + skipped, |table| table.range.end);
        tables.extend(table);
    }
    tables
}

fn read_table<'a>(fragments: &'a [Fragment], start: usize, header: Vec<Cell<'a>>) -> Option<PdfTable> {
    let is_prose = header
        .iter()
        .any(|cell| cell[0].text.len() > HEADER_LINE_BYTES_MAX);
    if header.len() < 2 || is_prose || is_list_item(&header) {
        return None;
    }
    let mut columns: Vec<HorizontalSpan> = header
        .iter()
        .map(|cell| HorizontalSpan::from_cell(cell))
        .collect();
    let mut end = start + fragment_count(&header);
    let mut rows = vec![header];
    let mut gap_max = 0.0_f64;
    // The last row that fits the columns.
    let mut regular = 0;
    // The row count, end index and columns of the table as of its last regular row.
    let mut complete = (rows.len(), end, columns.clone());
    while let (Some(above), Some(first)) = (rows.last(), fragments.get(end)) {
        let next = read_row(&fragments[end..], CELL_LINES_MAX);
        let top = next.iter().map(|cell| cell[0].y).fold(f64::MIN, f64::max);
        let gap = (bottom(above) - top) / first.size;
        // A row with a single cell may be a label within the table, but only if it follows the table's row
        // spacing.
        let is_label = next.len() == 1 || above.len() == 1;
        let spacing = if rows.len() == 1 && above.len() > 2 {
            2.2
        } else {
            1.15 * gap_max
        };
        let is_near = (0.5..if is_label { spacing } else { 4.0 }).contains(&gap);
        let is_row = is_near && next.len() + above.len() > 2 && !(is_list_item(&next) && rows[0].len() > 2);
        end += fragment_count(&next);
        match widen_columns(&columns, &rows[..=regular], &next) {
            Some(widened) if is_row && next.len() > 1 => {
                columns = widened;
                regular = rows.len();
                complete = (rows.len() + 1, end, columns.clone());
            }
            // A label or a row with merged cells belongs to the table only if a regular row follows it.
            _ if is_row && gap < spacing && rows.len() - regular <= IRREGULAR_ROWS_MAX => {}
            _ => break,
        }
        gap_max = gap_max.max(gap);
        rows.push(next);
    }
    let (count, end, mut columns) = complete;
    rows.truncate(count);
    merge_complementary(&mut columns, &rows);
    let column_of = |cell: Cell| {
        let left = HorizontalSpan::from_cell(cell).left;
        columns
            .partition_point(|it| it.right <= left)
            .min(columns.len() - 1)
    };
    let text = |row: &Vec<Cell>, column: usize| {
        let cells = row.iter().filter(|cell| column_of(cell) == column);
        prose::join_lines(cells.flat_map(|cell| cell.iter()), &[])
    };
    let rows: Vec<Vec<String>> = rows
        .iter()
        .map(|row| (0..columns.len()).map(|column| text(row, column)).collect())
        .collect();
    (rows.len() > 1).then_some(PdfTable {
        range: start..end,
        columns,
        rows,
    })
}

/// Returns the cells of the row at the start of `fragments`. Its first cell has at most `first_lines_max` lines.
fn read_row(fragments: &[Fragment], first_lines_max: usize) -> Vec<Cell<'_>> {
    let mut cells: Vec<Cell> = Vec::new();
    let mut rest = fragments;
    while let Some(first) = rest.first()
        && cells.len() < COLUMNS_MAX
    {
        let floor = cells
            .last()
            .map_or(f64::MIN, |cell| HorizontalSpan::from_cell(cell).right);
        // A short cell may be centred in its row or at its bottom, so a neighbour can start well above it.
        let is_level =
            (bottom(&cells) - 0.9 * first.size..fragments[0].y + 8.0 * first.size).contains(&first.y);
        if !cells.is_empty() && (first.left < floor || !is_level) {
            break;
        }
        let continues = |pair: &&[Fragment]| {
            let distance = (pair[0].y - pair[1].y) / pair[0].size;
            (0.6..2.2).contains(&distance)
                && pair[1].left > floor
                && HorizontalSpan::from_cell(&pair[..1])
                    .is_aligned_with(HorizontalSpan::from_cell(&pair[1..]))
        };
        let lines_max = if cells.is_empty() {
            first_lines_max
        } else {
            CELL_LINES_MAX
        };
        let (cell, tail) =
            rest.split_at(1 + rest.windows(2).take(lines_max - 1).take_while(continues).count());
        cells.push(cell);
        rest = tail;
    }
    cells
}

fn is_list_item(row: &[Cell]) -> bool {
    row.len() == 2 && prose::is_list_marker(&row[0][0].text)
}

/// Returns a row's lowest baseline.
fn bottom(row: &[Cell]) -> f64 {
    let lines = row.iter().filter_map(|cell| cell.last());
    lines.map(|line| line.y).fold(f64::MAX, f64::min)
}

fn fragment_count(row: &[Cell]) -> usize {
    row.iter().map(|cell| cell.len()).sum()
}

/// Returns the columns widened to include `row`, or `None` if a cell bridges two columns, two cells share a column, or
/// most cells are not aligned.
fn widen_columns(
    columns: &[HorizontalSpan],
    rows: &[Vec<Cell>],
    row: &[Cell],
) -> Option<Vec<HorizontalSpan>> {
    let mut columns = columns.to_vec();
    let mut last = None;
    let mut aligned = 0;
    let references = || {
        rows.first()
            .into_iter()
            .chain(rows.last())
            .flatten()
            .map(|cell| HorizontalSpan::from_cell(cell))
    };
    for span in row.iter().map(|cell| HorizontalSpan::from_cell(cell)) {
        aligned += usize::from(references().any(|other| other.is_aligned_with(span)));
        let index = columns.partition_point(|column| column.right <= span.left);
        match columns[index..]
            .iter()
            .take_while(|column| column.overlaps(span))
            .count()
        {
            0 => columns.insert(index, span),
            1 if last != Some(index) => columns[index] = columns[index].union(span),
            _ => return None,
        }
        last = Some(index);
    }
    // A centred header is aligned with none of the cells below it. It has as many cells, or one fewer if the row labels
    // have no heading.
    let unnamed = usize::from(columns[0].right <= HorizontalSpan::from_cell(rows[0][0]).left);
    let is_like_header = rows.len() == 1
        && row.len() == rows[0].len() + unnamed
        && columns.len() == row.len()
        && rows[0].len() > 2;
    ((2 * aligned >= row.len() || is_like_header) && columns.len() <= COLUMNS_MAX).then_some(columns)
}

/// Merges adjacent columns if no row fills both, such as a left-aligned header and its right-aligned numbers.
fn merge_complementary(columns: &mut Vec<HorizontalSpan>, rows: &[Vec<Cell>]) {
    let fills = |row: &[Cell], column: HorizontalSpan| {
        row.iter()
            .any(|cell| HorizontalSpan::from_cell(cell).overlaps(column))
    };
    columns.dedup_by(|right, left| {
        let merges = !rows.iter().any(|row| fills(row, *left) && fills(row, *right));
        if merges {
            *left = left.union(*right);
        }
        merges
    });
}
