//! The daemon's service provider: the single place where services are assembled for a caller.
//!
//! Each service supplies a handle that is scoped to the caller, so a request cannot access anything else.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::conversations::ConversationService;
use crate::database::Database;
use crate::services::holds::{HoldService, NameCheckedHolds};
use crate::services::jobs::JobService;
use crate::services::knowledge::KnowledgeService;
use crate::services::rollouts::Rollouts;
use crate::services::tenants::TenantService;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::conversations::{ChatGrant, Conversations};
use anthill_contracts::ports::gateway::Gateway;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::inspection::Inspection;
use anthill_contracts::ports::services::{BundleControl, CallerServices, ServiceProvider};
use anthill_contracts::ports::store::StoreError;
use anthill_knowledge::KnowledgeHandle;
use futures::future::BoxFuture;

use crate::config::LiveConfig;
use crate::services::admission;
use crate::services::bundles::{BundleInUseCheck, PushedBundles};
use crate::services::files::DaemonFiles;
use crate::services::fleet::FleetService;
use crate::services::gateway::GatewayService;
use crate::services::inspection::{CallerReports, Inspector};
use crate::services::keys::Keys;
use crate::services::maintenance::MaintenanceService;
use crate::services::private_paths::PrivatePaths;

/// The number of consecutive one-second checks of an outage after which an in-flight request fails.
const OUTAGE_CHECKS: u32 = 2;

/// The services of one incarnation of the daemon.
pub(crate) struct DaemonServices {
    pub(crate) jobs: JobService,
    /// Read access to the knowledge base.
    pub(crate) knowledge: KnowledgeService,
    /// The knowledge actor, which applies changes.
    pub(crate) knowledge_actor: KnowledgeHandle,
    /// Documents that callers upload.
    pub(crate) uploads: DaemonFiles,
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
    pub(crate) maintenance: MaintenanceService,
    /// The fleet of daemons that share knowledge.
    pub(crate) fleet: FleetService,
    /// The paths that callers must not see.
    pub(crate) private_paths: PrivatePaths,
    pub(crate) conversations: Arc<ConversationService>,
}

impl DaemonServices {
    /// Whether the node cannot use its cluster's database. It may then have missed the revocation of a key.
    fn is_disconnected(&self) -> bool {
        self.maintenance.database.as_ref().is_some_and(Database::is_down)
            || !self.tenants.cluster.is_lease_valid()
    }

    fn bundles(&self, caller: &Caller) -> Arc<dyn BundleControl> {
        let jobs = self.jobs.clone();
        let runs_on: BundleInUseCheck = Arc::new(move |tenant, bundle| {
            let jobs = jobs.clone();
            Box::pin(async move { jobs.is_bundle_in_use(&tenant, &bundle).await })
        });
        self.bundles.control(caller, runs_on)
    }

    fn for_caller(&self, caller: &Caller) -> CallerServices {
        let jobs = self.jobs.reads(caller);
        let bundles = self.bundles(caller);
        let holds = NameCheckedHolds {
            holds: self.holds.control(caller),
            caller: caller.clone(),
            jobs: Arc::clone(&jobs),
            bundles: Arc::clone(&bundles),
            keys: self.keys.clone(),
            serve: self.serve.clone(),
            models: Arc::clone(&self.maintenance.models),
        };
        let rollouts = self.rollouts.for_caller(caller, bundles);
        CallerServices {
            jobs,
            control: self.jobs.control(caller),
            knowledge: self.knowledge.reads(caller),
            teaching: self.knowledge.control(self.knowledge_actor.clone(), caller),
            uploads: admission::uploads_for_caller(self.uploads.clone(), self.serve.clone(), caller),
            bundles: Arc::clone(&rollouts) as _,
            rollouts,
            keys: self.keys.control(caller),
            holds: Arc::new(holds),
            tenants: self.tenants.reads(caller),
            upkeep: self.maintenance.for_caller(caller),
            fleet: self.fleet.for_caller(caller),
            private_paths: self.private_paths.for_caller(caller, &self.serve.now()),
        }
    }
}

/// A shared handle to the daemon's current services, which may be replaced or absent while the daemon runs.
#[derive(Clone, Default)]
pub(crate) struct LiveServiceProvider(Arc<Mutex<Option<Arc<DaemonServices>>>>);

impl LiveServiceProvider {
    /// Routes new requests to `services`. In-flight requests continue to use the previous services.
    pub(crate) fn open(&self, services: DaemonServices) {
        self.set_services(Some(Arc::new(services)));
    }

    /// Removes the services. New requests fail with a retryable error.
    pub(crate) fn close(&self) {
        self.set_services(None);
    }

    fn services(&self) -> Option<Arc<DaemonServices>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_services(&self, services: Option<Arc<DaemonServices>>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = services;
    }
}

impl ServiceProvider for LiveServiceProvider {
    fn enter(&self, caller: &Caller) -> Result<CallerServices, UserError> {
        Ok(self.services().ok_or_else(reopening_error)?.for_caller(caller))
    }

    fn gateway(&self, caller: &Caller) -> Result<Arc<dyn Gateway>, UserError> {
        let services = self.services().ok_or_else(reopening_error)?;
        Ok(services.gateway.for_caller(caller, services.bundles(caller)))
    }

    fn inspection(&self, caller: &Caller) -> Result<Arc<dyn Inspection>, UserError> {
        let services = self.services().ok_or_else(reopening_error)?;
        Ok(Arc::new(CallerReports(
            Arc::clone(&services.inspector),
            caller.clone(),
        )))
    }

    fn conversations(&self, caller: &Caller) -> Result<Arc<dyn Conversations>, UserError> {
        Ok(self
            .services()
            .ok_or_else(reopening_error)?
            .conversations
            .for_caller(caller))
    }

    fn chat_grant(&self, token: String) -> BoxFuture<'_, Result<ChatGrant, UserError>> {
        Box::pin(async move {
            self.services()
                .ok_or_else(reopening_error)?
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
            .is_some_and(|services| services.maintenance.database.is_none())
        {
            return Box::pin(std::future::pending());
        }
        let gate = self.clone();
        Box::pin(async move {
            let is_cut_off = || gate.services().is_some_and(|services| services.is_disconnected());
            if is_cut_off() {
                return disconnected_error("the request was not started");
            }
            let mut checks = 0;
            while checks < OUTAGE_CHECKS {
                tokio::time::sleep(Duration::from_secs(1)).await;
                checks = if is_cut_off() { checks + 1 } else { 0 };
            }
            disconnected_error("the request may still take effect")
        })
    }
}

fn reopening_error() -> UserError {
    UserError::new(&codes::SERVER_BUSY, "the daemon is reopening its data directory")
}

fn disconnected_error(consequence: &str) -> UserError {
    let detail = format!("this node cannot reach it or renew its lease; {consequence}");
    StoreError::Unavailable { detail }.into()
}
