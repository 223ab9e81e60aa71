//! The client's implementation of the knowledge ports.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::external::{
    AcceptedLesson, Consolidation, LessonProposal, OutcomeReport, OutcomeResponse, PinRequest, RecallQuery,
    RecallResponse,
};
use anthill_contracts::knowledge::report::{
    ContributionOutcome, ImportOutcome, KnowledgeQuery, KnowledgeStats, QueryAnswer, RevocationImpact,
    RevocationRequest, SignalContribution, SignalDetails, SignalFilter, SignalRow,
};
use anthill_contracts::knowledge::usage::KindCost;
use anthill_contracts::ports::services::{KnowledgeControl, KnowledgeReads, PortFuture};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, RequestBuilder};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::transport::DaemonTransport;
use crate::wire::{OCTET_STREAM, Page};

/// The knowledge that a key can access.
pub(super) struct KnowledgeClient(pub(super) DaemonTransport);

impl KnowledgeClient {
    fn send<'a, T: DeserializeOwned + Send + 'a>(
        &'a self,
        path: &str,
        body: &impl Serialize,
    ) -> PortFuture<'a, T> {
        let request = self.0.post(path, body);
        Box::pin(async move { self.0.fetch_json(request?).await })
    }

    fn post_bytes(&self, path: &str, bytes: Vec<u8>) -> RequestBuilder {
        let request = self.0.request(Method::POST, path);
        request.header(CONTENT_TYPE, OCTET_STREAM).body(bytes)
    }
}

impl KnowledgeReads for KnowledgeClient {
    fn signals(&self, filter: SignalFilter) -> PortFuture<'_, Vec<SignalRow>> {
        Box::pin(async move {
            let request = self.0.get("/v1/knowledge/signals", &filter)?;
            let page: Page<SignalRow> = self.0.fetch_json(request).await?;
            Ok(page.rows)
        })
    }

    fn signal(&self, signal: SignalId) -> PortFuture<'_, SignalDetails> {
        let path = format!("/v1/knowledge/signals/{signal}");
        Box::pin(
            self.0
                .fetch_json::<SignalDetails>(self.0.request(Method::GET, &path)),
        )
    }

    fn query(&self, query: KnowledgeQuery) -> PortFuture<'_, QueryAnswer> {
        self.send("/v1/knowledge/query", &query)
    }

    fn stats(&self) -> PortFuture<'_, KnowledgeStats> {
        let request = self.0.request(Method::GET, "/v1/knowledge/stats");
        Box::pin(self.0.fetch_json::<KnowledgeStats>(request))
    }

    fn costs(&self) -> PortFuture<'_, Vec<KindCost>> {
        let request = self.0.request(Method::GET, "/v1/knowledge/costs");
        Box::pin(async { Ok(self.0.fetch_json::<Page<KindCost>>(request).await?.rows) })
    }

    fn export(&self, known: Vec<u8>) -> PortFuture<'_, Vec<u8>> {
        Box::pin(self.0.fetch_bytes(self.post_bytes("/v1/knowledge/export", known)))
    }
}

impl KnowledgeControl for KnowledgeClient {
    fn recall(&self, query: RecallQuery) -> PortFuture<'_, RecallResponse> {
        self.send("/v1/knowledge/recall", &query)
    }

    fn outcome(&self, report: OutcomeReport) -> PortFuture<'_, OutcomeResponse> {
        self.send("/v1/knowledge/outcome", &report)
    }

    fn propose(&self, proposal: LessonProposal) -> PortFuture<'_, AcceptedLesson> {
        self.send("/v1/knowledge/propose", &proposal)
    }

    fn pin(&self, pin: PinRequest) -> PortFuture<'_, ()> {
        let request = self.0.post("/v1/knowledge/pins", &pin);
        Box::pin(async move { self.0.fetch_bytes(request?).await.map(drop) })
    }

    fn consolidate(&self) -> PortFuture<'_, Consolidation> {
        self.send("/v1/knowledge/consolidate", &serde_json::Map::new())
    }

    fn contribute(&self, contribution: SignalContribution) -> PortFuture<'_, ContributionOutcome> {
        self.send("/v1/knowledge/signals", &contribution)
    }

    fn revoke(&self, request: RevocationRequest) -> PortFuture<'_, RevocationImpact> {
        self.send("/v1/knowledge/revocations", &request)
    }

    fn import(&self, export: Vec<u8>) -> PortFuture<'_, ImportOutcome> {
        let request = self.post_bytes("/v1/knowledge/import", export);
        Box::pin(self.0.fetch_json::<ImportOutcome>(request))
    }
}
