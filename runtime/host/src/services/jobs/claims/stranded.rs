//! Detection of stranded jobs, which need resources that no node has. The cluster's leader pauses them so that people are
//! notified. They remain claimable by a node that gains the resources.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::cluster::{Assignment, Resources};
use anthill_contracts::ports::store::JobRow;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::TICK;
use crate::services::jobs::ownership::HeldJobPolicy;
use crate::services::jobs::{JobServiceInner, STRANDED, peers, suspects};

/// The number of lease periods for which resources must be missing before jobs are paused, so that a node's
/// restart causes no notification.
const GRACE_LEASES: u32 = 4;

/// The sets of required resources that no node has, each with the time at which the jobs that need it are next paused.
type Deadlines = BTreeMap<Resources, Duration>;

/// Checks for stranded jobs once per lease period, until the node stops.
pub(in crate::services::jobs) async fn watch(inner: Arc<JobServiceInner>) {
    let lease = Duration::from_millis(inner.cluster.card().lease_ms);
    let mut deadlines = Deadlines::new();
    let mut next = Duration::ZERO;
    while !inner.node.has_ended() {
        sleep(TICK).await;
        if inner.clock.mono() >= next {
            next = inner.clock.mono() + lease;
            match check_round(&inner, &std::mem::take(&mut deadlines), lease).await {
                Ok(current) => deadlines = current,
                Err(problem) => debug!(%problem, "cannot look for jobs that no node can run"),
            }
        }
    }
}

async fn check_round(
    inner: &JobServiceInner,
    earlier: &Deadlines,
    lease: Duration,
) -> Result<Deadlines, UserError> {
    let cluster = &inner.cluster;
    let mut deadlines = Deadlines::new();
    let now = inner.clock.now();
    let is_any_due = cluster
        .subscribe_to_polls()
        .borrow()
        .next_wake
        .is_some_and(|at| at <= now);
    if !is_any_due || !cluster.is_leader() || !cluster.is_lease_valid() {
        return Ok(deadlines);
    }
    let unclaimed = cluster.coordinator().unclaimed(now).await?;
    let later = inner.clock.mono() + lease * GRACE_LEASES;
    for needs in unmet_by_all_nodes(inner, unclaimed.keys(), lease).await? {
        let mut at = earlier.get(needs).copied().unwrap_or(later);
        if at <= inner.clock.mono() {
            for row in cluster.coordinator().unclaimed_with(needs.clone(), now).await? {
                if let Err(problem) = pause(inner, &row).await {
                    warn!(job_id = %row.job_id, %problem, "cannot pause a job that no node can run");
                }
            }
            // Every round reads all of these jobs, so wait longer if there are many.
            at = later + Duration::from_millis(unclaimed[needs] * 20);
        }
        deadlines.insert(needs.clone(), at);
    }
    Ok(deadlines)
}

/// Returns the resource sets that no node can provide. A `NodeCard` does not list local paths, so the nodes that might have
/// a required path are queried.
async fn unmet_by_all_nodes<'a>(
    inner: &JobServiceInner,
    sets: impl Iterator<Item = &'a Resources>,
    patience: Duration,
) -> Result<BTreeSet<&'a Resources>, UserError> {
    let mut lacking = BTreeSet::new();
    let mut candidates = BTreeMap::<_, Vec<_>>::new();
    for needs in sets {
        if lacks_resources(inner, needs).await? {
            lacking.insert(needs);
            let mut listed = without_markers(needs);
            listed.retain(|need| !need.starts_with("path:") && !need.starts_with("script:/"));
            for node_id in inner.peers_with(&listed) {
                candidates.entry(node_id).or_default().push(needs);
            }
        }
    }
    for (node_id, sets) in candidates {
        let asked: Resources = sets.iter().copied().flat_map(without_markers).collect();
        let reply = timeout(patience, inner.cluster.request(node_id, peers::UNMET, &asked)).await;
        let unmet = reply.ok().and_then(Result::ok).unwrap_or_else(|| {
            warn!(%node_id, "the node has not said whether it has the paths of unclaimed jobs; assuming that it has");
            Resources::new()
        });
        for needs in sets.into_iter().filter(|needs| needs.is_disjoint(&unmet)) {
            lacking.remove(needs);
        }
    }
    Ok(lacking)
}

fn without_markers(needs: &Resources) -> Resources {
    needs
        .iter()
        .filter(|need| !suspects::is_marker(need))
        .cloned()
        .collect()
}

/// Whether no node that accepts jobs is known to have all of `needs`. Always false while this node drains.
async fn lacks_resources(inner: &JobServiceInner, needs: &Resources) -> Result<bool, UserError> {
    Ok(!inner.slots.is_closed()
        && !inner
            .needs_missing_in_cluster(&without_markers(needs))
            .await?
            .is_empty())
}

/// Pauses an unclaimed job, unless it is already paused as stranded.
async fn pause(inner: &JobServiceInner, listed: &Assignment) -> Result<(), UserError> {
    let job_id = listed.job_id;
    let is_new = |job: &JobRow| inner.is_due(job) && job.detail.as_deref() != Some(STRANDED);
    let _turn = inner.lock_job(job_id).await;
    if inner.node.is_leading(job_id)
        || !is_new(&inner.node.row(job_id).await?)
        || !lacks_resources(inner, &listed.needs).await?
    {
        return Ok(());
    }
    let mut row = inner.acquire(job_id, &listed.tenant).await?;
    // Another node may have changed the job before this one acquired it.
    if !inner.node.row(job_id).await.is_ok_and(|job| is_new(&job)) {
        inner
            .release(job_id, &listed.tenant, HeldJobPolicy::MayResume)
            .await;
        return Ok(());
    }
    let paused = inner.node.interrupt(job_id, STRANDED).await;
    row.owner = None;
    row.wake_at = listed.wake_at;
    inner.assign(row).await;
    paused
}
