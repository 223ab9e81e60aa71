//! The HTTP transport: whether its server has a session, and what its statuses say about a call.

use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_text::retry_after;
use futures::stream::BoxStream;
use reqwest::header::{HeaderName, HeaderValue};
use reqwest::redirect::Policy;
use rmcp::ServiceError;
use rmcp::model::ClientJsonRpcMessage;
use rmcp::service::ClientInitializeError;
use rmcp::transport::streamable_http_client::{
    SseError, StreamableHttpClient, StreamableHttpError, StreamableHttpPostResponse,
    StreamableHttpResponseLimits,
};
use sse_stream::Sse;

type HttpError = StreamableHttpError<reqwest::Error>;
type Headers = HashMap<HeaderName, HeaderValue>;
type Events = BoxStream<'static, Result<Sse, SseError>>;

/// A response after which a request is known to have had no effect.
pub(super) enum Refusal {
    /// The server asks for another try, maybe after this wait.
    Later(Option<Duration>),
    SessionEnded,
    Unauthorized,
    Final,
}

/// Follows redirects that keep the request and stay on its server, because the headers have secrets.
pub(super) fn redirects() -> Policy {
    Policy::custom(|attempt| {
        let origin = attempt.url().origin();
        if matches!(attempt.status().as_u16(), 307 | 308)
            && attempt.previous().iter().all(|url| url.origin() == origin)
        {
            return Policy::default().redirect(attempt);
        }
        let problem = format!(
            "it redirects to `{}{}`: write that as its `url` if you trust it",
            origin.ascii_serialization(),
            attempt.url().path()
        );
        attempt.error(problem)
    })
}

/// Returns the refusal that an error stands for, if any.
pub(super) fn refusal(error: &(dyn Error + 'static)) -> Option<Refusal> {
    match innermost(error).downcast_ref::<HttpError>()? {
        HttpError::SessionExpired => Some(Refusal::SessionEnded),
        HttpError::AuthRequired(_) => Some(Refusal::Unauthorized),
        HttpError::InsufficientScope(_) => Some(Refusal::Final),
        HttpError::HttpStatus(error) => {
            let header = |name: &str| error.retry_after.as_deref().filter(|_| name == "retry-after");
            let wait = retry_after::asked(header, SystemClock::new().now());
            (error.status == 429 || error.status == 503 && wait.is_some()).then_some(Refusal::Later(wait))
        }
        // rmcp reports other statuses only as text.
        HttpError::UnexpectedServerResponse(text) => {
            match text.strip_prefix("HTTP ")?.get(..3)?.parse().ok()? {
                401 => Some(Refusal::Unauthorized),
                425 => Some(Refusal::Later(None)),
                400..=407 | 409..=499 => Some(Refusal::Final),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Returns the cause of an error. Those of rmcp's transports hide theirs behind the names of types.
pub(super) fn cause(error: &(dyn Error + 'static)) -> String {
    let error = innermost(error);
    match error.downcast_ref::<HttpError>() {
        Some(HttpError::Client(error)) => {
            let chain = std::iter::successors(Some(error as &dyn Error), |error| (*error).source());
            chain.last().map(ToString::to_string).unwrap_or_default()
        }
        _ => error.to_string(),
    }
}

fn innermost<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    match (error.downcast_ref(), error.downcast_ref()) {
        (Some(ClientInitializeError::LegacyFallbackFailed { fallback, .. }), _) => innermost(&**fallback),
        (Some(ClientInitializeError::TransportError { error, .. }), _)
        | (_, Some(ServiceError::TransportSend(error))) => innermost(&*error.error),
        _ => error,
    }
}

/// A client that notes whether its requests name a session, which rmcp does not reveal.
#[derive(Clone)]
pub(super) struct SessionClient {
    pub(super) client: reqwest::Client,
    pub(super) has_session: Arc<AtomicBool>,
}

impl StreamableHttpClient for SessionClient {
    type Error = reqwest::Error;

    async fn post_message(
        &self,
        uri: Arc<str>,
        message: ClientJsonRpcMessage,
        session: Option<Arc<str>>,
        token: Option<String>,
        headers: Headers,
    ) -> Result<StreamableHttpPostResponse, HttpError> {
        let limits = StreamableHttpResponseLimits::default();
        self.post_message_with_response_limits(uri, message, session, token, headers, limits)
            .await
    }

    async fn post_message_with_response_limits(
        &self,
        uri: Arc<str>,
        message: ClientJsonRpcMessage,
        session: Option<Arc<str>>,
        token: Option<String>,
        headers: Headers,
        limits: StreamableHttpResponseLimits,
    ) -> Result<StreamableHttpPostResponse, HttpError> {
        self.has_session.fetch_or(session.is_some(), Ordering::Relaxed);
        self.client
            .post_message_with_response_limits(uri, message, session, token, headers, limits)
            .await
    }

    async fn delete_session(
        &self,
        uri: Arc<str>,
        session: Arc<str>,
        token: Option<String>,
        headers: Headers,
    ) -> Result<(), HttpError> {
        self.client.delete_session(uri, session, token, headers).await
    }

    async fn get_stream(
        &self,
        uri: Arc<str>,
        session: Option<Arc<str>>,
        last: Option<String>,
        token: Option<String>,
        headers: Headers,
    ) -> Result<Events, HttpError> {
        self.client.get_stream(uri, session, last, token, headers).await
    }

    async fn get_stream_with_max_sse_event_size(
        &self,
        uri: Arc<str>,
        session: Option<Arc<str>>,
        last: Option<String>,
        token: Option<String>,
        headers: Headers,
        bytes_max: usize,
    ) -> Result<Events, HttpError> {
        self.client
            .get_stream_with_max_sse_event_size(uri, session, last, token, headers, bytes_max)
            .await
    }
}
