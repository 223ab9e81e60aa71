//! Request rate limits for each caller: an API key, a user of an identity provider, or a user on the socket.
//!
//! Bursts of up to ten seconds' worth of requests are allowed, so that a program can start watching a
//! thousand jobs. Unauthenticated callers have no limit: rejecting them for their rate would cost as much as
//! rejecting them as unauthenticated, and other callers may share their address.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::ports::identity::caller_id;
use governor::clock::Clock as _;
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};

/// The burst size, in seconds' worth of requests.
const BURST_SECONDS: NonZeroU32 = NonZeroU32::new(10).expect("it is not zero");

/// The number of requests after which idle callers are evicted.
const REQUESTS_PER_CLEANUP: u64 = 10_000;

/// Returns the current limit on requests per second for each caller. Bursts of ten seconds' worth are allowed.
pub type RequestRate = Arc<dyn Fn() -> usize + Send + Sync>;

/// A per-caller rate limiter whose limit can change. A change resets all counts.
pub(crate) struct ReloadableRateLimiter {
    per_second_max: RequestRate,
    current: Mutex<(usize, Arc<CallerRateLimiter>)>,
}

impl ReloadableRateLimiter {
    pub(crate) fn new(per_second_max: RequestRate) -> Self {
        let most = per_second_max();
        Self {
            per_second_max,
            current: Mutex::new((most, Arc::new(CallerRateLimiter::new(most)))),
        }
    }

    /// Counts a request. Over the limit, returns the number of seconds that the caller must wait.
    pub(crate) fn check(&self, caller: &str) -> Result<(), u64> {
        let mut counted = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let most = (self.per_second_max)();
        if counted.0 != most {
            *counted = (most, Arc::new(CallerRateLimiter::new(most)));
        }
        let rates = Arc::clone(&counted.1);
        drop(counted);
        rates.check(&caller_id(caller).to_owned())
    }
}

/// A per-caller rate limiter with a fixed limit.
struct CallerRateLimiter {
    callers: DefaultKeyedRateLimiter<String>,
    requests: AtomicU64,
}

impl CallerRateLimiter {
    fn new(per_second_max: usize) -> Self {
        let most = u32::try_from(per_second_max).unwrap_or(u32::MAX);
        let most = NonZeroU32::new(most).unwrap_or(NonZeroU32::MIN);
        let saved = most.saturating_mul(BURST_SECONDS);
        Self {
            callers: RateLimiter::keyed(Quota::per_second(most).allow_burst(saved)),
            requests: AtomicU64::default(),
        }
    }

    fn check(&self, caller: &String) -> Result<(), u64> {
        if (self.requests.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(REQUESTS_PER_CLEANUP) {
            self.callers.retain_recent();
        }
        self.callers
            .check_key(caller)
            .map_err(|rejected| rejected.wait_time_from(self.callers.clock().now()).as_secs() + 1)
    }
}

#[cfg(test)]
mod tests;
