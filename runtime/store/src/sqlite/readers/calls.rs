//! Reads effect ledgers from the `calls` table, or from a job's journal if its rows in the table are out of
//! date.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::ports::calls::{CallCursor, CallFilter, CallRow, OpenCallCounts};
use anthill_contracts::ports::store::StoreError;
use rusqlite::Connection;

use super::{FoldedJournal, ProjectionStatus, StoreReader};
use crate::listing::{add_open_calls, calls_max};
use crate::sqlite::views::calls;

impl StoreReader {
    /// Returns the ledger entries that match the filter, ordered by job and position.
    pub(crate) fn calls(
        &self,
        mut filter: CallFilter,
        tables: ProjectionStatus,
    ) -> Result<Vec<CallRow>, StoreError> {
        filter.rows_max = calls_max(&filter);
        let folded = |folded: FoldedJournal| {
            let passing = folded.fold.call_rows().filter(|row| matches_filter(&filter, row));
            passing.take(filter.rows_max).collect::<Vec<_>>()
        };
        if let Some(job_id) = filter.job_id {
            return self.query_or_fold(
                job_id,
                tables,
                |views| calls::list(views, &filter, |_| true),
                folded,
            );
        }
        let (mut rows, to_fold) = self.query_current_jobs(tables, |views, is_current| {
            calls::list(views, &filter, is_current)
        })?;
        for job_id in to_fold {
            let is_before_page = filter.after.is_some_and(|after| job_id < after.job_id);
            let is_behind_page = rows
                .get(filter.rows_max - 1)
                .is_some_and(|last| last.job_id < job_id);
            if !is_before_page && !is_behind_page {
                rows.extend(self.fold_unless_damaged(job_id)?.into_iter().flat_map(&folded));
                rows.sort_by_key(|row| (row.job_id, row.position));
                rows.truncate(filter.rows_max);
            }
        }
        Ok(rows)
    }

    /// Counts the calls that wait for a person, by tenant.
    pub(crate) fn open_calls(
        &self,
        tables: ProjectionStatus,
    ) -> Result<BTreeMap<TenantId, OpenCallCounts>, StoreError> {
        let (mut open, to_fold) =
            self.query_current_jobs(tables, |views, is_current| calls::count_open(views, is_current))?;
        for job_id in to_fold {
            let Some(FoldedJournal { fold, .. }) = self.fold_unless_damaged(job_id)? else {
                continue;
            };
            for row in fold.call_rows().filter(|row| row.state.needs_person()) {
                add_open_calls(open.entry(row.tenant).or_default(), row.state, 1, row.updated_at);
            }
        }
        Ok(open)
    }

    /// Queries the tables for the jobs whose rows are current. Also returns the other jobs, which the caller must fold.
    fn query_current_jobs<T: Default>(
        &self,
        tables: ProjectionStatus,
        listed: impl Fn(&Connection, &dyn Fn(JobId) -> bool) -> rusqlite::Result<T>,
    ) -> Result<(T, BTreeSet<JobId>), StoreError> {
        if tables == ProjectionStatus::CaughtUp
            && let Some(rows) = self.query_views(|views| listed(views, &|_| true))
        {
            return Ok((rows, BTreeSet::new()));
        }
        // Find the lagging jobs before querying, so that a job that is projected in between is counted once.
        let lagging: BTreeSet<JobId> = self.lagging_leases()?.iter().map(|lease| lease.job_id).collect();
        let is_current = |job_id| !lagging.contains(&job_id) && !self.is_removed(job_id);
        if let Some(rows) = self.query_views(|views| listed(views, &is_current)) {
            return Ok((rows, lagging));
        }
        let all = self
            .leases_with_frames()?
            .iter()
            .map(|lease| lease.job_id)
            .collect();
        Ok((T::default(), all))
    }
}

fn matches_filter(filter: &CallFilter, row: &CallRow) -> bool {
    let cursor = CallCursor {
        job_id: row.job_id,
        position: row.position,
    };
    let has_prefix = |prefix: &str| {
        let approval_id = row
            .approval
            .as_ref()
            .map(|approval| approval.approval_id.to_string());
        row.call_id.to_string().starts_with(prefix) || approval_id.is_some_and(|id| id.starts_with(prefix))
    };
    filter.tenant.as_ref().is_none_or(|tenant| *tenant == row.tenant)
        && filter.state.is_none_or(|state| state == row.state)
        && filter.after.is_none_or(|after| after < cursor)
        && filter.id_prefix.as_deref().is_none_or(has_prefix)
}
