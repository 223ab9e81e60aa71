//! A step's request and response as span attributes, which are exported only if the configuration enables content. The
//! response attributes that reveal no text are always exported.
//!
//! Like its journal record, a step's span has only the messages that it adds to the conversation. The text comes from
//! the journal's blobs, from which the secrets of programs and tools are already removed.

use anthill_contracts::digest::Digest;
use anthill_contracts::job::request::{Addition, KeptRequest};
use anthill_contracts::ports::model::{Message, ModelReply, ModelRequest, StopReason};
use anthill_contracts::ports::store::BlobStore;
use anthill_contracts::ports::tool::{ToolCall, ToolOutput};
use futures::{FutureExt as _, TryFutureExt as _};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use serde::Deserialize;
use serde_json::{Value, json};

use super::spans::{number, text, texts};

/// Maximum number of characters of one message, argument or result, since a document can be as long as a book.
const CHARS_TOLD: usize = 8_000;

/// Returns the attributes of a step with these request and response blobs. Unreadable parts are omitted.
pub(super) async fn of_step(store: &dyn BlobStore, request: Digest, answer: Digest) -> Vec<KeyValue> {
    let (Ok(request), Ok(answer)) = (store.blob(request).await, store.blob(answer).await) else {
        return Vec::new();
    };
    let request = request.bytes();
    let answer = answer.bytes();
    if let (Ok(request), Ok(reply)) = (serde_json::from_slice(request), serde_json::from_slice(answer)) {
        let load = |digest| store.blob(digest).err_into().boxed();
        let request = match request {
            KeptRequest::Whole(request) => *request,
            KeptRequest::Added(addition) => addition
                .unquoted(&load)
                .await
                .map(Addition::alone)
                .unwrap_or_default(),
            KeptRequest::Chained(request) => request.read(&load).await.unwrap_or_default(),
        };
        return [of_model(request, &reply), of_answer(answer)].concat();
    }
    match (serde_json::from_slice(request), serde_json::from_slice(answer)) {
        (Ok(call), Ok(output)) => of_tool(&call, &output),
        _ => Vec::new(),
    }
}

/// Returns the attributes of a model's reply that reveal none of its text.
pub(super) async fn of_reply(store: &dyn BlobStore, answer: Digest) -> Vec<KeyValue> {
    let answer = store.blob(answer).await;
    answer.map(|answer| of_answer(answer.bytes())).unwrap_or_default()
}

fn of_answer(answer: &[u8]) -> Vec<KeyValue> {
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
        Some(texts(
            "gen_ai.response.finish_reasons",
            &[finish_reason(facts.stop)],
        )),
        facts.response_id.map(|id| text("gen_ai.response.id", id)),
        facts
            .reasoning_tokens
            .map(|tokens| number("gen_ai.usage.reasoning.output_tokens", tokens)),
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

fn of_model(mut request: ModelRequest, reply: &ModelReply) -> Vec<KeyValue> {
    anthill_endpoint::view::make_readable(&mut request);
    let system = request.system.as_str();
    let asked: Value = request.messages.iter().map(message).collect();
    let mut answered = said("assistant", &reply.text, &reply.tool_calls);
    answered["finish_reason"] = finish_reason(reply.stop).into();
    let system = (!system.is_empty()).then(|| json!([part(system)]));
    let system = system.map(|system| text("gen_ai.system_instructions", system.to_string()));
    let messages = [
        text("gen_ai.input.messages", asked.to_string()),
        text("gen_ai.output.messages", json!([answered]).to_string()),
    ];
    system.into_iter().chain(messages).collect()
}

fn of_tool(call: &ToolCall, output: &ToolOutput) -> Vec<KeyValue> {
    vec![
        text("gen_ai.tool.call.arguments", told(&call.args.to_string())),
        text("gen_ai.tool.call.result", told(&output.text)),
    ]
}

/// Converts a message to the format of the semantic conventions.
fn message(message: &Message) -> Value {
    match message {
        Message::User { text, .. } => said("user", text, &[]),
        Message::Assistant { text, tool_calls, .. } => said("assistant", text, tool_calls),
        Message::Tool { call, text, .. } => {
            let response = json!({ "type": "tool_call_response", "id": call, "response": told(text) });
            json!({ "role": "tool", "parts": [response] })
        }
    }
}

fn said(role: &str, text: &str, calls: &[ToolCall]) -> Value {
    let words = (!text.is_empty()).then(|| part(text));
    let calls = calls.iter().map(|call| {
        let arguments = told(&call.args.to_string());
        json!({ "type": "tool_call", "id": call.call, "name": call.tool, "arguments": arguments })
    });
    let parts: Vec<Value> = words.into_iter().chain(calls).collect();
    json!({ "role": role, "parts": parts })
}

fn part(text: &str) -> Value {
    json!({ "type": "text", "content": told(text) })
}

/// Truncates a text to [`CHARS_TOLD`] characters.
fn told(text: &str) -> String {
    text.chars().take(CHARS_TOLD).collect()
}
