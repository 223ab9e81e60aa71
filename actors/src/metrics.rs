//! Metrics of the agents, by constant names and with bounded labels.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::job::level::Level;
use anthill_contracts::labels;
use metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};

use crate::agent::AgentKind;

/// Tool calls that ended, by `tool` and `outcome`: `ok`, `failed` or `unknown`.
pub const TOOL_CALLS_TOTAL: &str = "anthill_actors_tool_calls_total";

/// Time that they took, by `tool`.
pub const TOOL_CALL_SECONDS: &str = "anthill_actors_tool_call_seconds";

/// Actions that policy has refused, by `tenant` and by what has refused them: `allow_list`, `guard` or `quota`.
pub const REFUSED_ACTIONS_TOTAL: &str = "anthill_actors_refused_actions_total";

/// Calls of pure tools of bundles, by outcome: `hit` where a result was cached or an equal call under way, else `miss`.
pub const TOOL_CACHE_LOOKUPS_TOTAL: &str = "anthill_actors_tool_cache_lookups_total";

/// Agents that ended, by kind and outcome.
pub const AGENTS_TOTAL: &str = "anthill_actors_agents_total";

/// What waits for its turn, by what it is: `agent`, `call`, or `worker` for a task that has none.
pub const AWAITED_TURNS: &str = "anthill_actors_awaited_turns";

/// Time until the turn of what had to wait for it has come, by what it is: `agent` or `call`.
pub const TURN_WAIT_SECONDS: &str = "anthill_actors_turn_wait_seconds";

/// Age of the oldest that waits for its turn, by what it is: `agent` or `call`.
pub const LONGEST_WAIT_SECONDS: &str = "anthill_actors_longest_wait_seconds";

/// Artifact versions that became durable.
pub const ARTIFACT_VERSIONS_TOTAL: &str = "anthill_actors_artifact_versions_total";

/// Reviews, by verdict.
pub const REVIEWS_TOTAL: &str = "anthill_actors_reviews_total";

/// Parts of the work that operators hold back now.
pub const HOLDS: &str = "anthill_actors_holds";

/// The highest level at which work goes on with less than usual, by whose work it is: `all` or `tenant`.
pub const DEGRADED_LEVELS: &str = "anthill_actors_degraded_levels";

/// Calls and programs that operators have cut off while they were under way.
pub const CUT_OFF_CALLS_TOTAL: &str = "anthill_actors_cut_off_calls_total";

/// Tells the recorder what each metric means.
pub fn describe() {
    describe_calls();
    describe_turns();
    describe_work();
    begin_at_zero();
}

fn describe_calls() {
    describe_counter!(
        TOOL_CALLS_TOTAL,
        "Completed tool calls, by `tool` and `outcome`. Moves when an agent calls a tool."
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

fn describe_turns() {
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

/// Counters with one label, the label, and its values.
const KNOWN: [(&str, &str, &[&str]); 2] = [
    (TOOL_CACHE_LOOKUPS_TOTAL, "outcome", &["hit", "miss"]),
    (REVIEWS_TOTAL, "verdict", &["accepted", "rejected"]),
];

/// A counter that appears with its first event shows no increase, and its alert stays silent.
fn begin_at_zero() {
    for name in [ARTIFACT_VERSIONS_TOTAL, CUT_OFF_CALLS_TOTAL] {
        counter!(name).increment(0);
    }
    for (name, label, values) in KNOWN {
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
        turns_awaited(of, 0.0);
        drop(histogram!(TURN_WAIT_SECONDS, "of" => of));
    }
    holds(0);
}

/// What a tenant may do is counted from the moment at which it is known.
pub fn tenant_known(tenant: &Arc<str>) {
    for by in ["allow_list", "guard", "quota"] {
        counter!(REFUSED_ACTIONS_TOTAL, "tenant" => Arc::clone(tenant), "by" => by).increment(0);
    }
}

/// The same for a tool, by its label.
pub fn tool_known(tool: &Arc<str>) {
    for outcome in ["ok", "failed", "unknown"] {
        counter!(TOOL_CALLS_TOTAL, "tool" => Arc::clone(tool), "outcome" => outcome).increment(0);
    }
    drop(histogram!(TOOL_CALL_SECONDS, "tool" => Arc::clone(tool)));
}

/// Counts an action that policy refuses; `by` is `allow_list`, `guard` or `quota`.
pub fn refused_action(tenant: &TenantId, by: &'static str) {
    let tenant = labels::TENANTS.of(tenant.as_str());
    counter!(REFUSED_ACTIONS_TOTAL, "tenant" => tenant, "by" => by).increment(1);
}

/// Counts a call of a tool that has taken this long.
pub(crate) fn tool_call(tool: Arc<str>, outcome: &'static str, time: Duration) {
    counter!(TOOL_CALLS_TOTAL, "tool" => Arc::clone(&tool), "outcome" => outcome).increment(1);
    histogram!(TOOL_CALL_SECONDS, "tool" => tool).record(time);
}

pub(crate) fn tool_cache(outcome: &'static str) {
    counter!(TOOL_CACHE_LOOKUPS_TOTAL, "outcome" => outcome).increment(1);
}

pub(crate) fn agent(kind: &'static str, outcome: &'static str) {
    counter!(AGENTS_TOTAL, "kind" => kind, "outcome" => outcome).increment(1);
}

/// `of` is `agent` or `call`, here and below.
pub(crate) fn turns_awaited(of: &'static str, change: f64) {
    gauge!(AWAITED_TURNS, "of" => of).increment(change);
}

pub(crate) fn longest_wait(of: &'static str, wait: Duration) {
    gauge!(LONGEST_WAIT_SECONDS, "of" => of).set(wait);
}

pub(crate) fn turn_came(of: &'static str, after: Duration) {
    histogram!(TURN_WAIT_SECONDS, "of" => of).record(after.as_secs_f64());
}

pub(crate) fn artifact_version() {
    counter!(ARTIFACT_VERSIONS_TOTAL).increment(1);
}

pub(crate) fn review(verdict: &'static str) {
    counter!(REVIEWS_TOTAL, "verdict" => verdict).increment(1);
}

pub(crate) fn holds(count: usize) {
    gauge!(HOLDS).set(count as f64);
}

/// `of` is `all` or `tenant`.
pub(crate) fn degraded(of: &'static str, level: Level) {
    gauge!(DEGRADED_LEVELS, "of" => of).set(u8::from(level));
}

pub(crate) fn cut_off() {
    counter!(CUT_OFF_CALLS_TOTAL).increment(1);
}
