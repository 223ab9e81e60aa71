//! The lead's handling of a table's rows: retries, pausing on early failures, reuse, and the end of a run.

use std::collections::BTreeSet;

use anthill_contracts::digest::Blob;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::{ModelName, TaskId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::prompts::PromptVersion;
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::step::StepKind;

use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::ports::store::Memo;
use serde_json::{Value, json};

use super::batches::failures_max;
use crate::lead::budgeted_job::is_outage;
use crate::lead::machine::lifecycle::{LeadState, PauseReason};
use crate::lead::machine::messages::LeadContext;
use crate::lead::machine::plan::parts::{root_task, subtree_calls};
use crate::lead::machine::tasks::phases::TaskPhase;
use crate::lead::machine::{Lead, MutantConfig};

/// Maximum number of consecutive rows that may fail at their provider before that counts as an outage.
const REQUEUED_ROWS_MAX: usize = 16;

impl<B: MutantConfig> Lead<B> {
    /// Whether the job's table is still being loaded.
    pub(crate) fn awaits_rows(&self) -> bool {
        self.inputs.is_listing_requested && self.journal.job.table().is_some()
    }

    /// Reopens the failed rows. If `model` is set, unfinished rows also restart with it, unless they have requested a write.
    pub(crate) fn retry_rows(&mut self, model: Option<&ModelName>) {
        self.journal.emit(JobEvent::RowsRetried {
            model: model.cloned(),
        });
        let job = &self.journal.job;
        let is_due = |task_id: &TaskId| {
            let task = &job.tasks[task_id];
            task.status == TaskStatus::Failed
                || model.is_some()
                    && task.has_begun()
                    && !task.status.is_terminal()
                    && subtree_calls(job, *task_id).all(|call| !call.effect.writes())
        };
        for task_id in job
            .nodes
            .iter()
            .take(1)
            .flat_map(|node| &node.tasks)
            .copied()
            .filter(is_due)
            .collect::<Vec<_>>()
        {
            self.journal.release_task(task_id);
            self.invalidator().reopen(task_id, None);
            if let Some(model) = model.cloned() {
                self.journal.emit(JobEvent::ModelChosen { task_id, model });
            }
        }
    }

    /// Skips a row whose agent would get only empty cells, and returns whether it did. A model would invent an answer.
    pub(crate) fn try_skip_row(&mut self, task_id: TaskId) -> bool {
        let job = &self.journal.job;
        // Jobs with the first prompts must remain readable for older nodes.
        if job.table().is_none() || job.prompts == PromptVersion::V1 {
            return false;
        }
        let row = job
            .tasks
            .get(&task_id)
            .filter(|task| task.node == Some(0) && !task.has_begun());
        let cells = row.and_then(|task| task.item.as_ref()?.value.as_ref()?.as_object());
        let is_blank = |cell: &Value| {
            cell.as_str()
                .map_or(cell.is_null(), |text| text.trim().is_empty())
        };
        let is_empty = cells.is_some_and(|cells| cells.values().all(is_blank));
        if is_empty {
            self.journal.emit(JobEvent::RowSkipped { task_id });
            self.advance_nodes();
        }
        is_empty
    }

    /// Pauses the job if its first rows have all failed for the same reason.
    pub(crate) fn pause_if_rows_fail(&mut self) {
        let job = &self.journal.job;
        let limit = failures_max(job);
        let Some(node) = job
            .nodes
            .first()
            .filter(|node| limit > 0 && node.failed >= limit && !node.is_complete() && !job.has_batches())
        else {
            return;
        };
        let first: Vec<&TaskState> = node
            .tasks
            .iter()
            .map(|task_id| &job.tasks[task_id])
            .filter(|task| task.reused.is_none() && task.status != TaskStatus::Skipped)
            .take(limit)
            .collect();
        if first
            .iter()
            .all(|task| task.status == TaskStatus::Failed && task.reason == first[0].reason)
        {
            let detail = format!(
                "the first {limit} rows all failed: {}",
                first[0].detail.as_deref().unwrap_or_default()
            );
            self.pause(ReasonCode::RowsFailed, detail);
        }
    }

    /// Whether a task may reuse an earlier result.
    pub(crate) fn may_reuse(&self, task_id: TaskId, memo: &Memo) -> bool {
        let rows = self.journal.job.spec.as_ref().and_then(|spec| spec.rows.as_ref());
        rows.is_none_or(|rows| !rows.fresh && self.journal.inheritance.rows.is_current(task_id, memo.job_id))
    }

    /// Whether later jobs may reuse a task's result. A row with any failed tool call, even of a built-in tool, is not
    /// reusable.
    pub(crate) fn is_reusable(&self, task_id: TaskId) -> bool {
        let job = &self.journal.job;
        let mut steps = job
            .table()
            .into_iter()
            .flat_map(|_| job.tasks[&task_id].current_steps());
        job.incomplete_reason(task_id).is_none()
            && !steps.any(|step| matches!(step.kind, StepKind::Tool { ok: false, .. }))
    }

    /// Handles a row whose model requests keep failing. Returns `false` if the provider may be down, in which case the
    /// job must pause.
    ///
    /// The row moves to the end of the queue. It fails if the provider has answered other rows by the time of its next
    /// failure.
    pub(crate) fn try_isolate_row(&mut self, task_id: TaskId, failure: &AgentFailure) -> bool {
        let job = &self.journal.job;
        let is_row = job.table().is_some()
            && self.state == LeadState::Working
            && is_outage(failure.reason, &failure.detail);
        let Some(rows) = job.nodes.first().filter(|_| is_row) else {
            return false;
        };
        let answered = rows.succeeded - rows.reused;
        let before = self.unanswered_rows.insert(task_id, answered);
        let mut open = rows
            .tasks
            .iter()
            .filter(|row| !job.tasks[*row].status.is_terminal());
        let suspects: BTreeSet<_> = self
            .unanswered_rows
            .keys()
            .map(|task_id| root_task(job, *task_id))
            .collect();
        let has_other_work = open.any(|row| !suspects.contains(row));
        // With no other work left, fail the row if a later row succeeded, or if it has failed more often than
        // a short outage explains. A child job always fails it, because its batch must not block later
        // batches.
        let root = root_task(job, task_id);
        let mut later = rows.tasks.iter().skip_while(|row| **row != root);
        let is_overtaken = later
            .any(|row| job.tasks[row].status == TaskStatus::Succeeded && job.tasks[row].reused.is_none());
        let attempt = job.tasks[&task_id].attempt as usize;
        let left = rows.tasks.len() - rows.succeeded - rows.failed - rows.skipped;
        let is_persistent = rows.succeeded > 0 && attempt > 2 * left;
        let is_left_over = !has_other_work && (job.job_id.is_child() || is_overtaken || is_persistent)
            || is_overtaken && 2 * attempt > REQUEUED_ROWS_MAX;
        if is_left_over || before.is_some_and(|before| before < answered) {
            self.fail_task(
                task_id,
                failure.reason,
                format!("the provider keeps failing on this row: {}", failure.detail),
            );
            return true;
        }
        // Each resume tolerates more consecutive bad rows.
        let in_a_row = self
            .unanswered_rows
            .values()
            .filter(|since| **since == answered)
            .count();
        let is_worth_it = if has_other_work {
            in_a_row <= REQUEUED_ROWS_MAX.min(2 * attempt)
        } else {
            left > 1 && answered > 0
        };
        let is_deferred = before.is_none() && is_worth_it;
        if is_deferred {
            self.journal.release_task(task_id);
            self.phases.enter(task_id, TaskPhase::Queued);
        }
        is_deferred
    }

    /// Ends a run in which all rows have ended. The output contains only the row counts.
    pub(crate) fn finish_rows(&mut self, cx: LeadContext) {
        let job = &self.journal.job;
        let wall_ms = cx.run_ms;
        let (rows, succeeded) = job.task_counts();
        let counts = Blob::new(
            json!({ "rows": rows, "succeeded": succeeded })
                .to_string()
                .into_bytes(),
        );
        let output = Some(counts.digest());
        let reason = ReasonCode::RowsFailed;
        let detail = format!("{} of {rows} rows failed", rows - succeeded);
        let event = if succeeded == rows {
            JobEvent::JobSucceeded { output, wall_ms }
        } else if job.job_id.is_child() {
            JobEvent::JobFailed {
                reason,
                detail,
                wall_ms,
            }
        } else {
            PauseReason::new(reason, detail).into_event(output, wall_ms, None)
        };
        self.journal.outbox.blobs.push(counts);
        self.journal.emit(event);
        self.end();
    }
}
