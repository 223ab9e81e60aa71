//! Responses in a client's protocol: built from a model's output, split into a stream of events, or assembled from one.

use anthill_contracts::job::protocol::AskReply;
use anthill_contracts::ports::model::{Delivery, ModelApi, RawRequest, StopReason, Usage};

use serde_json::Value;

use crate::json::Object;
use crate::prompt::ToolUse;

mod chat;
mod messages;
mod responses;

/// A model's output, independent of any protocol.
pub struct ModelOutput {
    pub text: String,
    /// The model's message, if it refused to answer.
    pub refusal: Option<String>,
    pub calls: Vec<ToolUse>,
    pub stop: StopReason,
    /// The stop sequence at which the text was truncated.
    pub stop_sequence: Option<String>,
    pub usage: Usage,
    /// The number of output tokens that were reasoning.
    pub reasoning_tokens: u64,
}

impl ModelOutput {
    /// Converts a recorded reply that has no raw response body to send to the client.
    pub(crate) fn from_reply(reply: AskReply) -> Self {
        let calls = reply.calls.into_iter().map(|call| ToolUse {
            id: call.id,
            name: call.name,
            arguments: call
                .args
                .as_str()
                .map_or_else(|| call.args.to_string(), str::to_owned),
            is_custom: false,
        });
        let is_refusal = reply.stop == StopReason::Refusal;
        Self {
            refusal: is_refusal.then(|| reply.text.clone()),
            text: if is_refusal { String::new() } else { reply.text },
            calls: calls.collect(),
            stop: reply.stop,
            stop_sequence: None,
            usage: Usage {
                tokens_in: reply.tokens.input,
                cached_in: reply.tokens.cached,
                cache_written: 0,
                tokens_out: reply.tokens.output,
            },
            reasoning_tokens: 0,
        }
    }

    /// Returns the complete response body in the request's protocol.
    pub fn response_body(&self, request: &RawRequest) -> String {
        let response = match request.api {
            ModelApi::Chat => chat::response(&request.delivery, self),
            ModelApi::Responses => responses::response(request, self),
            _ => messages::response(&request.delivery, self),
        };
        response.to_string()
    }
}

/// Writes a response as server-sent events.
pub struct EventWriter<'a> {
    request: &'a RawRequest,
    /// The text that was streamed before the response was complete.
    text: String,
    events: String,
    count: u64,
}

impl<'a> EventWriter<'a> {
    pub const fn new(request: &'a RawRequest) -> Self {
        Self {
            request,
            text: String::new(),
            events: String::new(),
            count: 0,
        }
    }

    /// Returns the text streamed so far.
    pub fn streamed_text(&self) -> &str {
        &self.text
    }

    /// Returns the events that append `text` to the stream.
    pub fn text(&mut self, text: &str) -> String {
        match self.request.api {
            ModelApi::Chat => chat::emit_text(self, text),
            ModelApi::Responses => responses::emit_text(self, text),
            _ => messages::emit_text(self, text),
        }
        self.text.push_str(text);
        std::mem::take(&mut self.events)
    }

    /// Returns the remaining events for the complete `response`, whose text starts with the text streamed so far.
    pub fn end(mut self, response: &str) -> String {
        let response = Object::parse(response);
        match self.request.api {
            ModelApi::Chat => chat::emit_end(&mut self, &response),
            ModelApi::Responses => responses::emit_end(&mut self, &response),
            _ => messages::emit_end(&mut self, &response),
        }
        self.events
    }

    fn emit(&mut self, kind: &str, fields: &Object) {
        let mut data = Object::default().with("type", kind).with_overrides(fields);
        if self.request.api == ModelApi::Responses {
            data.set("sequence_number", &self.count);
        }
        self.count += 1;
        self.events += &event(kind, &data.to_string());
    }

    /// Returns the part of a block's text that has not been streamed yet, and resets the streamed text.
    fn take_unsent_text(&mut self, text: &str) -> String {
        let written = std::mem::take(&mut self.text);
        text.strip_prefix(&written).unwrap_or_default().to_owned()
    }
}

/// Formats a server-sent event.
pub fn event(name: &str, data: &str) -> String {
    let data = data.replace(['\n', '\r'], "\ndata: ");
    if name.is_empty() {
        format!("data: {data}\n\n")
    } else {
        format!("event: {name}\ndata: {data}\n\n")
    }
}

/// The role of an event in its stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamStage {
    /// An event that carries no output, so the request can still be retried without breaking the stream.
    Opening,
    Output,
    /// Part of a tool call.
    Call,
    /// Carries only token counts.
    Usage,
    /// Marks the response as complete.
    End,
    /// The data is the complete response and not an event.
    Whole,
}

/// Assembles the complete response from a provider's events.
pub struct ResponseAssembler {
    api: ModelApi,
    /// The response's top-level fields.
    head: Object,
    parts: Vec<StreamedPart>,
    is_whole: bool,
    /// The tool calls of a chat completion's stream.
    calls: Vec<chat::StreamedCall>,
}

/// A choice, item or content block of a streamed response.
#[derive(Default)]
struct StreamedPart {
    index: u64,
    /// The initial fields.
    start: Object,
    /// The merged deltas.
    merged: Value,
}

impl ResponseAssembler {
    pub fn new(api: ModelApi) -> Self {
        Self {
            api,
            head: Object::default(),
            parts: Vec::new(),
            is_whole: false,
            calls: Vec::new(),
        }
    }

    /// Returns an event's data with the required fields that the server omitted, or `None` if none is missing.
    pub fn fill_missing_fields(&mut self, data: &str, delivery: &Delivery) -> Option<String> {
        (self.api == ModelApi::Chat).then(|| chat::fill_missing_fields(data, delivery, &mut self.calls))?
    }

    /// Merges an event's data into the response, and classifies the event.
    pub fn push(&mut self, data: &str) -> StreamStage {
        if data.trim() == "[DONE]" {
            return StreamStage::End;
        }
        let event = Object::parse(data);
        let stage = match self.api {
            ModelApi::Chat => chat::push_event(self, &event),
            ModelApi::Responses => responses::push_event(self, &event),
            ModelApi::Messages => messages::push_event(self, &event),
            ModelApi::TokenCount | ModelApi::Embeddings => StreamStage::Whole,
        };
        if stage == StreamStage::Whole {
            self.head = event;
            self.is_whole = true;
        }
        stage
    }

    /// Returns the response's id, once it is known.
    pub fn id(&self) -> String {
        self.head.text("id")
    }

    /// Returns the complete response.
    pub fn finish(self) -> Object {
        match self.api {
            _ if self.is_whole => self.head,
            ModelApi::Chat => chat::assemble(self),
            ModelApi::Responses => responses::assemble(self),
            _ => messages::assemble(self),
        }
    }

    fn part(&mut self, index: u64) -> &mut StreamedPart {
        let place = self.parts.iter().rposition(|part| part.index == index);
        let place = place.unwrap_or_else(|| {
            self.parts.push(StreamedPart {
                index,
                ..StreamedPart::default()
            });
            self.parts.len() - 1
        });
        &mut self.parts[place]
    }
}

/// Merges a delta into the earlier ones: strings are appended, list entries are matched by their `index`, and a
/// repeated identifier such as `id` or `role` is ignored.
fn merge_delta(sum: &mut Value, delta: Value) {
    match (sum, delta) {
        (_, Value::Null) => {}
        (Value::String(text), Value::String(more)) => text.push_str(&more),
        (Value::Object(fields), Value::Object(more)) => {
            for (name, value) in more {
                let is_name = [
                    "finish_reason",
                    "format",
                    "id",
                    "name",
                    "native_finish_reason",
                    "role",
                    "type",
                ]
                .contains(&name.as_str());
                let field = fields.entry(name).or_insert(Value::Null);
                if !(is_name && *field == value) {
                    merge_delta(field, value);
                }
            }
        }
        (Value::Array(entries), Value::Array(more)) => {
            for entry in more {
                let differs = |known: &Value, name| {
                    entry[name]
                        .as_str()
                        .is_some_and(|own| !own.is_empty() && known[name].is_string() && known[name] != own)
                };
                let place = entries
                    .iter()
                    .rposition(|known| entry["index"].is_number() && known["index"] == entry["index"]);
                match place
                    .filter(|place| !differs(&entries[*place], "id") && !differs(&entries[*place], "type"))
                {
                    Some(place) => merge_delta(&mut entries[place], entry),
                    None => entries.push(entry),
                }
            }
        }
        (sum, delta) => *sum = delta,
    }
}
