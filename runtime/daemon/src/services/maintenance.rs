//! The maintenance service: a daemon's health, configuration reloads, garbage collection, erasure and the audit log,
//! for one caller.

use std::sync::Arc;

use crate::database::Database;
use crate::services::jobs::JobService;
use anthill_actors::gate::budgets::TenantBudgets;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::EVENT_FORMAT;
use anthill_contracts::ports::control::AuditedControl;
use anthill_contracts::ports::erasure::{Erasure, ErasureReport, ErasureRequest, ErasureSubject};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::{
    AuditEntry, Collection, CollectionRequest, DaemonHealth, FinalizeOutcome, MaintenanceControl,
    ReloadOutcome,
};
use anthill_contracts::ports::services::PortFuture;
use anthill_models::Registry;
use anthill_scheduling::periods::nearly_spent;

use crate::certificate::DaemonCertificate;
use crate::config::LiveConfig;
use crate::reload::Reloader;
use crate::services::audit_log::AuditedRequest;
use crate::services::bundles::PushedBundles;
use crate::services::cluster::Cluster;
use crate::services::gc::Collector;
use crate::services::health::Vitals;
use crate::services::keys::{KeyAndTokenAuthenticator, Keys};

/// The components that maintenance requests are delegated to. Clones share their state.
#[derive(Clone)]
pub(crate) struct MaintenanceService {
    /// The source of warnings about triggers and webhooks.
    pub(crate) inspector: Arc<super::inspection::Inspector>,
    /// The current `[serve]` settings.
    pub(crate) serve: LiveConfig,
    /// The health of the process.
    pub(crate) vitals: Vitals,
    pub(crate) jobs: JobService,
    pub(crate) reloader: Arc<Reloader>,
    /// The garbage collector.
    pub(crate) collector: Arc<Collector>,
    /// The store of the audit log.
    pub(crate) control: Arc<dyn AuditedControl>,
    /// The daemon's TLS certificate.
    pub(crate) certificate: Option<DaemonCertificate>,
    /// The API keys.
    pub(crate) keys: Keys,
    pub(crate) bundles: PushedBundles,
    /// Authenticates callers.
    pub(crate) identities: KeyAndTokenAuthenticator,
    /// The budgets and their spending.
    pub(crate) budgets: Arc<TenantBudgets>,
    /// The model providers.
    pub(crate) models: Arc<Registry>,
    /// The cluster's database, if there is one.
    pub(crate) database: Option<Database>,
    pub(crate) cluster: Cluster,
}

impl MaintenanceService {
    /// Returns a caller's handle for maintenance.
    pub(crate) fn for_caller(&self, caller: &Caller) -> Arc<dyn MaintenanceControl> {
        Arc::new(CallerMaintenance {
            service: self.clone(),
            caller: caller.clone(),
        })
    }

    /// Returns the non-fatal problems that need an operator's attention, each with its remedy.
    async fn warnings(&self) -> Vec<String> {
        let mut database = Vec::new();
        if let Some(handle) = &self.database {
            // An outage is reported by the readiness probe, and the other warnings would block until it ends.
            let Ok(state) = handle.state().await else {
                return Vec::new();
            };
            database.extend(state.check().err().as_ref().map(ToString::to_string));
            database.extend(state.warnings());
            if self.cluster.allows_format(EVENT_FORMAT).await == Ok(false) {
                database.push(
                    "the upgrade is not finalized: when all nodes run this version, run `anthill node finalize`".to_owned(),
                );
            }
        }
        let automation = self.inspector.warnings().await;
        // A read failure is ignored here, because it is reported as a problem of the journal.
        let spent = self.budgets.combined_statement().await.ok();
        let budget = spent.and_then(|spent| {
            let amounts = [&spent.hour, &spent.today, &spent.month];
            let (period, dimension) = nearly_spent(&spent.budget, amounts)?;
            Some(format!(
                "the shared {dimension} budget for this {} is exhausted or nearly so: jobs that reach the \
                 limit wait until the period ends or `serve.budget` is raised",
                period.as_str()
            ))
        });
        let keys = self.keys.damaged_ids().into_iter().map(|id| {
            format!("the record of the API key `{id}` is damaged, so the key is invalid: remove it with `anthill key revoke {id}`")
        });
        let bundles = self.bundles.damaged_names().into_iter().map(|name| {
            format!(
                "the record of the pushed bundle `{name}` is damaged, so jobs cannot use it: push it again"
            )
        });
        let providers = self.models.outages().into_iter().map(|(name, since, why)| {
            let route = self.models.route(&name).and_then(Result::ok);
            let way = route.map_or_else(String::new, |route| format!(", reached at {route},"));
            let from = since.to_minute();
            format!("requests to the provider `{name}`{way} have been failing since {from}: {why}")
        });
        let certificate = self.certificate.as_ref().map(DaemonCertificate::warnings);
        let mut tenants = self.keys.tenants().borrow().clone();
        tenants.extend(self.budgets.statements().await.unwrap_or_default().into_keys());
        keys.chain(bundles)
            .chain(self.serve.now().open_entries_warning(tenants))
            .chain(
                self.serve
                    .now()
                    .triggers
                    .values()
                    .filter_map(crate::config::TriggerConfig::dialect_warning),
            )
            .chain(certificate.unwrap_or_default())
            .chain(database)
            .chain(self.reloader.cluster_warnings())
            .chain(budget)
            .chain(providers)
            .chain(automation)
            .chain(self.vitals.warnings())
            .collect()
    }
}

struct CallerMaintenance {
    service: MaintenanceService,
    caller: Caller,
}

impl CallerMaintenance {
    /// Rejects a caller that is limited to one tenant.
    fn require_all_tenants(&self) -> Result<(), UserError> {
        if self.caller.tenant.is_none() {
            return Ok(());
        }
        let message = format!(
            "{} is limited to one tenant, but this action affects all tenants",
            self.caller.name
        );
        Err(UserError::new(&codes::CALLER_REFUSED, message))
    }
}

impl MaintenanceControl for CallerMaintenance {
    fn health(&self) -> PortFuture<'_, DaemonHealth> {
        Box::pin(async move {
            let mut health = self.service.vitals.health();
            if let Some(tenant) = &self.caller.tenant {
                // Do not reveal the load of other tenants.
                let running = self.service.jobs.running_counts();
                health.jobs = running.get(tenant).map_or(0, |jobs| *jobs as u64);
            } else {
                health.warnings = self.service.warnings().await;
                health.identity_providers = self.service.identities.health().await;
            }
            Ok(health)
        })
    }

    fn reload(&self) -> PortFuture<'_, ReloadOutcome> {
        Box::pin(async move {
            self.require_all_tenants()?;
            let reloader = Arc::clone(&self.service.reloader);
            let caller = self.caller.clone();
            let reloading = async move { Ok((reloader.reload(&caller).await?, std::future::ready(()))) };
            self.service.jobs.run_detached(reloading).await
        })
    }

    fn collect(&self, request: CollectionRequest) -> PortFuture<'_, Collection> {
        Box::pin(async move {
            self.require_all_tenants()?;
            self.service
                .collector
                .collect_at_leader(&self.caller, request)
                .await
        })
    }

    fn erase(&self, request: ErasureRequest) -> PortFuture<'_, Erasure> {
        Box::pin(async { Ok(self.erase_with_report(request).await?.erasure) })
    }

    fn erase_with_report(&self, request: ErasureRequest) -> PortFuture<'_, ErasureReport> {
        Box::pin(async move {
            if matches!(request.what, ErasureSubject::Tenant(_)) {
                self.require_all_tenants()?;
            }
            self.service
                .collector
                .erase_at_leader(&self.caller, request)
                .await
        })
    }

    fn finalize(&self) -> PortFuture<'_, FinalizeOutcome> {
        Box::pin(async move {
            self.require_all_tenants()?;
            let by = (&self.caller, self.service.inspector.schedules.clock.now());
            let entry = AuditEntry::new(
                by,
                "node finalize",
                &format!("format {EVENT_FORMAT}"),
                AuditEntry::ASKED,
            );
            let asked = AuditedRequest::record(Arc::clone(&self.service.control) as _, entry).await?;
            asked.finish(self.service.cluster.finalize().await).await?;
            Ok(FinalizeOutcome { format: EVENT_FORMAT })
        })
    }

    fn keep(&self, job_id: JobId, is_kept: bool) -> PortFuture<'_, ()> {
        Box::pin(
            self.service
                .collector
                .keep_at_leader(&self.caller, job_id, is_kept),
        )
    }

    fn audit(&self, before: Option<u64>, rows_max: usize) -> PortFuture<'_, Vec<AuditEntry>> {
        Box::pin(async move {
            let reading = self
                .service
                .control
                .trail(self.caller.tenant.clone(), before, rows_max);
            Ok(reading.await?)
        })
    }
}
