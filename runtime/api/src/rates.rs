//! How many requests each caller may send: each key, each user of an identity provider, and each user at the socket.
//!
//! Ten seconds' worth may come at once, so that a program may begin to watch a thousand jobs. Callers who are not known have no
//! limit: to refuse them for that costs as much as to refuse them anyway, and others may share their address.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::ports::identity::caller_id;
use governor::clock::Clock as _;
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};

/// For how many seconds requests are saved up.
const SAVED_SECONDS: NonZeroU32 = NonZeroU32::new(10).expect("it is not zero");

/// After how many requests callers are forgotten that have fallen silent.
const REQUESTS_UNTIL_FORGOTTEN: u64 = 10_000;

/// Tells the most requests of one caller a second, as of now; those of ten seconds may come at once.
pub type RequestRate = Arc<dyn Fn() -> usize + Send + Sync>;

/// Counts the requests of callers against a limit that may change. After a change all callers begin anew.
pub(crate) struct LiveRates {
    per_second_max: RequestRate,
    counted: Mutex<(usize, Arc<Rates>)>,
}

impl LiveRates {
    /// Nothing is counted yet.
    pub(crate) fn new(per_second_max: RequestRate) -> Self {
        let most = per_second_max();
        Self {
            per_second_max,
            counted: Mutex::new((most, Arc::new(Rates::new(most)))),
        }
    }

    /// Counts a request. The error says for how many seconds its caller has to wait.
    pub(crate) fn count(&self, caller: &str) -> Result<(), u64> {
        let mut counted = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        let most = (self.per_second_max)();
        if counted.0 != most {
            *counted = (most, Arc::new(Rates::new(most)));
        }
        let rates = Arc::clone(&counted.1);
        drop(counted);
        rates.count(&caller_id(caller).to_owned())
    }
}

/// Counts the requests of callers against one limit.
struct Rates {
    callers: DefaultKeyedRateLimiter<String>,
    requests: AtomicU64,
}

impl Rates {
    fn new(per_second_max: usize) -> Self {
        let most = u32::try_from(per_second_max).unwrap_or(u32::MAX);
        let most = NonZeroU32::new(most).unwrap_or(NonZeroU32::MIN);
        let saved = most.saturating_mul(SAVED_SECONDS);
        Self {
            callers: RateLimiter::keyed(Quota::per_second(most).allow_burst(saved)),
            requests: AtomicU64::default(),
        }
    }

    fn count(&self, caller: &String) -> Result<(), u64> {
        if (self.requests.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(REQUESTS_UNTIL_FORGOTTEN) {
            self.callers.retain_recent();
        }
        self.callers
            .check_key(caller)
            .map_err(|refused| refused.wait_time_from(self.callers.clock().now()).as_secs() + 1)
    }
}

#[cfg(test)]
mod tests;
