//! Cardinality limits for metric labels. A limited number of names of each kind get their own label, and the rest share
//! [`OTHER`].
//!
//! Tenants name their roles and tools freely, and a time series lives as long as the process. All crates
//! share one set of names, so a name that has its own label in one series has it in all of them. To keep one
//! tenant from filling the set, a tenant may add a name only while it has added fewer names than there are
//! free slots. A fixed share per tenant is not used, because most daemons have one tenant.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::id::TenantId;

/// The label of all names that exceed the limit.
pub const OTHER: &str = "other";

/// Labels for tenant names.
pub static TENANTS: Labels = Labels::new(200);
/// Labels for the names of bundles' roles.
pub static ROLES: Labels = Labels::new(100);
/// Labels for tool names, including bundle-defined tools.
pub static TOOLS: Labels = Labels::new(100);

/// A bounded set of metric label values of one kind, filled in order of first use.
pub struct Labels {
    capacity: usize,
    /// The names that have their own label, each with the tenant that added it, if any.
    known: Mutex<BTreeMap<Arc<str>, Option<TenantId>>>,
}

impl Labels {
    const fn new(capacity: usize) -> Self {
        Self {
            capacity,
            known: Mutex::new(BTreeMap::new()),
        }
    }

    /// Returns the label for a name that is not tenant-defined.
    pub fn of(&self, name: &str) -> Arc<str> {
        self.label(name, None)
    }

    /// Returns the label for a name that is defined in a tenant's bundle.
    pub fn of_tenant(&self, tenant: &TenantId, name: &str) -> Arc<str> {
        self.label(name, Some(tenant))
    }

    /// Returns the label that a name already has, without adding it.
    pub fn existing(&self, name: &str) -> Arc<str> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known
            .get_key_value(name)
            .map_or_else(|| OTHER.into(), |(label, _)| Arc::clone(label))
    }

    fn label(&self, name: &str, tenant: Option<&TenantId>) -> Arc<str> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((label, _)) = known.get_key_value(name) {
            return Arc::clone(label);
        }
        let own = known.values().flatten().filter(|by| Some(*by) == tenant);
        if own.count() >= self.capacity - known.len() {
            return OTHER.into();
        }
        let label = Arc::<str>::from(name);
        known.insert(Arc::clone(&label), tenant.cloned());
        label
    }
}

#[cfg(test)]
mod tests;
