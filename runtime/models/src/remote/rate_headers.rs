//! Parsing of rate limit headers: the request and token limits, their remaining capacity and their reset
//! times.
//!
//! `OpenAI` and Anthropic report the same values under different names. A reset time is a number of seconds,
//! a duration such as `6m0s`, or a timestamp with or without fractional seconds. Invalid values are ignored.
//! Limits are not configured per model, because such a table would be wrong as soon as an account moves to
//! another tier.

use std::time::{Duration, UNIX_EPOCH};

use anthill_contracts::ports::clock::Timestamp;
use reqwest::header::HeaderMap;

/// A request or token limit, as reported in response headers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct ReportedLimit {
    pub(crate) capacity: f64,
    pub(crate) remaining: f64,
    /// The time until the full capacity is available again.
    pub(crate) reset: Option<Duration>,
}

/// Returns the request limit and the token limit, in that order, if the headers report them.
pub(crate) fn parse_limits(headers: &HeaderMap, now: Timestamp) -> [Option<ReportedLimit>; 2] {
    ["requests", "tokens"].map(|unit| parse_limit(headers, unit, now))
}

fn parse_limit(headers: &HeaderMap, unit: &str, now: Timestamp) -> Option<ReportedLimit> {
    let text = |part: &str| {
        let names = [
            format!("x-ratelimit-{part}-{unit}"),
            format!("anthropic-ratelimit-{unit}-{part}"),
        ];
        let value = names.iter().find_map(|name| headers.get(name.as_str()))?;
        value.to_str().ok().map(str::trim)
    };
    let number = |part: &str| {
        text(part)?
            .parse::<f64>()
            .ok()
            .filter(|number| number.is_finite())
    };
    let capacity = number("limit").filter(|whole| *whole >= 1.0)?;
    Some(ReportedLimit {
        capacity,
        remaining: number("remaining").map_or(capacity, |left| left.clamp(0.0, capacity)),
        reset: text("reset").and_then(|text| time_until(text, now)),
    })
}

fn time_until(text: &str, now: Timestamp) -> Option<Duration> {
    if let Ok(seconds) = text.parse::<f64>() {
        return Duration::try_from_secs_f64(seconds).ok();
    }
    if let Ok(duration) = humantime::parse_duration(text) {
        return Some(duration);
    }
    let moment = humantime::parse_rfc3339(text).ok()?;
    let since_epoch = moment.duration_since(UNIX_EPOCH).ok()?;
    Some(since_epoch.saturating_sub(Duration::from_millis(now.0)))
}

#[cfg(test)]
mod tests;
