//! What every agent of a job says to its lead, and hears from it.
//!
//! Worker, critic and planner differ in what they ask and in what they make of the answer; the protocol with the
//! lead is one. Reports carry task and attempt, so that a late word of an attempt that is gone changes nothing.

use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::id::{ModelName, StepId, TaskId};
use anthill_contracts::job::artifact::{ArtifactVersion, Review};
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::job::obstacle::Obstacle;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::step::StepRecord;
use anthill_contracts::knowledge::signal::{Proposal, WORKER};
use anthill_contracts::ports::tool::WriteOutcome;

use crate::dispatch::{CallIntent, CallOrder};

pub use anthill_contracts::fault::AgentFailure;

/// Which agent of a task speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AgentKind {
    /// Turns the task into an artifact.
    Worker,
    /// Reviews the newest version of the artifact.
    Critic,
    /// Writes the job's plan.
    Planner,
}

impl AgentKind {
    /// The word used in logs and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Worker => WORKER,
            Self::Critic => "critic",
            Self::Planner => "planner",
        }
    }
}

/// One agent of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AgentKey {
    /// The task.
    pub task_id: TaskId,
    /// The attempt.
    pub attempt: u32,
    /// Which of the task's agents.
    pub kind: AgentKind,
}

/// What the lead hears.
#[derive(Debug, Clone, PartialEq)]
pub struct AgentReport {
    /// Who speaks.
    pub from: AgentKey,
    /// What it says.
    pub news: AgentEvent,
}

/// A step that an agent wants to take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reservation {
    /// The step.
    pub step_id: StepId,
    /// The most that it may cost.
    pub amount: Amount,
    /// The most that it may cost at the lowest acceptable output limit, if the limit may be lowered.
    pub floor: Option<Amount>,
}

/// What an agent has to say.
#[derive(Debug, Clone, PartialEq)]
pub enum AgentEvent {
    /// It wants to take a step that costs at most this much.
    Reserve(Reservation),
    /// The same for a step that only reads the job's documents within this process. It has no effect and no price, so it may be
    /// granted before its reservation is durable. So may a call of the model endpoint, whose [`Self::Asks`] makes that durable before it is sent.
    ReserveRead(Reservation),
    /// The same for a model call beside others of its task. If it does not fit whole and at once, it is refused without further effect.
    ReserveBeside(Reservation),
    /// Its request for this step is about to go out to the model. It waits until that is on record.
    Asks(StepId),
    /// A tenant's budget has lowered the most that this step's request may cost. It precedes [`Self::Asks`].
    Lowered(StepId, Amount),
    /// In this step it claims the work of this name, and waits for the answer.
    Claims(StepId, String),
    /// It is ready to make this call, and waits for an order.
    Calls(Arc<CallIntent>),
    /// It has sent or probed its write as ordered, and waits for the next order.
    Called(WriteOutcome),
    /// The work or the verdict that it reports next has this warning.
    Warned(TaskWarning),
    /// It has stopped as ordered by [`CallOrder::Stop`].
    Stopped,
    /// It has taken a step.
    StepTaken {
        /// The step with what it cost.
        step: Box<StepRecord>,
        /// The bodies that the record names.
        bodies: Vec<Blob>,
        /// Its changes to the task's copy of the workspace. One frame holds both, so a resumed agent finds the files it knows.
        edit: Option<Box<Blob>>,
        /// The step that it wants to take next, so that one frame holds both.
        next: Option<Reservation>,
    },
    /// It has posted a version to the blackboard, and is done.
    Posted {
        /// The version.
        version: Arc<ArtifactVersion>,
        /// Its body.
        body: Blob,
        /// What it has learned.
        lessons: Vec<Proposal>,
    },
    /// It has reviewed the newest version, and is done.
    Reviewed {
        /// The verdict.
        review: Review,
    },
    /// It has accepted a proposal to the artifact of another task, merged with the newest version, and is done.
    Merged(Box<Merged>),
    /// It has reviewed work together with its task's copy of the workspace, merged with the newest state, and is done.
    Rebased {
        /// The merged copy.
        copy: MergedCopy,
        /// The verdict: [`Self::Reviewed`] or [`Self::Merged`].
        verdict: Box<Self>,
    },
    /// It proposes a plan, and is done.
    Planned {
        /// The plan, or why there is none.
        proposal: Result<Plan, Vec<String>>,
        /// Who wrote it.
        author: String,
    },
    /// It is done and has nothing to show.
    Finished,
    /// Documents that it builds on are not what they were when the job listed them.
    InputsChanged {
        /// Their paths.
        paths: Vec<String>,
    },
    /// Its model is unavailable, and it is to be started again with that model's fallback.
    FallsBack {
        /// The model.
        from: ModelName,
        /// Its fallback.
        to: ModelName,
    },
    /// It could not do it.
    Failed {
        /// Why.
        failure: AgentFailure,
    },
    /// It may not go on, and neither may the job: this has to change first.
    Held(Box<Obstacle>),
}

/// What has come of a proposal.
#[derive(Debug, Clone, PartialEq)]
pub struct Merged {
    /// The verdict, which accepts it.
    pub review: Review,
    /// What is to be the next version of the artifact.
    pub version: Arc<ArtifactVersion>,
    /// Its body.
    pub body: Blob,
}

/// A task's changes on top of the newest state of the workspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MergedCopy {
    /// Number of merges in that state.
    pub onto: u32,
    /// The changes that remain, if any.
    pub changes: Option<Blob>,
}

impl AgentEvent {
    /// Whether the agent says nothing after this, and stops.
    pub const fn is_final(&self) -> bool {
        match self {
            Self::Reserve(_)
            | Self::ReserveRead(_)
            | Self::ReserveBeside(_)
            | Self::Asks(_)
            | Self::Lowered(..)
            | Self::Claims(..)
            | Self::Calls(_)
            | Self::Called(_)
            | Self::Warned(_)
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
            | Self::Held(_) => true,
        }
    }
}

/// What an agent hears.
#[derive(Debug, Clone, PartialEq)]
pub enum AgentCommand {
    /// The reservation of the step is durable.
    Granted(StepId),
    /// The reservation of the step is durable, but covers only this amount: the output limit is lowered to its `tokens_out`.
    GrantedLess(StepId, Amount),
    /// The reservation of the step was refused.
    Refused(StepId, Dimension),
    /// That the model is asked for the step is durable, and so it may be.
    MayAsk(StepId),
    /// Whether what it has claimed in the step is its own; who holds that is durable.
    Claimed(StepId, bool),
    /// An order on its current call.
    Call(CallOrder),
    /// The step is durable.
    Durable(StepId),
}
