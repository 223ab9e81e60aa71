//! Work that tasks have claimed, by its name. Whether a claim still holds follows from its task, so no event gives one back.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Tasks;
use crate::id::TaskId;
use crate::job::task::TaskStatus;

/// The last claim to each name: the task, and how often that had been begun anew by then.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims(BTreeMap<String, (TaskId, u32)>);

impl Claims {
    /// The task whose work this is. One that has failed, was cancelled or was begun anew has given it back.
    pub fn holder(&self, name: &str, tasks: &Tasks) -> Option<TaskId> {
        let (task_id, times) = *self.0.get(name)?;
        let task = tasks.get(&task_id)?;
        let has_given_up = matches!(task.status, TaskStatus::Failed | TaskStatus::Cancelled);
        (!has_given_up && task.base().times == times).then_some(task_id)
    }

    /// Takes a claim in.
    pub(super) fn grant(&mut self, name: &str, task_id: TaskId, tasks: &Tasks) {
        let times = tasks.get(&task_id).map_or(0, |task| task.base().times);
        self.0.insert(name.to_owned(), (task_id, times));
    }
}
