//! Migration of the legacy 32-bit tenant IDs in older releases' facts to full IDs.
//!
//! A legacy ID is the low 32 bits of the full one, so it is resolved against the names of the node's tenants. If two names
//! match, neither tenant gets the facts, which stay stored but unused. Facts are not resolved on demand for any name that
//! matches, because a colliding name can be found in minutes.

use std::collections::BTreeMap;

use anthill_contracts::id::TenantId;
use anthill_contracts::knowledge::signal::FactOrigin;

use super::fact::{Fact, TombstoneTarget};

/// Whether this may be a legacy tenant ID. A full ID is that small for only one in 2^96 names.
pub const fn is_legacy(tenant: u128) -> bool {
    tenant != FactOrigin::BUILTIN.tenant && tenant <= u32::MAX as u128
}

/// Maps legacy 32-bit tenant IDs to full ones.
#[derive(Debug, Clone, Default)]
pub struct LegacyTenantMap(BTreeMap<u128, Option<u128>>);

impl FromIterator<TenantId> for LegacyTenantMap {
    fn from_iter<T: IntoIterator<Item = TenantId>>(names: T) -> Self {
        let mut numbers = BTreeMap::new();
        for name in names {
            let full = FactOrigin::tenant_number(&name);
            let known = numbers.entry(full & u128::from(u32::MAX)).or_insert(Some(full));
            *known = known.filter(|known| *known == full);
        }
        Self(numbers)
    }
}

impl LegacyTenantMap {
    /// Returns a tenant's full ID. Returns the ID unchanged if it is already full, unknown or ambiguous.
    pub fn resolve(&self, tenant: u128) -> u128 {
        let full = self.0.get(&tenant).copied().flatten();
        full.filter(|_| is_legacy(tenant)).unwrap_or(tenant)
    }

    /// Returns the origin with its tenant's full ID.
    pub fn resolve_origin(&self, origin: FactOrigin) -> FactOrigin {
        FactOrigin {
            tenant: self.resolve(origin.tenant),
            ..origin
        }
    }

    /// Replaces every legacy tenant ID in a fact with the full one.
    pub fn upgrade(&self, fact: &mut Fact) {
        match fact {
            Fact::Signal { signal, .. } => signal.author = self.resolve_origin(signal.author),
            Fact::Scope { origin, .. }
            | Fact::Cell { origin, .. }
            | Fact::ScopeCell { origin, .. }
            | Fact::Alias { origin, .. }
            | Fact::Other { origin, .. } => *origin = self.resolve_origin(*origin),
            Fact::Tomb { tomb, .. } => {
                tomb.by = self.resolve_origin(tomb.by);
                tomb.target = match tomb.target {
                    TombstoneTarget::Signal(signal) => TombstoneTarget::Signal(signal),
                    TombstoneTarget::Origin(origin) => TombstoneTarget::Origin(self.resolve_origin(origin)),
                    TombstoneTarget::Tenant(tenant) => TombstoneTarget::Tenant(self.resolve(tenant)),
                };
            }
        }
    }
}

#[cfg(test)]
mod tests;
