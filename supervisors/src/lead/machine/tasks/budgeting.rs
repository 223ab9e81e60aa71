//! Budget reservations for steps: granting, queueing and rejecting them, lowering output limits, and pausing at a
//! limit.

use anthill_actors::agent::{AgentCommand, AgentKey, Reservation};
use anthill_contracts::id::{StepId, TaskId};
use anthill_contracts::job::budget::{Amount, Dimension, Usd};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::step::{FAILED_TRIES, StepKind};
use anthill_contracts::job::task::ReasonCode;
use anthill_scheduling::ledger::{BudgetExceeded, LimitOwner};

use super::subplan_budgets::BudgetFit;
use crate::lead::machine::journal::buffer::DeferredAction;
use crate::lead::machine::lifecycle::LeadState;
use crate::lead::machine::messages::LeadAction;
use crate::lead::machine::{Lead, MutantConfig};

impl<B: MutantConfig> Lead<B> {
    pub(crate) fn on_reserve(&mut self, from: AgentKey, wanted: Reservation) {
        let step_id = wanted.step_id;
        self.leave_enclosing_write(from.task_id);
        if let LeadState::Closing(closing) = &self.state {
            let dimension = closing.exhausted_dimension().unwrap_or(Dimension::Steps);
            // If the agent limit is what ran out, running agents may continue, because they are already paid for.
            let works_on = dimension == Dimension::Agents && !self.is_stopping_agents;
            if !works_on || self.reserve(from, wanted, wanted.amount).is_err() {
                self.reject_reservation(from, step_id, dimension);
            }
            return;
        }
        let amount = self.subplan_budgets().fit_task_and_subplans(from, wanted);
        // A step that already has a reservation was granted earlier, so it is not withheld for the next
        // model.
        let is_kept = !self.journal.job.ledger.has_reservation(step_id)
            && self.model_escalation().withholds_steps(from);
        let room = if is_kept {
            BudgetFit::Exceeds(Dimension::Steps)
        } else {
            self.subplan_budgets().check_subplans(from, step_id, amount)
        };
        match room {
            BudgetFit::Fits => {}
            BudgetFit::Later => return self.budget_waiters.push_back((from, wanted)),
            BudgetFit::Exceeds(dimension) => return self.reject_reservation(from, step_id, dimension),
        }
        let mut reserved = self.reserve(from, wanted, amount);
        if reserved.is_err_and(|rejection| !self.may_wait(from, rejection)) {
            let lowered = self.subplan_budgets().fit_job(Reservation { amount, ..wanted });
            reserved = self.reserve(from, wanted, lowered);
        }
        match reserved {
            Ok(()) => {}
            Err(rejection) if self.may_wait(from, rejection) => self.budget_waiters.push_back((from, wanted)),
            Err(BudgetExceeded { dimension, owner }) => {
                self.reject_reservation(from, step_id, dimension);
                if owner == LimitOwner::Job {
                    self.pause_at_limit(Some((from.task_id, wanted.floor.unwrap_or(amount))), dimension);
                }
            }
        }
    }

    /// Reserves budget for a step that only reads the job's documents. If it fits, the agent proceeds at once and the
    /// reservation is written with the next frame. That frame usually records the step too, so the read costs one sync
    /// instead of two.
    pub(crate) fn on_reserve_read(&mut self, from: AgentKey, wanted: Reservation) {
        let events = self.journal.outbox.events.len();
        let held = self.journal.outbox.deferred.len();
        self.on_reserve(from, wanted);
        let outbox = &mut self.journal.outbox;
        if let (
            [JobEvent::BudgetReserved { .. }],
            [DeferredAction::Ready(LeadAction::SendCommand(_, AgentCommand::Granted(_)))],
        ) = (&outbox.events[events..], &outbox.deferred[held..])
        {
            outbox.ready.extend(outbox.deferred.pop());
            outbox.buffered += 1;
        }
    }

    /// Reserves a model call that runs concurrently with others of its task, if it fits in full and no other step is
    /// waiting. Otherwise the agent retries when one of those calls ends.
    pub(crate) fn on_reserve_concurrent(&mut self, from: AgentKey, wanted: Reservation) {
        let is_granted = self.state == LeadState::Working
            && self.budget_waiters.is_empty()
            && !self.model_escalation().withholds_steps(from)
            && self.subplan_budgets().fits_concurrently(from, wanted.amount)
            && self.reserve(from, wanted, wanted.amount).is_ok();
        if !is_granted {
            self.reject_reservation(from, wanted.step_id, Dimension::Steps);
        }
    }

    /// Releases the reservations for concurrent calls that a program made before it restarted, because it gives those calls
    /// different IDs after the restart.
    pub(crate) fn release_concurrent_reservations(&mut self, task_id: TaskId) {
        let job = &self.journal.job;
        if job.ledger.task_reserved(task_id).is_zero() || self.runs_model(task_id) {
            return;
        }
        let taken = job.tasks.get(&task_id).map_or(0, |task| task.steps.len());
        let next = StepId::derive(task_id, u32::try_from(taken).unwrap_or(u32::MAX));
        let stale = job
            .ledger
            .open_reservations()
            .filter(|(owner, step_id, _)| *owner == task_id && *step_id != next);
        for (_, step_id, _) in stale.collect::<Vec<_>>() {
            self.journal.emit(JobEvent::BudgetReleased { task_id, step_id });
        }
    }

    /// Returns a message suffix that names the provider's error, if any task's latest model calls failed and were
    /// charged.
    pub(crate) fn failed_tries_note(&self) -> Option<String> {
        self.journal.job.tasks.values().find_map(|task| {
            let failures = task.steps.iter().rev().map_while(|step| {
                let is_try = matches!(step.kind, StepKind::Model { .. }) && step.cost.steps == 0;
                step.details.as_ref().filter(|_| is_try)?.failure.as_ref()
            });
            let failures: Vec<_> = failures.collect();
            Some(format!(
                "; {FAILED_TRIES} ({}), most recently: {}",
                failures.len(),
                failures.first()?
            ))
        })
    }

    /// Whether a rejected reservation may fit once other steps have ended.
    fn may_wait(&self, from: AgentKey, rejection: BudgetExceeded) -> bool {
        rejection.owner == LimitOwner::Job
            && self.subplan_budgets().may_be_released(from, rejection.dimension)
    }

    fn reject_reservation(&mut self, from: AgentKey, step_id: StepId, dimension: Dimension) {
        self.journal.defer(LeadAction::SendCommand(
            from,
            AgentCommand::Refused(step_id, dimension),
        ));
    }

    /// Reserves a step's worst-case cost and grants the step to its agent, if the budget allows.
    fn reserve(&mut self, from: AgentKey, wanted: Reservation, amount: Amount) -> Result<(), BudgetExceeded> {
        let task_id = from.task_id;
        let step_id = wanted.step_id;
        let planted = self.mutants.enabled();
        let is_new = self.journal.reserve(task_id, step_id, amount, planted)?;
        if is_new || planted.leaks_reservation {
            let step_id = if is_new {
                step_id
            } else {
                StepId::derive(task_id, u32::MAX)
            };
            self.journal.emit(JobEvent::BudgetReserved {
                task_id,
                step_id,
                amount,
            });
        }
        let granted = if amount == wanted.amount {
            AgentCommand::Granted(step_id)
        } else {
            AgentCommand::GrantedLess(step_id, amount)
        };
        self.journal.defer(LeadAction::SendCommand(from, granted));
        Ok(())
    }

    /// Retries the waiting reservations in request order.
    pub(crate) fn retry_budget_waiters(&mut self) {
        while let Some((from, wanted)) = self.budget_waiters.pop_front() {
            if !self.phases.is_running(from) {
                continue;
            }
            self.on_reserve(from, wanted);
            // The request was queued again at the back, so move it to the front.
            if self.budget_waiters.back().is_some_and(|(last, ..)| *last == from) {
                self.budget_waiters.rotate_right(1);
                return;
            }
        }
    }

    /// Rejects the waiting reservations, because the job takes no new steps.
    pub(crate) fn reject_budget_waiters(&mut self) {
        for (from, wanted) in std::mem::take(&mut self.budget_waiters) {
            self.on_reserve(from, wanted);
        }
    }

    /// Records that a budget limit was reached, and pauses the job with its partial result. `rejected` holds the task whose
    /// reservation was rejected, and the minimum amount that it needs.
    pub(crate) fn pause_at_limit(&mut self, rejected: Option<(TaskId, Amount)>, dimension: Dimension) {
        if self.state != LeadState::Working {
            return;
        }
        let task_id = rejected.map(|(task_id, _)| task_id);
        let need = match rejected.filter(|_| dimension == Dimension::Usd) {
            Some((_, least)) => format!(": the next call must reserve at least {}", Usd(least.usd_micro)),
            None => String::new(),
        };
        let tries = self.failed_tries_note().unwrap_or_default();
        self.journal
            .emit(JobEvent::BudgetExhausted { task_id, dimension });
        self.pause(
            ReasonCode::BudgetExhausted(dimension),
            format!("the limit on {dimension} is reached{need}{tries}"),
        );
    }

    /// Handles the end of the wall time budget. If the job is already closing and letting its calls finish, stops those
    /// calls.
    pub(crate) fn on_wall_time_exhausted(&mut self) {
        if !self.journal.consume_wall_timer() {
            return;
        }
        match &self.state {
            LeadState::Closing(closing) if closing.lets_calls_finish() => self.stop_agents(),
            _ => self.pause_at_limit(None, Dimension::Wall),
        }
    }
}
