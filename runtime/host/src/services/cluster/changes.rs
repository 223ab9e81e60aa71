//! Propagation of control changes: applies them on this node, and waits until all nodes have applied them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::cluster::{ClusterPollResult, Poll};
use anthill_contracts::ports::control::ControlSpace;
use anthill_contracts::ports::store::StoreError;
use anthill_scheduling::lease::{control_version, is_applied_everywhere};
use futures::future::{BoxFuture, join_all};
use tokio::time::timeout;
use tracing::{info, warn};

use super::{Cluster, lock};

/// The extra time, beyond the lease periods, that a change may take to reach all nodes.
const GRACE: Duration = Duration::from_secs(5);

/// The subscribers that refresh this node's caches when rows in the control store change.
#[derive(Default)]
pub(super) struct ChangeSubscribers {
    subscribers: Mutex<Vec<Arc<ChangeSubscriber>>>,
    /// The version that all subscribers have applied. Locked while they run.
    applied: tokio::sync::Mutex<u64>,
}

struct ChangeSubscriber {
    spaces: Vec<ControlSpace>,
    apply: Box<dyn Fn() -> BoxFuture<'static, Result<(), UserError>> + Send + Sync>,
    /// The newest version of `spaces` that was applied successfully.
    seen: Mutex<Option<u64>>,
}

impl ChangeSubscribers {
    pub(super) fn clear(&self) {
        lock(&self.subscribers).clear();
    }
}

impl ChangeSubscriber {
    async fn apply_if_changed(&self, result: &ClusterPollResult) -> Result<(), UserError> {
        let versions = self.spaces.iter().filter_map(|space| result.versions.get(space));
        let version = Some(versions.copied().max().unwrap_or_default());
        if *lock(&self.seen) != version {
            (self.apply)().await?;
            *lock(&self.seen) = version;
        }
        Ok(())
    }
}

impl Cluster {
    /// Calls `apply` shortly after registration and after every change in `spaces`, retrying until it succeeds. A
    /// single daemon never calls it.
    pub fn on_change(
        &self,
        spaces: &[ControlSpace],
        apply: impl Fn() -> BoxFuture<'static, Result<(), UserError>> + Send + Sync + 'static,
    ) {
        if self.0.is_shared {
            lock(&self.0.changes.subscribers).push(Arc::new(ChangeSubscriber {
                spaces: spaces.to_vec(),
                apply: Box::new(apply),
                seen: Mutex::default(),
            }));
        }
    }

    /// Applies the changes of the last poll. A node calls this before it starts jobs.
    pub async fn apply_changes(&self) -> Result<(), UserError> {
        let mut applied = self.0.changes.applied.lock().await;
        let polled = Arc::clone(&self.0.polls.borrow());
        let followers = lock(&self.0.changes.subscribers).clone();
        // Run all of them, so that one failure cannot prevent another from applying a `kill`.
        let outcomes = join_all(
            followers
                .iter()
                .map(|follower| follower.apply_if_changed(&polled)),
        )
        .await;
        outcomes.into_iter().collect::<Result<(), _>>()?;
        let version = control_version(&polled);
        if std::mem::replace(&mut *applied, version) != version {
            self.with_lease(|lease| lease.on_applied(version));
            self.poll_now();
        }
        Ok(())
    }

    /// Waits until every node, including this one, has applied all currently stored changes or has departed.
    pub async fn wait_until_applied(&self) -> Result<(), UserError> {
        if !self.0.is_shared {
            return Ok(());
        }
        let longest = self.cards().values().map(|card| card.lease_ms).max();
        // Allow two lease periods, because the timer for expiring a silent node may restart once.
        let patience = 2 * Duration::from_millis(longest.unwrap_or_default()) + GRACE;
        let waiting = async {
            let node_id = self.0.node_id;
            let renewal = None;
            let version = control_version(&self.0.prompt.poll(Poll { node_id, renewal }).await?);
            self.poll_faster();
            // Cannot fail, because `self` owns the sender.
            let _ = self
                .subscribe_to_polls()
                .wait_for(|polled| is_applied_everywhere(polled, version))
                .await;
            Ok(())
        };
        tokio::select! {
            outcome = timeout(patience, waiting) => outcome.unwrap_or_else(|_| Err(self.unconfirmed_error())),
            () = self.wait_until_lost() => Err(StoreError::LeaseLost.into()),
        }
    }

    /// Applies changes after every poll.
    pub(super) async fn apply_loop(self) {
        let mut polls = self.subscribe_to_polls();
        let mut is_failing = false;
        polls.mark_changed();
        while polls.changed().await.is_ok() {
            let outcome = self.apply_changes().await;
            match &outcome {
                Ok(()) if is_failing => info!("applied the cluster's changes"),
                Err(error) if !is_failing => warn!(%error, "cannot apply a change of the cluster; retrying"),
                _ => {}
            }
            is_failing = outcome.is_err();
        }
    }

    fn unconfirmed_error(&self) -> UserError {
        let cards = self.cards();
        let polled = Arc::clone(&self.0.polls.borrow());
        let behind = polled
            .nodes
            .iter()
            .filter(|node| node.applied < control_version(&polled));
        let names: Vec<_> = behind
            .filter_map(|node| Some(cards.get(&node.node_id)?.name.as_str()))
            .collect();
        let who = match names.as_slice() {
            [] => "the nodes".to_owned(),
            names => format!("`{}`", names.join("`, `")),
        };
        let message = format!("the change is stored, but {who} did not confirm it in time");
        UserError::new(&codes::DATABASE_UNAVAILABLE, message)
    }
}
