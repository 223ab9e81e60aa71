//! A step agent's model calls: reservations, lowered output limits, paid retries and fallbacks.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use anthill_contracts::codes;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ModelName, StepId, TaskId};
use anthill_contracts::job::attachment::Attachment;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::failures::FailureSummary;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::step::{CallDetails, StepKind};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{
    AfterFailure, CacheUse, DeltaSink, ModelDelta, ModelError, ModelReply, ModelRequest, Models, Retry,
    StopReason, WorstCase,
};
use anthill_endpoint::json::Object;
use anthill_endpoint::lineage;
use anthill_endpoint::references::reply_keys;
use anthill_otp::mailbox::Envelope;
use ractor::ActorProcessingErr;
use tracing::debug_span;

use super::OUTAGE_STATUS;
use super::cache::CacheSlot;
use super::model_attempt::{ModelAttempt, ModelAttemptContext};
use super::recording::Recording;
use super::state::{AgentMessage, AgentStage, AgentState, ModelCall, json_blob};
use crate::agent::{AgentEvent, AgentFailure};
use crate::attachments::no_vision_message;
use crate::gate::{AbortedRequest, Gate};
use crate::program_loop::StoredReply;
use crate::prompts::starts_new_conversation;
use crate::step_loop::{LoopAction, LoopInput, RequestBuilder as _};

impl AgentState {
    /// Computes a request's worst-case cost and registers the call.
    pub(super) fn register_model_call(
        &mut self,
        step_id: StepId,
        request: &ModelRequest,
    ) -> Result<WorstCase, AgentFailure> {
        let provider = self.arguments.ports.models.provider(&request.model);
        let provider = provider.map_err(|error| model_failure(&error))?;
        if Attachment::in_request(request).next().is_some() && !provider.has_vision(&request.model) {
            return Err(AgentFailure {
                reason: ReasonCode::ModelError,
                detail: format!(
                    "{}: {}",
                    codes::MODEL_UNKNOWN.id,
                    no_vision_message(&request.model)
                ),
                concerns_job: true,
            });
        }
        let mut worst = provider.worst_case(request);
        if !worst.priced && self.arguments.spec.budget.usd.is_some() {
            return Err(AgentFailure {
                reason: ReasonCode::ModelError,
                detail: format!("{}: no price for `{}`", codes::PRICE_UNKNOWN.id, request.model),
                concerns_job: true,
            });
        }
        let previous = self.previous_try.take();
        self.arguments.needs_full_limit |= previous.as_deref() == Some(&AfterFailure::RetryAtFullLimit);
        if self.arguments.needs_full_limit {
            worst.floor = None;
        }
        let call = ModelCall {
            worst,
            previous,
            ..ModelCall::default()
        };
        self.calls.insert(step_id, call);
        Ok(worst)
    }

    /// Sends the request of a step whose reservation was granted.
    pub(super) fn send_model_request(
        &mut self,
        step_id: StepId,
        request: Arc<ModelRequest>,
    ) -> Result<(), ActorProcessingErr> {
        let ports = &self.arguments.ports;
        let provider = ports.models.provider(&request.model)?;
        let task_id = self.arguments.key.task_id;
        let deltas = self.delta_sink(step_id, &request);
        let span =
            debug_span!(parent: &self.arguments.span, "chat", %task_id, %step_id, model = %request.model);
        let gate = ports.gate.clone();
        let origin = Arc::clone(&self.arguments.origin);
        let recording = ports.recording.clone();
        let call = self
            .calls
            .get(&step_id)
            .ok_or("a model call was granted that was never reserved")?;
        let mut sending = ModelAttempt {
            provider,
            request: Arc::clone(&request),
            full: call.worst,
            granted: call.lowered.unwrap_or(call.worst.amount),
            step: self.attempt_context(step_id, call, &request.model),
            deltas,
        };
        let cache = CacheSlot::for_request(&self.arguments, &request);
        let attachments = self.arguments.behavior.attachments();
        let is_summary = request.hints.is_summary;
        let replied = move |reply: Result<ModelReply, ModelError>| AgentMessage::Replied {
            step_id,
            reply: Box::new(reply.map(|reply| ModelReply { is_summary, ..reply })),
        };
        let asking = async move {
            if let Some(reply) = reusable_reply(recording.as_deref(), cache.as_ref(), task_id, &request).await
            {
                (sending.deltas)(ModelDelta::Text(reply.text.clone()));
                return replied(Ok(reply));
            }
            if let Some(attachments) = attachments {
                match attachments.resolve(&request).await {
                    Ok(resolved) => sending.request = Arc::new(resolved),
                    Err(failure) => return AgentMessage::Failed(failure),
                }
            }
            match sending.send(&gate, &origin, &OnceLock::new()).await {
                Ok(mut reply) => {
                    if let (Some(cache), Ok(reply)) = (cache, &mut reply) {
                        cache.mark_cacheable(reply);
                    }
                    replied(reply)
                }
                Err(AbortedRequest {
                    blocker: obstacle,
                    billable_reply,
                }) => AgentMessage::Blocked {
                    obstacle,
                    lost: Some((step_id, billable_reply)),
                },
            }
        };
        self.spawn(span, asking);
        Ok(())
    }

    fn delta_sink(&self, step_id: StepId, request: &ModelRequest) -> DeltaSink {
        let live = Arc::clone(&self.arguments.ports.live);
        let task_id = self.arguments.key.task_id;
        let reader = self.start_reply(request);
        let client = match &self.stage {
            AgentStage::Program(running) => running.calls.deltas(step_id),
            AgentStage::Preparing | AgentStage::Model(_) => None,
        };
        Arc::new(move |delta| match (&delta, &client) {
            (ModelDelta::Relayed(_), Some(client)) => client(delta),
            (ModelDelta::Relayed(_), None) => {}
            _ => {
                if let Some(reader) = &reader {
                    reader(delta.clone());
                }
                live(task_id, delta);
            }
        })
    }

    /// Notifies the lead that a request is about to be sent.
    pub(super) fn report_sending(
        &self,
        step_id: StepId,
        lowered: Option<Amount>,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(amount) = lowered {
            self.report(AgentEvent::ReservationLowered(step_id, amount))?;
        }
        self.report(AgentEvent::SendingRequest(step_id))
    }

    fn attempt_context(&self, step_id: StepId, call: &ModelCall, model: &ModelName) -> ModelAttemptContext {
        let agent = self.myself.clone();
        ModelAttemptContext {
            is_for_row: self.arguments.spec.rows.is_some(),
            span: self.trace().step(step_id),
            retry: match call.previous.as_deref() {
                Some(AfterFailure::Retry(retry)) => *retry,
                _ => Retry::default(),
            },
            fallback: self
                .task_fallback(model)
                .and_then(Result::ok)
                .or_else(|| self.has_client_fallback(step_id).then(|| model.clone())),
            on_sending: Box::new(move |lowered| {
                // If the agent has stopped, the request is never sent.
                let _ = agent.send_message(Envelope::internal(AgentMessage::SendingRequest {
                    step_id,
                    lowered,
                }));
            }),
            recorded: Arc::clone(&call.journaled),
        }
    }

    /// Whether the program has its own fallback model for this call. If so, the request names the requested model as its own
    /// fallback, which makes the provider's adapter give up during an outage.
    fn has_client_fallback(&self, step_id: StepId) -> bool {
        let AgentStage::Program(running) = &self.stage else {
            return false;
        };
        // A job's model also replaces the program's fallback.
        let call = running.calls.reserved.get(&step_id);
        call.is_some_and(|call| call.has_fallback && call.request.model != self.arguments.spec.model)
    }

    const fn runs_program(&self) -> bool {
        matches!(self.stage, AgentStage::Program(_))
    }

    /// Returns the model's fallback, or the reason why it is unusable. Returns `None` once the task has received a
    /// reply.
    fn task_fallback(&self, model: &ModelName) -> Option<Result<ModelName, String>> {
        let has_reply = match &self.stage {
            AgentStage::Preparing => false,
            AgentStage::Model(machine) => machine.has_reply(),
            AgentStage::Program(running) => running.has_reply,
        };
        // Falling back restarts the task with another model. That would not help a call for which an SDK
        // worker has named the model itself.
        if has_reply
            || self.arguments.is_fallback
            || *model != self.arguments.spec.model && self.runs_program()
        {
            return None;
        }
        let ports = &self.arguments.ports;
        resolve_fallback(&*ports.models, &ports.gate, &self.arguments.spec, model)
    }

    /// Handles the end of a model call.
    pub(super) fn on_replied(
        &mut self,
        step_id: StepId,
        reply: Result<ModelReply, ModelError>,
    ) -> Result<Option<LoopAction>, ActorProcessingErr> {
        self.calls.remove(&step_id);
        if !matches!(&reply, Ok(reply) if reply.stop != StopReason::Failed) {
            self.reset_live_text();
        }
        let reply = match with_outage_for_client(reply) {
            Ok(reply) => Arc::new(reply),
            // Record this as a step, so that a resumed task or a fork shortens its prompt in the same way.
            Err(error @ ModelError::PromptTooLong { .. }) if self.can_shorten_prompt() => {
                Arc::new(ModelReply::too_long(&error))
            }
            Err(error) => {
                self.withdraw_call(step_id);
                return self.report_model_error(&error).map(|()| None);
            }
        };
        if let Some(error) = reply.error() {
            self.record_failed_try(step_id, Arc::clone(&reply))?;
            return self.report_model_error(error).map(|()| None);
        }
        if let AgentStage::Program(_) = self.stage {
            return self.on_program_replied(step_id, &reply).map(|()| None);
        }
        self.previous_try.clone_from(&reply.after_failure);
        Ok(self.advance(LoopInput::Replied(step_id, reply)))
    }

    fn can_shorten_prompt(&self) -> bool {
        !self.arguments.ports.roles.is_v1()
            && matches!(&self.stage, AgentStage::Model(machine) if machine.prompts().lower_limit(machine.turns()).is_some())
    }

    fn report_model_error(&mut self, error: &ModelError) -> Result<(), ActorProcessingErr> {
        let news = match error.clone() {
            ModelError::FallBack { from, to } => AgentEvent::FallsBack { from, to },
            error => {
                let mut failure = model_failure(&error);
                if let ModelError::Unavailable { .. } = error
                    && let Some(Err(why)) = self.task_fallback(&self.arguments.spec.model)
                {
                    failure.detail = format!("{}; {why}", failure.detail);
                }
                AgentEvent::Failed { failure }
            }
        };
        self.report_final(news)
    }

    /// Records a failed try as a step. The task's next attempt sends the request again.
    pub(super) fn record_failed_try(
        &mut self,
        step_id: StepId,
        reply: Arc<ModelReply>,
    ) -> Result<(), ActorProcessingErr> {
        if let AgentStage::Program(_) = self.stage {
            return self.record_undelivered_reply(step_id, &reply);
        }
        match self.advance(LoopInput::Replied(step_id, reply)) {
            Some(LoopAction::Record(taken)) => {
                self.report_step(taken.step_id, taken.seq, &taken.outcome, None)
            }
            _ => Ok(()),
        }
    }
}

/// Converts an outage into an error response if the program has its own fallback model. The response is recorded, so that the
/// program also switches to its fallback during a replay.
fn with_outage_for_client(reply: Result<ModelReply, ModelError>) -> Result<ModelReply, ModelError> {
    let model = match reply.as_ref().map_or_else(Some, ModelReply::error) {
        Some(ModelError::FallBack { from, to }) if from == to => from,
        _ => return reply,
    };
    let error = UserError::new(&codes::MODEL_UNAVAILABLE, format!("`{model}` is unavailable"));
    let rejection = anthill_endpoint::rejection_reply(&error, OUTAGE_STATUS, &Object::default());
    let Ok(mut billed) = reply else {
        return Ok(rejection);
    };
    billed.cost.steps = 1;
    Ok(ModelReply {
        raw: rejection.raw,
        after_failure: None,
        ..billed
    })
}

/// Returns a model's fallback, or the reason why this job cannot use it. Returns `None` if the model has no fallback.
pub(super) fn resolve_fallback(
    models: &dyn Models,
    gate: &Gate,
    spec: &JobSpec,
    model: &ModelName,
) -> Option<Result<ModelName, String>> {
    let fallback = models.fallback(model)?;
    let why = match models.provider(&fallback) {
        Err(error) => error.to_string(),
        Ok(provider) if spec.budget.usd.is_some() && provider.price(&fallback).is_none() => {
            "it has no price".to_owned()
        }
        Ok(provider) if spec.uses_images() && !provider.has_vision(&fallback) => {
            "it is not known to read images".to_owned()
        }
        Ok(_) if !gate.allows(&spec.tenant, &fallback) => "the tenant may not use it".to_owned(),
        Ok(_) => return Some(Ok(fallback)),
    };
    Some(Err(format!("the fallback `{fallback}` was not used: {why}")))
}

/// Returns a model call's step kind and the blob that stores its reply. `asked` is the digest of the stored request.
pub(super) fn stored_reply(
    request: &ModelRequest,
    asked: Digest,
    reply: &ModelReply,
    within: String,
) -> Result<(StepKind, Blob), ActorProcessingErr> {
    let mut reply = Cow::Borrowed(reply);
    if reply.raw.is_some() {
        reply.to_mut().raw.get_or_insert_default().request = Some(asked);
    }
    let name = request.model.name();
    // An error reply that no model produced has no model name, so use the requested one.
    if reply.model.is_empty() {
        name.clone_into(&mut reply.to_mut().model);
    }
    let kind = StepKind::Model {
        model: format!("{}/{}", request.model.provider(), reply.model),
        counted: reply.counted,
        alias: (name != reply.model).then(|| name.to_owned()),
    };
    Ok((kind, json_blob(&StoredReply { reply, within })?))
}

/// Returns the reply from the parent's recording in a fork, or from the answer cache otherwise.
async fn reusable_reply(
    recording: Option<&Recording>,
    cache: Option<&CacheSlot>,
    task_id: TaskId,
    request: &Arc<ModelRequest>,
) -> Option<ModelReply> {
    match recording {
        Some(recording) => Box::pin(recording.take_reply(task_id, request)).await,
        None => cache?.find().await,
    }
}

/// Returns the details to journal with a model call, if any.
pub(super) fn call_details(request: &ModelRequest, reply: &ModelReply) -> Option<Box<CallDetails>> {
    let details = CallDetails {
        billing: reply.billing,
        warnings: reply.warnings.clone(),
        new_conversation: starts_new_conversation(request),
        mismatch: None,
        arrival: None,
        of_program: false,
        failure: (reply.stop == StopReason::Failed || reply.is_too_long())
            .then(|| FailureSummary::message(&reply.text)),
        names: request.raw.as_ref().map_or_else(Vec::new, |raw| {
            [
                reply_keys(raw, reply),
                lineage::reply_keys(raw, reply),
                Vec::from_iter(anthill_endpoint::reasoning::reply_key(raw, reply)),
            ]
            .concat()
        }),
        chains: Vec::new(),
        turn: None,
        summary: reply.is_summary,
        cached: reply.cache.as_deref() == Some(&CacheUse::Served),
        cache_key: match reply.cache.as_deref() {
            Some(CacheUse::Stored { key, .. }) => Some(*key),
            _ => None,
        },
    };
    (details != CallDetails::default()).then(|| Box::new(details))
}

/// Converts a provider's error into the failure to report to the lead.
pub(super) fn model_failure(error: &ModelError) -> AgentFailure {
    let reason = match error {
        ModelError::PromptTooLong { .. } => ReasonCode::PromptTooLong,
        ModelError::Filtered { .. } => ReasonCode::AnswerRefused,
        _ => ReasonCode::ModelError,
    };
    AgentFailure {
        reason,
        detail: format!("{}: {error}", error.code().id),
        concerns_job: error.concerns_all(),
    }
}
