//! Tracks whether the node's cluster lease is known to be valid. Work waits at the gate while it is not.
//!
//! Every check reads the monotonic clock, so a process that was suspended notices the expiry before any of its timers
//! fire.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::Clock;
use tokio::sync::watch;

/// The validity of a node's lease. Clones share the same state. The default, for a single daemon, never expires.
#[derive(Clone, Default)]
pub struct LeaseValidity(Option<LeaseDeadline>);

#[derive(Clone)]
struct LeaseDeadline {
    until: watch::Sender<Duration>,
    clock: Arc<dyn Clock>,
}

impl LeaseValidity {
    /// Creates the state of a node that has not renewed its lease yet.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let until = watch::Sender::default();
        Self(Some(LeaseDeadline { until, clock }))
    }

    /// Sets the monotonic time until which the lease is valid.
    pub fn set(&self, until: Duration) {
        if let Some(limit) = &self.0 {
            limit.until.send_replace(until);
        }
    }

    /// Whether the lease is currently valid.
    pub fn is_valid(&self) -> bool {
        let limit = self.0.as_ref();
        limit.is_none_or(|limit| limit.clock.mono() < *limit.until.borrow())
    }

    /// Waits until the lease is valid.
    pub async fn wait(&self) {
        let Some(limit) = &self.0 else { return };
        while !self.is_valid() {
            // The channel cannot close, because `self` owns the sender.
            let _ = limit
                .until
                .subscribe()
                .wait_for(|until| limit.clock.mono() < *until)
                .await;
            // The lease becomes valid only after the node has applied the operator commands that it missed.
            // Yield, so that the caller first observes any `kill` among them.
            tokio::task::yield_now().await;
        }
    }

    /// Awaits `waiting`, then waits until the lease is valid.
    pub(super) async fn wait_after<T>(&self, waiting: impl Future<Output = T>) -> T {
        let turn = waiting.await;
        self.wait().await;
        turn
    }
}
