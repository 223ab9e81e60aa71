//! The budget of one job: the spending of its tasks, and the reservations of steps in flight.
//!
//! A step's worst case is reserved before it runs. Afterwards its actual cost is committed and the rest is
//! released. In the job and in each task, `committed + reserved <= limit` always holds (invariant I8), unless
//! costs that were already incurred exceed the limit. That excess is tracked. It arises if a provider does
//! not enforce the output limit ([`BudgetLedger::overrun`]), or if journaled amounts are booked after the
//! limits were lowered.
//!
//! A reservation belongs to a step rather than an attempt, so the next attempt at an unfinished step reuses it.
//! Reservations are not RAII guards, because a crash would drop them, and their purpose is to survive crashes. If an
//! agent or its process dies after a request was sent, the step may already have been billed, so the next attempt
//! reserves its cost again ([`BudgetLedger::charge_lost_call`]).

mod account;

use std::collections::BTreeMap;

use account::BudgetAccount;
use anthill_contracts::id::{StepId, TaskId};
use anthill_contracts::job::budget::{Amount, BudgetLimits, Dimension};
use serde::{Deserialize, Serialize};

/// The limits, spending and reservations of a job and its tasks.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BudgetLedger {
    job: BudgetAccount,
    tasks: BTreeMap<TaskId, BudgetAccount>,
    held: BTreeMap<StepId, OpenReservation>,
    /// The amount charged to the job but to no task.
    taskless: Amount,
    overrun: Amount,
}

/// A step's reservation.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct OpenReservation {
    task_id: TaskId,
    amount: Amount,
    /// Whether the model request has been sent, so that the amount may already be spent.
    #[serde(default)]
    is_asked: bool,
}

/// The result of a successful reservation. Only [`ReserveOutcome::Unchanged`] needs no new journal event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReserveOutcome {
    /// A new reservation was made.
    Created,
    /// The step's smaller reservation was raised to this amount.
    Raised(Amount),
    /// The step's existing reservation already suffices.
    Unchanged,
}

/// The error when an amount would exceed a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the budget of the {owner} does not have enough {dimension} left")]
pub struct BudgetExceeded {
    pub dimension: Dimension,
    pub owner: LimitOwner,
}

/// The scope of a limit. The job's limit is checked before the task's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitOwner {
    Job,
    Task,
}

impl std::fmt::Display for LimitOwner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Job => "job",
            Self::Task => "task",
        })
    }
}

/// A violated ledger invariant, which always indicates a bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LedgerInvariantError {
    /// The job exceeds a limit, and incurred costs such as overruns do not account for all of the excess.
    #[error("the job is above its limit of {0}")]
    JobAboveLimit(Dimension),
    /// A task exceeds a limit, and incurred costs such as overruns do not account for all of the excess.
    #[error("{0} is above its limit of {1}")]
    TaskAboveLimit(TaskId, Dimension),
    /// The job's reserved total differs from the sum of its steps' reservations.
    #[error("the job's reserved amount does not match the reservations of its steps")]
    JobReserved,
    /// A task's reserved total differs from the sum of its steps' reservations.
    #[error("the reserved amount of {0} does not match the reservations of its steps")]
    TaskReserved(TaskId),
    /// The job's committed total differs from the sum of its tasks' and its own charges.
    #[error("the job's committed amount does not match the sum of its tasks and its own charges")]
    JobCommitted,
}

impl BudgetLedger {
    /// Creates an empty ledger for a job with these limits.
    pub fn new(limits: BudgetLimits) -> Self {
        Self {
            job: BudgetAccount::new(limits),
            tasks: BTreeMap::new(),
            held: BTreeMap::new(),
            taskless: Amount::ZERO,
            overrun: Amount::ZERO,
        }
    }

    /// Raises the job's limits to `limits`. Missing or lower values are ignored, and unlimited dimensions stay
    /// unlimited.
    pub fn raise_limits(&mut self, limits: BudgetLimits) {
        let raised = account::raised_limits(self.job.limits(), &limits);
        self.job.set_limits(raised);
    }

    /// Returns the job's limits.
    pub fn limits(&self) -> BudgetLimits {
        *self.job.limits()
    }

    /// Replaces the job's limits, even with lower ones.
    pub fn replace_limits(&mut self, limits: BudgetLimits) {
        self.job.set_limits(limits);
    }

    /// Sets a task's own limits, replacing any earlier ones. Without this call, a task is subject only to the job's limits.
    pub fn open_task(&mut self, task_id: TaskId, limits: BudgetLimits) {
        self.task_account(task_id).set_limits(limits);
    }

    /// Reserves a step's worst case in both the job and the task. On error, nothing changes.
    ///
    /// If the step already has a reservation, only the increase is checked and reserved.
    ///
    /// # Panics
    /// Panics if the step has a reservation under another task. Step ids are derived from their task's id.
    pub fn reserve(
        &mut self,
        task_id: TaskId,
        step_id: StepId,
        amount: Amount,
    ) -> Result<ReserveOutcome, BudgetExceeded> {
        let Some(kept) = self.reservation(task_id, step_id) else {
            self.reserve_extra(task_id, step_id, amount, amount)?;
            return Ok(ReserveOutcome::Created);
        };
        let missing = amount.minus(kept);
        if missing.is_zero() {
            return Ok(ReserveOutcome::Unchanged);
        }
        let whole = kept.plus(missing);
        self.reserve_extra(task_id, step_id, missing, whole)?;
        Ok(ReserveOutcome::Raised(whole))
    }

    /// Restores a journaled reservation regardless of the current limits, because a provider may already have been
    /// called. If the step has a reservation, the larger amount in each dimension applies.
    ///
    /// # Panics
    /// See [`BudgetLedger::reserve`].
    pub fn restore_reservation(&mut self, task_id: TaskId, step_id: StepId, amount: Amount) {
        let kept = self.reservation(task_id, step_id).unwrap_or(Amount::ZERO);
        // Cap the amount so that the sum cannot saturate, or it could not be released exactly.
        let missing = account::min_amount(amount.minus(kept), account::headroom(self.job.reserved()));
        self.job.restore_reservation(missing);
        self.task_account(task_id).restore_reservation(missing);
        self.store_reservation(task_id, step_id, kept.plus(missing));
    }

    /// Commits a step's actual cost and releases the rest of its reservation. Any excess is also committed, and
    /// recorded as overrun. Does nothing if the step has no reservation.
    pub fn settle(&mut self, step_id: StepId, actual: Amount) {
        let Some(OpenReservation { task_id, amount, .. }) = self.held.remove(&step_id) else {
            return;
        };
        self.overrun = self.overrun.plus(actual.minus(amount));
        self.job.settle(amount, actual);
        self.task_account(task_id).settle(amount, actual);
    }

    /// Records that a step's model request is being sent, so its reservation may be spent from now on.
    pub fn mark_sent(&mut self, step_id: StepId) {
        if let Some(held) = self.held.get_mut(&step_id) {
            held.is_asked = true;
        }
    }

    /// Whether a step's model request was sent and its outcome is still unknown.
    pub fn is_sent(&self, step_id: StepId) -> bool {
        self.held.get(&step_id).is_some_and(|held| held.is_asked)
    }

    /// Commits the possible cost of a step whose outcome is unknown. The step keeps the rest of its reservation, and
    /// must reserve this amount again when it is retried. Does nothing if the step has no reservation.
    pub fn charge_lost_call(&mut self, step_id: StepId, cost: Amount) {
        let Some(held) = self.held.get_mut(&step_id) else {
            return;
        };
        let task_id = held.task_id;
        let lost = account::min_amount(held.amount, cost);
        held.amount = held.amount.minus(lost);
        held.is_asked = false;
        self.job.settle(lost, cost);
        self.task_account(task_id).settle(lost, cost);
    }

    /// Releases a step's unused reservation, if it has one.
    pub fn release(&mut self, step_id: StepId) {
        let Some(OpenReservation { task_id, amount, .. }) = self.held.remove(&step_id) else {
            return;
        };
        self.job.release(amount);
        self.task_account(task_id).release(amount);
    }

    /// Commits a cost without a reservation, such as the start of an agent. On error, nothing changes.
    pub fn charge(&mut self, task_id: Option<TaskId>, amount: Amount) -> Result<(), BudgetExceeded> {
        self.check_affordable(task_id, &amount)?;
        self.job.commit(amount);
        match task_id {
            Some(task_id) => self.task_account(task_id).commit(amount),
            None => self.taskless = self.taskless.plus(amount),
        }
        Ok(())
    }

    /// Commits an incurred cost regardless of the limits, such as the wall time of an earlier run.
    pub fn charge_unchecked(&mut self, amount: Amount) {
        self.job.commit_unchecked(amount);
        self.taskless = self.taskless.plus(amount);
    }

    /// Returns the job's total spending.
    pub fn committed(&self) -> Amount {
        self.job.committed()
    }

    /// Returns the total reserved for steps in flight.
    pub fn reserved(&self) -> Amount {
        self.job.reserved()
    }

    /// Returns a task's total spending.
    pub fn task_committed(&self, task_id: TaskId) -> Amount {
        self.tasks
            .get(&task_id)
            .map_or(Amount::ZERO, BudgetAccount::committed)
    }

    /// Returns the total reserved for a task's steps in flight.
    pub fn task_reserved(&self, task_id: TaskId) -> Amount {
        self.tasks
            .get(&task_id)
            .map_or(Amount::ZERO, BudgetAccount::reserved)
    }

    /// Returns the total by which actual costs exceeded their reservations.
    pub const fn overrun(&self) -> Amount {
        self.overrun
    }

    /// Returns all open reservations, ordered by step id.
    pub fn open_reservations(&self) -> impl Iterator<Item = (TaskId, StepId, Amount)> + '_ {
        self.held
            .iter()
            .map(|(step_id, held)| (held.task_id, *step_id, held.amount))
    }

    /// Whether a step has a reservation.
    pub fn has_reservation(&self, step_id: StepId) -> bool {
        self.held.contains_key(&step_id)
    }

    /// Returns the amount that is reserved for a step.
    pub fn reserved_for(&self, step_id: StepId) -> Amount {
        self.held.get(&step_id).map_or(Amount::ZERO, |held| held.amount)
    }

    /// Whether at least `amount` is reserved for a step.
    pub fn covers(&self, step_id: StepId, amount: Amount) -> bool {
        let held = self.held.get(&step_id);
        held.is_some_and(|held| amount.minus(held.amount).is_zero())
    }

    /// Returns the job's remaining budget in one dimension, or `None` if it is unlimited.
    pub fn remaining(&self, dimension: Dimension) -> Option<u64> {
        self.job.left(dimension)
    }

    /// Returns a task's remaining budget in one dimension, or `None` if the task has no such limit of its own.
    pub fn task_remaining(&self, task_id: TaskId, dimension: Dimension) -> Option<u64> {
        self.tasks.get(&task_id)?.left(dimension)
    }

    /// Checks the invariants: no scope exceeds a limit by more than incurred costs explain, and the reserved and
    /// committed totals match their parts.
    pub fn check_invariants(&self) -> Result<(), LedgerInvariantError> {
        if let Some(dimension) = self.job.unexplained_excess() {
            return Err(LedgerInvariantError::JobAboveLimit(dimension));
        }
        let mut held = BTreeMap::<TaskId, Amount>::new();
        for (task_id, _, amount) in self.open_reservations() {
            let sum = held.entry(task_id).or_default();
            *sum = sum.plus(amount);
        }
        let mut committed = self.taskless;
        for (task_id, account) in &self.tasks {
            if let Some(dimension) = account.unexplained_excess() {
                return Err(LedgerInvariantError::TaskAboveLimit(*task_id, dimension));
            }
            if account.reserved() != held.get(task_id).copied().unwrap_or_default() {
                return Err(LedgerInvariantError::TaskReserved(*task_id));
            }
            committed = committed.plus(account.committed());
        }
        if self.job.reserved() != held.into_values().fold(Amount::ZERO, Amount::plus) {
            return Err(LedgerInvariantError::JobReserved);
        }
        if self.job.committed() != committed {
            return Err(LedgerInvariantError::JobCommitted);
        }
        Ok(())
    }

    /// Returns a step's reserved amount. Panics if it belongs to another task.
    fn reservation(&self, task_id: TaskId, step_id: StepId) -> Option<Amount> {
        let held = self.held.get(&step_id)?;
        assert_eq!(held.task_id, task_id, "a step belongs to one task");
        Some(held.amount)
    }

    /// Reserves `extra` in the job and the task, bringing the step's reservation to `whole`.
    fn reserve_extra(
        &mut self,
        task_id: TaskId,
        step_id: StepId,
        extra: Amount,
        whole: Amount,
    ) -> Result<(), BudgetExceeded> {
        self.check_affordable(Some(task_id), &extra)?;
        self.job.reserve(extra);
        self.task_account(task_id).reserve(extra);
        self.store_reservation(task_id, step_id, whole);
        Ok(())
    }

    /// Stores a step's reservation, and marks its request as not yet sent.
    fn store_reservation(&mut self, task_id: TaskId, step_id: StepId, amount: Amount) {
        let held = OpenReservation {
            task_id,
            amount,
            is_asked: false,
        };
        self.held.insert(step_id, held);
    }

    /// Checks that both the job and the task can afford `wish`.
    fn check_affordable(&self, task_id: Option<TaskId>, wish: &Amount) -> Result<(), BudgetExceeded> {
        let refuse = |owner| move |dimension| Err(BudgetExceeded { dimension, owner });
        self.job
            .insufficient_dimension(wish)
            .map_or(Ok(()), refuse(LimitOwner::Job))?;
        task_id
            .and_then(|task_id| self.tasks.get(&task_id))
            .and_then(|account| account.insufficient_dimension(wish))
            .map_or(Ok(()), refuse(LimitOwner::Task))
    }

    /// Returns a task's account, creating one without limits if necessary.
    fn task_account(&mut self, task_id: TaskId) -> &mut BudgetAccount {
        self.tasks.entry(task_id).or_default()
    }
}

#[cfg(test)]
mod tests;
