//! Non-streamed responses to embeddings and token-count requests.

use anthill_contracts::ports::model::StopReason;
use anthill_endpoint::json::Object;

use serde_json::json;

use super::failure::Failure;
use super::protocol::{Answer, Assembly, Parts, Progress};
use super::sse::SseEvent;
use super::usage::{Tally, count};

/// Assembles a response that is a single JSON object.
#[derive(Default)]
pub(super) struct Single(Parts);

impl Assembly for Single {
    fn event(&mut self, sse: &SseEvent, _: &mut (dyn FnMut(&str) + Send)) -> Result<Progress, Failure> {
        let response = Object::of(&sse.data);
        if response
            .get("data")
            .or_else(|| response.get("input_tokens"))
            .is_none()
        {
            self.0.read(sse)?;
            return Err(Failure::malformed(
                "the response has neither embeddings nor a count",
            ));
        }
        let usage = response.read("usage");
        self.0.identify(&json!({ "model": response.text("model") }));
        self.0.has_event = true;
        self.0.tally = Tally {
            tokens_in: count(&usage, "/prompt_tokens").or_else(|| count(&usage, "/total_tokens")),
            tokens_out: Some(0),
            ..Tally::default()
        };
        Ok(Progress::Ended)
    }

    fn parts(&self) -> &Parts {
        &self.0
    }

    fn finish(self: Box<Self>) -> Result<Answer, Failure> {
        if !self.0.has_event {
            return Err(self.0.cut());
        }
        Ok(self.0.into_answer(StopReason::End))
    }
}
