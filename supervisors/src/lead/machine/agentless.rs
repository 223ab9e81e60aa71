//! Nodes that no agent works on: what is skipped, what can never begin, what asks a person, and what only joins others.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::job::event::{JobEvent, Wording};
use anthill_contracts::job::plan::{Item, NodeKind, PlanNode};
use anthill_contracts::job::task::ReasonCode;

use super::bugs::LeadBugs;
use super::changes::outputs_for;
use super::questions;
use super::record::Record;
use super::standing::{NodePhase, Standing};

/// Ends nodes that need no agent.
#[derive(Debug)]
pub(super) struct AgentlessNodes<'a> {
    pub(super) record: &'a mut Record,
    /// Nodes that this lead has begun, by their position.
    pub(super) nodes: &'a mut BTreeMap<usize, NodePhase>,
    pub(super) planted: LeadBugs,
}

impl AgentlessNodes<'_> {
    fn standing(&self) -> Standing<'_> {
        Standing {
            job: &self.record.job,
            nodes: self.nodes,
            planted: self.planted,
        }
    }

    pub(super) fn skip(&mut self, index: usize, node: &PlanNode, detail: String) -> bool {
        self.nodes.insert(index, NodePhase::Launched);
        self.record.release_node(index);
        self.record.emit(JobEvent::NodeSkipped {
            node: node.id.clone(),
            detail,
        });
        true
    }

    /// Ends a node that can never begin.
    pub(super) fn break_node(&mut self, index: usize, node: &PlanNode) {
        self.nodes.insert(index, NodePhase::Broken);
        let state = &self.record.job.nodes[index];
        if !state.expanded || state.stale {
            // What there is stays, for the day on which its ground stands again.
            let items = self.standing().items_before(index);
            self.record.emit(JobEvent::NodeExpanded {
                node: node.id.clone(),
                items,
            });
        }
        for task_id in self.standing().open_tasks(index) {
            // An agent that died before its ground did may have left a reservation.
            self.record.release_all(task_id);
            self.record.emit(JobEvent::TaskFailed {
                task_id,
                reason: ReasonCode::DependencyFailed,
                detail: format!("a task that `{}` depends on did not succeed", node.id),
            });
        }
    }

    /// Fails a map that has no list, in the name of the only task that it will have.
    pub(super) fn launch_without_list(&mut self, index: usize, node: &PlanNode, detail: &str) -> bool {
        self.nodes.insert(index, NodePhase::Launched);
        self.record.emit(JobEvent::NodeExpanded {
            node: node.id.clone(),
            items: vec![Arc::new(Item::written("its list"))],
        });
        for task_id in self.standing().open_tasks(index) {
            self.record.emit(JobEvent::TaskFailed {
                task_id,
                reason: ReasonCode::ContractViolation,
                detail: detail.to_owned(),
            });
        }
        true
    }

    /// Has the task of a node ask a person.
    pub(super) fn ask(&mut self, index: usize, node: &PlanNode, wording: Option<&Wording>) -> bool {
        self.nodes.insert(index, NodePhase::Launched);
        for task_id in self.standing().open_tasks(index) {
            questions::ask(self.record, task_id, node, wording.cloned().map(Box::new));
        }
        true
    }

    /// Ends a node that needs no agent. What one of its dependencies alone has made is what a join makes.
    pub(super) fn launch_join(&mut self, index: usize, node: &PlanNode) -> bool {
        let deps = self.standing().dep_indexes(index).into_iter();
        let mut makers = deps.filter(|dep| {
            self.standing()
                .plan_node(*dep)
                .is_some_and(|dep| dep.kind != NodeKind::List && !node.after.contains(&dep.id))
        });
        let job = &self.record.job;
        let output = match node.kind {
            NodeKind::Subplan => outputs_for(job, node, makers.next_back()).pop(),
            NodeKind::Join => match *outputs_for(job, node, makers) {
                [output] => Some(output),
                _ => None,
            },
            _ => None,
        };
        self.nodes.insert(index, NodePhase::Launched);
        for task_id in self.standing().open_tasks(index) {
            self.record.emit(JobEvent::TaskStarted { task_id, attempt: 1 });
            self.record.emit(JobEvent::TaskSucceeded {
                task_id,
                output,
                reused: None,
                memo: None,
            });
        }
        true
    }
}
