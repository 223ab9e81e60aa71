//! Parsing of the retry delay from HTTP response headers.

use std::time::{Duration, UNIX_EPOCH};

use anthill_contracts::ports::clock::Timestamp;

/// Maximum rate limit reset value that is read as a delay. A larger one is a Unix timestamp.
const RESET_SECONDS_MAX: f64 = 1e9;

/// Returns the delay that `Retry-After` requests, in any of its common forms. `header` looks up a header's value.
pub fn requested_delay<'a>(header: impl Fn(&str) -> Option<&'a str>, now: Timestamp) -> Option<Duration> {
    if let Some(ms) = header("retry-after-ms").and_then(parse_number) {
        return seconds(ms / 1000.0);
    }
    let value = header("retry-after")?.trim();
    parse_number(value).map_or_else(
        || {
            Some(time_until(
                httpdate::parse_http_date(value)
                    .ok()?
                    .duration_since(UNIX_EPOCH)
                    .ok()?,
                now,
            ))
        },
        seconds,
    )
}

/// Returns the delay until the rate limit resets, if it is exhausted.
pub fn rate_limit_delay<'a>(header: impl Fn(&str) -> Option<&'a str>, now: Timestamp) -> Option<Duration> {
    ["x-ratelimit", "ratelimit", "x-rate-limit"]
        .iter()
        .find_map(|prefix| {
            header(&format!("{prefix}-remaining")).filter(|left| left.trim() == "0")?;
            match parse_number(header(&format!("{prefix}-reset"))?)? {
                reset if reset < RESET_SECONDS_MAX => seconds(reset),
                reset if reset < 1000.0 * RESET_SECONDS_MAX => Some(time_until(seconds(reset)?, now)),
                reset_ms => Some(time_until(seconds(reset_ms / 1000.0)?, now)),
            }
        })
}

fn parse_number(text: &str) -> Option<f64> {
    text.trim().parse().ok()
}

fn seconds(count: f64) -> Option<Duration> {
    Duration::try_from_secs_f64(count).ok()
}

fn time_until(since_epoch: Duration, now: Timestamp) -> Duration {
    since_epoch.saturating_sub(Duration::from_millis(now.0))
}
