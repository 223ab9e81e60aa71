//! What the three protocols have in common: the parts of a request body, and events that add up to an answer.

use anthill_contracts::ports::model::{Image, RawReply, StopReason};
use serde_json::{Value, json};

use super::calls::{CALLS_MAX, Calls, RawCall};
use super::content::Content;
use super::failure::{Failure, Received, Said};
use super::sse::{ERROR_EVENT, SseEvent};
use super::usage::Tally;

/// Most blocks or items of one answer: reasoning, text and tool calls in turn.
pub(crate) const BLOCKS_MAX: usize = 3 * CALLS_MAX;

/// An answer in the making.
pub(crate) trait Assembly: Send {
    /// Takes in one event; text of the answer goes to `on_text` as well.
    fn event(
        &mut self,
        event: &SseEvent,
        on_text: &mut (dyn FnMut(&str) + Send),
    ) -> Result<Progress, Failure>;

    /// Returns what has arrived so far.
    fn parts(&self) -> &Parts;

    /// The finished answer, when the end marker or the end of the body has come. Fails where the model had not ended.
    fn finish(self: Box<Self>) -> Result<Answer, Failure>;

    /// Sets [`Parts::passes_through`], where that matters.
    fn pass_through(&mut self) {}

    /// Whether the response is one JSON value, which the provider sends only when the model has ended.
    fn is_whole(&self) -> bool {
        false
    }

    /// Whether a client of the model endpoint has been passed some of the response.
    fn has_relayed(&self) -> bool {
        false
    }

    /// Returns how far the response has come.
    fn progress(&self) -> Received {
        let parts = self.parts();
        let has_output =
            !parts.content.text.is_empty() || parts.content.thought_bytes() > 0 || !parts.calls.is_empty();
        if has_output || parts.has_output || parts.tally.tokens_in.is_some() {
            Received::Output
        } else if parts.has_event {
            Received::Opening
        } else {
            Received::Nothing
        }
    }
}

/// The words with which servers report that a model ended by itself.
#[rustfmt::skip]
const OWN_ENDS: [&str; 22] = [
    "stop", "stop_sequence", "stop_sequences", "stop_word", "stopped", "eos", "eos_token", "eot", "end", "end_turn", "end_of_turn", "endoftext",
    "complete", "completed", "done", "finished", "normal", "success", "tool_calls", "tool_call", "tool_use", "function_call",
];

/// The parts of an answer that every protocol has.
#[derive(Default)]
pub(crate) struct Parts {
    /// Text and reasoning.
    pub(crate) content: Content,
    /// Tool calls.
    pub(crate) calls: Calls,
    /// Token counts.
    pub(crate) tally: Tally,
    /// The model that answers, if the provider names it.
    pub(crate) model: Option<String>,
    /// The provider's id of the response.
    pub(crate) id: Option<String>,
    /// Whether a client of the model endpoint gets the provider's own response, and so judges its finish reason itself.
    pub(crate) passes_through: bool,
    /// Whether any event other than an error has arrived.
    pub(crate) has_event: bool,
    /// Whether the model has started on output that `content` and `calls` do not show yet.
    pub(crate) has_output: bool,
    /// The size of that output.
    pub(crate) other_bytes: usize,
}

impl Parts {
    /// Returns the data of an event. An error event may carry the final token counts.
    pub(crate) fn read(&mut self, event: &SseEvent) -> Result<Option<Value>, Failure> {
        event_json(event).map_err(|failure| {
            let data: Value = serde_json::from_str(&event.data).unwrap_or_default();
            let tally = Tally::of_openai(&data["usage"]);
            self.tally.merge(tally);
            if tally.tokens_in.is_some() {
                failure.counted()
            } else {
                failure
            }
        })
    }

    /// Returns the size of the output that has arrived.
    pub(crate) fn output_bytes(&self) -> u64 {
        (self.content.text.len() + self.calls.bytes() + self.other_bytes) as u64
            + self.content.thought_bytes()
    }

    /// Notes the first model name and the first id that the provider reports.
    pub(crate) fn identify(&mut self, response: &Value) {
        for (known, name) in [(&mut self.model, "model"), (&mut self.id, "id")] {
            if known.is_none() {
                *known = response[name]
                    .as_str()
                    .filter(|text| !text.is_empty())
                    .map(str::to_owned);
            }
        }
    }

    /// Returns the stop reason for a provider's word that is no known way to fail. A word that is not known at all is no success.
    pub(crate) fn end_by(&self, reason: &str) -> Result<StopReason, Failure> {
        let lower = reason.to_ascii_lowercase().replace('-', "_");
        let is_own = lower
            .split([':', ' ', '/', '.'])
            .any(|word| OWN_ENDS.contains(&word));
        if is_own || self.passes_through {
            return Ok(self.own_end());
        }
        let message = format!("the provider ended the response with the unknown reason `{reason:.100}`");
        Err(Failure::passing(message).counted())
    }

    /// Returns the stop reason of a model that ended by itself. Some servers report a plain end beside tool calls.
    pub(crate) fn own_end(&self) -> StopReason {
        if self.content.refused {
            StopReason::Refusal
        } else if self.calls.is_empty() {
            StopReason::End
        } else {
            StopReason::ToolCalls
        }
    }

    /// Returns the failure of a stream that ended before the model said why it stopped.
    pub(crate) fn cut(&self) -> Failure {
        Failure::cut(if self.has_event {
            "the stream ended before its end marker, without a finish reason"
        } else {
            "the response is empty"
        })
    }

    /// Returns the answer, without provider state.
    pub(crate) fn into_answer(self, stop: StopReason) -> Answer {
        let mut calls = self.calls.finish();
        match (stop, calls.last_mut()) {
            (StopReason::Refusal | StopReason::Filtered | StopReason::SchemaFailure, _) => calls.clear(),
            // A call that was cut off before its arguments must not pass for one that has none.
            (StopReason::Length | StopReason::Context, Some(last)) if last.args.is_empty() => {
                last.args.push('{');
            }
            _ => {}
        }
        Answer {
            thought_bytes: self.content.thought_bytes(),
            // Thoughts stand for the answer only where the model ended by itself.
            text: if stop == StopReason::End {
                self.content.into_text()
            } else {
                self.content.text
            },
            calls,
            call_places: Vec::new(),
            stop,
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
pub(crate) enum Progress {
    /// Not yet.
    More,
    /// Yes; whatever comes now is not read.
    Ended,
}

/// A finished answer.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Answer {
    /// The text.
    pub(crate) text: String,
    /// The tool calls in the model's order.
    pub(crate) calls: Vec<RawCall>,
    /// The length of the text before each of them. Only Responses has them.
    pub(crate) call_places: Vec<usize>,
    /// Why it stopped.
    pub(crate) stop: StopReason,
    /// Bytes of the thoughts that came apart from the text.
    pub(crate) thought_bytes: u64,
    /// What the provider counted.
    pub(crate) tally: Tally,
    /// The model that has answered, where the provider says it.
    pub(crate) model: Option<String>,
    /// The provider's id of the response.
    pub(crate) id: Option<String>,
    /// What the provider wants back with this answer.
    pub(crate) state: Option<Value>,
    /// The response for a client of the model endpoint.
    pub(crate) raw: Option<RawReply>,
}

impl Answer {
    /// Whether it has no text, no thoughts and no calls.
    pub(crate) const fn is_silent(&self) -> bool {
        self.text.is_empty() && self.calls.is_empty() && self.thought_bytes == 0
    }

    /// Adds a layout that holds reasoning. Its text may be hidden, but it has used tokens all the same.
    pub(crate) fn with_thoughts(self, layout: Vec<Value>) -> Self {
        Self {
            thought_bytes: self.thought_bytes.max(1),
            state: Some(layout.into()),
            ..self
        }
    }
}

/// The data of an event as JSON; nothing where it says nothing. An event that says why there is no answer is a failure
/// in the provider's words.
pub(crate) fn event_json(event: &SseEvent) -> Result<Option<Value>, Failure> {
    let data = event.data.trim();
    let is_error = event.name == ERROR_EVENT;
    if data.is_empty() && !is_error {
        return Ok(None);
    }
    match serde_json::from_str::<Value>(data) {
        Ok(Value::Null) if !is_error => Ok(None),
        Ok(value) => match Said::of_value(&value, is_error) {
            Some(said) => Err(Failure::in_answer(&said)),
            None => Ok(Some(value)),
        },
        Err(_) if is_error => Err(Failure::in_answer(&Said::of_text(data))),
        Err(error) => Err(Failure::malformed(format!(
            "an event of the stream is not JSON: {error}"
        ))),
    }
}

/// Earlier arguments of a tool call as the object that all protocols demand, also where the model wrote none.
pub(crate) fn args_object(args: &Value) -> Value {
    match args {
        Value::Object(_) => args.clone(),
        other => json!({ "invalid_arguments": other }),
    }
}

/// Returns an image as a data URL.
pub(crate) fn data_url(image: &Image) -> String {
    let media_type = json!(image.media_type);
    format!(
        "data:{};base64,{}",
        media_type.as_str().unwrap_or_default(),
        image.data
    )
}
