//! Requests in the Chat Completions protocol.

use anthill_contracts::ports::model::ModelApi;

use super::{Choice, Item, Part, Prompt, Role, ToolUse, inline, is_text, no_equivalent, text_of};
use crate::json::{Object, Read, object, raw, typed};

pub(super) fn read(prompt: &mut Prompt, body: &mut Object) -> Read<()> {
    for message in body.need::<Vec<Object>>("messages")? {
        read_message(prompt, message)?;
    }
    for mut tool in body.take::<Vec<Object>>("tools")?.unwrap_or_default() {
        match tool.text("type").as_str() {
            "function" => prompt.tool(tool.need("function")?, "parameters", false)?,
            "custom" => {
                let mut custom: Object = tool.need("custom")?;
                if let Some(grammar) = custom.take::<Object>("format.grammar")? {
                    custom.set("format", &grammar.with("type", "grammar"));
                }
                prompt.tool(custom, "format", true)?;
            }
            kind => prompt.foreign.push(format!("tools: {kind}")),
        }
        prompt.ignore_rest(&tool);
    }
    match body.remove("tool_choice") {
        Some(mode) if mode.get().starts_with('"') => {
            prompt.choice = Some(Choice::Mode(typed("tool_choice", mode.get())?));
        }
        Some(named) => {
            let named = Object::of(named.get());
            match named.text("type").as_str() {
                kind @ ("function" | "custom") => {
                    prompt.choice = Some(Choice::Named(named.object(kind).need("name")?));
                }
                kind => prompt.foreign.push(format!("tool_choice: {kind}")),
            }
        }
        None => {}
    }
    match body.take::<Object>("response_format")? {
        Some(format) => prompt
            .set_format(object! { "type" => format.text("type") }.overlaid(&format.object("json_schema"))),
        None => Ok(()),
    }
}

fn read_message(prompt: &mut Prompt, mut message: Object) -> Read<()> {
    let foreign = ["audio", "function_call"]
        .into_iter()
        .filter(|name| message.get(name).is_some());
    prompt.foreign.extend(foreign.map(str::to_owned));
    let mut parts = prompt.content(message.remove("content"), read_part)?;
    parts.extend(message.take("refusal")?.map(Part::Text));
    if message.text("role") == "tool" {
        message.remove("role");
        // This field only repeats the name of the call.
        message.remove("name");
        prompt
            .items
            .push(Item::Result(message.need("tool_call_id")?, parts));
    } else {
        prompt.message(Role::read(&mut message)?, parts);
    }
    for mut call in message.take::<Vec<Object>>("tool_calls")?.unwrap_or_default() {
        let is_custom = call.text("type") == "custom";
        let [kind, field] = if is_custom {
            ["custom", "input"]
        } else {
            ["function", "arguments"]
        };
        let mut inner: Object = call.need(kind)?;
        prompt.items.push(Item::Call(ToolUse {
            id: call.need("id")?,
            name: inner.need("name")?,
            arguments: inner.need(field)?,
            is_custom,
        }));
        prompt.ignore_rest(&call);
    }
    prompt.ignore_rest(&message);
    Ok(())
}

fn read_part(kind: &str, part: &mut Object) -> Read<Option<Part>> {
    Ok(Some(match kind {
        "text" | "refusal" => Part::Text(part.need(kind)?),
        "image_url" if part.text("image_url").is_empty() => {
            Part::Image(part.need("image_url.url")?, part.take("image_url.detail")?)
        }
        "image_url" => Part::Image(part.need("image_url")?, None),
        "file" => match part.take("file.file_data")? {
            Some(data) => Part::File(data, part.take("file.filename")?),
            None => return Ok(None),
        },
        _ => return Ok(None),
    }))
}

pub(super) fn write(prompt: &Prompt) -> Read<Object> {
    let (system, items) = prompt.opening();
    let mut messages = Vec::new();
    if !system.is_empty() {
        messages.push(object! { "role" => "system", "content" => system });
    }
    for item in items {
        // Merge the items of one assistant turn into one message.
        let turn = messages.pop_if(|last: &mut Object| {
            matches!(item, Item::Call(_) | Item::Message(Role::Assistant, _))
                && last.text("role") == "assistant"
                && (matches!(item, Item::Call(_)) || last.get("tool_calls").is_some())
        });
        let turn = turn.unwrap_or_else(|| object! { "role" => "assistant", "content" => "" });
        messages.push(match item {
            Item::Call(call) => {
                let calls = [turn.list("tool_calls"), vec![call.in_chat()]].concat();
                turn.with("tool_calls", &calls)
            }
            Item::Message(Role::Assistant, parts) => {
                let text = turn.text("content") + &text_of(parts, "\n");
                turn.with("content", &text)
            }
            Item::Message(role, parts) => {
                let content = match parts.as_slice() {
                    [Part::Text(text)] => raw(text),
                    _ => raw(&parts.iter().map(write_part).collect::<Read<Vec<_>>>()?),
                };
                object! { "role" => role.name(), "content" => content }
            }
            Item::Result(id, parts) if is_text(parts) => {
                object! { "role" => "tool", "tool_call_id" => id, "content" => text_of(parts, "\n") }
            }
            Item::Result(..) => {
                return Err(no_equivalent(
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
        let mut format = Object::of(tool.schema.as_ref().map_or("", |format| format.get()));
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
            Choice::Mode(mode) => raw(mode),
            Choice::Named(name) => {
                let kind = if prompt.is_custom(name) {
                    "custom"
                } else {
                    "function"
                };
                raw(&object! { "type" => kind, kind => object! { "name" => name } })
            }
        });
    let format = prompt.format.clone().map(|mut format| {
        let kind = format.remove("type");
        let schema = format.get("schema").is_some().then_some(format);
        object! { "type" => kind, "json_schema" => schema }.without_nulls()
    });
    Ok(object! { "messages" => messages, "tools" => tools, "tool_choice" => choice, "response_format" => format }.without_nulls())
}

fn write_part(part: &Part) -> Read<Object> {
    Ok(match part {
        Part::Text(text) => object! { "type" => "text", "text" => text },
        Part::Image(url, detail) => {
            object! { "type" => "image_url", "image_url" => object! { "url" => url, "detail" => detail }.without_nulls() }
        }
        Part::File(url, _) if inline(url).is_none() => return Err(no_equivalent("file_url", ModelApi::Chat)),
        Part::File(url, name) => {
            let file = object! { "file_data" => url, "filename" => name.as_deref().unwrap_or("document") };
            object! { "type" => "file", "file" => file }
        }
    })
}
