//! Worker: turns one task into one artifact, then stops.
//! Parent: `Lead`, temporary; the lead starts the next attempt. Talks to: a `Provider`, the `Executor`, the job's
//! `Blackboard`, through its [`step agent`](crate::step_agent).
//! Survives a restart: nothing; the journal holds the task's steps.
//! Invariants: an answer becomes an artifact only if it fits its contract; posting twice has one effect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use anthill_bundle::join::JOIN;
use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::{ArtifactId, StepId, TaskId, ToolCallId};
use anthill_contracts::job::artifact::{ArtifactVersion, Change, Trust, Violation};
use anthill_contracts::job::bundle::{RoleInput, Run};
use anthill_contracts::job::coverage::Coverage;
use anthill_contracts::job::document::Skipped;
use anthill_contracts::job::level::Level;
use anthill_contracts::job::obstacle::Obstacle;
use anthill_contracts::job::plan::{Item, PlanNode};
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::protocol::EarlierEffect;
use anthill_contracts::job::shape::Part;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::TaskCopy;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::signal::{Proposal, Receipt};
use anthill_contracts::ports::native::{AnswerError, Answered, Composition, Material, NativeError, TaskView};
use anthill_contracts::ports::program::Speech;
use anthill_contracts::ports::sources::{Listing, Sources};
use anthill_contracts::ports::tool::{ToolCall, ToolOutput, ToolSpec};
use anthill_contracts::ports::workspace::Workspace;
use anthill_contracts::trace::TraceParent;
use futures::future::BoxFuture;
use serde_json::Value;

use crate::agent::AgentEvent;
use crate::answer::{self, written_calls};
use crate::gate::Origin;
use crate::inbox::Listener;
use crate::plain::composer_of;
use crate::program_loop::Writes;
use crate::prompts::{WorkOrder, v1};
use crate::step_agent::{AgentPorts, Answer, Behavior, Composed, POST_ARTIFACT, Past, Prepared, replay};
use crate::step_loop::Ending;

pub use peers::{Peers, Statement, standing_of};
pub use refused::RefusedWork;

mod call;
mod peers;
pub(crate) mod program;
mod refused;
pub mod relay;
mod repairs;

/// The model of work that none has done.
const NO_MODEL: &str = "none";

/// Most bytes of an output, and of all outputs that one task works on.
const WORK_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Most bytes of a text that becomes the work as it stands without a detour over the blocking pool, which takes longer.
const SHORT_BYTES_MAX: usize = 64 * 1024;

/// The model of work that a program of its own has done.
const A_PROGRAM: &str = "program";

/// The model of a version that is a person's correction. It is not reviewed, and so is no evidence.
pub const A_PERSON: &str = "person";

/// What a worker has to do, as its journal tells it.
#[derive(Debug, Clone)]
pub struct WorkerTask {
    /// What was asked for.
    pub spec: Arc<JobSpec>,
    /// The task's node.
    pub node: Arc<PlanNode>,
    /// The task.
    pub task_id: TaskId,
    /// With how much less than usual it is worked on.
    pub level: Level,
    /// What it works on, where its node maps over a list.
    pub item: Option<Arc<Item>>,
    /// Outputs of the tasks that it builds on.
    pub inputs: Vec<Digest>,
    /// What the nodes have made of whose output its node takes arguments, by their names.
    pub made: BTreeMap<String, Made>,
    /// What the job's tasks have covered of its documents.
    pub covered: Covered,
    /// What it has done already.
    pub past: Past,
    /// What people have called wrong with earlier work on it, and how earlier attempts got nowhere.
    pub objections: Vec<Violation>,
    /// Writes that earlier attempts have made, oldest first.
    pub effects: Vec<DoneWrite>,
    /// The writes of this round that a restarted program has to ask for again.
    pub writes: Writes,
    /// The calls of this round that are in the ledger and have no step yet.
    pub open_calls: BTreeSet<ToolCallId>,
    /// The refused work of the model before, where the job shows it to the one that has taken the task over.
    pub refused: Option<RefusedWork>,
    /// What it is shown of what others have learned.
    pub receipt: Option<Receipt>,
    /// The change that it proposes, where its role does that; nothing where there is no such artifact.
    pub change: Option<Change>,
    /// Its copy of the job's workspace, if there is one.
    pub copy: TaskCopy,
    /// Its span, which its program is told.
    pub span: TraceParent,
    /// What it reads of its peers, if it is a speaker or a judge.
    pub peers: Peers,
    /// How often its job has paused at the time limit of a worker, which doubles each time.
    pub time_pauses: u32,
}

/// A write that has taken effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DoneWrite {
    /// The tool's name.
    pub tool: String,
    /// The blob of its arguments.
    pub arguments: Digest,
    /// The blob of its result.
    pub result: Option<Digest>,
    /// Whether these blobs are a step's whole call and output.
    pub is_step: bool,
}

/// What a node has made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Made {
    /// Its body.
    pub body: Digest,
    /// Whether it is text, and no JSON.
    pub is_text: bool,
}

/// What a worker is for.
pub struct WorkerBehavior {
    task: WorkerTask,
    /// What it has gathered; filled by [`Behavior::prepare`].
    gathered: OnceLock<Gathered>,
    /// Its files, in a job with a workspace; filled by [`Behavior::prepare`].
    workspace: OnceLock<Arc<dyn Workspace>>,
    /// Documents of which its tools have shown it something.
    opened: Mutex<BTreeSet<String>>,
    repairs: Mutex<repairs::ToolRepairs>,
    /// Set if its peers' statements were cut.
    warning: OnceLock<TaskWarning>,
    /// The worker that has leased its task, until it is prepared.
    listener: Mutex<Option<Listener>>,
    /// The result that a person has given for this task.
    correction: Option<Vec<u8>>,
}

/// What the job's tasks have covered of its documents, by address.
#[derive(Debug, Clone, Default)]
pub struct Covered {
    /// The listing's body; where there is none, the inputs are listed anew.
    pub listing: Option<Digest>,
    /// Documents whose task failed, and why.
    pub failed: Vec<Skipped>,
    /// Paths of documents that were not reached.
    pub unread: Vec<String>,
    /// Paths of documents that are not what they were.
    pub set_aside: BTreeSet<String>,
    /// The documents that tasks were given, each with the hash that it had then; empty where it has none.
    pub digests: BTreeMap<String, Digest>,
}

/// What a worker has gathered before it asks.
struct Gathered {
    role: Arc<ReadyRole>,
    work: Arc<dyn Composition>,
    /// The version of its artifact that it builds on, if there is one.
    newest: Option<Arc<ArtifactVersion>>,
    /// The tools that its model is offered.
    tools: Vec<ToolSpec>,
}

impl Covered {
    /// The coverage with its listing read back.
    pub async fn load(&self, ports: &AgentPorts) -> Result<Coverage, AgentFailure> {
        let mut listing: Listing = if let Some(digest) = self.listing {
            load(ports, digest).await?
        } else if ports.workspace.is_some() {
            // Its agents work on the copy, so the inputs are not parsed for them.
            Listing::default()
        } else {
            let listing = on_sources(ports, |sources| {
                sources.list().map_err(|error| AgentFailure::from(&error))
            });
            listing.await??
        };
        if !self.digests.is_empty() {
            // A document that was listed anew may stand beside files that came later and are no part of the job.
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
            set_aside: self.set_aside.clone(),
            opened: None,
        })
    }
}

impl Behavior for WorkerBehavior {
    fn wait_for_worker<'a>(
        &'a self,
        ports: &'a AgentPorts,
        origin: &'a Origin,
    ) -> Option<BoxFuture<'a, Result<(), Box<Obstacle>>>> {
        let role = ports.roles.get(self.task.node.role.as_ref()?)?;
        let Run::Worker(worker) = &role.spec.run else {
            return None;
        };
        Some(Box::pin(async move {
            let reserved = (!self.task.open_calls.is_empty()).then_some(self.task.task_id);
            let listener = ports.gate.worker(origin, &role.name, worker, reserved).await?;
            *self.listener.lock().unwrap_or_else(PoisonError::into_inner) = listener;
            Ok(())
        }))
    }

    /// The built-in join calls nothing. In the queue, a job whose work is done would wait for the agents of other jobs.
    fn needs_slot(&self, ports: &AgentPorts) -> bool {
        let role = self
            .task
            .node
            .role
            .as_ref()
            .and_then(|name| ports.roles.get(name));
        !role.is_some_and(|role| matches!(&role.spec.run, Run::Native(name) if name == JOIN))
    }

    fn prepare<'a>(&'a self, ports: &'a AgentPorts) -> BoxFuture<'a, Result<Prepared, AgentFailure>> {
        Box::pin(async move {
            let Some(name) = &self.task.node.role else {
                return Ok(Prepared::Done(AgentEvent::Finished));
            };
            let role = ports.role(name)?;
            if role.spec.proposes && self.task.change.is_none() {
                return Err(without_target(&role));
            }
            if let Some(workspace) = &ports.workspace {
                let _ = self.workspace.set(workspace.open(&self.task.copy).await?);
            }
            let view = self.view(ports, &role).await?;
            let target = view.target.clone();
            let history = ports.blackboard.history(self.artifact_id(&role)).await;
            let history = history.map_err(|error| AgentFailure::defect(error.to_string()))?;
            let newest = history.last().cloned();
            if let Some(posted) = self.post_correction(ports, &role).filter(|_| newest.is_none()) {
                return Ok(Prepared::Done(self.deliver(ports, posted).await));
            }
            if let Run::Native(name) = &role.spec.run {
                return self.work_natively(ports, &role, name, view, newest).await;
            }
            let composer = composer_of(&ports.natives, &role.spec);
            let composer = composer.ok_or_else(|| missing(&role, role.spec.compose.as_deref()))?;
            // A written item is here already, and what shows it as it is looks nowhere else.
            let reads_nothing = role.spec.compose.is_none() && is_written(view.item.as_deref());
            let begun = if reads_nothing {
                composer.begin(&view, &*ports.sources)
            } else {
                on_sources(ports, move |sources| composer.begin(&view, sources)).await?
            };
            let work: Arc<dyn Composition> = match begun {
                Ok(work) => work.into(),
                Err(NativeError::Failure(failure)) => return Err(failure),
                Err(NativeError::Changed(paths)) => {
                    return Ok(Prepared::Done(AgentEvent::InputsChanged { paths }));
                }
            };
            let material = work.material();
            let started = self.start_program(ports, &role, &material).await?;
            let node = self.instructed(ports).await?;
            // An attempt prepares once, and a second time would gather the same.
            let gather = |tools| {
                let role = Arc::clone(&role);
                let _ = self.gathered.set(Gathered {
                    role,
                    work,
                    newest,
                    tools,
                });
            };
            if let Some(mut started) = started {
                if let Prepared::Run(program) = &mut started {
                    program.begin.task.instructions.clone_from(&node.instructions);
                }
                gather(Vec::new());
                return Ok(started);
            }
            let earlier = match &self.task.refused {
                Some(refused) => refused.turns(ports).await?,
                None => Vec::new(),
            };
            let spec = &self.task.spec;
            let order = WorkOrder::new(spec, &ports.roles, &role, material)
                .for_worker(spec, &node, &ports.tools)
                .called_wrong(&self.task.objections)
                .called_wrong(self.task.past.untold())
                .having_done(&earlier_effects(ports, &self.task.effects).await?)
                .changing(target.as_ref())
                .after(earlier)
                .shown(self.task.receipt.as_ref())
                .within_window(&*ports.models)
                .degraded(self.task.level);
            let prompts = order.prompts()?;
            gather(prompts.tools().to_vec());
            let replay = replay(self, ports, &self.task.past, prompts).await?;
            Ok(Prepared::Ask { replay })
        })
    }

    fn compose<'a>(&'a self, ports: &'a AgentPorts, answer: &'a Answer) -> BoxFuture<'a, Composed> {
        Box::pin(async move {
            let Some(gathered) = self.gathered.get() else {
                let failure = AgentFailure::defect("nothing was gathered");
                return Ok(AgentEvent::Failed { failure });
            };
            if !ports.roles.is_v1()
                && let Some(violation) =
                    written_calls::violation(&answer.text, &gathered.tools, gathered.role.contract(false))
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
                answer::lessons(&answer.text)
            } else {
                Vec::new()
            };
            let made = self.body_of(ports, gathered, answer).await;
            let model = self.task.spec.model.to_string();
            event_of(made, &ports.roles, |body| {
                self.posted(
                    &gathered.role,
                    gathered.newest.as_deref(),
                    answer.step_id,
                    body,
                    model,
                    lessons,
                )
            })
        })
    }

    fn take_work<'a>(
        &'a self,
        ports: &'a AgentPorts,
        work: Value,
        (step_id, lessons): (StepId, Vec<Proposal>),
    ) -> BoxFuture<'a, Composed> {
        Box::pin(async move {
            let Some(gathered) = self.gathered.get() else {
                let failure = AgentFailure::defect("nothing was gathered");
                return Ok(AgentEvent::Failed { failure });
            };
            let made = self.body_of_work(ports, gathered, work).await;
            event_of(made, &ports.roles, |body| {
                self.posted(
                    &gathered.role,
                    gathered.newest.as_deref(),
                    step_id,
                    body,
                    A_PROGRAM.to_owned(),
                    lessons,
                )
            })
        })
    }

    fn workspace(&self) -> Option<Arc<dyn Workspace>> {
        self.workspace.get().cloned()
    }

    fn warning(&self) -> Option<TaskWarning> {
        self.warning.get().copied()
    }

    fn observe(&self, call: &ToolCall, output: &ToolOutput) {
        self.repairs
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .observe(call, output);
        if !output.ok {
            return;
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
            } = news
            else {
                return news;
            };
            lessons.extend(self.tool_lessons(&ports.roles));
            match ports.blackboard.post(version).await {
                Ok(version) => AgentEvent::Posted {
                    version,
                    body,
                    lessons,
                },
                Err(error) => AgentEvent::Failed {
                    failure: AgentFailure::defect(error.to_string()),
                },
            }
        })
    }
}

impl WorkerBehavior {
    /// A worker for a task.
    pub fn new(task: WorkerTask) -> Self {
        Self {
            task,
            gathered: OnceLock::new(),
            workspace: OnceLock::new(),
            opened: Mutex::default(),
            repairs: Mutex::default(),
            warning: OnceLock::new(),
            listener: Mutex::default(),
            correction: None,
        }
    }

    /// Has the worker post a person's result instead of making one, unless it has started work.
    #[must_use]
    pub fn corrected(self, correction: Option<Vec<u8>>) -> Self {
        Self { correction, ..self }
    }

    fn post_correction(&self, ports: &AgentPorts, role: &ReadyRole) -> Option<AgentEvent> {
        let body = self
            .correction
            .clone()
            .filter(|_| self.task.past.steps.is_empty())?;
        // No step makes it, so its version is named after a step that no task reaches.
        let step_id = StepId::derive(self.task.task_id, u32::MAX);
        let posted = event_of(Ok(body), &ports.roles, |body| {
            self.posted(role, None, step_id, body, A_PERSON.to_owned(), Vec::new())
        });
        posted.ok()
    }

    fn tool_lessons(&self, roles: &Roles) -> Vec<Proposal> {
        let repairs = self.repairs.lock().unwrap_or_else(PoisonError::into_inner);
        repairs.lessons(roles, &self.task.spec)
    }

    /// Starts what runs the role, unless a model does.
    async fn start_program(
        &self,
        ports: &AgentPorts,
        role: &Arc<ReadyRole>,
        material: &Material,
    ) -> Result<Option<Prepared>, AgentFailure> {
        Ok(Some(match &role.spec.run {
            Run::Program(program) => program::start(ports, self, role, program, material).await?,
            Run::Tool(tool) => call::start(ports, self, role, tool, material).await?,
            Run::Worker(worker) => {
                program::hand_to_worker(ports, self, role, worker.seconds_max, material).await?
            }
            Run::Model | Run::Native(_) => return Ok(None),
        }))
    }

    /// Returns its node, with the instructions for a speaker or a judge.
    async fn instructed(&self, ports: &AgentPorts) -> Result<Arc<PlanNode>, AgentFailure> {
        let WorkerTask {
            node, peers, spec, ..
        } = &self.task;
        if node.part.is_none() {
            return Ok(Arc::clone(node));
        }
        let (node, is_cut) = peers::instruct(ports, node, peers, spec).await?;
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

    /// The task with what it builds on.
    async fn view(&self, ports: &AgentPorts, role: &ReadyRole) -> Result<TaskView, AgentFailure> {
        let task = &self.task;
        view(
            ports,
            &task.spec,
            &task.node,
            &role.spec.input,
            TaskInputs {
                item: task.item.clone(),
                inputs: &task.inputs,
                covered: &task.covered,
                target: task.change.as_ref().map(|change| change.base),
            },
        )
        .await
    }

    /// Has a part of the program do the work in the place of a model.
    async fn work_natively(
        &self,
        ports: &AgentPorts,
        role: &Arc<ReadyRole>,
        name: &str,
        view: TaskView,
        newest: Option<Arc<ArtifactVersion>>,
    ) -> Result<Prepared, AgentFailure> {
        let native = ports.natives.role_named(name).cloned();
        let native = native.ok_or_else(|| missing(role, Some(name)))?;
        let made = on_sources(ports, move |sources| native.work(&view, sources)).await?;
        // It takes no step, so its version is named after the round.
        let round = u32::try_from(self.task.past.rejected.len()).unwrap_or(u32::MAX);
        let step_id = StepId::derive(self.task.task_id, round);
        let news = event_of(made, &ports.roles, |body| {
            self.posted(
                role,
                newest.as_deref(),
                step_id,
                body,
                NO_MODEL.to_owned(),
                Vec::new(),
            )
        });
        match news {
            Ok(news) => Ok(Prepared::Done(self.deliver(ports, news).await)),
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

    async fn body_of(
        &self,
        ports: &AgentPorts,
        gathered: &Gathered,
        answer: &Answer,
    ) -> Result<Vec<u8>, AnswerError> {
        let takes_lessons = self.task.spec.knowledge.used;
        let text = match self.task.node.part.as_deref() {
            Some(Part::Collapsed) => peers::conclusion(&answer.text),
            _ => &answer.text,
        };
        let value = match gathered.role.contract(takes_lessons) {
            Some(contract) => answer::parse_answer(text, contract).map_err(|mut violations| {
                // In that version, the prompt of a row has no schema.
                if self.task.spec.rows.is_some() && ports.roles.is_v1() {
                    violations.push(Violation {
                        reason: ReasonCode::ContractViolation,
                        detail: format!("expected this JSON Schema: {}", contract.schema.schema),
                    });
                }
                violations
            })?,
            // Any text would do, so the way it ended is all that tells a whole one.
            None if answer.ending != Ending::Whole => {
                return Err(AnswerError::Violations(vec![Violation {
                    reason: ReasonCode::ContractViolation,
                    detail: "the response is incomplete".to_owned(),
                }]));
            }
            None => text.into(),
        };
        self.composed(ports, gathered, value).await
    }

    /// The body of what a program has made, which is a value already.
    async fn body_of_work(
        &self,
        ports: &AgentPorts,
        gathered: &Gathered,
        value: Value,
    ) -> Result<Vec<u8>, AnswerError> {
        // A program that speaks plain text writes its JSON too.
        let value = match (&value, &gathered.role.spec.run) {
            (Value::String(text), Run::Program(program)) if program.speaks == Speech::Text => {
                let wants_text = gathered.role.contract(false).is_none();
                let read = serde_json::from_str(text).ok().filter(|_| !wants_text);
                read.unwrap_or(value)
            }
            _ => value,
        };
        let writes = |tool: &str| ports.roles.tool(tool).is_some_and(|tool| !tool.only_reads());
        let violations = match gathered.role.contract(false) {
            // A write has taken effect, whatever its result looks like.
            _ if matches!(&gathered.role.spec.run, Run::Tool(tool) if writes(tool)) => Vec::new(),
            Some(contract) => contract.violations(&value),
            None if value.is_string() => Vec::new(),
            None => vec![Violation {
                reason: ReasonCode::ContractViolation,
                detail: "invalid work: expected text, as the role's output says".to_owned(),
            }],
        };
        if violations.is_empty() {
            self.composed(ports, gathered, value).await
        } else {
            Err(AnswerError::Violations(violations))
        }
    }

    async fn composed(
        &self,
        ports: &AgentPorts,
        gathered: &Gathered,
        value: Value,
    ) -> Result<Vec<u8>, AnswerError> {
        let opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let work = Arc::clone(&gathered.work);
        if gathered.role.spec.compose.is_none() && is_short(&value) {
            let opened = &opened;
            return work.compose(Answered { value, opened }, &*ports.sources);
        }
        let composing = move |sources: &dyn Sources| {
            let opened = &opened;
            work.compose(Answered { value, opened }, sources)
        };
        on_sources(ports, composing).await?
    }

    fn artifact_id(&self, role: &ReadyRole) -> ArtifactId {
        ArtifactId::derive(self.task.task_id, &role.spec.output)
    }

    fn posted(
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
        // The key follows from the step and the body, so an attempt that posts again posts the same.
        let key = ToolCallId::derive(step_id, POST_ARTIFACT, &body.digest().to_string());
        let is_from_outside = !self.task.spec.inputs.is_empty()
            // Who has made what it builds on is not known here.
            || !self.task.inputs.is_empty()
            || self.task.node.part.is_some()
            || matches!(role.spec.run, Run::Program(_) | Run::Tool(_) | Run::Worker(_));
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
                Trust::External
            } else {
                Trust::Internal
            },
            change: self.task.change.clone().map(Box::new),
        };
        AgentEvent::Posted {
            version: Arc::new(version),
            body,
            lessons,
        }
    }
}

/// Whether an answer is a text that is not worth a detour over the blocking pool.
fn is_short(answer: &Value) -> bool {
    answer.as_str().is_some_and(|text| text.len() <= SHORT_BYTES_MAX)
}

/// The last word that follows from what was made.
fn event_of(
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
        Err(AnswerError::Violations(violations)) => Err(v1::worded(roles, violations)),
        Err(AnswerError::Hindered(NativeError::Failure(failure))) => Ok(AgentEvent::Failed { failure }),
        Err(AnswerError::Hindered(NativeError::Changed(paths))) => Ok(AgentEvent::InputsChanged { paths }),
    }
}

/// Whether a task works on an item that its plan or another node has written out.
fn is_written(item: Option<&Item>) -> bool {
    item.is_some_and(|item| item.document.is_none())
}

/// What a task builds on.
pub struct TaskInputs<'a> {
    /// Its item.
    pub item: Option<Arc<Item>>,
    /// Outputs of other tasks.
    pub inputs: &'a [Digest],
    /// What was read of the job's documents.
    pub covered: &'a Covered,
    /// For a role that proposes changes: the artifact that its work takes the place of.
    pub target: Option<Digest>,
}

/// A task as native parts see it, with what it builds on read back.
pub async fn view(
    ports: &AgentPorts,
    spec: &Arc<JobSpec>,
    node: &Arc<PlanNode>,
    input: &RoleInput,
    given: TaskInputs<'_>,
) -> Result<TaskView, AgentFailure> {
    let wanted = given.inputs.iter().filter(|_| *input == RoleInput::Outputs);
    let target = read_back(ports, given.target.into_iter()).await?.pop();
    let outputs = read_back(ports, wanted.copied()).await?;
    let coverage = if given.item.is_none() && !spec.inputs.is_empty() {
        given.covered.load(ports).await?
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

/// Reads outputs back, as far as one task may work on them.
async fn read_back(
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

/// Reads back the arguments and results of writes.
async fn earlier_effects(ports: &AgentPorts, done: &[DoneWrite]) -> Result<Vec<EarlierEffect>, AgentFailure> {
    let mut effects = Vec::new();
    for write in done {
        if let Some(output) = write.result.filter(|_| write.is_step) {
            effects.push(EarlierEffect {
                name: write.tool.clone(),
                args: load::<ToolCall>(ports, write.arguments).await?.args,
                result: load::<ToolOutput>(ports, output).await?.text,
            });
            continue;
        }
        let result = read_back(ports, write.result.into_iter()).await?.pop();
        effects.push(EarlierEffect {
            name: write.tool.clone(),
            args: load(ports, write.arguments).await?,
            result: result.map_or_else(String::new, |blob| {
                String::from_utf8_lossy(blob.bytes()).into_owned()
            }),
        });
    }
    Ok(effects)
}

/// Runs something that may wait for the disk on the blocking pool.
pub(crate) async fn on_sources<T: Send + 'static>(
    ports: &AgentPorts,
    work: impl FnOnce(&dyn Sources) -> T + Send + 'static,
) -> Result<T, AgentFailure> {
    let sources = Arc::clone(&ports.sources);
    tokio::task::spawn_blocking(move || work(&*sources))
        .await
        .map_err(|error| AgentFailure::defect(format!("a background task failed: {error}")))
}

/// Reads a JSON body back.
pub(crate) async fn load<T: serde::de::DeserializeOwned>(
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

/// Why a role cannot propose a change.
fn without_target(role: &ReadyRole) -> AgentFailure {
    AgentFailure {
        reason: ReasonCode::DependencyFailed,
        detail: format!(
            "the role `{}` changes a `{}`, but none was produced for this item",
            role.name, role.spec.output
        ),
        concerns_job: false,
    }
}

/// What a role needs that this program does not have: the job began under another one.
pub(crate) fn missing(role: &ReadyRole, native: Option<&str>) -> AgentFailure {
    let native = native.unwrap_or_default();
    AgentFailure::defect(format!(
        "the role `{}` requires `{native}`, which this build does not include",
        role.name
    ))
}

#[cfg(test)]
mod tests;
