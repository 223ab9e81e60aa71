//! Responses of the mock server, from complete protocol messages down to raw bytes.

use std::fmt::Write as _;
use std::io::{self, Write};
use std::time::Duration;

use serde_json::{Value, json};

use super::Protocol;

/// Input tokens that a response reports by default.
pub const USAGE_IN: u64 = 500;
/// Output tokens that a response reports by default.
pub const USAGE_OUT: u64 = 50;

/// The terminator of a chat completion stream.
pub const DONE: &str = "data: [DONE]\n\n";

/// A complete HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    head: Option<Head>,
    parts: Vec<Part>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Head {
    status: u16,
    headers: Vec<(String, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Bytes(Vec<u8>),
    Pause(Duration),
}

impl Response {
    /// Sends exactly these bytes, including any status line and headers, then closes the connection.
    pub fn raw(bytes: impl Into<Vec<u8>>) -> Self {
        Self {
            head: None,
            parts: vec![Part::Bytes(bytes.into())],
        }
    }

    /// Returns a response with this status, body and `Content-Type`. An empty `content_type` omits the header.
    pub fn status(status: u16, content_type: &str, body: impl Into<Vec<u8>>) -> Self {
        let response = Self {
            head: Some(Head {
                status,
                headers: Vec::new(),
            }),
            parts: vec![Part::Bytes(body.into())],
        };
        if content_type.is_empty() {
            response
        } else {
            response.header("content-type", content_type)
        }
    }

    /// Returns a JSON response with this status.
    pub fn json(status: u16, body: &Value) -> Self {
        Self::status(status, "application/json", body.to_string())
    }

    /// Returns a 200 response whose body is an event stream; see [`events`], [`named_events`] and [`DONE`].
    pub fn stream(body: impl Into<Vec<u8>>) -> Self {
        Self::status(200, "text/event-stream", body)
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> Self {
        if let Some(head) = &mut self.head {
            head.headers.push((name.to_owned(), value.to_owned()));
        }
        self
    }

    /// Adds bytes to the body.
    #[must_use]
    pub fn then(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.parts.push(Part::Bytes(bytes.into()));
        self
    }

    /// Pauses before sending the bytes that are added next.
    #[must_use]
    pub fn then_pause(mut self, pause: Duration) -> Self {
        self.parts.push(Part::Pause(pause));
        self
    }

    pub(super) fn write(&self, mut out: impl Write) -> io::Result<()> {
        if let Some(head) = &self.head {
            out.write_all(self.head_text(head).as_bytes())?;
        }
        for part in &self.parts {
            match part {
                Part::Bytes(bytes) => out.write_all(bytes)?,
                Part::Pause(pause) => crate::wait::pause(*pause),
            }
            out.flush()?;
        }
        Ok(())
    }

    fn head_text(&self, head: &Head) -> String {
        let length: usize = self
            .parts
            .iter()
            .map(|part| match part {
                Part::Bytes(bytes) => bytes.len(),
                Part::Pause(_) => 0,
            })
            .sum();
        let mut text = format!(
            "HTTP/1.1 {} Said\r\ncontent-length: {length}\r\nconnection: close\r\n",
            head.status
        );
        for (name, value) in &head.headers {
            let _ = write!(text, "{name}: {value}\r\n");
        }
        text.push_str("\r\n");
        text
    }
}

/// A tool call in a model response.
#[derive(Debug, Clone, Copy)]
pub struct ToolAsk<'a> {
    pub id: &'a str,
    pub name: &'a str,
    /// The arguments, as JSON.
    pub args: &'a str,
}

/// Formats chunks as unnamed server-sent events, without the terminator.
pub fn events(chunks: &[Value]) -> String {
    let mut text = String::new();
    for chunk in chunks {
        let _ = write!(text, "data: {chunk}\n\n");
    }
    text
}

/// Formats Messages or Responses events as server-sent events, each named after its `type`.
pub fn named_events(events: &[Value]) -> String {
    let mut text = String::new();
    for event in events {
        let name = event["type"].as_str().unwrap_or_default();
        let _ = write!(text, "event: {name}\ndata: {event}\n\n");
    }
    text
}

/// Returns one chunk of a streamed chat completion. Pass `null` to leave `finish` or `usage` unset.
pub fn chunk(delta: &Value, finish: &Value, usage: &Value) -> Value {
    let mut whole = json!({
        "id": "c1",
        "object": "chat.completion.chunk",
        "created": 1,
        "model": "m",
        "choices": [{ "index": 0, "delta": delta, "finish_reason": finish }],
    });
    if !usage.is_null() {
        whole["usage"] = usage.clone();
    }
    whole
}

pub(super) fn usage(protocol: Protocol, tokens_in: u64, tokens_out: u64) -> Value {
    match protocol {
        Protocol::Openai => json!({
            "prompt_tokens": tokens_in,
            "completion_tokens": tokens_out,
            "total_tokens": tokens_in + tokens_out,
        }),
        Protocol::Anthropic => json!({ "input_tokens": tokens_in, "output_tokens": tokens_out }),
        Protocol::Responses => json!({
            "input_tokens": tokens_in,
            "output_tokens": tokens_out,
            "total_tokens": tokens_in + tokens_out,
        }),
    }
}

pub(super) fn said(protocol: Protocol, text: &str, usage: Value) -> Response {
    match protocol {
        Protocol::Openai => {
            let words = chunk(
                &json!({ "role": "assistant", "content": text }),
                &Value::Null,
                &Value::Null,
            );
            let end = chunk(&json!({}), &json!("stop"), &usage);
            Response::stream(events(&[words, end]) + DONE)
        }
        Protocol::Anthropic => Response::stream(named_events(&messages(
            vec![json!({ "type": "text", "text": text })],
            "end_turn",
            usage,
        ))),
        Protocol::Responses => {
            let content = json!([{ "type": "output_text", "text": text, "annotations": [] }]);
            let item = json!({ "type": "message", "id": "msg_1", "role": "assistant", "content": content });
            Response::stream(named_events(&responses(&[item], usage)))
        }
    }
}

pub(super) fn asked(protocol: Protocol, tools: &[ToolAsk<'_>]) -> Response {
    let counted = usage(protocol, USAGE_IN, USAGE_OUT);
    match protocol {
        Protocol::Openai => {
            let calls: Vec<Value> = (0..)
                .zip(tools)
                .map(|(index, tool): (u32, _)| {
                    json!({
                        "index": index,
                        "id": tool.id,
                        "type": "function",
                        "function": { "name": tool.name, "arguments": tool.args },
                    })
                })
                .collect();
            let words = chunk(
                &json!({ "role": "assistant", "content": null, "tool_calls": calls }),
                &Value::Null,
                &Value::Null,
            );
            let end = chunk(&json!({}), &json!("tool_calls"), &counted);
            Response::stream(events(&[words, end]) + DONE)
        }
        Protocol::Anthropic => {
            let blocks = tools.iter().map(|tool| {
                let input: Value = serde_json::from_str(tool.args).unwrap_or(Value::Null);
                json!({ "type": "tool_use", "id": tool.id, "name": tool.name, "input": input })
            });
            Response::stream(named_events(&messages(blocks.collect(), "tool_use", counted)))
        }
        Protocol::Responses => {
            let item = |tool: &ToolAsk<'_>| json!({ "type": "function_call", "call_id": tool.id, "name": tool.name, "arguments": tool.args });
            let items: Vec<Value> = tools.iter().map(item).collect();
            Response::stream(named_events(&responses(&items, counted)))
        }
    }
}

/// Returns the events of a completed response with these output items.
fn responses(items: &[Value], usage: Value) -> Vec<Value> {
    let response = |status: &str, output: &[Value]| json!({ "id": "resp_1", "object": "response", "model": "m", "status": status, "output": output });
    let mut all = vec![json!({ "type": "response.created", "response": response("in_progress", &[]) })];
    for (index, item) in items.iter().enumerate() {
        all.push(json!({ "type": "response.output_item.added", "output_index": index, "item": item }));
        if let Some(text) = item["content"][0].get("text") {
            all.push(json!({ "type": "response.output_text.delta", "output_index": index, "content_index": 0, "delta": text }));
        }
        all.push(json!({ "type": "response.output_item.done", "output_index": index, "item": item }));
    }
    let mut end = json!({ "type": "response.completed", "response": response("completed", items) });
    end["response"]["usage"] = usage;
    all.push(end);
    all
}

/// Returns the Messages events of a response with these content blocks. Each block is complete in its start event.
fn messages(blocks: Vec<Value>, stop: &str, usage: Value) -> Vec<Value> {
    let mut start = json!({ "type": "message_start", "message": { "model": "m", "content": [] } });
    let mut end = json!({ "type": "message_delta", "delta": { "stop_reason": stop } });
    if !usage.is_null() {
        start["message"]["usage"] = usage.clone();
        end["usage"] = usage;
    }
    let mut all = vec![start];
    for (index, block) in (0..).zip(blocks) {
        let index: u32 = index;
        all.push(json!({ "type": "content_block_start", "index": index, "content_block": block }));
        all.push(json!({ "type": "content_block_stop", "index": index }));
    }
    all.push(end);
    all.push(json!({ "type": "message_stop" }));
    all
}
