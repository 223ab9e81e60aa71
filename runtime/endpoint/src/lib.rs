//! The model endpoint: requests in `OpenAI`'s two formats as questions, and their replies as responses.
//!
//! It opens no socket. The daemon's server and the agent of a sandboxed program both serve it.
//!
//! It may depend on `contracts`.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::protocol::Question;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::gateway::PendingReply;
use anthill_contracts::ports::model::ModelApi;
use anthill_contracts::ports::program::EndpointResponse as Response;
use futures::StreamExt as _;
use futures::stream;
use serde_json::json;

use self::form::{Form, Head};
use self::live::Piece;

mod chat;
mod form;
mod live;
mod memory;
mod request;
mod responses;

pub use live::LiveText;
pub use memory::{Memory, ScopedMemory};

/// The path of chat completions.
pub const CHAT_PATH: &str = "/v1/chat/completions";

/// The path of responses.
pub const RESPONSES_PATH: &str = "/v1/responses";

/// Returns the API that is served at a path.
pub fn api_at(path: &str) -> Option<ModelApi> {
    match path {
        CHAT_PATH => Some(ModelApi::Chat),
        RESPONSES_PATH => Some(ModelApi::Responses),
        _ => None,
    }
}

/// A request that has been read, without its question.
pub struct Call {
    /// The id of its response.
    pub id: String,
    /// The model that it names.
    pub model: String,
    api: ModelApi,
    streams: bool,
    streams_usage: bool,
    memory: ScopedMemory,
}

/// Reads a request. A field that cannot be honoured is rejected by name.
pub fn read(api: ModelApi, body: &[u8], memory: ScopedMemory) -> Result<(Call, Question), UserError> {
    let invalid = |message| UserError::new(&codes::REQUEST_INVALID, message);
    let mut request = request::Request::new(api, body).map_err(invalid)?;
    let model = request
        .take::<String>("model")
        .map_err(invalid)?
        .unwrap_or_default();
    let streams = request.take("stream").map_err(invalid)?.unwrap_or(false);
    let streams_usage = request.remove("stream_options")["include_usage"] == true;
    let (read, prefix) = match api {
        ModelApi::Chat => (chat::read(&mut request), "chatcmpl-"),
        ModelApi::Responses => (responses::read(&mut request, &memory), "resp_"),
    };
    let mut question = read.and_then(|()| request.finish()).map_err(invalid)?;
    memory.restore_states(&mut question);
    let call = Call {
        id: format!("{prefix}{}", memory::new_id()),
        model,
        api,
        streams,
        streams_usage,
        memory,
    };
    Ok((call, question))
}

impl Call {
    /// Waits until the status is known: for the reply, or for the first text of a stream. Tool calls and the end of a stream are
    /// sent only once the reply is durable.
    pub async fn respond(self, reply: PendingReply, text: Arc<LiveText>, now: Timestamp) -> Response {
        let head = Head {
            id: self.id,
            model: self.model,
            created: now.0 / 1000,
        };
        let mut form: Box<dyn Form> = match self.api {
            ModelApi::Chat => Box::new(chat::Completion::new(head, self.streams_usage)),
            ModelApi::Responses => Box::new(responses::Output::new(head, self.memory.clone())),
        };
        let memory = self.memory;
        let reply: PendingReply =
            Box::pin(async move { reply.await.inspect(|reply| memory.keep_state(reply)) });
        if !self.streams {
            let body = reply.await.map(|reply| form.whole(&reply).to_string());
            return body.map_or_else(|error| refusal(&error), |body| Response::Json(200, body));
        }
        let mut pieces = text.pieces(reply);
        let first = pieces.next().await;
        if let Some(Piece::End(Err(error))) = &first {
            return refusal(error);
        }
        let events = stream::iter(first).chain(pieces).map(move |piece| match piece {
            Piece::Text(text) => form.text(&text),
            Piece::End(Ok(reply)) => form.end(&reply),
            Piece::End(Err(error)) => form.failure(&error_of(&error)),
        });
        Response::Events(events.boxed())
    }
}

/// Returns the response to a call that failed, as a problem document with the field that `OpenAI`'s clients read.
pub fn refusal(error: &UserError) -> Response {
    let is = |others: &[&codes::Code]| others.contains(&error.code);
    let status = match error.code.exit {
        _ if is(&[&codes::BUDGET_SPENT]) => 402,
        _ if is(&[&codes::CALLER_REFUSED]) => 403,
        _ if is(&[&codes::LEASE_ENDED]) => 409,
        _ if is(&[&codes::FILE_TOO_LARGE]) => 413,
        _ if is(&[&codes::TENANT_LIMIT]) => 429,
        _ if is(&[&codes::MODEL_UNAVAILABLE, &codes::MODEL_MALFORMED]) => 502,
        2 | 5 | 6 => 400,
        _ => 503,
    };
    let body = json!({
        "error": error_of(error),
        "type": format!("urn:anthill:{}", error.code.id),
        "title": error.code.title,
        "status": status,
        "source": match (error.code.exit, status) {
            (5, _) => "provider",
            (_, ..500) => "request",
            _ => "anthill",
        },
        "code": error.code.id,
        "detail": error.message,
        "remedy": error.code.remedy,
    });
    Response::Json(status, body.to_string())
}

fn error_of(error: &UserError) -> serde_json::Value {
    json!({ "message": error.to_string(), "type": "anthill_error", "code": error.code.id, "param": null })
}

#[cfg(test)]
mod tests;
