//! Per-tenant metrics of each kind of work: tasks, teams, tables, conversations, the model endpoint and learning.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::knowledge::signal::{Arm, TaskScore};
use anthill_contracts::labels;
use anthill_contracts::ports::store::JobStatus;
use metrics::{Unit, counter, describe_counter, describe_histogram, gauge, histogram};

const TASKS: &str = "anthill_supervisors_tasks_total";
const SCORED_TASKS: &str = "anthill_supervisors_scored_tasks_total";
const MESSAGES: &str = "anthill_supervisors_messages_total";
const ENDPOINT_CALLS: &str = "anthill_supervisors_endpoint_calls_total";
const RESPONSE_SECONDS: &str = "anthill_supervisors_response_seconds";
/// The part of [`super::SPENT_DOLLARS`] that the model endpoint has spent. It is recorded and exported in the same way.
pub const ENDPOINT_DOLLARS: &str = "anthill_supervisors_endpoint_dollars_total";

/// The minimum score of a task that has passed.
const PASSING_SCORE_MILLI: u16 = 500;

pub(super) fn describe() {
    describe_counter!(
        TASKS,
        "Starts and ends of tasks, by `tenant`, `kind` (subtask, row or any other task) and `event` (started, restarted, \
         succeeded or failed). Moves when a job works."
    );
    describe_counter!(
        SCORED_TASKS,
        "Scored tasks, by `tenant`, `arm` (treated with knowledge, or control) and `outcome` (passed with at least half the \
         score, or failed). Moves when checked work ends."
    );
    describe_counter!(
        MESSAGES,
        "Messages of conversations, by `tenant` and `outcome` (accepted, and then succeeded, failed or cancelled). Moves when one \
         is stored or answered."
    );
    describe_counter!(
        ENDPOINT_CALLS,
        "Calls that the model endpoint admitted, by `tenant` and `outcome` (succeeded or failed). Moves when one ends."
    );
    describe_counter!(
        ENDPOINT_DOLLARS,
        "Cost of the model endpoint's calls, by `tenant`. Moves when a model with a price responds to one."
    );
    describe_histogram!(
        RESPONSE_SECONDS,
        Unit::Seconds,
        "Duration of work that a client waits for, by `tenant` and `kind` (turn or endpoint). Moves when a turn of a conversation \
         ends or pauses, or a call of the model endpoint ends."
    );
}

pub(super) fn init_tenant(tenant: &Arc<str>) {
    let tenant = || Arc::clone(tenant);
    for kind in ["task", "subtask", "row"] {
        for event in ["started", "restarted", "succeeded", "failed"] {
            counter!(TASKS, "tenant" => tenant(), "kind" => kind, "event" => event).increment(0);
        }
    }
    for arm in ["treated", "control"] {
        for outcome in ["passed", "failed"] {
            counter!(SCORED_TASKS, "tenant" => tenant(), "arm" => arm, "outcome" => outcome).increment(0);
        }
    }
    for outcome in ["accepted", "succeeded", "failed", "cancelled"] {
        counter!(MESSAGES, "tenant" => tenant(), "outcome" => outcome).increment(0);
    }
    for outcome in ["succeeded", "failed"] {
        counter!(ENDPOINT_CALLS, "tenant" => tenant(), "outcome" => outcome).increment(0);
    }
    gauge!(ENDPOINT_DOLLARS, "tenant" => tenant()).increment(0.0);
}

fn label(tenant: &TenantId) -> Arc<str> {
    labels::TENANTS.of(tenant.as_str())
}

pub(crate) fn record_task(tenant: &TenantId, kind: &'static str, event: &'static str) {
    counter!(TASKS, "tenant" => label(tenant), "kind" => kind, "event" => event).increment(1);
}

pub(crate) fn record_score(tenant: &TenantId, score: TaskScore) {
    let arm = match score.arm {
        Some(Arm::Treated) => "treated",
        Some(Arm::Control) => "control",
        None => return,
    };
    let outcome = if score.score_milli >= PASSING_SCORE_MILLI {
        "passed"
    } else {
        "failed"
    };
    counter!(SCORED_TASKS, "tenant" => label(tenant), "arm" => arm, "outcome" => outcome).increment(1);
}

/// Counts a conversation's accepted message, or the end of its turn.
pub fn record_message(tenant: &TenantId, outcome: &'static str) {
    counter!(MESSAGES, "tenant" => label(tenant), "outcome" => outcome).increment(1);
}

pub(crate) fn turn_run_ended(tenant: &TenantId, took: Duration) {
    histogram!(RESPONSE_SECONDS, "tenant" => label(tenant), "kind" => "turn").record(took);
}

pub(crate) fn endpoint_call_ended(tenant: &TenantId, status: JobStatus, took: Duration) {
    let outcome = if status == JobStatus::Succeeded {
        "succeeded"
    } else {
        "failed"
    };
    counter!(ENDPOINT_CALLS, "tenant" => label(tenant), "outcome" => outcome).increment(1);
    histogram!(RESPONSE_SECONDS, "tenant" => label(tenant), "kind" => "endpoint").record(took);
}

pub(crate) fn record_endpoint_spending(tenant: &TenantId, cost: &Amount) {
    gauge!(ENDPOINT_DOLLARS, "tenant" => label(tenant)).increment(cost.usd_micro as f64 / 1e6);
}
