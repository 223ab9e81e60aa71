//! The step agent: the actor that runs the step loop of one worker, critic or planner and then stops. Its [`Behavior`]
//! determines which of these it is.
//!
//! - Parent: `Lead`, temporary. A crash is an event for the lead, which starts the next attempt.
//! - Talks to: its lead, a `Provider` and the `Executor`.
//! - Survives a restart: nothing. The journal holds its steps, and the next attempt replays them.
//!
//! Invariants:
//!
//! - At most one step is in flight, except for a program's model calls.
//! - A message handler never waits for a model, a tool or the disk.
//! - Either the agent sends a final report, or the lead is notified of its crash.

use std::sync::Arc;
use std::sync::Weak;
use std::time::Duration;

use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::id::{JobId, StepId, TaskId};
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::protocol::Begin;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::knowledge::signal::Proposal;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::conversations::TurnHost;
use anthill_contracts::ports::knowledge::Knowledge;
use anthill_contracts::ports::model::{ModelDelta, Models};
use anthill_contracts::ports::native::NativeRegistry;
use anthill_contracts::ports::policy::Rules;
use anthill_contracts::ports::program::{Process, Programs};
use anthill_contracts::ports::sources::SourcesRef;
use anthill_contracts::ports::store::Store;
use anthill_contracts::ports::tool::{TaskProperties, ToolCall, ToolOutput, ToolSpec};
use anthill_contracts::ports::workspace::Workspace;
use anthill_otp::mailbox::{Mailbox, MailboxBounds, MailboxError};
use futures::future::BoxFuture;
use ractor::{Actor, ActorCell, SpawnErr};
use serde_json::Value;
use shell::StepAgent;
use state::AgentMessage;

use crate::agent::{AgentCommand, AgentEvent, AgentFailure, AgentKey, AgentReport};
use crate::attachments::AgentAttachments;
use crate::blackboard::BlackboardHandle;
use crate::executor::ExecutorHandle;
use crate::gate::{CallOrigin, Gate};
use crate::inbox::TaskInbox;
use crate::program_loop::ReplayLog;
use crate::prompts::Prompts;
use crate::shapes::cards::RoleRouter;
use crate::step_loop::StepReplay;
use crate::workspace::JobWorkspace;

mod cache;
mod delegations;
mod endpoint_calls;
mod live_reply;
mod mismatch;
mod model_attempt;
mod model_calls;
mod open_calls;
mod paging;
pub mod plain_call;
mod program;
mod program_steps;
mod question;
mod recording;
mod references;
mod resemblance;
mod shell;
mod state;
mod stored_requests;
mod timestamp_match;
mod tool_calls;
mod transcript;

pub use crate::step_loop::{AgentAnswer, POST_ARTIFACT};
pub(crate) use program_steps::{recorded_step_call, recorded_tool_call};
pub use recording::Recording;
pub use transcript::{AgentHistory, replay};

/// The HTTP status that reports an outage to a program with its own fallback. Clients do not retry it.
pub(crate) const OUTAGE_STATUS: u16 = 424;

/// The suffix of the failure detail when a job pauses because an SDK worker timed out.
pub const TIMEOUT_PAUSE_SUFFIX: &str = ": resume the job to double the `seconds_max` of its workers";

/// The services that all of a job's agents use.
#[derive(Clone)]
pub struct AgentPorts {
    /// Loads recorded blobs.
    pub store: Arc<dyn Store>,
    /// Resolves models to providers.
    pub models: Arc<dyn Models>,
    /// Runs tools.
    pub executor: ExecutorHandle,
    /// Admits agents and each of their calls.
    pub gate: Gate,
    /// Provides people's verdicts on earlier work.
    pub knowledge: Arc<dyn Knowledge>,
    /// The job's policy, which determines the reads that need a decision.
    pub rules: Arc<dyn Rules>,
    /// Stores the artifacts that the job's tasks produce.
    pub blackboard: BlackboardHandle,
    /// The specifications of the available tools.
    pub tools: Arc<[ToolSpec]>,
    /// The job's roles.
    pub roles: Arc<Roles>,
    /// The parts of roles that are implemented in Rust.
    pub natives: Arc<NativeRegistry>,
    /// Starts the programs of roles and checks.
    pub programs: Arc<dyn Programs>,
    pub clock: Arc<dyn Clock>,
    /// The documents that the job may read.
    pub sources: SourcesRef,
    /// Finds the role for a delegation with `needs`.
    pub router: Arc<dyn RoleRouter>,
    /// The job's workspace, if it has one.
    pub workspace: Option<Arc<JobWorkspace>>,
    /// The parent job's recorded steps, if this job is a fork.
    pub recording: Option<Arc<Recording>>,
    /// Receives streamed response deltas for live views. Must not block.
    pub live: Arc<dyn Fn(TaskId, ModelDelta) + Send + Sync>,
}

impl AgentPorts {
    /// Returns the named role. A missing role is a bug, because the plan has been validated.
    pub(crate) fn role(&self, name: &str) -> Result<Arc<ReadyRole>, AgentFailure> {
        let role = self.roles.get(name).cloned();
        role.ok_or_else(|| AgentFailure::defect(format!("the job's bundle has no role `{name}`")))
    }
}

/// Delivers an agent's reports to its lead. Fails if the lead has stopped.
pub type ReportSink = Arc<dyn Fn(AgentReport) -> Result<(), MailboxError> + Send + Sync>;

pub struct AgentArguments {
    pub key: AgentKey,
    pub job_id: JobId,
    pub spec: Arc<JobSpec>,
    pub behavior: Arc<dyn Behavior>,
    /// The sequence number of the task's next step.
    pub next_seq: u32,
    /// The round of work and review, starting at 0.
    pub round: u32,
    /// Maximum number of times that rejected work may be revised.
    pub rounds_max: u32,
    /// Whether the agent's model is already a fallback, in which case it cannot fall back again.
    pub is_fallback: bool,
    /// Whether the output limit must not be lowered.
    pub needs_full_limit: bool,
    /// Part of the answer cache key. Distinguishes agents that have the same prompt but must not share cached answers.
    pub sample: u64,
    /// The task's context, for the guards on its tool calls.
    pub setting: Arc<TaskProperties>,
    /// The agent's identity at the gate.
    pub origin: Arc<CallOrigin>,
    pub ports: Arc<AgentPorts>,
    pub report: ReportSink,
    /// The task's span, which is the parent of the spans of the agent's calls.
    pub span: tracing::Span,
    /// The conversation host, if the agent writes the reply of a conversation turn.
    pub turn_host: Option<Weak<dyn TurnHost>>,
}

/// The role-specific part of an agent: it prepares the work and turns an answer into a result.
pub trait Behavior: Send + Sync {
    /// Returns the agent's attachments, if its model may be shown any.
    fn attachments(&self) -> Option<Arc<AgentAttachments>> {
        None
    }

    /// If an SDK worker runs the task, returns a future that waits for one. The agent awaits this before it acquires its
    /// slot, so the task holds no slot while it waits.
    fn wait_for_worker<'a>(
        &'a self,
        _ports: &'a AgentPorts,
        _origin: &'a CallOrigin,
    ) -> Option<BoxFuture<'a, Result<(), Box<Blocker>>>> {
        None
    }

    /// Whether the agent needs one of the node's agent slots.
    fn needs_slot(&self, _ports: &AgentPorts) -> bool {
        true
    }

    /// Loads the inputs for the first request, or finishes without a model call.
    fn prepare<'a>(&'a self, ports: &'a AgentPorts) -> BoxFuture<'a, Result<PreparedWork, AgentFailure>>;

    /// Converts a model's answer into the agent's final report, or returns its violations.
    ///
    /// Must be deterministic and free of side effects, because a resumed agent calls it again for earlier answers.
    fn compose<'a>(&'a self, ports: &'a AgentPorts, answer: &'a AgentAnswer) -> BoxFuture<'a, ComposeResult>;

    /// Converts a program's output into the agent's final report, or returns its violations. `by` holds the
    /// ID of the program's next step and the lessons that the program proposed. Must be free of side effects.
    fn compose_work<'a>(
        &'a self,
        ports: &'a AgentPorts,
        work: Value,
        by: (StepId, Vec<Proposal>),
    ) -> BoxFuture<'a, ComposeResult> {
        let _ = (ports, work, by);
        Box::pin(async {
            let failure = AgentFailure::defect("this agent does not accept output from a program");
            Ok(AgentEvent::Failed { failure })
        })
    }

    /// Returns the workspace copy on which the agent's tools operate. Available after preparation.
    fn workspace(&self) -> Option<Arc<dyn Workspace>> {
        None
    }

    /// Returns the warning to send with the final report, if any.
    fn warning(&self) -> Option<TaskWarning> {
        None
    }

    /// Whether this agent only relays a tool call on behalf of an agent in a child job.
    fn is_relay(&self) -> bool {
        false
    }

    /// Observes the result of one of the agent's tool calls, from this attempt or an earlier one.
    fn observe(&self, call: &ToolCall, output: &ToolOutput) {
        let _ = (call, output);
    }

    /// Performs the side effects of the final report before it is sent to the lead.
    fn deliver<'a>(&'a self, ports: &'a AgentPorts, news: AgentEvent) -> BoxFuture<'a, AgentEvent> {
        let _ = ports;
        Box::pin(async move { news })
    }
}

/// The agent's final report, or the violations of its answer.
pub type ComposeResult = Result<AgentEvent, Vec<Violation>>;

/// The result of [`Behavior::prepare`].
pub enum PreparedWork {
    /// No model call is needed. This is the agent's final report.
    Done(AgentEvent),
    /// Call a model, continuing after the journaled steps.
    CallModel {
        /// The replayed steps and the builder for further requests.
        replay: Box<StepReplay<Prompts>>,
    },
    /// Let this program do the work.
    RunProgram(Box<StartedProgram>),
}

/// A program that has just started.
pub struct StartedProgram {
    pub process: Box<dyn Process>,
    /// The program's request queue, if it can make concurrent requests.
    pub inbox: Option<Arc<TaskInbox>>,
    /// The first message, for a program that uses the JSON protocol.
    pub begin: Begin,
    /// The input for a plain text filter, which replaces `begin`.
    pub text: Option<String>,
    /// The steps of earlier runs, to replay if the program repeats them.
    pub past: ReplayLog,
    /// Maximum time without output, if limited.
    pub silence_max: Option<Duration>,
}

/// A handle to a running agent.
#[derive(Clone)]
pub struct AgentHandle {
    mailbox: Mailbox<AgentMessage>,
}

impl AgentHandle {
    /// Returns the number of messages in the agent's mailbox.
    pub fn backlog(&self) -> usize {
        self.mailbox.backlog()
    }

    /// Spawns an agent linked to its lead.
    pub async fn start(arguments: AgentArguments, lead: ActorCell) -> Result<(Self, ActorCell), SpawnErr> {
        let (actor, _) = Actor::spawn_linked(None, StepAgent, arguments, lead).await?;
        let cell = actor.get_cell();
        Ok((
            Self {
                mailbox: Mailbox::new(
                    actor,
                    MailboxBounds {
                        data: 8 + state::OPEN_CALLS_MAX,
                        control: 4,
                    },
                ),
            },
            cell,
        ))
    }

    /// Stops the agent if it is still waiting to start. An agent that has started continues under its lead's control.
    pub fn stop_waiting(&self) -> Result<(), MailboxError> {
        self.mailbox.try_send(AgentMessage::StopWaiting)
    }

    /// Sends a command from the lead to the agent.
    pub fn send(&self, order: AgentCommand) -> Result<(), MailboxError> {
        self.mailbox.try_send(AgentMessage::Command { order })
    }
}
