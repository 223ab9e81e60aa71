//! The lead of a table's rows: retries, the early pause, reuse and the end of a run.

use anthill_contracts::digest::Blob;
use anthill_contracts::id::{ModelName, TaskId};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::ports::store::Memo;
use serde_json::json;

use super::batches::failures_max;
use super::ending::Pause;
use super::messages::Cx;
use super::parts::{calls_below, nodes_where, root_of, tasks_of};
use super::{Bugs, Lead};

impl<B: Bugs> Lead<B> {
    /// Whether the rows of its table are being loaded.
    pub(super) fn awaits_rows(&self) -> bool {
        self.listing_asked && self.record.job.table().is_some()
    }

    /// Reopens the failed rows. Another model also starts the unfinished ones over, unless they have asked for a write.
    pub(super) fn retry_rows(&mut self, model: Option<&ModelName>) {
        self.record.emit(JobEvent::RowsRetried {
            model: model.cloned(),
        });
        let job = &self.record.job;
        let is_due = |task_id: &TaskId| {
            let task = &job.tasks[task_id];
            task.status == TaskStatus::Failed
                || model.is_some()
                    && task.has_begun()
                    && !task.status.is_terminal()
                    && calls_below(job, *task_id).all(|call| !call.effect.writes())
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
            self.record.release_all(task_id);
            self.reopening().reopen(task_id, None);
            if let Some(model) = model.cloned() {
                self.record.emit(JobEvent::ModelChosen { task_id, model });
            }
        }
    }

    /// Pauses a job whose first rows have all failed for the same reason.
    pub(super) fn pause_failing_rows(&mut self) {
        let job = &self.record.job;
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
            .filter(|task| task.reused.is_none())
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

    /// Whether a task may take an earlier result.
    pub(super) fn may_reuse(&self, task_id: TaskId, memo: &Memo) -> bool {
        let rows = self.record.job.spec.as_ref().and_then(|spec| spec.rows.as_ref());
        rows.is_none_or(|rows| !rows.fresh && self.record.inheritance.rows.is_current(task_id, memo.job_id))
    }

    /// Whether a row's answer follows a failed tool call, also of a subtask, so that the next run should try again.
    pub(super) fn is_doubtful_row(&self, task_id: TaskId) -> bool {
        let job = &self.record.job;
        job.table().is_some() && {
            let below = nodes_where(job, |node| {
                node.parent()
                    .is_some_and(|parent| root_of(job, parent) == task_id)
            });
            let tasks = tasks_of(job, &below)
                .into_iter()
                .chain([task_id])
                .filter_map(|task_id| job.tasks.get(&task_id));
            tasks
                .flat_map(TaskState::own_steps)
                .any(|step| matches!(step.kind, StepKind::Tool { ok: false, .. }))
        }
    }

    /// Ends a run in which all rows have ended. Its output has only their numbers.
    pub(super) fn finish_rows(&mut self, cx: Cx) {
        let job = &self.record.job;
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
            Pause::new(reason, detail).event(output, wall_ms, None)
        };
        self.record.outbox.blobs.push(counts);
        self.record.emit(event);
        self.end();
    }
}
