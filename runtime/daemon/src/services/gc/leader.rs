//! Garbage collection in a cluster. Only the leader deletes from the shared store, so it also manages the keep markers.
//! Other nodes forward their requests.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::LABELS_FORMAT;
use anthill_contracts::ports::erasure::{ErasureReport, ErasureRequest};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::{Collection, CollectionRequest};
use anthill_contracts::ports::store::StoreError;
use futures::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tracing::warn;

use super::Collector;
use super::lessons::{ErasureStep, ErasureStepResult};

const COLLECT_TOPIC: &str = "gc";
const COLLECTED_TOPIC: &str = "collected";
const KEEP_TOPIC: &str = "keep";
const ERASE_TOPIC: &str = "erase";
const STEP_TOPIC: &str = "erasure step";

/// The time that the leader waits for the other nodes to clean up. They continue after the timeout.
const PEERS_TIMEOUT: Duration = Duration::from_secs(5);

impl Collector {
    /// Registers the handlers for requests that other nodes forward.
    pub(crate) fn serve(self: &Arc<Self>) {
        let cluster = &self.arguments.cluster;
        if !cluster.is_shared() {
            return;
        }
        let collector = Arc::clone(self);
        cluster.serve(
            COLLECT_TOPIC,
            move |(caller, request): (Caller, CollectionRequest)| {
                let collector = Arc::clone(&collector);
                Box::pin(async move {
                    collector.ensure_leader()?;
                    collector.collect_in_round(&caller, request).await
                })
            },
        );
        let collector = Arc::clone(self);
        cluster.serve(COLLECTED_TOPIC, move |(): ()| {
            let collector = Arc::clone(&collector);
            Box::pin(async move { collector.collect_local().await })
        });
        let collector = Arc::clone(self);
        cluster.serve(ERASE_TOPIC, move |(caller, request): (Caller, ErasureRequest)| {
            let collector = Arc::clone(&collector);
            Box::pin(async move {
                collector.ensure_leader()?;
                collector.erase_in_background(caller, request).await
            })
        });
        let collector = Arc::clone(self);
        cluster.serve(STEP_TOPIC, move |step: ErasureStep| {
            let collector = Arc::clone(&collector);
            Box::pin(async move { collector.run_step(step).await })
        });
        let collector = Arc::clone(self);
        cluster.serve(
            KEEP_TOPIC,
            move |(caller, job_id, is_kept): (Caller, JobId, bool)| {
                let collector = Arc::clone(&collector);
                Box::pin(async move {
                    collector.ensure_leader()?;
                    collector.set_keep_marker(&caller, job_id, is_kept).await
                })
            },
        );
    }

    /// Runs a collection on the leader for `caller`.
    pub(crate) async fn collect_at_leader(
        self: &Arc<Self>,
        caller: &Caller,
        request: CollectionRequest,
    ) -> Result<Collection, UserError> {
        if self.arguments.cluster.is_leader() {
            return self.collect_in_round(caller, request).await;
        }
        self.forward(COLLECT_TOPIC, &(caller, request)).await
    }

    /// Sets or releases a job's keep marker on the leader.
    pub(crate) async fn keep_at_leader(
        &self,
        caller: &Caller,
        job_id: JobId,
        is_kept: bool,
    ) -> Result<(), UserError> {
        if self.arguments.cluster.is_leader() {
            return self.set_keep_marker(caller, job_id, is_kept).await;
        }
        self.forward(KEEP_TOPIC, &(caller, job_id, is_kept)).await
    }

    /// Runs an erasure on the leader.
    pub(crate) async fn erase_at_leader(
        self: &Arc<Self>,
        caller: &Caller,
        request: ErasureRequest,
    ) -> Result<ErasureReport, UserError> {
        let cluster = &self.arguments.cluster;
        cluster.require_format(LABELS_FORMAT, "erasure").await?;
        if cluster.is_leader() {
            return self.erase_in_background(caller.clone(), request).await;
        }
        self.forward(ERASE_TOPIC, &(caller, request)).await
    }

    /// Runs an erasure step on every live node, and merges the results.
    pub(super) async fn run_on_all_nodes(&self, step: ErasureStep) -> Result<ErasureStepResult, UserError> {
        let cluster = &self.arguments.cluster;
        let cards = cluster.cards();
        let peers = cards.keys().filter(|node_id| **node_id != cluster.node_id());
        let replies = join_all(
            peers.map(|node_id| cluster.request::<_, ErasureStepResult>(*node_id, STEP_TOPIC, &step)),
        )
        .await;
        let mut found = self.run_step(step).await?;
        for reply in replies {
            let ErasureStepResult {
                lessons,
                jobs,
                recalls,
            } = reply?;
            found.recalls.extend(recalls);
            found.lessons.extend(lessons);
            found.jobs.extend(jobs);
        }
        Ok(found)
    }

    /// Requests that the other nodes clean up after a round.
    pub(super) async fn notify_peers(&self) {
        let cluster = &self.arguments.cluster;
        let cards = self.arguments.cluster.cards();
        let peers = cards.iter().filter(|(node_id, _)| **node_id != cluster.node_id());
        let asking = peers.map(|(node_id, card)| async move {
            if let Err(problem) = cluster.request::<_, ()>(*node_id, COLLECTED_TOPIC, &()).await {
                warn!(node = card.name, %problem, "a node could not collect its own garbage");
            }
        });
        let _ = timeout(PEERS_TIMEOUT, join_all(asking)).await;
    }

    /// Collects this node's local data.
    async fn collect_local(&self) -> Result<(), UserError> {
        let _round = self.round_lock.lock().await;
        self.resume_after_freeing().await;
        self.collect_programs(false).await?;
        self.delete_expired_receipts(&BTreeSet::new(), false).await?;
        self.scrub_databases(false).await;
        Ok(())
    }

    /// Fails unless this node is the leader and its lease is valid. A collection calls this before it removes each job,
    /// and before it removes expired records, uploads and blobs.
    pub(super) fn ensure_leader(&self) -> Result<(), UserError> {
        if self.arguments.cluster.is_leader() {
            return Ok(());
        }
        let message = "this node no longer collects the cluster's garbage";
        Err(UserError::new(&codes::OWNER_CHANGED, message))
    }

    /// Sends a request to the leader. These requests are idempotent, so they are resent if the leader changes.
    async fn forward<A: DeserializeOwned>(
        &self,
        topic: &'static str,
        request: &(impl Serialize + Sync),
    ) -> Result<A, UserError> {
        let cluster = &self.arguments.cluster;
        loop {
            let leader = cluster.leader().ok_or(StoreError::LeaseLost)?;
            match cluster.request(leader, topic, request).await {
                Err(problem) if problem.code == &codes::OWNER_CHANGED && cluster.leader() != Some(leader) => {
                }
                reply => return reply,
            }
        }
    }
}
