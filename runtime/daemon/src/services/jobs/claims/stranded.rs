//! Jobs that no node can run, because none has their resources. The leader pauses them, which notifies people. They stay due.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::ports::cluster::{Assignment, Resources};
use anthill_contracts::ports::store::JobRow;
use tracing::warn;

use crate::services::jobs::ownership::Held;
use crate::services::jobs::{STRANDED, Shared, peers, suspects};

/// The number of leases for which resources must be missing, so that the restart of a node notifies nobody.
const GRACE_LEASES: u32 = 4;

/// The needs that no node meets, each with the time at which its jobs are paused next.
#[derive(Default)]
pub(super) struct StrandedJobs(BTreeMap<Resources, Duration>);

impl StrandedJobs {
    /// Takes the needs of the unclaimed jobs, and returns those whose jobs should be paused now.
    pub(super) async fn overdue(
        &mut self,
        shared: &Shared,
        unclaimed: &BTreeMap<Resources, u64>,
    ) -> Result<Vec<Resources>, UserError> {
        let earlier = std::mem::take(&mut self.0);
        let mut overdue = Vec::new();
        if !shared.cluster.is_leader() {
            return Ok(overdue);
        }
        let now = shared.clock.mono();
        let later = now + Duration::from_millis(shared.cluster.card().lease_ms) * GRACE_LEASES;
        for (needs, jobs) in unclaimed {
            if !is_lacking(shared, needs).await? {
                continue;
            }
            let mut at = earlier.get(needs).copied().unwrap_or(later);
            if at <= now {
                overdue.push(needs.clone());
                // Each round reads all of these jobs, and may ask the other nodes about each set of needs.
                at = later + Duration::from_millis((jobs + unclaimed.len() as u64) * 20);
            }
            self.0.insert(needs.clone(), at);
        }
        Ok(overdue)
    }
}

fn resources(needs: &Resources) -> Resources {
    needs
        .iter()
        .filter(|need| !suspects::is_marker(need))
        .cloned()
        .collect()
}

/// Whether neither this node nor any card has what a job needs.
async fn is_lacking(shared: &Shared, needs: &Resources) -> Result<bool, UserError> {
    Ok(!shared.places.is_closed() && !shared.lacking(&resources(needs)).await?.is_empty())
}

/// Whether another node may only be too busy for a job. Cards list no paths, so the nodes are asked.
async fn may_run_elsewhere(shared: &Shared, needs: &Resources) -> bool {
    let needs = resources(needs);
    let mut listed = needs.clone();
    listed.retain(|need| !need.starts_with("path:") && !need.starts_with("script:/"));
    for node_id in shared.peers_with(&listed) {
        let unmet = shared.cluster.ask::<_, Resources>(node_id, peers::UNMET, &needs);
        // A node that does not reply is asked again in the next round.
        if unmet.await.unwrap_or_default().is_empty() {
            return true;
        }
    }
    false
}

/// Pauses the unclaimed jobs that have these needs, unless they are paused for that already.
pub(super) async fn pause_all(shared: Arc<Shared>, needs: Resources) {
    if may_run_elsewhere(&shared, &needs).await {
        return;
    }
    let coordinator = shared.cluster.coordinator();
    // The next round makes up for a failed one.
    let rows = coordinator.unclaimed_with(needs, shared.clock.now()).await;
    for row in rows.unwrap_or_default() {
        if let Err(problem) = pause(&shared, &row).await {
            warn!(job_id = %row.job_id, %problem, "cannot pause a job that no node can run");
        }
    }
}

async fn pause(shared: &Shared, listed: &Assignment) -> Result<(), UserError> {
    let job_id = listed.job_id;
    let is_new = |job: &JobRow| shared.is_due(job) && job.detail.as_deref() != Some(STRANDED);
    let _turn = shared.turn_with(job_id).await;
    if shared.node.is_leading(job_id)
        || !is_new(&shared.node.row(job_id).await?)
        || !is_lacking(shared, &listed.needs).await?
    {
        return Ok(());
    }
    let mut row = shared.acquire(job_id, &listed.tenant).await?;
    // Another node may have changed the job until this one owned it.
    if !shared.node.row(job_id).await.is_ok_and(|job| is_new(&job)) {
        shared.release(job_id, &listed.tenant, Held::MayResume).await;
        return Ok(());
    }
    let paused = shared.node.interrupt(job_id, STRANDED).await;
    row.owner = None;
    row.wake_at = listed.wake_at;
    shared.assign(row).await;
    paused
}
