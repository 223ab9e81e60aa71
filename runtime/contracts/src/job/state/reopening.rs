//! Reopening (restarting) tasks: separates a task's current work from its earlier work, and marks dependents as outdated.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{JobState, PlanNodeStatus, TaskState};
use crate::id::TaskId;
use crate::job::artifact::{ArtifactVersion, Review};
use crate::job::budget::Amount;
use crate::job::plan::{MapItem, NodeKind, Plan};
use crate::job::step::StepRecord;
use crate::job::task::{ReasonCode, TaskStatus};

/// The boundary in a task's history between its earlier work and its current work, which starts when it is reopened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkBaseline {
    /// Number of times the task was reopened.
    pub times: u32,
    /// Number of earlier attempts.
    pub attempt: u32,
    /// Number of earlier steps.
    pub steps: usize,
    /// Number of earlier versions.
    pub versions: usize,
    /// Number of earlier reviews.
    pub reviews: usize,
    /// The cost of earlier work, which does not count against the task's own limits.
    pub spent: Amount,
}

impl TaskState {
    /// Returns the steps of the task's current work.
    pub fn current_steps(&self) -> &[StepRecord] {
        self.steps.get(self.base().steps..).unwrap_or_default()
    }

    /// Returns the versions of the task's current work.
    pub fn current_versions(&self) -> &[Arc<ArtifactVersion>] {
        self.versions.get(self.base().versions..).unwrap_or_default()
    }

    /// Returns the reviews of the task's current work.
    pub fn current_reviews(&self) -> &[Review] {
        self.reviews.get(self.base().reviews..).unwrap_or_default()
    }

    /// Whether an attempt has started since the task was created or last reopened.
    pub fn has_begun(&self) -> bool {
        self.attempt > self.base().attempt
    }

    /// Returns the point in the task's history at which its current work starts.
    pub fn base(&self) -> WorkBaseline {
        self.base.as_deref().copied().unwrap_or_default()
    }
}

impl JobState {
    /// Returns the documents that were not fully read because of a failure, each with the first reason. Includes
    /// documents that were excluded because they changed, and ignores failures in dropped nodes.
    pub fn unread(&self) -> BTreeMap<&str, ReasonCode> {
        let mut unread: BTreeMap<&str, ReasonCode> = BTreeMap::new();
        let is_needed = |task: &&TaskState| {
            let node = task.node.and_then(|index| self.nodes.get(index));
            node.is_none_or(|node| !node.is_dropped())
        };
        for task in self.tasks.values().filter(is_needed) {
            if let (TaskStatus::Failed, Some(path), Some(reason)) = (task.status, task.path(), task.reason) {
                unread.entry(path).or_insert(reason);
            }
        }
        for path in &self.set_aside {
            unread.entry(path).or_insert(ReasonCode::InputChanged);
        }
        unread
    }

    /// Whether the task's agent receives no outputs from other nodes, and so reads the documents itself.
    pub fn reads_documents_directly(&self, task_id: TaskId) -> bool {
        let node = self.node_of(task_id).map(|(_, node)| node);
        node.zip(self.plan.as_ref())
            .is_some_and(|(node, plan)| Plan::reads_documents_directly(plan, node))
    }

    /// Whether a node has started: for a map, whether its list is known; otherwise, whether any of its tasks has
    /// started or ended.
    pub fn has_node_begun(&self, index: usize) -> bool {
        let plan = self.plan.as_ref();
        if plan.is_some_and(|plan| plan.nodes[index].kind == NodeKind::Map) {
            return self.nodes[index].expanded;
        }
        self.nodes.get(index).is_some_and(|node| {
            let mut tasks = node.tasks.iter().filter_map(|task_id| self.tasks.get(task_id));
            tasks.any(|task| task.has_begun() || task.status.is_terminal())
        })
    }

    /// Reopens a task, and returns its position.
    pub(super) fn reopen(&mut self, task_id: TaskId, item: Option<&Arc<MapItem>>) -> usize {
        self.retry_due = false;
        let position = self.tasks.position_or_insert(task_id);
        let finds_own_way = self.reads_documents_directly(task_id);
        let before = &self.tasks[position];
        // In these cases, the task's dependents were skipped or failed along with it.
        let took_along =
            before.status == TaskStatus::Skipped || before.reason == Some(ReasonCode::DependencyFailed);
        let had_output = self.reset_task(position).is_some();
        let task = &mut self.tasks[position];
        task.base = Some(Box::new(WorkBaseline {
            times: task.base().times.saturating_add(1),
            attempt: task.attempt,
            steps: task.steps.len(),
            versions: task.versions.len(),
            reviews: task.reviews.len(),
            spent: task.spent,
        }));
        task.fallbacks.clear();
        task.is_truncated = false;
        let was_outdated = std::mem::take(&mut task.outdated);
        if let Some(item) = item {
            if let Some(document) = &item.document {
                self.set_aside.remove(&document.path);
            }
            task.item = Some(Arc::clone(item));
        }
        if finds_own_way {
            // The task restarts on the current inputs.
            self.set_aside.clear();
        }
        if let Some(index) = task.node {
            if let Some(node) = self.nodes.get_mut(index) {
                node.outdated -= usize::from(was_outdated);
                if node.is_skipped() {
                    node.standing = PlanNodeStatus::Needed;
                }
            }
            if took_along || (had_output && self.produces_work(index)) {
                self.outdate_dependents(index);
            }
        }
        position
    }

    /// Marks dependents as outdated if a reopened task has produced an output.
    pub(super) fn propagate_new_output(&mut self, position: usize) {
        let task = &self.tasks[position];
        let has_brought = task.base().times > 0 && task.output.is_some();
        if let Some(index) = task
            .node
            .filter(|index| has_brought && self.produces_work(*index))
        {
            self.outdate_dependents(index);
        }
    }

    /// Whether a plan node produces work of its own, as opposed to listing the job's documents. A listing is treated
    /// differently because changes to documents are propagated separately to the tasks that read them.
    fn produces_work(&self, index: usize) -> bool {
        let node = self.plan.as_ref().and_then(|plan| plan.nodes.get(index));
        node.is_some_and(|node| !node.lists_inputs())
    }

    /// Marks the dependents of a node as outdated, if they have started.
    pub(super) fn outdate_dependents(&mut self, index: usize) {
        let Some(plan) = &self.plan else { return };
        let Some(id) = plan.nodes.get(index).map(|node| &node.id) else {
            return;
        };
        let builders: Vec<(usize, bool)> = plan
            .nodes
            .iter()
            .enumerate()
            .filter(|(_, node)| node.deps.contains(id))
            .map(|(builder, node)| (builder, node.kind == NodeKind::List))
            .collect();
        for (builder, is_list) in builders {
            if self.has_node_begun(builder) {
                self.mark_outdated(builder);
            }
            if is_list {
                // A `list` node only refers to an array in this node's output, so the maps over it are
                // outdated too.
                self.outdate_dependents(builder);
            }
        }
    }

    /// Marks each task of a node as outdated. The mark is per task because tasks are reopened one at a time, and a job that
    /// pauses halfway must resume with the rest.
    ///
    /// For a map, only the item list is marked for re-evaluation, because each of its tasks depends on just one item.
    fn mark_outdated(&mut self, index: usize) {
        let is_map = self
            .plan
            .as_ref()
            .is_some_and(|plan| plan.nodes[index].kind == NodeKind::Map);
        let node = &mut self.nodes[index];
        if is_map {
            node.stale = !node.is_dropped();
            return;
        }
        if node.outdated == node.tasks.len() || node.is_dropped() {
            return;
        }
        node.outdated = node.tasks.len();
        for task_id in &node.tasks {
            if let Some(task) = self.tasks.get_mut(task_id) {
                task.outdated = true;
            }
        }
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
impl TaskState {
    pub fn own_steps(&self) -> &[StepRecord] {
        self.current_steps()
    }

    pub fn own_versions(&self) -> &[Arc<ArtifactVersion>] {
        self.current_versions()
    }

    pub fn own_reviews(&self) -> &[Review] {
        self.current_reviews()
    }
}

#[doc(hidden)]
impl JobState {
    pub fn finds_own_way(&self, task_id: TaskId) -> bool {
        self.reads_documents_directly(task_id)
    }
}
