//! The in-memory coordinator passes the conformance suite.

use std::sync::Arc;

use anthill_conformance as conformance;

use super::*;

#[tokio::test]
async fn the_memory_coordinator_conforms() {
    let coordinator = Arc::new(MemoryCoordinator::default());
    conformance::ownership::run(|| Arc::clone(&coordinator) as _).await;
    let tables = coordinator.tables();
    assert!(tables.jobs.is_empty(), "ended jobs take no memory");
    let is_empty = |tenant: &TenantIndex| tenant.owned.is_empty() && tenant.waking.is_empty();
    assert!(tables.tenants.values().all(is_empty));
}
