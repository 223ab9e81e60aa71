//! Migration of the legacy 32-bit tenant numbers in older releases' facts to full numbers.
//!
//! A legacy number is the low 32 bits of the full one, so it is resolved against the names of the node's tenants. If
//! two names match, neither gets the facts, which stay stored but are read for no tenant. A tenant does not simply get
//! the facts that match its name on request, because a colliding name can be found in minutes.

use std::collections::BTreeMap;

use anthill_contracts::id::TenantId;
use anthill_contracts::knowledge::signal::Origin;

use super::fact::{Fact, Target};

/// Whether this may be a legacy tenant number. A full number is that small for only one in 2^96 names.
pub const fn is_short(tenant: u128) -> bool {
    tenant != Origin::BUILTIN.tenant && tenant <= u32::MAX as u128
}

/// Maps legacy tenant numbers to full ones.
#[derive(Debug, Clone, Default)]
pub struct FullNumbers(BTreeMap<u128, Option<u128>>);

impl FromIterator<TenantId> for FullNumbers {
    fn from_iter<T: IntoIterator<Item = TenantId>>(names: T) -> Self {
        let mut numbers = BTreeMap::new();
        for name in names {
            let full = Origin::tenant_number(&name);
            let known = numbers.entry(full & u128::from(u32::MAX)).or_insert(Some(full));
            *known = known.filter(|known| *known == full);
        }
        Self(numbers)
    }
}

impl FullNumbers {
    /// Returns a tenant's full number. Returns the number unchanged if it is already full, unknown or ambiguous.
    pub fn of(&self, tenant: u128) -> u128 {
        let full = self.0.get(&tenant).copied().flatten();
        full.filter(|_| is_short(tenant)).unwrap_or(tenant)
    }

    /// Returns the origin with its tenant's full number.
    pub fn of_origin(&self, origin: Origin) -> Origin {
        Origin {
            tenant: self.of(origin.tenant),
            ..origin
        }
    }

    /// Replaces every legacy tenant number in a fact with the full one.
    pub fn complete(&self, fact: &mut Fact) {
        match fact {
            Fact::Signal { signal, .. } => signal.author = self.of_origin(signal.author),
            Fact::Scope { origin, .. }
            | Fact::Cell { origin, .. }
            | Fact::ScopeCell { origin, .. }
            | Fact::Alias { origin, .. }
            | Fact::Other { origin, .. } => *origin = self.of_origin(*origin),
            Fact::Tomb { tomb, .. } => {
                tomb.by = self.of_origin(tomb.by);
                tomb.target = match tomb.target {
                    Target::Signal(signal) => Target::Signal(signal),
                    Target::Origin(origin) => Target::Origin(self.of_origin(origin)),
                    Target::Tenant(tenant) => Target::Tenant(self.of(tenant)),
                };
            }
        }
    }
}

#[cfg(test)]
mod tests;
