//! The tenant service: each tenant's current activity, spending and limits, for operators.
//!
//! It has no state of its own. Each row is assembled on request from the job service, the slot scheduler and the
//! budgets. [`census`] exports the same information for all tenants as metrics.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_actors::gate::budgets::{SpendingStatement, TenantBudgets};
use anthill_actors::gate::degradation::DegradationLevels;
use anthill_actors::gate::disk::DiskQuotaTracker;
use anthill_actors::gate::slots::SlotScheduler;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::{TenantReads, TenantRow};
use anthill_contracts::ports::services::PortFuture;
use anthill_contracts::ports::store::StoreError;
use tokio::sync::watch;

use super::cluster::Cluster;
use super::jobs::JobService;
use activity::TenantActivity;

mod activity;
mod census;

/// The service that reports on a node's tenants. Clones share their state.
#[derive(Clone)]
pub struct TenantService {
    pub jobs: JobService,
    /// The scheduler of agent slots.
    pub scheduler: Arc<SlotScheduler>,
    /// The tenants' budgets and spending.
    pub budgets: Arc<TenantBudgets>,
    /// The disk usage of the tenants' jobs.
    pub disk: Arc<DiskQuotaTracker>,
    /// The current degradation level of each tenant.
    pub degradation: Arc<DegradationLevels>,
    pub cluster: Cluster,
}

impl TenantService {
    /// Exports the activity of all tenants as metrics, for as long as it is polled. The tenants in `keys`, which have
    /// API keys, appear even before their first job.
    pub async fn export_metrics(self, keys: watch::Receiver<BTreeSet<TenantId>>, clock: Arc<dyn Clock>) {
        if self.cluster.is_shared() {
            activity::serve(&self.cluster, self.jobs.clone(), Arc::clone(&self.scheduler));
        }
        census::run(self, keys, clock).await;
    }

    /// Returns read access to the tenants that `caller` may see.
    pub fn reads(&self, caller: &Caller) -> Arc<dyn TenantReads> {
        Arc::new(CallerTenantReads {
            service: self.clone(),
            caller: caller.clone(),
        })
    }

    async fn row(
        &self,
        tenant: TenantId,
        activity: TenantActivity,
        statement: &SpendingStatement,
    ) -> Result<TenantRow, StoreError> {
        let (bytes, bytes_max) = self.disk.usage(&tenant).await;
        Ok(TenantRow {
            queued_jobs: self.jobs.queue_length(&tenant).await? as u64,
            jobs: activity.jobs,
            agents: activity.agents,
            waiting: activity.waiting,
            hour: statement.hour,
            today: statement.today,
            month: statement.month,
            budget: statement.budget,
            weight: self.scheduler.weight(&tenant),
            level: self.degradation.level_for(&tenant),
            unknown: statement.unknown,
            month_unknown: statement.month_unknown,
            bytes,
            bytes_max,
            tenant,
        })
    }
}

struct CallerTenantReads {
    service: TenantService,
    caller: Caller,
}

impl TenantReads for CallerTenantReads {
    fn tenants(&self) -> PortFuture<'_, Vec<TenantRow>> {
        Box::pin(async move {
            let mut statements = self.service.budgets.statements().await?;
            let TenantService {
                jobs,
                scheduler,
                cluster,
                ..
            } = &self.service;
            let mut active = activity::local_activity(jobs, scheduler);
            if cluster.is_shared() {
                let owned = cluster.coordinator().owned().await?.into_iter();
                let owners = owned
                    .filter(|row| self.caller.sees(&row.tenant))
                    .filter_map(|row| row.owner);
                activity::add_remote(&mut active, cluster, owners.collect::<BTreeSet<_>>()).await;
            }
            for tenant in active.keys() {
                statements.entry(tenant.clone()).or_default();
            }
            statements.retain(|tenant, _| self.caller.sees(tenant));
            let mut rows = Vec::new();
            for (tenant, statement) in statements {
                let activity = active.get(&tenant).copied().unwrap_or_default();
                rows.push(self.service.row(tenant, activity, &statement).await?);
            }
            Ok(rows)
        })
    }
}
