//! Cancellation of attempts and subtasks while the job continues.
//!
//! An in-flight model call costs money even if its result is no longer needed. If it ends within a grace period, it is
//! charged at its actual cost. Otherwise it is charged at its reservation.

use anthill_actors::agent::{AgentEvent, AgentKey};
use anthill_contracts::id::TaskId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::PlanPatch;

use super::messages::LeadStep;
use super::parts::{PARTS_AUTHOR, tasks_of, with_subtasks};
use super::phases::TaskPhase;
use super::{Bugs, Lead};

impl<B: Bugs> Lead<B> {
    /// Drops the given plan nodes and their open subtasks, stops their agents, and releases their reservations.
    pub(super) fn cancel_parts(&mut self, nodes: Vec<usize>, grace_ms: u64, reason: &str) {
        if nodes.is_empty() {
            return;
        }
        let job = &self.record.job;
        let mut nodes = with_subtasks(job, nodes);
        nodes.retain(|index| !job.nodes[*index].is_complete() || job.nodes[*index].is_outdated());
        if nodes.is_empty() {
            return;
        }
        let tasks = tasks_of(job, &nodes);
        let drop = nodes
            .iter()
            .filter_map(|index| Some(self.standing().plan_node(*index)?.id.clone()))
            .collect();
        self.record.emit(JobEvent::PlanPatched {
            version: self.standing().next_version(),
            patch: PlanPatch {
                drop,
                ..PlanPatch::default()
            },
            author: PARTS_AUTHOR.to_owned(),
            reason: reason.to_owned(),
        });
        for task_id in tasks {
            if grace_ms > 0 && self.is_asking(task_id) {
                self.leftovers.insert(task_id);
                self.record.hold(LeadStep::ArmBackoff {
                    task_id,
                    wait_ms: grace_ms,
                });
            } else {
                self.dismiss(task_id);
            }
        }
    }

    fn is_asking(&self, task_id: TaskId) -> bool {
        let ledger = &self.record.job.ledger;
        let works = matches!(self.phases.of(task_id), Some(TaskPhase::Working(_)));
        works
            && ledger
                .outstanding()
                .any(|(owner, step_id, _)| owner == task_id && ledger.is_asked(step_id))
    }

    /// Stops a cancelled task's agent, and charges the calls that it will never report.
    pub(super) fn dismiss(&mut self, task_id: TaskId) {
        self.leftovers.remove(&task_id);
        self.record.book_lost(Some(task_id));
        if !self.bugs.planted().keeps_cancelled_budget {
            self.record.release_all(task_id);
        }
        if let Some(phase) = self.phases.of(task_id) {
            self.phases.leave(task_id, phase);
            if let TaskPhase::Working(key) = phase {
                self.effects.after_stops.remove(&key);
                self.record.hold(LeadStep::StopAgent(key));
            }
        }
    }

    /// Handles a report from a cancelled task's agent. Only the outcome of its model call matters.
    pub(super) fn on_leftover(&mut self, from: AgentKey, news: AgentEvent) {
        match news {
            AgentEvent::Lowered(step_id, amount) => self.record.lower(from.task_id, step_id, amount),
            AgentEvent::StepTaken { step, bodies, .. } => drop(self.on_step_taken(from, *step, bodies, None)),
            news if news.is_final() => self.record.release_all(from.task_id),
            _ => {}
        }
        if !self.is_asking(from.task_id) {
            self.dismiss(from.task_id);
        }
    }

    /// Releases the reservations that an earlier lead left open for cancelled tasks.
    pub(super) fn release_cancelled(&mut self) {
        for index in 0..self.record.job.nodes.len() {
            if self.record.job.nodes[index].is_dropped() {
                self.record.release_node(index);
            }
        }
    }
}
