//! The lead's write buffer for the journal. An event takes effect when it is emitted, and becomes durable with its
//! frame.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentKey, AgentKind, MergedProposal};
use anthill_actors::dispatch::CallOrder;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::{ReceiptId, StepId, TaskId};
use anthill_contracts::job::artifact::{Review, Violation};
use anthill_contracts::job::budget::{Amount, BudgetLimits, Dimension};
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::knowledge::recall::SnapshotRef;
use anthill_contracts::knowledge::signal::ScoredOutcome;
use anthill_contracts::ports::clock::Timestamp;
use anthill_scheduling::ledger::{BudgetExceeded, ReserveOutcome};

use crate::lead::budgeted_job::BudgetedJob;
use crate::lead::machine::effects::inheritance::Inheritance;
use crate::lead::machine::mutants::LeadMutants;
use crate::lead::machine::tasks::assignment::agent_receipt_id;
use crate::lead::machine::{LeadAction, LeadContext};

/// The job's current state, plus the events and actions that are waiting for the next frame. Also tracks the outcome reports
/// sent to the knowledge actor.
#[derive(Debug, Clone)]
pub(crate) struct JournalBuffer {
    pub(crate) job: BudgetedJob,
    /// The sequence number of the last frame submitted to the store.
    pub(crate) seq: u64,
    pub(crate) outbox: Outbox,
    /// The state of this lead's exchanges with the knowledge actor, by receipt.
    pub(crate) receipt_phases: BTreeMap<ReceiptId, ReceiptPhase>,
    pub(crate) now: Timestamp,
    /// The degradation level at which tasks currently start.
    pub(crate) degradation: DegradationLevel,
    /// The number of armed wall time timers to ignore, because the limit was raised after they were armed.
    stale_wall_timers: u32,
    /// Whether calls that are waiting must be checked again, because an event since the last check may have ended a wait.
    pub(crate) may_end_waits: bool,
    pub(crate) inheritance: Arc<Inheritance>,
}

/// The state of this lead's exchange with the knowledge actor about one run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReceiptPhase {
    /// The recall was requested, but returned no receipt.
    RecallFailed,
    /// The run was reported and awaits acknowledgement. Holds its most reliable outcome.
    Reported(TaskId, Option<ScoredOutcome>),
    /// The report was acknowledged, or this lead has given up on it.
    Done,
}

/// Events that are waiting to be appended, and the actions that are waiting for them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Outbox {
    pub(crate) events: Vec<JobEvent>,
    /// The number of `events` that do not require a frame by themselves.
    pub(crate) buffered: usize,
    pub(crate) blobs: Vec<Blob>,
    pub(crate) deferred: Vec<DeferredAction>,
    /// The number of `deferred` that do not require a frame by themselves.
    pub(crate) patient: usize,
    /// Whether the job is in its [opening](super::coalescing).
    pub(crate) is_opening: bool,
    /// Actions to issue without waiting for a sync. This is safe because anything that they cause is journaled after the
    /// events that they depend on.
    pub(crate) ready: Vec<DeferredAction>,
    /// The frames in flight, in order, each with the actions that are waiting for it.
    pub(crate) in_flight: VecDeque<(u64, Vec<DeferredAction>)>,
    /// The last frame known to be durable, or 0 before this lead's first.
    pub(crate) durable_seq: u64,
    /// The last frame that defines tasks or their inputs.
    pub(crate) tasks_seq: u64,
    /// The last frame in which a subtask changed its parent's workspace copy.
    pub(crate) copies_seq: u64,
}

impl Outbox {
    /// Whether nothing that is waiting requires a frame.
    pub(crate) const fn can_wait(&self) -> bool {
        self.events.len() == self.buffered && self.deferred.len() == self.patient
    }

    /// Lets everything that is waiting go with a later frame.
    pub(crate) const fn postpone(&mut self) {
        self.buffered = self.events.len();
        self.patient = self.deferred.len();
    }

    /// Makes everything that is waiting require a frame.
    pub(crate) const fn expedite(&mut self) {
        self.buffered = 0;
        self.patient = 0;
    }
}

impl JournalBuffer {
    pub(crate) fn new(job: BudgetedJob, seq: u64) -> Self {
        Self {
            job,
            seq,
            outbox: Outbox::default(),
            receipt_phases: BTreeMap::new(),
            now: Timestamp::default(),
            degradation: DegradationLevel::Usual,
            stale_wall_timers: 0,
            may_end_waits: false,
            inheritance: Arc::default(),
        }
    }

    /// Applies an event immediately and queues it for the next frame.
    pub(crate) fn emit(&mut self, event: JobEvent) {
        self.job.apply(&event);
        self.may_end_waits |= !self.job.waits.is_unused() && may_end_wait(&event);
        let (ended, handed_on) = match &event {
            JobEvent::TaskSucceeded { task_id, .. }
            | JobEvent::TaskFailed { task_id, .. }
            | JobEvent::TaskCancelled { task_id, .. } => (Some(*task_id), None),
            JobEvent::TaskEscalated { task_id, .. } => (None, Some(*task_id)),
            _ => (None, None),
        };
        if matches!(
            event,
            JobEvent::PlanProposed { .. }
                | JobEvent::PlanPatched { .. }
                | JobEvent::NodeExpanded { .. }
                | JobEvent::NodeGrown { .. }
                | JobEvent::TaskReopened { .. }
                | JobEvent::TaskEscalated { .. }
                | JobEvent::KnowledgeCut { .. }
        ) {
            self.outbox.tasks_seq = self.seq + 1;
        }
        self.outbox.events.push(event);
        if let Some(task_id) = handed_on {
            self.report_rejected_tiers(task_id);
        }
        if let Some(task_id) = ended {
            self.report_task(task_id);
            self.report_subplan_tasks(task_id);
        }
    }

    /// Like [`Self::emit`], but does not trigger a frame. Nothing may depend on the event until the job's next frame is
    /// durable.
    pub(crate) fn emit_buffered(&mut self, event: JobEvent) {
        self.emit(event);
        self.outbox.buffered += 1;
    }

    /// Returns the maximum number of concurrent agents at the current degradation level.
    pub(crate) fn agents_max(&self) -> usize {
        let spec = self.job.spec.as_ref();
        let default = spec.map_or(1, |spec| spec.work.workers_max.max(1));
        if self.degradation >= DegradationLevel::FewerAgents {
            return default.div_ceil(2) as usize;
        }
        default as usize
    }

    /// Journals the degradation level at which a worker starts. A task retains its level once started, so that its
    /// later agents get the same inputs as the first.
    pub(crate) fn record_degradation(&mut self, key: AgentKey) {
        let task_id = key.task_id;
        let level = self.degradation;
        let task = self.job.tasks.get(&task_id);
        let is_other = task.is_some_and(|task| !task.has_begun() && task.level != level);
        if key.kind == AgentKind::Worker && is_other {
            self.emit(JobEvent::TaskDegraded { task_id, level });
        }
    }

    /// Whether a task was degraded, used a fallback model or had a prompt truncated. If so, its outcome says nothing about
    /// its model, strategy or signals. For the planning task, returns whether this applies to any task of the job.
    pub(crate) fn was_impaired(&self, task_id: TaskId) -> bool {
        let had_less = |task: &TaskState| task.level >= DegradationLevel::SmallModels || task.is_impaired();
        if task_id == TaskId::planning(self.job.job_id) {
            return self.job.tasks.values().any(had_less);
        }
        self.job.tasks.get(&task_id).is_some_and(had_less)
    }

    /// Whether this lead has already requested a recall for an agent.
    pub(crate) fn has_requested_recall(&self, key: AgentKey) -> bool {
        !self.receipt_phases.is_empty()
            && self
                .receipt_phases
                .contains_key(&agent_receipt_id(&self.job, key))
    }

    /// Defers an action until all events emitted so far are durable.
    pub(crate) fn defer(&mut self, step: impl Into<DeferredAction>) {
        self.outbox.deferred.push(step.into());
    }

    /// Issues an action without waiting. The action must not expose anything that is not durable yet.
    pub(crate) fn issue_now(&mut self, step: impl Into<DeferredAction>) {
        self.outbox.ready.push(step.into());
    }

    /// Records a merged proposal as the next version of its artifact, and returns the verdict. Returns `None` if
    /// another version came first, in which case the proposal must be merged with that version and reviewed again.
    ///
    /// The version, the verdict and the end of the proposing task share one frame, so a crash loses all of them or
    /// none.
    pub(crate) fn apply_merge(&mut self, merged: MergedProposal) -> Option<Review> {
        let MergedProposal {
            review,
            version,
            body,
        } = merged;
        let owner = self.job.tasks.get(&version.owner);
        let Some(owner) = owner.filter(|owner| owner.status == TaskStatus::Succeeded) else {
            return Some(Review {
                violations: vec![Violation {
                    reason: ReasonCode::ProposalStale,
                    detail: "the artifact is being rewritten".to_owned(),
                }],
                score_milli: None,
                ..review
            });
        };
        let newest = owner.versions.last();
        let number = newest.map_or(0, |newest| newest.version) + 1;
        if (version.version, version.parent) != (number, newest.map(|newest| newest.body)) {
            return None;
        }
        self.outbox.blobs.push(body);
        self.emit(JobEvent::ArtifactPosted {
            task_id: version.owner,
            version: Arc::clone(&version),
        });
        self.defer(LeadAction::ShowVersion(version));
        Some(review)
    }

    /// Reserves a step's worst-case cost if the budget allows. Returns whether the reservation is new and must be
    /// journaled. A repeated request retains its existing reservation.
    pub(crate) fn reserve(
        &mut self,
        task_id: TaskId,
        step_id: StepId,
        amount: Amount,
        planted: LeadMutants,
    ) -> Result<bool, BudgetExceeded> {
        match self.job.ledger.reserve(task_id, step_id, amount) {
            Err(rejection)
                if planted.overshoots_searches && rejection.dimension == Dimension::SearchSteps =>
            {
                Ok(true)
            }
            reserved => Ok(reserved? != ReserveOutcome::Unchanged),
        }
    }

    /// Raises the budget of a running job.
    pub(crate) fn raise_limits(&mut self, cx: LeadContext, limits: BudgetLimits) {
        let before = self.job.wall_left_ms();
        self.emit(JobEvent::BudgetToppedUp { limits });
        let left_ms = self.job.wall_left_ms();
        if let Some(left_ms) = left_ms.filter(|_| left_ms != before) {
            self.stale_wall_timers += 1;
            let left_ms = left_ms.saturating_sub(cx.run_ms);
            self.defer(LeadAction::ArmWallTimer { left_ms });
        }
    }

    /// Handles a wall time timer, and returns whether the time is really up. A timer armed for an earlier, lower limit
    /// is ignored.
    pub(crate) fn consume_wall_timer(&mut self) -> bool {
        let is_over = self.stale_wall_timers == 0;
        self.stale_wall_timers = self.stale_wall_timers.saturating_sub(1);
        is_over
    }

    /// Lowers the model cost in a step's reservation to `lowered`, the amount reserved from the tenant's budget. A crash then
    /// charges no more than that.
    pub(crate) fn lower_reservation(&mut self, task_id: TaskId, step_id: StepId, lowered: Amount) {
        let held = self.job.ledger.reserved_for(step_id);
        let amount = held.minus(held.model_usage().minus(lowered));
        if amount != held && !self.job.ledger.is_sent(step_id) {
            self.emit(JobEvent::BudgetReleased { task_id, step_id });
            self.emit(JobEvent::BudgetReserved {
                task_id,
                step_id,
                amount,
            });
        }
    }

    /// Journals that a step's model request is being sent, and allows the agent to send it once that is durable.
    pub(crate) fn allow_model_call(&mut self, from: AgentKey, step_id: StepId) {
        if !self.job.ledger.is_sent(step_id) {
            self.emit(JobEvent::StepAsked {
                task_id: from.task_id,
                step_id,
            });
        }
        self.defer(LeadAction::SendCommand(from, AgentCommand::MaySend(step_id)));
    }

    /// Claims the named work for an agent's task unless another task holds it, and sends the agent the result once that
    /// is durable.
    pub(crate) fn claim(&mut self, from: AgentKey, step_id: StepId, name: String) {
        let holder = self.job.claims.holder(&name, &self.job.tasks);
        let task_id = from.task_id;
        if holder.is_none() {
            self.emit(JobEvent::WorkClaimed { task_id, name });
        }
        let is_won = holder.is_none_or(|holder| holder == task_id);
        self.defer(LeadAction::SendCommand(
            from,
            AgentCommand::Claimed(step_id, is_won),
        ));
    }

    /// Charges the worst-case cost of each model call that was sent but whose outcome no agent will report. Covers only the
    /// task `of` if it is set, and all tasks otherwise.
    pub(crate) fn charge_lost_calls(&mut self, of: Option<TaskId>) {
        let ledger = &self.job.ledger;
        let lost: Vec<_> = ledger
            .open_reservations()
            .filter(|(task_id, step_id, _)| of.is_none_or(|of| of == *task_id) && ledger.is_sent(*step_id))
            .collect();
        for (task_id, step_id, amount) in lost {
            self.emit(JobEvent::StepLost {
                task_id,
                step_id,
                cost: amount.model_usage(),
            });
        }
    }

    /// Releases the reservations that earlier leads left for a plan node's tasks, including tasks that the
    /// node no longer has.
    pub(crate) fn release_node(&mut self, index: usize) {
        let held = self.job.ledger.open_reservations().map(|(task_id, ..)| task_id);
        let own = held.filter(|task_id| self.job.node_of(*task_id).is_some_and(|(node, _)| node == index));
        let own: Vec<TaskId> = own.collect();
        for task_id in own {
            self.release_task(task_id);
        }
    }

    /// Releases every reservation in the job.
    pub(crate) fn release_all_tasks(&mut self) {
        for (task_id, step_id, _) in self.job.ledger.open_reservations().collect::<Vec<_>>() {
            self.emit(JobEvent::BudgetReleased { task_id, step_id });
        }
    }

    /// Releases the reservations of a task's steps.
    pub(crate) fn release_task(&mut self, task_id: TaskId) {
        let outstanding: Vec<StepId> = self
            .job
            .ledger
            .open_reservations()
            .filter(|(owner, _, _)| *owner == task_id)
            .map(|(_, step_id, _)| step_id)
            .collect();
        for step_id in outstanding {
            self.emit(JobEvent::BudgetReleased { task_id, step_id });
        }
    }
}

/// Whether an event can change the outcome of a waiting call. False for the most frequent events, so that waiting calls need
/// not be checked again after them.
const fn may_end_wait(event: &JobEvent) -> bool {
    !matches!(
        event,
        JobEvent::BudgetReserved { .. }
            | JobEvent::BudgetReleased { .. }
            | JobEvent::StepAsked { .. }
            | JobEvent::StepRecorded { .. }
            | JobEvent::SignalExposed { .. }
            | JobEvent::SignalCredited { .. }
            | JobEvent::TaskStarted { .. }
            | JobEvent::TaskParked { .. }
            | JobEvent::TaskResumed { .. }
    )
}

/// A queued action, which is turned into a `LeadAction` only when it is issued: either at once, or when all earlier
/// events are durable.
#[derive(Debug, Clone)]
pub(crate) enum DeferredAction {
    /// An action that is already fully built.
    Ready(LeadAction),
    /// Build a plan.
    MakePlan,
    /// Validate a plan from the given author.
    ValidatePlan(Plan, String),
    /// Look up an earlier result for a task.
    LookUpMemo(TaskId),
    /// Recall the signals to show to an agent.
    Recall(AgentKey, SnapshotRef),
    Start(AgentKey),
    /// Order an agent to send its write.
    Send(AgentKey, CallOrder),
}

impl From<LeadAction> for DeferredAction {
    fn from(step: LeadAction) -> Self {
        Self::Ready(step)
    }
}
