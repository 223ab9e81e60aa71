//! Child jobs: tasks that run under a lead and in a journal of their own, on any node.
//!
//! A child calls models, reads and delegates. Every call that needs one order across the tree, such as a write or a lock, goes to its
//! parent, where a relay task makes it. So the tree has one effect ledger, and a child that has lost its parent changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::id::{JobId, StepId, TaskId, ToolCallId};
use crate::job::budget::Amount;
use crate::job::rows::BatchProgress;
use crate::ports::clock::Timestamp;
use crate::ports::model::{Billing, ModelWarning};
use crate::ports::tool::EffectClass;

/// The task that a child job works on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ParentTask {
    /// The parent job.
    pub job_id: JobId,
    /// The task in it.
    pub task_id: TaskId,
    /// The roles above that task, the nearest first.
    pub above: Vec<String>,
}

/// A child job as its parent has recorded it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Child {
    /// The job.
    pub job_id: JobId,
    /// Its state.
    pub phase: ChildPhase,
    /// The last frame of its latest run that has ended.
    pub seq: u64,
    /// The name of the node of its latest run.
    pub node: String,
    /// Its usage, as far as the parent has charged it.
    pub usage: ChildUsage,
}

impl Child {
    /// Returns the ids under which the parent's ledger holds its grant. They are no task's, so only the end of a run releases it.
    pub fn reservation(&self) -> (TaskId, StepId) {
        let holder = TaskId::from_bytes(*self.job_id.as_bytes());
        (holder, StepId::derive(holder, 0))
    }
}

/// The state of a child job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChildPhase {
    /// It may spend this much of its parent's budget, until it pauses or ends.
    Running(Amount),
    /// It holds no budget. If it lists relay tasks, it resumes when one of them has made its call.
    Paused(Vec<TaskId>),
    /// It has ended.
    Ended,
}

/// The cost of a child job, and the problems that its parent has to report.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ChildUsage {
    /// Its cost.
    pub spent: Amount,
    /// The details of that cost.
    pub billing: Billing,
    /// The warnings of its model calls.
    pub warnings: BTreeSet<ModelWarning>,
    /// The number of its subtasks, and of those that have succeeded.
    pub subtasks: (u64, u64),
    /// The number of failed calls and the first error, by tool.
    pub failed_tools: BTreeMap<String, (u64, String)>,
    /// The progress of its rows, if it has a batch of a table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<Box<BatchProgress>>,
}

/// A tool call that a child job passes to its parent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RelayedCall {
    /// The calling task, in the child.
    pub caller: TaskId,
    /// The first step of its current run. Each run has a relay task of its own.
    pub run: u32,
    /// Its role.
    pub role: String,
    /// The call's id in the child.
    pub call_id: ToolCallId,
    /// The tool.
    pub tool: String,
    /// The arguments.
    pub args: Map<String, Value>,
    /// The agent's reason, for an approver.
    pub reason: String,
    /// The tool's effect.
    pub effect: EffectClass,
    /// The tasks above the caller in the child, each with its run.
    pub above: Vec<(TaskId, u32)>,
    /// The time at which the caller is cancelled, if it or a task above it has a deadline.
    pub until: Option<Timestamp>,
    /// Whether the response that asks for it comes from the record of a forked job.
    pub is_served: bool,
}
