//! Specifications of supervisors and their children. They are plain data, so they can be displayed and compared.
//!
//! The terms are OTP's (`restart`, `shutdown`, `significant`, `intensity`), so its established practice applies.
//! [`Backoff`] and [`StopOrder`] are additions.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Identifies a child within its supervisor.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ChildId(String);

impl ChildId {
    /// Accepts any string. Uniqueness is checked when the child is added to a supervisor.
    pub fn new(id: impl Into<String>) -> Self {
        Self(id.into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ChildId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<&str> for ChildId {
    fn from(id: &str) -> Self {
        Self::new(id)
    }
}

/// The policy for restarting a child that has exited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Restart {
    /// Always.
    Permanent,
    /// After an abnormal exit.
    Transient,
    /// Never, not even with its siblings. Its spec is removed when it exits.
    Temporary,
}

/// The policy for stopping a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shutdown {
    /// Kill it immediately.
    Brutal,
    /// Ask it to stop, and kill it after this timeout.
    Within(Duration),
    /// Ask it to stop, and wait indefinitely. Meant for supervisors, whose children have their own timeouts.
    Infinity,
}

/// Whether a child supervises others. Appears in reports and determines the default [`Shutdown`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChildKind {
    /// A leaf of the supervision tree.
    Worker,
    /// An inner node of the supervision tree.
    Supervisor,
}

impl ChildKind {
    /// Returns the metric label.
    pub fn label(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Supervisor => "supervisor",
        }
    }
}

/// The specification of one child.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChildSpec {
    /// Unique within the supervisor.
    pub id: ChildId,
    pub kind: ChildKind,
    pub restart: Restart,
    pub shutdown: Shutdown,
    /// Whether the child's exit can shut down the supervisor; see [`AutoShutdown`].
    pub significant: bool,
    /// The timeout after which a start counts as failed.
    pub start_within: Duration,
}

impl ChildSpec {
    /// Creates a permanent worker with a shutdown timeout of five seconds.
    pub fn worker(id: impl Into<ChildId>) -> Self {
        Self {
            id: id.into(),
            kind: ChildKind::Worker,
            restart: Restart::Permanent,
            shutdown: Shutdown::Within(Duration::from_secs(5)),
            significant: false,
            start_within: Duration::from_secs(30),
        }
    }

    /// Creates a permanent supervisor without a shutdown timeout.
    pub fn supervisor(id: impl Into<ChildId>) -> Self {
        Self {
            kind: ChildKind::Supervisor,
            shutdown: Shutdown::Infinity,
            start_within: Duration::from_mins(2),
            ..Self::worker(id)
        }
    }

    /// Sets the restart policy.
    #[must_use]
    pub fn restart(self, restart: Restart) -> Self {
        Self { restart, ..self }
    }

    /// Sets the shutdown policy.
    #[must_use]
    pub fn shutdown(self, shutdown: Shutdown) -> Self {
        Self { shutdown, ..self }
    }

    /// Makes the child's exit count toward [`AutoShutdown`].
    #[must_use]
    pub fn significant(self) -> Self {
        Self {
            significant: true,
            ..self
        }
    }

    /// Sets the start timeout.
    #[must_use]
    pub fn start_within(self, start_within: Duration) -> Self {
        Self { start_within, ..self }
    }
}

impl From<String> for ChildId {
    fn from(id: String) -> Self {
        Self(id)
    }
}

/// The restart strategy, which determines the children that restart together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Strategy {
    /// Only the child that exited.
    OneForOne,
    /// All children.
    OneForAll,
    /// The child that exited, and all children started after it.
    RestForOne,
}

impl Strategy {
    /// Returns the metric label.
    pub fn label(self) -> &'static str {
        match self {
            Self::OneForOne => "one_for_one",
            Self::OneForAll => "one_for_all",
            Self::RestForOne => "rest_for_one",
        }
    }
}

/// Whether a supervisor shuts down when its significant children exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AutoShutdown {
    /// Never shut down automatically. No child may be significant.
    Never,
    /// Shut down when any significant child has exited for good.
    AnySignificant,
    /// Shut down when all significant children have exited for good.
    AllSignificant,
}

/// The order in which a supervisor stops its children when it shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopOrder {
    /// One at a time, in reverse start order.
    Reverse,
    /// All at once. Meant for many independent dynamic children, whose shutdown times would otherwise add up.
    Together,
}

/// A limit of `restarts` restarts within any `period`. One more failure shuts down the supervisor.
///
/// Limits multiply along a branch of the tree: with 3 restarts at each of four levels, a broken leaf starts
/// 4^4 = 256 times before the root gives up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Intensity {
    pub restarts: u32,
    pub period: Duration,
}

/// The delay before the n-th consecutive restart: uniformly random between zero and `min(first * 2^(n-1), cap)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Backoff {
    /// The upper limit of the first delay.
    pub first: Duration,
    /// The upper limit of any delay.
    pub cap: Duration,
}

impl Backoff {
    /// Restarts immediately, as OTP does.
    pub const NONE: Self = Self {
        first: Duration::ZERO,
        cap: Duration::ZERO,
    };
}

/// The specification of a supervisor, excluding its children.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupervisorSpec {
    /// The name used in logs. It is not registered anywhere.
    pub name: String,
    pub strategy: Strategy,
    pub intensity: Intensity,
    pub auto_shutdown: AutoShutdown,
    pub backoff: Backoff,
    pub stop_order: StopOrder,
    /// Maximum number of children, including stopped ones whose spec is retained.
    pub children_max: usize,
    /// Maximum number of children that a `OneForOne` supervisor starts concurrently.
    pub starts_max: usize,
    /// The time to wait for a killed child to exit before abandoning it as an orphan.
    pub kill_wait: Duration,
}

impl SupervisorSpec {
    /// Creates a one-for-one spec that allows three restarts per minute, without backoff or automatic shutdown.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            strategy: Strategy::OneForOne,
            intensity: Intensity {
                restarts: 3,
                period: Duration::from_mins(1),
            },
            auto_shutdown: AutoShutdown::Never,
            backoff: Backoff::NONE,
            stop_order: StopOrder::Reverse,
            children_max: 1024,
            starts_max: 16,
            kill_wait: Duration::from_secs(5),
        }
    }

    /// Sets the restart strategy.
    #[must_use]
    pub fn strategy(self, strategy: Strategy) -> Self {
        Self { strategy, ..self }
    }

    /// Sets the number of restarts allowed within `period`.
    #[must_use]
    pub fn intensity(self, restarts: u32, period: Duration) -> Self {
        Self {
            intensity: Intensity { restarts, period },
            ..self
        }
    }

    /// Sets whether the exit of significant children shuts down the supervisor.
    #[must_use]
    pub fn auto_shutdown(self, auto_shutdown: AutoShutdown) -> Self {
        Self {
            auto_shutdown,
            ..self
        }
    }

    /// Sets the delay before restarts.
    #[must_use]
    pub fn backoff(self, first: Duration, cap: Duration) -> Self {
        Self {
            backoff: Backoff { first, cap },
            ..self
        }
    }

    /// Sets the order in which children are stopped at shutdown.
    #[must_use]
    pub fn stop_order(self, stop_order: StopOrder) -> Self {
        Self { stop_order, ..self }
    }

    /// Sets the maximum number of children.
    #[must_use]
    pub fn children_max(self, children_max: usize) -> Self {
        Self { children_max, ..self }
    }

    /// Sets the maximum number of concurrent starts.
    #[must_use]
    pub fn starts_max(self, starts_max: usize) -> Self {
        Self { starts_max, ..self }
    }

    /// Sets the time to wait for a killed child to exit.
    #[must_use]
    pub fn kill_wait(self, kill_wait: Duration) -> Self {
        Self { kill_wait, ..self }
    }

    /// Validates a child's spec against this supervisor, like OTP's `check_childspecs`.
    pub fn check(&self, child: &ChildSpec) -> Result<(), SpecError> {
        if child.significant && child.restart == Restart::Permanent {
            return Err(SpecError::PermanentSignificant { id: child.id.clone() });
        }
        if child.significant && self.auto_shutdown == AutoShutdown::Never {
            return Err(SpecError::SignificantWithoutAutoShutdown { id: child.id.clone() });
        }
        Ok(())
    }
}

/// A spec that contradicts itself or its supervisor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// A permanent child is always restarted, so it cannot be significant.
    #[error("child {id} is permanent and significant")]
    PermanentSignificant { id: ChildId },
    /// A child is significant, but its supervisor has no automatic shutdown, so the flag would be silently ignored.
    #[error("child {id} is significant, but its supervisor has no automatic shutdown")]
    SignificantWithoutAutoShutdown { id: ChildId },
    /// Two children of one supervisor have the same id.
    #[error("child id {id} is used twice")]
    Duplicate { id: ChildId },
    /// More static children than `children_max`.
    #[error("more than {max} children")]
    TooMany { max: usize },
}
