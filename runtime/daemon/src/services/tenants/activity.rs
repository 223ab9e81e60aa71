//! The current activity of each tenant, summed over the nodes of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anthill_actors::gate::slots::SlotScheduler;
use anthill_contracts::id::{NodeId, TenantId};
use futures::future::{join_all, ready};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::services::cluster::Cluster;
use crate::services::jobs::JobService;

const TOPIC: &str = "activity";

/// The timeout after which a node that has not replied is omitted.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The current activity of one tenant.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TenantActivity {
    /// Jobs that count against `jobs_max`.
    pub(super) jobs: u64,
    /// Jobs that are working rather than only waiting.
    pub(super) running: u64,
    /// Agents that have a slot.
    pub(super) agents: u64,
    /// Agents that wait for a slot.
    pub(super) waiting: u64,
}

/// The activity of each tenant that has jobs.
pub(super) type ActivityByTenant = BTreeMap<TenantId, TenantActivity>;

/// Registers the handler that reports this node's activity to the others.
pub(super) fn serve(cluster: &Cluster, jobs: JobService, turns: Arc<SlotScheduler>) {
    cluster.serve(TOPIC, move |(): ()| {
        Box::pin(ready(Ok(local_activity(&jobs, &turns))))
    });
}

/// Returns the activity on this node.
pub(super) fn local_activity(jobs: &JobService, turns: &SlotScheduler) -> ActivityByTenant {
    let mut all = ActivityByTenant::new();
    for (tenant, jobs) in jobs.running_counts() {
        all.entry(tenant).or_default().jobs = jobs as u64;
    }
    for job in jobs
        .running_jobs()
        .into_iter()
        .filter(|job| !job.job_id.is_child() && !job.job_id.is_call())
    {
        all.entry(job.tenant).or_default().running += u64::from(!job.is_waiting);
    }
    for (tenant, activity) in &mut all {
        let counts = turns.counts(tenant);
        activity.agents = counts.working;
        activity.waiting = counts.waiting;
    }
    all
}

/// Adds the activity on `nodes`, skipping this node and any that do not respond.
pub(super) async fn add_remote(
    all: &mut ActivityByTenant,
    cluster: &Cluster,
    nodes: impl IntoIterator<Item = NodeId>,
) {
    let nodes = nodes
        .into_iter()
        .filter(|node| *node != cluster.node_id() && cluster.is_responsive(*node));
    let replies = nodes.map(|node| {
        timeout(
            REPLY_TIMEOUT,
            cluster.request::<(), ActivityByTenant>(node, TOPIC, &()),
        )
    });
    for (tenant, more) in join_all(replies).await.into_iter().flatten().flatten().flatten() {
        let sum = all.entry(tenant).or_default();
        sum.jobs += more.jobs;
        sum.running += more.running;
        sum.agents += more.agents;
        sum.waiting += more.waiting;
    }
}
