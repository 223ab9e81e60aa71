//! The message protocol between a job's agents and their lead.
//!
//! Workers, critics and planners all use the same protocol. Every report carries its task and attempt, so a late
//! message from an earlier attempt has no effect.

use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::id::{ModelName, StepId, TaskId};
use anthill_contracts::job::artifact::{ArtifactVersion, Review};
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::step::StepRecord;
use anthill_contracts::knowledge::signal::{Proposal, WORKER};
use anthill_contracts::ports::tool::WriteOutcome;

use crate::dispatch::{CallIntent, CallOrder};

pub use anthill_contracts::fault::AgentFailure;

/// The prefix of a crash's detail message when the task's own code reported an error and asked to run again.
pub const HANDLER_FAILED: &str = "its handler failed";

/// The function that an agent performs for its task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AgentKind {
    /// Produces the task's artifact.
    Worker,
    /// Reviews the newest version of the artifact.
    Critic,
    /// Writes the job's plan.
    Planner,
}

impl AgentKind {
    /// Returns the label used in logs and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Worker => WORKER,
            Self::Critic => "critic",
            Self::Planner => "planner",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AgentKey {
    pub task_id: TaskId,
    pub attempt: u32,
    pub kind: AgentKind,
}

/// A message from an agent to its lead.
#[derive(Debug, Clone, PartialEq)]
pub struct AgentReport {
    pub from: AgentKey,
    pub event: AgentEvent,
}

/// A request to reserve budget for a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reservation {
    pub step_id: StepId,
    /// The worst-case cost.
    pub amount: Amount,
    /// The worst-case cost at the lowest acceptable output limit, if the limit may be lowered.
    pub floor: Option<Amount>,
}

/// A request or result that an agent sends to its lead.
#[derive(Debug, Clone, PartialEq)]
pub enum AgentEvent {
    /// Requests budget for a step.
    Reserve(Reservation),
    /// Like [`Self::Reserve`], for a step that only reads the job's documents in this process. Such a step is
    /// free and has no side effects, so it may be granted before its reservation is durable. Model endpoint
    /// calls also use this variant, because [`Self::SendingRequest`] makes their reservation durable before
    /// they are sent.
    ReserveRead(Reservation),
    /// Like [`Self::Reserve`], for a model call that runs concurrently with others of its task. If the full amount is
    /// not available immediately, the request is rejected with no other effect.
    ReserveConcurrent(Reservation),
    /// The step's model request is about to be sent. The agent waits until this is journaled.
    SendingRequest(StepId),
    /// The step's maximum cost was lowered to this amount to fit the tenant's budget. Sent before [`Self::SendingRequest`].
    ReservationLowered(StepId, Amount),
    /// Claims the named piece of work in this step. The agent waits for the decision.
    Claim(StepId, String),
    /// The agent is ready to make this tool call, and waits for a `CallOrder` from the lead.
    CallRequested(Arc<CallIntent>),
    /// The agent has sent or probed its write as ordered, and waits for the next order.
    WriteAttempted(WriteOutcome),
    /// A warning about the work or verdict that the agent reports next.
    Warning(TaskWarning),
    /// The agent has stopped in response to [`CallOrder::Stop`].
    Stopped,
    /// The agent has completed a step.
    StepTaken {
        /// The step and its cost.
        step: Box<StepRecord>,
        /// The blobs that the record references.
        blobs: Vec<Blob>,
        /// The step's changes to the task's copy of the workspace. They are journaled in the same frame as the step, so
        /// a resumed agent sees the files that it expects.
        edit: Option<Box<Blob>>,
        /// The reservation for the next step, so that it can share a frame with this one.
        next: Option<Reservation>,
    },
    /// The agent has posted a version to the blackboard and is done.
    Posted {
        version: Arc<ArtifactVersion>,
        /// The version's content.
        body: Blob,
        /// The lessons that the agent proposes.
        lessons: Vec<Proposal>,
        /// A program's changes to the task's copy of the workspace. They are journaled with the version, because a program
        /// that runs again would repeat them.
        edit: Option<Box<Blob>>,
    },
    /// The agent has reviewed the newest version and is done.
    Reviewed { review: Review },
    /// The agent has accepted a proposed change to another task's artifact, has merged it with the newest version, and
    /// is done.
    Merged(Box<MergedProposal>),
    /// The agent has reviewed work after rebasing the task's copy of the workspace onto the newest state, and is done.
    Rebased {
        copy: MergedCopy,
        /// The verdict: [`Self::Reviewed`] or [`Self::Merged`].
        verdict: Box<Self>,
    },
    /// The agent has finished planning.
    Planned {
        /// The plan, or the reasons why planning failed.
        proposal: Result<Plan, Vec<String>>,
        author: String,
    },
    /// The agent is done and has no output.
    Finished,
    /// Some of the agent's input documents have changed since the job listed them.
    InputsChanged { paths: Vec<String> },
    /// The agent's model is unavailable, so the agent must be restarted with the fallback model.
    FallsBack { from: ModelName, to: ModelName },
    /// The agent has failed.
    Failed { failure: AgentFailure },
    /// The agent is blocked, and the whole job must pause until the blocker is resolved.
    Blocked(Box<Blocker>),
}

/// An accepted proposal, merged with the newest version of its artifact.
#[derive(Debug, Clone, PartialEq)]
pub struct MergedProposal {
    /// The accepting verdict.
    pub review: Review,
    /// The next version of the artifact.
    pub version: Arc<ArtifactVersion>,
    /// The version's content.
    pub body: Blob,
}

/// A task's changes, rebased onto the newest state of the workspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MergedCopy {
    /// Identifies the workspace state that the changes were rebased onto, by the number of merges that it contains.
    pub onto: u32,
    /// The changes that remain, if any.
    pub changes: Option<Blob>,
}

impl AgentEvent {
    /// Whether this is the agent's last report before it stops.
    pub const fn is_final(&self) -> bool {
        match self {
            Self::Reserve(_)
            | Self::ReserveRead(_)
            | Self::ReserveConcurrent(_)
            | Self::SendingRequest(_)
            | Self::ReservationLowered(..)
            | Self::Claim(..)
            | Self::CallRequested(_)
            | Self::WriteAttempted(_)
            | Self::Warning(_)
            | Self::StepTaken { .. } => false,
            Self::Posted { .. }
            | Self::Reviewed { .. }
            | Self::Merged(_)
            | Self::Rebased { .. }
            | Self::Planned { .. }
            | Self::Finished
            | Self::Stopped
            | Self::InputsChanged { .. }
            | Self::FallsBack { .. }
            | Self::Failed { .. }
            | Self::Blocked(_) => true,
        }
    }
}

/// A message from the lead to an agent.
#[derive(Debug, Clone, PartialEq)]
pub enum AgentCommand {
    /// The step's reservation is granted. It is durable, unless it was requested with [`AgentEvent::ReserveRead`].
    Granted(StepId),
    /// The step's reservation is durable, but covers only this amount. The output limit is lowered to the amount's
    /// `tokens_out`.
    GrantedLess(StepId, Amount),
    /// The step's reservation was rejected.
    Refused(StepId, Dimension),
    /// The journal durably records that the step's model request is being sent, so the agent may send it.
    MaySend(StepId),
    /// Whether the agent won the step's claim. The claim's holder is durably recorded.
    Claimed(StepId, bool),
    /// An order for the agent's current tool call.
    Call(CallOrder),
    /// The step is durable.
    Durable(StepId),
}
