//! The daemon's service provider: the single place where services are assembled for a caller.
//!
//! Each service supplies a view that is scoped to the caller, so a request cannot access anything else.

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

/// The number of consecutive one-second checks of an outage after which an in-flight request fails.
const OUTAGE_CHECKS: u32 = 2;

/// The services of one incarnation of the daemon.
pub(crate) struct LocalGate {
    pub(crate) jobs: JobService,
    /// Read access to the knowledge base.
    pub(crate) knowledge: KnowledgeService,
    /// The knowledge actor, which applies changes.
    pub(crate) teaching: KnowledgeHandle,
    /// Documents that callers upload.
    pub(crate) uploads: Files,
    /// The current `[serve]` settings, including each tenant's upload limit.
    pub(crate) serve: LiveConfig,
    pub(crate) bundles: PushedBundles,
    /// Staged rollouts of new bundle versions.
    pub(crate) rollouts: Arc<Rollouts>,
    /// The API keys.
    pub(crate) keys: Keys,
    /// SDK workers and the model endpoint.
    pub(crate) gateway: GatewayService,
    /// Reports on the running daemon.
    pub(crate) inspector: Arc<Inspector>,
    pub(crate) holds: HoldService,
    /// The activity and spending of tenants.
    pub(crate) tenants: TenantService,
    /// Reloads, garbage collection and diagnostics.
    pub(crate) upkeep: UpkeepService,
    /// The fleet of daemons that share knowledge.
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

/// A shared handle to the daemon's current services, which may be replaced or absent while the daemon runs.
#[derive(Clone, Default)]
pub(crate) struct LiveGate(Arc<Mutex<Option<Arc<LocalGate>>>>);

impl LiveGate {
    /// Routes new requests to `services`. In-flight requests continue to use the previous services.
    pub(crate) fn open(&self, services: LocalGate) {
        self.lead_to(Some(Arc::new(services)));
    }

    /// Removes the services. New requests fail with a retryable error.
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
        // Without a database there are no outages. Skip the loop, or thousands of long polls would each check every
        // second.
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
