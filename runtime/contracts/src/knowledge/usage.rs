//! The cost of checked work with and without lessons, and the lessons that a job learned and used.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{ScopePath, SignalId};

/// The total model usage of tasks whose work was checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct WorkCost {
    /// Number of tasks whose result was accepted, at any attempt.
    pub accepted: u64,
    /// Model calls made by the worker agents of all tasks, whether or not their work was accepted.
    pub calls: u64,
    /// Input and output tokens of these calls.
    pub tokens: u64,
}

impl WorkCost {
    /// Returns the cost of one task.
    pub fn for_task(is_accepted: bool, calls: u64, tokens: u64) -> Self {
        Self {
            accepted: is_accepted.into(),
            calls,
            tokens,
        }
    }

    /// Adds `other` to these totals, saturating on overflow.
    pub const fn add(&mut self, other: Self) {
        self.accepted = self.accepted.saturating_add(other.accepted);
        self.calls = self.calls.saturating_add(other.calls);
        self.tokens = self.tokens.saturating_add(other.tokens);
    }
}

/// The cost of one kind of task in the last 30 days, on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KindCost {
    /// The kind of task, which is the scope of a role.
    pub kind: ScopePath,
    /// Tasks that could be shown lessons.
    pub treated: WorkCost,
    /// Tasks of the control group.
    pub control: WorkCost,
}

impl KindCost {
    /// Creates the cost of a task kind from the costs of its treatment and control groups.
    pub const fn new(kind: ScopePath, [treated, control]: [WorkCost; 2]) -> Self {
        Self {
            kind,
            treated,
            control,
        }
    }
}

/// The lessons that a job and its child jobs have learned and used.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct JobLessons {
    /// The lessons that were first learned in the job.
    pub learned: Vec<SignalId>,
    /// The lessons that its agents were shown.
    pub used: Vec<UsedLesson>,
    /// Whether there may be more, because only the start of a long journal was read.
    pub partial: bool,
}

/// A lesson that an agent was shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct UsedLesson {
    /// The lesson.
    pub signal: SignalId,
    /// The hexadecimal ID of the node that learned the lesson; null if it is unknown or is the responding node.
    pub node: Option<String>,
}

impl UsedLesson {
    /// Creates an entry. `node` is the ID of the node that learned the lesson, if that was another node.
    pub fn new(signal: SignalId, node: Option<u64>) -> Self {
        Self {
            signal,
            node: node.map(|node| format!("{node:016x}")),
        }
    }
}
