//! What each task waits for, or who works on it: one phase at a time.
//!
//! The journal says how far a task has come; a phase says what this lead is about with it, and dies with the lead.

use std::collections::{BTreeMap, VecDeque};

use anthill_actors::agent::AgentKey;
use anthill_contracts::id::TaskId;

/// What this lead is about with a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TaskPhase {
    /// It waits for a free worker.
    Queued,
    /// Earlier work of the same kind is looked for.
    LookingUp,
    /// The knowledge is asked what its next agent is to be shown.
    Recalling(AgentKey),
    /// An agent works on it.
    Working(AgentKey),
    /// It waits for the time of its next attempt.
    BackingOff,
}

impl TaskPhase {
    /// Whether it takes one of the job's workers.
    const fn is_busy(self) -> bool {
        matches!(self, Self::LookingUp | Self::Recalling(_) | Self::Working(_))
    }
}

/// The phases of all tasks that are under way. A task without one has not begun, or has ended.
#[derive(Debug, Clone, Default)]
pub(super) struct Phases {
    of: BTreeMap<TaskId, TaskPhase>,
    /// Queued tasks in their order; one that is in another phase by now is passed over.
    queue: VecDeque<TaskId>,
    busy: usize,
}

impl Phases {
    /// Whether no task is in any phase.
    pub(super) fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// Tasks that take a worker, or will in a moment.
    pub(super) const fn busy(&self) -> usize {
        self.busy
    }

    pub(super) fn of(&self, task_id: TaskId) -> Option<TaskPhase> {
        self.of.get(&task_id).copied()
    }

    /// Puts a task into a phase, whatever phase it was in.
    pub(super) fn enter(&mut self, task_id: TaskId, phase: TaskPhase) {
        if phase == TaskPhase::Queued {
            self.queue.push_back(task_id);
        }
        self.busy += usize::from(phase.is_busy());
        let before = self.of.insert(task_id, phase);
        self.busy -= usize::from(before.is_some_and(TaskPhase::is_busy));
    }

    /// Ends a phase; false where the task is in another one, or in none.
    pub(super) fn leave(&mut self, task_id: TaskId, phase: TaskPhase) -> bool {
        let is_so = self.of.get(&task_id) == Some(&phase);
        if is_so {
            self.of.remove(&task_id);
            self.busy -= usize::from(phase.is_busy());
        }
        is_so
    }

    /// Takes the next task out of the queue.
    pub(super) fn next_queued(&mut self) -> Option<TaskId> {
        loop {
            let task_id = self.queue.pop_front()?;
            if self.leave(task_id, TaskPhase::Queued) {
                return Some(task_id);
            }
        }
    }

    /// Whether this agent works.
    pub(super) fn works(&self, key: AgentKey) -> bool {
        self.of(key.task_id) == Some(TaskPhase::Working(key))
    }

    /// Lets an agent go; false where it does not work.
    pub(super) fn let_go(&mut self, key: AgentKey) -> bool {
        self.leave(key.task_id, TaskPhase::Working(key))
    }

    /// The agents that work.
    pub(super) fn agents(&self) -> impl Iterator<Item = AgentKey> {
        self.of.values().filter_map(|phase| match phase {
            TaskPhase::Working(key) => Some(*key),
            _ => None,
        })
    }

    /// The agents that wait to hear what they are shown.
    pub(super) fn recalling(&self) -> impl Iterator<Item = AgentKey> {
        self.of.values().filter_map(|phase| match phase {
            TaskPhase::Recalling(key) => Some(*key),
            _ => None,
        })
    }

    /// Keeps the phases that fit, and ends the others.
    pub(super) fn retain(&mut self, fits: impl Fn(TaskPhase) -> bool) {
        self.of.retain(|_, phase| fits(*phase));
        self.busy = self.of.values().filter(|phase| phase.is_busy()).count();
    }
}

#[cfg(test)]
mod tests;
