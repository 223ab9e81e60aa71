//! The lead's pure state machine, which owns the job's journal and decides what happens next.
//!
//! Inputs are reports from child actors and the store. Outputs are actions for the shell to perform. An action that
//! must not be visible before an event is durable is deferred until that event's append is acknowledged, while
//! read-only actions are issued at once. The next frame is submitted while the previous one is being written. Events
//! that occur while both are in flight are batched into the following frame, so a thousand results cost only a few
//! syncs.
//!
//! Invariants:
//!
//! - At most [`FRAMES_AHEAD_MAX`] appends are in flight, in order.
//! - No deferred action is issued before its frame is durable.
//! - A task ends once, and a step is recorded once.
//! - A late report from an attempt that has ended changes nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use agentless::AgentlessNodes;
use anthill_actors::agent::{AgentFailure, AgentKey, Reservation};
use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ModelName, TaskId};

use anthill_contracts::job::call::DeferredEnd;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::policy::{NoRules, Rules};
use anthill_contracts::ports::tool::ToolSpec;
use changes::Owners;
use children::ChildLinks;
use ending::{Closing, LeadState};
use ladder::Ladder;
use material::Material;
use phases::Phases;
use record::Record;
use reopening::Reopening;
use rounds::Rounds;
use shares::Shares;
use standing::{NodePhase, Standing};
use substates::{EffectState, InputState, LearningState, PlanningState, WorkspaceProgress};

use super::budgeted_job::BudgetedJob;

mod agent_rows;
mod agentless;
mod agents;
mod approvals;
mod artifacts;
mod asking;
mod assignment;
mod batches;
mod budgeting;
mod bugs;
mod call_answer;
mod cancelling;
mod changes;
mod child_protocol;
mod children;
mod choices;
mod closing;
mod compensation;
mod coordination;
mod crashes;
mod delegation;
mod dispatch;
mod ending;
mod frames;
mod history;
mod inheritance;
mod interrupts;
mod ladder;
mod learning;
mod lessons;
mod listed_text;
mod listing;
mod lookup;
mod material;
mod messages;
mod nodes;
mod objections;
mod parts;
mod phases;
mod planning;
mod plans;
mod questions;
mod reading;
mod recalls;
mod record;
mod relays;
mod reopening;
mod repeats;
mod reports;
mod restart_group;
mod rework;
mod rounds;
mod row_history;
mod rows;
mod sending;
mod shares;
mod stalls;
mod standing;
mod steering;
mod substates;
mod supervision;
mod tasks;
mod texts;
mod tree_history;
mod turn_history;
mod waiting;
mod workspace;

pub use assignment::{AgentPlan, AgentTask};
pub use bugs::{Bugs, LeadBugs, NoBugs};
pub use call_answer::{CallAnswer, CallAnswerKind};
pub use child_protocol::{ChildOrder, ChildReport, RelayedAnswer};
pub use inheritance::Inheritance;
pub use ladder::tier_end;
pub(super) use learning::cost_of;
pub use learning::unreported;
pub use listed_text::{ListedText, LoadedText};
pub use listing::Listed;
pub use lookup::{Lookup, PartialResult};
pub use material::Prices;
pub use messages::{Cx, Invalidation, JobRequest, LeadInput, LeadStep, RunStart};
pub use planning::{PlanProposal, PlanRequest};
pub use questions::PersonAnswer;
pub use reading::{Answers, Compared, Found, QuestionDraft, Reading, Subject};
pub use turn_history::TurnWrites;

/// Maximum number of appends in flight: one being synced, and one queued so that the store can start on it immediately.
pub const FRAMES_AHEAD_MAX: usize = 2;

/// The lead's state machine for one job.
#[derive(Debug, Clone)]
pub struct Lead<B = NoBugs> {
    record: Record,
    /// The roles that can run the job's tasks.
    roles: Arc<Roles>,
    /// The tools available to agents.
    tools: Arc<[ToolSpec]>,
    prices: Prices,
    /// The job's tool call policy.
    rules: Arc<dyn Rules>,
    /// The time at which the expiry timer for approvals and waiting calls fires, if it is armed.
    expiry_timer: Option<Timestamp>,
    /// The earliest deadline of a waiting call.
    waits_due: Option<Timestamp>,
    /// Cancelled tasks whose in-flight model calls are allowed to finish.
    leftovers: BTreeSet<TaskId>,
    /// The events to journal right after `JobSubmitted` if the job is new.
    opening: Vec<JobEvent>,
    /// Cached copies of the job's spec, one for each other model that workers are routed to.
    routed: BTreeMap<ModelName, Arc<JobSpec>>,
    /// The content of the plan node output that a tool changed most recently.
    newest_body: Option<Blob>,
    planning: PlanningState,
    inputs: InputState,
    effects: EffectState,
    workspace: WorkspaceProgress,
    learning: LearningState,
    children: ChildLinks,
    supervisors: supervision::Supervisors,
    /// In a child job, the time since which all agents have been waiting for the parent.
    idle_since: Option<Timestamp>,
    /// The phase of each active task.
    phases: Phases,
    /// Reservations that are waiting for budget, in request order.
    deferred: VecDeque<(AgentKey, Reservation)>,
    /// Tasks whose memo lookup has finished, each with the key under which its own result will be stored.
    looked_up: BTreeMap<TaskId, Option<Digest>>,
    /// The phase of each plan node that this lead has started, by index.
    nodes: BTreeMap<usize, NodePhase>,
    /// The owners of the artifacts that tasks propose to change.
    owners: Owners,
    /// The number of times each task was reopened in this run because its inputs changed.
    reworked: BTreeMap<TaskId, u32>,
    /// Whether the agents were asked to stop. No more are started afterwards.
    stopping: bool,
    /// Whether any work was submitted since the job started closing.
    gets_on: bool,
    /// Row tasks that failed because of their provider, each with the number of rows that the provider had answered at
    /// that time.
    unanswered_rows: BTreeMap<TaskId, usize>,
    /// Whether the job is about to be cancelled, and therefore starts no more writes.
    is_interrupted: bool,
    state: LeadState,
    bugs: B,
}

impl Lead {
    /// Creates a lead from the state folded from a journal. `seq` is the sequence number of the journal's last frame.
    pub fn new(job: BudgetedJob, seq: u64, roles: Arc<Roles>) -> Self {
        Self::with_bugs(job, seq, roles, NoBugs)
    }
}

impl<B: Bugs> Lead<B> {
    /// Like [`Lead::new`], but with mutants enabled.
    pub fn with_bugs(job: BudgetedJob, seq: u64, roles: Arc<Roles>, bugs: B) -> Self {
        Self {
            planning: PlanningState {
                rejected_plans: u32::try_from(job.refused.len()).unwrap_or(u32::MAX),
                ..PlanningState::default()
            },
            inputs: InputState::default(),
            effects: EffectState::default(),
            workspace: WorkspaceProgress::default(),
            learning: LearningState::default(),
            record: Record::new(job, seq),
            roles,
            tools: Arc::default(),
            prices: Prices::default(),
            rules: Arc::new(NoRules),
            expiry_timer: None,
            waits_due: None,
            leftovers: BTreeSet::new(),
            opening: Vec::new(),
            routed: BTreeMap::new(),
            newest_body: None,
            children: ChildLinks::default(),
            supervisors: supervision::Supervisors::default(),
            idle_since: None,
            phases: Phases::default(),
            deferred: VecDeque::new(),
            looked_up: BTreeMap::new(),
            nodes: BTreeMap::new(),
            owners: Owners::new(),
            reworked: BTreeMap::new(),
            stopping: false,
            gets_on: false,
            unanswered_rows: BTreeMap::new(),
            is_interrupted: false,
            state: LeadState::New,
            bugs,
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
    pub fn with_opening(mut self, events: Vec<JobEvent>) -> Self {
        self.opening = events;
        self
    }

    /// Sets the state that a fork inherits from its parent.
    #[must_use]
    pub fn with_inheritance(mut self, inheritance: Arc<Inheritance>) -> Self {
        self.record.inheritance = inheritance;
        self
    }

    /// Replaces the inheritance. The lead must not have started any task yet.
    pub(crate) fn inherit(&mut self, inheritance: Arc<Inheritance>) {
        self.record.inheritance = inheritance;
    }

    /// Whether a task may reuse the work of earlier jobs and offer its own to later ones. A shadow never may, because
    /// it must be measured and stay hidden. A fork's task may only if the parent's task was reused.
    pub fn shares_work(&self, task_id: TaskId) -> bool {
        let job = &self.record.job;
        !job.job_id.is_shadow() && (job.fork().is_none() || self.record.inheritance.was_reused(task_id))
    }

    /// Returns the job's current state, including events that are not durable yet.
    pub const fn job(&self) -> &BudgetedJob {
        &self.record.job
    }

    /// Returns the sequence number of the last frame submitted to the store.
    pub const fn seq(&self) -> u64 {
        self.record.seq
    }

    /// Returns the number of input documents, or 0 if they have not been listed in this run.
    pub fn documents(&self) -> usize {
        self.inputs.document_count.unwrap_or_default()
    }

    /// Returns a read-only view of the plan's progress.
    fn standing(&self) -> Standing<'_> {
        Standing {
            job: &self.record.job,
            nodes: &self.nodes,
            planted: self.bugs.planted(),
        }
    }

    /// Returns the view from which agents' inputs are built.
    fn material(&self) -> Material<'_> {
        Material {
            standing: self.standing(),
            job: &self.record.job,
            roles: &self.roles,
            tools: &self.tools,
            prices: &self.prices,
            documents: self.documents(),
            listed: self.inputs.listing.as_ref(),
            owners: &self.owners,
            planted: self.bugs.planted(),
        }
    }

    /// Returns a view of the subplans' remaining budgets.
    const fn shares(&self) -> Shares<'_> {
        Shares {
            job: &self.record.job,
            deferred: &self.deferred,
            phases: &self.phases,
        }
    }

    /// Returns the handler for plan nodes that need no agent.
    fn agentless(&mut self) -> AgentlessNodes<'_> {
        AgentlessNodes {
            record: &mut self.record,
            nodes: &mut self.nodes,
            planted: self.bugs.planted(),
        }
    }

    /// Returns the handler that invalidates and reopens work.
    fn reopening(&mut self) -> Reopening<'_> {
        Reopening {
            record: &mut self.record,
            looked_up: &mut self.looked_up,
            nodes: &self.nodes,
            planted: self.bugs.planted(),
        }
    }

    /// Returns the handler that escalates tasks to larger models.
    fn ladder(&mut self) -> Ladder<'_> {
        Ladder {
            record: &mut self.record,
            roles: &self.roles,
            planted: self.bugs.planted(),
        }
    }

    /// Returns the handler that repeats subplans.
    fn rounds(&mut self) -> Rounds<'_> {
        Rounds {
            record: &mut self.record,
            roles: &self.roles,
            nodes: &self.nodes,
            planted: self.bugs.planted(),
        }
    }

    /// Whether all emitted events are durable.
    pub fn is_settled(&self) -> bool {
        self.record.outbox.in_flight.is_empty() && self.record.outbox.events.is_empty()
    }

    /// Whether any events are buffered until the next frame or [`LeadInput::Flush`].
    pub const fn has_buffered_events(&self) -> bool {
        self.record.outbox.buffered > 0
    }

    /// Whether any agent is waiting for other steps to release budget.
    pub fn waits_for_budget(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Whether the job has ended or paused, and that fact is durable.
    pub fn has_ended(&self) -> bool {
        self.state == LeadState::Ended && self.is_settled()
    }

    /// Handles one input and appends the resulting actions to `out`.
    pub fn step(&mut self, cx: Cx, input: LeadInput, out: &mut Vec<LeadStep>) {
        self.record.now = cx.now;
        self.record.level = cx.level;
        match input {
            LeadInput::Begin(start) => self.on_begin(start),
            LeadInput::Appended { seq } => self.on_appended(seq, out),
            _ if matches!(self.state, LeadState::New | LeadState::Ended) => {}
            LeadInput::Listed { listed } => self.on_listed(listed),
            LeadInput::TextsLoaded { texts } => self.on_texts_loaded(texts),
            LeadInput::Read { reading, found } => self.on_read(*reading, found),
            LeadInput::Templated { plan, reasons } => self.on_templated(plan, reasons),
            LeadInput::MemoLookedUp { task_id, key, memo } => self.on_memo(task_id, key, memo),
            LeadInput::Recalled { key, receipt } => self.on_recalled(key, receipt),
            LeadInput::CutTaken { cut } => self.on_cut_taken(cut),
            LeadInput::CutLost { key } => self.on_cut_lost(key),
            LeadInput::Concluded { receipt_id, kept } => self.record.on_concluded(receipt_id, kept),
            LeadInput::Report(report) => self.on_report(cx, report),
            LeadInput::Child(report) => self.on_child(report),
            LeadInput::Validated {
                plan,
                author,
                reasons,
            } => self.on_validated(plan, author, reasons),
            LeadInput::Crashed { agent, detail } => self.on_crashed(cx, agent, &detail),
            LeadInput::BackoffOver { task_id } if self.leftovers.contains(&task_id) => self.dismiss(task_id),
            LeadInput::BackoffOver { task_id } => self.crashes().end_wait(task_id),
            LeadInput::ExpiryDue => self.expiry_timer = None,
            LeadInput::WallOver => self.on_wall_over(),
            LeadInput::Flush => self.record.outbox.buffered = 0,
            // A lead that is about to end ignores requests, because the job would not act on them.
            LeadInput::Request(_) if self.state != LeadState::Working => {}
            LeadInput::Request(request) => self.on_request(cx, request),
            LeadInput::Cancel => self.close(Closing::Cancel),
            LeadInput::Drain => self.close(Closing::Drain),
            LeadInput::Interrupt => self.close(Closing::interrupted()),
            LeadInput::BlackboardEnded => self.on_blackboard_ended(),
            LeadInput::PatchMade { merges, patch } => self.on_patch(merges, patch),
            LeadInput::AgentsStopped => self.on_agents_stopped(),
            LeadInput::PartialReady { body } => self.on_partial(cx, body),
        }
        self.go_on(cx, out);
    }

    /// Checks the machine's invariants.
    pub fn check(&self) -> Result<(), String> {
        self.record.job.check()
    }

    fn on_begin(&mut self, start: RunStart) {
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
        if let Some(spec) = spec.filter(|_| self.record.job.spec.is_none()) {
            self.record.outbox.blobs.extend(bundle);
            self.record.emit(JobEvent::JobSubmitted { spec });
            for event in std::mem::take(&mut self.opening) {
                self.record.emit(event);
            }
        }
        let job = &self.record.job;
        let ended = job.status.is_terminal().then(|| DeferredEnd {
            status: job.status,
            reason: job.reason,
            detail: job.detail.clone(),
            output: job.output,
        });
        self.record.emit(JobEvent::LeadChanged { node_id, epoch });
        self.record.book_lost(None);
        self.release_cancelled();
        if self.record.job.job_id.is_child() {
            // The open reservations may come from an earlier, larger grant.
            self.record.release_steps();
        }
        if let Some(limits) = topup {
            self.record.emit(JobEvent::BudgetToppedUp { limits });
        }
        if let Some(invalid) = invalid {
            self.reopening().invalidate(&invalid);
            self.withdraw_patch();
        }
        match (request, ended) {
            // Apply the answer before the work that the question is about is reopened. An answer that an earlier lead
            // already applied changes nothing.
            (Some(JobRequest::Answer(answer)), _) => drop(questions::on_answer(&mut self.record, answer)),
            (Some(JobRequest::RetryRows { model, retries }), _)
                if retries == self.record.job.rows.retries =>
            {
                self.retry_rows(Some(&model));
            }
            (Some(JobRequest::Compensate { by }), Some(then)) => {
                let by = Some(by);
                let then = Box::new(then);
                self.record.emit(JobEvent::CompensationStarted { by, then });
            }
            _ => {}
        }
        // This blackboard holds only what is already journaled, so it need not wait for a frame. Agents that start soon
        // will query it.
        let blackboard = self.blackboard();
        self.record.at_once(blackboard);
        if let Some(left_ms) = self.record.job.wall_left_ms() {
            self.record.hold(LeadStep::ArmWall { left_ms });
        }
        self.record.conclude_ended();
        self.take_up();
        self.pause_crashing_child();
    }

    /// Handles a person's request, and replies once its effects are durable.
    fn on_request(&mut self, cx: Cx, request: JobRequest) {
        let outcome = match request {
            JobRequest::Answer(answer) => questions::on_answer(&mut self.record, answer),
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
                self.close(Closing::Held(Box::new(child_protocol::parent_pauses())));
                Ok(false)
            }
            JobRequest::TopUp(limits) => {
                self.record.raise_limits(cx, limits);
                Ok(false)
            }
            JobRequest::Compensate { .. } | JobRequest::RetryRows { .. } => Err(UserError::new(
                &codes::REQUEST_INVALID,
                "the job is still running",
            )),
        };
        let has_ended_task = outcome == Ok(true);
        let reply = LeadStep::Reply(outcome.map(drop));
        if self.bugs.planted().replies_at_once {
            self.record.at_once(reply);
        } else {
            self.record.hold(reply);
        }
        if has_ended_task {
            self.advance_nodes();
        }
    }

    /// Returns the action that starts a blackboard with all artifact versions recorded so far.
    fn blackboard(&self) -> LeadStep {
        let tasks = self.record.job.tasks.values();
        let mut versions: Vec<_> = tasks.flat_map(|task| task.versions.iter().cloned()).collect();
        if self.bugs.planted().forgets_version {
            versions.pop();
        }
        versions.extend(self.record.job.workspace.versions().cloned());
        versions.extend(
            self.record
                .job
                .shared
                .named
                .values()
                .flat_map(|artifact| &artifact.versions)
                .cloned(),
        );
        LeadStep::OpenBlackboard { versions }
    }

    fn on_listed(&mut self, listed: Result<Listed, AgentFailure>) {
        match listed {
            Err(failure) => self.pause(failure.reason, failure.detail),
            Ok(listed) => self.store_texts(listed),
        }
    }

    fn use_listing(&mut self, listed: Listed) {
        self.inputs.document_count = Some(listed.documents);
        self.inputs.is_listing_requested = false;
        if std::mem::take(&mut self.inputs.retries_unread) && self.state == LeadState::Working {
            match self.record.job.table() {
                Some(_) => self.retry_rows(None),
                None => self.reopening().retry_unread(&listed.items),
            }
        }
        self.inputs.listing = Some(listed);
        match self.record.job.plan {
            Some(_) => self.advance_nodes(),
            None if self.state == LeadState::Working => self.make_plan(),
            None => {}
        }
    }

    /// Starts ready tasks, finishes the job if possible, and submits the next frame.
    fn go_on(&mut self, cx: Cx, out: &mut Vec<LeadStep>) {
        self.go_on_after_outage();
        if self.state == LeadState::Working {
            self.settle_faults();
            self.retry_deferred();
            self.expire_approvals();
            if questions::close_overdue(&mut self.record) {
                self.advance_nodes();
            }
        }
        match self.state {
            LeadState::Working => {
                // A task that fails to start may end another task's wait.
                loop {
                    self.settle_waits();
                    self.start_ready();
                    if !self.record.may_end_waits || self.state != LeadState::Working {
                        break;
                    }
                }
                self.supervise_children(cx);
                // The result may cite a text that is not stored yet.
                if !self.inputs.is_listing_requested {
                    self.finish_if_complete(cx);
                }
                if self.state == LeadState::Working && self.record.job.compensation.is_some() {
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
