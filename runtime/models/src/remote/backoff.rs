//! How long to wait before the next try.
//!
//! Exponential with full jitter: many workers that failed together must not come back together. What the provider asks
//! for is honoured, up to the configured bound, and spread a little upwards for the same reason. Rejected: a crate for
//! retries, such as `backon`. It also decides whether to try again, and that follows from the provider's answer here; what
//! would be left of it is one multiplication.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::Clock;
use reqwest::header::HeaderMap;

use crate::config::ProviderConfig;

const SPREAD_DIVISOR: u32 = 10;
const DOUBLINGS_MAX: u32 = 16;

/// The waits of one provider.
pub(crate) struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    /// The waits that the configuration says.
    pub(crate) fn new(config: &ProviderConfig) -> Self {
        Self {
            first: config.retry_wait_first.duration(),
            max: config.retry_wait_max.duration(),
        }
    }

    /// The wait after this many tries.
    pub(crate) fn wait(&self, attempt: u32, asked: Option<Duration>) -> Duration {
        match asked {
            Some(asked) => {
                // Bounded first: a provider may ask for more than a duration can hold.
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

/// What a provider asks for, in any of the forms in use; nothing where the header is absent or makes no sense.
pub(crate) fn retry_after(headers: &HeaderMap, clock: &Arc<dyn Clock>) -> Option<Duration> {
    anthill_text::retry_after::asked(|name| headers.get(name)?.to_str().ok(), clock.now())
}

#[cfg(test)]
mod tests;
