//! The worker agent, which turns one task into one artifact and then stops.
//!
//! - Parent: `Lead`. The worker is temporary; the lead starts the next attempt.
//! - Uses: a `Provider`, the `Executor` and the job's `Blackboard`, through its [`step agent`](crate::step_agent).
//! - State after a restart: none. The task's steps are in the journal.
//! - Invariants: an answer becomes an artifact only if it satisfies its contract, and posting is idempotent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use anthill_bundle::join::JOIN;
use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::{ArtifactId, StepId, TaskId, ToolCallId};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust, ProposedChange, Violation};
use anthill_contracts::job::attachment::Attachment;
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::bundle::{RoleInput, RoleRunner};
use anthill_contracts::job::coverage::Coverage;
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::job::document::SkippedFile;
use anthill_contracts::job::plan::{MapItem, PlanNode};
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::protocol::EarlierEffect;
use anthill_contracts::job::shape::NodePurpose;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::TaskCopy;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::signal::{Proposal, Receipt};
use anthill_contracts::ports::native::{
    AnswerError, Composition, NativeError, PromptMaterial, TaskView, ValidatedAnswer,
};
use anthill_contracts::ports::program::ProgramIoFormat;
use anthill_contracts::ports::sources::{DocumentListing, InputSources};
use anthill_contracts::ports::tool::{ToolCall, ToolOutput, ToolSpec};
use anthill_contracts::ports::workspace::{ProgramSite, Workspace};
use anthill_contracts::trace::TraceParent;
use anthill_text::long_integer::{self, quote_long_integers};
use futures::future::BoxFuture;
use serde_json::Value;

use crate::agent::AgentEvent;
use crate::answer::{self, text_calls};
use crate::attachments::AgentAttachments;
use crate::default_composer::composer_for_role;
use crate::gate::CallOrigin;
use crate::inbox::Listener;
use crate::program_loop::Writes;
use crate::prompts::{WorkOrder, v1};
use crate::step_agent::{
    AgentAnswer, AgentHistory, AgentPorts, Behavior, ComposeResult, POST_ARTIFACT, PreparedWork, replay,
};
use crate::step_loop::ReplyEnding;

pub use peers::{PeerContext, Statement, describe_verification};
pub use rejected_work::RejectedWork;

mod call;
mod coding_agent;
mod images;
mod peers;
pub(crate) mod program;
mod rejected_work;
pub mod relay;
mod repairs;

/// The model name recorded for output of a native role.
const NO_MODEL: &str = "none";

/// Maximum size of one output, and of all the outputs that one task reads, in bytes.
const WORK_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum size of a text answer that is composed inline, in bytes. Up to this size, a hop to the blocking pool takes
/// longer than the work.
const SHORT_BYTES_MAX: usize = 64 * 1024;

/// The model name recorded for output of a program.
const PROGRAM_AUTHOR: &str = "program";

/// The model name recorded for a person's correction. A correction is not reviewed, so it yields no evidence.
pub const PERSON_AUTHOR: &str = "person";

/// A worker's assignment, derived from the journal.
#[derive(Debug, Clone)]
pub struct WorkerTask {
    pub spec: Arc<JobSpec>,
    pub node: Arc<PlanNode>,
    pub task_id: TaskId,
    /// The degradation level at which the task runs.
    pub degradation: DegradationLevel,
    /// The task's item, if its node maps over a list.
    pub item: Option<Arc<MapItem>>,
    /// The outputs of the tasks that this one depends on.
    pub inputs: Vec<Digest>,
    /// The outputs from which the node takes arguments, by the name of the node that produced them.
    pub node_outputs: BTreeMap<String, NodeOutput>,
    /// The coverage of the job's documents so far.
    pub coverage: StoredCoverage,
    pub history: AgentHistory,
    /// People's objections to earlier work on the task, and the reasons why earlier attempts stalled.
    pub objections: Vec<Violation>,
    /// Writes that earlier attempts have made, oldest first.
    pub effects: Vec<CompletedWrite>,
    /// The writes of this round that a restarted program must request again.
    pub writes: Writes,
    /// The calls of this round that are in the effect ledger but have no step yet.
    pub open_calls: BTreeSet<ToolCallId>,
    /// The writes of this round that had no effect.
    pub failed_writes: BTreeSet<ToolCallId>,
    /// Whether each open call is a retry of such a write. Any other may be the program's reaction to a failure, which
    /// must then be replayed.
    pub may_retry_writes: bool,
    /// The previous model's rejected work, if the job is configured to show it after an escalation.
    pub rejected_work: Option<RejectedWork>,
    /// The knowledge shown to the agent.
    pub receipt: Option<Receipt>,
    /// The change to propose, if the role proposes changes and the target artifact exists.
    pub change: Option<ProposedChange>,
    /// The task's copy of the job's workspace, if the job has one.
    pub workspace_copy: TaskCopy,
    /// The task's trace span, which is passed to its program.
    pub span: TraceParent,
    /// The other agents' statements, if this agent is a speaker in a debate or a judge.
    pub peers: PeerContext,
    /// The number of times that the job has paused at an SDK worker's time limit. Each pause doubles the limit.
    pub time_pauses: u32,
}

/// A write that has taken effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompletedWrite {
    pub tool: String,
    /// The digest of the arguments blob.
    pub arguments: Digest,
    /// The digest of the result blob.
    pub result: Option<Digest>,
    /// Whether the blobs hold a recorded step's whole `ToolCall` and `ToolOutput`, rather than only the arguments and result.
    pub is_step: bool,
}

/// A reference to the output of a plan node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeOutput {
    pub body: Digest,
    /// Whether the output is plain text rather than JSON.
    pub is_text: bool,
}

/// The [`Behavior`] of a worker agent.
pub struct WorkerBehavior {
    task: WorkerTask,
    /// Set by [`Behavior::prepare`].
    inputs: OnceLock<WorkerInputs>,
    /// The task's files, if the job has a workspace. Set by [`Behavior::prepare`].
    workspace: OnceLock<Arc<dyn Workspace>>,
    /// The directories of the role's program, if its changes are collected when it finishes.
    site: OnceLock<Arc<dyn ProgramSite>>,
    /// The documents that the agent has at least partly seen through its tools.
    opened: Mutex<BTreeSet<String>>,
    repairs: Mutex<repairs::ToolRepairs>,
    /// Set during preparation if a model runs the task and the job uses images.
    attachments: OnceLock<Arc<AgentAttachments>>,
    /// Whether the task was expected to see an image or a scan, but has seen none yet.
    has_unseen_files: AtomicBool,
    /// Set if the agent is not shown all of its input.
    warning: OnceLock<TaskWarning>,
    /// The SDK worker that has leased the task. Taken during preparation.
    listener: Mutex<Option<Listener>>,
    /// The result that a person supplied for this task.
    correction: Option<Vec<u8>>,
}

/// The coverage of a job's documents by its tasks, with the listing referenced by digest.
#[derive(Debug, Clone, Default)]
pub struct StoredCoverage {
    /// The digest of the listing. If `None`, the inputs are listed again.
    pub listing: Option<Digest>,
    /// Documents whose task failed, and why.
    pub failed: Vec<SkippedFile>,
    /// Paths of documents that were not reached.
    pub unread: Vec<String>,
    /// Paths of documents that have changed since they were listed.
    pub changed: BTreeSet<String>,
    /// Each document's content hash when it was assigned to a task, by path. If empty, the listing is used unchanged.
    pub digests: BTreeMap<String, Digest>,
}

/// The state that a worker prepares before its first step.
struct WorkerInputs {
    role: Arc<ReadyRole>,
    composition: Arc<dyn Composition>,
    /// The latest version of the task's artifact, if any.
    latest_version: Option<Arc<ArtifactVersion>>,
    /// The tools offered to the model.
    tools: Vec<ToolSpec>,
}

impl StoredCoverage {
    /// Loads the listing and returns the full coverage.
    pub async fn load(&self, ports: &AgentPorts) -> Result<Coverage, AgentFailure> {
        let mut listing: DocumentListing = if let Some(digest) = self.listing {
            load_json(ports, digest).await?
        } else if ports.workspace.is_some() {
            // Agents work on the workspace copy, so the inputs need not be parsed.
            DocumentListing::default()
        } else {
            let listing = with_sources_blocking(ports, |sources| {
                sources.list().map_err(|error| AgentFailure::from(&error))
            });
            listing.await??
        };
        if !self.digests.is_empty() {
            // A fresh listing may include files that were added later and are not part of the job.
            listing.documents.retain_mut(|document| {
                let digest = self.digests.get(&document.path);
                document.digest = digest.copied().unwrap_or(document.digest);
                digest.is_some()
            });
        }
        Ok(Coverage {
            listing,
            failed: self.failed.clone(),
            unread: self.unread.clone(),
            set_aside: self.changed.clone(),
            opened: None,
        })
    }
}

impl Behavior for WorkerBehavior {
    fn wait_for_worker<'a>(
        &'a self,
        ports: &'a AgentPorts,
        origin: &'a CallOrigin,
    ) -> Option<BoxFuture<'a, Result<(), Box<Blocker>>>> {
        let role = ports.roles.get(self.task.node.role.as_ref()?)?;
        let RoleRunner::Worker(worker) = &role.spec.run else {
            return None;
        };
        Some(Box::pin(async move {
            let reserved = (!self.task.open_calls.is_empty()).then_some(self.task.task_id);
            let listener = ports.gate.worker(origin, &role.name, worker, reserved).await?;
            *self.listener.lock().unwrap_or_else(PoisonError::into_inner) = listener;
            Ok(())
        }))
    }

    /// False for the built-in join, which makes no calls. If the join needed a slot, a job whose work is done would queue
    /// behind the agents of other jobs.
    fn needs_slot(&self, ports: &AgentPorts) -> bool {
        let role = self
            .task
            .node
            .role
            .as_ref()
            .and_then(|name| ports.roles.get(name));
        !role.is_some_and(|role| matches!(&role.spec.run, RoleRunner::Native(name) if name == JOIN))
    }

    fn prepare<'a>(&'a self, ports: &'a AgentPorts) -> BoxFuture<'a, Result<PreparedWork, AgentFailure>> {
        Box::pin(async move {
            let Some(name) = &self.task.node.role else {
                return Ok(PreparedWork::Done(AgentEvent::Finished));
            };
            let role = ports.role(name)?;
            if role.spec.proposes && self.task.change.is_none() {
                return Err(missing_target_failure(&role));
            }
            if let Some(workspace) = &ports.workspace {
                let copy = workspace.open(&self.task.workspace_copy).await?;
                let _ = self.workspace.set(copy);
            }
            let view = self.load_view(ports, &role).await?;
            let target = view.target.clone();
            let history = ports.blackboard.history(self.artifact_id(&role)).await;
            let history = history.map_err(|error| AgentFailure::defect(error.to_string()))?;
            let latest_version = history.last().cloned();
            let correction = self.post_correction(ports, &role);
            if let Some(posted) = correction.filter(|_| latest_version.is_none()) {
                return Ok(PreparedWork::Done(self.deliver(ports, posted).await));
            }
            if let RoleRunner::Native(name) = &role.spec.run {
                return self.run_native(ports, &role, name, view, latest_version).await;
            }
            let composer = composer_for_role(&ports.natives, &role.spec);
            let composer =
                composer.ok_or_else(|| missing_component_failure(&role, role.spec.compose.as_deref()))?;
            // An inline item is already in memory, and the default composer reads nothing else.
            let reads_nothing = role.spec.compose.is_none() && is_inline_item(view.item.as_deref());
            let begun = if reads_nothing {
                composer.begin(&view, &*ports.sources)
            } else {
                with_sources_blocking(ports, move |sources| composer.begin(&view, sources)).await?
            };
            let composition: Arc<dyn Composition> = match begun {
                Ok(work) => work.into(),
                Err(NativeError::Failure(failure)) => return Err(failure),
                Err(NativeError::Changed(paths)) => {
                    return Ok(PreparedWork::Done(AgentEvent::InputsChanged { paths }));
                }
            };
            let material = composition.material();
            let node = self.node_with_instructions(ports).await?;
            let started = self
                .start_program(ports, (&role, &node), &material, target.as_ref())
                .await?;
            // An attempt prepares only once, and a second preparation would produce the same value.
            let gather = |tools| {
                let role = Arc::clone(&role);
                let _ = self.inputs.set(WorkerInputs {
                    role,
                    composition,
                    latest_version,
                    tools,
                });
            };
            if let Some(mut started) = started {
                if let PreparedWork::RunProgram(program) = &mut started {
                    program.begin.task.instructions.clone_from(&node.instructions);
                }
                gather(Vec::new());
                self.warn_of_unattached_files(ports).await?;
                return Ok(started);
            }
            let earlier = match &self.task.rejected_work {
                Some(rejected) => rejected.turns(ports).await?,
                None => Vec::new(),
            };
            let order = self
                .work_order(ports, (&role, &node), material, target.as_ref())
                .await?;
            let order = order
                .with_earlier_turns(earlier)
                .with_attachments(Box::pin(self.attach_files(ports, &role)).await?)
                .with_window_limit(&*ports.models)
                .with_degradation(self.task.degradation);
            let prompts = order.into_prompts()?;
            gather(prompts.tools().to_vec());
            let replay = replay(self, ports, &self.task.history, prompts).await?;
            Ok(PreparedWork::CallModel { replay })
        })
    }

    fn compose<'a>(&'a self, ports: &'a AgentPorts, answer: &'a AgentAnswer) -> BoxFuture<'a, ComposeResult> {
        Box::pin(async move {
            let Some(gathered) = self.inputs.get() else {
                let failure = AgentFailure::defect("nothing was gathered");
                return Ok(AgentEvent::Failed { failure });
            };
            if !ports.roles.is_v1()
                && let Some(violation) = text_calls::text_call_violation(
                    &answer.text,
                    &gathered.tools,
                    gathered.role.contract(self.task.spec.knowledge.used),
                )
                .or_else(|| {
                    answer::list_violation(
                        &answer.text,
                        gathered.role.contract(self.task.spec.knowledge.used)?,
                    )
                })
            {
                return Err(vec![violation]);
            }
            let lessons = if self.task.spec.knowledge.used {
                answer::parse_lessons(&answer.text)
            } else {
                Vec::new()
            };
            let made = self.compose_answer(ports, gathered, answer).await;
            let model = self.task.spec.model.to_string();
            final_event(made, &ports.roles, |body| {
                self.posted_event(
                    &gathered.role,
                    gathered.latest_version.as_deref(),
                    answer.step_id,
                    body,
                    model,
                    lessons,
                )
            })
        })
    }

    fn compose_work<'a>(
        &'a self,
        ports: &'a AgentPorts,
        work: Value,
        (step_id, lessons): (StepId, Vec<Proposal>),
    ) -> BoxFuture<'a, ComposeResult> {
        Box::pin(async move {
            let Some(gathered) = self.inputs.get() else {
                let failure = AgentFailure::defect("nothing was gathered");
                return Ok(AgentEvent::Failed { failure });
            };
            let made = self.compose_program_output(ports, gathered, work).await;
            final_event(made, &ports.roles, |body| {
                self.posted_event(
                    &gathered.role,
                    gathered.latest_version.as_deref(),
                    step_id,
                    body,
                    PROGRAM_AUTHOR.to_owned(),
                    lessons,
                )
            })
        })
    }

    fn workspace(&self) -> Option<Arc<dyn Workspace>> {
        self.workspace.get().cloned()
    }

    fn attachments(&self) -> Option<Arc<AgentAttachments>> {
        self.attachments.get().cloned()
    }

    fn warning(&self) -> Option<TaskWarning> {
        self.warning
            .get()
            .cloned()
            .or_else(|| self.unseen_files_warning())
    }

    fn observe(&self, call: &ToolCall, output: &ToolOutput) {
        self.repairs
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .observe(call, output);
        if !output.ok {
            return;
        }
        if Attachment::in_output(output).next().is_some() {
            self.has_unseen_files.store(false, Ordering::Relaxed);
        }
        let named = call.args.get("path").and_then(|path| path.as_str());
        let named = named.map(|path| path.trim().trim_start_matches("./").to_owned());
        let shown = output.passages.iter().map(|passage| passage.path.clone());
        let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        opened.extend(shown.chain(named));
    }

    fn deliver<'a>(&'a self, ports: &'a AgentPorts, news: AgentEvent) -> BoxFuture<'a, AgentEvent> {
        Box::pin(async move {
            let AgentEvent::Posted {
                version,
                body,
                mut lessons,
                ..
            } = news
            else {
                return news;
            };
            lessons.extend(self.tool_lessons(&ports.roles));
            let edit = match program::take_changes(self.site.get()).await {
                Ok(edit) => edit,
                Err(failure) => return AgentEvent::Failed { failure },
            };
            match ports.blackboard.post(version).await {
                Ok(version) => AgentEvent::Posted {
                    version,
                    body,
                    lessons,
                    edit,
                },
                Err(error) => AgentEvent::Failed {
                    failure: AgentFailure::defect(error.to_string()),
                },
            }
        })
    }
}

impl WorkerBehavior {
    pub fn new(task: WorkerTask) -> Self {
        Self {
            task,
            inputs: OnceLock::new(),
            workspace: OnceLock::new(),
            site: OnceLock::new(),
            opened: Mutex::default(),
            repairs: Mutex::default(),
            attachments: OnceLock::new(),
            has_unseen_files: AtomicBool::new(false),
            warning: OnceLock::new(),
            listener: Mutex::default(),
            correction: None,
        }
    }

    /// Makes the worker post a person's result instead of producing one, unless the task already has recorded
    /// steps.
    #[must_use]
    pub fn with_correction(self, correction: Option<Vec<u8>>) -> Self {
        Self { correction, ..self }
    }

    fn post_correction(&self, ports: &AgentPorts, role: &ReadyRole) -> Option<AgentEvent> {
        let body = self
            .correction
            .clone()
            .filter(|_| self.task.history.steps.is_empty())?;
        // No step produces a correction, so use a step number that no task reaches.
        let step_id = StepId::derive(self.task.task_id, u32::MAX);
        let posted = final_event(Ok(body), &ports.roles, |body| {
            self.posted_event(role, None, step_id, body, PERSON_AUTHOR.to_owned(), Vec::new())
        });
        posted.ok()
    }

    fn tool_lessons(&self, roles: &Roles) -> Vec<Proposal> {
        let repairs = self.repairs.lock().unwrap_or_else(PoisonError::into_inner);
        repairs.lessons(roles, &self.task.spec)
    }

    /// Returns the task as a model or a coding agent is told it.
    async fn work_order(
        &self,
        ports: &AgentPorts,
        (role, node): (&Arc<ReadyRole>, &PlanNode),
        material: PromptMaterial,
        target: Option<&Blob>,
    ) -> Result<WorkOrder, AgentFailure> {
        let spec = &self.task.spec;
        Ok(WorkOrder::new(spec, &ports.roles, role, material)
            .for_worker(spec, node, &ports.tools)
            .with_objections(&self.task.objections)
            .with_objections(self.task.history.prior_violations())
            .with_earlier_effects(&load_earlier_effects(ports, &self.task.effects).await?)
            .with_target(target)
            .with_signals(self.task.receipt.as_ref()))
    }

    /// Starts the role's program, tool call or SDK worker. Returns `None` for a model or native role.
    async fn start_program(
        &self,
        ports: &AgentPorts,
        (role, node): (&Arc<ReadyRole>, &PlanNode),
        material: &PromptMaterial,
        target: Option<&Blob>,
    ) -> Result<Option<PreparedWork>, AgentFailure> {
        Ok(Some(match &role.spec.run {
            RoleRunner::Program(program) if ports.roles.bundle().is_coding_agent(&role.name) => {
                let order = self
                    .work_order(ports, (role, node), material.clone(), target)
                    .await?;
                let begin = program::begin_message(ports, &self.task, role, program.seconds_max, material);
                coding_agent::start(ports, self, program, order, begin).await?
            }
            RoleRunner::Program(program) => {
                program::start(ports, self, (role, node), program, material).await?
            }
            RoleRunner::Tool(tool) => call::start(ports, self, role, tool, material).await?,
            RoleRunner::Worker(worker) => {
                program::hand_to_worker(ports, self, role, worker.seconds_max, material).await?
            }
            RoleRunner::Model | RoleRunner::Native(_) => return Ok(None),
        }))
    }

    /// Returns the task's plan node, with added instructions if the agent is a speaker or a judge.
    async fn node_with_instructions(&self, ports: &AgentPorts) -> Result<Arc<PlanNode>, AgentFailure> {
        let WorkerTask {
            node, peers, spec, ..
        } = &self.task;
        if node.part.is_none() {
            return Ok(Arc::clone(node));
        }
        let (node, is_cut) = peers::add_instructions(ports, node, peers, spec).await?;
        if is_cut {
            let _ = self.warning.set(TaskWarning::InputUnread);
        }
        Ok(node)
    }

    fn take_listener(&self) -> Option<Listener> {
        self.listener
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }

    async fn load_view(&self, ports: &AgentPorts, role: &ReadyRole) -> Result<TaskView, AgentFailure> {
        let task = &self.task;
        load_task_view(
            ports,
            &task.spec,
            &task.node,
            &role.spec.input,
            TaskInputs {
                item: task.item.clone(),
                inputs: &task.inputs,
                coverage: &task.coverage,
                target: task.change.as_ref().map(|change| change.base),
            },
        )
        .await
    }

    /// Runs a native role, which is implemented in Rust and calls no model.
    async fn run_native(
        &self,
        ports: &AgentPorts,
        role: &Arc<ReadyRole>,
        name: &str,
        view: TaskView,
        newest: Option<Arc<ArtifactVersion>>,
    ) -> Result<PreparedWork, AgentFailure> {
        let native = ports.natives.role_named(name).cloned();
        let native = native.ok_or_else(|| missing_component_failure(role, Some(name)))?;
        let made = with_sources_blocking(ports, move |sources| native.work(&view, sources)).await?;
        // A native role takes no steps, so the step id is derived from the round.
        let round = u32::try_from(self.task.history.rejections.len()).unwrap_or(u32::MAX);
        let step_id = StepId::derive(self.task.task_id, round);
        let news = final_event(made, &ports.roles, |body| {
            self.posted_event(
                role,
                newest.as_deref(),
                step_id,
                body,
                NO_MODEL.to_owned(),
                Vec::new(),
            )
        });
        match news {
            Ok(news) => Ok(PreparedWork::Done(self.deliver(ports, news).await)),
            Err(violations) => {
                let first = violations.into_iter().next();
                let (reason, detail) = first.map_or_else(
                    || (ReasonCode::ContractViolation, String::new()),
                    |violation| (violation.reason, violation.detail),
                );
                Err(AgentFailure {
                    reason,
                    detail,
                    concerns_job: false,
                })
            }
        }
    }

    async fn compose_answer(
        &self,
        ports: &AgentPorts,
        inputs: &WorkerInputs,
        answer: &AgentAnswer,
    ) -> Result<Vec<u8>, AnswerError> {
        let takes_lessons = self.task.spec.knowledge.used;
        let text = match self.task.node.part.as_deref() {
            Some(NodePurpose::Collapsed) => peers::extract_conclusion(&answer.text),
            _ => &answer.text,
        };
        let value = match inputs.role.contract(takes_lessons) {
            Some(contract) => answer::parse_answer(text, contract).map_err(|mut violations| {
                // In prompt version 1, a table row's prompt does not include the schema, so add it to the
                // rejection.
                if self.task.spec.rows.is_some() && ports.roles.is_v1() {
                    violations.push(Violation {
                        reason: ReasonCode::ContractViolation,
                        detail: format!("expected this JSON Schema: {}", contract.schema.schema),
                    });
                }
                rejection(violations)
            })?,
            // Without a contract any text is valid, so only the stop reason reveals an incomplete answer.
            None if answer.ending != ReplyEnding::Complete => {
                return Err(AnswerError::Violations(vec![Violation {
                    reason: ReasonCode::ContractViolation,
                    detail: "the response is incomplete".to_owned(),
                }]));
            }
            None => text.into(),
        };
        self.compose_value(ports, inputs, value).await
    }

    /// Validates and composes a program's output, which is already a JSON value.
    async fn compose_program_output(
        &self,
        ports: &AgentPorts,
        inputs: &WorkerInputs,
        value: Value,
    ) -> Result<Vec<u8>, AnswerError> {
        // A plain-text program also writes JSON output as text.
        let mut value = match (&value, &inputs.role.spec.run) {
            (Value::String(text), _) if ports.roles.bundle().is_coding_agent(&inputs.role.name) => {
                let contract = inputs.role.contract(false);
                if let Some(list) = contract.and_then(|contract| answer::list_violation(text, contract)) {
                    return Err(AnswerError::Violations(vec![list]));
                }
                let parsed = contract.map(|contract| answer::parse_answer(text, contract));
                parsed.transpose().map_err(rejection)?.unwrap_or(value)
            }
            (Value::String(text), RoleRunner::Program(program))
                if program.speaks == ProgramIoFormat::Text =>
            {
                let wants_text = inputs.role.contract(false).is_none();
                let read = serde_json::from_str(&quote_long_integers(text))
                    .ok()
                    .filter(|_| !wants_text);
                read.unwrap_or(value)
            }
            _ => value,
        };
        if let Some(contract) = inputs.role.contract(false) {
            contract.restore_floats(&mut value);
        }
        let writes = |tool: &str| ports.roles.tool(tool).is_some_and(|tool| !tool.only_reads());
        let violations = match inputs.role.contract(false) {
            // The write has already taken effect, so accept any result.
            _ if matches!(&inputs.role.spec.run, RoleRunner::Tool(tool) if writes(tool)) => Vec::new(),
            Some(contract) => contract.violations(&value),
            None if value.is_string() => Vec::new(),
            None => vec![Violation {
                reason: ReasonCode::ContractViolation,
                detail: "invalid work: expected text, as the role's output says".to_owned(),
            }],
        };
        if violations.is_empty() {
            self.compose_value(ports, inputs, value).await
        } else {
            Err(AnswerError::Violations(violations))
        }
    }

    async fn compose_value(
        &self,
        ports: &AgentPorts,
        inputs: &WorkerInputs,
        value: Value,
    ) -> Result<Vec<u8>, AnswerError> {
        let opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let work = Arc::clone(&inputs.composition);
        if inputs.role.spec.compose.is_none() && is_short_text(&value) {
            let opened = &opened;
            return work.compose(ValidatedAnswer { value, opened }, &*ports.sources);
        }
        let composing = move |sources: &dyn InputSources| {
            let opened = &opened;
            work.compose(ValidatedAnswer { value, opened }, sources)
        };
        with_sources_blocking(ports, composing).await?
    }

    fn artifact_id(&self, role: &ReadyRole) -> ArtifactId {
        ArtifactId::derive(self.task.task_id, &role.spec.output)
    }

    fn posted_event(
        &self,
        role: &ReadyRole,
        newest: Option<&ArtifactVersion>,
        step_id: StepId,
        body: Vec<u8>,
        model: String,
        lessons: Vec<Proposal>,
    ) -> AgentEvent {
        let body = Blob::new(body);
        let contract = &role.spec.output;
        // The key depends only on the step and the content, which makes posting idempotent.
        let key = ToolCallId::derive(step_id, POST_ARTIFACT, &body.digest().to_string());
        let is_from_outside = !self.task.spec.inputs.is_empty()
            // The origin of other tasks' outputs is unknown here, so treat them as external.
            || !self.task.inputs.is_empty()
            || self.task.node.part.is_some()
            || matches!(role.spec.run, RoleRunner::Program(_) | RoleRunner::Tool(_) | RoleRunner::Worker(_));
        let version = ArtifactVersion {
            artifact_id: self.artifact_id(role),
            name: contract.clone(),
            version: newest.map_or(0, |version| version.version) + 1,
            parent: newest.map(|version| version.body),
            body: body.digest(),
            bytes: body.bytes().len() as u64,
            owner: self.task.task_id,
            key,
            contract: contract.clone(),
            model,
            trust: if is_from_outside {
                ContentTrust::External
            } else {
                ContentTrust::Internal
            },
            change: self.task.change.clone().map(Box::new),
        };
        AgentEvent::Posted {
            version: Arc::new(version),
            body,
            lessons,
            edit: None,
        }
    }
}

/// Whether an answer is a text short enough to compose without the blocking pool.
fn is_short_text(answer: &Value) -> bool {
    answer.as_str().is_some_and(|text| text.len() <= SHORT_BYTES_MAX)
}

/// Returns the error for a model's invalid answer. An integer that is too long for its field fails the task at once.
fn rejection(violations: Vec<Violation>) -> AnswerError {
    let too_long = violations
        .iter()
        .find(|violation| long_integer::is_too_long(&violation.detail));
    match too_long {
        Some(violation) => AnswerError::Hindered(NativeError::Failure(AgentFailure {
            reason: violation.reason,
            detail: violation.detail.clone(),
            concerns_job: false,
        })),
        None => AnswerError::Violations(violations),
    }
}

/// Converts a composed output into the agent's final event, or into violations.
fn final_event(
    made: Result<Vec<u8>, AnswerError>,
    roles: &Roles,
    posted: impl FnOnce(Vec<u8>) -> AgentEvent,
) -> Result<AgentEvent, Vec<Violation>> {
    match made {
        Ok(body) if body.len() > WORK_BYTES_MAX => Err(vec![Violation {
            reason: ReasonCode::ContractViolation,
            detail: format!(
                "the work has {} bytes; at most {WORK_BYTES_MAX} are kept",
                body.len()
            ),
        }]),
        Ok(body) => Ok(posted(body)),
        Err(AnswerError::Violations(violations)) => Err(v1::reword_violations(roles, violations)),
        Err(AnswerError::Hindered(NativeError::Failure(failure))) => Ok(AgentEvent::Failed { failure }),
        Err(AnswerError::Hindered(NativeError::Changed(paths))) => Ok(AgentEvent::InputsChanged { paths }),
    }
}

/// Whether the item was given inline by the plan or by another node, rather than being a document.
fn is_inline_item(item: Option<&MapItem>) -> bool {
    item.is_some_and(|item| item.document.is_none())
}

/// References to the inputs of a task.
pub struct TaskInputs<'a> {
    pub item: Option<Arc<MapItem>>,
    /// Outputs of other tasks.
    pub inputs: &'a [Digest],
    pub coverage: &'a StoredCoverage,
    /// For a role that proposes changes, the artifact that its output replaces.
    pub target: Option<Digest>,
}

/// Loads a task's inputs into a `TaskView`, the description of the task that native Rust code receives.
pub async fn load_task_view(
    ports: &AgentPorts,
    spec: &Arc<JobSpec>,
    node: &Arc<PlanNode>,
    input: &RoleInput,
    given: TaskInputs<'_>,
) -> Result<TaskView, AgentFailure> {
    let wanted = given.inputs.iter().filter(|_| *input == RoleInput::Outputs);
    let target = load_outputs(ports, given.target.into_iter()).await?.pop();
    let outputs = load_outputs(ports, wanted.copied()).await?;
    let coverage = if given.item.is_none() && !spec.inputs.is_empty() {
        given.coverage.load(ports).await?
    } else {
        Coverage::default()
    };
    Ok(TaskView {
        spec: Arc::clone(spec),
        node: Arc::clone(node),
        item: given.item,
        outputs,
        coverage: Arc::new(coverage),
        target,
    })
}

/// Loads output blobs. Fails if their total size exceeds [`WORK_BYTES_MAX`].
async fn load_outputs(
    ports: &AgentPorts,
    wanted: impl Iterator<Item = Digest>,
) -> Result<Vec<Blob>, AgentFailure> {
    let mut outputs = Vec::new();
    let mut bytes = 0;
    for digest in wanted {
        let body = ports.store.blob(digest).await;
        let body = body.map_err(|error| AgentFailure::defect(error.to_string()))?;
        bytes += body.bytes().len();
        if bytes > WORK_BYTES_MAX {
            return Err(AgentFailure {
                reason: ReasonCode::ContractViolation,
                detail: format!("the task's inputs exceed {WORK_BYTES_MAX} bytes"),
                concerns_job: false,
            });
        }
        outputs.push(body);
    }
    Ok(outputs)
}

/// Loads the arguments and results of earlier writes.
async fn load_earlier_effects(
    ports: &AgentPorts,
    done: &[CompletedWrite],
) -> Result<Vec<EarlierEffect>, AgentFailure> {
    let mut effects = Vec::new();
    for write in done {
        if let Some(output) = write.result.filter(|_| write.is_step) {
            effects.push(EarlierEffect {
                name: write.tool.clone(),
                args: load_json::<ToolCall>(ports, write.arguments).await?.args,
                result: load_json::<ToolOutput>(ports, output).await?.text,
            });
            continue;
        }
        let result = load_outputs(ports, write.result.into_iter()).await?.pop();
        effects.push(EarlierEffect {
            name: write.tool.clone(),
            args: load_json(ports, write.arguments).await?,
            result: result.map_or_else(String::new, |blob| {
                String::from_utf8_lossy(blob.bytes()).into_owned()
            }),
        });
    }
    Ok(effects)
}

/// Runs `work` on the blocking pool, because reading sources may wait for the disk.
pub(crate) async fn with_sources_blocking<T: Send + 'static>(
    ports: &AgentPorts,
    work: impl FnOnce(&dyn InputSources) -> T + Send + 'static,
) -> Result<T, AgentFailure> {
    let sources = Arc::clone(&ports.sources);
    tokio::task::spawn_blocking(move || work(&*sources))
        .await
        .map_err(|error| AgentFailure::defect(format!("a background task failed: {error}")))
}

/// Loads a blob and decodes it as JSON.
pub(crate) async fn load_json<T: serde::de::DeserializeOwned>(
    ports: &AgentPorts,
    digest: Digest,
) -> Result<T, AgentFailure> {
    let blob = ports
        .store
        .blob(digest)
        .await
        .map_err(|error| AgentFailure::defect(error.to_string()))?;
    serde_json::from_slice(blob.bytes())
        .map_err(|error| AgentFailure::defect(format!("cannot decode {digest}: {error}")))
}

/// Returns the failure for a role that proposes changes but has no artifact to change.
fn missing_target_failure(role: &ReadyRole) -> AgentFailure {
    AgentFailure {
        reason: ReasonCode::DependencyFailed,
        detail: format!(
            "the role `{}` changes a `{}`, but none was produced for this item",
            role.name, role.spec.output
        ),
        concerns_job: false,
    }
}

/// Returns the failure for a role that needs a component which this build lacks, because the job was started by a
/// different build.
pub(crate) fn missing_component_failure(role: &ReadyRole, native: Option<&str>) -> AgentFailure {
    let native = native.unwrap_or_default();
    AgentFailure::defect(format!(
        "the role `{}` requires `{native}`, which this build does not include",
        role.name
    ))
}

#[cfg(test)]
mod tests;
