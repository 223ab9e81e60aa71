//! The lead's lifecycle states, and the ways in which a job stops.

use anthill_actors::agent::AgentKind;
use anthill_contracts::digest::Digest;
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;

use crate::lead::budgeted_job::is_outage;

/// The lifecycle state of a lead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LeadState {
    /// Not started yet.
    New,
    /// Running the job.
    Working,
    /// Granting no new steps. The job stops in the given mode once its agents are gone.
    Closing(StopMode),
    /// Waiting for the partial result to be composed.
    Composing(StopMode),
    /// Finished. No further work is started.
    Ended,
}

/// The way in which a job stops.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StopMode {
    /// Pause, with any finished work as a partial result.
    Pause {
        reason: ReasonCode,
        detail: String,
        provider: Option<String>,
    },
    /// Pause until the blocker is cleared.
    Blocked(Box<Blocker>),
    /// Pause once the calls in flight have ended, because the node is about to stop.
    Drain,
    /// Cancel the job.
    Cancel,
}

/// The reason for a pause, in the form in which it is journaled.
#[derive(Debug)]
pub(super) struct PauseReason {
    pub(super) reason: ReasonCode,
    pub(super) detail: String,
    obstacle: Option<Box<Blocker>>,
    provider: Option<String>,
}

impl PauseReason {
    pub(super) const fn new(reason: ReasonCode, detail: String) -> Self {
        Self {
            reason,
            detail,
            obstacle: None,
            provider: None,
        }
    }

    /// Builds the `JobPaused` event from the partial result's digest, the duration of the run, and the time at which
    /// the job resumes automatically.
    pub(super) fn into_event(
        self,
        partial: Option<Digest>,
        wall_ms: u64,
        until: Option<Timestamp>,
    ) -> JobEvent {
        JobEvent::JobPaused {
            reason: self.reason,
            partial,
            wall_ms,
            detail: self.detail,
            until,
            obstacle: self.obstacle,
            provider: self.provider,
        }
    }
}

impl StopMode {
    /// Returns the mode for an immediate pause because the node is shutting down.
    pub(super) fn interrupted() -> Self {
        Self::Pause {
            reason: ReasonCode::Interrupted,
            detail: "the node is shutting down".to_owned(),
            provider: None,
        }
    }

    /// Returns the reason for the pause, or `None` for a cancellation.
    pub(super) fn into_pause_reason(self) -> Option<PauseReason> {
        match self {
            Self::Pause {
                reason,
                detail,
                provider,
            } => Some(PauseReason {
                reason,
                detail,
                obstacle: None,
                provider,
            }),
            Self::Blocked(blocker) => Some(PauseReason {
                reason: ReasonCode::Held,
                detail: blocker.to_string(),
                obstacle: Some(blocker),
                provider: None,
            }),
            Self::Drain => Self::interrupted().into_pause_reason(),
            Self::Cancel => None,
        }
    }

    /// Returns the exhausted budget dimension, if that is why the job stops.
    pub(super) const fn exhausted_dimension(&self) -> Option<Dimension> {
        match self {
            Self::Pause {
                reason: ReasonCode::BudgetExhausted(dimension),
                ..
            } => Some(*dimension),
            Self::Pause { .. } | Self::Blocked(_) | Self::Drain | Self::Cancel => None,
        }
    }

    /// Whether an agent of this kind that is still waiting for a slot should not start, because its first
    /// step would be rejected. If a budget is exhausted, critics still start, to review work that is paid
    /// for. If only the agent limit is reached, all waiting agents still start, because they are already
    /// charged.
    pub(super) const fn skips_waiting(&self, kind: AgentKind) -> bool {
        match self.exhausted_dimension() {
            None => true,
            Some(Dimension::Agents) => false,
            Some(_) => !matches!(kind, AgentKind::Critic),
        }
    }

    /// Whether the job must stop immediately, without waiting for work in progress.
    pub(super) const fn is_immediate(&self) -> bool {
        match self {
            Self::Pause { reason, .. } => matches!(reason, ReasonCode::Interrupted),
            Self::Blocked(_) | Self::Drain => false,
            Self::Cancel => true,
        }
    }

    /// Whether this stop mode replaces `earlier`, the mode of a job that is already closing. An immediate stop always does. A
    /// drain replaces a pause for a provider outage, because the provider may recover and the job would then continue on a
    /// draining node.
    pub(super) fn overrides(&self, earlier: &Self) -> bool {
        self.is_immediate() || (*self == Self::Drain && earlier.is_outage())
    }

    /// Whether the job stops because a provider is unavailable.
    pub(super) fn is_outage(&self) -> bool {
        matches!(self, Self::Pause { reason, detail, .. } if is_outage(*reason, detail))
    }

    /// Whether agents may finish the calls that are already paid for. True if the cause of the stop does not affect those
    /// calls. For example, an empty provider account does not cancel a response in flight.
    pub(super) const fn lets_calls_finish(&self) -> bool {
        match self {
            Self::Pause { reason, .. } => match reason {
                ReasonCode::BudgetExhausted(dimension) => !matches!(dimension, Dimension::Wall),
                reason => matches!(
                    reason,
                    ReasonCode::ModelError
                        | ReasonCode::InputChanged
                        | ReasonCode::DescriptorsExhausted
                        | ReasonCode::ProgramFailed
                        | ReasonCode::SecretMissing
                        | ReasonCode::RowsFailed
                ),
            },
            Self::Blocked(_) | Self::Drain => true,
            Self::Cancel => false,
        }
    }
}
