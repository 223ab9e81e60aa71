//! API keys in a cluster: applying other nodes' changes, and creating the first admin's key exactly once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::NodeId;
use anthill_contracts::ports::cluster::Poll;
use anthill_contracts::ports::control::{ControlRow, ControlSpace};
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::{Keys, KeysInner};
use crate::services::cluster::Cluster;

/// The minimum interval between checks for new keys, which limits the queries that invalid keys can cause.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The name of the lock row that a node holds while it creates the first admin key. The name cannot collide with a key id,
/// because those contain no space.
const CREATOR_ROW: &str = "first admin";

/// The state of the checks for keys that this node has not cached yet. Concurrent requests share one check.
#[derive(Default)]
pub(super) struct KeyChecks {
    /// The number of checks started so far.
    pub(super) started: AtomicU64,
    last: Mutex<LastCheck>,
}

#[derive(Default)]
struct LastCheck {
    /// The earliest time at which the next check may start.
    next_at: Duration,
    /// The number of the last completed check.
    number: u64,
    failure: Option<UserError>,
    /// The control version of the keys that were last loaded.
    version: Option<u64>,
}

impl Keys {
    /// Applies other nodes' key changes for as long as this node is a member of the cluster.
    pub(crate) fn follow_changes(&self, cluster: &Cluster) {
        self.0.peers.set(cluster);
        let keys = Arc::clone(&self.0);
        cluster.on_change(&[ControlSpace::Keys], move || {
            let keys = Arc::clone(&keys);
            Box::pin(async move { keys.reload().await })
        });
    }
}

impl KeysInner {
    /// Loads every key change that was stored before this call.
    pub(super) async fn catch_up(&self, cluster: &Cluster) -> Result<(), UserError> {
        let earlier = self.checks.started.load(Ordering::SeqCst);
        let mut last = self.checks.last.lock().await;
        if last.number <= earlier {
            sleep(last.next_at.saturating_sub(self.clock.mono())).await;
            last.next_at = self.clock.mono() + CHECK_INTERVAL;
            let number = self.checks.started.fetch_add(1, Ordering::SeqCst) + 1;
            last.failure = self.reload_if_changed(cluster, &mut last.version).await.err();
            last.number = number;
        }
        last.failure.clone().map_or(Ok(()), Err)
    }

    async fn reload_if_changed(&self, cluster: &Cluster, loaded: &mut Option<u64>) -> Result<(), UserError> {
        let node_id = cluster.node_id();
        let renewal = None;
        let polled = cluster.coordinator().poll(Poll { node_id, renewal }).await?;
        let version = Some(
            polled
                .versions
                .get(&ControlSpace::Keys)
                .copied()
                .unwrap_or_default(),
        );
        if version != *loaded {
            self.reload().await?;
            *loaded = version;
        }
        Ok(())
    }

    /// Runs `work` with up-to-date keys, under a lock that excludes all other live nodes.
    pub(super) async fn with_creator_lock<T>(
        &self,
        work: impl Future<Output = Result<T, UserError>>,
    ) -> Result<T, UserError> {
        let space = ControlSpace::GivenKeys;
        let name = || CREATOR_ROW.to_owned();
        let Some(own_id) = self.peers.local_id() else {
            return work.await;
        };
        let version = loop {
            let row = self.store.get(space, name()).await?;
            let version = row.as_ref().map_or(0, |row| row.version);
            let holder = row.and_then(|row| String::from_utf8(row.value).ok()?.parse::<NodeId>().ok());
            if let Some(holder) = holder
                && self.peers.is_live_peer(holder).await?
            {
                sleep(CHECK_INTERVAL).await;
                continue;
            }
            let value = own_id.to_string().into_bytes();
            if self
                .store
                .swap(
                    space,
                    ControlRow {
                        name: name(),
                        version,
                        value,
                    },
                )
                .await?
            {
                break version + 1;
            }
        };
        // On failure the node does not start, and its lock ends with its membership.
        self.reload().await?;
        let done = work.await?;
        let value = Vec::new();
        self.store
            .swap(
                space,
                ControlRow {
                    name: name(),
                    version,
                    value,
                },
            )
            .await?;
        Ok(done)
    }
}
