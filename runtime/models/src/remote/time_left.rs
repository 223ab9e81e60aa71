//! The timeout of one model call. It runs while the provider works or forces a wait, and pauses while the call is
//! queued behind others.
//!
//! Queue time is excluded, because calls at the end of a long queue would otherwise time out even if the
//! provider responds as fast as it can.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::Clock;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

/// The remaining time of one model call.
pub(crate) struct TimeLeft {
    clock: Arc<dyn Clock>,
    left: Duration,
}

impl TimeLeft {
    pub(crate) fn new(all: Duration, clock: Arc<dyn Clock>) -> Self {
        Self { clock, left: all }
    }

    pub(crate) const fn remaining(&self) -> Duration {
        self.left
    }

    /// Awaits `doing` and deducts the elapsed time. Fails if the remaining time runs out first.
    pub(crate) async fn spend<T>(&mut self, doing: impl Future<Output = T>) -> Result<T, Elapsed> {
        let started = self.clock.mono();
        let done = timeout(self.left, doing).await;
        let spent = self.clock.mono().saturating_sub(started);
        self.left = self.left.saturating_sub(spent);
        done
    }
}
