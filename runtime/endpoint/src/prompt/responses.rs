//! Requests in the Responses protocol.

use std::collections::BTreeSet;

use super::{
    MessageRole, Prompt, PromptContent, PromptItem, PromptToolChoice, ToolUse, is_text, join_text,
    split_data_url,
};
use crate::json::{Object, ParseResult, object, parse_field, to_raw};
use crate::responses_tools;

pub(super) fn read(prompt: &mut Prompt, body: &mut Object) -> ParseResult<()> {
    if let Some(text) = body
        .take::<String>("instructions")?
        .filter(|text| !text.is_empty())
    {
        prompt.add_message(MessageRole::System, vec![PromptContent::Text(text)]);
    }
    if body
        .get("input")
        .is_some_and(|input| input.get().starts_with('"'))
    {
        prompt.add_message(
            MessageRole::User,
            vec![PromptContent::Text(body.take_required("input")?)],
        );
    }
    let mut tools = responses_tools::flatten(body.take("tools")?.unwrap_or_default());
    for mut item in body.take::<Vec<Object>>("input")?.unwrap_or_default() {
        if !responses_tools::TOOL_ITEMS.contains(&item.text("type").as_str()) {
            read_item(prompt, item)?;
            continue;
        }
        let mut added = responses_tools::flatten(item.take("tools")?.unwrap_or_default());
        if let Some(id) = item.take("call_id")? {
            let names: Vec<String> = added.iter().map(|tool| tool.text("name")).collect();
            let text = format!("Tools found: [{}]", names.join(", "));
            prompt
                .items
                .push(PromptItem::Result(id, vec![PromptContent::Text(text)]));
        }
        added.retain(|tool| tools.iter().all(|known| known.text("name") != tool.text("name")));
        tools.extend(added);
    }
    for tool in tools {
        match tool.text("type").as_str() {
            "function" => prompt.add_tool(tool, "parameters", false)?,
            "custom" => prompt.add_tool(tool, "format", true)?,
            kind => prompt.foreign.push(format!("tools: {kind}")),
        }
    }
    match body.remove("tool_choice") {
        Some(mode) if mode.get().starts_with('"') => {
            prompt.choice = Some(PromptToolChoice::Mode(parse_field("tool_choice", mode.get())?));
        }
        Some(named) => {
            let mut named = Object::parse(named.get());
            match named.text("type").as_str() {
                "function" | "custom" => {
                    prompt.choice = Some(PromptToolChoice::Named(named.take_required("name")?));
                }
                kind => prompt.foreign.push(format!("tool_choice: {kind}")),
            }
        }
        None => {}
    }
    body.take("text.format")?
        .map_or(Ok(()), |format| prompt.set_format(format))
}

fn read_item(prompt: &mut Prompt, mut item: Object) -> ParseResult<()> {
    match item.text("type").as_str() {
        "" | "message" => {
            let parts = prompt.read_content(item.remove("content"), read_part)?;
            prompt.add_message(MessageRole::read(&mut item)?, parts);
        }
        kind @ ("function_call" | "custom_tool_call") => {
            let is_custom = kind == "custom_tool_call";
            let namespace: String = item.take("namespace")?.unwrap_or_default();
            prompt.items.push(PromptItem::Call(ToolUse {
                id: item.take_required("call_id")?,
                name: responses_tools::qualified_name(&namespace, &item.take_required::<String>("name")?),
                arguments: item.take_required(if is_custom { "input" } else { "arguments" })?,
                is_custom,
            }));
        }
        "tool_search_call" if item.take::<String>("execution")?.as_deref() == Some("client") => {
            prompt.items.push(PromptItem::Call(ToolUse {
                id: item.take_required("call_id")?,
                name: responses_tools::TOOL_SEARCH.to_owned(),
                arguments: item.take_required::<Object>("arguments")?.to_string(),
                is_custom: false,
            }));
        }
        "function_call_output" | "custom_tool_call_output" => {
            let parts = prompt.read_content(item.remove("output"), read_part)?;
            prompt
                .items
                .push(PromptItem::Result(item.take_required("call_id")?, parts));
        }
        "reasoning" => item = object! { "reasoning" => true },
        kind => prompt.foreign.push(kind.to_owned()),
    }
    prompt.ignore_rest(&item);
    Ok(())
}

fn read_part(kind: &str, part: &mut Object) -> ParseResult<Option<PromptContent>> {
    Ok(match kind {
        "input_text" | "output_text" | "text" => Some(PromptContent::Text(part.take_required("text")?)),
        "refusal" => Some(PromptContent::Text(part.take_required("refusal")?)),
        "input_image" => {
            let detail = part.take("detail")?;
            part.take("image_url")?
                .map(|url| PromptContent::Image(url, detail))
        }
        "input_file" => {
            let name = part.take("filename")?;
            part.take("file_data")?
                .or(part.take("file_url")?)
                .map(|url| PromptContent::File(url, name))
        }
        _ => None,
    })
}

pub(super) fn write(prompt: &Prompt) -> Object {
    let (system, items) = prompt.split_instructions();
    let list = |parts: &[PromptContent]| to_raw(&parts.iter().map(write_part).collect::<Vec<_>>());
    let mut custom_calls = BTreeSet::new();
    let input = items.iter().filter_map(|item| {
        Some(match item {
            PromptItem::Message(MessageRole::Assistant, parts) => {
                let text = Some(join_text(parts, "\n")).filter(|text| !text.is_empty())?;
                object! { "type" => "message", "role" => "assistant", "content" => text }
            }
            PromptItem::Message(role, parts) => {
                object! { "type" => "message", "role" => role.name(), "content" => list(parts) }
            }
            PromptItem::Call(call) => {
                custom_calls.extend(call.is_custom.then_some(&call.id));
                call.to_responses()
            }
            PromptItem::Result(id, parts) => {
                let kind = if custom_calls.contains(id) {
                    "custom_tool_call_output"
                } else {
                    "function_call_output"
                };
                let output = if is_text(parts) {
                    to_raw(&join_text(parts, "\n"))
                } else {
                    list(parts)
                };
                object! { "type" => kind, "call_id" => id, "output" => output }
            }
        })
    });
    let mut input: Vec<Object> = input.collect();
    let mut instructions = Some(system).filter(|system| !system.is_empty());
    // Keep the instructions in the input if it would otherwise be empty, or in JSON mode, which looks for the
    // word "JSON" only there.
    let is_json_mode = prompt
        .format
        .as_ref()
        .is_some_and(|format| format.get("schema").is_none());
    if let Some(text) = instructions.take_if(|_| input.is_empty() || is_json_mode) {
        input.insert(
            0,
            object! { "type" => "message", "role" => "system", "content" => text },
        );
    }
    let tools = prompt.tools.iter().map(|tool| {
        let kind = if tool.is_custom { "custom" } else { "function" };
        let head = object! { "type" => kind, "name" => tool.name, "description" => tool.description };
        if tool.is_custom {
            return head.with("format", &tool.schema).without_nulls();
        }
        // Without `strict: false`, this API makes every argument required.
        head.without_nulls()
            .with("parameters", &tool.schema)
            .with("strict", &tool.strict.unwrap_or(false))
    });
    let tools = Some(tools.collect::<Vec<_>>()).filter(|tools| !tools.is_empty());
    let choice = prompt.choice.as_ref().filter(|_| tools.is_some()).map(|choice| match choice {
        PromptToolChoice::Mode(mode) => to_raw(mode),
        PromptToolChoice::Named(name) => to_raw(&object! { "type" => if prompt.is_custom_tool(name) { "custom" } else { "function" }, "name" => name }),
    });
    let text = prompt.format.clone().map(|mut format| {
        if format.get("schema").is_some() && format.get("strict").is_none() {
            format.set("strict", &false);
        }
        object! { "format" => format }
    });
    object! { "instructions" => instructions, "input" => input, "tools" => tools, "tool_choice" => choice, "text" => text }.without_nulls()
}

fn write_part(content: &PromptContent) -> Object {
    match content {
        PromptContent::Text(text) => object! { "type" => "input_text", "text" => text },
        PromptContent::Image(url, detail) => {
            object! { "type" => "input_image", "image_url" => url, "detail" => detail.as_deref().unwrap_or("auto") }
        }
        PromptContent::File(url, _) if split_data_url(url).is_none() => {
            object! { "type" => "input_file", "file_url" => url }
        }
        PromptContent::File(url, name) => {
            object! { "type" => "input_file", "file_data" => url, "filename" => name.as_deref().unwrap_or("document") }
        }
    }
}
