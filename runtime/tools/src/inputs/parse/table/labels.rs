//! Decides whether an unmarked first row is a header, by comparing it with the row below.

use super::super::fields::is_prose;

/// Whether the first row labels the columns. A label above a number is evidence for it. A sentence, an address, or a
/// number above a number of the same form is evidence against it. Without evidence, the row is a header.
pub(super) fn is_header(first: &[String], second: &[String]) -> bool {
    let (mut labels, mut values) = (0, 0);
    for (column, upper) in first.iter().enumerate() {
        let lower = second.get(column).map_or("", String::as_str);
        if is_free_text(upper) || (is_number(upper) && is_alike(upper, lower)) {
            values += 1;
        } else if !upper.is_empty() && !is_number(upper) && (is_number(lower) || is_free_text(lower)) {
            labels += 1;
        }
    }
    values == 0 || labels > values
}

/// Whether a cell is a number, an amount, a date or a time.
fn is_number(cell: &str) -> bool {
    cell.contains(char::is_numeric) && !cell.contains(char::is_alphabetic)
}

fn is_free_text(cell: &str) -> bool {
    let is_address = cell.contains("://") || (cell.contains('@') && cell.contains('.'));
    is_address || (cell.ends_with(['.', '\u{3002}']) && is_prose(cell))
}

/// Whether two cells are numbers of one kind. Years and dates often label columns of amounts.
fn is_alike(upper: &str, lower: &str) -> bool {
    is_number(lower) && (!is_date(upper) || is_date(lower))
}

fn is_date(cell: &str) -> bool {
    let is_year = cell.parse().is_ok_and(|year: u16| (1800..=2100).contains(&year));
    is_year || cell.trim_start_matches('-').contains(['-', '/']) || cell.matches('.').count() == 2
}
