//! The node: the root of the supervision tree on one machine, and the API for everything below it.
//!
//! - Parent: none. If the node gives up, the process exits and the service manager restarts it.
//! - Talks to: its tenants.
//! - Survives a restart: everything in the store.
//! - Invariants: a submitted job is durable before its ID is returned; a job has at most one run on a node; a draining
//!   or stopping node starts no new runs.
//!
//! ```text
//! node (one_for_one, 3 in 60 s)
//! |- executor
//! |- knowledge (a supervisor without a limit, with backoff) -- knowledge
//! `- tenants (dynamic) -- tenant -- job (ends with its lead) -- lead -- blackboard, workers, critics, planner
//! ```

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use actor_tree::NodeVitals;
use anthill_actors::attachments::no_vision_message;
use anthill_actors::executor::{ExecutorArguments, ExecutorHandle};
use anthill_actors::gate::{Gate, GateStatus};
use anthill_actors::lead_tools;
use anthill_actors::planner;
use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName, NodeId, TenantId};
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::forecast::Forecast;
use anthill_contracts::job::provenance::Provenance;
use anthill_contracts::job::spec::{JobSpec, Shape};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::web::{WEB_LABEL, WEB_TOOLS};
use anthill_contracts::knowledge::signal::GuardMode;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::gateway::WorkerDirectory;
use anthill_contracts::ports::knowledge::{Embedder, Knowledge, KnowledgeError, KnowledgeStore};
use anthill_contracts::ports::model::{ModelDelay, Models};
use anthill_contracts::ports::native::NativeRegistry;
use anthill_contracts::ports::policy::Policy;
use anthill_contracts::ports::program::Programs;
use anthill_contracts::ports::sources::{InputSources, SourceError, SourcesRef};
use anthill_contracts::ports::store::{JobRow, Store};
use anthill_contracts::ports::tool::{ToolSpec, Toolbox};
use anthill_knowledge::guards::GuardRegistry;
use anthill_knowledge::similarity::CardEmbedder;
use anthill_knowledge::{ArchiveClient, BuiltinSignal, KnowledgeArguments, KnowledgeHandle, Params};
use anthill_otp::child_spec::{ChildSpec, SupervisorSpec};
use anthill_otp::names::NameRegistry;
use anthill_otp::strategy::{CommandError, SupervisorEvent};
use anthill_otp::tree::{StartFn, StartedChild, SupervisorArguments, SupervisorError, SupervisorHandle};
use bundles::BundleCache;
use outcome_replay::OutcomeReplay;
use runs::{RegisterRunError, RunHandle, RunRegistry};
use tracing::info;

use crate::lead::shell::{ControlRequest, LeadArguments, LeadServices, NoSources, NodePorts};
use crate::outages::Outages;
use crate::submission_choices::NodeRouter;
use crate::vitals::Vitals;
use crate::watch::{JobEnd, JobProgress, JobWatch};
use crate::{forecast, tenant};

pub use bundles::OpenBundle;
pub use calls::{CallClaim, call_error};

mod actor_tree;
pub(crate) mod bundles;
mod calls;
mod children;
mod choices;
mod draft;
mod offline_jobs;
mod outcome_replay;
mod prompts;
mod resuming;
mod rows;
mod runs;
mod verdicts;
mod workspace;

/// The timeout for starting or stopping a part of the tree.
const COMMAND_TIME_MAX: Duration = Duration::from_mins(2);

/// The polling interval and poll limit while waiting for a tenant that another job is starting.
const TENANT_POLL_INTERVAL: Duration = Duration::from_millis(2);
const TENANT_POLLS_MAX: u32 = 5_000;

/// The time that leads have to journal their pause when the node stops.
const PAUSE_TIME_MAX: Duration = Duration::from_secs(20);

/// Opens a job's inputs. Performs blocking I/O.
pub type OpenSources = Arc<dyn Fn(&JobSpec) -> Result<SourcesRef, SourceError> + Send + Sync>;

/// The dependencies and settings of a [`Node`].
#[derive(Clone)]
pub struct NodeArguments {
    /// The ID of this incarnation of the node.
    pub node_id: NodeId,
    /// The wall and monotonic clocks.
    pub clock: Arc<dyn Clock>,
    /// The source of random numbers.
    pub random: Arc<dyn Fn() -> u128 + Send + Sync>,
    /// The store for jobs.
    pub store: Arc<dyn Store>,
    /// The store for learned knowledge.
    pub knowledge: Arc<dyn KnowledgeStore>,
    /// The cluster's fact archive, if there is one.
    pub archive: Option<ArchiveClient>,
    /// The built-in signals that the node starts with.
    pub builtins: Arc<[BuiltinSignal]>,
    /// The parameters for evaluating and ranking learned signals.
    pub params: Params,
    /// The groups that the node's tenants have joined.
    pub groups: BTreeSet<u32>,
    /// The strongest action that a learned guard may take on a tool call.
    pub guards: GuardMode,
    /// Computes embeddings for learned signals, if configured.
    pub embedder: Option<Arc<dyn Embedder>>,
    /// The model providers.
    pub models: Arc<dyn Models>,
    /// The built-in tools.
    pub toolbox: Arc<dyn Toolbox>,
    /// The tool through which an agent submits its answer. Agents execute it themselves.
    pub answer_tool: ToolSpec,
    /// Opens a job's inputs.
    pub open_sources: OpenSources,
    /// The default bundle, and the dependencies for loading and running bundles.
    pub bundles: BundlePorts,
    /// The gate that agents pass before they start and before each call.
    pub gate: Gate,
    /// The operator's rules for tool calls.
    pub policy: Arc<dyn Policy>,
}

/// The dependencies that a node needs to load and run bundles.
#[derive(Clone)]
pub struct BundlePorts {
    /// The default bundle, for jobs that name none.
    pub usual: Bundle,
    /// Loads a bundle from a directory.
    pub open: OpenBundle,
    /// The parts of roles that are written in Rust.
    pub natives: NativeRegistry,
    /// Starts the programs of roles and checks.
    pub programs: Arc<dyn Programs>,
}

/// A started run of a job.
pub struct JobRun {
    pub job_id: JobId,
    /// The stream of the job's frames and live updates.
    pub watch: JobWatch,
}

/// Whether a new job starts immediately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobStart {
    /// Start now, on this node.
    Now,
    /// Start when a node resumes the job.
    Later,
}

/// A job that is running on this node.
pub struct RunningJob {
    pub job_id: JobId,
    pub tenant: TenantId,
    /// Increases whenever the job makes progress.
    pub progress_counter: u64,
    /// Whether all of the job's agents are waiting.
    pub is_waiting: bool,
}

/// A handle to a running node. Clones refer to the same node.
#[derive(Clone)]
pub struct Node {
    arguments: NodeArguments,
    services: LeadServices,
    supervisor: SupervisorHandle,
    tenants: SupervisorHandle,
    names: NameRegistry,
    runs: RunRegistry,
    calls: calls::PlainCalls,
    knowledge: KnowledgeHandle,
    vitals: NodeVitals,
    outcome_replay: OutcomeReplay,
    workers: Arc<OnceLock<Weak<dyn WorkerDirectory>>>,
    format_check: Arc<OnceLock<prompts::FormatCheck>>,
}

impl Node {
    /// Starts the supervision tree.
    pub async fn start(arguments: NodeArguments) -> Result<Self, UserError> {
        let names = NameRegistry::default();
        let guards = Arc::new(GuardRegistry::new(arguments.guards, Arc::clone(&arguments.clock)));
        let turns = arguments.gate.slots(Arc::clone(&arguments.clock));
        let executing = ExecutorArguments {
            guards: Some(Arc::clone(&guards) as _),
            ..ExecutorArguments::new(Arc::clone(&arguments.toolbox), turns)
        };
        let executor = ExecutorHandle::unbound();
        let knowing = KnowledgeArguments {
            guards: Some(guards),
            ..knowledge_arguments(&arguments)
        };
        let knowledge = KnowledgeHandle::unbound(&knowing);
        let tenants = SupervisorArguments::new(tenant::root_spec(), Arc::clone(&arguments.clock))
            .named(&names, "tenants");
        let runs = RunRegistry::default();
        let all_runs = runs.clone();
        let vitals = NodeVitals::default();
        let count_restart = vitals.executor.listener("executor");
        let executing = start_executor(executor.clone(), executing, vitals.executor.clone());
        let knowing = start_knowledge(
            knowledge.clone(),
            knowing,
            &vitals.knowledge,
            Arc::clone(&arguments.clock),
        );
        let tree = SupervisorArguments::new(SupervisorSpec::new("node"), Arc::clone(&arguments.clock))
            .child(ChildSpec::worker("executor"), executing)
            .child(ChildSpec::supervisor("knowledge"), knowing)
            .child(ChildSpec::supervisor("tenants"), StartFn::supervisor(tenants))
            .events(move |event| {
                // Once the tree is gone, no actor is left to end the runs.
                if let SupervisorEvent::Ended { .. } = event {
                    all_runs.remove_all(&node_stopped_end());
                }
                count_restart(event);
            });
        let (supervisor, _ends_with_the_tree) = SupervisorHandle::start(tree)
            .await
            .map_err(|error| UserError::new(&codes::DEFECT, error))?;
        let tenants = names
            .find("tenants")
            .ok_or_else(|| defect("the tenants have no supervisor"))?;
        let services = lead_services(&arguments, executor, &knowledge)?;
        info!(node_id = %arguments.node_id, "node started");
        let now = arguments.clock.now();
        let outcome_replay = OutcomeReplay::start(Arc::clone(&arguments.store), knowledge.clone(), now);
        Ok(Self {
            arguments,
            services,
            supervisor,
            tenants,
            names,
            runs,
            calls: calls::PlainCalls::default(),
            knowledge,
            vitals,
            outcome_replay,
            workers: Arc::default(),
            format_check: Arc::default(),
        })
    }

    /// Returns the handle to this node's knowledge actor.
    pub const fn knowledge(&self) -> &KnowledgeHandle {
        &self.knowledge
    }

    pub const fn id(&self) -> NodeId {
        self.arguments.node_id
    }

    /// Returns the tracker of this node's database outages, which its daemon updates.
    pub const fn outages(&self) -> &Outages {
        &self.services.outages
    }

    /// Generates an ID for a job that is about to be submitted.
    pub fn new_job_id(&self) -> JobId {
        JobId::new(self.arguments.clock.now().0, (self.arguments.random)())
    }

    /// Validates a job, makes it durable and starts its lead.
    pub async fn submit(&self, spec: impl Into<Arc<JobSpec>>) -> Result<JobRun, UserError> {
        self.submit_as(self.new_job_id(), spec).await
    }

    /// Like [`Self::submit`], but with an ID that the caller has recorded beforehand. The store must not have a job
    /// with that ID.
    pub async fn submit_as(&self, job_id: JobId, spec: impl Into<Arc<JobSpec>>) -> Result<JobRun, UserError> {
        self.submit_with(job_id, spec.into(), Provenance::default()).await
    }

    /// Like [`Self::submit_as`], but with a provenance. For a fork, pass the spec as the parent job journaled it. That spec
    /// may name a stored bundle, and its workspace has already been copied.
    pub async fn submit_with(
        &self,
        job_id: JobId,
        spec: Arc<JobSpec>,
        provenance: Provenance,
    ) -> Result<JobRun, UserError> {
        let run = self.accept(job_id, spec, provenance, JobStart::Now).await?;
        run.ok_or_else(|| defect("the job did not start"))
    }

    /// Labels a job whose roles have web tools, if the operator has turned the web on and the job does not say otherwise.
    fn with_web_default(&self, mut spec: Arc<JobSpec>, roles: &Roles) -> Arc<JobSpec> {
        let mut tools = roles.bundle().roles.values().flat_map(|role| &role.tools);
        if self.arguments.toolbox.is_web_on() && tools.any(|tool| WEB_TOOLS.contains(&&**tool)) {
            Arc::make_mut(&mut spec)
                .labels
                .entry(WEB_LABEL.to_owned())
                .or_insert_with(|| "true".to_owned());
        }
        spec
    }

    /// Like [`Self::submit_with`], but the job may start later, in which case this returns `None`. A plain model call
    /// always starts immediately.
    pub async fn accept(
        &self,
        job_id: JobId,
        mut spec: Arc<JobSpec>,
        provenance: Provenance,
        start: JobStart,
    ) -> Result<Option<JobRun>, UserError> {
        let bundles = &self.services.ports.bundles;
        let is_fork = provenance.fork.is_some();
        if !is_fork {
            rows::strip_stored_table(&mut spec);
        }
        let is_kept = is_fork && !matches!(spec.bundle, Some(BundleRef::Folder(_)));
        let (spec, bundle) = if is_kept {
            bundles.load_for_fork(spec, &*self.arguments.store).await?
        } else {
            bundles.load_for_new_job(spec).await?
        };
        let spec = draft::apply_policy(spec, bundle.roles.bundle(), &*self.arguments.policy, is_fork)?;
        let spec = prepare_spec(spec, &bundle.roles)?;
        let (spec, bundle, choices) = if is_kept {
            (spec, bundle, Vec::new())
        } else {
            Box::pin(self.choose(spec, bundle)).await?
        };
        self.check_models(&spec, &bundle.roles)?;
        let spec = self.with_web_default(spec, &bundle.roles);
        if job_id.is_call() {
            return self.start_call(job_id, spec, &bundle).await.map(Some);
        }
        let version = Box::pin(self.prompt_version(&provenance)).await?;
        prompts::check_supervision(bundle.roles.bundle(), version, is_fork)?;
        let roles = bundle.roles.as_of(version);
        let spec = if is_fork {
            spec
        } else {
            self.with_fitting_chunks(spec, &roles)
        };
        let sources = self.open_inputs(&spec, InputCheck::Required).await?;
        let (spec, mut table) = Box::pin(self.load_table(Some(job_id), spec, &roles)).await?;
        let table_read = Box::pin(self.table_event(&mut table, &provenance, version)).await?;
        let (spec, copy) = if is_fork {
            (spec, Vec::new())
        } else {
            workspace::snapshot_input(spec, &sources).await?
        };
        if !is_fork {
            let knowledge = &self.knowledge;
            let adding = knowledge.add_bundle_priors(&spec, bundle.roles.bundle(), provenance.teaches_as);
            match adding.await {
                // The next job that uses this bundle will add its lessons.
                Err(KnowledgeError::Away) => {
                    tracing::warn!(%job_id, "the job starts without its bundle's lessons");
                }
                learned => learned?,
            }
        }
        let origin = (provenance != Provenance::default()).then(|| JobEvent::ProvenanceRecorded {
            provenance: Box::new(provenance),
        });
        let choices = choices.into_iter().map(|choice| JobEvent::ChoiceMade {
            choice: Box::new(choice),
        });
        let initial_events = origin.into_iter().chain(choices).chain(version.to_event());
        let initial_events: Vec<JobEvent> = initial_events.chain(table_read).collect();
        let files = spec.bundle.as_ref().map_or_else(Vec::new, |_| bundle.blobs());
        let blobs = [files, copy, table.blobs].concat();
        if start == JobStart::Later {
            let events = [vec![JobEvent::JobSubmitted { spec }], initial_events].concat();
            Box::pin(offline_jobs::submit(&self.arguments, job_id, events, blobs)).await?;
            return Ok(None);
        }
        let tenant = spec.tenant.clone();
        let run = self.start_lead(job_id, tenant, |arguments| LeadArguments {
            spec: Some(Arc::clone(&spec)),
            bundle: blobs,
            initial_events,
            sources: Arc::clone(&sources),
            ..arguments
        });
        let (run, job_progress) = run.await?;
        job_progress.wait_durable(1).await;
        match job_progress.outcome().and_then(|end| end.problem) {
            Some(problem) => Err(problem),
            None => Ok(Some(run)),
        }
    }

    /// Fails if a bundle's roles could cause effects outside the effect ledger when run as a shadow.
    pub fn check_draft(&self, bundle: &Bundle) -> Result<(), UserError> {
        draft::check(bundle, "shadow", false, &*self.arguments.policy)
    }

    /// Forecasts what a job would do on this node and what it may cost, without running it.
    pub async fn forecast(&self, spec: JobSpec) -> Result<Forecast, UserError> {
        let (mut spec, bundle) = self
            .services
            .ports
            .bundles
            .load_for_new_job(Arc::new(spec))
            .await?;
        rows::strip_stored_table(&mut spec);
        let spec = prepare_spec(spec, &bundle.roles)?;
        let (spec, bundle, choices) = Box::pin(self.choose(spec, bundle)).await?;
        let spec = self.with_fitting_chunks(spec, &bundle.roles);
        let sources = self.open_inputs(&spec, InputCheck::Skipped).await?;
        let (spec, _) = self.load_table(None, spec, &bundle.roles).await?;
        let models = Arc::clone(&self.arguments.models);
        let working = tokio::task::spawn_blocking(move || {
            forecast::forecast_job(&spec, &bundle.roles, &sources.list()?, &*models)
        });
        let forecast = working.await.map_err(|error| defect(error.to_string()))??;
        Ok(Forecast { choices, ..forecast })
    }

    /// Cancels a job, whether or not it is running. Returns once the cancellation is durable.
    pub async fn cancel(&self, job_id: JobId) -> Result<JobEnd, UserError> {
        self.unfinished_row(job_id).await?;
        if let Some(run) = self.runs.get(job_id) {
            run.slot.send_control(ControlRequest::Cancel);
            let end = run.job_progress.wait_end().await;
            if end.status.is_terminal() {
                return Ok(end);
            }
            // The job paused or its lead failed before the cancellation, so it no longer has a lead.
            wait_for_cleanup(&run.job_progress).await?;
        }
        let arguments = &self.arguments;
        Box::pin(offline_jobs::cancel(
            &*arguments.store,
            &self.knowledge,
            &*arguments.clock,
            job_id,
            arguments.node_id,
            self.services.child_host.get(),
        ))
        .await
    }

    /// Quarantines a job that has no lead, by pausing it for a person to inspect. The job's content is not loaded,
    /// because it may be what crashes the process.
    pub async fn quarantine(&self, job_id: JobId, why: String) -> Result<(), UserError> {
        let arguments = &self.arguments;
        offline_jobs::pause(
            &*arguments.store,
            &*arguments.clock,
            job_id,
            arguments.node_id,
            ReasonCode::Poison,
            why,
        )
        .await
    }

    /// Records that a paused job without a lead is waiting only for a job slot.
    pub async fn requeue(&self, job_id: JobId) -> Result<(), UserError> {
        self.interrupt(job_id, offline_jobs::QUEUED).await
    }

    /// Pauses a job that has no lead, with the reason `Interrupted`.
    pub async fn interrupt(&self, job_id: JobId, detail: &str) -> Result<(), UserError> {
        let arguments = &self.arguments;
        offline_jobs::pause(
            &*arguments.store,
            &*arguments.clock,
            job_id,
            arguments.node_id,
            ReasonCode::Interrupted,
            detail.to_owned(),
        )
        .await
    }

    /// Watches a job that is running on this node, starting at frame `from_seq`.
    pub fn watch(&self, job_id: JobId, from_seq: u64) -> Option<JobWatch> {
        let run = self.runs.get(job_id)?;
        Some(JobWatch::new(
            job_id,
            Arc::clone(&self.arguments.store),
            &run.job_progress,
            from_seq,
        ))
    }

    /// Returns the tenant of a job that has a run on this node.
    pub fn tenant_of(&self, job_id: JobId) -> Option<TenantId> {
        self.runs.get(job_id).map(|run| run.tenant)
    }

    /// Whether a job is running on this node.
    pub fn is_leading(&self, job_id: JobId) -> bool {
        let run = self.runs.get(job_id);
        run.is_some_and(|run| run.job_progress.outcome().is_none())
    }

    /// Whether a job would pause again at once if it were resumed, because the hold, exhausted budget or full disk quota that
    /// paused it still applies.
    pub fn stops_again(&self, job: &JobRow) -> bool {
        self.arguments.gate.would_pause_again(job)
    }

    /// Fails if a tenant's jobs have used up its disk quota.
    pub async fn check_disk_quota(&self, tenant: &TenantId) -> Result<(), UserError> {
        self.arguments.gate.check_disk_quota(tenant).await
    }

    /// Returns a job's status at this node's gate, or `None` if the gate lets all work pass.
    pub fn gate_status(&self, job: &JobRow) -> Option<GateStatus> {
        self.arguments.gate.status(job)
    }

    /// Returns the reason why requests to a model are being delayed, if they are.
    pub fn delay(&self, model: &ModelName) -> Option<ModelDelay> {
        self.arguments.models.delay(model)
    }

    /// Returns the number of jobs running on this node.
    pub fn leads(&self) -> usize {
        self.runs.count()
    }

    /// Returns the jobs running on this node.
    pub fn running_jobs(&self) -> Vec<RunningJob> {
        let running = self.runs.all().into_iter();
        let running = running.filter(|(_, run)| run.job_progress.outcome().is_none());
        let led = running.map(|(job_id, run)| RunningJob {
            job_id,
            progress_counter: run.job_progress.progress_counter(),
            tenant: run.tenant,
            is_waiting: self.arguments.gate.only_waits(job_id),
        });
        led.collect()
    }

    /// Returns the outcome of a job's last run if it ended for a reason that could not be journaled, such as a full
    /// disk.
    pub fn unjournaled_end(&self, job_id: JobId) -> Option<JobEnd> {
        self.runs.unjournaled_end(job_id)
    }

    /// Stops starting runs, gives model and tool calls in flight up to `patience` to finish, and then pauses the jobs
    /// that are still running. Returns the outcome of each run. Everything else keeps running until [`Self::stop`].
    pub async fn drain(&self, patience: Duration) -> Vec<(JobId, JobEnd)> {
        self.runs.close();
        let running = self.runs.all();
        for (_, run) in &running {
            run.slot.send_control(ControlRequest::Drain);
        }
        let ends = running.iter().map(|(_, run)| run.job_progress.wait_end());
        let ended = tokio::time::timeout(patience, futures::future::join_all(ends)).await;
        if ended.is_err() {
            interrupt(&running).await;
        }
        let end_of = |run: &RunHandle| run.job_progress.outcome().unwrap_or_else(node_stopped_end);
        running
            .iter()
            .map(|(job_id, run)| (*job_id, end_of(run)))
            .collect()
    }

    /// Whether the supervision tree has stopped or given up. No jobs run on this node after that.
    pub fn has_ended(&self) -> bool {
        self.supervisor.has_ended()
    }

    /// Pauses every job durably, then stops the supervision tree.
    pub async fn stop(&self) {
        self.runs.close();
        interrupt(&self.runs.all()).await;
        self.outcome_replay.stop().await;
        self.supervisor.stop("the node is shutting down");
        if self.supervisor.wait(PAUSE_TIME_MAX).await.is_err() {
            self.supervisor.kill();
        }
        self.runs.remove_all(&node_stopped_end());
        info!(node_id = %self.arguments.node_id, "node stopped");
    }

    /// Starts a job's lead under its tenant's supervisor.
    async fn start_lead(
        &self,
        job_id: JobId,
        tenant: TenantId,
        complete: impl FnOnce(LeadArguments) -> LeadArguments,
    ) -> Result<(JobRun, JobProgress), UserError> {
        let RunHandle {
            job_progress,
            slot,
            blackboard,
            ..
        } = self.register_run(job_id, &tenant).await?;
        let watch = JobWatch::new(job_id, Arc::clone(&self.arguments.store), &job_progress, 1);
        let arguments = complete(LeadArguments {
            job_id,
            spec: None,
            bundle: Vec::new(),
            initial_events: Vec::new(),
            topup: None,
            invalidation: None,
            request: None,
            sources: Arc::new(NoSources),
            services: self.services.clone(),
            job_progress: job_progress.clone(),
            slot,
            blackboard,
        });
        let (spec, start) = tenant::job_supervisor(&arguments, Arc::clone(&self.arguments.clock));
        let started = match self.tenant_supervisor(&tenant).await {
            Ok(tenant) => tenant.start_child(spec, start, COMMAND_TIME_MAX).await,
            Err(error) => Err(error),
        };
        if let Err(error) = started {
            self.runs
                .remove(job_id, JobEnd::from_error(defect(error.to_string())));
            let told = job_progress.outcome().and_then(|end| end.problem);
            return Err(told.unwrap_or_else(|| defect(error.to_string())));
        }
        Ok((JobRun { job_id, watch }, job_progress))
    }

    /// Registers a new run. If the job's previous run has ended, waits until it is cleaned up.
    async fn register_run(&self, job_id: JobId, tenant: &TenantId) -> Result<RunHandle, UserError> {
        loop {
            match self.runs.register(job_id, tenant) {
                Ok(run) => return Ok(run),
                Err(RegisterRunError::AlreadyRunning(earlier))
                    if earlier.job_progress.outcome().is_some() =>
                {
                    wait_for_cleanup(&earlier.job_progress).await?;
                }
                Err(RegisterRunError::AlreadyRunning(_)) => {
                    let message = format!("{job_id} is already running");
                    return Err(UserError::new(&codes::DATA_IN_USE, message));
                }
                Err(RegisterRunError::Closed) => {
                    let message = "the node is shutting down and starts no more jobs";
                    return Err(UserError::new(&codes::SERVER_BUSY, message));
                }
            }
        }
    }

    /// Returns a tenant's supervisor, starting it on first use.
    async fn tenant_supervisor(&self, tenant: &TenantId) -> Result<SupervisorHandle, SupervisorError> {
        let name = tenant::supervisor_name(tenant);
        if let Some(handle) = self.names.find(&name) {
            return Ok(handle);
        }
        let runs = self.runs.clone();
        let arguments = tenant::supervisor_arguments(
            tenant,
            &self.names,
            Arc::clone(&self.arguments.clock),
            move |event| {
                let SupervisorEvent::ChildEnded { id, .. } = event else {
                    return;
                };
                if let Ok(job_id) = id.as_str().parse() {
                    runs.remove(job_id, crash_loop_end());
                }
            },
        );
        let spec = ChildSpec::supervisor(name.clone());
        let start = StartFn::supervisor(arguments);
        match self.tenants.start_child(spec, start, COMMAND_TIME_MAX).await {
            // Another job of the same tenant may have started it first.
            Ok(()) | Err(SupervisorError::Command(CommandError::AlreadyStarted)) => {}
            Err(error) => return Err(error),
        }
        // The supervisor may still be starting, and its name is registered only once it runs.
        let found = poll_for_tenant(|| self.names.find(&name)).await;
        found.ok_or(SupervisorError::Command(CommandError::NotFound))
    }

    /// Opens a job's inputs. With `InputCheck::Required`, also checks that they contain a document.
    async fn open_inputs(&self, spec: &Arc<JobSpec>, listing: InputCheck) -> Result<SourcesRef, UserError> {
        if spec.inputs.is_empty() {
            return Ok(Arc::new(NoSources));
        }
        let open = Arc::clone(&self.arguments.open_sources);
        let spec = Arc::clone(spec);
        let opening = tokio::task::spawn_blocking(move || {
            let sources = open(&spec)?;
            if listing == InputCheck::Required && spec.workspace.is_none() {
                require_documents(&spec, &*sources)?;
            }
            Ok::<_, SourceError>(sources)
        });
        let opened = opening.await.map_err(|error| defect(error.to_string()))?;
        opened.map_err(Into::into)
    }

    /// Fails if any of a job's models is unknown, has no API key, or has no price although the budget has a dollar
    /// limit.
    fn check_models(&self, spec: &JobSpec, roles: &Roles) -> Result<(), UserError> {
        let asking = planner::roles_using_models(spec, roles);
        // With `Shape::Model`, a model writes the plan even if no role uses one.
        if asking.is_empty() && spec.shape != Shape::Model {
            return Ok(());
        }
        let opinion = spec.review.model.iter().filter(|_| spec.review.opinion);
        let workers = spec.models(asking.iter().map(|role| &role.spec));
        let sees = |model: &&ModelName| {
            self.arguments
                .models
                .provider(model)
                .map_or(true, |provider| provider.has_vision(model))
        };
        // Any model on a list may get a task that has an image.
        let lists = asking.iter().map(|role| spec.models_of(Some(&role.spec)));
        let mixed = lists.filter(|list| list.iter().any(|model| sees(&model)));
        let default = spec.default_model(asking.first().map(|role| &*role.spec));
        let blind = mixed.flatten().find(|model| !sees(model));
        let blind = blind.or_else(|| (!workers.iter().any(sees)).then_some(default));
        if let Some(model) = blind.filter(|_| spec.uses_images()) {
            return Err(UserError::new(&codes::SPEC_VALUE, no_vision_message(model)));
        }
        for model in workers.into_iter().chain(opinion) {
            let provider = self.arguments.models.provider(model)?;
            if spec.budget.usd.is_some() && provider.price(model).is_none() {
                let message = format!("the budget has a dollar limit, but `{model}` has no price");
                return Err(UserError::new(&codes::PRICE_UNKNOWN, message));
            }
        }
        Ok(())
    }
}

/// Whether opening the inputs checks that they contain a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InputCheck {
    Required,
    Skipped,
}

/// Fails if the inputs contain no readable document.
fn require_documents(spec: &JobSpec, sources: &dyn InputSources) -> Result<(), SourceError> {
    let listed = sources.list_until(&|found| !found.documents.is_empty())?;
    if !listed.documents.is_empty() {
        return Ok(());
    }
    let paths = spec.inputs.iter().map(|input| input.path.as_path());
    Err(SourceError::no_documents(paths, &listed.skipped))
}

fn lead_services(
    arguments: &NodeArguments,
    executor: ExecutorHandle,
    knowledge: &KnowledgeHandle,
) -> Result<LeadServices, UserError> {
    let own = [vec![arguments.answer_tool.clone()], lead_tools::specs()].concat();
    let tools: Arc<[ToolSpec]> = [arguments.toolbox.specs(), own].concat().into();
    Ok(LeadServices {
        child_host: Arc::default(),
        turn_host: Arc::default(),
        turn_writes: tokio::sync::watch::Sender::default(),
        node_id: arguments.node_id,
        clock: Arc::clone(&arguments.clock),
        outages: Outages::new(Arc::clone(&arguments.clock)),
        store: Arc::clone(&arguments.store),
        ports: NodePorts {
            models: Arc::clone(&arguments.models),
            executor,
            gate: arguments.gate.clone(),
            policy: Arc::clone(&arguments.policy),
            knowledge: Arc::new(knowledge.clone()) as Arc<dyn Knowledge>,
            natives: Arc::new(arguments.bundles.natives.clone()),
            programs: Arc::clone(&arguments.bundles.programs),
            bundles: BundleCache::new(&arguments.bundles, Arc::clone(&tools))?,
            tools,
            toolbox: Arc::clone(&arguments.toolbox),
            router: Arc::new(NodeRouter {
                models: Arc::clone(&arguments.models),
                gate: arguments.gate.clone(),
                knowledge: knowledge.clone(),
                embedder: arguments.embedder.clone().map(CardEmbedder::new),
            }),
        },
    })
}

fn start_executor(handle: ExecutorHandle, arguments: ExecutorArguments, vitals: Vitals) -> StartFn {
    StartFn::new(move |ctx| {
        let handle = handle.clone();
        let arguments = arguments.clone();
        let vitals = vitals.clone();
        async move {
            let (cell, task) = handle.spawn_linked(arguments, ctx.supervisor).await?;
            vitals.set_cell(cell.clone());
            Ok(StartedChild::new(cell, task))
        }
    })
}

/// Builds the knowledge actor's arguments. A random node ID for facts is generated on every start, but is used only if the
/// knowledge store does not have one yet.
fn knowledge_arguments(arguments: &NodeArguments) -> KnowledgeArguments {
    let [_, _, _, _, _, _, _, _, number @ ..] = (arguments.random)().to_le_bytes();
    let store = Arc::clone(&arguments.knowledge);
    KnowledgeArguments {
        builtins: Arc::clone(&arguments.builtins),
        params: arguments.params.clone(),
        groups: arguments.groups.clone(),
        embedder: arguments.embedder.clone(),
        archive: arguments.archive.clone(),
        ..KnowledgeArguments::new(store, Arc::clone(&arguments.clock), u64::from_le_bytes(number))
    }
}

/// Starts the knowledge actor under its own supervisor. Jobs can run without lessons, so that supervisor backs off
/// instead of escalating.
fn start_knowledge(
    handle: KnowledgeHandle,
    arguments: KnowledgeArguments,
    vitals: &Vitals,
    clock: Arc<dyn Clock>,
) -> StartFn {
    let restarts = vitals.listener("knowledge");
    let vitals = vitals.clone();
    let start = StartFn::new(move |ctx| {
        let handle = handle.clone();
        let arguments = arguments.clone();
        let vitals = vitals.clone();
        async move {
            let (cell, task) = handle.spawn_linked(arguments, ctx.supervisor).await?;
            vitals.set_cell(cell.clone());
            Ok(StartedChild::new(cell, task))
        }
    });
    let spec = SupervisorSpec::new("knowledge")
        .intensity(u32::MAX, Duration::from_mins(1))
        .backoff(Duration::from_millis(50), Duration::from_secs(30));
    let supervisor = SupervisorArguments::new(spec, clock).child(ChildSpec::worker("knowledge"), start);
    StartFn::supervisor(supervisor.events(restarts))
}

/// Asks the leads to pause immediately, and waits up to `PAUSE_TIME_MAX` until that is durable.
async fn interrupt(running: &[(JobId, RunHandle)]) {
    for (_, run) in running {
        run.slot.send_control(ControlRequest::Interrupt);
    }
    let pauses = running.iter().map(|(_, run)| run.job_progress.wait_end());
    if !wait_for_pauses(futures::future::join_all(pauses)).await {
        tracing::warn!("some jobs did not pause in time; they resume from their last frame");
    }
}

/// Waits up to `PAUSE_TIME_MAX` for `pauses`, and returns whether they finished.
async fn wait_for_pauses(pauses: impl Future) -> bool {
    tokio::time::timeout(PAUSE_TIME_MAX, pauses).await.is_ok()
}

/// Polls `look` until it finds the tenant, or until the poll limit is reached.
async fn poll_for_tenant<T>(look: impl Fn() -> Option<T>) -> Option<T> {
    for _ in 0..TENANT_POLLS_MAX {
        if let Some(found) = look() {
            return Some(found);
        }
        tokio::time::sleep(TENANT_POLL_INTERVAL).await;
    }
    None
}

/// Waits until a run that has ended is cleaned up.
async fn wait_for_cleanup(job_progress: &JobProgress) -> Result<(), UserError> {
    let waited = tokio::time::timeout(COMMAND_TIME_MAX, job_progress.wait_cleaned_up()).await;
    waited.map_err(|_| defect("the job's previous run has not been cleaned up"))
}

/// Returns the outcome of a run whose lead crashed too often.
fn crash_loop_end() -> JobEnd {
    JobEnd::from_error(defect(
        "the job's lead crashed repeatedly; the job can be resumed",
    ))
}

/// Fills in a job's defaults and the plan for its table, and validates the result.
fn prepare_spec(spec: Arc<JobSpec>, roles: &Roles) -> Result<Arc<JobSpec>, UserError> {
    let spec = planner::with_defaults(spec, roles.bundle());
    let spec = planner::with_rows_plan(spec, roles.bundle())?;
    planner::validate_spec(&spec, roles)?;
    Ok(spec)
}

/// Returns the outcome of a run whose node stopped before it finished.
fn node_stopped_end() -> JobEnd {
    JobEnd::from_error(defect(
        "the node stopped before the job finished; the job can be resumed",
    ))
}

fn defect(message: impl Into<String>) -> UserError {
    UserError::new(&codes::DEFECT, message.into())
}

// Former names, for backward compatibility.
#[doc(hidden)]
impl Node {
    pub async fn set_aside(&self, job_id: JobId, why: String) -> Result<(), UserError> {
        self.quarantine(job_id, why).await
    }

    pub async fn admit(&self, tenant: &TenantId) -> Result<(), UserError> {
        self.check_disk_quota(tenant).await
    }

    pub fn outlook(&self, job: &JobRow) -> Option<GateStatus> {
        self.gate_status(job)
    }

    pub fn led(&self) -> Vec<RunningJob> {
        self.running_jobs()
    }

    pub fn untold_end(&self, job_id: JobId) -> Option<JobEnd> {
        self.unjournaled_end(job_id)
    }
}

#[cfg(test)]
mod tests;
