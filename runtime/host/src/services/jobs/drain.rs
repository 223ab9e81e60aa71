//! Draining a node. Each job is released as soon as it pauses, so that another node of the cluster can resume it
//! immediately.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::job::task::ReasonCode;
use tokio::time::timeout;
use tracing::{info, warn};

use super::{JobService, JobServiceInner, peers, remote_commands};

/// The longest wait for the paused jobs to be released.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(5);

impl JobService {
    /// Stops starting jobs, waits up to `patience` for model and tool calls in flight, and then pauses the remaining
    /// jobs. Returns how each run ended. Reads are still served. Other nodes, or the next daemon, resume the paused
    /// jobs.
    pub async fn drain(&self, patience: Duration) -> Vec<(JobId, JobEnd)> {
        let shared = &self.shared;
        shared.is_serving.store(false, Ordering::SeqCst);
        shared.job_changed.notify_waiters();
        let ends = drain_node(shared, patience).await;
        shared.crash_loop.clear().await;
        ends
    }

    /// Hands this node's jobs to the other nodes like [`Self::drain`], and returns their number. The node stays up, serves reads
    /// and forwards requests, but runs no jobs until it is restarted.
    pub async fn hand_over(&self, patience: Duration) -> Result<usize, UserError> {
        if !self.shared.cluster.is_shared() {
            let message = "this daemon is not part of a cluster, so no other node can take its jobs";
            return Err(UserError::new(&codes::REQUEST_INVALID, message));
        }
        let shared = Arc::clone(&self.shared);
        let handing = self.tasks.run_detached(async move {
            let ends = drain_node(&shared, patience).await;
            let is_moved =
                |end: &JobEnd| end.problem.is_some() || end.reason == Some(ReasonCode::Interrupted);
            let jobs = ends.iter().filter(|(_, end)| is_moved(end)).count();
            info!(jobs, "the node is drained");
            Ok((jobs, std::future::ready(())))
        });
        handing.await
    }

    /// Whether the node has stopped starting jobs.
    pub fn is_drained(&self) -> bool {
        self.shared.slots.is_closed()
    }

    /// Prevents the service from starting jobs. Called before `open` if the node's previous incarnation was drained.
    pub fn mark_drained(&self) {
        self.shared.slots.close();
    }

    /// Registers the handler through which any node can request [`Self::hand_over`]. `patience` is called for each
    /// request, so it reflects the current configuration.
    pub fn serve_drain(&self, patience: impl Fn() -> Duration + Send + Sync + 'static) {
        remote_commands::register(self, peers::DRAIN, move |service, ()| {
            let patience = patience();
            async move { service.hand_over(patience).await }
        });
    }
}

async fn drain_node(inner: &JobServiceInner, patience: Duration) -> Vec<(JobId, JobEnd)> {
    inner.slots.close();
    if !inner.cluster.is_shared() {
        return inner.node.drain(patience).await;
    }
    // The card is published again if this fails.
    let publishing = timeout(RELEASE_TIME_MAX, inner.publish_card());
    let (ends, _) = tokio::join!(inner.node.drain(patience), publishing);
    if !matches!(
        timeout(RELEASE_TIME_MAX, wait_until_released(inner)).await,
        Ok(Ok(()))
    ) {
        warn!(
            "some jobs are not released yet; other nodes continue them when they are, or when this node departs"
        );
    }
    ends
}

/// Waits until this node owns no job.
async fn wait_until_released(inner: &JobServiceInner) -> Result<(), UserError> {
    loop {
        let changed = inner.job_changed.notified();
        let owned = inner.cluster.coordinator().owned().await?;
        if owned.iter().all(|row| row.owner != Some(inner.cluster.node_id())) {
            return Ok(());
        }
        changed.await;
    }
}
