//! The lead's pure state machine, which owns the job's journal and decides what happens next.
//!
//! Inputs are reports from child actors and the store. Outputs are actions for the shell to perform. An action that
//! must not be visible before an event is durable is deferred until that event's append is acknowledged, while
//! read-only actions are issued at once. The next frame is submitted while the previous one is being written. Events
//! that occur while both are in flight are batched into the following frame, so a thousand results cost only a few
//! syncs.
//!
//! ```text
//! New --Begin--> Working --pause, cancel or drain--> Closing --agents gone--> Ended
//!                 |  ^                                |  |                     ^
//!                 |  +------ the outage is over ------+  | budget exhausted    |
//!                 |                                      v                     |
//!                 +------ the final writer failed --> Composing --result ready-+
//!                 +------ every task has ended --------------------------------+
//! ```
//!
//! The submodules add methods to the one [`Lead`], by subject: `plan`, `tasks`, `effects`, `teams`, `inputs`,
//! `learning` and `workspace`. All of them emit their events through `journal`.
//!
//! Invariants:
//!
//! - At most [`FRAMES_AHEAD_MAX`] appends are in flight, in order.
//! - No deferred action is issued before its frame is durable.
//! - A task ends once, and a step is recorded once.
//! - A late report from an attempt that has ended changes nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use anthill_actors::agent::{AgentFailure, AgentKey, Reservation};
use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ModelName, TaskId};
use plan::agentless::AgentlessNodes;

use anthill_contracts::job::call::DeferredEnd;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::policy::{NoRules, Rules};
use anthill_contracts::ports::tool::ToolSpec;
use effects::EffectState;
use inputs::InputState;
use journal::buffer::JournalBuffer;
use learning::LearningState;
use lifecycle::{LeadState, StopMode};
use plan::PlanningState;
use plan::invalidation::Invalidator;
use plan::plan_progress::{NodePhase, PlanProgress};
use plan::rounds::SubplanRounds;
use tasks::escalation::ModelEscalation;
use tasks::phases::TaskPhases;
use tasks::questions;
use tasks::subplan_budgets::SubplanBudgets;
use tasks::task_context::TaskContext;
use teams::changes::ArtifactOwners;
use teams::children::ChildLinks;
use workspace::WorkspaceProgress;

use super::budgeted_job::BudgetedJob;

mod closing;
mod effects;
mod inputs;
mod journal;
mod learning;
mod lifecycle;
mod messages;
mod mutants;
mod plan;
mod tasks;
mod teams;
mod workspace;

pub use effects::call_answer::{CallAnswer, CallAnswerKind};
pub use effects::inheritance::Inheritance;
pub use effects::turn_history::TurnWrites;
pub use inputs::listed_text::{ListedText, LoadedText};
pub use inputs::listing::InputListing;
pub use inputs::node_inputs::{
    AnswerComparison, EnsembleAnswers, NodeInputQuery, NodeInputs, QuestionDraft, QuestionSubject,
};
pub use learning::outcomes::unacknowledged_reports;
pub(super) use learning::outcomes::work_cost;
pub use messages::{Invalidation, JobRequest, LeadAction, LeadContext, LeadInput, RunStart};
pub use mutants::{LeadMutants, MutantConfig, NoMutants};
pub use plan::lookup::{MemoLookup, PartialResult};
pub use plan::planning::{PlanProposal, PlanRequest};
pub use tasks::assignment::{AgentAssignment, AgentTask};
pub use tasks::escalation::tier_outcome;
pub use tasks::questions::PersonAnswer;
pub use tasks::task_context::Prices;
pub use teams::child_protocol::{ChildOrder, ChildReport, RelayedAnswer};

/// Maximum number of appends in flight: one being synced, and one queued so that the store can start on it immediately.
pub const FRAMES_AHEAD_MAX: usize = 2;

/// The lead's state machine for one job.
#[derive(Debug, Clone)]
pub struct Lead<B = NoMutants> {
    journal: JournalBuffer,
    /// The roles that can run the job's tasks.
    roles: Arc<Roles>,
    /// The tools available to agents.
    tools: Arc<[ToolSpec]>,
    prices: Prices,
    /// The job's tool call policy.
    rules: Arc<dyn Rules>,
    /// When the timer that expires approval requests and waiting calls will fire, if it is armed.
    expiry_timer: Option<Timestamp>,
    /// The earliest deadline of a waiting call.
    next_wait_deadline: Option<Timestamp>,
    /// Cancelled tasks whose in-flight model calls are allowed to finish.
    draining_tasks: BTreeSet<TaskId>,
    /// The events to journal right after `JobSubmitted` if the job is new.
    initial_events: Vec<JobEvent>,
    /// Cached copies of the job's spec, one for each other model that workers are routed to.
    specs_by_model: BTreeMap<ModelName, Arc<JobSpec>>,
    /// The new content of the last plan node output that was edited through a tool call.
    last_edited_output: Option<Blob>,
    planning: PlanningState,
    inputs: InputState,
    effects: EffectState,
    workspace: WorkspaceProgress,
    learning: LearningState,
    children: ChildLinks,
    supervisors: teams::supervision::SupervisionState,
    /// In a child job, the time since which all agents have been waiting for the parent.
    idle_since: Option<Timestamp>,
    /// The phase of each active task.
    phases: TaskPhases,
    /// Reservations that are waiting for budget, in request order.
    budget_waiters: VecDeque<(AgentKey, Reservation)>,
    /// Tasks whose memo lookup has finished, each with the key under which its own result will be stored.
    memo_keys: BTreeMap<TaskId, Option<Digest>>,
    /// The phase of each plan node that this lead has started, by index.
    nodes: BTreeMap<usize, NodePhase>,
    /// For each task that proposes a change to an artifact, the task that owns that artifact.
    owners: ArtifactOwners,
    /// The number of times each task was reopened in this run because its inputs changed.
    rework_counts: BTreeMap<TaskId, u32>,
    /// Whether the agents were asked to stop. No more are started afterwards.
    is_stopping_agents: bool,
    /// Whether any work was submitted since the job started closing.
    has_progressed: bool,
    /// Tasks for table rows that failed because of a provider error. The value is the number of rows that the provider had
    /// answered when the task failed.
    unanswered_rows: BTreeMap<TaskId, usize>,
    /// Whether the job is about to be cancelled, and therefore starts no more writes.
    is_interrupted: bool,
    state: LeadState,
    mutants: B,
}

impl Lead {
    /// Creates a lead from the state folded from a journal. `seq` is the sequence number of the journal's last frame.
    pub fn new(job: BudgetedJob, seq: u64, roles: Arc<Roles>) -> Self {
        Self::with_mutants(job, seq, roles, NoMutants)
    }
}

impl<B: MutantConfig> Lead<B> {
    /// Like [`Lead::new`], but with mutants enabled.
    pub fn with_mutants(job: BudgetedJob, seq: u64, roles: Arc<Roles>, mutants: B) -> Self {
        Self {
            planning: PlanningState {
                rejected_plans: u32::try_from(job.refused.len()).unwrap_or(u32::MAX),
                ..PlanningState::default()
            },
            inputs: InputState::default(),
            effects: EffectState::default(),
            workspace: WorkspaceProgress::default(),
            learning: LearningState::default(),
            journal: JournalBuffer::new(job, seq),
            roles,
            tools: Arc::default(),
            prices: Prices::default(),
            rules: Arc::new(NoRules),
            expiry_timer: None,
            next_wait_deadline: None,
            draining_tasks: BTreeSet::new(),
            initial_events: Vec::new(),
            specs_by_model: BTreeMap::new(),
            last_edited_output: None,
            children: ChildLinks::default(),
            supervisors: teams::supervision::SupervisionState::default(),
            idle_since: None,
            phases: TaskPhases::default(),
            budget_waiters: VecDeque::new(),
            memo_keys: BTreeMap::new(),
            nodes: BTreeMap::new(),
            owners: ArtifactOwners::new(),
            rework_counts: BTreeMap::new(),
            is_stopping_agents: false,
            has_progressed: false,
            unanswered_rows: BTreeMap::new(),
            is_interrupted: false,
            state: LeadState::New,
            mutants,
        }
    }

    /// Sets the tools that agents may use, and the model prices.
    #[must_use]
    pub fn with_tools(mut self, tools: Arc<[ToolSpec]>, prices: Prices) -> Self {
        self.tools = tools;
        self.prices = prices;
        self
    }

    /// Sets the tool call policy.
    #[must_use]
    pub fn with_rules(mut self, rules: Arc<dyn Rules>) -> Self {
        self.rules = rules;
        self
    }

    /// Sets the events that record a new job's submission choices and provenance.
    #[must_use]
    pub fn with_initial_events(mut self, events: Vec<JobEvent>) -> Self {
        self.initial_events = events;
        self
    }

    /// Sets the state that a fork inherits from its parent.
    #[must_use]
    pub fn with_inheritance(mut self, inheritance: Arc<Inheritance>) -> Self {
        self.journal.inheritance = inheritance;
        self
    }

    /// Replaces the inheritance. The lead must not have started any task yet.
    pub(crate) fn set_inheritance(&mut self, inheritance: Arc<Inheritance>) {
        self.journal.inheritance = inheritance;
    }

    /// Whether a task may reuse the work of earlier jobs and offer its own to later ones. Always false for a shadow, whose
    /// work must be measured and stay hidden. In a fork, true only if the corresponding task in the parent reused earlier
    /// work.
    pub fn shares_work(&self, task_id: TaskId) -> bool {
        let job = &self.journal.job;
        !job.job_id.is_shadow() && (job.fork().is_none() || self.journal.inheritance.was_reused(task_id))
    }

    /// Returns the job's current state, including events that are not durable yet.
    pub const fn job(&self) -> &BudgetedJob {
        &self.journal.job
    }

    /// Returns the sequence number of the last frame submitted to the store.
    pub const fn seq(&self) -> u64 {
        self.journal.seq
    }

    /// Returns the number of input documents, or 0 if they have not been listed in this run.
    pub fn document_count(&self) -> usize {
        self.inputs.document_count.unwrap_or_default()
    }

    /// Returns a read-only view of the plan's progress.
    fn progress(&self) -> PlanProgress<'_> {
        PlanProgress {
            job: &self.journal.job,
            nodes: &self.nodes,
            mutants: self.mutants.enabled(),
        }
    }

    fn task_context(&self) -> TaskContext<'_> {
        TaskContext {
            progress: self.progress(),
            job: &self.journal.job,
            roles: &self.roles,
            tools: &self.tools,
            prices: &self.prices,
            document_count: self.document_count(),
            listing: self.inputs.listing.as_ref(),
            owners: &self.owners,
            mutants: self.mutants.enabled(),
        }
    }

    /// Returns a view of the subplans' remaining budgets.
    const fn subplan_budgets(&self) -> SubplanBudgets<'_> {
        SubplanBudgets {
            job: &self.journal.job,
            waiters: &self.budget_waiters,
            phases: &self.phases,
        }
    }

    /// Returns the handler for plan nodes that need no agent.
    fn agentless_nodes(&mut self) -> AgentlessNodes<'_> {
        AgentlessNodes {
            journal: &mut self.journal,
            nodes: &mut self.nodes,
            mutants: self.mutants.enabled(),
        }
    }

    /// Returns the handler that invalidates and reopens work.
    fn invalidator(&mut self) -> Invalidator<'_> {
        Invalidator {
            journal: &mut self.journal,
            memo_keys: &mut self.memo_keys,
            nodes: &self.nodes,
            mutants: self.mutants.enabled(),
        }
    }

    fn model_escalation(&mut self) -> ModelEscalation<'_> {
        ModelEscalation {
            journal: &mut self.journal,
            roles: &self.roles,
            mutants: self.mutants.enabled(),
        }
    }

    /// Returns the handler that repeats subplans.
    fn rounds(&mut self) -> SubplanRounds<'_> {
        SubplanRounds {
            journal: &mut self.journal,
            roles: &self.roles,
            nodes: &self.nodes,
            mutants: self.mutants.enabled(),
        }
    }

    /// Whether all emitted events are durable.
    pub fn is_synced(&self) -> bool {
        self.journal.outbox.in_flight.is_empty() && self.journal.outbox.events.is_empty()
    }

    /// Whether any events are buffered until the next frame or [`LeadInput::Flush`].
    pub const fn has_buffered_events(&self) -> bool {
        self.journal.outbox.buffered > 0
    }

    /// Whether any agent is waiting for other steps to release budget.
    pub fn waits_for_budget(&self) -> bool {
        !self.budget_waiters.is_empty()
    }

    /// Whether the job has ended or paused, and that fact is durable.
    pub fn has_ended(&self) -> bool {
        self.state == LeadState::Ended && self.is_synced()
    }

    /// Handles one input and appends the resulting actions to `out`.
    pub fn step(&mut self, cx: LeadContext, input: LeadInput, out: &mut Vec<LeadAction>) {
        self.journal.now = cx.now;
        self.journal.degradation = cx.degradation;
        match input {
            LeadInput::Start(start) => self.on_start(start),
            LeadInput::Appended { seq } => self.on_appended(seq, out),
            _ if matches!(self.state, LeadState::New | LeadState::Ended) => {}
            LeadInput::InputsListed { listed } => self.on_listed(listed),
            LeadInput::TextsLoaded { texts } => self.on_texts_loaded(texts),
            LeadInput::InputsQueried { reading, found } => self.on_inputs_queried(*reading, found),
            LeadInput::PlanMade { plan, reasons } => self.on_plan_made(plan, reasons),
            LeadInput::MemoLookedUp { task_id, key, memo } => self.on_memo(task_id, key, memo),
            LeadInput::Recalled { key, receipt } => self.on_recalled(key, receipt),
            LeadInput::SnapshotPinned { cut } => self.on_snapshot_pinned(cut),
            LeadInput::SnapshotLost { key } => self.on_snapshot_lost(key),
            LeadInput::RunReported {
                receipt_id,
                is_acknowledged,
            } => self.journal.on_run_reported(receipt_id, is_acknowledged),
            LeadInput::Report(report) => self.on_report(cx, report),
            LeadInput::Child(report) => self.on_child_report(report),
            LeadInput::PlanValidated {
                plan,
                author,
                reasons,
            } => self.on_plan_validated(plan, author, reasons),
            LeadInput::Crashed { agent, detail } => self.on_crashed(cx, agent, &detail),
            LeadInput::BackoffOver { task_id } if self.draining_tasks.contains(&task_id) => {
                self.stop_cancelled_task(task_id);
            }
            LeadInput::BackoffOver { task_id } => self.crash_handler().end_backoff(task_id),
            LeadInput::ExpiryDue => self.expiry_timer = None,
            LeadInput::WallTimeExhausted => self.on_wall_time_exhausted(),
            LeadInput::Flush => {
                self.journal.outbox.is_opening = false;
                self.journal.outbox.expedite();
            }
            // A lead that is about to end ignores requests, because the job would not act on them.
            LeadInput::Request(_) if self.state != LeadState::Working => {}
            LeadInput::Request(request) => self.on_request(cx, request),
            LeadInput::Cancel => self.close(StopMode::Cancel),
            LeadInput::Drain => self.close(StopMode::Drain),
            LeadInput::Interrupt => self.close(StopMode::interrupted()),
            LeadInput::BlackboardEnded => self.on_blackboard_ended(),
            LeadInput::PatchMade { merges, patch } => self.on_patch(merges, patch),
            LeadInput::AgentsStopped => self.on_agents_stopped(),
            LeadInput::PartialReady { body } => self.on_partial_result(cx, body),
        }
        self.advance(cx, out);
    }

    /// Checks the machine's invariants.
    pub fn check(&self) -> Result<(), String> {
        self.journal.job.check()
    }

    fn on_start(&mut self, start: RunStart) {
        let RunStart {
            node_id,
            epoch,
            spec,
            bundle,
            topup,
            invalid,
            request,
        } = start;
        assert!(self.state == LeadState::New, "a lead begins once");
        self.state = LeadState::Working;
        if let Some(spec) = spec.filter(|_| self.journal.job.spec.is_none()) {
            self.journal.outbox.blobs.extend(bundle);
            self.journal.emit(JobEvent::JobSubmitted { spec });
            for event in std::mem::take(&mut self.initial_events) {
                self.journal.emit(event);
            }
            self.begin_opening();
        }
        let job = &self.journal.job;
        let ended = job.status.is_terminal().then(|| DeferredEnd {
            status: job.status,
            reason: job.reason,
            detail: job.detail.clone(),
            output: job.output,
        });
        self.journal.emit(JobEvent::LeadChanged { node_id, epoch });
        self.journal.charge_lost_calls(None);
        self.release_cancelled();
        if self.journal.job.job_id.is_child() {
            // Release the open reservations, because they may have been made under an earlier, larger grant
            // from the parent.
            self.journal.release_all_tasks();
        }
        if let Some(limits) = topup {
            self.journal.emit(JobEvent::BudgetToppedUp { limits });
        }
        if let Some(invalid) = invalid {
            self.invalidator().invalidate(&invalid);
            self.withdraw_patch();
        }
        match (request, ended) {
            // Apply the answer before the work that the question is about is reopened. An answer that an earlier lead
            // already applied changes nothing.
            (Some(JobRequest::Answer(answer)), _) => {
                drop(questions::on_answer(&mut self.journal, answer));
            }
            (Some(JobRequest::RetryRows { model, retries }), _)
                if retries == self.journal.job.rows.retries =>
            {
                self.retry_rows(Some(&model));
            }
            (Some(JobRequest::Compensate { by }), Some(then)) => {
                let by = Some(by);
                let then = Box::new(then);
                self.journal.emit(JobEvent::CompensationStarted { by, then });
            }
            _ => {}
        }
        // This blackboard holds only what is already journaled, so it need not wait for a frame. Agents that start soon
        // will query it.
        let blackboard = self.open_blackboard_action();
        self.journal.issue_now(blackboard);
        if let Some(left_ms) = self.journal.job.wall_left_ms() {
            self.journal.defer(LeadAction::ArmWallTimer { left_ms });
        }
        self.journal.resend_reports();
        self.resume_work();
        self.pause_crashing_child();
    }

    /// Handles a person's request, and replies once its effects are durable.
    fn on_request(&mut self, cx: LeadContext, request: JobRequest) {
        let outcome = match request {
            JobRequest::Answer(answer) => questions::on_answer(&mut self.journal, answer),
            JobRequest::Call(answer) => self.on_call_answer(&answer).map(|()| false),
            JobRequest::Relayed(answers) => {
                self.on_relayed(&answers);
                Ok(false)
            }
            JobRequest::Interrupt => {
                self.is_interrupted = true;
                Ok(false)
            }
            JobRequest::PauseWithParent => {
                self.close(StopMode::Blocked(Box::new(
                    teams::child_protocol::parent_pause_blocker(),
                )));
                Ok(false)
            }
            JobRequest::TopUp(limits) => {
                self.journal.raise_limits(cx, limits);
                Ok(false)
            }
            JobRequest::Compensate { .. } | JobRequest::RetryRows { .. } => Err(UserError::new(
                &codes::REQUEST_INVALID,
                "the job is still running",
            )),
        };
        let has_ended_task = outcome == Ok(true);
        let reply = LeadAction::Reply(outcome.map(drop));
        if self.mutants.enabled().replies_before_sync {
            self.journal.issue_now(reply);
        } else {
            self.journal.defer(reply);
        }
        if has_ended_task {
            self.advance_nodes();
        }
    }

    /// Returns the action that starts a blackboard with all artifact versions recorded so far.
    fn open_blackboard_action(&self) -> LeadAction {
        let tasks = self.journal.job.tasks.values();
        let mut versions: Vec<_> = tasks.flat_map(|task| task.versions.iter().cloned()).collect();
        if self.mutants.enabled().forgets_version {
            versions.pop();
        }
        versions.extend(self.journal.job.workspace.versions().cloned());
        versions.extend(
            self.journal
                .job
                .shared
                .named
                .values()
                .flat_map(|artifact| &artifact.versions)
                .cloned(),
        );
        LeadAction::OpenBlackboard { versions }
    }

    fn on_listed(&mut self, listed: Result<InputListing, AgentFailure>) {
        match listed {
            Err(failure) => self.pause(failure.reason, failure.detail),
            Ok(listed) => self.store_texts(listed),
        }
    }

    fn use_listing(&mut self, listing: InputListing) {
        self.inputs.document_count = Some(listing.documents);
        self.inputs.is_listing_requested = false;
        if std::mem::take(&mut self.inputs.retries_unread) && self.state == LeadState::Working {
            match self.journal.job.table() {
                Some(_) => self.retry_rows(None),
                None => self.invalidator().retry_unread(&listing.items),
            }
        }
        self.inputs.listing = Some(listing);
        match self.journal.job.plan {
            Some(_) => self.advance_nodes(),
            None if self.state == LeadState::Working => self.make_plan(),
            None => {}
        }
    }

    /// Starts ready tasks, finishes the job if possible, and submits the next frame.
    fn advance(&mut self, cx: LeadContext, out: &mut Vec<LeadAction>) {
        self.resume_after_outage();
        if self.state == LeadState::Working {
            self.handle_faults();
            self.retry_budget_waiters();
            self.expire_approvals();
            if questions::close_overdue(&mut self.journal) {
                self.advance_nodes();
            }
        }
        match self.state {
            LeadState::Working => {
                // A task that fails to start may end another task's wait.
                loop {
                    self.settle_waits();
                    self.start_ready();
                    if !self.journal.may_end_waits || self.state != LeadState::Working {
                        break;
                    }
                }
                self.supervise_children(cx);
                // Do not finish during a listing, because the result may cite a text that is not stored yet.
                if !self.inputs.is_listing_requested {
                    self.finish_if_complete(cx);
                }
                if self.state == LeadState::Working && self.journal.job.compensation.is_some() {
                    self.compensate(cx);
                    self.start_ready();
                }
                self.pause_for_answers(cx);
            }
            LeadState::Closing(_) => {
                self.supervise_children(cx);
                self.finish_closing(cx);
            }
            LeadState::New | LeadState::Composing(_) | LeadState::Ended => {}
        }
        self.flush(out);
    }
}

#[cfg(test)]
mod tests;
