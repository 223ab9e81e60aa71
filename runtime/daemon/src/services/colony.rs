//! The colony of this process, as a daemon lets its callers use it: the one place where services are put together for a
//! caller.
//!
//! Each service is asked for a view that belongs to the caller, so what a request holds can reach nothing else.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::conversations::ConversationService;
use crate::services::holds::{HoldService, NameCheckedHolds};
use crate::services::jobs::JobService;
use crate::services::knowledge::KnowledgeService;
use crate::services::rollouts::Rollouts;
use crate::services::tenants::TenantService;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::colony::{BundleControl, Colony, ColonyGate};
use anthill_contracts::ports::conversations::{ChatGrant, Conversations};
use anthill_contracts::ports::gateway::Gateway;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::inspection::Inspection;
use anthill_contracts::ports::store::StoreError;
use anthill_knowledge::KnowledgeHandle;
use anthill_postgres::Database;
use futures::future::BoxFuture;

use crate::config::LiveConfig;
use crate::services::bundles::{PushedBundles, RunsOn};
use crate::services::files::Files;
use crate::services::fleet::FleetService;
use crate::services::gateway::GatewayService;
use crate::services::inspection::{Inspector, Reports};
use crate::services::intake;
use crate::services::keys::Keys;
use crate::services::private_paths::PrivatePaths;
use crate::services::upkeep::UpkeepService;

/// The seconds of an outage after which a request in flight fails.
const OUTAGE_CHECKS: u32 = 2;

/// The services of a daemon.
pub(crate) struct LocalGate {
    /// Jobs of its node.
    pub(crate) jobs: JobService,
    /// What was learned, to look at.
    pub(crate) knowledge: KnowledgeService,
    /// What changes it.
    pub(crate) teaching: KnowledgeHandle,
    /// Documents that callers send.
    pub(crate) uploads: Files,
    /// How many of them each tenant may keep.
    pub(crate) serve: LiveConfig,
    /// Bundles that callers push.
    pub(crate) bundles: PushedBundles,
    /// Their new versions on the way into use.
    pub(crate) rollouts: Arc<Rollouts>,
    /// By which callers are known.
    pub(crate) keys: Keys,
    /// Workers, and calls of the model endpoint.
    pub(crate) gateway: GatewayService,
    /// Reports on the running daemon.
    pub(crate) inspector: Arc<Inspector>,
    /// Work that is held back.
    pub(crate) holds: HoldService,
    /// What tenants do and spend.
    pub(crate) tenants: TenantService,
    /// What keeps the daemon in order.
    pub(crate) upkeep: UpkeepService,
    /// The other daemons that share what they learn.
    pub(crate) fleet: FleetService,
    /// The paths that callers must not see.
    pub(crate) private_paths: PrivatePaths,
    pub(crate) conversations: Arc<ConversationService>,
}

impl LocalGate {
    /// Whether the node cannot use its cluster's database. It may then have missed the revocation of a key.
    fn is_cut_off(&self) -> bool {
        self.upkeep.database.as_ref().is_some_and(Database::is_down) || !self.tenants.cluster.is_trusted()
    }

    fn bundles(&self, caller: &Caller) -> Arc<dyn BundleControl> {
        let jobs = self.jobs.clone();
        let runs_on: RunsOn = Arc::new(move |tenant, bundle| {
            let jobs = jobs.clone();
            Box::pin(async move { jobs.runs_on(&tenant, &bundle).await })
        });
        self.bundles.control(caller, runs_on)
    }

    fn enter(&self, caller: &Caller) -> Colony {
        let jobs = self.jobs.reads(caller);
        let bundles = self.bundles(caller);
        let holds = NameCheckedHolds {
            holds: self.holds.control(caller),
            caller: caller.clone(),
            jobs: Arc::clone(&jobs),
            bundles: Arc::clone(&bundles),
            keys: self.keys.clone(),
            serve: self.serve.clone(),
            models: Arc::clone(&self.upkeep.models),
        };
        let rollouts = self.rollouts.of(caller, bundles);
        Colony {
            jobs,
            control: self.jobs.control(caller),
            knowledge: self.knowledge.reads(caller),
            teaching: self.knowledge.control(self.teaching.clone(), caller),
            uploads: intake::uploads(self.uploads.clone(), self.serve.clone(), caller),
            bundles: Arc::clone(&rollouts) as _,
            rollouts,
            keys: self.keys.control(caller),
            holds: Arc::new(holds),
            tenants: self.tenants.reads(caller),
            upkeep: self.upkeep.of(caller),
            fleet: self.fleet.of(caller),
            private_paths: self.private_paths.of(caller, &self.serve.now()),
        }
    }
}

/// The gate of a daemon, which may lead to other services while the daemon runs, or to none. Clones are the same gate.
#[derive(Clone, Default)]
pub(crate) struct LiveGate(Arc<Mutex<Option<Arc<LocalGate>>>>);

impl LiveGate {
    /// Leads to these services from now on. What requests under way hold of earlier ones stays theirs.
    pub(crate) fn open(&self, services: LocalGate) {
        self.lead_to(Some(Arc::new(services)));
    }

    /// Leads to none. Callers are told to come again.
    pub(crate) fn close(&self) {
        self.lead_to(None);
    }

    fn services(&self) -> Option<Arc<LocalGate>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn lead_to(&self, services: Option<Arc<LocalGate>>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = services;
    }
}

impl ColonyGate for LiveGate {
    fn enter(&self, caller: &Caller) -> Result<Colony, UserError> {
        Ok(self.services().ok_or_else(reopening)?.enter(caller))
    }

    fn gateway(&self, caller: &Caller) -> Result<Arc<dyn Gateway>, UserError> {
        let services = self.services().ok_or_else(reopening)?;
        Ok(services.gateway.of(caller, services.bundles(caller)))
    }

    fn inspection(&self, caller: &Caller) -> Result<Arc<dyn Inspection>, UserError> {
        let services = self.services().ok_or_else(reopening)?;
        Ok(Arc::new(Reports(Arc::clone(&services.inspector), caller.clone())))
    }

    fn conversations(&self, caller: &Caller) -> Result<Arc<dyn Conversations>, UserError> {
        Ok(self.services().ok_or_else(reopening)?.conversations.of(caller))
    }

    fn chat_grant(&self, token: String) -> BoxFuture<'_, Result<ChatGrant, UserError>> {
        Box::pin(async move {
            self.services()
                .ok_or_else(reopening)?
                .conversations
                .chat_grant(&token)
                .await
        })
    }

    fn outage(&self) -> BoxFuture<'static, UserError> {
        // Thousands of long polls would each check every second.
        if self
            .services()
            .is_some_and(|services| services.upkeep.database.is_none())
        {
            return Box::pin(std::future::pending());
        }
        let gate = self.clone();
        Box::pin(async move {
            let is_cut_off = || gate.services().is_some_and(|services| services.is_cut_off());
            if is_cut_off() {
                return cut_off("the request was not started");
            }
            let mut checks = 0;
            while checks < OUTAGE_CHECKS {
                tokio::time::sleep(Duration::from_secs(1)).await;
                checks = if is_cut_off() { checks + 1 } else { 0 };
            }
            cut_off("the request may still take effect")
        })
    }
}

fn reopening() -> UserError {
    UserError::new(&codes::SERVER_BUSY, "the daemon is reopening its data directory")
}

fn cut_off(consequence: &str) -> UserError {
    let detail = format!("this node cannot reach it or renew its lease; {consequence}");
    StoreError::Unavailable { detail }.into()
}
