//! Requests in the Chat Completions protocol.

use anthill_contracts::ports::model::ModelApi;

use super::{
    MessageRole, Prompt, PromptContent, PromptItem, PromptToolChoice, ToolUse, is_text, join_text,
    no_equivalent_error, split_data_url,
};
use crate::json::{Object, ParseResult, object, parse_field, to_raw};

pub(super) fn read(prompt: &mut Prompt, body: &mut Object) -> ParseResult<()> {
    for message in body.take_required::<Vec<Object>>("messages")? {
        read_message(prompt, message)?;
    }
    for mut tool in body.take::<Vec<Object>>("tools")?.unwrap_or_default() {
        match tool.text("type").as_str() {
            "function" => prompt.add_tool(tool.take_required("function")?, "parameters", false)?,
            "custom" => {
                let mut custom: Object = tool.take_required("custom")?;
                if let Some(grammar) = custom.take::<Object>("format.grammar")? {
                    custom.set("format", &grammar.with("type", "grammar"));
                }
                prompt.add_tool(custom, "format", true)?;
            }
            kind => prompt.foreign.push(format!("tools: {kind}")),
        }
        prompt.ignore_rest(&tool);
    }
    match body.remove("tool_choice") {
        Some(mode) if mode.get().starts_with('"') => {
            prompt.choice = Some(PromptToolChoice::Mode(parse_field("tool_choice", mode.get())?));
        }
        Some(named) => {
            let named = Object::parse(named.get());
            match named.text("type").as_str() {
                kind @ ("function" | "custom") => {
                    prompt.choice = Some(PromptToolChoice::Named(named.object(kind).take_required("name")?));
                }
                kind => prompt.foreign.push(format!("tool_choice: {kind}")),
            }
        }
        None => {}
    }
    match body.take::<Object>("response_format")? {
        Some(format) => prompt.set_format(
            object! { "type" => format.text("type") }.with_overrides(&format.object("json_schema")),
        ),
        None => Ok(()),
    }
}

fn read_message(prompt: &mut Prompt, mut message: Object) -> ParseResult<()> {
    let foreign = ["audio", "function_call"]
        .into_iter()
        .filter(|name| message.get(name).is_some());
    prompt.foreign.extend(foreign.map(str::to_owned));
    let mut parts = prompt.read_content(message.remove("content"), read_part)?;
    parts.extend(message.take("refusal")?.map(PromptContent::Text));
    if message.text("role") == "tool" {
        message.remove("role");
        // This field only repeats the name of the called tool.
        message.remove("name");
        prompt
            .items
            .push(PromptItem::Result(message.take_required("tool_call_id")?, parts));
    } else {
        prompt.add_message(MessageRole::read(&mut message)?, parts);
    }
    for mut call in message.take::<Vec<Object>>("tool_calls")?.unwrap_or_default() {
        let is_custom = call.text("type") == "custom";
        let [kind, field] = if is_custom {
            ["custom", "input"]
        } else {
            ["function", "arguments"]
        };
        let mut inner: Object = call.take_required(kind)?;
        prompt.items.push(PromptItem::Call(ToolUse {
            id: call.take_required("id")?,
            name: inner.take_required("name")?,
            arguments: inner.take_required(field)?,
            is_custom,
        }));
        prompt.ignore_rest(&call);
    }
    prompt.ignore_rest(&message);
    Ok(())
}

fn read_part(kind: &str, part: &mut Object) -> ParseResult<Option<PromptContent>> {
    Ok(Some(match kind {
        "text" | "refusal" => PromptContent::Text(part.take_required(kind)?),
        "image_url" if part.text("image_url").is_empty() => PromptContent::Image(
            part.take_required("image_url.url")?,
            part.take("image_url.detail")?,
        ),
        "image_url" => PromptContent::Image(part.take_required("image_url")?, None),
        "file" => match part.take("file.file_data")? {
            Some(data) => PromptContent::File(data, part.take("file.filename")?),
            None => return Ok(None),
        },
        _ => return Ok(None),
    }))
}

pub(super) fn write(prompt: &Prompt) -> ParseResult<Object> {
    let (system, items) = prompt.split_instructions();
    let mut messages = Vec::new();
    if !system.is_empty() {
        messages.push(object! { "role" => "system", "content" => system });
    }
    for item in items {
        // Merge the items of one assistant turn into one message.
        let turn = messages.pop_if(|last: &mut Object| {
            matches!(
                item,
                PromptItem::Call(_) | PromptItem::Message(MessageRole::Assistant, _)
            ) && last.text("role") == "assistant"
                && (matches!(item, PromptItem::Call(_)) || last.get("tool_calls").is_some())
        });
        let turn = turn.unwrap_or_else(|| object! { "role" => "assistant", "content" => "" });
        messages.push(match item {
            PromptItem::Call(call) => {
                let calls = [turn.list("tool_calls"), vec![call.to_chat()]].concat();
                turn.with("tool_calls", &calls)
            }
            PromptItem::Message(MessageRole::Assistant, parts) => {
                let text = turn.text("content") + &join_text(parts, "\n");
                turn.with("content", &text)
            }
            PromptItem::Message(role, parts) => {
                let content = match parts.as_slice() {
                    [PromptContent::Text(text)] => to_raw(text),
                    _ => to_raw(&parts.iter().map(write_part).collect::<ParseResult<Vec<_>>>()?),
                };
                object! { "role" => role.name(), "content" => content }
            }
            PromptItem::Result(id, parts) if is_text(parts) => {
                object! { "role" => "tool", "tool_call_id" => id, "content" => join_text(parts, "\n") }
            }
            PromptItem::Result(..) => {
                return Err(no_equivalent_error(
                    "an image or a file in a tool's result",
                    ModelApi::Chat,
                ));
            }
        });
    }
    let tools = prompt.tools.iter().map(|tool| {
        let mut inner = object! { "name" => tool.name, "description" => tool.description };
        if !tool.is_custom {
            let function = inner
                .with("parameters", &tool.schema)
                .with("strict", &tool.strict);
            return object! { "type" => "function", "function" => function.without_nulls() };
        }
        let mut format = Object::parse(tool.schema.as_ref().map_or("", |format| format.get()));
        if format.text("type") == "grammar" {
            format.remove("type");
            inner.set("format", &object! { "type" => "grammar", "grammar" => format });
        }
        object! { "type" => "custom", "custom" => inner.without_nulls() }
    });
    let tools = Some(tools.collect::<Vec<_>>()).filter(|tools| !tools.is_empty());
    let choice = prompt
        .choice
        .as_ref()
        .filter(|_| tools.is_some())
        .map(|choice| match choice {
            PromptToolChoice::Mode(mode) => to_raw(mode),
            PromptToolChoice::Named(name) => {
                let kind = if prompt.is_custom_tool(name) {
                    "custom"
                } else {
                    "function"
                };
                to_raw(&object! { "type" => kind, kind => object! { "name" => name } })
            }
        });
    let format = prompt.format.clone().map(|mut format| {
        let kind = format.remove("type");
        let schema = format.get("schema").is_some().then_some(format);
        object! { "type" => kind, "json_schema" => schema }.without_nulls()
    });
    Ok(object! { "messages" => messages, "tools" => tools, "tool_choice" => choice, "response_format" => format }.without_nulls())
}

fn write_part(content: &PromptContent) -> ParseResult<Object> {
    Ok(match content {
        PromptContent::Text(text) => object! { "type" => "text", "text" => text },
        PromptContent::Image(url, detail) => {
            object! { "type" => "image_url", "image_url" => object! { "url" => url, "detail" => detail }.without_nulls() }
        }
        PromptContent::File(url, _) if split_data_url(url).is_none() => {
            return Err(no_equivalent_error("file_url", ModelApi::Chat));
        }
        PromptContent::File(url, name) => {
            let file = object! { "file_data" => url, "filename" => name.as_deref().unwrap_or("document") };
            object! { "type" => "file", "file" => file }
        }
    })
}
