//! Runs the conversations that have pending work. An idle conversation exists only as rows in the control store.
//!
//! No node owns a conversation. Any node may advance it, because an entry is appended only if its sequence number is still
//! free, and all other steps are idempotent. The node that accepts a message advances the conversation immediately. A stored
//! timer (a "wake") makes the cluster's leader take over if that node fails.
//!
//! Leases are not used, because the steps would still have to be idempotent after a takeover, and requests
//! would have to be forwarded.

use std::collections::{BTreeSet, HashMap};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use anthill_actors::gate::holds::HoldRegistry;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::control::{ControlSpace, ControlStore};
use anthill_contracts::ports::store::StoreError;
use anthill_supervisors::node::Node;
use futures::FutureExt as _;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::{debug, warn};

use self::log::{ConversationAddress, ConversationLogs};
use super::cluster::Cluster;
use super::jobs::JobService;
use super::rows;
use crate::local_node::LocalNode;

mod access;
mod attachments;
mod driver;
pub mod erasure;
mod feedback;
mod live_text;
mod log;
mod notes;
mod outcome;
mod sending;
mod tokens;
mod watching;
pub mod writes;

const WAKES: ControlSpace = ControlSpace::ConversationWakes;
const TICK: Duration = Duration::from_secs(1);
/// How long the cluster's leader waits before it takes over new work from the node that accepted it.
const GRACE_MS: u64 = 3000;

/// A conversation, and the name of the timer row that marks it as having work.
type Wake = (ConversationAddress, String);

/// The conversations of all tenants.
pub struct ConversationService {
    logs: ConversationLogs,
    jobs: JobService,
    cluster: Cluster,
    node: Node,
    wake_sender: mpsc::Sender<Wake>,
    wake_receiver: Mutex<mpsc::Receiver<Wake>>,
    texts: live_text::LiveTexts,
    holds: Arc<HoldRegistry>,
}

impl ConversationService {
    pub fn new(
        control: Arc<dyn ControlStore>,
        jobs: JobService,
        cluster: Cluster,
        own: &LocalNode,
    ) -> Arc<Self> {
        let shared = Arc::clone(&control);
        own.node.offer_turn_writes(writes::loader(
            Arc::new(move || Ok(Arc::clone(&shared))),
            Arc::clone(&own.clock),
        ));
        let (wake_sender, woken) = mpsc::channel(1024);
        let service = Arc::new(Self {
            texts: live_text::LiveTexts::default(),
            logs: ConversationLogs::new(control, Arc::clone(&own.clock)),
            holds: own
                .gate_components
                .as_ref()
                .map_or_else(Arc::default, |shares| Arc::clone(&shares.holds)),
            jobs,
            cluster,
            node: own.node.clone(),
            wake_sender,
            wake_receiver: Mutex::new(woken),
        });
        own.node.offer_conversations(Arc::<Self>::downgrade(&service));
        service.serve_texts();
        service
    }

    pub async fn run(self: Arc<Self>) {
        let sweeping = async {
            loop {
                if self.cluster.is_leader()
                    && let Err(error) = self.enqueue_due_wakes().await
                {
                    debug!(%error, "cannot list the conversations that are due");
                }
                self.texts.sweep();
                self.logs.sweep();
                sleep(TICK).await;
            }
        };
        futures::future::join(sweeping, self.supervise_drivers()).await;
    }

    /// Runs one driver for each conversation that has pending wakes.
    async fn supervise_drivers(self: &Arc<Self>) {
        let mut woken = self.wake_receiver.lock().await;
        let mut active: HashMap<ConversationAddress, BTreeSet<String>> = HashMap::new();
        let mut drivers = JoinSet::new();
        loop {
            tokio::select! {
                Some((address, wake)) = woken.recv() => {
                    let wakes = active.entry(address.clone()).or_default();
                    if wakes.insert(wake) && wakes.len() == 1 {
                        drivers.spawn(Arc::clone(self).run_driver(address, wakes.clone()));
                    }
                }
                Some(Ok((address, served))) = drivers.join_next() => {
                    let later = &active.remove(&address).unwrap_or_default() - &served;
                    if !later.is_empty() {
                        active.insert(address.clone(), later.clone());
                        drivers.spawn(Arc::clone(self).run_driver(address, later));
                    }
                }
            }
        }
    }

    /// Runs the driver of one conversation. After a failure the wakes remain stored, so the leader retries.
    async fn run_driver(
        self: Arc<Self>,
        address: ConversationAddress,
        wakes: BTreeSet<String>,
    ) -> (ConversationAddress, BTreeSet<String>) {
        let served = AssertUnwindSafe(Box::pin(self.drive(&address, &wakes)))
            .catch_unwind()
            .await;
        if let Some(problem) = served.map_or_else(
            |_| Some("panicked".to_owned()),
            |result| result.err().map(|problem| problem.message),
        ) {
            warn!(tenant = %address.tenant, key = address.key, problem, "cannot advance a conversation; retrying");
            sleep(5 * TICK).await;
        }
        (address, wakes)
    }

    async fn enqueue_due_wakes(&self) -> Result<(), StoreError> {
        let later = format!("{:020}", self.logs.clock.now().0);
        let mut after = String::new();
        loop {
            let page = self.logs.control.list(WAKES, after.clone(), 16).await?;
            let Some(last) = page.last() else { return Ok(()) };
            after.clone_from(&last.name);
            for row in page {
                if row.name >= later {
                    return Ok(());
                }
                match serde_json::from_slice(&row.value) {
                    Ok(address) => drop(self.wake_sender.send((address, row.name)).await),
                    Err(error) => warn!(row = row.name, %error, "the timer of a conversation is damaged"),
                }
            }
        }
    }

    /// Stores a `Wake` timer and returns its row name.
    async fn schedule_wake(
        &self,
        address: &ConversationAddress,
        due: Timestamp,
    ) -> Result<String, StoreError> {
        let name = wake_name(address, due, 0);
        rows::save(&*self.logs.control, WAKES, &name, 0, address).await?;
        Ok(name)
    }

    /// Schedules a `Wake` timer within a minute, in case this node fails after appending an entry but before storing its
    /// timer.
    async fn schedule_fallback_wake(&self, address: &ConversationAddress) -> Result<(), StoreError> {
        let due = (self.logs.clock.now().0 + 30_000).next_multiple_of(30_000);
        self.schedule_wake(address, Timestamp(due)).await.map(drop)
    }

    /// Ensures that the entries up to `seq` are processed.
    async fn wake(&self, address: &ConversationAddress, seq: u64) -> Result<(), StoreError> {
        let grace = if self.cluster.is_shared() { GRACE_MS } else { 0 };
        let name = wake_name(address, Timestamp(self.logs.clock.now().0 + grace), seq);
        // If a power failure loses this timer, the fallback timer remains.
        let row = rows::json_row(&name, 0, address)?;
        self.logs.control.swap_unsynced(WAKES, row).await?;
        // If the queue is full, the leader's sweep finds the row.
        let _ = self.wake_sender.try_send((address.clone(), name));
        Ok(())
    }
}

/// Returns the row name of a timer. It includes `seq`, so that a driver task that has not yet seen log entry `seq` cannot remove the
/// timer.
fn wake_name(address: &ConversationAddress, due: Timestamp, seq: u64) -> String {
    format!("{:020}/{}/{seq}", due.0, address.id)
}
