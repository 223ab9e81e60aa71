//! Converts a client's request into the typed form in which programs call a model.
//!
//! This form loses the order of parts and the text of numbers. It is used for transcripts, for providers without a
//! protocol, and to replay journals up to format 11, which recorded endpoint calls in it.

use anthill_contracts::job::protocol::{BeginTool, Earlier, Question, RequestedCall};
use anthill_contracts::ports::model::{
    Image, Message, ModelApi, ModelRequest, PassedFields, RawRequest, ToolChoice,
};
use serde_json::{Value, json};

use crate::json::{Object, Read, is_empty, typed};
use crate::prompt::{Choice, Item, Part, Prompt, Role, inline, text_of};
use crate::references::arguments_of;
use crate::request::body;
use crate::survey::is_default;

/// Converts a request to a `Question`, and also returns the name of a feature that was lost in the conversion, if any.
pub fn question_of(request: &RawRequest) -> Read<(Question, Option<String>)> {
    if request.api == ModelApi::Embeddings {
        return Err("this model has no embeddings".to_owned());
    }
    let prompt = Prompt::read(request.api, body(request)?)?;
    let mut question = Question::default();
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
            .map(|schema| typed("parameters", schema.get()));
        question.tools.push(BeginTool {
            name: tool.name.clone(),
            description: tool.description.clone().unwrap_or_default(),
            args: args
                .transpose()?
                .unwrap_or_else(|| json!({ "type": "object", "properties": {} })),
        });
    }
    question.tool_choice = prompt.choice.as_ref().map(|choice| match choice {
        Choice::Mode(mode) => mode.clone().into(),
        Choice::Named(name) => ToolChoice::Named(name.clone()),
    });
    question.temperature = typed("temperature", prompt.setting("temperature").unwrap_or("null"))?;
    question.reasoning_effort = typed(
        "reasoning_effort",
        prompt.setting("reasoning_effort").unwrap_or("null"),
    )?;
    question.schema = prompt.format.as_ref().and_then(|format| format.read("schema"));
    let mut fields = Object::of(&request.fields);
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
                .insert(name.to_owned(), typed::<Value>(name, value.get())?);
        }
    }
    let lost = lost.or_else(|| prompt.foreign.first().or(passed.fields.keys().next()).cloned());
    question.passed = (passed != PassedFields::default()).then(|| Box::new(passed));
    Ok((question, lost))
}

fn add_item(question: &mut Question, item: &Item, lost: &mut Option<String>) {
    let turns = &mut question.before;
    match item {
        Item::Message(Role::System, parts) => {
            let gap = if question.system.is_empty() { "" } else { "\n\n" };
            question.system.extend([gap, &text_of(parts, "\n")]);
        }
        Item::Message(Role::User, parts) => {
            let text = text_of(parts, "\n");
            let images = images_of(parts, lost);
            turns.push(if images.is_empty() {
                Earlier::Asked(text)
            } else {
                Earlier::Shown { text, images }
            });
        }
        Item::Message(Role::Assistant, parts) => match turns.last_mut() {
            Some(Earlier::Called { text, .. }) => text.push_str(&text_of(parts, "\n")),
            _ => turns.push(Earlier::Replied(text_of(parts, "\n"))),
        },
        Item::Call(call) => {
            let (text, mut calls) =
                match turns.pop_if(|last| matches!(last, Earlier::Replied(_) | Earlier::Called { .. })) {
                    Some(Earlier::Replied(text)) => (text, Vec::new()),
                    Some(Earlier::Called { text, calls, .. }) => (text, calls),
                    _ => (String::new(), Vec::new()),
                };
            calls.push(RequestedCall {
                id: call.id.clone(),
                name: call.name.clone(),
                args: arguments_of(&call.arguments),
            });
            turns.push(Earlier::Called {
                text,
                calls,
                state: None,
            });
        }
        Item::Result(id, parts) => {
            if !images_of(parts, lost).is_empty() {
                *lost = Some("image".to_owned());
            }
            turns.push(Earlier::Returned {
                id: id.clone(),
                text: text_of(parts, "\n"),
            });
        }
    }
}

fn images_of(parts: &[Part], lost: &mut Option<String>) -> Vec<Image> {
    let image = |url: &str| {
        let (kind, data) = inline(url)?;
        Some(Image {
            media_type: serde_json::from_value(kind.into()).ok()?,
            data: data.to_owned(),
        })
    };
    let mut images = Vec::new();
    for part in parts {
        match part {
            Part::Text(_) => {}
            Part::Image(url, _) => match image(url) {
                Some(image) => images.push(image),
                None => *lost = Some("image_url".to_owned()),
            },
            Part::File(..) => *lost = Some("file".to_owned()),
        }
    }
    images
}

/// Fills in the system prompt and the messages of a recorded call of the endpoint, for people to read.
pub fn make_readable(request: &mut ModelRequest) {
    let Some(raw) = &request.raw else { return };
    match question_of(raw) {
        Ok((question, _)) => {
            request.system = question.system;
            request.messages = question.before.into_iter().map(Message::from).collect();
        }
        Err(_) => request.messages = raw.items.iter().chain([&raw.fields]).map(Message::user).collect(),
    }
}
