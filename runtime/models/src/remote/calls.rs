//! Assembly of tool calls from streamed fragments.
//!
//! In theory, the fragments of one call share an index, and only the first has an ID and a name. Real servers break
//! every part of this rule: two calls share an index and differ by ID; the name is repeated in each fragment; IDs are
//! missing or duplicated; arguments are an object, are double-encoded, or are resent in full at the end. So all fields
//! of a fragment are used to decide which call it belongs to, and the arguments are parsed only at the end.

use std::collections::BTreeSet;

use anthill_contracts::ports::model::{Message, ModelRequest};
use anthill_contracts::ports::tool::{ToolCall, ToolSpec};
use anthill_text::long_integer::quote_long_integers;
use serde_json::{Map, Value};

use super::failure::AttemptFailure;
use super::provider_state;
use super::sse::BracketTracker;

/// Maximum length of a tool name in both protocols.
const NAME_CHARS_MAX: usize = 64;

/// Maximum length of a call ID that is sent back to a server.
const ID_CHARS_MAX: usize = 64;

/// The replacement for a tool name that has no valid characters.
const NAMELESS: &str = "unnamed_tool";

/// Maximum number of tool calls in one response. More indicates a faulty provider or model.
pub(crate) const CALLS_MAX: usize = 128;

/// A tool call as the server sent it.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct RawCall {
    pub(crate) id: String,
    pub(crate) name: String,
    /// The arguments, which may not be valid JSON.
    pub(crate) args: String,
    /// Provider-specific fields that must be sent back with the call.
    pub(crate) state: Map<String, Value>,
}

/// A streamed fragment of a tool call.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ToolCallFragment<'a> {
    /// The index that the server gave the call within the response.
    pub(crate) index: Option<u64>,
    pub(crate) id: Option<&'a str>,
    /// All or part of the tool name.
    pub(crate) name: Option<&'a str>,
    /// All or part of the arguments.
    pub(crate) args: Option<&'a Value>,
    /// The fragment's full JSON, for the fields that must be sent back with the call.
    pub(crate) raw: Option<&'a Value>,
}

/// Assembles the tool calls of one response.
#[derive(Debug, Default)]
pub(crate) struct ToolCallAssembler {
    partial: Vec<PartialToolCall>,
}

#[derive(Debug, Default)]
struct PartialToolCall {
    index: Option<u64>,
    id: String,
    name: String,
    args: String,
    /// The offset of the last fragment in `args`.
    last_offset: usize,
    balance: BracketTracker,
    /// Whether its tool takes free text instead of JSON.
    is_custom: bool,
    state: Map<String, Value>,
}

impl ToolCallAssembler {
    pub(crate) fn is_empty(&self) -> bool {
        self.partial.iter().all(PartialToolCall::is_blank)
    }

    /// Returns the total size of the calls' names and arguments.
    pub(crate) fn bytes(&self) -> usize {
        self.partial
            .iter()
            .map(|call| call.name.len() + call.args.len())
            .sum()
    }

    /// Adds a fragment to the call that it continues, or starts a new call.
    pub(crate) fn push(&mut self, piece: ToolCallFragment<'_>) -> Result<(), AttemptFailure> {
        let piece = ToolCallFragment {
            id: piece.id.filter(|id| !id.is_empty()),
            name: piece.name.filter(|name| !name.is_empty()),
            ..piece
        };
        let place = match self.partial.iter().rposition(|call| call.is_continued_by(&piece)) {
            Some(place) if piece.is_addressed() || place + 1 == self.partial.len() => place,
            _ if self.partial.len() >= CALLS_MAX => {
                return Err(AttemptFailure::malformed(format!(
                    "more than {CALLS_MAX} tool calls"
                )));
            }
            _ => {
                self.partial.push(PartialToolCall {
                    index: piece.index,
                    ..PartialToolCall::default()
                });
                self.partial.len() - 1
            }
        };
        self.partial[place].append(&piece);
        Ok(())
    }

    /// Returns the calls in the model's order.
    pub(crate) fn finish(mut self) -> Vec<RawCall> {
        self.partial.sort_by_key(|call| call.index);
        self.partial
            .into_iter()
            .filter(|call| !call.is_blank())
            .map(PartialToolCall::finish)
            .collect()
    }
}

/// Whether `part` is an object with a value that is not empty. Some servers send unused parts of a call with empty strings.
pub(crate) fn has_content(part: &Value) -> bool {
    part.as_object()
        .is_some_and(|fields| fields.values().any(|value| !value.is_null() && value != ""))
}

impl ToolCallFragment<'_> {
    /// Whether the fragment identifies its call by index or ID.
    const fn is_addressed(&self) -> bool {
        self.index.is_some() || self.id.is_some()
    }
}

impl PartialToolCall {
    /// Whether `fragment` continues this call.
    fn is_continued_by(&self, fragment: &ToolCallFragment<'_>) -> bool {
        let same_index = match (self.index, fragment.index) {
            (Some(own), Some(index)) => own == index,
            _ => true,
        };
        let same_id = match fragment.id {
            Some(id) if !self.id.is_empty() => Some(self.id == id),
            _ => None,
        };
        // A name after complete arguments starts the next call, unless the fragment only repeats this one.
        let begins_next = fragment.name.is_some() && self.is_complete() && !self.is_repeated_by(fragment);
        match same_id {
            // A new ID starts a new call, unless the fragment has an index and no name: some servers generate
            // an ID for each fragment.
            Some(false) => same_index && fragment.index.is_some() && fragment.name.is_none(),
            Some(true) | None => same_index && !begins_next,
        }
    }

    /// Whether `fragment` has an index or ID and only repeats this call's name and arguments.
    fn is_repeated_by(&self, fragment: &ToolCallFragment<'_>) -> bool {
        let same_name = fragment.name.is_none_or(|name| name == self.name);
        let same_args = match fragment.args {
            Some(Value::String(text)) => text.is_empty() || *text == self.args,
            Some(Value::Object(fields)) => {
                fields.is_empty() || serde_json::to_string(fields).is_ok_and(|text| text == self.args)
            }
            _ => true,
        };
        fragment.is_addressed() && same_name && same_args
    }

    /// Whether the call has no ID, name or arguments, and should be ignored.
    const fn is_blank(&self) -> bool {
        self.name.is_empty() && self.args.is_empty() && self.id.is_empty()
    }

    fn is_complete(&self) -> bool {
        !self.name.is_empty() && self.balance.is_complete()
    }

    fn append(&mut self, fragment: &ToolCallFragment<'_>) {
        if let Some(id) = fragment.id.filter(|_| self.id.is_empty()) {
            id.clone_into(&mut self.id);
        }
        if let Some(name) = fragment.name {
            self.append_name(name);
        }
        if let Some(whole) = fragment.raw {
            self.is_custom |= has_content(&whole["custom"]);
            provider_state::merge_fields(whole, &provider_state::CALL_FIELDS, &mut self.state);
        }
        match fragment.args {
            Some(Value::String(text)) => self.append_args(text),
            Some(Value::Object(fields)) if fields.is_empty() && !self.args.is_empty() => {}
            Some(whole @ (Value::Object(_) | Value::Array(_))) => self.append_args(&whole.to_string()),
            _ => {}
        }
    }

    /// Extends the name. A fragment that starts with the current name replaces it, because some servers repeat the name
    /// or resend it as it grows.
    fn append_name(&mut self, name: &str) {
        if name.starts_with(self.name.as_str()) {
            name.clone_into(&mut self.name);
        } else if self.args.is_empty() {
            self.name.push_str(name);
        }
    }

    fn append_args(&mut self, text: &str) {
        if text.is_empty() {
            return;
        }
        self.last_offset = self.args.len();
        self.args.push_str(text);
        for byte in text.bytes() {
            self.balance.push(byte);
        }
    }

    fn finish(self) -> RawCall {
        let is_value = |text: &str| serde_json::from_str::<Value>(text).is_ok();
        // Some servers resend the full arguments at the end, or with every fragment.
        let last = &self.args[self.last_offset..];
        let args = if !self.is_custom
            && last.trim_start().starts_with('{')
            && !is_value(&self.args)
            && is_value(last)
        {
            last.to_owned()
        } else {
            self.args
        };
        RawCall {
            id: self.id,
            name: self.name,
            args,
            state: self.state,
        }
    }
}

/// Converts raw calls for the runtime. Each gets an ID that is unique in the conversation, and a name that matches a
/// tool or is at least valid to send back.
pub(crate) fn normalize(request: &ModelRequest, calls: Vec<RawCall>) -> Vec<ToolCall> {
    if request.raw.is_some() {
        // Clients of the model endpoint get the IDs and names unchanged, because the reasoning that preceded
        // a call is later looked up by that call.
        let calls = calls.into_iter().map(|call| ToolCall {
            args: anthill_endpoint::references::parse_arguments(&call.args),
            call: call.id,
            tool: call.name,
        });
        return calls.collect();
    }
    let mut taken: BTreeSet<&str> = BTreeSet::new();
    for message in &request.messages {
        if let Message::Assistant { tool_calls, .. } = message {
            taken.extend(tool_calls.iter().map(|call| call.call.as_str()));
        }
    }
    let mut taken: BTreeSet<String> = taken.into_iter().map(str::to_owned).collect();
    let mut next = taken.len();
    calls
        .into_iter()
        .map(|call| ToolCall {
            call: unique_id(&call.id, &mut taken, &mut next),
            tool: resolve_tool_name(&call.name, &request.tools),
            args: parse_arguments(&call.args),
        })
        .collect()
}

fn unique_id(id: &str, taken: &mut BTreeSet<String>, next: &mut usize) -> String {
    let id = id.trim();
    // Strict servers accept fewer characters, but some models put `.` and `:` in their IDs and parse them again later.
    let is_id_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.' | ':');
    let is_sendable = !id.is_empty() && id.len() <= ID_CHARS_MAX && id.chars().all(is_id_char);
    if is_sendable && taken.insert(id.to_owned()) {
        return id.to_owned();
    }
    loop {
        let fresh = format!("call_{next}");
        *next += 1;
        if taken.insert(fresh.clone()) {
            return fresh;
        }
    }
}

/// Resolves `name` to a tool. Models add text around names, so either all of `name` or one of its words may
/// match.
///
/// An unknown name is reduced to the characters that servers accept, so that the next request, which tells the
/// model the available tools, is valid.
fn resolve_tool_name(name: &str, tools: &[ToolSpec]) -> String {
    let known = |name: &str| {
        let exact = tools.iter().find(|tool| tool.name == name);
        exact
            .or_else(|| tools.iter().find(|tool| tool.name.eq_ignore_ascii_case(name)))
            .map(|tool| tool.name.clone())
    };
    let words = || {
        let is_between = |c: char| !(c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
        name.split(is_between).filter(|word| !word.is_empty())
    };
    let meant = known(name.trim()).or_else(|| words().find_map(known));
    meant.unwrap_or_else(|| {
        let mut sendable = words().collect::<Vec<_>>().join("_");
        sendable.truncate(NAME_CHARS_MAX);
        if sendable.is_empty() {
            NAMELESS.to_owned()
        } else {
            sendable
        }
    })
}

/// Parses the arguments. Invalid JSON is passed on as a string, so that the tool's schema rejects it and the model sees
/// the error.
fn parse_arguments(args: &str) -> Value {
    let text = args.trim();
    if text.is_empty() {
        return Value::Object(Map::new());
    }
    match serde_json::from_str(&quote_long_integers(text)) {
        // The object may be double-encoded.
        Ok(Value::String(inner)) => match serde_json::from_str(&quote_long_integers(&inner)) {
            Ok(object @ Value::Object(_)) => object,
            _ => Value::String(inner),
        },
        Ok(Value::Null) => Value::Object(Map::new()),
        Ok(value) => value,
        Err(_) => Value::String(args.to_owned()),
    }
}

#[cfg(test)]
mod tests;
