//! The stored form of an agent's requests: each is a delta on the latest request of its conversation.
//!
//! A plain endpoint call has no earlier request, so it is stored as linked chains of blobs that it shares
//! with the tenant's other calls. So is a call that references earlier responses. Their turns are stored with
//! it, because their jobs may be garbage-collected first.
//!
//! The first request for a table's row is a delta on a request without messages, which all rows share.

use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::TenantId;
use anthill_contracts::job::request::{ChainedRequest, JournaledRequest, RequestDelta, shared_turns};
use anthill_contracts::ports::model::ModelRequest;
use anthill_contracts::ports::tool::ToolOutput;
use anthill_endpoint::references::with_references_inlined;
use ractor::ActorProcessingErr;

use super::state::{AgentStage, AgentState, json_blob};
use crate::agent::AgentKind;

/// Maximum number of a program's conversations that are tracked as bases for deltas.
const CONVERSATIONS_MAX: usize = 64;

/// Maximum number of trailing turns that a client may rewrite, for example to move a cache marker, without starting a
/// new conversation.
const REWRITTEN_TURNS_MAX: usize = 3;

/// Minimum size of a tool result that a request references instead of storing again.
const QUOTE_BYTES_MIN: usize = 256;
const QUOTES_MAX: usize = 16;

/// The stored form of a request.
pub(super) struct StoredRequest {
    pub(super) body: Blob,
    /// The digest of the last link in each of the request's blob chains.
    pub(super) chains: Vec<Digest>,
    /// All links of those chains.
    pub(super) links: Vec<Blob>,
}

impl From<Blob> for StoredRequest {
    fn from(body: Blob) -> Self {
        Self {
            body,
            chains: Vec::new(),
            links: Vec::new(),
        }
    }
}

/// Encodes a request as links of the tenant's chains, or returns `None` if it is not stored that way.
pub(super) fn encode_chained(
    request: &ModelRequest,
    tenant: &TenantId,
) -> Result<Option<StoredRequest>, ActorProcessingErr> {
    let filled = request.raw.as_deref().and_then(with_references_inlined);
    let plain = request.raw.as_deref().filter(|raw| raw.resolved.is_plain_call);
    let Some(raw) = filled.as_ref().or(plain) else {
        return Ok(None);
    };
    let (chained, links) = ChainedRequest::of(request, raw, tenant)?;
    if filled.is_none() && links.is_empty() {
        return Ok(None);
    }
    Ok(Some(StoredRequest {
        body: json_blob(&chained)?,
        chains: chained.fields.into_iter().chain(chained.items).collect(),
        links,
    }))
}

impl AgentState {
    /// Returns the form in which a request is recorded.
    pub(super) fn stored_request(
        &mut self,
        request: &Arc<ModelRequest>,
    ) -> Result<StoredRequest, ActorProcessingErr> {
        match encode_chained(request, &self.arguments.spec.tenant)? {
            Some(stored) => Ok(stored),
            None if self.is_first_of_row() => self.store_on_template(request),
            None => Ok(self.request_body(request)?.into()),
        }
    }

    fn is_first_of_row(&self) -> bool {
        self.arguments.spec.rows.is_some()
            && self.arguments.key.kind == AgentKind::Worker
            && matches!(self.stage, AgentStage::Model(_))
            && self.recorded.is_empty()
    }

    /// Stores a request as a delta on its system prompt, tools and schema. The step lists their blob as a chain of one link.
    fn store_on_template(
        &mut self,
        request: &Arc<ModelRequest>,
    ) -> Result<StoredRequest, ActorProcessingErr> {
        let template = ModelRequest {
            messages: Vec::new(),
            ..ModelRequest::clone(request)
        };
        let shared = Blob::new(JournaledRequest::encode(&template, None)?);
        self.recorded = vec![(shared.digest(), Arc::new(template))];
        Ok(StoredRequest {
            body: self.request_body(request)?,
            chains: vec![shared.digest()],
            links: vec![shared],
        })
    }

    fn request_body(&mut self, request: &Arc<ModelRequest>) -> Result<Blob, ActorProcessingErr> {
        if !matches!(self.stage, AgentStage::Program(_)) {
            let before = self.recorded.first().map(|(digest, before)| (*digest, &**before));
            let body = Blob::new(JournaledRequest::encode(request, before)?);
            self.recorded = vec![(body.digest(), Arc::clone(request))];
            return Ok(body);
        }
        let whole = JournaledRequest::encode(request, None)?;
        let base = self
            .closest_request(request)
            .map(|(place, _)| &self.recorded[place]);
        let body = match base.and_then(|(digest, before)| RequestDelta::of(request, (*digest, before))) {
            Some(mut addition) => {
                addition.whole = Some(Digest::of(&whole));
                for (body, output) in &self.outputs {
                    addition.quote(*body, output);
                }
                json_blob(&addition)?
            }
            None => Blob::new(whole),
        };
        self.outputs.clear();
        self.remember_request(body.digest(), Arc::clone(request));
        Ok(body)
    }

    /// Remembers a recorded result of a program's tool call, which its next request is likely to repeat.
    pub(super) fn remember_output(&mut self, body: Digest, output: &Arc<ToolOutput>) {
        let is_worth_it = output.text.len() >= QUOTE_BYTES_MIN && self.outputs.len() < QUOTES_MAX;
        if is_worth_it && matches!(&self.stage, AgentStage::Program(running) if running.has_reply) {
            self.outputs.push((body, Arc::clone(output)));
        }
    }

    /// Remembers a program's journaled request as the latest of its conversation.
    pub(super) fn remember_request(&mut self, body: Digest, request: Arc<ModelRequest>) {
        match self.closest_request(&request) {
            Some((place, shared))
                if shared > REWRITTEN_TURNS_MAX
                    && shared + REWRITTEN_TURNS_MAX >= self.recorded[place].1.turns() =>
            {
                self.recorded.remove(place);
            }
            _ if self.recorded.len() >= CONVERSATIONS_MAX => drop(self.recorded.remove(0)),
            _ => {}
        }
        self.recorded.push((body, request));
    }

    /// Returns the index of the recorded request that shares the most turns with this one, and the number of shared
    /// turns.
    fn closest_request(&self, request: &ModelRequest) -> Option<(usize, usize)> {
        let all = self.recorded.iter().enumerate();
        let shared = all.filter_map(|(place, (_, before))| Some((place, shared_turns(request, before)?)));
        shared
            .filter(|(_, turns)| *turns > 0)
            .max_by_key(|(_, turns)| *turns)
    }
}
