//! Model faults: a [`Models`] port that wraps the real one and injects faults into its calls.
//!
//! Real providers retry internally, so a job sees a timeout only once all retries have failed, and a rate
//! limit only as a delay.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::ModelName;
use anthill_contracts::ports::model::{
    DeltaSink, ModelDelta, ModelError, ModelProvider, ModelReply, ModelRequest, Models, Price,
    RequestScheduler, StopReason, WorstCase,
};
use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::faults::{EvalFaultInjector, FaultPort, TroubleKind, first_half};

/// The delay that an injected rate limit causes.
const RATE_LIMIT_WAIT: Duration = Duration::from_secs(1);

/// Wraps the models so that one call suffers the injected fault.
pub(super) struct FaultInjectingModels {
    pub(super) models: Arc<dyn Models>,
    pub(super) injector: Arc<EvalFaultInjector>,
}

impl Models for FaultInjectingModels {
    fn provider(&self, model: &ModelName) -> Result<Arc<dyn ModelProvider>, ModelError> {
        Ok(Arc::new(FaultInjectingProvider {
            provider: self.models.provider(model)?,
            injector: Arc::clone(&self.injector),
        }))
    }
}

struct FaultInjectingProvider {
    provider: Arc<dyn ModelProvider>,
    injector: Arc<EvalFaultInjector>,
}

impl ModelProvider for FaultInjectingProvider {
    fn worst_case(&self, request: &ModelRequest) -> WorstCase {
        self.provider.worst_case(request)
    }

    fn context_tokens(&self, model: &ModelName) -> Option<u32> {
        self.provider.context_tokens(model)
    }

    fn has_vision(&self, model: &ModelName) -> bool {
        self.provider.has_vision(model)
    }

    fn request_settings(&self, model: &ModelName) -> Option<Value> {
        self.provider.request_settings(model)
    }

    fn price(&self, model: &ModelName) -> Option<Price> {
        self.provider.price(model)
    }

    fn complete(
        &self,
        request: Arc<ModelRequest>,
        deltas: DeltaSink,
        turns: Arc<dyn RequestScheduler>,
    ) -> BoxFuture<'_, Result<ModelReply, ModelError>> {
        Box::pin(async move {
            let model = request.model.to_string();
            if self
                .injector
                .should_inject(TroubleKind::Timeout, FaultPort::Models, &model)
            {
                return Err(ModelError::Unavailable {
                    provider: request.model.provider().to_owned(),
                    attempts: 1,
                    detail: "the request timed out".to_owned(),
                });
            }
            if self
                .injector
                .should_inject(TroubleKind::RateLimit, FaultPort::Models, &model)
            {
                let wait = RATE_LIMIT_WAIT;
                deltas(ModelDelta::Retry { attempt: 1, wait });
                tokio::time::sleep(wait).await;
            }
            let reply = self
                .provider
                .complete(Arc::clone(&request), deltas, turns)
                .await?;
            Ok(inject_reply_fault(&self.injector, &request, reply))
        })
    }
}

/// Returns `reply`, with the fault injected if this is the chosen call.
fn inject_reply_fault(strikes: &EvalFaultInjector, request: &ModelRequest, reply: ModelReply) -> ModelReply {
    let model = request.model.to_string();
    let hits = |failure| strikes.should_inject(failure, FaultPort::Models, &model);
    if reply.stop == StopReason::Failed {
        return reply;
    }
    if hits(TroubleKind::LostAnswer) {
        return lose_reply(reply);
    }
    if !matches!(reply.stop, StopReason::End | StopReason::ToolCalls) {
        return reply;
    }
    let has_words = !reply.text.is_empty() || !reply.tool_calls.is_empty();
    if has_words && hits(TroubleKind::MalformedAnswer) {
        return truncate_reply(reply);
    }
    let is_answer = reply.tool_calls.is_empty() && request.answer_schema.is_some();
    if is_answer && hits(TroubleKind::WrongSchema) {
        return with_wrong_schema(reply);
    }
    reply
}

/// Simulates a connection that broke before the reply was complete. Its tokens are still charged.
fn lose_reply(reply: ModelReply) -> ModelReply {
    ModelReply {
        text: "the provider failed once: the connection ended before the answer did".to_owned(),
        tool_calls: Vec::new(),
        stop: StopReason::Failed,
        state: None,
        ..reply
    }
}

/// Cuts the last tool call's arguments in half, or the reply's text if it has no tool call. The stop reason still
/// claims that the reply is complete.
fn truncate_reply(mut reply: ModelReply) -> ModelReply {
    match reply.tool_calls.last_mut() {
        // Providers pass arguments that are not valid JSON as a string.
        Some(call) => call.args = Value::from(first_half(&call.args.to_string())),
        None => reply.text.truncate(first_half(&reply.text).len()),
    }
    reply
}

/// Wraps the answer, as a string, in an object that the schema did not ask for.
fn with_wrong_schema(reply: ModelReply) -> ModelReply {
    ModelReply {
        text: json!({ "result": reply.text }).to_string(),
        ..reply
    }
}

#[cfg(test)]
mod tests;
