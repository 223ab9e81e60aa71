//! What the two formats of a response have in common.

use anthill_contracts::job::protocol::{Reply, RequestedCall};
use serde_json::Value;

/// What is known of a response before its reply.
pub(crate) struct Head {
    pub(crate) id: String,
    pub(crate) model: String,
    /// Seconds since the Unix epoch.
    pub(crate) created: u64,
}

/// Writes one response, either whole or as server-sent events.
pub(crate) trait Form: Send {
    /// Returns the whole response.
    fn whole(&mut self, reply: &Reply) -> Value;

    /// Returns the events for more text.
    fn text(&mut self, text: &str) -> String;

    /// Returns the events that follow the last text.
    fn end(&mut self, reply: &Reply) -> String;

    /// Returns the events that end the stream with an error.
    fn failure(&mut self, error: &Value) -> String;
}

/// Returns a call's arguments as the model wrote them.
pub(crate) fn arguments(call: &RequestedCall) -> String {
    call.args
        .as_str()
        .map_or_else(|| call.args.to_string(), str::to_owned)
}
