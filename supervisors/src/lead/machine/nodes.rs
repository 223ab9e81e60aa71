//! Launches plan nodes, expanding them into tasks once their dependencies have ended.

use std::sync::Arc;

use anthill_actors::agent::{AgentFailure, AgentKey};
use anthill_contracts::job::event::{JobEvent, Wording};
use anthill_contracts::job::plan::{Item, ListSource, NodeKind, PlanNode};
use anthill_contracts::job::task::ReasonCode;

use super::ending::LeadState;
use super::messages::LeadStep;
use super::parts::members;
use super::phases::TaskPhase;
use super::reading::{Found, Reading, ReadingPhase};
use super::rounds::{is_repeated, is_within};
use super::standing::NodePhase;
use super::{Bugs, Lead, changes};

/// The list read from another node's output for a `map` node, or the reason why there is none. `None` if the node's
/// list does not come from an output.
type FoundList = Option<Result<Vec<Arc<Item>>, String>>;

/// The decision on whether a plan node starts.
enum Decided {
    /// Start the node, with this list.
    Begins(FoundList),
    /// Ask a person this question.
    Asks(Box<Wording>),
    /// Skip the node, for this reason.
    Skipped(String),
    /// Run another round of the subplan, for this reason.
    Again(String),
    /// The node's input query must be evaluated first.
    Later,
}

impl<B: Bugs> Lead<B> {
    /// Launches every node whose dependencies have ended, repeating until no more can be launched.
    pub(super) fn advance_nodes(&mut self) {
        if self.state != LeadState::Working || self.record.job.compensation.is_some() || self.awaits_rows() {
            return;
        }
        loop {
            self.reopen_outdated();
            if self.state != LeadState::Working {
                return;
            }
            let candidates: Vec<usize> = (0..self.record.job.nodes.len())
                .filter(|index| !self.standing().has_launched(*index))
                .collect();
            let begun = candidates.into_iter().filter(|index| self.launch(*index)).count();
            if begun == 0 {
                return self.forget_listing();
            }
        }
    }

    /// Launches one node if possible, and returns whether it did.
    fn launch(&mut self, index: usize) -> bool {
        if self.is_steered(index) {
            return self.launch_shaped(index);
        }
        let deps = self.standing().dep_indexes(index);
        // A resumed lead rediscovers failed nodes only by launching them, so a node must wait for all its dependencies,
        // even those later in the list.
        if !deps.iter().all(|dep| self.standing().stands(*dep)) {
            return false;
        }
        if self.record.job.nodes[index].is_dropped() {
            self.nodes.insert(index, NodePhase::Launched);
            return true;
        }
        // Work that an earlier lead left open must be reopened first, because its recorded responses are for different
        // inputs.
        if self.standing().is_outdated(index) && !self.record.job.nodes[index].stale {
            return false;
        }
        let Some(node) = self.standing().plan_node(index).cloned() else {
            return false;
        };
        if !deps.iter().all(|dep| self.standing().node_is_sound(*dep)) {
            if !self.rounds().begins_round(index, &node, None) {
                self.agentless().break_node(index, &node);
            }
            return true;
        }
        if self.record.job.nodes[index].is_skipped() && !self.standing().is_outdated(index) {
            self.nodes.insert(index, NodePhase::Launched);
            return true;
        }
        let found = match self.is_decided(index, &node) {
            Decided::Skipped(detail) => return self.agentless().skip(index, &node, detail),
            Decided::Again(detail) => return self.repeat(index, &node, &detail),
            Decided::Later => return false,
            Decided::Asks(wording) => return self.agentless().ask(index, &node, Some(&wording)),
            Decided::Begins(found) => found,
        };
        match node.kind {
            NodeKind::List if node.lists_inputs() => self.launch_documents(index),
            NodeKind::Map => self.launch_map(index, &node, found),
            NodeKind::List | NodeKind::Join | NodeKind::Subplan => self.agentless().launch_join(index, &node),
            NodeKind::Ask => self.agentless().ask(index, &node, None),
            NodeKind::Reduce | NodeKind::Agent | NodeKind::Tool | NodeKind::Check => {
                self.nodes.insert(index, NodePhase::Launched);
                self.queue_tasks(index);
                true
            }
        }
    }

    /// Advances a node with `width` or `debate`. Its condition is evaluated before the first member starts.
    fn launch_shaped(&mut self, index: usize) -> bool {
        let Some(node) = self.standing().plan_node(index).cloned() else {
            return false;
        };
        if members(&self.record.job, &node.id).is_empty() {
            match self.is_decided(index, &node) {
                Decided::Skipped(detail) => return self.agentless().skip(index, &node, detail),
                Decided::Later => return false,
                _ => {}
            }
        }
        self.steer(index, &node)
    }

    /// Decides whether a node starts, now that all its dependencies have ended.
    fn is_decided(&mut self, index: usize, node: &PlanNode) -> Decided {
        let deps = self.standing().dep_indexes(index);
        // A subplan is skipped if its last node was, regardless of its other dependencies.
        let first = deps.len().saturating_sub(1) * usize::from(node.kind == NodeKind::Subplan);
        let is_order = |dep: &usize| {
            self.standing()
                .plan_node(*dep)
                .is_some_and(|dep| node.after.contains(&dep.id))
        };
        let deps = deps.into_iter().skip(first).filter(|dep| !is_order(dep));
        let is_list = |dep: usize| {
            self.standing()
                .plan_node(dep)
                .is_some_and(|dep| dep.lists_inputs())
        };
        let mut makers = deps.filter(|dep| !is_list(*dep) || self.record.job.nodes[*dep].is_skipped());
        let mut has_makers = false;
        let is_given_nothing = makers.all(|dep| {
            has_makers = true;
            self.record.job.nodes[dep].is_skipped()
        });
        if has_makers && is_given_nothing {
            return Decided::Skipped("all of its dependencies were skipped".to_owned());
        }
        let reading = match self.material().reading_of(index, node) {
            Err(detail) => return Decided::Skipped(detail),
            Ok(None) => return Decided::Begins(None),
            Ok(Some(reading)) => reading,
        };
        let has_list = reading.list.is_some();
        match self.found_for(reading) {
            None => Decided::Later,
            Some(Found::Unmet(detail)) if node.kind == NodeKind::Subplan => Decided::Again(detail),
            Some(Found::Unmet(detail)) => Decided::Skipped(detail),
            Some(Found::Items(items)) => Decided::Begins(has_list.then_some(Ok(items))),
            Some(Found::Compared(_)) => Decided::Begins(None),
            Some(Found::Question(wording)) => Decided::Asks(wording),
            Some(Found::NoList(detail)) => Decided::Begins(Some(Err(detail))),
        }
    }

    fn launch_documents(&mut self, index: usize) -> bool {
        let open = self.standing().open_tasks(index);
        if open.is_empty() {
            self.nodes.insert(index, NodePhase::Launched);
            return true;
        }
        let Some(listed) = self.inputs.listing.clone() else {
            self.ask_for_listing();
            return false;
        };
        self.nodes.insert(index, NodePhase::Launched);
        for task_id in open {
            self.record.emit(JobEvent::TaskStarted { task_id, attempt: 1 });
            self.record.outbox.blobs.push(listed.body.clone());
            let output = Some(listed.body.digest());
            self.record.emit(JobEvent::TaskSucceeded {
                task_id,
                output,
                reused: None,
                memo: None,
            });
        }
        true
    }

    /// Launches a `map` node with the list that was read for it, or else with the items from its own source.
    fn launch_map(&mut self, index: usize, node: &PlanNode, found: FoundList) -> bool {
        let state = &self.record.job.nodes[index];
        if let Some(Err(detail)) = found {
            return self.agentless().launch_without_list(index, node, &detail);
        }
        if !state.expanded || state.stale {
            let items = found.and_then(Result::ok);
            let Some(items) = items.or_else(|| self.material().items_of(index, node)) else {
                self.ask_for_listing();
                return false;
            };
            self.record.release_node(index);
            self.record.emit(JobEvent::NodeExpanded {
                node: node.id.clone(),
                items,
            });
        }
        self.reopening().retry_dependent(index);
        self.nodes.insert(index, NodePhase::Launched);
        self.queue_tasks(index);
        true
    }

    pub(super) fn ask_for_listing(&mut self) {
        if !self.inputs.is_listing_requested {
            self.inputs.is_listing_requested = true;
            self.record.hold(LeadStep::ListInputs);
        }
    }

    /// Drops the listing once every node that needs it has been launched. Its items, possibly 100,000 of them, are in
    /// the tasks by then.
    fn forget_listing(&mut self) {
        let Some(plan) = &self.record.job.plan else { return };
        let needs_listing = |node: &PlanNode| {
            let has_list = matches!(node.kind, NodeKind::List | NodeKind::Map);
            has_list && plan.source_of(node) == ListSource::Inputs
        };
        let mut nodes = plan.nodes.iter().enumerate();
        let needed = nodes.any(|(index, node)| needs_listing(node) && !self.standing().has_launched(index));
        if !needed {
            self.inputs.listing = None;
        }
    }

    fn queue_tasks(&mut self, index: usize) {
        let open = self.standing().open_tasks(index);
        let owners = changes::owners(&self.record.job, &self.roles, index, &open);
        self.owners.extend(owners);
        for task_id in open {
            self.phases.enter(task_id, TaskPhase::Queued);
        }
    }

    /// Returns the result of a node's input query. If there is none yet, requests it unless it is already in flight.
    pub(super) fn found_for(&mut self, reading: Reading) -> Option<Found> {
        let node = reading.node;
        match self.inputs.queries.get(&node) {
            Some(ReadingPhase::Done(asked, found)) if *asked == reading => {
                let found = found.clone();
                self.inputs.queries.remove(&node);
                Some(found)
            }
            Some(ReadingPhase::Asked(asked)) if *asked == reading => None,
            _ => {
                self.inputs
                    .queries
                    .insert(node, ReadingPhase::Asked(reading.clone()));
                self.record.hold(LeadStep::Read(Box::new(reading)));
                None
            }
        }
    }

    pub(super) fn on_read(&mut self, reading: Reading, found: Result<Found, AgentFailure>) {
        let is_asked = matches!(self.inputs.queries.get(&reading.node), Some(ReadingPhase::Asked(asked)) if *asked == reading);
        if !is_asked {
            return;
        }
        match found {
            Ok(found) => {
                self.inputs
                    .queries
                    .insert(reading.node, ReadingPhase::Done(reading, found));
                self.advance_nodes();
            }
            Err(failure) => {
                self.inputs.queries.remove(&reading.node);
                self.pause(failure.reason, failure.detail);
            }
        }
    }

    /// Starts another round of a subplan whose result did not pass, or fails the subplan if no rounds are left.
    fn repeat(&mut self, index: usize, node: &PlanNode, detail: &str) -> bool {
        if !self.rounds().begins_round(index, node, Some(detail)) {
            self.nodes.insert(index, NodePhase::Launched);
            for task_id in self.standing().open_tasks(index) {
                self.record.emit(JobEvent::TaskFailed {
                    task_id,
                    reason: ReasonCode::CheckRejected,
                    detail: format!("no round passed: {detail}"),
                });
            }
        }
        true
    }

    /// Whether a node is a repeating subplan in which no agent is currently running.
    pub(super) fn may_restart(&self, index: usize) -> bool {
        let (Some(plan), Some(node)) = (&self.record.job.plan, self.standing().plan_node(index)) else {
            return false;
        };
        let works = |agent: AgentKey| {
            let of = self.record.job.node_of(agent.task_id);
            of.is_some_and(|(_, of)| is_within(plan, of, &node.id))
        };
        is_repeated(node) && !self.phases.agents().any(works)
    }
}
