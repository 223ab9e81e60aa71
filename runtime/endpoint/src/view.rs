//! Converts a client's request into an `AskRequest`, the typed form that programs use to call a model.
//!
//! The conversion loses the order of parts and the exact text of numbers. It is used for transcripts and for
//! providers without an HTTP protocol. It is also needed to replay journals up to format 11, which recorded
//! endpoint calls in this form.

use anthill_contracts::job::protocol::{AskRequest, BeginTool, HistoryMessage, RequestedCall};
use anthill_contracts::ports::model::{
    Image, Message, ModelApi, ModelRequest, PassedFields, RawRequest, ToolChoice,
};
use serde_json::{Value, json};

use crate::json::{Object, ParseResult, is_empty, parse_field};
use crate::prompt::{
    MessageRole, Prompt, PromptContent, PromptItem, PromptToolChoice, join_text, split_data_url,
};
use crate::references::parse_arguments;
use crate::request::body;
use crate::survey::is_default;

/// Converts a request to an `AskRequest`, and also returns the name of a feature that was lost in the
/// conversion, if any.
pub fn to_ask_request(request: &RawRequest) -> ParseResult<(AskRequest, Option<String>)> {
    if request.api == ModelApi::Embeddings {
        return Err("this model has no embeddings".to_owned());
    }
    let prompt = Prompt::read(request.api, body(request)?)?;
    let mut question = AskRequest::default();
    let mut lost = None;
    for item in &prompt.items {
        add_item(&mut question, item, &mut lost);
    }
    let mut passed = PassedFields::default();
    for tool in &prompt.tools {
        passed
            .strict
            .extend((tool.strict == Some(true)).then(|| tool.name.clone()));
        let args = tool
            .schema
            .as_ref()
            .map(|schema| parse_field("parameters", schema.get()));
        question.tools.push(BeginTool {
            name: tool.name.clone(),
            description: tool.description.clone().unwrap_or_default(),
            args: args
                .transpose()?
                .unwrap_or_else(|| json!({ "type": "object", "properties": {} })),
        });
    }
    question.tool_choice = prompt.choice.as_ref().map(|choice| match choice {
        PromptToolChoice::Mode(mode) => mode.clone().into(),
        PromptToolChoice::Named(name) => ToolChoice::Named(name.clone()),
    });
    question.temperature = parse_field("temperature", prompt.setting("temperature").unwrap_or("null"))?;
    question.reasoning_effort = parse_field(
        "reasoning_effort",
        prompt.setting("reasoning_effort").unwrap_or("null"),
    )?;
    question.schema = prompt.format.as_ref().and_then(|format| format.read("schema"));
    let mut fields = Object::parse(&request.fields);
    let json_mode = prompt.format.is_some() && question.schema.is_none();
    for path in ["response_format", "text.format"] {
        if fields.remove(path).is_some() && json_mode {
            fields.set_at(path, &json!({ "type": "json_object" }));
        }
    }
    for (name, value) in fields.fields() {
        if request.api.passes(name) && !is_empty(value) && !is_default(name, value.get()) {
            passed
                .fields
                .insert(name.to_owned(), parse_field::<Value>(name, value.get())?);
        }
    }
    let lost = lost.or_else(|| prompt.foreign.first().or(passed.fields.keys().next()).cloned());
    question.passed = (passed != PassedFields::default()).then(|| Box::new(passed));
    Ok((question, lost))
}

fn add_item(question: &mut AskRequest, item: &PromptItem, lost: &mut Option<String>) {
    let turns = &mut question.before;
    match item {
        PromptItem::Message(MessageRole::System, parts) => {
            let gap = if question.system.is_empty() { "" } else { "\n\n" };
            question.system.extend([gap, &join_text(parts, "\n")]);
        }
        PromptItem::Message(MessageRole::User, parts) => {
            let text = join_text(parts, "\n");
            let images = collect_images(parts, lost);
            turns.push(if images.is_empty() {
                HistoryMessage::Asked(text)
            } else {
                HistoryMessage::Shown { text, images }
            });
        }
        PromptItem::Message(MessageRole::Assistant, parts) => match turns.last_mut() {
            Some(HistoryMessage::Called { text, .. }) => text.push_str(&join_text(parts, "\n")),
            _ => turns.push(HistoryMessage::Replied(join_text(parts, "\n"))),
        },
        PromptItem::Call(call) => {
            let (text, mut calls) = match turns
                .pop_if(|last| matches!(last, HistoryMessage::Replied(_) | HistoryMessage::Called { .. }))
            {
                Some(HistoryMessage::Replied(text)) => (text, Vec::new()),
                Some(HistoryMessage::Called { text, calls, .. }) => (text, calls),
                _ => (String::new(), Vec::new()),
            };
            calls.push(RequestedCall {
                id: call.id.clone(),
                name: call.name.clone(),
                args: parse_arguments(&call.arguments),
            });
            turns.push(HistoryMessage::Called {
                text,
                calls,
                state: None,
            });
        }
        PromptItem::Result(id, parts) => {
            if !collect_images(parts, lost).is_empty() {
                *lost = Some("image".to_owned());
            }
            turns.push(HistoryMessage::Returned {
                id: id.clone(),
                text: join_text(parts, "\n"),
            });
        }
    }
}

fn collect_images(parts: &[PromptContent], lost: &mut Option<String>) -> Vec<Image> {
    let image = |url: &str| {
        let (kind, data) = split_data_url(url)?;
        Some(Image {
            media_type: serde_json::from_value(kind.into()).ok()?,
            data: data.to_owned(),
        })
    };
    let mut images = Vec::new();
    for part in parts {
        match part {
            PromptContent::Text(_) => {}
            PromptContent::Image(url, _) => match image(url) {
                Some(image) => images.push(image),
                None => *lost = Some("image_url".to_owned()),
            },
            PromptContent::File(..) => *lost = Some("file".to_owned()),
        }
    }
    images
}

/// Fills in the system prompt and messages of a recorded endpoint call from its raw request, so that people can read it.
pub fn make_readable(request: &mut ModelRequest) {
    let Some(raw) = &request.raw else { return };
    match to_ask_request(raw) {
        Ok((question, _)) => {
            request.system = question.system;
            request.messages = question.before.into_iter().map(Message::from).collect();
        }
        Err(_) => request.messages = raw.items.iter().chain([&raw.fields]).map(Message::user).collect(),
    }
}
