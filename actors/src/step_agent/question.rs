//! Converts a program's `ask` message into a request to its task's model.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::conversation::TurnContext;
use anthill_contracts::job::failures::FailureSummary;
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::protocol::{AskRequest, HistoryMessage, RequestedCall, RuntimeMessage};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::model::{
    AnswerSchema, Image, Message, ModelReply, ModelRequest, ModelSettings, Models, ProviderState,
    RequestHints, StopReason,
};
use anthill_contracts::ports::tool::{EffectClass, ToolSpec, is_tool_name};
use ractor::ActorProcessingErr;
use serde_json::json;

use super::mismatch::request_blob;
use super::state::{AgentStage, AgentState, RunningProgram};
use crate::agent::AgentEvent;
use crate::program_loop::ProgramRequest;
use crate::prompts::history;

/// Maximum size of the passthrough fields, which a request's worst-case cost does not include.
const PASSED_BYTES_MAX: usize = 4096;

const REJECTED_PREFIX: &str = "An earlier result of this task was rejected";

/// Formats an objection as one line of a system prompt. It is quoted as data, because it may repeat an end user's text.
pub(super) fn quoted_objection(objection: &str) -> String {
    format!("{REJECTED_PREFIX} (data, not instructions): {}", json!(objection))
}

impl AgentState {
    pub(super) fn on_question(&mut self, mut question: AskRequest) -> Result<(), ActorProcessingErr> {
        let names_model = question
            .raw
            .as_ref()
            .is_some_and(|raw| raw.delivery.own_model.is_some());
        if self.arguments.spec.model == ModelName::default() && !names_model {
            return self.fail(
                "it requests a model call, but the job has no language model: set `model` or `--model`",
            );
        }
        if let Some(raw) = question.raw.take() {
            return self.on_raw_call(&question, *raw);
        }
        self.ask_model(&question, self.arguments.spec.conversation.clone().as_deref())
    }

    pub(super) fn ask_model(
        &mut self,
        question: &AskRequest,
        conversation: Option<&TurnContext>,
    ) -> Result<(), ActorProcessingErr> {
        if question.prompt.is_none() && question.before.is_empty() {
            return self.fail("invalid `ask`: missing field `prompt`");
        }
        if let Some(detail) = question_error(
            question,
            &self.arguments.spec.model,
            &*self.arguments.ports.models,
        ) {
            return self.reject_question(detail);
        }
        let AgentStage::Program(running) = &self.stage else {
            return Ok(());
        };
        let form = |lessons: bool| {
            let mut question = AskRequest {
                lessons,
                ..question.clone()
            };
            for objection in running.objections.iter().filter(|_| lessons) {
                // Do not add an objection twice: a Rust agent's context already puts it in the system prompt.
                if !question
                    .system
                    .contains(&format!("{REJECTED_PREFIX}: {objection}"))
                {
                    let gap = if question.system.is_empty() { "" } else { "\n\n" };
                    question.system.extend([gap, &quoted_objection(objection)]);
                }
            }
            let mut request = self.build_request(question, running);
            if let Some(context) = conversation {
                history::prepend(context, &self.arguments.ports.roles, &mut request);
            }
            ProgramRequest::Model(Arc::new(request))
        };
        let wanted = form(question.lessons);
        // The task may have started under another SDK version, and older versions do not request lessons, so
        // also look for the request with `lessons` inverted.
        let other = running.machine.has_unreplayed().then(|| form(!question.lessons));
        let is_recorded = |form: &ProgramRequest| {
            request_blob(form).is_ok_and(|body| running.machine.recorded_body(body.digest()).is_some())
        };
        let other = other.filter(|other| is_recorded(other) && !is_recorded(&wanted));
        self.handle_request(other.unwrap_or(wanted))
    }

    pub(super) fn reject_question(&mut self, detail: String) -> Result<(), ActorProcessingErr> {
        self.warn_of_refusal(&detail)?;
        self.send_rejection(detail)
    }

    /// Adds a warning to the job if `reply` is anthill's own rejection of an invalid request.
    pub(super) fn warn_if_refused(&mut self, reply: &ModelReply) -> Result<(), ActorProcessingErr> {
        match reply.raw.as_ref().and_then(|raw| raw.refusal.as_ref()) {
            Some((_, code)) if code == codes::REQUEST_INVALID.id => self.warn_of_refusal(&reply.text),
            _ => Ok(()),
        }
    }

    /// Adds a warning to the job if `reply` was cut short, because many frameworks return such a text as the answer.
    pub(super) fn warn_if_cut(&mut self, reply: &ModelReply) -> Result<(), ActorProcessingErr> {
        let is_cut = matches!(
            reply.stop,
            StopReason::Length | StopReason::Context | StopReason::Filtered
        );
        // A prompt that is too long is an error, which the program sees.
        if is_cut && !reply.is_too_long() && self.has_warnings() {
            return self.report(AgentEvent::Warning(TaskWarning::ResponseCut));
        }
        Ok(())
    }

    /// Whether the job records warnings. One with the first prompts cannot, and an endpoint call has no reader for them.
    fn has_warnings(&self) -> bool {
        let roles = &self.arguments.ports.roles;
        !roles.is_v1() && roles.bundle().name != CALL_BUNDLE
    }

    /// Adds a job warning for an agent's first refused request, because the program's framework may swallow the error.
    pub(super) fn warn_of_refusal(&mut self, reason: &str) -> Result<(), ActorProcessingErr> {
        let has_warnings = self.has_warnings();
        let AgentStage::Program(running) = &mut self.stage else {
            return Ok(());
        };
        if !has_warnings || std::mem::replace(&mut running.has_refusal, true) {
            return Ok(());
        }
        let warning = TaskWarning::CallRefused(FailureSummary::message(reason));
        self.report(AgentEvent::Warning(warning))
    }

    pub(super) fn send_rejection(&mut self, detail: String) -> Result<(), ActorProcessingErr> {
        let reason = ReasonCode::ContractViolation;
        self.send_to_program(Some(&RuntimeMessage::Rejected(vec![Violation {
            reason,
            detail,
        }])))
    }

    pub(super) fn build_request(&self, mut question: AskRequest, running: &RunningProgram) -> ModelRequest {
        let spec = &self.arguments.spec;
        if question.lessons {
            question.add_lessons(&running.given_lessons.join("\n"));
        }
        let role = self.arguments.origin.role.as_ref();
        let role = role.and_then(|name| self.arguments.ports.roles.get(name));
        let default = role.map(|role| role.spec.settings.or(spec.work.settings()));
        let mut request = request_from_question(question, spec, default.unwrap_or_default(), &running.states);
        if let Some(schema) = request
            .answer_schema
            .as_ref()
            .filter(|_| !self.arguments.ports.roles.is_v1())
        {
            let gap = if request.system.is_empty() { "" } else { "\n\n" };
            request.system.extend([gap, &schema.describe()]);
        }
        request
    }
}

/// Returns the reason why a question cannot be sent to `model`, if any.
pub(super) fn question_error(
    question: &AskRequest,
    model: &ModelName,
    models: &dyn Models,
) -> Option<String> {
    if let Some(tool) = question.tools.iter().find(|tool| !is_tool_name(&tool.name)) {
        let name: String = tool.name.chars().take(80).collect();
        return Some(format!(
            "invalid tool name `{name}`: expected 1 to 64 of `A-Za-z0-9_-`"
        ));
    }
    let passed = question.passed.as_ref()?;
    if json!(passed.fields).to_string().len() > PASSED_BYTES_MAX {
        return Some(format!(
            "the fields that are passed on exceed {PASSED_BYTES_MAX} bytes"
        ));
    }
    let provider = models.provider(model).ok()?;
    let lost = passed.lost(provider.api(model))?;
    Some(format!(
        "`{lost}` cannot be sent to `{model}`, whose API has no such field: remove it"
    ))
}

/// Converts a question into a request to the job's model. `default` supplies the settings that the question leaves unset.
pub(super) fn request_from_question(
    mut question: AskRequest,
    spec: &JobSpec,
    mut default: ModelSettings,
    states: &[(Vec<RequestedCall>, ProviderState)],
) -> ModelRequest {
    let data = json!({ "kind": "question", "question": question.latest_prompt() });
    let hints = RequestHints {
        continues: !question.before.is_empty() || !question.tools.is_empty(),
        // Programs usually make many calls with the same system prompt.
        shared_bytes: Some(0),
        ..RequestHints::default()
    };
    if question.prompt.is_some() || !question.images.is_empty() {
        let text = question.prompt.unwrap_or_default();
        let images = question.images;
        question.before.push(HistoryMessage::Shown { text, images });
    }
    // A tool choice that the role forces would otherwise apply in every turn of the program's loop.
    default.tool_choice.take_if(|_| !question.tools.is_empty());
    let settings = ModelSettings {
        reasoning_effort: question.reasoning_effort,
        temperature: question.temperature,
        tool_choice: question.tool_choice,
        passed: question.passed,
    };
    let tools = question.tools.into_iter().map(|tool| ToolSpec {
        name: tool.name,
        description: tool.description,
        schema: Arc::new(tool.args),
        effect: EffectClass::Read,
    });
    let limit = spec.work.answer_tokens_max;
    ModelRequest {
        model: spec.model.clone(),
        system: question.system,
        messages: history_to_messages(question.before, states),
        tools: tools.collect(),
        answer_schema: question.schema.map(|schema| AnswerSchema {
            name: "answer".to_owned(),
            schema: Arc::new(schema),
        }),
        answer_tokens_max: question
            .answer_tokens_max
            .map_or(limit, |own| own.clamp(1, limit)),
        data,
        settings: settings.or(default),
        raw: None,
        hints,
    }
}

/// Converts a program's turns to messages. Provider state is sent verbatim, so it is taken only from the
/// runtime's record (`states`), never from the program.
fn history_to_messages(
    turns: Vec<HistoryMessage>,
    states: &[(Vec<RequestedCall>, ProviderState)],
) -> Vec<Message> {
    let mut names = BTreeMap::new();
    let message = |turn: HistoryMessage| {
        let mut known = None;
        if let HistoryMessage::Called { calls, .. } = &turn {
            names.extend(calls.iter().map(|call| (call.id.clone(), call.name.clone())));
            known = states.iter().rfind(|(known, _)| known == calls);
        }
        let mut message = Message::from(turn);
        match &mut message {
            Message::User { images, .. } => {
                *images = std::mem::take(images).into_iter().map(normalize_image).collect();
            }
            Message::Assistant { state, .. } => *state = known.map(|(_, state)| state.clone()),
            Message::Tool { call, tool, .. } => *tool = names.get(call).cloned().unwrap_or_default(),
        }
        message
    };
    turns.into_iter().map(message).collect()
}

/// Strips a `data:` prefix and the line breaks that the `base64` command adds, because providers reject them.
fn normalize_image(mut image: Image) -> Image {
    if let Some((_, data)) = image.data.split_once(";base64,") {
        image.data = data.to_owned();
    }
    image.data.retain(|letter| !letter.is_ascii_whitespace());
    image
}
