//! The internal state of a supervisor and its children.

use std::collections::VecDeque;
use std::time::Duration;

use super::{CallerId, ChildStatus, Incarnation, TimerId};
use crate::child_spec::ChildSpec;
use crate::strategy::{Command, Outcome, Slot};

/// A child's spec and current state.
#[derive(Debug, Clone)]
pub(super) struct Child<P> {
    pub(super) spec: ChildSpec,
    pub(super) payload: P,
    pub(super) state: State,
    /// The number of consecutive restarts. Reset by a run that lasts for the intensity's period.
    pub(super) attempts: u32,
}

/// The lifecycle state of a child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum State {
    Down(Rest),
    /// Waiting until fewer siblings are starting.
    Queued(Origin),
    Starting {
        incarnation: Incarnation,
        origin: Origin,
    },
    Running {
        incarnation: Incarnation,
        since: Duration,
    },
    /// Waiting for an individual restart, as opposed to a group restart.
    Backoff {
        timer: TimerId,
    },
    Stopping(Stopping),
}

/// The reason why a child is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rest {
    /// It never started, or exited by itself. A group restart starts it.
    Ended,
    /// It was terminated by command, or a start by command failed. Only a command starts it.
    Held,
    /// The current sequence or retry will start it.
    Waiting,
    /// It exited, and the exit is handled after the current sequence.
    Fallen,
}

/// The reason why a child is being started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// Init, or a group restart.
    Sequence,
    /// A restart of only this child.
    Retry,
    /// An `Add` command.
    Added(CallerId),
    /// A `Restart` command.
    Asked(CallerId),
}

impl Origin {
    pub(super) fn caller(self) -> Option<CallerId> {
        match self {
            Self::Sequence | Self::Retry => None,
            Self::Added(caller) | Self::Asked(caller) => Some(caller),
        }
    }
}

/// A stop in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stopping {
    pub(super) incarnation: Incarnation,
    pub(super) stage: Stage,
    pub(super) timer: Option<TimerId>,
    pub(super) then: Then,
    /// The callers that are waiting for the child to exit.
    pub(super) callers: Vec<CallerId>,
}

/// The stage of a stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Asked,
    Killed,
}

/// The fate of a child once it has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Then {
    /// It waits for the sequence that stopped it.
    Wait,
    /// It stays down.
    Hold,
    /// It never finished starting, and is removed.
    Forget,
}

impl State {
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
            Self::Down(Rest::Ended | Rest::Held) => ChildStatus::Down,
            Self::Down(Rest::Waiting | Rest::Fallen) | Self::Backoff { .. } => ChildStatus::Restarting,
            Self::Queued(_) | Self::Starting { .. } => ChildStatus::Starting,
            Self::Running { .. } => ChildStatus::Running,
            Self::Stopping(_) => ChildStatus::Stopping,
        }
    }
}

/// The lifecycle phase of the supervisor.
#[derive(Debug, Clone)]
pub(super) enum Phase {
    New,
    /// An ordered operation: init, a group restart, or a start by command among dependent siblings.
    Sequence(Sequence),
    Idle,
    Ending(Ending),
    Ended,
}

/// A series of stops, followed by a pause and a series of starts.
#[derive(Debug, Clone)]
pub(super) struct Sequence {
    pub(super) goal: Goal,
    /// In start order, and processed in reverse.
    pub(super) stops: Vec<Slot>,
    pub(super) delay: Duration,
    pub(super) pause: Option<TimerId>,
    pub(super) starts: VecDeque<Slot>,
}

/// The purpose of a sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// The first start of the static children.
    Init,
    /// The restart of a group.
    Regroup,
    /// A start by command among siblings that depend on each other.
    Single(Origin),
}

impl Sequence {
    pub(super) fn start(goal: Goal, starts: VecDeque<Slot>) -> Self {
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
pub(super) struct Ending {
    pub(super) outcome: Outcome,
    /// In start order, and processed in reverse.
    pub(super) stops: Vec<Slot>,
}

/// A command that is waiting for a sequence to finish.
#[derive(Debug, Clone)]
pub(super) struct Deferred<P> {
    pub(super) caller: CallerId,
    pub(super) command: Command<P>,
}
