//! Per-tenant metrics: the states of each tenant's jobs, and the used share of its budgets.
//!
//! Everything is recomputed at each update. Counting is not incremental, because a job changes state in a dozen places, and
//! a gauge that missed one would stay wrong until the process ends. Once seen, a tenant is reported forever, so that a
//! tenant without jobs shows 0.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use anthill_actors::gate::budgets::SpendingStatement;
use anthill_contracts::id::{JobId, NodeId, TenantId};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::labels;
use anthill_contracts::ports::calls::OpenCallCounts;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::store::{OpenJobs, StoreError};
use anthill_scheduling::periods::{Period, fraction_spent};
use tokio::sync::watch;
use tokio::time::{self, MissedTickBehavior};
use tracing::debug;

use super::TenantService;
use super::activity::{self, ActivityByTenant};
use anthill_supervisors::metrics::{self, OpenJobState};
use anthill_supervisors::node::RunningJob;

/// The interval at which the tenant metrics are recomputed.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// The interval between the cluster leader's store queries while no node has a job.
const IDLE_ROUND_INTERVAL: Duration = Duration::from_secs(10);

/// The time without progress after which a job is stuck. The alert `AnthillJobStuck` uses the same value.
const STUCK_AFTER: Duration = Duration::from_mins(30);

/// Periodically exports the metrics of all tenants, including the tenants in `keys`. Never returns.
pub(super) async fn run(
    service: TenantService,
    keys: watch::Receiver<BTreeSet<TenantId>>,
    clock: Arc<dyn Clock>,
) {
    let mut rounds = time::interval(ROUND_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut census = Census::default();
    let mut seen = CensusSample::default();
    // The time of the last count, if the cluster was idle then.
    let mut idle_at = None;
    loop {
        rounds.tick().await;
        service.scheduler.record_longest_waits();
        seen.tenants.clone_from(&keys.borrow());
        seen.tenants.insert(TenantId::default());
        seen.at = clock.now();
        seen.running_jobs = service.jobs.running_jobs();
        let cluster = &service.cluster;
        let polled = Arc::clone(&cluster.subscribe_to_polls().borrow());
        let busy = polled.nodes.iter().filter(|node| node.jobs > 0);
        let busy: Vec<NodeId> = busy.map(|node| node.node_id).collect();
        let is_idle = cluster.is_shared() && busy.is_empty() && seen.running_jobs.is_empty();
        if cluster.is_shared() && !cluster.is_leader() {
            seen.totals = CensusTotals::default();
            idle_at = None;
        } else if !is_idle || idle_at.is_none_or(|at| clock.mono() >= at + IDLE_ROUND_INTERVAL) {
            match collect_totals(&service, busy).await {
                Ok(totals) => (seen.totals, idle_at) = (totals, is_idle.then(|| clock.mono())),
                // The daemon's health probes report the failure, and the next round retries.
                Err(error) => debug!(%error, "cannot count the open jobs"),
            }
        }
        export(&mut census, &seen, clock.mono());
    }
}

/// The data collected for one update of the tenant metrics.
#[derive(Default)]
struct CensusSample {
    /// The tenants to report even if they have no jobs.
    tenants: BTreeSet<TenantId>,
    /// The time at which the sample was taken.
    at: Timestamp,
    /// The jobs on this node.
    running_jobs: Vec<RunningJob>,
    totals: CensusTotals,
}

/// Statistics of the whole cluster. They are empty on all nodes but the leader, so that summing over the nodes gives
/// the right value.
#[derive(Default)]
struct CensusTotals {
    open: OpenJobs,
    calls: BTreeMap<TenantId, OpenCallCounts>,
    queue_ages: BTreeMap<TenantId, Duration>,
    active: ActivityByTenant,
    statements: BTreeMap<TenantId, SpendingStatement>,
    common: SpendingStatement,
}

async fn collect_totals(service: &TenantService, busy: Vec<NodeId>) -> Result<CensusTotals, StoreError> {
    let mut active = activity::local_activity(&service.jobs, &service.scheduler);
    activity::add_remote(&mut active, &service.cluster, busy).await;
    let (common, statements) = if service.cluster.is_shared() && !service.budgets.has_budgets() {
        Default::default()
    } else {
        service.budgets.all_statements().await?
    };
    Ok(CensusTotals {
        open: service.jobs.open_jobs().await?,
        calls: service.jobs.open_calls().await?,
        queue_ages: service.jobs.queue_ages().await?,
        active,
        statements,
        common,
    })
}

fn export(census: &mut Census, sample: &CensusSample, now: Duration) {
    census.update(sample, now);
    for (tenant, stats) in &census.stats {
        metrics::init_tenant(tenant);
        for doing in OpenJobState::ALL {
            metrics::set_open_jobs(tenant, doing, stats.jobs[doing as usize]);
        }
        metrics::set_job_inactivity(tenant, stats.longest_stall, stats.stuck);
        metrics::set_effects_in_doubt(tenant, stats.in_doubt);
        metrics::set_waiting_approvals(tenant, stats.approvals, stats.approval_age);
        metrics::set_queue_age(tenant, stats.queue_age);
        export_budget(tenant, stats.budget_used);
    }
    export_budget(&Arc::from(""), budget_shares(&sample.totals.common));
}

fn export_budget(tenant: &Arc<str>, used: [f64; 3]) {
    for (period, share) in Period::ALL.into_iter().zip(used) {
        metrics::set_budget_used(tenant, period, share);
    }
}

/// The metrics of all tenants, and the state that persists between updates.
#[derive(Default)]
struct Census {
    /// The statistics by tenant label. Several tenants may share one label.
    stats: BTreeMap<Arc<str>, TenantGauges>,
    /// The progress counter of each running job, and the time since which it has not changed.
    progress: BTreeMap<JobId, (u64, Duration)>,
}

/// The statistics of the tenants with one metric label.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
struct TenantGauges {
    /// The numbers of open jobs, in the order of [`OpenJobState::ALL`].
    jobs: [u64; 5],
    /// The longest time without progress of any job that is not known to be waiting.
    longest_stall: Duration,
    /// Number of stuck jobs.
    stuck: u64,
    /// For each period, the highest used share of a budget, in the order of [`Period::ALL`].
    budget_used: [f64; 3],
    /// Number of writes in doubt.
    in_doubt: u64,
    /// Number of calls waiting for approval.
    approvals: u64,
    /// The age of the oldest call that waits for approval.
    approval_age: Duration,
    /// The longest wait of a job at the head of a queue.
    queue_age: Duration,
}

impl Census {
    /// Recomputes the statistics from one sample.
    fn update(&mut self, sample: &CensusSample, now: Duration) {
        for stats in self.stats.values_mut() {
            *stats = TenantGauges::default();
        }
        for tenant in &sample.tenants {
            self.stats_mut(tenant);
        }
        for ((tenant, reason), jobs) in &sample.totals.open {
            self.stats_mut(tenant).jobs[classify(*reason) as usize] += jobs;
        }
        for (tenant, calls) in &sample.totals.calls {
            let stats = self.stats_mut(tenant);
            let age_ms = calls
                .waiting_since
                .map_or(0, |since| sample.at.0.saturating_sub(since.0));
            stats.in_doubt += calls.in_doubt;
            stats.approvals += calls.waiting;
            stats.approval_age = stats.approval_age.max(Duration::from_millis(age_ms));
        }
        for (tenant, age) in &sample.totals.queue_ages {
            let stats = self.stats_mut(tenant);
            stats.queue_age = stats.queue_age.max(*age);
        }
        let before = mem::take(&mut self.progress);
        for job in &sample.running_jobs {
            let silent = before.get(&job.job_id);
            let silent = silent.filter(|(signs, _)| *signs == job.progress_counter && !job.is_waiting);
            let since = silent.map_or(now, |(_, since)| *since);
            self.progress.insert(job.job_id, (job.progress_counter, since));
            let stats = self.stats_mut(&job.tenant);
            stats.longest_stall = stats.longest_stall.max(now.saturating_sub(since));
            stats.stuck += u64::from(now.saturating_sub(since) > STUCK_AFTER);
        }
        for (tenant, activity) in &sample.totals.active {
            let [running, waiting, ..] = &mut self.stats_mut(tenant).jobs;
            // A job that has just started may still be listed as waiting in the query tables.
            (*running, *waiting) = (
                *running + activity.running,
                waiting.saturating_sub(activity.running),
            );
        }
        for (tenant, statement) in &sample.totals.statements {
            let stats = self.stats_mut(tenant);
            for (most, share) in stats.budget_used.iter_mut().zip(budget_shares(statement)) {
                *most = most.max(share);
            }
        }
    }

    fn stats_mut(&mut self, tenant: &TenantId) -> &mut TenantGauges {
        let label = labels::TENANTS.of(tenant.as_str());
        self.stats.entry(label).or_default()
    }
}

/// Classifies an open job by its pause reason. A job without one counts as waiting until a node reports it as
/// running.
const fn classify(reason: Option<ReasonCode>) -> OpenJobState {
    match reason {
        None => OpenJobState::Waiting,
        Some(ReasonCode::Held) => OpenJobState::Held,
        Some(ReasonCode::Unanswered | ReasonCode::AwaitingApproval | ReasonCode::EffectInDoubt) => {
            OpenJobState::Asking
        }
        Some(_) => OpenJobState::Paused,
    }
}

/// Returns the used share of the budget for each period.
fn budget_shares(statement: &SpendingStatement) -> [f64; 3] {
    let spent = [&statement.hour, &statement.today, &statement.month];
    Period::ALL.map(|period| fraction_spent(period.limits(&statement.budget), spent[period as usize]))
}

#[cfg(test)]
mod tests;
