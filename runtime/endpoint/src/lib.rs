//! The model endpoint: client requests and responses in `OpenAI`'s and Anthropic's protocols. The original JSON passes
//! through to a provider of the same protocol, and is translated for any other.
//!
//! This crate opens no sockets. Both the daemon's server and the agent of a sandboxed program serve the endpoint, and
//! providers send the request bodies that it builds.
//!
//! It may depend on `contracts` and `text`.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::protocol::{AskReply, AskRequest};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::gateway::PendingReply;
use anthill_contracts::ports::model::{ModelApi, RawRequest, ResolvedRequestData};
use anthill_contracts::ports::program::EndpointResponse as Response;
use futures::StreamExt as _;
use futures::stream;

mod errors;
pub mod http;
pub mod json;
pub mod lineage;
mod live;
pub mod output;
mod prompt;
pub mod reasoning;
pub mod references;
mod request;
mod responses_tools;
mod stop;
pub mod survey;
pub mod upstream;
pub mod view;

pub use errors::{CallError, rejection_reply};
pub use live::LiveEvents;
pub use prompt::ToolUse;
pub use request::{add_instructions, add_lessons, client_items, end_users, latest_prompt};
pub use stop::StopSequences;

/// The URL path of each model API.
pub const PATHS: [(&str, ModelApi); 5] = [
    ("/v1/chat/completions", ModelApi::Chat),
    ("/v1/responses", ModelApi::Responses),
    ("/v1/messages", ModelApi::Messages),
    ("/v1/messages/count_tokens", ModelApi::TokenCount),
    ("/v1/embeddings", ModelApi::Embeddings),
];

/// Maximum idle time of a stream before a keep-alive is sent. Proxies close a response that is idle for 60 s.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Returns the API that is served at a path.
pub fn api_for_path(path: &str) -> Option<ModelApi> {
    PATHS.iter().find(|(own, _)| *own == path).map(|(_, api)| *api)
}

/// A parsed model call from a client.
pub struct ClientCall {
    pub request: RawRequest,
    /// Maximum number of output tokens.
    pub limit: Option<u32>,
    /// Whether to add the task's lessons to the request.
    pub lessons: bool,
}

impl From<ClientCall> for AskRequest {
    fn from(call: ClientCall) -> Self {
        Self {
            raw: Some(Box::new(call.request)),
            answer_tokens_max: call.limit,
            lessons: call.lessons,
            ..Self::default()
        }
    }
}

impl ClientCall {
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
            resolved: ResolvedRequestData::default(),
        })
    }
}

/// Parses and validates a request body.
pub fn parse_call(api: ModelApi, body: &[u8], now: Timestamp) -> Result<ClientCall, UserError> {
    request::read(api, body, now).map_err(|message| UserError::new(&codes::REQUEST_INVALID, message))
}

/// Writes the response to one request.
pub struct Responder(RawRequest);

enum StreamUpdate {
    Events(String),
    End(Result<AskReply, UserError>),
}

async fn next_update(live: &LiveEvents, reply: &mut PendingReply) -> StreamUpdate {
    tokio::select! {
        biased;
        reply = reply => StreamUpdate::End(reply),
        events = live.next() => StreamUpdate::Events(events),
        () = tokio::time::sleep(KEEP_ALIVE) => StreamUpdate::Events(": keep-alive\n\n".to_owned()),
    }
}

impl Responder {
    /// Returns the response, and the names of the request's hint fields (`HINTS`) that were not sent to the
    /// provider. A stream's headers are held back until its first output or keep-alive, so that an earlier
    /// error can still set the HTTP status.
    pub async fn respond(self, mut reply: PendingReply, live: Arc<LiveEvents>) -> (Response, Vec<String>) {
        let streams = self.0.delivery.streams;
        let first = if streams {
            next_update(&live, &mut reply).await
        } else {
            StreamUpdate::End((&mut reply).await)
        };
        let first = match first {
            StreamUpdate::Events(events) => events,
            StreamUpdate::End(reply) => {
                let raw = reply.as_ref().ok().and_then(|reply| reply.raw.as_ref());
                let ignored = raw.map_or_default(|raw| raw.ignored.clone());
                let response = if streams {
                    self.final_events(reply, &live)
                        .map(|events| Response::Events(stream::iter([events]).boxed()))
                } else {
                    self.complete_body(reply).map(|body| Response::Json(200, body))
                };
                return (
                    response.unwrap_or_else(|error| error.response(self.0.api)),
                    ignored,
                );
            }
        };
        let ignored = live.ignored_hints();
        let rest = stream::unfold(Some((self, live, reply)), |open| async move {
            let (responder, live, mut reply) = open?;
            Some(match next_update(&live, &mut reply).await {
                StreamUpdate::Events(events) => (events, Some((responder, live, reply))),
                StreamUpdate::End(reply) => {
                    let events = responder.final_events(reply, &live);
                    (
                        events.unwrap_or_else(|error| error.stream_event(responder.0.api, live.sent_count())),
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

    fn complete_body(&self, reply: Result<AskReply, UserError>) -> Result<String, CallError> {
        let mut reply = reply?;
        match reply.raw.take() {
            Some(raw) => CallError::from_rejection(&raw, &reply.text).map_or(Ok(raw.body), Err),
            None => Ok(output::ModelOutput::from_reply(reply).response_body(&self.0)),
        }
    }

    /// Returns the events that end a stream. If nothing was relayed from the provider, as in a replay, all
    /// events are generated from the complete response.
    fn final_events(
        &self,
        reply: Result<AskReply, UserError>,
        live: &LiveEvents,
    ) -> Result<String, CallError> {
        let whole = self.complete_body(reply)?;
        match live.remaining() {
            Some(events) if events.is_empty() && live.sent_count() == 0 => {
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
