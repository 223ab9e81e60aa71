//! Finds the header among the first rows of a table.

use std::ops::Range;

use super::fields::is_prose;

/// Number of leading rows that header detection uses.
pub(crate) const SAMPLE_ROWS: usize = 100;

/// Returns the indices of the one or two rows that may be the header. Expects non-empty rows with trimmed cells.
pub(crate) fn find(rows: &[Vec<String>]) -> Range<usize> {
    let first = first_table_row(rows);
    let upper = (first.saturating_sub(1)..=first).find(
        |upper| matches!(&rows[*upper..], [groups, names, data, ..] if has_groups(groups, names, data)),
    );
    upper.map_or(first..first + 1, |upper| upper..upper + 2)
}

/// Returns the number of cells up to and including the last non-empty one.
fn extent(row: &[String]) -> usize {
    row.iter()
        .rposition(|cell| !cell.is_empty())
        .map_or(0, |last| last + 1)
}

/// Returns the index of the first row of the table itself. Comments and much narrower rows before it are titles.
fn first_table_row(rows: &[Vec<String>]) -> usize {
    let is_comment = |row: &[String]| row[0].starts_with("# ");
    let mut extents: Vec<usize> = rows
        .iter()
        .map(|row| extent(row))
        .filter(|extent| *extent > 1)
        .collect();
    extents.sort_unstable();
    // A few rows that contain a delimiter do not turn a one-column table into a wider one.
    let width = extents
        .get(extents.len() / 2)
        .filter(|_| extents.len() * 4 >= rows.len())
        .map_or(1, |width| *width);
    let wide = rows.iter().position(|row| {
        let filled = row.iter().filter(|cell| !cell.is_empty()).count();
        extent(row) >= width
            && (filled * 2 > width || filled + 1 >= width)
            && (!is_comment(row) || row.len() == width)
    });
    // A header may lack one of the columns, such as that of the row names.
    let is_short_header =
        wide == Some(1) && extent(&rows[0]) > 2 && extent(&rows[0]) + 1 == width && !is_comment(&rows[0]);
    wide.filter(|_| !is_short_header).unwrap_or(0)
}

/// Whether the row `groups` holds labels for groups of columns. It does if one of its cells spans two cells of
/// the next row, `names`, and `names` looks like a header row rather than data.
fn has_groups(groups: &[String], names: &[String], data: &[String]) -> bool {
    let is_value = |cell: &String| is_number(cell) || is_free_text(cell);
    let pairs = || groups.iter().zip(names);
    let span = groups
        .windows(2)
        .zip(names.windows(2))
        .position(|(above, below)| {
            !above[0].is_empty()
                && (above[1].is_empty() || above[0] == above[1])
                && !below.contains(&String::new())
        });
    // `groups` is a title instead if the spanning cell is its last, and the header below it is complete.
    let is_title = span.is_some_and(|span| extent(groups) == span + 1)
        && !groups[0].is_empty()
        && pairs().all(|(group, name)| group.is_empty() || !name.is_empty() && group != name);
    // In a staggered header, an ungrouped column has its name in the upper row, and a grouped column has an
    // empty cell there.
    let is_staggered = pairs().any(|(group, name)| group.is_empty() && !name.is_empty())
        && pairs().zip(data).any(|((group, name), cell)| {
            !group.is_empty() && (name.is_empty() || name == group) && !cell.is_empty()
        });
    span.is_some()
        && !is_title
        && (is_staggered || has_label_above_value(names, data))
        && !pairs().any(|(group, name)| is_number(group) || is_value(name))
}

/// Whether a column has a label in `names` and a number or an address in `data`. This is rare if both are data rows.
pub(crate) fn has_label_above_value(names: &[String], data: &[String]) -> bool {
    names.iter().zip(data).any(|(name, cell)| {
        !name.is_empty()
            && !name.contains(char::is_numeric)
            && !is_free_text(name)
            && (is_number(cell) || is_free_text(cell) && !cell.contains(' '))
    })
}

/// Whether the first row labels the columns. A label above a number is evidence for it. A sentence, an address, or a
/// number above a number of the same form is evidence against it. Without evidence, the row is a header.
pub(crate) fn is_header(first: &[String], second: &[String]) -> bool {
    let mut labels = 0;
    let mut values = 0;
    for (column, upper) in first.iter().enumerate() {
        let lower = second.get(column).map_or("", String::as_str);
        if is_free_text(upper) || (is_number(upper) && is_same_number_kind(upper, lower)) {
            values += 1;
        } else if !upper.is_empty() && !is_number(upper) && (is_number(lower) || is_free_text(lower)) {
            labels += 1;
        }
    }
    values == 0 || labels > values
}

/// Whether a cell is a number, an amount, a date or a time.
pub(crate) fn is_number(cell: &str) -> bool {
    cell.contains(char::is_numeric) && !cell.contains(char::is_alphabetic)
}

fn is_free_text(cell: &str) -> bool {
    let is_address = cell.contains("://") || (cell.contains('@') && cell.contains('.'));
    is_address || (cell.ends_with(['.', '\u{3002}']) && is_prose(cell))
}

/// Whether `lower` is a number of the same kind as the number `upper`. A date above a number that is not a
/// date does not count, because years and dates often label columns of amounts.
fn is_same_number_kind(upper: &str, lower: &str) -> bool {
    is_number(lower) && (!is_date(upper) || is_date(lower))
}

fn is_date(cell: &str) -> bool {
    let is_year = cell.parse().is_ok_and(|year: u16| (1800..=2100).contains(&year));
    is_year || cell.trim_start_matches('-').contains(['-', '/']) || cell.matches('.').count() == 2
}
