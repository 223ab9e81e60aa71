//! The internal state of a supervisor and its children.

use std::collections::VecDeque;
use std::time::Duration;

use super::{CallerId, ChildStatus, Incarnation, TimerId};
use crate::child_spec::ChildSpec;
use crate::strategy::{ChildCommand, ChildSlot, SupervisorOutcome};

/// A child's spec and current state.
#[derive(Debug, Clone)]
pub(super) struct Child<P> {
    pub(super) spec: ChildSpec,
    pub(super) payload: P,
    pub(super) state: ChildState,
    /// The number of consecutive restarts. Reset if the child stays up for `Intensity::period`.
    pub(super) attempts: u32,
}

/// The lifecycle state of a child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ChildState {
    Down(DownReason),
    /// Waiting to start, because `starts_max` siblings are already starting.
    Queued(StartReason),
    Starting {
        incarnation: Incarnation,
        origin: StartReason,
    },
    Running {
        incarnation: Incarnation,
        since: Duration,
    },
    /// Waiting for an individual restart, as opposed to a group restart.
    Backoff {
        timer: TimerId,
    },
    Stopping(PendingStop),
}

/// The reason why a child is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DownReason {
    /// It never started, or exited by itself. A group restart starts it.
    Ended,
    /// It was terminated by command, or a start by command failed. Only a command starts it.
    Terminated,
    /// The current `Sequence`, or the retry of a failed one, will start it.
    AwaitingStart,
    /// It exited, and the exit is handled after the current `Sequence`.
    ExitPending,
}

/// The reason why a child is being started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StartReason {
    /// Init, or a group restart.
    Sequence,
    /// A restart of only this child.
    Retry,
    /// An `Add` command.
    Added(CallerId),
    /// A `Restart` command.
    Restarted(CallerId),
}

impl StartReason {
    pub(super) fn caller(self) -> Option<CallerId> {
        match self {
            Self::Sequence | Self::Retry => None,
            Self::Added(caller) | Self::Restarted(caller) => Some(caller),
        }
    }
}

/// A stop in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PendingStop {
    pub(super) incarnation: Incarnation,
    pub(super) stage: StopStage,
    pub(super) timer: Option<TimerId>,
    pub(super) after: PostStopAction,
    /// The callers that are waiting for the child to exit.
    pub(super) callers: Vec<CallerId>,
}

/// The stage of a stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StopStage {
    Requested,
    Killed,
}

/// What happens to a child once it has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PostStopAction {
    /// It stays down until the `Sequence` that stopped it starts it again.
    Wait,
    StayDown,
    /// It never finished starting, and is removed.
    Remove,
}

impl ChildState {
    /// Returns the current incarnation, if the child is alive.
    pub(super) fn incarnation(&self) -> Option<Incarnation> {
        match self {
            Self::Down(_) | Self::Queued(_) | Self::Backoff { .. } => None,
            Self::Starting { incarnation, .. } | Self::Running { incarnation, .. } => Some(*incarnation),
            Self::Stopping(stopping) => Some(stopping.incarnation),
        }
    }

    pub(super) fn status(&self) -> ChildStatus {
        match self {
            Self::Down(DownReason::Ended | DownReason::Terminated) => ChildStatus::Down,
            Self::Down(DownReason::AwaitingStart | DownReason::ExitPending) | Self::Backoff { .. } => {
                ChildStatus::Restarting
            }
            Self::Queued(_) | Self::Starting { .. } => ChildStatus::Starting,
            Self::Running { .. } => ChildStatus::Running,
            Self::Stopping(_) => ChildStatus::Stopping,
        }
    }
}

/// The lifecycle phase of the supervisor.
#[derive(Debug, Clone)]
pub(super) enum SupervisorPhase {
    New,
    /// An ordered operation is in progress: init, a group restart, or a start by command under any strategy but `OneForOne`.
    Sequence(Sequence),
    Idle,
    Ending(PendingShutdown),
    Ended,
}

/// An ordered operation on children: stop some, wait for a delay, then start some.
#[derive(Debug, Clone)]
pub(super) struct Sequence {
    pub(super) goal: SequenceGoal,
    /// The children to stop. Listed in start order, and stopped in reverse.
    pub(super) stops: Vec<ChildSlot>,
    pub(super) delay: Duration,
    pub(super) pause: Option<TimerId>,
    pub(super) starts: VecDeque<ChildSlot>,
}

/// The purpose of a sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SequenceGoal {
    /// The first start of the static children.
    Init,
    GroupRestart,
    /// One child's start by command, under `OneForAll` or `RestForOne`.
    Single(StartReason),
}

impl Sequence {
    pub(super) fn new(goal: SequenceGoal, starts: VecDeque<ChildSlot>) -> Self {
        Self {
            goal,
            stops: Vec::new(),
            delay: Duration::ZERO,
            pause: None,
            starts,
        }
    }
}

/// A supervisor shutdown in progress.
#[derive(Debug, Clone)]
pub(super) struct PendingShutdown {
    pub(super) outcome: SupervisorOutcome,
    /// The children to stop. Listed in start order, and stopped in reverse.
    pub(super) stops: Vec<ChildSlot>,
}

/// A command that is waiting for a `Sequence` to finish.
#[derive(Debug, Clone)]
pub(super) struct DeferredCommand<P> {
    pub(super) caller: CallerId,
    pub(super) command: ChildCommand<P>,
}
