//! Polls and messages of workers, handled here or by the node that runs their job.
//!
//! An idle poll costs the database nothing: a node whose tasks wait tells the others, and only then do their polls ask it.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anthill_actors::gate::workers::Demand;
use anthill_actors::inbox::{Inbox, lease_ended};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::job::protocol::{Question, Reply};
use anthill_contracts::ports::gateway::{
    LeaseRequest, Leased, LeasedTask, LostLeases, MessageResponse, TaskMessage,
};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::inspection::WorkerGroup;
use anthill_contracts::ports::model::DeltaSink;
use futures::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use super::calls::CALL;
use super::leases::node_of;
use super::streams;
use super::{Shared, lock};

const WANTED: &str = "workers wanted";
const LEASE: &str = "worker lease";
const MESSAGE: &str = "worker message";
const WORKERS: &str = "workers";
const HEARTBEAT: &str = "worker heartbeat";
const ASK: &str = "worker ask";

/// How long a poll waits for the descriptions of its tasks, which saves a request for each.
const BEGIN_WAIT: Duration = Duration::from_millis(50);

/// How often a node of a cluster looks for waiting tasks, and how often it repeats what it has told the others.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const REPEAT_EVERY: Duration = Duration::from_secs(1);

/// The longest wait for another node, except for the answer to a message.
const PEER_WAIT: Duration = Duration::from_secs(3);

/// The workers that other nodes want, and when each node said so.
pub(super) type Hints = BTreeMap<NodeId, (BTreeSet<Demand>, Duration)>;

/// Leases that end at once if their poll is dropped before it responds.
struct Undelivered(Vec<(String, JobId, Arc<Inbox>)>);

impl Drop for Undelivered {
    fn drop(&mut self) {
        self.0.iter().for_each(|(.., inbox)| inbox.withdraw());
    }
}

impl Shared {
    /// Waits for tasks of this node or of another.
    pub(super) async fn lease(&self, caller: &Caller, request: &LeaseRequest) -> Result<Leased, UserError> {
        let tenant = caller.acting_tenant();
        let poll = self.parts.queues.poll(&tenant, request);
        let mut deadline = pin!(sleep(Duration::from_secs(request.wait_seconds)));
        while !self.stopping.initialized() {
            let mut taken = Undelivered(poll.take());
            if !taken.0.is_empty() {
                // The remaining tasks go to other polls meanwhile.
                drop(poll);
                return Ok(self.deliver(caller, &mut taken).await);
            }
            if let Some(leased) = self.lease_elsewhere(caller, request).await {
                return Ok(leased);
            }
            tokio::select! {
                () = poll.woken() => {}
                &() = self.stopping.wait() => {}
                () = &mut deadline => return Ok(Leased::default()),
            }
        }
        Err(UserError::new(&codes::SERVER_BUSY, "the daemon is stopping"))
    }

    async fn deliver(&self, caller: &Caller, leases: &mut Undelivered) -> Leased {
        let slots: Vec<_> = leases.0.iter().map(|(.., inbox)| inbox.begin()).collect();
        // A description that is late is sent as the answer to message 0.
        let _ = timeout(BEGIN_WAIT, join_all(slots.iter().map(|slot| slot.wait()))).await;
        let tasks = leases
            .0
            .drain(..)
            .zip(&slots)
            .map(|((role, job_id, inbox), slot)| {
                let begin = slot.get().and_then(|begin| begin.clone().ok()?);
                if begin.is_some() {
                    inbox.start();
                }
                let token = self.leases.grant(caller, &role, inbox);
                LeasedTask {
                    token,
                    role,
                    job_id,
                    begin,
                }
            });
        Leased {
            tasks: tasks.collect(),
        }
    }

    /// Asks the nodes that want such a worker, until one has tasks.
    async fn lease_elsewhere(&self, caller: &Caller, request: &LeaseRequest) -> Option<Leased> {
        let tenant = caller.acting_tenant();
        let fits = |demand: &Demand| {
            demand.tenant == tenant && request.roles.contains(&demand.role) && demand.is_met_by(request)
        };
        loop {
            let now = self.parts.clock.mono();
            let wants = |(_, (demands, at)): &(&NodeId, &(BTreeSet<Demand>, Duration))| {
                now < *at + 2 * PEER_WAIT && demands.iter().any(fits)
            };
            let node = *lock(&self.hints).iter().find(wants)?.0;
            let asked = timeout(PEER_WAIT, self.forward::<_, Leased>(node, LEASE, caller, request)).await;
            match asked {
                Ok(Ok(leased)) if !leased.tasks.is_empty() => return Some(leased),
                _ => {
                    if let Some((demands, _)) = lock(&self.hints).get_mut(&node) {
                        demands.retain(|demand| !fits(demand));
                    }
                }
            }
        }
    }

    /// Returns the other node that holds a lease.
    fn holder(&self, token: &str) -> Option<NodeId> {
        let cluster = &self.parts.cluster;
        node_of(token).filter(|node| cluster.is_shared() && *node != cluster.node_id())
    }

    async fn forward<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        node: NodeId,
        topic: &'static str,
        caller: &Caller,
        request: &Q,
    ) -> Result<A, UserError> {
        self.parts
            .cluster
            .ask_directly(node, topic, &(caller, request))
            .await
            .map_err(of_lease)
    }

    pub(super) async fn send(
        &self,
        caller: &Caller,
        message: TaskMessage,
    ) -> Result<MessageResponse, UserError> {
        match self.holder(&message.token) {
            Some(node) => self.forward(node, MESSAGE, caller, &message).await,
            None => self.leases.send(caller, message).await,
        }
    }

    /// Makes a model call as a step of a task.
    pub(super) async fn ask(
        &self,
        caller: &Caller,
        token: String,
        question: Question,
        deltas: DeltaSink,
    ) -> Result<Reply, UserError> {
        match self.holder(&token) {
            Some(node) => streams::ask(&self.parts.cluster, node, ASK, &(caller, token, question), deltas)
                .await
                .map_err(of_lease),
            None => self.leases.renew(caller, &token)?.ask(question, deltas).await,
        }
    }

    /// Extends leases, and returns the tokens of those that have ended. A node that does not respond may still have its own.
    pub(super) async fn renew(&self, caller: &Caller, tokens: Vec<String>) -> LostLeases {
        let mut ended = LostLeases::default();
        let mut elsewhere = BTreeMap::<_, Vec<_>>::new();
        for token in tokens {
            match self.holder(&token) {
                Some(node) => elsewhere.entry(node).or_default().push(token),
                None if self.leases.renew(caller, &token).is_err() => {
                    let is_suspended =
                        self.stopping.initialized() || self.leases.is_suspended(caller, &token);
                    ended.add(token, is_suspended);
                }
                None => {}
            }
        }
        // Tokens can name any number of nodes that do not exist.
        let cards = self.parts.cluster.cards();
        let mut asked = Vec::new();
        for (count, (node, tokens)) in elsewhere.into_iter().enumerate() {
            let is_unknown = count > cards.len() && !cards.contains_key(&node);
            asked.push(async move {
                let asking = timeout(PEER_WAIT, self.forward(node, HEARTBEAT, caller, &tokens));
                if !is_unknown {
                    match asking.await {
                        Ok(Ok(ended)) => return ended,
                        Ok(Err(error)) if error.code == &codes::LEASE_ENDED => {}
                        _ => return LostLeases::default(),
                    }
                }
                LostLeases {
                    lost: tokens.clone(),
                    suspended: tokens.clone(),
                }
            });
        }
        for more in join_all(asked).await {
            ended.lost.extend(more.lost);
            ended.suspended.extend(more.suspended);
        }
        ended
    }

    /// Handles what other nodes forward.
    pub(super) fn serve_peers(self: &Arc<Self>) {
        self.serve(
            WANTED,
            |shared, (node, demands): (NodeId, BTreeSet<Demand>)| async move {
                let mut hints = lock(&shared.hints);
                let now = shared.parts.clock.mono();
                hints.retain(|_, (_, at)| now < *at + 2 * PEER_WAIT);
                hints.insert(node, (demands.clone(), now));
                drop(hints);
                for demand in &demands {
                    shared.parts.queues.wake(demand);
                }
                Ok(())
            },
        );
        self.serve(
            LEASE,
            |shared, (caller, request): (Caller, LeaseRequest)| async move {
                let tenant = caller.acting_tenant();
                let mut taken = Undelivered(shared.parts.queues.poll(&tenant, &request).take());
                Ok(shared.deliver(&caller, &mut taken).await)
            },
        );
        self.serve(CALL, |shared, ((job_id, question), feed)| async move {
            Ok(streams::answer(&shared.parts.cluster, feed, |deltas| {
                shared.make_forwarded_call(job_id, question, deltas)
            })
            .await)
        });
        self.serve(WORKERS, |shared, (): ()| async move { Ok(shared.own_workers()) });
        self.serve(MESSAGE, |shared, (caller, message): (Caller, _)| async move {
            shared.leases.send(&caller, message).await
        });
        self.serve(HEARTBEAT, |shared, (caller, tokens): (Caller, _)| async move {
            Ok(shared.renew(&caller, tokens).await)
        });
        self.serve(
            ASK,
            |shared, ((caller, token, question), feed): ((Caller, _, _), _)| async move {
                Ok(streams::answer(&shared.parts.cluster, feed, |deltas| {
                    shared.ask(&caller, token, question, deltas)
                })
                .await)
            },
        );
    }

    fn serve<Q: DeserializeOwned + 'static, A: Serialize + 'static, F>(
        self: &Arc<Self>,
        topic: &'static str,
        handle: fn(Arc<Self>, Q) -> F,
    ) where
        F: Future<Output = Result<A, UserError>> + Send + 'static,
    {
        let shared = Arc::clone(self);
        self.parts.cluster.serve(topic, move |request| {
            Box::pin(handle(Arc::clone(&shared), request))
        });
    }

    /// Returns the workers of all nodes, and the names of the nodes that did not respond.
    pub(super) async fn workers(&self) -> (Vec<WorkerGroup>, Vec<String>) {
        let cluster = &self.parts.cluster;
        let cards = self.parts.cluster.cards();
        let peers = cards.iter().filter(|(node, _)| **node != cluster.node_id());
        let asking = peers.map(|(node, card)| async move {
            let reply = timeout(PEER_WAIT, cluster.ask::<_, Vec<WorkerGroup>>(*node, WORKERS, &())).await;
            reply.ok().and_then(Result::ok).ok_or_else(|| card.name.clone())
        });
        let mut groups = self.own_workers();
        let mut unanswered = Vec::new();
        for reply in join_all(asking).await {
            match reply {
                Ok(more) => groups.extend(more),
                Err(name) => unanswered.push(name),
            }
        }
        (merged(groups), unanswered)
    }

    fn own_workers(&self) -> Vec<WorkerGroup> {
        let counts = self
            .parts
            .queues
            .counts()
            .into_iter()
            .map(|(of, [polling, queued])| (of, [polling, 0, queued]));
        let all = counts.chain(self.leases.open().into_iter().map(|of| (of, [0, 1, 0])));
        merged(
            all.map(|((tenant, role), [polling, leased, queued])| WorkerGroup {
                tenant,
                role,
                polling,
                leased,
                queued,
            })
            .collect(),
        )
    }

    /// Tells the other nodes of a cluster which workers this node's tasks wait for.
    pub(super) async fn keep_advertising(&self) {
        let cluster = &self.parts.cluster;
        let mut told = BTreeSet::new();
        let mut told_at = Duration::ZERO;
        while cluster.is_shared() {
            sleep(LOOK_EVERY).await;
            let demands = self.parts.queues.demands();
            let now = self.parts.clock.mono();
            if demands.is_empty() || demands.is_subset(&told) && now < told_at + REPEAT_EVERY {
                continue;
            }
            let cards = cluster.cards();
            let wanted = (cluster.node_id(), &demands);
            let peers = cards
                .keys()
                .filter(|node| **node != cluster.node_id() && cluster.is_responsive(**node));
            // A node that misses this is told again.
            join_all(
                peers.map(|node| timeout(PEER_WAIT, cluster.ask_directly::<_, ()>(*node, WANTED, &wanted))),
            )
            .await;
            told = demands;
            told_at = now;
        }
    }
}

/// Reports the departure of a node as the end of its leases.
fn of_lease(error: UserError) -> UserError {
    if error.code == &codes::OWNER_CHANGED {
        lease_ended("its node has left the cluster")
    } else {
        error
    }
}

/// Adds up the groups of each tenant and role.
fn merged(mut groups: Vec<WorkerGroup>) -> Vec<WorkerGroup> {
    groups.sort_by(|one, other| (&one.tenant, &one.role).cmp(&(&other.tenant, &other.role)));
    groups.dedup_by(|next, sum| {
        let is_same = (&next.tenant, &next.role) == (&sum.tenant, &sum.role);
        if is_same {
            (sum.polling, sum.leased, sum.queued) = (
                sum.polling + next.polling,
                sum.leased + next.leased,
                sum.queued + next.queued,
            );
        }
        is_same
    });
    groups
}
