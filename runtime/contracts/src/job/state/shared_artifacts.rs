//! The shared artifacts of a job, which belong to no task, and the authors of all changes to artifacts.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::{JobId, TaskId, ToolCallId};
use crate::job::artifact::ArtifactVersion;
use crate::job::event::JobEvent;
use crate::job::wait::WaitRequest;

/// The state of a job's shared artifacts.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SharedArtifacts {
    /// The artifacts by name.
    pub named: BTreeMap<String, SharedArtifact>,
    /// The tasks that made each change, by the change's key. Each is paired with the value of `restarts` at the time.
    authors: BTreeMap<ToolCallId, Vec<(TaskId, u64)>>,
    /// For each task, the job-wide count of task restarts (`restarts`) just after that task's latest restart.
    restarted: BTreeMap<TaskId, u64>,
    restarts: u64,
}

/// A shared artifact.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SharedArtifact {
    /// The text of the latest version.
    pub text: String,
    /// All versions, oldest first.
    pub versions: Vec<Arc<ArtifactVersion>>,
}

impl SharedArtifacts {
    /// Returns the owner id used in the versions of shared artifacts.
    pub fn owner(job_id: JobId) -> TaskId {
        TaskId::derive(job_id, "#blackboard", None)
    }

    /// Returns the tasks that made a change with this key. Each is paired with the job's count of task restarts at the time.
    pub fn authors(&self, key: ToolCallId) -> &[(TaskId, u64)] {
        self.authors.get(&key).map_or(&[], Vec::as_slice)
    }

    /// Whether a task has restarted after the point `since`, which is a restart count that `authors` returned.
    pub fn has_restarted(&self, task_id: TaskId, since: u64) -> bool {
        self.restarted
            .get(&task_id)
            .is_some_and(|restart| *restart > since)
    }

    pub(super) fn apply(&mut self, event: &JobEvent) {
        match event {
            JobEvent::SharedArtifactChanged { version, splice } => {
                let artifact = self.named.entry(version.name.clone()).or_default();
                splice.apply(&mut artifact.text);
                artifact.versions.push(Arc::clone(version));
                self.record_author(version);
            }
            JobEvent::WaitStarted { wait } => {
                if let WaitRequest::EarlierChange { key, position } = wait.wanted
                    && let Some(author) = self
                        .authors
                        .get_mut(&key)
                        .and_then(|authors| authors.get_mut(position))
                {
                    *author = (wait.task_id, self.restarts);
                }
            }
            JobEvent::ArtifactPosted { version, .. } => self.record_author(version),
            JobEvent::TaskReopened { task_id, .. }
            | JobEvent::TaskEscalated { task_id, .. }
            | JobEvent::TaskRetried {
                task_id,
                reason: Some(_),
                ..
            } => self.record_restart(*task_id),
            JobEvent::ArtifactReviewed { task_id, review } if !review.accepted() => {
                self.record_restart(*task_id);
            }
            _ => {}
        }
    }

    fn record_author(&mut self, version: &ArtifactVersion) {
        if let Some(change) = &version.change {
            self.authors
                .entry(version.key)
                .or_default()
                .push((change.by, self.restarts));
        }
    }

    fn record_restart(&mut self, task_id: TaskId) {
        if !self.authors.is_empty() {
            self.restarts += 1;
            self.restarted.insert(task_id, self.restarts);
        }
    }
}
