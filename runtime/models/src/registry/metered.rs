//! A provider wrapper that records metrics, so that no provider has to do so itself.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::ModelName;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::model::{
    DeltaSink, ModelApi, ModelError, ModelProvider, ModelReply, ModelRequest, Price, RequestScheduler,
    WorstCase,
};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use metrics::{counter, gauge, histogram};

use crate::metrics::{
    CACHE_SAVED_DOLLARS, CACHE_TOKENS_TOTAL, REQUEST_SECONDS, REQUESTS_TOTAL, TOKENS_TOTAL, register_provider,
};

/// A provider that records request, token and cache metrics for `inner`.
pub(crate) struct MeteredProvider {
    name: String,
    inner: Arc<dyn ModelProvider>,
    clock: Arc<dyn Clock>,
}

impl MeteredProvider {
    pub(crate) fn wrap(
        name: &str,
        inner: Arc<dyn ModelProvider>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<dyn ModelProvider> {
        register_provider(name);
        Arc::new(Self {
            name: name.to_owned(),
            inner,
            clock: Arc::clone(clock),
        })
    }

    fn record(&self, result: &Result<ModelReply, ModelError>, took: Duration) {
        let provider = || self.name.clone();
        if !result.as_ref().is_ok_and(ModelReply::is_retried) {
            let outcome = if result.as_ref().is_ok_and(ModelReply::is_refusal) {
                "refused"
            } else {
                outcome_label(result.as_ref().map_or_else(Some, ModelReply::error))
            };
            counter!(REQUESTS_TOTAL, "provider" => provider(), "outcome" => outcome).increment(1);
            histogram!(REQUEST_SECONDS, "provider" => provider()).record(took);
        }
        let Ok(ModelReply { usage, billing, .. }) = result else {
            return;
        };
        for (direction, tokens) in [("in", usage.tokens_in), ("out", usage.tokens_out)] {
            counter!(TOKENS_TOTAL, "provider" => provider(), "direction" => direction).increment(tokens);
        }
        if billing.tokens_cached > 0 || billing.tokens_cache_written > 0 {
            for (access, tokens) in [
                ("read", billing.tokens_cached),
                ("write", billing.tokens_cache_written),
            ] {
                counter!(CACHE_TOKENS_TOTAL, "provider" => provider(), "access" => access).increment(tokens);
            }
            gauge!(CACHE_SAVED_DOLLARS, "provider" => provider())
                .increment(billing.cache_saved_usd_micro as f64 / 1e6);
        }
    }
}

impl ModelProvider for MeteredProvider {
    fn worst_case(&self, request: &ModelRequest) -> WorstCase {
        self.inner.worst_case(request)
    }

    fn context_tokens(&self, model: &ModelName) -> Option<u32> {
        self.inner.context_tokens(model)
    }

    fn price(&self, model: &ModelName) -> Option<Price> {
        self.inner.price(model)
    }

    fn has_vision(&self, model: &ModelName) -> bool {
        self.inner.has_vision(model)
    }

    fn request_settings(&self, model: &ModelName) -> Option<serde_json::Value> {
        self.inner.request_settings(model)
    }

    fn api(&self, model: &ModelName) -> Option<ModelApi> {
        self.inner.api(model)
    }

    fn objection(&self, request: &ModelRequest) -> Option<String> {
        self.inner.objection(request)
    }

    fn complete(
        &self,
        request: Arc<ModelRequest>,
        deltas: DeltaSink,
        turns: Arc<dyn RequestScheduler>,
    ) -> BoxFuture<'_, Result<ModelReply, ModelError>> {
        async move {
            let start = self.clock.mono();
            let before = turns.retry().elapsed;
            let result = self.inner.complete(request, deltas, turns).await;
            self.record(&result, before + self.clock.mono().saturating_sub(start));
            result
        }
        .boxed()
    }
}

const fn outcome_label(error: Option<&ModelError>) -> &'static str {
    match error {
        None => "ok",
        Some(ModelError::KeyMissing { .. } | ModelError::KeyRefused { .. }) => "key",
        Some(ModelError::AccountRefused { .. }) => "account",
        Some(
            ModelError::Unknown { .. }
            | ModelError::ModelMissing { .. }
            | ModelError::PromptTooLong { .. }
            | ModelError::Filtered { .. }
            | ModelError::Refused { .. },
        ) => "refused",
        Some(ModelError::Unavailable { .. } | ModelError::FallBack { .. }) => "unavailable",
        Some(ModelError::Malformed { .. }) => "malformed",
    }
}

#[cfg(test)]
mod tests;
