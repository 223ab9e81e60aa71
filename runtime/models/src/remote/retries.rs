//! The retry budget, which keeps retries from adding load to a failing provider.
//!
//! Retries are limited to a tenth of the last minute's requests, with a minimum that is enough for one job. The
//! per-request `retries_max` alone is not enough: if all requests fail, it multiplies the load on a provider that is
//! already overloaded.

use std::time::Duration;

const REQUESTS_PER_RETRY: u32 = 10;
/// Retries per minute that are always allowed: four each for eight concurrent requests.
const RETRIES_MIN: u32 = 32;
/// The length of each bucket of the one-minute sliding window.
const BUCKET_SECONDS: u64 = 10;
const BUCKETS: u64 = 6;

/// The requests and retries of the last minute.
#[derive(Default)]
pub(crate) struct RetryBudget(Vec<RetryBucket>);

/// The counts in one bucket of the window.
#[derive(Default)]
struct RetryBucket {
    number: u64,
    requests: u32,
    retries: u32,
}

impl RetryBudget {
    pub(crate) fn record_request(&mut self, now: Duration) {
        self.current_bucket(now).requests += 1;
    }

    /// Takes one retry from the budget. Returns `false` if none is left.
    pub(crate) fn try_acquire(&mut self, now: Duration) -> bool {
        self.current_bucket(now);
        let sum = |count: fn(&RetryBucket) -> u32| self.0.iter().map(count).sum::<u32>();
        let allowed = RETRIES_MIN.max(sum(|part| part.requests) / REQUESTS_PER_RETRY);
        let is_allowed = sum(|part| part.retries) < allowed;
        self.current_bucket(now).retries += u32::from(is_allowed);
        is_allowed
    }

    /// Returns the bucket for `now`, dropping expired ones.
    fn current_bucket(&mut self, now: Duration) -> &mut RetryBucket {
        let number = now.as_secs() / BUCKET_SECONDS;
        self.0.retain(|part| part.number + BUCKETS > number);
        if self.0.last().is_none_or(|part| part.number != number) {
            self.0.push(RetryBucket {
                number,
                ..RetryBucket::default()
            });
        }
        self.0.last_mut().expect("the part of this moment is there")
    }
}

#[cfg(test)]
mod tests;
