//! Responses in Anthropic's Messages protocol.

use anthill_contracts::ports::model::{Delivery, StopReason};
use serde_json::{Value, json};

use super::{EventWriter, ModelOutput, ResponseAssembler, StreamStage, merge_delta};
use crate::ToolUse;
use crate::json::{Object, object};

/// Returns a message that has no content yet.
fn head(delivery: &Delivery) -> Object {
    object! {
        "id" => delivery.id, "type" => "message", "role" => "assistant", "model" => delivery.model, "content" => [(); 0],
        "stop_reason" => (), "stop_sequence" => (), "usage" => object! { "input_tokens" => 0, "output_tokens" => 0 },
    }
}

pub(super) fn response(delivery: &Delivery, output: &ModelOutput) -> Object {
    let texts = [Some(&output.text), output.refusal.as_ref()]
        .into_iter()
        .flatten();
    let texts = texts
        .filter(|text| !text.is_empty())
        .map(|text| object! { "type" => "text", "text" => text });
    let calls = output.calls.iter();
    let calls = calls.map(|call| object! { "type" => "tool_use", "id" => call.id, "name" => call.name, "input" => ToolUse::arguments_object(&call.arguments) });
    let reason = match output.stop {
        StopReason::Length => "max_tokens",
        StopReason::Context => "model_context_window_exceeded",
        StopReason::Refusal | StopReason::Filtered | StopReason::SchemaFailure => "refusal",
        _ if !output.calls.is_empty() => "tool_use",
        _ if output.stop_sequence.is_some() => "stop_sequence",
        _ => "end_turn",
    };
    let tokens = output.usage;
    let usage = object! {
        "input_tokens" => tokens.tokens_in.saturating_sub(tokens.cached_in + tokens.cache_written),
        "cache_read_input_tokens" => tokens.cached_in,
        "cache_creation_input_tokens" => tokens.cache_written,
        "output_tokens" => tokens.tokens_out,
    };
    head(delivery).with_overrides(&object! { "content" => texts.chain(calls).collect::<Vec<_>>(), "stop_reason" => reason, "usage" => usage,
        "stop_sequence" => output.stop_sequence.as_ref().filter(|_| output.calls.is_empty()) })
}

fn emit_delta(writer: &mut EventWriter<'_>, index: usize, [kind, field]: [&str; 2], text: &str) {
    writer.emit(
        "content_block_delta",
        &object! { "index" => index, "delta" => object! { "type" => kind, field => text } },
    );
}

pub(super) fn emit_text(writer: &mut EventWriter<'_>, text: &str) {
    if writer.text.is_empty() {
        writer.emit(
            "message_start",
            &object! { "message" => head(&writer.request.delivery) },
        );
        writer.emit(
            "content_block_start",
            &object! { "index" => 0, "content_block" => object! { "type" => "text", "text" => "" } },
        );
    }
    emit_delta(writer, 0, ["text_delta", "text"], text);
}

pub(super) fn emit_end(writer: &mut EventWriter<'_>, message: &Object) {
    if writer.text.is_empty() {
        let start = message.clone().with("content", &[(); 0]).with("stop_reason", &());
        writer.emit("message_start", &object! { "message" => start });
    }
    for (index, block) in message.list("content").into_iter().enumerate() {
        let (start, deltas) = match block.text("type").as_str() {
            "text" => (
                object! { "text" => "" },
                vec![(["text_delta", "text"], block.text("text"))],
            ),
            "thinking" => {
                let fields = [["thinking_delta", "thinking"], ["signature_delta", "signature"]];
                (
                    object! { "thinking" => "", "signature" => "" },
                    fields.map(|names| (names, block.text(names[1]))).into(),
                )
            }
            _ => match block.get("input") {
                Some(input) => (
                    object! { "input" => Object::default() },
                    vec![(["input_json_delta", "partial_json"], input.to_string())],
                ),
                None => (Object::default(), Vec::new()),
            },
        };
        if writer.text.is_empty() {
            writer.emit(
                "content_block_start",
                &object! { "index" => index, "content_block" => block.with_overrides(&start) },
            );
        }
        for (names, text) in deltas {
            let rest = writer.take_unsent_text(&text);
            if !rest.is_empty() {
                emit_delta(writer, index, names, &rest);
            }
        }
        writer.emit("content_block_stop", &object! { "index" => index });
    }
    let stop = object! { "stop_reason" => message.get("stop_reason"), "stop_sequence" => message.get("stop_sequence") };
    let stop = stop.with_overrides(&object! { "stop_details" => message.get("stop_details") });
    writer.emit(
        "message_delta",
        &object! { "delta" => stop, "usage" => message.get("usage") },
    );
    writer.emit("message_stop", &Object::default());
}

pub(super) fn push_event(gatherer: &mut ResponseAssembler, event: &Object) -> StreamStage {
    match event.text("type").as_str() {
        "message" => StreamStage::Whole,
        "message_start" => {
            gatherer.head = event.object("message");
            StreamStage::Opening
        }
        "ping" => StreamStage::Opening,
        "content_block_start" => {
            let block = event.object("content_block");
            let stage = if block.text("type") == "tool_use" {
                StreamStage::Call
            } else {
                StreamStage::Output
            };
            gatherer.part(event.read("index")).start = block;
            stage
        }
        "content_block_delta" => {
            let mut delta: Value = event.read("delta");
            if let Some(fields) = delta.as_object_mut() {
                fields.remove("type");
                if let Some(citation) = fields.remove("citation") {
                    fields.insert("citations".to_owned(), json!([citation]));
                }
            }
            merge_delta(&mut gatherer.part(event.read("index")).merged, delta);
            StreamStage::Output
        }
        "message_delta" => {
            let usage = gatherer
                .head
                .object("usage")
                .with_overrides(&event.object("usage"));
            gatherer.head = std::mem::take(&mut gatherer.head)
                .with_overrides(&event.object("delta"))
                .with("usage", &usage);
            StreamStage::End
        }
        "message_stop" => StreamStage::End,
        _ => StreamStage::Output,
    }
}

pub(super) fn assemble(gatherer: ResponseAssembler) -> Object {
    let blocks = gatherer.parts.into_iter().map(|part| {
        let mut block = part.start;
        for (name, value) in part.merged.as_object().into_iter().flatten() {
            match (name.as_str(), value.as_str()) {
                ("partial_json", Some("")) => {}
                ("partial_json", Some(arguments)) => {
                    block.set("input", &ToolUse::arguments_object(arguments));
                }
                (_, Some(text)) => block.set(name, &(block.text(name) + text)),
                (_, None) => block.set(name, value),
            }
        }
        block
    });
    gatherer.head.with("content", &blocks.collect::<Vec<_>>())
}
