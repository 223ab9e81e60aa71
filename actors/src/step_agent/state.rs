//! What a step agent knows while it is at work, and the mails that it gets.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{StepId, ToolCallId};
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::conversation::Steering;
use anthill_contracts::job::obstacle::Obstacle;
use anthill_contracts::job::protocol::{Answer, RequestedCall};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::knowledge::signal::Proposal;
use anthill_contracts::ports::model::{
    AfterFailure, DeltaSink, ModelDelta, ModelError, ModelReply, ModelRequest, ProviderState, Relayed,
    WorstCase,
};
use anthill_contracts::ports::program::{Heard, Process};
use anthill_contracts::ports::tool::ToolOutput;
use anthill_otp::mailbox::Mail;
use ractor::{ActorProcessingErr, ActorRef};
use serde_json::Value;
use tokio::sync::{SetOnce, mpsc, oneshot};
use tokio::task::JoinSet;

use super::history::Unresolved;
use crate::agent::{AgentEvent, AgentFailure};
use crate::dispatch::{CallOrder, DeclaredStep};
use crate::gate::AgentTurn;
use crate::inbox::{Detached, Inbox};
use crate::program_loop::{ProgramLoop, Wanted};
use crate::step_agent::{AgentArguments, AgentCommand, Arc, Composed, Prepared, Prompts};
use crate::step_loop::{Action, Ending, StepLoop};

/// The protocol.
pub(super) enum AgentMessage {
    /// The lead's answer to a report.
    Ordered { order: AgentCommand },
    /// The job pauses: it is to end where it still waits for its turn.
    StopWaiting,
    /// Own mail: what there is to begin with, and its turn.
    Prepared {
        prepared: Box<Result<Prepared, AgentFailure>>,
        turn: Option<AgentTurn>,
    },
    /// Own mail: it may not go on now. If a step's request was broken off, its tries may have cost something.
    Held {
        obstacle: Box<Obstacle>,
        lost: Option<(StepId, Option<Box<ModelReply>>)>,
    },
    /// Own mail: its job has paused before its turn came.
    NotBegun,
    /// Own mail: its lead has ordered it to stop.
    Stop,
    /// Own mail: its request for this step is about to go out, with its worst case if the gate has lowered that.
    Asks {
        step_id: StepId,
        lowered: Option<Amount>,
    },
    /// Own mail: the model has answered.
    Replied {
        step_id: StepId,
        reply: Box<Result<ModelReply, ModelError>>,
    },
    /// Own mail: the tool has ended.
    ToolEnded {
        step_id: StepId,
        output: Box<ToolOutput>,
    },
    /// Own mail: an answer that ended like this has been looked at.
    Concluded { composed: Box<Composed>, ending: Ending },
    /// Own mail: the program has said something.
    Listened(Box<Listened>),
    /// Own mail: a model call waits in the inbox, while others are open.
    AskQueued,
    /// Own mail: the references in a call of the model endpoint have been looked up.
    Resolved(Box<Result<ModelRequest, Unresolved>>),
    /// Own mail: a program that speaks plain text has written this, and come to its end.
    Filtered {
        written: Vec<u8>,
        heard: Heard,
        complaint: String,
    },
    /// Own mail: the work of a program, with this address, has been looked at.
    Judged {
        composed: Box<Composed>,
        process: Option<Box<dyn Process>>,
        work: Digest,
    },
    /// Own mail: a request of the program has been compared with the record.
    Compared(Box<Compared>),
    /// Own mail: the lead lets the program run its own step.
    RunsStep(Box<StepOrder>),
    /// Own mail: the program has run, or has said nothing, for as long as it may. It ends only after the agent's last report, which
    /// decides whether a worker may keep its handler.
    OutOfTime {
        reason: ReasonCode,
        detail: String,
        process: Box<dyn Process>,
    },
    /// Own mail: something outside the handler has panicked.
    Panicked { detail: String },
    /// Own mail: a tool has ended, and the conversation has these messages for the turn.
    Steered(StepId, Box<ToolOutput>, Vec<Steering>),
}

impl AgentMessage {
    /// It may not go on now, and nothing was paid for in vain.
    pub(super) const fn held(obstacle: Box<Obstacle>) -> Self {
        Self::Held { obstacle, lost: None }
    }
}

/// The state of a model call that is being reserved or is in flight.
#[derive(Default)]
pub(super) struct ModelCall {
    /// Its worst case at the full output limit.
    pub(super) worst: WorstCase,
    /// The smaller amount that the lead reserved instead.
    pub(super) lowered: Option<Amount>,
    /// The sequel to the previous try of the same request.
    pub(super) previous: Option<Box<AfterFailure>>,
    /// Set when the journal says that the request goes out.
    pub(super) is_on_record: Arc<SetOnce<()>>,
}

/// What an agent knows.
pub(super) struct AgentState {
    pub(super) myself: ActorRef<Mail<AgentMessage>>,
    pub(super) arguments: AgentArguments,
    pub(super) stage: Stage,
    /// The latest recorded request of each of its conversations, with the address of its body.
    pub(super) recorded: Vec<(Digest, Arc<ModelRequest>)>,
    /// The results of its program's tools since then, with their bodies.
    pub(super) outputs: Vec<(Digest, Arc<ToolOutput>)>,
    /// Its model calls.
    pub(super) calls: BTreeMap<StepId, ModelCall>,
    /// The sequel to the previous try of the request that is reserved next.
    pub(super) previous_try: Option<Box<AfterFailure>>,
    /// Passes the lead's orders to its current tool call.
    pub(super) call_orders: Option<mpsc::Sender<CallOrder>>,
    pub(super) tasks: JoinSet<()>,
    /// Its turn among the agents of the node; others get it when this one ends.
    pub(super) turn: Option<AgentTurn>,
    /// Has it wait no longer for that; without effect when it has come.
    pub(super) stop_waiting: Option<oneshot::Sender<()>>,
    /// The messages to record with the current tool call.
    pub(super) steering: Vec<Steering>,
}

/// How far an agent is.
pub(super) enum Stage {
    /// It gathers what it needs.
    Preparing,
    /// It takes its steps.
    Working(Box<StepLoop<Prompts>>),
    /// A program does its work.
    Running(Box<Running>),
}

/// A program at work.
pub(super) struct Running {
    pub(super) machine: ProgramLoop,
    /// The name of the first tool call of each reply that has no reasoning.
    pub(super) stateless: Vec<Digest>,
    /// Whether its check has begun. Lessons that it proposes after that are the check's.
    pub(super) is_checked: bool,
    /// It, while no task listens to it.
    pub(super) process: Option<Box<dyn Process>>,
    /// The queue of its requests, if it can make several at once.
    pub(super) inbox: Option<Arc<Inbox>>,
    /// The lessons that it was told.
    pub(super) told_lessons: Vec<String>,
    /// Why a check or critic has rejected its last round.
    pub(super) told_objections: Vec<String>,
    /// What providers want back with their responses, with each response's calls. Ids alone may repeat.
    pub(super) states: Vec<(Vec<RequestedCall>, ProviderState)>,
    /// Its open model calls.
    pub(super) calls: OpenCalls,
    /// Its own steps.
    pub(super) own: OwnSteps,
    /// A mismatch, to be recorded with its next step.
    pub(super) mismatch: Option<String>,
    /// The tools that it may call.
    pub(super) tools: BTreeSet<String>,
    /// Its reason for its latest tool call.
    pub(super) reason: String,
    /// A tool's result that it is told when its step is durable.
    pub(super) answer: Option<(StepId, Answer)>,
    /// How long it may still be listened to. What it waits for itself costs it no time.
    pub(super) time_left: Duration,
    pub(super) seconds_max: u32,
    /// How long it may say nothing, where that is limited.
    pub(super) silence_max: Option<Duration>,
    /// Whether it has received a response from the model.
    pub(super) has_reply: bool,
    /// What it has proposed.
    pub(super) lessons: Vec<Proposal>,
    /// How often its work did not fit, and what was wrong the last time.
    pub(super) rejected: (u32, Vec<Violation>),
    /// What it had complained of, once it has ended.
    pub(super) complaint: String,
}

/// The work that a program does itself.
#[derive(Default)]
pub(super) struct OwnSteps {
    /// The declaration of the latest request, if that is an own step.
    pub(super) declared: Option<DeclaredStep>,
    /// The id under which the program has started that step before.
    pub(super) started: String,
    /// The path of the steps that the latest model call was made within.
    pub(super) within: String,
    /// The reads that run now, by id.
    pub(super) reads: BTreeMap<String, Action>,
    /// The outcome of a read that is about to be recorded.
    pub(super) outcome: Option<ToolOutput>,
    /// The steps that run alone, each within the one before it.
    pub(super) exclusive: Vec<ExclusiveStep>,
}

/// An own step that runs alone.
pub(super) struct ExclusiveStep {
    pub(super) id: String,
    /// The way to the task that waits for its outcome.
    pub(super) outcome: oneshot::Sender<StepEnd>,
    /// The way of the lead's orders to that task.
    pub(super) orders: Option<mpsc::Sender<CallOrder>>,
    pub(super) has_inner_requests: bool,
}

/// The outcome of such a step, and whether the program has made requests within it.
pub(super) type StepEnd = (ToolOutput, bool);

/// The order to run an own step alone.
pub(super) struct StepOrder {
    pub(super) id: ToolCallId,
    pub(super) args: Value,
    pub(super) outcome: oneshot::Sender<StepEnd>,
}

/// A request that is not on record, and how it differs.
pub(super) struct Compared {
    pub(super) wanted: Wanted,
    pub(super) difference: String,
    /// The recorded write that keeps it from running.
    pub(super) write: Option<String>,
    /// The step whose request differs from it only in the current time.
    pub(super) similar: Option<u32>,
}

/// What a process said, with the process.
pub(super) struct Listened {
    pub(super) process: Box<dyn Process>,
    pub(super) heard: Heard,
    pub(super) took: Duration,
}

pub(super) fn json_blob(value: &impl serde::Serialize) -> Result<Blob, ActorProcessingErr> {
    Ok(Blob::new(serde_json::to_vec(value)?))
}

/// Maximum number of a task's model calls that are open. Each may have one order of the lead in its agent's mailbox.
pub(super) const OPEN_CALLS_MAX: usize = 64;

/// The open calls of one program.
#[derive(Default)]
pub(super) struct OpenCalls {
    /// Those that are being reserved or are in flight.
    pub(super) reserved: BTreeMap<StepId, OpenCall>,
    /// Those for which the budget has no room until another has ended.
    pub(super) waiting: VecDeque<OpenCall>,
    /// The answers that wait for their steps to be durable.
    pub(super) recorded: BTreeMap<StepId, (Option<Detached>, Answer)>,
    /// The number of calls that have been opened.
    pub(super) count: u32,
    /// The agent's last report, which waits for the calls in flight.
    pub(super) last: Option<AgentEvent>,
}

pub(super) struct OpenCall {
    pub(super) request: Arc<ModelRequest>,
    /// Its request in the inbox, unless the program has none and waits for the answer.
    pub(super) asker: Option<Detached>,
    /// The sequel to its previous try.
    pub(super) previous: Option<Box<AfterFailure>>,
    /// How it differs from the record.
    pub(super) mismatch: Option<String>,
    /// The task's number of steps when it arrived, and how many calls its run had opened by then if it was not alone.
    pub(super) arrival: (u32, u32),
    /// Set when its client has been passed a part of a try's stream.
    pub(super) is_relayed: Arc<AtomicBool>,
    /// Whether such a try has failed, so that its client cannot get the reply.
    pub(super) is_broken: bool,
    /// Whether another call was open when it asked for its reservation.
    pub(super) is_beside: bool,
    /// The path of the steps that it is made within.
    pub(super) within: String,
}

impl OpenCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.reserved.is_empty() && self.waiting.is_empty() && self.recorded.is_empty()
    }

    /// Keeps a last report until the calls in flight have ended, or returns it if there are none.
    pub(super) fn defer(&mut self, news: AgentEvent) -> Option<AgentEvent> {
        if self.reserved.is_empty() {
            return Some(self.last.take().unwrap_or(news));
        }
        self.last.get_or_insert(news);
        None
    }

    /// Whether the agent ends as soon as it can.
    pub(super) const fn is_ending(&self) -> bool {
        self.last.is_some()
    }

    /// Returns the sink for the stream of a step's response.
    pub(super) fn deltas(&self, step_id: StepId) -> Option<DeltaSink> {
        let call = self.reserved.get(&step_id)?;
        let client = call.asker.as_ref()?.deltas.clone()?;
        let is_relayed = Arc::clone(&call.is_relayed);
        Some(Arc::new(move |delta| {
            is_relayed.fetch_or(
                matches!(delta, ModelDelta::Relayed(Relayed::Events(_))),
                Ordering::Relaxed,
            );
            client(delta);
        }))
    }
}
