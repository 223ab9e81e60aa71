//! The server's metrics. Their names are constants, so that dashboards and tests can refer only to existing ones.

use std::sync::Arc;

use ::metrics::{Unit, counter, describe_counter, describe_gauge};

/// Renders all of the process's metrics in the Prometheus text format.
pub type MetricsRenderer = Arc<dyn Fn() -> String + Send + Sync>;

/// Completed requests, by response `status`. Requests that violate HTTP itself are not counted.
pub const REQUESTS: &str = "anthill_api_requests_total";
/// The subset of [`REQUESTS`] that called a model, by `status`.
pub const ENDPOINT_CALLS: &str = "anthill_api_endpoint_calls_total";
/// Open connections, by `listener`: `http` or `socket`.
pub const CONNECTIONS: &str = "anthill_api_connections";
/// Connections that arrived at the connection limit, by `listener`. To admit one, the server closes the oldest
/// unauthenticated connection or, failing that, the idle ones. If none can be closed, it closes the new connection.
pub const REFUSED_CONNECTIONS: &str = "anthill_api_refused_connections_total";
/// The expiry time of the server's TLS certificate, in seconds since 1970.
pub const CERTIFICATE_END: &str = "anthill_api_certificate_end_seconds";
/// Identity provider tokens that callers presented, by `outcome`: `accepted`, or the reason for rejection.
pub const TOKENS: &str = "anthill_api_identity_tokens_total";

/// The common response statuses, whose counters start at zero.
const STATUSES: [&str; 12] = [
    "200", "400", "401", "403", "404", "409", "413", "429", "500", "503", "504", "507",
];

/// The values of the `outcome` label of [`TOKENS`].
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
        REFUSED_CONNECTIONS,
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
    init_counters();
}

/// Registers the counters at zero. A counter that is created by its first increment shows no increase, so its
/// alert would not fire.
fn init_counters() {
    for status in STATUSES {
        counter!(REQUESTS, "status" => status).increment(0);
        counter!(ENDPOINT_CALLS, "status" => status).increment(0);
    }
    for outcome in OUTCOMES {
        counter!(TOKENS, "outcome" => outcome).increment(0);
    }
    for listener in ["http", "socket"] {
        counter!(REFUSED_CONNECTIONS, "listener" => listener).increment(0);
    }
}
