//! A job's child jobs, and the relay tasks that make their calls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::JobState;
use crate::id::TaskId;
use crate::job::budget::Amount;
use crate::job::child::{Child, ChildPhase, ParentTask, RelayedCall};
use crate::job::step::StepRecord;

/// The state of a job's children.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Children {
    /// The latest child of each task.
    pub of: BTreeMap<TaskId, Arc<Child>>,
    /// The tasks whose child has not ended.
    pub open: BTreeSet<TaskId>,
    /// For each of those, the current relay task of each caller in its child.
    pub relays: BTreeMap<TaskId, BTreeMap<TaskId, TaskId>>,
    /// The latest call of each relay task, and the number of the step that makes it.
    calls: BTreeMap<TaskId, (Arc<RelayedCall>, usize)>,
}

impl Children {
    /// Returns the latest call of a relay task; `None` for any other task.
    pub fn call_of(&self, relay: TaskId) -> Option<&Arc<RelayedCall>> {
        self.calls.get(&relay).map(|(call, _)| call)
    }

    /// Returns what a child has spent beyond what is recorded of it.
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

    /// Returns the step in which a relay task has made its latest call.
    pub fn relayed_step(&self, relay: TaskId) -> Option<&StepRecord> {
        let (_, seq) = self.children.calls.get(&relay)?;
        self.tasks.get(&relay)?.steps.get(*seq)
    }

    /// Whether a relay task waits for its caller's next call, or a task's child for its relay tasks.
    pub(super) fn awaits_relay(&self, task_id: TaskId) -> bool {
        if let Some(call) = self.children.call_of(task_id) {
            let current = || {
                self.children
                    .relays
                    .get(&self.node_of(task_id)?.1.parent()?)?
                    .get(&call.caller)
            };
            return self.relayed_step(task_id).is_some() && current() == Some(&task_id);
        }
        let phase = self.children.of.get(&task_id).map(|child| &child.phase);
        matches!(phase, Some(ChildPhase::Paused(relays))
            if !relays.is_empty() && relays.iter().all(|relay| self.relayed_step(*relay).is_none()))
    }

    pub(super) fn change_child(&mut self, task_id: TaskId, child: &Arc<Child>) -> usize {
        let position = self.spend(task_id, self.children.uncharged(task_id, child));
        self.children.of.insert(task_id, Arc::clone(child));
        for warning in &child.usage.warnings {
            self.warn(warning.clone());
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
        let Some(parent) = self.node_of(relay).and_then(|(_, node)| node.parent()) else {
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
