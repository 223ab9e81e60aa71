//! The model endpoint: client requests and responses in `OpenAI`'s and Anthropic's protocols. The original JSON passes
//! through to a provider of the same protocol, and is translated for any other.
//!
//! This crate opens no sockets. Both the daemon's server and the agent of a sandboxed program serve the endpoint, and
//! providers send the request bodies that it builds.
//!
//! It may depend on `contracts`.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::protocol::{Question, Reply};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::gateway::PendingReply;
use anthill_contracts::ports::model::{ModelApi, RawRequest, Resolved};
use anthill_contracts::ports::program::EndpointResponse as Response;
use futures::StreamExt as _;
use futures::stream;

mod errors;
pub mod json;
pub mod lineage;
mod live;
pub mod output;
mod prompt;
pub mod reasoning;
pub mod references;
mod request;
mod stop;
pub mod survey;
pub mod upstream;
pub mod view;

pub use errors::{CallError, refused};
pub use live::LiveEvents;
pub use prompt::ToolUse;
pub use request::{add_instructions, add_lessons, end_users, latest_prompt, own_items};
pub use stop::StopSequences;

/// The URL path of each model API.
pub const PATHS: [(&str, ModelApi); 5] = [
    ("/v1/chat/completions", ModelApi::Chat),
    ("/v1/responses", ModelApi::Responses),
    ("/v1/messages", ModelApi::Messages),
    ("/v1/messages/count_tokens", ModelApi::TokenCount),
    ("/v1/embeddings", ModelApi::Embeddings),
];

/// Maximum idle time of a stream. Proxies close a response that is idle for 60 s.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Returns the API that is served at a path.
pub fn api_at(path: &str) -> Option<ModelApi> {
    PATHS.iter().find(|(own, _)| *own == path).map(|(_, api)| *api)
}

/// A parsed model call from a client.
pub struct Call {
    pub request: RawRequest,
    /// Maximum number of output tokens.
    pub limit: Option<u32>,
    /// Whether to add the task's lessons to the request.
    pub lessons: bool,
}

impl From<Call> for Question {
    fn from(call: Call) -> Self {
        Self {
            raw: Some(Box::new(call.request)),
            answer_tokens_max: call.limit,
            lessons: call.lessons,
            ..Self::default()
        }
    }
}

impl Call {
    /// Returns a responder for this call, which retains only the parts of the request that it needs.
    pub fn responder(&self) -> Responder {
        let request = &self.request;
        Responder(RawRequest {
            api: request.api,
            fields: if request.api == ModelApi::Responses {
                request.fields.clone()
            } else {
                String::new()
            },
            items: Vec::new(),
            betas: String::new(),
            delivery: request.delivery.clone(),
            resolved: Resolved::default(),
        })
    }
}

/// Parses and validates a request body.
pub fn read(api: ModelApi, body: &[u8], now: Timestamp) -> Result<Call, UserError> {
    request::read(api, body, now).map_err(|message| UserError::new(&codes::REQUEST_INVALID, message))
}

/// Writes the response to one request.
pub struct Responder(RawRequest);

enum Next {
    Events(String),
    End(Result<Reply, UserError>),
}

async fn next(live: &LiveEvents, reply: &mut PendingReply) -> Next {
    tokio::select! {
        biased;
        reply = reply => Next::End(reply),
        events = live.next() => Next::Events(events),
        () = tokio::time::sleep(KEEP_ALIVE) => Next::Events(": keep-alive\n\n".to_owned()),
    }
}

impl Responder {
    /// Returns the response, and the names of the hints that were not sent to the provider. A stream starts only with
    /// its first output or keep-alive, so an earlier error gets its own HTTP status.
    pub async fn respond(self, mut reply: PendingReply, live: Arc<LiveEvents>) -> (Response, Vec<String>) {
        let streams = self.0.delivery.streams;
        let first = if streams {
            next(&live, &mut reply).await
        } else {
            Next::End((&mut reply).await)
        };
        let first = match first {
            Next::Events(events) => events,
            Next::End(reply) => {
                let raw = reply.as_ref().ok().and_then(|reply| reply.raw.as_ref());
                let ignored = raw.map(|raw| raw.ignored.clone()).unwrap_or_default();
                let response = if streams {
                    self.rest(reply, &live)
                        .map(|events| Response::Events(stream::iter([events]).boxed()))
                } else {
                    self.whole(reply).map(|body| Response::Json(200, body))
                };
                return (
                    response.unwrap_or_else(|error| error.response(self.0.api)),
                    ignored,
                );
            }
        };
        let ignored = live.ignored();
        let rest = stream::unfold(Some((self, live, reply)), |open| async move {
            let (responder, live, mut reply) = open?;
            Some(match next(&live, &mut reply).await {
                Next::Events(events) => (events, Some((responder, live, reply))),
                Next::End(reply) => {
                    let events = responder.rest(reply, &live);
                    (
                        events.unwrap_or_else(|error| error.event(responder.0.api, live.sent())),
                        None,
                    )
                }
            })
        });
        (
            Response::Events(stream::iter([first]).chain(rest).boxed()),
            ignored,
        )
    }

    fn whole(&self, reply: Result<Reply, UserError>) -> Result<String, CallError> {
        let mut reply = reply?;
        match reply.raw.take() {
            Some(raw) => CallError::of_refusal(&raw, &reply.text).map_or(Ok(raw.body), Err),
            None => Ok(output::Output::of(reply).response(&self.0)),
        }
    }

    /// Returns the events that end a stream. If none was relayed, as on replay, they are generated from the complete
    /// response.
    fn rest(&self, reply: Result<Reply, UserError>, live: &LiveEvents) -> Result<String, CallError> {
        let whole = self.whole(reply)?;
        match live.rest() {
            Some(events) if events.is_empty() && live.sent() == 0 => {
                Ok(output::EventWriter::new(&self.0).end(&whole))
            }
            Some(events) if !events.is_empty() => Ok(events),
            _ => {
                let message = "the provider failed within the stream, and its retry gave another response";
                Err(UserError::new(&codes::MODEL_UNAVAILABLE, message).into())
            }
        }
    }
}

#[cfg(test)]
mod tests;
