//! Detects a reply that contains a tool call as text, which local models produce if their server does not parse calls.
//!
//! Such a call is never run, because the text may only be quoting it. The retry does not force a tool call either:
//! llama.cpp implements that by forbidding the end of the reply, so a small model keeps writing until its output limit.

use anthill_bundle::Contract;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::wait::DELEGATE;
use anthill_contracts::ports::tool::ToolSpec;
use serde_json::{Deserializer, Map, Value};

use super::objects::after_reasoning;

/// The markers with which chat templates introduce a call.
const MARKERS: [&str; 11] = [
    "<|channel|>commentary to=",
    "<|start|>assistant<|channel|>commentary to=",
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
const ANNOUNCEMENTS: [&str; 11] = [
    "i will ",
    "i'll ",
    "i’ll ",
    "let me ",
    "let's ",
    "i need to ",
    "going to ",
    "now calling ",
    "am calling ",
    "'m calling ",
    "action input:",
];

/// Words that indicate that a reply only explains or reports a call.
const DISCUSSION_WORDS: &str = "example examples explain would looks format syntax usage shape send sends takes expects returns \
                          used called made ran sent was returned";

/// The JSON keys that may hold a call's tool name.
const NAME_KEYS: [&str; 7] = [
    "name",
    "tool",
    "tool_name",
    "function",
    "action",
    "function_name",
    "type",
];
const ARGUMENT_KEYS: [&str; 6] = [
    "arguments",
    "parameters",
    "args",
    "input",
    "tool_input",
    "action_input",
];

/// Only this many bytes at the end of a reply are searched for a call.
const SEARCHED_BYTES_MAX: usize = 64 * 1024;

/// Maximum length of a recognized call in Python syntax.
const LITERAL_BYTES_MAX: usize = 4096;

const VIOLATION_PREFIX: &str = "Your tool call was written as text, so nothing ran. ";

/// Returns a violation if the reply is a call of one of `tools`, written as text.
pub(crate) fn text_call_violation(
    text: &str,
    tools: &[ToolSpec],
    contract: Option<&Contract>,
) -> Option<Violation> {
    let value = || super::parse_answer(text, contract.filter(|_| !tools.is_empty())?).ok();
    // A call must not become the JSON output, regardless of the surrounding prose.
    let tool = find_called_tool(text, tools).or_else(|| called_tool(&value()?, tools))?;
    // A role's contract may have the shape of a call, in which case such an object is a valid answer.
    let is_answer = contract.zip(value()).is_some_and(|(contract, value)| {
        let mut keys = value.as_object().into_iter().flat_map(Map::keys);
        let is_the_call = called_tool(&value, tools).is_some()
            || super::objects(text).values.len() == 1
                && tools.iter().any(|tool| matches_arguments(tool, &value));
        is_the_call && keys.any(|key| !contract.schema.schema["properties"][key].is_null())
    });
    (!is_answer).then(|| Violation {
        reason: ReasonCode::ContractViolation,
        detail: format!("{VIOLATION_PREFIX}Call `{tool}` again in your native format for function calls. Start your reply with its opening tag, such as <tool_call>. If you only meant to show the call, quote it within a sentence."),
    })
}

/// Converts a violation about a call written as text into a task failure. Returns `None` for any other violation.
pub(crate) fn violation_to_failure(violation: &Violation) -> Option<AgentFailure> {
    let tool = violation
        .detail
        .strip_prefix(VIOLATION_PREFIX)?
        .split('`')
        .nth(1)?;
    Some(AgentFailure {
        reason: ReasonCode::ContractViolation,
        detail: format!(
            "the model wrote its tool call of `{tool}` as text instead of making it; check with `anthill doctor --model` that the \
             server parses this model's tool calls, or use another model"
        ),
        concerns_job: false,
    })
}

/// Returns the tool that a reply tries to call in its text. Text counts as a call in four cases: a chat template's marker
/// introduces it; it is the whole reply; the reply announces it and ends with it; or it is on its own lines and is not merely
/// being discussed.
pub fn find_called_tool<'a>(text: &str, tools: &'a [ToolSpec]) -> Option<&'a str> {
    // Reasoning never starts with a call, so if the text does, ignore any marker that ends reasoning.
    let starts_with_call = call_at(text.trim_start(), tools, &|| true).0.is_some();
    let text = if starts_with_call {
        text
    } else {
        after_reasoning(text)
    };
    let text = &text[text.floor_char_boundary(text.len().saturating_sub(SEARCHED_BYTES_MAX))..];
    if !tools
        .iter()
        .any(|tool| text.contains(&tool.name) || text.contains('{'))
    {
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
            && (starts_line()
                || is_announced(before)
                || before
                    .trim_end()
                    .ends_with(['.', '!', '?', ':', '。', '！', '？', '：', '\u{2026}']))
            && (!is_in_code(before) || starts_line() && is_blank(before))
        {
            let call = &rest[..rest.floor_char_boundary(200)];
            let mut words = call.split(|letter: char| !letter.is_alphanumeric() && !"_-".contains(letter));
            if let Some(tool) = words.find_map(|word| tools.iter().find(|tool| tool.name == word)) {
                return Some(&tool.name);
            }
        }
        let (tool, length) = call_at(rest, tools, &starts_line);
        let (call, after) = rest.split_at(length);
        let tool = tool.or_else(|| announced_tool(call, before, tools));
        let ends_reply = || (is_blank(before) || is_announced(before)) && is_blank_or_calls(after, tools);
        let has_own_lines = || starts_line() && after.lines().take(1).all(is_blank);
        if tool.is_some() && (ends_reply() || has_own_lines() && !is_discussed(before, call, after)) {
            return tool;
        }
        position += length;
    }
    None
}

/// Returns the tool called by the JSON object or line of code at the start of `text`, and the number of bytes to skip.
fn call_at<'a>(
    text: &str,
    tools: &'a [ToolSpec],
    starts_line: &dyn Fn() -> bool,
) -> (Option<&'a str>, usize) {
    if text.starts_with('{') {
        let mut values = Deserializer::from_str(text).into_iter::<Value>();
        if let Some(Ok(value)) = values.next() {
            return (called_tool(&value, tools), values.byte_offset());
        }
        if let Some((tool, length)) = starts_line().then(|| malformed_call(text, tools)).flatten() {
            return (Some(tool), length);
        }
    }
    if text.starts_with("{'") && starts_line() {
        // A Python literal. Converting it to JSON preserves its length.
        let literal = &text[..text.floor_char_boundary(LITERAL_BYTES_MAX)];
        let json = literal
            .replace('\'', "\"")
            .replace("True", "true")
            .replace("False", "false")
            .replace("None", "null");
        return call_at(&json, tools, &|| true);
    }
    let code = text.strip_prefix('[').unwrap_or(text);
    let is_called = |tool: &&ToolSpec| {
        code.strip_prefix(&tool.name)
            .is_some_and(|rest| rest.trim_start().starts_with(['(', '{']))
    };
    if let Some(tool) = tools.iter().find(is_called).filter(|_| starts_line()) {
        let mut line = text.lines().next().unwrap_or_default();
        if line.trim_end().ends_with(['(', '{']) {
            let searched = &text[..text.floor_char_boundary(LITERAL_BYTES_MAX)];
            let end = ["\n)", "\n}"].iter().find_map(|end| searched.find(end));
            line = end.map_or(line, |end| &text[..end + 2]);
        }
        if line.trim_end_matches([']', ' ', '`']).ends_with([')', '}']) {
            return (Some(&tool.name), line.len());
        }
    }
    (None, text.ceil_char_boundary(1))
}

/// If `text` starts like a JSON tool call but is malformed, returns the tool's name and the length of that paragraph.
fn malformed_call<'a>(text: &str, tools: &'a [ToolSpec]) -> Option<(&'a str, usize)> {
    let mut strings = text[..text.floor_char_boundary(200)]
        .split('"')
        .skip(1)
        .step_by(2);
    let name = strings
        .next()
        .filter(|key| NAME_KEYS.contains(key))
        .and_then(|_| strings.next())?;
    strings.next().filter(|key| ARGUMENT_KEYS.contains(key))?;
    let tool = tools.iter().find(|tool| tool.name == name)?;
    Some((&tool.name, text.find("\n\n").unwrap_or(text.len())))
}

fn called_tool<'a>(value: &Value, tools: &'a [ToolSpec]) -> Option<&'a str> {
    let mut wrapped = [
        &value["tool_calls"][0],
        &value["tool_call"],
        &value["function_call"],
        &value["function"],
    ]
    .into_iter();
    if let Some(inner) = wrapped.find(|inner| inner.is_object()) {
        return called_tool(inner, tools);
    }
    let fields = value.as_object()?;
    let is_part = |key: &String| {
        ARGUMENT_KEYS
            .iter()
            .chain(&NAME_KEYS)
            .chain(&["id", "call_id", "index", "thought"])
            .any(|known| key == known)
    };
    let is_call = |tool: &&ToolSpec| {
        let is_argument = |key: &String| !tool.schema["properties"][key].is_null();
        if let Some(arguments) = value[&tool.name].as_object().filter(|_| fields.len() == 1) {
            return arguments.keys().all(is_argument);
        }
        // The arguments are either under a well-known key or next to the name.
        let mut others = fields.iter().filter(|(_, value)| **value != tool.name);
        NAME_KEYS.iter().any(|key| value[key] == tool.name)
            && others.any(|(key, _)| ARGUMENT_KEYS.contains(&key.as_str()) || is_argument(key))
            && fields.keys().all(|key| is_part(key) || is_argument(key))
    };
    tools.iter().find(is_call).map(|tool| tool.name.as_str())
}

/// Returns the tool whose parameters match a bare JSON object. Because an answer may have the same fields, the preceding text
/// must also announce the call. `delegate` is exempt, because its arguments are distinctive.
fn announced_tool<'a>(object: &str, before: &str, tools: &'a [ToolSpec]) -> Option<&'a str> {
    let value: Value = serde_json::from_str(Some(object).filter(|text| text.ends_with('}'))?).ok()?;
    let has_several = value.as_object()?.len() > 1;
    let is_meant = |tool: &ToolSpec| {
        let start = before.rfind(&tool.name.to_ascii_lowercase());
        start.is_some_and(|start| is_announced(&before[..start + tool.name.len()]))
            || start.is_some() && before.trim_end().ends_with("action input:")
            || has_several && (tool.name == DELEGATE || announces_action(last_prose_line(before)))
    };
    tools
        .iter()
        .find(|tool| matches_arguments(tool, &value) && is_meant(tool))
        .map(|tool| tool.name.as_str())
}

/// Whether an object has all of a tool's required arguments and no unknown ones.
fn matches_arguments(tool: &ToolSpec, value: &Value) -> bool {
    let mut required = tool.schema["required"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    value.as_object().is_some_and(|fields| {
        !fields.is_empty()
            && fields.keys().all(|key| !tool.schema["properties"][key].is_null())
            && required.all(|key| fields.contains_key(key))
    })
}

/// Whether `text` contains only punctuation and code block markup.
fn is_blank(text: &str) -> bool {
    let mut words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    words.all(|word| ["", "json", "python", "xml", "tool_call"].contains(&word))
}

fn is_blank_or_calls(text: &str, tools: &[ToolSpec]) -> bool {
    let next = text.trim_start_matches(|letter: char| letter.is_whitespace() || letter == ',');
    is_blank(text) || call_at(next, tools, &|| true).0.is_some()
}

fn is_in_code(before: &str) -> bool {
    !before.matches('`').count().is_multiple_of(2)
}

/// Whether a call on separate lines is only an illustration. Ambiguous JSON counts as a real call, because a needless
/// retry is better than accepting a call as the result.
fn is_discussed(before: &str, call: &str, after: &str) -> bool {
    let introduction = last_prose_line(before);
    if !call.starts_with('{') {
        // Code in an answer may call an unrelated function that has a tool's name.
        return is_in_code(before) && !(announces_action(introduction) && is_blank(after))
            || !introduction.is_empty() && !announces_action(introduction);
    }
    let prose = if introduction.is_empty() && is_in_code(before)
        || introduction.starts_with('#') && !is_blank(after)
    {
        after
    } else {
        introduction
    }
    .to_lowercase();
    !announces_action(introduction)
        && prose
            .split(|letter: char| !letter.is_alphabetic())
            .any(|word| DISCUSSION_WORDS.split(' ').any(|cue| cue == word))
}

fn last_prose_line(text: &str) -> &str {
    text.lines().rfind(|line| !is_blank(line)).unwrap_or_default()
}

fn announces_action(prose: &str) -> bool {
    (prose.trim_start().starts_with("calling ") || ANNOUNCEMENTS.iter().any(|phrase| prose.contains(phrase)))
        && !prose.contains("an example")
        && !prose.contains("explain")
}

/// Whether the last sentence of a text announces an action.
fn is_announced(before: &str) -> bool {
    let line = last_prose_line(before).trim_end();
    announces_action(line.rsplit(". ").next().unwrap_or(line))
}

#[cfg(test)]
mod tests;
