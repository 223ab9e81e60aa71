//! Summaries of a job's failed tasks and tool calls, whether or not the job itself failed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::TaskId;
use crate::job::call::CallCounts;
use crate::job::protocol::without_exception;
use crate::job::status::JobStatus;

const MESSAGE_CHARS_MAX: usize = 300;

/// The failures within a job, excluding work that was redone at a person's request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Trouble")]
pub struct FailureSummary {
    /// Number of failed tasks, including subtasks. Does not count the attempts, debate statements and judges within a plan
    /// node that has `width` or `debate`.
    pub failed_tasks: u64,
    /// The first five failed tasks.
    pub tasks: Vec<FailedTask>,
    /// The bundle's tools with failed calls; at most five. A call that a rule or an approver denied does not count as
    /// failed, except in a job with `rows`.
    pub tools: Vec<FailedTool>,
}

/// A task that has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedTask {
    /// The task.
    pub task_id: TaskId,
    /// The task's plan node.
    pub node: String,
    /// The task's item, if its node is a map.
    pub item: Option<String>,
    /// Why it failed.
    pub message: String,
}

/// A tool with failed calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedTool {
    /// The tool's name.
    pub tool: String,
    /// Number of failed calls.
    pub failed_calls: u64,
    /// The task that made the first failed call.
    pub task_id: TaskId,
    /// The error message of the first failed call.
    pub message: String,
}

impl FailureSummary {
    /// Maximum number of tasks, and of tools, that a summary lists.
    pub const NAMED_MAX: usize = 5;

    /// Condenses a message to one short line. A long message keeps both its start and its end, because a traceback has
    /// its error at the end.
    pub fn message(text: &str) -> String {
        let line: Vec<char> = without_exception(text)
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
            .chars()
            .collect();
        if line.len() <= MESSAGE_CHARS_MAX {
            return line.into_iter().collect();
        }
        let start = &line[..MESSAGE_CHARS_MAX / 3];
        let end = &line[line.len() - MESSAGE_CHARS_MAX / 2..];
        start.iter().chain(&[' ', '…', ' ']).chain(end).collect()
    }

    /// Whether nothing has failed.
    pub const fn is_empty(&self) -> bool {
        self.failed_tasks == 0 && self.tools.is_empty()
    }

    /// Returns one line for each listed failure.
    pub fn lines(&self) -> Vec<String> {
        let tasks = self.tasks.iter().map(|task| match &task.item {
            Some(item) => format!("{item} in `{}`: {}", task.node, task.message),
            None => format!("`{}`: {}", task.node, task.message),
        });
        let more = self.failed_tasks.saturating_sub(self.tasks.len() as u64);
        let more = (more > 0).then(|| format!("and {more} more; {} tasks in all", self.failed_tasks));
        let tools = self.tools.iter().map(|tool| match tool.failed_calls {
            1 => format!("1 call of `{}`: {}", tool.tool, tool.message),
            calls => format!("{calls} calls of `{}`, the first: {}", tool.tool, tool.message),
        });
        tasks.chain(more).chain(tools).collect()
    }
}

/// Whether a job's result is clean: the job succeeded, no task or tool call failed, and no write was merely drafted.
pub fn is_clean(status: JobStatus, summary: Option<&FailureSummary>, effects: CallCounts) -> bool {
    status == JobStatus::Succeeded && summary.is_none() && effects.drafted == 0
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::FailureSummary as Trouble;
