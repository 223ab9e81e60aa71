//! Idempotent requests: a request with an `idempotency-key` runs once, and every retry gets the first response, even
//! after a restart.
//!
//! A caller whose connection breaks does not know whether its request ran. A request with a key therefore keeps running
//! after its connection closes, and its response is stored before it is sent. Only successes are stored, because a temporary
//! rejection may succeed on a retry, and an invalid request is simply rejected again. The status code cannot distinguish
//! those two cases, since a bad configuration also causes 400. A response that contains a secret is never stored; a retry is
//! rejected with a message that names what the first request created. This is middleware, so that each service need not
//! implement idempotency itself, as job submission does.
//!
//! The daemon may die after a request takes effect but before its response is stored. Most requests can safely run
//! again in that case. For the [others](AT_MOST_ONCE), the start is recorded beforehand, and a retry is rejected.
//!
//! A key is claimed twice: in memory, to exclude other requests on this node, and in the store, to exclude
//! other nodes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::idempotency::{IdempotencyStore, IdempotentResponse, KeyClaim, RequestKey};
use axum::body::{Body, HttpBody as _, to_bytes};
use axum::extract::{FromRequest as _, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::header::CONTENT_TYPE;
use http::uri::PathAndQuery;
use http::{HeaderValue, StatusCode};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tracing::warn;

use crate::extract::{CallerSession, InBytes, header};
use crate::problem::{Problem, UncertainOutcome};
use crate::wire::IDEMPOTENCY_KEY;

/// The name of the key's header, and its description in the API document.
pub(crate) const KEY_HEADER: (&str, &str) = (
    IDEMPOTENCY_KEY,
    "A key chosen by the caller. After a request succeeds, a retry with the same key gets the same response for a \
     day, or until a thousand other requests of the tenant have succeeded. If the first request's outcome is unknown \
     and repeating it would have a different effect, the response is 409.",
);

/// The `POST` routes whose responses are not stored, each with the reason.
pub(crate) const NOT_STORED: [(&str, &str); 16] = [
    ("/mcp", "a tool that needs a key takes it as an argument"),
    ("/v1/bundles", "an identical bundle yields the same version"),
    ("/v1/chat-tokens", "a second token is harmless"),
    ("/v1/erasures", "a second erasure removes what is left"),
    ("/v1/forecasts", "the request is read-only"),
    ("/v1/knowledge/export", "the request is read-only"),
    ("/v1/knowledge/import", "importing known signals changes nothing"),
    ("/v1/knowledge/outcome", "a receipt counts once"),
    (
        "/v1/knowledge/propose",
        "an identical lesson yields the same signal",
    ),
    ("/v1/knowledge/query", "the request is read-only"),
    (
        "/v1/knowledge/recall",
        "the same `episode` yields the same receipt",
    ),
    ("/v1/uploads", "identical documents yield the same upload name"),
    ("/v1/worker/heartbeat", "a second heartbeat is harmless"),
    ("/v1/worker/lease", "a lease whose response is lost expires"),
    ("/v1/worker/messages", "a message is handled once for each number"),
    (
        "/v1/worker/roles",
        "an identical declaration yields the same version",
    ),
];

/// The path suffixes of requests that are unsafe to repeat, because a repeat would create a second key or token, roll
/// back one more version, redo work or resend a write.
const AT_MOST_ONCE: [&str; 7] = [
    "/v1/keys",
    "/v1/join-tokens",
    "/rollback",
    "/advance",
    "/fork",
    "/resume",
    "/resolve",
];

/// The reason for rejecting the retry of an `AT_MOST_ONCE` request whose outcome was not recorded.
const OUTCOME_UNKNOWN: &str = "the outcome of the first request with this idempotency key is unknown: check whether it \
                           took effect, and if not, resend it with a new key";

/// The reason for rejecting a retry that arrives too early.
const IN_FLIGHT: &str = "the first request with this idempotency key is still in flight";

/// A response extension that marks a response as containing a secret. It holds the message with which a retry is rejected.
#[derive(Clone)]
pub(crate) struct OneTimeSecret(pub(crate) String);

/// The maximum number of in-flight requests with a key, per tenant.
const IN_FLIGHT_MAX: usize = 64;

/// Returns why responses to `POST` requests at `path` are not stored, or `None` if they are.
pub(crate) fn why_not_stored(path: &str) -> Option<&'static str> {
    let found = NOT_STORED.iter().find(|(left_out, _)| *left_out == path);
    found.map(|(_, why)| *why)
}

/// Tracks in-flight requests with a key, and their stored responses. The server adds it to each request.
#[derive(Clone)]
pub(crate) struct IdempotencyTracker {
    shared: Arc<IdempotencyState>,
    /// The tasks are aborted when the last clone is dropped, so no task may hold a clone.
    tasks: Arc<Mutex<JoinSet<()>>>,
}

struct IdempotencyState {
    responses: Arc<dyn IdempotencyStore>,
    in_flight: Mutex<BTreeSet<RequestKey>>,
}

impl IdempotencyTracker {
    pub(crate) fn new(responses: Arc<dyn IdempotencyStore>) -> Self {
        let shared = IdempotencyState {
            responses,
            in_flight: Mutex::default(),
        };
        Self {
            shared: Arc::new(shared),
            tasks: Arc::default(),
        }
    }

    /// Claims a key in memory, or returns the status and the reason for rejecting the request.
    fn claim(&self, key: RequestKey) -> Result<IdempotencyGuard, (StatusCode, &'static str)> {
        let mut in_flight = self.shared.in_flight();
        let of_tenant = in_flight.iter().filter(|other| other.tenant == key.tenant);
        if in_flight.contains(&key) {
            return Err((StatusCode::CONFLICT, IN_FLIGHT));
        }
        if of_tenant.count() >= IN_FLIGHT_MAX {
            let reason = "as many requests with an idempotency key are under way as there may be at once";
            return Err((StatusCode::TOO_MANY_REQUESTS, reason));
        }
        in_flight.insert(key.clone());
        let shared = Arc::clone(&self.shared);
        Ok(IdempotencyGuard { shared, key })
    }

    /// Runs a request to completion in its own task, even if its connection closes.
    async fn run_detached(
        &self,
        work: impl Future<Output = Response> + Send + 'static,
    ) -> Result<Response, UserError> {
        let (answer, answered) = oneshot::channel();
        {
            let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
            while tasks.try_join_next().is_some() {}
            tasks.spawn(async move { drop(answer.send(work.await)) });
        }
        answered.await.map_err(|_| {
            let message = "the daemon panicked while handling this request; see its log";
            UserError::new(&codes::DEFECT, message)
        })
    }
}

impl IdempotencyState {
    fn in_flight(&self) -> MutexGuard<'_, BTreeSet<RequestKey>> {
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The in-memory claim on an idempotency key. Other requests with the key are rejected until it is dropped.
struct IdempotencyGuard {
    shared: Arc<IdempotencyState>,
    key: RequestKey,
}

impl Drop for IdempotencyGuard {
    fn drop(&mut self) {
        self.shared.in_flight().remove(&self.key);
    }
}

impl IdempotencyGuard {
    /// Claims the key in the store and runs the request, or returns the response to an earlier one.
    async fn run(self, request: Request, asked: Digest, next: Next) -> Response {
        let path = request.uri().path();
        let mut interrupted = None;
        if AT_MOST_ONCE.iter().any(|end| path.ends_with(end)) {
            interrupted = copy_for_storage(asked, conflict_response(OUTCOME_UNKNOWN))
                .await
                .1;
        }
        let claiming = self.shared.responses.claim(self.key.clone(), interrupted.clone());
        match claiming.await {
            Ok(KeyClaim::Granted) => {}
            Ok(KeyClaim::InFlight) => return busy_response(StatusCode::CONFLICT, IN_FLIGHT),
            Ok(KeyClaim::Answered(given)) if given.asked == asked => return replay_response(given),
            Ok(KeyClaim::Answered(_)) => {
                let message = "this idempotency key was already used for a different request";
                return Problem(UserError::new(&codes::SUBMISSION_DIFFERS, message)).into_response();
            }
            Err(problem) => {
                if problem.code == &codes::DATABASE_UNAVAILABLE {
                    // The claim may have been committed despite the error, so free the key.
                    self.finish(None).await;
                }
                return Problem(problem).into_response();
            }
        }
        let mut response = next.run(request).await;
        let mut given = None;
        if response.status().is_success() {
            if let Some(OneTimeSecret(again)) = response.extensions_mut().remove() {
                given = copy_for_storage(asked, conflict_response(&again)).await.1;
            } else {
                (response, given) = copy_for_storage(asked, response).await;
            }
            given = given.or(interrupted);
        } else if response.extensions().get::<UncertainOutcome>().is_some() {
            given = interrupted;
        }
        self.finish(given).await;
        response
    }

    /// Stores the response, or frees the key if `given` is `None`. Retries during a database outage, because other nodes
    /// reject a key that stays claimed.
    async fn finish(&self, given: Option<IdempotentResponse>) {
        loop {
            let ending = match given.clone() {
                Some(given) => self.shared.responses.keep(self.key.clone(), given),
                None => self.shared.responses.forget(self.key.clone()),
            };
            match ending.await {
                Ok(()) => return,
                Err(problem) if problem.code == &codes::DATABASE_UNAVAILABLE => {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                Err(problem) => {
                    return warn!(%problem, "failed to store the outcome of a request with an idempotency key");
                }
            }
        }
    }
}

/// Returns the response and a copy to store. There is no copy if the body is too long or of unknown length.
async fn copy_for_storage(asked: Digest, response: Response) -> (Response, Option<IdempotentResponse>) {
    let length = response.body().size_hint().exact();
    if length.is_none_or(|bytes| bytes > IdempotentResponse::BODY_BYTES_MAX as u64) {
        return (response, None);
    }
    let (parts, body) = response.into_parts();
    // A body of known length is already in memory.
    let body = to_bytes(body, IdempotentResponse::BODY_BYTES_MAX)
        .await
        .unwrap_or_default();
    let kind = parts
        .headers
        .get(CONTENT_TYPE)
        .and_then(|kind| kind.to_str().ok());
    let given = IdempotentResponse {
        asked,
        status: parts.status.as_u16(),
        content_type: kind.map(str::to_owned),
        // The conversion is lossless, because only exports are not JSON, and they are not stored.
        body: String::from_utf8_lossy(&body).into_owned(),
    };
    (Response::from_parts(parts, Body::from(body)), Some(given))
}

/// Middleware that runs a request at most once per idempotency key.
pub(crate) async fn deduplicate(
    session: CallerSession,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let key = header(request.headers(), IDEMPOTENCY_KEY)?.map(str::to_owned);
    // Remove the tracker, because the spawned request must not hold the task set that it belongs to.
    let repeats = request.extensions_mut().remove::<IdempotencyTracker>();
    let (Some(key), Some(repeats)) = (key, repeats) else {
        return Ok(next.run(request).await);
    };
    let claim = match repeats.claim(RequestKey::of(&session.caller, &key)?) {
        Ok(claim) => claim,
        Err((status, reason)) => return Ok(busy_response(status, reason)),
    };
    let (request, digest) = buffer_and_hash(request).await?;
    let running = claim.run(request, digest, next);
    Ok(repeats.run_detached(running).await?)
}

/// Returns the response to a request that may be retried soon.
fn busy_response(status: StatusCode, reason: &str) -> Response {
    Problem(UserError::new(&codes::SERVER_BUSY, reason)).with_status(status)
}

/// Returns the response that rejects a repeated request.
fn conflict_response(why: &str) -> Response {
    Problem::rejected(StatusCode::CONFLICT, why).with_status(StatusCode::CONFLICT)
}

/// Buffers a request's body, and returns the request with a hash of its method, path, query and body.
async fn buffer_and_hash(request: Request) -> Result<(Request, Digest), Problem> {
    let (parts, body) = request.into_parts();
    let InBytes(body) = InBytes::from_request(Request::from_parts(parts.clone(), body), &()).await?;
    let place = parts.uri.path_and_query().map_or("", PathAndQuery::as_str);
    let asked = Digest::of_parts([parts.method.as_str().as_bytes(), place.as_bytes(), &body[..]]);
    Ok((Request::from_parts(parts, Body::from(body)), asked))
}

fn replay_response(given: IdempotentResponse) -> Response {
    let mut response = Response::new(Body::from(given.body));
    *response.status_mut() = StatusCode::from_u16(given.status).unwrap_or_default();
    let kind = given
        .content_type
        .and_then(|kind| HeaderValue::try_from(kind).ok());
    if let Some(kind) = kind {
        response.headers_mut().insert(CONTENT_TYPE, kind);
    }
    response
}

#[cfg(test)]
mod tests;
