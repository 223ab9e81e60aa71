//! Prints a job's failed items and tool calls, with the names of their tasks.

use std::collections::BTreeMap;

use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::failures::FailureSummary;
use anthill_contracts::job::plan::PlanNode;
use anthill_contracts::ports::services::JobReads;

use super::fields::LabelledLines;
use crate::console::{CommandFailure, Console};
use crate::display;

/// The maximum length of a subtask's assignment text when it is shown next to the task's name.
pub(super) const ASSIGNMENT_CHARS_MAX: usize = 40;

/// The labels of a job's tasks, except for the items of `map` nodes.
pub(crate) type TaskLabels = BTreeMap<TaskId, String>;

/// Returns a node's name, with its role and assignment if it is a subtask.
pub(super) fn task_label(node: &PlanNode) -> String {
    match node.role.as_ref().zip(node.assignment()) {
        Some((role, assignment)) => format!(
            "{} ({role}: {})",
            node.id,
            display::shorten(&assignment, ASSIGNMENT_CHARS_MAX)
        ),
        None => node.id.clone(),
    }
}

/// Reads a job's task labels, but only if it has failures to show. Tasks without a label are shown by their
/// IDs.
pub(crate) async fn read_labels(
    jobs: &dyn JobReads,
    job_id: JobId,
    summary: Option<&FailureSummary>,
) -> TaskLabels {
    if summary.is_none() {
        return TaskLabels::new();
    }
    let plan = jobs.plan(job_id).await.unwrap_or_default();
    plan.iter()
        .map(|node| (TaskId::derive(job_id, &node.id, None), task_label(node)))
        .collect()
}

/// Prints one line for each failure, under the heading `failed` in a column of this width.
pub(crate) fn print(
    failure: Option<&FailureSummary>,
    labels: &TaskLabels,
    width: usize,
    console: &mut Console,
) -> Result<(), CommandFailure> {
    let Some(failure) = failure else { return Ok(()) };
    let mut lines = failure.lines();
    for (line, task) in lines.iter_mut().zip(&failure.tasks) {
        if let Some(about) = labels
            .get(&task.task_id)
            .and_then(|label| label.strip_prefix(&task.node))
        {
            *line = line.replacen("`:", &format!("`{about}:"), 1);
        }
    }
    for (line, tool) in lines.iter_mut().rev().zip(failure.tools.iter().rev()) {
        let task = labels
            .get(&tool.task_id)
            .cloned()
            .unwrap_or_else(|| tool.task_id.to_string());
        *line = format!("{line}; in {task}");
    }
    let mut fields = LabelledLines::default();
    fields.add(
        "failed",
        lines.iter().map(|line| display::sanitize_line(line).into_owned()),
    );
    fields.lines(width).try_for_each(|line| console.line(line))
}
