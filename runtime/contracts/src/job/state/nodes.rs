//! The state of plan nodes: their tasks, skipped nodes, and changes to a running plan.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{JobState, TaskState};
use crate::id::TaskId;
use crate::job::plan::{MapItem, NodeKind, Plan, PlanNode, PlanPatch};
use crate::job::task::TaskStatus;

/// The state of one plan node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeState {
    /// The node's tasks in list order, followed by any whose item was removed from the list.
    pub tasks: Vec<TaskId>,
    /// Whether the node's task list is complete.
    pub expanded: bool,
    /// Number of running tasks.
    pub running: usize,
    /// Number of tasks that succeeded.
    pub succeeded: usize,
    /// Number of successful tasks whose work was reused from an earlier job.
    pub reused: usize,
    /// Number of tasks that failed or were cancelled.
    pub failed: usize,
    /// Number of tasks whose inputs have changed and that have not been reopened yet.
    pub outdated: usize,
    /// Number of skipped tasks.
    #[serde(default)]
    pub skipped: usize,
    /// Whether the node is needed, skipped or dropped.
    #[serde(default)]
    pub standing: PlanNodeStatus,
    /// For a map: whether its list or condition must be evaluated again.
    #[serde(default)]
    pub stale: bool,
}

/// Whether a job still needs a plan node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlanNodeStatus {
    /// The job needs the node.
    #[default]
    Needed,
    /// The node is currently skipped, but may become needed again.
    Skipped,
    /// A plan patch removed the node, and the plan continues without it.
    Dropped,
}

impl NodeState {
    /// Whether all of the node's tasks are known and have ended.
    pub fn is_complete(&self) -> bool {
        self.expanded && self.succeeded + self.failed + self.skipped == self.tasks.len()
    }

    /// Whether the node's inputs have changed since its work started. Always `false` for a dropped node.
    pub const fn is_outdated(&self) -> bool {
        (self.outdated > 0 || self.stale) && !matches!(self.standing, PlanNodeStatus::Dropped)
    }

    pub const fn is_skipped(&self) -> bool {
        matches!(self.standing, PlanNodeStatus::Skipped)
    }

    /// Whether a plan patch removed the node.
    pub const fn is_dropped(&self) -> bool {
        matches!(self.standing, PlanNodeStatus::Dropped)
    }
}

impl JobState {
    /// Returns the number of skipped tasks.
    pub fn skipped(&self) -> usize {
        self.nodes.iter().map(|node| node.skipped).sum()
    }

    pub(super) fn adopt_plan(&mut self, plan: &Plan) -> Vec<usize> {
        if self.plan.is_some() {
            return Vec::new();
        }
        self.plan = Some(Plan {
            nodes: Vec::new(),
            on_failure: plan.on_failure,
        });
        self.add_nodes(&plan.nodes, 1)
    }

    /// Applies a plan patch, and returns the positions of the changed tasks.
    pub(super) fn patch_plan(&mut self, patch: &PlanPatch, version: u32, reason: &str) -> Vec<usize> {
        if self.plan.is_none() || version <= self.plan_version {
            return Vec::new();
        }
        let mut changed = Vec::new();
        let dropped = patch.drop.iter().filter_map(|name| self.node_index(name));
        let dropped: Vec<usize> = dropped.collect();
        for index in dropped {
            let node = &mut self.nodes[index];
            node.expanded = true;
            node.stale = false;
            node.standing = PlanNodeStatus::Dropped;
            for task_id in self.nodes[index].tasks.clone() {
                if !self.tasks[&task_id].status.is_terminal() {
                    self.skip_task(task_id);
                }
                if let Some(position) = self.tasks.position(&task_id) {
                    let detail = || format!("the plan goes on without it: {reason}").into();
                    self.tasks[position].detail.get_or_insert_with(detail);
                    changed.push(position);
                }
            }
        }
        changed.extend(self.add_nodes(&patch.add, version));
        for node in &patch.replace {
            let index = self
                .node_index(&node.id)
                .filter(|index| !self.has_node_begun(*index));
            if let (Some(plan), Some(index)) = (&mut self.plan, index) {
                plan.nodes[index] = Arc::clone(node);
            }
        }
        changed
    }

    /// Appends nodes to the plan, and marks the planning task as succeeded.
    fn add_nodes(&mut self, added: &[Arc<PlanNode>], version: u32) -> Vec<usize> {
        self.plan_version = version;
        let planning = self.tasks.position(&TaskId::planning(self.job_id));
        let ended = planning.and_then(|position| self.end_task(position, TaskStatus::Succeeded));
        let mut changed: Vec<usize> = ended.into_iter().collect();
        for node in added {
            let index = self.nodes.len();
            self.nodes.push(NodeState::default());
            if let Some(plan) = &mut self.plan {
                plan.nodes.push(Arc::clone(node));
            }
            if node.kind != NodeKind::Map {
                changed.push(self.add_task(index, &node.id, None));
                self.nodes[index].expanded = true;
            }
        }
        changed
    }

    /// Applies a map's item list: either its first list or a replacement.
    pub(super) fn expand_map(&mut self, name: &str, items: &[Arc<MapItem>]) -> Vec<usize> {
        let Some(index) = self.node_index(name) else {
            return Vec::new();
        };
        let node = &mut self.nodes[index];
        let is_new = !node.expanded;
        let is_stale = std::mem::take(&mut node.stale);
        let was_idle = node.succeeded + node.failed == 0;
        if node.is_dropped() || !(is_new || is_stale) {
            return Vec::new();
        }
        node.expanded = true;
        node.standing = PlanNodeStatus::Needed;
        if is_new {
            return self.add_tasks(index, name, items);
        }
        let changed = self.replace_items(index, name, items);
        if !changed.is_empty() || was_idle {
            self.outdate_dependents(index);
        }
        changed
    }

    pub(super) fn grow_map(&mut self, name: &str, items: &[Arc<MapItem>]) -> Vec<usize> {
        let Some(index) = self.node_index(name) else {
            return Vec::new();
        };
        self.nodes[index].expanded = true;
        self.add_tasks(index, name, items)
    }

    fn add_tasks(&mut self, index: usize, name: &str, items: &[Arc<MapItem>]) -> Vec<usize> {
        let first = self.nodes[index].tasks.len();
        self.tasks.reserve(items.len());
        let added = (first..).zip(items).map(|(place, item)| {
            let place = u32::try_from(place).unwrap_or(u32::MAX);
            self.add_task(index, name, Some((place, item)))
        });
        added.collect()
    }

    fn add_task(&mut self, index: usize, name: &str, item: Option<(u32, &Arc<MapItem>)>) -> usize {
        let task_id = TaskId::derive(self.job_id, name, item.map(|(place, _)| place));
        let item = item.map(|(_, item)| Arc::clone(item));
        self.nodes[index].tasks.push(task_id);
        self.tasks
            .insert_if_absent(task_id, TaskState::new(Some(index), item))
    }

    /// Replaces a map's item list. A task whose item is in both lists keeps its work. A task whose item was removed is
    /// skipped and moved to the end, so that its id is not reused.
    fn replace_items(&mut self, index: usize, name: &str, items: &[Arc<MapItem>]) -> Vec<usize> {
        let before = self.nodes[index].tasks.clone();
        let mut free: HashMap<String, VecDeque<TaskId>> = HashMap::new();
        for task_id in &before {
            if let Some(item) = &self.tasks[task_id].item {
                free.entry(item.label.clone()).or_default().push_back(*task_id);
            }
        }
        let mut listed = Vec::with_capacity(items.len());
        let mut changed = Vec::new();
        for item in items {
            let kept = free.get_mut(&item.label).and_then(|alike| {
                let is_same = |task_id: &TaskId| self.tasks[task_id].item.as_ref() == Some(item);
                let place = alike.iter().position(is_same)?;
                alike.remove(place)
            });
            listed.push(kept.unwrap_or_else(|| {
                let place = u32::try_from(self.nodes[index].tasks.len()).unwrap_or(u32::MAX);
                let position = self.add_task(index, name, Some((place, item)));
                changed.push(position);
                self.tasks.id_at(position)
            }));
        }
        for task_id in &listed {
            if self.tasks[task_id].status == TaskStatus::Skipped {
                changed.push(self.reopen(*task_id, None));
            }
        }
        let known: HashSet<TaskId> = listed.iter().copied().collect();
        for task_id in before.iter().filter(|task_id| !known.contains(*task_id)) {
            changed.extend(self.skip_task(*task_id));
            listed.push(*task_id);
        }
        self.nodes[index].tasks = listed;
        changed
    }

    /// Marks a node and its tasks as skipped, with `detail` as the reason.
    pub(super) fn skip_node(&mut self, name: &str, detail: &str) -> Vec<usize> {
        let index = self.node_index(name);
        let Some(index) = index.filter(|index| !self.nodes[*index].is_dropped()) else {
            return Vec::new();
        };
        let node = &mut self.nodes[index];
        node.expanded = true;
        node.stale = false;
        node.standing = PlanNodeStatus::Skipped;
        let tasks = node.tasks.clone();
        let mut changed = Vec::new();
        for task_id in tasks {
            // Update the detail even if the task was already skipped, as the reason may differ.
            self.skip_task(task_id);
            if let Some(position) = self.tasks.position(&task_id) {
                self.tasks[position].detail = Some(detail.into());
                changed.push(position);
            }
        }
        self.outdate_dependents(index);
        changed
    }

    /// Marks a task as skipped and discards its output.
    pub(super) fn skip_task(&mut self, task_id: TaskId) -> Option<usize> {
        let position = self.tasks.position(&task_id)?;
        if self.tasks[position].status == TaskStatus::Skipped {
            return None;
        }
        self.reset_task(position);
        let task = &mut self.tasks[position];
        let was_outdated = std::mem::take(&mut task.outdated);
        if let Some(node) = task.node.and_then(|index| self.nodes.get_mut(index)) {
            node.outdated -= usize::from(was_outdated);
        }
        self.end_task(position, TaskStatus::Skipped)
    }
}
