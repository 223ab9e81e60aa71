//! The metrics of this crate: names as constants, so that dashboards and tests can name only what exists.

use metrics::{counter, describe_counter};

/// Calls that the toolbox has carried out, by `tool` (`of_bundle` for all that bundles bring, `unknown` for those that there are
/// not) and `outcome` (`ok` or `refused`).
pub const CALLS: &str = "anthill_tools_calls_total";
/// Search indexes that were built.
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
    begin_at_zero();
}

/// A counter that appears with its first event shows no increase, and its alert stays silent.
fn begin_at_zero() {
    counter!(INDEXES).increment(0);
    for tool in ["of_bundle", "unknown"] {
        tool_known(tool);
    }
}

/// Counts calls of a tool from the moment at which it is there.
pub(crate) fn tool_known(name: &str) {
    for outcome in ["ok", "refused"] {
        counter!(CALLS, "tool" => name.to_owned(), "outcome" => outcome).increment(0);
    }
}
