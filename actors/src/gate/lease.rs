//! Whether the node may rely on its lease. Work waits at the gate while it may not.
//!
//! Every check reads the monotonic clock, so a process that was frozen notices before any of its timers has run.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::Clock;
use tokio::sync::watch;

/// The trust of a node in its lease. Clones share it. The default is that of a single daemon, which never ends.
#[derive(Clone, Default)]
pub struct Trust(Option<Limit>);

#[derive(Clone)]
struct Limit {
    until: watch::Sender<Duration>,
    clock: Arc<dyn Clock>,
}

impl Trust {
    /// Returns the trust of a node that has not renewed yet.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let until = watch::Sender::default();
        Self(Some(Limit { until, clock }))
    }

    /// Sets the monotonic time at which the trust ends.
    pub fn set(&self, until: Duration) {
        if let Some(limit) = &self.0 {
            limit.until.send_replace(until);
        }
    }

    /// Whether the lease is trusted now.
    pub fn holds(&self) -> bool {
        let limit = self.0.as_ref();
        limit.is_none_or(|limit| limit.clock.mono() < *limit.until.borrow())
    }

    /// Waits until the lease is trusted.
    pub async fn wait(&self) {
        let Some(limit) = &self.0 else { return };
        while !self.holds() {
            // The sender lives in `self`.
            let _ = limit
                .until
                .subscribe()
                .wait_for(|until| limit.clock.mono() < *until)
                .await;
            // Trust returns after the changes of the meantime were applied. The caller must see a `kill` among them first.
            tokio::task::yield_now().await;
        }
    }

    /// Waits for a turn, and then until the lease is trusted.
    pub(super) async fn after<T>(&self, waiting: impl Future<Output = T>) -> T {
        let turn = waiting.await;
        self.wait().await;
        turn
    }
}
