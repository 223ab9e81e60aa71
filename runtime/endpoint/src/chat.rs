//! Chat completions.

use anthill_contracts::job::protocol::Reply;
use anthill_contracts::ports::model::StopReason;
use serde_json::{Value, json};

use crate::form::{Form, Head, arguments};
use crate::request::{Read, Request, field, unsupported};

pub(crate) fn read(request: &mut Request) -> Read<()> {
    for mut message in request.take::<Vec<Value>>("messages")?.unwrap_or_default() {
        if let Some(name) = ["audio", "function_call"]
            .into_iter()
            .find(|name| !message[name].is_null())
        {
            return Err(unsupported(
                name,
                "a message can have text, images and `tool_calls`",
            ));
        }
        let (role, content) = (
            field::<String>(&mut message, "role")?,
            field(&mut message, "content")?,
        );
        if role == "tool" {
            request.result(field(&mut message, "tool_call_id")?, content)?;
            continue;
        }
        request.message(&role, content)?;
        for mut call in field::<Option<Vec<Value>>>(&mut message, "tool_calls")?.unwrap_or_default() {
            request.call(field(&mut call, "id")?, &mut field(&mut call, "function")?)?;
        }
    }
    request.tools(|tool| tool["function"].take())?;
    request.limit("max_tokens")?;
    request.limit("max_completion_tokens")?;
    request.question.reasoning_effort = request.take("reasoning_effort")?;
    let format = request.remove("response_format");
    if let Some(format) = request.format(&format, "/json_schema/schema")? {
        request.passed.fields.insert("response_format".to_owned(), format);
    }
    Ok(())
}

/// Writes a chat completion.
pub(crate) struct Completion {
    head: Head,
    streams_usage: bool,
    has_begun: bool,
}

impl Completion {
    pub(crate) const fn new(head: Head, streams_usage: bool) -> Self {
        Self {
            head,
            streams_usage,
            has_begun: false,
        }
    }

    fn object(&self, kind: &str, choices: &Value) -> Value {
        let Head { id, model, created } = &self.head;
        json!({ "id": id, "object": kind, "created": created, "model": model, "choices": choices })
    }

    fn chunk(&mut self, mut delta: Value, finish: Option<&str>) -> String {
        if !std::mem::replace(&mut self.has_begun, true) {
            delta["role"] = "assistant".into();
        }
        let choices = json!([{ "index": 0, "delta": delta, "finish_reason": finish }]);
        event(&self.object("chat.completion.chunk", &choices))
    }
}

impl Form for Completion {
    fn whole(&mut self, reply: &Reply) -> Value {
        let text = Some(&reply.text).filter(|text| !text.is_empty() || reply.calls.is_empty());
        let mut message = json!({ "role": "assistant", "content": text, "refusal": null });
        if !reply.calls.is_empty() {
            message["tool_calls"] = calls(reply).collect();
        }
        let choices =
            json!([{ "index": 0, "message": message, "finish_reason": finish(reply), "logprobs": null }]);
        let mut whole = self.object("chat.completion", &choices);
        whole["usage"] = usage(reply);
        whole
    }

    fn text(&mut self, text: &str) -> String {
        self.chunk(json!({ "content": text }), None)
    }

    fn end(&mut self, reply: &Reply) -> String {
        let mut events = String::new();
        for (index, mut call) in calls(reply).enumerate() {
            call["index"] = index.into();
            events += &self.chunk(json!({ "tool_calls": [call] }), None);
        }
        events += &self.chunk(json!({}), Some(finish(reply)));
        if self.streams_usage {
            let mut last = self.object("chat.completion.chunk", &json!([]));
            last["usage"] = usage(reply);
            events += &event(&last);
        }
        events + "data: [DONE]\n\n"
    }

    fn failure(&mut self, error: &Value) -> String {
        event(&json!({ "error": error }))
    }
}

fn event(data: &Value) -> String {
    format!("data: {data}\n\n")
}

fn calls(reply: &Reply) -> impl Iterator<Item = Value> {
    reply.calls.iter().map(|call| {
        json!({ "id": call.id, "type": "function", "function": { "name": call.name, "arguments": arguments(call) } })
    })
}

const fn finish(reply: &Reply) -> &'static str {
    match reply.stop {
        StopReason::Length | StopReason::Context => "length",
        StopReason::Filtered => "content_filter",
        _ if !reply.calls.is_empty() => "tool_calls",
        _ => "stop",
    }
}

fn usage(reply: &Reply) -> Value {
    let tokens = reply.tokens;
    json!({
        "prompt_tokens": tokens.input,
        "completion_tokens": tokens.output,
        "total_tokens": tokens.input + tokens.output,
        "prompt_tokens_details": { "cached_tokens": tokens.cached },
    })
}
