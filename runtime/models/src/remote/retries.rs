//! The retry budget, which keeps retries from adding load to a failing provider.
//!
//! Retries are limited to a tenth of the last minute's requests, with a minimum that is enough for one job. The
//! per-request `retries_max` alone is not enough: if all requests fail, it multiplies the load on a provider that is
//! already overloaded.

use std::time::Duration;

const REQUESTS_PER_RETRY: u32 = 10;
/// Retries per minute that are always allowed: four each for eight concurrent requests.
const RETRIES_ALWAYS: u32 = 32;
/// The length of each bucket of the one-minute sliding window.
const PART_SECONDS: u64 = 10;
const PARTS: u64 = 6;

/// The requests and retries of the last minute.
#[derive(Default)]
pub(crate) struct RetryBudget(Vec<Part>);

/// The counts in one bucket of the window.
#[derive(Default)]
struct Part {
    number: u64,
    requests: u32,
    retries: u32,
}

impl RetryBudget {
    pub(crate) fn asked(&mut self, now: Duration) {
        self.part(now).requests += 1;
    }

    /// Takes one retry from the budget. Returns `false` if none is left.
    pub(crate) fn may_retry(&mut self, now: Duration) -> bool {
        self.part(now);
        let sum = |count: fn(&Part) -> u32| self.0.iter().map(count).sum::<u32>();
        let allowed = RETRIES_ALWAYS.max(sum(|part| part.requests) / REQUESTS_PER_RETRY);
        let is_allowed = sum(|part| part.retries) < allowed;
        self.part(now).retries += u32::from(is_allowed);
        is_allowed
    }

    /// Returns the bucket for `now`, dropping expired ones.
    fn part(&mut self, now: Duration) -> &mut Part {
        let number = now.as_secs() / PART_SECONDS;
        self.0.retain(|part| part.number + PARTS > number);
        if self.0.last().is_none_or(|part| part.number != number) {
            self.0.push(Part {
                number,
                ..Part::default()
            });
        }
        self.0.last_mut().expect("the part of this moment is there")
    }
}

#[cfg(test)]
mod tests;
