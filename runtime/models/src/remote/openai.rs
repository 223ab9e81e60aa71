//! The Chat Completions protocol, as defined by `OpenAI` and offered by many servers.
//!
//! Usage is requested with `stream_options` and read from any event that has it. A response is complete once it has a
//! finish reason. `data: [DONE]` is not enough: some gateways send it after losing their upstream, and some never send
//! it. Non-streamed responses are also accepted, because some servers never stream.

use anthill_contracts::ports::model::{Message, StopReason, ToolChoice};
use anthill_contracts::ports::tool::{ToolCall, ToolSpec};
use serde_json::{Map, Value, json};

use super::calls::Piece;
use super::failure::{Failure, Said, shorten};
use super::protocol::{Answer, Assembly, Parts, Progress, args_object, data_url};
use super::sse::{DONE, SseEvent};
use super::usage::Tally;
use super::wire::Wire;
use super::{schema, state};

/// Returns the request body. `limit_key` is the name of the output limit field.
pub(crate) fn body(wire: &Wire<'_>, limit_key: &str) -> Value {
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
        .map(|(position, turn)| message(wire, position, turn));
    body["messages"] = system.into_iter().chain(turns).collect();
    if !request.tools.is_empty() {
        body["tools"] = request.tools.iter().map(tool).collect();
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
            "json_schema": { "name": schema::name(&answer.name), "strict": is_strict, "schema": schema },
        });
    } else if wire.wants_object {
        body["response_format"] = json!({ "type": "json_object" });
    }
    body
}

fn message(wire: &Wire<'_>, position: usize, message: &Message) -> Value {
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
                    .map(|image| json!({ "type": "image_url", "image_url": { "url": data_url(image) } })),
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
                answer["tool_calls"] = tool_calls.iter().map(earlier_call).collect();
            }
            if let Some(state) = wire.state(state.as_ref()) {
                state::give_back(state, &mut answer);
            }
            answer
        }
        Message::Tool { call, text, .. } => json!({ "role": "tool", "tool_call_id": call, "content": text }),
    }
}

fn earlier_call(call: &ToolCall) -> Value {
    json!({
        "id": call.call,
        "type": "function",
        "function": { "name": call.tool, "arguments": args_object(&call.args).to_string() },
    })
}

fn tool(tool: &ToolSpec) -> Value {
    let mut function = json!({ "name": tool.name, "description": tool.description });
    // Passing the value to `json!` would serialize it again.
    function["parameters"] = super::tool_schema::accepted(&tool.schema);
    json!({ "type": "function", "function": function })
}

/// Assembles a response from Chat Completions chunks.
#[derive(Default)]
pub(crate) struct Stream {
    parts: Parts,
    finish: Option<String>,
    state: Map<String, Value>,
}

impl Stream {
    /// Handles a choice, which is either partial (`delta`) or complete (`message`).
    fn choice(&mut self, choice: &Value, on_text: &mut (dyn FnMut(&str) + Send)) -> Result<(), Failure> {
        // Gateways report upstream errors inside the choice.
        if let Some(said) = Some(choice)
            .filter(|choice| !choice["error"].is_null())
            .and_then(|choice| Said::of_value(choice, false))
        {
            return Err(Failure::in_answer(&said).counted());
        }
        for part in [&choice["delta"], &choice["message"]] {
            self.message(part, on_text)?;
        }
        // Some servers use the legacy completions format for chats.
        if choice["delta"].is_null() && choice["message"].is_null() {
            self.parts.content.take(&choice["text"], on_text);
        }
        if let Some(reason) = choice["finish_reason"]
            .as_str()
            .filter(|reason| !reason.is_empty())
        {
            self.finish = Some(reason.to_owned());
        }
        Ok(())
    }

    fn message(&mut self, message: &Value, on_text: &mut (dyn FnMut(&str) + Send)) -> Result<(), Failure> {
        self.parts.content.take(&message["content"], on_text);
        self.parts
            .content
            .refuse(message["refusal"].as_str().unwrap_or_default());
        // Gateways duplicate the reasoning in several fields.
        let thoughts = ["reasoning_content", "reasoning", "thinking", "reasoning_details"]
            .into_iter()
            .map(|field| &message[field])
            .find(|thoughts| !thoughts.is_null());
        if let Some(thoughts) = thoughts {
            self.parts.content.think(thoughts);
        }
        state::keep(message, &state::OF_MESSAGE, &mut self.state);
        for call in message["tool_calls"].as_array().into_iter().flatten() {
            self.parts.calls.piece(Piece {
                index: call["index"].as_u64(),
                id: call["id"].as_str(),
                whole: Some(call),
                ..function(
                    call.get("custom")
                        .filter(|custom| custom.is_object())
                        .unwrap_or(&call["function"]),
                )
            })?;
        }
        if message["function_call"].is_object() {
            self.parts.calls.piece(function(&message["function_call"]))?;
        }
        Ok(())
    }

    fn stop(&self) -> Result<StopReason, Failure> {
        let Some(finish) = &self.finish else {
            return Err(self.parts.cut());
        };
        match end_by(finish) {
            Some(End::Broken) => Err(Failure::passing(format!(
                "the provider ended the response with the finish reason `{}`",
                shorten(finish)
            ))
            .counted()),
            Some(End::Stop(stop)) => Ok(stop),
            None => self.parts.end_by(finish),
        }
    }
}

/// A finish reason other than normal completion.
enum End {
    /// A limit, filter or refusal ended the response.
    Stop(StopReason),
    /// The response is unusable, and a retry may help.
    Broken,
}

/// Classifies a finish reason, or returns `None` if it is not known to be abnormal. In a compound reason such as
/// `content_filter: RECITATION`, the last known word is used.
fn end_by(finish: &str) -> Option<End> {
    let lower = finish.to_ascii_lowercase().replace('-', "_");
    if lower == "other" {
        return Some(End::Broken);
    }
    lower.rsplit([':', ' ', '/', '.']).find_map(|reason| {
        Some(match reason {
            "length" | "max_tokens" | "max_output_tokens" => End::Stop(StopReason::Length),
            "model_context_window_exceeded" | "context_length_exceeded" | "model_length" => {
                End::Stop(StopReason::Context)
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
            | "guardrail_intervened" => End::Stop(StopReason::Filtered),
            "refusal" => End::Stop(StopReason::Refusal),
            "schema_enforcement_failed" => End::Stop(StopReason::SchemaFailure),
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
            | "unexpected_tool_call" => End::Broken,
            _ => return None,
        })
    })
}

fn function(function: &Value) -> Piece<'_> {
    Piece {
        name: function["name"].as_str(),
        args: function.get("arguments").or_else(|| function.get("input")),
        ..Piece::default()
    }
}

impl Assembly for Stream {
    fn event(
        &mut self,
        event: &SseEvent,
        on_text: &mut (dyn FnMut(&str) + Send),
    ) -> Result<Progress, Failure> {
        if event.data.trim().eq_ignore_ascii_case(DONE) {
            return Ok(Progress::Ended);
        }
        let Some(data) = self.parts.read(event)? else {
            return Ok(Progress::More);
        };
        self.parts.identify(&data);
        self.parts.tally.merge(Tally::of_openai(&data["usage"]));
        if let Some(choice) = data.pointer("/choices/0") {
            self.choice(choice, on_text)?;
        }
        self.parts.has_event = true;
        Ok(Progress::More)
    }

    fn pass_through(&mut self) {
        self.parts.passes_through = true;
    }

    fn parts(&self) -> &Parts {
        &self.parts
    }

    fn finish(self: Box<Self>) -> Result<Answer, Failure> {
        let stop = self.stop()?;
        let mut answer = self.parts.into_answer(stop);
        let of_calls: Vec<_> = answer.calls.iter().map(|call| &call.state).collect();
        answer.state = state::of_answer(&self.state, &of_calls);
        Ok(answer)
    }
}
