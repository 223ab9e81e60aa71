//! Named work that tasks have claimed. A claim's validity is derived from its task's state, so there is no release
//! event.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::JobTasks;
use crate::id::TaskId;
use crate::job::task::TaskStatus;

/// The latest claim on each name, as the claiming task and that task's reopen count at the time of the claim.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkClaims(BTreeMap<String, (TaskId, u32)>);

impl WorkClaims {
    /// Returns the task that holds the claim on `name`. A task releases its claims when it fails, is cancelled or is
    /// reopened.
    pub fn holder(&self, name: &str, tasks: &JobTasks) -> Option<TaskId> {
        let (task_id, times) = *self.0.get(name)?;
        let task = tasks.get(&task_id)?;
        let has_given_up = matches!(task.status, TaskStatus::Failed | TaskStatus::Cancelled);
        (!has_given_up && task.base().times == times).then_some(task_id)
    }

    pub(super) fn grant(&mut self, name: &str, task_id: TaskId, tasks: &JobTasks) {
        let times = tasks.get(&task_id).map_or(0, |task| task.base().times);
        self.0.insert(name.to_owned(), (task_id, times));
    }
}
