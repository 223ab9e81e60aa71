//! The answer cache: a model's recorded answer serves identical requests of the same tenant until it expires.
//!
//! An entry points to the step that recorded the answer, so it needs no extra storage and is removed with that job.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::budget::{Amount, Millis};
use anthill_contracts::job::request::JournaledRequest;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::model::{CacheUse, ModelReply, ModelRequest, StopReason};

use super::transcript::load_blob;
use super::{AgentArguments, AgentPorts};

/// One request's entry in the answer cache.
pub(super) struct CacheSlot {
    ports: Arc<AgentPorts>,
    job_id: JobId,
    tenant: TenantId,
    key: Digest,
    lifetime: Millis,
}

impl CacheSlot {
    /// Returns the slot for a request, if its job uses the cache and its tenant may use the model.
    pub(super) fn for_request(arguments: &AgentArguments, request: &ModelRequest) -> Option<Self> {
        let ports = &arguments.ports;
        let tenant = &arguments.spec.tenant;
        let lifetime = arguments
            .spec
            .work
            .cache
            .filter(|lifetime| lifetime.0 > 0 && ports.gate.allows(tenant, &request.model))?;
        let asked = JournaledRequest::encode(request, None).ok()?;
        let sample = arguments.sample.to_le_bytes();
        let data = request.data.to_string();
        let provider = ports.models.provider(&request.model).ok()?;
        let settings = provider
            .request_settings(&request.model)
            .unwrap_or_default()
            .to_string();
        Some(Self {
            ports: Arc::clone(ports),
            job_id: arguments.job_id,
            tenant: tenant.clone(),
            key: Digest::of_parts([
                b"answer".as_slice(),
                &sample,
                &asked,
                data.as_bytes(),
                settings.as_bytes(),
            ]),
            lifetime,
        })
    }

    /// Returns the cached answer, which is charged as one step and no tokens. Any failure counts as a miss.
    pub(super) async fn find(&self) -> Option<ModelReply> {
        let entry = self
            .ports
            .store
            .memo(self.job_id, self.tenant.clone(), self.key)
            .await
            .ok()??;
        let stored: ModelReply = load_blob(&self.ports, entry.output).await.ok()?;
        let CacheUse::Stored { at, until, .. } = **stored.cache.as_ref()? else {
            return None;
        };
        let knowledge = &self.ports.knowledge;
        let is_valid = self.ports.clock.now() < until.min(self.expiry(at))
            && !knowledge
                .is_reply_rejected(&self.tenant, stored.content_digest(), at)
                .await;
        is_valid.then(|| cached_reply(stored))
    }

    /// Marks a complete answer as cacheable, so that it is stored under this cache key when its step is recorded.
    pub(super) fn mark_cacheable(&self, reply: &mut ModelReply) {
        if matches!(reply.stop, StopReason::End | StopReason::ToolCalls) {
            let at = self.ports.clock.now();
            reply.cache = Some(Box::new(CacheUse::Stored {
                key: self.key,
                at,
                until: self.expiry(at),
            }));
        }
    }

    const fn expiry(&self, at: Timestamp) -> Timestamp {
        Timestamp(at.0.saturating_add(self.lifetime.0))
    }
}

/// Converts a recorded reply into one served from the cache, which is charged as one step and no tokens.
pub(super) fn cached_reply(stored: ModelReply) -> ModelReply {
    ModelReply {
        text: stored.text,
        tool_calls: stored.tool_calls,
        stop: stored.stop,
        model: stored.model,
        state: stored.state,
        raw: stored.raw,
        cost: Amount {
            steps: 1,
            ..Amount::ZERO
        },
        cache: Some(Box::new(CacheUse::Served)),
        ..ModelReply::default()
    }
}
