//! How the plan and its tasks stand in this lead's eyes: a reading of the journal's fold, which changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_actors::agent::AgentKind;
use anthill_actors::planner::{self, PROPOSALS_MAX, free_name};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::document::DocumentSlice;
use anthill_contracts::job::plan::{Item, NodeKind, Plan, PlanNode, PlanPatch};
use anthill_contracts::job::spec::Shape;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};

use super::assignment::verified_node;
use super::bugs::LeadBugs;
use crate::lead::budgeted_job::BudgetedJob;

/// How far this lead has come with a node; one that is not listed has not begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodePhase {
    /// Its tasks were queued, or have ended.
    Launched,
    /// It came to nothing, because a node that it builds on did.
    Broken,
}

/// The plan and its tasks, with what this lead has begun of it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Standing<'a> {
    pub(super) job: &'a BudgetedJob,
    /// Nodes that this lead has begun, by their position.
    pub(super) nodes: &'a BTreeMap<usize, NodePhase>,
    pub(super) planted: LeadBugs,
}

impl<'a> Standing<'a> {
    /// Whether this task's work may be taken from an earlier job: it asks a model, and a critic stands behind it.
    pub(super) fn wants_memo(&self, task_id: TaskId) -> bool {
        let reviewed = self
            .job
            .node_of(task_id)
            .is_some_and(|(_, node)| (node.review || self.job.table().is_some()) && node.part.is_none());
        // Reused work would not change a workspace.
        reviewed && self.job.has_agent(task_id) && !self.job.has_workspace()
    }

    /// Which agent an attempt begins with.
    pub(super) fn kind_of_first(&self, task_id: TaskId) -> AgentKind {
        let node = self.job.node_of(task_id).map(|(_, node)| node);
        if node.is_none() && task_id == TaskId::planning(self.job.job_id) {
            return AgentKind::Planner;
        }
        let unreviewed = self
            .job
            .tasks
            .get(&task_id)
            .is_some_and(|task| task.unreviewed().is_some());
        let verifies = node.is_some_and(|node| node.kind == NodeKind::Check);
        if unreviewed || verifies {
            AgentKind::Critic
        } else {
            AgentKind::Worker
        }
    }

    /// Whether the next worker of a task reads no body that was recorded: it has an item, and nothing was done on it.
    pub(super) fn builds_on_nothing(&self, task_id: TaskId) -> bool {
        let task = self.job.tasks.get(&task_id);
        task.is_some_and(|task| task.item.is_some() && task.steps.is_empty())
    }

    /// Whether every task of the plan has ended, on the ground that is there now.
    pub(super) fn is_complete(&self) -> bool {
        let mut nodes = self.job.nodes.iter().enumerate();
        self.job.plan.is_some() && nodes.all(|(index, node)| node.is_complete() && !self.is_outdated(index))
    }

    /// The first node that did not end well.
    pub(super) fn first_unsound(&self) -> Option<usize> {
        (0..self.job.nodes.len()).find(|index| !self.node_is_sound(*index))
    }

    pub(super) fn unended_tasks(&self) -> Vec<TaskId> {
        let open = self
            .job
            .tasks
            .iter()
            .filter(|(_, task)| !task.status.is_terminal());
        open.map(|(task_id, _)| *task_id).collect()
    }

    /// The output of the last node that no other node builds on. Where that was skipped, it is what the node would have been
    /// given: the last that was made on the way there.
    pub(super) fn final_output(&self) -> Option<Digest> {
        let last = self.last_node()?;
        let mut open = vec![last];
        let mut seen = BTreeSet::from([last]);
        while let Some(index) = open.pop() {
            match self.job.outputs_of(index).as_slice() {
                [output] if !self.plan_node(index)?.lists_inputs() => return Some(*output),
                [] if self.job.nodes[index].is_skipped() => {
                    let mut deps = self.dep_indexes(index);
                    deps.retain(|dep| seen.insert(*dep));
                    // What its condition looks at is a verdict more often than a result, and is looked at last.
                    let of = self.plan_node(index)?.when.as_ref();
                    let of = of.and_then(|when| self.job.node_index(&when.of));
                    deps.sort_by_key(|dep| Some(*dep) != of);
                    open.extend(deps);
                }
                _ => {}
            }
        }
        None
    }

    /// The last node that no other node builds on, among those with which the job goes on.
    pub(super) fn last_node(&self) -> Option<usize> {
        let plan = self.job.plan.as_ref()?;
        let needed = |(index, node): &(usize, &Arc<PlanNode>)| {
            node.within.is_none() && node.part.is_none() && !self.job.nodes[*index].is_dropped()
        };
        let needed: Vec<(usize, &Arc<PlanNode>)> = plan.nodes.iter().enumerate().filter(needed).collect();
        let built_on = |id: &String| needed.iter().any(|(_, node)| node.deps.contains(id));
        let last = needed.iter().rfind(|(_, node)| !built_on(&node.id));
        last.map(|(index, _)| *index)
    }

    /// Returns the node that makes the job's result: the last one, or the one that it checks.
    pub(super) fn result_node(&self) -> Option<usize> {
        let last = self.last_node()?;
        match self.plan_node(last)?.kind {
            NodeKind::Check => verified_node(self.job, last),
            _ => Some(last),
        }
    }

    /// Returns the task that combines the others' work into the result, if it alone caused the job to fail.
    pub(super) fn failed_writer(&self) -> Option<TaskId> {
        let index = self.result_node()?;
        let mut unsound = (0..self.job.nodes.len()).filter(|other| !self.node_is_sound(*other));
        let is_only_cause = unsound.all(|other| self.cause_of(other) == index);
        let [task_id] = self.job.nodes[index].tasks[..] else {
            return None;
        };
        let task = self.job.tasks.get(&task_id)?;
        let lacked_input = matches!(
            task.reason,
            Some(ReasonCode::DependencyFailed | ReasonCode::InputChanged)
        );
        let is_writer = self.plan_node(index)?.kind == NodeKind::Reduce;
        (is_writer && is_only_cause && task.status == TaskStatus::Failed && !lacked_input).then_some(task_id)
    }

    /// The node with which it began that a node did not end well.
    pub(super) fn cause_of(&self, mut index: usize) -> usize {
        // Deps form no cycle.
        loop {
            let deps = self.dep_indexes(index);
            match deps.into_iter().find(|dep| !self.node_is_sound(*dep)) {
                Some(dep) => index = dep,
                None => return index,
            }
        }
    }

    /// Why a node did not end well, for a model: without ids, so that jobs of the same content ask the same.
    pub(super) fn failure_in_words(&self, index: usize) -> String {
        let tasks = self.job.nodes[index].tasks.iter();
        let mut details = tasks.filter_map(|task_id| self.job.tasks.get(task_id)?.detail.as_deref());
        let name = self.plan_node(index).map_or("?", |node| node.id.as_str());
        format!("{} (`{name}`)", details.next().unwrap_or("it has failed"))
    }

    /// Why a node did not end well.
    pub(super) fn first_failure(&self, index: usize) -> (ReasonCode, String) {
        let failed = self.job.nodes[index].tasks.iter().find_map(|task_id| {
            let task = self.job.tasks.get(task_id)?;
            Some((
                task_id,
                task.reason?,
                task.detail.as_deref().unwrap_or("no detail"),
            ))
        });
        let name = self.plan_node(index).map_or("?", |node| node.id.as_str());
        match failed {
            // The task's own words come first: a provider's failure begins with its code.
            Some((task_id, reason, detail)) => (reason, format!("{detail} ({task_id} of `{name}`)")),
            None => (ReasonCode::DependencyFailed, format!("`{name}` could not start")),
        }
    }

    /// Whether a node has ended in a way that its dependants can build on.
    pub(super) fn node_is_sound(&self, index: usize) -> bool {
        let (Some(state), Some(node)) = (self.job.nodes.get(index), self.plan_node(index)) else {
            return false;
        };
        if node.part.is_some() {
            // Its owner or its parent decides what its failure means.
            return state.is_complete();
        }
        let own = state.failed == 0 || (node.optional && state.succeeded > 0);
        state.is_dropped() || (own && state.is_complete() && !self.is_broken(index))
    }

    pub(super) fn has_launched(&self, index: usize) -> bool {
        self.nodes.contains_key(&index)
    }

    pub(super) fn is_broken(&self, index: usize) -> bool {
        self.nodes.get(&index) == Some(&NodePhase::Broken)
    }

    pub(super) fn plan_node(&self, index: usize) -> Option<&'a Arc<PlanNode>> {
        self.job.plan.as_ref()?.nodes.get(index)
    }

    pub(super) fn dep_indexes(&self, index: usize) -> Vec<usize> {
        let deps = self
            .plan_node(index)
            .map(|node| node.deps.clone())
            .unwrap_or_default();
        deps.iter().filter_map(|dep| self.job.node_index(dep)).collect()
    }

    /// Whether a node has ended in this lead's eyes, on the ground that is there now.
    pub(super) fn stands(&self, index: usize) -> bool {
        let node = &self.job.nodes[index];
        self.has_launched(index) && node.is_complete() && !self.is_outdated(index)
    }

    /// Whether a node's work was made for other ground than there is now.
    pub(super) fn is_outdated(&self, index: usize) -> bool {
        self.job.nodes[index].is_outdated() && !self.planted.keeps_outdated
    }

    /// The items of a map's tasks that are needed.
    pub(super) fn items_before(&self, index: usize) -> Vec<Arc<Item>> {
        let tasks = self.job.nodes[index].tasks.iter();
        let tasks = tasks.filter_map(|task_id| self.job.tasks.get(task_id));
        let needed = tasks.filter(|task| task.status != TaskStatus::Skipped);
        needed.filter_map(|task| task.item.clone()).collect()
    }

    pub(super) fn open_tasks(&self, index: usize) -> Vec<TaskId> {
        let open = |id: &&TaskId| {
            self.job
                .tasks
                .get(id)
                .is_some_and(|task| !task.status.is_terminal())
        };
        self.job.nodes[index].tasks.iter().filter(open).copied().collect()
    }

    /// Why an earlier lead's planning came to nothing, if it did, after this many proposals: a task that has ended is not
    /// begun again, and no further proposal is asked for.
    pub(super) fn planning_failure(&self, proposals: u32) -> Option<String> {
        if proposals >= PROPOSALS_MAX {
            return self.job.refused.last().map(|reasons| reasons.join("; "));
        }
        let planning = self.job.tasks.get(&TaskId::planning(self.job.job_id))?;
        let reason = planning.reason.filter(|_| planning.status.is_terminal())?;
        Some(format!("the planner ended with {reason}"))
    }

    /// How many proposals of this job may be refused: as many again for each time that the plan is changed.
    pub(super) fn proposals_max(&self) -> u32 {
        let planning = self.job.tasks.get(&TaskId::planning(self.job.job_id));
        PROPOSALS_MAX * (1 + planning.map_or(0, |task| task.base().times))
    }

    /// Number of the next plan. Folds that older versions have kept do not count the first one.
    pub(super) fn next_version(&self) -> u32 {
        self.job.plan_version.max(1) + 1
    }

    /// What went wrong with the plan, for the planner that changes it.
    pub(super) fn failures(&self) -> Vec<String> {
        let failed = (0..self.job.nodes.len()).filter(|index| {
            let deps = self.dep_indexes(*index);
            !self.node_is_sound(*index) && deps.iter().all(|dep| self.node_is_sound(*dep))
        });
        failed.map(|index| self.failure_in_words(index)).collect()
    }

    /// The plan as it holds now.
    pub(super) fn plan_in_force(&self) -> Option<Plan> {
        let plan = self.job.plan.as_ref()?;
        let nodes = plan.nodes.iter().zip(&self.job.nodes);
        let needed = nodes.filter(|(_, state)| !state.is_dropped());
        let needed = Plan {
            nodes: needed.map(|(node, _)| Arc::clone(node)).collect(),
            on_failure: None,
        };
        Some(planner::collapse(&needed))
    }

    /// What must change so that the plan is this one.
    pub(super) fn difference(&self, wanted: &Plan, version: u32) -> PlanPatch {
        let known = self
            .job
            .plan
            .iter()
            .flat_map(|plan| plan.nodes.iter().enumerate());
        let known: BTreeMap<&str, (usize, &Arc<PlanNode>)> = known
            .map(|(index, node)| (node.id.as_str(), (index, node)))
            .collect();
        let stands = |node: &PlanNode| {
            let same = known.get(node.id.as_str()).filter(|(_, known)| ***known == *node);
            same.is_some_and(|(index, _)| !self.job.nodes[*index].is_dropped() && self.node_is_sound(*index))
        };
        let mut kept: BTreeSet<&str> = BTreeSet::new();
        loop {
            let more = wanted.iter().filter(|node| !kept.contains(node.id.as_str()));
            let more =
                more.filter(|node| stands(node) && node.deps.iter().all(|dep| kept.contains(dep.as_str())));
            let more: Vec<&str> = more.map(|node| node.id.as_str()).collect();
            if more.is_empty() {
                break;
            }
            kept.extend(more);
        }
        let mut names: BTreeMap<&str, String> = BTreeMap::new();
        let mut taken: BTreeSet<String> = known.keys().map(|name| (*name).to_owned()).collect();
        for node in wanted.iter().filter(|node| !kept.contains(node.id.as_str())) {
            let name = free_name(&node.id, version, &taken);
            taken.insert(name.clone());
            names.insert(&node.id, name);
        }
        let renamed = |name: &String| names.get(name.as_str()).unwrap_or(name).clone();
        let added = wanted
            .nodes
            .iter()
            .filter(|node| names.contains_key(node.id.as_str()));
        let add = added.map(|node| Arc::new(node.renamed(renamed)));
        let dropped = known
            .values()
            .filter(|(index, node)| !kept.contains(node.id.as_str()) && !self.job.nodes[*index].is_dropped());
        PlanPatch {
            add: add.collect(),
            drop: dropped.map(|(_, node)| node.id.clone()).collect(),
            replace: Vec::new(),
        }
    }

    /// Documents that were read and are not listed as they were.
    pub(super) fn changed_since(&self, listed: &[Arc<Item>]) -> Vec<String> {
        let listed: BTreeMap<&str, Digest> = listed
            .iter()
            .filter_map(|item| item.document.as_ref())
            .map(|document| (document.path.as_str(), document.digest))
            .collect();
        let read = self
            .job
            .tasks
            .values()
            .filter(|task| task.status == TaskStatus::Succeeded)
            .filter_map(|task| task.item.as_ref()?.document.as_ref());
        let changed = read.filter(|document| listed.get(document.path.as_str()) != Some(&document.digest));
        let changed: BTreeSet<&str> = changed.map(|document| document.path.as_str()).collect();
        let fresh = changed
            .into_iter()
            .filter(|path| !self.job.set_aside.contains(*path));
        fresh.map(str::to_owned).collect()
    }

    pub(super) fn tasks_by_path(&self, index: usize) -> BTreeMap<String, Vec<TaskId>> {
        let mut by_path: BTreeMap<String, Vec<TaskId>> = BTreeMap::new();
        for task_id in &self.job.nodes[index].tasks {
            if let Some(path) = self.job.tasks.get(task_id).and_then(|task| task.path()) {
                by_path.entry(path.to_owned()).or_default().push(*task_id);
            }
        }
        by_path
    }

    pub(super) fn slice_of(&self, task_id: TaskId) -> Option<&'a DocumentSlice> {
        self.job.tasks.get(&task_id)?.item.as_ref()?.document.as_ref()
    }

    pub(super) fn has_failed(&self, task_id: TaskId) -> bool {
        let task = self.job.tasks.get(&task_id);
        task.is_some_and(|task| task.status == TaskStatus::Failed)
    }

    /// Whether a node, or any that it builds on however far back, was made for other ground than there is now. What is
    /// outdated is marked one step at a time, as each node is done again.
    pub(super) fn rests_on_outdated(&self, index: usize) -> bool {
        let mut seen = BTreeSet::from([index]);
        let mut open = vec![index];
        while let Some(index) = open.pop() {
            if self.job.nodes[index].is_outdated() {
                return true;
            }
            open.extend(
                self.dep_indexes(index)
                    .into_iter()
                    .filter(|dep| seen.insert(*dep)),
            );
        }
        false
    }

    pub(super) fn leaves_shape_open(&self) -> bool {
        self.job
            .spec
            .as_ref()
            .is_some_and(|spec| spec.shape == Shape::Auto)
    }
}
