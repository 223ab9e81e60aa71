//! Responses.

use anthill_contracts::job::protocol::Reply;
use anthill_contracts::ports::model::StopReason;
use anthill_contracts::ports::tool::json_bytes;
use serde_json::{Map, Value, json};

use crate::form::{Form, Head, arguments};
use crate::memory::{ScopedMemory, new_id};
use crate::request::{Read, Request, field, typed, unsupported};

/// Maximum size of the items that one request refers to.
const REFERRED_BYTES_MAX: usize = 4 * 1024 * 1024;

pub(crate) fn read(request: &mut Request, memory: &ScopedMemory) -> Read<()> {
    request.question.system = request.take("instructions")?.unwrap_or_default();
    match request.remove("input") {
        Value::Array(items) => items
            .into_iter()
            .try_for_each(|item| read_item(request, item, memory))?,
        text => request.message("user", typed::<String>("input", text)?.into())?,
    }
    request.tools(Value::take)?;
    request.limit("max_output_tokens")?;
    // A summary of the reasoning is optional for the provider too.
    request.question.reasoning_effort = field(&mut request.remove("reasoning"), "effort")?;
    let mut text: Map<String, Value> = request.take("text")?.unwrap_or_default();
    if let Some(format) = request.format(&text.remove("format").unwrap_or_default(), "/schema")? {
        text.insert("format".to_owned(), format);
    }
    text.retain(|_, value| !value.is_null());
    if !text.is_empty() {
        request.passed.fields.insert("text".to_owned(), text.into());
    }
    Ok(())
}

fn read_item(request: &mut Request, mut item: Value, memory: &ScopedMemory) -> Read<()> {
    match field::<Option<String>>(&mut item, "type")?.as_deref() {
        None | Some("message") => request.message(&field::<String>(&mut item, "role")?, field(&mut item, "content")?),
        Some("function_call") => request.call(field(&mut item, "call_id")?, &mut item),
        Some("function_call_output") => request.result(field(&mut item, "call_id")?, field(&mut item, "output")?),
        Some("item_reference") => match memory.find(&field::<String>(&mut item, "id")?) {
            Some(known) => {
                request.referred_bytes += json_bytes(&known);
                if request.referred_bytes > REFERRED_BYTES_MAX {
                    return Err(format!("the items that `item_reference` names exceed {REFERRED_BYTES_MAX} bytes"));
                }
                read_item(request, known, memory)
            }
            None => Err("this node no longer has the item of an `item_reference`: send `store: false`, and the items themselves".to_owned()),
        },
        Some("reasoning") => Ok(()),
        Some(kind) => Err(unsupported(kind, "the input can have messages, function calls and their outputs")),
    }
}

/// Writes a response.
pub(crate) struct Output {
    head: Head,
    memory: ScopedMemory,
    /// The part that the ids of its items share.
    stem: String,
    has_text: bool,
    /// The events that have not been returned, and the number of all events.
    events: String,
    count: u64,
}

impl Output {
    pub(crate) fn new(head: Head, memory: ScopedMemory) -> Self {
        Self {
            head,
            memory,
            stem: new_id(),
            has_text: false,
            events: String::new(),
            count: 0,
        }
    }

    fn object(&self, status: &str, output: &[Value]) -> Value {
        json!({
            "id": self.head.id,
            "object": "response",
            "created_at": self.head.created,
            "model": self.head.model,
            "status": status,
            "output": output,
            "error": null,
            "incomplete_details": null,
            "parallel_tool_calls": true,
            "tool_choice": "auto",
            "tools": [],
        })
    }

    fn message(&self, status: &str, content: &[Value]) -> Value {
        let id = format!("msg_{}", self.stem);
        json!({ "id": id, "type": "message", "role": "assistant", "status": status, "content": content })
    }

    fn emit(&mut self, kind: &str, mut event: Value) {
        if self.count == 0 && kind != "response.created" {
            for start in ["response.created", "response.in_progress"] {
                self.emit(start, json!({ "response": self.object("in_progress", &[]) }));
            }
        }
        (event["type"], event["sequence_number"]) = (kind.into(), self.count.into());
        self.count += 1;
        self.events
            .extend(["event: ", kind, "\ndata: ", &event.to_string(), "\n\n"]);
    }

    /// Emits an event about the text, which is the first part of the first item.
    fn emit_text(&mut self, kind: &str, name: &str, value: impl Into<Value>) {
        let id = format!("msg_{}", self.stem);
        let mut event = json!({ "item_id": id, "output_index": 0, "content_index": 0, "logprobs": [] });
        event[name] = value.into();
        self.emit(kind, event);
    }

    fn begin_text(&mut self) {
        if !std::mem::replace(&mut self.has_text, true) {
            let item = self.message("in_progress", &[]);
            self.emit(
                "response.output_item.added",
                json!({ "output_index": 0, "item": item }),
            );
            self.emit_text("response.content_part.added", "part", part(""));
        }
    }
}

impl Form for Output {
    fn whole(&mut self, reply: &Reply) -> Value {
        let cut = match reply.stop {
            StopReason::Length | StopReason::Context => Some("max_output_tokens"),
            StopReason::Filtered => Some("content_filter"),
            _ => None,
        };
        let status = if cut.is_some() { "incomplete" } else { "completed" };
        let has_text = !reply.text.is_empty() || reply.calls.is_empty();
        let text = has_text.then(|| self.message(status, &[part(&reply.text)]));
        let calls = reply.calls.iter().enumerate().map(|(index, call)| {
            json!({
                "id": format!("fc_{}_{index}", self.stem),
                "type": "function_call",
                "status": "completed",
                "call_id": call.id,
                "name": call.name,
                "arguments": arguments(call),
            })
        });
        let items: Vec<Value> = text.into_iter().chain(calls).collect();
        for item in &items {
            self.memory.keep(item["id"].as_str().unwrap_or_default(), item);
        }
        let (mut whole, tokens) = (self.object(status, &items), reply.tokens);
        whole["incomplete_details"] = cut.map(|reason| json!({ "reason": reason })).into();
        whole["usage"] = json!({
            "input_tokens": tokens.input,
            "input_tokens_details": { "cached_tokens": tokens.cached, "cache_write_tokens": 0 },
            "output_tokens": tokens.output,
            "output_tokens_details": { "reasoning_tokens": 0 },
            "total_tokens": tokens.input + tokens.output,
        });
        whole
    }

    fn text(&mut self, text: &str) -> String {
        self.begin_text();
        self.emit_text("response.output_text.delta", "delta", text);
        std::mem::take(&mut self.events)
    }

    fn end(&mut self, reply: &Reply) -> String {
        let whole = self.whole(reply);
        for (index, item) in whole["output"].as_array().into_iter().flatten().enumerate() {
            if item["type"] == "message" {
                self.begin_text();
                self.emit_text("response.output_text.done", "text", reply.text.as_str());
                self.emit_text("response.content_part.done", "part", part(&reply.text));
            } else {
                let mut empty = item.clone();
                (empty["status"], empty["arguments"]) = ("in_progress".into(), "".into());
                self.emit(
                    "response.output_item.added",
                    json!({ "output_index": index, "item": empty }),
                );
                for (kind, name) in [("delta", "delta"), ("done", "arguments")] {
                    let event = json!({ "item_id": item["id"], "output_index": index, "name": item["name"], name: item["arguments"] });
                    self.emit(&format!("response.function_call_arguments.{kind}"), event);
                }
            }
            self.emit(
                "response.output_item.done",
                json!({ "output_index": index, "item": item }),
            );
        }
        let status = whole["status"].as_str().unwrap_or_default();
        self.emit(&format!("response.{status}"), json!({ "response": whole }));
        std::mem::take(&mut self.events)
    }

    fn failure(&mut self, error: &Value) -> String {
        let event =
            json!({ "error": error, "code": error["code"], "message": error["message"], "param": null });
        self.emit("error", event);
        std::mem::take(&mut self.events)
    }
}

fn part(text: &str) -> Value {
    json!({ "type": "output_text", "text": text, "annotations": [], "logprobs": [] })
}
