//! Warnings for scopes that name nothing known, such as `tenant:wbe`.
//!
//! Such a hold is still placed, because work may be paused before it first appears.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_bundle::parse_file::nearest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::{
    Degradation, DegradeRequest, Hold, HoldControl, HoldRequest, WorkScope,
};
use anthill_contracts::ports::services::{BundleControl, JobReads, PortFuture};
use anthill_contracts::ports::store::JobFilter;
use anthill_models::Registry;

use crate::bundles;
use crate::config::LiveConfig;
use crate::services::keys::Keys;

/// Number of recent jobs whose tenants and bundles count as known.
const JOBS_MAX: usize = 1000;

/// A caller's hold API that adds warnings, based on the names that the caller may see.
pub(crate) struct NameCheckedHolds {
    pub(crate) holds: Arc<dyn HoldControl>,
    pub(crate) caller: Caller,
    pub(crate) jobs: Arc<dyn JobReads>,
    pub(crate) bundles: Arc<dyn BundleControl>,
    /// The API keys, whose tenants count as known.
    pub(crate) keys: Keys,
    /// The configuration, whose tenants count as known.
    pub(crate) serve: LiveConfig,
    /// The model registry, whose providers count as known.
    pub(crate) models: Arc<Registry>,
}

impl HoldControl for NameCheckedHolds {
    fn list(&self) -> PortFuture<'_, Vec<Hold>> {
        self.holds.list()
    }

    fn hold(&self, request: HoldRequest) -> PortFuture<'_, Hold> {
        Box::pin(async move {
            let hold = self.holds.hold(request).await?;
            let warning = self.warning(&hold.scope).await;
            Ok(Hold { warning, ..hold })
        })
    }

    fn lift(&self, scope: WorkScope) -> PortFuture<'_, ()> {
        self.holds.lift(scope)
    }

    fn degraded(&self) -> PortFuture<'_, Vec<Degradation>> {
        self.holds.degraded()
    }

    fn degrade(&self, request: DegradeRequest) -> PortFuture<'_, Degradation> {
        Box::pin(async move {
            let set = self.holds.degrade(request).await?;
            let warning = self.warning(&set.scope).await;
            Ok(Degradation { warning, ..set })
        })
    }
}

impl NameCheckedHolds {
    /// Returns a warning if the scope, or the tenant that the caller acts for, is unknown.
    async fn warning(&self, scope: &WorkScope) -> Option<String> {
        if let Some(tenant) = &self.caller.tenant
            && let Some(warning) = self
                .unknown_scope_warning(&WorkScope::Tenant(tenant.clone()))
                .await
        {
            return Some(warning);
        }
        self.unknown_scope_warning(scope).await
    }

    /// Returns a warning if the scope names nothing that the caller can see. A failed lookup produces no warning.
    async fn unknown_scope_warning(&self, scope: &WorkScope) -> Option<String> {
        let (kind, name, known) = match scope {
            WorkScope::All
            | WorkScope::Effects
            | WorkScope::Draft
            | WorkScope::Triggers
            | WorkScope::Job(_) => return None,
            WorkScope::Tenant(tenant) => ("tenant", tenant.as_str(), self.tenants(tenant).await.ok()?),
            WorkScope::Provider(name) => ("provider", name.as_str(), self.models.provider_names()),
            WorkScope::Bundle(name) => {
                let known = self.bundles().await.ok()?.into_iter().map(|bundle| bundle.name);
                ("bundle", name.as_str(), known.collect())
            }
            WorkScope::Role(name) => {
                let known = self.bundles().await.ok()?.into_iter();
                let known = known.flat_map(|bundle| bundle.roles.into_keys());
                ("role", name.as_str(), known.collect())
            }
            WorkScope::Tool(name) => {
                let known = self.bundles().await.ok()?.into_iter();
                let builtin = bundles::node_tools().iter().map(|tool| tool.name.clone());
                let known = known.flat_map(|bundle| bundle.tools.into_keys()).chain(builtin);
                ("tool", name.as_str(), known.collect())
            }
        };
        if known.contains(name) {
            return None;
        }
        let candidates = || known.iter().map(String::as_str);
        // Similarity scores miss swapped letters in short names.
        let swapped = || candidates().find(|other| strsim::damerau_levenshtein(name, other) == 1);
        let hint = swapped().or_else(|| nearest(name, candidates()));
        let hint = hint.map_or_else(String::new, |near| format!("; did you mean `{kind}:{near}`?"));
        Some(format!(
            "no {kind} `{name}` is known, so this may have no effect{hint}"
        ))
    }

    async fn tenants(&self, asked: &TenantId) -> Result<BTreeSet<String>, UserError> {
        let mut known = self.keys.tenants().borrow().clone();
        known.insert(TenantId::default());
        known.extend(self.serve.now().tenants.keys().cloned());
        for (tenant, rows_max) in [(Some(asked.clone()), 1), (None, JOBS_MAX)] {
            if known.contains(asked) {
                break;
            }
            let filter = JobFilter {
                tenant,
                rows_max,
                ..JobFilter::default()
            };
            known.extend(
                self.jobs
                    .list(filter)
                    .await?
                    .into_iter()
                    .map(|job| job.row.tenant),
            );
        }
        known.retain(|tenant| self.caller.is_owner || self.caller.sees(tenant));
        Ok(known.iter().map(ToString::to_string).collect())
    }

    /// Returns the built-in bundle, the bundles available to the caller, and the latest version of each bundle used by
    /// recent jobs.
    async fn bundles(&self) -> Result<Vec<Bundle>, UserError> {
        let mut found = vec![anthill_brief::bundle()];
        for row in self.bundles.list().await? {
            if row.is_in_use {
                found.extend(self.bundles.show(row.name).await);
            }
        }
        let filter = JobFilter {
            rows_max: JOBS_MAX,
            ..JobFilter::default()
        };
        let mut seen = BTreeSet::new();
        for job in self.jobs.list(filter).await? {
            if job.row.bundle.is_some() && seen.insert((job.row.tenant, job.row.bundle)) {
                found.extend(self.job_bundle(job.row.job_id).await);
            }
        }
        Ok(found)
    }

    async fn job_bundle(&self, job_id: JobId) -> Option<Bundle> {
        let spec = self.jobs.spec(job_id).await.ok()??;
        let BundleRef::Kept { address, .. } = spec.bundle.as_ref()? else {
            return None;
        };
        bundles::decode_bundle(&self.jobs.body(job_id, *address).await.ok()?).ok()
    }
}
