//! Requests that are sent once more: under one `idempotency-key` a request is carried out once, and answered each time as the
//! first time, also after a restart.
//!
//! A caller whose connection breaks does not know whether its request was carried out. So a request with a key goes on
//! without its connection, and its answer is on record before it is told. Only success is kept: a request that was refused may
//! succeed when it is sent again, and one that is wrong itself is refused again. No status tells the two apart: 400 stands for
//! a wrong configuration as well. An answer that holds a secret is kept nowhere: its request is refused when it is sent again, and says
//! what the first one has made. The choice rejected was a record in each service, as submitted jobs have one: it would say
//! the same in ten places.
//!
//! The daemon may die between a request's effect and the record of its answer. Most requests can be carried out again then. For the
//! [others](AT_MOST_ONCE) it is on record beforehand that they have begun, and they are refused when they are sent again.
//!
//! A key is claimed twice: in memory against the requests of this node, and in the store against those of other nodes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::answers::{GivenAnswer, GivenAnswers, KeyClaim, RequestKey};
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

use crate::extract::{InBytes, Session, header};
use crate::problem::{Problem, Uncertain};
use crate::wire::IDEMPOTENCY_KEY;

/// The header with the key, as the document describes it.
pub(crate) const KEY: (&str, &str) = (
    IDEMPOTENCY_KEY,
    "A key chosen by the caller. After a request succeeds, a retry with the same key gets the same response for a \
     day, or until a thousand other requests of the tenant have succeeded. If the first request's outcome is unknown \
     and repeating it would have a different effect, the response is 409.",
);

/// The `POST` requests whose answers are not kept, each with the reason.
pub(crate) const NOT_KEPT: [(&str, &str); 16] = [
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

/// How the paths of requests end that do something else the second time: a second key or token, one more version back, work that is
/// done again, a write that is sent again.
const AT_MOST_ONCE: [&str; 7] = [
    "/v1/keys",
    "/v1/join-tokens",
    "/rollback",
    "/advance",
    "/fork",
    "/resume",
    "/resolve",
];

/// What is said of such a request whose end is not on record.
const END_UNKNOWN: &str = "the outcome of the first request with this idempotency key is unknown: check whether it \
                           took effect, and if not, resend it with a new key";

/// The reason for rejecting a retry that arrives too early.
const IN_FLIGHT: &str = "the first request with this idempotency key is still in flight";

/// Comes with an answer that holds a secret, in the extensions of the response: what is said where its request is sent once more.
#[derive(Clone)]
pub(crate) struct ToldOnce(pub(crate) String);

/// Most requests with a key that are under way at once for one tenant.
const UNDER_WAY_MAX: usize = 64;

/// Why the answer to a `POST` request at this path is not kept; nothing where it is.
pub(crate) fn why_not_kept(path: &str) -> Option<&'static str> {
    let found = NOT_KEPT.iter().find(|(left_out, _)| *left_out == path);
    found.map(|(_, why)| *why)
}

/// The requests with a key that are under way, and the answers that were given. The server puts it into each request.
#[derive(Clone)]
pub(crate) struct Repeats {
    shared: Arc<Shared>,
    /// Aborted with the last clone, so no task may hold one.
    tasks: Arc<Mutex<JoinSet<()>>>,
}

struct Shared {
    given: Arc<dyn GivenAnswers>,
    under_way: Mutex<BTreeSet<RequestKey>>,
}

impl Repeats {
    /// None under way yet.
    pub(crate) fn new(given: Arc<dyn GivenAnswers>) -> Self {
        let shared = Shared {
            given,
            under_way: Mutex::default(),
        };
        Self {
            shared: Arc::new(shared),
            tasks: Arc::default(),
        }
    }

    /// The right to carry out what is asked under a key; else the status that says why not, and the reason.
    fn claim(&self, key: RequestKey) -> Result<Claim, (StatusCode, &'static str)> {
        let mut under_way = self.shared.under_way();
        let of_tenant = under_way.iter().filter(|other| other.tenant == key.tenant);
        if under_way.contains(&key) {
            return Err((StatusCode::CONFLICT, IN_FLIGHT));
        }
        if of_tenant.count() >= UNDER_WAY_MAX {
            let reason = "as many requests with an idempotency key are under way as there may be at once";
            return Err((StatusCode::TOO_MANY_REQUESTS, reason));
        }
        under_way.insert(key.clone());
        let shared = Arc::clone(&self.shared);
        Ok(Claim { shared, key })
    }

    /// Has a request carried out to its end, whatever becomes of its connection.
    async fn carry_out(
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

impl Shared {
    fn under_way(&self) -> MutexGuard<'_, BTreeSet<RequestKey>> {
        self.under_way.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The right to carry out a request under a key. Until it is dropped, another one under the key is refused.
struct Claim {
    shared: Arc<Shared>,
    key: RequestKey,
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.shared.under_way().remove(&self.key);
    }
}

impl Claim {
    /// Claims the key in the store and runs the request, or returns the answer to an earlier one.
    async fn run(self, request: Request, asked: Digest, next: Next) -> Response {
        let path = request.uri().path();
        let mut interrupted = None;
        if AT_MOST_ONCE.iter().any(|end| path.ends_with(end)) {
            interrupted = copied(asked, conflict(END_UNKNOWN)).await.1;
        }
        let claiming = self.shared.given.claim(self.key.clone(), interrupted.clone());
        match claiming.await {
            Ok(KeyClaim::Granted) => {}
            Ok(KeyClaim::InFlight) => return busy(StatusCode::CONFLICT, IN_FLIGHT),
            Ok(KeyClaim::Answered(given)) if given.asked == asked => return told_again(given),
            Ok(KeyClaim::Answered(_)) => {
                let message = "this idempotency key was already used for a different request";
                return Problem(UserError::new(&codes::SUBMISSION_DIFFERS, message)).into_response();
            }
            Err(problem) => {
                if problem.code == &codes::DATABASE_UNAVAILABLE {
                    // The claim may have been committed.
                    self.end(None).await;
                }
                return Problem(problem).into_response();
            }
        }
        let mut response = next.run(request).await;
        let mut given = None;
        if response.status().is_success() {
            if let Some(ToldOnce(again)) = response.extensions_mut().remove() {
                given = copied(asked, conflict(&again)).await.1;
            } else {
                (response, given) = copied(asked, response).await;
            }
            given = given.or(interrupted);
        } else if response.extensions().get::<Uncertain>().is_some() {
            given = interrupted;
        }
        self.end(given).await;
        response
    }

    /// Stores the response, or frees the key. Waits through an outage, because other nodes reject a key that stays claimed.
    async fn end(&self, given: Option<GivenAnswer>) {
        loop {
            let ending = match given.clone() {
                Some(given) => self.shared.given.keep(self.key.clone(), given),
                None => self.shared.given.forget(self.key.clone()),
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

/// Returns a response with the copy to store, unless it is too long.
async fn copied(asked: Digest, response: Response) -> (Response, Option<GivenAnswer>) {
    let length = response.body().size_hint().exact();
    if length.is_none_or(|bytes| bytes > GivenAnswer::BODY_BYTES_MAX as u64) {
        return (response, None);
    }
    let (parts, body) = response.into_parts();
    // A body of a known length is in memory already.
    let body = to_bytes(body, GivenAnswer::BODY_BYTES_MAX)
        .await
        .unwrap_or_default();
    let kind = parts
        .headers
        .get(CONTENT_TYPE)
        .and_then(|kind| kind.to_str().ok());
    let given = GivenAnswer {
        asked,
        status: parts.status.as_u16(),
        content_type: kind.map(str::to_owned),
        // Everything but exports is JSON.
        body: String::from_utf8_lossy(&body).into_owned(),
    };
    (Response::from_parts(parts, Body::from(body)), Some(given))
}

/// Carries a request out once, where it has a key.
pub(crate) async fn once(session: Session, mut request: Request, next: Next) -> Result<Response, Problem> {
    let key = header(request.headers(), IDEMPOTENCY_KEY)?.map(str::to_owned);
    // Taken out: what is carried out must not hold the tasks of which it is one.
    let repeats = request.extensions_mut().remove::<Repeats>();
    let (Some(key), Some(repeats)) = (key, repeats) else {
        return Ok(next.run(request).await);
    };
    let claim = match repeats.claim(RequestKey::of(&session.caller, &key)?) {
        Ok(claim) => claim,
        Err((status, reason)) => return Ok(busy(status, reason)),
    };
    let (request, digest) = hashed(request).await?;
    let running = claim.run(request, digest, next);
    Ok(repeats.carry_out(running).await?)
}

/// The response to a request that may be retried soon.
fn busy(status: StatusCode, reason: &str) -> Response {
    Problem(UserError::new(&codes::SERVER_BUSY, reason)).with_status(status)
}

/// The refusal of a request that was sent before.
fn conflict(why: &str) -> Response {
    Problem::refused(StatusCode::CONFLICT, why).with_status(StatusCode::CONFLICT)
}

/// A request with its body in memory, and the hash of what it asks.
async fn hashed(request: Request) -> Result<(Request, Digest), Problem> {
    let (parts, body) = request.into_parts();
    let InBytes(body) = InBytes::from_request(Request::from_parts(parts.clone(), body), &()).await?;
    let place = parts.uri.path_and_query().map_or("", PathAndQuery::as_str);
    let asked = Digest::of_parts([parts.method.as_str().as_bytes(), place.as_bytes(), &body[..]]);
    Ok((Request::from_parts(parts, Body::from(body)), asked))
}

fn told_again(given: GivenAnswer) -> Response {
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
