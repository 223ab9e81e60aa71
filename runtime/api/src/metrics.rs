//! The metrics of the server: names as constants, so that dashboards and tests can name only what exists.

use std::sync::Arc;

use ::metrics::{Unit, counter, describe_counter, describe_gauge};

/// Writes down all metrics of the process, as Prometheus reads them.
pub type MetricsPage = Arc<dyn Fn() -> String + Send + Sync>;

/// Requests that were answered, by the `status` of their answer. Those that break a rule of HTTP itself are not among them.
pub const REQUESTS: &str = "anthill_api_requests_total";
/// Those of them that called a model, by `status`.
pub const ENDPOINT_CALLS: &str = "anthill_api_endpoint_calls_total";
/// Connections that are open, by `listener`: `http` or `socket`.
pub const CONNECTIONS: &str = "anthill_api_connections";
/// How often a further connection came when as many were open as may be, by `listener`. For it the oldest without a known caller
/// was closed, else those without a request under way; where there were none, it was closed itself.
pub const REFUSED: &str = "anthill_api_refused_connections_total";
/// When the certificate ends that callers are shown, in seconds since 1970.
pub const CERTIFICATE_END: &str = "anthill_api_certificate_end_seconds";
/// Tokens of identity providers that callers came with, by `outcome`: `accepted`, or why not.
pub const TOKENS: &str = "anthill_api_identity_tokens_total";

/// The statuses that callers meet.
const STATUSES: [&str; 12] = [
    "200", "400", "401", "403", "404", "409", "413", "429", "500", "503", "504", "507",
];

/// What becomes of tokens.
const OUTCOMES: [&str; 10] = [
    "accepted",
    "form",
    "algorithm",
    "issuer",
    "key",
    "away",
    "audience",
    "time",
    "tenant",
    "role",
];

/// Describes every metric of this crate to the installed recorder.
pub fn describe() {
    describe_counter!(
        ENDPOINT_CALLS,
        "Calls of the model endpoint, by `status`. Moves when a response or its stream starts."
    );
    describe_counter!(
        REQUESTS,
        "API requests served, by `status`. Moves when a request completes, successfully or not."
    );
    describe_gauge!(
        CONNECTIONS,
        "Open connections, by `listener` (http or socket). Moves when a client connects or disconnects."
    );
    describe_counter!(
        REFUSED,
        "Connections that arrived at the connection limit, by `listener`. Moves when there are more clients than \
         `serve.connections_max`."
    );
    describe_gauge!(
        CERTIFICATE_END,
        Unit::Seconds,
        "Expiry time of the server's TLS certificate, in seconds since 1970. Moves when the files of `serve.tls` are renewed."
    );
    describe_counter!(
        TOKENS,
        "Identity provider tokens checked, by `outcome`. Moves when a caller presents such a token."
    );
    begin_at_zero();
}

/// A counter that appears with its first event shows no increase, and its alert stays silent.
fn begin_at_zero() {
    for status in STATUSES {
        counter!(REQUESTS, "status" => status).increment(0);
        counter!(ENDPOINT_CALLS, "status" => status).increment(0);
    }
    for outcome in OUTCOMES {
        counter!(TOKENS, "outcome" => outcome).increment(0);
    }
    for listener in ["http", "socket"] {
        counter!(REFUSED, "listener" => listener).increment(0);
    }
}
