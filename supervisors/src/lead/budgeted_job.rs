//! A job's state together with its budget ledger. The lead bases its decisions on this and rebuilds it from the journal
//! on resume.

use std::collections::BTreeSet;
use std::ops::Deref;

use anthill_actors::step_agent::TIMEOUT_PAUSE_SUFFIX;
use anthill_contracts::codes;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::budget::{Amount, BudgetLimits, Dimension};
use anthill_contracts::job::child::ChildPhase;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::JobState;
use anthill_contracts::job::step::TASK_AT_STEP_LIMIT;
use anthill_contracts::job::supervision::JobRestarts;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::job::wait::WaitRequest;
use anthill_contracts::ports::clock::Timestamp;
use anthill_scheduling::ledger::BudgetLedger;
use serde::{Deserialize, Serialize};

use super::provider_retries::ProviderRetries;

/// The state folded from a job's journal, with a budget ledger that tracks the same events.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BudgetedJob {
    state: JobState,
    pub ledger: BudgetLedger,
    /// The per-task step limit, if a top-up has raised it since the job started. Otherwise 0.
    #[serde(default)]
    raised_steps: u64,
    /// Whether the latest pause was caused by a task's step limit.
    #[serde(default)]
    has_paused_over_steps: bool,
    /// The number of pauses caused by a worker's time limit.
    #[serde(default)]
    pub(super) time_pauses: u32,
    /// In a child job, the cost of the tool calls that the parent made and paid for on the child's behalf. These calls count
    /// only against the limits of the tasks that requested them.
    #[serde(default)]
    pub(super) relayed: Amount,
    /// The tools that the relayed calls used.
    #[serde(default)]
    pub(super) relayed_tools: BTreeSet<String>,
    /// The number of leads that have started since the last step or pause.
    #[serde(default)]
    pub(super) leads_without_step: u32,
    /// The backoff state of recent pauses caused by an unavailable provider.
    #[serde(default)]
    provider_retries: ProviderRetries,
    #[serde(default)]
    pub(super) restarts: JobRestarts,
    /// Tasks that were retried after a crash or failure and have not been reopened since.
    #[serde(default)]
    pub(super) retried: BTreeSet<TaskId>,
}

impl Deref for BudgetedJob {
    type Target = JobState;

    fn deref(&self) -> &JobState {
        &self.state
    }
}

impl BudgetedJob {
    /// Applies an event's effects on parent-child accounting. Must run before the event is applied to the job state.
    fn apply_child_accounting(&mut self, event: &JobEvent) {
        if let JobEvent::ChildChanged { task_id, child } = event {
            let (holder, step_id) = child.reservation();
            self.ledger.restore_reservation(holder, step_id, Amount::ZERO);
            self.ledger
                .settle(step_id, self.children.uncharged(*task_id, child));
            if let ChildPhase::Running(grant) = child.phase {
                self.ledger.restore_reservation(holder, step_id, grant);
            }
        }
        match event {
            JobEvent::LeadChanged { .. } => self.leads_without_step += 1,
            JobEvent::StepRecorded { .. } | JobEvent::JobPaused { .. } => self.leads_without_step = 0,
            _ => {}
        }
        if let JobEvent::StepRecorded { task_id, step } = event
            && let Some(state) = self.state.waits.of(*task_id, &self.state.tasks)
            && let WaitRequest::Parent(call) = &state.wait.wanted
        {
            self.relayed_tools.insert(call.tool.clone());
            self.relayed = self.relayed.plus(step.cost);
            self.set_limits_with_extra(self.ledger.limits(), step.cost);
        }
    }

    fn set_limits_with_extra(&mut self, limits: BudgetLimits, more: Amount) {
        self.ledger.replace_limits(BudgetLimits::from_fn(|dimension| {
            Some(limits.get(dimension)?.saturating_add(more.get(dimension)))
        }));
    }

    pub fn new(job_id: JobId) -> Self {
        Self {
            state: JobState::new(job_id),
            ledger: BudgetLedger::new(BudgetLimits::default()),
            raised_steps: 0,
            has_paused_over_steps: false,
            time_pauses: 0,
            relayed: Amount::ZERO,
            leads_without_step: 0,
            relayed_tools: BTreeSet::new(),
            provider_retries: ProviderRetries::default(),
            restarts: JobRestarts::default(),
            retried: BTreeSet::new(),
        }
    }

    /// Applies one journal event to the state and the ledger.
    pub fn apply(&mut self, event: &JobEvent) {
        self.apply_child_accounting(event);
        self.state.apply(event);
        self.restarts.apply(event);
        if let JobEvent::JobPaused { reason, detail, .. } = event
            && *reason != ReasonCode::Interrupted
        {
            self.has_paused_over_steps = detail.starts_with(TASK_AT_STEP_LIMIT);
            self.time_pauses += u32::from(detail.ends_with(TIMEOUT_PAUSE_SUFFIX));
            if is_outage(*reason, detail) {
                self.provider_retries = self.provider_retries.after_pause(self.spent);
            }
        }
        match event {
            JobEvent::TaskRetried {
                task_id,
                reason: None,
                ..
            } => drop(self.retried.insert(*task_id)),
            JobEvent::TaskReopened { task_id, .. } => drop(self.retried.remove(task_id)),
            JobEvent::JobSubmitted { spec } => self.ledger = BudgetLedger::new(spec.budget),
            JobEvent::BudgetToppedUp { limits } if self.job_id.is_child() => {
                self.set_limits_with_extra(
                    *limits,
                    Amount {
                        wall_ms: self.spent.wall_ms,
                        ..self.relayed
                    },
                );
            }
            JobEvent::BudgetToppedUp { limits } => self.top_up(*limits),
            JobEvent::BudgetReserved {
                task_id,
                step_id,
                amount,
            } => self.ledger.restore_reservation(*task_id, *step_id, *amount),
            JobEvent::BudgetReleased { step_id, .. } => self.ledger.release(*step_id),
            JobEvent::StepRecorded { step, .. } => self.ledger.settle(step.step_id, step.cost),
            JobEvent::StepAsked { step_id, .. } => self.ledger.mark_sent(*step_id),
            JobEvent::StepLost { step_id, cost, .. } => self.ledger.charge_lost_call(*step_id, *cost),
            JobEvent::TaskStarted { task_id, .. } if self.has_agent(*task_id) => self.charge_agent(*task_id),
            JobEvent::WaitEnded { task_id, outcome } if !outcome.spent.is_zero() => {
                self.open_task_account(*task_id);
            }
            JobEvent::JobPaused { wall_ms, .. }
            | JobEvent::JobSucceeded { wall_ms, .. }
            | JobEvent::JobFailed { wall_ms, .. }
            | JobEvent::JobCancelled { wall_ms } => self.ledger.charge_unchecked(Amount {
                wall_ms: *wall_ms,
                ..Amount::ZERO
            }),
            _ => {}
        }
    }

    /// Checks the invariants: budgets are respected, the ledger matches the journaled spending, and the state is
    /// consistent.
    pub fn check(&self) -> Result<(), String> {
        self.ledger
            .check_invariants()
            .map_err(|broken| format!("budget: {broken:?}"))?;
        if self.ledger.committed() != self.spent {
            let ledger = self.ledger.committed();
            let state = self.spent;
            return Err(format!(
                "the ledger records {ledger:?} as spent, the journal {state:?}"
            ));
        }
        self.state.check()
    }

    /// Returns when a daemon should retry the job if it pauses at `now` because a provider is unavailable.
    pub(super) fn provider_retry_at(&self, now: Timestamp) -> Option<Timestamp> {
        let is_of_daemon = self.spec.as_ref()?.submitter.is_some() && !self.job_id.is_child();
        let wait_ms = self.provider_retries.after_pause(self.spent).wait_ms()?;
        is_of_daemon.then_some(Timestamp(now.0.saturating_add(wait_ms)))
    }

    /// Returns the remaining wall time budget in milliseconds, or `None` if it is unlimited.
    pub fn wall_left_ms(&self) -> Option<u64> {
        self.ledger.remaining(Dimension::Wall)
    }

    /// Returns the per-task step limit.
    pub fn steps_per_task_max(&self) -> Option<u64> {
        let spec = self.state.spec.as_ref()?;
        Some(self.raised_steps.max(spec.work.steps_per_task_max.into()))
    }

    /// Raises the job's limits. A new step limit also raises the per-task step limit in three cases: the two limits were
    /// equal, the job had no step limit, or the job paused at the per-task limit.
    fn top_up(&mut self, limits: BudgetLimits) {
        let are_equal = self
            .spec
            .as_ref()
            .is_some_and(|spec| spec.budget.steps == Some(spec.work.steps_per_task_max.into()));
        self.ledger.raise_limits(limits);
        let is_for_tasks =
            are_equal || self.has_paused_over_steps || self.ledger.remaining(Dimension::Steps).is_none();
        let steps = limits
            .steps
            .filter(|steps| is_for_tasks && Some(*steps) > self.steps_per_task_max());
        let Some(steps) = steps else { return };
        self.raised_steps = steps;
        let running = self
            .state
            .tasks
            .iter()
            .filter(|(_, task)| task.status == TaskStatus::Running);
        for task_id in running.map(|(task_id, _)| *task_id).collect::<Vec<_>>() {
            self.open_task_account(task_id);
        }
    }

    /// Sets a task's limits to its plan node's budget minus the cost of its subtasks. Spending from before the task was last
    /// reopened does not count against them.
    fn open_task_account(&mut self, task_id: TaskId) {
        let Some((_, node)) = self.state.node_of(task_id) else {
            return;
        };
        let before = self.state.tasks[&task_id].base().spent;
        let delegated = self.waits.delegated(task_id, &self.tasks);
        let steps_max = self.steps_per_task_max();
        // A subtask that overran its share must not put its parent over the limit.
        let least = if delegated.is_zero() {
            Amount::ZERO
        } else {
            self.ledger
                .task_committed(task_id)
                .plus(self.ledger.task_reserved(task_id))
        };
        let limits = BudgetLimits::from_fn(|dimension| {
            let own = node
                .budget
                .get(dimension)
                .map(|limit| limit.saturating_sub(delegated.get(dimension)));
            let limit = own
                .into_iter()
                .chain(steps_max.filter(|_| dimension == Dimension::Steps))
                .min()?;
            Some(
                limit
                    .saturating_add(before.get(dimension))
                    .max(least.get(dimension)),
            )
        });
        self.ledger.open_task(task_id, limits);
    }

    /// Counts a new attempt's agent against the budget. Also opens the task's account in the budget ledger, because a task
    /// has no account while it is queued.
    fn charge_agent(&mut self, task_id: TaskId) {
        self.open_task_account(task_id);
        // The limit was checked before the event was written.
        let _ = self.ledger.charge(
            Some(task_id),
            Amount {
                agents: 1,
                ..Amount::ZERO
            },
        );
    }
}

/// Whether a pause was caused by an unavailable provider. `detail` starts with the provider's error code.
pub(super) fn is_outage(reason: ReasonCode, detail: &str) -> bool {
    reason == ReasonCode::ModelError && detail.starts_with(codes::MODEL_UNAVAILABLE.id)
}

#[cfg(test)]
mod tests;
