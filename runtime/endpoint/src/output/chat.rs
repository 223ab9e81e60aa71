//! Responses in the Chat Completions protocol.

use anthill_contracts::ports::model::{Delivery, StopReason};
use serde::de::IgnoredAny;
use serde_json::Value;

use super::{EventWriter, ModelOutput, ResponseAssembler, StreamStage, event, merge_delta};
use crate::json::{Object, is_empty, object};

fn head(delivery: &Delivery) -> Object {
    object! { "id" => delivery.id, "object" => "chat.completion", "created" => delivery.created, "model" => delivery.model }
}

pub(super) fn response(delivery: &Delivery, output: &ModelOutput) -> Object {
    let has_text = !output.text.is_empty() || output.calls.is_empty() && output.refusal.is_none();
    let mut message = object! { "role" => "assistant", "content" => has_text.then_some(&output.text), "refusal" => output.refusal };
    if !output.calls.is_empty() {
        message.set(
            "tool_calls",
            &output
                .calls
                .iter()
                .map(crate::ToolUse::to_chat)
                .collect::<Vec<_>>(),
        );
    }
    let reason = match output.stop {
        StopReason::Length | StopReason::Context => "length",
        StopReason::Filtered | StopReason::SchemaFailure => "content_filter",
        _ if !output.calls.is_empty() => "tool_calls",
        _ => "stop",
    };
    let tokens = output.usage;
    let usage = object! {
        "prompt_tokens" => tokens.tokens_in,
        "completion_tokens" => tokens.tokens_out,
        "total_tokens" => tokens.tokens_in + tokens.tokens_out,
        "prompt_tokens_details" => object! { "cached_tokens" => tokens.cached_in, "cache_write_tokens" => tokens.cache_written },
        "completion_tokens_details" => object! { "reasoning_tokens" => output.reasoning_tokens },
    };
    let choice = object! { "index" => 0, "message" => message, "finish_reason" => reason, "logprobs" => () };
    head(delivery).with("choices", &[choice]).with("usage", &usage)
}

fn emit(writer: &mut EventWriter<'_>, head: &Object, choices: &[Object]) {
    let chunk = head
        .clone()
        .with("object", "chat.completion.chunk")
        .with("choices", choices);
    writer.events += &event("", &chunk.to_string());
}

pub(super) fn emit_text(writer: &mut EventWriter<'_>, text: &str) {
    let delta = object! { "role" => writer.text.is_empty().then_some("assistant"), "content" => text }
        .without_nulls();
    emit(
        writer,
        &head(&writer.request.delivery),
        &[object! { "index" => 0, "delta" => delta, "finish_reason" => () }],
    );
}

pub(super) fn emit_end(writer: &mut EventWriter<'_>, response: &Object) {
    let mut head = response.clone();
    let usage = head.remove("usage");
    for mut choice in response.list("choices") {
        let mut delta = choice.object("message").without_nulls();
        choice.remove("message");
        if !writer.text.is_empty() {
            delta.remove("role");
            delta.set("content", &writer.take_unsent_text(&delta.text("content")));
        }
        let calls = delta.list("tool_calls").into_iter().enumerate();
        let calls: Vec<_> = calls.map(|(index, call)| call.with("index", &index)).collect();
        if !calls.is_empty() {
            delta.set("tool_calls", &calls);
        }
        if delta.fields().any(|(_, value)| !is_empty(value)) {
            emit(
                writer,
                &head,
                &[
                    object! { "index" => choice.read::<u64>("index"), "delta" => delta, "finish_reason" => () },
                ],
            );
        }
        emit(writer, &head, &[choice.with("delta", &Object::default())]);
    }
    if writer.request.delivery.streams_usage {
        emit(writer, &head.with("usage", &usage), &[]);
    }
    writer.events += &event("", "[DONE]");
}

/// A tool call that arrives in pieces.
#[derive(Debug, Default)]
pub(super) struct StreamedCall {
    index: u64,
    id: String,
    name: String,
    arguments: String,
}

/// Returns the index of the tool call that a streamed piece belongs to, and moves that call to the end of `calls`.
fn call_index(piece: &Object, calls: &mut Vec<StreamedCall>) -> u64 {
    let id = piece.text("id");
    let function = piece.object("function");
    let name = function.text("name");
    let index: Option<u64> = piece.read("index");
    // Some servers repeat the name in each piece, and some give all their calls one id.
    let begins_next = |call: &StreamedCall| {
        !name.is_empty()
            && !call.name.is_empty()
            && (call.name != name || serde_json::from_str::<IgnoredAny>(&call.arguments).is_ok())
    };
    let place = match index {
        Some(index) => calls.iter().rposition(|call| call.index == index),
        None => calls
            .iter()
            .rposition(|call| id.is_empty() || call.id == id)
            .filter(|place| !begins_next(&calls[*place])),
    };
    let next = calls.iter().map(|call| call.index.saturating_add(1)).max();
    let mut call = place.map(|place| calls.remove(place)).unwrap_or(StreamedCall {
        index: index.or(next).unwrap_or(0),
        id,
        ..StreamedCall::default()
    });
    if call.name.is_empty() {
        call.name = name;
    }
    call.arguments += &function.text("arguments");
    calls.push_mut(call).index
}

/// Returns defaults for the fields of a tool call that a server may have omitted.
fn call_defaults(response_id: &str, place: usize) -> Object {
    object! { "id" => format!("call_{response_id}_{place}"), "type" => "function" }
}

/// Adds the fields that typed clients require and some compatible servers omit.
pub(super) fn fill_missing_fields(
    data: &str,
    delivery: &Delivery,
    calls: &mut Vec<StreamedCall>,
) -> Option<String> {
    let mut response = Object::parse(data);
    response.get("choices")?;
    let mut has_changed = false;
    let mut fill = |object: &mut Object, defaults: Object| {
        for (name, value) in defaults.fields() {
            if object.get(name).is_none() {
                object.set(name, value);
                has_changed = true;
            }
        }
    };
    let mut choices = response.list("choices");
    let is_whole = choices
        .iter()
        .any(|choice| choice.get("delta").is_none() && choice.get("message").is_some());
    let part = if is_whole { "message" } else { "delta" };
    for (index, choice) in choices.iter_mut().enumerate() {
        let mut message = choice.object(part);
        let mut tool_calls = message.list("tool_calls");
        for (place, call) in tool_calls.iter_mut().enumerate() {
            if is_whole {
                fill(call, call_defaults(&delivery.id, place));
            } else {
                let index = call_index(call, calls);
                fill(call, object! { "index" => index });
            }
        }
        if !tool_calls.is_empty() {
            message.set("tool_calls", &tool_calls);
        }
        if is_whole {
            fill(&mut message, object! { "role" => "assistant" });
        }
        choice.set(part, &message);
        fill(choice, object! { "index" => index });
    }
    let kind = if is_whole {
        "chat.completion"
    } else {
        "chat.completion.chunk"
    };
    fill(&mut response, head(delivery).with("object", kind));
    let mut usage = response.object("usage");
    let counts: [Option<u64>; 2] = ["prompt_tokens", "completion_tokens"].map(|name| usage.read(name));
    if let [Some(prompt), Some(completion)] = counts {
        fill(
            &mut usage,
            object! { "total_tokens" => prompt.saturating_add(completion) },
        );
        response.set("usage", &usage);
    }
    has_changed.then(|| response.with("choices", &choices).to_string())
}

pub(super) fn push_event(gatherer: &mut ResponseAssembler, chunk: &Object) -> StreamStage {
    let choices: Vec<Value> = chunk.read("choices");
    if gatherer.parts.is_empty()
        && choices
            .iter()
            .any(|choice| choice["delta"].is_null() && choice["message"].is_object())
    {
        return StreamStage::Whole;
    }
    for (name, value) in chunk.fields() {
        // Azure's first chunk has an empty id and model.
        let is_known = gatherer
            .head
            .get(name)
            .is_some_and(|known| known.get() == value.get());
        if !is_known && !is_empty(value) && !["choices", "obfuscation"].contains(&name) {
            gatherer.head.set(name, value);
        }
    }
    let mut stage = if choices.is_empty() && chunk.get("usage").is_some() {
        StreamStage::Usage
    } else {
        StreamStage::Opening
    };
    for choice in choices {
        let mut fields = choice["delta"].as_object().into_iter().flatten();
        if choice["finish_reason"]
            .as_str()
            .is_some_and(|reason| !reason.is_empty())
        {
            stage = StreamStage::End;
        } else if choice["delta"]["tool_calls"].get(0).is_some() {
            stage = StreamStage::Call;
        } else if fields.any(|(name, value)| name != "role" && !value.is_null() && value != "") {
            stage = StreamStage::Output;
        }
        merge_delta(
            &mut gatherer.part(choice["index"].as_u64().unwrap_or(0)).merged,
            choice,
        );
    }
    stage
}

pub(super) fn assemble(gatherer: ResponseAssembler) -> Object {
    let id = gatherer.head.text("id");
    let choices = gatherer.parts.into_iter().map(|part| {
        let mut choice = Object::parse(&part.merged.to_string());
        let mut message =
            object! { "role" => "assistant", "content" => () }.with_overrides(&choice.object("delta"));
        let mut calls = message.list("tool_calls");
        for (place, call) in calls.iter_mut().enumerate() {
            call.remove("index");
            *call = call_defaults(&id, place).with_overrides(call);
        }
        if !calls.is_empty() {
            message.set("tool_calls", &calls);
        }
        choice.remove("delta");
        choice.with("index", &part.index).with("message", &message)
    });
    gatherer
        .head
        .with("object", "chat.completion")
        .with("choices", &choices.collect::<Vec<_>>())
}
