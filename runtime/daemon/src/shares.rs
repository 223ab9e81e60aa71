//! Builds the gate that a daemon's agents pass from the configuration, and updates it on a reload.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_actors::gate::accounts::{Accounts, Budgets, SharedStore};
use anthill_actors::gate::disk::{Disk, DiskQuotas};
use anthill_actors::gate::holds::Holds;
use anthill_actors::gate::lease::Trust;
use anthill_actors::gate::levels::Levels;
use anthill_actors::gate::models::AllowedModels;
use anthill_actors::gate::turns::{TenantTurns, TurnLimits, Turns};
use anthill_actors::gate::under_way::UnderWay;
use anthill_actors::gate::workers::{LocalAgents, WorkerQueues};
use anthill_actors::gate::{Gate, GateParts};
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::operations::Scope;
use anthill_contracts::ports::store::{Store, StoreError};

use crate::config::{Config, ServeConfig};
use crate::services::cluster::Cluster;

/// The components of a node's gate that the configuration controls.
pub(crate) struct Shares {
    /// The operators' holds.
    pub(crate) holds: Arc<Holds>,
    /// The scheduler of agent and call slots.
    pub(crate) turns: Arc<Turns>,
    /// The tenants' budgets.
    pub(crate) accounts: Arc<Accounts>,
    /// The tenants' disk quotas.
    pub(crate) disk: Arc<Disk>,
    /// The current degradation level of each tenant.
    pub(crate) levels: Arc<Levels>,
    /// The tasks that wait for an SDK worker.
    pub(crate) workers: Arc<WorkerQueues>,
    /// The models that each tenant may use.
    models: Arc<AllowedModels>,
    /// The requests that each job has in flight.
    under_way: Arc<UnderWay>,
}

impl Shares {
    /// Connects the policy to the holds, which can put tenants in draft mode and make the writes of restored jobs need
    /// approval.
    pub(crate) fn switch_drafts_of(&self, policy: &anthill_rules::LivePolicy) {
        let holds = Arc::clone(&self.holds);
        policy.set_draft_switch(Box::new(move |tenant| holds.is_draft(tenant)));
        let holds = Arc::clone(&self.holds);
        policy.set_restore_time(move || holds.restored_at());
    }

    /// Creates the components from a configuration. Past spending is read from `store`.
    pub(crate) fn new(config: &Config, store: Arc<dyn Store>, clock: Arc<dyn Clock>) -> Self {
        let models = Arc::<AllowedModels>::default();
        models.set(models_of(&config.serve));
        Self {
            models,
            holds: Arc::default(),
            workers: Arc::new(WorkerQueues::new(Arc::clone(&clock))),
            turns: Arc::new(Turns::new(turns_of(config), Arc::clone(&clock))),
            under_way: Arc::new(UnderWay::new(Arc::clone(&clock))),
            disk: Arc::new(Disk::new(
                quotas_of(config),
                Arc::clone(&store),
                Arc::clone(&clock),
            )),
            accounts: Arc::new(Accounts::new(budgets_of(&config.serve), store, clock)),
            levels: Arc::default(),
        }
    }

    /// Creates the components for a CLI command or an application, to which only the holds and the tenants' limits
    /// apply.
    pub(crate) fn of_command(
        config: &Config,
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
        agents: LocalAgents,
    ) -> Self {
        Self {
            workers: Arc::new(WorkerQueues::new(Arc::clone(&clock)).with_only(agents)),
            turns: Arc::new(Turns::new(TurnLimits::default(), Arc::clone(&clock))),
            disk: Arc::new(Disk::new(
                DiskQuotas::default(),
                Arc::clone(&store),
                Arc::clone(&clock),
            )),
            ..Self::new(config, store, clock)
        }
    }

    /// Builds a gate from these components.
    pub(crate) fn gate(&self, trust: Trust) -> Gate {
        Gate::new(GateParts {
            trust,
            holds: Arc::clone(&self.holds),
            turns: Arc::clone(&self.turns),
            accounts: Arc::clone(&self.accounts),
            disk: Arc::clone(&self.disk),
            levels: Arc::clone(&self.levels),
            models: Arc::clone(&self.models),
            under_way: Arc::clone(&self.under_way),
            workers: Arc::clone(&self.workers),
        })
    }

    /// Loads the budgets' spending before any job resumes: from the journals, or in a cluster from its account rows.
    pub(crate) async fn open_accounts(
        &self,
        cluster: &Cluster,
        control: Arc<dyn ControlStore>,
        journals: Arc<dyn Store>,
    ) -> Result<(), StoreError> {
        if cluster.is_shared() {
            self.accounts.share(SharedStore {
                node_id: cluster.node_id(),
                control,
                coordinator: Arc::clone(cluster.coordinator()),
                journals,
            });
        }
        self.accounts.open().await
    }

    /// Applies a new configuration.
    pub(crate) fn change(&self, config: &Config) {
        self.turns.set_limits(turns_of(config));
        self.accounts.set_budgets(budgets_of(&config.serve));
        self.models.set(models_of(&config.serve));
        self.disk.set_quotas(quotas_of(config));
    }
}

fn turns_of(config: &Config) -> TurnLimits {
    let serve = &config.serve;
    let mut at_once = serve.at_once.clone();
    // A provider serves requests in arrival order. So send it no more than it handles at once, and let the others wait
    // in the gate, which schedules tenants fairly.
    for (name, most) in config.models.concurrency() {
        let limit = at_once.entry(Scope::Provider(name)).or_insert(most);
        *limit = most.min(*limit);
    }
    let tenants = serve.tenants.iter().map(|(name, tenant)| {
        let turns = TenantTurns {
            weight: tenant.weight,
            agents_max: tenant.agents_max,
        };
        (name.clone(), turns)
    });
    TurnLimits {
        agents_max: serve.agents_max,
        at_once,
        tenants: tenants.collect(),
        ..TurnLimits::default()
    }
}

fn models_of(config: &ServeConfig) -> BTreeMap<TenantId, Vec<String>> {
    let tenants = config.tenants.iter();
    tenants
        .map(|(name, tenant)| (name.clone(), tenant.models.clone()))
        .collect()
}

fn budgets_of(config: &ServeConfig) -> Budgets {
    let tenants = config.tenants.iter();
    Budgets {
        all: config.budget,
        tenants: tenants
            .map(|(name, tenant)| (name.clone(), tenant.budget))
            .collect(),
    }
}

fn quotas_of(config: &Config) -> DiskQuotas {
    let tenants = config.serve.tenants.iter();
    DiskQuotas {
        // Default to half, which leaves space for other tenants even if the database is larger than the counted bytes.
        usual: config.data.journal_bytes_max.map(|bytes| bytes / 2),
        tenants: tenants
            .filter_map(|(name, tenant)| Some((name.clone(), tenant.jobs_bytes_max?)))
            .collect(),
    }
}

#[cfg(test)]
mod tests;
