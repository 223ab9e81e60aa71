//! What is left of the shares that subplans have of the job's budget, and what may come back of them.

use std::collections::{BTreeSet, VecDeque};

use anthill_actors::agent::{AgentKey, Reservation};
use anthill_contracts::id::{JobId, StepId, TaskId};
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::job::state::{JobState, TaskState};

use super::phases::Phases;
use super::rounds::is_within;
use crate::lead::budgeted_job::BudgetedJob;

/// Whether a subplan has room for a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    Enough,
    /// Not while other steps are under way.
    Later,
    None(Dimension),
}

/// How many more agents a task may start; nothing where it has no share of its own. Agents that crashed or stalled
/// count, and those whose work a larger model has taken over; an attempt that was interrupted is no fault of the task.
pub(super) fn agents_left(job: &JobState, task_id: TaskId) -> Option<u64> {
    let share = job.node_of(task_id).and_then(|(_, node)| node.budget.agents)?;
    let lost = job.tasks.get(&task_id).map_or(0, TaskState::lost_agents);
    Some(share.saturating_sub(lost))
}

/// The budget of a job with who waits for some of it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shares<'a> {
    pub(super) job: &'a BudgetedJob,
    /// Agents that wait for budget, in the order in which they asked.
    pub(super) deferred: &'a VecDeque<(AgentKey, Reservation)>,
    pub(super) phases: &'a Phases,
}

impl Shares<'_> {
    /// Whether a step under way holds some of what is missing, and may cost less: a worst case that is set aside for
    /// others is no budget used up. Steps of agents that wait themselves, or are gone, give nothing back.
    pub(super) fn may_come_back(&self, from: AgentKey, dimension: Dimension) -> bool {
        let waits =
            |agent: &AgentKey| *agent == from || self.deferred.iter().any(|(other, ..)| other == agent);
        let working: BTreeSet<TaskId> = self
            .phases
            .agents()
            .filter(|agent| !waits(agent))
            .map(|agent| agent.task_id)
            .collect();
        self.job.ledger.outstanding().any(|(task_id, _, amount)| {
            amount.get(dimension) > 0
                && (working.contains(&task_id) || JobId::from_bytes(*task_id.as_bytes()).is_child())
        })
    }

    /// Lowers a step to what its task and its subplans have left. Waiting for other steps cannot raise that.
    pub(super) fn fit_own_shares(&self, from: AgentKey, wanted: Reservation) -> Amount {
        let ledger = &self.job.ledger;
        let held = ledger.held_by(wanted.step_id);
        wanted.amount.fit(wanted.floor, |dimension| {
            let of_task = ledger.task_left(from.task_id, dimension);
            let place = self.job.plan.as_ref().zip(self.job.node_of(from.task_id));
            let subplans = place
                .into_iter()
                .flat_map(|(plan, (_, node))| plan.subplans_around(node));
            let of_subplans = subplans.filter_map(|subplan| {
                let limit = subplan.budget.get(dimension)?;
                let (spent, _) = self.committed_within(&subplan.id, from, dimension);
                Some(limit.saturating_sub(spent))
            });
            of_subplans
                .chain(of_task.map(|left| left + held.get(dimension)))
                .min()
        })
    }

    /// Lowers a step to what the job has left.
    pub(super) fn fit_job(&self, wanted: Reservation) -> Amount {
        let ledger = &self.job.ledger;
        let held = ledger.held_by(wanted.step_id);
        let left = |dimension| Some(ledger.left(dimension)? + held.get(dimension));
        wanted.amount.fit(wanted.floor, left)
    }

    /// Whether every subplan of a task may start another agent.
    pub(super) fn may_start_in_subplans(&self, key: AgentKey) -> bool {
        let (Some(plan), Some((_, node))) = (&self.job.plan, self.job.node_of(key.task_id)) else {
            return true;
        };
        plan.subplans_around(node).all(|subplan| {
            let (started, _) = self.committed_within(&subplan.id, key, Dimension::Agents);
            subplan.budget.agents.is_none_or(|limit| started < limit)
        })
    }

    /// Whether the subplans of a task have room for a step beside the task's own open ones.
    pub(super) fn room_beside(&self, from: AgentKey, amount: Amount) -> bool {
        let all = amount.plus(self.job.ledger.task_reserved(from.task_id));
        self.room_in_subplan(from, StepId::beside(from.task_id, 0, 0), all) == Room::Enough
    }

    /// Whether the subplans of a task have room for a step. What other agents have set aside may come back.
    pub(super) fn room_in_subplan(&self, from: AgentKey, step_id: StepId, amount: Amount) -> Room {
        let (Some(plan), Some((_, node))) = (&self.job.plan, self.job.node_of(from.task_id)) else {
            return Room::Enough;
        };
        // While its agent was gone, others may have used the room of a step. A tool call continues, because it may have had its effect.
        if node.within.is_none() || amount.tool_calls > 0 && self.job.ledger.covers(step_id, amount) {
            return Room::Enough;
        }
        let mut room = Room::Enough;
        for subplan in plan.subplans_around(node) {
            for dimension in Dimension::ALL {
                let Some(limit) = subplan.budget.get(dimension) else {
                    continue;
                };
                let (spent, held) = self.committed_within(&subplan.id, from, dimension);
                if spent + amount.get(dimension) > limit {
                    return Room::None(dimension);
                }
                if spent + held + amount.get(dimension) > limit {
                    room = Room::Later;
                }
            }
        }
        room
    }

    /// What the tasks of a subplan have spent on the present work, and what is set aside for steps of agents that work
    /// on it.
    fn committed_within(&self, subplan: &str, from: AgentKey, dimension: Dimension) -> (u64, u64) {
        let Some(plan) = &self.job.plan else { return (0, 0) };
        let belongs = |task_id: &TaskId| {
            let node = self.job.node_of(*task_id);
            node.is_some_and(|(_, node)| is_within(plan, node, subplan))
        };
        let tasks = self.job.tasks.iter().filter(|(task_id, _)| belongs(task_id));
        let spent = tasks.map(|(_, task)| task.spent.get(dimension) - task.base().spent.get(dimension));
        let waits =
            |agent: &AgentKey| *agent == from || self.deferred.iter().any(|(other, ..)| other == agent);
        let works = |task_id: &TaskId| {
            let mut agents = self.phases.agents();
            agents.any(|agent| agent.task_id == *task_id && !waits(&agent))
        };
        let held = self.job.ledger.outstanding();
        let held = held.filter(|(task_id, ..)| belongs(task_id) && works(task_id));
        (
            spent.sum(),
            held.map(|(_, _, amount)| amount.get(dimension)).sum(),
        )
    }
}
