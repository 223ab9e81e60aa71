//! Routes each poll or message from an SDK worker to the node that runs the job concerned, which may be this node.
//!
//! An idle poll causes no database traffic, because polls are forwarded to another node only after that node has announced
//! that it has waiting tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anthill_actors::gate::workers::Demand;
use anthill_actors::inbox::{TaskInbox, lease_ended};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::job::protocol::{AskReply, AskRequest};
use anthill_contracts::ports::gateway::{
    LeaseRequest, LeaseResponse, LeasedTask, LostLeases, MessageResponse, TaskMessage,
};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::inspection::WorkerGroup;
use anthill_contracts::ports::model::DeltaSink;
use futures::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use super::calls::CALL;
use super::leases::issuing_node;
use super::streams;
use super::{GatewayInner, lock};

const DEMAND: &str = "workers wanted";
const LEASE: &str = "worker lease";
const MESSAGE: &str = "worker message";
const WORKERS: &str = "workers";
const HEARTBEAT: &str = "worker heartbeat";
const ASK: &str = "worker ask";

/// How long a poll waits for the descriptions of the tasks that it has leased. Including them saves one request per task.
const DESCRIPTION_WAIT: Duration = Duration::from_millis(50);

/// How often a cluster node checks for tasks that wait for a worker, and how often it re-announces them if nothing changed.
const DEMAND_POLL_INTERVAL: Duration = Duration::from_millis(100);
const READVERTISE_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout of requests to another node, except for forwarded messages.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// The demand for workers that each other node has advertised, and the time it did so.
pub(super) type PeerDemands = BTreeMap<NodeId, (BTreeSet<Demand>, Duration)>;

/// Tasks that a poll has leased but not yet returned to the worker. If the poll is dropped, the leases end immediately.
struct UndeliveredLeases(Vec<(String, JobId, Arc<TaskInbox>)>);

impl Drop for UndeliveredLeases {
    fn drop(&mut self) {
        self.0.iter().for_each(|(.., inbox)| inbox.close_if_unstarted());
    }
}

impl GatewayInner {
    /// Waits for tasks on this node or another, and leases them.
    pub(super) async fn lease(
        &self,
        caller: &Caller,
        request: &LeaseRequest,
    ) -> Result<LeaseResponse, UserError> {
        let tenant = caller.acting_tenant();
        let poll = self.parts.queues.poll(&tenant, request);
        let mut deadline = pin!(sleep(Duration::from_secs(request.wait_seconds)));
        while !self.stopping.initialized() {
            let mut taken = UndeliveredLeases(poll.lease_tasks());
            if !taken.0.is_empty() {
                // Drop the poll now, so that the remaining tasks go to other polls in the meantime.
                drop(poll);
                return Ok(self.deliver(caller, &mut taken).await);
            }
            if let Some(leased) = self.lease_from_peers(caller, request).await {
                return Ok(leased);
            }
            tokio::select! {
                () = poll.wait_for_task() => {}
                &() = self.stopping.wait() => {}
                () = &mut deadline => return Ok(LeaseResponse::default()),
            }
        }
        Err(UserError::new(&codes::SERVER_BUSY, "the daemon is stopping"))
    }

    async fn deliver(&self, caller: &Caller, leases: &mut UndeliveredLeases) -> LeaseResponse {
        let slots: Vec<_> = leases.0.iter().map(|(.., inbox)| inbox.description()).collect();
        // A late description is sent as the response to message 0 instead.
        let _ = timeout(DESCRIPTION_WAIT, join_all(slots.iter().map(|slot| slot.wait()))).await;
        let tasks = leases
            .0
            .drain(..)
            .zip(&slots)
            .map(|((role, job_id, inbox), slot)| {
                let begin = slot.get().and_then(|begin| begin.clone().ok()?);
                if begin.is_some() {
                    inbox.mark_started();
                }
                let token = self.leases.grant(caller, &role, inbox);
                LeasedTask {
                    token,
                    role,
                    job_id,
                    begin,
                }
            });
        LeaseResponse {
            tasks: tasks.collect(),
        }
    }

    /// Tries the nodes that have advertised matching demand, until one returns tasks.
    async fn lease_from_peers(&self, caller: &Caller, request: &LeaseRequest) -> Option<LeaseResponse> {
        let tenant = caller.acting_tenant();
        let fits = |demand: &Demand| {
            demand.tenant == tenant && request.roles.contains(&demand.role) && demand.is_met_by(request)
        };
        loop {
            let now = self.parts.clock.mono();
            let wants = |(_, (demands, at)): &(&NodeId, &(BTreeSet<Demand>, Duration))| {
                now < *at + 2 * PEER_TIMEOUT && demands.iter().any(fits)
            };
            let node = *lock(&self.hints).iter().find(wants)?.0;
            let asked = timeout(
                PEER_TIMEOUT,
                self.forward::<_, LeaseResponse>(node, LEASE, caller, request),
            )
            .await;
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

    /// Returns the node that holds a lease, unless it is this node.
    fn remote_holder(&self, token: &str) -> Option<NodeId> {
        let cluster = &self.parts.cluster;
        issuing_node(token).filter(|node| cluster.is_shared() && *node != cluster.node_id())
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
            .request_directly(node, topic, &(caller, request))
            .await
            .map_err(map_departure_error)
    }

    pub(super) async fn send(
        &self,
        caller: &Caller,
        message: TaskMessage,
    ) -> Result<MessageResponse, UserError> {
        match self.remote_holder(&message.token) {
            Some(node) => self.forward(node, MESSAGE, caller, &message).await,
            None => self.leases.send(caller, message).await,
        }
    }

    /// Makes a model call as a step of a task.
    pub(super) async fn call_model(
        &self,
        caller: &Caller,
        token: String,
        question: AskRequest,
        deltas: DeltaSink,
    ) -> Result<AskReply, UserError> {
        match self.remote_holder(&token) {
            Some(node) => {
                streams::call_remote(&self.parts.cluster, node, ASK, &(caller, token, question), deltas)
                    .await
                    .map_err(map_departure_error)
            }
            None => self.leases.renew(caller, &token)?.ask(question, deltas).await,
        }
    }

    /// Extends leases, and returns the tokens of the ones that have ended. The leases of an unresponsive node are not
    /// reported, because they may still be valid.
    pub(super) async fn renew(&self, caller: &Caller, tokens: Vec<String>) -> LostLeases {
        let mut ended = LostLeases::default();
        let mut elsewhere = BTreeMap::<_, Vec<_>>::new();
        for token in tokens {
            match self.remote_holder(&token) {
                Some(node) => elsewhere.entry(node).or_default().push(token),
                None if self.leases.renew(caller, &token).is_err() => {
                    let is_suspended =
                        self.stopping.initialized() || self.leases.is_suspended(caller, &token);
                    ended.add(token, is_suspended);
                }
                None => {}
            }
        }
        // Limit the number of requests to unknown nodes, because tokens can name any number of nonexistent
        // ones.
        let cards = self.parts.cluster.cards();
        let mut asked = Vec::new();
        for (count, (node, tokens)) in elsewhere.into_iter().enumerate() {
            let is_unknown = count > cards.len() && !cards.contains_key(&node);
            asked.push(async move {
                let asking = timeout(PEER_TIMEOUT, self.forward(node, HEARTBEAT, caller, &tokens));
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

    /// Registers the handlers for requests that other nodes forward.
    pub(super) fn serve_peers(self: &Arc<Self>) {
        self.serve(
            DEMAND,
            |shared, (node, demands): (NodeId, BTreeSet<Demand>)| async move {
                let mut hints = lock(&shared.hints);
                let now = shared.parts.clock.mono();
                hints.retain(|_, (_, at)| now < *at + 2 * PEER_TIMEOUT);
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
                let mut taken = UndeliveredLeases(shared.parts.queues.poll(&tenant, &request).lease_tasks());
                Ok(shared.deliver(&caller, &mut taken).await)
            },
        );
        self.serve(CALL, |shared, ((job_id, question), feed)| async move {
            Ok(streams::serve_call(&shared.parts.cluster, feed, |deltas| {
                shared.make_forwarded_call(job_id, question, deltas)
            })
            .await)
        });
        self.serve(
            WORKERS,
            |shared, (): ()| async move { Ok(shared.local_workers()) },
        );
        self.serve(MESSAGE, |shared, (caller, message): (Caller, _)| async move {
            shared.leases.send(&caller, message).await
        });
        self.serve(HEARTBEAT, |shared, (caller, tokens): (Caller, _)| async move {
            Ok(shared.renew(&caller, tokens).await)
        });
        self.serve(
            ASK,
            |shared, ((caller, token, question), feed): ((Caller, _, _), _)| async move {
                Ok(streams::serve_call(&shared.parts.cluster, feed, |deltas| {
                    shared.call_model(&caller, token, question, deltas)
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
            let reply = timeout(
                PEER_TIMEOUT,
                cluster.request::<_, Vec<WorkerGroup>>(*node, WORKERS, &()),
            )
            .await;
            reply.ok().and_then(Result::ok).ok_or_else(|| card.name.clone())
        });
        let mut groups = self.local_workers();
        let mut unanswered = Vec::new();
        for reply in join_all(asking).await {
            match reply {
                Ok(more) => groups.extend(more),
                Err(name) => unanswered.push(name),
            }
        }
        (merge_groups(groups), unanswered)
    }

    fn local_workers(&self) -> Vec<WorkerGroup> {
        let counts = self
            .parts
            .queues
            .counts()
            .into_iter()
            .map(|(of, [polling, queued])| (of, [polling, 0, queued]));
        let all = counts.chain(self.leases.active().into_iter().map(|of| (of, [0, 1, 0])));
        merge_groups(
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

    /// Periodically advertises to the cluster's other nodes which workers this node's tasks are waiting for.
    pub(super) async fn advertise_loop(&self) {
        let cluster = &self.parts.cluster;
        let mut told = BTreeSet::new();
        let mut told_at = Duration::ZERO;
        while cluster.is_shared() {
            sleep(DEMAND_POLL_INTERVAL).await;
            let demands = self.parts.queues.demands();
            let now = self.parts.clock.mono();
            if demands.is_empty() || demands.is_subset(&told) && now < told_at + READVERTISE_INTERVAL {
                continue;
            }
            let cards = cluster.cards();
            let wanted = (cluster.node_id(), &demands);
            let peers = cards
                .keys()
                .filter(|node| **node != cluster.node_id() && cluster.is_responsive(**node));
            // Errors are ignored, because the advertisement is repeated.
            join_all(peers.map(|node| {
                timeout(
                    PEER_TIMEOUT,
                    cluster.request_directly::<_, ()>(*node, DEMAND, &wanted),
                )
            }))
            .await;
            told = demands;
            told_at = now;
        }
    }
}

/// Converts the error for a departed node into the error for an ended lease.
fn map_departure_error(error: UserError) -> UserError {
    if error.code == &codes::OWNER_CHANGED {
        lease_ended("its node has left the cluster")
    } else {
        error
    }
}

/// Sums the groups that have the same tenant and role.
fn merge_groups(mut groups: Vec<WorkerGroup>) -> Vec<WorkerGroup> {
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
