//! The time limit of one answer, which runs while its provider is at work or keeps it waiting, and stands still while it waits
//! for others.
//!
//! Rejected: a limit on all of it. However long the line of requests is, the last of them would fail, although the provider
//! answers as fast as it can.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::Clock;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

/// What is left of the time for one answer.
pub(crate) struct TimeLeft {
    clock: Arc<dyn Clock>,
    left: Duration,
}

impl TimeLeft {
    /// All of this time.
    pub(crate) fn new(all: Duration, clock: Arc<dyn Clock>) -> Self {
        Self { clock, left: all }
    }

    /// Returns the time that is left.
    pub(crate) const fn get(&self) -> Duration {
        self.left
    }

    /// Has something done that counts, unless it takes longer than what is left.
    pub(crate) async fn spend<T>(&mut self, doing: impl Future<Output = T>) -> Result<T, Elapsed> {
        let begun = self.clock.mono();
        let done = timeout(self.left, doing).await;
        let spent = self.clock.mono().saturating_sub(begun);
        self.left = self.left.saturating_sub(spent);
        done
    }
}
