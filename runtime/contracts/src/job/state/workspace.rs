//! The state of a job's workspace: each task's copy, the merged changes, and the patch.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::digest::{Blob, Digest};
use crate::id::{ArtifactId, JobId, StepId, TaskId, ToolCallId};
use crate::job::artifact::{ArtifactVersion, ContentTrust};
use crate::job::workspace::{CHANGES, INTERIM_PATCH, PATCH};

/// The node name under which the task that applies the patch is listed.
pub const APPLY_NODE: &str = "#apply";

/// The state of a job's workspace, folded from its events.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct WorkspaceState {
    /// The versions of each artifact, oldest first.
    chains: BTreeMap<ArtifactId, Vec<Arc<ArtifactVersion>>>,
    /// The workspace copies of tasks that have started their current work.
    copies: BTreeMap<TaskId, TaskCopy>,
    /// Number of merges so far.
    pub merges: u32,
    /// The latest patch, and whether it is up to date. It becomes out of date when any task is reopened or merged.
    patch: Option<(Arc<ArtifactVersion>, bool)>,
}

/// A task's copy of the workspace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskCopy {
    /// Number of merges that the copy includes. Later merges are not applied to the copy, so that a resumed agent sees the
    /// same files that it read before.
    pub merges: u32,
    /// The task's own changes on top of those merges, in order.
    pub edits: Vec<Digest>,
    /// For a subtask: the parent task's copy. This copy is then based on that copy's merges and edits, not on the job's
    /// merges.
    #[serde(skip)]
    pub upstream: Option<Box<Self>>,
}

impl WorkspaceState {
    /// Returns the number of changes in a task's merge target. That is the copy of `parent` if it has one, and the job's
    /// workspace otherwise.
    pub fn newest(&self, parent: Option<TaskId>) -> u32 {
        let copy = parent.and_then(|parent| self.copy(parent));
        copy.map_or(self.merges, |copy| {
            copy.merges
                .saturating_add(u32::try_from(copy.edits.len()).unwrap_or(u32::MAX))
        })
    }

    /// Returns the owner id of the merged changes and the patch. No task has this id.
    pub fn owner(job_id: JobId) -> TaskId {
        TaskId::derive(job_id, "#workspace", None)
    }

    /// Returns the id of the task that applies a version of the patch.
    pub fn apply_task_id(job_id: JobId, version: u32) -> TaskId {
        TaskId::derive(job_id, APPLY_NODE, Some(version))
    }

    /// Whether a task applies some version of the patch.
    pub fn is_applying(&self, job_id: JobId, task_id: TaskId) -> bool {
        let latest = self.patch.as_ref().map_or(0, |(patch, _)| patch.version);
        (1..=latest).any(|version| Self::apply_task_id(job_id, version) == task_id)
    }

    /// Returns a task's copy of the workspace.
    pub fn copy(&self, task_id: TaskId) -> Option<&TaskCopy> {
        self.copies.get(&task_id)
    }

    /// Returns the patch, unless it is out of date.
    pub fn patch(&self) -> Option<&Arc<ArtifactVersion>> {
        let (patch, is_current) = self.patch.as_ref()?;
        is_current.then_some(patch)
    }

    /// Returns the digest of the latest patch, even if it is out of date.
    pub fn last_patch(&self) -> Option<Digest> {
        self.patch.as_ref().map(|(patch, _)| patch.body)
    }

    /// Returns all versions, grouped by artifact and oldest first within each.
    pub fn versions(&self) -> impl Iterator<Item = &Arc<ArtifactVersion>> {
        self.chains.values().flatten()
    }

    /// Builds the next version of the workspace artifact `name` (changes or a patch) that belongs to `owner`.
    pub fn next_version(&self, owner: TaskId, name: &str, body: &Blob) -> ArtifactVersion {
        let artifact_id = ArtifactId::derive(owner, name);
        let newest = self.chains.get(&artifact_id).and_then(|chain| chain.last());
        let version = newest.map_or(0, |newest| newest.version) + 1;
        ArtifactVersion {
            artifact_id,
            name: name.to_owned(),
            version,
            parent: newest.map(|newest| newest.body),
            body: body.digest(),
            bytes: body.bytes().len() as u64,
            owner,
            key: ToolCallId::derive(StepId::derive(owner, version), name, ""),
            contract: name.to_owned(),
            model: "none".to_owned(),
            trust: ContentTrust::External,
            change: None,
        }
    }

    /// Gives a starting task a copy of the current state, unless it already has one.
    pub(super) fn ensure_copy(&mut self, task_id: TaskId, parent: Option<TaskId>) {
        if !self.copies.contains_key(&task_id) {
            self.rebase(task_id, self.newest(parent));
        }
    }

    pub(super) fn rebase(&mut self, task_id: TaskId, merges: u32) {
        let edits = Vec::new();
        self.copies.insert(
            task_id,
            TaskCopy {
                merges,
                edits,
                upstream: None,
            },
        );
    }

    /// Discards the copy of a task that succeeds or restarts. After a restart, the next agent is unaware of the earlier
    /// changes.
    pub(super) fn discard_copy(&mut self, task_id: TaskId) {
        self.copies.remove(&task_id);
    }

    pub(super) const fn outdate_patch(&mut self) {
        if let Some((_, is_current)) = &mut self.patch {
            *is_current = false;
        }
    }

    pub(super) fn record_version(&mut self, version: &Arc<ArtifactVersion>) {
        let chain = self.chains.entry(version.artifact_id).or_default();
        chain.push(Arc::clone(version));
        match version.name.as_str() {
            PATCH => self.patch = Some((Arc::clone(version), version.contract != INTERIM_PATCH)),
            CHANGES => {
                self.merges += 1;
                self.outdate_patch();
            }
            _ => self
                .copies
                .entry(version.owner)
                .or_default()
                .edits
                .push(version.body),
        }
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
impl WorkspaceState {
    pub fn applying(job_id: JobId, version: u32) -> TaskId {
        Self::apply_task_id(job_id, version)
    }
}
