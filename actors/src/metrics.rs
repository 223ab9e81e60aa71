//! The agents' metrics. Names are constants, and labels have bounded cardinality.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::labels;
use metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};

use crate::agent::AgentKind;

/// Completed tool calls, by `tool` and `outcome` (`ok`, `failed` or `unknown`).
pub const TOOL_CALLS_TOTAL: &str = "anthill_actors_tool_calls_total";

/// Duration of tool calls, by `tool`.
pub const TOOL_CALL_SECONDS: &str = "anthill_actors_tool_call_seconds";

/// Actions denied by policy, by `tenant` and cause (`allow_list`, `guard` or `quota`).
pub const REFUSED_ACTIONS_TOTAL: &str = "anthill_actors_refused_actions_total";

/// Cache lookups for pure bundle tools, by outcome: `hit` if the result was cached or an identical call was in flight,
/// otherwise `miss`.
pub const TOOL_CACHE_LOOKUPS_TOTAL: &str = "anthill_actors_tool_cache_lookups_total";

/// Finished agents, by kind and outcome.
pub const AGENTS_TOTAL: &str = "anthill_actors_agents_total";

/// Queue length, by kind: `agent`, `call`, or `worker` for tasks waiting for an SDK worker.
pub const AWAITED_TURNS: &str = "anthill_actors_awaited_turns";

/// Time spent queued for a slot, by kind (`agent` or `call`). Excludes requests that did not wait.
pub const TURN_WAIT_SECONDS: &str = "anthill_actors_turn_wait_seconds";

/// Age of the oldest queue entry, by kind (`agent` or `call`).
pub const LONGEST_WAIT_SECONDS: &str = "anthill_actors_longest_wait_seconds";

/// Artifact versions that became durable.
pub const ARTIFACT_VERSIONS_TOTAL: &str = "anthill_actors_artifact_versions_total";

/// Reviews, by verdict.
pub const REVIEWS_TOTAL: &str = "anthill_actors_reviews_total";

/// The number of active holds.
pub const HOLDS: &str = "anthill_actors_holds";

/// The highest active degradation level, by scope (`all` or `tenant`).
pub const DEGRADED_LEVELS: &str = "anthill_actors_degraded_levels";

/// Calls and programs that an operator killed in flight.
pub const CUT_OFF_CALLS_TOTAL: &str = "anthill_actors_cut_off_calls_total";

/// Registers the metrics' descriptions and initializes their series to zero.
pub fn describe() {
    describe_calls();
    describe_gate();
    describe_work();
    init_series();
}

fn describe_calls() {
    describe_counter!(
        TOOL_CALLS_TOTAL,
        "Completed tool calls, by `tool` and `outcome`. Moves when an agent calls a tool, even if a cache or a fork's record answers."
    );
    describe_histogram!(
        TOOL_CALL_SECONDS,
        Unit::Seconds,
        "Duration of tool calls, by `tool`. Moves when an agent calls a tool."
    );
    describe_counter!(
        TOOL_CACHE_LOOKUPS_TOTAL,
        "Cache lookups for pure bundle tools, by `outcome` (hit or miss). Moves when an agent calls such a tool."
    );
    describe_counter!(
        REFUSED_ACTIONS_TOTAL,
        "Actions denied by policy, by `tenant` and `by` (allow_list, guard or quota). Moves when a job \
         requests a model or tool that it may not use, a guard blocks a call, or a tenant limit is reached."
    );
    describe_counter!(
        CUT_OFF_CALLS_TOTAL,
        "Aborted calls and programs. Moves when an operator runs `anthill kill` while they are in flight."
    );
}

fn describe_gate() {
    describe_gauge!(
        AWAITED_TURNS,
        "Queued agents and calls, by `of` (agent, call, or worker for tasks that wait for one). Moves when demand exceeds the concurrency limits."
    );
    describe_histogram!(
        TURN_WAIT_SECONDS,
        Unit::Seconds,
        "Time that agents and calls spent queued, by `of` (agent or call). Moves when a queued agent or call starts."
    );
    describe_gauge!(
        LONGEST_WAIT_SECONDS,
        Unit::Seconds,
        "Age of the oldest queue entry, by `of` (agent or call). Moves when demand exceeds the concurrency limits."
    );
    describe_gauge!(
        HOLDS,
        "Active holds. Moves when an operator runs `anthill pause`, `kill` or `resume`."
    );
    describe_gauge!(
        DEGRADED_LEVELS,
        "Highest active degradation level, by `of` (all or tenant). Moves when an operator or the rule \
         `serve.degrade` sets a level."
    );
}

fn describe_work() {
    describe_counter!(
        AGENTS_TOTAL,
        "Finished agents, by `kind` and `outcome`. Moves when a task is worked on or reviewed."
    );
    describe_counter!(
        ARTIFACT_VERSIONS_TOTAL,
        "Artifact versions. Moves when a worker submits its output, or a change to it is merged."
    );
    describe_counter!(
        REVIEWS_TOTAL,
        "Reviews, by `verdict`. Moves when the checks of a role have evaluated its output."
    );
}

/// Single-label counters, each with its label and the label's values.
const LABELED_COUNTERS: [(&str, &str, &[&str]); 2] = [
    (TOOL_CACHE_LOOKUPS_TOTAL, "outcome", &["hit", "miss"]),
    (REVIEWS_TOTAL, "verdict", &["accepted", "rejected"]),
];

/// Creates the series up front. A counter that is created by its first increment shows no increase, so its
/// alert would not fire.
fn init_series() {
    for name in [ARTIFACT_VERSIONS_TOTAL, CUT_OFF_CALLS_TOTAL] {
        counter!(name).increment(0);
    }
    for (name, label, values) in LABELED_COUNTERS {
        for value in values {
            counter!(name, label => *value).increment(0);
        }
    }
    for kind in [AgentKind::Planner, AgentKind::Worker, AgentKind::Critic] {
        for outcome in ["done", "failed", "stalled"] {
            counter!(AGENTS_TOTAL, "kind" => kind.as_str(), "outcome" => outcome).increment(0);
        }
    }
    for of in ["agent", "call"] {
        adjust_queue_length(of, 0.0);
        drop(histogram!(TURN_WAIT_SECONDS, "of" => of));
    }
    record_holds(0);
}

/// Initializes a tenant's counters to zero.
pub fn init_tenant(tenant: &Arc<str>) {
    for by in ["allow_list", "guard", "quota"] {
        counter!(REFUSED_ACTIONS_TOTAL, "tenant" => Arc::clone(tenant), "by" => by).increment(0);
    }
}

/// Initializes the series of a tool label to zero.
pub fn init_tool(tool: &Arc<str>) {
    for outcome in ["ok", "failed", "unknown"] {
        counter!(TOOL_CALLS_TOTAL, "tool" => Arc::clone(tool), "outcome" => outcome).increment(0);
    }
    drop(histogram!(TOOL_CALL_SECONDS, "tool" => Arc::clone(tool)));
}

/// Counts an action denied by policy. `by` is `allow_list`, `guard` or `quota`.
pub fn record_refused_action(tenant: &TenantId, by: &'static str) {
    let tenant = labels::TENANTS.of(tenant.as_str());
    counter!(REFUSED_ACTIONS_TOTAL, "tenant" => tenant, "by" => by).increment(1);
}

pub(crate) fn record_tool_call(tool: Arc<str>, outcome: &'static str) {
    counter!(TOOL_CALLS_TOTAL, "tool" => tool, "outcome" => outcome).increment(1);
}

pub(crate) fn record_tool_duration(tool: Arc<str>, time: Duration) {
    histogram!(TOOL_CALL_SECONDS, "tool" => tool).record(time);
}

pub(crate) fn record_cache_lookup(outcome: &'static str) {
    counter!(TOOL_CACHE_LOOKUPS_TOTAL, "outcome" => outcome).increment(1);
}

pub(crate) fn record_finished_agent(kind: &'static str, outcome: &'static str) {
    counter!(AGENTS_TOTAL, "kind" => kind, "outcome" => outcome).increment(1);
}

/// Adjusts the queue length gauge. `of` is `agent`, `call` or `worker`.
pub(crate) fn adjust_queue_length(of: &'static str, change: f64) {
    gauge!(AWAITED_TURNS, "of" => of).increment(change);
}

pub(crate) fn record_longest_wait(of: &'static str, wait: Duration) {
    gauge!(LONGEST_WAIT_SECONDS, "of" => of).set(wait);
}

pub(crate) fn record_slot_wait(of: &'static str, after: Duration) {
    histogram!(TURN_WAIT_SECONDS, "of" => of).record(after.as_secs_f64());
}

pub(crate) fn record_artifact_version() {
    counter!(ARTIFACT_VERSIONS_TOTAL).increment(1);
}

pub(crate) fn record_review(verdict: &'static str) {
    counter!(REVIEWS_TOTAL, "verdict" => verdict).increment(1);
}

pub(crate) fn record_holds(count: usize) {
    gauge!(HOLDS).set(count as f64);
}

/// Records the highest active degradation level. `of` is `all` or `tenant`.
pub(crate) fn record_degradation(of: &'static str, level: DegradationLevel) {
    gauge!(DEGRADED_LEVELS, "of" => of).set(u8::from(level));
}

pub(crate) fn record_killed_call() {
    counter!(CUT_OFF_CALLS_TOTAL).increment(1);
}
