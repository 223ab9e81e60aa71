//! Pagination: page sizes and cursors.
//!
//! An append-only list is paginated by position. In any other list, a page starts after the sort key of the previous page's
//! last row. Positions would not work there, because removing a row between two requests (such as by revoking a key) would
//! cause another to be skipped. Such lists are limited in size, so they are read in full and paginated here.

use std::ops::Range;

use anthill_contracts::ports::services::PAGE_ROWS_MAX;
use axum::Json;
use http::StatusCode;

use crate::problem::Problem;
use crate::wire::{ListQuery, Page, RowsQuery};

/// Returns the requested page size, or `default` if there is none. Fails if it is out of range.
pub(crate) fn page_size(asked: Option<u32>, default: usize) -> Result<usize, Problem> {
    let Some(asked) = asked else { return Ok(default) };
    let possible = usize::try_from(asked)
        .ok()
        .filter(|asked| (1..=PAGE_ROWS_MAX).contains(asked));
    possible.ok_or_else(|| {
        let message = format!("invalid `limit` {asked}: expected 1 to {PAGE_ROWS_MAX}");
        Problem::rejected(StatusCode::BAD_REQUEST, &message)
    })
}

/// A requested page of an append-only list.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PageRange {
    from: u64,
    rows_max: usize,
}

impl PageRange {
    pub(crate) fn from_query(query: &RowsQuery) -> Result<Self, Problem> {
        Ok(Self {
            from: query.from.unwrap_or(0),
            rows_max: page_size(query.limit, PAGE_ROWS_MAX)?,
        })
    }

    /// Returns the position at which the next page starts.
    const fn end(self) -> u64 {
        self.from.saturating_add(self.rows_max as u64)
    }

    /// Returns the positions to read. They include one extra row, which reveals whether there is a next page.
    pub(crate) const fn positions(self) -> Range<u64> {
        self.from..self.end().saturating_add(1)
    }

    /// Builds the response from the rows that were read.
    pub(crate) fn page<T>(self, mut rows: Vec<T>) -> Json<Page<T>> {
        let next = (rows.len() > self.rows_max).then(|| self.end().to_string());
        rows.truncate(self.rows_max);
        Json(Page { rows, next })
    }
}

/// Returns the requested page of a list whose rows can be added and removed. `place_of` returns a row's sort key, which
/// must be unique and stable.
pub(crate) fn paginate_by_key<T>(
    mut rows: Vec<T>,
    query: &ListQuery,
    place_of: impl Fn(&T) -> String,
) -> Result<Json<Page<T>>, Problem> {
    let rows_max = page_size(query.limit, PAGE_ROWS_MAX)?;
    if let Some(after) = &query.after {
        rows.retain(|row| place_of(row) > *after);
    }
    rows.sort_by_cached_key(&place_of);
    let is_cut = rows.len() > rows_max;
    rows.truncate(rows_max);
    let next = rows.last().filter(|_| is_cut).map(place_of);
    Ok(Json(Page { rows, next }))
}

#[cfg(test)]
mod tests;
