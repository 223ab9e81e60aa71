//! Parts of lists: how many rows one has at most, and where the next one begins.
//!
//! A list that only grows is cut by positions. In any other one a part begins behind the last row of the part before: by positions,
//! a key that is revoked while the list is read would hide another one. Such lists are read whole and cut here, because their
//! numbers of rows have bounds.

use std::ops::Range;

use anthill_contracts::ports::colony::PAGE_ROWS_MAX;
use axum::Json;
use http::StatusCode;

use crate::problem::Problem;
use crate::wire::{ListQuery, Page, RowsQuery};

/// Most rows of a page, where the length that is asked for is possible.
pub(crate) fn length(asked: Option<u32>, usual: usize) -> Result<usize, Problem> {
    let Some(asked) = asked else { return Ok(usual) };
    let possible = usize::try_from(asked)
        .ok()
        .filter(|asked| (1..=PAGE_ROWS_MAX).contains(asked));
    possible.ok_or_else(|| {
        let message = format!("invalid `limit` {asked}: expected 1 to {PAGE_ROWS_MAX}");
        Problem::refused(StatusCode::BAD_REQUEST, &message)
    })
}

/// The part of a list that is asked for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Part {
    from: u64,
    rows_max: usize,
}

impl Part {
    /// What a query means.
    pub(crate) fn of(query: &RowsQuery) -> Result<Self, Problem> {
        Ok(Self {
            from: query.from.unwrap_or(0),
            rows_max: length(query.limit, PAGE_ROWS_MAX)?,
        })
    }

    /// Where the next page begins.
    const fn end(self) -> u64 {
        self.from.saturating_add(self.rows_max as u64)
    }

    /// What is read: one row more than is answered, which tells whether there is a next page.
    pub(crate) const fn positions(self) -> Range<u64> {
        self.from..self.end().saturating_add(1)
    }

    /// The answer, of the rows that were read.
    pub(crate) fn page<T>(self, mut rows: Vec<T>) -> Json<Page<T>> {
        let next = (rows.len() > self.rows_max).then(|| self.end().to_string());
        rows.truncate(self.rows_max);
        Json(Page { rows, next })
    }
}

/// The part that is asked for of a list whose rows come and go. `place_of` tells where a row stands: no two rows have the same
/// text, and a row keeps its own.
pub(crate) fn part_of<T>(
    mut rows: Vec<T>,
    query: &ListQuery,
    place_of: impl Fn(&T) -> String,
) -> Result<Json<Page<T>>, Problem> {
    let rows_max = length(query.limit, PAGE_ROWS_MAX)?;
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
