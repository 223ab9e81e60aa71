//! The Chat Completions protocol, as defined by `OpenAI` and offered by many servers.
//!
//! Usage is requested with `stream_options` and read from any event that has it. A response is complete once it has a
//! finish reason. `data: [DONE]` is not enough: some gateways send it after losing their upstream, and some never send
//! it. Non-streamed responses are also accepted, because some servers never stream.
//!
//! Snowflake Cortex gives no finish reason for Claude, and is recognized by an empty string as the reason or the ID.
//! Such a response is complete if it has an output token count and
//! either was not streamed, or ends with that count in an event without choices, followed by `data: [DONE]`.

use anthill_contracts::job::attachment::PDF_PREFIX;
use anthill_contracts::ports::model::{Message, StopReason, ToolChoice};
use anthill_contracts::ports::tool::{ToolCall, ToolSpec};
use serde_json::{Map, Value, json};

use super::body_context::BodyContext;
use super::calls::{ToolCallFragment, has_content};
use super::failure::{AttemptFailure, ProviderErrorBody, truncate_detail};
use super::protocol::{
    AssembledResponse, EventAssembler, PartialResponse, StreamProgress, args_object, data_url,
};
use super::sse::{DONE, SseEvent};
use super::usage::ReportedUsage;
use super::{provider_state, schema};

/// Returns the request body. `limit_key` is the name of the output limit field.
pub(crate) fn body(wire: &BodyContext<'_>, limit_key: &str) -> Value {
    let request = wire.request;
    let mut body = json!({
        "model": request.model.name(),
        "stream": true,
        "stream_options": { "include_usage": true },
        limit_key: wire.limit,
    });
    let system = wire
        .marked_system("text")
        .unwrap_or_else(|| wire.system.as_ref().into());
    let system = (!wire.system.is_empty()).then(|| json!({ "role": "system", "content": system }));
    let turns = request
        .messages
        .iter()
        .enumerate()
        .map(|(position, turn)| encode_message(wire, position, turn));
    body["messages"] = system.into_iter().chain(turns).collect();
    if !request.tools.is_empty() {
        body["tools"] = request.tools.iter().map(tool_definition).collect();
        match &request.settings.tool_choice {
            Some(ToolChoice::Named(name)) => {
                body["tool_choice"] = json!({ "type": "function", "function": { "name": name } });
            }
            Some(choice) => body["tool_choice"] = json!(choice),
            None => {}
        }
    }
    if let Some(effort) = request.settings.reasoning_effort {
        body["reasoning_effort"] = json!(effort);
    }
    if let Some(temperature) = request.settings.temperature {
        body["temperature"] = json!(temperature);
    }
    if let Some((answer, (schema, is_strict))) = request.answer_schema.as_ref().zip(wire.schema.as_ref()) {
        body["response_format"] = json!({
            "type": "json_schema",
            "json_schema": { "name": schema::sanitize_name(&answer.name), "strict": is_strict, "schema": schema },
        });
    } else if wire.wants_object {
        body["response_format"] = json!({ "type": "json_object" });
    }
    body
}

fn encode_message(wire: &BodyContext<'_>, position: usize, message: &Message) -> Value {
    match message {
        Message::User { text, images } => {
            let mut parts = wire.text_parts("text", position, text);
            // Some servers accept only a string.
            if images.is_empty()
                && parts
                    .iter()
                    .all(|part| *part == json!({ "type": "text", "text": text }))
            {
                return json!({ "role": "user", "content": text });
            }
            parts.extend(
                images
                    .iter()
                    .map(|image| {
                        if image.data.starts_with(PDF_PREFIX) {
                            json!({ "type": "file", "file": { "filename": "attachment.pdf", "file_data": image.data } })
                        } else {
                            json!({ "type": "image_url", "image_url": { "url": data_url(image) } })
                        }
                    }),
            );
            json!({ "role": "user", "content": parts })
        }
        Message::Assistant {
            text,
            tool_calls,
            state,
        } => {
            let mut answer = json!({ "role": "assistant", "content": text });
            if !tool_calls.is_empty() {
                answer["tool_calls"] = tool_calls.iter().map(encode_tool_call).collect();
            }
            if let Some(state) = wire.state_to_resend(state.as_ref()) {
                provider_state::restore_chat_state(state, &mut answer);
            }
            answer
        }
        Message::Tool { call, text, .. } => json!({ "role": "tool", "tool_call_id": call, "content": text }),
    }
}

fn encode_tool_call(call: &ToolCall) -> Value {
    json!({
        "id": call.call,
        "type": "function",
        "function": { "name": call.tool, "arguments": args_object(&call.args).to_string() },
    })
}

fn tool_definition(tool: &ToolSpec) -> Value {
    let mut function = json!({ "name": tool.name, "description": tool.description });
    // Passing the value to `json!` would serialize it again.
    function["parameters"] = super::tool_schema::normalize(&tool.schema);
    json!({ "type": "function", "function": function })
}

/// Assembles a response from Chat Completions chunks.
#[derive(Default)]
pub(crate) struct ChatCompletionsStream {
    parts: PartialResponse,
    finish: Option<String>,
    /// Whether the latest event counted the output, and had no partial choice.
    has_closing_usage: bool,
    /// Whether an event had an empty string as its ID or finish reason.
    omits_finish: bool,
    /// Whether the end marker or a whole message has arrived.
    has_ended: bool,
    state: Map<String, Value>,
}

impl ChatCompletionsStream {
    /// Handles a choice, which is either partial (`delta`) or complete (`message`).
    fn handle_choice(
        &mut self,
        choice: &Value,
        on_text: &mut (dyn FnMut(&str) + Send),
    ) -> Result<(), AttemptFailure> {
        // Gateways report upstream errors inside the choice.
        if let Some(said) = Some(choice)
            .filter(|choice| !choice["error"].is_null())
            .and_then(|choice| ProviderErrorBody::from_value(choice, false))
        {
            return Err(AttemptFailure::from_inline_error(&said).with_final_usage());
        }
        for part in [&choice["delta"], &choice["message"]] {
            self.handle_message(part, on_text)?;
        }
        // Some servers use the legacy completions format for chats.
        if choice["delta"].is_null() && choice["message"].is_null() {
            self.parts.content.push(&choice["text"], on_text);
        }
        if let Some(reason) = choice["finish_reason"]
            .as_str()
            .filter(|reason| !reason.is_empty())
        {
            self.finish = Some(reason.to_owned());
        }
        Ok(())
    }

    fn handle_message(
        &mut self,
        message: &Value,
        on_text: &mut (dyn FnMut(&str) + Send),
    ) -> Result<(), AttemptFailure> {
        self.parts.content.push(&message["content"], on_text);
        self.parts
            .content
            .push_refusal(message["refusal"].as_str().unwrap_or_default());
        // Gateways duplicate the reasoning in several fields.
        let thoughts = ["reasoning_content", "reasoning", "thinking", "reasoning_details"]
            .into_iter()
            .map(|field| &message[field])
            .find(|thoughts| !thoughts.is_null());
        if let Some(thoughts) = thoughts {
            self.parts.content.push_reasoning(thoughts);
        }
        provider_state::merge_fields(message, &provider_state::MESSAGE_FIELDS, &mut self.state);
        for call in message["tool_calls"].as_array().into_iter().flatten() {
            self.parts.calls.push(ToolCallFragment {
                index: call["index"].as_u64(),
                id: call["id"].as_str(),
                raw: Some(call),
                ..function_fragment(
                    call.get("custom")
                        .filter(|custom| has_content(custom))
                        .unwrap_or(&call["function"]),
                )
            })?;
        }
        if has_content(&message["function_call"]) {
            self.parts
                .calls
                .push(function_fragment(&message["function_call"]))?;
        }
        Ok(())
    }

    fn stop_reason(&self) -> Result<StopReason, AttemptFailure> {
        let Some(finish) = &self.finish else {
            if self.omits_finish && self.has_closing_usage && self.has_ended {
                return Ok(self.parts.normal_stop_reason());
            }
            return Err(self.parts.truncation_failure());
        };
        match abnormal_finish(finish) {
            Some(AbnormalFinish::Broken) => Err(AttemptFailure::transient(format!(
                "the provider ended the response with the finish reason `{}`",
                truncate_detail(finish)
            ))
            .with_final_usage()),
            Some(AbnormalFinish::Stop(stop)) => Ok(stop),
            None => self.parts.stop_reason_for(finish),
        }
    }
}

/// A finish reason other than normal completion.
enum AbnormalFinish {
    /// A limit, filter or refusal ended the response.
    Stop(StopReason),
    /// The response is unusable, and a retry may help.
    Broken,
}

/// Classifies a finish reason, or returns `None` if it is not known to be abnormal. In a compound reason such as
/// `content_filter: RECITATION`, the last known word is used.
fn abnormal_finish(finish: &str) -> Option<AbnormalFinish> {
    let lower = finish.to_ascii_lowercase().replace('-', "_");
    if lower == "other" {
        return Some(AbnormalFinish::Broken);
    }
    lower.rsplit([':', ' ', '/', '.']).find_map(|reason| {
        Some(match reason {
            "length" | "max_tokens" | "max_output_tokens" => AbnormalFinish::Stop(StopReason::Length),
            "model_context_window_exceeded" | "context_length_exceeded" | "model_length" => {
                AbnormalFinish::Stop(StopReason::Context)
            }
            "content_filter"
            | "content_filtered"
            | "safety"
            | "sensitive"
            | "blocklist"
            | "prohibited_content"
            | "recitation"
            | "language"
            | "spii"
            | "model_armor"
            | "guardrail_intervened" => AbnormalFinish::Stop(StopReason::Filtered),
            "refusal" => AbnormalFinish::Stop(StopReason::Refusal),
            "schema_enforcement_failed" => AbnormalFinish::Stop(StopReason::SchemaFailure),
            "error"
            | "failed"
            | "abort"
            | "aborted"
            | "cancelled"
            | "insufficient_system_resource"
            | "network_error"
            | "function_call_filter"
            | "malformed_function_call"
            | "malformed_response"
            | "continuation"
            | "too_many_tool_calls"
            | "missing_thought_signature"
            | "finish_reason_unspecified"
            | "unexpected_tool_call" => AbnormalFinish::Broken,
            _ => return None,
        })
    })
}

fn function_fragment(function: &Value) -> ToolCallFragment<'_> {
    ToolCallFragment {
        name: function["name"].as_str(),
        args: function.get("arguments").or_else(|| function.get("input")),
        ..ToolCallFragment::default()
    }
}

impl EventAssembler for ChatCompletionsStream {
    fn handle_event(
        &mut self,
        event: &SseEvent,
        on_text: &mut (dyn FnMut(&str) + Send),
    ) -> Result<StreamProgress, AttemptFailure> {
        if event.data.trim().eq_ignore_ascii_case(DONE) {
            self.has_ended = true;
            return Ok(StreamProgress::Ended);
        }
        let Some(data) = self.parts.parse_event(event)? else {
            return Ok(StreamProgress::More);
        };
        self.parts.record_identity(&data);
        self.omits_finish |= data["id"] == "" || data["choices"][0]["finish_reason"] == "";
        let usage = ReportedUsage::from_openai(&data["usage"]);
        self.parts.tally.merge(usage);
        self.has_closing_usage = usage.tokens_out.is_some_and(|tokens| tokens > 0);
        if let Some(choice) = data.pointer("/choices/0") {
            self.has_ended =
                choice["message"].is_object() && choice["delta"].is_null() && !self.parts.has_event;
            self.has_closing_usage &= self.has_ended;
            self.handle_choice(choice, on_text)?;
        }
        self.parts.has_event = true;
        Ok(StreamProgress::More)
    }

    fn pass_through(&mut self) {
        self.parts.passes_through = true;
    }

    fn parts(&self) -> &PartialResponse {
        &self.parts
    }

    fn finish(self: Box<Self>) -> Result<AssembledResponse, AttemptFailure> {
        let stop = self.stop_reason()?;
        let mut answer = self.parts.into_response(stop);
        answer.is_stop_inferred = self.finish.is_none();
        let of_calls: Vec<_> = answer.calls.iter().map(|call| &call.state).collect();
        answer.state = provider_state::chat_state(&self.state, &of_calls);
        Ok(answer)
    }
}
