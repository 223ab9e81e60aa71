//! Recognizes a reply that writes out a tool call instead of making it, as local models do when their server does not parse calls.
//!
//! Such a call is never run: the text may only be quoting it. Nor does the retry require a call, because llama.cpp then only forbids
//! the end of the reply, and a small model writes on until its output limit.

use anthill_bundle::Contract;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::task::ReasonCode;
use serde_json::{Deserializer, Value};

/// The markers with which chat templates introduce a call.
const MARKERS: [&str; 9] = [
    "<tool_call",
    "<|tool_call",
    "[tool_call",
    "<|python_tag|>",
    "<function",
    "<invoke",
    "<｜tool",
    "```tool_",
    "functools[",
];

/// The phrases with which a model announces that it is about to act.
const ANNOUNCEMENTS: [&str; 8] = [
    "i will ",
    "i'll ",
    "i’ll ",
    "let me ",
    "let's ",
    "i need to ",
    "going to ",
    "calling ",
];

/// The keys that name a call's tool, and those that may accompany one.
const NAME_KEYS: [&str; 6] = ["name", "tool", "tool_name", "function", "action", "function_name"];
const ARGUMENT_KEYS: [&str; 6] = [
    "arguments",
    "parameters",
    "args",
    "input",
    "tool_input",
    "action_input",
];

/// Only this much of the end of a reply is searched for a call.
const SEARCHED_BYTES_MAX: usize = 64 * 1024;

const PROBLEM: &str = "the tool call was written as text, so nothing ran: ";

/// Returns the violation of a reply that is a call of one of these tools.
pub(crate) fn violation(text: &str, tools: &[String], contract: Option<&Contract>) -> Option<Violation> {
    let value = || super::parse_answer(text, contract.filter(|_| !tools.is_empty())?).ok();
    // Whatever prose surrounds it, a call must not become the JSON output.
    let tool = find(text, tools).or_else(|| called_by(&value()?, tools))?;
    // A role may be meant to answer in the shape of a call.
    let is_answer = contract.is_some_and(|contract| {
        NAME_KEYS
            .iter()
            .any(|key| !contract.schema.schema["properties"][key].is_null())
            && super::parse_answer(text, contract).is_ok()
    });
    (!is_answer).then(|| Violation {
        reason: ReasonCode::ContractViolation,
        detail: format!("{PROBLEM}call `{tool}` through the tool-calling interface, in exactly the format that it specifies"),
    })
}

/// Returns the failure of a task whose model keeps writing out its calls, if that is what this violation reports.
pub(crate) fn failure(violation: &Violation) -> Option<AgentFailure> {
    let tool = violation.detail.strip_prefix(PROBLEM)?.split('`').nth(1)?;
    Some(AgentFailure {
        reason: ReasonCode::ContractViolation,
        detail: format!(
            "the model wrote its tool call of `{tool}` as text instead of making it; check with `anthill doctor --model` that the \
             server parses this model's tool calls, or use another model"
        ),
        concerns_job: false,
    })
}

/// Returns the tool that a reply tries to call. A call counts if a template's marker introduces it, if it is the whole reply, or if
/// it ends a reply that announces it. Any other is being discussed.
pub fn find<'a>(text: &str, tools: &'a [String]) -> Option<&'a str> {
    let text = text.rsplit("</think>").next().unwrap_or(text);
    let text = &text[text.floor_char_boundary(text.len().saturating_sub(SEARCHED_BYTES_MAX))..];
    if !tools.iter().any(|tool| text.contains(tool)) {
        return None;
    }
    let lower = text.to_ascii_lowercase();
    let mut position = 0;
    while let Some(rest) = text.get(position..).filter(|rest| !rest.is_empty()) {
        let before = &lower[..position];
        let starts_line = || {
            before
                .trim_end_matches([' ', '\t'])
                .chars()
                .next_back()
                .is_none_or(|last| last == '\n')
        };
        let is_marker = MARKERS.iter().any(|marker| lower[position..].starts_with(marker));
        if is_marker
            && (starts_line() || is_announced(before))
            && before.matches('`').count().is_multiple_of(2)
        {
            let call = &rest[..rest.floor_char_boundary(200)];
            let mut words = call.split(|letter: char| !letter.is_alphanumeric() && !"_-".contains(letter));
            if let Some(tool) = words.find_map(|word| tools.iter().find(|tool| *tool == word)) {
                return Some(tool);
            }
        }
        let (tool, length) = call_at(rest, tools, starts_line);
        if tool.is_some()
            && (is_blank(before) || is_announced(before))
            && is_blank_or_calls(&rest[length..], tools)
        {
            return tool;
        }
        position += length;
    }
    None
}

/// Returns the tool that the JSON object or the line of code at the start of a text calls, and how many bytes to skip.
fn call_at<'a>(text: &str, tools: &'a [String], starts_line: impl Fn() -> bool) -> (Option<&'a str>, usize) {
    if text.starts_with('{') {
        let mut values = Deserializer::from_str(text).into_iter::<Value>();
        if let Some(Ok(value)) = values.next() {
            return (called_by(&value, tools), values.byte_offset());
        }
    }
    let code = text.trim_start_matches('[');
    let is_called = |tool: &&String| {
        code.strip_prefix(tool.as_str())
            .is_some_and(|rest| rest.trim_start().starts_with(['(', '{']))
    };
    if let Some(tool) = tools.iter().find(is_called).filter(|_| starts_line()) {
        let mut line = text.lines().next().unwrap_or_default();
        if line.trim_end().ends_with(['(', '{']) {
            let end = ["\n)", "\n}"].iter().find_map(|end| text.find(end));
            line = end.map_or(line, |end| &text[..end + 2]);
        }
        if line.trim_end_matches([']', ' ', '`']).ends_with([')', '}']) {
            return (Some(tool), line.len());
        }
    }
    (None, text.ceil_char_boundary(1))
}

fn called_by<'a>(value: &Value, tools: &'a [String]) -> Option<&'a str> {
    let mut wrapped = [
        &value["tool_calls"][0],
        &value["tool_call"],
        &value["function_call"],
        &value["function"],
    ]
    .into_iter();
    if let Some(inner) = wrapped.find(|inner| inner.is_object()) {
        return called_by(inner, tools);
    }
    let fields = value.as_object()?;
    let is_part = |key: &String| {
        ARGUMENT_KEYS
            .iter()
            .chain(&NAME_KEYS)
            .chain(&["type", "id"])
            .any(|known| key == known)
    };
    let is_call = ARGUMENT_KEYS.iter().any(|key| fields.contains_key(*key)) && fields.keys().all(is_part);
    let tool = tools
        .iter()
        .find(|tool| NAME_KEYS.iter().any(|key| value[key] == **tool));
    tool.filter(|_| is_call).map(String::as_str)
}

/// Whether a text has nothing but punctuation and the markup of code blocks.
fn is_blank(text: &str) -> bool {
    let mut words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    words.all(|word| ["", "json", "python", "tool_call"].contains(&word))
}

fn is_blank_or_calls(text: &str, tools: &[String]) -> bool {
    let next = text.trim_start_matches(|letter: char| letter.is_whitespace() || letter == ',');
    is_blank(text) || call_at(next, tools, || true).0.is_some()
}

/// Whether the last sentence of a text announces an action.
fn is_announced(before: &str) -> bool {
    let prose = before
        .trim_end()
        .trim_end_matches("json")
        .trim_end_matches(|letter: char| !letter.is_alphanumeric());
    let sentence = prose.rsplit(['.', '\n']).next().unwrap_or_default();
    ANNOUNCEMENTS.iter().any(|phrase| sentence.contains(phrase))
}

#[cfg(test)]
mod tests;
