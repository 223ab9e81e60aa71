//! Responses in the Responses protocol.

use anthill_contracts::ports::model::{RawRequest, StopReason};

use super::{EventWriter, ModelOutput, ResponseAssembler, StreamStage};
use crate::json::{Object, is_empty, object};
use crate::responses_tools;

/// The fields that a response repeats from its request, with their defaults.
const ECHOED_FIELDS: &str = r#"{"instructions":null,"previous_response_id":null,"tools":[],"tool_choice":"auto","truncation":"disabled",
"parallel_tool_calls":true,"top_p":1,"presence_penalty":0,"frequency_penalty":0,"top_logprobs":0,"temperature":1,"max_output_tokens":null,
"max_tool_calls":null,"store":true,"background":false,"service_tier":"default","metadata":{},"safety_identifier":null,"prompt_cache_key":null}"#;

/// Returns a response that has no output yet.
fn head(request: &RawRequest) -> Object {
    let delivery = &request.delivery;
    let fields = Object::parse(&request.fields).with_overrides(&Object::parse(&delivery.labels));
    let mut echoed = Object::parse(ECHOED_FIELDS);
    echoed.replace_values(|name, _| fields.get(name).map(ToOwned::to_owned));
    let tools = fields
        .list("tools")
        .into_iter()
        .map(|tool| match tool.text("type").as_str() {
            "function" => {
                object! { "description" => (), "parameters" => (), "strict" => () }.with_overrides(&tool)
            }
            _ => tool,
        });
    object! {
        "id" => delivery.id, "object" => "response", "created_at" => delivery.created, "completed_at" => (), "model" => delivery.model,
        "status" => "in_progress", "output" => [(); 0], "error" => (), "incomplete_details" => (), "usage" => (),
        "text" => object! { "format" => object! { "type" => "text" } }.with_overrides(&fields.object("text")),
        "reasoning" => object! { "effort" => (), "summary" => () }.with_overrides(&fields.object("reasoning")),
    }
    .concat(echoed)
    .with("tools", &tools.collect::<Vec<_>>())
}

/// Returns the id for an item of a response that anthill generates.
fn item_id(request: &RawRequest, kind: &str, index: usize) -> String {
    let id = &request.delivery.id;
    format!("{kind}_{}_{index}", id.strip_prefix("resp_").unwrap_or(id))
}

fn message(request: &RawRequest, status: &str, content: &[Object]) -> Object {
    object! { "id" => item_id(request, "msg", 0), "type" => "message", "role" => "assistant", "status" => status, "content" => content }
}

fn text_part(text: &str) -> Object {
    object! { "type" => "output_text", "text" => text, "annotations" => [(); 0], "logprobs" => [(); 0] }
}

pub(super) fn response(request: &RawRequest, output: &ModelOutput) -> Object {
    let cut = match output.stop {
        StopReason::Length | StopReason::Context => Some("max_output_tokens"),
        StopReason::Filtered | StopReason::SchemaFailure => Some("content_filter"),
        _ => None,
    };
    let status = if cut.is_some() { "incomplete" } else { "completed" };
    let has_text = !output.text.is_empty() || output.calls.is_empty() && output.refusal.is_none();
    let rejection = output
        .refusal
        .as_ref()
        .map(|text| object! { "type" => "refusal", "refusal" => text });
    let parts: Vec<_> = has_text
        .then(|| text_part(&output.text))
        .into_iter()
        .chain(rejection)
        .collect();
    let text = (!parts.is_empty()).then(|| message(request, status, &parts));
    let tools = responses_tools::declared(request);
    let calls = output.calls.iter().enumerate().map(|(index, call)| {
        let id = item_id(request, if call.is_custom { "ctc" } else { "fc" }, index);
        responses_tools::restore(call.to_responses(), &tools)
            .with("id", &id)
            .with("status", status)
    });
    let tokens = output.usage;
    let usage = object! {
        "input_tokens" => tokens.tokens_in,
        "input_tokens_details" => object! { "cached_tokens" => tokens.cached_in, "cache_write_tokens" => tokens.cache_written },
        "output_tokens" => tokens.tokens_out,
        "output_tokens_details" => object! { "reasoning_tokens" => output.reasoning_tokens },
        "total_tokens" => tokens.tokens_in + tokens.tokens_out,
    };
    head(request).with_overrides(&object! {
        "status" => status,
        "output" => text.into_iter().chain(calls).collect::<Vec<_>>(),
        "incomplete_details" => cut.map(|reason| object! { "reason" => reason }),
        "usage" => usage,
    })
}

fn emit_start(writer: &mut EventWriter<'_>, response: &Object) {
    let response = response
        .clone()
        .with("status", "in_progress")
        .with("output", &[(); 0])
        .with("usage", &());
    for kind in ["response.created", "response.in_progress"] {
        writer.emit(kind, &object! { "response" => response });
    }
}

pub(super) fn emit_text(writer: &mut EventWriter<'_>, text: &str) {
    let request = writer.request;
    let at = object! { "item_id" => item_id(request, "msg", 0), "output_index" => 0, "content_index" => 0 };
    if writer.text.is_empty() {
        emit_start(writer, &head(request));
        writer.emit(
            "response.output_item.added",
            &object! { "output_index" => 0, "item" => message(request, "in_progress", &[]) },
        );
        writer.emit(
            "response.content_part.added",
            &at.clone().with("part", &text_part("")),
        );
    }
    writer.emit(
        "response.output_text.delta",
        &at.with("delta", text).with("logprobs", &[(); 0]),
    );
}

pub(super) fn emit_end(writer: &mut EventWriter<'_>, response: &Object) {
    if writer.text.is_empty() {
        emit_start(writer, response);
    }
    for (index, item) in response.list("output").into_iter().enumerate() {
        let at = object! { "item_id" => item.text("id"), "output_index" => index };
        let added = |name: &str, empty: &Object| {
            let item = item
                .clone()
                .with("status", "in_progress")
                .with(name, &empty.get(name));
            object! { "output_index" => index, "item" => item }
        };
        let empty = object! { "content" => [(); 0], "arguments" => "", "input" => "" };
        match item.text("type").as_str() {
            "message" => {
                if writer.text.is_empty() {
                    writer.emit("response.output_item.added", &added("content", &empty));
                }
                for (index, part) in item.list("content").iter().enumerate() {
                    emit_part_end(writer, &at.clone().with("content_index", &index), part);
                }
            }
            kind @ ("function_call" | "custom_tool_call") => {
                let field = if kind == "function_call" {
                    "arguments"
                } else {
                    "input"
                };
                writer.emit("response.output_item.added", &added(field, &empty));
                writer.emit(
                    &format!("response.{kind}_{field}.delta"),
                    &at.clone().with("delta", &item.get(field)),
                );
                writer.emit(
                    &format!("response.{kind}_{field}.done"),
                    &at.with("name", &item.get("name")).with(field, &item.get(field)),
                );
            }
            _ => writer.emit(
                "response.output_item.added",
                &object! { "output_index" => index, "item" => item },
            ),
        }
        writer.emit(
            "response.output_item.done",
            &object! { "output_index" => index, "item" => item },
        );
    }
    let kind = if response.text("status") == "incomplete" {
        "response.incomplete"
    } else {
        "response.completed"
    };
    writer.emit(kind, &object! { "response" => response });
}

fn emit_part_end(writer: &mut EventWriter<'_>, at: &Object, part: &Object) {
    let [kind, field] = if part.text("type") == "refusal" {
        ["refusal", "refusal"]
    } else {
        ["output_text", "text"]
    };
    if writer.text.is_empty() {
        writer.emit(
            "response.content_part.added",
            &at.clone().with("part", &part.clone().with(field, "")),
        );
    }
    let of_text = at.clone().with("logprobs", &[(); 0]);
    let rest = writer.take_unsent_text(&part.text(field));
    if !rest.is_empty() {
        writer.emit(
            &format!("response.{kind}.delta"),
            &of_text.clone().with("delta", &rest),
        );
    }
    writer.emit(
        &format!("response.{kind}.done"),
        &of_text.with(field, &part.get(field)),
    );
    writer.emit("response.content_part.done", &at.clone().with("part", part));
}

pub(super) fn push_event(gatherer: &mut ResponseAssembler, event: &Object) -> StreamStage {
    if event.text("object") == "response" {
        return StreamStage::Whole;
    }
    if event.get("response").is_some() {
        gatherer.head = event.object("response");
    }
    match event.text("type").trim_start_matches("response.") {
        "created" | "in_progress" | "queued" => StreamStage::Opening,
        "completed" | "incomplete" => StreamStage::End,
        "output_item.added" if event.object("item").get("call_id").is_some() => StreamStage::Call,
        "output_item.done" => {
            let index = gatherer.parts.len() as u64;
            gatherer.part(index).start = event.object("item");
            if event.object("item").get("call_id").is_some() {
                StreamStage::Call
            } else {
                StreamStage::Output
            }
        }
        _ => StreamStage::Output,
    }
}

/// Returns the complete response. If the server omitted the output items from its last event, the streamed items are used.
pub(super) fn assemble(gatherer: ResponseAssembler) -> Object {
    if gatherer
        .head
        .get("output")
        .is_some_and(|output| !is_empty(output))
    {
        return gatherer.head;
    }
    let items: Vec<Object> = gatherer.parts.into_iter().map(|part| part.start).collect();
    gatherer.head.with("output", &items)
}
