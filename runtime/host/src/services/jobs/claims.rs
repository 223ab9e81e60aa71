//! The claim loop, which starts every job that no caller starts: after a restart, a failover, a hand-over or a timer.
//!
//! Wake times are wall-clock times, because they outlive the process. The loop reads the clock every second, since one
//! long timer would be wrong after a clock change or a suspend.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{NodeId, TenantId};
use anthill_contracts::ports::cluster::{Assignment, JobClaimRequest, Resources};
use anthill_supervisors::metrics;
use pacing::{ClaimPacer, ClaimPortion};
use resume::ClaimedJob;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::slots::JobSlotPool;
use super::suspects::{self, ClaimClusterState, SUSPECT_DEATHS, TRIAL};
use super::{JobServiceInner, wakeup};

mod pacing;
mod resume;
pub(super) mod stranded;

/// The maximum interval between passes of the loop, and between polls of a healthy database.
const TICK: Duration = Duration::from_secs(1);

/// The state of a node's claim loop.
pub(super) struct ClaimLoop {
    shared: Arc<JobServiceInner>,
    pacer: ClaimPacer,
    /// The tenants that this node has found to have a job limit. They cannot be listed from the configuration, because a
    /// tenant's limit may come from a default.
    limited_tenants: BTreeSet<TenantId>,
    /// The node's single slot for running a job that is suspected of crashing nodes.
    trial_slot: Arc<Semaphore>,
    cluster_state: ClaimClusterState,
    /// The hour in which held jobs were last retried.
    hour: u64,
    runs: JoinSet<()>,
}

impl ClaimLoop {
    pub(super) fn new(shared: Arc<JobServiceInner>) -> Self {
        Self {
            pacer: ClaimPacer::default(),
            limited_tenants: BTreeSet::new(),
            trial_slot: Arc::new(Semaphore::new(1)),
            cluster_state: ClaimClusterState::default(),
            hour: pacing::hours_since_epoch(shared.clock.now()),
            runs: JoinSet::new(),
            shared,
        }
    }

    /// Claims and runs due jobs until the node has stopped.
    pub(super) async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let mut polls = shared.cluster.subscribe_to_polls();
        while !shared.node.has_ended() {
            while self.runs.try_join_next().is_some() {}
            if let Err(problem) = self.run_once().await {
                debug!(%problem, "cannot claim jobs");
            }
            tokio::select! {
                () = shared.claim_wakeup.notified() => self.pacer.skip_backoff(),
                Ok(()) = polls.changed() => {}
                () = sleep(TICK) => {}
            }
        }
    }

    async fn run_once(&mut self) -> Result<(), UserError> {
        let shared = Arc::clone(&self.shared);
        let cluster = &shared.cluster;
        let now = shared.clock.now();
        let hour = pacing::hours_since_epoch(now);
        if (!cluster.is_shared() || cluster.is_leader()) && std::mem::replace(&mut self.hour, hour) != hour {
            self.runs.spawn(wakeup::wake_held(Arc::clone(&shared)));
        }
        // Include the limit of every tenant that has a queue. A claim without it would take jobs from that
        // queue out of order.
        self.limited_tenants.extend(shared.admission.queues().into_keys());
        if !cluster.is_shared() {
            self.claim(JobSlotPool::Resumed, usize::MAX, shared.crash_loop.offers())
                .await?;
            while self
                .claim(JobSlotPool::Spare, 1, shared.crash_loop.offers())
                .await?
                > 0
            {}
            return Ok(());
        }
        cluster.report_jobs(shared.slots.in_use() as u64);
        let polled = Arc::clone(&cluster.subscribe_to_polls().borrow());
        self.cluster_state.nodes = polled.nodes.len();
        self.cluster_state.nodes_max = self.cluster_state.nodes_max.max(self.cluster_state.nodes);
        if !cluster.is_lease_valid() {
            return Ok(());
        }
        if polled.next_wake.is_none_or(|at| at > now) {
            metrics::set_jobs_unclaimed(0);
            self.pacer.reset();
            return Ok(());
        }
        let nodes: BTreeSet<NodeId> = shared.accepting_nodes().into_iter().collect();
        match self.pacer.portion(shared.clock.mono(), &nodes) {
            Some(portion) => self.claim_in_cluster(portion, nodes.len()).await,
            None => Ok(()),
        }
    }

    /// Claims some of the jobs that are ready to run and whose required resources this node has.
    async fn claim_in_cluster(&mut self, portion: ClaimPortion, nodes: usize) -> Result<(), UserError> {
        let shared = Arc::clone(&self.shared);
        let coordinator = shared.cluster.coordinator();
        let unclaimed = coordinator.unclaimed(shared.clock.now()).await?;
        let queued = shared.queued_at_limit().await?;
        metrics::set_jobs_unclaimed(unclaimed.values().sum::<u64>().saturating_sub(queued));
        let mut needs: Resources = unclaimed.keys().flatten().cloned().collect();
        needs.remove(TRIAL);
        let mut offers = &needs - &shared.unmet_needs(&needs).await?;
        if self.cluster_state.allows_trial() && self.trial_slot.available_permits() > 0 {
            offers.insert(TRIAL.to_owned());
        }
        let jobs = |wanted: &dyn Fn(&Resources) -> bool| {
            let counts = unclaimed.iter().filter(|(needs, _)| wanted(needs));
            usize::try_from(counts.map(|(_, jobs)| jobs).sum::<u64>()).unwrap_or(usize::MAX)
        };
        self.cluster_state.suspects = jobs(&|needs| needs.contains(TRIAL));
        let mut most = jobs(&|needs| needs.is_subset(&offers));
        if most > 0 && portion == ClaimPortion::FairShare {
            let owned = coordinator.owned().await?;
            let all = owned
                .iter()
                .filter(|row| !row.job_id.is_call() && !row.job_id.is_child())
                .count()
                + most;
            most = pacing::fair_share(shared.slots.in_use(), all, nodes);
        }
        self.claim(JobSlotPool::All, most, offers).await.map(drop)
    }

    /// Claims up to `most` jobs for a pool, starts them, and returns their number.
    async fn claim(&mut self, pool: JobSlotPool, most: usize, offers: Resources) -> Result<usize, UserError> {
        let shared = Arc::clone(&self.shared);
        let free = shared.slots.available(pool);
        if most.min(free) == 0 {
            return Ok(0);
        }
        let claim = JobClaimRequest {
            node_id: shared.cluster.node_id(),
            now: shared.clock.now(),
            offers,
            jobs_max: most.min(free),
            tenant_jobs_max: self.tenant_limits(pool),
        };
        let mut rows = shared.cluster.retrying_coordinator().claim(claim.clone()).await?;
        if rows.iter().any(is_new_suspect) {
            // Claim the remaining due jobs too: only a node that has all of them can see whether there are
            // other suspects.
            let jobs_max = free.saturating_sub(rows.len());
            let rest = shared.cluster.retrying_coordinator().claim(JobClaimRequest {
                jobs_max,
                ..claim.clone()
            });
            // A failure must not lose the rows that this node already owns.
            rows.extend(rest.await.unwrap_or_default());
            self.cluster_state.suspects += self.count_suspects().await.unwrap_or_default();
        }
        let count = rows.len();
        for row in rows {
            let most = shared.admission.jobs_max(&row.tenant);
            // The claim may not have known this tenant's limit. Record the tenant, so that the next claim
            // applies it.
            let is_unchecked = most.is_some() && !claim.tenant_jobs_max.contains_key(&row.tenant);
            if is_unchecked {
                self.limited_tenants.insert(row.tenant.clone());
            }
            let place = if row.job_id.is_call() {
                // A plain call uses the call pool, so the job slot that it was claimed for is still free.
                shared.claim_wakeup.notify_one();
                shared.call_slots.take(JobSlotPool::All, &row.tenant, None).ok()
            } else {
                shared.slots.take(pool, &row.tenant, most).ok()
            };
            let claimed = ClaimedJob {
                shared: Arc::clone(&shared),
                slot: place.filter(|_| !is_unchecked),
                cluster_state: self.cluster_state,
                trial_slot: Arc::clone(&self.trial_slot),
            };
            self.runs.spawn(claimed.resume(row.job_id, row.tenant));
        }
        Ok(count)
    }

    /// Returns each tenant's job limit for a claim. It is 0 for a tenant that cannot get a slot in this pool.
    fn tenant_limits(&self, pool: JobSlotPool) -> BTreeMap<TenantId, usize> {
        let jobs_max = |tenant: &TenantId| self.shared.admission.jobs_max(tenant);
        let limits = self
            .limited_tenants
            .iter()
            .filter_map(|tenant| Some((tenant.clone(), jobs_max(tenant)?)));
        let running = self.shared.slots.counts_by_tenant().into_iter();
        let full = running.filter(|(tenant, jobs)| {
            pool == JobSlotPool::Spare || jobs_max(tenant).is_some_and(|most| *jobs >= most)
        });
        limits.chain(full.map(|(tenant, _)| (tenant, 0))).collect()
    }

    /// Counts the jobs that are suspected of crashing nodes and that some node currently owns.
    async fn count_suspects(&self) -> Result<usize, UserError> {
        let mut count = 0;
        let owned = self.shared.cluster.retrying_coordinator().owned().await?;
        for row in owned.iter().filter(|row| row.deaths >= SUSPECT_DEATHS) {
            let done = self
                .shared
                .node
                .row(row.job_id)
                .await
                .map(|job| wakeup::job_progress(&job));
            let is_cleared = done.is_ok_and(|done| suspects::counted_deaths(row, done) < SUSPECT_DEATHS);
            count += usize::from(!is_cleared);
        }
        Ok(count)
    }
}

fn is_new_suspect(row: &Assignment) -> bool {
    row.deaths >= SUSPECT_DEATHS && !row.needs.contains(TRIAL)
}

/// Republishes the `NodeCard` whenever it changes, for example after a reload. Runs until the node stops.
pub(super) async fn refresh_card(inner: Arc<JobServiceInner>) {
    while !inner.node.has_ended() {
        sleep(TICK).await;
        if inner.cluster.is_lease_valid()
            && let Err(problem) = inner.publish_card().await
        {
            debug!(%problem, "cannot update the node's card; retrying");
        }
    }
}

/// Records the periods in which the node's polls fail, until the node stops.
pub(super) async fn record_outages(inner: Arc<JobServiceInner>) {
    let mut polls = inner.cluster.subscribe_to_polls();
    while !inner.node.has_ended() {
        match timeout(TICK, polls.changed()).await {
            Ok(Ok(())) => inner.node.outages().end(),
            Ok(Err(_)) => return,
            Err(_) => inner.node.outages().start(),
        }
    }
}
