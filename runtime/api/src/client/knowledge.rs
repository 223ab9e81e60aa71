//! The client's implementation of the knowledge ports.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::external::{
    Consolidation, LessonProposal, OutcomeReport, OutcomeResponse, Pin, Proposed, RecallQuery, Recalled,
};
use anthill_contracts::knowledge::report::{
    ContributionOutcome, ImportOutcome, KnowledgeQuery, KnowledgeStats, QueryAnswer, Reach,
    RevocationRequest, SignalContribution, SignalFilter, SignalLife, SignalRow,
};
use anthill_contracts::knowledge::usage::KindCost;
use anthill_contracts::ports::colony::{Answer, KnowledgeControl, KnowledgeReads};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, RequestBuilder};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::exchange::Exchange;
use crate::wire::{OCTETS, Page};

/// The knowledge that a key can access.
pub(super) struct Knowledge(pub(super) Exchange);

impl Knowledge {
    fn send<'a, T: DeserializeOwned + Send + 'a>(
        &'a self,
        path: &str,
        body: &impl Serialize,
    ) -> Answer<'a, T> {
        let request = self.0.post(path, body);
        Box::pin(async move { self.0.answer(request?).await })
    }

    fn octets(&self, path: &str, bytes: Vec<u8>) -> RequestBuilder {
        let request = self.0.request(Method::POST, path);
        request.header(CONTENT_TYPE, OCTETS).body(bytes)
    }
}

impl KnowledgeReads for Knowledge {
    fn signals(&self, filter: SignalFilter) -> Answer<'_, Vec<SignalRow>> {
        Box::pin(async move {
            let request = self.0.get("/v1/knowledge/signals", &filter)?;
            let page: Page<SignalRow> = self.0.answer(request).await?;
            Ok(page.rows)
        })
    }

    fn signal(&self, signal: SignalId) -> Answer<'_, SignalLife> {
        let path = format!("/v1/knowledge/signals/{signal}");
        Box::pin(self.0.answer::<SignalLife>(self.0.request(Method::GET, &path)))
    }

    fn query(&self, query: KnowledgeQuery) -> Answer<'_, QueryAnswer> {
        self.send("/v1/knowledge/query", &query)
    }

    fn stats(&self) -> Answer<'_, KnowledgeStats> {
        let request = self.0.request(Method::GET, "/v1/knowledge/stats");
        Box::pin(self.0.answer::<KnowledgeStats>(request))
    }

    fn costs(&self) -> Answer<'_, Vec<KindCost>> {
        let request = self.0.request(Method::GET, "/v1/knowledge/costs");
        Box::pin(async { Ok(self.0.answer::<Page<KindCost>>(request).await?.rows) })
    }

    fn export(&self, known: Vec<u8>) -> Answer<'_, Vec<u8>> {
        Box::pin(self.0.answer_bytes(self.octets("/v1/knowledge/export", known)))
    }
}

impl KnowledgeControl for Knowledge {
    fn recall(&self, query: RecallQuery) -> Answer<'_, Recalled> {
        self.send("/v1/knowledge/recall", &query)
    }

    fn outcome(&self, report: OutcomeReport) -> Answer<'_, OutcomeResponse> {
        self.send("/v1/knowledge/outcome", &report)
    }

    fn propose(&self, proposal: LessonProposal) -> Answer<'_, Proposed> {
        self.send("/v1/knowledge/propose", &proposal)
    }

    fn pin(&self, pin: Pin) -> Answer<'_, ()> {
        let request = self.0.post("/v1/knowledge/pins", &pin);
        Box::pin(async move { self.0.answer_bytes(request?).await.map(drop) })
    }

    fn consolidate(&self) -> Answer<'_, Consolidation> {
        self.send("/v1/knowledge/consolidate", &serde_json::Map::new())
    }

    fn contribute(&self, contribution: SignalContribution) -> Answer<'_, ContributionOutcome> {
        self.send("/v1/knowledge/signals", &contribution)
    }

    fn revoke(&self, request: RevocationRequest) -> Answer<'_, Reach> {
        self.send("/v1/knowledge/revocations", &request)
    }

    fn import(&self, export: Vec<u8>) -> Answer<'_, ImportOutcome> {
        let request = self.octets("/v1/knowledge/import", export);
        Box::pin(self.0.answer::<ImportOutcome>(request))
    }
}
