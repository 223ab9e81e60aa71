//! The HTTP transport: OAuth tokens, session detection, and the meaning of status codes for a call.

use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_text::retry_after;
use futures::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use reqwest::header::{HeaderName, HeaderValue};
use reqwest::redirect::Policy;
use rmcp::ServiceError;
use rmcp::model::{ClientJsonRpcMessage, RequestId, ServerJsonRpcMessage};
use rmcp::service::ClientInitializeError;
use rmcp::transport::auth::AuthError;
use rmcp::transport::streamable_http_client::{
    SseError, StreamableHttpClient, StreamableHttpError, StreamableHttpPostResponse,
    StreamableHttpResponseLimits,
};
use serde_json::json;
use sse_stream::Sse;
use tokio::sync::SetOnce;

use super::call_response;
use super::oauth::Authorizer;
use super::responses;
use super::revision::adjust_capabilities;

type HttpError = StreamableHttpError<reqwest::Error>;
type Headers = HashMap<HeaderName, HeaderValue>;
type Events = BoxStream<'static, Result<Sse, SseError>>;

/// Maximum wait for a server to open its standalone event stream, after it has accepted a request without a response.
const STREAM_WAIT: Duration = Duration::from_secs(2);

/// A rejection by the server that proves that the request had no effect.
pub(super) enum McpRejection {
    /// The request should be retried, after the delay if there is one.
    Later(Option<Duration>),
    SessionEnded,
    /// Holds the reason why no token could be obtained, if it is known.
    Unauthorized(Option<String>),
    Final,
}

/// Returns a policy that follows only same-origin redirects that preserve the request, because the headers contain
/// secrets.
pub(super) fn redirect_policy() -> Policy {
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

/// Classifies an error as a rejection, if it is one.
pub(super) fn classify_rejection(error: &(dyn Error + 'static)) -> Option<McpRejection> {
    match innermost_error(error).downcast_ref::<HttpError>()? {
        HttpError::SessionExpired => Some(McpRejection::SessionEnded),
        HttpError::AuthRequired(_) | HttpError::Auth(AuthError::AuthorizationRequired) => {
            Some(McpRejection::Unauthorized(None))
        }
        HttpError::Auth(error) if is_outage(error) => Some(McpRejection::Later(None)),
        HttpError::Auth(error) => Some(McpRejection::Unauthorized(Some(root_cause(error)))),
        HttpError::InsufficientScope(_) => Some(McpRejection::Final),
        HttpError::HttpStatus(error) => {
            let header = |name: &str| error.retry_after.as_deref().filter(|_| name == "retry-after");
            let wait = retry_after::requested_delay(header, SystemClock::new().now());
            (error.status == 429 || error.status == 503 && wait.is_some())
                .then_some(McpRejection::Later(wait))
        }
        // rmcp reports other statuses only as text.
        HttpError::UnexpectedServerResponse(text) => {
            match text.strip_prefix("HTTP ")?.get(..3)?.parse().ok()? {
                401 => Some(McpRejection::Unauthorized(None)),
                425 => Some(McpRejection::Later(None)),
                400..=407 | 409..=499 => Some(McpRejection::Final),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Returns the message of an error's root cause, which the errors of rmcp's transports hide behind type names.
pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    let error = innermost_error(error);
    let error: &dyn Error = match error.downcast_ref::<HttpError>() {
        Some(HttpError::Client(error)) => error,
        _ => error,
    };
    std::iter::successors(Some(error), |error| (*error).source())
        .last()
        .unwrap_or(error)
        .to_string()
}

/// Whether an authorization error is temporary, so that a retry may get a token. rmcp exposes the
/// authorization server's error codes only as text.
fn is_outage(error: &AuthError) -> bool {
    match error {
        AuthError::TokenRefreshFailed(text) | AuthError::ClientCredentialsError(text) => {
            !["invalid_", "unauthorized", "unsupported_", "denied"]
                .iter()
                .any(|code| text.contains(code))
        }
        AuthError::DiscoveryRequestFailed { .. }
        | AuthError::AuthorizationServersUnavailable { .. }
        | AuthError::CredentialStoreError(_) => true,
        _ => false,
    }
}

/// Repairs a malformed response so that it completes the request `id`.
fn repair_response(
    response: StreamableHttpPostResponse,
    id: RequestId,
    has_stream: bool,
) -> StreamableHttpPostResponse {
    use StreamableHttpPostResponse::{Accepted, Json, Sse};

    match response {
        // With a standalone event stream, the response may still arrive there.
        Accepted if !has_stream => Json(responses::invalid_response(&id, "it has no body"), None),
        Json(ServerJsonRpcMessage::Error(error), session) => {
            Json(ServerJsonRpcMessage::error(error.error, Some(id)), session)
        }
        Json(message, session) if responses::response_id(&message) != Some(&id) => {
            let message = responses::read(&json!(message).to_string(), &id)
                .filter(|message| responses::response_id(message).is_some());
            Json(
                message.unwrap_or_else(|| responses::invalid_response(&id, "it does not answer the request")),
                session,
            )
        }
        Sse(events, session) => {
            let events = events.map_ok(move |mut event| {
                event.data = event.data.map(|text| {
                    responses::read(&text, &id).map_or(text, |message| json!(message).to_string())
                });
                event
            });
            Sse(events.boxed(), session)
        }
        other => other,
    }
}

fn innermost_error<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    match (error.downcast_ref(), error.downcast_ref()) {
        (Some(ClientInitializeError::LegacyFallbackFailed { fallback, .. }), _) => {
            innermost_error(&**fallback)
        }
        (Some(ClientInitializeError::TransportError { error, .. }), _)
        | (_, Some(ServiceError::TransportSend(error))) => innermost_error(&*error.error),
        _ => error,
    }
}

/// An HTTP client that adds OAuth tokens. It also records whether its requests have a session id, because rmcp
/// does not expose that.
#[derive(Clone)]
pub(super) struct SessionClient {
    pub(super) client: reqwest::Client,
    pub(super) has_session: Arc<AtomicBool>,
    /// Set once the server has opened its standalone event stream.
    pub(super) stream: Arc<SetOnce<()>>,
    pub(super) authorizer: Option<Arc<Authorizer>>,
}

impl SessionClient {
    async fn post(
        &self,
        uri: Arc<str>,
        message: &ClientJsonRpcMessage,
        session: Option<Arc<str>>,
        token: Option<String>,
        headers: Headers,
        limits: StreamableHttpResponseLimits,
    ) -> Result<StreamableHttpPostResponse, HttpError> {
        let id = match message {
            ClientJsonRpcMessage::Request(request) if request.request.method() == "tools/call" => &request.id,
            _ => {
                return self
                    .client
                    .post_message_with_response_limits(uri, message.clone(), session, token, headers, limits)
                    .await;
            }
        };
        let mut request = self
            .client
            .post(&*uri)
            .headers(headers.into_iter().collect())
            .header("accept", "text/event-stream, application/json");
        if let Some(token) = token {
            request = request.bearer_auth(token);
        }
        if let Some(session) = &session {
            request = request.header("mcp-session-id", &**session);
        }
        call_response::read(request.json(message).send().await?, id, session.is_some(), limits).await
    }

    async fn token(&self, given: Option<String>) -> Result<Option<String>, AuthError> {
        match &self.authorizer {
            Some(authorizer) => authorizer.token().await,
            None => Ok(given),
        }
    }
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
        let message = adjust_capabilities(message);
        let post = |token| {
            self.post(
                Arc::clone(&uri),
                &message,
                session.clone(),
                token,
                headers.clone(),
                limits,
            )
        };
        let mut token = self.token(token).await?;
        let mut response = post(token.clone()).await;
        let rejection = response
            .as_ref()
            .err()
            .filter(|error| matches!(classify_rejection(*error), Some(McpRejection::Unauthorized(_))));
        if let Some((authorizer, error)) = self.authorizer.as_ref().zip(rejection) {
            let challenge = match error {
                HttpError::AuthRequired(error) => Some(&*error.www_authenticate_header),
                _ => None,
            };
            token = authorizer.token_except(token.as_deref(), challenge).await?;
            if token.is_some() {
                response = post(token.clone()).await;
            }
        }
        if let (Some(authorizer), Some(_), Some(HttpError::InsufficientScope(error))) =
            (&self.authorizer, token, response.as_ref().err())
            && (error.required_scope.is_some()
                || error.www_authenticate_header.contains("insufficient_scope"))
        {
            authorizer
                .add_missing_scopes(error.required_scope.as_deref().unwrap_or_default())
                .await?;
            let required_scope = error
                .required_scope
                .as_ref()
                .unwrap_or(&error.www_authenticate_header)
                .clone();
            return Err(AuthError::InsufficientScope {
                required_scope,
                upgrade_url: None,
            }
            .into());
        }
        match message {
            ClientJsonRpcMessage::Request(request) => {
                let response = response?;
                let is_postponed =
                    session.is_some() && matches!(response, StreamableHttpPostResponse::Accepted);
                let has_stream = is_postponed
                    && tokio::time::timeout(STREAM_WAIT, self.stream.wait())
                        .await
                        .is_ok();
                Ok(repair_response(response, request.id, has_stream))
            }
            _ => response,
        }
    }

    async fn delete_session(
        &self,
        uri: Arc<str>,
        session: Arc<str>,
        token: Option<String>,
        headers: Headers,
    ) -> Result<(), HttpError> {
        let token = self.token(token).await?;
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
        let token = self.token(token).await?;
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
        let token = self.token(token).await?;
        self.client
            .get_stream_with_max_sse_event_size(uri, session, last, token, headers, bytes_max)
            .await
            .inspect(|_| {
                let _ = self.stream.set(());
            })
    }
}
