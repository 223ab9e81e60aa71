//! Code shared by the three protocols: parts of request bodies, and the assembly of responses from events.

use anthill_contracts::ports::model::{Image, RawReply, StopReason};
use anthill_text::long_integer::quote_long_integers;
use serde_json::{Value, json};

use super::calls::{CALLS_MAX, RawCall, ToolCallAssembler};
use super::content::ContentBuffer;
use super::failure::{AttemptFailure, ProviderErrorBody, ResponseProgress};
use super::sse::{ERROR_EVENT, SseEvent};
use super::usage::ReportedUsage;

/// Maximum number of blocks or items in one response: three per tool call, for its reasoning, its text and the call
/// itself.
pub(crate) const BLOCKS_MAX: usize = 3 * CALLS_MAX;

/// Assembles a response from a protocol's events.
pub(crate) trait EventAssembler: Send {
    /// Handles one event, and passes any response text to `on_text`.
    fn handle_event(
        &mut self,
        event: &SseEvent,
        on_text: &mut (dyn FnMut(&str) + Send),
    ) -> Result<StreamProgress, AttemptFailure>;

    /// Returns what has arrived so far.
    fn parts(&self) -> &PartialResponse;

    /// Returns the response after the end marker or the end of the body. Fails if the model had not finished.
    fn finish(self: Box<Self>) -> Result<AssembledResponse, AttemptFailure>;

    /// Sets [`PartialResponse::passes_through`] if the protocol uses it.
    fn pass_through(&mut self) {}

    /// Whether the response is a single JSON value, which the provider sends only after the model has finished.
    fn is_whole(&self) -> bool {
        false
    }

    /// Whether part of the response has been relayed to a client of the model endpoint.
    fn has_relayed(&self) -> bool {
        false
    }

    /// Returns how much of the response has arrived.
    fn progress(&self) -> ResponseProgress {
        let parts = self.parts();
        let has_output =
            !parts.content.text.is_empty() || parts.content.reasoning_bytes() > 0 || !parts.calls.is_empty();
        if has_output || parts.has_output || parts.tally.tokens_in.is_some() {
            ResponseProgress::Output
        } else if parts.has_event {
            ResponseProgress::Opening
        } else {
            ResponseProgress::Nothing
        }
    }
}

/// The finish reasons with which servers report normal completion.
#[rustfmt::skip]
const NORMAL_FINISH_REASONS: [&str; 22] = [
    "stop", "stop_sequence", "stop_sequences", "stop_word", "stopped", "eos", "eos_token", "eot", "end", "end_turn", "end_of_turn", "endoftext",
    "complete", "completed", "done", "finished", "normal", "success", "tool_calls", "tool_call", "tool_use", "function_call",
];

/// The protocol-independent parts of a response received so far.
#[derive(Default)]
pub(crate) struct PartialResponse {
    pub(crate) content: ContentBuffer,
    pub(crate) calls: ToolCallAssembler,
    pub(crate) tally: ReportedUsage,
    /// The model name that the provider reported.
    pub(crate) model: Option<String>,
    pub(crate) id: Option<String>,
    /// Whether the response is passed unchanged to a client of the model endpoint, which interprets the finish reason
    /// itself.
    pub(crate) passes_through: bool,
    /// Whether any event other than an error has arrived.
    pub(crate) has_event: bool,
    /// Whether the model has started output that is not yet in `content` or `calls`.
    pub(crate) has_output: bool,
    /// The size of the output that is not in `content` or `calls`.
    pub(crate) other_bytes: usize,
}

impl PartialResponse {
    /// Parses an event's data. If it is an error, records any final token counts that it carries.
    pub(crate) fn parse_event(&mut self, event: &SseEvent) -> Result<Option<Value>, AttemptFailure> {
        event_json(event).map_err(|failure| {
            let data: Value = serde_json::from_str(&event.data).unwrap_or_default();
            let tally = ReportedUsage::from_openai(&data["usage"]);
            self.tally.merge(tally);
            if tally.tokens_in.is_some() {
                failure.with_final_usage()
            } else {
                failure
            }
        })
    }

    /// Returns the size of the output that has arrived.
    pub(crate) fn output_bytes(&self) -> u64 {
        (self.content.text.len() + self.calls.bytes() + self.other_bytes) as u64
            + self.content.reasoning_bytes()
    }

    /// Records the first model name and the first ID that the provider reports.
    pub(crate) fn record_identity(&mut self, response: &Value) {
        for (known, name) in [(&mut self.model, "model"), (&mut self.id, "id")] {
            if known.is_none() {
                *known = response[name]
                    .as_str()
                    .filter(|text| !text.is_empty())
                    .map(str::to_owned);
            }
        }
    }

    /// Maps a finish reason that is not a known failure to a stop reason. An unknown reason is an error, unless the
    /// response is passed through.
    pub(crate) fn stop_reason_for(&self, reason: &str) -> Result<StopReason, AttemptFailure> {
        let lower = reason.to_ascii_lowercase().replace('-', "_");
        let is_own = lower
            .split([':', ' ', '/', '.'])
            .any(|word| NORMAL_FINISH_REASONS.contains(&word));
        if is_own || self.passes_through {
            return Ok(self.normal_stop_reason());
        }
        let message = format!("the provider ended the response with the unknown reason `{reason:.100}`");
        Err(AttemptFailure::transient(message).with_final_usage())
    }

    /// Returns the stop reason for a normal completion. It depends on the content, because some servers report a plain
    /// stop along with tool calls.
    pub(crate) fn normal_stop_reason(&self) -> StopReason {
        if self.content.refused {
            StopReason::Refusal
        } else if self.calls.is_empty() {
            StopReason::End
        } else {
            StopReason::ToolCalls
        }
    }

    /// Returns the failure for a stream that ended without a finish reason.
    pub(crate) fn truncation_failure(&self) -> AttemptFailure {
        AttemptFailure::truncated(if self.has_event {
            "the stream ended before its end marker, without a finish reason"
        } else {
            "the response is empty"
        })
    }

    /// Converts the parts to a response without provider state.
    pub(crate) fn into_response(self, stop: StopReason) -> AssembledResponse {
        let mut calls = self.calls.finish();
        match (stop, calls.last_mut()) {
            (StopReason::Refusal | StopReason::Filtered | StopReason::SchemaFailure, _) => calls.clear(),
            // A call that was truncated before its arguments must not look like a call without arguments.
            (StopReason::Length | StopReason::Context, Some(last)) if last.args.is_empty() => {
                last.args.push('{');
            }
            _ => {}
        }
        AssembledResponse {
            thought_bytes: self.content.reasoning_bytes(),
            // Reasoning may replace missing text only after a normal completion.
            text: if stop == StopReason::End {
                self.content.into_text()
            } else {
                self.content.text
            },
            calls,
            call_offsets: Vec::new(),
            stop,
            is_stop_inferred: false,
            tally: self.tally,
            model: self.model,
            id: self.id,
            state: None,
            raw: None,
        }
    }
}

/// Whether the end marker has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamProgress {
    More,
    /// Any further events are ignored.
    Ended,
}

/// A complete response from a provider.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct AssembledResponse {
    pub(crate) text: String,
    /// The tool calls in the model's order.
    pub(crate) calls: Vec<RawCall>,
    /// The length of the text before each call. Only the Responses protocol sets this.
    pub(crate) call_offsets: Vec<usize>,
    pub(crate) stop: StopReason,
    /// Whether the provider gave no reason, so that `stop` is derived from the content.
    pub(crate) is_stop_inferred: bool,
    /// The size of the reasoning that arrived separately from the text.
    pub(crate) thought_bytes: u64,
    pub(crate) tally: ReportedUsage,
    /// The model name that the provider reported.
    pub(crate) model: Option<String>,
    pub(crate) id: Option<String>,
    /// Provider state that must be sent back with this message in later requests.
    pub(crate) state: Option<Value>,
    /// The response for a client of the model endpoint.
    pub(crate) raw: Option<RawReply>,
}

impl AssembledResponse {
    /// Whether the response has no text, reasoning or tool calls.
    pub(crate) const fn is_empty(&self) -> bool {
        self.text.is_empty() && self.calls.is_empty() && self.thought_bytes == 0
    }

    /// Stores `layout` as the response's provider state. `layout` lists the response's parts in order,
    /// including its reasoning blocks. The reasoning counts as output even if its text is hidden.
    pub(crate) fn with_reasoning(self, layout: Vec<Value>) -> Self {
        Self {
            thought_bytes: self.thought_bytes.max(1),
            state: Some(layout.into()),
            ..self
        }
    }
}

/// Parses an event's data as JSON. Returns `None` for empty data, and a failure with the provider's message for an
/// error event.
pub(crate) fn event_json(event: &SseEvent) -> Result<Option<Value>, AttemptFailure> {
    let data = event.data.trim();
    let is_error = event.name == ERROR_EVENT;
    if data.is_empty() && !is_error {
        return Ok(None);
    }
    match serde_json::from_str::<Value>(&quote_long_integers(data)) {
        Ok(Value::Null) if !is_error => Ok(None),
        Ok(value) => match ProviderErrorBody::from_value(&value, is_error) {
            Some(said) => Err(AttemptFailure::from_inline_error(&said)),
            None => Ok(Some(value)),
        },
        Err(_) if is_error => Err(AttemptFailure::from_inline_error(&ProviderErrorBody::from_text(
            data,
        ))),
        Err(error) => Err(AttemptFailure::malformed(format!(
            "an event of the stream is not JSON: {error}"
        ))),
    }
}

/// Returns an earlier call's arguments as an object, as all protocols require. Any other value is wrapped in one.
pub(crate) fn args_object(args: &Value) -> Value {
    match args {
        Value::Object(_) => args.clone(),
        other => json!({ "invalid_arguments": other }),
    }
}

pub(crate) fn data_url(image: &Image) -> String {
    let media_type = json!(image.media_type);
    format!(
        "data:{};base64,{}",
        media_type.as_str().unwrap_or_default(),
        image.data
    )
}
