//! Tasks that are done again: where their present work starts, and which other work that outdates.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{JobState, NodeStanding, TaskState};
use crate::id::TaskId;
use crate::job::artifact::{ArtifactVersion, Review};
use crate::job::budget::Amount;
use crate::job::plan::{Item, NodeKind, Plan};
use crate::job::step::StepRecord;
use crate::job::task::{ReasonCode, TaskStatus};

/// Where the present work of a task begins in what is on record of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// How often it was reopened.
    pub times: u32,
    /// Attempts before.
    pub attempt: u32,
    /// Steps before.
    pub steps: usize,
    /// Versions before.
    pub versions: usize,
    /// Reviews before.
    pub reviews: usize,
    /// What was spent before; its own limits begin beyond that.
    pub spent: Amount,
}

impl TaskState {
    /// The steps of its present work.
    pub fn own_steps(&self) -> &[StepRecord] {
        self.steps.get(self.base().steps..).unwrap_or_default()
    }

    /// The versions of its present work.
    pub fn own_versions(&self) -> &[Arc<ArtifactVersion>] {
        self.versions.get(self.base().versions..).unwrap_or_default()
    }

    /// The reviews of its present work.
    pub fn own_reviews(&self) -> &[Review] {
        self.reviews.get(self.base().reviews..).unwrap_or_default()
    }

    /// Whether an attempt of its present work has begun.
    pub fn has_begun(&self) -> bool {
        self.attempt > self.base().attempt
    }

    /// Where its present work begins in what is on record.
    pub fn base(&self) -> Base {
        self.base.as_deref().copied().unwrap_or_default()
    }
}

impl JobState {
    /// Documents of which a part was not read because of a failure, each with the first reason; those that were set
    /// aside without a reader are among them. What a dropped node did not read counts no more.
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

    /// Whether the agent of a task is handed nothing that others have made of the documents, and reads them by itself.
    pub fn finds_own_way(&self, task_id: TaskId) -> bool {
        let node = self.node_of(task_id).map(|(_, node)| node);
        node.zip(self.plan.as_ref())
            .is_some_and(|(node, plan)| Plan::finds_own_way(plan, node))
    }

    /// Whether the list of a map is known, or an attempt of another node's tasks has begun.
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

    /// Begins a task anew. Answers with its position.
    pub(super) fn reopen(&mut self, task_id: TaskId, item: Option<&Arc<Item>>) -> usize {
        self.retry_due = false;
        let position = self.tasks.open(task_id);
        let finds_own_way = self.finds_own_way(task_id);
        let before = &self.tasks[position];
        // What builds on it has been skipped or has failed with it.
        let took_along =
            before.status == TaskStatus::Skipped || before.reason == Some(ReasonCode::DependencyFailed);
        let had_output = self.undo_end(position).is_some();
        let task = &mut self.tasks[position];
        task.base = Some(Box::new(Base {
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
            // It begins on the inputs as they are now.
            self.set_aside.clear();
        }
        if let Some(index) = task.node {
            if let Some(node) = self.nodes.get_mut(index) {
                node.outdated -= usize::from(was_outdated);
                if node.is_skipped() {
                    node.standing = NodeStanding::Needed;
                }
            }
            if took_along || (had_output && self.is_maker(index)) {
                self.outdate_builders(index);
            }
        }
        position
    }

    /// Takes note that a task which was tried again has brought something.
    pub(super) fn note_new_output(&mut self, position: usize) {
        let task = &self.tasks[position];
        let has_brought = task.base().times > 0 && task.output.is_some();
        if let Some(index) = task.node.filter(|index| has_brought && self.is_maker(*index)) {
            self.outdate_builders(index);
        }
    }

    /// Whether what a node brings is work. Tasks that work on the documents are told what of them is new.
    fn is_maker(&self, index: usize) -> bool {
        let node = self.plan.as_ref().and_then(|plan| plan.nodes.get(index));
        node.is_some_and(|node| !node.lists_inputs())
    }

    /// What builds on this node and has begun does not build on what is there now.
    pub(super) fn outdate_builders(&mut self, index: usize) {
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
                self.outdate(builder);
            }
            if is_list {
                // It only says where the list stands: the maps over it read this node's output.
                self.outdate_builders(builder);
            }
        }
    }

    /// Marks each task of a node, for they are begun anew one by one: a job that pauses half-way goes on with the rest. The
    /// tasks of a map work on an item each, so only its list is looked up anew.
    fn outdate(&mut self, index: usize) {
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
