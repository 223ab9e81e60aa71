//! Exponential backoff with full jitter.
//!
//! Jitter keeps workers that failed together from retrying together. A delay that the provider requests is honored up
//! to the configured maximum, and lengthened slightly at random for the same reason.
//!
//! A retry crate such as `backon` is not used. Whether to retry depends on the provider's response here, so the crate
//! would contribute only one multiplication.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::Clock;
use reqwest::header::HeaderMap;

use crate::config::ProviderConfig;

const SPREAD_DIVISOR: u32 = 10;
const DOUBLINGS_MAX: u32 = 16;

/// The backoff settings of one provider.
pub(crate) struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    pub(crate) fn new(config: &ProviderConfig) -> Self {
        Self {
            first: config.retry_wait_first.duration(),
            max: config.retry_wait_max.duration(),
        }
    }

    /// Returns the delay before the next attempt, after `attempt` failed ones. `asked` is the delay that the
    /// provider requested, if any.
    pub(crate) fn delay(&self, attempt: u32, asked: Option<Duration>) -> Duration {
        match asked {
            Some(asked) => {
                // Clamp first, because a provider may request a delay that would overflow a `Duration`.
                let asked = asked.min(self.max);
                let spread = (asked / SPREAD_DIVISOR).mul_f64(fastrand::f64());
                asked.saturating_add(spread).min(self.max)
            }
            None => self.ceiling(attempt).mul_f64(fastrand::f64()),
        }
    }

    fn ceiling(&self, attempt: u32) -> Duration {
        let doublings = attempt.saturating_sub(1).min(DOUBLINGS_MAX);
        self.first.saturating_mul(1 << doublings).min(self.max)
    }
}

/// Returns the retry delay that the headers request in any common format, or `None` if it is missing or invalid.
pub(crate) fn retry_after(headers: &HeaderMap, clock: &Arc<dyn Clock>) -> Option<Duration> {
    anthill_text::retry_after::requested_delay(|name| headers.get(name)?.to_str().ok(), clock.now())
}

#[cfg(test)]
mod tests;
