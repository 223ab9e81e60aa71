//! Requests in Anthropic's Messages protocol.

use anthill_contracts::ports::model::ModelApi;
use serde_json::value::RawValue;

use super::{
    MessageRole, Prompt, PromptContent, PromptItem, PromptToolChoice, SETTINGS, ToolUse, join_text,
    no_equivalent_error, split_data_url,
};
use crate::json::{Object, ParseResult, Raw, object, to_raw};

/// Maximum depth to which a schema is searched for objects.
const SCHEMA_DEPTH_MAX: usize = 32;

/// The schema keywords that this API rejects in output formats and strict tools.
const BOUNDS: [&str; 10] = [
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "multipleOf",
    "minLength",
    "maxLength",
    "minItems",
    "maxItems",
    "uniqueItems",
];

const JSON_MODE: &str =
    "Respond with one JSON object and nothing else: no code fence, and no text before or after it.";

pub(super) fn read(prompt: &mut Prompt, body: &mut Object) -> ParseResult<()> {
    let system = prompt.read_content(body.remove("system"), read_part)?;
    if !system.is_empty() {
        prompt.add_message(MessageRole::System, system);
    }
    for message in body.take_required::<Vec<Object>>("messages")? {
        read_message(prompt, message)?;
    }
    for tool in body.take::<Vec<Object>>("tools")?.unwrap_or_default() {
        match tool.text("type").as_str() {
            "" | "custom" => prompt.add_tool(tool, "input_schema", false)?,
            kind => prompt.foreign.push(format!("tools: {kind}")),
        }
    }
    if let Some(mut choice) = body.take::<Object>("tool_choice")? {
        prompt.choice = Some(match choice.take_required::<String>("type")?.as_str() {
            "tool" => PromptToolChoice::Named(choice.take_required("name")?),
            "any" => PromptToolChoice::Mode("required".to_owned()),
            mode => PromptToolChoice::Mode(mode.to_owned()),
        });
    }
    let budget: Option<u64> = body.object("thinking").read("budget_tokens");
    if let Some(budget) = budget.filter(|_| prompt.setting("reasoning_effort").is_none()) {
        body.remove("thinking");
        let effort = match budget {
            ..4_000 => "low",
            4_000..16_000 => "medium",
            _ => "high",
        };
        let row = SETTINGS.iter().find(|row| row[0] == "reasoning_effort");
        prompt
            .settings
            .extend(row.map(|row| ("thinking", row, to_raw(effort))));
    }
    let format = body
        .take::<Object>("output_config.format")?
        .or(body.take("output_format")?);
    format.map_or(Ok(()), |format| prompt.set_format(format.with("name", "answer")))
}

/// Converts a message's blocks into items, in order.
fn read_message(prompt: &mut Prompt, mut message: Object) -> ParseResult<()> {
    let role = MessageRole::read(&mut message)?;
    let blocks = match message.take::<Raw>("content")? {
        Some(text) if text.get().starts_with('"') => vec![object! { "type" => "text", "text" => text }],
        content => object! { "content" => content }.take_required("content")?,
    };
    let mut parts = Vec::new();
    for mut block in blocks {
        let item = match block.text("type").as_str() {
            "tool_use" => PromptItem::Call(ToolUse {
                id: block.take_required("id")?,
                name: block.take_required("name")?,
                arguments: block.take_required::<Raw>("input")?.get().to_owned(),
                is_custom: false,
            }),
            "tool_result" => {
                let mut parts = prompt.read_content(block.remove("content"), read_part)?;
                // No other protocol has an `is_error` field.
                if block.take("is_error")? == Some(true) {
                    parts.insert(0, PromptContent::Text("The tool failed:".to_owned()));
                }
                PromptItem::Result(block.take_required("tool_use_id")?, parts)
            }
            "thinking" | "redacted_thinking" => {
                prompt.ignored.insert("thinking".to_owned());
                continue;
            }
            _ => {
                parts.extend(prompt.read_content(Some(to_raw(&[block])), read_part)?);
                continue;
            }
        };
        prompt.ignore_rest(&block);
        if !parts.is_empty() {
            prompt.add_message(role, std::mem::take(&mut parts));
        }
        prompt.items.push(item);
    }
    if !parts.is_empty() {
        prompt.add_message(role, parts);
    }
    prompt.ignore_rest(&message);
    Ok(())
}

fn read_part(kind: &str, part: &mut Object) -> ParseResult<Option<PromptContent>> {
    if kind == "text" {
        return Ok(Some(PromptContent::Text(part.take_required("text")?)));
    }
    let mut source = part.object("source");
    part.remove("source");
    let url = match source.text("type").as_str() {
        "base64" => format!(
            "data:{};base64,{}",
            source.take_required::<String>("media_type")?,
            source.take_required::<String>("data")?
        ),
        "url" => source.take_required("url")?,
        "text" => return Ok(Some(PromptContent::Text(source.take_required("data")?))),
        _ => return Ok(None),
    };
    Ok(match kind {
        "image" => Some(PromptContent::Image(url, None)),
        "document" => Some(PromptContent::File(url, part.take("title")?)),
        _ => None,
    })
}

fn unsupported<T>(name: &str) -> ParseResult<T> {
    Err(no_equivalent_error(name, ModelApi::Messages))
}

/// Returns the system prompt and the messages. This API has one system prompt and alternating roles, so all
/// instructions are joined, and so are consecutive messages of one role.
fn conversation(prompt: &mut Prompt) -> ParseResult<(Option<String>, Vec<Object>)> {
    let mut systems = Vec::new();
    let mut turns: Vec<(MessageRole, Vec<Object>)> = Vec::new();
    let mut has_detail = false;
    let mut blocks = |parts: &[PromptContent]| -> Vec<Object> {
        has_detail |= parts
            .iter()
            .any(|part| matches!(part, PromptContent::Image(_, Some(detail)) if detail != "auto"));
        parts.iter().filter_map(write_part).collect()
    };
    for item in &prompt.items {
        let (role, content) = match item {
            PromptItem::Message(MessageRole::System, parts) => {
                systems.push(join_text(parts, "\n"));
                continue;
            }
            PromptItem::Message(role, parts) => (*role, blocks(parts)),
            PromptItem::Call(call) if call.is_custom => return unsupported("a custom tool"),
            PromptItem::Call(call) => {
                let block = object! { "type" => "tool_use", "id" => sanitize_call_id(&call.id), "name" => call.name, "input" => ToolUse::arguments_object(&call.arguments) };
                (MessageRole::Assistant, vec![block])
            }
            PromptItem::Result(id, parts) => {
                let content = match parts.as_slice() {
                    [PromptContent::Text(text)] => to_raw(text),
                    _ => to_raw(&blocks(parts)),
                };
                (
                    MessageRole::User,
                    vec![
                        object! { "type" => "tool_result", "tool_use_id" => sanitize_call_id(id), "content" => content },
                    ],
                )
            }
        };
        match turns.last_mut() {
            Some((last, earlier)) if *last == role => earlier.extend(content),
            _ if content.is_empty() => {}
            _ => turns.push((role, content)),
        }
    }
    prompt.ignored.extend(has_detail.then(|| "detail".to_owned()));
    let mut system = Some(systems.join("\n\n")).filter(|system| !system.is_empty());
    // A request needs at least one message.
    if let Some(text) = system.take_if(|_| turns.is_empty()) {
        turns.push((
            MessageRole::User,
            vec![object! { "type" => "text", "text" => text }],
        ));
    }
    let messages: Vec<_> = turns
        .iter()
        .map(|(role, content)| object! { "role" => role.name(), "content" => content })
        .collect();
    Ok((system, messages))
}

pub(super) fn write(prompt: &mut Prompt) -> ParseResult<Object> {
    // This API has no JSON mode.
    if prompt
        .format
        .take_if(|format| format.get("schema").is_none())
        .is_some()
    {
        let instruction = PromptContent::Text(JSON_MODE.to_owned());
        prompt.add_message(MessageRole::System, vec![instruction]);
    }
    let (system, messages) = conversation(prompt)?;
    if prompt.tools.iter().any(|tool| tool.is_custom) {
        return unsupported("a custom tool");
    }
    let tools = prompt.tools.iter().map(|tool| {
        let schema = tool.schema.clone().unwrap_or_else(|| to_raw(&object! { "type" => "object" }));
        let strict = tool.strict.filter(|strict| *strict);
        let schema = if strict.is_some() { close_schema(&schema, 0) } else { schema };
        object! { "name" => tool.name, "description" => tool.description, "input_schema" => schema, "strict" => strict }.without_nulls()
    });
    let tools = Some(tools.collect::<Vec<_>>()).filter(|tools| !tools.is_empty());
    let choice = prompt
        .choice
        .as_ref()
        .filter(|_| tools.is_some())
        .map(|choice| match choice {
            PromptToolChoice::Mode(mode) => {
                object! { "type" => if mode == "required" { "any" } else { mode } }
            }
            PromptToolChoice::Named(name) => object! { "type" => "tool", "name" => name },
        });
    let mut body =
        object! { "system" => system, "messages" => messages, "tools" => tools, "tool_choice" => choice }
            .without_nulls();
    if let Some(format) = &prompt.format
        && let Some(schema) = format.get("schema")
    {
        body.set_at(
            "output_config.format",
            &object! { "type" => "json_schema", "schema" => close_schema(schema, 0) },
        );
        prompt
            .ignored
            .extend(format.get("description").map(|_| "description".to_owned()));
    }
    Ok(body)
}

/// Replaces the characters of an id that this API does not accept.
fn sanitize_call_id(id: &str) -> String {
    id.replace(
        |letter: char| !letter.is_ascii_alphanumeric() && letter != '-',
        "_",
    )
}

/// Returns `None` for blank text, which this API rejects.
fn write_part(content: &PromptContent) -> Option<Object> {
    let source = |url: &str| match split_data_url(url) {
        Some((kind, data)) => object! { "type" => "base64", "media_type" => kind, "data" => data },
        None => object! { "type" => "url", "url" => url },
    };
    Some(match content {
        PromptContent::Text(text) if text.trim().is_empty() => return None,
        PromptContent::Text(text) => object! { "type" => "text", "text" => text },
        PromptContent::Image(url, _) => object! { "type" => "image", "source" => source(url) },
        PromptContent::File(url, name) => {
            object! { "type" => "document", "source" => source(url), "title" => name }.without_nulls()
        }
    })
}

/// Returns a schema in the form that this API requires: its objects forbid additional properties, and its bounds are
/// stated in descriptions.
fn close_schema(schema: &RawValue, depth: usize) -> Raw {
    let Some(mut object) = serde_json::from_str::<Object>(schema.get())
        .ok()
        .filter(|_| depth < SCHEMA_DEPTH_MAX)
    else {
        return schema.to_owned();
    };
    object.replace_values(|name, value| match name {
        "items" => Some(close_schema(value, depth + 1)),
        "anyOf" | "oneOf" | "prefixItems" => {
            let all: Vec<Raw> = serde_json::from_str(value.get()).ok()?;
            Some(to_raw(
                &all.iter()
                    .map(|one| close_schema(one, depth + 1))
                    .collect::<Vec<_>>(),
            ))
        }
        "properties" | "$defs" | "definitions" => {
            let mut all: Object = serde_json::from_str(value.get()).ok()?;
            all.replace_values(|_, one| Some(close_schema(one, depth + 1)));
            Some(to_raw(&all))
        }
        _ => None,
    });
    if object.get("properties").is_some() && object.get("additionalProperties").is_none() {
        object.set("additionalProperties", &false);
    }
    let bounds = BOUNDS
        .iter()
        .filter_map(|name| Some(format!("{name}: {}", object.remove(name)?)));
    let bounds = bounds.collect::<Vec<_>>().join(", ");
    if !bounds.is_empty() {
        let description = format!("{} ({bounds})", object.text("description"));
        object.set("description", description.trim_start());
    }
    to_raw(&object)
}
