//! The child jobs of a table: how many run concurrently, and which batch each one gets.

use std::sync::Arc;

use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::rows::RowPlacement;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::JobState;

/// Minimum number of agents per child job. The same value is the maximum number of concurrent child jobs.
const AGENTS_PER_CHILD: u32 = 8;
const CHILDREN_MAX: u32 = 16;

/// A job pauses if this many of its first rows fail. Each retry of the rows multiplies the threshold by this number again, so
/// that a table whose first rows are bad can still finish.
const FAILURES_MAX: usize = 10;

/// Returns the number of child jobs that run concurrently. They share `work.workers_max`.
pub(crate) fn concurrent_children(spec: &JobSpec) -> u32 {
    let batches = spec
        .table()
        .and_then(|table| u32::try_from(table.batches.len()).ok())
        .unwrap_or(1);
    (spec.work.workers_max / AGENTS_PER_CHILD)
        .min(batches)
        .clamp(1, CHILDREN_MAX)
}

/// Returns the number of initial row failures that pause the job, or 0 if there is no such limit.
pub(crate) fn failures_max(job: &JobState) -> usize {
    let counts = job.row_counts();
    let first = match job
        .table()
        .filter(|_| {
            counts.succeeded == counts.reused + job.nodes.first().map_or(0, |rows| rows.skipped as u64)
        })
        .map(|table| &table.placement)
    {
        None => 0,
        Some(RowPlacement::Batch { failures_max, .. }) => *failures_max,
        Some(_) => FAILURES_MAX,
    };
    first.saturating_mul(FAILURES_MAX.saturating_pow(job.rows.retries))
}

/// Modifies a copy of a job's spec so that its table contains only the batch of rows for `task_id`.
pub(crate) fn narrow_to_batch(spec: &mut JobSpec, job: &JobState, task_id: TaskId) -> Option<()> {
    spec.work.workers_max /= concurrent_children(spec);
    let table = Arc::make_mut(spec.rows.as_mut()?.table.as_mut()?);
    table.batches = vec![*table.batches.get(job.tasks.position(&task_id)?)?];
    table.placement = RowPlacement::Batch {
        earlier: (0..job.tasks[&task_id].base().times)
            .map(|times| JobId::child(task_id, times))
            .collect(),
        failures_max: failures_max(job),
    };
    Some(())
}
