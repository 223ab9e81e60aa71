//! Plan nodes that need no agent: skipped nodes, nodes whose dependencies failed, questions for a person, and joins.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::job::event::{JobEvent, RenderedQuestion};
use anthill_contracts::job::plan::{MapItem, NodeKind, PlanNode};
use anthill_contracts::job::task::ReasonCode;

use super::plan_progress::{NodePhase, PlanProgress};
use crate::lead::machine::journal::buffer::JournalBuffer;
use crate::lead::machine::mutants::LeadMutants;
use crate::lead::machine::tasks::questions;
use crate::lead::machine::teams::changes::outputs_for;

/// Runs plan nodes that need no agent.
#[derive(Debug)]
pub(crate) struct AgentlessNodes<'a> {
    pub(crate) journal: &'a mut JournalBuffer,
    /// The phase of each plan node that this lead has started, by index.
    pub(crate) nodes: &'a mut BTreeMap<usize, NodePhase>,
    pub(crate) mutants: LeadMutants,
}

impl AgentlessNodes<'_> {
    fn progress(&self) -> PlanProgress<'_> {
        PlanProgress {
            job: &self.journal.job,
            nodes: self.nodes,
            mutants: self.mutants,
        }
    }

    pub(crate) fn skip(&mut self, index: usize, node: &PlanNode, detail: String) -> bool {
        self.nodes.insert(index, NodePhase::Launched);
        self.journal.release_node(index);
        self.journal.emit(JobEvent::NodeSkipped {
            node: node.id.clone(),
            detail,
        });
        true
    }

    /// Fails the tasks of a node that can never start, because a dependency did not succeed.
    pub(crate) fn fail_for_dependency(&mut self, index: usize, node: &PlanNode) {
        self.nodes.insert(index, NodePhase::DependencyFailed);
        let state = &self.journal.job.nodes[index];
        if !state.expanded || state.stale {
            // Keep the existing items, in case the dependencies succeed later.
            let items = self.progress().existing_items(index);
            self.journal.emit(JobEvent::NodeExpanded {
                node: node.id.clone(),
                items,
            });
        }
        for task_id in self.progress().open_tasks(index) {
            // An agent that crashed before the dependency failed may have left a reservation.
            self.journal.release_task(task_id);
            self.journal.emit(JobEvent::TaskFailed {
                task_id,
                reason: ReasonCode::DependencyFailed,
                detail: format!("a task that `{}` depends on did not succeed", node.id),
            });
        }
    }

    /// Fails a `map` node that has no input list, by giving it a single failed task.
    pub(crate) fn fail_without_list(&mut self, index: usize, node: &PlanNode, detail: &str) -> bool {
        self.nodes.insert(index, NodePhase::Launched);
        self.journal.emit(JobEvent::NodeExpanded {
            node: node.id.clone(),
            items: vec![Arc::new(MapItem::inline("its list"))],
        });
        for task_id in self.progress().open_tasks(index) {
            self.journal.emit(JobEvent::TaskFailed {
                task_id,
                reason: ReasonCode::ContractViolation,
                detail: detail.to_owned(),
            });
        }
        true
    }

    /// Launches an `ask` node, whose task puts a question to a person.
    pub(crate) fn launch_question(
        &mut self,
        index: usize,
        node: &PlanNode,
        question: Option<&RenderedQuestion>,
    ) -> bool {
        self.nodes.insert(index, NodePhase::Launched);
        for task_id in self.progress().open_tasks(index) {
            questions::ask_person(self.journal, task_id, node, question.cloned().map(Box::new));
        }
        true
    }

    /// Completes a node that needs no agent. A subplan's output is that of its last dependency. A join has an output
    /// only if its dependencies produced exactly one.
    pub(crate) fn launch_join(&mut self, index: usize, node: &PlanNode) -> bool {
        let deps = self.progress().dep_indexes(index).into_iter();
        let mut makers = deps.filter(|dep| {
            self.progress()
                .plan_node(*dep)
                .is_some_and(|dep| dep.kind != NodeKind::List && !node.after.contains(&dep.id))
        });
        let job = &self.journal.job;
        let output = match node.kind {
            NodeKind::Subplan => outputs_for(job, node, makers.next_back()).pop(),
            NodeKind::Join => match *outputs_for(job, node, makers) {
                [output] => Some(output),
                _ => None,
            },
            _ => None,
        };
        self.nodes.insert(index, NodePhase::Launched);
        for task_id in self.progress().open_tasks(index) {
            self.journal.emit(JobEvent::TaskStarted { task_id, attempt: 1 });
            self.journal.emit(JobEvent::TaskSucceeded {
                task_id,
                output,
                reused: None,
                memo: None,
            });
        }
        true
    }
}
