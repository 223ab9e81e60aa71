//! Metric names and descriptions. The configuration bounds the cardinality of the `provider` label.

use metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};

/// Requests by `provider` and `outcome`.
pub const REQUESTS_TOTAL: &str = "anthill_models_requests_total";
/// Tokens by `provider` and `direction` (`in`, `out`).
pub const TOKENS_TOTAL: &str = "anthill_models_tokens_total";
/// Input tokens by `provider` and `access` (`read`, `write`) that involved the provider's prompt cache.
pub const CACHE_TOKENS_TOTAL: &str = "anthill_models_cache_tokens_total";
/// Dollars that prompt caching saved, net of the surcharge for writes, by `provider`.
pub const CACHE_SAVED_DOLLARS: &str = "anthill_models_cache_saved_dollars";
/// Retries by `provider`.
pub const RETRIES_TOTAL: &str = "anthill_models_retries_total";
/// Retries that the retry budget denied or delayed, by `provider`.
pub const REFUSED_RETRIES_TOTAL: &str = "anthill_models_refused_retries_total";
/// Models whose circuit breaker is open, by `provider`. They get one request at a time.
pub const OPEN_BREAKERS: &str = "anthill_models_open_breakers";
/// Time that attempts were queued by the concurrency limit, the rate limit or the circuit breaker, by `provider`.
pub const PACE_SECONDS: &str = "anthill_models_pace_seconds";
/// Time from request to response by `provider`, including retries, backoff and queueing.
pub const REQUEST_SECONDS: &str = "anthill_models_request_seconds";

/// The values of the `outcome` label.
const OUTCOMES: [&str; 6] = ["ok", "key", "account", "refused", "unavailable", "malformed"];

/// Registers the metric descriptions. Call it once at startup.
pub fn describe() {
    describe_counter!(
        REQUESTS_TOTAL,
        "Model requests, by `provider` and `outcome`. Moves when a model call returns a response or an error."
    );
    describe_counter!(
        TOKENS_TOTAL,
        "Model tokens, by `provider` and `direction` (in or out). Moves when a model responds."
    );
    describe_counter!(
        CACHE_TOKENS_TOTAL,
        "Input tokens that involved the prompt cache, by `provider` and `access` (read or write). Moves when a \
         provider reports cached tokens."
    );
    describe_gauge!(
        CACHE_SAVED_DOLLARS,
        "Dollars saved by prompt caching since the start, net of the cost of writes, by `provider`. Moves when a \
         model with cache prices reports cached tokens."
    );
    describe_counter!(
        RETRIES_TOTAL,
        "Retries of failed requests, by `provider`. Moves when a provider temporarily rejects a request or drops the connection."
    );
    describe_counter!(
        REFUSED_RETRIES_TOTAL,
        "Retries denied or delayed by the retry budget, by `provider`. Moves when retries already make up a tenth of the requests."
    );
    describe_gauge!(
        OPEN_BREAKERS,
        "Models with an open circuit breaker, which get one request at a time, by `provider`. Moves when most \
         requests to a model fail, and when it recovers."
    );
    describe_histogram!(
        PACE_SECONDS,
        Unit::Seconds,
        "Time that requests were queued before being sent, by `provider`. Moves when an agent calls a model."
    );
    describe_histogram!(
        REQUEST_SECONDS,
        Unit::Seconds,
        "Time from request to response, including retries and waits, by `provider`. Moves when an agent calls a model."
    );
}

/// Initializes a provider's metrics to zero. A counter that first appears with its first event shows no increase, so
/// its alert would not fire.
pub(crate) fn register_provider(name: &str) {
    for outcome in OUTCOMES {
        counter!(REQUESTS_TOTAL, "provider" => name.to_owned(), "outcome" => outcome).increment(0);
    }
    for direction in ["in", "out"] {
        counter!(TOKENS_TOTAL, "provider" => name.to_owned(), "direction" => direction).increment(0);
    }
    for access in ["read", "write"] {
        counter!(CACHE_TOKENS_TOTAL, "provider" => name.to_owned(), "access" => access).increment(0);
    }
    gauge!(CACHE_SAVED_DOLLARS, "provider" => name.to_owned()).increment(0.0);
    for total in [RETRIES_TOTAL, REFUSED_RETRIES_TOTAL] {
        counter!(total, "provider" => name.to_owned()).increment(0);
    }
    for seconds in [PACE_SECONDS, REQUEST_SECONDS] {
        drop(histogram!(seconds, "provider" => name.to_owned()));
    }
    gauge!(OPEN_BREAKERS, "provider" => name.to_owned()).increment(0.0);
}
