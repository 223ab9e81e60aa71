//! Finds a table's header and names its columns.

use std::collections::BTreeSet;
use std::ops::Range;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::table::{Column, TableCell, TableHeader, TableRequest, invalid_table};

use super::{COLUMNS_MAX, require_columns, too_wide_error};
use crate::parse::header::{self, SAMPLE_ROWS};

const GROUP_BYTES_MAX: usize = 4096;

/// Whether the user has said that the table has no header.
pub(super) fn is_headerless(request: &TableRequest) -> bool {
    request
        .header
        .as_deref()
        .is_some_and(|text| text == "0" || text.eq_ignore_ascii_case("none"))
}

/// Returns the columns of a table without a header.
pub(super) fn numbered_columns(count: usize) -> Vec<Column> {
    build_columns(&[], &vec![String::new(); count])
}

/// Describes the rows of a header, in the numbering of `--header`.
pub(super) fn describe_rows(rows: &Range<usize>) -> String {
    if rows.len() > 1 {
        format!("rows {} and {}", rows.start + 1, rows.end)
    } else {
        format!("row {}", rows.end)
    }
}

/// Returns the header and the indices of the rows that form it. If the guessed header lacks the requested
/// columns, other rows are tried.
pub(super) fn find_header(
    first: &[Vec<TableCell>],
    request: &TableRequest,
) -> Result<(TableHeader, Range<usize>), UserError> {
    let rows: Vec<Vec<String>> = first
        .iter()
        .map(|row| row.iter().map(|cell| cell.text().trim().to_owned()).collect())
        .collect();
    if rows.iter().any(|row| row.len() > COLUMNS_MAX) {
        return Err(too_wide_error());
    }
    if is_headerless(request) {
        let header = TableHeader {
            columns: numbered_columns(rows.iter().map(Vec::len).max().unwrap_or_default()),
            ..TableHeader::default()
        };
        return require_columns(&header, request).map(|()| (header, 0..0));
    }
    let at = |range: Range<usize>| header_at(&rows, &range, request).map(|header| (header, range));
    if let Some(text) = &request.header {
        let (upper, lower) = text.split_once('-').unwrap_or((text, text));
        return match (upper.parse::<usize>(), lower.parse()) {
            (Ok(upper @ 1..SAMPLE_ROWS), Ok(lower)) if (upper..=upper + 1).contains(&lower) => {
                at(upper - 1..lower)
            }
            _ => Err(invalid_table(
                "invalid `header`: expected a row such as `3`, two such as `1-2`, or `none`",
            )),
        };
    }
    let guess = header::find(&rows);
    let looks = |row: usize, like: fn(&[String], &[String]) -> bool| {
        rows.get(row + 1).is_none_or(|data| like(&rows[row], data))
    };
    // Try rows below the guessed header only if they look like a header. Otherwise a data cell could match a
    // column name by chance, and the rows above it would be lost.
    let others = (0..rows.len().saturating_sub(1))
        .filter(|row| *row <= guess.end || looks(*row, header::has_label_above_value));
    let (mut found, range) = at(guess.clone()).or_else(|error| {
        others
            .clone()
            .map(|row| row..row + 1)
            .chain(others.map(|row| row..row + 2))
            .find_map(|range| at(range).ok())
            .ok_or(error)
    })?;
    let last = range.end - 1;
    if request.columns.is_empty()
        && !(looks(last, header::is_header)
            && (range.start == 0 || looks(last, header::has_label_above_value)))
    {
        return Err(invalid_table(format!(
            "`{:.60}` may be its header, but looks like data: set `--header none` if the table has no header, or else `--header N` or `N-M` with the header's rows",
            rows[last].join(", ")
        )));
    }
    let place = describe_rows(&range);
    found.warnings.extend(
        (last > 0).then(|| format!("the header was found in {place}; if that is wrong, set `--header`")),
    );
    Ok((found, range))
}

/// Returns the header that these rows form, if it has the requested columns.
fn header_at(
    rows: &[Vec<String>],
    range: &Range<usize>,
    request: &TableRequest,
) -> Result<TableHeader, UserError> {
    let (upper, lower) = rows
        .get(range.start)
        .zip(rows.get(range.end - 1))
        .ok_or_else(|| invalid_table("it has no rows"))?;
    // A cell of the upper header row is repeated in the heading of each column that it spans, so limit
    // its size.
    if range.len() > 1 && upper.iter().any(|cell| cell.len() > GROUP_BYTES_MAX) {
        return Err(invalid_table(format!(
            "a cell of its header exceeds {GROUP_BYTES_MAX} bytes: shorten it, or set `--header N`"
        )));
    }
    let header = TableHeader {
        columns: build_columns(upper, lower),
        ..TableHeader::default()
    };
    match require_columns(&header, request) {
        Err(error) if request.header.is_none() && error.message.contains("has no column") => {
            Err(invalid_table(format!(
                "{}; if these are not its columns, set `--header N` or `--header none`",
                error.message
            )))
        }
        checked => checked.map(|()| header),
    }
}

/// Builds the columns from two header rows. For a one-row header, `upper` and `lower` are the same row. Names
/// that repeat in `lower` are prefixed with their label in `upper`.
fn build_columns(upper: &[String], lower: &[String]) -> Vec<Column> {
    let mut taken = BTreeSet::new();
    let mut group = "";
    (0..upper.len().max(lower.len()))
        .map(|position| {
            let [above, own] = [upper, lower].map(|row| row.get(position).map_or("", String::as_str));
            if !above.is_empty() || own.is_empty() {
                group = above;
            }
            let heading = if group == own {
                own.to_owned()
            } else {
                format!("{group} {own}").trim().to_owned()
            };
            let is_unique = !own.is_empty() && lower.iter().filter(|other| *other == own).count() == 1;
            let mut name = if is_unique {
                own.to_owned()
            } else {
                heading.clone()
            };
            while name.is_empty() || !taken.insert(name.clone()) {
                name = format!("{name} column {}", position + 1).trim().into();
            }
            Column { name, heading }
        })
        .collect()
}
