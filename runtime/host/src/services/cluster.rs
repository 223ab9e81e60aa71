//! A node's membership in its cluster: its lease, its view of the other nodes, control changes and commands.
//!
//! Four separate tasks do the work, so that nothing delays a lease renewal: one polls, one expires silent
//! nodes, one applies control changes and one exchanges commands. A single daemon runs none of them: its
//! tables are in memory and its lease is the directory lock.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_actors::gate::lease::LeaseValidity;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::NodeId;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::cluster::{ClusterPollResult, Coordinator, Departure, NodeCard};
use anthill_scheduling::lease::NodeLease;
use anthill_store::ownership::MemoryCoordinator;
use futures::FutureExt as _;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::{info, warn};

mod changes;
mod commands;
mod format;
mod polling;
mod relay;

pub use relay::{FeedAddress, RelayFeed};

/// The time that a node spends trying to remove its row when it leaves. If that fails, the other nodes expire it.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The arguments of [`Cluster::join`].
pub struct ClusterArguments {
    /// A fresh ID that no node has used before.
    pub node_id: NodeId,
    /// The node's card: the description that it publishes to the other nodes, including its lease period.
    pub card: NodeCard,
    /// A handle whose operations fail during a database outage.
    pub prompt: Arc<dyn Coordinator>,
    /// A handle whose operations retry until an outage ends.
    pub patient: Arc<dyn Coordinator>,
    pub clock: Arc<dyn Clock>,
}

/// A handle to a node's cluster membership, which lasts until the node leaves or loses its lease.
#[derive(Clone)]
pub struct Cluster(Arc<Membership>);

struct Membership {
    node_id: NodeId,
    is_shared: bool,
    prompt: Arc<dyn Coordinator>,
    patient: Arc<dyn Coordinator>,
    clock: Arc<dyn Clock>,
    lease_validity: LeaseValidity,
    state: Mutex<MembershipState>,
    polls: watch::Sender<Arc<ClusterPollResult>>,
    is_lost: watch::Sender<bool>,
    wake: Notify,
    jobs: AtomicU64,
    /// Serializes writes of the card.
    card_lock: tokio::sync::Mutex<()>,
    changes: changes::ChangeSubscribers,
    commands: commands::CommandExchange,
    relay: relay::Relay,
    format: format::ActiveFormat,
    tasks: Mutex<JoinSet<()>>,
}

struct MembershipState {
    lease: NodeLease,
    card: NodeCard,
    cards: Arc<BTreeMap<NodeId, NodeCard>>,
    /// The nodes that the last poll found silent for a whole lease period.
    silent: Vec<(NodeId, Departure)>,
    /// When the last successful poll was sent.
    polled_at: Duration,
    /// The last time that the node had a reason to poll faster.
    hurried_at: Option<Duration>,
}

impl Cluster {
    /// Creates the membership of a standalone node, which does not share its store.
    pub fn standalone(node_id: NodeId, clock: Arc<dyn Clock>) -> Self {
        let tables = Arc::new(MemoryCoordinator::default());
        let card = NodeCard::default();
        let joined = tables.tables().join(node_id, card.clone());
        joined.expect("nobody has departed from new tables");
        let cluster = Self(Arc::new(Membership::new(ClusterArguments {
            node_id,
            card,
            prompt: Arc::clone(&tables) as _,
            patient: tables,
            clock,
        })));
        cluster.poll_now();
        cluster
    }

    /// Joins the cluster of a shared store, and renews the lease until [`Self::leave`].
    pub async fn join(arguments: ClusterArguments) -> Result<Self, UserError> {
        let node_id = arguments.node_id;
        let card = arguments.card.clone();
        arguments.prompt.join(node_id, card).await?;
        let cluster = Self(Arc::new(Membership {
            is_shared: true,
            lease_validity: LeaseValidity::new(Arc::clone(&arguments.clock)),
            ..Membership::new(arguments)
        }));
        if let Err(error) = cluster.poll().await {
            cluster.leave().await;
            return Err(error.into());
        }
        cluster.spawn(cluster.clone().poll_loop());
        cluster.spawn(cluster.clone().expiry_loop());
        cluster.spawn(cluster.clone().apply_loop());
        cluster.spawn(cluster.clone().exchange_loop());
        info!(%node_id, nodes = cluster.cards().len(), "joined the cluster");
        Ok(cluster)
    }

    /// Leaves the cluster: invalidates the lease, drops the handlers and removes the node's row. The node's jobs are
    /// released, and no crash is counted against them.
    pub async fn leave(&self) {
        self.end();
        let mut tasks = std::mem::take(&mut *lock(&self.0.tasks));
        tasks.shutdown().await;
        self.0.changes.clear();
        self.0.commands.clear();
        self.0.relay.clear();
        let leaving = timeout(
            LEAVE_TIMEOUT,
            self.0.prompt.depart(self.0.node_id, Departure::Left),
        );
        if !matches!(leaving.await, Ok(Ok(_))) {
            warn!("cannot leave the cluster; other nodes take over when this node's lease expires");
        }
    }

    pub fn node_id(&self) -> NodeId {
        self.0.node_id
    }

    /// Returns the coordinator for callers' requests, which fails during an outage.
    pub fn coordinator(&self) -> &Arc<dyn Coordinator> {
        &self.0.prompt
    }

    /// Returns the coordinator for background work, which retries until an outage ends.
    pub fn retrying_coordinator(&self) -> &Arc<dyn Coordinator> {
        &self.0.patient
    }

    /// Whether other nodes can join.
    pub fn is_shared(&self) -> bool {
        self.0.is_shared
    }

    /// Subscribes to the result of each successful poll. A single daemon polls only on [`Self::poll_now`].
    pub fn subscribe_to_polls(&self) -> watch::Receiver<Arc<ClusterPollResult>> {
        self.0.polls.subscribe()
    }

    /// Returns the cards of the nodes seen in the last poll.
    pub fn cards(&self) -> Arc<BTreeMap<NodeId, NodeCard>> {
        Arc::clone(&self.state().cards)
    }

    /// Returns this node's card.
    pub fn card(&self) -> NodeCard {
        self.state().card.clone()
    }

    /// Updates this node's card. The lease period cannot be changed.
    pub async fn update_card(&self, change: impl FnOnce(&mut NodeCard)) -> Result<(), UserError> {
        let _turn = self.0.card_lock.lock().await;
        let old = self.card();
        let mut card = old.clone();
        change(&mut card);
        card.lease_ms = old.lease_ms;
        if card != old || self.cards().get(&self.0.node_id) != Some(&card) {
            self.0.prompt.update_card(self.0.node_id, card.clone()).await?;
            self.state().card = card;
            self.poll_now();
        }
        Ok(())
    }

    /// Sets the number of running jobs that the next poll reports.
    pub fn report_jobs(&self, jobs: u64) {
        self.0.jobs.store(jobs, Ordering::Relaxed);
    }

    /// Returns the handle through which the gate checks that the lease is valid.
    pub fn lease_validity(&self) -> LeaseValidity {
        self.0.lease_validity.clone()
    }

    /// Whether this node currently considers its lease valid.
    pub fn is_lease_valid(&self) -> bool {
        self.0.lease_validity.is_valid()
    }

    /// Waits until the lease is valid.
    pub async fn wait_for_valid_lease(&self) {
        self.0.lease_validity.wait().await;
    }

    /// Whether the membership has ended: the lease was expired, or the node has left.
    pub fn is_lost(&self) -> bool {
        *self.0.is_lost.borrow()
    }

    /// Waits until the membership has ended.
    pub async fn wait_until_lost(&self) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.0.is_lost.subscribe().wait_for(|is_lost| *is_lost).await;
    }

    /// Whether a node is live and renews its lease on time.
    pub fn is_responsive(&self, node_id: NodeId) -> bool {
        let state = self.state();
        state.cards.contains_key(&node_id) && !state.lease.is_overdue(node_id)
    }

    /// Returns the live node with the lowest rank, or `None` while this node's lease is not valid.
    pub fn leader(&self) -> Option<NodeId> {
        let first = self.0.polls.borrow().nodes.first().map(|node| node.node_id);
        first.filter(|_| self.is_lease_valid())
    }

    /// Whether this node is the leader, which runs the cluster's singleton tasks.
    pub fn is_leader(&self) -> bool {
        self.leader() == Some(self.0.node_id)
    }

    fn state(&self) -> MutexGuard<'_, MembershipState> {
        lock(&self.0.state)
    }

    /// Updates the lease and propagates its validity to the gate.
    fn with_lease<T>(&self, change: impl FnOnce(&mut NodeLease) -> T) -> T {
        let lease = &mut self.state().lease;
        let outcome = change(lease);
        self.0.lease_validity.set(lease.trusted_until());
        outcome
    }

    fn end(&self) {
        self.with_lease(NodeLease::end);
        self.0.is_lost.send_replace(true);
    }

    /// Runs a task until the membership ends. A panic ends the membership, which makes the daemon rejoin.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let cluster = self.clone();
        lock(&self.0.tasks).spawn(async move {
            tokio::select! {
                _ = AssertUnwindSafe(task).catch_unwind() => cluster.end(),
                () = cluster.wait_until_lost() => {}
            }
        });
    }
}

impl Membership {
    /// Creates a standalone membership.
    fn new(arguments: ClusterArguments) -> Self {
        let state = MembershipState {
            lease: NodeLease::new(arguments.node_id, Duration::from_millis(arguments.card.lease_ms)),
            card: arguments.card,
            cards: Arc::default(),
            silent: Vec::new(),
            polled_at: Duration::ZERO,
            hurried_at: None,
        };
        Self {
            node_id: arguments.node_id,
            is_shared: false,
            prompt: arguments.prompt,
            patient: arguments.patient,
            clock: arguments.clock,
            lease_validity: LeaseValidity::default(),
            state: Mutex::new(state),
            polls: watch::Sender::default(),
            is_lost: watch::Sender::default(),
            wake: Notify::new(),
            jobs: AtomicU64::new(0),
            card_lock: tokio::sync::Mutex::default(),
            changes: changes::ChangeSubscribers::default(),
            commands: commands::CommandExchange::default(),
            relay: relay::Relay::default(),
            format: format::ActiveFormat::default(),
            tasks: Mutex::default(),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the error for a command that requires a cluster.
pub fn no_cluster_error() -> UserError {
    let message =
        "this node does not belong to a cluster: the command needs daemons that were started with `--store`";
    UserError::new(&codes::USAGE, message)
}

#[cfg(test)]
mod tests;
