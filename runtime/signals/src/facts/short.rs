//! Tenants in facts of older programs, which named them by 32 bits of what names them today.
//!
//! Nothing in such a number says whose it is, but the names of a node's tenants do. Where two names fit, neither gets the
//! facts: they stay, and are read for no tenant. Rejected: a tenant that asks gets what fits its name, for a name that fits
//! is found in minutes.

use std::collections::BTreeMap;

use anthill_contracts::id::TenantId;
use anthill_contracts::knowledge::signal::Origin;

use super::fact::{Fact, Target};

/// Whether this may be a number of an older program. A full one is that small once in 2^96 names.
pub const fn is_short(tenant: u128) -> bool {
    tenant != Origin::BUILTIN.tenant && tenant <= u32::MAX as u128
}

/// The full numbers of tenants, by their short ones.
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
    /// The full number of a tenant; the number itself where it is full, or where it is not known whose it is.
    pub fn of(&self, tenant: u128) -> u128 {
        let full = self.0.get(&tenant).copied().flatten();
        full.filter(|_| is_short(tenant)).unwrap_or(tenant)
    }

    /// The same origin with its tenant's full number.
    pub fn of_origin(&self, origin: Origin) -> Origin {
        Origin {
            tenant: self.of(origin.tenant),
            ..origin
        }
    }

    /// Gives everybody whom a fact names the full number.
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
