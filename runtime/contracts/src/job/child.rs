//! Child jobs: tasks that run under their own lead and journal, on any node.
//!
//! A child makes its own model calls, read-only tool calls and delegations. Calls that need a total order across the job
//! tree, such as writes and locks, are forwarded to the parent, which makes them in a relay task. The tree therefore has one
//! effect ledger, and an orphaned child cannot cause effects.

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
    /// The task in the parent job.
    pub task_id: TaskId,
    /// The roles of that task's ancestors, nearest first.
    pub above: Vec<String>,
}

/// A child job as its parent has recorded it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Child {
    /// The child job's id.
    pub job_id: JobId,
    /// The child's state.
    pub phase: ChildPhase,
    /// Sequence number of the last frame in the child's journal when the child last paused or ended.
    pub seq: u64,
    /// Name of the node on which the child last ran.
    pub node: String,
    /// The usage that the parent has charged so far.
    pub usage: ChildUsage,
}

impl Child {
    /// Returns the ids under which the parent's budget ledger reserves the child's budget. No real task has these ids, so
    /// the reservation is released only when the child pauses or ends.
    pub fn reservation(&self) -> (TaskId, StepId) {
        let holder = TaskId::from_bytes(*self.job_id.as_bytes());
        (holder, StepId::derive(holder, 0))
    }
}

/// The state of a child job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChildPhase {
    /// The child may spend this much of its parent's budget before it pauses or ends.
    Running(Amount),
    /// The child is paused and holds no budget. If relay tasks are listed, it resumes once one of them has made its call.
    Paused(Vec<TaskId>),
    /// The child has ended.
    Ended,
}

/// The cost of a child job, and the problems that its parent has to report.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ChildUsage {
    /// Total usage.
    pub spent: Amount,
    /// Billing details of that usage.
    pub billing: Billing,
    /// Warnings from the child's model calls.
    pub warnings: BTreeSet<ModelWarning>,
    /// The total number of subtasks, and the number that succeeded.
    pub subtasks: (u64, u64),
    /// The number of failed calls and the first error, by tool.
    pub failed_tools: BTreeMap<String, (u64, String)>,
    /// Row progress, if the child processes a batch of a table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<Box<BatchProgress>>,
}

/// A tool call that a child job passes to its parent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RelayedCall {
    /// The calling task, in the child.
    pub caller: TaskId,
    /// The first step number of the caller's current run (one round of one attempt). Each run has its own relay task.
    pub run: u32,
    /// The caller's role.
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
    /// The caller's ancestor tasks in the child job. Each is paired with the first step number of its current run, as in
    /// `run`.
    pub above: Vec<(TaskId, u32)>,
    /// The time at which the caller is cancelled, if it or an ancestor has a deadline.
    pub until: Option<Timestamp>,
    /// Whether, in a fork, the call must get exactly the outcome that it had in the original job. This is the case if the
    /// caller is not a model, or if the model's response was replayed or cached.
    pub is_served: bool,
}
