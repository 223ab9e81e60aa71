//! Tests of the daemon's resource limits: callers that exceed them are rejected, and others are unaffected.

mod openapi;

use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_kit::counterparts::missing;
use anthill_kit::extent::check_speed;
use anthill_kit::wait::wait_for;
use rustix::process::{Resource, getrlimit};
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time;

use super::rig::Served;
use crate::cli::workplace;

/// Clients that send a byte now and then: twenty times more than the daemon has room for.
const SLOW_CLIENTS: usize = 5000;

/// The time between two bytes of one of them.
const BETWEEN_BYTES: Duration = Duration::from_secs(1);

/// Files that the daemon may open.
const OPEN_FILES: u64 = 1024;

/// Most files that it opens by itself after its start: far fewer than it has connections.
const OPENED_LATER: usize = 64;

/// How long it is looked at under these clients, at least.
const LOOKED_AT: Duration = Duration::from_secs(4);

/// How soon it tells of its health all the while.
const HEALTH_TIME: Duration = Duration::from_millis(50);

/// Of as many answers the quickest counts, because other tests share the machine.
const ANSWERS: usize = 10;

/// How soon a caller with a key is served, however often it has to try.
const CALLER_TIME: Duration = Duration::from_secs(10);

/// Begins a request and never ends it. Where the daemon closes the connection, it comes again.
async fn send_slowly(address: String, delay: Duration) {
    time::sleep(delay).await;
    let mut pace = time::interval(BETWEEN_BYTES);
    loop {
        pace.tick().await;
        let Ok(mut stream) = TcpStream::connect(&address).await else {
            continue;
        };
        let mut sent = stream.write_all(b"GET / HTTP/1.1\r\nx: ").await;
        while sent.is_ok() {
            pace.tick().await;
            sent = stream.write_all(b"y").await;
        }
    }
}

/// As many clients as this process may have connections for.
fn slow_clients() -> usize {
    anthill::open_files::raise_limit().expect("this process may open some files");
    let limit = getrlimit(Resource::Nofile).current;
    let half = limit.and_then(|limit| usize::try_from(limit / 2).ok());
    let clients = half.map_or(SLOW_CLIENTS, |half| SLOW_CLIENTS.min(half));
    if clients < SLOW_CLIENTS {
        missing(&format!(
            "a limit of {} open files, not {limit:?}",
            2 * SLOW_CLIENTS
        ));
    }
    clients
}

/// Asks after its health and for its jobs, again and again. Both are answered all the while.
fn look_at(served: &Served) {
    let clock = SystemClock::new();
    let mut health = Vec::new();
    let mut without_answer = Duration::ZERO;
    let mut answered = clock.mono();
    let mut lists = 0;
    wait_for("answers to a caller", || {
        let asked = clock.mono();
        assert_eq!(served.ask_after_health("/healthz").status, 200);
        health.push(clock.mono().saturating_sub(asked));
        let status = served.status_of_list("/v1/jobs");
        without_answer = without_answer.max(clock.mono().saturating_sub(answered));
        if let Some(status) = status {
            assert_eq!(status, 200);
            answered = clock.mono();
            lists += 1;
        }
        (answered >= LOOKED_AT && lists >= ANSWERS).then_some(())
    });
    check_speed("serving a caller", without_answer, CALLER_TIME);
    // The machine may stand still for a moment, and not for most of them.
    let quickest = health
        .as_chunks::<ANSWERS>()
        .0
        .iter()
        .filter_map(|answers| answers.iter().min());
    let mut quickest: Vec<Duration> = quickest.copied().collect();
    quickest.sort_unstable();
    check_speed("a health check", quickest[(quickest.len() - 1) / 2], HEALTH_TIME);
}

#[test]
fn slow_clients_do_not_block_other_callers() {
    let clients = slow_clients();
    let served = Served::start_in(workplace().with_open_files(OPEN_FILES), "");
    let files = served.open_files();
    let runtime = Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime can be made");
    let mut slow = JoinSet::new();
    for number in 0..clients {
        let delay = BETWEEN_BYTES.mul_f64(number as f64 / clients as f64);
        slow.spawn_on(send_slowly(served.http.clone(), delay), runtime.handle());
    }
    look_at(&served);
    // The socket of the daemon's own user has room of its own.
    served.place.run(["job", "list"]).ok();
    let closed = "anthill_api_refused_connections_total{listener=\"http\"} ";
    wait_for("connections that are closed", || {
        let metrics = served.ask_after_health("/metrics").text();
        let count = metrics.lines().find_map(|line| line.strip_prefix(closed))?;
        let count: usize = count.parse().expect("it is a number");
        (count > clients / 2).then_some(())
    });
    drop((slow, runtime));
    wait_for("the files of the connections", || {
        let most = files.map(|files| files + OPENED_LATER);
        (served.open_files() <= most).then_some(())
    });
    served.stop().1.ok();
}

#[test]
fn oversized_request_gets_413() {
    let served = Served::start("");
    let job = json!({ "name": "ants", "goal": "?".repeat(16 * 1024 * 1024) });
    let reply = served.call(("POST", "/v1/jobs"), Some(&served.admin_key), Some(&job));
    assert_eq!(reply.status, 413, "{}", reply.text());
    assert_eq!(reply.json()["code"], "AH0120");
    let jobs = served.call(("GET", "/v1/jobs"), Some(&served.admin_key), None);
    assert_eq!(jobs.json(), json!({ "rows": [], "next": null }));
}
