//! A step agent's state and messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{StepId, ToolCallId};
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::conversation::SteeringMessage;
use anthill_contracts::job::protocol::{RequestedCall, RuntimeMessage};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::signal::Proposal;
use anthill_contracts::ports::model::{
    AfterFailure, DeltaSink, ModelDelta, ModelError, ModelReply, ModelRequest, ProviderState, RelayedChunk,
    WorstCase,
};
use anthill_contracts::ports::program::{Process, ProcessEvent};
use anthill_contracts::ports::tool::{TaskProperties, ToolOutput};
use anthill_otp::mailbox::Envelope;
use ractor::{ActorProcessingErr, ActorRef};
use serde_json::Value;
use tokio::sync::{SetOnce, mpsc, oneshot};
use tokio::task::JoinSet;

use super::references::UnresolvedReferenceReply;
use super::resemblance::Resemblance;
use crate::agent::{AgentEvent, AgentFailure};
use crate::dispatch::{CallOrder, DeclaredStep};
use crate::gate::AgentPermit;
use crate::inbox::{DetachedModelCall, TaskInbox};
use crate::program_loop::{ProgramLoop, ProgramRequest};
use crate::step_agent::{AgentArguments, AgentCommand, Arc, ComposeResult, PreparedWork, Prompts};
use crate::step_loop::{ReplyEnding, StepAction, StepLoop};

/// A message to a step agent. The first two variants come from the lead, and the agent sends the others to itself.
pub(super) enum AgentMessage {
    /// The lead's response to a report.
    Command { order: AgentCommand },
    /// The job is pausing, so the agent must end if it is still waiting to start.
    StopWaiting,
    /// Preparation has finished. Also carries the agent's permit.
    Prepared {
        prepared: Box<Result<PreparedWork, AgentFailure>>,
        turn: Option<AgentPermit>,
    },
    /// The agent is blocked. If a model request was aborted, `lost` holds its step ID, plus a reply if it may be billed.
    Blocked {
        obstacle: Box<Blocker>,
        lost: Option<(StepId, Option<Box<ModelReply>>)>,
    },
    /// The job paused before the agent started.
    NotStarted,
    /// The lead has ordered the agent to stop.
    Stop,
    /// The step's request is about to be sent. `lowered` is its worst-case cost, if the gate has lowered it.
    SendingRequest {
        step_id: StepId,
        lowered: Option<Amount>,
    },
    /// A model call has ended.
    Replied {
        step_id: StepId,
        reply: Box<Result<ModelReply, ModelError>>,
    },
    /// A tool call has ended.
    ToolEnded {
        step_id: StepId,
        output: Box<ToolOutput>,
    },
    /// A model's answer has been validated. `ending` is the reason why its response ended.
    Concluded {
        composed: Box<ComposeResult>,
        ending: ReplyEnding,
    },
    /// The program has written a line or exited.
    ProgramOutput(Box<ProgramOutput>),
    /// A request that can run beside the open model calls is queued in the inbox.
    AskQueued,
    /// The references in a model endpoint call have been resolved.
    Resolved(Box<Result<ModelRequest, UnresolvedReferenceReply>>),
    /// A text filter has ended, with this output.
    Filtered {
        written: Vec<u8>,
        heard: ProcessEvent,
        complaint: String,
    },
    /// A program's output, whose digest is `work`, has been validated.
    WorkValidated {
        composed: Box<ComposeResult>,
        process: Option<Box<dyn Process>>,
        work: Digest,
    },
    /// The recorded model calls have been searched for one that resembles this request.
    Searched(ProgramRequest, Resemblance),
    /// A program's request has been compared with the journal.
    Compared(Box<MismatchReport>),
    /// The lead allows the program to run its step.
    RunStep(Box<StepOrder>),
    /// The program has exceeded its run time or silence limit. `process` is dropped only after the agent's final report,
    /// because that report decides whether an SDK worker may keep the task's handler running.
    TimedOut {
        reason: ReasonCode,
        detail: String,
        process: Box<dyn Process>,
    },
    /// A background task has failed.
    Failed(AgentFailure),
    /// A background task has panicked.
    Panicked { detail: String },
    /// A tool call has ended, and the conversation has these steering messages for the turn.
    Steered(StepId, Box<ToolOutput>, Vec<SteeringMessage>),
}

impl AgentMessage {
    /// Creates the message for a blocked agent that has no aborted request.
    pub(super) const fn blocked(obstacle: Box<Blocker>) -> Self {
        Self::Blocked { obstacle, lost: None }
    }
}

/// The state of a model call that is being reserved or is in flight.
#[derive(Default)]
pub(super) struct ModelCall {
    /// The worst-case cost at the full output limit.
    pub(super) worst: WorstCase,
    /// The smaller amount that the lead reserved instead, if any.
    pub(super) lowered: Option<Amount>,
    /// The retry decision from the previous try of this request.
    pub(super) previous: Option<Box<AfterFailure>>,
    /// Set once the journal records that the request is being sent.
    pub(super) journaled: Arc<SetOnce<()>>,
}

/// The state of a step agent.
pub(super) struct AgentState {
    pub(super) myself: ActorRef<Envelope<AgentMessage>>,
    pub(super) arguments: AgentArguments,
    pub(super) stage: AgentStage,
    /// The latest recorded request of each conversation, with the digest of its blob.
    pub(super) recorded: Vec<(Digest, Arc<ModelRequest>)>,
    /// The program's tool results since the last recorded request, with the digests of their blobs.
    pub(super) outputs: Vec<(Digest, Arc<ToolOutput>)>,
    /// The model calls that are being reserved or are in flight.
    pub(super) calls: BTreeMap<StepId, ModelCall>,
    /// The retry decision from the last failed try. It applies to the next request that is reserved.
    pub(super) previous_try: Option<Box<AfterFailure>>,
    /// Forwards the lead's orders to the current tool call.
    pub(super) call_orders: Option<mpsc::Sender<CallOrder>>,
    /// The setting of all of the agent's tool calls. The MCP client recognizes the agent by this allocation.
    pub(super) tool_setting: OnceLock<Arc<TaskProperties>>,
    pub(super) tasks: JoinSet<()>,
    /// The agent's slot, which is released when the agent ends.
    pub(super) permit: Option<AgentPermit>,
    /// Cancels the wait for the slot. Has no effect once the slot is acquired.
    pub(super) stop_waiting: Option<oneshot::Sender<()>>,
    /// The steering messages to record with the current tool call.
    pub(super) steering: Vec<SteeringMessage>,
}

/// The stage of an agent's lifecycle.
pub(super) enum AgentStage {
    /// Waiting to start, or loading inputs.
    Preparing,
    /// Running the step loop with a model.
    Model(Box<StepLoop<Prompts>>),
    /// Driving a program.
    Program(Box<RunningProgram>),
}

/// The state of a running program.
pub(super) struct RunningProgram {
    pub(super) machine: ProgramLoop,
    /// For each reply without reasoning state, the `tool_call_key` of its first tool call.
    pub(super) stateless: Vec<Digest>,
    /// Whether the program's check has started. Lessons proposed after that are attributed to the check.
    pub(super) has_started_check: bool,
    /// The process, or `None` while a background task is reading from it.
    pub(super) process: Option<Box<dyn Process>>,
    /// The program's request queue, if it can make concurrent requests.
    pub(super) inbox: Option<Arc<TaskInbox>>,
    /// The lessons that the program was given.
    pub(super) given_lessons: Vec<String>,
    /// The reasons why a check or critic rejected the previous round.
    pub(super) objections: Vec<String>,
    /// The provider state to send back with each response, keyed by the response's tool calls, because call IDs alone
    /// may repeat.
    pub(super) states: Vec<(Vec<RequestedCall>, ProviderState)>,
    pub(super) calls: OpenModelCalls,
    pub(super) steps: ProgramSteps,
    /// A replay mismatch to record with the next step.
    pub(super) mismatch: Option<String>,
    pub(super) replay: ReplayMode,
    /// Whether the task has been warned about a refused request in this run.
    pub(super) has_refusal: bool,
    /// The tools that the program may call.
    pub(super) tools: BTreeSet<String>,
    /// The program's reason for its latest tool call.
    pub(super) reason: String,
    /// A tool result to deliver once its step is durable.
    pub(super) answer: Option<(StepId, RuntimeMessage)>,
    /// The remaining run time. Time spent waiting for the runtime's responses does not count.
    pub(super) time_left: Duration,
    pub(super) seconds_max: u32,
    /// Maximum time without output, if limited.
    pub(super) silence_max: Option<Duration>,
    /// Whether the program has received a model's reply.
    pub(super) has_reply: bool,
    /// The lessons that the program has proposed.
    pub(super) proposed_lessons: Vec<Proposal>,
    /// The number of times that the program's output was rejected, and the latest violations.
    pub(super) rejected: (u32, Vec<Violation>),
    /// The program's standard error, once it has exited.
    pub(super) stderr: String,
}

/// How a program's requests are matched with its journal.
pub(super) struct ReplayMode {
    /// Whether a request has been replayed although its timestamps differ from the recorded ones.
    pub(super) has_other_times: bool,
    /// Whether this run is a rehearsal's replay, in which no request may run live.
    pub(super) is_record_only: bool,
}

/// The state of the steps that a program runs itself.
#[derive(Default)]
pub(super) struct ProgramSteps {
    /// The declaration of the latest request, if it is a program step.
    pub(super) declared: Option<DeclaredStep>,
    /// The ID under which the program has already started the declared step.
    pub(super) started: String,
    /// The path of the steps that enclose the latest model call.
    pub(super) within: String,
    /// Whether the program has a fallback for the latest model call.
    pub(super) has_fallback: bool,
    /// The step for the current request, if it must wait until all model calls have finished.
    pub(super) held: Option<StepAction>,
    /// The read-only step whose reservation was requested while model calls were in flight.
    pub(super) concurrent_read: Option<StepId>,
    /// The read-only steps in progress, by ID.
    pub(super) reads: BTreeMap<String, StepAction>,
    /// The outcome of a read that is about to be recorded.
    pub(super) outcome: Option<ToolOutput>,
    /// A coding agent's checkpoint, which is recorded with that outcome.
    pub(super) session: Option<Value>,
    /// The open exclusive steps, each nested in the previous one.
    pub(super) exclusive: Vec<ExclusiveStep>,
}

/// A program step that runs exclusively, apart from the requests nested in it.
pub(super) struct ExclusiveStep {
    pub(super) id: String,
    /// Sends the outcome to the task that is waiting for it.
    pub(super) outcome: oneshot::Sender<StepEnd>,
    /// Forwards the lead's orders to that task.
    pub(super) orders: Option<mpsc::Sender<CallOrder>>,
    pub(super) has_inner_requests: bool,
}

/// The outcome of an exclusive step, and whether the program made requests inside it.
pub(super) type StepEnd = (ToolOutput, bool);

/// The order to run an exclusive program step.
pub(super) struct StepOrder {
    pub(super) id: ToolCallId,
    pub(super) args: Value,
    pub(super) outcome: oneshot::Sender<StepEnd>,
}

/// A request that is not in the journal, and its difference from the expected one.
pub(super) struct MismatchReport {
    pub(super) request: ProgramRequest,
    pub(super) difference: String,
    /// The tool of the unreplayed write that prevents the request from running.
    pub(super) write: Option<String>,
}

/// The result of one exchange with a program, together with its process.
pub(super) struct ProgramOutput {
    pub(super) process: Box<dyn Process>,
    pub(super) output: ProcessEvent,
    pub(super) elapsed: Duration,
}

pub(super) fn json_blob(value: &impl serde::Serialize) -> Result<Blob, ActorProcessingErr> {
    Ok(Blob::new(serde_json::to_vec(value)?))
}

/// Maximum number of open model calls per task. Each may have one command from the lead in the agent's mailbox.
pub(super) const OPEN_CALLS_MAX: usize = 64;

/// A program's open model calls.
#[derive(Default)]
pub(super) struct OpenModelCalls {
    /// The calls that are being reserved or are in flight.
    pub(super) reserved: BTreeMap<StepId, OpenModelCall>,
    /// The calls that do not fit the budget until another has ended.
    pub(super) waiting: VecDeque<OpenModelCall>,
    /// The answers that are waiting for their steps to become durable.
    pub(super) recorded: BTreeMap<StepId, (Option<DetachedModelCall>, RuntimeMessage)>,
    /// The number of calls opened so far.
    pub(super) count: u32,
    /// The agent's final report, deferred until the calls in flight end.
    pub(super) final_report: Option<AgentEvent>,
}

pub(super) struct OpenModelCall {
    pub(super) request: Arc<ModelRequest>,
    /// The call's detached inbox request, or `None` if the program has no inbox and blocks on the answer.
    pub(super) requester: Option<DetachedModelCall>,
    /// The retry decision from the previous try.
    pub(super) previous: Option<Box<AfterFailure>>,
    /// The call's difference from the journaled request, if any.
    pub(super) mismatch: Option<String>,
    /// The call's arrival order. The first number is the task's step count when the call arrived. The second is the call's
    /// position among this agent's model calls, or 0 if no other call was in progress.
    pub(super) arrival: (u32, u32),
    /// Set once part of a try's stream has been forwarded to the client.
    pub(super) is_relayed: Arc<AtomicBool>,
    /// Whether a partly forwarded try has failed, so that the client cannot receive the reply.
    pub(super) is_stream_broken: bool,
    /// Whether another call was open when this one requested its reservation.
    pub(super) is_concurrent: bool,
    /// The path of the steps that enclose the call.
    pub(super) within: String,
    /// Whether the program has another model to turn to.
    pub(super) has_fallback: bool,
}

impl OpenModelCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.reserved.is_empty() && self.waiting.is_empty() && self.recorded.is_empty()
    }

    /// Defers a final report until the calls in flight have ended. If none is in flight, returns the report to send
    /// now.
    pub(super) fn defer(&mut self, news: AgentEvent) -> Option<AgentEvent> {
        if self.reserved.is_empty() {
            return Some(self.final_report.take().unwrap_or(news));
        }
        self.final_report.get_or_insert(news);
        None
    }

    /// Whether a final report is pending.
    pub(super) const fn is_ending(&self) -> bool {
        self.final_report.is_some()
    }

    /// Returns the sink for the stream of a step's response.
    pub(super) fn deltas(&self, step_id: StepId) -> Option<DeltaSink> {
        let call = self.reserved.get(&step_id)?;
        let client = call.requester.as_ref()?.deltas.clone()?;
        let is_relayed = Arc::clone(&call.is_relayed);
        Some(Arc::new(move |delta| {
            is_relayed.fetch_or(
                matches!(delta, ModelDelta::Relayed(RelayedChunk::Events(_))),
                Ordering::Relaxed,
            );
            client(delta);
        }))
    }
}
