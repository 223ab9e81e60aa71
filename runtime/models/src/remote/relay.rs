//! Relaying of a response to a client of the model endpoint, either unchanged or translated, while it is assembled as
//! usual.

use anthill_contracts::ports::model::{
    DeltaSink, ModelDelta, ModelRequest, RawReply, RawRequest, RelayedChunk, StopReason,
};
use anthill_endpoint::output::{EventWriter, ModelOutput, ResponseAssembler, StreamStage, event};
use anthill_endpoint::{StopSequences, ToolUse, upstream};

use super::failure::AttemptFailure;
use super::protocol::{AssembledResponse, EventAssembler, PartialResponse, StreamProgress};
use super::sse::SseEvent;
use super::target::PreparedRequest;

/// An assembler that also produces the client's response.
pub(super) struct Relay<'a> {
    inner: Box<dyn EventAssembler>,
    request: &'a ModelRequest,
    raw: &'a RawRequest,
    ignored: Vec<String>,
    deltas: &'a DeltaSink,
    mode: RelayMode<'a>,
}

enum RelayMode<'a> {
    PassThrough(PassThroughRelay),
    Translating(EventWriter<'a>, StopSequences),
}

struct PassThroughRelay {
    gatherer: ResponseAssembler,
    /// Events buffered until the first output, so that an earlier failure can be retried without the client noticing.
    opening: Option<String>,
    /// Whether all further events are buffered until the response is journaled.
    is_held: bool,
}

impl<'a> Relay<'a> {
    /// Starts relaying an attempt.
    pub(super) fn new(
        request: &'a ModelRequest,
        raw: &'a RawRequest,
        prepared_request: &PreparedRequest,
        deltas: &'a DeltaSink,
    ) -> Self {
        let ignored = prepared_request
            .client
            .as_ref()
            .map_or_default(|client| client.ignored.clone());
        deltas(ModelDelta::Relayed(RelayedChunk::Begin(ignored.clone())));
        let mut inner = prepared_request.assembler();
        let mode = if prepared_request.api == raw.api {
            inner.pass_through();
            RelayMode::PassThrough(PassThroughRelay {
                gatherer: ResponseAssembler::new(raw.api),
                opening: Some(String::new()),
                is_held: false,
            })
        } else {
            let stops = prepared_request
                .client
                .as_ref()
                .map(|client| client.stops.clone());
            RelayMode::Translating(EventWriter::new(raw), stops.unwrap_or_default())
        };
        Self {
            inner,
            request,
            raw,
            ignored,
            deltas,
            mode,
        }
    }
}

impl PassThroughRelay {
    /// Handles an event and returns the events to relay to the client, if any.
    fn handle_event(&mut self, raw: &RawRequest, sse: &SseEvent) -> Option<RelayedChunk> {
        let completed = self.gatherer.fill_missing_fields(&sse.data, &raw.delivery);
        let data = completed.as_ref().unwrap_or(&sse.data);
        let stage = self.gatherer.push(data);
        let is_unwanted = stage == StreamStage::Usage && !raw.delivery.streams_usage;
        if !raw.delivery.streams || stage == StreamStage::Whole || is_unwanted {
            return None;
        }
        let mut events = event(&sse.name, data);
        if raw.delivery.is_receipt {
            events = with_client_id(&events, &self.gatherer.id(), raw);
        }
        if let Some(opening) = self.opening.as_mut().filter(|_| stage == StreamStage::Opening) {
            opening.push_str(&events);
            return None;
        }
        events.insert_str(0, &self.opening.take().unwrap_or_default());
        // A task may run a tool as soon as it receives the call, so the call must be journaled first for a replay to
        // find it.
        self.is_held |=
            stage == StreamStage::End || stage == StreamStage::Call && !raw.resolved.is_plain_call;
        Some(if self.is_held {
            RelayedChunk::Held(events)
        } else {
            RelayedChunk::Events(events)
        })
    }
}

fn with_client_id(json: &str, id: &str, raw: &RawRequest) -> String {
    if id.is_empty() {
        return json.to_owned();
    }
    json.replacen(&format!("\"{id}\""), &format!("\"{}\"", raw.delivery.id), 1)
}

impl EventAssembler for Relay<'_> {
    fn handle_event(
        &mut self,
        sse: &SseEvent,
        on_text: &mut (dyn FnMut(&str) + Send),
    ) -> Result<StreamProgress, AttemptFailure> {
        let raw = self.raw;
        let deltas = self.deltas;
        match &mut self.mode {
            RelayMode::PassThrough(passing) => {
                let progress = self.inner.handle_event(sse, on_text)?;
                if let Some(relayed) = passing.handle_event(raw, sse) {
                    deltas(ModelDelta::Relayed(relayed));
                }
                Ok(progress)
            }
            RelayMode::Translating(writer, stops) => self.inner.handle_event(sse, &mut |text| {
                on_text(text);
                let text = stops.push(text);
                if raw.delivery.streams && !text.is_empty() {
                    deltas(ModelDelta::Relayed(RelayedChunk::Events(writer.text(&text))));
                }
            }),
        }
    }

    fn parts(&self) -> &PartialResponse {
        self.inner.parts()
    }

    fn is_whole(&self) -> bool {
        matches!(self.mode, RelayMode::PassThrough(_)) && !self.raw.delivery.streams
    }

    fn has_relayed(&self) -> bool {
        match &self.mode {
            RelayMode::PassThrough(passing) => passing.opening.is_none(),
            RelayMode::Translating(writer, _) => !writer.streamed_text().is_empty(),
        }
    }

    fn finish(self: Box<Self>) -> Result<AssembledResponse, AttemptFailure> {
        let Self {
            inner,
            request,
            raw,
            ignored,
            deltas,
            mode,
        } = *self;
        let relay = |events| deltas(ModelDelta::Relayed(RelayedChunk::Held(events)));
        let mut answer = inner.finish()?;
        let body = match mode {
            RelayMode::PassThrough(passing) => {
                let mut response = passing.gatherer.finish();
                if raw.delivery.is_receipt {
                    response.set("id", &raw.delivery.id);
                }
                response.to_string()
            }
            RelayMode::Translating(writer, stops) => {
                let cut = stops
                    .first_in(&answer.text)
                    .filter(|_| answer.stop != StopReason::Refusal);
                if let Some((end, _)) = cut {
                    answer.text.truncate(end);
                    answer
                        .calls
                        .truncate(answer.call_offsets.partition_point(|place| *place <= end));
                    answer.stop = if answer.calls.is_empty() {
                        StopReason::End
                    } else {
                        StopReason::ToolCalls
                    };
                    // The provider state describes the response before it was cut at the stop sequence, so
                    // discard it.
                    answer.state = None;
                }
                complete_calls(&mut answer, raw);
                let output = ModelOutput {
                    stop_sequence: cut.map(|(_, sequence)| sequence.clone()),
                    ..to_model_output(&answer, request, raw, writer.streamed_text())
                };
                let response = output.response_body(raw);
                if raw.delivery.streams {
                    relay(writer.end(&response));
                }
                response
            }
        };
        answer.raw = Some(RawReply {
            body,
            ignored,
            ..RawReply::default()
        });
        Ok(answer)
    }
}

/// Fills in `{}` for missing arguments and replaces missing or duplicate IDs. Some servers number the calls of each
/// response from 0.
fn complete_calls(response: &mut AssembledResponse, raw: &RawRequest) {
    let custom = upstream::custom_tools(raw);
    for call in &mut response.calls {
        if call.args.trim().is_empty() && !custom.contains(&call.name) {
            "{}".clone_into(&mut call.args);
        }
    }
    let stem = raw.delivery.id.rsplit(['_', '-']).next().unwrap_or_default();
    for index in 0..response.calls.len() {
        let id = &response.calls[index].id;
        let quoted = format!("\"{id}\"");
        let is_taken = response.calls[..index].iter().any(|earlier| earlier.id == *id)
            || raw.conversation().iter().any(|item| item.contains(&quoted));
        if id.is_empty() || is_taken {
            response.calls[index].id = format!("call_{stem:.24}_{index}");
        }
    }
}

/// Converts a response to a `ModelOutput` for translation. `written` is the text that the client has already received.
fn to_model_output(
    response: &AssembledResponse,
    request: &ModelRequest,
    raw: &RawRequest,
    written: &str,
) -> ModelOutput {
    let custom = upstream::custom_tools(raw);
    let calls = response.calls.iter().map(|call| ToolUse {
        id: call.id.clone(),
        name: call.name.clone(),
        arguments: call.args.clone(),
        is_custom: custom.contains(&call.name),
    });
    let is_refusal = response.stop == StopReason::Refusal;
    let rejection = response.text.strip_prefix(written).unwrap_or(&response.text);
    let rejection = if rejection.is_empty() {
        "The model refused to answer."
    } else {
        rejection
    };
    let is_continued = !is_refusal && response.text.starts_with(written);
    ModelOutput {
        text: if is_continued { &response.text } else { written }.to_owned(),
        refusal: is_refusal.then(|| rejection.to_owned()),
        calls: calls.collect(),
        stop: response.stop,
        stop_sequence: None,
        usage: response.tally.billable_usage(request, response.is_empty()).0,
        reasoning_tokens: response.tally.reasoning.unwrap_or(0),
    }
}
