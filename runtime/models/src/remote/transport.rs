//! The HTTP transport for one attempt. Sends a request and reads the response, with timeouts and size limits at every
//! step.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::model::{DeltaSink, ModelDelta};
use reqwest::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION, SERVER};
use reqwest::redirect::Policy;
use reqwest::{Client, Response, Url};

use super::backoff::retry_after;
use super::connections::Connections;
use super::credentials::Credentials;
use super::failure::{AttemptFailure, FailureKind, ProviderErrorBody, truncate_detail};
use super::key::Key;
use super::protocol::{EventAssembler, StreamProgress};
use super::redact::KeyRedactor;
use super::sse::{SseDecoder, SseError, SseEvent};
use crate::config::{ConfigError, KeyResolver, ProviderConfig, ProviderKind};
use crate::route::{ResolvedRoute, Route};

const ANTHROPIC_VERSION: &str = "2023-06-01";
const RESPONSE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum number of bytes read from an error response.
const ERROR_BYTES_MAX: usize = 16 * 1024;
/// The description of the first-byte timeout, and the settings that its error message suggests changing.
/// `concurrency_max` is among them because self-hosted servers queue requests.
const NO_FIRST_BYTE: [&str; 2] = ["no first byte", "`first_byte_timeout` and `concurrency_max`"];
const SILENCE: [&str; 2] = ["silence", "`idle_timeout`"];
/// The time to wait for the rest of the body after the end marker, so that the connection can be reused.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(50);

/// A callback that receives the response headers as soon as they arrive.
pub(crate) type HeaderSink<'a> = &'a (dyn Fn(&HeaderMap) + Sync);

/// An HTTP request, without the API key.
#[derive(Clone, Copy)]
pub(crate) struct ProviderHttpRequest<'a> {
    pub(crate) url: &'a Url,
    /// Headers in addition to the provider's.
    pub(crate) headers: &'a HeaderMap,
    pub(crate) body: &'a str,
}

/// Whether a failure may include the provider's error message.
#[derive(Clone, Copy)]
enum ErrorTextPolicy {
    Shown,
    Withheld,
}

/// The arguments of [`HttpTransport::new`].
pub(crate) struct HttpTransportParts<'a> {
    pub(crate) name: &'a str,
    pub(crate) config: &'a ProviderConfig,
    /// Any URL of the provider. It determines the proxy route.
    pub(crate) url: &'a Url,
    /// The value of the `Accept` header.
    pub(crate) accept: &'static str,
    pub(crate) credentials: Arc<Credentials>,
    /// Used for dates in `Retry-After`.
    pub(crate) clock: Arc<dyn Clock>,
    /// Looks up the proxy environment variables.
    pub(crate) variables: &'a KeyResolver,
}

/// The HTTP client and credentials for one provider.
pub(crate) struct HttpTransport {
    connections: Connections,
    /// Sent with every request.
    headers: HeaderMap,
    /// Included in connection errors.
    route: Route,
    credentials: Arc<Credentials>,
    clock: Arc<dyn Clock>,
    first_byte: Duration,
    idle: Duration,
}

impl HttpTransport {
    /// Creates the client without sending a request.
    pub(crate) fn new(parts: HttpTransportParts<'_>) -> Result<Self, ConfigError> {
        let HttpTransportParts {
            name,
            config,
            url,
            accept,
            credentials,
            clock,
            variables,
        } = parts;
        let way = ResolvedRoute::resolve(name, config, url, variables)?;
        let route = way.route.clone();
        let mut headers = HeaderMap::new();
        if config.kind == ProviderKind::Anthropic {
            headers.insert("anthropic-version", HeaderValue::from_static(ANTHROPIC_VERSION));
        }
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(ACCEPT, HeaderValue::from_static(accept));
        // A compressing proxy buffers the stream until a block is full. Responses that are compressed anyway are still
        // decoded.
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        config.extras().add_headers(&mut headers);
        let name = name.to_owned();
        let default_headers = headers.clone();
        let connect_timeout = config.connect_timeout.duration();
        let build = move |idle_max| {
            // Following a redirect would send the prompt, and for some protocols the key, to a host that is not
            // configured.
            let builder = Client::builder()
                .user_agent(concat!("anthill/", env!("CARGO_PKG_VERSION")))
                .default_headers(default_headers.clone())
                .connect_timeout(connect_timeout)
                .pool_max_idle_per_host(idle_max)
                .redirect(Policy::none());
            way.clone().build_client(&name, builder)
        };
        Ok(Self {
            connections: Connections::new(Box::new(build), url.scheme() == "https")?,
            headers,
            route,
            credentials,
            clock,
            first_byte: config.first_byte_timeout.duration(),
            idle: config.idle_timeout.duration(),
        })
    }

    pub(crate) fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.credentials)
    }

    /// Sends the request and feeds the response's events to `assembly` until the end marker.
    pub(crate) async fn run(
        &self,
        request: ProviderHttpRequest<'_>,
        assembly: &mut dyn EventAssembler,
        deltas: &DeltaSink,
        heard: HeaderSink<'_>,
    ) -> Result<(), AttemptFailure> {
        let mut key = self.credentials.current(&*self.clock).await?;
        let mut outcome = self.stream(request, &key, assembly, deltas, heard).await;
        if self.rotate_key(outcome.as_ref().err(), &mut key).await? {
            outcome = self.stream(request, &key, assembly, deltas, heard).await;
        }
        outcome.map_err(|failure| self.redact(failure, request, &key))
    }

    /// Posts `body` and returns the complete response body.
    ///
    /// A failure contains only the status and error code. The server's message may quote the request, whose texts are
    /// meant for that server alone.
    pub(crate) async fn post(&self, url: &Url, body: &str) -> Result<Vec<u8>, AttemptFailure> {
        let headers = &HeaderMap::new();
        let sent = ProviderHttpRequest { url, headers, body };
        let mut key = self.credentials.current(&*self.clock).await?;
        let mut outcome = self.read_whole_body(sent, &key).await;
        if self.rotate_key(outcome.as_ref().err(), &mut key).await? {
            outcome = self.read_whole_body(sent, &key).await;
        }
        outcome.map_err(|failure| self.redact(failure, sent, &key))
    }

    /// Removes the key, and any secrets in the configured headers and query, from the provider's error message.
    fn redact(&self, failure: AttemptFailure, request: ProviderHttpRequest<'_>, key: &Key) -> AttemptFailure {
        let extras = KeyRedactor::from_extras(request.url, self.headers.iter().chain(request.headers));
        let hint = match failure.kind {
            FailureKind::Key if key.headers.is_empty() => " (no key was sent: set the provider's `key_env`)",
            _ => "",
        };
        let clean = |text: &str| extras.redact(&key.redactor.redact(text));
        let mut failure = failure.map_detail(|detail| truncate_detail(&clean(detail)) + hint);
        if let Some(error) = &mut failure.error {
            error.1 = clean(&error.1);
        }
        failure
    }

    /// Rereads the key if the provider rejected it. Returns whether there is a different key to try.
    async fn rotate_key(
        &self,
        failure: Option<&AttemptFailure>,
        key: &mut Arc<Key>,
    ) -> Result<bool, AttemptFailure> {
        let Some(failure) = failure else {
            return Ok(false);
        };
        if !self.credentials.discard_if_rejected(key, failure).await {
            return Ok(false);
        }
        let rejected = std::mem::replace(key, self.credentials.current(&*self.clock).await?);
        Ok(rejected.headers != key.headers)
    }

    async fn read_whole_body(
        &self,
        request: ProviderHttpRequest<'_>,
        key: &Key,
    ) -> Result<Vec<u8>, AttemptFailure> {
        let ignore = |_: &HeaderMap| {};
        let sending = self.send(request, key, ErrorTextPolicy::Withheld, &ignore);
        let mut response = with_timeout(self.first_byte, NO_FIRST_BYTE, sending).await?;
        let mut bytes = Vec::new();
        while let Some(more) = with_timeout(self.idle, SILENCE, self.next_chunk(&mut response)).await? {
            bytes.extend_from_slice(&more);
            check_length(bytes.len())?;
        }
        Ok(bytes)
    }

    async fn stream(
        &self,
        request: ProviderHttpRequest<'_>,
        key: &Key,
        assembly: &mut dyn EventAssembler,
        deltas: &DeltaSink,
        heard: HeaderSink<'_>,
    ) -> Result<(), AttemptFailure> {
        let opening = async {
            // The content type is ignored, because servers label events as plain text or HTML, and send errors as JSON.
            let mut response = self.send(request, key, ErrorTextPolicy::Shown, heard).await?;
            let first = self.next_chunk(&mut response).await?;
            Ok((response, first))
        };
        let wait = if assembly.is_whole() {
            Duration::MAX
        } else {
            self.first_byte
        };
        let (response, first) = with_timeout(wait, NO_FIRST_BYTE, opening).await?;
        let whole = self.read_events(response, first, assembly, deltas).await;
        whole.map_err(|failure| failure.with_progress(assembly.progress()))
    }

    /// Feeds the response body to `assembly`, starting with the chunk that was already read.
    async fn read_events(
        &self,
        mut response: Response,
        mut next: Option<Vec<u8>>,
        assembly: &mut dyn EventAssembler,
        deltas: &DeltaSink,
    ) -> Result<(), AttemptFailure> {
        let mut decoder = SseDecoder::new(assembly.is_whole());
        let mut events = Vec::new();
        let mut received = 0;
        let mut on_text = |text: &str| deltas(ModelDelta::Text(text.to_owned()));
        while let Some(bytes) = next {
            received += bytes.len();
            check_length(received).map_err(|failure| {
                if !assembly.is_whole() {
                    return failure;
                }
                // Do not retry: the same request would get the same response and be charged again.
                AttemptFailure {
                    kind: FailureKind::Refused,
                    ..failure.map_detail(|detail| format!("{detail}; ask for less, such as fewer inputs"))
                }
            })?;
            let outcome = decoder.push(&bytes, &mut events);
            if feed_events(&mut events, assembly, &mut on_text)? == StreamProgress::Ended {
                self.drain_body(response).await;
                return Ok(());
            }
            outcome.map_err(decode_failure)?;
            next = with_timeout(self.idle, SILENCE, self.next_chunk(&mut response)).await?;
        }
        // The HTTP body has ended cleanly. The protocol decides whether the response is complete.
        let outcome = decoder.finish(&mut events);
        feed_events(&mut events, assembly, &mut on_text)?;
        outcome.map_err(decode_failure)
    }

    async fn send(
        &self,
        provider_http_request: ProviderHttpRequest<'_>,
        key: &Key,
        policy: ErrorTextPolicy,
        heard: HeaderSink<'_>,
    ) -> Result<Response, AttemptFailure> {
        let client = self.connections.client(self.clock.mono());
        let request = client
            .post(provider_http_request.url.clone())
            .body(provider_http_request.body.to_owned());
        let response = request
            .headers(provider_http_request.headers.clone())
            .headers(key.headers.clone())
            .send()
            .await;
        let closes_connections = match &response {
            Ok(response) => response
                .headers()
                .get(SERVER)
                .is_some_and(|name| name == "llama.cpp"),
            Err(error) => !error.is_connect(),
        };
        if closes_connections {
            self.connections.stop_reuse(self.clock.mono());
        }
        let response = response.map_err(|error| connection_failure(&error, &self.route))?;
        heard(response.headers());
        let status = response.status();
        if !status.is_success() {
            let wait = retry_after(response.headers(), &self.clock);
            let elsewhere = redirect_host(response.headers());
            let mut said = ProviderErrorBody::from_body(&self.read_error_body(response).await);
            if let ErrorTextPolicy::Withheld = policy {
                said = said.without_message();
            }
            if let Some(host) = elsewhere {
                said = ProviderErrorBody::from_text(&format!("redirected to {host}"));
            }
            said.retry_after = wait.or(said.retry_after);
            return Err(AttemptFailure::from_status(status, &said));
        }
        Ok(response)
    }

    async fn next_chunk(&self, response: &mut Response) -> Result<Option<Vec<u8>>, AttemptFailure> {
        match response.chunk().await {
            Ok(bytes) => Ok(bytes.map(Into::into)),
            Err(error) => Err(connection_failure(&error, &self.route)),
        }
    }

    /// Reads the start of an error body, up to the size limit or the idle timeout.
    async fn read_error_body(&self, mut response: Response) -> String {
        let mut bytes: Vec<u8> = Vec::new();
        while bytes.len() < ERROR_BYTES_MAX {
            match tokio::time::timeout(self.idle, response.chunk()).await {
                Ok(Ok(Some(more))) => bytes.extend_from_slice(&more),
                _ => break,
            }
        }
        bytes.truncate(ERROR_BYTES_MAX);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    async fn drain_body(&self, mut response: Response) {
        // The rest of the body cannot change the response, so errors are ignored.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, response.chunk()).await;
    }
}

fn decode_failure(error: SseError) -> AttemptFailure {
    let failure = AttemptFailure::malformed(error.to_string());
    AttemptFailure {
        // A web page comes from a proxy or a wrong address, not from a model.
        is_refusal: error == SseError::Page,
        ..failure
    }
}

fn check_length(bytes: usize) -> Result<(), AttemptFailure> {
    if bytes > RESPONSE_BYTES_MAX {
        let detail = format!("the response exceeds {RESPONSE_BYTES_MAX} bytes");
        return Err(AttemptFailure::malformed(detail));
    }
    Ok(())
}

fn feed_events(
    events: &mut Vec<SseEvent>,
    assembly: &mut dyn EventAssembler,
    on_text: &mut (dyn FnMut(&str) + Send),
) -> Result<StreamProgress, AttemptFailure> {
    for event in events.drain(..) {
        if assembly.handle_event(&event, on_text)? == StreamProgress::Ended {
            return Ok(StreamProgress::Ended);
        }
    }
    Ok(StreamProgress::More)
}

/// Returns the host in the `Location` header. Redirects are reported and not followed, because another host would
/// receive the prompt.
fn redirect_host(headers: &HeaderMap) -> Option<String> {
    let location = Url::parse(headers.get(LOCATION)?.to_str().ok()?).ok()?;
    location.host_str().map(str::to_owned)
}

async fn with_timeout<T>(
    limit: Duration,
    [what, settings]: [&str; 2],
    step: impl Future<Output = Result<T, AttemptFailure>>,
) -> Result<T, AttemptFailure> {
    match tokio::time::timeout(limit, step).await {
        Ok(result) => result,
        Err(_) => {
            Err(AttemptFailure::transient(format!("{what} for {limit:?}; see {settings}")).mark_accepted())
        }
    }
}

/// Converts a connection error to a failure. It lists the error's sources, which are more informative than the error
/// itself, and omits the URL.
fn connection_failure(error: &reqwest::Error, route: &Route) -> AttemptFailure {
    let cannot = format!("cannot connect to {route}");
    let what = if error.is_connect() {
        cannot.as_str()
    } else if error.is_body() || error.is_decode() {
        "the connection was lost during the response"
    } else {
        "the connection was lost"
    };
    let mut text = what.to_owned();
    let mut cause = std::error::Error::source(error);
    while let Some(inner) = cause {
        text = format!("{text}: {inner}");
        cause = inner.source();
    }
    AttemptFailure {
        // Once the connection is established, the request may have arrived.
        is_accepted: !error.is_connect(),
        ..AttemptFailure::transient(text)
    }
}

#[cfg(test)]
mod tests;
