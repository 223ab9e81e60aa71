//! The tasks of a job, in insertion order.

use std::collections::HashMap;
use std::ops::{Index, IndexMut};

use serde::{Deserialize, Serialize, Serializer};

use super::TaskState;
use crate::id::TaskId;

/// A job's tasks, indexed by id and by position. Positions never change, so projections use them as keys.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(from = "Vec<(TaskId, TaskState)>")]
pub struct JobTasks {
    list: Vec<(TaskId, TaskState)>,
    /// Every event looks a task up several times, so the hash function is a fast one.
    positions: HashMap<TaskId, usize, foldhash::fast::RandomState>,
}

impl JobTasks {
    /// Returns the number of tasks.
    pub const fn len(&self) -> usize {
        self.list.len()
    }

    /// Whether there are no tasks.
    pub const fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Returns the position of a task.
    pub fn position(&self, task_id: &TaskId) -> Option<usize> {
        self.positions.get(task_id).copied()
    }

    /// Returns the task with this id.
    pub fn get(&self, task_id: &TaskId) -> Option<&TaskState> {
        Some(&self[self.position(task_id)?])
    }

    pub(super) fn get_mut(&mut self, task_id: &TaskId) -> Option<&mut TaskState> {
        let position = self.position(task_id)?;
        Some(&mut self[position])
    }

    /// Iterates over the tasks and their ids, in position order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&TaskId, &TaskState)> {
        self.list.iter().map(|(task_id, task)| (task_id, task))
    }

    /// Iterates over the tasks in position order.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &TaskState> {
        self.list.iter().map(|(_, task)| task)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&TaskId, &mut TaskState)> {
        self.list.iter_mut().map(|(task_id, task)| (&*task_id, task))
    }

    /// Returns the id of the task at `position`.
    pub fn id_at(&self, position: usize) -> TaskId {
        self.list[position].0
    }

    pub(super) fn reserve(&mut self, more: usize) {
        self.list.reserve_exact(more);
        self.positions.reserve(more);
    }

    /// Appends a task unless its id is already present, and returns its position.
    pub(super) fn insert_if_absent(&mut self, task_id: TaskId, task: TaskState) -> usize {
        *self.positions.entry(task_id).or_insert_with(|| {
            self.list.push((task_id, task));
            self.list.len() - 1
        })
    }

    /// Returns the position of a task, adding the task if it is unknown. For example, no plan declares the planning task.
    pub(super) fn position_or_insert(&mut self, task_id: TaskId) -> usize {
        match self.position(&task_id) {
            Some(position) => position,
            None => self.insert_if_absent(task_id, TaskState::new(None, None)),
        }
    }
}

impl Index<usize> for JobTasks {
    type Output = TaskState;

    fn index(&self, position: usize) -> &TaskState {
        &self.list[position].1
    }
}

impl IndexMut<usize> for JobTasks {
    fn index_mut(&mut self, position: usize) -> &mut TaskState {
        &mut self.list[position].1
    }
}

impl Index<&TaskId> for JobTasks {
    type Output = TaskState;

    /// # Panics
    ///
    /// Panics if the task is unknown.
    fn index(&self, task_id: &TaskId) -> &TaskState {
        &self[self.positions[task_id]]
    }
}

impl From<Vec<(TaskId, TaskState)>> for JobTasks {
    fn from(list: Vec<(TaskId, TaskState)>) -> Self {
        let ids = list.iter().enumerate();
        let positions = ids.map(|(position, (task_id, _))| (*task_id, position)).collect();
        Self { list, positions }
    }
}

impl Serialize for JobTasks {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.list.serialize(serializer)
    }
}
