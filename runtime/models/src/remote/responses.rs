//! The `OpenAI` Responses protocol, used statelessly: the provider stores nothing, and encrypted reasoning is sent back
//! with each request.
//!
//! Deltas are only used to show output as it arrives. The response is built from the finished items, because
//! only they contain the complete encrypted reasoning.

use anthill_contracts::job::attachment::PDF_PREFIX;
use anthill_contracts::ports::model::{Message, StopReason, ToolChoice};
use anthill_contracts::ports::tool::ToolSpec;
use serde_json::{Value, json};

use super::body_context::BodyContext;
use super::calls::ToolCallFragment;
use super::content::ContentBuffer;
use super::failure::{AttemptFailure, ProviderErrorBody, truncate_detail};
use super::protocol::{
    AssembledResponse, BLOCKS_MAX, EventAssembler, PartialResponse, StreamProgress, args_object, data_url,
};
use super::provider_state::{self, LayoutPart};
use super::schema;
use super::sse::{DONE, SseEvent};
use super::usage::ReportedUsage;

pub(crate) fn body(wire: &BodyContext<'_>) -> Value {
    let request = wire.request;
    let mut body = json!({
        "model": request.model.name(),
        "max_output_tokens": wire.limit,
        "stream": true,
        "store": false,
        "include": ["reasoning.encrypted_content"],
    });
    let mut input = Vec::new();
    match wire.marked_system("input_text") {
        Some(parts) => input.push(json!({ "type": "message", "role": "system", "content": parts })),
        None if wire.system.is_empty() => {}
        None => body["instructions"] = wire.system.as_ref().into(),
    }
    for (position, message) in request.messages.iter().enumerate() {
        add_items(wire, position, message, &mut input);
    }
    body["input"] = input.into();
    if !request.tools.is_empty() {
        body["tools"] = request.tools.iter().map(tool_definition).collect();
        match &request.settings.tool_choice {
            Some(ToolChoice::Named(name)) => {
                body["tool_choice"] = json!({ "type": "function", "name": name });
            }
            Some(choice) => body["tool_choice"] = json!(choice),
            None => {}
        }
    }
    if let Some(effort) = request.settings.reasoning_effort {
        body["reasoning"] = json!({ "effort": effort });
    }
    if let Some(temperature) = request.settings.temperature {
        body["temperature"] = json!(temperature);
    }
    if let Some((answer, (schema, is_strict))) = request.answer_schema.as_ref().zip(wire.schema.as_ref()) {
        let name = schema::sanitize_name(&answer.name);
        body["text"]["format"] =
            json!({ "type": "json_schema", "name": name, "strict": is_strict, "schema": schema });
    }
    body
}

/// Returns a tool definition. Without `strict: false`, the API would make every argument required.
fn tool_definition(tool: &ToolSpec) -> Value {
    json!({
        "type": "function",
        "name": tool.name,
        "description": tool.description,
        "parameters": super::tool_schema::normalize(&tool.schema),
        "strict": false,
    })
}

/// Appends the input items for a message. Item IDs are omitted, because the provider would look them up in
/// its storage.
fn add_items(wire: &BodyContext<'_>, position: usize, message: &Message, items: &mut Vec<Value>) {
    match message {
        Message::User { text, images } => {
            let mut parts = wire.text_parts("input_text", position, text);
            parts.extend(images.iter().map(|image| {
                if image.data.starts_with(PDF_PREFIX) {
                    json!({ "type": "input_file", "filename": "attachment.pdf", "file_data": image.data })
                } else {
                    json!({ "type": "input_image", "image_url": data_url(image), "detail": "auto" })
                }
            }));
            items.push(json!({ "type": "message", "role": "user", "content": parts }));
        }
        Message::Assistant {
            text,
            tool_calls,
            state,
        } => {
            let slots = provider_state::ordered_parts(
                wire.state_to_resend(state.as_ref()),
                &["reasoning"],
                text,
                tool_calls,
            );
            items.extend(slots.into_iter().map(|slot| match slot {
                LayoutPart::Thought(item) => item.clone(),
                LayoutPart::Text(text, Value::Null) => {
                    json!({ "type": "message", "role": "assistant", "content": text })
                }
                LayoutPart::Text(text, phase) => {
                    json!({ "type": "message", "role": "assistant", "content": text, "phase": phase })
                }
                LayoutPart::Call(call) => json!({
                    "type": "function_call",
                    "call_id": call.call,
                    "name": call.tool,
                    "arguments": args_object(&call.args).to_string(),
                }),
            }));
        }
        Message::Tool { call, text, .. } => {
            items.push(json!({ "type": "function_call_output", "call_id": call, "output": text }));
        }
    }
}

/// Assembles a response from Responses API events.
#[derive(Default)]
pub(crate) struct ResponsesStream {
    parts: PartialResponse,
    /// The finished items.
    items: Vec<Value>,
    /// Whether the current message is commentary, which is dropped if a final message follows.
    is_commentary: bool,
    /// Set when the response has ended.
    end: Option<ResponseEnd>,
}

#[derive(Clone, Copy)]
enum ResponseEnd {
    Normal,
    Early(StopReason),
}

impl ResponsesStream {
    /// Handles the final response object. `status` is the event's status, used if the object has none.
    fn handle_end(&mut self, status: &str, response: &Value) -> Result<StreamProgress, AttemptFailure> {
        self.parts.record_identity(response);
        self.parts
            .tally
            .merge(ReportedUsage::from_openai(&response["usage"]));
        if let Some(output) = response["output"]
            .as_array()
            .filter(|output| output.len() > self.items.len())
        {
            self.items.clone_from(output);
        }
        let reason = response["incomplete_details"]["reason"].as_str();
        self.end = Some(match (response["status"].as_str().unwrap_or(status), reason) {
            ("completed", _) => ResponseEnd::Normal,
            ("incomplete", None | Some("max_output_tokens" | "max_tokens")) => {
                ResponseEnd::Early(StopReason::Length)
            }
            ("incomplete", Some("content_filter")) => ResponseEnd::Early(StopReason::Filtered),
            (status, reason) => {
                let said = ProviderErrorBody::from_value(response, false)
                    .map(|said| AttemptFailure::from_inline_error(&said));
                let why = truncate_detail(reason.unwrap_or(status));
                let failure = said.unwrap_or_else(|| {
                    AttemptFailure::transient(format!("the provider ended the response as `{why}`"))
                });
                return Err(failure.with_final_usage());
            }
        });
        Ok(StreamProgress::Ended)
    }
}

impl EventAssembler for ResponsesStream {
    fn handle_event(
        &mut self,
        event: &SseEvent,
        on_text: &mut (dyn FnMut(&str) + Send),
    ) -> Result<StreamProgress, AttemptFailure> {
        if event.data.trim() == DONE {
            return Ok(StreamProgress::Ended);
        }
        let Some(mut data) = self.parts.parse_event(event)? else {
            return Ok(StreamProgress::More);
        };
        self.parts.has_event = true;
        if data["object"] == "response" {
            return self.handle_end("completed", &data);
        }
        let kind = data["type"].as_str().unwrap_or(&event.name);
        match kind.strip_prefix("response.").unwrap_or_default() {
            "output_text.delta" if !self.is_commentary => self.parts.content.push(&data["delta"], on_text),
            "refusal.delta" => self
                .parts
                .content
                .push_refusal(data["delta"].as_str().unwrap_or_default()),
            "output_item.added" => {
                self.parts.has_output = true;
                self.is_commentary = is_commentary(&data["item"]);
            }
            "output_item.done" if self.items.len() >= BLOCKS_MAX => {
                return Err(AttemptFailure::malformed(format!("more than {BLOCKS_MAX} items")));
            }
            "output_item.done" => self.items.extend(data.get_mut("item").map(Value::take)),
            status @ ("completed" | "incomplete" | "failed" | "cancelled") => {
                return self.handle_end(status, &data["response"]);
            }
            _ => self.parts.other_bytes += data["delta"].as_str().map_or(0, str::len),
        }
        Ok(StreamProgress::More)
    }

    fn parts(&self) -> &PartialResponse {
        &self.parts
    }

    fn finish(self: Box<Self>) -> Result<AssembledResponse, AttemptFailure> {
        let Self {
            mut parts,
            items,
            end,
            ..
        } = *self;
        let end = end.ok_or_else(|| parts.truncation_failure())?;
        let streamed = std::mem::take(&mut parts.content);
        let mut layout = Vec::new();
        let mut has_thoughts = false;
        let mut call_places = Vec::new();
        let has_final = items
            .iter()
            .any(|item| item["type"] == "message" && !is_commentary(item));
        for (index, item) in (0..).zip(items) {
            match item["type"].as_str() {
                Some("message") if has_final && is_commentary(&item) => {}
                Some("message") => {
                    let before = parts.content.text.len();
                    parts.content.push(&item["content"], &mut |_| {});
                    layout.push(provider_state::text_placeholder(
                        parts.content.text.len() - before,
                        &item["phase"],
                    ));
                }
                Some("function_call" | "custom_tool_call") => {
                    parts.calls.push(ToolCallFragment {
                        index: Some(index),
                        id: item["call_id"].as_str(),
                        name: item["name"].as_str(),
                        args: item.get("arguments").or_else(|| item.get("input")),
                        raw: None,
                    })?;
                    layout.push(provider_state::call_placeholder());
                    call_places.push(parts.content.text.len());
                }
                Some("reasoning") => {
                    has_thoughts = true;
                    layout.extend(returnable_reasoning(item, &mut parts.content));
                }
                _ => {}
            }
        }
        if parts.content.text.is_empty() {
            parts.content.text = streamed.text;
            parts.content.refused = streamed.refused;
        }
        let stop = match end {
            ResponseEnd::Normal => parts.normal_stop_reason(),
            ResponseEnd::Early(stop) => stop,
        };
        let mut answer = parts.into_response(stop);
        answer.call_offsets = call_places;
        if has_thoughts {
            return Ok(answer.with_reasoning(layout));
        }
        answer.state = layout
            .iter()
            .any(|slot| !slot["phase"].is_null())
            .then(|| layout.into());
        Ok(answer)
    }
}

fn is_commentary(item: &Value) -> bool {
    item["phase"] == "commentary"
}

/// Returns a reasoning item to send back, or `None` if it has only an ID, because the provider stores nothing under
/// that ID.
fn returnable_reasoning(mut item: Value, content: &mut ContentBuffer) -> Option<Value> {
    content.push_reasoning(&item["content"]);
    let is_filled =
        |value: &Value| value.as_str().is_some_and(|text| !text.is_empty()) || value.get(0).is_some();
    let can_return = is_filled(&item["encrypted_content"]) || is_filled(&item["content"]);
    item.as_object_mut()?
        .retain(|name, value| name != "status" && !value.is_null());
    can_return.then_some(item)
}
