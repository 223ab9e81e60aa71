//! The progress of a job over the rows of a table.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::JobState;
use crate::id::{ModelName, TaskId};
use crate::job::child::{Child, ChildPhase};
use crate::job::failures::{FailedTask, FailureSummary};
use crate::job::rows::{BatchProgress, RowCounts, RowPlacement, StoredTable};
use crate::job::spec::JobSpec;
use crate::job::task::TaskStatus;
use crate::knowledge::signal::EvidenceClass;

/// Retry state of a table job, and the row counts of its child jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsState {
    /// The number of times that failed rows were retried.
    pub retries: u32,
    /// Whether a retry has changed the model.
    pub has_other_model: bool,
    /// The job's original spec, if the failed rows are being retried with a different model. Their results are cached under
    /// this spec, so that repeating the original command does not pay for them again.
    pub first_pass: Option<Arc<JobSpec>>,
    of_children: RowCounts,
}

impl JobState {
    /// Returns the table whose rows the job works on.
    pub fn table(&self) -> Option<&Arc<StoredTable>> {
        self.spec.as_ref()?.table()
    }

    /// Whether the job's rows run in child jobs.
    pub fn has_batches(&self) -> bool {
        self.table()
            .is_some_and(|table| table.placement == RowPlacement::Children)
    }

    /// Returns the counts of finished rows. Skipped rows count as succeeded.
    pub fn row_counts(&self) -> RowCounts {
        match self.nodes.first().filter(|_| !self.has_batches()) {
            None => self.rows.of_children,
            Some(node) => RowCounts {
                succeeded: (node.succeeded + node.skipped) as u64,
                reused: node.reused as u64,
                // `node.failed` also counts tasks that were cancelled when the job ended.
                failed: if self.has_ended {
                    self.failed_rows().count()
                } else {
                    node.failed
                } as u64,
            },
        }
    }

    /// Returns the failed rows in order. Each child job contributes only its first few.
    pub fn failed_rows(&self) -> impl Iterator<Item = FailedTask> {
        self.nodes
            .iter()
            .take(1)
            .flat_map(|node| &node.tasks)
            .flat_map(|task_id| {
                let task = &self.tasks[task_id];
                match self
                    .children
                    .of
                    .get(task_id)
                    .and_then(|child| child.usage.rows.as_ref())
                {
                    Some(progress) => progress.failures.clone(),
                    None if task.status != TaskStatus::Failed => Vec::new(),
                    None => vec![FailedTask {
                        task_id: *task_id,
                        node: crate::job::rows::ROWS_NODE.to_owned(),
                        item: task.item.as_ref().map(|item| item.name().to_owned()),
                        message: FailureSummary::message(task.detail.as_deref().unwrap_or_default()),
                    }],
                }
            })
    }

    /// Returns the progress that a child job reports to its parent.
    pub fn batch_progress(&self) -> BatchProgress {
        let score = self.scores.of_job().cloned().unwrap_or_default();
        let counts = self.row_counts();
        BatchProgress {
            counts,
            saved: self.saved,
            scores: [score.with, score.control, score.unaided].map(|sum| (sum.tasks, sum.sum_milli)),
            failures: self
                .failed_rows()
                .take(if counts.failed > 0 {
                    FailureSummary::NAMED_MAX
                } else {
                    0
                })
                .collect(),
        }
    }

    pub(super) fn retry_rows(&mut self, model: Option<&ModelName>) {
        self.retry_due = false;
        self.rows.retries += 1;
        if let Some((spec, model)) = self.spec.as_mut().zip(model) {
            self.rows.has_other_model = true;
            if self.job_id.is_child() || self.nodes.first().is_some_and(super::NodeState::is_complete) {
                self.rows.first_pass.get_or_insert_with(|| Arc::clone(spec));
            }
            Arc::make_mut(spec).use_only(model.clone());
        }
    }

    /// Adds the progress that a child job has made since its last report. If a new child job retries a batch, its count of
    /// failed rows replaces the previous child's.
    pub(super) fn add_batch_progress(&mut self, task_id: TaskId, child: &Child) {
        let progress = |child: Option<&Child>| {
            child
                .and_then(|child| child.usage.rows.clone())
                .unwrap_or_default()
        };
        let last = self.children.of.get(&task_id).map(|last| &**last);
        let before = progress(last.filter(|last| last.job_id == child.job_id));
        let now = progress(Some(child));
        let counts = &mut self.rows.of_children;
        counts.succeeded = counts.succeeded + now.counts.succeeded - before.counts.succeeded;
        counts.reused = counts.reused + now.counts.reused - before.counts.reused;
        counts.failed = counts.failed + now.counts.failed - progress(last).counts.failed;
        self.reused = usize::try_from(counts.reused).unwrap_or(usize::MAX);
        self.saved = self.saved.plus(now.saved).minus(before.saved);
        if child.phase == ChildPhase::Ended {
            let score = self.scores.total_mut(EvidenceClass::Verifier);
            for (sum, (tasks, sum_milli)) in [&mut score.with, &mut score.control, &mut score.unaided]
                .into_iter()
                .zip(now.scores)
            {
                sum.tasks += tasks;
                sum.sum_milli += sum_milli;
            }
        }
    }
}
