//! Independent budget accounting: sums the amounts that the journal records as reserved, spent and released.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::id::{StepId, TaskId};
use anthill_contracts::job::budget::{Amount, BudgetLimits, Dimension};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::JobState;
use anthill_contracts::job::step::{StepKind, StepRecord};
use anthill_contracts::job::task::ReasonCode;

use crate::oracle::{Breach, ensure};
use crate::scenario::STEP_WORST;

const INVARIANT: &str = "I8 budget";

/// The books.
#[derive(Debug, Default)]
pub(crate) struct Books {
    limits: BudgetLimits,
    spent: Amount,
    spent_by: BTreeMap<TaskId, Amount>,
    held: BTreeMap<StepId, (TaskId, Amount)>,
    reserved_ever: BTreeSet<StepId>,
    /// Steps whose models were asked, and of whose ends nothing is on record.
    open: BTreeSet<StepId>,
    /// How often the model of each step was asked.
    asked: BTreeMap<StepId, u32>,
}

impl Books {
    /// Whether a step's reservation was ever on record.
    pub(crate) fn was_reserved(&self, step_id: StepId) -> bool {
        self.reserved_ever.contains(&step_id)
    }

    /// How often it is on record that the model of a step was asked.
    pub(crate) fn times_asked(&self, step_id: StepId) -> u32 {
        self.asked.get(&step_id).copied().unwrap_or_default()
    }

    /// Whether the model of a step was asked, and nothing is on record of its end.
    pub(crate) fn is_open(&self, step_id: StepId) -> bool {
        self.open.contains(&step_id)
    }

    /// Whether money is set aside for a task.
    pub(crate) fn holds_for(&self, task_id: TaskId) -> bool {
        self.held.values().any(|(owner, _)| *owner == task_id)
    }

    /// What is set aside.
    pub(crate) fn held(&self) -> Amount {
        self.held
            .values()
            .fold(Amount::ZERO, |sum, (_, amount)| sum.plus(*amount))
    }

    /// Enters an event; `job` is the state before it.
    pub(crate) fn take(&mut self, event: &JobEvent, job: &JobState) -> Result<(), Breach> {
        match event {
            JobEvent::JobSubmitted { spec } => self.limits = spec.budget,
            JobEvent::BudgetToppedUp { limits } => self.limits = raised(self.limits, *limits),
            JobEvent::TaskStarted { task_id, .. } => {
                let planning = *task_id == TaskId::planning(job.job_id);
                if planning || job.has_agent(*task_id) {
                    self.spent.agents += 1;
                }
                return self.stays_below();
            }
            JobEvent::BudgetReserved {
                task_id,
                step_id,
                amount,
            } => {
                let (owner, kept) = self
                    .held
                    .get(step_id)
                    .copied()
                    .unwrap_or((*task_id, Amount::ZERO));
                ensure(owner == *task_id, INVARIANT, || {
                    format!("{step_id} has two owners")
                })?;
                self.held.insert(*step_id, (owner, kept.plus(amount.minus(kept))));
                self.reserved_ever.insert(*step_id);
                self.stays_below()?;
                return self.task_stays_below(*task_id, job);
            }
            JobEvent::StepAsked { step_id, .. } => self.ask(*step_id)?,
            JobEvent::BudgetReleased { step_id, .. } => {
                self.open.remove(step_id);
                let held = self.held.remove(step_id);
                ensure(held.is_some(), INVARIANT, || {
                    format!("{step_id} gave back what it did not have")
                })?;
            }
            JobEvent::StepLost {
                task_id,
                step_id,
                cost,
            } => self.lose(*task_id, *step_id, *cost)?,
            JobEvent::StepRecorded { task_id, step } => self.settle(*task_id, step)?,
            JobEvent::BudgetExhausted { dimension, .. } => return self.is_used_up(None, *dimension, job),
            JobEvent::TaskFailed {
                task_id,
                reason: ReasonCode::BudgetExhausted(dimension),
                ..
            } => {
                return self.is_used_up(Some(*task_id), *dimension, job);
            }
            _ => {}
        }
        Ok(())
    }

    /// A model is asked: its step is paid for, and so is each earlier time.
    fn ask(&mut self, step_id: StepId) -> Result<(), Breach> {
        let is_paid = self.held.contains_key(&step_id) && self.open.insert(step_id);
        *self.asked.entry(step_id).or_default() += 1;
        ensure(is_paid, INVARIANT, || {
            format!("{step_id} is asked without money of its own")
        })
    }

    /// Nothing more will be heard of a step whose model was asked.
    fn lose(&mut self, task_id: TaskId, step_id: StepId, cost: Amount) -> Result<(), Breach> {
        ensure(self.open.remove(&step_id), INVARIANT, || {
            format!("{step_id} is lost and was never asked")
        })?;
        let held = self.held.get_mut(&step_id).map(|(_, amount)| amount);
        let covering = held.filter(|amount| cost.minus(**amount).is_zero());
        let Some(amount) = covering else {
            return Err(Breach::new(
                INVARIANT,
                format!("{step_id} lost {cost:?} beyond what it held"),
            ));
        };
        *amount = amount.minus(cost);
        self.spend(task_id, cost);
        Ok(())
    }

    fn settle(&mut self, task_id: TaskId, step: &StepRecord) -> Result<(), Breach> {
        let was_asked = self.open.remove(&step.step_id);
        let asks = matches!(step.kind, StepKind::Model { .. });
        ensure(was_asked == asks, INVARIANT, || {
            format!(
                "a model was asked for {}: {was_asked}, and its record says {:?}",
                step.step_id, step.kind
            )
        })?;
        let held = self.held.remove(&step.step_id).map(|(_, amount)| amount);
        let covered = held.is_some_and(|amount| step.cost.minus(amount).is_zero());
        ensure(covered, INVARIANT, || {
            format!("{} cost more than {held:?}", step.step_id)
        })?;
        self.spend(task_id, step.cost);
        Ok(())
    }

    fn spend(&mut self, task_id: TaskId, cost: Amount) {
        self.spent = self.spent.plus(cost);
        let own = self.spent_by.entry(task_id).or_default();
        *own = own.plus(cost);
    }

    /// No limit is passed, ever. Wall time is a fact and not a wish; it is left out.
    fn stays_below(&self) -> Result<(), Breach> {
        let total = self.spent.plus(self.held());
        let passed = self.limits.exceeded_by(&total);
        ensure(passed.is_none(), INVARIANT, || {
            format!("{passed:?} is above its limit: {total:?}")
        })
    }

    /// No task passes the limits of its own either.
    fn task_stays_below(&self, task_id: TaskId, job: &JobState) -> Result<(), Breach> {
        let own = self.held.values().filter(|(owner, _)| *owner == task_id);
        let held = own.fold(Amount::ZERO, |sum, (_, amount)| sum.plus(*amount));
        let passed = Dimension::ALL.into_iter().find(|dimension| {
            let left = self.left_for(task_id, *dimension, job);
            left.is_some_and(|left| held.get(*dimension) > left)
        });
        ensure(passed.is_none(), INVARIANT, || {
            format!("{passed:?} is above the limit of {task_id}, which holds {held:?}")
        })
    }

    /// A refusal is honest: a wish that may have been made does not fit.
    fn is_used_up(
        &self,
        task_id: Option<TaskId>,
        dimension: Dimension,
        job: &JobState,
    ) -> Result<(), Breach> {
        if dimension == Dimension::Wall {
            return Ok(());
        }
        let worst = STEP_WORST.get(dimension).max(1);
        let left = self.left(dimension);
        let own_left = task_id.and_then(|task_id| self.left_for(task_id, dimension, job));
        let used_up = [left, own_left].into_iter().flatten().any(|left| left < worst);
        ensure(used_up, INVARIANT, || {
            format!("{dimension} was refused with {left:?} left, for {task_id:?}")
        })
    }

    /// What a task has left of its own share, which the job sets for steps and its node for anything.
    fn left_for(&self, task_id: TaskId, dimension: Dimension, job: &JobState) -> Option<u64> {
        let (_, node) = job.node_of(task_id)?;
        let spec = job.spec.as_ref()?;
        let per_task = Some(u64::from(spec.work.steps_per_task_max));
        // A limit that equals the job's is raised with it.
        let of_job = if spec.budget.steps == per_task {
            self.limits.steps
        } else {
            per_task
        };
        let of_job = of_job.filter(|_| dimension == Dimension::Steps);
        let most = node.budget.get(dimension).into_iter().chain(of_job).min()?;
        let spent = self
            .spent_by
            .get(&task_id)
            .map_or(0, |spent| spent.get(dimension));
        let before = job
            .tasks
            .get(&task_id)
            .map_or(0, |task| task.base().spent.get(dimension));
        Some(most.saturating_sub(spent.saturating_sub(before)))
    }

    fn left(&self, dimension: Dimension) -> Option<u64> {
        let taken = self.spent.plus(self.held()).get(dimension);
        self.limits
            .get(dimension)
            .map(|limit| limit.saturating_sub(taken))
    }
}

fn raised(current: BudgetLimits, given: BudgetLimits) -> BudgetLimits {
    fn larger<T: Ord>(current: Option<T>, given: Option<T>) -> Option<T> {
        current.map(|current| given.into_iter().fold(current, T::max))
    }
    BudgetLimits {
        tokens_in: larger(current.tokens_in, given.tokens_in),
        tokens_out: larger(current.tokens_out, given.tokens_out),
        usd: larger(current.usd, given.usd),
        tool_calls: larger(current.tool_calls, given.tool_calls),
        steps: larger(current.steps, given.steps),
        wall: larger(current.wall, given.wall),
        agents: larger(current.agents, given.agents),
        search_steps: larger(current.search_steps, given.search_steps),
    }
}
