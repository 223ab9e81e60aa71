//! The remaining budgets of subplans, and whether reservations in flight may still free some of them.

use std::collections::{BTreeSet, VecDeque};

use anthill_actors::agent::{AgentKey, Reservation};
use anthill_contracts::id::{JobId, StepId, TaskId};
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::job::state::{JobState, TaskState};

use super::phases::TaskPhases;
use crate::lead::budgeted_job::BudgetedJob;
use crate::lead::machine::plan::rounds::is_within;

/// Whether a step fits the budgets of its subplans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BudgetFit {
    Fits,
    /// The step may fit once other steps in flight have ended.
    Later,
    Exceeds(Dimension),
}

/// Returns how many more agents a task may use, or `None` if its node has no such limit. Agents that crashed, stalled or were
/// replaced by a larger model count as used. An interrupted agent does not count, because that is not the task's fault.
pub(crate) fn agents_left(job: &JobState, task_id: TaskId) -> Option<u64> {
    let share = job.node_of(task_id).and_then(|(_, node)| node.budget.agents)?;
    let lost = job.tasks.get(&task_id).map_or(0, TaskState::lost_agents);
    Some(share.saturating_sub(lost))
}

/// A read-only view of a job's budget and the agents waiting for it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SubplanBudgets<'a> {
    pub(crate) job: &'a BudgetedJob,
    /// Reservations that are waiting for budget, in request order.
    pub(crate) waiters: &'a VecDeque<(AgentKey, Reservation)>,
    pub(crate) phases: &'a TaskPhases,
}

impl SubplanBudgets<'_> {
    /// Whether waiting could free budget in `dimension`. True if a step in flight has reserved some, because the step may
    /// cost less than its worst case. Ignores the steps of agents that are gone or are themselves waiting for budget.
    pub(crate) fn may_be_released(&self, from: AgentKey, dimension: Dimension) -> bool {
        let waits =
            |agent: &AgentKey| *agent == from || self.waiters.iter().any(|(other, ..)| other == agent);
        let working: BTreeSet<TaskId> = self
            .phases
            .agents()
            .filter(|agent| !waits(agent))
            .map(|agent| agent.task_id)
            .collect();
        self.job.ledger.open_reservations().any(|(task_id, _, amount)| {
            amount.get(dimension) > 0
                && (working.contains(&task_id) || JobId::from_bytes(*task_id.as_bytes()).is_child())
        })
    }

    /// Lowers a step's reservation to fit the remaining budgets of its task and subplans. Waiting for other steps would not
    /// help, because these remainders cannot grow.
    pub(crate) fn fit_task_and_subplans(&self, from: AgentKey, wanted: Reservation) -> Amount {
        let ledger = &self.job.ledger;
        let held = ledger.reserved_for(wanted.step_id);
        wanted.amount.fit(wanted.floor, |dimension| {
            let of_task = ledger.task_remaining(from.task_id, dimension);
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

    /// Lowers a step's reservation to fit the job's remaining budget.
    pub(crate) fn fit_job(&self, wanted: Reservation) -> Amount {
        let ledger = &self.job.ledger;
        let held = ledger.reserved_for(wanted.step_id);
        let left = |dimension| Some(ledger.remaining(dimension)? + held.get(dimension));
        wanted.amount.fit(wanted.floor, left)
    }

    /// Whether every subplan around a task may start another agent.
    pub(crate) fn may_start_in_subplans(&self, key: AgentKey) -> bool {
        let (Some(plan), Some((_, node))) = (&self.job.plan, self.job.node_of(key.task_id)) else {
            return true;
        };
        plan.subplans_around(node).all(|subplan| {
            let (started, _) = self.committed_within(&subplan.id, key, Dimension::Agents);
            subplan.budget.agents.is_none_or(|limit| started < limit)
        })
    }

    /// Whether a concurrent step fits the subplans' budgets together with the task's other open steps.
    pub(crate) fn fits_concurrently(&self, from: AgentKey, amount: Amount) -> bool {
        let all = amount.plus(self.job.ledger.task_reserved(from.task_id));
        self.check_subplans(from, StepId::beside(from.task_id, 0, 0), all) == BudgetFit::Fits
    }

    /// Checks a step against the budgets of its task's subplans. Other agents' reservations may still be released.
    pub(crate) fn check_subplans(&self, from: AgentKey, step_id: StepId, amount: Amount) -> BudgetFit {
        let (Some(plan), Some((_, node))) = (&self.job.plan, self.job.node_of(from.task_id)) else {
            return BudgetFit::Fits;
        };
        // While an agent was gone, others may have used the budget reserved for its step, so a reserved step
        // is checked again. A reserved tool call is exempt, because it may already have taken effect.
        if node.within.is_none() || amount.tool_calls > 0 && self.job.ledger.covers(step_id, amount) {
            return BudgetFit::Fits;
        }
        let mut room = BudgetFit::Fits;
        for subplan in plan.subplans_around(node) {
            for dimension in Dimension::ALL {
                let Some(limit) = subplan.budget.get(dimension) else {
                    continue;
                };
                let (spent, held) = self.committed_within(&subplan.id, from, dimension);
                if spent + amount.get(dimension) > limit {
                    return BudgetFit::Exceeds(dimension);
                }
                if spent + held + amount.get(dimension) > limit {
                    room = BudgetFit::Later;
                }
            }
        }
        room
    }

    /// Returns two amounts for a subplan: what its tasks have spent since they were last reopened, and what its running
    /// agents other than `from` have reserved.
    fn committed_within(&self, subplan: &str, from: AgentKey, dimension: Dimension) -> (u64, u64) {
        let Some(plan) = &self.job.plan else { return (0, 0) };
        let belongs = |task_id: &TaskId| {
            let node = self.job.node_of(*task_id);
            node.is_some_and(|(_, node)| is_within(plan, node, subplan))
        };
        let tasks = self.job.tasks.iter().filter(|(task_id, _)| belongs(task_id));
        let spent = tasks.map(|(_, task)| task.spent.get(dimension) - task.base().spent.get(dimension));
        let waits =
            |agent: &AgentKey| *agent == from || self.waiters.iter().any(|(other, ..)| other == agent);
        let works = |task_id: &TaskId| {
            let mut agents = self.phases.agents();
            agents.any(|agent| agent.task_id == *task_id && !waits(&agent))
        };
        let held = self.job.ledger.open_reservations();
        let held = held.filter(|(task_id, ..)| belongs(task_id) && works(task_id));
        (
            spent.sum(),
            held.map(|(_, _, amount)| amount.get(dimension)).sum(),
        )
    }
}
