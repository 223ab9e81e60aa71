//! Converts a model endpoint call into a request to the model of the calling task. If the task has no model and an SDK worker
//! made the call, the model named in the call is used.

use std::sync::Arc;

use anthill_contracts::id::ModelName;
use anthill_contracts::job::protocol::{AskRequest, RuntimeMessage};
use anthill_contracts::job::spec::WorkSpec;
use anthill_contracts::ports::model::{ModelApi, ModelRequest, Models, RawRequest};
use anthill_endpoint::references::tool_call_key;
use anthill_endpoint::view::to_ask_request;
use ractor::ActorProcessingErr;

use super::mismatch::request_blob;
use super::question::quoted_objection;
use super::references::{ReferenceResolver, UnresolvedReferenceReply};
use super::state::{AgentMessage, AgentStage, AgentState, RunningProgram};
use crate::program_loop::ProgramRequest;

impl AgentState {
    /// Replays a call, or starts resolving its references.
    pub(super) fn on_raw_call(
        &mut self,
        question: &AskRequest,
        mut raw: RawRequest,
    ) -> Result<(), ActorProcessingErr> {
        let AgentStage::Program(running) = &self.stage else {
            return Ok(());
        };
        let Some(items) = running.inbox.as_ref().and_then(|inbox| inbox.endpoint_items()) else {
            return self.reject_question("invalid `ask`: unknown field `raw`".to_owned());
        };
        raw.items = items;
        let embeds = raw.api == ModelApi::Embeddings;
        let of_task = &self.arguments.spec.model;
        let model = match raw.delivery.own_model.take() {
            Some(Ok(own)) if embeds || *of_task == ModelName::default() => own,
            Some(Err(why)) if embeds || *of_task == ModelName::default() => return self.reject_question(why),
            None if embeds => {
                let detail = "a program's calls go to the task's model, which has no embeddings";
                return self.reject_question(detail.to_owned());
            }
            _ => of_task.clone(),
        };
        let address = std::mem::take(&mut raw.delivery.addressee);
        let as_question = running
            .machine
            .has_unreplayed()
            .then(|| to_ask_request(&raw).ok())
            .flatten();
        let as_question = as_question.map(|(asked, _)| AskRequest {
            answer_tokens_max: question.answer_tokens_max,
            lessons: question.lessons,
            ..asked
        });
        if question.lessons {
            for objection in &running.objections {
                anthill_endpoint::add_instructions(&mut raw, &quoted_objection(objection));
            }
            anthill_endpoint::add_lessons(&mut raw, &running.given_lessons.join("\n"));
        }
        let limited = AskRequest {
            answer_tokens_max: question.answer_tokens_max,
            ..AskRequest::default()
        };
        let mut request = ModelRequest {
            model,
            raw: Some(Arc::new(raw)),
            ..self.build_request(limited, running)
        };
        // The call's output limit applies unless the job has set one explicitly.
        if let Some(own) = question.answer_tokens_max
            && self.arguments.spec.work.has_default_answer_limit()
        {
            request.answer_tokens_max = own.clamp(1, WorkSpec::ANSWER_TOKENS_MAX);
        }
        if running.machine.has_unreplayed() {
            // Journals up to format 11 store an endpoint call as the `AskRequest` that it was translated to,
            // so also try that form.
            let older = as_question.map(|question| self.build_request(question, running));
            for form in std::iter::once(request.clone()).chain(older) {
                let wanted = ProgramRequest::Model(Arc::new(form));
                if running
                    .machine
                    .recorded_body(request_blob(&wanted)?.digest())
                    .is_some()
                {
                    return self.handle_request(wanted);
                }
            }
        }
        if self
            .arguments
            .ports
            .models
            .would_disclose(&address, &request.model)
        {
            return self.reject_question(format!("the agent addresses the local server `{address:.100}`, but `{}` is a hosted model: give the job a model of that server, or remove the agent's base URL", request.model));
        }
        let history = self.reference_resolver(running);
        self.spawn(self.arguments.span.clone(), async move {
            let resolved = match request.raw.as_mut() {
                Some(raw) => history.resolve(Arc::make_mut(raw)).await,
                None => Ok(()),
            };
            AgentMessage::Resolved(Box::new(resolved.map(|()| request)))
        });
        Ok(())
    }

    fn reference_resolver(&self, running: &RunningProgram) -> ReferenceResolver {
        let states = running.states.iter().filter_map(|(calls, state)| {
            let call = calls.first()?;
            Some((
                tool_call_key(&call.id, &call.name, &call.args),
                Some(state.clone()),
            ))
        });
        ReferenceResolver {
            store: Arc::clone(&self.arguments.ports.store),
            tenant: self.arguments.spec.tenant.clone(),
            task_states: running
                .stateless
                .iter()
                .map(|name| (*name, None))
                .chain(states)
                .collect(),
        }
    }

    /// Starts a model call whose references have been resolved. If the provider has no API protocol, the client's
    /// request is first translated to an [`AskRequest`].
    pub(super) fn on_resolved(
        &mut self,
        resolved: Result<ModelRequest, UnresolvedReferenceReply>,
    ) -> Result<(), ActorProcessingErr> {
        let request = match resolved {
            Ok(request) => request,
            Err(UnresolvedReferenceReply(reply)) => {
                self.warn_if_refused(&reply)?;
                return self.send_to_program(Some(&RuntimeMessage::from(&*reply)));
            }
        };
        match translate_to_question(&request, &*self.arguments.ports.models) {
            Ok(None) => self.handle_request(ProgramRequest::Model(Arc::new(request))),
            Ok(Some(question)) if self.arguments.spec.model == ModelName::default() => {
                self.on_question(question)
            }
            // An endpoint client sends the history itself.
            Ok(Some(question)) => self.ask_model(&question, None),
            // The rejection is not recorded, so the call can succeed once an operator has changed the configuration.
            Err(detail) => self.reject_question(detail),
        }
    }
}

/// Translates a client's request to an `AskRequest` if its provider has no API protocol. Returns `None` if no
/// translation is needed, and an error if the request cannot be sent.
pub(super) fn translate_to_question(
    request: &ModelRequest,
    models: &dyn Models,
) -> Result<Option<AskRequest>, String> {
    let Ok(provider) = models.provider(&request.model) else {
        return Ok(None);
    };
    if let Some(objection) = provider.objection(request) {
        return Err(objection);
    }
    let Some(raw) = request
        .raw
        .as_ref()
        .filter(|_| provider.api(&request.model).is_none())
    else {
        return Ok(None);
    };
    match to_ask_request(raw)? {
        (question, None) if raw.api.generates() => Ok(Some(AskRequest {
            answer_tokens_max: Some(request.answer_tokens_max),
            ..question
        })),
        (_, lost) => {
            let lost = lost.unwrap_or_else(|| "count_tokens".to_owned());
            Err(format!(
                "`{lost:.100}` cannot be sent to `{}`: remove it",
                request.model
            ))
        }
    }
}
