//! Paginated reads of the effect ledger.

use std::collections::BTreeMap;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::calls::{CallCursor, CallFilter, CallRow, CallView};
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::JobRow;

const PAGE_ROWS: usize = 200;

/// Whether a reason code means that a call waits for a person.
pub(crate) const fn waits_for_person(reason: Option<ReasonCode>) -> bool {
    matches!(
        reason,
        Some(ReasonCode::AwaitingApproval | ReasonCode::EffectInDoubt)
    )
}

/// Returns the tasks of a job that wait for a person, each with the state of its call. Reads at most `rows_max` calls per state.
pub(crate) async fn parked_tasks(
    jobs: &dyn JobReads,
    job: &JobRow,
    rows_max: usize,
) -> Result<BTreeMap<TaskId, CallState>, UserError> {
    let counts = [
        (CallState::Waiting, job.effects.waiting),
        (CallState::InDoubt, job.effects.in_doubt),
    ];
    let mut parked = BTreeMap::new();
    for (state, _) in counts.into_iter().filter(|(_, count)| *count > 0) {
        let filter = CallFilter {
            state: Some(state),
            rows_max,
            ..all_calls_filter(Some(job.job_id))
        };
        let calls = read_calls(jobs, filter, |_| true).await?;
        parked.extend(calls.iter().map(|view| (view.row.task_id, state)));
    }
    Ok(parked)
}

/// Returns the filter for all calls of one job, or of every job.
pub(crate) fn all_calls_filter(job_id: Option<JobId>) -> CallFilter {
    CallFilter {
        job_id,
        rows_max: usize::MAX,
        ..CallFilter::default()
    }
}

/// Returns the calls that pass both the filter and the predicate, from as many pages as needed.
pub(crate) async fn read_calls(
    jobs: &dyn JobReads,
    mut filter: CallFilter,
    keep: impl Fn(&CallRow) -> bool,
) -> Result<Vec<CallView>, UserError> {
    let mut calls = Vec::new();
    let rows_max = filter.rows_max;
    while calls.len() < rows_max {
        filter.rows_max = PAGE_ROWS.min(rows_max - calls.len());
        let page = jobs.calls(filter.clone()).await?;
        let Some(last) = page.last() else { break };
        filter.after = Some(CallCursor {
            job_id: last.row.job_id,
            position: last.row.position,
        });
        calls.extend(page.into_iter().filter(|view| keep(&view.row)));
    }
    Ok(calls)
}
