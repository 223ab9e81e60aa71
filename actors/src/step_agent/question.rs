//! A program's `ask`, as a request to the model of its task.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::id::ModelName;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::protocol::{Answer, Earlier, Question, RequestedCall};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::gateway::CALL_BUNDLE;
use anthill_contracts::ports::model::{
    AnswerSchema, Image, Message, ModelRequest, ModelSettings, ProviderState, RequestHints,
};
use anthill_contracts::ports::tool::{EffectClass, ToolCall, ToolSpec, is_tool_name};
use ractor::ActorProcessingErr;
use serde_json::json;

use super::state::{AgentState, Running, Stage};
use crate::program_loop::Wanted;

/// Maximum size of the fields that are passed on, which the worst case of a request does not count.
const PASSED_BYTES_MAX: usize = 4096;

impl AgentState {
    pub(super) fn on_question(&mut self, question: Question) -> Result<(), ActorProcessingErr> {
        if self.arguments.spec.model == ModelName::default() {
            return self.fail(
                "it requests a model call, but the job has no language model: set `model` or `--model`",
            );
        }
        if question.prompt.is_none() && question.before.is_empty() {
            return self.fail("invalid `ask`: missing field `prompt`");
        }
        if let Some(detail) = self.flaw_of(&question) {
            let reason = ReasonCode::ContractViolation;
            return self.tell(Some(&Answer::Rejected(vec![Violation { reason, detail }])));
        }
        let Stage::Running(running) = &self.stage else {
            return Ok(());
        };
        self.want(Wanted::Model(Arc::new(self.request(question, running))))
    }

    fn flaw_of(&self, question: &Question) -> Option<String> {
        if let Some(tool) = question.tools.iter().find(|tool| !is_tool_name(&tool.name)) {
            let name: String = tool.name.chars().take(80).collect();
            return Some(format!(
                "invalid tool name `{name}`: expected 1 to 64 of `A-Za-z0-9_-`"
            ));
        }
        let (passed, model) = (question.passed.as_ref()?, &self.arguments.spec.model);
        if json!(passed.fields).to_string().len() > PASSED_BYTES_MAX {
            return Some(format!(
                "the fields that are passed on exceed {PASSED_BYTES_MAX} bytes"
            ));
        }
        let provider = self.arguments.ports.models.provider(model).ok()?;
        let lost = passed.lost(provider.api(model))?;
        Some(format!(
            "`{lost}` cannot be sent to `{model}`, whose API has no such field: remove it"
        ))
    }

    fn request(&self, mut question: Question, running: &Running) -> ModelRequest {
        let spec = &self.arguments.spec;
        let data = json!({ "kind": "question", "question": question.latest_prompt() });
        let hints = RequestHints {
            continues: !question.before.is_empty() || !question.tools.is_empty(),
            // Programs usually ask many questions with one system prompt.
            shared_bytes: Some(0),
            ..RequestHints::default()
        };
        if question.lessons {
            question.add_lessons(&running.told_lessons.join("\n"));
        }
        if question.prompt.is_some() || !question.images.is_empty() {
            let (text, images) = (question.prompt.unwrap_or_default(), question.images);
            question.before.push(Earlier::Shown { text, images });
        }
        let role = self.arguments.origin.role.as_ref();
        let role = role.and_then(|name| self.arguments.ports.roles.get(name));
        let mut usual = role
            .map(|role| role.spec.settings.or(spec.work.settings()))
            .unwrap_or_default();
        // A call that the role forces would be forced in every turn of the program's loop.
        usual.tool_choice.take_if(|_| !question.tools.is_empty());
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
            messages: messages(
                question.before,
                &running.states,
                self.arguments.ports.roles.bundle().name == CALL_BUNDLE,
            ),
            tools: tools.collect(),
            answer_schema: question.schema.map(|schema| AnswerSchema {
                name: "answer".to_owned(),
                schema: Arc::new(schema),
            }),
            answer_tokens_max: question
                .answer_tokens_max
                .map_or(limit, |own| own.clamp(1, limit)),
            data,
            settings: settings.or(usual),
            hints,
        }
    }
}

/// A provider receives state verbatim, so that of a turn counts only if the daemon itself has supplied it.
fn messages(
    turns: Vec<Earlier>,
    states: &[(Vec<RequestedCall>, ProviderState)],
    trusts_state: bool,
) -> Vec<Message> {
    let mut names = BTreeMap::new();
    let message = |turn| match turn {
        Earlier::Asked(text) => Message::user(text),
        Earlier::Shown { text, images } => Message::User {
            text,
            images: images.into_iter().map(bare).collect(),
        },
        Earlier::Replied(text) => Message::Assistant {
            text,
            tool_calls: Vec::new(),
            state: None,
        },
        Earlier::Called { text, calls, state } => {
            names.extend(calls.iter().map(|call| (call.id.clone(), call.name.clone())));
            let known = states.iter().rfind(|(known, _)| *known == calls);
            Message::Assistant {
                text,
                state: known
                    .map(|(_, state)| state.clone())
                    .or(state.filter(|_| trusts_state)),
                tool_calls: calls.into_iter().map(ToolCall::from).collect(),
            }
        }
        Earlier::Returned { id, text } => Message::Tool {
            tool: names.get(&id).cloned().unwrap_or_default(),
            call: id,
            text,
        },
    };
    turns.into_iter().map(message).collect()
}

/// Returns an image without a `data:` prefix, and without the line breaks of the `base64` command, which providers reject.
fn bare(mut image: Image) -> Image {
    if let Some((_, data)) = image.data.split_once(";base64,") {
        image.data = data.to_owned();
    }
    image.data.retain(|letter| !letter.is_ascii_whitespace());
    image
}
