//! Row limits and aggregation for list queries, shared by all engines.

use anthill_contracts::job::call::CallState;
use anthill_contracts::ports::calls::{CallFilter, OpenCallCounts};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::JobFilter;

/// Number of rows if a filter's limit is 0.
pub(crate) const ROWS_DEFAULT: usize = 100;

/// Maximum number of rows in a list of jobs.
pub(crate) const JOBS_MAX: usize = 10_000;

pub fn jobs_max(filter: &JobFilter) -> usize {
    match filter.rows_max {
        0 => ROWS_DEFAULT,
        rows => rows.min(JOBS_MAX),
    }
}

pub const fn calls_max(filter: &CallFilter) -> usize {
    match filter.rows_max {
        0 => ROWS_DEFAULT,
        rows => rows,
    }
}

/// Adds `count` calls to the totals in `open`. `state` says whether they await approval or are in doubt, and `since` is when
/// the oldest of them entered that state.
pub fn add_open_calls(open: &mut OpenCallCounts, state: CallState, count: u64, since: Timestamp) {
    if state == CallState::Waiting {
        open.waiting += count;
        open.waiting_since = Some(open.waiting_since.map_or(since, |oldest| oldest.min(since)));
    } else {
        open.in_doubt += count;
    }
}
