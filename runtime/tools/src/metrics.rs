//! Metric names for this crate, as constants so that dashboards and tests can only refer to metrics that exist.

use metrics::{counter, describe_counter};

/// Tool calls, by `tool` (`of_bundle` for all bundle-defined tools, `unknown` for nonexistent ones) and `outcome` (`ok`
/// or `refused`).
pub const CALLS: &str = "anthill_tools_calls_total";
/// Search indexes built.
pub const INDEXES: &str = "anthill_tools_indexes_total";

/// Describes every metric of this crate to the installed recorder.
pub fn describe() {
    describe_counter!(
        CALLS,
        "Tool calls on this node, by `tool` and `outcome` (ok or refused). Moves when an agent reads or searches documents."
    );
    describe_counter!(
        INDEXES,
        "Search indexes built over a job's documents. Moves when an agent searches them for the first time."
    );
    anthill_documents::metrics::describe();
    init_counters();
}

/// Initializes the counters to zero. A counter that first appears with an event shows no increase, so its alert would
/// not fire.
fn init_counters() {
    counter!(INDEXES).increment(0);
    for tool in ["of_bundle", "unknown"] {
        init_tool_counters(tool);
    }
}

/// Initializes a tool's call counters to zero.
pub(crate) fn init_tool_counters(name: &str) {
    for outcome in ["ok", "refused"] {
        counter!(CALLS, "tool" => name.to_owned(), "outcome" => outcome).increment(0);
    }
}
