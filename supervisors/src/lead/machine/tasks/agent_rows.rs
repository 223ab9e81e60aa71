//! Renders a job's open tasks as rows of the live supervision tree.

use std::collections::BTreeMap;

use anthill_actors::agent::AgentKey;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::failures::FailureSummary;
use anthill_contracts::ports::actor_tree::{ActorKind, ActorRow, ActorState};

use super::phases::TaskPhase;
use crate::lead::machine::{Lead, MutantConfig};

impl<B: MutantConfig> Lead<B> {
    /// Returns the agent that is working on a task, if any.
    pub(crate) fn agent_of(&self, task_id: TaskId) -> Option<AgentKey> {
        match self.phases.get(task_id)? {
            TaskPhase::Working(key) => Some(key),
            _ => None,
        }
    }

    /// Returns rows for up to `rows_max` unfinished tasks, and the number of tasks omitted. A subtask follows the task that
    /// delegated it. A plan's tasks are listed only once they have started, because a table may queue thousands.
    pub(crate) fn agent_rows(&self, rows_max: usize) -> (Vec<ActorRow>, usize) {
        let job = &self.journal.job;
        let mut below: BTreeMap<Option<TaskId>, Vec<TaskId>> = BTreeMap::new();
        let mut count = 0;
        for (task_id, task) in job.tasks.iter().filter(|(_, task)| !task.status.is_terminal()) {
            let parent = job.parent_of(*task_id);
            if task.attempt > 0 || parent.is_some() {
                let parent = parent.filter(|parent| !job.tasks[parent].status.is_terminal());
                below.entry(parent).or_default().push(*task_id);
                count += 1;
            }
        }
        let mut take = |parent, depth| {
            below
                .remove(&parent)
                .into_iter()
                .flatten()
                .rev()
                .map(move |task_id| (depth, task_id))
        };
        let mut open: Vec<_> = take(None, 0).collect();
        let mut rows = Vec::new();
        while let Some((depth, task_id)) = open.pop().filter(|_| rows.len() < rows_max) {
            open.extend(take(Some(task_id), depth + 1));
            rows.push(self.agent_row(depth, task_id));
        }
        let omitted = count - rows.len();
        (rows, omitted)
    }

    fn agent_row(&self, depth: usize, task_id: TaskId) -> ActorRow {
        let job = &self.journal.job;
        let task = &job.tasks[&task_id];
        let node = job.node_of(task_id).map(|(_, node)| node);
        let name = node.map_or_else(
            || "planner".to_owned(),
            |node| format!("{}{}", node.id, self.item_suffix(task_id)),
        );
        let mut row = ActorRow::new(depth, ActorKind::Agent, name);
        row.id = Some(format!("{}/{}", job.job_id, row.name));
        row.task_id = Some(task_id);
        row.role = node.and_then(|node| node.role.clone());
        let item = task
            .item
            .as_ref()
            .map(|item| FailureSummary::message(&item.label));
        row.assignment = item.or_else(|| node?.assignment());
        if row
            .role
            .as_ref()
            .is_some_and(|role| !self.roles.bundle().delegates_of(role).is_empty())
        {
            row.strategy = Some(self.supervision_settings(task_id).unwrap_or_default().strategy);
        }
        row.state = match self.phases.get(task_id) {
            Some(TaskPhase::Working(_)) => ActorState::Running,
            Some(TaskPhase::BackingOff) => ActorState::Restarting,
            _ if self.awaits_group(task_id) => ActorState::Restarting,
            None if task.has_begun() => ActorState::Waiting,
            _ => ActorState::Queued,
        };
        if let Some(restarts) = job.restarts.tasks.get(&task_id) {
            row.restarts = restarts.count;
            row.last_cause = Some(restarts.last_cause.clone());
        }
        row
    }
}
