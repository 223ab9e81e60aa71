//! The Anthropic Messages protocol.
//!
//! Roles must alternate, so consecutive turns with the same role are merged into one message. Tool results have the
//! user role. Response blocks are identified by their index and may arrive in any order.

use std::collections::BTreeMap;

use anthill_contracts::job::attachment::PDF_PREFIX;
use anthill_contracts::ports::model::{Effort, Message, StopReason, ToolChoice};
use anthill_contracts::ports::tool::ToolSpec;
use serde_json::{Map, Value, json};

use super::body_context::BodyContext;
use super::calls::ToolCallFragment;
use super::failure::AttemptFailure;
use super::protocol::{
    AssembledResponse, BLOCKS_MAX, EventAssembler, PartialResponse, StreamProgress, args_object,
};
use super::provider_state::{self, LayoutPart};
use super::sse::{DONE, SseEvent};
use super::usage::{ReportedUsage, read_count};

/// The types of the blocks that hold reasoning.
const REASONING_BLOCK_TYPES: [&str; 2] = ["thinking", "redacted_thinking"];

/// The number of blocks before a cache marker that Anthropic searches for an earlier cache entry. A response with many
/// tool calls adds more blocks than this.
const LOOKBACK_BLOCKS: usize = 20;

pub(crate) fn body(wire: &BodyContext<'_>) -> Value {
    let request = wire.request;
    let mut body = json!({ "model": request.model.name(), "max_tokens": wire.limit, "stream": true });
    body["messages"] = messages(wire).into();
    if !wire.system.is_empty() {
        body["system"] = wire
            .marked_system("text")
            .unwrap_or_else(|| wire.system.as_ref().into());
    }
    if !request.tools.is_empty() {
        body["tools"] = request.tools.iter().map(tool_definition).collect();
        match &request.settings.tool_choice {
            Some(ToolChoice::Named(name)) => body["tool_choice"] = json!({ "type": "tool", "name": name }),
            Some(ToolChoice::Required) => body["tool_choice"] = json!({ "type": "any" }),
            Some(choice) => body["tool_choice"] = json!({ "type": choice }),
            None => {}
        }
    }
    if let Some(effort) = request.settings.reasoning_effort {
        body["output_config"]["effort"] = json!(effort.max(Effort::Low));
    }
    if let Some(temperature) = request.settings.temperature {
        body["temperature"] = json!(temperature);
    }
    if let Some((schema, _)) = &wire.schema {
        body["output_config"]["format"] = json!({ "type": "json_schema", "schema": schema });
    }
    body
}

fn tool_definition(tool: &ToolSpec) -> Value {
    json!({ "name": tool.name, "description": tool.description, "input_schema": super::tool_schema::normalize(&tool.schema) })
}

fn messages(wire: &BodyContext<'_>) -> Vec<Value> {
    let mut merged: Vec<(&str, Vec<Value>)> = Vec::new();
    for (position, turn) in wire.request.messages.iter().enumerate() {
        let (role, mut blocks) = role_and_blocks(wire, position, turn);
        if position + 1 == wire.shared.0 {
            wire.mark_last(&mut blocks);
        }
        match merged.last_mut() {
            Some((last, content)) if *last == role => content.extend(blocks),
            _ => merged.push((role, blocks)),
        }
    }
    if let [.., (_, previous), (_, calls), (_, results)] = &mut merged[..]
        && wire.request.hints.continues
        && calls.len() + results.len() >= LOOKBACK_BLOCKS
    {
        wire.mark_last(previous);
    }
    merged
        .into_iter()
        .filter(|(_, content)| !content.is_empty())
        .map(|(role, content)| json!({ "role": role, "content": content }))
        .collect()
}

fn role_and_blocks(wire: &BodyContext<'_>, position: usize, turn: &Message) -> (&'static str, Vec<Value>) {
    match turn {
        Message::User { text, images } => {
            let mut blocks = wire.text_parts("text", position, text);
            blocks.extend(images.iter().map(|image| {
                if let Some(data) = image.data.strip_prefix(PDF_PREFIX) {
                    let source = json!({ "type": "base64", "media_type": "application/pdf", "data": data });
                    return json!({ "type": "document", "source": source });
                }
                let source = json!({ "type": "base64", "media_type": image.media_type, "data": image.data });
                json!({ "type": "image", "source": source })
            }));
            ("user", blocks)
        }
        Message::Assistant {
            text,
            tool_calls,
            state,
        } => {
            let slots = provider_state::ordered_parts(
                wire.state_to_resend(state.as_ref()),
                &REASONING_BLOCK_TYPES,
                text,
                tool_calls,
            );
            let blocks = slots.into_iter().map(|slot| match slot {
                LayoutPart::Thought(block) => block.clone(),
                LayoutPart::Text(text, _) => json!({ "type": "text", "text": text }),
                LayoutPart::Call(call) => {
                    json!({ "type": "tool_use", "id": call.call, "name": call.tool, "input": args_object(&call.args) })
                }
            });
            ("assistant", blocks.collect())
        }
        Message::Tool { call, text, .. } => (
            "user",
            vec![json!({ "type": "tool_result", "tool_use_id": call, "content": text })],
        ),
    }
}

/// A content block of a response.
enum AnthropicBlock {
    /// Text, with its length in bytes.
    Text(usize),
    Call,
    /// Reasoning, which is sent back unchanged in later requests.
    Thought(Map<String, Value>),
    /// Any other block. It is not part of the response.
    Other,
}

/// Assembles a response from Anthropic's stream events.
#[derive(Default)]
pub(crate) struct AnthropicStream {
    parts: PartialResponse,
    blocks: BTreeMap<u64, AnthropicBlock>,
    stop: Option<String>,
}

impl AnthropicStream {
    fn handle_message_start(&mut self, message: &Value) {
        self.parts.record_identity(message);
        // No output exists yet, so the output token count is only a placeholder.
        self.record_usage(&message["usage"], None);
    }

    /// Handles a complete message that was not streamed.
    fn handle_whole_message(
        &mut self,
        message: &Value,
        on_text: &mut (dyn FnMut(&str) + Send),
    ) -> Result<(), AttemptFailure> {
        self.handle_message_start(message);
        self.record_full_usage(&message["usage"]);
        for (index, block) in message["content"].as_array().into_iter().flatten().enumerate() {
            self.handle_block_start(index as u64, block, on_text)?;
        }
        self.handle_message_end(message);
        Ok(())
    }

    fn handle_message_end(&mut self, end: &Value) {
        let Some(reason) = end["stop_reason"].as_str() else {
            return;
        };
        self.stop = Some(reason.to_owned());
        let details = ["category", "explanation"].map(|name| end["stop_details"][name].as_str());
        let details: Vec<&str> = details.into_iter().flatten().collect();
        if reason == "refusal" && !details.is_empty() {
            self.parts.content.text = details.join(": ");
        }
    }

    fn record_full_usage(&mut self, usage: &Value) {
        self.record_usage(usage, read_count(usage, "/output_tokens"));
    }

    /// Records token usage. Anthropic's counts are cumulative, and its input count excludes cache reads and writes.
    fn record_usage(&mut self, usage: &Value, tokens_out: Option<u64>) {
        // The reported totals cover only the iterations of type `message`, so add the others, such as
        // compactions.
        let others = usage["iterations"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|iteration| {
                !iteration["type"]
                    .as_str()
                    .is_some_and(|kind| kind.ends_with("message"))
            });
        let with_others = |own: Option<u64>, name| {
            others
                .clone()
                .filter_map(|other| read_count(other, name))
                .chain(own)
                .reduce(u64::saturating_add)
        };
        let tokens_out = tokens_out.and_then(|own| with_others(Some(own), "/output_tokens"));
        // A later event may list the iterations without repeating the totals.
        let of_messages = |name| {
            usage["iterations"]
                .as_array()?
                .iter()
                .filter_map(|iteration| read_count(iteration, name))
                .reduce(u64::saturating_add)
        };
        let count = |usage, name| with_others(read_count(usage, name), name).max(of_messages(name));
        let cached = count(usage, "/cache_read_input_tokens");
        let written = count(usage, "/cache_creation_input_tokens");
        let parts = [count(usage, "/input_tokens"), cached, written];
        let sum = parts.into_iter().flatten().fold(0, u64::saturating_add);
        self.parts.tally.merge(ReportedUsage {
            tokens_in: (sum > 0).then_some(sum),
            cached_in: cached,
            cache_written: written,
            cache_written_long: count(usage, "/cache_creation/ephemeral_1h_input_tokens"),
            tokens_out,
            reasoning: count(usage, "/output_tokens_details/thinking_tokens"),
            total: None,
        });
    }

    fn handle_block_start(
        &mut self,
        index: u64,
        start: &Value,
        on_text: &mut (dyn FnMut(&str) + Send),
    ) -> Result<(), AttemptFailure> {
        if self.blocks.len() >= BLOCKS_MAX {
            return Err(AttemptFailure::malformed(format!(
                "more than {BLOCKS_MAX} blocks"
            )));
        }
        let block = match start["type"].as_str() {
            Some("text") => {
                self.parts.content.push(&start["text"], on_text);
                AnthropicBlock::Text(start["text"].as_str().map_or(0, str::len))
            }
            Some("tool_use") => {
                self.parts.calls.push(ToolCallFragment {
                    index: Some(index),
                    id: start["id"].as_str(),
                    name: start["name"].as_str(),
                    // Providers normally send an empty input first and the arguments as deltas. Some send the complete
                    // arguments here.
                    args: Some(&start["input"])
                        .filter(|input| input.as_object().is_some_and(|input| !input.is_empty())),
                    raw: None,
                })?;
                AnthropicBlock::Call
            }
            kind => {
                self.parts.content.push_reasoning(start);
                match start
                    .as_object()
                    .filter(|_| kind.is_some_and(|kind| REASONING_BLOCK_TYPES.contains(&kind)))
                {
                    Some(fields) => AnthropicBlock::Thought(fields.clone()),
                    None => AnthropicBlock::Other,
                }
            }
        };
        self.blocks.insert(index, block);
        Ok(())
    }

    fn handle_block_delta(
        &mut self,
        data: &Value,
        on_text: &mut (dyn FnMut(&str) + Send),
    ) -> Result<(), AttemptFailure> {
        let index = read_count(data, "/index").unwrap_or(0);
        let delta = &data["delta"];
        match (self.blocks.get_mut(&index), delta["partial_json"].is_null()) {
            (Some(AnthropicBlock::Text(bytes)), _) => {
                *bytes += delta["text"].as_str().map_or(0, str::len);
                self.parts.content.push(&delta["text"], on_text);
            }
            (Some(AnthropicBlock::Call), false) => self.parts.calls.push(ToolCallFragment {
                index: Some(index),
                args: Some(&delta["partial_json"]),
                ..ToolCallFragment::default()
            })?,
            (Some(AnthropicBlock::Thought(fields)), _) => {
                self.parts.content.push_reasoning(delta);
                provider_state::merge_fragment(delta, fields);
            }
            (Some(AnthropicBlock::Other), _) => self.parts.content.push_reasoning(delta),
            (None, _) => {
                return Err(AttemptFailure::malformed(format!(
                    "received a delta for block {index}, which was never started"
                )));
            }
            // Citations and signatures.
            _ => {}
        }
        Ok(())
    }
}

impl EventAssembler for AnthropicStream {
    fn handle_event(
        &mut self,
        event: &SseEvent,
        on_text: &mut (dyn FnMut(&str) + Send),
    ) -> Result<StreamProgress, AttemptFailure> {
        if event.data.trim() == DONE {
            return Ok(StreamProgress::Ended);
        }
        let Some(data) = self.parts.parse_event(event)? else {
            return Ok(StreamProgress::More);
        };
        self.parts.has_event = true;
        match data["type"].as_str().unwrap_or(event.name.as_str()) {
            // In programmatic tool calling, this event holds the whole message.
            "message_start"
                if data["message"]["stop_reason"].is_string()
                    && data["message"]["content"][0].is_object() =>
            {
                self.handle_whole_message(&data["message"], on_text)?;
            }
            "message_start" => self.handle_message_start(&data["message"]),
            "message" => {
                self.handle_whole_message(&data, on_text)?;
                return Ok(StreamProgress::Ended);
            }
            "content_block_start" => {
                let index = read_count(&data, "/index").unwrap_or(0);
                self.handle_block_start(index, &data["content_block"], on_text)?;
            }
            "content_block_delta" => self.handle_block_delta(&data, on_text)?,
            "message_delta" => {
                self.record_full_usage(&data["usage"]);
                self.handle_message_end(&data["delta"]);
            }
            "message_stop" => return Ok(StreamProgress::Ended),
            // Pings, block ends, and event types added to the protocol in the future.
            _ => {}
        }
        Ok(StreamProgress::More)
    }

    fn pass_through(&mut self) {
        self.parts.passes_through = true;
    }

    fn parts(&self) -> &PartialResponse {
        &self.parts
    }

    fn finish(self: Box<Self>) -> Result<AssembledResponse, AttemptFailure> {
        let stop = match self
            .stop
            .as_deref()
            .ok_or_else(|| self.parts.truncation_failure())?
        {
            "max_tokens" => StopReason::Length,
            "model_context_window_exceeded" => StopReason::Context,
            "refusal" => StopReason::Refusal,
            "schema_enforcement_failed" => StopReason::SchemaFailure,
            "content_filter" | "content_filtered" | "guardrail_intervened" => StopReason::Filtered,
            "error" => {
                return Err(AttemptFailure::transient(
                    "the provider ended the response with the stop reason `error`",
                )
                .with_final_usage());
            }
            reason => self.parts.stop_reason_for(reason)?,
        };
        let has_thoughts = self
            .blocks
            .values()
            .any(|block| matches!(block, AnthropicBlock::Thought(_)));
        let layout = self.blocks.into_values().filter_map(|block| match block {
            AnthropicBlock::Text(bytes) => Some(provider_state::text_placeholder(bytes, &Value::Null)),
            AnthropicBlock::Call => Some(provider_state::call_placeholder()),
            AnthropicBlock::Thought(fields) => Some(Value::Object(fields)),
            AnthropicBlock::Other => None,
        });
        let answer = self.parts.into_response(stop);
        Ok(if has_thoughts {
            answer.with_reasoning(layout.collect())
        } else {
            answer
        })
    }
}

#[cfg(test)]
mod tests;
