//! Requests between nodes, through the command table. A command is handled at most once, and its sender removes it.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::NodeId;
use anthill_contracts::ports::cluster::{ClusterCommand, CommandId};
use anthill_contracts::ports::store::StoreError;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::{Cluster, lock};

/// The time that a command waits for its handler, which a starting node may not have registered yet.
const HANDLER_WAIT: Duration = Duration::from_secs(10);

/// How long a handled command's ID is remembered, in case a delayed write stores the command again.
const DEDUP_WINDOW: Duration = Duration::from_mins(1);

/// The interval at which a waiting sender checks its own lease.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Maps a JSON request to its JSON reply.
type Handler = Arc<dyn Fn(&[u8]) -> BoxFuture<'static, Vec<u8>> + Send + Sync>;

/// A node's command handlers, and the commands that it has sent and that await a reply.
#[derive(Default)]
pub(super) struct CommandExchange {
    handlers: watch::Sender<BTreeMap<&'static str, Handler>>,
    sent: Mutex<BTreeMap<CommandId, PendingCommand>>,
}

struct PendingCommand {
    to: NodeId,
    at: Duration,
    /// Dropped if the recipient departs without a reply.
    reply: oneshot::Sender<Vec<u8>>,
}

impl CommandExchange {
    pub(super) fn clear(&self) {
        self.handlers.send_replace(BTreeMap::new());
    }
}

impl Cluster {
    /// Registers the handler for `topic`. It stays registered until the node leaves the cluster.
    pub fn serve<Q: DeserializeOwned, A: Serialize + 'static>(
        &self,
        topic: &'static str,
        handle: impl Fn(Q) -> BoxFuture<'static, Result<A, UserError>> + Send + Sync + 'static,
    ) {
        let handler: Handler = Arc::new(move |body| {
            let handling = serde_json::from_slice(body)
                .map(&handle)
                .map_err(incompatible_error);
            async move { encode(&async { handling?.await }.await) }.boxed()
        });
        self.0.commands.handlers.send_modify(|handlers| {
            handlers.insert(topic, handler);
        });
    }

    /// Sends a request to a node and returns its reply. If the error comes from the cluster itself, the request may
    /// still have been handled.
    pub async fn request<Q: Serialize, A: DeserializeOwned>(
        &self,
        node_id: NodeId,
        topic: &'static str,
        request: &Q,
    ) -> Result<A, UserError> {
        self.route_request(false, node_id, topic, request).await
    }

    /// Like [`Self::request`], but uses the direct link between the nodes if possible.
    pub async fn request_directly<Q: Serialize, A: DeserializeOwned>(
        &self,
        node_id: NodeId,
        topic: &'static str,
        request: &Q,
    ) -> Result<A, UserError> {
        self.route_request(true, node_id, topic, request).await
    }

    async fn route_request<Q: Serialize, A: DeserializeOwned>(
        &self,
        is_direct: bool,
        node_id: NodeId,
        topic: &'static str,
        request: &Q,
    ) -> Result<A, UserError> {
        let id = CommandId(crate::entropy::random().to_le_bytes());
        let body = serde_json::to_vec(request).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        let reply = if node_id == self.0.node_id {
            self.handle(topic, &body).await
        } else if self.0.is_shared {
            let storing = Box::pin(self.send(id, node_id, topic, &body));
            let sending = async {
                if is_direct {
                    self.send_directly(id, node_id, topic, &body, storing).await
                } else {
                    storing.await
                }
            };
            tokio::select! {
                reply = sending => reply?,
                error = self.wait_for_lease_failure() => return Err(error),
            }
        } else {
            return Err(departed_error(node_id));
        };
        serde_json::from_slice(&reply).map_err(incompatible_error)?
    }

    /// After every poll, starts handlers for new commands and delivers replies.
    pub(super) async fn exchange_loop(self) {
        let mut polls = self.subscribe_to_polls();
        let mut seen = BTreeMap::new();
        let mut tasks = JoinSet::new();
        while polls.changed().await.is_ok() {
            while tasks.try_join_next().is_some() {}
            self.sweep_relay();
            if let Err(error) = self.exchange(&mut seen, &mut tasks).await {
                debug!(%error, "cannot read commands; retrying");
            }
        }
    }

    /// Starts handlers for new commands and delivers replies, once. `seen` maps each command whose handler was started to
    /// the time of the last poll that still listed it.
    async fn exchange(
        &self,
        seen: &mut BTreeMap<CommandId, Duration>,
        tasks: &mut JoinSet<()>,
    ) -> Result<(), StoreError> {
        // Read `polled_at` before the poll result, so that the result is at least as new as that time.
        let polled_at = self.state().polled_at;
        let polled = Arc::clone(&self.0.polls.borrow());
        let mut wanted: Vec<_> = lock(&self.0.commands.sent).keys().copied().collect();
        for id in &polled.commands {
            match seen.get_mut(id) {
                Some(at) => *at = polled_at,
                None => wanted.push(*id),
            }
        }
        seen.retain(|_, at| polled_at < *at + DEDUP_WINDOW);
        if wanted.is_empty() {
            return Ok(());
        }
        let mut replies = BTreeMap::new();
        for command in self.0.prompt.commands(wanted).await? {
            if let Some(reply) = command.reply {
                replies.insert(command.id, reply);
            } else if command.to == self.0.node_id {
                seen.insert(command.id, polled_at);
                tasks.spawn(self.clone().handle_and_reply(command));
                self.poll_faster();
            }
        }
        // Only a poll newer than the command counts, because the recipient may have joined after an older one.
        let is_gone = |sent: &PendingCommand| {
            sent.at < polled_at && polled.nodes.iter().all(|node| node.node_id != sent.to)
        };
        let is_over = |id: &CommandId, sent: &mut PendingCommand| {
            replies.contains_key(id) || sent.reply.is_closed() || is_gone(sent)
        };
        let over: Vec<_> = lock(&self.0.commands.sent).extract_if(.., is_over).collect();
        for (id, sent) in over {
            if let Some(reply) = replies.remove(&id) {
                // The caller may have given up.
                let _ = sent.reply.send(reply);
            }
            let patient = Arc::clone(&self.0.patient);
            // If this fails, the command is removed together with this node's row.
            tasks.spawn(async move { drop(patient.forget(id).await) });
        }
        Ok(())
    }

    async fn send(&self, id: CommandId, to: NodeId, topic: &str, body: &[u8]) -> Result<Vec<u8>, UserError> {
        let (reply, replied) = oneshot::channel();
        let at = self.0.clock.mono();
        lock(&self.0.commands.sent).insert(id, PendingCommand { to, at, reply });
        let command = ClusterCommand {
            id,
            from: self.0.node_id,
            to,
            topic: topic.to_owned(),
            body: body.to_vec(),
            reply: None,
        };
        self.0.prompt.send(command).await?;
        self.poll_faster();
        replied.await.map_err(|_| departed_error(to))
    }

    async fn handle_and_reply(self, command: ClusterCommand) {
        let reply = match self.claim_stored(command.id) {
            Some(direct) => direct.wait().await.clone(),
            None => self.handle(&command.topic, &command.body).await,
        };
        if let Err(error) = self.0.patient.reply(command.id, reply).await {
            warn!(topic = command.topic, %error, "cannot store the reply to another node");
        }
    }

    pub(super) async fn handle(&self, topic: &str, body: &[u8]) -> Vec<u8> {
        let mut handlers = self.0.commands.handlers.subscribe();
        let registered = async {
            let handlers = handlers
                .wait_for(|handlers| handlers.contains_key(topic))
                .await
                .ok()?;
            handlers.get(topic).cloned()
        };
        let failure = match timeout(HANDLER_WAIT, registered).await {
            Ok(Some(handler)) => match AssertUnwindSafe(async { handler(body).await })
                .catch_unwind()
                .await
            {
                Ok(reply) => return reply,
                Err(_) => UserError::new(&codes::DEFECT, format!("the handler of `{topic}` panicked")),
            },
            _ => incompatible_error(format!("it has no handler for `{topic}`")),
        };
        encode(&Err::<(), _>(failure))
    }

    /// Waits until this node's lease is lost or invalid, so that no reply can be expected, and returns the error.
    async fn wait_for_lease_failure(&self) -> UserError {
        loop {
            sleep(LEASE_CHECK_INTERVAL).await;
            if self.is_lost() {
                return StoreError::LeaseLost.into();
            }
            if !self.is_lease_valid() {
                let detail =
                    "another node's reply cannot be read, and the request may have been handled".to_owned();
                return StoreError::Unavailable { detail }.into();
            }
        }
    }
}

fn encode<A: Serialize>(reply: &Result<A, UserError>) -> Vec<u8> {
    let unwritable = |error| serde_json::to_vec(&Err::<(), _>(UserError::new(&codes::DEFECT, error)));
    serde_json::to_vec(reply)
        .or_else(unwritable)
        .expect("an error is JSON")
}

fn departed_error(node_id: NodeId) -> UserError {
    let message = format!("node {node_id} left the cluster before it replied");
    UserError::new(&codes::OWNER_CHANGED, message)
}

fn incompatible_error(detail: impl std::fmt::Display) -> UserError {
    let message =
        format!("another node cannot take part in this request; it may run a different version: {detail}");
    UserError::new(&codes::DEFECT, message)
}
