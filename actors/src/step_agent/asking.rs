//! A step agent's model calls: reservations, lowered output limits, paid retries and fallbacks.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use anthill_contracts::codes;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{ModelName, StepId, TaskId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::step::{CallDetails, StepKind};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::trouble::Trouble;
use anthill_contracts::ports::model::{
    AfterFailure, CacheUse, DeltaSink, ModelDelta, ModelError, ModelReply, ModelRequest, Models, Retry,
    StopReason, WorstCase,
};
use anthill_endpoint::lineage;
use anthill_endpoint::references::names_of;
use anthill_otp::mailbox::Mail;
use ractor::ActorProcessingErr;
use tracing::debug_span;

use super::cache::CacheSlot;
use super::recording::Recording;
use super::sending::{Sending, Step};
use super::state::{AgentMessage, AgentState, ModelCall, Stage, json_blob};
use crate::agent::{AgentEvent, AgentFailure};
use crate::gate::{BrokenOff, Gate};
use crate::program_loop::StoredReply;
use crate::prompts::starts_new_conversation;
use crate::step_loop::{Asks as _, LoopInput, LoopStep};

impl AgentState {
    /// Computes a request's worst-case cost and registers the call.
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

    /// Sends the request of a step whose reservation was granted.
    pub(super) fn take_ask(
        &mut self,
        step_id: StepId,
        request: Arc<ModelRequest>,
    ) -> Result<(), ActorProcessingErr> {
        let ports = &self.arguments.ports;
        let provider = ports.models.provider(&request.model)?;
        let task_id = self.arguments.key.task_id;
        let deltas = self.deltas_of(step_id, &request);
        let span =
            debug_span!(parent: &self.arguments.span, "chat", %task_id, %step_id, model = %request.model);
        let gate = ports.gate.clone();
        let origin = Arc::clone(&self.arguments.origin);
        let recording = ports.recording.clone();
        let call = self
            .calls
            .get(&step_id)
            .ok_or("a model call was granted that was never reserved")?;
        let sending = Sending {
            provider,
            request: Arc::clone(&request),
            full: call.worst,
            granted: call.lowered.unwrap_or(call.worst.amount),
            step: self.step_of(step_id, call, &request.model),
            deltas,
        };
        let cache = CacheSlot::of(&self.arguments, &request);
        let is_summary = request.hints.is_summary;
        let replied = move |reply: Result<ModelReply, ModelError>| AgentMessage::Replied {
            step_id,
            reply: Box::new(reply.map(|reply| ModelReply { is_summary, ..reply })),
        };
        let asking = async move {
            if let Some(reply) = known_reply(recording.as_deref(), cache.as_ref(), task_id, &request).await {
                (sending.deltas)(ModelDelta::Text(reply.text.clone()));
                return replied(Ok(reply));
            }
            match sending.send(&gate, &origin, &OnceLock::new()).await {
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

    fn deltas_of(&self, step_id: StepId, request: &ModelRequest) -> DeltaSink {
        let live = Arc::clone(&self.arguments.ports.live);
        let task_id = self.arguments.key.task_id;
        let reader = self.start_reply(request);
        let client = match &self.stage {
            Stage::Running(running) => running.calls.deltas(step_id),
            Stage::Preparing | Stage::Working(_) => None,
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

    fn step_of(&self, step_id: StepId, call: &ModelCall, model: &ModelName) -> Step {
        let agent = self.myself.clone();
        Step {
            is_for_row: self.arguments.spec.rows.is_some(),
            span: self.trace().step(step_id),
            retry: match call.previous.as_deref() {
                Some(AfterFailure::Retry(retry)) => *retry,
                _ => Retry::default(),
            },
            fallback: self.fallback_of(model).and_then(Result::ok),
            tell: Box::new(move |lowered| {
                // If the agent has stopped, the request is never sent.
                let _ = agent.send_message(Mail::own(AgentMessage::Asks { step_id, lowered }));
            }),
            recorded: Arc::clone(&call.is_on_record),
        }
    }

    const fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Running(_))
    }

    /// Returns the model's fallback, or the reason why it is unusable. Returns `None` once the task has received a
    /// reply.
    fn fallback_of(&self, model: &ModelName) -> Option<Result<ModelName, String>> {
        let has_reply = match &self.stage {
            Stage::Preparing => false,
            Stage::Working(machine) => machine.has_reply(),
            Stage::Running(running) => running.has_reply,
        };
        // Falling back restarts the task with another model, which would not affect a call for which an SDK worker
        // names the model.
        if has_reply || self.arguments.is_fallback || *model != self.arguments.spec.model && self.is_running()
        {
            return None;
        }
        let ports = &self.arguments.ports;
        fallback_of(&*ports.models, &ports.gate, &self.arguments.spec, model)
    }

    /// Handles the end of a model call.
    pub(super) fn on_replied(
        &mut self,
        step_id: StepId,
        reply: Result<ModelReply, ModelError>,
    ) -> Result<Option<LoopStep>, ActorProcessingErr> {
        self.calls.remove(&step_id);
        if !matches!(&reply, Ok(reply) if reply.stop != StopReason::Failed) {
            self.withdraw_reply();
        }
        let reply = match reply {
            Ok(reply) => Arc::new(reply),
            // Record this as a step, so that a resumed task or a fork shortens its prompt in the same way.
            Err(error @ ModelError::PromptTooLong { .. }) if self.can_shorten_prompt() => {
                Arc::new(ModelReply::too_long(&error))
            }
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

    fn can_shorten_prompt(&self) -> bool {
        !self.arguments.ports.roles.is_v1()
            && matches!(&self.stage, Stage::Working(machine) if machine.prompts().lower_limit(machine.turns()).is_some())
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

    /// Records a failed try as a step, which the next attempt repeats.
    pub(super) fn record_lost(
        &mut self,
        step_id: StepId,
        reply: Arc<ModelReply>,
    ) -> Result<(), ActorProcessingErr> {
        if let Stage::Running(_) = self.stage {
            return self.record_lost_call(step_id, &reply);
        }
        match self.advance(LoopInput::Replied(step_id, reply)) {
            Some(LoopStep::Record(taken)) => self.keep(taken.step_id, taken.seq, &taken.outcome, None),
            _ => Ok(()),
        }
    }
}

/// Returns a model's fallback, or the reason why this job cannot use it. Returns `None` if the model has no fallback.
pub(super) fn fallback_of(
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
    // A refusal does not come from a model, so it has no model name.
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

/// Returns the details to journal with a model call, if any.
pub(super) fn details_of(request: &ModelRequest, reply: &ModelReply) -> Option<Box<CallDetails>> {
    let details = CallDetails {
        billing: reply.billing,
        warnings: reply.warnings.clone(),
        new_conversation: starts_new_conversation(request),
        mismatch: None,
        arrival: None,
        of_program: false,
        failure: (reply.stop == StopReason::Failed || reply.is_too_long())
            .then(|| Trouble::message(&reply.text)),
        names: request.raw.as_ref().map_or_else(Vec::new, |raw| {
            [
                names_of(raw, reply),
                lineage::names_of(raw, reply),
                Vec::from_iter(anthill_endpoint::reasoning::key_of(raw, reply)),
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
pub(super) fn failure_of(error: &ModelError) -> AgentFailure {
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
