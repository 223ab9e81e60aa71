//! The limits and sums of lists, which are the same in every engine.

use anthill_contracts::job::call::CallState;
use anthill_contracts::ports::calls::{CallFilter, OpenCalls};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::JobFilter;

/// Number of rows if a filter's limit is 0.
pub(crate) const ROWS_DEFAULT: usize = 100;

/// Maximum number of rows in a list of jobs.
pub(crate) const JOBS_MAX: usize = 10_000;

/// Returns the maximum number of jobs to list.
pub fn jobs_max(filter: &JobFilter) -> usize {
    match filter.rows_max {
        0 => ROWS_DEFAULT,
        rows => rows.min(JOBS_MAX),
    }
}

/// Returns the maximum number of calls to list.
pub const fn calls_max(filter: &CallFilter) -> usize {
    match filter.rows_max {
        0 => ROWS_DEFAULT,
        rows => rows,
    }
}

/// Adds `count` calls in a state that needs a person, the oldest of which entered it at `since`.
pub fn add_open(open: &mut OpenCalls, state: CallState, count: u64, since: Timestamp) {
    if state == CallState::Waiting {
        open.waiting += count;
        open.waiting_since = Some(open.waiting_since.map_or(since, |oldest| oldest.min(since)));
    } else {
        open.in_doubt += count;
    }
}
