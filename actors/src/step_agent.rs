//! Step agent: runs the step loop of one worker, critic or planner, then stops.
//! Parent: `Lead`, temporary; a crash is an event for the lead, which starts the next attempt.
//! Talks to: its lead, a `Provider`, the `Executor`; what it is for is its [`Behavior`].
//! Survives a restart: nothing; the journal holds its steps, and the next attempt reads them back.
//! Invariants: at most one step in flight, except for a program's model calls; no model, tool or disk is waited for in a handler; an agent
//! ends with a report, or the lead is notified of its death.

use std::sync::Arc;
use std::sync::Weak;
use std::time::Duration;

use anthill_bundle::roles::{ReadyRole, Roles};
use anthill_contracts::id::{JobId, StepId, TaskId};
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::obstacle::Obstacle;
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::protocol::Begin;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::knowledge::signal::Proposal;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::conversations::TurnHost;
use anthill_contracts::ports::knowledge::Knowledge;
use anthill_contracts::ports::model::{ModelDelta, Models};
use anthill_contracts::ports::native::Natives;
use anthill_contracts::ports::policy::Rules;
use anthill_contracts::ports::program::{Process, Programs};
use anthill_contracts::ports::sources::SourcesRef;
use anthill_contracts::ports::store::Store;
use anthill_contracts::ports::tool::{Setting, ToolCall, ToolOutput, ToolSpec};
use anthill_contracts::ports::workspace::Workspace;
use anthill_otp::mailbox::{MailError, Mailbox, MailboxBounds};
use futures::future::BoxFuture;
use ractor::{Actor, ActorCell, SpawnErr};
use serde_json::Value;
use shell::StepAgent;
use state::AgentMessage;

use crate::agent::{AgentCommand, AgentEvent, AgentFailure, AgentKey, AgentReport};
use crate::blackboard::BlackboardHandle;
use crate::executor::ExecutorHandle;
use crate::gate::{Gate, Origin};
use crate::inbox::Inbox;
use crate::program_loop::Record;
use crate::prompts::Prompts;
use crate::step_loop::Replay;
use crate::workspace::JobWorkspace;

mod asking;
mod cache;
mod calling;
mod conversations;
mod delegations;
mod history;
mod mismatch;
mod open_calls;
mod own_steps;
mod paging;
pub mod plain_call;
mod program;
mod question;
mod raw_calls;
mod recording;
mod replying;
mod sending;
mod shell;
mod state;
mod transcript;
mod volatile;

pub use crate::step_loop::{Answer, POST_ARTIFACT};
pub use recording::Recording;
pub use transcript::{Past, replay};

/// The words with which the detail of a pause at a worker's time limit ends.
pub const MORE_TIME: &str = ": resume the job to double the `seconds_max` of its workers";

/// What every agent of a job needs.
#[derive(Clone)]
pub struct AgentPorts {
    /// Reads recorded bodies back.
    pub store: Arc<dyn Store>,
    /// Finds providers.
    pub models: Arc<dyn Models>,
    /// Runs tools.
    pub executor: ExecutorHandle,
    /// What agents pass before they begin and before each call.
    pub gate: Gate,
    /// Knows people's verdicts on earlier work.
    pub knowledge: Arc<dyn Knowledge>,
    /// The job's policy, to know which reads need a decision.
    pub rules: Arc<dyn Rules>,
    /// Takes and shows what the job's tasks make.
    pub blackboard: BlackboardHandle,
    /// What tools there are.
    pub tools: Arc<[ToolSpec]>,
    /// Who works on the job's tasks.
    pub roles: Arc<Roles>,
    /// The parts of roles that are written in Rust.
    pub natives: Arc<Natives>,
    /// Starts the programs of roles and checks.
    pub programs: Arc<dyn Programs>,
    /// The clocks.
    pub clock: Arc<dyn Clock>,
    /// What the job may read.
    pub sources: SourcesRef,
    /// The job's workspace, if it has one.
    pub workspace: Option<Arc<JobWorkspace>>,
    /// The steps of the job's parent, if it is a fork.
    pub recording: Option<Arc<Recording>>,
    /// Hears the pieces of answers, for live views; must not block.
    pub live: Arc<dyn Fn(TaskId, ModelDelta) + Send + Sync>,
}

impl AgentPorts {
    /// The role with this name, which a plan that passed validation names.
    pub(crate) fn role(&self, name: &str) -> Result<Arc<ReadyRole>, AgentFailure> {
        let role = self.roles.get(name).cloned();
        role.ok_or_else(|| AgentFailure::defect(format!("the job's bundle has no role `{name}`")))
    }
}

/// Where an agent reports to; refuses when the lead is gone.
pub type ReportSink = Arc<dyn Fn(AgentReport) -> Result<(), MailError> + Send + Sync>;

/// One agent to start.
pub struct AgentArguments {
    /// Which.
    pub key: AgentKey,
    /// The job.
    pub job_id: JobId,
    /// What was asked for.
    pub spec: Arc<JobSpec>,
    /// What it is for.
    pub craft: Arc<dyn Behavior>,
    /// Number of the task's next step.
    pub next_seq: u32,
    /// The round of work and review, from 0.
    pub round: u32,
    /// How often work that was refused may be mended.
    pub rounds_max: u32,
    /// Whether its model is the fallback of another one, and so has no fallback itself.
    pub is_fallback: bool,
    /// Whether its output limit must not be lowered.
    pub needs_full_limit: bool,
    /// Tells it from agents with the same prompt whose cached answers it must not get.
    pub sample: u64,
    /// What its task is like, for the guards of its tool calls.
    pub setting: Arc<Setting>,
    /// For which part of the work it begins.
    pub origin: Arc<Origin>,
    /// What it needs.
    pub ports: AgentPorts,
    /// Where it reports to.
    pub report: ReportSink,
    /// Its task's span, below which its calls are told.
    pub span: tracing::Span,
    /// The conversations, if it writes the reply of a turn.
    pub turn_host: Option<Weak<dyn TurnHost>>,
}

/// What an agent is for: what it asks, and what it makes of the answer.
pub trait Behavior: Send + Sync {
    /// Returns the wait for a worker, if one does the task. It comes before the agent's turn, so the task holds no slot meanwhile.
    fn wait_for_worker<'a>(
        &'a self,
        _ports: &'a AgentPorts,
        _origin: &'a Origin,
    ) -> Option<BoxFuture<'a, Result<(), Box<Obstacle>>>> {
        None
    }

    /// Whether the agent waits for one of the node's agent slots.
    fn needs_slot(&self, _ports: &AgentPorts) -> bool {
        true
    }

    /// Gathers what the first request needs, or finds that nothing need be asked.
    fn prepare<'a>(&'a self, ports: &'a AgentPorts) -> BoxFuture<'a, Result<Prepared, AgentFailure>>;

    /// Makes the agent's last word of an answer, or says what is wrong with the answer. Has no effect, and answers
    /// the same for the same answer, so that a resumed agent can ask it again about earlier answers.
    fn compose<'a>(&'a self, ports: &'a AgentPorts, answer: &'a Answer) -> BoxFuture<'a, Composed>;

    /// Makes the agent's last word of what a program has made, with the id of the step that it would have taken next and
    /// the lessons that it proposes; or says what is wrong with it. Has no effect.
    fn take_work<'a>(
        &'a self,
        ports: &'a AgentPorts,
        work: Value,
        by: (StepId, Vec<Proposal>),
    ) -> BoxFuture<'a, Composed> {
        let _ = (ports, work, by);
        Box::pin(async {
            let failure = AgentFailure::defect("this agent does not accept output from a program");
            Ok(AgentEvent::Failed { failure })
        })
    }

    /// Returns the copy of the workspace that its tools work on, once it is prepared.
    fn workspace(&self) -> Option<Arc<dyn Workspace>> {
        None
    }

    /// Returns the warning that its last report comes with.
    fn warning(&self) -> Option<TaskWarning> {
        None
    }

    /// Whether it makes a call for a model in a child job.
    fn is_relay(&self) -> bool {
        false
    }

    /// Hears how a tool call of its agent ended, in this attempt or an earlier one.
    fn observe(&self, call: &ToolCall, output: &ToolOutput) {
        let _ = (call, output);
    }

    /// Gives the last word its effect before the lead hears it.
    fn deliver<'a>(&'a self, ports: &'a AgentPorts, news: AgentEvent) -> BoxFuture<'a, AgentEvent> {
        let _ = ports;
        Box::pin(async move { news })
    }
}

/// What was made of an answer: the agent's last word, or what is wrong with the answer.
pub type Composed = Result<AgentEvent, Vec<Violation>>;

/// What there is to begin with.
pub enum Prepared {
    /// Nothing need be asked: this is the agent's last word.
    Done(AgentEvent),
    /// This is to be asked, after the steps that are on record.
    Ask {
        /// What it has asked so far, and how it asks on.
        replay: Box<Replay<Prompts>>,
    },
    /// This program does the work.
    Run(Box<StartedProgram>),
}

/// A program that has just started.
pub struct StartedProgram {
    /// It.
    pub process: Box<dyn Process>,
    /// The queue of its requests, if it can make several at once.
    pub inbox: Option<Arc<Inbox>>,
    /// What it is told first, where it speaks the protocol.
    pub begin: Begin,
    /// What it reads instead, where it speaks plain text.
    pub text: Option<String>,
    /// What was answered before, should it ask again.
    pub past: Record,
    /// How long it may say nothing, where that is limited.
    pub silence_max: Option<Duration>,
}

/// Talks to one running agent.
#[derive(Clone)]
pub struct AgentHandle {
    mailbox: Mailbox<AgentMessage>,
}

impl AgentHandle {
    /// Returns the number of messages in its mailbox.
    pub fn backlog(&self) -> usize {
        self.mailbox.backlog()
    }

    /// Starts an agent under its lead.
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

    /// Has it end if it only waits for its turn. One that has begun goes on, and its lead says what it may still do.
    pub fn stop_waiting(&self) -> Result<(), MailError> {
        self.mailbox.try_send(AgentMessage::StopWaiting)
    }

    /// Passes the lead's order on.
    pub fn tell(&self, order: AgentCommand) -> Result<(), MailError> {
        self.mailbox.try_send(AgentMessage::Ordered { order })
    }
}
