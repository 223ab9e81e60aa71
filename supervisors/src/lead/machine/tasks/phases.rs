//! The in-memory phase of each task: what it is waiting for, or which agent is running it.
//!
//! The journal records a task's progress. A phase records what this lead is currently doing with the task, and is lost
//! with the lead.

use std::collections::{BTreeMap, VecDeque};

use anthill_actors::agent::AgentKey;
use anthill_contracts::id::TaskId;

/// The lead's current activity for a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskPhase {
    /// Waiting for a free worker slot.
    Queued,
    /// Looking up an earlier result for the same work.
    LookingUp,
    /// Recalling signals for the task's next agent.
    Recalling(AgentKey),
    /// Being run by this agent.
    Working(AgentKey),
    /// Waiting for the backoff before the next attempt.
    BackingOff,
}

impl TaskPhase {
    /// Whether the phase occupies one of the job's worker slots.
    const fn is_busy(self) -> bool {
        matches!(self, Self::LookingUp | Self::Recalling(_) | Self::Working(_))
    }
}

/// The phases of all active tasks. A task without one has not started, is parked, or has ended.
#[derive(Debug, Clone, Default)]
pub(crate) struct TaskPhases {
    by_task: BTreeMap<TaskId, TaskPhase>,
    /// Queued tasks in order. Entries whose task has since changed phase are skipped.
    queue: VecDeque<TaskId>,
    busy: usize,
}

impl TaskPhases {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_task.is_empty()
    }

    /// Returns the number of tasks that occupy a worker slot.
    pub(crate) const fn busy_count(&self) -> usize {
        self.busy
    }

    pub(crate) fn get(&self, task_id: TaskId) -> Option<TaskPhase> {
        self.by_task.get(&task_id).copied()
    }

    /// Sets a task's phase, replacing any previous one.
    pub(crate) fn enter(&mut self, task_id: TaskId, phase: TaskPhase) {
        if phase == TaskPhase::Queued {
            self.queue.push_back(task_id);
        }
        self.busy += usize::from(phase.is_busy());
        let before = self.by_task.insert(task_id, phase);
        self.busy -= usize::from(before.is_some_and(TaskPhase::is_busy));
    }

    /// Clears a task's phase if it is `phase`, and returns whether it was.
    pub(crate) fn leave(&mut self, task_id: TaskId, phase: TaskPhase) -> bool {
        let is_so = self.by_task.get(&task_id) == Some(&phase);
        if is_so {
            self.by_task.remove(&task_id);
            self.busy -= usize::from(phase.is_busy());
        }
        is_so
    }

    /// Pops the next queued task.
    pub(crate) fn pop_queued(&mut self) -> Option<TaskId> {
        loop {
            let task_id = self.queue.pop_front()?;
            if self.leave(task_id, TaskPhase::Queued) {
                return Some(task_id);
            }
        }
    }

    /// Whether this agent is the one running its task.
    pub(crate) fn is_running(&self, key: AgentKey) -> bool {
        self.get(key.task_id) == Some(TaskPhase::Working(key))
    }

    /// Removes a running agent. Returns `false` if it was not running.
    pub(crate) fn remove_agent(&mut self, key: AgentKey) -> bool {
        self.leave(key.task_id, TaskPhase::Working(key))
    }

    /// Returns the running agents.
    pub(crate) fn agents(&self) -> impl Iterator<Item = AgentKey> {
        self.by_task.values().filter_map(|phase| match phase {
            TaskPhase::Working(key) => Some(*key),
            _ => None,
        })
    }

    /// Returns the agents that are waiting for a recall.
    pub(crate) fn recalling(&self) -> impl Iterator<Item = AgentKey> {
        self.by_task.values().filter_map(|phase| match phase {
            TaskPhase::Recalling(key) => Some(*key),
            _ => None,
        })
    }

    /// Retains only the phases that match the predicate.
    pub(crate) fn retain(&mut self, fits: impl Fn(TaskPhase) -> bool) {
        self.by_task.retain(|_, phase| fits(*phase));
        self.busy = self.by_task.values().filter(|phase| phase.is_busy()).count();
    }
}

#[cfg(test)]
mod tests;
