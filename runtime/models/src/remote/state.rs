//! What a provider wants back with its own answer.
//!
//! Models that think before they call a tool go on from their thoughts, and servers do not keep those: `DeepSeek` and
//! Kimi want `reasoning_content` again, Ollama `reasoning`, Gemini a signature with each call, `OpenRouter` its
//! `reasoning_details`. Without them the next request is refused, and no tool can be used.
//!
//! Messages and Responses also need the order of an answer's parts. Their state is a layout: a list of the reasoning blocks, with
//! placeholders for the texts and calls between them.
//!
//! The fields go back as they came, to the provider that sent them and to no other. Rejected: giving back whatever is not
//! known here, for strict servers refuse fields that they only write.

use anthill_contracts::ports::model::ProviderState;
use anthill_contracts::ports::tool::ToolCall;
use serde_json::{Map, Value, json};

/// Fields of a message that go back with it.
pub(super) const OF_MESSAGE: [&str; 4] = [
    "reasoning",
    "reasoning_content",
    "reasoning_details",
    "extra_content",
];

/// Fields of a tool call that go back with it.
pub(super) const OF_CALL: [&str; 2] = ["extra_content", "provider_specific_fields"];

/// Fields of a part that come piece by piece.
const GROWING: [&str; 5] = ["text", "summary", "data", "thinking", "signature"];

/// Keeps these fields of a piece: texts grow, lists get longer, and of anything else the last one counts.
pub(super) fn keep(piece: &Value, fields: &[&str], kept: &mut Map<String, Value>) {
    for field in fields {
        match (&piece[*field], kept.get_mut(*field)) {
            (Value::Null, _) => {}
            (Value::String(more), Some(Value::String(text))) => text.push_str(more),
            (Value::Array(more), Some(Value::Array(parts))) => more.iter().for_each(|part| add(part, parts)),
            (value, _) => {
                kept.insert((*field).to_owned(), value.clone());
            }
        }
    }
}

/// Adds a part, or more of the last one.
fn add(part: &Value, parts: &mut Vec<Value>) {
    let is_more = |last: &Map<String, Value>| {
        part["index"].is_number()
            && last.get("index") == part.get("index")
            && last.get("type") == part.get("type")
    };
    match parts.last_mut() {
        Some(Value::Object(last)) if is_more(last) => join(part, last),
        _ => parts.push(part.clone()),
    }
}

/// Takes in the first piece of a part whole, and of later ones what grows.
pub(super) fn join(piece: &Value, part: &mut Map<String, Value>) {
    let Value::Object(fields) = piece else { return };
    if part.is_empty() {
        part.clone_from(fields);
        return;
    }
    keep(piece, &GROWING, part);
}

/// The state of an answer of chat completions; nothing where nothing is wanted back.
pub(super) fn of_answer(message: &Map<String, Value>, calls: &[&Map<String, Value>]) -> Option<Value> {
    let is_empty = message.is_empty() && calls.iter().all(|call| call.is_empty());
    (!is_empty).then(|| json!({ "message": message, "calls": calls }))
}

/// Puts the state of an answer of chat completions back into its message.
pub(super) fn give_back(state: &Value, message: &mut Value) {
    put(&state["message"], message);
    let calls = message.get_mut("tool_calls").and_then(Value::as_array_mut);
    for (position, call) in calls.into_iter().flatten().enumerate() {
        put(&state["calls"][position], call);
    }
}

fn put(fields: &Value, into: &mut Value) {
    if let (Some(fields), Some(into)) = (fields.as_object(), into.as_object_mut()) {
        into.extend(fields.iter().map(|(name, value)| (name.clone(), value.clone())));
    }
}

/// One part of an earlier answer.
pub(super) enum Slot<'a> {
    /// A reasoning block, as it came.
    Thought(&'a Value),
    /// A text that is not blank, and its phase or null.
    Text(&'a str, &'a Value),
    /// A tool call.
    Call(&'a ToolCall),
}

/// Returns the placeholder for the next `bytes` of an answer's text.
pub(super) fn text_slot(bytes: usize, phase: &Value) -> Value {
    json!({ "type": "text", "bytes": bytes, "phase": phase })
}

/// Returns the placeholder for an answer's next call.
pub(super) fn call_slot() -> Value {
    json!({ "type": "call" })
}

/// Returns the parts of an answer in the order of its layout, and then whatever the layout does not place. Only reasoning of the
/// given types is kept, because the layout may come from another protocol.
pub(super) fn in_order<'a>(
    layout: Option<&'a Value>,
    thoughts: &[&str],
    mut text: &'a str,
    calls: &'a [ToolCall],
) -> Vec<Slot<'a>> {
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
                slots.push(Slot::Text(part, &entry["phase"]));
                text = rest;
            }
            "call" => slots.extend(calls.next().map(Slot::Call)),
            kind if thoughts.contains(&kind) => slots.push(Slot::Thought(entry)),
            _ => {}
        }
    }
    slots.push(Slot::Text(text, &Value::Null));
    slots.extend(calls.map(Slot::Call));
    slots.retain(|slot| !matches!(slot, Slot::Text(text, _) if text.trim().is_empty()));
    slots
}

/// The state of an earlier answer, where it is this provider's.
pub(super) fn of<'a>(provider: &str, state: Option<&'a ProviderState>) -> Option<&'a Value> {
    state
        .filter(|state| state.provider == provider)
        .map(|state| &state.value)
}

#[cfg(test)]
mod tests;
