//! Per-tenant model allowlists. A job is checked when it is submitted, and here again against the current list before
//! each call.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use anthill_contracts::id::{ModelName, TenantId};
use anthill_contracts::job::blocker::Blocker;

use crate::metrics;

/// The model allowlists of the tenants that have one.
#[derive(Default)]
pub struct AllowedModels(RwLock<BTreeMap<TenantId, Vec<String>>>);

/// Whether a list of `PROVIDER/NAME` and `PROVIDER/*` allows a model; an empty one allows all.
pub fn allows(list: &[String], model: &ModelName) -> bool {
    let is_named = |pattern: &String| match pattern.strip_suffix("/*") {
        Some(provider) => provider == model.provider(),
        None => *pattern == model.to_string(),
    };
    list.is_empty() || list.iter().any(is_named)
}

impl AllowedModels {
    /// Replaces the allowlists.
    pub fn set(&self, lists: BTreeMap<TenantId, Vec<String>>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = lists;
    }

    /// Whether a tenant may use a model.
    pub(super) fn is_allowed(&self, tenant: &TenantId, model: &ModelName) -> bool {
        let lists = self.0.read().unwrap_or_else(PoisonError::into_inner);
        lists.get(tenant).is_none_or(|list| allows(list, model))
    }

    /// Returns a blocker if the tenant may not use `model`.
    pub(super) fn check(&self, tenant: &TenantId, model: &ModelName) -> Result<(), Box<Blocker>> {
        if self.is_allowed(tenant, model) {
            return Ok(());
        }
        metrics::record_refused_action(tenant, "allow_list");
        let words = format!(
            "tenant `{tenant}` may no longer use the model `{model}`: the job resumes when \
             `serve.tenants.{tenant}.models` lists it again"
        );
        Err(Box::new(Blocker::Other(words)))
    }
}
