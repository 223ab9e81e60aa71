//! Read-only queries on the progress of the plan and its tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_actors::agent::AgentKind;
use anthill_actors::planner::{self, PROPOSALS_MAX, unique_name};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::document::DocumentSlice;
use anthill_contracts::job::plan::{MapItem, NodeKind, Plan, PlanNode, PlanPatch};
use anthill_contracts::job::spec::Shape;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};

use crate::lead::budgeted_job::BudgetedJob;
use crate::lead::machine::mutants::LeadMutants;
use crate::lead::machine::tasks::assignment::verified_node;

/// The phase of a plan node in this lead. A node without one has not been launched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodePhase {
    /// The node's tasks were queued, or have ended.
    Launched,
    /// The node cannot run, because a dependency did not succeed.
    DependencyFailed,
}

/// A read-only view of the plan, its tasks, and the nodes that this lead has launched.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PlanProgress<'a> {
    pub(crate) job: &'a BudgetedJob,
    /// The phase of each plan node that this lead has started, by index.
    pub(crate) nodes: &'a BTreeMap<usize, NodePhase>,
    pub(crate) mutants: LeadMutants,
}

impl<'a> PlanProgress<'a> {
    /// Whether a task may reuse an earlier job's result. The task must be run by an agent, and must either have its work
    /// reviewed or be a table row.
    pub(crate) fn wants_memo(&self, task_id: TaskId) -> bool {
        let reviewed = self
            .job
            .node_of(task_id)
            .is_some_and(|(_, node)| (node.review || self.job.table().is_some()) && node.part.is_none());
        // Reused work would not change a workspace.
        reviewed && self.job.has_agent(task_id) && !self.job.has_workspace()
    }

    /// Returns the kind of agent that starts a task's next attempt.
    pub(crate) fn first_agent_kind(&self, task_id: TaskId) -> AgentKind {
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

    /// Whether a task's next worker can start without loading a recorded blob. True if the task has an item and no steps.
    pub(crate) fn needs_no_recorded_blobs(&self, task_id: TaskId) -> bool {
        let task = self.job.tasks.get(&task_id);
        task.is_some_and(|task| task.item.is_some() && task.steps.is_empty())
    }

    /// Whether every task of the plan has ended and none is outdated.
    pub(crate) fn is_complete(&self) -> bool {
        let mut nodes = self.job.nodes.iter().enumerate();
        self.job.plan.is_some() && nodes.all(|(index, node)| node.is_complete() && !self.is_outdated(index))
    }

    /// Returns the first node that has not succeeded.
    pub(crate) fn first_unsuccessful_node(&self) -> Option<usize> {
        (0..self.job.nodes.len()).find(|index| !self.node_succeeded(*index))
    }

    pub(crate) fn unfinished_tasks(&self) -> Vec<TaskId> {
        let open = self
            .job
            .tasks
            .iter()
            .filter(|(_, task)| !task.status.is_terminal());
        open.map(|(task_id, _)| *task_id).collect()
    }

    /// Returns the output of the plan's last node. If that node was skipped, searches backward through its dependencies for
    /// an output.
    pub(crate) fn final_output(&self) -> Option<Digest> {
        let last = self.last_node()?;
        let mut open = vec![last];
        let mut seen = BTreeSet::from([last]);
        while let Some(index) = open.pop() {
            match self.job.outputs_of(index).as_slice() {
                [output] if !self.plan_node(index)?.lists_inputs() => return Some(*output),
                [] if self.job.nodes[index].is_skipped() => {
                    let mut deps = self.dep_indexes(index);
                    deps.retain(|dep| seen.insert(*dep));
                    // The output that the condition tests is more often a verdict than a result, so try it last.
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

    /// Returns the plan's last top-level node that no other top-level node depends on. Dropped nodes are ignored.
    pub(crate) fn last_node(&self) -> Option<usize> {
        let plan = self.job.plan.as_ref()?;
        let needed = |(index, node): &(usize, &Arc<PlanNode>)| {
            node.within.is_none() && node.part.is_none() && !self.job.nodes[*index].is_dropped()
        };
        let needed: Vec<(usize, &Arc<PlanNode>)> = plan.nodes.iter().enumerate().filter(needed).collect();
        let built_on = |id: &String| needed.iter().any(|(_, node)| node.deps.contains(id));
        let last = needed.iter().rfind(|(_, node)| !built_on(&node.id));
        last.map(|(index, _)| *index)
    }

    /// Returns the node that produces the job's result: the last node, or the one that it checks.
    pub(crate) fn result_node(&self) -> Option<usize> {
        let last = self.last_node()?;
        match self.plan_node(last)?.kind {
            NodeKind::Check => verified_node(self.job, last),
            _ => Some(last),
        }
    }

    /// Returns the `reduce` task that writes the job's result, if the job failed only because that task failed.
    pub(crate) fn failed_writer(&self) -> Option<TaskId> {
        let index = self.result_node()?;
        let mut unsound = (0..self.job.nodes.len()).filter(|other| !self.node_succeeded(*other));
        let is_only_cause = unsound.all(|other| self.failure_origin(other) == index);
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

    /// Returns the node in which a node's failure originated.
    pub(crate) fn failure_origin(&self, mut index: usize) -> usize {
        // This terminates, because dependencies are acyclic.
        loop {
            let deps = self.dep_indexes(index);
            match deps.into_iter().find(|dep| !self.node_succeeded(*dep)) {
                Some(dep) => index = dep,
                None => return index,
            }
        }
    }

    /// Describes a node's failure for a model. IDs are omitted, so that jobs with the same content send the same
    /// prompts.
    pub(crate) fn describe_failure(&self, index: usize) -> String {
        let tasks = self.job.nodes[index].tasks.iter();
        let mut details = tasks.filter_map(|task_id| self.job.tasks.get(task_id)?.detail.as_deref());
        let name = self.plan_node(index).map_or("?", |node| node.id.as_str());
        format!("{} (`{name}`)", details.next().unwrap_or("it has failed"))
    }

    /// Returns the reason and detail of a node's first failed task.
    pub(crate) fn first_failure(&self, index: usize) -> (ReasonCode, String) {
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
            // The task's detail comes first, because a provider failure must start with its error code.
            Some((task_id, reason, detail)) => (reason, format!("{detail} ({task_id} of `{name}`)")),
            None => (ReasonCode::DependencyFailed, format!("`{name}` could not start")),
        }
    }

    /// Whether a node has ended in a way that allows its dependents to run.
    pub(crate) fn node_succeeded(&self, index: usize) -> bool {
        let (Some(state), Some(node)) = (self.job.nodes.get(index), self.plan_node(index)) else {
            return false;
        };
        if node.part.is_some() {
            // The ensemble node or parent task decides what this node's failure means.
            return state.is_complete();
        }
        let own = state.failed == 0 || (node.optional && state.succeeded > 0);
        state.is_dropped() || (own && state.is_complete() && !self.has_failed_dependency(index))
    }

    pub(crate) fn has_launched(&self, index: usize) -> bool {
        self.nodes.contains_key(&index)
    }

    pub(crate) fn has_failed_dependency(&self, index: usize) -> bool {
        self.nodes.get(&index) == Some(&NodePhase::DependencyFailed)
    }

    pub(crate) fn plan_node(&self, index: usize) -> Option<&'a Arc<PlanNode>> {
        self.job.plan.as_ref()?.nodes.get(index)
    }

    pub(crate) fn dep_indexes(&self, index: usize) -> Vec<usize> {
        let deps = self.plan_node(index).map_or_default(|node| node.deps.clone());
        deps.iter().filter_map(|dep| self.job.node_index(dep)).collect()
    }

    /// Whether a node was launched by this lead, has ended, and is not outdated.
    pub(crate) fn is_finished(&self, index: usize) -> bool {
        let node = &self.job.nodes[index];
        self.has_launched(index) && node.is_complete() && !self.is_outdated(index)
    }

    /// Whether a node's inputs have changed since its work started.
    pub(crate) fn is_outdated(&self, index: usize) -> bool {
        self.job.nodes[index].is_outdated() && !self.mutants.keeps_outdated
    }

    /// Returns the items of a `map` node's existing tasks, except the skipped ones.
    pub(crate) fn existing_items(&self, index: usize) -> Vec<Arc<MapItem>> {
        let tasks = self.job.nodes[index].tasks.iter();
        let tasks = tasks.filter_map(|task_id| self.job.tasks.get(task_id));
        let needed = tasks.filter(|task| task.status != TaskStatus::Skipped);
        needed.filter_map(|task| task.item.clone()).collect()
    }

    pub(crate) fn open_tasks(&self, index: usize) -> Vec<TaskId> {
        let open = |id: &&TaskId| {
            self.job
                .tasks
                .get(id)
                .is_some_and(|task| !task.status.is_terminal())
        };
        self.job.nodes[index].tasks.iter().filter(open).copied().collect()
    }

    /// Returns why planning failed under an earlier lead, if it did. `proposals` is the number of rejected proposals. After
    /// such a failure, the planning task is not restarted and no further proposal is requested.
    pub(crate) fn planning_failure(&self, proposals: u32) -> Option<String> {
        if proposals >= PROPOSALS_MAX {
            return self.job.refused.last().map(|reasons| reasons.join("; "));
        }
        let planning = self.job.tasks.get(&TaskId::planning(self.job.job_id))?;
        let reason = planning.reason.filter(|_| planning.status.is_terminal())?;
        Some(format!("the planner ended with {reason}"))
    }

    /// Returns the maximum number of rejected proposals. Each repair of the plan adds the same allowance again.
    pub(crate) fn proposals_max(&self) -> u32 {
        let planning = self.job.tasks.get(&TaskId::planning(self.job.job_id));
        PROPOSALS_MAX * (1 + planning.map_or(0, |task| task.base().times))
    }

    /// Returns the next plan version. Job snapshots written by older anthill versions record the first plan
    /// as version 0 instead of 1.
    pub(crate) fn next_version(&self) -> u32 {
        self.job.plan_version.max(1) + 1
    }

    /// Describes the plan's failures for the planner that repairs it.
    pub(crate) fn failures(&self) -> Vec<String> {
        let failed = (0..self.job.nodes.len()).filter(|index| {
            let deps = self.dep_indexes(*index);
            !self.node_succeeded(*index) && deps.iter().all(|dep| self.node_succeeded(*dep))
        });
        failed.map(|index| self.describe_failure(index)).collect()
    }

    /// Returns the current plan, without dropped nodes.
    pub(crate) fn current_plan(&self) -> Option<Plan> {
        let plan = self.job.plan.as_ref()?;
        let nodes = plan.nodes.iter().zip(&self.job.nodes);
        let needed = nodes.filter(|(_, state)| !state.is_dropped());
        let needed = Plan {
            nodes: needed.map(|(node, _)| Arc::clone(node)).collect(),
            on_failure: None,
        };
        Some(planner::collapse(&needed))
    }

    /// Returns the patch that turns the current plan into `wanted`.
    pub(crate) fn diff(&self, wanted: &Plan, version: u32) -> PlanPatch {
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
            same.is_some_and(|(index, _)| !self.job.nodes[*index].is_dropped() && self.node_succeeded(*index))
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
            let name = unique_name(&node.id, version, &taken);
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

    /// Returns the documents that were read and have since changed or disappeared, unless they are already excluded.
    pub(crate) fn changed_documents(&self, listed: &[Arc<MapItem>]) -> Vec<String> {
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

    pub(crate) fn tasks_by_path(&self, index: usize) -> BTreeMap<String, Vec<TaskId>> {
        let mut by_path: BTreeMap<String, Vec<TaskId>> = BTreeMap::new();
        for task_id in &self.job.nodes[index].tasks {
            if let Some(path) = self.job.tasks.get(task_id).and_then(|task| task.path()) {
                by_path.entry(path.to_owned()).or_default().push(*task_id);
            }
        }
        by_path
    }

    pub(crate) fn document_slice(&self, task_id: TaskId) -> Option<&'a DocumentSlice> {
        self.job.tasks.get(&task_id)?.item.as_ref()?.document.as_ref()
    }

    pub(crate) fn has_failed(&self, task_id: TaskId) -> bool {
        let task = self.job.tasks.get(&task_id);
        task.is_some_and(|task| task.status == TaskStatus::Failed)
    }

    /// Whether a node or any of its transitive dependencies is outdated. `is_outdated` alone is not enough,
    /// because a node becomes outdated only once its direct dependency is redone.
    pub(crate) fn depends_on_outdated(&self, index: usize) -> bool {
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

    pub(crate) fn has_auto_shape(&self) -> bool {
        self.job
            .spec
            .as_ref()
            .is_some_and(|spec| spec.shape == Shape::Auto)
    }
}
