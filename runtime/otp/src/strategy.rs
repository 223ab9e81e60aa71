//! A supervisor's logic as a pure state machine, without I/O, a clock or its own source of randomness.
//!
//! A [`SupervisorMachine`] receives a [`SupervisorInput`], with the time and a random number in a
//! [`StepContext`], and appends [`SupervisorAction`]s for the shell (the I/O layer in `tree`) to perform. The
//! same code thus runs in production, in simulations and against the reference model in the tests. It follows
//! OTP's `supervisor`, with three deliberate deviations:
//!
//! 1. Exceeding the restart intensity is an *abnormal* exit with a structured reason. OTP exits with `shutdown`, which
//!    a parent treats as success for a transient child.
//! 2. A child that was terminated by command stays down until it is restarted by command, even if its group restarts or
//!    is waiting to restart. OTP would restart it with the group.
//! 3. A child that cannot be killed is abandoned as an orphan after `kill_wait`. This cannot happen in OTP.
//!
//! Backoff is an addition to OTP, and [`Backoff::NONE`](crate::child_spec::Backoff::NONE) disables it. A
//! `OneForOne` supervisor starts children concurrently after its init; all other starts are sequential.

mod machine;
mod restart;
mod state;
mod window;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::child_spec::{ChildId, ChildKind, ChildSpec, Intensity, SpecError};

pub use machine::SupervisorMachine;

/// A child's position in its supervisor. Slots increase in start order and are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChildSlot(pub u64);

/// Identifies one lifetime of a child, from a start to the next exit. Never reused within a supervisor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation(pub u64);

/// Identifies a timer. Never reused, so a timer that fires after being cancelled is recognized as stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TimerId(pub u64);

/// Identifies the caller that awaits a command's reply. Assigned by the supervisor's I/O layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CallerId(pub u64);

/// The time and randomness available to one step of the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StepContext {
    /// Monotonic time.
    pub now: Duration,
    /// Fresh random bits, from which all of the step's random numbers are derived.
    pub random: u64,
}

/// An input to the supervisor's state machine. `P` is the data that the I/O layer needs to start a child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SupervisorInput<P> {
    /// Start the static children, in order.
    Init,
    /// A child has started.
    ChildStarted {
        slot: ChildSlot,
        incarnation: Incarnation,
    },
    /// A child failed to start, and left nothing running.
    ChildStartFailed {
        slot: ChildSlot,
        incarnation: Incarnation,
        error: String,
    },
    /// A child has exited, and its task has finished.
    ChildExited {
        slot: ChildSlot,
        incarnation: Incarnation,
        exit: Exit,
    },
    /// An armed timer has fired.
    TimerFired { timer: TimerId },
    /// A command from a caller.
    Command {
        caller: CallerId,
        command: ChildCommand<P>,
    },
    /// Stop all children and shut down.
    Stop {
        /// Becomes the supervisor's exit reason.
        reason: String,
    },
}

/// A request from a supervisor's public interface. Each gets exactly one `Result<(), CommandError>` as its reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChildCommand<P> {
    /// Appends a child and starts it. If the start fails, the child is removed.
    Add {
        spec: ChildSpec,
        /// The data that the I/O layer needs to start the child.
        payload: P,
    },
    /// Stops a child and keeps its spec, unless it is temporary.
    Terminate { id: ChildId },
    /// Starts a child that is down.
    Restart { id: ChildId },
    /// Removes a child that is down.
    Delete { id: ChildId },
}

/// The reason why a command was rejected or failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The id belongs to a child that is alive or about to be.
    #[error("the child is already started")]
    AlreadyStarted,
    /// The id belongs to a child that is down.
    #[error("the child is present but down")]
    AlreadyPresent,
    /// No such child.
    #[error("no such child")]
    NotFound,
    /// The command requires the child to be down.
    #[error("the child is running")]
    Running,
    /// The child is waiting to be restarted.
    #[error("the child is restarting")]
    Restarting,
    /// `children_max` is reached.
    #[error("the supervisor has reached its limit of children")]
    Full,
    /// Too many commands are waiting for a group restart to finish.
    #[error("the supervisor is busy with a restart")]
    Busy,
    /// The spec contradicts itself or the supervisor.
    #[error(transparent)]
    InvalidSpec(#[from] SpecError),
    /// The start function failed, panicked or took too long.
    #[error("the child did not start: {0}")]
    StartFailed(String),
    /// The child was terminated while it was starting.
    #[error("the child was terminated while it was starting")]
    Terminated,
    /// The supervisor is stopping.
    #[error("the supervisor is stopping")]
    Stopping,
}

/// An action for the supervisor's I/O layer to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SupervisorAction<P> {
    /// Start a child in the background, with its `start_within` as the timeout. Report the result as `ChildStarted` or
    /// `ChildStartFailed`.
    Start {
        slot: ChildSlot,
        incarnation: Incarnation,
        payload: P,
    },
    /// Ask a child to stop, or cancel its start if that is still in progress.
    Stop {
        slot: ChildSlot,
        incarnation: Incarnation,
    },
    /// Kill a child, or cancel its start.
    Kill {
        slot: ChildSlot,
        incarnation: Incarnation,
    },
    /// Send `TimerFired` after a delay.
    ArmTimer {
        timer: TimerId,
        after: Duration,
    },
    CancelTimer {
        timer: TimerId,
    },
    /// Reply to a command.
    Reply {
        caller: CallerId,
        result: Result<(), CommandError>,
    },
    /// All static children have started.
    Ready,
    /// Notify the listeners.
    Event(SupervisorEvent),
    /// All children are gone, and the supervisor exits.
    Stopped {
        outcome: SupervisorOutcome,
    },
}

/// The reason why a child exited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "class")]
pub enum Exit {
    /// It finished its work.
    Normal,
    /// It was asked to stop.
    Shutdown,
    /// It was killed, explicitly or by the runtime. Abnormal.
    Killed,
    /// It returned an error or panicked. Abnormal.
    Failed {
        kind: CrashKind,
        /// A human-readable description.
        message: String,
    },
}

impl Exit {
    /// Whether this exit restarts a transient child.
    pub fn is_abnormal(&self) -> bool {
        matches!(self, Self::Killed | Self::Failed { .. })
    }
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Normal => f.write_str("normal"),
            Self::Shutdown => f.write_str("shutdown"),
            Self::Killed => f.write_str("killed"),
            Self::Failed { message, .. } => write!(f, "failed: {message}"),
        }
    }
}

/// The likely cause of a crash. Each has a different remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CrashKind {
    /// A panic or kill that may not recur, so a retry can help.
    Transient,
    /// The actor returned `Err` or failed to start, which indicates a bug or a configuration error.
    Logic,
    /// A child supervisor exceeded its restart limit.
    Escalated,
}

/// The reason for a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestartCause {
    /// The child exited.
    Exited(Exit),
    /// The previous attempt to restart the child failed.
    StartFailed(String),
}

impl fmt::Display for RestartCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(exit) => write!(f, "it exited ({exit})"),
            Self::StartFailed(error) => write!(f, "it did not start ({error})"),
        }
    }
}

/// The error with which a supervisor exits when it exceeds its restart limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("supervisor {supervisor} stopped restarting {child}: {cause}, with more than {} restarts in {:?}",
    intensity.restarts, intensity.period)]
pub struct Escalation {
    /// The supervisor's name.
    pub supervisor: String,
    /// The child whose restart exceeded the limit.
    pub child: ChildId,
    pub cause: RestartCause,
    /// The limit that was exceeded.
    pub intensity: Intensity,
}

/// The reason why a supervisor exited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SupervisorOutcome {
    /// It was asked to stop.
    Stopped { reason: String },
    /// Its significant children have exited.
    AutoShutdown {
        /// The child whose exit triggered the shutdown.
        child: ChildId,
    },
    /// It exceeded its restart limit.
    Escalated(Escalation),
    /// A static child failed to start.
    InitFailed { child: ChildId, error: String },
}

/// An event that a supervisor reports to its owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SupervisorEvent {
    /// A child is about to be restarted, along with its group.
    ChildRestarting {
        id: ChildId,
        kind: ChildKind,
        cause: RestartCause,
        /// The backoff before the restart.
        delay: Duration,
    },
    /// A child has exited and will not be restarted.
    ChildEnded {
        id: ChildId,
        kind: ChildKind,
        exit: Exit,
    },
    /// A child could not be killed, and may still be running.
    ChildOrphaned { id: ChildId, kind: ChildKind },
    /// The supervisor itself has exited.
    Ended { outcome: SupervisorOutcome },
}

/// One entry in the result of `which_children`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChildReport {
    pub id: ChildId,
    pub slot: ChildSlot,
    pub kind: ChildKind,
    pub status: ChildStatus,
}

/// The status of a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChildStatus {
    /// Its start is in progress or queued.
    Starting,
    Running,
    /// It is waiting to be restarted.
    Restarting,
    /// It has been asked to stop.
    Stopping,
    /// It is stopped, but its spec is retained.
    Down,
}

/// The result of `count_children`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChildCounts {
    /// All children, whether running or not.
    pub specs: usize,
    /// Running children.
    pub active: usize,
    /// Supervisor children, whether running or not.
    pub supervisors: usize,
    /// Worker children, whether running or not.
    pub workers: usize,
}

#[cfg(test)]
mod tests;
