//! The `builtin/extract` provider: a free, offline substitute for a language model.
//!
//! The composition root supplies the function that produces responses, and bundles supply the roles whose requests it
//! understands. This module counts tokens, prices the calls and limits CPU use.

use std::sync::Arc;

use anthill_contracts::id::ModelName;
use anthill_contracts::ports::model::{
    DeltaSink, ModelDelta, ModelError, ModelProvider, ModelReply, ModelRequest, ModelSimulator, Price,
    RequestScheduler, SimulatedReply, Usage, WorstCase, estimate_tokens,
};
use anthill_contracts::ports::tool::json_bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::Semaphore;

use crate::catalog::Catalog;
use crate::config::BUILTIN;
use crate::{estimate, processors};

/// The name of the only model of this provider.
pub(crate) const EXTRACT: &str = "extract";

pub(crate) struct BuiltinProvider {
    answerer: ModelSimulator,
    catalog: Arc<Catalog>,
    permits: Semaphore,
}

impl BuiltinProvider {
    /// Creates the provider. `catalog` supplies the price, in case the operator charges for this model.
    pub(crate) fn new(answerer: ModelSimulator, catalog: Arc<Catalog>) -> Self {
        Self {
            answerer,
            catalog,
            permits: Semaphore::new(processors::concurrency_limit()),
        }
    }

    /// Generates the response. The caller must already hold a request slot.
    pub(crate) async fn respond(
        &self,
        request: Arc<ModelRequest>,
        deltas: DeltaSink,
    ) -> Result<ModelReply, ModelError> {
        let _permit = self
            .permits
            .acquire()
            .await
            .expect("the semaphore is never closed");
        let price = self.catalog.price(&request.model);
        let answerer = Arc::clone(&self.answerer);
        let reply = on_blocking_pool(move || {
            let draft = answerer(&request);
            let usage = usage(&request, &draft);
            ModelReply {
                text: draft.text,
                tool_calls: draft.tool_calls,
                stop: draft.stop,
                usage,
                cost: estimate::cost(&usage, price),
                model: EXTRACT.to_owned(),
                ..ModelReply::default()
            }
        })
        .await?;
        if !reply.text.is_empty() {
            deltas(ModelDelta::Text(reply.text.clone()));
        }
        Ok(reply)
    }
}

impl ModelProvider for BuiltinProvider {
    fn worst_case(&self, request: &ModelRequest) -> WorstCase {
        estimate::worst_case(request, self.catalog.price(&request.model))
    }

    fn has_vision(&self, _: &ModelName) -> bool {
        false
    }

    fn price(&self, model: &ModelName) -> Option<Price> {
        self.catalog.price(model)
    }

    fn complete(
        &self,
        request: Arc<ModelRequest>,
        deltas: DeltaSink,
        turns: Arc<dyn RequestScheduler>,
    ) -> BoxFuture<'_, Result<ModelReply, ModelError>> {
        async move {
            let _place = turns.place().await;
            self.respond(request, deltas).await
        }
        .boxed()
    }
}

/// Runs `work` on Tokio's blocking pool, or inline if there is no Tokio runtime.
async fn on_blocking_pool<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ModelError> {
    if tokio::runtime::Handle::try_current().is_err() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| ModelError::Malformed {
            provider: BUILTIN.to_owned(),
            detail: error.to_string(),
        })
}

fn usage(request: &ModelRequest, draft: &SimulatedReply) -> Usage {
    let calls: usize = draft
        .tool_calls
        .iter()
        .map(|call| call.tool.len() + json_bytes(&call.args))
        .sum();
    let written = estimate_tokens(draft.text.len() + calls);
    Usage {
        tokens_in: estimate::prompt_tokens_typical(request),
        tokens_out: written.min(u64::from(request.answer_tokens_max)),
        ..Usage::default()
    }
}
