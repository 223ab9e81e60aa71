//! `[serve.tenants]`, `[serve.at_once]`, `[serve.budget]` and `[serve.keep]`: tenant limits, concurrency limits,
//! budgets and retention periods.

use anthill_actors::gate::models;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ModelName, TenantId};
use anthill_contracts::job::budget::{BudgetLimits, Dimension, Millis};
use anthill_contracts::ports::operations::{PeriodLimits, WorkScope};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ServeConfig;

/// The largest valid value of `serve.agents_max`.
const AGENTS_MAX: usize = 100_000;

/// Maximum weight of a tenant.
const WEIGHT_MAX: u32 = 1000;

/// Limits of a tenant. Tenants that are not listed use the defaults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TenantConfig {
    /// The tenant's relative share of capacity when demand exceeds it. Since 0.1.
    pub weight: u32,
    /// Maximum number of concurrent jobs; further jobs are queued or rejected. Since 0.1.
    pub jobs_max: Option<usize>,
    /// Number of jobs that are accepted beyond `jobs_max`. They wait in a durable queue, and start in order. Since 0.1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_max: Option<usize>,
    /// Maximum number of concurrent agents; further agents are queued. Since 0.1.
    pub agents_max: Option<usize>,
    /// Maximum total size in bytes of the tenant's stored uploads and pushed bundles. Since 0.1.
    pub uploads_bytes_max: Option<u64>,
    /// Maximum disk usage of the tenant's jobs in bytes. New jobs are rejected at the limit, and the oldest ended jobs are
    /// removed once usage reaches 75% of it. Defaults to half of `data.journal_bytes_max`, if that is set. Since 0.1.
    pub jobs_bytes_max: Option<u64>,
    /// Retention period of the tenant's ended jobs, overriding `serve.keep`. Since 0.1.
    pub keep: Option<Millis>,
    /// Models that the tenant's jobs may use, as `PROVIDER/NAME` or `PROVIDER/*`; empty allows all. Since 0.1.
    pub models: Vec<String>,
    /// Combined budget for the tenant's jobs. Since 0.1.
    pub budget: PeriodLimits,
}

impl Default for TenantConfig {
    fn default() -> Self {
        Self {
            weight: 1,
            jobs_max: None,
            queue_max: None,
            agents_max: None,
            uploads_bytes_max: None,
            jobs_bytes_max: None,
            keep: None,
            models: Vec::new(),
            budget: PeriodLimits::default(),
        }
    }
}

impl TenantConfig {
    /// Whether the tenant's jobs may use `model`.
    pub fn allows(&self, model: &ModelName) -> bool {
        models::allows(&self.models, model)
    }
}

/// Retention periods of jobs, uploads and the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct KeepConfig {
    /// Retention period of ended jobs, including their journals and results. Since 0.1.
    pub jobs: Millis,
    /// Retention period of jobs that paused with a partial result. If unset, they stay until resumed or cancelled. Since 0.1.
    pub partial: Option<Millis>,
    /// Retention period of uploads, counted from their last use by a job. Since 0.1.
    pub uploads: Millis,
    /// Retention period of the audit log that `anthill audit list` shows. Since 0.1.
    pub audit: Millis,
}

impl Default for KeepConfig {
    fn default() -> Self {
        const DAY: u64 = 24 * 60 * 60 * 1000;
        Self {
            jobs: Millis(90 * DAY),
            partial: None,
            uploads: Millis(30 * DAY),
            audit: Millis(365 * DAY),
        }
    }
}

impl ServeConfig {
    /// Returns the limits of `tenant`, or the defaults if it is not listed.
    pub fn tenant(&self, tenant: &TenantId) -> TenantConfig {
        self.tenants.get(tenant).cloned().unwrap_or_default()
    }

    /// Rejects invalid concurrency limits, weights, model lists and budgets.
    pub(super) fn check_limits(&self) -> Result<(), UserError> {
        let refused = |message: String| Err(UserError::new(&codes::SPEC_VALUE, message));
        if !(1..=AGENTS_MAX).contains(&self.agents_max) {
            return refused(format!(
                "invalid `serve.agents_max` {}: expected 1 to {AGENTS_MAX}",
                self.agents_max
            ));
        }
        for (scope, most) in &self.at_once {
            let is_counted = matches!(
                scope,
                WorkScope::Role(_) | WorkScope::Tool(_) | WorkScope::Provider(_) | WorkScope::Bundle(_)
            );
            if !is_counted || *most == 0 {
                return refused(format!(
                    "invalid `serve.at_once.\"{scope}\"`: expected a bundle, a role, a tool or a provider, and a \
                     number above 0"
                ));
            }
        }
        check_budget("serve.budget", &self.budget)?;
        for (name, tenant) in &self.tenants {
            if !(1..=WEIGHT_MAX).contains(&tenant.weight) {
                return refused(format!(
                    "invalid `serve.tenants.{name}.weight` {}: expected 1 to {WEIGHT_MAX}",
                    tenant.weight
                ));
            }
            if tenant.jobs_max == Some(0) || tenant.agents_max == Some(0) || tenant.jobs_bytes_max == Some(0)
            {
                return refused(format!(
                    "`serve.tenants.{name}` allows 0 jobs, agents or bytes: to stop a tenant, use `anthill pause tenant:{name}`"
                ));
            }
            if tenant.queue_max > Some(0) && tenant.jobs_max.is_none() {
                return refused(format!(
                    "`serve.tenants.{name}.queue_max` counts the jobs beyond `jobs_max`: set `serve.tenants.{name}.jobs_max` too"
                ));
            }
            if let Some(model) = tenant
                .models
                .iter()
                .find(|model| model.parse::<ModelName>().is_err())
            {
                return refused(format!(
                    "invalid model `{model}` in `serve.tenants.{name}.models`: expected `PROVIDER/NAME` or `PROVIDER/*`"
                ));
            }
            check_budget(&format!("serve.tenants.{name}.budget"), &tenant.budget)?;
        }
        Ok(())
    }
}

/// Rejects limits on dimensions that are not tracked across jobs.
fn check_budget(place: &str, budget: &PeriodLimits) -> Result<(), UserError> {
    let is_counted = |dimension: &Dimension| {
        matches!(
            dimension,
            Dimension::Usd | Dimension::TokensIn | Dimension::TokensOut
        )
    };
    for (period, limits) in [
        ("hour", &budget.hour),
        ("day", &budget.day),
        ("month", &budget.month),
    ] {
        let other = |limits: &BudgetLimits| {
            let mut others = Dimension::ALL
                .into_iter()
                .filter(|dimension| !is_counted(dimension));
            others.find(|dimension| limits.get(*dimension).is_some())
        };
        if let Some(dimension) = other(limits) {
            let message = format!(
                "`{place}.{period}` limits {dimension}: only `usd`, `tokens_in` and `tokens_out` can be limited across jobs"
            );
            return Err(UserError::new(&codes::SPEC_VALUE, message));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
