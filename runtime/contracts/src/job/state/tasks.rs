//! The tasks of a job, in the order in which they became known.

use std::collections::HashMap;
use std::ops::{Index, IndexMut};

use serde::{Deserialize, Serialize, Serializer};

use super::TaskState;
use crate::id::TaskId;

/// Tasks by id and by position. A position never changes, so projections use it as their key.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(from = "Vec<(TaskId, TaskState)>")]
pub struct Tasks {
    list: Vec<(TaskId, TaskState)>,
    positions: HashMap<TaskId, usize>,
}

impl Tasks {
    /// How many there are.
    pub const fn len(&self) -> usize {
        self.list.len()
    }

    /// Whether none is known yet.
    pub const fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Position of a task.
    pub fn position(&self, task_id: &TaskId) -> Option<usize> {
        self.positions.get(task_id).copied()
    }

    /// One task.
    pub fn get(&self, task_id: &TaskId) -> Option<&TaskState> {
        Some(&self[self.position(task_id)?])
    }

    /// One task, to change it.
    pub(super) fn get_mut(&mut self, task_id: &TaskId) -> Option<&mut TaskState> {
        let position = self.position(task_id)?;
        Some(&mut self[position])
    }

    /// All of them with their ids.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&TaskId, &TaskState)> {
        self.list.iter().map(|(task_id, task)| (task_id, task))
    }

    /// All of them without their ids.
    pub fn values(&self) -> impl ExactSizeIterator<Item = &TaskState> {
        self.list.iter().map(|(_, task)| task)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&TaskId, &mut TaskState)> {
        self.list.iter_mut().map(|(task_id, task)| (&*task_id, task))
    }

    /// Id of the task at a position.
    pub fn id_at(&self, position: usize) -> TaskId {
        self.list[position].0
    }

    /// Makes room for more tasks at once.
    pub(super) fn reserve(&mut self, more: usize) {
        self.list.reserve_exact(more);
        self.positions.reserve(more);
    }

    /// Puts a task behind the others; one that is known stays as it is.
    pub(super) fn put(&mut self, task_id: TaskId, task: TaskState) -> usize {
        *self.positions.entry(task_id).or_insert_with(|| {
            self.list.push((task_id, task));
            self.list.len() - 1
        })
    }

    /// Position of a task. One that no plan announced, such as the planning task, is known from now on.
    pub(super) fn open(&mut self, task_id: TaskId) -> usize {
        match self.position(&task_id) {
            Some(position) => position,
            None => self.put(task_id, TaskState::new(None, None)),
        }
    }
}

impl Index<usize> for Tasks {
    type Output = TaskState;

    fn index(&self, position: usize) -> &TaskState {
        &self.list[position].1
    }
}

impl IndexMut<usize> for Tasks {
    fn index_mut(&mut self, position: usize) -> &mut TaskState {
        &mut self.list[position].1
    }
}

impl Index<&TaskId> for Tasks {
    type Output = TaskState;

    /// # Panics
    /// When the task is unknown.
    fn index(&self, task_id: &TaskId) -> &TaskState {
        &self[self.positions[task_id]]
    }
}

impl From<Vec<(TaskId, TaskState)>> for Tasks {
    fn from(list: Vec<(TaskId, TaskState)>) -> Self {
        let ids = list.iter().enumerate();
        let positions = ids.map(|(position, (task_id, _))| (*task_id, position)).collect();
        Self { list, positions }
    }
}

impl Serialize for Tasks {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.list.serialize(serializer)
    }
}
