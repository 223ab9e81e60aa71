//! Budget reservations for steps: granting, queueing and rejecting them, lowering output limits, and pausing at a
//! limit.

use anthill_actors::agent::{AgentCommand, AgentKey, Reservation};
use anthill_contracts::id::{StepId, TaskId};
use anthill_contracts::job::budget::{Amount, Dimension, Usd};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::step::{FAILED_TRIES, StepKind};
use anthill_contracts::job::task::ReasonCode;
use anthill_scheduling::ledger::{LimitOwner, Refusal};

use super::ending::LeadState;
use super::messages::LeadStep;
use super::record::Held;
use super::shares::Room;
use super::{Bugs, Lead};

impl<B: Bugs> Lead<B> {
    pub(super) fn on_reserve(&mut self, from: AgentKey, wanted: Reservation) {
        let step_id = wanted.step_id;
        self.leave_enclosing_write(from.task_id);
        if let LeadState::Closing(closing) = &self.state {
            let dimension = closing.dimension().unwrap_or(Dimension::Steps);
            // If the agent limit is what ran out, running agents may continue, because they are already paid for.
            let works_on = dimension == Dimension::Agents && !self.stopping;
            if !works_on || self.reserve(from, wanted, wanted.amount).is_err() {
                self.refuse(from, step_id, dimension);
            }
            return;
        }
        let amount = self.shares().fit_own_shares(from, wanted);
        // A step that already has a reservation was granted earlier.
        let is_kept = !self.record.job.ledger.holds(step_id) && self.ladder().keeps_steps(from);
        let room = if is_kept {
            Room::None(Dimension::Steps)
        } else {
            self.shares().room_in_subplan(from, step_id, amount)
        };
        match room {
            Room::Enough => {}
            Room::Later => return self.deferred.push_back((from, wanted)),
            Room::None(dimension) => return self.refuse(from, step_id, dimension),
        }
        let mut reserved = self.reserve(from, wanted, amount);
        if reserved.is_err_and(|refusal| !self.may_wait(from, refusal)) {
            let lowered = self.shares().fit_job(Reservation { amount, ..wanted });
            reserved = self.reserve(from, wanted, lowered);
        }
        match reserved {
            Ok(()) => {}
            Err(refusal) if self.may_wait(from, refusal) => self.deferred.push_back((from, wanted)),
            Err(Refusal { dimension, owner }) => {
                self.refuse(from, step_id, dimension);
                if owner == LimitOwner::Job {
                    self.exhaust(Some((from.task_id, wanted.floor.unwrap_or(amount))), dimension);
                }
            }
        }
    }

    /// Reserves a local read. If it fits, the agent proceeds at once and the reservation is written with the job's next
    /// frame. That frame usually records the step too, so the read costs one sync instead of two.
    pub(super) fn on_reserve_read(&mut self, from: AgentKey, wanted: Reservation) {
        let events = self.record.outbox.events.len();
        let held = self.record.outbox.held.len();
        self.on_reserve(from, wanted);
        let outbox = &mut self.record.outbox;
        if let (
            [JobEvent::BudgetReserved { .. }],
            [Held::Step(LeadStep::Tell(_, AgentCommand::Granted(_)))],
        ) = (&outbox.events[events..], &outbox.held[held..])
        {
            outbox.ready.extend(outbox.held.pop());
            outbox.buffered += 1;
        }
    }

    /// Reserves a model call that runs concurrently with others of its task, if it fits in full and no other step is
    /// waiting. Otherwise the agent retries when one of those calls ends.
    pub(super) fn on_reserve_beside(&mut self, from: AgentKey, wanted: Reservation) {
        let is_granted = self.state == LeadState::Working
            && self.deferred.is_empty()
            && !self.ladder().keeps_steps(from)
            && self.shares().room_beside(from, wanted.amount)
            && self.reserve(from, wanted, wanted.amount).is_ok();
        if !is_granted {
            self.refuse(from, wanted.step_id, Dimension::Steps);
        }
    }

    /// Releases the reservations that a program's earlier run made for concurrent calls. Its next run gives those calls
    /// different IDs.
    pub(super) fn release_beside(&mut self, task_id: TaskId) {
        let job = &self.record.job;
        if job.ledger.task_reserved(task_id).is_zero() || self.is_model(task_id) {
            return;
        }
        let taken = job.tasks.get(&task_id).map_or(0, |task| task.steps.len());
        let next = StepId::derive(task_id, u32::try_from(taken).unwrap_or(u32::MAX));
        let stale = job
            .ledger
            .outstanding()
            .filter(|(owner, step_id, _)| *owner == task_id && *step_id != next);
        for (_, step_id, _) in stale.collect::<Vec<_>>() {
            self.record.emit(JobEvent::BudgetReleased { task_id, step_id });
        }
    }

    /// Returns a message suffix that names the provider's error, if any task's latest model calls failed and were
    /// charged.
    pub(super) fn failed_tries(&self) -> Option<String> {
        self.record.job.tasks.values().find_map(|task| {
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
    fn may_wait(&self, from: AgentKey, refusal: Refusal) -> bool {
        refusal.owner == LimitOwner::Job && self.shares().may_come_back(from, refusal.dimension)
    }

    fn refuse(&mut self, from: AgentKey, step_id: StepId, dimension: Dimension) {
        self.record
            .hold(LeadStep::Tell(from, AgentCommand::Refused(step_id, dimension)));
    }

    /// Reserves a step's worst-case cost and grants the step to its agent, if the budget allows.
    fn reserve(&mut self, from: AgentKey, wanted: Reservation, amount: Amount) -> Result<(), Refusal> {
        let task_id = from.task_id;
        let step_id = wanted.step_id;
        let planted = self.bugs.planted();
        let is_new = self.record.reserve(task_id, step_id, amount, planted)?;
        if is_new || planted.leaks_reservation {
            let step_id = if is_new {
                step_id
            } else {
                StepId::derive(task_id, u32::MAX)
            };
            self.record.emit(JobEvent::BudgetReserved {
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
        self.record.hold(LeadStep::Tell(from, granted));
        Ok(())
    }

    /// Retries the waiting reservations in request order.
    pub(super) fn retry_deferred(&mut self) {
        while let Some((from, wanted)) = self.deferred.pop_front() {
            if !self.phases.works(from) {
                continue;
            }
            self.on_reserve(from, wanted);
            // The request was queued again at the back, so move it to the front.
            if self.deferred.back().is_some_and(|(last, ..)| *last == from) {
                self.deferred.rotate_right(1);
                return;
            }
        }
    }

    /// Rejects the waiting reservations, because the job takes no new steps.
    pub(super) fn refuse_deferred(&mut self) {
        for (from, wanted) in std::mem::take(&mut self.deferred) {
            self.on_reserve(from, wanted);
        }
    }

    /// Records that a budget limit was reached, and pauses the job with its partial result. `refused` is the rejected
    /// task and the minimum amount that it needs.
    pub(super) fn exhaust(&mut self, refused: Option<(TaskId, Amount)>, dimension: Dimension) {
        if self.state != LeadState::Working {
            return;
        }
        let task_id = refused.map(|(task_id, _)| task_id);
        let need = match refused.filter(|_| dimension == Dimension::Usd) {
            Some((_, least)) => format!(": the next call must reserve at least {}", Usd(least.usd_micro)),
            None => String::new(),
        };
        let tries = self.failed_tries().unwrap_or_default();
        self.record.emit(JobEvent::BudgetExhausted { task_id, dimension });
        self.pause(
            ReasonCode::BudgetExhausted(dimension),
            format!("the limit on {dimension} is reached{need}{tries}"),
        );
    }

    /// Handles the end of the wall time budget. Calls that were being allowed to finish after another limit are stopped
    /// too.
    pub(super) fn on_wall_over(&mut self) {
        if !self.record.is_wall_over() {
            return;
        }
        match &self.state {
            LeadState::Closing(closing) if closing.lets_calls_end() => self.stop_agents(),
            _ => self.exhaust(None, Dimension::Wall),
        }
    }
}
