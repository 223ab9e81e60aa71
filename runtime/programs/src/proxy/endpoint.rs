//! The model endpoint within a program's network namespace. Only that program can reach it, so it needs no token.

use std::convert::Infallible;
use std::time::Duration;

use anthill_contracts::ports::program::{ENDPOINT_BYTES_MAX, EndpointResponse, ModelEndpoint};
use futures::StreamExt as _;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response};
use tokio::sync::SetOnce;
use tokio::time::timeout;

/// The time that a request waits for the agent, which attaches to the endpoint just after the program has
/// started.
const CONNECT_WAIT: Duration = Duration::from_secs(5);

/// Forwards a program's model requests to its agent.
#[derive(Default)]
pub(crate) struct ProgramModelEndpoint(SetOnce<ModelEndpoint>);

impl ProgramModelEndpoint {
    pub(crate) fn connect(&self, models: ModelEndpoint) {
        // A program has only one agent, so later calls are ignored.
        let _ = self.0.set(models);
    }

    pub(super) async fn respond(
        &self,
        request: Request<Incoming>,
    ) -> Response<UnsyncBoxBody<Bytes, Infallible>> {
        let (status, kind, body) = match self.call(request).await {
            EndpointResponse::Json(status, json) => {
                (status, "application/json", Full::from(json).boxed_unsync())
            }
            EndpointResponse::Events(events) => {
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

    async fn call(&self, request: Request<Incoming>) -> EndpointResponse {
        let refusal = |status, message: &str| {
            EndpointResponse::Json(status, format!(r#"{{"error":{{"message":"{message}"}}}}"#))
        };
        let (head, body) = request.into_parts();
        let Ok(body) = Limited::new(body, ENDPOINT_BYTES_MAX).collect().await else {
            return refusal(413, &format!("the request exceeds {ENDPOINT_BYTES_MAX} bytes"));
        };
        let betas = head.headers.get_all("anthropic-beta").iter();
        let betas: Vec<_> = betas.filter_map(|value| value.to_str().ok()).collect();
        match timeout(CONNECT_WAIT, self.0.wait()).await {
            Ok(models) => models(head.uri.path(), betas.join(","), &body.to_bytes()).await,
            Err(_) => refusal(403, "only the program of a role can call a model"),
        }
    }
}
