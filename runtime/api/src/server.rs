//! The HTTP server: connection limits, timeouts, authentication and admission.
//!
//! `axum` does the routing, but connections are served with hyper directly, because the server in `axum` has no timeout
//! for slow clients and no connection limit. A request passes through the timeout, authentication, the caller's rate
//! limit, the tenant's concurrency limits and then its route. An unauthenticated caller therefore learns nothing, not
//! even which paths exist. Authentication is repeated periodically while a response streams.

use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::idempotency::IdempotencyStore;
use anthill_contracts::ports::identity::{Caller, CallerRole, Credential, Identities};
use anthill_contracts::ports::program::ENDPOINT_BYTES_MAX;
use anthill_contracts::ports::services::{ServiceProvider, TENANT_HEADER, scope_to_tenant};
use anthill_endpoint::api_for_path;
use anthill_otp::tasks::{TaskSupervisor, TaskSupervisorBuilder};
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use connections::{ConnectionAcceptor, ConnectionPeer};
use futures::{FutureExt as _, StreamExt as _, stream};
use http::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use hyper::body::{Frame, SizeHint};
use hyper_util::service::TowerToHyperService;
use serde_json::{Map, Value};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time;
use tracing::warn;

use crate::extract::{BodyPermit, CallerSession, header};
use crate::front::{DelegatedCredential, FrontHandler, InProcessApi};
use crate::idempotency::IdempotencyTracker;
use crate::mcp::{self, McpServer};
use crate::metrics::MetricsRenderer;
use crate::problem::{self, Problem};
use crate::rates::{ReloadableRateLimiter, RequestRate};
use crate::route::{self, Route};
use crate::tenant_limits::TenantSemaphores;
use crate::{
    artifacts, audit, bundles, calls, endpoint, inspection, jobs, keys, knowledge, metrics, nodes,
    operations, uploads, why, workers,
};

mod connections;
mod end_users;
mod lingering;
mod tls;

pub use connections::Listener;
pub use tls::{Certificate, CertificateError, ServerTls};

/// The maximum number of headers in a request.
const HEADERS_MAX: usize = 64;

/// The maximum size of a request's head, which is also the size of the read and write buffers.
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// The upload route, whose requests may last as long as their documents take to arrive.
const UPLOADS_PATH: &str = "/v1/uploads";

/// The drain route, whose requests may last as long as `serve.drain`.
const DRAIN_PATH: &str = "/v1/nodes/drain";

/// The path suffix of requests that compare two blobs or two jobs.
const DIFF_SUFFIX: &str = "/diff";

/// Bodies up to this size need no permit, so all requests may hold one in memory at once.
const SMALL_BODY_BYTES: u64 = 256 * 1024;

/// The maximum number of larger bodies, of up to 64 MiB each, in memory at once. Further ones wait unread.
const LARGE_BODIES_MAX: usize = 8;

const LARGE_BODIES_PER_TENANT_MAX: usize = 2;

/// The maximum total size of one tenant's large model calls and worker messages in flight.
const WAITING_BYTES_MAX: usize = 128 * 1024 * 1024;

/// The interval at which the caller of a streaming response is authenticated again.
const REAUTHENTICATE_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of characters of a path that an error quotes.
const SHOWN_CHARS_MAX: usize = 100;

/// The server's connection limit and timeouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerLimits {
    /// The maximum number of connections per listener. At the limit, the oldest unauthenticated one is closed to admit
    /// a new one.
    pub connections_max: usize,
    /// The timeout for the TLS handshake, for receiving a request's head, and for the idle time between requests.
    pub headers_time_max: Duration,
    /// The timeout until a response starts, after which a stream may continue. For uploads, it is the timeout between
    /// two chunks.
    pub request_time_max: Duration,
}

impl Default for ServerLimits {
    fn default() -> Self {
        Self {
            connections_max: 512,
            headers_time_max: Duration::from_secs(10),
            request_time_max: Duration::from_mins(1),
        }
    }
}

/// The dependencies and settings of an [`ApiServer`].
pub struct ServerArguments {
    /// Provides each caller's services.
    pub services: Arc<dyn ServiceProvider>,
    /// Authenticates callers.
    pub identities: Arc<dyn Identities>,
    /// Stores the responses to requests with an idempotency key.
    pub responses: Arc<dyn IdempotencyStore>,
    /// Renders the metrics, which only callers with access to all tenants may read.
    pub metrics: MetricsRenderer,
    /// The handler of `/mcp`.
    pub mcp: McpServer,
    /// The handlers that run before authentication.
    pub fronts: Vec<Arc<dyn FrontHandler>>,
    pub request_rate: RequestRate,
    pub limits: ServerLimits,
    /// The clock by which the listeners' supervisor counts restarts.
    pub clock: Arc<dyn Clock>,
}

/// A running server. Dropping it stops the server and aborts all requests in flight.
pub struct ApiServer {
    stopping: watch::Sender<bool>,
    /// Supervises one task per listener.
    supervisor: TaskSupervisor,
}

impl ApiServer {
    /// Starts serving. If a listener's task panics, its connections are lost and it restarts on the same address.
    pub async fn start(listeners: Vec<Listener>, arguments: &ServerArguments) -> Result<Self, UserError> {
        let (stopping, stopped) = watch::channel(false);
        let limits = arguments.limits;
        let service = TowerToHyperService::new(build_router(arguments).layer(Extension(stopped.clone())));
        let mut edge = TaskSupervisorBuilder::new("edge", Arc::clone(&arguments.clock));
        for listener in listeners {
            let connections = ConnectionAcceptor {
                service: service.clone(),
                limits,
                stopped: stopped.clone(),
                close_requested: Arc::default(),
            };
            let name = listener.name();
            let listener = Arc::new(Mutex::new(Some(listener)));
            edge = edge.task(name, connections, move |connections| {
                connections.accept_all(Arc::clone(&listener))
            });
        }
        let supervisor = edge
            .start()
            .await
            .map_err(|error| UserError::new(&codes::DEFECT, error))?;
        Ok(Self { stopping, supervisor })
    }

    /// Waits until the listeners are no longer served. Unless the server is stopped, that only happens after repeated
    /// panics.
    pub async fn listeners_stopped(&self) {
        self.supervisor.wait_until_ended().await;
    }

    /// Stops accepting connections, waits up to `patience` for requests to finish, and then aborts the rest.
    pub async fn stop(self, patience: Duration) {
        // This fails only if no listener is left to notify.
        let _ = self.stopping.send(true);
        if time::timeout(patience, self.supervisor.wait_until_ended())
            .await
            .is_err()
        {
            warn!(?patience, "requests did not finish in time and were aborted");
        }
        self.supervisor.stop().await;
    }
}

fn all_routes() -> Vec<Route> {
    let itself = Route::get(
        "/v1/openapi.json",
        CallerRole::Viewer,
        "Return the OpenAPI description of this API",
        serve_document,
    );
    [
        jobs::routes(),
        why::routes(),
        crate::actors::routes(),
        inspection::routes(),
        calls::routes(),
        artifacts::routes(),
        crate::tables::routes(),
        crate::conversations::routes(),
        crate::conversations::user_routes(),
        knowledge::routes(),
        mcp::routes(),
        workers::routes(),
        endpoint::routes(),
        keys::routes(),
        uploads::routes(),
        bundles::routes(),
        crate::rollouts::routes(),
        operations::routes(),
        operations::data_routes(),
        nodes::routes(),
        audit::routes(),
        vec![itself.returns::<Map<String, Value>>()],
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// The API document, which is constant for the life of the process.
static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| route::document(&all_routes()).0.to_string().into());

async fn serve_document() -> Response {
    ([(CONTENT_TYPE, "application/json")], DOCUMENT.clone()).into_response()
}

/// Builds the router with all routes and middleware.
fn build_router(arguments: &ServerArguments) -> Router {
    let authentication = Authentication {
        services: Arc::clone(&arguments.services),
        identities: Arc::clone(&arguments.identities),
        idempotency: IdempotencyTracker::new(Arc::clone(&arguments.responses)),
        rate_limiter: Arc::new(ReloadableRateLimiter::new(Arc::clone(&arguments.request_rate))),
        in_flight: Arc::new(TenantSemaphores::new(requests_per_tenant_max(&arguments.limits))),
        large_bodies: Arc::new(Semaphore::new(LARGE_BODIES_MAX)),
        large_bodies_per_tenant: Arc::new(TenantSemaphores::new(LARGE_BODIES_PER_TENANT_MAX)),
        waiting_bytes: Arc::new(TenantSemaphores::new(WAITING_BYTES_MAX)),
        permit_timeout: arguments.limits.request_time_max / 2,
    };
    let chat = end_users::router(authentication.clone());
    let api = route::router(&all_routes())
        .fallback(no_such_path)
        .method_not_allowed_fallback(no_such_method)
        .layer(Extension(Arc::clone(&arguments.metrics)))
        .layer(Extension(arguments.mcp))
        .layer(Extension(Arc::clone(&arguments.services)))
        .layer(Extension(endpoint::ModelEndpointState {
            services: Arc::clone(&arguments.services),
            clock: Arc::clone(&arguments.clock),
        }))
        .layer(middleware::from_fn_with_state(authentication, authenticate))
        .nest_service("/v1/chat", chat)
        .layer(middleware::from_fn_with_state(
            arguments.limits.request_time_max,
            guard_and_count,
        ));
    let fronts = Fronts {
        api: api.clone(),
        all: arguments.fronts.clone().into(),
    };
    api.layer(middleware::from_fn_with_state(fronts, dispatch_to_front))
}

/// The handlers that run before authentication, and the API that they call.
#[derive(Clone)]
struct Fronts {
    all: Arc<[Arc<dyn FrontHandler>]>,
    api: Router,
}

/// Passes a request to the `FrontHandler` that serves it, if any.
async fn dispatch_to_front(State(fronts): State<Fronts>, request: Request, next: Next) -> Response {
    let Some(front) = fronts.all.iter().find(|front| front.handles(&request)) else {
        return next.run(request).await;
    };
    let peer = request.extensions().get::<ConnectionPeer>().cloned();
    let credential = extract_credential(request.headers(), peer.as_ref().and_then(|peer| peer.user)).ok();
    let mut connection = http::Extensions::new();
    if let Some(peer) = peer {
        connection.insert(peer);
    }
    let api = InProcessApi {
        api: fronts.api,
        connection,
        stopping: request.extensions().get().cloned(),
        credential,
    };
    Arc::clone(front).respond(request, api).await
}

/// Returns the maximum number of one tenant's concurrent requests, including streams. It leaves some connections for
/// other tenants.
fn requests_per_tenant_max(limits: &ServerLimits) -> usize {
    (limits.connections_max - limits.connections_max / 4).max(1)
}

async fn no_such_path(uri: Uri) -> Response {
    let message = format!("no route matches `{}`", truncated_path(&uri));
    Problem::rejected(StatusCode::NOT_FOUND, &message).with_status(StatusCode::NOT_FOUND)
}

async fn no_such_method(method: Method, uri: Uri) -> Response {
    let message = format!("`{}` does not support the method {method}", truncated_path(&uri));
    Problem::rejected(StatusCode::METHOD_NOT_ALLOWED, &message).with_status(StatusCode::METHOD_NOT_ALLOWED)
}

fn truncated_path(uri: &Uri) -> String {
    uri.path().chars().take(SHOWN_CHARS_MAX).collect()
}

/// Middleware that turns timeouts and panics into error responses, and counts every request.
async fn guard_and_count(State(time_max): State<Duration>, request: Request, next: Next) -> Response {
    // A model call ends within its provider's timeout.
    let is_model_call = api_for_path(request.uri().path()).is_some();
    let is_of_endpoint = is_model_call || request.uri().path() == endpoint::MODELS_PATH;
    let may_take_long = [UPLOADS_PATH, DRAIN_PATH].contains(&request.uri().path()) || is_model_call;
    let answering = async {
        if may_take_long {
            let is_small = request
                .body()
                .size_hint()
                .upper()
                .is_some_and(|bytes| bytes <= SMALL_BODY_BYTES);
            let mut paced = request.map(|body| with_chunk_timeout(body, time_max));
            paced.extensions_mut().insert(IsSmallBody(is_small));
            return next.run(paced).await;
        }
        let answer = time::timeout(time_max, next.run(request)).await;
        answer.unwrap_or_else(|_| {
            let message =
                format!("the request timed out after {time_max:?}; work that it started may continue");
            Problem(UserError::new(&codes::SERVER_AWAY, message)).into_response()
        })
    };
    let response = AssertUnwindSafe(answering)
        .catch_unwind()
        .await
        .unwrap_or_else(|_| {
            let message = "the daemon panicked while handling this request; see its log";
            Problem(UserError::new(&codes::DEFECT, message)).into_response()
        });
    let status = response.status().as_str().to_owned();
    if is_model_call {
        ::metrics::counter!(metrics::ENDPOINT_CALLS, "status" => status.clone()).increment(1);
    }
    ::metrics::counter!(metrics::REQUESTS, "status" => status).increment(1);
    if is_of_endpoint {
        return endpoint::add_openai_error_field(response).await;
    }
    response
}

/// Whether a body was known to be small before [`with_chunk_timeout`] hid its length.
#[derive(Clone, Copy)]
struct IsSmallBody(bool);

/// Wraps a body so that it fails if its next chunk does not arrive within `time_max`.
fn with_chunk_timeout(body: Body, time_max: Duration) -> Body {
    let pieces = stream::unfold(Some(body.into_data_stream()), move |pieces| async move {
        let mut pieces = pieces?;
        match time::timeout(time_max, pieces.next()).await {
            Ok(Some(Ok(piece))) => Some((Ok(piece), Some(pieces))),
            Ok(Some(Err(error))) => Some((Err(error), None)),
            Ok(None) => None,
            Err(_) => Some((
                Err(axum::Error::new(io::Error::from(io::ErrorKind::TimedOut))),
                None,
            )),
        }
    });
    Body::from_stream(pieces)
}

/// The state for authenticating callers and admitting their requests.
#[derive(Clone)]
struct Authentication {
    services: Arc<dyn ServiceProvider>,
    identities: Arc<dyn Identities>,
    idempotency: IdempotencyTracker,
    rate_limiter: Arc<ReloadableRateLimiter>,
    /// Limits each tenant's concurrent requests.
    in_flight: Arc<TenantSemaphores>,
    /// Limits the large bodies in memory, over all callers.
    large_bodies: Arc<Semaphore>,
    large_bodies_per_tenant: Arc<TenantSemaphores>,
    /// Limits, per tenant, the total size of large request bodies held in memory while they wait for a model or an agent.
    waiting_bytes: Arc<TenantSemaphores>,
    /// The maximum wait for a `large_bodies` permit. It is shorter than the request timeout, so that a request does not time
    /// out just after it starts.
    permit_timeout: Duration,
}

impl Authentication {
    /// Waits for the permits to hold one more large body in memory. On a timeout, the request has not started.
    async fn acquire_large_body(
        &self,
        tenant: Option<&TenantId>,
    ) -> Result<[OwnedSemaphorePermit; 2], UserError> {
        let taking = async {
            // Neither semaphore is ever closed.
            let own = self
                .large_bodies_per_tenant
                .semaphore(tenant)
                .acquire_owned()
                .await
                .ok()?;
            let common = Arc::clone(&self.large_bodies).acquire_owned().await.ok()?;
            Some([own, common])
        };
        let taken = time::timeout(self.permit_timeout, taking).await;
        taken.ok().flatten().ok_or_else(|| {
            let message = "too many large request bodies are in flight; the request was not started";
            UserError::new(&codes::SERVER_BUSY, message)
        })
    }
}

/// Whether a request may use much memory, because its body is large or it computes a diff.
fn holds_large_bodies(request: &Request) -> bool {
    let path = request.uri().path();
    let is_small = match request.extensions().get() {
        Some(IsSmallBody(is_small)) => *is_small,
        None => request
            .body()
            .size_hint()
            .upper()
            .is_some_and(|bytes| bytes <= SMALL_BODY_BYTES),
    };
    path.ends_with(DIFF_SUFFIX) || (path != UPLOADS_PATH && !is_small)
}

/// Buffers the body of a request that may wait a long time for a model. `share` is the tenant's byte allowance. The body's
/// size is charged to it, so that the request need not hold a `large_bodies` permit.
async fn buffer_body(request: Request, share: Arc<Semaphore>) -> Result<Request, Problem> {
    let (mut head, body) = request.into_parts();
    let bytes = axum::body::to_bytes(body, ENDPOINT_BYTES_MAX)
        .await
        .map_err(|error| {
            let message =
                format!("cannot read the request, which may have {ENDPOINT_BYTES_MAX} bytes: {error}");
            Problem::rejected(StatusCode::PAYLOAD_TOO_LARGE, &message)
        })?;
    let taken = share.try_acquire_many_owned(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    let message =
        "the tenant has too many large model calls and messages in flight; the request was not started";
    let taken = taken.map_err(|_| UserError::new(&codes::SERVER_BUSY, message))?;
    head.extensions.insert(BodyPermit(Some(Arc::new(taken))));
    Ok(Request::from_parts(head, bytes.into()))
}

/// Middleware that authenticates the caller, enforces its limits and attaches its services to the request.
async fn authenticate(
    State(authentication): State<Authentication>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let peer = request.extensions().get::<ConnectionPeer>().cloned();
    let user = peer.as_ref().and_then(|peer| peer.user);
    let delegated = request.extensions_mut().remove::<DelegatedCredential>();
    let is_delegated = delegated.is_some();
    let credential = match delegated {
        Some(DelegatedCredential(credential)) => credential,
        None => extract_credential(request.headers(), user)?,
    };
    let identified = authentication.identities.identify(credential.clone()).await?;
    if let Some(peer) = peer {
        peer.mark_identified();
    }
    if let Err(seconds) = authentication.rate_limiter.check(&identified.name) {
        return Ok(rate_limited(&identified, seconds));
    }
    let mut caller = scope_to_tenant(identified.clone(), requested_tenant(request.headers())?)?;
    caller.is_owner &= !is_delegated;
    let tenant = caller.tenant.as_ref();
    let place = tenant.map(|tenant| {
        authentication
            .in_flight
            .semaphore(Some(tenant))
            .try_acquire_owned()
    });
    let Ok(place) = place.transpose() else {
        let message = "the tenant has reached its limit of concurrent requests";
        let busy = Problem(UserError::new(&codes::SERVER_BUSY, message));
        return Ok(busy.with_status(StatusCode::TOO_MANY_REQUESTS));
    };
    // Hold the permits until the response is ready, because the parsed body is at least as large.
    let mut room = None;
    if holds_large_bodies(&request) {
        room = Some(authentication.acquire_large_body(tenant).await?);
    }
    let path = request.uri().path();
    if let Some(_reading) = room.take_if(|_| path == workers::MESSAGES_PATH || api_for_path(path).is_some()) {
        request = buffer_body(request, authentication.waiting_bytes.semaphore(tenant)).await?;
    }
    let services = authentication.services.enter(&caller)?;
    let is_owner = caller.is_owner;
    request
        .extensions_mut()
        .insert(CallerSession { caller, services });
    request.extensions_mut().insert(authentication.idempotency);
    // Let the daemon's owner make read-only requests during a database outage, to diagnose the node.
    let needs_database = !is_owner || !request.method().is_safe();
    let mut answer = tokio::select! {
        biased;
        problem = authentication.services.outage(), if needs_database => return Err(Problem(problem)),
        answer = next.run(request) => answer,
    };
    if is_owner {
        answer = problem::unredact(answer);
    }
    if let Some(bytes) = answer.body().size_hint().exact() {
        if bytes <= SMALL_BODY_BYTES {
            return Ok(answer);
        }
        // A slow client keeps a large response in memory, so hold the request's permit until the client has
        // read it.
        return Ok(answer.map(|body| Body::new(BodyWithPermit { body, _permit: place })));
    }
    let known = AuthenticatedCaller {
        identities: authentication.identities,
        credential,
        caller: identified,
    };
    Ok(answer.map(|body| while_authenticated(body, known, place)))
}

/// Returns the 429 response for a caller that exceeded its rate limit.
fn rate_limited(caller: &Caller, seconds: u64) -> Response {
    let message = format!("{} has exceeded its request rate limit", caller.name);
    let busy = Problem(UserError::new(&codes::SERVER_BUSY, message));
    let mut answer = busy.with_status(StatusCode::TOO_MANY_REQUESTS);
    answer
        .headers_mut()
        .insert(RETRY_AFTER, HeaderValue::from(seconds));
    answer
}

/// A credential and the caller that it identified when the request arrived.
struct AuthenticatedCaller {
    identities: Arc<dyn Identities>,
    credential: Credential,
    caller: Caller,
}

impl AuthenticatedCaller {
    /// Whether the credential still identifies the same caller. A token may map to another tenant after the
    /// configuration is reloaded.
    async fn is_still_valid(&self) -> bool {
        let identified = self.identities.identify(self.credential.clone()).await;
        identified.is_ok_and(|caller| caller == self.caller)
    }
}

/// A large response body that holds its request's memory permit. The permit is released once the connection can accept more
/// data, which means that the client has read nearly all of the body.
struct BodyWithPermit {
    body: Body,
    _permit: Option<OwnedSemaphorePermit>,
}

// `is_end_stream` is not forwarded, so the connection must poll for the end, which it does only when it can accept more
// data.
impl HttpBody for BodyWithPermit {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Wraps a response body so that it ends once its caller's credential is no longer valid. This cuts off the streams of a
/// revoked or expired key. The permit in `place` is held until the body ends.
fn while_authenticated(body: Body, caller: AuthenticatedCaller, place: Option<OwnedSemaphorePermit>) -> Body {
    let mut rounds = time::interval(REAUTHENTICATE_INTERVAL);
    // Skip the immediate first tick, because the request was just authenticated.
    rounds.reset();
    let begin = (body.into_data_stream(), rounds, (caller, place));
    let pieces = stream::unfold(begin, |(mut pieces, mut rounds, held)| async move {
        loop {
            tokio::select! {
                piece = pieces.next() => return piece.map(|piece| (piece, (pieces, rounds, held))),
                _ = rounds.tick() => {
                    if !held.0.is_still_valid().await {
                        return None;
                    }
                }
            }
        }
    });
    Body::from_stream(pieces)
}

/// Returns the caller's credential: its API key if it sends one, and its Unix socket user otherwise. A malformed key is
/// treated like a wrong key.
fn extract_credential(headers: &HeaderMap, user: Option<u32>) -> Result<Credential, Problem> {
    let refused = |message: &str| Problem(UserError::new(&codes::CALLER_UNKNOWN, message));
    let Some(value) = headers.get(AUTHORIZATION) else {
        // Anthropic's clients send their key in this header.
        let key = headers.get("x-api-key").and_then(|key| key.to_str().ok());
        return key
            .map(|key| Credential::Key(key.trim().to_owned()))
            .or_else(|| user.map(Credential::User))
            .ok_or_else(|| refused("the request has no API key"));
    };
    let value = value.to_str().unwrap_or_default().trim();
    match value.split_once(' ') {
        Some((scheme, key)) if scheme.eq_ignore_ascii_case("bearer") => {
            Ok(Credential::Key(key.trim().to_owned()))
        }
        _ => Err(refused("invalid `Authorization`: expected `Bearer KEY`")),
    }
}

/// Returns the tenant that the request asks to act as.
fn requested_tenant(headers: &HeaderMap) -> Result<Option<TenantId>, Problem> {
    // Some clients send an empty header if they have no value for it.
    let tenant = header(headers, TENANT_HEADER)?
        .filter(|name| !name.is_empty())
        .map(str::parse::<TenantId>)
        .transpose();
    tenant.map_err(|_| {
        let message = format!("invalid header `{TENANT_HEADER}`: expected the name of a tenant");
        Problem::rejected(StatusCode::BAD_REQUEST, &message)
    })
}

#[cfg(test)]
mod tests;
