//! The model endpoint within a program's network namespace. Only that program can reach it, so it needs no token.

use std::convert::Infallible;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_contracts::ports::gateway::Asker;
use anthill_endpoint::{BODY_BYTES_MAX, CHAT_PATH, LiveText, Memory, RESPONSES_PATH, api_at, refusal};
use futures::StreamExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response};
use tokio::sync::SetOnce;
use tokio::time::timeout;

/// How long a request waits for the agent, which connects just after the program has started.
const CONNECT_WAIT: Duration = Duration::from_secs(5);

/// Turns a program's requests into steps of its task.
#[derive(Default)]
pub(crate) struct Endpoint {
    asker: SetOnce<Asker>,
    memory: Memory,
}

impl Endpoint {
    pub(crate) fn connect(&self, asker: Asker) {
        // A program has one agent.
        let _ = self.asker.set(asker);
    }

    pub(super) async fn respond(
        &self,
        request: Request<Incoming>,
    ) -> Response<UnsyncBoxBody<Bytes, Infallible>> {
        let (status, kind, body) = match self.call(request).await.unwrap_or_else(|error| refusal(&error)) {
            anthill_endpoint::Response::Json(status, json) => {
                (status, "application/json", Full::from(json).boxed_unsync())
            }
            anthill_endpoint::Response::Events(events) => {
                let frames = events.map(|event| Ok(Frame::data(event.into())));
                (200, "text/event-stream", StreamBody::new(frames).boxed_unsync())
            }
        };
        let mut response = Response::new(body);
        *response.status_mut() = status.try_into().unwrap_or_default();
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        response
    }

    async fn call(&self, request: Request<Incoming>) -> Result<anthill_endpoint::Response, UserError> {
        let invalid = |message: &str| UserError::new(&codes::REQUEST_INVALID, message);
        let api = api_at(request.uri().path());
        let api = api.ok_or_else(|| {
            invalid(&format!(
                "no such route: expected {CHAT_PATH} or {RESPONSES_PATH}"
            ))
        })?;
        let body = Limited::new(request.into_body(), BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|error| invalid(&format!("cannot read the request: {error}")))?;
        let (call, question) = anthill_endpoint::read(api, &body.to_bytes(), self.memory.of(""))?;
        let asker = timeout(CONNECT_WAIT, self.asker.wait()).await;
        let asker = asker.map_err(|_| invalid("only the program of a role can call a model"))?;
        let (text, deltas) = LiveText::new();
        Ok(call
            .respond(asker(question, deltas), text, SystemClock::new().now())
            .await)
    }
}
