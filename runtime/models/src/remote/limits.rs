//! What a provider says in its headers of the rate that it allows: requests and tokens, what is left of them, and when all
//! of it is there again.
//!
//! Both protocols say the same under other names, and the time in four forms: seconds, a duration such as `6m0s`, and a
//! moment with or without fractions. What makes no sense is as good as nothing. Rejected: a table of limits by model in the
//! configuration. It would be wrong on the day on which an account is raised to another tier.

use std::time::{Duration, UNIX_EPOCH};

use anthill_contracts::ports::clock::Timestamp;
use reqwest::header::HeaderMap;

/// A limit on requests or on tokens.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Limit {
    /// The whole of it.
    pub(crate) whole: f64,
    /// What is left.
    pub(crate) left: f64,
    /// How long until the whole is there again.
    pub(crate) reset: Option<Duration>,
}

/// The limits on requests and on tokens, in this order, where the headers name them.
pub(crate) fn read(headers: &HeaderMap, now: Timestamp) -> [Option<Limit>; 2] {
    ["requests", "tokens"].map(|unit| limit(headers, unit, now))
}

fn limit(headers: &HeaderMap, unit: &str, now: Timestamp) -> Option<Limit> {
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
    let whole = number("limit").filter(|whole| *whole >= 1.0)?;
    Some(Limit {
        whole,
        left: number("remaining").map_or(whole, |left| left.clamp(0.0, whole)),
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
