//! The `job why` reasons for a job's calls that wait for a person.

use std::collections::BTreeSet;

use anthill_contracts::id::TaskId;
use anthill_contracts::job::call::{Approval, CallState};
use anthill_contracts::job::explanation::{Reason, ReasonKind};
use anthill_contracts::ports::calls::{CallCursor, CallFilter, CallRow};
use anthill_contracts::ports::store::{JobRow, StoreError};

use crate::services::jobs::tenant_scope::VisibleJob;
use crate::services::jobs::truncate_text;

/// Maximum number of calls in each state that are listed individually, so that other reasons still fit.
const NAMED_MAX: usize = 5;

/// Number of calls in one read.
const PAGE_ROWS: usize = 10_000;

/// A job's calls that wait for approval or are in doubt.
#[derive(Debug, Default)]
pub(super) struct OpenCallReasons {
    /// One reason for each of the first few calls in each state, plus one that summarizes the remaining calls in that state.
    pub(super) reasons: Vec<Reason>,
    /// The tasks that these calls belong to.
    pub(super) tasks: BTreeSet<TaskId>,
}

impl OpenCallReasons {
    /// Reads a job's open calls, if its row counts any.
    pub(super) async fn read(job: &VisibleJob, row: &JobRow) -> Result<Self, StoreError> {
        let mut open = Self::default();
        let counts = row.effects;
        let states = [
            (CallState::InDoubt, counts.in_doubt),
            (CallState::Waiting, counts.waiting),
        ];
        for (state, _) in states.into_iter().filter(|(_, count)| *count > 0) {
            let mut filter = CallFilter {
                state: Some(state),
                rows_max: PAGE_ROWS,
                ..CallFilter::default()
            };
            let mut named = Vec::new();
            let mut count = 0;
            loop {
                let page = job.calls(filter.clone()).await?;
                count += page.len();
                open.tasks.extend(page.iter().map(|call| call.task_id));
                named.extend(page.iter().take(NAMED_MAX - named.len()).map(call_reason));
                let Some(last) = page.last().filter(|_| page.len() == PAGE_ROWS) else {
                    break;
                };
                let job_id = last.job_id;
                let position = last.position;
                filter.after = Some(CallCursor { job_id, position });
            }
            let more = count - named.len();
            open.reasons.extend(named);
            open.reasons
                .extend((more > 0).then(|| remainder_reason(row, state, more)));
        }
        Ok(open)
    }
}

fn call_reason(call: &CallRow) -> Reason {
    let item = call.label.as_deref().map(truncate_text);
    let item = item.map_or_else(String::new, |label| format!(" ({label})"));
    let name = format!("`{}`{item}", call.tool);
    let detail = match call.detail.as_str() {
        "" => String::new(),
        detail => format!(": {}", truncate_text(detail)),
    };
    let waiting = call
        .approval
        .as_ref()
        .filter(|_| call.state == CallState::Waiting);
    let Some(Approval {
        approval_id,
        terms,
        approved_by,
    }) = waiting
    else {
        let id = call.call_id;
        return Reason {
            kind: ReasonKind::InDoubt,
            text: format!("a call of {name} may or may not have taken effect{detail}"),
            since: Some(call.updated_at),
            until: None,
            remedy: Some(format!(
                "check the other system, then run `anthill effect resolve {id}` with `--done`, `--failed` or `--retry`"
            )),
        };
    };
    let rule = call.rule.as_deref().map(truncate_text);
    let rule = rule.map_or_else(
        || "the default policy".to_owned(),
        |rule| format!("rule `{rule}`"),
    );
    let given = approved_by.len();
    let quorum = terms.quorum;
    Reason {
        kind: ReasonKind::Approval,
        text: format!("a call of {name} is waiting for approval ({given} of {quorum}) under {rule}{detail}"),
        since: Some(call.updated_at),
        until: Some(terms.expires_at),
        remedy: Some(format!(
            "review it with `anthill approval show {approval_id}`, then approve or deny it"
        )),
    }
}

/// Summarizes the calls in a state that are not listed individually.
fn remainder_reason(job: &JobRow, state: CallState, more: usize) -> Reason {
    let (kind, words, list) = match state {
        CallState::Waiting => (ReasonKind::Approval, "waiting for approval", "approval list"),
        _ => (ReasonKind::InDoubt, "in doubt", "effect list --state in_doubt"),
    };
    let calls = if more == 1 { "call is" } else { "calls are" };
    Reason {
        kind,
        text: format!("{more} more {calls} {words}"),
        since: None,
        until: None,
        remedy: Some(format!("list them with `anthill {list} --job {}`", job.job_id)),
    }
}

#[cfg(test)]
mod tests;
