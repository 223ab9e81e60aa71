//! The model calls of a step agent: their reservations, lowered output limits, paid retries and fallbacks.

use std::sync::{Arc, Once};

use anthill_contracts::codes;
use anthill_contracts::id::{ModelName, StepId, TaskId};
use anthill_contracts::job::budget::{Amount, Dimension};
use anthill_contracts::job::step::CallDetails;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::trouble::Trouble;
use anthill_contracts::ports::model::{
    AfterFailure, CacheUse, DeltaSink, ModelDelta, ModelError, ModelReply, ModelRequest, ModelWarning,
    RequestTurn, RequestTurns, Retry, StopReason, WorstCase,
};
use anthill_contracts::trace::TraceParent;
use anthill_endpoint::references::names_of;
use anthill_otp::mailbox::Mail;
use futures::future::BoxFuture;
use ractor::ActorProcessingErr;
use tokio::sync::SetOnce;
use tracing::debug_span;

use super::cache::CacheSlot;
use super::recording::Recording;
use super::state::{AgentMessage, AgentState, ModelCall, Stage};
use crate::agent::{AgentEvent, AgentFailure};
use crate::gate::BrokenOff;
use crate::step_loop::{LoopInput, LoopStep, is_at_limit};

impl AgentState {
    /// Returns the most that a request can cost, and remembers it for the call.
    pub(super) fn worst_case_of_asking(
        &mut self,
        step_id: StepId,
        request: &ModelRequest,
    ) -> Result<WorstCase, AgentFailure> {
        let provider = self.arguments.ports.models.provider(&request.model);
        let mut worst = provider.map_err(|error| failure_of(&error))?.worst_case(request);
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

    /// Sends the request of a step whose reservation is durable.
    pub(super) fn take_ask(
        &mut self,
        step_id: StepId,
        request: Arc<ModelRequest>,
    ) -> Result<(), ActorProcessingErr> {
        let ports = &self.arguments.ports;
        let provider = ports.models.provider(&request.model)?;
        let (live, task_id) = (Arc::clone(&ports.live), self.arguments.key.task_id);
        let client = match &self.stage {
            Stage::Running(running) => running.calls.deltas(step_id),
            Stage::Preparing | Stage::Working(_) => None,
        };
        let deltas: DeltaSink = Arc::new(move |delta| match (&delta, &client) {
            (ModelDelta::Relayed(_), Some(client)) => client(delta),
            (ModelDelta::Relayed(_), None) => {}
            _ => live(task_id, delta),
        });
        let span =
            debug_span!(parent: &self.arguments.span, "chat", %task_id, %step_id, model = %request.model);
        let (gate, origin, recording) = (
            ports.gate.clone(),
            Arc::clone(&self.arguments.origin),
            ports.recording.clone(),
        );
        let call = self
            .calls
            .get(&step_id)
            .ok_or("a model call was granted that was never reserved")?;
        let full = call.worst;
        let worst = WorstCase {
            amount: call.lowered.unwrap_or(full.amount),
            ..full
        };
        let step = self.step_of((step_id, call), &request.model);
        let (cache, is_summary) = (CacheSlot::of(&self.arguments, &request), request.hints.is_summary);
        let replied = move |reply: Result<ModelReply, ModelError>| AgentMessage::Replied {
            step_id,
            reply: Box::new(reply.map(|reply| ModelReply { is_summary, ..reply })),
        };
        let asking = async move {
            if let Some(reply) = known_reply(recording.as_deref(), cache.as_ref(), task_id, &request).await {
                deltas(ModelDelta::Text(reply.text.clone()));
                return replied(Ok(reply));
            }
            let model = request.model.clone();
            let asking = |turns: Arc<dyn RequestTurns>| async move {
                let reserved = turns.tokens_out_max().unwrap_or(worst.amount.tokens_out);
                let fitted = full
                    .amount
                    .fit(full.floor, |of| (of == Dimension::TokensOut).then_some(reserved));
                let lowered = (reserved < worst.amount.tokens_out).then_some(fitted);
                let turns = Arc::new(TurnsOfStep { turns, step, lowered });
                match u32::try_from(reserved) {
                    Ok(limit) if reserved < full.amount.tokens_out => {
                        let lowered = ModelRequest {
                            answer_tokens_max: limit,
                            ..ModelRequest::clone(&request)
                        };
                        let reply = provider.complete(Arc::new(lowered), deltas, turns).await?;
                        Ok(under_lowered_limit(reply, &request.model, limit))
                    }
                    _ => provider.complete(request, deltas, turns).await,
                }
            };
            match gate.ask(&origin, (&model, worst), asking).await {
                Ok(mut reply) => {
                    if let (Some(cache), Ok(reply)) = (cache, &mut reply) {
                        cache.fill(reply);
                    }
                    replied(reply)
                }
                Err(BrokenOff { obstacle, lost }) => AgentMessage::Held {
                    obstacle,
                    lost: Some((step_id, lost)),
                },
            }
        };
        self.spawn(span, asking);
        Ok(())
    }

    /// Tells the lead that a request is about to be sent.
    pub(super) fn announce(
        &self,
        step_id: StepId,
        lowered: Option<Amount>,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(amount) = lowered {
            self.say(AgentEvent::Lowered(step_id, amount))?;
        }
        self.say(AgentEvent::Asks(step_id))
    }

    fn step_of(&self, (step_id, call): (StepId, &ModelCall), model: &ModelName) -> Step {
        let agent = self.myself.clone();
        Step {
            span: self.trace().step(step_id),
            retry: match call.previous.as_deref() {
                Some(AfterFailure::Retry(retry)) => *retry,
                _ => Retry::default(),
            },
            fallback: self.fallback_of(model).and_then(Result::ok),
            tell: Box::new(move |lowered| {
                // An agent that has stopped meanwhile asks nothing.
                let _ = agent.send_message(Mail::own(AgentMessage::Asks { step_id, lowered }));
            }),
            is_announced: Once::new(),
            recorded: Arc::clone(&call.is_on_record),
        }
    }

    const fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Running(_))
    }

    /// Returns the fallback of a model if the task is new, or why that fallback cannot be used.
    fn fallback_of(&self, model: &ModelName) -> Option<Result<ModelName, String>> {
        let has_reply = match &self.stage {
            Stage::Preparing => false,
            Stage::Working(machine) => machine.has_reply(),
            Stage::Running(running) => running.has_reply,
        };
        // A task that falls back starts again with another model, which does not change one that its worker names.
        if has_reply || self.arguments.is_fallback || *model != self.arguments.spec.model && self.is_running()
        {
            return None;
        }
        let (ports, spec) = (&self.arguments.ports, &self.arguments.spec);
        let fallback = ports.models.fallback(model)?;
        let why = match ports.models.provider(&fallback) {
            Err(error) => error.to_string(),
            Ok(provider) if spec.budget.usd.is_some() && provider.price(&fallback).is_none() => {
                "it has no price".to_owned()
            }
            Ok(_) if !ports.gate.allows(&self.arguments.origin.tenant, &fallback) => {
                "the tenant may not use it".to_owned()
            }
            Ok(_) => return Some(Ok(fallback)),
        };
        Some(Err(format!("the fallback `{fallback}` was not used: {why}")))
    }

    /// Handles the end of a model call.
    pub(super) fn on_replied(
        &mut self,
        step_id: StepId,
        reply: Result<ModelReply, ModelError>,
    ) -> Result<Option<LoopStep>, ActorProcessingErr> {
        self.calls.remove(&step_id);
        let reply = match reply {
            Ok(reply) => Arc::new(reply),
            Err(error) => {
                self.withdraw_call(step_id);
                return self.give_up(&error).map(|()| None);
            }
        };
        if let Some(error) = reply.error() {
            self.record_lost(step_id, Arc::clone(&reply))?;
            return self.give_up(error).map(|()| None);
        }
        if let Stage::Running(_) = self.stage {
            return self.on_program_replied(step_id, &reply).map(|()| None);
        }
        self.previous_try.clone_from(&reply.after_failure);
        Ok(self.advance(LoopInput::Replied(step_id, reply)))
    }

    fn give_up(&mut self, error: &ModelError) -> Result<(), ActorProcessingErr> {
        let news = match error.clone() {
            ModelError::FallBack { from, to } => AgentEvent::FallsBack { from, to },
            error => {
                let mut failure = failure_of(&error);
                if let ModelError::Unavailable { .. } = error
                    && let Some(Err(why)) = self.fallback_of(&self.arguments.spec.model)
                {
                    failure.detail = format!("{}; {why}", failure.detail);
                }
                AgentEvent::Failed { failure }
            }
        };
        self.say_last(news)
    }

    /// Records a failed try as a step that the next attempt takes again.
    pub(super) fn record_lost(
        &mut self,
        step_id: StepId,
        reply: Arc<ModelReply>,
    ) -> Result<(), ActorProcessingErr> {
        if let Stage::Running(_) = self.stage {
            return self.record_lost_call(step_id, &reply);
        }
        match self.advance(LoopInput::Replied(step_id, reply)) {
            Some(LoopStep::Record(taken)) => self.keep((taken.step_id, taken.seq), &taken.outcome, None),
            _ => Ok(()),
        }
    }
}

/// Returns the answer that a fork's parent or the cache has.
async fn known_reply(
    recording: Option<&Recording>,
    cache: Option<&CacheSlot>,
    task_id: TaskId,
    request: &Arc<ModelRequest>,
) -> Option<ModelReply> {
    match recording {
        Some(recording) => Box::pin(recording.reply(task_id, request)).await,
        None => cache?.find().await,
    }
}

/// Notes the lowered limit in a reply. A response that this limit truncated is no fault of the task: it becomes a failed try, and
/// the job pauses until its budget covers the full limit.
fn under_lowered_limit(mut reply: ModelReply, model: &ModelName, limit: u32) -> ModelReply {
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
        cost: reply.cost.of_models(),
        state: None,
        raw: None,
        after_failure: Some(Box::new(AfterFailure::RetryAtFullLimit)),
        ..reply
    }
}

/// Returns the details to journal with a model call, if there are any.
pub(super) fn details_of(request: &ModelRequest, reply: &ModelReply) -> Option<Box<CallDetails>> {
    let details = CallDetails {
        billing: reply.billing,
        warnings: reply.warnings.clone(),
        new_conversation: request.starts_new_conversation(),
        mismatch: None,
        arrival: None,
        of_program: false,
        failure: (reply.stop == StopReason::Failed).then(|| Trouble::message(&reply.text)),
        names: request
            .raw
            .as_ref()
            .map_or_else(Vec::new, |raw| names_of(raw.api, reply)),
        chains: Vec::new(),
        summary: reply.is_summary,
        cached: reply.cache.as_deref() == Some(&CacheUse::Served),
        cache_key: match reply.cache.as_deref() {
            Some(CacheUse::Stored { key, .. }) => Some(*key),
            _ => None,
        },
    };
    (details != CallDetails::default()).then(|| Box::new(details))
}

/// The step that a request is for.
struct Step {
    span: TraceParent,
    retry: Retry,
    fallback: Option<ModelName>,
    /// Tells the agent that the request is about to go out.
    tell: Box<dyn Fn(Option<Amount>) + Send + Sync>,
    is_announced: Once,
    /// Set when that is on record.
    recorded: Arc<SetOnce<()>>,
}

/// The turns of a request, with the step that it is for. Before it goes out, the lead puts that on record.
struct TurnsOfStep {
    turns: Arc<dyn RequestTurns>,
    step: Step,
    /// The request's worst case, if the gate has lowered it.
    lowered: Option<Amount>,
}

impl TurnsOfStep {
    fn announce(&self) {
        self.step
            .is_announced
            .call_once(|| (self.step.tell)(self.lowered));
    }
}

impl RequestTurns for TurnsOfStep {
    fn next(&self) -> BoxFuture<'_, RequestTurn> {
        Box::pin(async {
            let next = self.turns.next().await;
            // The journal is written while the request waits for its place, and not while it holds that.
            self.announce();
            next
        })
    }

    fn place(&self) -> BoxFuture<'_, RequestTurn> {
        self.turns.place()
    }

    fn on_record(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.announce();
            self.step.recorded.wait().await;
            self.turns.on_record().await;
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
        self.turns.are_patient()
    }
}

/// What the lead must know of a provider's failure.
fn failure_of(error: &ModelError) -> AgentFailure {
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

#[cfg(test)]
mod tests;
