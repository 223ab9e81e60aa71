//! Classifies ractor's supervision events as an [`Exit`].

use ractor::ActorProcessingErr;

use crate::strategy::{CrashKind, Escalation, Exit};

/// The reason with which a supervisor stops its children.
pub(super) const SHUTDOWN: &str = "shutdown";

/// ractor reports a kill as a termination with one of these reasons. Only the text distinguishes it from a normal exit.
const KILL_REASONS: [&str; 2] = ["killed", "actor_task_cancelled"];

/// Classifies the exit of an actor that terminated without an error.
pub(super) fn from_termination(reason: Option<&str>) -> Exit {
    match reason {
        // A drained actor stopped after emptying its queue, which is a normal exit.
        None | Some("normal" | "Drained") => Exit::Normal,
        Some(SHUTDOWN) => Exit::Shutdown,
        Some(reason) if reason.starts_with("shutdown:") => Exit::Shutdown,
        Some(reason) if KILL_REASONS.contains(&reason) => Exit::Killed,
        Some(reason) => Exit::Failed {
            kind: CrashKind::Logic,
            message: reason.to_owned(),
        },
    }
}

/// Classifies the exit of an actor that returned an error or panicked.
pub(super) fn from_failure(error: &ActorProcessingErr) -> Exit {
    let message = error.to_string();
    let kind = if error.downcast_ref::<Escalation>().is_some() {
        CrashKind::Escalated
    } else if is_panic(error, &message) {
        CrashKind::Transient
    } else {
        CrashKind::Logic
    };
    Exit::Failed { kind, message }
}

/// Guesses whether an error came from a panic. ractor turns a panic into a plain string error, whose `Debug` form is
/// the quoted message, whereas anthill's actors return typed errors. The result only labels reports and does not affect
/// restarts.
fn is_panic(error: &ActorProcessingErr, message: &str) -> bool {
    error.source().is_none() && format!("{error:?}") == format!("{message:?}")
}

#[cfg(test)]
mod tests;
