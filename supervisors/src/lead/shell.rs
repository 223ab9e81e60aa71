//! The lead's actor shell, which performs the state machine's actions and feeds the results back as messages.
//!
//! The message handler does not block on I/O. Store access, input reading, planning and timers run in tasks that the
//! actor owns and that are aborted with it. A failed append stops the lead immediately. Its effect on the store is
//! unknown, so no further decision is based on it, and the next lead reads back whatever was stored.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anthill_actors::agent::AgentReport;
use anthill_actors::blackboard::BlackboardHandle;
use anthill_actors::gate::{CallOrigin, Gate};
use anthill_actors::review::CriticBehavior;
use anthill_actors::step_agent::{AgentArguments, AgentHandle, AgentPorts, Behavior};
use anthill_actors::worker::WorkerBehavior;
use anthill_actors::worker::relay::RelayBehavior;
use anthill_actors::workspace::JobWorkspace;
use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId, StepId, TaskId};
use anthill_contracts::job::artifact::ArtifactVersion;
use anthill_contracts::job::budget::BudgetLimits;
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::conversation::{REMEMBER, REMIND, SEND_MESSAGE};
use anthill_contracts::job::document::{DocumentSlice, Passage};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::prompts::PromptVersion;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::web::{WEB_FETCH, WEB_SEARCH};
use anthill_contracts::job::workspace::TOOLS;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::conversations::TurnHost;
use anthill_contracts::ports::knowledge::Knowledge;
use anthill_contracts::ports::model::Models;
use anthill_contracts::ports::native::NativeRegistry;
use anthill_contracts::ports::policy::Policy;
use anthill_contracts::ports::sources::{
    DocumentListing, InputSources, LocatedQuote, SourceError, SourcesRef,
};
use anthill_contracts::ports::store::{Append, JournalSnapshot, Store, StoreError};
use anthill_contracts::ports::tool::{ToolSpec, Toolbox};
use anthill_contracts::ports::workspace::WorkspaceCommandConfig;
use anthill_otp::mailbox::{Envelope, Mailbox, MailboxBounds};
use appender::Appender;
use branches::Branches;
use forks::{fork_point, load_inheritance};
use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent};
use registry::AgentRegistry;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{Instrument as _, Span, debug, info, info_span, warn};

use super::budgeted_job::BudgetedJob;
use super::child_link::ChildHost;
use super::journal::fold;
use super::machine::Inheritance;
use super::machine::{
    AgentAssignment, AgentTask, InputListing, Invalidation, JobRequest, Lead, LeadAction, LeadContext,
    LeadInput, Prices, RunStart,
};
use super::turns;
use crate::metrics;
use crate::node::bundles::BundleCache;
use crate::outages::Outages;
use crate::submission_choices::NodeRouter;
use crate::watch::{JobEnd, JobProgress};

pub(crate) use inspection::LeadView;
pub(crate) use knowledge::report_outcome;
pub(crate) use slot::{ControlRequest, LeadSlot};

mod appender;
mod branches;
mod children;
mod corrections;
mod forks;
pub(crate) mod frame_metrics;
mod inputs;
mod inspection;
mod knowledge;
mod queries;
mod registry;
mod rows;
mod slot;

/// Maximum number of queued agent reports. Each agent has one in flight, and each attempt has a final report.
const REPORTS_MAX: usize = 65_536;

/// Maximum time for which an event stays buffered before it is written. The limit lets watchers and traces see that a slow
/// read has started.
const FLUSH_MS: u64 = 100;

/// The node-wide dependencies of every lead.
#[derive(Clone)]
pub(crate) struct LeadServices {
    pub(crate) node_id: NodeId,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) outages: Outages,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) ports: NodePorts,
    pub(crate) child_host: Arc<OnceLock<ChildHost>>,
    /// The conversation service, once the node has one.
    pub(crate) turn_host: Arc<OnceLock<Weak<dyn TurnHost>>>,
    pub(crate) turn_writes: watch::Sender<Option<turns::TurnWritesSource>>,
}

/// The node-wide dependencies of agents.
#[derive(Clone)]
pub(crate) struct NodePorts {
    pub(crate) natives: Arc<NativeRegistry>,
    pub(crate) programs: Arc<dyn anthill_contracts::ports::program::Programs>,
    pub(crate) bundles: BundleCache,
    pub(crate) models: Arc<dyn Models>,
    pub(crate) executor: anthill_actors::executor::ExecutorHandle,
    pub(crate) gate: Gate,
    pub(crate) policy: Arc<dyn Policy>,
    pub(crate) knowledge: Arc<dyn Knowledge>,
    pub(crate) tools: Arc<[ToolSpec]>,
    pub(crate) toolbox: Arc<dyn Toolbox>,
    pub(crate) router: Arc<NodeRouter>,
}

/// The input sources of a job without inputs.
pub(crate) struct NoSources;

impl InputSources for NoSources {
    fn list(&self) -> Result<DocumentListing, SourceError> {
        Ok(DocumentListing::default())
    }

    fn read(&self, slice: &DocumentSlice) -> Result<Vec<Passage>, SourceError> {
        Err(SourceError::Outside {
            path: slice.path.clone(),
        })
    }

    fn bytes(&self, path: &str, _: u64, _: u64) -> Result<Vec<u8>, SourceError> {
        Err(SourceError::Outside {
            path: path.to_owned(),
        })
    }

    fn locate(&self, path: &str, _: &str) -> Result<Option<LocatedQuote>, SourceError> {
        Err(SourceError::Outside {
            path: path.to_owned(),
        })
    }
}

/// The arguments for one run of a job.
#[derive(Clone)]
pub(crate) struct LeadArguments {
    pub(crate) job_id: JobId,
    /// The spec of a new job. A journaled spec takes precedence.
    pub(crate) spec: Option<Arc<JobSpec>>,
    /// The blobs of a new job's bundle.
    pub(crate) bundle: Vec<Blob>,
    /// The events that record a new job's submission choices and provenance.
    pub(crate) initial_events: Vec<JobEvent>,
    pub(crate) topup: Option<BudgetLimits>,
    /// Work that a person has rejected.
    pub(crate) invalidation: Option<Invalidation>,
    /// A request to apply at the start of this run: an answer, a retry of rows, or a compensation.
    pub(crate) request: Option<JobRequest>,
    pub(crate) sources: SourcesRef,
    pub(crate) services: LeadServices,
    pub(crate) job_progress: JobProgress,
    /// The handle through which the node reaches the current lead.
    pub(crate) slot: Arc<LeadSlot>,
    /// The handle to the job's blackboard, which this lead starts.
    pub(crate) blackboard: BlackboardHandle,
}

/// A message to the lead's actor.
pub(crate) enum LeadMessage {
    /// An input for the state machine.
    Input { input: Box<LeadInput> },
    /// Requests the lead's part of the live supervision tree.
    Inspect { reply: RpcReplyPort<LeadView> },
    /// Kills a task's agent.
    CrashAgent {
        task_id: TaskId,
        cause: String,
        reply: RpcReplyPort<bool>,
    },
    /// Internal message: an append has completed or failed.
    Appended {
        seq: u64,
        outcome: Result<(), StoreError>,
    },
    /// Internal message: an agent has ended. All its reports were delivered before this.
    AgentEnded { actor: ActorId, detail: String },
    /// Internal message: the lead cannot continue.
    Fatal { problem: Box<UserError> },
    /// The table's rows are loaded, together with other jobs' writes for them if the table has a key.
    RowsLoaded {
        listed: Box<InputListing>,
        writes: Option<Arc<Inheritance>>,
    },
}

/// The lead's actor.
pub(crate) struct LeadActor;

pub(crate) struct LeadShell {
    arguments: LeadArguments,
    myself: ActorRef<Envelope<LeadMessage>>,
    reports: Mailbox<LeadMessage>,
    machine: Lead,
    ports: Arc<AgentPorts>,
    /// The running blackboard, or the one that has just ended.
    blackboard: Option<ActorCell>,
    registry: AgentRegistry<AgentHandle>,
    branches: Branches,
    /// The causes of the agent crashes that were injected on request.
    injected_crashes: BTreeMap<ActorId, String>,
    corrections: corrections::Corrections,
    children: children::OrderSenders,
    /// Whether any agent is waiting for budget. See [`CallOrigin::has_budget_waiters`].
    budget_waits: watch::Sender<bool>,
    epoch: u64,
    span: Span,
    tasks: JoinSet<()>,
    appender: Appender,
    started_at: Duration,
    snapshot_seq: u64,
    stopping: bool,
    is_flush_armed: bool,
    random: fastrand::Rng,
    has_ended: bool,
}

impl Actor for LeadActor {
    type Msg = Envelope<LeadMessage>;
    /// `None` if the job moved to another node before this lead could start.
    type State = Option<LeadShell>;
    type Arguments = LeadArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        arguments: LeadArguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        let job_progress = arguments.job_progress.clone();
        let slot = Arc::clone(&arguments.slot);
        slot.lead_vitals.set_cell(myself.get_cell());
        let error = match LeadShell::open(myself.clone(), arguments).await {
            Ok(shell) => return Ok(Some(shell)),
            Err(error) => error,
        };
        let is_lost = error.downcast_ref().is_some_and(StoreError::is_ownership_lost);
        // If this lead replaces a crashed one, its supervisor retries the start, so the run has not ended.
        if is_lost || !slot.has_had_lead() {
            job_progress.mark_ended(start_failure(error.as_ref()));
        }
        if !is_lost {
            return Err(error);
        }
        myself.stop(None);
        Ok(None)
    }

    async fn handle(
        &self,
        _: ActorRef<Self::Msg>,
        mail: Self::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let Some(shell) = state else { return Ok(()) };
        for (message, _permit) in mail.open() {
            if shell.has_ended {
                break;
            }
            match message {
                LeadMessage::Input { input } => shell.step(*input).await?,
                LeadMessage::Appended { seq, outcome } => shell.on_appended(seq, outcome).await?,
                LeadMessage::AgentEnded { actor, detail } => shell.on_agent_ended(actor, detail).await?,
                LeadMessage::RowsLoaded { listed, writes } => {
                    if let Some(writes) = writes {
                        shell.machine.set_inheritance(writes);
                    }
                    shell
                        .step(LeadInput::InputsListed { listed: Ok(*listed) })
                        .await?;
                }
                LeadMessage::Inspect { reply } => drop(reply.send(shell.view())),
                LeadMessage::CrashAgent {
                    task_id,
                    cause,
                    reply,
                } => drop(reply.send(shell.crash_agent(task_id, cause))),
                LeadMessage::Fatal { problem } => shell.abort(*problem),
            }
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Self::Msg>,
        event: SupervisionEvent,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let Some(shell) = state else { return Ok(()) };
        let Some((actor, detail)) = branches::parse_exit(event) else {
            return Ok(());
        };
        if shell
            .blackboard
            .as_ref()
            .is_some_and(|blackboard| blackboard.get_id() == actor)
        {
            let cause = shell.arguments.slot.blackboard_vitals.record_restart(detail);
            frame_metrics::blackboard_restarted(shell.arguments.job_id, &cause);
            return Ok(myself.send_message(Envelope::internal(input_message(LeadInput::BlackboardEnded)))?);
        }
        // Supervision events overtake messages. Requeue this one as a message, so that it cannot overtake the agent's
        // last report.
        Ok(myself.send_message(Envelope::internal(LeadMessage::AgentEnded { actor, detail }))?)
    }

    async fn post_stop(
        &self,
        myself: ActorRef<Self::Msg>,
        _: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        for agent in myself.get_cell().get_children() {
            agent.kill();
        }
        Ok(())
    }
}

impl LeadShell {
    /// Takes the job's lease, folds its journal and starts the machine.
    async fn open(
        myself: ActorRef<Envelope<LeadMessage>>,
        mut arguments: LeadArguments,
    ) -> Result<Self, ActorProcessingErr> {
        let services = &arguments.services;
        let lease = services
            .store
            .take_lease(arguments.job_id, services.node_id)
            .await?;
        let job = match lease.last_seq {
            0 => BudgetedJob::new(arguments.job_id),
            _ => fold(&*services.store, arguments.job_id).await?,
        };
        let spec = job.spec.clone().or_else(|| arguments.spec.clone());
        let spec = spec.as_deref();
        let roles = load_roles(&arguments, spec, job.prompts).await?;
        let mut ports = agent_ports(&arguments, spec, &roles)?;
        let point = fork_point(&job, &arguments.initial_events);
        let inheritance = Box::pin(load_inheritance(
            point,
            &job,
            spec,
            &mut ports,
            &mut arguments.services,
        ))
        .await?;
        let services = &arguments.services;
        let tools = Arc::clone(&ports.tools);
        let policy = Arc::clone(&ports.rules);
        let reports = report_mailbox(myself.clone());
        arguments.job_progress.mark_durable(lease.last_seq);
        let started_at = services.outages.uptime();
        let random = u64::from_le_bytes(std::array::from_fn(|index| {
            services.node_id.as_bytes()[8 + index]
        }));
        // A finished job resumes only if a person invalidates work or requests compensation.
        let compensates = matches!(arguments.request, Some(JobRequest::Compensate { .. }));
        let terminal = job.status.is_terminal() && arguments.invalidation.is_none() && !compensates;
        let prices = spec.map_or_default(|spec| prices(spec, roles.bundle(), &*services.ports.models));
        let span = info_span!("job", job_id = %arguments.job_id);
        let lead = myself.clone();
        let (appender, appending) = Appender::new(Arc::clone(&services.store), move |message| {
            drop(lead.send_message(Envelope::internal(message)));
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(kill_on_panic(myself.clone(), appending).instrument(span.clone()));
        let shell = Self {
            machine: Lead::new(job, lease.last_seq, roles)
                .with_tools(tools, prices)
                .with_rules(policy)
                .with_initial_events(arguments.initial_events.clone())
                .with_inheritance(Arc::new(inheritance)),
            ports: Arc::new(ports),
            blackboard: None,
            registry: AgentRegistry::default(),
            corrections: corrections::Corrections::default(),
            branches: Branches::new(exit_sink(myself.clone())),
            injected_crashes: BTreeMap::new(),
            children: BTreeMap::new(),
            budget_waits: watch::Sender::new(false),
            epoch: lease.epoch,
            span,
            tasks,
            appender,
            started_at,
            snapshot_seq: lease.last_seq,
            stopping: false,
            is_flush_armed: false,
            random: fastrand::Rng::with_seed(random ^ lease.epoch),
            has_ended: false,
            reports,
            myself,
            arguments,
        };
        shell.send_start(lease.epoch, terminal)?;
        // Attach only now, so that all requests are queued after the start message.
        if let Some(request) = shell.arguments.slot.attach(shell.reports.clone()) {
            let message = Envelope::internal(input_message(request.into_input()));
            shell.myself.send_message(message)?;
        }
        Ok(shell)
    }

    fn send_start(&self, epoch: u64, terminal: bool) -> Result<(), ActorProcessingErr> {
        let spec = self.machine.job().spec.as_ref().or(self.arguments.spec.as_ref());
        if let Some(spec) = spec {
            frame_metrics::init_metrics(spec, &self.ports.roles, &self.ports.tools);
        }
        if terminal {
            let problem = Box::new(UserError::new(&codes::JOB_ENDED, "the job has already ended"));
            return Ok(self
                .myself
                .send_message(Envelope::internal(LeadMessage::Fatal { problem }))?);
        }
        let input = LeadInput::Start(RunStart {
            node_id: self.arguments.services.node_id,
            epoch,
            spec: self.arguments.spec.clone(),
            bundle: self.arguments.bundle.clone(),
            topup: self.arguments.topup,
            invalid: self.arguments.invalidation.clone(),
            request: self.arguments.request.clone(),
        });
        Ok(self.myself.send_message(Envelope::internal(LeadMessage::Input {
            input: Box::new(input),
        }))?)
    }

    /// Feeds one input to the machine and performs the resulting actions.
    async fn step(&mut self, input: LeadInput) -> Result<(), ActorProcessingErr> {
        if let LeadInput::Report(report) = &input
            && report.event.is_final()
        {
            self.registry.mark_final(report.from);
        }
        self.is_flush_armed &= !matches!(input, LeadInput::Flush);
        let mut steps = Vec::new();
        let cx = self.context();
        self.machine.step(cx, input, &mut steps);
        if self.machine.has_buffered_events() && !std::mem::replace(&mut self.is_flush_armed, true) {
            self.schedule_input(FLUSH_MS, LeadInput::Flush);
        }
        let waits = self.machine.waits_for_budget();
        self.budget_waits
            .send_if_modified(|waited| std::mem::replace(waited, waits) != waits);
        let mut reports = Vec::new();
        for step in steps {
            match step {
                LeadAction::ReportRun(report) => reports.push(*report),
                step => self.perform(step).await?,
            }
        }
        self.report_runs(reports);
        Ok(())
    }

    fn context(&mut self) -> LeadContext {
        let services = &self.arguments.services;
        let run = services.outages.uptime().saturating_sub(self.started_at);
        let spec = self.machine.job().spec.as_ref().or(self.arguments.spec.as_ref());
        LeadContext {
            run_ms: u64::try_from(run.as_millis()).unwrap_or(u64::MAX),
            random: self.random.u64(..),
            now: services.clock.now(),
            degradation: spec.map_or_default(|spec| services.ports.gate.level(&spec.tenant)),
        }
    }

    async fn perform(&mut self, step: LeadAction) -> Result<(), ActorProcessingErr> {
        match step {
            LeadAction::Append { seq, events, blobs } => self.append(seq, events, blobs),
            LeadAction::ListInputs if self.machine.job().table().is_some() => self.load_rows(),
            LeadAction::ListInputs => self.list_inputs(),
            LeadAction::LoadTexts(texts) => self.load_texts(texts),
            LeadAction::QueryInputs(reading) => self.query_inputs(*reading),
            LeadAction::MakePlan(request) => self.make_plan(*request),
            LeadAction::ValidatePlan(proposal) => self.validate_plan(*proposal),
            LeadAction::LookUpMemo(lookup) => self.look_up_memo(*lookup),
            LeadAction::PinSnapshot { known } => self.pin_snapshot(known),
            LeadAction::Recall {
                key,
                request,
                document,
            } => self.recall(key, *request, document),
            LeadAction::ReportRun(report) => self.report_runs(vec![*report]),
            LeadAction::OpenBlackboard { versions } => {
                let opened = self.ports.blackboard.open(versions, self.myself.get_cell());
                let cell = opened.await?;
                self.arguments.slot.blackboard_vitals.set_cell(cell.clone());
                self.blackboard = Some(cell);
            }
            LeadAction::ShowVersion(version) => self.publish_version(version),
            LeadAction::Child(order) => self.order_child(order),
            LeadAction::StartAgent(plan) => self.start_agent(*plan).await?,
            LeadAction::SendCommand(key, order) => {
                // If the agent is gone, its end is reported separately.
                let _ = self.registry.handle(key).map(|agent| agent.send(order));
            }
            LeadAction::ArmWallTimer { left_ms } => self.arm_wall_timer(left_ms),
            LeadAction::ArmBackoff { task_id, wait_ms } => {
                self.schedule_input(wait_ms, LeadInput::BackoffOver { task_id });
            }
            LeadAction::ArmExpiry { wait_ms } => self.schedule_input(wait_ms, LeadInput::ExpiryDue),
            LeadAction::Reply(outcome) => self.arguments.slot.reply(outcome),
            LeadAction::StopWaiting(key) => {
                // An agent that has not started yet gets this notification when it starts.
                let _ = self.registry.handle(key).map(AgentHandle::stop_waiting);
            }
            LeadAction::StopAgent(key) => {
                if let Some(actor) = self.registry.actor(key) {
                    self.branches.kill(Some(actor));
                }
            }
            LeadAction::StopAgents => self.stop_agents()?,
            LeadAction::Compose(partial) => self.compose(*partial),
            LeadAction::MakePatch { merges, unfinished } => self.make_patch(merges, unfinished),
            LeadAction::End => self.end(),
        }
        Ok(())
    }

    fn publish_version(&self, version: Arc<ArtifactVersion>) {
        if let (Err(error), Some(blackboard)) = (self.ports.blackboard.record(version), &self.blackboard) {
            // The restarted blackboard gets all recorded versions.
            warn!(job_id = %self.arguments.job_id, %error, "failed to send a version to the blackboard");
            blackboard.kill();
        }
    }

    async fn start_agent(&mut self, plan: AgentAssignment) -> Result<(), ActorProcessingErr> {
        let key = plan.key;
        let job_id = self.arguments.job_id;
        let next_step = StepId::derive(key.task_id, plan.next_seq);
        let has_budget = self.machine.job().ledger.has_reservation(next_step);
        let origin = Arc::new(CallOrigin {
            tenant: plan.spec.tenant.clone(),
            // Holds and slot scheduling treat a parent and its children as one job.
            job_id: self.machine.job().parent().map_or(job_id, |parent| parent.job_id),
            bundle: plan
                .spec
                .bundle
                .as_ref()
                .and_then(BundleRef::name)
                .map(str::to_owned),
            role: plan.task.role().map(str::to_owned),
            priority: plan.spec.work.priority,
            has_budget_waiters: has_budget.then(|| self.budget_waits.subscribe()),
        });
        let behavior: Arc<dyn Behavior> = match plan.task {
            AgentTask::Plan(task) => Arc::new(*task),
            AgentTask::Review(task) => Arc::new(CriticBehavior::new(*task)),
            AgentTask::Work(task) => match self.machine.job().children.call_of(key.task_id) {
                Some(call) => Arc::new(RelayBehavior(*task, Arc::clone(call))),
                None => {
                    Arc::new(WorkerBehavior::new(*task).with_correction(self.corrections.take(key.task_id)))
                }
            },
        };
        let arguments = AgentArguments {
            key,
            job_id,
            spec: plan.spec,
            behavior,
            next_seq: plan.next_seq,
            round: plan.round,
            rounds_max: plan.rounds_max,
            is_fallback: plan.is_fallback,
            needs_full_limit: plan.needs_full_limit,
            sample: plan.sample,
            turn_host: self
                .arguments
                .services
                .turn_host
                .get()
                .filter(|_| self.machine.writes_reply(key))
                .cloned(),
            setting: plan.setting,
            origin,
            ports: Arc::clone(&self.ports),
            report: self.report_sink(),
            span: info_span!(
                parent: &self.span,
                "task",
                task_id = %key.task_id,
                attempt = key.attempt,
                agent = key.kind.as_str()
            ),
        };
        debug!(%job_id, task_id = %key.task_id, attempt = key.attempt, kind = key.kind.as_str(), "agent started");
        let (supervisor, path) = self
            .branches
            .ensure_path(self.myself.get_cell(), plan.branches)
            .await?;
        let (handle, cell) = AgentHandle::start(arguments, supervisor).await?;
        self.registry.insert(key, cell.get_id(), handle);
        self.branches.insert(cell, path);
        Ok(())
    }

    fn append(&mut self, seq: u64, events: Vec<JobEvent>, blobs: Vec<Blob>) {
        frame_metrics::count_frame(self.machine.job(), &events);
        frame_metrics::count_restarts(&self.machine, &events);
        let append = Append {
            job_id: self.arguments.job_id,
            epoch: self.epoch,
            seq,
            at: self.arguments.services.clock.now(),
            events: events.into(),
            blobs,
        };
        self.appender.append(append);
    }

    async fn on_appended(
        &mut self,
        seq: u64,
        outcome: Result<(), StoreError>,
    ) -> Result<(), ActorProcessingErr> {
        if let Err(error) = outcome {
            let job_id = self.arguments.job_id;
            if error.is_ownership_lost() {
                info!(%job_id, seq, %error, "the job has passed to another writer; stopping the lead");
            } else {
                warn!(%job_id, seq, %error, "journal append failed; stopping the lead");
            }
            if matches!(error, StoreError::NoBlob { .. }) {
                // The job whose result was about to be reused has just been deleted. The next lead redoes that work.
                return Err(error.into());
            }
            self.abort(error.into());
            return Ok(());
        }
        metrics::frame_appended();
        self.arguments.job_progress.mark_durable(seq);
        self.step(LeadInput::Appended { seq }).await?;
        self.maybe_store_snapshot();
        Ok(())
    }

    async fn on_agent_ended(&mut self, actor: ActorId, detail: String) -> Result<(), ActorProcessingErr> {
        for actor in self.branches.remove(actor) {
            let detail = self
                .injected_crashes
                .remove(&actor)
                .unwrap_or_else(|| detail.clone());
            if let Some(agent) = self.registry.remove(actor) {
                if !self.stopping && self.machine.agent_of(agent.task_id) == Some(agent) {
                    anthill_otp::metrics::record_crash(anthill_otp::metrics::AGENT);
                }
                self.step(LeadInput::Crashed { agent, detail }).await?;
            }
        }
        if self.stopping && self.registry.is_empty() {
            self.step(LeadInput::AgentsStopped).await?;
        }
        Ok(())
    }

    /// Kills every agent. Recorded steps are retained, and unrecorded work is redone if the job resumes.
    fn stop_agents(&mut self) -> Result<(), ActorProcessingErr> {
        // Every agent that the machine ordered has been started by now, and it will order no more.
        self.stopping = true;
        self.branches.kill(None);
        if self.registry.is_empty() {
            // The machine may be waiting for agents that are already gone.
            self.myself
                .send_message(Envelope::internal(input_message(LeadInput::AgentsStopped)))?;
        }
        Ok(())
    }

    fn arm_wall_timer(&mut self, left_ms: u64) {
        let outages = self.arguments.services.outages.clone();
        self.spawn(async move {
            outages.sleep(Duration::from_millis(left_ms)).await;
            input_message(LeadInput::WallTimeExhausted)
        });
    }

    fn schedule_input(&mut self, wait_ms: u64, input: LeadInput) {
        self.spawn(async move {
            tokio::time::sleep(Duration::from_millis(wait_ms)).await;
            input_message(input)
        });
    }

    /// Periodically stores a snapshot of the job's state, so that a long job resumes quickly.
    fn maybe_store_snapshot(&mut self) {
        const FRAMES_PER_SNAPSHOT: u64 = 512;
        // A snapshot contains every task, so larger jobs take them less often.
        let frames = FRAMES_PER_SNAPSHOT.max(self.machine.job().tasks.len() as u64 / 4);
        let seq = self.machine.seq();
        // A batch of rows replays quickly and needs no snapshot.
        let is_batch = self.arguments.job_id.is_child() && self.machine.job().table().is_some();
        if seq < self.snapshot_seq + frames || is_batch || !self.machine.is_synced() {
            return;
        }
        self.snapshot_seq = seq;
        let store = Arc::clone(&self.arguments.services.store);
        let job_id = self.arguments.job_id;
        let job = self.machine.job();
        let format = job.spec.as_deref().map_or(0, JobSpec::format);
        let mut state = Vec::new();
        if anthill_contracts::stored::encode(job, format, &mut state).is_err() {
            return;
        }
        self.tasks.spawn(async move {
            // A snapshot is only an optimization. Without it, the journal is replayed from an older one.
            if let Err(error) = store.put_snapshot(job_id, JournalSnapshot { seq, state }).await {
                warn!(%job_id, %error, "failed to store a snapshot");
            }
        });
    }

    /// Publishes the job's journaled outcome and stops the actor.
    fn end(&mut self) {
        let job = self.machine.job();
        info!(job_id = %self.arguments.job_id, status = %job.status, "job run ended");
        if job.status.is_terminal() {
            self.arguments.services.ports.knowledge.release(job.job_id);
        }
        let services = &self.arguments.services;
        let end = JobEnd::from_state(job);
        if let Some(spec) = &job.spec {
            let took = services.outages.uptime().saturating_sub(self.started_at);
            frame_metrics::count_run(job.job_id, spec, &end, took);
        }
        self.arguments.job_progress.mark_ended(end);
        self.has_ended = true;
        self.myself.stop(None);
    }

    /// Stops the actor for an error that cannot be journaled.
    fn abort(&mut self, problem: UserError) {
        self.arguments
            .job_progress
            .mark_ended(JobEnd::from_error(problem));
        self.has_ended = true;
        self.myself.stop(None);
    }

    /// Runs `work` in a separate task and sends its result to this actor.
    fn spawn(&mut self, work: impl Future<Output = LeadMessage> + Send + 'static) {
        while self.tasks.try_join_next().is_some() {}
        let myself = self.myself.clone();
        let running = async move {
            // If the lead has stopped meanwhile, the result is not needed.
            drop(myself.send_message(Envelope::internal(work.await)));
        };
        self.tasks
            .spawn(kill_on_panic(self.myself.clone(), running).instrument(self.span.clone()));
    }

    /// Returns the sink for agents' reports. Each report takes one mailbox permit.
    fn report_sink(&self) -> anthill_actors::step_agent::ReportSink {
        let reports = self.reports.clone();
        Arc::new(move |report: AgentReport| {
            reports.try_send(LeadMessage::Input {
                input: Box::new(LeadInput::Report(report)),
            })
        })
    }
}

/// Loads a job's roles, in the version of the prompts that the job uses.
async fn load_roles(
    arguments: &LeadArguments,
    spec: Option<&JobSpec>,
    journaled: PromptVersion,
) -> Result<Arc<Roles>, UserError> {
    let services = &arguments.services;
    let bundles = &services.ports.bundles;
    let roles = bundles
        .load_roles_with(spec, &arguments.bundle, &*services.store)
        .await?;
    Ok(roles.as_of(PromptVersion::from_events(&arguments.initial_events).max(journaled)))
}

/// Builds the dependencies of a job's agents.
fn agent_ports(
    arguments: &LeadArguments,
    spec: Option<&JobSpec>,
    roles: &Arc<Roles>,
) -> Result<AgentPorts, String> {
    let services = &arguments.services;
    let job_progress = arguments.job_progress.clone();
    let workspace = spec.and_then(|spec| spec.workspace.as_ref()).map(|copy| {
        Arc::new(JobWorkspace::new(
            arguments.job_id,
            copy.base.clone(),
            WorkspaceCommandConfig {
                bash: roles.bundle().bash.clone(),
                reads_ignored: copy.ignored != Some(false),
                input: Some(Arc::clone(&arguments.sources)),
                origin: arguments
                    .sources
                    .directory()
                    .filter(|_| copy.hidden)
                    .map(Into::into),
            },
            Arc::clone(&services.store),
            arguments.blackboard.clone(),
            Arc::clone(&services.ports.toolbox),
        ))
    });
    let conversation = spec
        .and_then(|spec| spec.conversation.as_ref())
        .filter(|_| !arguments.job_id.is_child());
    let is_offered = |tool: &&ToolSpec| match tool.name.as_str() {
        REMEMBER | REMIND => conversation.is_some(),
        SEND_MESSAGE => conversation.is_some_and(|context| !context.peers.is_empty()),
        WEB_FETCH | WEB_SEARCH => spec.is_some_and(JobSpec::uses_web),
        name => workspace.is_some() || !TOOLS.contains(&name),
    };
    let tools = services.ports.tools.iter().filter(is_offered).cloned().collect();
    Ok(AgentPorts {
        workspace,
        recording: None,
        router: Arc::<NodeRouter>::clone(&services.ports.router),
        roles: Arc::clone(roles),
        natives: Arc::clone(&services.ports.natives),
        programs: Arc::clone(&services.ports.programs),
        clock: Arc::clone(&services.clock),
        store: Arc::clone(&services.store),
        models: Arc::clone(&services.ports.models),
        executor: services.ports.executor.clone(),
        gate: services.ports.gate.clone(),
        knowledge: Arc::clone(&services.ports.knowledge),
        rules: services.ports.policy.rules(roles.bundle())?,
        blackboard: arguments.blackboard.clone(),
        tools: roles.offered_tools(&tools),
        sources: Arc::clone(&arguments.sources),
        live: Arc::new(move |task_id, delta| job_progress.send_delta(task_id, delta)),
    })
}

/// Runs a background task, and kills the lead if it panics, so that the job does not wait forever.
async fn kill_on_panic(myself: ActorRef<Envelope<LeadMessage>>, work: impl Future<Output = ()>) {
    let ended = futures::FutureExt::catch_unwind(std::panic::AssertUnwindSafe(work)).await;
    if ended.is_err() {
        myself.kill();
    }
}

/// Returns the prices of the models that the job's workers may be routed to. An unknown model is omitted here and fails
/// when it is called.
fn prices(spec: &JobSpec, bundle: &Bundle, models: &dyn Models) -> Prices {
    let listed = spec.models(bundle.roles.values()).into_iter();
    let priced = listed.filter_map(|model| Some((model.clone(), models.provider(model).ok()?.price(model)?)));
    priced.collect()
}

/// Returns the outcome of a run whose lead failed to start.
fn start_failure(error: &(dyn std::error::Error + Send + Sync + 'static)) -> JobEnd {
    let problem = match error.downcast_ref::<StoreError>() {
        Some(error) => error.clone().into(),
        None => UserError::new(&codes::DEFECT, error),
    };
    JobEnd::from_error(problem)
}

/// Creates the mailbox through which agents report to a lead.
fn report_mailbox(lead: ActorRef<Envelope<LeadMessage>>) -> Mailbox<LeadMessage> {
    let bounds = MailboxBounds {
        data: REPORTS_MAX,
        control: 16,
    };
    Mailbox::new(lead, bounds)
}

/// Creates the sink through which branch supervisors forward agents' exits to a lead, after those agents' reports.
fn exit_sink(lead: ActorRef<Envelope<LeadMessage>>) -> branches::ExitSink {
    Arc::new(move |actor, detail| {
        drop(lead.send_message(Envelope::internal(LeadMessage::AgentEnded { actor, detail })));
    })
}

/// Wraps a machine input in a message.
fn input_message(input: LeadInput) -> LeadMessage {
    LeadMessage::Input {
        input: Box::new(input),
    }
}

#[cfg(test)]
mod tests;
