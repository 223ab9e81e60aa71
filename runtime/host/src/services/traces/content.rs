//! A step's request and response as span attributes, which are exported only if the configuration enables content. The
//! response attributes that reveal no text are always exported.
//!
//! Like its journal record, a step's span has only the messages that it adds to the conversation. The text comes from
//! the journal's blobs, from which the secrets of programs and tools are already removed.

use anthill_contracts::digest::Digest;
use anthill_contracts::job::protocol::without_exception;
use anthill_contracts::job::request::{JournaledRequest, RequestDelta, read_request};
use anthill_contracts::ports::model::{Message, ModelReply, ModelRequest, StopReason};
use anthill_contracts::ports::store::BlobStore;
use anthill_contracts::ports::tool::{ToolCall, ToolOutput};
use futures::{FutureExt as _, TryFutureExt as _};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use serde::Deserialize;
use serde_json::{Value, json};

use super::spans::{int_attribute, string_array_attribute, string_attribute};

/// Maximum number of characters of one message, argument or result, since a document can be as long as a book.
const CONTENT_CHARS_MAX: usize = 8_000;

/// Returns the attributes of a step with these request and response blobs. Unreadable parts are omitted.
pub(super) async fn step_attributes(store: &dyn BlobStore, digest: Digest, answer: Digest) -> Vec<KeyValue> {
    let (Ok(request), Ok(answer)) = (store.blob(digest).await, store.blob(answer).await) else {
        return Vec::new();
    };
    let request = request.bytes();
    let answer = answer.bytes();
    if let (Ok(request), Ok(reply)) = (serde_json::from_slice(request), serde_json::from_slice(answer)) {
        let load = |digest| store.blob(digest).err_into().boxed();
        let request = match request {
            JournaledRequest::Whole(request) => *request,
            // A delta that retains no message starts a conversation, so its span has the system prompt too.
            JournaledRequest::Added(addition) if addition.kept == 0 => {
                read_request(digest, &load, |_| None).await.unwrap_or_default()
            }
            JournaledRequest::Added(addition) => addition
                .unquoted(&load)
                .await
                .map_or_default(RequestDelta::into_partial_request),
            JournaledRequest::Chained(request) => request.read(&load).await.unwrap_or_default(),
        };
        return [model_call_attributes(request, &reply), reply_metadata(answer)].concat();
    }
    match (serde_json::from_slice(request), serde_json::from_slice(answer)) {
        (Ok(call), Ok(output)) => tool_call_attributes(&call, &output),
        _ => Vec::new(),
    }
}

/// Returns the attributes of a model's reply that reveal none of its text.
pub(super) async fn reply_attributes(store: &dyn BlobStore, answer: Digest) -> Vec<KeyValue> {
    let answer = store.blob(answer).await;
    answer.map_or_default(|answer| reply_metadata(answer.bytes()))
}

fn reply_metadata(answer: &[u8]) -> Vec<KeyValue> {
    #[derive(Deserialize)]
    struct ReplyFacts {
        #[serde(default)]
        stop: StopReason,
        response_id: Option<String>,
        reasoning_tokens: Option<u64>,
    }
    let Ok(facts) = serde_json::from_slice::<ReplyFacts>(answer) else {
        return Vec::new();
    };
    let attributes = [
        Some(string_array_attribute(
            "gen_ai.response.finish_reasons",
            &[finish_reason(facts.stop)],
        )),
        facts
            .response_id
            .map(|id| string_attribute("gen_ai.response.id", id)),
        facts
            .reasoning_tokens
            .map(|tokens| int_attribute("gen_ai.usage.reasoning.output_tokens", tokens)),
    ];
    attributes.into_iter().flatten().collect()
}

/// Returns the semantic conventions' name for a stop reason.
const fn finish_reason(stop: StopReason) -> &'static str {
    match stop {
        StopReason::End => "stop",
        StopReason::ToolCalls => "tool_call",
        StopReason::Length | StopReason::Context => "length",
        StopReason::Refusal | StopReason::Filtered => "content_filter",
        StopReason::SchemaFailure | StopReason::Failed => "error",
    }
}

fn model_call_attributes(mut request: ModelRequest, reply: &ModelReply) -> Vec<KeyValue> {
    anthill_endpoint::view::make_readable(&mut request);
    let system = request.system.as_str();
    let asked: Value = request.messages.iter().map(message_to_json).collect();
    let mut answered = chat_message("assistant", &reply.text, &reply.tool_calls);
    answered["finish_reason"] = finish_reason(reply.stop).into();
    let system = (!system.is_empty()).then(|| json!([text_part(system)]));
    let system = system.map(|system| string_attribute("gen_ai.system_instructions", system.to_string()));
    let messages = [
        string_attribute("gen_ai.input.messages", asked.to_string()),
        string_attribute("gen_ai.output.messages", json!([answered]).to_string()),
    ];
    system.into_iter().chain(messages).collect()
}

fn tool_call_attributes(call: &ToolCall, output: &ToolOutput) -> Vec<KeyValue> {
    let result = if output.ok {
        &output.text
    } else {
        without_exception(&output.text)
    };
    vec![
        string_attribute(
            "gen_ai.tool.call.arguments",
            truncate_content(&call.args.to_string()),
        ),
        string_attribute("gen_ai.tool.call.result", truncate_content(result)),
    ]
}

/// Converts a message to the format of the semantic conventions.
fn message_to_json(message: &Message) -> Value {
    match message {
        Message::User { text, .. } => chat_message("user", text, &[]),
        Message::Assistant { text, tool_calls, .. } => chat_message("assistant", text, tool_calls),
        Message::Tool { call, text, .. } => {
            let response =
                json!({ "type": "tool_call_response", "id": call, "response": truncate_content(text) });
            json!({ "role": "tool", "parts": [response] })
        }
    }
}

fn chat_message(role: &str, text: &str, calls: &[ToolCall]) -> Value {
    let words = (!text.is_empty()).then(|| text_part(text));
    let calls = calls.iter().map(|call| {
        let arguments = truncate_content(&call.args.to_string());
        json!({ "type": "tool_call", "id": call.call, "name": call.tool, "arguments": arguments })
    });
    let parts: Vec<Value> = words.into_iter().chain(calls).collect();
    json!({ "role": role, "parts": parts })
}

fn text_part(text: &str) -> Value {
    json!({ "type": "text", "content": truncate_content(text) })
}

/// Truncates a text to [`CONTENT_CHARS_MAX`] characters.
fn truncate_content(text: &str) -> String {
    text.chars().take(CONTENT_CHARS_MAX).collect()
}
