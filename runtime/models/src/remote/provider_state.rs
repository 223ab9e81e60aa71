//! Provider state: the parts of a response that must be sent back with it in later requests.
//!
//! Models that reason before a tool call continue from that reasoning, and servers do not store it. `DeepSeek` and Kimi
//! expect `reasoning_content` back, Ollama `reasoning`, Gemini a signature with each call, and `OpenRouter` its
//! `reasoning_details`. Without it, the next request is rejected and tools cannot be used.
//!
//! Messages and Responses also need the order of a response's parts. Their state is a layout: a list of the reasoning
//! blocks, with placeholders for the texts and calls between them.
//!
//! Fields are sent back unchanged, and only to the provider that sent them. Unknown fields are not sent back, because
//! strict servers reject their own output-only fields.

use anthill_contracts::ports::model::ProviderState;
use anthill_contracts::ports::tool::ToolCall;
use serde_json::{Map, Value, json};

/// Message fields that are sent back.
pub(super) const MESSAGE_FIELDS: [&str; 4] = [
    "reasoning",
    "reasoning_content",
    "reasoning_details",
    "extra_content",
];

/// Tool call fields that are sent back.
pub(super) const CALL_FIELDS: [&str; 2] = ["extra_content", "provider_specific_fields"];

/// Fields of a part that arrive in fragments.
const STREAMED_FIELDS: [&str; 5] = ["text", "summary", "data", "thinking", "signature"];

/// Merges `fields` of `piece` into `kept`. Strings and arrays are appended, and other values are replaced.
pub(super) fn merge_fields(piece: &Value, fields: &[&str], kept: &mut Map<String, Value>) {
    for field in fields {
        match (&piece[*field], kept.get_mut(*field)) {
            (Value::Null, _) => {}
            (Value::String(more), Some(Value::String(text))) => text.push_str(more),
            (Value::Array(more), Some(Value::Array(parts))) => {
                for part in more {
                    push_part(part, parts);
                }
            }
            (value, _) => {
                kept.insert((*field).to_owned(), value.clone());
            }
        }
    }
}

/// Appends a part, or merges it into the last one if it has the same index and type.
fn push_part(part: &Value, parts: &mut Vec<Value>) {
    let is_more = |last: &Map<String, Value>| {
        part["index"].is_number()
            && last.get("index") == part.get("index")
            && last.get("type") == part.get("type")
    };
    match parts.last_mut() {
        Some(Value::Object(last)) if is_more(last) => merge_fragment(part, last),
        _ => parts.push(part.clone()),
    }
}

/// Merges a fragment into `part`. The first fragment is copied whole, and later ones contribute only their
/// [`STREAMED_FIELDS`].
pub(super) fn merge_fragment(piece: &Value, part: &mut Map<String, Value>) {
    let Value::Object(fields) = piece else { return };
    if part.is_empty() {
        part.clone_from(fields);
        return;
    }
    merge_fields(piece, &STREAMED_FIELDS, part);
}

/// Returns the state of a Chat Completions response, or `None` if nothing needs to be sent back.
pub(super) fn chat_state(message: &Map<String, Value>, calls: &[&Map<String, Value>]) -> Option<Value> {
    let is_empty = message.is_empty() && calls.iter().all(|call| call.is_empty());
    (!is_empty).then(|| json!({ "message": message, "calls": calls }))
}

/// Restores the state of a Chat Completions response into its message.
pub(super) fn restore_chat_state(state: &Value, message: &mut Value) {
    insert_fields(&state["message"], message);
    let calls = message.get_mut("tool_calls").and_then(Value::as_array_mut);
    for (position, call) in calls.into_iter().flatten().enumerate() {
        insert_fields(&state["calls"][position], call);
    }
}

fn insert_fields(fields: &Value, into: &mut Value) {
    if let (Some(fields), Some(into)) = (fields.as_object(), into.as_object_mut()) {
        into.extend(fields.iter().map(|(name, value)| (name.clone(), value.clone())));
    }
}

/// One part of an earlier response.
pub(super) enum LayoutPart<'a> {
    /// A reasoning block, unchanged.
    Thought(&'a Value),
    /// Non-blank text, and the `phase` field of its message (null if it has none).
    Text(&'a str, &'a Value),
    Call(&'a ToolCall),
}

/// Returns the placeholder for the next `bytes` of a response's text.
pub(super) fn text_placeholder(bytes: usize, phase: &Value) -> Value {
    json!({ "type": "text", "bytes": bytes, "phase": phase })
}

/// Returns the placeholder for a response's next tool call.
pub(super) fn call_placeholder() -> Value {
    json!({ "type": "call" })
}

/// Returns the parts of a response in layout order, followed by any that the layout does not cover. A reasoning block
/// is included only if its type is listed in `thoughts`, because the layout may come from another protocol.
pub(super) fn ordered_parts<'a>(
    layout: Option<&'a Value>,
    thoughts: &[&str],
    mut text: &'a str,
    calls: &'a [ToolCall],
) -> Vec<LayoutPart<'a>> {
    let mut slots = Vec::new();
    let mut calls = calls.iter();
    for entry in layout.and_then(Value::as_array).into_iter().flatten() {
        match entry["type"].as_str().unwrap_or_default() {
            "text" => {
                let bytes = entry["bytes"]
                    .as_u64()
                    .and_then(|bytes| usize::try_from(bytes).ok());
                let (part, rest) = bytes
                    .and_then(|bytes| text.split_at_checked(bytes))
                    .unwrap_or((text, ""));
                slots.push(LayoutPart::Text(part, &entry["phase"]));
                text = rest;
            }
            "call" => slots.extend(calls.next().map(LayoutPart::Call)),
            kind if thoughts.contains(&kind) => slots.push(LayoutPart::Thought(entry)),
            _ => {}
        }
    }
    slots.push(LayoutPart::Text(text, &Value::Null));
    slots.extend(calls.map(LayoutPart::Call));
    slots.retain(|slot| !matches!(slot, LayoutPart::Text(text, _) if text.trim().is_empty()));
    slots
}

/// Returns the state of an earlier response if it came from `provider`.
pub(super) fn for_provider<'a>(provider: &str, state: Option<&'a ProviderState>) -> Option<&'a Value> {
    state
        .filter(|state| state.provider == provider)
        .map(|state| &state.value)
}

#[cfg(test)]
mod tests;
