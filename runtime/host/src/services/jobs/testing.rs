//! Fixtures for tests that read jobs without a node.

use std::sync::Arc;

use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::Store;

use super::leads::LeadProcess;
use super::tenant_scope::TenantScope;
pub(super) use super::test_journal::{Journal, store_with};
use crate::boot;

/// Returns a `TenantScope` over the store for an admin of one tenant.
pub(super) fn wall_of(store: &Arc<dyn Store>, tenant: &str) -> TenantScope {
    let caller = Caller::owner().of_tenant(tenant.parse().expect("a tenant"));
    let leads = LeadProcess::External(Arc::new(|| false), boot::clock());
    TenantScope::new(
        caller.expect("the owner sees it"),
        Arc::clone(store),
        Arc::default(),
        leads,
    )
}
