//! Lenient parsing of malformed responses. rmcp would skip them, and their calls would wait for the timeout.

use std::borrow::Cow;

use anthill_text::long_integer::quote_long_integers;
use anthill_text::surrogate::replace_lone_surrogates;
use rmcp::ErrorData;
use rmcp::model::{RequestId, ServerJsonRpcMessage, ServerResult};
use serde_json::{Deserializer, Value, json};

/// The keys of a response, with their quotes.
const KEYS: [&str; 4] = ["\"jsonrpc\"", "\"id\"", "\"result\"", "\"error\""];

/// Returns the ID of the request that a message responds to.
pub(super) const fn response_id(message: &ServerJsonRpcMessage) -> Option<&RequestId> {
    match message {
        ServerJsonRpcMessage::Response(response) => Some(&response.id),
        ServerJsonRpcMessage::Error(error) => error.id.as_ref(),
        _ => None,
    }
}

/// Rewrites what `serde_json` would reject or round. Only results are searched for long integers, because a schema may
/// have one as a limit.
fn prepare(text: &str) -> Cow<'_, str> {
    let text = replace_lone_surrogates(text);
    if text.contains("\"structuredContent\"")
        && let Cow::Owned(exact) = quote_long_integers(&text)
    {
        return Cow::Owned(exact);
    }
    text
}

/// Parses text that is exactly one message. A response is accepted only for one of the `pending` requests.
pub(super) fn parse_message(text: &str, pending: &[RequestId]) -> Option<ServerJsonRpcMessage> {
    let is_sound = |message: &ServerJsonRpcMessage| match message {
        // rmcp drops unknown keys, so an empty result may have lost its content.
        ServerJsonRpcMessage::Response(response) if matches!(&response.result, ServerResult::CallToolResult(result) if result.content.is_empty()) => {
            false
        }
        ServerJsonRpcMessage::Response(_) | ServerJsonRpcMessage::Error(_) => {
            response_id(message).is_some_and(|id| pending.contains(id))
        }
        _ => true,
    };
    let text = &*prepare(text);
    serde_json::from_str(text)
        .ok()
        .filter(is_sound)
        .or_else(|| repair(serde_json::from_str(text).ok()?, pending))
}

/// Finds responses, including batched and multi-line ones, in text that also has other output. If a response
/// lacks a request ID, every `pending` request without a response of its own is failed.
pub(super) fn salvage(text: &str, pending: &[RequestId]) -> Vec<ServerJsonRpcMessage> {
    let mut text = &*prepare(text);
    let mut found = Vec::new();
    let mut problem = None;
    while let Some(start) = text.find('{') {
        let candidate = &text[start..];
        // An object that follows other text on its line may be a logged message of another connection.
        let is_prefixed = text[..start]
            .trim_end_matches(['[', ',', ' '])
            .ends_with(|last| last != '\n');
        text = &candidate[1..];
        if !KEYS.iter().any(|key| text.trim_start().starts_with(key)) {
            continue;
        }
        let mut values = Deserializer::from_str(candidate).into_iter::<Value>();
        match values.next() {
            Some(Ok(value)) => {
                text = &candidate[values.byte_offset()..];
                if is_prefixed && !has_known_result(&value) {
                    continue;
                }
                if !value["jsonrpc"].is_null()
                    && value["id"].is_null()
                    && (has_known_result(&value) || value["error"].is_object())
                {
                    problem = Some(format!(
                        "it has no request ID: {}",
                        value["error"]["message"].as_str().unwrap_or("it is a result")
                    ));
                }
                found.extend(repair(value, pending));
            }
            Some(Err(error)) => {
                let length: usize = candidate
                    .split_inclusive('\n')
                    .take(error.line().max(1))
                    .map(str::len)
                    .sum();
                let (broken, rest) = candidate.split_at(length);
                text = rest;
                if is_prefixed {
                    continue;
                }
                let [has_version, _, has_result, has_error] = KEYS.map(|key| broken.contains(key));
                let id = broken
                    .split_once(KEYS[1])
                    .and_then(|(_, rest)| rest.split([',', '}']).next());
                let id = id.map(|id| id.trim_matches([':', '"', ' ', '\n']));
                let concerned = pending.iter().filter(|known| {
                    has_version
                        && (has_result || has_error)
                        && (id.is_none_or(|id| id == known.to_string())
                            || !broken[1..].trim_start().starts_with(KEYS[0]))
                });
                found.extend(concerned.map(|id| invalid_response(id, &error.to_string())));
            }
            None => {}
        }
    }
    let open = pending
        .iter()
        .filter(|id| !found.iter().any(|message| response_id(message) == Some(id)));
    let failures: Vec<_> = open
        .filter_map(|id| Some(invalid_response(id, problem.as_ref()?)))
        .collect();
    found.extend(failures);
    found
}

/// Whether output ends in complete JSON objects.
pub(super) fn is_json(output: &[u8]) -> bool {
    let start = output.iter().position(|byte| *byte == b'{').unwrap_or_default();
    output.trim_ascii_end().ends_with(b"}")
        && Deserializer::from_slice(&output[start..])
            .into_iter::<Value>()
            .all(|value| value.is_ok())
}

/// Parses the response to one request from an HTTP body or a server-sent event.
pub(super) fn read(text: &str, id: &RequestId) -> Option<ServerJsonRpcMessage> {
    let pending = std::slice::from_ref(id);
    parse_message(text, pending).or_else(|| salvage(text, pending).pop())
}

/// Returns an error response for a request whose outcome is unknown.
pub(super) fn invalid_response(id: &RequestId, problem: &str) -> ServerJsonRpcMessage {
    ServerJsonRpcMessage::error(
        ErrorData::internal_error(format!("it sent an invalid response: {problem}"), None),
        Some(id.clone()),
    )
}

fn has_known_result(message: &Value) -> bool {
    ["content", "structuredContent", "tools", "capabilities"]
        .iter()
        .any(|key| !message["result"][key].is_null())
}

fn repair(mut value: Value, pending: &[RequestId]) -> Option<ServerJsonRpcMessage> {
    let fields = value.as_object_mut()?;
    fields.retain(|_, value| !value.is_null() && *value != false);
    let is_bare = fields.len() == 2;
    let id = pending
        .iter()
        .find(|id| value["id"].to_string().trim_matches('"') == id.to_string())?;
    // A line of a log may have an `id` and a `result` too.
    let has_known_part = value["error"]["code"].is_i64() || has_known_result(&value);
    if !value["method"].is_null() || value["jsonrpc"].is_null() && !(is_bare && has_known_part) {
        return None;
    }
    let mut result = value["result"].take();
    if let Some(fields) = result.as_object()
        && ![
            "content",
            "structuredContent",
            "tools",
            "capabilities",
            "supportedVersions",
            "inputRequests",
        ]
        .iter()
        .any(|key| fields.contains_key(*key))
        && fields
            .keys()
            .any(|key| !["_meta", "isError", "resultType", "requestState"].contains(&key.as_str()))
    {
        result["content"] = json!([{ "type": "text", "text": result.to_string() }]);
    }
    let message = match &value["error"] {
        Value::Null if result.is_null() => {
            return Some(invalid_response(id, "it has neither a result nor an error"));
        }
        Value::Null => json!({ "jsonrpc": "2.0", "id": id, "result": result }),
        error => json!({ "jsonrpc": "2.0", "id": id, "error": error }),
    };
    Some(
        serde_json::from_value(message).unwrap_or_else(|_| invalid_response(id, &value["error"].to_string())),
    )
}

#[cfg(test)]
mod tests;
