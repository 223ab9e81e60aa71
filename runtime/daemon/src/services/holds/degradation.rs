//! The degradation levels that operators set.
//!
//! The last level set for a scope wins. It is stored before it is applied in memory, so an acknowledged level survives
//! a restart.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::ports::control::{ControlChange, ControlRow, ControlSpace};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::operations::{Degradation, DegradeRequest, WorkScope};
use tracing::info;

use super::{HoldService, HoldServiceInner, encode, row_name};

impl HoldServiceInner {
    /// Sets the degradation level that an operator requests.
    pub(super) async fn degrade(
        &self,
        request: DegradeRequest,
        caller: &Caller,
    ) -> Result<Degradation, UserError> {
        let _alone = self.applied.lock().await;
        let degradation = Degradation {
            scope: request.scope,
            tenant: caller.tenant.clone(),
            level: request.level,
            by: caller.name.clone(),
            because: request.because,
            since: self.clock.now(),
            warning: None,
        };
        while !self.store_level(&degradation, caller).await? {}
        self.levels.set(degradation.clone());
        let Degradation { scope, by, .. } = &degradation;
        info!(%scope, by, level = u8::from(degradation.level), "changed the degradation level");
        Ok(degradation)
    }

    /// Stores a level, replacing the previous one. The default level is stored as the absence of a row. Returns `false`
    /// if another node changed the row first.
    async fn store_level(&self, degradation: &Degradation, caller: &Caller) -> Result<bool, UserError> {
        let name = row_name(degradation.tenant.as_ref(), &degradation.scope);
        let version = self.sync_levels().await?.get(&name).copied().unwrap_or_default();
        let change = match (degradation.level, version) {
            (DegradationLevel::Usual, 0) => return Ok(true),
            (DegradationLevel::Usual, _) => ControlChange::Remove(ControlSpace::Levels, name, version),
            (_, 0) if self.level_count(degradation.tenant.as_ref()) >= HoldService::HOLDS_MAX => {
                let message = "too many degradation levels are set; reset some first";
                return Err(UserError::new(&codes::REQUEST_INVALID, message));
            }
            _ => {
                let value = encode(degradation)?;
                ControlChange::Swap(ControlSpace::Levels, ControlRow { name, version, value })
            }
        };
        let mut entry = self.audit_entry("degrade", &degradation.scope, caller);
        entry.outcome = format!("level {}", u8::from(degradation.level));
        Ok(self.control.record(entry, Some(change)).await?)
    }

    /// Returns the number of degradation levels that `tenant` has set. `None` counts those set by operators of all tenants.
    fn level_count(&self, tenant: Option<&TenantId>) -> usize {
        let levels = self.levels.list();
        let own = levels.iter().filter(|known| known.tenant.as_ref() == tenant);
        own.count()
    }
}

/// Rejects a scope that cannot be degraded separately.
pub(super) fn check_scope(scope: &WorkScope) -> Result<(), UserError> {
    if matches!(scope, WorkScope::All | WorkScope::Tenant(_)) {
        return Ok(());
    }
    let message = format!("invalid scope `{scope}`: expected `all` or `tenant:NAME`");
    Err(UserError::new(&codes::REQUEST_INVALID, message))
}
