//! Sends commands and live data over the fleet's links, which are faster than the command table but may lose messages.
//!
//! A command that gets no timely reply is also stored in the table, under the same ID. The recipient handles whichever
//! copy arrives first.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::NodeId;
use anthill_contracts::ports::cluster::CommandId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{SetOnce, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Cluster, lock};

/// The time to wait for a direct reply before the command is stored in the table.
const DIRECT_REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// A handled command is remembered for this long plus two lease periods. By then its sender has either stored it in the
/// command table or lost its lease.
const DEDUP_WINDOW: Duration = Duration::from_mins(1);

/// Maximum number of unread items in a feed. Further items are dropped.
const ITEMS_MAX: usize = 1024;

/// Queues a message for the node with the given fleet number, and returns whether it was queued.
type RelayLink = Box<dyn Fn(u64, Vec<u8>) -> bool + Send + Sync>;
type Reply = Arc<SetOnce<Vec<u8>>>;

/// The kind of a relayed message. A message consists of its kind, sender, recipient and ID, followed by a body.
#[derive(Serialize, Deserialize)]
enum RelayMessageKind {
    /// A command with this topic.
    Command(String),
    /// An item of a `RelayFeed`, or the reply to a command. After an empty reply, the requester uses the command table.
    Item,
    /// The node that sent a command has received the reply, and will never store the command in the table.
    Settled,
    /// The feed has no reader.
    Closed,
}

#[derive(Default)]
pub(super) struct Relay {
    link: OnceLock<RelayLink>,
    readers: Mutex<BTreeMap<[u8; 16], mpsc::Sender<Vec<u8>>>>,
    /// For each feed that this node writes to, a flag that is set when the reader closes it.
    writers: Mutex<BTreeMap<[u8; 16], Weak<SetOnce<()>>>>,
    /// The arrival time of each command, and its reply if it arrived over a link first.
    handled: Mutex<BTreeMap<CommandId, (Duration, Option<Reply>)>>,
    tasks: Mutex<JoinSet<()>>,
}

impl Relay {
    pub(super) fn clear(&self) {
        lock(&self.tasks).abort_all();
    }
}

/// The address at which another node can write to a [`RelayFeed`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct FeedAddress(NodeId, [u8; 16]);

/// A lossy stream of items from another node.
pub struct RelayFeed {
    pub address: FeedAddress,
    items: mpsc::Receiver<Vec<u8>>,
}

impl RelayFeed {
    pub async fn next<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_slice(&self.items.recv().await?).ok()
    }
}

impl Cluster {
    pub fn set_relay_link(&self, link: RelayLink) {
        self.0.relay.link.get_or_init(|| link);
    }

    pub fn open_feed(&self) -> RelayFeed {
        self.open_feed_with_id(crate::entropy::random().to_le_bytes())
    }

    fn open_feed_with_id(&self, id: [u8; 16]) -> RelayFeed {
        let (sender, items) = mpsc::channel(ITEMS_MAX);
        lock(&self.0.relay.readers).insert(id, sender);
        RelayFeed {
            address: FeedAddress(self.0.node_id, id),
            items,
        }
    }

    /// Returns a function that writes an item to a feed and returns whether the feed is still open.
    pub fn feed_writer<T: Serialize>(&self, FeedAddress(to, id): FeedAddress) -> impl Fn(T) -> bool + use<T> {
        let closed = Arc::new(SetOnce::new());
        lock(&self.0.relay.writers).insert(id, Arc::downgrade(&closed));
        let cluster = self.clone();
        move |item| {
            let is_open = !closed.initialized() && cluster.cards().contains_key(&to);
            if is_open && let Ok(item) = serde_json::to_vec(&item) {
                cluster.send_relayed(to, &RelayMessageKind::Item, id, &item);
            }
            is_open
        }
    }

    /// Sends a command over the direct link, and falls back to `storing` if no reply arrives in time.
    pub(super) async fn send_directly(
        &self,
        id: CommandId,
        to: NodeId,
        topic: &str,
        body: &[u8],
        storing: impl Future<Output = Result<Vec<u8>, UserError>>,
    ) -> Result<Vec<u8>, UserError> {
        let mut feed = self.open_feed_with_id(id.0);
        let mut direct = async || feed.items.recv().await.filter(|reply| !reply.is_empty());
        if self.send_relayed(to, &RelayMessageKind::Command(topic.to_owned()), id.0, body)
            && let Ok(Some(reply)) = timeout(DIRECT_REPLY_TIMEOUT, direct()).await
        {
            self.send_relayed(to, &RelayMessageKind::Settled, id.0, &[]);
            return Ok(reply);
        }
        tokio::select! {
            Some(reply) = direct() => Ok(reply),
            reply = storing => reply,
        }
    }

    /// Marks a command from the table as handled. If a copy arrived over a direct link first, returns that copy's reply.
    pub(super) fn claim_stored(&self, id: CommandId) -> Option<Reply> {
        lock(&self.0.relay.handled)
            .entry(id)
            .or_insert_with(|| (self.0.clock.mono(), None))
            .1
            .take()
    }

    /// Handles a message from the node with this fleet number, if that node is a live member.
    pub fn on_relayed(&self, number: u64, mut message: &[u8]) {
        let Ok((kind, from, to, id)) =
            rmp_serde::from_read::<_, (RelayMessageKind, NodeId, NodeId, [u8; 16])>(&mut message)
        else {
            return;
        };
        if to != self.0.node_id
            || self
                .cards()
                .get(&from)
                .is_none_or(|card| card.fleet_number != number)
        {
            return;
        }
        let relay = &self.0.relay;
        match kind {
            RelayMessageKind::Command(topic) if self.is_lease_valid() => {
                self.handle_direct_command(from, id, topic, message.to_vec());
            }
            RelayMessageKind::Command(_) => drop(self.send_relayed(from, &RelayMessageKind::Item, id, &[])),
            RelayMessageKind::Item => {
                let reader = lock(&relay.readers)
                    .get(&id)
                    .filter(|reader| !reader.is_closed())
                    .cloned();
                match reader {
                    Some(reader) => drop(reader.try_send(message.to_vec())),
                    None => drop(self.send_relayed(from, &RelayMessageKind::Closed, id, &[])),
                }
            }
            RelayMessageKind::Settled => drop(lock(&relay.handled).remove(&CommandId(id))),
            RelayMessageKind::Closed => drop(
                lock(&relay.writers)
                    .get(&id)
                    .and_then(Weak::upgrade)
                    .map(|closed| closed.set(())),
            ),
        }
    }

    fn handle_direct_command(&self, from: NodeId, id: [u8; 16], topic: String, body: Vec<u8>) {
        let slot = Reply::default();
        match lock(&self.0.relay.handled).entry(CommandId(id)) {
            Entry::Vacant(entry) => drop(entry.insert((self.0.clock.mono(), Some(Arc::clone(&slot))))),
            Entry::Occupied(_) => return,
        }
        let cluster = self.clone();
        lock(&self.0.relay.tasks).spawn(async move {
            let reply = cluster.handle(&topic, &body).await;
            if !cluster.send_relayed(from, &RelayMessageKind::Item, id, &reply) {
                cluster.send_relayed(from, &RelayMessageKind::Item, id, &[]);
            }
            // Cannot fail, because only this task sets the reply.
            let _ = slot.set(reply);
        });
    }

    /// Removes expired commands, closed feeds and finished tasks.
    pub(super) fn sweep_relay(&self) {
        let relay = &self.0.relay;
        let now = self.0.clock.mono();
        let lease = Duration::from_millis(
            self.cards()
                .values()
                .map(|card| card.lease_ms)
                .max()
                .unwrap_or_default(),
        );
        // Also retain the commands that are still in the table, which after an outage may be older than the
        // window.
        let open = self.0.polls.borrow().commands.clone();
        lock(&relay.handled).retain(|id, (at, _)| now < *at + DEDUP_WINDOW + 2 * lease || open.contains(id));
        lock(&relay.readers).retain(|_, reader| !reader.is_closed());
        lock(&relay.writers).retain(|_, closed| closed.strong_count() > 0);
        while lock(&relay.tasks).try_join_next().is_some() {}
    }

    fn send_relayed(&self, to: NodeId, kind: &RelayMessageKind, id: [u8; 16], body: &[u8]) -> bool {
        let mut message = rmp_serde::to_vec(&(kind, self.0.node_id, to, id)).expect("a header is plain data");
        message.extend_from_slice(body);
        self.0
            .relay
            .link
            .get()
            .zip(self.cards().get(&to))
            .is_some_and(|(link, card)| link(card.fleet_number, message))
    }
}
