//! Tests of 200 callers that continuously overload a rate-limited provider, on a paused clock.

mod fleet;

use std::cell::{Cell, RefCell};
use std::ops::Range;

use anthill_contracts::ports::model::ImmediateScheduler;
use futures::future::{BoxFuture, join_all};
use reqwest::StatusCode;
use reqwest::header::HeaderValue;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::config::ProviderKind;
use crate::remote::failure::ProviderErrorBody;

const CALLERS: u32 = 200;

/// tokio's clock.
struct TokioClock(Instant);

impl Clock for TokioClock {
    fn now(&self) -> Timestamp {
        Timestamp(0)
    }

    fn mono(&self) -> Duration {
        self.0.elapsed()
    }
}

/// How a server counts what it allows in a minute.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Counting {
    /// It fills steadily.
    Bucket,
    /// The same, and no header tells of it.
    Silent,
    /// All of it is there again when the next minute begins.
    Window,
}

/// What became of a request.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Outcome {
    Accepted,
    Refused,
    Failed,
}

/// A provider; all times are seconds.
struct Server {
    counting: Counting,
    per_minute: f64,
    outage: Range<f64>,
    /// What was left, and when.
    left: Cell<(f64, f64)>,
    seen: RefCell<Vec<(f64, Outcome)>>,
}

impl Server {
    fn new(counting: Counting, per_minute: f64, outage: Range<f64>) -> Self {
        Self {
            counting,
            per_minute,
            outage,
            left: Cell::new((per_minute, 0.0)),
            seen: RefCell::default(),
        }
    }

    /// Answers a request: what becomes of it, the headers, and how long to wait where it is refused.
    fn ask(&self, now: f64) -> (Outcome, HeaderMap, Option<Duration>) {
        let (left, before) = self.left.get();
        let per_second = self.per_minute / 60.0;
        let mut left = match self.counting {
            Counting::Window if (now / 60.0).floor() > (before / 60.0).floor() => self.per_minute,
            Counting::Window => left,
            _ => (left + (now - before) * per_second).min(self.per_minute),
        };
        let outcome = if self.outage.contains(&now) {
            Outcome::Failed
        } else if left < 1.0 {
            Outcome::Refused
        } else {
            left -= 1.0;
            Outcome::Accepted
        };
        self.left.set((left, now));
        self.seen.borrow_mut().push((now, outcome));
        let (reset, next) = match self.counting {
            Counting::Window => (60.0 - now % 60.0, 60.0 - now % 60.0),
            _ => ((self.per_minute - left) / per_second, (1.0 - left) / per_second),
        };
        let mut headers = HeaderMap::new();
        if self.counting == Counting::Silent || outcome == Outcome::Failed {
            return (outcome, headers, None);
        }
        for (name, value) in [
            ("x-ratelimit-limit-requests", self.per_minute.to_string()),
            ("x-ratelimit-remaining-requests", left.floor().to_string()),
            ("x-ratelimit-reset-requests", format!("{reset:.3}s")),
        ] {
            headers.insert(name, HeaderValue::from_str(&value).expect("a number"));
        }
        let wait = (outcome == Outcome::Refused).then(|| Duration::from_secs_f64(next.ceil()));
        (outcome, headers, wait)
    }

    /// How many requests had this outcome in this time.
    fn count(&self, outcome: Outcome, time: &Range<f64>) -> usize {
        let seen = self.seen.borrow();
        seen.iter()
            .filter(|(at, seen)| *seen == outcome && time.contains(at))
            .count()
    }

    /// Most requests within ten seconds, from the second minute on.
    fn busiest(&self) -> usize {
        let seen = self.seen.borrow();
        let times: Vec<f64> = seen.iter().map(|(at, _)| *at).filter(|at| *at >= 60.0).collect();
        let from = |start: &f64| {
            times
                .iter()
                .filter(|at| (*start..*start + 10.0).contains(*at))
                .count()
        };
        times.iter().map(from).max().unwrap_or(0)
    }
}

fn limiters(clock: Arc<dyn Clock>) -> Limiters {
    limiters_of(ProviderAccount::default(), clock)
}

fn limiters_of(account: ProviderAccount, clock: Arc<dyn Clock>) -> Limiters {
    let config = ProviderConfig {
        concurrency_max: CALLERS,
        ..ProviderConfig::new(ProviderKind::Openai)
    };
    Limiters::new("test", &config, clock, account)
}

/// The clock of a test, which begins at zero.
fn clock() -> Arc<dyn Clock> {
    #[expect(clippy::disallowed_methods, reason = "the paused clock of this test")]
    let start = Instant::now();
    Arc::new(TokioClock(start))
}

/// Lets a try out that has all the time that it needs.
async fn admit(limiter: &Limiter) -> AttemptPermit<'_> {
    let mut left = TimeLeft::new(Duration::MAX, Arc::clone(&limiter.clock));
    let admitted = limiter.admit(0, &ImmediateScheduler, &mut left).await;
    admitted.expect("its time does not end")
}

/// Asks again and again.
async fn call(limiter: &Limiter, server: &Server, seed: u32) {
    let mut random = fastrand::Rng::with_seed(seed.into());
    let mut way = || sleep(Duration::from_millis(random.u64(20..200)));
    loop {
        let admission = admit(limiter).await;
        way().await;
        let (outcome, headers, retry_after) = server.ask(limiter.clock.mono().as_secs_f64());
        way().await;
        admission.record_headers(&headers);
        let failure = match outcome {
            Outcome::Accepted => {
                sleep(Duration::from_secs(4)).await;
                way().await;
                admission.record_success(None);
                continue;
            }
            Outcome::Refused => {
                let said = ProviderErrorBody {
                    retry_after,
                    ..ProviderErrorBody::default()
                };
                AttemptFailure::from_status(StatusCode::TOO_MANY_REQUESTS, &said)
            }
            Outcome::Failed => AttemptFailure::transient("HTTP 503"),
        };
        let outage = admission.record_failure(&failure);
        sleep(outage.or(retry_after).unwrap_or(Duration::from_millis(500))).await;
    }
}

/// Has all callers ask for ten minutes.
async fn run(server: &Server) {
    let limiter = limiters(clock()).for_model("m");
    let callers = (0..CALLERS).map(|seed| call(&limiter, server, seed));
    let end = timeout(Duration::from_mins(10), join_all(callers)).await;
    assert!(end.is_err(), "they ask without end");
}

#[tokio::test(start_paused = true)]
async fn advertised_limit_is_saturated_but_respected() {
    // A bucket is full at first.
    for (counting, allowed) in [(Counting::Bucket, 660), (Counting::Window, 600)] {
        let server = Server::new(counting, 60.0, 0.0..0.0);
        run(&server).await;
        let all = 0.0..600.0;
        let accepted = server.count(Outcome::Accepted, &all);
        let refused = server.count(Outcome::Refused, &all);
        assert!(
            accepted * 100 >= allowed * 95,
            "{counting:?}: {accepted} of {allowed}"
        );
        assert!(refused * 100 < accepted, "{counting:?}: {refused} refused");
        let busiest = server.busiest();
        assert!(busiest <= 12, "{counting:?}: {busiest} at once");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unadvertised_limit_is_discovered() {
    let server = Server::new(Counting::Silent, 60.0, 0.0..0.0);
    run(&server).await;
    let learned = 180.0..600.0;
    let accepted = server.count(Outcome::Accepted, &learned);
    let refused = server.count(Outcome::Refused, &learned);
    assert!(accepted * 100 >= 420 * 80, "{accepted} of 420");
    assert!(refused * 100 <= accepted * 5, "{refused} refused");
}

#[tokio::test(start_paused = true)]
async fn outage_gets_only_probes_and_no_burst_afterwards() {
    let server = Server::new(Counting::Bucket, 600.0, 100.0..120.0);
    run(&server).await;
    let failed = server.count(Outcome::Failed, &(100.0..120.0));
    assert!(failed <= 60, "{failed} of 200 requests");
    let probes = server.count(Outcome::Failed, &(110.0..120.0));
    assert!(probes <= 3, "{probes} probes");
    let accepted = server.count(Outcome::Accepted, &(180.0..600.0));
    assert!(accepted * 100 >= 4200 * 95, "{accepted} of 4200");
    let busiest = server.busiest();
    assert!(busiest <= 105, "{busiest} at once");
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_probe_allows_another() {
    let limiter = limiters(clock()).for_model("m");
    admit(&limiter).await.record_success(None);
    while limiter.outage().is_none() {
        admit(&limiter)
            .await
            .record_failure(&AttemptFailure::transient("HTTP 503: the prompt"));
    }
    let why = limiter.outage().expect("it has just begun");
    assert!(
        why.ends_with(": HTTP 503"),
        "what a provider says to one caller is not told to others: {why}"
    );
    drop(admit(&limiter).await);
    let next = timeout(Duration::from_secs(1), admit(&limiter)).await;
    assert!(next.is_ok(), "the first one left its place");
    let second = timeout(Duration::from_mins(5), admit(&limiter)).await;
    assert!(second.is_err(), "one at a time");
}

#[tokio::test(start_paused = true)]
async fn a_rate_limited_request_reports_its_delay() {
    let limiters = limiters(clock());
    let limiter = limiters.for_model("m");
    let said = ProviderErrorBody {
        retry_after: Some(Duration::from_secs(30)),
        ..ProviderErrorBody::default()
    };
    let refused = AttemptFailure::from_status(StatusCode::TOO_MANY_REQUESTS, &said);
    admit(&limiter).await.record_failure(&refused);
    assert_eq!(limiters.delay("m"), None, "no request waits");
    let next = timeout(Duration::from_secs(1), admit(&limiter)).await;
    assert!(next.is_err());
    let delay = limiters.delay("m").expect("one has waited");
    assert!(
        delay.outage.is_none() && delay.until > Some(Timestamp(0)),
        "{delay:?}"
    );
    sleep(Duration::from_secs(30)).await;
    assert_eq!(limiters.delay("m"), None);
}

/// Turns that come after a minute.
struct Late(ImmediateScheduler);

impl RequestScheduler for Late {
    fn next(&self) -> BoxFuture<'_, RequestPermit> {
        Box::pin(async move {
            sleep(Duration::from_mins(1)).await;
            self.0.next().await
        })
    }

    fn place(&self) -> BoxFuture<'_, RequestPermit> {
        self.0.place()
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_slot_does_not_consume_the_timeout() {
    let limiter = limiters(clock()).for_model("m");
    let mut left = TimeLeft::new(Duration::from_secs(10), clock());
    let admitted = limiter.admit(0, &Late(ImmediateScheduler), &mut left).await;
    assert!(admitted.is_some());
    assert!(left.spend(sleep(Duration::from_secs(9))).await.is_ok());
    assert!(left.spend(sleep(Duration::from_secs(2))).await.is_err());
}

#[test]
fn unused_models_are_evicted_at_the_limit() {
    let limiters = limiters(clock());
    let used = limiters.for_model("used");
    for number in 0..MODELS_MAX {
        limiters.for_model(&format!("m{number}"));
    }
    assert!(Arc::ptr_eq(&used, &limiters.for_model("used")));
    let remembered = limiters.by_model.lock().expect("no panic while it is held").len();
    assert_eq!(remembered, 2, "that one, and the last of the others");
}
