//! The client's implementation of the operator ports: holds, tenants, fleet and maintenance.

use anthill_contracts::id::JobId;
use anthill_contracts::ports::erasure::{Erasure, ErasureReport, ErasureRequest};
use anthill_contracts::ports::fleet::{
    DrainedNode, FleetControl, FleetNode, JoinToken, JoinTokenRequest, RevokedNode, RotatedAuthority,
};
use anthill_contracts::ports::operations::{
    AuditEntry, Collection, CollectionRequest, DaemonHealth, Degradation, DegradeRequest, FinalizeOutcome,
    Hold, HoldControl, HoldRequest, MaintenanceControl, ReloadOutcome, TenantReads, TenantRow, WorkScope,
};
use anthill_contracts::ports::services::{PAGE_ROWS_MAX, PortFuture};
use reqwest::Method;

use super::transport::DaemonTransport;
use crate::wire::{AuditQuery, DrainChoice, KeepJobBody, NodeChoice, Page, ScopeQuery};

/// A daemon's operator routes.
pub(super) struct OperationsClient(pub(super) DaemonTransport);

impl HoldControl for OperationsClient {
    fn list(&self) -> PortFuture<'_, Vec<Hold>> {
        Box::pin(self.0.fetch_all::<Hold>("/v1/holds"))
    }

    fn hold(&self, request: HoldRequest) -> PortFuture<'_, Hold> {
        Box::pin(async move {
            let request = self.0.post("/v1/holds", &request)?;
            self.0.fetch_json::<Hold>(request).await
        })
    }

    fn lift(&self, scope: WorkScope) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let request = self
                .0
                .with_query(Method::DELETE, "/v1/holds", &ScopeQuery { scope })?;
            self.0.fetch_json::<()>(request).await
        })
    }

    fn degraded(&self) -> PortFuture<'_, Vec<Degradation>> {
        Box::pin(self.0.fetch_all::<Degradation>("/v1/levels"))
    }

    fn degrade(&self, request: DegradeRequest) -> PortFuture<'_, Degradation> {
        Box::pin(async move {
            let request = self.0.post("/v1/levels", &request)?;
            self.0.fetch_json::<Degradation>(request).await
        })
    }
}

impl TenantReads for OperationsClient {
    fn tenants(&self) -> PortFuture<'_, Vec<TenantRow>> {
        Box::pin(self.0.fetch_all::<TenantRow>("/v1/tenants"))
    }
}

impl FleetControl for OperationsClient {
    fn nodes(&self) -> PortFuture<'_, Vec<FleetNode>> {
        Box::pin(self.0.fetch_all::<FleetNode>("/v1/nodes"))
    }

    fn create_token(&self, request: JoinTokenRequest) -> PortFuture<'_, JoinToken> {
        Box::pin(async move {
            let request = self.0.post("/v1/join-tokens", &request)?;
            self.0.fetch_json::<JoinToken>(request).await
        })
    }

    fn revoke(&self, node: String) -> PortFuture<'_, RevokedNode> {
        Box::pin(async move {
            let request = self.0.post("/v1/nodes/revoke", &NodeChoice { node })?;
            self.0.fetch_json::<RevokedNode>(request).await
        })
    }

    fn drain(&self, node: Option<String>) -> PortFuture<'_, DrainedNode> {
        Box::pin(async move {
            let request = self.0.post("/v1/nodes/drain", &DrainChoice { node })?;
            // The daemon responds within its own `serve.drain`, which may exceed the default timeout.
            let response = self.0.check_response(request.send().await).await?;
            self.0.read_json::<DrainedNode>(response).await
        })
    }

    fn rotate_authority(&self) -> PortFuture<'_, RotatedAuthority> {
        let request = self.0.request(Method::POST, "/v1/authority/rotate");
        Box::pin(self.0.fetch_json::<RotatedAuthority>(request))
    }
}

impl MaintenanceControl for OperationsClient {
    fn health(&self) -> PortFuture<'_, DaemonHealth> {
        Box::pin(
            self.0
                .fetch_json::<DaemonHealth>(self.0.request(Method::GET, "/v1/health")),
        )
    }

    fn reload(&self) -> PortFuture<'_, ReloadOutcome> {
        Box::pin(
            self.0
                .fetch_json::<ReloadOutcome>(self.0.request(Method::POST, "/v1/reload")),
        )
    }

    fn collect(&self, mut request: CollectionRequest) -> PortFuture<'_, Collection> {
        Box::pin(async move {
            loop {
                let asking = self.0.post("/v1/collect", &request)?;
                let told = self.0.fetch_json::<Collection>(asking).await?;
                if told.round.is_none() {
                    return Ok(told);
                }
                // The garbage collection is still running, so poll the same round again.
                request.round = told.round;
            }
        })
    }

    fn erase(&self, request: ErasureRequest) -> PortFuture<'_, Erasure> {
        Box::pin(async { Ok(self.erase_with_report(request).await?.erasure) })
    }

    fn erase_with_report(&self, mut request: ErasureRequest) -> PortFuture<'_, ErasureReport> {
        Box::pin(async move {
            loop {
                let report: ErasureReport = self.0.fetch_json(self.0.post("/v1/erasures", &request)?).await?;
                if report.erasure.round.is_none() {
                    return Ok(report);
                }
                request.round = report.erasure.round;
            }
        })
    }

    fn finalize(&self) -> PortFuture<'_, FinalizeOutcome> {
        let request = self.0.request(Method::POST, "/v1/nodes/finalize");
        Box::pin(self.0.fetch_json::<FinalizeOutcome>(request))
    }

    fn keep(&self, job_id: JobId, is_kept: bool) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let path = format!("/v1/jobs/{job_id}/keep");
            let request = self.0.post(&path, &KeepJobBody { is_kept })?;
            self.0.fetch_json::<()>(request).await
        })
    }

    fn audit(&self, before: Option<u64>, rows_max: usize) -> PortFuture<'_, Vec<AuditEntry>> {
        Box::pin(async move {
            let limit = u32::try_from(rows_max.min(PAGE_ROWS_MAX)).ok();
            let request = self.0.get("/v1/audit", &AuditQuery { before, limit })?;
            let page: Page<AuditEntry> = self.0.fetch_json(request).await?;
            Ok(page.rows)
        })
    }
}
