//! The server: connections that are bounded in number and in time, and callers who are known before anything is done.
//!
//! `axum` routes, and hyper's connections are ours: the server that comes with `axum` waits for slow clients without an end
//! and takes as many as come. A request passes its time limit, then the question who asks, then how often that caller may, then
//! what its tenant may have at once, then its route. So an unknown caller learns nothing, not even which paths there are. The
//! question is asked again as long as an answer goes on.

use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::answers::GivenAnswers;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::colony::{ColonyGate, TENANT_HEADER, speaking_for};
use anthill_contracts::ports::identity::{Caller, Credential, Identities, Role};
use anthill_contracts::ports::program::ENDPOINT_BYTES_MAX;
use anthill_endpoint::api_at;
use anthill_otp::tasks::{TaskSupervisor, Tasks};
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use connections::{Connections, Peer};
use futures::{FutureExt as _, StreamExt as _, stream};
use http::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use hyper::body::{Frame, SizeHint};
use hyper_util::service::TowerToHyperService;
use serde_json::{Map, Value};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time;
use tracing::warn;

use crate::extract::{BodyShare, Session, header};
use crate::front::{Delegated, Front, InProcess};
use crate::mcp::{self, McpServer};
use crate::metrics::MetricsPage;
use crate::problem::{self, Problem};
use crate::rates::{LiveRates, RequestRate};
use crate::repeats::Repeats;
use crate::route::{self, Route};
use crate::shares::Shares;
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

/// Most headers of a request.
const HEADERS_MAX: usize = 64;

/// Most bytes of the head of a request; as many are read or written at once.
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// The path whose requests may take as long as documents need to come.
const UPLOADS: &str = "/v1/uploads";

/// The path whose requests last as long as `serve.drain`.
const DRAIN: &str = "/v1/nodes/drain";

/// How the path ends of requests that compare two bodies, or two jobs.
const COMPARISON: &str = "/diff";

/// Bodies up to this length are held in memory by all requests at once.
const SMALL_BODY_BYTES: u64 = 256 * 1024;

/// Longer bodies that are held at once, of which the longest have 64 MiB; further ones wait unread.
const LARGE_BODIES_MAX: usize = 8;

/// Of these, those of one tenant.
const LARGE_BODIES_OF_TENANT_MAX: usize = 2;

/// Most bytes of one tenant's long model calls and messages of workers.
const WAITING_BYTES_MAX: usize = 128 * 1024 * 1024;

/// How often it is asked whether the caller of an answer that goes on is still known.
const ASK_AGAIN: Duration = Duration::from_secs(10);

/// Most characters of a path that are repeated in an error.
const SHOWN_CHARS_MAX: usize = 100;

/// How much the server takes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerLimits {
    /// Most connections at once, for each listener. For a further one the oldest is closed whose caller is not known.
    pub connections_max: usize,
    /// Longest time until a connection is encrypted, until the head of a request has come, and between two requests.
    pub headers_time_max: Duration,
    /// Longest time until a request is answered; streams go on behind their answer. For uploads it is the longest time
    /// between two pieces.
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

/// What a server stands on.
pub struct ServerArguments {
    /// The way to the colony.
    pub gate: Arc<dyn ColonyGate>,
    /// Who tells callers apart.
    pub identities: Arc<dyn Identities>,
    /// Where answers are kept, so that a request can be sent once more.
    pub answers: Arc<dyn GivenAnswers>,
    /// What callers for all tenants are told of the process.
    pub metrics: MetricsPage,
    /// The MCP server behind `/mcp`.
    pub mcp: McpServer,
    /// The handlers that come before authentication.
    pub fronts: Vec<Arc<dyn Front>>,
    /// How many requests each caller may send.
    pub request_rate: RequestRate,
    /// Its other limits.
    pub limits: ServerLimits,
    /// By which its supervisor counts restarts.
    pub clock: Arc<dyn Clock>,
}

/// A running server. It ends when it is dropped, and with it every request that is under way.
pub struct Server {
    stopping: watch::Sender<bool>,
    /// Has a task for each listener.
    edge: TaskSupervisor,
}

impl Server {
    /// Answers callers from now on. A listener whose task panics loses its connections, and goes on at the same address.
    pub async fn start(listeners: Vec<Listener>, arguments: &ServerArguments) -> Result<Self, UserError> {
        let (stopping, stopped) = watch::channel(false);
        let limits = arguments.limits;
        let service = TowerToHyperService::new(service_over(arguments).layer(Extension(stopped.clone())));
        let mut edge = Tasks::new("edge", Arc::clone(&arguments.clock));
        for listener in listeners {
            let connections = Connections {
                service: service.clone(),
                limits,
                stopped: stopped.clone(),
                room_wanted: Arc::default(),
            };
            let name = listener.name();
            let listener = Arc::new(Mutex::new(Some(listener)));
            edge = edge.with(name, connections, move |connections| {
                connections.accept_all(Arc::clone(&listener))
            });
        }
        let edge = edge
            .start()
            .await
            .map_err(|error| UserError::new(&codes::DEFECT, error))?;
        Ok(Self { stopping, edge })
    }

    /// Waits until the listeners are served no longer. As long as the server is not stopped, that takes one defect after the other.
    pub async fn listens_no_longer(&self) {
        self.edge.ended().await;
    }

    /// Takes no connection any more, lets requests end for so long, and then cuts off the rest.
    pub async fn stop(self, patience: Duration) {
        // Without a listener there is nothing to tell.
        let _ = self.stopping.send(true);
        if time::timeout(patience, self.edge.ended()).await.is_err() {
            warn!(?patience, "requests did not finish in time and were aborted");
        }
        self.edge.stop().await;
    }
}

/// Everything that can be asked for.
fn table() -> Vec<Route> {
    let itself = Route::get(
        "/v1/openapi.json",
        Role::Viewer,
        "Return the OpenAPI description of this API",
        describe,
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
        vec![itself.answers::<Map<String, Value>>()],
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// The description of the table, which is the same as long as the process runs.
static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| route::document(&table()).0.to_string().into());

async fn describe() -> Response {
    ([(CONTENT_TYPE, "application/json")], DOCUMENT.clone()).into_response()
}

/// The table with everything that stands before it.
fn service_over(arguments: &ServerArguments) -> Router {
    let authentication = Authentication {
        gate: Arc::clone(&arguments.gate),
        identities: Arc::clone(&arguments.identities),
        repeats: Repeats::new(Arc::clone(&arguments.answers)),
        rates: Arc::new(LiveRates::new(Arc::clone(&arguments.request_rate))),
        under_way: Arc::new(Shares::new(requests_of_tenant_max(&arguments.limits))),
        large_bodies: Arc::new(Semaphore::new(LARGE_BODIES_MAX)),
        large_bodies_of_tenant: Arc::new(Shares::new(LARGE_BODIES_OF_TENANT_MAX)),
        waiting_bytes: Arc::new(Shares::new(WAITING_BYTES_MAX)),
        room_time_max: arguments.limits.request_time_max / 2,
    };
    let chat = end_users::router(authentication.clone());
    let api = route::router(&table())
        .fallback(no_such_path)
        .method_not_allowed_fallback(no_such_method)
        .layer(Extension(Arc::clone(&arguments.metrics)))
        .layer(Extension(arguments.mcp))
        .layer(Extension(Arc::clone(&arguments.gate)))
        .layer(Extension(endpoint::Endpoint {
            gate: Arc::clone(&arguments.gate),
            clock: Arc::clone(&arguments.clock),
        }))
        .layer(middleware::from_fn_with_state(authentication, authenticate))
        .nest_service("/v1/chat", chat)
        .layer(middleware::from_fn_with_state(
            arguments.limits.request_time_max,
            answer_in_time,
        ));
    let fronts = Fronts {
        api: api.clone(),
        all: arguments.fronts.clone().into(),
    };
    api.layer(middleware::from_fn_with_state(fronts, to_front))
}

/// The handlers that come before authentication, and the API behind them.
#[derive(Clone)]
struct Fronts {
    all: Arc<[Arc<dyn Front>]>,
    api: Router,
}

/// Passes a request to the front that handles it, if any.
async fn to_front(State(fronts): State<Fronts>, request: Request, next: Next) -> Response {
    let Some(front) = fronts.all.iter().find(|front| front.handles(&request)) else {
        return next.run(request).await;
    };
    let peer = request.extensions().get::<Peer>().cloned();
    let credential = credential_of(request.headers(), peer.as_ref().and_then(|peer| peer.user)).ok();
    let mut connection = http::Extensions::new();
    if let Some(peer) = peer {
        connection.insert(peer);
    }
    let api = InProcess {
        api: fronts.api,
        connection,
        stopping: request.extensions().get().cloned(),
        credential,
    };
    Arc::clone(front).respond(request, api).await
}

/// Most requests of one tenant that are under way at once, streams among them: it leaves some connections to others.
fn requests_of_tenant_max(limits: &ServerLimits) -> usize {
    (limits.connections_max - limits.connections_max / 4).max(1)
}

async fn no_such_path(uri: Uri) -> Response {
    let message = format!("no route matches `{}`", shown(&uri));
    Problem::refused(StatusCode::NOT_FOUND, &message).with_status(StatusCode::NOT_FOUND)
}

async fn no_such_method(method: Method, uri: Uri) -> Response {
    let message = format!("`{}` does not support the method {method}", shown(&uri));
    Problem::refused(StatusCode::METHOD_NOT_ALLOWED, &message).with_status(StatusCode::METHOD_NOT_ALLOWED)
}

fn shown(uri: &Uri) -> String {
    uri.path().chars().take(SHOWN_CHARS_MAX).collect()
}

/// Answers every request, also one that takes too long or meets a defect, and counts it.
async fn answer_in_time(State(time_max): State<Duration>, request: Request, next: Next) -> Response {
    // A model call ends within its provider's timeout.
    let is_model_call = api_at(request.uri().path()).is_some();
    let is_of_endpoint = is_model_call || request.uri().path() == endpoint::MODELS_PATH;
    let may_take_long = [UPLOADS, DRAIN].contains(&request.uri().path()) || is_model_call;
    let answering = async {
        if may_take_long {
            let is_small = request
                .body()
                .size_hint()
                .upper()
                .is_some_and(|bytes| bytes <= SMALL_BODY_BYTES);
            let mut paced = request.map(|body| in_pieces(body, time_max));
            paced.extensions_mut().insert(IsSmall(is_small));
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
        return endpoint::for_openai_clients(response).await;
    }
    response
}

/// Whether a body was known to be small before [`in_pieces`] hid its length.
#[derive(Clone, Copy)]
struct IsSmall(bool);

/// A body that ends with an error where the next piece does not come in time.
fn in_pieces(body: Body, time_max: Duration) -> Body {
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

/// What it takes to know a caller, and to let it reach the colony.
#[derive(Clone)]
struct Authentication {
    gate: Arc<dyn ColonyGate>,
    identities: Arc<dyn Identities>,
    repeats: Repeats,
    /// How many requests each caller sends.
    rates: Arc<LiveRates>,
    /// How many requests each tenant has under way.
    under_way: Arc<Shares>,
    /// Room for long bodies, for all callers and for those of each tenant.
    large_bodies: Arc<Semaphore>,
    large_bodies_of_tenant: Arc<Shares>,
    /// The bytes of each tenant's long bodies that wait for a model or an agent.
    waiting_bytes: Arc<Shares>,
    /// Longest wait for that room. It leaves time for the request itself, which would else be cut off when it has begun.
    room_time_max: Duration,
}

impl Authentication {
    /// Waits until a tenant may have one more long body in memory. Where that takes too long, nothing was begun.
    async fn room_for(&self, tenant: Option<&TenantId>) -> Result<[OwnedSemaphorePermit; 2], UserError> {
        let taking = async {
            // Neither is ever closed.
            let own = self
                .large_bodies_of_tenant
                .of(tenant)
                .acquire_owned()
                .await
                .ok()?;
            let common = Arc::clone(&self.large_bodies).acquire_owned().await.ok()?;
            Some([own, common])
        };
        let taken = time::timeout(self.room_time_max, taking).await;
        taken.ok().flatten().ok_or_else(|| {
            let message = "too many large request bodies are in flight; the request was not started";
            UserError::new(&codes::SERVER_BUSY, message)
        })
    }
}

/// Whether much may be held in memory for a request: its own long body, or what it compares.
fn holds_large_bodies(request: &Request) -> bool {
    let path = request.uri().path();
    let is_small = match request.extensions().get() {
        Some(IsSmall(is_small)) => *is_small,
        None => request
            .body()
            .size_hint()
            .upper()
            .is_some_and(|bytes| bytes <= SMALL_BODY_BYTES),
    };
    path.ends_with(COMPARISON) || (path != UPLOADS && !is_small)
}

/// Reads the body of a request that may then wait for a model, and counts it in its tenant's `share` instead of among the large
/// bodies.
async fn buffered(request: Request, share: Arc<Semaphore>) -> Result<Request, Problem> {
    let (mut head, body) = request.into_parts();
    let bytes = axum::body::to_bytes(body, ENDPOINT_BYTES_MAX)
        .await
        .map_err(|error| {
            let message =
                format!("cannot read the request, which may have {ENDPOINT_BYTES_MAX} bytes: {error}");
            Problem::refused(StatusCode::PAYLOAD_TOO_LARGE, &message)
        })?;
    let taken = share.try_acquire_many_owned(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    let message =
        "the tenant has too many large model calls and messages in flight; the request was not started";
    let taken = taken.map_err(|_| UserError::new(&codes::SERVER_BUSY, message))?;
    head.extensions.insert(BodyShare(Some(Arc::new(taken))));
    Ok(Request::from_parts(head, bytes.into()))
}

/// Finds out who asks, and opens the colony for this caller.
async fn authenticate(
    State(authentication): State<Authentication>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let peer = request.extensions().get::<Peer>().cloned();
    let user = peer.as_ref().and_then(|peer| peer.user);
    let delegated = request.extensions_mut().remove::<Delegated>();
    let is_delegated = delegated.is_some();
    let credential = match delegated {
        Some(Delegated(credential)) => credential,
        None => credential_of(request.headers(), user)?,
    };
    let identified = authentication.identities.identify(credential.clone()).await?;
    if let Some(peer) = peer {
        peer.identified();
    }
    if let Err(seconds) = authentication.rates.count(&identified.name) {
        return Ok(asked_too_often(&identified, seconds));
    }
    let mut caller = speaking_for(identified.clone(), tenant_of(request.headers())?)?;
    caller.is_owner &= !is_delegated;
    let tenant = caller.tenant.as_ref();
    let place = tenant.map(|tenant| authentication.under_way.of(Some(tenant)).try_acquire_owned());
    let Ok(place) = place.transpose() else {
        let message = "the tenant has reached its limit of concurrent requests";
        let busy = Problem(UserError::new(&codes::SERVER_BUSY, message));
        return Ok(busy.with_status(StatusCode::TOO_MANY_REQUESTS));
    };
    // Kept until the request is answered: what is made of a body is no smaller.
    let mut room = None;
    if holds_large_bodies(&request) {
        room = Some(authentication.room_for(tenant).await?);
    }
    let path = request.uri().path();
    if let Some(_reading) = room.take_if(|_| path == workers::MESSAGES || api_at(path).is_some()) {
        request = buffered(request, authentication.waiting_bytes.of(tenant)).await?;
    }
    let colony = authentication.gate.enter(&caller)?;
    let is_owner = caller.is_owner;
    request.extensions_mut().insert(Session { caller, colony });
    request.extensions_mut().insert(authentication.repeats);
    // The owner can still diagnose a node without a database.
    let needs_database = !is_owner || !request.method().is_safe();
    let mut answer = tokio::select! {
        biased;
        problem = authentication.gate.outage(), if needs_database => return Err(Problem(problem)),
        answer = next.run(request) => answer,
    };
    if is_owner {
        answer = problem::in_full(answer);
    }
    if let Some(bytes) = answer.body().size_hint().exact() {
        if bytes <= SMALL_BODY_BYTES {
            return Ok(answer);
        }
        // A client that reads slowly has it in memory for as long.
        return Ok(answer.map(|body| Body::new(Placed { body, _place: place })));
    }
    let known = Known {
        identities: authentication.identities,
        credential,
        caller: identified,
    };
    Ok(answer.map(|body| while_known(body, known, place)))
}

/// Has a caller wait that sends too many requests.
fn asked_too_often(caller: &Caller, seconds: u64) -> Response {
    let message = format!("{} has exceeded its request rate limit", caller.name);
    let busy = Problem(UserError::new(&codes::SERVER_BUSY, message));
    let mut answer = busy.with_status(StatusCode::TOO_MANY_REQUESTS);
    answer
        .headers_mut()
        .insert(RETRY_AFTER, HeaderValue::from(seconds));
    answer
}

/// Whom a credential belonged to when its request came.
struct Known {
    identities: Arc<dyn Identities>,
    credential: Credential,
    caller: Caller,
}

impl Known {
    /// Whether it still does. A token may stand for another tenant once the configuration was read anew.
    async fn holds(&self) -> bool {
        let identified = self.identities.identify(self.credential.clone()).await;
        identified.is_ok_and(|caller| caller == self.caller)
    }
}

/// A long body that keeps the place of its request until its connection has room for more: until its client has read nearly all.
struct Placed {
    body: Body,
    _place: Option<OwnedSemaphorePermit>,
}

// That it has ended is said by its last frame alone, for which the connection asks when it has room.
impl HttpBody for Placed {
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

/// A body that ends when its caller is no longer known: a key that was revoked or is over hears nothing more, whatever it
/// has begun to listen to. Until then the request keeps its place.
fn while_known(body: Body, known: Known, place: Option<OwnedSemaphorePermit>) -> Body {
    let mut rounds = time::interval(ASK_AGAIN);
    // The first one would come at once, and ask what the request was just asked.
    rounds.reset();
    let begin = (body.into_data_stream(), rounds, (known, place));
    let pieces = stream::unfold(begin, |(mut pieces, mut rounds, held)| async move {
        loop {
            tokio::select! {
                piece = pieces.next() => return piece.map(|piece| (piece, (pieces, rounds, held))),
                _ = rounds.tick() => {
                    if !held.0.holds().await {
                        return None;
                    }
                }
            }
        }
    });
    Body::from_stream(pieces)
}

/// By what a caller is known: the key that it sends, else its user. A key that cannot be read counts as a wrong one.
fn credential_of(headers: &HeaderMap, user: Option<u32>) -> Result<Credential, Problem> {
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

/// The tenant that a caller wants to speak for.
fn tenant_of(headers: &HeaderMap) -> Result<Option<TenantId>, Problem> {
    // Some clients send a header that they have no value for.
    let tenant = header(headers, TENANT_HEADER)?
        .filter(|name| !name.is_empty())
        .map(str::parse::<TenantId>)
        .transpose();
    tenant.map_err(|_| {
        let message = format!("invalid header `{TENANT_HEADER}`: expected the name of a tenant");
        Problem::refused(StatusCode::BAD_REQUEST, &message)
    })
}

#[cfg(test)]
mod tests;
