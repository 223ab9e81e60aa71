//! One try of a model call: it passes the gate, is journaled, and is sent to its provider.

use std::sync::{Arc, Once, OnceLock};

use anthill_contracts::id::ModelName;
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::ports::model::{
    AfterFailure, DeltaSink, ModelError, ModelProvider, ModelReply, ModelRequest, ModelWarning,
    RequestPermit, RequestScheduler, Retry, StopReason, WorstCase,
};
use anthill_contracts::trace::TraceParent;
use futures::future::BoxFuture;
use tokio::sync::SetOnce;

use crate::gate::{AbortedRequest, CallOrigin, Gate};
use crate::step_loop::is_at_limit;

/// A request that is ready to be sent.
pub(super) struct ModelAttempt {
    pub(super) provider: Arc<dyn ModelProvider>,
    pub(super) request: Arc<ModelRequest>,
    /// The worst-case cost at the full output limit.
    pub(super) full: WorstCase,
    /// The cost that the job's budget allows.
    pub(super) granted: Amount,
    pub(super) step: ModelAttemptContext,
    pub(super) deltas: DeltaSink,
}

impl ModelAttempt {
    /// Sends the request with the output limit that its job and tenant can afford. `admitted` receives the
    /// gate's `RequestScheduler` once the request is admitted.
    pub(super) async fn send(
        self,
        gate: &Gate,
        origin: &Arc<CallOrigin>,
        admitted: &OnceLock<Arc<dyn RequestScheduler>>,
    ) -> Result<Result<ModelReply, ModelError>, AbortedRequest> {
        let Self {
            provider,
            request,
            full,
            granted,
            step,
            deltas,
        } = self;
        let model = request.model.clone();
        let asking = |inner: Arc<dyn RequestScheduler>| async move {
            admitted.get_or_init(|| Arc::clone(&inner));
            let reserved = inner.tokens_out_max().unwrap_or(granted.tokens_out);
            let fitted = full
                .amount
                .fit(full.floor, |of| (of == Dimension::TokensOut).then_some(reserved));
            let lowered = (reserved < granted.tokens_out).then_some(fitted);
            let turns = Arc::new(JournalingAdmission {
                inner,
                step,
                is_announced: Once::new(),
                lowered,
            });
            let limit = u32::try_from(reserved)
                .ok()
                .filter(|_| reserved < full.amount.tokens_out);
            let Some(limit) = limit else {
                return provider.complete(request, deltas, turns).await;
            };
            let lowered = Arc::new(ModelRequest {
                answer_tokens_max: limit,
                ..ModelRequest::clone(&request)
            });
            let reply = provider.complete(lowered, deltas, turns).await?;
            Ok(apply_lowered_limit(reply, &request.model, limit))
        };
        let worst = WorstCase {
            amount: granted,
            ..full
        };
        gate.call_model(origin, (&model, worst), asking).await
    }
}

/// Records in a reply that its output limit was lowered. If that limit truncated the reply, the task is not at fault. The
/// reply then becomes a failed try, and the job pauses until its budget covers the full limit.
fn apply_lowered_limit(mut reply: ModelReply, model: &ModelName, limit: u32) -> ModelReply {
    reply.answer_tokens_max.get_or_insert(limit);
    if reply.stop != StopReason::Length || !is_at_limit(reply.usage.tokens_out, limit) {
        return reply;
    }
    reply
        .warnings
        .push(ModelWarning::LoweredLimitReached { model: model.clone() });
    ModelReply {
        text: format!("the response was truncated at {limit} tokens, the most that the budget allowed"),
        tool_calls: Vec::new(),
        stop: StopReason::Failed,
        cost: reply.cost.model_usage(),
        state: None,
        raw: None,
        after_failure: Some(Box::new(AfterFailure::RetryAtFullLimit)),
        ..reply
    }
}

/// The step-specific context of a model attempt.
pub(super) struct ModelAttemptContext {
    pub(super) span: TraceParent,
    pub(super) retry: Retry,
    pub(super) is_for_row: bool,
    pub(super) fallback: Option<ModelName>,
    /// Reports that the request is about to be sent, with its worst-case cost if the gate has lowered it.
    pub(super) on_sending: Box<dyn Fn(Option<Amount>) + Send + Sync>,
    /// Set once that report is journaled.
    pub(super) recorded: Arc<SetOnce<()>>,
}

/// Wraps the gate's `RequestScheduler` so that a request is journaled before it is sent.
struct JournalingAdmission {
    inner: Arc<dyn RequestScheduler>,
    step: ModelAttemptContext,
    is_announced: Once,
    /// The request's worst-case cost, if the gate has lowered it.
    lowered: Option<Amount>,
}

impl JournalingAdmission {
    fn report_sending_once(&self) {
        self.is_announced
            .call_once(|| (self.step.on_sending)(self.lowered));
    }
}

impl RequestScheduler for JournalingAdmission {
    fn next(&self) -> BoxFuture<'_, RequestPermit> {
        Box::pin(async {
            let next = self.inner.next().await;
            // Write the journal while the request waits for a provider slot, not while it holds one.
            self.report_sending_once();
            next
        })
    }

    fn place(&self) -> BoxFuture<'_, RequestPermit> {
        self.inner.place()
    }

    fn on_record(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.report_sending_once();
            self.step.recorded.wait().await;
            self.inner.on_record().await;
        })
    }

    fn retry(&self) -> Retry {
        self.step.retry
    }

    fn fallback(&self) -> Option<ModelName> {
        self.step.fallback.clone()
    }

    fn span(&self) -> Option<TraceParent> {
        Some(self.step.span)
    }

    fn are_patient(&self) -> bool {
        self.inner.are_patient()
    }

    fn is_for_row(&self) -> bool {
        self.step.is_for_row
    }
}

#[cfg(test)]
mod tests;
