//! Supervision metrics. Labels have bounded cardinality: the strategy, the kind of child and the kind of crash, but
//! never a name or id.

use metrics::{counter, describe_counter};

use crate::child_spec::{ChildKind, Strategy};
use crate::strategy::{CrashKind, Exit, RestartCause, SupervisorEvent, SupervisorOutcome};

/// Restarts of children, by `strategy` and `kind`.
pub const RESTARTS: &str = "anthill_supervisors_restarts_total";
/// Supervisors that exceeded their restart limit and escalated, by `strategy`.
pub const ESCALATIONS: &str = "anthill_supervisors_escalations_total";
/// Children that could not be killed, by `strategy` and `kind`.
pub const ORPHANS: &str = "anthill_supervisors_orphans_total";
/// Abnormal exits, by `crash` (`transient`, `logic`, `escalated`, `killed`, `start`) and `kind`.
pub const CRASHES: &str = "anthill_supervisors_crashes_total";

/// The `kind` label of an agent, which is supervised by its lead.
pub const AGENT: &str = "agent";

/// Counts a restart performed by a lead.
pub fn record_restart(strategy: &'static str, kind: &'static str) {
    counter!(RESTARTS, "strategy" => strategy, "kind" => kind).increment(1);
}

/// Counts a crash of one of a lead's children.
pub fn record_crash(kind: &'static str) {
    counter!(CRASHES, "crash" => "transient", "kind" => kind).increment(1);
}

/// Registers the description of each metric.
pub fn describe() {
    describe_counter!(
        RESTARTS,
        "Restarts of supervised components, by `strategy` and `kind` (agent, worker or supervisor). Moves when an \
         agent or a component of the daemon, such as a lead, crashes."
    );
    describe_counter!(
        ESCALATIONS,
        "Supervisors that exceeded their restart limit, by `strategy`. Moves when a component crashes more \
         often than its supervisor allows."
    );
    describe_counter!(
        ORPHANS,
        "Components that could not be killed, by `strategy` and `kind`. Moves when a component hangs \
         without yielding."
    );
    describe_counter!(
        CRASHES,
        "Abnormal exits of components, by `crash` and `kind`. Moves when a component fails, panics or is killed."
    );
    init_counters();
}

/// Initializes counters to zero. Otherwise the first event would not show as an increase, and alerts would not fire.
fn init_counters() {
    let kinds = [ChildKind::Worker, ChildKind::Supervisor].map(ChildKind::label);
    for strategy in [Strategy::OneForOne, Strategy::OneForAll, Strategy::RestForOne].map(Strategy::label) {
        for kind in kinds {
            counter!(RESTARTS, "strategy" => strategy, "kind" => kind).increment(0);
            counter!(ORPHANS, "strategy" => strategy, "kind" => kind).increment(0);
        }
        counter!(RESTARTS, "strategy" => strategy, "kind" => AGENT).increment(0);
        counter!(ESCALATIONS, "strategy" => strategy).increment(0);
    }
    counter!(CRASHES, "crash" => "transient", "kind" => AGENT).increment(0);
    for crash in ["transient", "logic", "escalated", "killed", "start"] {
        for kind in kinds {
            counter!(CRASHES, "crash" => crash, "kind" => kind).increment(0);
        }
    }
}

/// Updates the counters for a supervisor event.
pub(crate) fn record(strategy: Strategy, event: &SupervisorEvent) {
    let strategy = strategy.label();
    match event {
        SupervisorEvent::ChildRestarting { kind, cause, .. } => {
            counter!(RESTARTS, "strategy" => strategy, "kind" => kind.label()).increment(1);
            if let Some(crash) = cause_label(cause) {
                counter!(CRASHES, "crash" => crash, "kind" => kind.label()).increment(1);
            }
        }
        SupervisorEvent::ChildEnded { kind, exit, .. } => {
            if let Some(crash) = crash_label(exit) {
                counter!(CRASHES, "crash" => crash, "kind" => kind.label()).increment(1);
            }
        }
        SupervisorEvent::ChildOrphaned { kind, .. } => {
            counter!(ORPHANS, "strategy" => strategy, "kind" => kind.label()).increment(1);
        }
        SupervisorEvent::Ended {
            outcome: SupervisorOutcome::Escalated(_),
        } => {
            counter!(ESCALATIONS, "strategy" => strategy).increment(1);
        }
        SupervisorEvent::Ended { .. } => {}
    }
}

fn cause_label(cause: &RestartCause) -> Option<&'static str> {
    match cause {
        RestartCause::Exited(exit) => crash_label(exit),
        RestartCause::StartFailed(_) => Some("start"),
    }
}

fn crash_label(exit: &Exit) -> Option<&'static str> {
    match exit {
        Exit::Normal | Exit::Shutdown => None,
        Exit::Killed => Some("killed"),
        Exit::Failed {
            kind: CrashKind::Transient,
            ..
        } => Some("transient"),
        Exit::Failed {
            kind: CrashKind::Logic,
            ..
        } => Some("logic"),
        Exit::Failed {
            kind: CrashKind::Escalated,
            ..
        } => Some("escalated"),
    }
}
