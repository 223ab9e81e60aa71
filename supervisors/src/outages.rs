//! Tracks the time that a node spends without its database, which does not count against a job's wall time budget.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::ports::clock::Clock;

/// Minimum extension of a timer because of an outage.
const EXTENSION_MIN: Duration = Duration::from_millis(100);

/// A node's database outages. Clones share the same state.
#[derive(Clone)]
pub struct Outages {
    clock: Arc<dyn Clock>,
    state: Arc<Mutex<OutageState>>,
}

#[derive(Default)]
struct OutageState {
    /// The total duration of past outages.
    total: Duration,
    /// The start of the current outage, if any.
    since: Option<Duration>,
}

impl Outages {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            state: Arc::default(),
        }
    }

    /// Starts an outage, unless one is in progress.
    pub fn start(&self) {
        self.state().since.get_or_insert_with(|| self.clock.mono());
    }

    /// Ends the current outage, if any.
    pub fn end(&self) {
        let mut record = self.state();
        if let Some(since) = record.since.take() {
            record.total += self.clock.mono().saturating_sub(since);
        }
    }

    /// Returns the time on a monotonic clock that stops during outages.
    pub(crate) fn uptime(&self) -> Duration {
        let record = self.state();
        let now = record.since.unwrap_or_else(|| self.clock.mono());
        now.saturating_sub(record.total)
    }

    /// Sleeps for `left`, not counting time spent in outages.
    pub(crate) async fn sleep(&self, mut left: Duration) {
        loop {
            let before = self.downtime();
            tokio::time::sleep(left).await;
            let lost = self.downtime().saturating_sub(before);
            if lost.is_zero() {
                return;
            }
            left = lost.max(EXTENSION_MIN);
        }
    }

    fn downtime(&self) -> Duration {
        let record = self.state();
        let current = record.since.map(|since| self.clock.mono().saturating_sub(since));
        record.total + current.unwrap_or_default()
    }

    fn state(&self) -> MutexGuard<'_, OutageState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
