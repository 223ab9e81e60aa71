//! The items and tool calls of a job that have failed, whether or not the job has.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::TaskId;
use crate::job::call::CallCounts;
use crate::job::status::JobStatus;

/// Most characters of the message of a failure.
const MESSAGE_CHARS_MAX: usize = 300;

/// The failures within a job. Work that a person has had redone no longer counts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Trouble {
    /// Number of tasks that have failed, without attempts of a shaped node and subtasks.
    pub failed_tasks: u64,
    /// The first five of them.
    pub tasks: Vec<FailedTask>,
    /// The bundle's tools with failed calls; at most five. A call that a rule or an approver denied has not failed.
    pub tools: Vec<FailedTool>,
}

/// A task that has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedTask {
    /// The task.
    pub task_id: TaskId,
    /// Its node.
    pub node: String,
    /// Its item, if its node is a map.
    pub item: Option<String>,
    /// Why it failed.
    pub message: String,
}

/// A tool with failed calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedTool {
    /// Its name.
    pub tool: String,
    /// Number of its calls that have failed.
    pub failed_calls: u64,
    /// The task of the first one.
    pub task_id: TaskId,
    /// The message of the first one.
    pub message: String,
}

impl Trouble {
    /// Most tasks, and most tools, that it names.
    pub const NAMED_MAX: usize = 5;

    /// Returns a message as one short line. A long one keeps its end too, where a traceback has its error.
    pub fn message(text: &str) -> String {
        let line: Vec<char> = text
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

    /// Returns one line for each failure that it names.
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

/// Whether a job's result is clean: it has succeeded, no task or tool call in it has failed, and it has not only drafted a write.
pub fn is_clean(status: JobStatus, trouble: Option<&Trouble>, effects: CallCounts) -> bool {
    status == JobStatus::Succeeded && trouble.is_none() && effects.drafted == 0
}
