//! The budget of retries: a provider that fails must not be asked more for that.
//!
//! Retries are a tenth of the requests of the last minute at most, and always as many as one job needs. Rejected: to leave
//! it at `retries_max`, a budget for each request. Where all fail, it multiplies the load of a provider that has too much.

use std::time::Duration;

/// One retry for this many requests.
const REQUESTS_PER_RETRY: u32 = 10;
/// Retries in a minute that need no requests: those of eight requests at a time, with four each.
const RETRIES_ALWAYS: u32 = 32;
/// The parts of the minute by which it moves on.
const PART_SECONDS: u64 = 10;
const PARTS: u64 = 6;

/// The requests and retries of the last minute.
#[derive(Default)]
pub(crate) struct RetryBudget(Vec<Part>);

/// What there was in one part of the minute.
#[derive(Default)]
struct Part {
    number: u64,
    requests: u32,
    retries: u32,
}

impl RetryBudget {
    /// Takes in a request.
    pub(crate) fn asked(&mut self, now: Duration) {
        self.part(now).requests += 1;
    }

    /// Whether there may be another retry, which counts as one then.
    pub(crate) fn may_retry(&mut self, now: Duration) -> bool {
        self.part(now);
        let sum = |count: fn(&Part) -> u32| self.0.iter().map(count).sum::<u32>();
        let allowed = RETRIES_ALWAYS.max(sum(|part| part.requests) / REQUESTS_PER_RETRY);
        let is_allowed = sum(|part| part.retries) < allowed;
        self.part(now).retries += u32::from(is_allowed);
        is_allowed
    }

    /// The part of this moment; forgets those that are over.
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
