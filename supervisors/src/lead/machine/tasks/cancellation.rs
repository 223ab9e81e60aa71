//! Cancellation of attempts and subtasks while the job continues.
//!
//! An in-flight model call costs money even if its result is no longer needed. If it ends within a grace period, it is
//! charged at its actual cost. Otherwise it is charged at its reservation.

use anthill_actors::agent::{AgentEvent, AgentKey};
use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::PlanPatch;

use super::phases::TaskPhase;
use crate::lead::machine::messages::LeadAction;
use crate::lead::machine::plan::parts::{PARTS_AUTHOR, node_tasks, with_subtasks};
use crate::lead::machine::{Lead, MutantConfig};

impl<B: MutantConfig> Lead<B> {
    /// Drops the given plan nodes and their open subtasks, stops their agents, and releases their reservations.
    pub(crate) fn cancel_parts(&mut self, nodes: Vec<usize>, grace_ms: u64, reason: &str) {
        if nodes.is_empty() {
            return;
        }
        let job = &self.journal.job;
        let mut nodes = with_subtasks(job, nodes);
        nodes.retain(|index| !job.nodes[*index].is_complete() || job.nodes[*index].is_outdated());
        if nodes.is_empty() {
            return;
        }
        let tasks = node_tasks(job, &nodes);
        let drop = nodes
            .iter()
            .filter_map(|index| Some(self.progress().plan_node(*index)?.id.clone()))
            .collect();
        self.journal.emit(JobEvent::PlanPatched {
            version: self.progress().next_version(),
            patch: PlanPatch {
                drop,
                ..PlanPatch::default()
            },
            author: PARTS_AUTHOR.to_owned(),
            reason: reason.to_owned(),
        });
        for task_id in tasks {
            if grace_ms > 0 && self.has_model_call_in_flight(task_id) {
                self.draining_tasks.insert(task_id);
                self.journal.defer(LeadAction::ArmBackoff {
                    task_id,
                    wait_ms: grace_ms,
                });
            } else {
                self.stop_cancelled_task(task_id);
            }
        }
    }

    fn has_model_call_in_flight(&self, task_id: TaskId) -> bool {
        let ledger = &self.journal.job.ledger;
        let works = matches!(self.phases.get(task_id), Some(TaskPhase::Working(_)));
        works
            && ledger
                .open_reservations()
                .any(|(owner, step_id, _)| owner == task_id && ledger.is_sent(step_id))
    }

    /// Stops a cancelled task's agent, and charges the calls that it will never report.
    pub(crate) fn stop_cancelled_task(&mut self, task_id: TaskId) {
        self.draining_tasks.remove(&task_id);
        self.journal.charge_lost_calls(Some(task_id));
        if !self.mutants.enabled().keeps_cancelled_budget {
            self.journal.release_task(task_id);
        }
        if let Some(phase) = self.phases.get(task_id) {
            self.phases.leave(task_id, phase);
            if let TaskPhase::Working(key) = phase {
                self.effects.after_stops.remove(&key);
                self.journal.defer(LeadAction::StopAgent(key));
            }
        }
    }

    /// Handles a report from a cancelled task's agent. Only the outcome of its model call matters.
    pub(crate) fn on_draining_report(&mut self, from: AgentKey, news: AgentEvent) {
        match news {
            AgentEvent::ReservationLowered(step_id, amount) => {
                self.journal.lower_reservation(from.task_id, step_id, amount);
            }
            AgentEvent::StepTaken { step, blobs, .. } => drop(self.on_step_taken(from, *step, blobs, None)),
            news if news.is_final() => self.journal.release_task(from.task_id),
            _ => {}
        }
        if !self.has_model_call_in_flight(from.task_id) {
            self.stop_cancelled_task(from.task_id);
        }
    }

    /// Releases the reservations that an earlier lead left open for cancelled tasks.
    pub(crate) fn release_cancelled(&mut self) {
        for index in 0..self.journal.job.nodes.len() {
            if self.journal.job.nodes[index].is_dropped() {
                self.journal.release_node(index);
            }
        }
    }
}
