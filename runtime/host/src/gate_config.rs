//! Builds the gate from the configuration, and updates it on a reload. The gate enforces holds and limits: a daemon's agents
//! pass it before they start and before each call.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_actors::gate::budgets::{Budgets, SharedStore, TenantBudgets};
use anthill_actors::gate::degradation::DegradationLevels;
use anthill_actors::gate::disk::{DiskQuotaTracker, DiskQuotas};
use anthill_actors::gate::holds::HoldRegistry;
use anthill_actors::gate::in_flight::InFlightTracker;
use anthill_actors::gate::lease::LeaseValidity;
use anthill_actors::gate::models::AllowedModels;
use anthill_actors::gate::slots::{ConcurrencyLimits, SlotScheduler, TenantSlotShare};
use anthill_actors::gate::workers::{LocalAgents, WorkerQueues};
use anthill_actors::gate::{Gate, GateParts};
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::operations::WorkScope;
use anthill_contracts::ports::store::{Store, StoreError};

use crate::config::{Config, ServeConfig};
use crate::services::cluster::Cluster;

/// The components of a node's gate that the configuration controls.
pub struct GateComponents {
    /// The operators' holds.
    pub holds: Arc<HoldRegistry>,
    /// The scheduler of agent and call slots.
    pub scheduler: Arc<SlotScheduler>,
    pub budgets: Arc<TenantBudgets>,
    /// The tenants' disk quotas.
    pub disk: Arc<DiskQuotaTracker>,
    /// The current degradation level of each tenant.
    pub degradation: Arc<DegradationLevels>,
    /// The tasks that wait for an SDK worker.
    pub workers: Arc<WorkerQueues>,
    /// The models that each tenant may use.
    models: Arc<AllowedModels>,
    /// The requests that each job has in flight.
    in_flight: Arc<InFlightTracker>,
}

impl GateComponents {
    /// Lets the policy query the holds for two facts: whether a tenant is in draft mode, and when the data was last restored
    /// from a backup. The writes of restored jobs need approval.
    pub fn connect_policy(&self, policy: &anthill_rules::LivePolicy) {
        let holds = Arc::clone(&self.holds);
        policy.set_draft_switch(Box::new(move |tenant| holds.is_draft(tenant)));
        let holds = Arc::clone(&self.holds);
        policy.set_restore_time(move || holds.restored_at());
    }

    /// Creates the components from a configuration. Past spending is read from `store`.
    pub fn new(config: &Config, store: Arc<dyn Store>, clock: Arc<dyn Clock>) -> Self {
        let models = Arc::<AllowedModels>::default();
        models.set(allowed_models(&config.serve));
        Self {
            models,
            holds: Arc::default(),
            workers: Arc::new(WorkerQueues::new(Arc::clone(&clock))),
            scheduler: Arc::new(SlotScheduler::new(concurrency_limits(config), Arc::clone(&clock))),
            in_flight: Arc::new(InFlightTracker::new(Arc::clone(&clock))),
            disk: Arc::new(DiskQuotaTracker::new(
                disk_quotas(config),
                Arc::clone(&store),
                Arc::clone(&clock),
            )),
            budgets: Arc::new(TenantBudgets::new(
                configured_budgets(&config.serve),
                store,
                clock,
            )),
            degradation: Arc::default(),
        }
    }

    /// Creates the components for a CLI command or an application, to which only the holds and the tenants' limits
    /// apply.
    pub(crate) fn for_command(
        config: &Config,
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
        agents: LocalAgents,
    ) -> Self {
        Self {
            workers: Arc::new(WorkerQueues::new(Arc::clone(&clock)).with_local_agents(agents)),
            scheduler: Arc::new(SlotScheduler::new(
                ConcurrencyLimits::default(),
                Arc::clone(&clock),
            )),
            disk: Arc::new(DiskQuotaTracker::new(
                DiskQuotas::default(),
                Arc::clone(&store),
                Arc::clone(&clock),
            )),
            ..Self::new(config, store, clock)
        }
    }

    /// Builds a gate from these components.
    pub fn gate(&self, lease: LeaseValidity) -> Gate {
        Gate::new(GateParts {
            lease,
            holds: Arc::clone(&self.holds),
            slots: Arc::clone(&self.scheduler),
            budgets: Arc::clone(&self.budgets),
            disk: Arc::clone(&self.disk),
            degradation: Arc::clone(&self.degradation),
            models: Arc::clone(&self.models),
            in_flight: Arc::clone(&self.in_flight),
            workers: Arc::clone(&self.workers),
        })
    }

    /// Loads each budget's past spending before any job resumes. A single daemon reads the journals, and a cluster node
    /// reads the shared account rows.
    pub async fn open_budgets(
        &self,
        cluster: &Cluster,
        control: Arc<dyn ControlStore>,
        journals: Arc<dyn Store>,
    ) -> Result<(), StoreError> {
        if cluster.is_shared() {
            self.budgets.share_with_cluster(SharedStore {
                node_id: cluster.node_id(),
                control,
                coordinator: Arc::clone(cluster.coordinator()),
                journals,
            });
        }
        self.budgets.open().await
    }

    /// Applies a new configuration.
    pub fn reconfigure(&self, config: &Config) {
        self.scheduler.set_limits(concurrency_limits(config));
        self.budgets.set_budgets(configured_budgets(&config.serve));
        self.models.set(allowed_models(&config.serve));
        self.disk.set_quotas(disk_quotas(config));
    }
}

fn concurrency_limits(config: &Config) -> ConcurrencyLimits {
    let serve = &config.serve;
    let mut per_scope = serve.at_once.clone();
    // A provider serves requests in arrival order. So send it no more than it handles at once, and let the others wait
    // in the gate, which schedules tenants fairly.
    for (name, most) in config.models.concurrency() {
        let limit = per_scope.entry(WorkScope::Provider(name)).or_insert(most);
        *limit = most.min(*limit);
    }
    let tenants = serve.tenants.iter().map(|(name, tenant)| {
        let turns = TenantSlotShare {
            weight: tenant.weight,
            agents_max: tenant.agents_max,
        };
        (name.clone(), turns)
    });
    ConcurrencyLimits {
        agents_max: serve.agents_max,
        per_scope,
        tenants: tenants.collect(),
        ..ConcurrencyLimits::default()
    }
}

fn allowed_models(config: &ServeConfig) -> BTreeMap<TenantId, Vec<String>> {
    let tenants = config.tenants.iter();
    tenants
        .map(|(name, tenant)| (name.clone(), tenant.models.clone()))
        .collect()
}

fn configured_budgets(config: &ServeConfig) -> Budgets {
    let tenants = config.tenants.iter();
    Budgets {
        all: config.budget,
        tenants: tenants
            .map(|(name, tenant)| (name.clone(), tenant.budget))
            .collect(),
    }
}

fn disk_quotas(config: &Config) -> DiskQuotas {
    let tenants = config.serve.tenants.iter();
    DiskQuotas {
        // Default to half, which leaves space for other tenants even if the database is larger than the counted bytes.
        default_quota: config.data.journal_bytes_max.map(|bytes| bytes / 2),
        tenants: tenants
            .filter_map(|(name, tenant)| Some((name.clone(), tenant.jobs_bytes_max?)))
            .collect(),
    }
}

#[cfg(test)]
mod tests;
