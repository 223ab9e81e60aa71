//! Tests of idempotency keys: a completed request is not repeated, even after a disconnect, and one that did not
//! complete can be retried.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::services::PortFuture;
use axum::Router;
use tokio::sync::Semaphore;
use tokio::time;

use super::*;
use crate::route::{Route, router};
use crate::testing::{Answered, Kept, OneJob, ask, request};

/// The path of a request that must not be carried out twice.
const PATH: &str = "/ants/rollback";

/// A route that counts what it carries out.
struct Bed {
    kept: Arc<Kept>,
    repeats: IdempotencyTracker,
    routes: Router,
    count: Arc<AtomicUsize>,
    /// What a request takes to be carried out.
    room: Arc<Semaphore>,
}

/// A route that answers with this status and this number of letters.
fn bed(status: StatusCode, letters: usize) -> Bed {
    bed_with(move || (status, "x".repeat(letters)).into_response())
}

fn bed_with(respond: impl Fn() -> Response + Copy + Send + Sync + 'static) -> Bed {
    let kept = Arc::new(Kept::default());
    let count = Arc::new(AtomicUsize::new(0));
    let room = Arc::new(Semaphore::new(Semaphore::MAX_PERMITS));
    let counted = Arc::clone(&count);
    let taken = Arc::clone(&room);
    let handler = move || {
        let counted = Arc::clone(&counted);
        let taken = Arc::clone(&taken);
        async move {
            let permit = taken.acquire().await;
            permit.expect("it is never closed").forget();
            counted.fetch_add(1, Ordering::SeqCst);
            respond()
        }
    };
    let route = Route::post(PATH, CallerRole::Viewer, "Send ants", handler);
    Bed {
        repeats: IdempotencyTracker::new(Arc::clone(&kept) as _),
        routes: router(&[route]),
        kept,
        count,
        room,
    }
}

impl Bed {
    /// Sends a request of a caller under a key.
    async fn send(&self, caller: &str, key: &str, body: &'static str) -> Answered {
        let mut asked = request(("POST", PATH), "any", body);
        let value = HeaderValue::from_str(key).expect("a header");
        asked.headers_mut().insert(IDEMPOTENCY_KEY, value);
        let mut session = Arc::new(OneJob::new(0, 0)).session();
        caller.clone_into(&mut session.caller.name);
        asked.extensions_mut().insert(session);
        asked.extensions_mut().insert(self.repeats.clone());
        ask(&self.routes, asked).await
    }

    fn count(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }
}

/// A store that grants no claim.
struct Ungranted(Result<KeyClaim, UserError>);

impl IdempotencyStore for Ungranted {
    fn claim(&self, _: RequestKey, _: Option<IdempotentResponse>) -> PortFuture<'_, KeyClaim> {
        Box::pin(async { self.0.clone() })
    }

    fn keep(&self, _: RequestKey, _: IdempotentResponse) -> PortFuture<'_, ()> {
        panic!("only the holder of a claim stores an answer")
    }

    fn forget(&self, _: RequestKey) -> PortFuture<'_, ()> {
        panic!("only the holder of a claim releases it")
    }
}

#[tokio::test]
async fn a_request_does_not_start_without_its_claim() {
    let full = UserError::new(&codes::DATA_NOT_WRITABLE, "the disk is full");
    for (outcome, code) in [
        (Err(full), &codes::DATA_NOT_WRITABLE),
        (Ok(KeyClaim::InFlight), &codes::SERVER_BUSY),
    ] {
        let mut bed = bed(StatusCode::OK, 3);
        bed.repeats = IdempotencyTracker::new(Arc::new(Ungranted(outcome)));
        let refused = bed.send("ci", "k", "red").await;
        assert_eq!(refused.json()["code"], code.id);
        assert_eq!(bed.count(), 0);
    }
}

#[tokio::test]
async fn a_request_runs_once_per_key() {
    let mut bed = bed(StatusCode::OK, 3);
    let first = bed.send("ci", "k", "red").await;
    // A restart leaves what was written down.
    bed.repeats = IdempotencyTracker::new(Arc::clone(&bed.kept) as _);
    let again = bed.send("ci", "k", "red").await;
    assert_eq!((again.status, &again.body), (StatusCode::OK, &first.body));
    assert_eq!(again.headers[CONTENT_TYPE], first.headers[CONTENT_TYPE]);
    assert_eq!(bed.count(), 1);
    let differs = bed.send("ci", "k", "blue").await;
    assert_eq!(differs.status, StatusCode::CONFLICT);
    assert_eq!(differs.json()["code"], codes::SUBMISSION_DIFFERS.id);
    let invalid = bed.send("ci", "a key", "red").await;
    assert_eq!(invalid.status, StatusCode::BAD_REQUEST);
    assert_eq!(bed.count(), 1);
    bed.send("cd", "k", "blue").await;
    assert_eq!(bed.count(), 2, "another caller has keys of its own");
}

#[tokio::test]
async fn only_successful_responses_are_stored() {
    let bytes_max = IdempotentResponse::BODY_BYTES_MAX;
    for (status, letters, is_kept) in [
        (StatusCode::OK, bytes_max, true),
        (StatusCode::BAD_REQUEST, 1, false),
        (StatusCode::FORBIDDEN, 1, false),
        (StatusCode::NOT_FOUND, 1, false),
        (StatusCode::CONFLICT, 1, false),
        (StatusCode::TOO_MANY_REQUESTS, 1, false),
        (StatusCode::SERVICE_UNAVAILABLE, 1, false),
    ] {
        let bed = bed(status, letters);
        for _ in 0..2 {
            let answered = bed.send("ci", "k", "red").await;
            assert_eq!((answered.status, answered.body.len()), (status, letters));
        }
        assert_eq!(bed.count(), if is_kept { 1 } else { 2 }, "{status}, {letters}");
    }
}

/// A daemon that was killed behind a rollback went back a second version when its caller asked again.
#[tokio::test(start_paused = true)]
async fn request_without_a_stored_response_is_not_repeated() {
    let long = bed(StatusCode::OK, IdempotentResponse::BODY_BYTES_MAX + 1);
    assert_eq!(long.send("ci", "k", "red").await.status, StatusCode::OK);
    let mut killed = bed(StatusCode::OK, 1);
    killed.room.forget_permits(Semaphore::MAX_PERMITS);
    let broken = time::timeout(Duration::from_millis(1), killed.send("ci", "k", "red")).await;
    assert!(broken.is_err(), "it takes its time");
    killed.repeats = IdempotencyTracker::new(Arc::clone(&killed.kept) as _);
    killed.room.add_permits(1);
    for (bed, count) in [(long, 1), (killed, 0)] {
        let again = bed.send("ci", "k", "red").await;
        assert_eq!((again.status, bed.count()), (StatusCode::CONFLICT, count));
    }
}

/// The caller cannot know what has become of its request, and asks again.
#[tokio::test]
async fn request_is_not_repeated_after_an_owner_change() {
    let bed = bed_with(|| Problem(UserError::new(&codes::OWNER_CHANGED, "no reply")).into_response());
    assert_eq!(
        bed.send("ci", "k", "").await.status,
        StatusCode::SERVICE_UNAVAILABLE
    );
    assert_eq!(bed.send("ci", "k", "").await.status, StatusCode::CONFLICT);
    assert_eq!(bed.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_request_with_a_key_outlives_its_connection() {
    let bed = bed(StatusCode::OK, 1);
    bed.room.forget_permits(Semaphore::MAX_PERMITS);
    let moment = Duration::from_millis(1);
    let broken = time::timeout(moment, bed.send("ci", "k", "red")).await;
    assert!(broken.is_err(), "it takes its time");
    let early = bed.send("ci", "k", "red").await;
    assert_eq!(early.status, StatusCode::CONFLICT);
    assert!(early.headers.contains_key("retry-after"));
    bed.room.add_permits(1);
    time::sleep(moment).await;
    assert_eq!(bed.count(), 1, "it has gone on alone");
    let late = bed.send("ci", "k", "red").await;
    assert_eq!((late.status, bed.count()), (StatusCode::OK, 1));
}

#[test]
fn keyed_requests_in_flight_are_limited_per_tenant() {
    let repeats = bed(StatusCode::OK, 1).repeats;
    let claim = |tenant: &str, number: usize| {
        repeats.claim(RequestKey {
            tenant: Some(tenant.parse::<TenantId>().expect("a tenant")),
            caller: "ci".to_owned(),
            key: number.to_string(),
        })
    };
    let mut claims: Vec<_> = (0..IN_FLIGHT_MAX).map(|number| claim("web", number)).collect();
    assert!(claims.iter().all(Result::is_ok));
    let above = claim("web", IN_FLIGHT_MAX).err().map(|(status, _)| status);
    assert_eq!(above, Some(StatusCode::TOO_MANY_REQUESTS));
    assert!(claim("shop", 0).is_ok());
    claims.pop();
    assert!(claim("web", IN_FLIGHT_MAX).is_ok());
}
