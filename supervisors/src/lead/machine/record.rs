//! The job's record: events become true here, and durable with the frame that carries them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use anthill_actors::agent::{AgentCommand, AgentKey, AgentKind, Merged};
use anthill_actors::dispatch::CallOrder;
use anthill_contracts::digest::Blob;
use anthill_contracts::id::{ReceiptId, StepId, TaskId};
use anthill_contracts::job::artifact::{Review, Violation};
use anthill_contracts::job::budget::{Amount, Dimension, Limits};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::level::Level;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::state::TaskState;
use anthill_contracts::job::task::{ReasonCode, TaskStatus};
use anthill_contracts::knowledge::recall::Cut;
use anthill_contracts::knowledge::signal::Outcome;
use anthill_contracts::ports::clock::Timestamp;
use anthill_scheduling::ledger::{Refusal, Reserved};

use super::assignment::receipt_of;
use super::bugs::LeadBugs;
use super::inheritance::Inheritance;
use super::{Cx, LeadStep};
use crate::lead::budgeted_job::BudgetedJob;

/// The fold of the journal, with what waits to be appended to it and what the knowledge is told of it.
#[derive(Debug, Clone)]
pub(super) struct Record {
    pub(super) job: BudgetedJob,
    /// Number of the last frame that was handed out.
    pub(super) seq: u64,
    pub(super) outbox: Outbox,
    /// What this lead is about with the knowledge, by receipt.
    pub(super) receipts: BTreeMap<ReceiptId, ReceiptPhase>,
    pub(super) now: Timestamp,
    /// With how much less than usual tasks begin now.
    pub(super) level: Level,
    /// Timers for the wall time that do not count: its limit was raised since.
    walls_raised: u32,
    /// Whether an event since the last look at waiting calls may have ended one.
    pub(super) may_end_waits: bool,
    pub(super) inheritance: Arc<Inheritance>,
}

/// What this lead is about with the knowledge as to one run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ReceiptPhase {
    /// It was asked what the run is shown, in vain.
    Unanswered,
    /// It was told how the run has ended, with the outcome that counts, and has not acknowledged that yet.
    Reported(TaskId, Option<Outcome>),
    /// It has acknowledged, or is told no more by this lead.
    Told,
}

/// Events that wait to be appended, and steps that wait for them.
#[derive(Debug, Clone, Default)]
pub(super) struct Outbox {
    pub(super) events: Vec<JobEvent>,
    /// How many of the events need no frame of their own.
    pub(super) buffered: usize,
    pub(super) blobs: Vec<Blob>,
    pub(super) held: Vec<Held>,
    /// Steps that wait for nothing: what they bring about is recorded behind what they build on.
    pub(super) ready: Vec<Held>,
    /// Frames under way, in their order, each with what waits for it.
    pub(super) in_flight: VecDeque<(u64, Vec<Held>)>,
    /// The last frame that is known to be durable; 0 before the first one of this lead.
    pub(super) durable_seq: u64,
    /// The last frame that says what the tasks are and what they work on.
    pub(super) tasks_seq: u64,
    /// The last frame in which a subtask has changed its parent's copy of the workspace.
    pub(super) copies_seq: u64,
}

impl Record {
    pub(super) fn new(job: BudgetedJob, seq: u64) -> Self {
        Self {
            job,
            seq,
            outbox: Outbox::default(),
            receipts: BTreeMap::new(),
            now: Timestamp::default(),
            level: Level::Usual,
            walls_raised: 0,
            may_end_waits: false,
            inheritance: Arc::default(),
        }
    }

    /// Records an event: it is true from now on, and durable when its frame is.
    pub(super) fn emit(&mut self, event: JobEvent) {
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
            self.conclude_refused(task_id);
        }
        if let Some(task_id) = ended {
            self.conclude_task(task_id);
            self.conclude_round(task_id);
        }
    }

    /// Records an event that needs no frame of its own: nothing depends on it before the job's next frame is durable.
    pub(super) fn emit_buffered(&mut self, event: JobEvent) {
        self.emit(event);
        self.outbox.buffered += 1;
    }

    /// Most agents of the job at work at once.
    pub(super) fn agents_max(&self) -> usize {
        let spec = self.job.spec.as_ref();
        let usual = spec.map_or(1, |spec| spec.work.workers_max.max(1));
        if self.level >= Level::FewerAgents {
            return usual.div_ceil(2) as usize;
        }
        usual as usize
    }

    /// Puts on record with how much less than usual a worker begins. A task that has begun keeps its level: its later agents go
    /// on with what the first one was given.
    pub(super) fn note_level(&mut self, key: AgentKey) {
        let task_id = key.task_id;
        let level = self.level;
        let task = self.job.tasks.get(&task_id);
        let is_other = task.is_some_and(|task| !task.has_begun() && task.level != level);
        if key.kind == AgentKind::Worker && is_other {
            self.emit(JobEvent::TaskDegraded { task_id, level });
        }
    }

    /// Whether a task was degraded, used a fallback or had a prompt truncated. Its outcome then says nothing of its model, its
    /// strategy or the signals shown. The planning task answers for all tasks.
    pub(super) fn had_less(&self, task_id: TaskId) -> bool {
        let had_less = |task: &TaskState| task.level >= Level::SmallModels || task.is_impaired();
        if task_id == TaskId::planning(self.job.job_id) {
            return self.job.tasks.values().any(had_less);
        }
        self.job.tasks.get(&task_id).is_some_and(had_less)
    }

    /// Whether this lead has asked what an agent is shown.
    pub(super) fn has_asked(&self, key: AgentKey) -> bool {
        !self.receipts.is_empty() && self.receipts.contains_key(&receipt_of(&self.job, key))
    }

    /// Lets a step out once everything recorded so far is durable.
    pub(super) fn hold(&mut self, step: impl Into<Held>) {
        self.outbox.held.push(step.into());
    }

    /// Lets a step out at once. Only for what shows nothing that is not durable.
    pub(super) fn at_once(&mut self, step: impl Into<Held>) {
        self.outbox.ready.push(step.into());
    }

    /// Makes what has come of a proposal the next version of its artifact, and answers with the verdict. Nothing where
    /// another version came first: the proposal must be merged with that one, and reviewed again.
    ///
    /// Version, verdict and the end of the proposer's task stand in one frame: a lead that dies has recorded all of
    /// them, or none.
    pub(super) fn take_in(&mut self, merged: Merged) -> Option<Review> {
        let Merged {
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
        self.hold(LeadStep::ShowVersion(version));
        Some(review)
    }

    /// Sets the worst case of a step aside, if the budget has room. Answers whether that is to be recorded: a step that
    /// asks again keeps what it has.
    pub(super) fn reserve(
        &mut self,
        task_id: TaskId,
        step_id: StepId,
        amount: Amount,
        planted: LeadBugs,
    ) -> Result<bool, Refusal> {
        match self.job.ledger.reserve(task_id, step_id, amount) {
            Err(refusal) if planted.overshoots_searches && refusal.dimension == Dimension::SearchSteps => {
                Ok(true)
            }
            reserved => Ok(reserved? != Reserved::Again),
        }
    }

    /// Raises limits while the lead works.
    pub(super) fn raise_limits(&mut self, cx: Cx, limits: Limits) {
        let before = self.job.wall_left_ms();
        self.emit(JobEvent::BudgetToppedUp { limits });
        let left_ms = self.job.wall_left_ms();
        if let Some(left_ms) = left_ms.filter(|_| left_ms != before) {
            self.walls_raised += 1;
            let left_ms = left_ms.saturating_sub(cx.run_ms);
            self.hold(LeadStep::ArmWall { left_ms });
        }
    }

    /// Whether the wall time is over now that a timer says so: one that was armed for a lower limit does not count.
    pub(super) fn is_wall_over(&mut self) -> bool {
        let is_over = self.walls_raised == 0;
        self.walls_raised = self.walls_raised.saturating_sub(1);
        is_over
    }

    /// Replaces the model costs in a step's reservation with lower ones, so that a crash charges no more than the tenant reserved.
    pub(super) fn lower(&mut self, task_id: TaskId, step_id: StepId, lowered: Amount) {
        let held = self.job.ledger.held_by(step_id);
        let amount = held.minus(held.of_models().minus(lowered));
        if amount != held && !self.job.ledger.is_asked(step_id) {
            self.emit(JobEvent::BudgetReleased { task_id, step_id });
            self.emit(JobEvent::BudgetReserved {
                task_id,
                step_id,
                amount,
            });
        }
    }

    /// Lets an agent ask its model for a step, once that is on record.
    pub(super) fn let_ask(&mut self, from: AgentKey, step_id: StepId) {
        if !self.job.ledger.is_asked(step_id) {
            self.emit(JobEvent::StepAsked {
                task_id: from.task_id,
                step_id,
            });
        }
        self.hold(LeadStep::Tell(from, AgentCommand::MayAsk(step_id)));
    }

    /// Gives the work of this name to an agent's task unless another one holds it, and says which once that is on record.
    pub(super) fn claim(&mut self, from: AgentKey, step_id: StepId, name: String) {
        let holder = self.job.claims.holder(&name, &self.job.tasks);
        let task_id = from.task_id;
        if holder.is_none() {
            self.emit(JobEvent::WorkClaimed { task_id, name });
        }
        let is_won = holder.is_none_or(|holder| holder == task_id);
        self.hold(LeadStep::Tell(from, AgentCommand::Claimed(step_id, is_won)));
    }

    /// Books what calls of models may have cost that were made for one task, or for any, and whose end no agent will tell.
    pub(super) fn book_lost(&mut self, of: Option<TaskId>) {
        let ledger = &self.job.ledger;
        let lost: Vec<_> = ledger
            .outstanding()
            .filter(|(task_id, step_id, _)| of.is_none_or(|of| of == *task_id) && ledger.is_asked(*step_id))
            .collect();
        for (task_id, step_id, amount) in lost {
            self.emit(JobEvent::StepLost {
                task_id,
                step_id,
                cost: amount.of_models(),
            });
        }
    }

    /// Gives back what earlier leads have set aside for tasks that may not be on the list any more.
    pub(super) fn release_node(&mut self, index: usize) {
        let held = self.job.ledger.outstanding().map(|(task_id, ..)| task_id);
        let own = held.filter(|task_id| self.job.node_of(*task_id).is_some_and(|(node, _)| node == index));
        let own: Vec<TaskId> = own.collect();
        for task_id in own {
            self.release_all(task_id);
        }
    }

    /// Releases the reservations of all steps.
    pub(super) fn release_steps(&mut self) {
        for (task_id, step_id, _) in self.job.ledger.outstanding().collect::<Vec<_>>() {
            self.emit(JobEvent::BudgetReleased { task_id, step_id });
        }
    }

    /// Gives back what is set aside for steps of a task.
    pub(super) fn release_all(&mut self, task_id: TaskId) {
        let outstanding: Vec<StepId> = self
            .job
            .ledger
            .outstanding()
            .filter(|(owner, _, _)| *owner == task_id)
            .map(|(_, step_id, _)| step_id)
            .collect();
        for step_id in outstanding {
            self.emit(JobEvent::BudgetReleased { task_id, step_id });
        }
    }
}

/// Whether an event can change the outcome of a waiting call; the frequent ones cannot.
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

/// A step that is finished when it leaves: at once, or when everything recorded before it is durable.
#[derive(Debug, Clone)]
pub(super) enum Held {
    /// One that is finished.
    Step(LeadStep),
    /// Make a plan.
    MakePlan,
    /// Validate a plan, by its author.
    ValidatePlan(Plan, String),
    /// Look for earlier work of a task.
    LookUp(TaskId),
    /// Ask what an agent is to be shown.
    Recall(AgentKey, Cut),
    /// Start an agent.
    Start(AgentKey),
    /// Order an agent to send its write.
    Send(AgentKey, CallOrder),
}

impl From<LeadStep> for Held {
    fn from(step: LeadStep) -> Self {
        Self::Step(step)
    }
}
