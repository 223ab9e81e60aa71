//! A job's child jobs, and the relay tasks that make their calls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::JobState;
use crate::id::TaskId;
use crate::job::budget::Amount;
use crate::job::child::{Child, ChildPhase, ParentTask, RelayedCall};
use crate::job::step::StepRecord;
use crate::job::task::TaskStatus;
use crate::ports::clock::Timestamp;

/// The state of a job's children.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Children {
    /// The latest child of each task.
    pub of: BTreeMap<TaskId, Arc<Child>>,
    /// The tasks whose child has not ended.
    pub open: BTreeSet<TaskId>,
    /// The current relay tasks. Keyed by the task in `open`, and then by the calling task in that task's child job.
    pub relays: BTreeMap<TaskId, BTreeMap<TaskId, TaskId>>,
    /// The latest call of each relay task, and the number of the step that makes it.
    calls: BTreeMap<TaskId, (Arc<RelayedCall>, usize)>,
    /// The total number of subtasks in all children, and the number that succeeded.
    subtasks: (u64, u64),
}

impl Children {
    /// Returns the latest call of a relay task; `None` for any other task.
    pub fn call_of(&self, relay: TaskId) -> Option<&Arc<RelayedCall>> {
        self.calls.get(&relay).map(|(call, _)| call)
    }

    /// Returns the earliest deadline among the relayed calls that the paused child job of `task_id` is waiting for. The
    /// child must resume at that time, so that it can cancel the calling task.
    pub fn deadline(&self, task_id: TaskId) -> Option<Timestamp> {
        let ChildPhase::Paused(relays) = &self.of.get(&task_id)?.phase else {
            return None;
        };
        relays
            .iter()
            .filter_map(|relay| self.call_of(*relay)?.until)
            .min()
    }

    /// Returns the amount that `child` has spent beyond its last recorded usage.
    pub fn uncharged(&self, task_id: TaskId, child: &Child) -> Amount {
        let before = self
            .of
            .get(&task_id)
            .filter(|before| before.job_id == child.job_id);
        child
            .usage
            .spent
            .minus(before.map_or(Amount::ZERO, |before| before.usage.spent))
    }
}

impl JobState {
    /// Returns the task that this job works on, if it is a child job.
    pub fn parent(&self) -> Option<&ParentTask> {
        self.provenance.as_ref()?.parent.as_ref()
    }

    /// Returns the total number of tasks in the job's tree, and the number that succeeded. Skipped tasks and relay
    /// tasks are excluded, and a table job counts its rows.
    pub fn task_counts(&self) -> (u64, u64) {
        if let Some(table) = self.table().filter(|_| !self.job_id.is_child()) {
            return (table.rows(), self.row_counts().succeeded);
        }
        let relays = self.children.calls.keys().map(|relay| self.tasks[relay].status);
        let all = self.tasks.len()
            - self.skipped()
            - relays
                .clone()
                .filter(|status| *status != TaskStatus::Skipped)
                .count();
        let succeeded = self.succeeded - relays.filter(|status| *status == TaskStatus::Succeeded).count();
        (
            all as u64 + self.children.subtasks.0,
            succeeded as u64 + self.children.subtasks.1,
        )
    }

    /// Returns the recorded step of the latest call made by `relay`, a task that makes tool calls on behalf of a child job.
    pub fn relayed_step(&self, relay: TaskId) -> Option<&StepRecord> {
        let (_, seq) = self.children.calls.get(&relay)?;
        self.tasks.get(&relay)?.steps.get(*seq)
    }

    /// Whether `relay` is its caller's current relay task. Always `false` once the child job has ended.
    pub fn is_current_relay(&self, relay: TaskId) -> bool {
        let current = || {
            self.children
                .relays
                .get(&self.parent_of(relay)?)?
                .get(&self.children.call_of(relay)?.caller)
        };
        current() == Some(&relay)
    }

    /// For a relay task: whether it awaits its caller's next call. For any other task: whether its child job awaits relay
    /// tasks.
    pub(super) fn awaits_relay(&self, task_id: TaskId) -> bool {
        if self.relayed_step(task_id).is_some() {
            return self.is_current_relay(task_id);
        }
        let phase = self.children.of.get(&task_id).map(|child| &child.phase);
        matches!(phase, Some(ChildPhase::Paused(relays))
            if !relays.is_empty() && relays.iter().all(|relay| self.relayed_step(*relay).is_none()))
    }

    pub(super) fn update_child(&mut self, task_id: TaskId, child: &Arc<Child>) -> usize {
        if self.has_batches() {
            self.add_batch_progress(task_id, child);
        }
        let position = self.charge(task_id, self.children.uncharged(task_id, child));
        let before = self.children.of.insert(task_id, Arc::clone(child));
        let before = before.map_or((0, 0), |before| before.usage.subtasks);
        let (all, succeeded) = self.children.subtasks;
        self.children.subtasks = (
            all + child.usage.subtasks.0 - before.0,
            succeeded + child.usage.subtasks.1 - before.1,
        );
        for warning in &child.usage.warnings {
            self.add_warning(warning.clone());
        }
        if child.phase == ChildPhase::Ended {
            self.billing = self.billing.plus(child.usage.billing);
            self.children.open.remove(&task_id);
            self.children.relays.remove(&task_id);
        } else {
            self.children.open.insert(task_id);
        }
        position
    }

    pub(super) fn relay_call(&mut self, relay: TaskId, call: &Arc<RelayedCall>) {
        let Some(parent) = self.parent_of(relay) else {
            return;
        };
        self.children
            .relays
            .entry(parent)
            .or_default()
            .insert(call.caller, relay);
        self.children
            .calls
            .insert(relay, (Arc::clone(call), self.tasks[&relay].steps.len()));
    }
}
