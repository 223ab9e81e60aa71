//! Non-streamed responses to embeddings and token-count requests.

use anthill_contracts::ports::model::StopReason;
use anthill_endpoint::json::Object;

use serde_json::json;

use super::failure::AttemptFailure;
use super::protocol::{AssembledResponse, EventAssembler, PartialResponse, StreamProgress};
use super::sse::SseEvent;
use super::usage::{ReportedUsage, read_count};

/// Assembles a response that is a single JSON object.
#[derive(Default)]
pub(super) struct SingleObjectAssembler(PartialResponse);

impl EventAssembler for SingleObjectAssembler {
    fn handle_event(
        &mut self,
        sse: &SseEvent,
        _: &mut (dyn FnMut(&str) + Send),
    ) -> Result<StreamProgress, AttemptFailure> {
        let response = Object::parse(&sse.data);
        if response
            .get("data")
            .or_else(|| response.get("input_tokens"))
            .is_none()
        {
            self.0.parse_event(sse)?;
            return Err(AttemptFailure::malformed(
                "the response has neither embeddings nor a count",
            ));
        }
        let usage = response.read("usage");
        self.0
            .record_identity(&json!({ "model": response.text("model") }));
        self.0.has_event = true;
        self.0.tally = ReportedUsage {
            tokens_in: read_count(&usage, "/prompt_tokens").or_else(|| read_count(&usage, "/total_tokens")),
            tokens_out: Some(0),
            ..ReportedUsage::default()
        };
        Ok(StreamProgress::Ended)
    }

    fn parts(&self) -> &PartialResponse {
        &self.0
    }

    fn finish(self: Box<Self>) -> Result<AssembledResponse, AttemptFailure> {
        if !self.0.has_event {
            return Err(self.0.truncation_failure());
        }
        Ok(self.0.into_response(StopReason::End))
    }
}
