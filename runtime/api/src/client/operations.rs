//! The client's implementation of the operator ports: holds, tenants, fleet and maintenance.

use anthill_contracts::id::JobId;
use anthill_contracts::ports::colony::{Answer, PAGE_ROWS_MAX};
use anthill_contracts::ports::erasure::{Erasure, ErasureReport, ErasureRequest};
use anthill_contracts::ports::fleet::{
    DrainedNode, FleetControl, FleetNode, JoinToken, JoinTokenRequest, RevokedNode, RotatedAuthority,
};
use anthill_contracts::ports::operations::{
    AuditEntry, Collection, CollectionRequest, Degradation, DegradeRequest, Finalized, Health, Hold,
    HoldControl, HoldRequest, Reloaded, Scope, TenantReads, TenantRow, Upkeep,
};
use reqwest::Method;

use super::exchange::Exchange;
use crate::wire::{AuditQuery, DrainChoice, Keeping, NodeChoice, Page, ScopeQuery};

/// A daemon's operator routes.
pub(super) struct Operations(pub(super) Exchange);

impl HoldControl for Operations {
    fn list(&self) -> Answer<'_, Vec<Hold>> {
        Box::pin(self.0.all::<Hold>("/v1/holds"))
    }

    fn hold(&self, request: HoldRequest) -> Answer<'_, Hold> {
        Box::pin(async move {
            let request = self.0.post("/v1/holds", &request)?;
            self.0.answer::<Hold>(request).await
        })
    }

    fn lift(&self, scope: Scope) -> Answer<'_, ()> {
        Box::pin(async move {
            let request = self
                .0
                .with_query(Method::DELETE, "/v1/holds", &ScopeQuery { scope })?;
            self.0.answer::<()>(request).await
        })
    }

    fn degraded(&self) -> Answer<'_, Vec<Degradation>> {
        Box::pin(self.0.all::<Degradation>("/v1/levels"))
    }

    fn degrade(&self, request: DegradeRequest) -> Answer<'_, Degradation> {
        Box::pin(async move {
            let request = self.0.post("/v1/levels", &request)?;
            self.0.answer::<Degradation>(request).await
        })
    }
}

impl TenantReads for Operations {
    fn tenants(&self) -> Answer<'_, Vec<TenantRow>> {
        Box::pin(self.0.all::<TenantRow>("/v1/tenants"))
    }
}

impl FleetControl for Operations {
    fn nodes(&self) -> Answer<'_, Vec<FleetNode>> {
        Box::pin(self.0.all::<FleetNode>("/v1/nodes"))
    }

    fn create_token(&self, request: JoinTokenRequest) -> Answer<'_, JoinToken> {
        Box::pin(async move {
            let request = self.0.post("/v1/join-tokens", &request)?;
            self.0.answer::<JoinToken>(request).await
        })
    }

    fn revoke(&self, node: String) -> Answer<'_, RevokedNode> {
        Box::pin(async move {
            let request = self.0.post("/v1/nodes/revoke", &NodeChoice { node })?;
            self.0.answer::<RevokedNode>(request).await
        })
    }

    fn drain(&self, node: Option<String>) -> Answer<'_, DrainedNode> {
        Box::pin(async move {
            let request = self.0.post("/v1/nodes/drain", &DrainChoice { node })?;
            // The daemon responds within its own `serve.drain`, which may exceed the default timeout.
            let response = self.0.opened(request.send().await).await?;
            self.0.read::<DrainedNode>(response).await
        })
    }

    fn rotate_authority(&self) -> Answer<'_, RotatedAuthority> {
        let request = self.0.request(Method::POST, "/v1/authority/rotate");
        Box::pin(self.0.answer::<RotatedAuthority>(request))
    }
}

impl Upkeep for Operations {
    fn health(&self) -> Answer<'_, Health> {
        Box::pin(self.0.answer::<Health>(self.0.request(Method::GET, "/v1/health")))
    }

    fn reload(&self) -> Answer<'_, Reloaded> {
        Box::pin(
            self.0
                .answer::<Reloaded>(self.0.request(Method::POST, "/v1/reload")),
        )
    }

    fn collect(&self, mut request: CollectionRequest) -> Answer<'_, Collection> {
        Box::pin(async move {
            loop {
                let asking = self.0.post("/v1/collect", &request)?;
                let told = self.0.answer::<Collection>(asking).await?;
                if told.round.is_none() {
                    return Ok(told);
                }
                // The collection outlasts one request, so poll for the same round again.
                request.round = told.round;
            }
        })
    }

    fn erase(&self, request: ErasureRequest) -> Answer<'_, Erasure> {
        Box::pin(async { Ok(self.erase_with_report(request).await?.erasure) })
    }

    fn erase_with_report(&self, mut request: ErasureRequest) -> Answer<'_, ErasureReport> {
        Box::pin(async move {
            loop {
                let report: ErasureReport = self.0.answer(self.0.post("/v1/erasures", &request)?).await?;
                if report.erasure.round.is_none() {
                    return Ok(report);
                }
                request.round = report.erasure.round;
            }
        })
    }

    fn finalize(&self) -> Answer<'_, Finalized> {
        let request = self.0.request(Method::POST, "/v1/nodes/finalize");
        Box::pin(self.0.answer::<Finalized>(request))
    }

    fn keep(&self, job_id: JobId, is_kept: bool) -> Answer<'_, ()> {
        Box::pin(async move {
            let path = format!("/v1/jobs/{job_id}/keep");
            let request = self.0.post(&path, &Keeping { is_kept })?;
            self.0.answer::<()>(request).await
        })
    }

    fn audit(&self, before: Option<u64>, rows_max: usize) -> Answer<'_, Vec<AuditEntry>> {
        Box::pin(async move {
            let limit = u32::try_from(rows_max.min(PAGE_ROWS_MAX)).ok();
            let request = self.0.get("/v1/audit", &AuditQuery { before, limit })?;
            let page: Page<AuditEntry> = self.0.answer(request).await?;
            Ok(page.rows)
        })
    }
}
