//! The tool call audit. It lists each job's effect ledger entries, together with the tool calls that have no such entry.
//!
//! Jobs are listed newest first, and a job's calls within a page are sorted by time. A page ends after a fixed number
//! of rows is read, however many match the filter, so an empty page can be followed by more.

use std::collections::BTreeSet;
use std::fmt;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ToolCallId};
use anthill_contracts::job::call::{CallState, PolicyDecision};
use anthill_contracts::job::step::StepKind;
use anthill_contracts::ports::calls::{
    AuditedCall, CallAudit, CallAuditQuery, CallCursor, CallFilter, CallRow,
};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::store::{JobFilter, JobRow, StepRow, StoreError};

use super::tenant_scope::{TenantScope, VisibleJob, require_role};

/// Number of jobs, ledger entries or steps in one read.
const BATCH_ROWS: usize = 1000;

/// Number of rows read after which a page ends.
const PAGE_WORK_MAX: usize = 4000;

/// The number of rows that opening a job counts as toward `PAGE_WORK_MAX`.
const JOB_WORK: usize = 20;

/// The start of a page: a job, and the number of its ledger entries and steps already read. Formatted as
/// `JOB:ENTRIES:STEPS`.
#[derive(Debug, Clone, Copy)]
struct AuditCursor {
    job_id: JobId,
    entries: u64,
    steps: u64,
}

impl AuditCursor {
    const fn start_of(job_id: JobId) -> Self {
        Self {
            job_id,
            entries: 0,
            steps: 0,
        }
    }

    fn parse(text: &str) -> Result<Self, UserError> {
        let cursor = text.split_once(':').and_then(|(job_id, rest)| {
            let (entries, steps) = rest.split_once(':')?;
            Some(Self {
                job_id: job_id.parse().ok()?,
                entries: entries.parse::<u32>().ok()?.into(),
                steps: steps.parse::<u32>().ok()?.into(),
            })
        });
        let message = "invalid cursor: pass the `next` of the previous page";
        cursor.ok_or_else(|| UserError::new(&codes::REQUEST_INVALID, message))
    }
}

impl fmt::Display for AuditCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.job_id, self.entries, self.steps)
    }
}

/// Calls from one read of a job.
struct AuditBatch {
    calls: Vec<AuditedCall>,
    /// Number of rows that were read.
    work: usize,
    /// Start of the next batch, if the job may have more.
    next: Option<AuditCursor>,
}

/// Returns one page of the tool calls of the caller's jobs.
pub(super) async fn read_page(scope: &TenantScope, query: CallAuditQuery) -> Result<CallAudit, UserError> {
    require_role(scope.caller(), CallerRole::Operator)?;
    let start = query.after.as_deref().map(AuditCursor::parse).transpose()?;
    let (jobs, beyond) = jobs_from(scope, start).await?;
    let mut rows = Vec::new();
    let mut work = 0;
    for job in jobs.iter().filter(|job| overlaps_period(&query, job)) {
        let resumed = start.filter(|start| start.job_id == job.job_id);
        let mut next = resumed.or(Some(AuditCursor::start_of(job.job_id)));
        let first = rows.len();
        while let Some(cursor) = next.filter(|_| work < PAGE_WORK_MAX) {
            let batch = match read_batch(scope, job, cursor, query.since).await {
                Err(problem) if problem.code == &codes::JOB_NOT_FOUND => AuditBatch::empty(),
                batch => batch?,
            };
            rows.extend(batch.calls.into_iter().filter(|call| matches_query(&query, call)));
            work = work + JOB_WORK + batch.work;
            next = batch.next;
        }
        rows[first..].sort_by_key(|call| call.at);
        if let Some(cursor) = next {
            let next = Some(cursor.to_string());
            return Ok(CallAudit { rows, next });
        }
    }
    let next = beyond.map(|job_id| AuditCursor::start_of(job_id).to_string());
    Ok(CallAudit { rows, next })
}

impl AuditBatch {
    const fn empty() -> Self {
        Self {
            calls: Vec::new(),
            work: 0,
            next: None,
        }
    }
}

/// Returns a batch of the caller's jobs, starting at the job in `start`, and the ID of the first job after the batch.
async fn jobs_from(
    scope: &TenantScope,
    start: Option<AuditCursor>,
) -> Result<(Vec<JobRow>, Option<JobId>), UserError> {
    let before = start.map(|start| start.job_id);
    let filter = JobFilter {
        before,
        rows_max: BATCH_ROWS,
        ..JobFilter::default()
    };
    let older = scope.list_with_children(filter).await?.into_iter();
    let mut jobs: Vec<JobRow> = older.map(|job| job.row).collect();
    let beyond = jobs.split_off(jobs.len().min(BATCH_ROWS - 1)).pop();
    if let Some(job_id) = before {
        match scope.row(job_id).await {
            Ok(job) => jobs.insert(0, job),
            // The job was removed since the previous page.
            Err(problem) if problem.code == &codes::JOB_NOT_FOUND => {}
            Err(problem) => return Err(problem),
        }
    }
    Ok((jobs, beyond.map(|job| job.job_id)))
}

fn overlaps_period(query: &CallAuditQuery, job: &JobRow) -> bool {
    query.since.is_none_or(|since| job.updated_at >= since)
        && query.until.is_none_or(|until| job.submitted_at < until)
}

fn matches_query(query: &CallAuditQuery, call: &AuditedCall) -> bool {
    query.since.is_none_or(|since| call.at >= since)
        && query.until.is_none_or(|until| call.at < until)
        && query.tool.as_ref().is_none_or(|tool| *tool == call.tool)
}

/// Reads the next ledger entries and steps of a job.
async fn read_batch(
    scope: &TenantScope,
    row: &JobRow,
    cursor: AuditCursor,
    since: Option<Timestamp>,
) -> Result<AuditBatch, UserError> {
    let job = scope.authorize(row.job_id).await?;
    // Read the steps first. An entry is written before its step, so a running job's step is never mistaken for one
    // without an entry.
    let steps = job
        .steps_at(cursor.steps..cursor.steps + BATCH_ROWS as u64)
        .await?;
    let after = cursor.entries.checked_sub(1).map(|position| CallCursor {
        job_id: row.job_id,
        position,
    });
    let filter = CallFilter {
        after,
        rows_max: BATCH_ROWS,
        ..CallFilter::default()
    };
    let entries = job.calls(filter).await?;
    let is_whole_ledger = after.is_none() && entries.len() < BATCH_ROWS;
    let known: BTreeSet<ToolCallId> = entries.iter().map(|entry| entry.call_id).collect();
    let mut batch = AuditBatch {
        calls: Vec::new(),
        work: entries.len() + steps.len(),
        next: (entries.len().max(steps.len()) == BATCH_ROWS).then_some(AuditCursor {
            entries: cursor.entries + entries.len() as u64,
            steps: cursor.steps + steps.len() as u64,
            ..cursor
        }),
    };
    batch
        .calls
        .extend(entries.into_iter().map(|entry| call_from_entry(entry, since)));
    for call in steps.into_iter().filter_map(|step| call_from_step(row, step)) {
        let has_entry =
            known.contains(&call.key) || (!is_whole_ledger && is_in_ledger(&job, call.key).await?);
        batch.calls.extend((!has_entry).then_some(call));
    }
    Ok(batch)
}

async fn is_in_ledger(job: &VisibleJob, call_id: ToolCallId) -> Result<bool, StoreError> {
    let filter = CallFilter {
        id_prefix: Some(call_id.to_string()),
        rows_max: 1,
        ..CallFilter::default()
    };
    Ok(!job.calls(filter).await?.is_empty())
}

fn call_from_entry(entry: CallRow, since: Option<Timestamp>) -> AuditedCall {
    // A call that was requested before the period may have been approved and sent within it.
    let is_earlier = since.is_some_and(|since| entry.at < since);
    AuditedCall {
        at: if is_earlier { entry.updated_at } else { entry.at },
        tenant: entry.tenant,
        job_id: entry.job_id,
        task_id: entry.task_id,
        tool: entry.tool,
        writes: entry.effect.writes(),
        key: entry.call_id,
        decision: entry.decision,
        rule: entry.rule,
        approved_by: entry.approval.map_or_default(|approval| approval.approved_by),
        settled_by: entry.settled_by,
        outcome: entry.state,
        detail: entry.detail,
    }
}

/// Converts a tool step that has no ledger entry to an `AuditedCall`. It is reported as allowed, with no policy rule.
fn call_from_step(job: &JobRow, step: StepRow) -> Option<AuditedCall> {
    let StepKind::Tool { call_id, tool, ok } = step.kind else {
        return None;
    };
    Some(AuditedCall {
        at: step.at,
        tenant: job.tenant.clone(),
        job_id: job.job_id,
        task_id: step.task_id,
        tool,
        writes: false,
        key: call_id,
        decision: PolicyDecision::Allow,
        rule: None,
        approved_by: Vec::new(),
        settled_by: None,
        outcome: if ok { CallState::Done } else { CallState::Failed },
        detail: String::new(),
    })
}

#[cfg(test)]
mod tests;
