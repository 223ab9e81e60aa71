//! Launches plan nodes, expanding them into tasks once their dependencies have ended.

use std::sync::Arc;

use anthill_actors::agent::{AgentFailure, AgentKey};
use anthill_contracts::job::event::{JobEvent, RenderedQuestion};
use anthill_contracts::job::plan::{ListSource, MapItem, NodeKind, PlanNode};
use anthill_contracts::job::task::ReasonCode;

use super::parts::members;
use super::plan_progress::NodePhase;
use super::rounds::{is_repeated, is_within};
use crate::lead::machine::inputs::node_inputs::{InputQueryState, NodeInputQuery, NodeInputs};
use crate::lead::machine::lifecycle::LeadState;
use crate::lead::machine::messages::LeadAction;
use crate::lead::machine::tasks::phases::TaskPhase;
use crate::lead::machine::teams::changes;
use crate::lead::machine::{Lead, MutantConfig};

/// The items that a `map` node reads from another node's output. `Err` says why they could not be read, and `None` means that
/// the items do not come from an output.
type FoundList = Option<Result<Vec<Arc<MapItem>>, String>>;

/// The decision on whether a plan node starts.
enum LaunchDecision {
    /// Start the node, with this list.
    Start(FoundList),
    /// Ask a person this question.
    Ask(Box<RenderedQuestion>),
    /// Skip the node, for this reason.
    Skip(String),
    /// Run another round of the subplan, for this reason.
    Repeat(String),
    /// The node's input query must be evaluated first.
    Pending,
}

impl<B: MutantConfig> Lead<B> {
    /// Launches every node whose dependencies have ended, repeating until no more can be launched.
    pub(crate) fn advance_nodes(&mut self) {
        if self.state != LeadState::Working || self.journal.job.compensation.is_some() || self.awaits_rows() {
            return;
        }
        loop {
            self.reopen_outdated();
            if self.state != LeadState::Working {
                return;
            }
            let candidates: Vec<usize> = (0..self.journal.job.nodes.len())
                .filter(|index| !self.progress().has_launched(*index))
                .collect();
            let started = candidates.into_iter().filter(|index| self.launch(*index)).count();
            if started == 0 {
                return self.drop_listing_if_unused();
            }
        }
    }

    /// Launches one node if possible, and returns whether it did.
    fn launch(&mut self, index: usize) -> bool {
        if self.is_ready_ensemble(index) {
            return self.launch_ensemble(index);
        }
        let deps = self.progress().dep_indexes(index);
        // Wait for all dependencies, even those later in the plan, because a resumed lead learns that a node
        // failed only when it launches that node.
        if !deps.iter().all(|dep| self.progress().is_finished(*dep)) {
            return false;
        }
        if self.journal.job.nodes[index].is_dropped() {
            self.nodes.insert(index, NodePhase::Launched);
            return true;
        }
        // Work that an earlier lead left open must be reopened first, because its recorded responses are for different
        // inputs.
        if self.progress().is_outdated(index) && !self.journal.job.nodes[index].stale {
            return false;
        }
        let Some(node) = self.progress().plan_node(index).cloned() else {
            return false;
        };
        if !deps.iter().all(|dep| self.progress().node_succeeded(*dep)) {
            if !self.rounds().try_next_round(index, &node, None) {
                self.agentless_nodes().fail_for_dependency(index, &node);
            }
            return true;
        }
        if self.journal.job.nodes[index].is_skipped() && !self.progress().is_outdated(index) {
            self.nodes.insert(index, NodePhase::Launched);
            return true;
        }
        let found = match self.decide_launch(index, &node) {
            LaunchDecision::Skip(detail) => return self.agentless_nodes().skip(index, &node, detail),
            LaunchDecision::Repeat(detail) => return self.repeat_subplan(index, &node, &detail),
            LaunchDecision::Pending => return false,
            LaunchDecision::Ask(wording) => {
                return self
                    .agentless_nodes()
                    .launch_question(index, &node, Some(&wording));
            }
            LaunchDecision::Start(found) => found,
        };
        match node.kind {
            NodeKind::List if node.lists_inputs() => self.launch_documents(index),
            NodeKind::Map => self.launch_map(index, &node, found),
            NodeKind::List | NodeKind::Join | NodeKind::Subplan => {
                self.agentless_nodes().launch_join(index, &node)
            }
            NodeKind::Ask => self.agentless_nodes().launch_question(index, &node, None),
            NodeKind::Reduce | NodeKind::Agent | NodeKind::Tool | NodeKind::Check => {
                self.nodes.insert(index, NodePhase::Launched);
                self.queue_tasks(index);
                true
            }
        }
    }

    /// Advances a node with `width` or `debate`. Its condition is evaluated before the first member starts.
    fn launch_ensemble(&mut self, index: usize) -> bool {
        let Some(node) = self.progress().plan_node(index).cloned() else {
            return false;
        };
        if members(&self.journal.job, &node.id).is_empty() {
            match self.decide_launch(index, &node) {
                LaunchDecision::Skip(detail) => return self.agentless_nodes().skip(index, &node, detail),
                LaunchDecision::Pending => return false,
                _ => {}
            }
        }
        self.advance_ensemble(index, &node)
    }

    /// Decides whether a node starts, now that all its dependencies have ended.
    fn decide_launch(&mut self, index: usize, node: &PlanNode) -> LaunchDecision {
        let deps = self.progress().dep_indexes(index);
        // A subplan is skipped if its last node was, regardless of its other dependencies.
        let first = deps.len().saturating_sub(1) * usize::from(node.kind == NodeKind::Subplan);
        let is_order = |dep: &usize| {
            self.progress()
                .plan_node(*dep)
                .is_some_and(|dep| node.after.contains(&dep.id))
        };
        let deps = deps.into_iter().skip(first).filter(|dep| !is_order(dep));
        let is_list = |dep: usize| {
            self.progress()
                .plan_node(dep)
                .is_some_and(|dep| dep.lists_inputs())
        };
        let mut makers = deps.filter(|dep| !is_list(*dep) || self.journal.job.nodes[*dep].is_skipped());
        let mut has_makers = false;
        let is_given_nothing = makers.all(|dep| {
            has_makers = true;
            self.journal.job.nodes[dep].is_skipped()
        });
        if has_makers && is_given_nothing {
            return LaunchDecision::Skip("all of its dependencies were skipped".to_owned());
        }
        let reading = match self.task_context().input_query(index, node) {
            Err(detail) => return LaunchDecision::Skip(detail),
            Ok(None) => return LaunchDecision::Start(None),
            Ok(Some(reading)) => reading,
        };
        let has_list = reading.list.is_some();
        match self.poll_input_query(reading) {
            None => LaunchDecision::Pending,
            Some(NodeInputs::Unmet(detail)) if node.kind == NodeKind::Subplan => {
                LaunchDecision::Repeat(detail)
            }
            Some(NodeInputs::Unmet(detail)) => LaunchDecision::Skip(detail),
            Some(NodeInputs::Items(items)) => LaunchDecision::Start(has_list.then_some(Ok(items))),
            Some(NodeInputs::Compared(_)) => LaunchDecision::Start(None),
            Some(NodeInputs::Question(wording)) => LaunchDecision::Ask(wording),
            Some(NodeInputs::NoList(detail)) => LaunchDecision::Start(Some(Err(detail))),
        }
    }

    fn launch_documents(&mut self, index: usize) -> bool {
        let open = self.progress().open_tasks(index);
        if open.is_empty() {
            self.nodes.insert(index, NodePhase::Launched);
            return true;
        }
        let Some(listed) = self.inputs.listing.clone() else {
            self.request_listing();
            return false;
        };
        self.nodes.insert(index, NodePhase::Launched);
        for task_id in open {
            self.journal.emit(JobEvent::TaskStarted { task_id, attempt: 1 });
            self.journal.outbox.blobs.push(listed.body.clone());
            let output = Some(listed.body.digest());
            self.journal.emit(JobEvent::TaskSucceeded {
                task_id,
                output,
                reused: None,
                memo: None,
            });
        }
        true
    }

    /// Launches a `map` node. Its items are `found` if they come from another node's output, and come from `map_items`
    /// otherwise.
    fn launch_map(&mut self, index: usize, node: &PlanNode, found: FoundList) -> bool {
        let state = &self.journal.job.nodes[index];
        if let Some(Err(detail)) = found {
            return self.agentless_nodes().fail_without_list(index, node, &detail);
        }
        if !state.expanded || state.stale {
            let items = found.and_then(Result::ok);
            let Some(items) = items.or_else(|| self.task_context().map_items(index, node)) else {
                self.request_listing();
                return false;
            };
            self.journal.release_node(index);
            self.journal.emit(JobEvent::NodeExpanded {
                node: node.id.clone(),
                items,
            });
        }
        self.invalidator().retry_dependency_failures(index);
        self.nodes.insert(index, NodePhase::Launched);
        self.queue_tasks(index);
        true
    }

    pub(crate) fn request_listing(&mut self) {
        if !self.inputs.is_listing_requested {
            self.inputs.is_listing_requested = true;
            self.journal.defer(LeadAction::ListInputs);
        }
    }

    /// Drops the input listing once every node that needs it has been launched. By then the tasks hold its items, of which
    /// there may be 100,000.
    fn drop_listing_if_unused(&mut self) {
        let Some(plan) = &self.journal.job.plan else {
            return;
        };
        let needs_listing = |node: &PlanNode| {
            let has_list = matches!(node.kind, NodeKind::List | NodeKind::Map);
            has_list && plan.source_of(node) == ListSource::Inputs
        };
        let mut nodes = plan.nodes.iter().enumerate();
        let needed = nodes.any(|(index, node)| needs_listing(node) && !self.progress().has_launched(index));
        if !needed {
            self.inputs.listing = None;
        }
    }

    fn queue_tasks(&mut self, index: usize) {
        let open = self.progress().open_tasks(index);
        let owners = changes::artifact_owners(&self.journal.job, &self.roles, index, &open);
        self.owners.extend(owners);
        for task_id in open {
            self.phases.enter(task_id, TaskPhase::Queued);
        }
    }

    /// Returns the result of a node's input query. If there is none yet, requests it unless it is already in flight.
    pub(crate) fn poll_input_query(&mut self, query: NodeInputQuery) -> Option<NodeInputs> {
        let node = query.node;
        match self.inputs.queries.get(&node) {
            Some(InputQueryState::Done(asked, found)) if *asked == query => {
                let found = found.clone();
                self.inputs.queries.remove(&node);
                Some(found)
            }
            Some(InputQueryState::Requested(asked)) if *asked == query => None,
            _ => {
                self.inputs
                    .queries
                    .insert(node, InputQueryState::Requested(query.clone()));
                self.journal.defer(LeadAction::QueryInputs(Box::new(query)));
                None
            }
        }
    }

    pub(crate) fn on_inputs_queried(
        &mut self,
        query: NodeInputQuery,
        found: Result<NodeInputs, AgentFailure>,
    ) {
        let is_asked = matches!(self.inputs.queries.get(&query.node), Some(InputQueryState::Requested(asked)) if *asked == query);
        if !is_asked {
            return;
        }
        match found {
            Ok(found) => {
                self.inputs
                    .queries
                    .insert(query.node, InputQueryState::Done(query, found));
                self.advance_nodes();
            }
            Err(failure) => {
                self.inputs.queries.remove(&query.node);
                self.pause(failure.reason, failure.detail);
            }
        }
    }

    /// Starts another round of a subplan whose result did not pass, or fails the subplan if no rounds are left.
    fn repeat_subplan(&mut self, index: usize, node: &PlanNode, detail: &str) -> bool {
        if !self.rounds().try_next_round(index, node, Some(detail)) {
            self.nodes.insert(index, NodePhase::Launched);
            for task_id in self.progress().open_tasks(index) {
                self.journal.emit(JobEvent::TaskFailed {
                    task_id,
                    reason: ReasonCode::CheckRejected,
                    detail: format!("no round passed: {detail}"),
                });
            }
        }
        true
    }

    /// Whether a node is a repeating subplan in which no agent is currently running.
    pub(crate) fn may_restart(&self, index: usize) -> bool {
        let (Some(plan), Some(node)) = (&self.journal.job.plan, self.progress().plan_node(index)) else {
            return false;
        };
        let works = |agent: AgentKey| {
            let of = self.journal.job.node_of(agent.task_id);
            of.is_some_and(|(_, of)| is_within(plan, of, &node.id))
        };
        is_repeated(node) && !self.phases.agents().any(works)
    }
}
