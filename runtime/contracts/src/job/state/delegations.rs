//! Tracks how far the parent task had progressed when each subtask was created.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::JobState;
use crate::id::TaskId;
use crate::job::event::JobEvent;

/// How far the parent task had progressed when a subtask was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Delegation {
    /// The number of steps that the parent had recorded. Subtasks that run in parallel have the same value.
    pub parent_steps: usize,

    /// Whether the parent has restarted since.
    pub is_abandoned: bool,
}

/// Delegations, keyed by parent and then by subtask.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Delegations(BTreeMap<TaskId, BTreeMap<TaskId, Delegation>>);

impl Delegations {
    pub(super) fn subtasks_of(&self, parent: TaskId) -> impl Iterator<Item = (TaskId, Delegation)> {
        self.0
            .get(&parent)
            .into_iter()
            .flatten()
            .map(|(subtask, delegation)| (*subtask, *delegation))
    }
}

impl JobState {
    /// Returns the point at which a subtask or relay task was created.
    pub fn delegation(&self, subtask: TaskId) -> Option<Delegation> {
        self.delegations
            .0
            .get(&self.parent_of(subtask)?)?
            .get(&subtask)
            .copied()
    }

    pub(super) fn apply_to_delegations(&mut self, event: &JobEvent) {
        match event {
            JobEvent::PlanPatched { patch, .. } => {
                for (node, parent) in patch.add.iter().filter_map(|node| Some((node, node.parent()?))) {
                    let delegation = Delegation {
                        parent_steps: self.tasks.get(&parent).map_or(0, |task| task.steps.len()),

                        is_abandoned: false,
                    };
                    self.delegations
                        .0
                        .entry(parent)
                        .or_default()
                        .insert(TaskId::derive(self.job_id, &node.id, None), delegation);
                }
            }
            JobEvent::TaskRetried {
                task_id,
                reason: Some(_),
                ..
            }
            | JobEvent::TaskEscalated { task_id, .. }
            | JobEvent::TaskReopened { task_id, .. } => {
                for (_, delegation) in self.delegations.0.get_mut(task_id).into_iter().flatten() {
                    delegation.is_abandoned = true;
                }
            }
            _ => {}
        }
    }
}
