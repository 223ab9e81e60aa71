//! A job's tasks, totalled by plan node, with one page of the tasks that match a filter.

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::TaskRow;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Number of tasks on a page.
pub const PAGE_TASKS: u64 = 100;

/// Number of tasks that are in memory at once.
const READ_TASKS: u64 = 2000;

/// Selects tasks.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TreeQuery {
    /// Only tasks of this kind.
    pub only: Option<TaskKind>,
    /// Only tasks of this plan node.
    pub node: Option<String>,
    /// Number of matching tasks to skip.
    pub from: u64,
}

/// A kind of task that needs attention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TaskKind {
    /// Tasks that failed.
    Failed,
    /// Tasks whose agents were restarted.
    Restarted,
    /// Tasks that wait for a person's answer.
    Asking,
}

/// A job's tasks by plan node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Tree")]
pub struct JobTaskTree {
    /// The totals of each node that has tasks, regardless of the filter.
    pub nodes: Vec<NodeTotals>,
    /// Number of tasks that match the filter.
    pub matching: u64,
    /// Up to 100 of the matching tasks.
    pub tasks: Vec<TaskRow>,
}

/// The totals of one plan node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct NodeTotals {
    /// The node.
    pub node: String,
    /// Number of tasks.
    pub tasks: u64,
    /// Number of running tasks.
    pub running: u64,
    /// Number of tasks that succeeded.
    pub succeeded: u64,
    /// Number of tasks that failed.
    pub failed: u64,
    /// Number of attempts after each task's first.
    pub restarts: u64,
    /// Cost so far.
    pub spent: Amount,
}

impl JobTaskTree {
    /// Builds the tree from all tasks of a job.
    pub(crate) async fn read(
        jobs: &dyn JobReads,
        job_id: JobId,
        query: &TreeQuery,
    ) -> Result<Self, UserError> {
        let mut tree = Self::default();
        let mut from = 0;
        loop {
            let tasks = jobs.tasks_at(job_id, from..from + READ_TASKS).await?;
            from += READ_TASKS;
            let is_last = (tasks.len() as u64) < READ_TASKS;
            for task in tasks {
                tree.add_task(task, query);
            }
            if is_last {
                return Ok(tree);
            }
        }
    }

    fn add_task(&mut self, task: TaskRow, query: &TreeQuery) {
        let known = self.nodes.iter().rposition(|totals| totals.node == task.node);
        let index = known.unwrap_or_else(|| {
            self.nodes.push(NodeTotals {
                node: task.node.clone(),
                ..NodeTotals::default()
            });
            self.nodes.len() - 1
        });
        let totals = &mut self.nodes[index];
        totals.tasks += 1;
        totals.running += u64::from(task.status == TaskStatus::Running);
        totals.succeeded += u64::from(task.status == TaskStatus::Succeeded);
        totals.failed += u64::from(task.status == TaskStatus::Failed);
        totals.restarts += u64::from(task.attempt.saturating_sub(1));
        totals.spent = totals.spent.plus(task.spent);
        let is_of_kind = query.only.is_none_or(|kind| match kind {
            TaskKind::Failed => task.status == TaskStatus::Failed,
            TaskKind::Restarted => task.attempt > 1,
            TaskKind::Asking => {
                !task.status.is_terminal()
                    && task.question.as_ref().is_some_and(|asked| asked.answer.is_none())
            }
        });
        if is_of_kind && query.node.as_ref().is_none_or(|node| *node == task.node) {
            if (query.from..query.from.saturating_add(PAGE_TASKS)).contains(&self.matching) {
                self.tasks.push(task);
            }
            self.matching += 1;
        }
    }
}
