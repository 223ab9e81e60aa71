//! Tests of the client against a server with scripted responses.

use std::sync::Mutex;

use anthill_contracts::codes::{self, Code};
use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::Frame;
use anthill_contracts::job::run::{JobEnd, JobUpdate};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::knowledge::report::{KnowledgeBaseStats, KnowledgeStats};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::identity::{CallerRole, KeyRow};
use anthill_contracts::ports::services::{JobView, Submission};
use anthill_contracts::ports::store::{JobFilter, JobRow, JobStatus};
use anthill_kit::jobs::job_row;
use futures::TryStreamExt as _;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::transport::{RESPONSE_BYTES_MAX, fits_limit};
use super::*;

/// Answers one request on each connection, closes it, and is gone behind the last one.
struct Server {
    address: Address,
    asked: Arc<Mutex<Vec<String>>>,
    _serving: JoinSet<()>,
}

impl Server {
    async fn start(answers: Vec<String>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let port = listener.local_addr().expect("it has an address").port();
        let asked = Arc::new(Mutex::new(Vec::new()));
        let noted = Arc::clone(&asked);
        let mut serving = JoinSet::new();
        serving.spawn(async move {
            for answer in answers {
                let (mut stream, _) = listener.accept().await.expect("it listens");
                let request = request(&mut stream).await;
                noted.lock().expect("no test panics with it").push(request);
                stream
                    .write_all(answer.as_bytes())
                    .await
                    .expect("the client reads");
            }
        });
        Self {
            address: Address::Url(format!("http://127.0.0.1:{port}")),
            asked,
            _serving: serving,
        }
    }

    fn client(&self) -> DaemonClient {
        DaemonClient::new(&self.address, Some("anthill_key")).expect("it is an address")
    }

    fn colony(&self) -> CallerServices {
        self.client().services(None)
    }

    /// What it was asked, in small letters.
    fn asked(&self) -> Vec<String> {
        self.asked.lock().expect("no test panics with it").clone()
    }
}

/// A request with its body.
async fn request(stream: &mut TcpStream) -> String {
    let mut text = String::new();
    let mut bytes = [0; 4096];
    loop {
        let read = stream.read(&mut bytes).await.expect("the client writes");
        assert!(read > 0, "a request is cut off: {text}");
        text += &String::from_utf8_lossy(&bytes[..read]).to_lowercase();
        let Some((head, body)) = text.split_once("\r\n\r\n") else {
            continue;
        };
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        let length: usize = length.map_or(0, |length| length.parse().expect("a number"));
        if body.len() >= length {
            return text;
        }
    }
}

fn answer(status: &str, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}")
}

fn ok(body: &impl Serialize) -> String {
    answer("200 OK", &serde_json::to_string(body).expect("it is data"))
}

/// A stream that ends without a last word.
fn stream(events: &[(&str, Value)]) -> String {
    let lines = events
        .iter()
        .map(|(name, data)| format!("event: {name}\ndata: {data}\n\n"));
    let lines: String = lines.collect();
    format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type: text/event-stream\r\n\r\n{lines}")
}

fn job(number: u128) -> JobId {
    JobId::new(1, number)
}

fn view(number: u128) -> JobView {
    let row = JobRow {
        job_id: job(number),
        output: Some(Digest::of(b"brief")),
        ..job_row()
    };
    JobView {
        row,
        is_led: false,
        is_queued: false,
    }
}

fn frame(seq: u64) -> (&'static str, Value) {
    let frame = Frame {
        job_id: job(1),
        seq,
        epoch: 1,
        at: Timestamp(1),
        events: Vec::new(),
        hash: Digest::of(b"chain"),
    };
    ("frame", json!(frame))
}

fn end() -> JobEnd {
    JobEnd {
        status: JobStatus::Succeeded,
        reason: None,
        detail: String::new(),
        output: Some(Digest::of(b"brief")),
        problem: None,
    }
}

/// The numbers of the frames that a watcher hears, and the end.
async fn watched(server: &Server, from_seq: u64) -> Result<(Vec<u64>, Option<JobEnd>), UserError> {
    let updates = server.colony().jobs.watch(job(1), from_seq).await?;
    let mut frames = Vec::new();
    let mut ended = None;
    for update in updates.try_collect::<Vec<_>>().await? {
        match update {
            JobUpdate::Events(frame) => frames.push(frame.seq),
            JobUpdate::Ended(end) => ended = Some(end),
            JobUpdate::Live { .. } | JobUpdate::Delayed { .. } => {}
        }
    }
    Ok((frames, ended))
}

#[test]
fn an_address_is_a_url_or_a_path() {
    let path = ".anthill/anthill.sock";
    assert_eq!(path.parse::<Address>(), Ok(Address::Socket(path.into())));
    for good in ["http://127.0.0.1:7700", "https://ants.example/anthill/"] {
        assert_eq!(good.parse::<Address>(), Ok(Address::Url(good.to_owned())));
    }
    for near in ["127.0.0.1:7700", "localhost:7700", "[::1]:7700"] {
        assert_eq!(
            near.parse::<Address>(),
            Ok(Address::Url(format!("http://{near}")))
        );
    }
    for bad in [
        "",
        "ants.example:7700",
        "me:secret@ants.example:7700",
        "ftp://ants.example",
        "http://",
        "http://me:secret@ants.example",
        "http://ants.example?a=b",
    ] {
        let error = bad.parse::<Address>().expect_err(bad);
        assert!(
            error.starts_with("invalid address") && !error.contains("secret"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn an_unauthorized_response_counts_as_reachable() {
    let server = Server::start(vec![answer("401 Unauthorized", "")]).await;
    let client = server.client();
    assert_eq!(client.ping().await, Ok(()));
    let gone = client.ping().await.expect_err("it is gone");
    assert_eq!(gone.code, &codes::SERVER_AWAY, "{gone}");
    let key = server
        .asked()
        .concat()
        .contains("authorization: bearer anthill_key");
    assert!(key, "{:?}", server.asked());
}

#[tokio::test]
async fn errors_keep_their_codes() {
    let problem = |code: &str| {
        let body =
            json!({ "type": "", "title": "", "status": 400, "detail": "why", "code": code, "remedy": "" });
        answer("400 Bad Request", &body.to_string())
    };
    let elsewhere = "301 Moved Permanently\r\nlocation: https://127.0.0.1:9/v1";
    let cases: [(String, &Code, &str); 7] = [
        (problem("AH0401"), &codes::JOB_NOT_FOUND, "why"),
        (problem("AH9999"), &codes::ANSWER_UNKNOWN, "AH9999: why"),
        (answer("502 Bad Gateway", "<html>"), &codes::ANSWER_UNKNOWN, "502"),
        // As proxies answer at a port that speaks TLS.
        (
            answer("400 Bad Request", "<html>"),
            &codes::SERVER_AWAY,
            "https://",
        ),
        (
            answer(elsewhere, ""),
            &codes::SERVER_AWAY,
            "https://127.0.0.1:9/v1",
        ),
        (
            answer("200 OK", "<html>"),
            &codes::ANSWER_UNKNOWN,
            "expected value",
        ),
        (String::new(), &codes::SERVER_AWAY, "127.0.0.1"),
    ];
    for (said, code, part) in cases {
        let server = Server::start(vec![said]).await;
        let problem = server.colony().jobs.show(job(1)).await.expect_err("it is no job");
        assert_eq!(
            (problem.code, problem.message.contains(part)),
            (code, true),
            "{problem}"
        );
    }
}

#[tokio::test]
async fn listing_follows_all_pages() {
    let page = |rows: &[JobView], next: Option<JobId>| ok(&json!({ "rows": rows, "next": next }));
    let first = [view(3), view(2)];
    let second = [view(1)];
    let answers = vec![page(&first, Some(job(2))), page(&second, None)];
    let server = Server::start(answers).await;
    let filter = JobFilter {
        state: Some(JobStatus::Succeeded),
        rows_max: 1500,
        ..JobFilter::default()
    };
    let jobs = server
        .client()
        .services(Some("web".parse().expect("a tenant")))
        .jobs;
    let listed = jobs.list(filter).await.expect("there are jobs");
    assert_eq!(listed, [first.to_vec(), second.to_vec()].concat());
    let asked = server.asked();
    let before = format!("before={}", job(2)).to_lowercase();
    for (asked, parts) in asked
        .iter()
        .zip([["state=succeeded", "limit=1000"], [before.as_str(), "limit=1000"]])
    {
        assert!(parts.iter().all(|part| asked.contains(part)), "{asked}");
        assert!(asked.contains("anthill-tenant: web"), "{asked}");
    }

    let elsewhere = JobFilter {
        tenant: Some("shop".parse().expect("a tenant")),
        ..JobFilter::default()
    };
    assert_eq!(
        jobs.list(elsewhere).await,
        Ok(Vec::new()),
        "a filter never widens"
    );
}

/// A key that is not listed is not revoked.
#[tokio::test]
async fn listing_keys_follows_all_pages() {
    let key = |id: &str| KeyRow {
        id: id.to_owned(),
        name: "ci".to_owned(),
        role: CallerRole::Viewer,
        tenant: None,
        created_at: Timestamp(1),
        expires_at: None,
        used_at: None,
        approver: false,
        evidence: anthill_contracts::knowledge::signal::EvidenceClass::SelfReport,
    };
    let first = key("one");
    let last = key("two");
    let server = Server::start(vec![
        ok(&json!({ "rows": [first], "next": "1,one" })),
        ok(&json!({ "rows": [last], "next": null })),
    ])
    .await;
    assert_eq!(server.colony().keys.list().await, Ok(vec![first, last]));
    let asked = server.asked();
    assert!(asked[1].contains("after=1%2cone"), "{asked:?}");
}

/// The client writes the result of a job to files with its name.
#[tokio::test]
async fn path_traversal_in_a_job_name_is_rejected() {
    for name in ["../notes", "/etc/motd", "a/b", ""] {
        let mut named = view(1);
        named.row.name = name.to_owned();
        let spec = json!({ "name": name, "goal": "How do ants find food?" });
        let mut first = frame(1).1;
        first["events"] = json!([{ "job_submitted": { "spec": spec } }]);
        let page = |row: Value| ok(&json!({ "rows": [row], "next": null }));
        let server = Server::start(vec![ok(&named), page(json!(named)), page(first)]).await;
        let jobs = server.colony().jobs;
        for problem in [
            jobs.show(job(1)).await.err(),
            jobs.list(JobFilter::default()).await.err(),
            jobs.frames(job(1), 1, 1).await.err(),
        ] {
            let problem = problem.expect("no daemon has such a job");
            assert_eq!(problem.code, &codes::ANSWER_UNKNOWN, "{name:?}: {problem}");
        }
    }
}

#[tokio::test]
async fn path_traversal_in_a_bundle_name_is_rejected() {
    let server = Server::start(Vec::new()).await;
    for name in ["../keys", "a/b", ""] {
        let refused = server.colony().bundles.rollback(name.to_owned()).await;
        let problem = refused.expect_err("no bundle is called so");
        assert_eq!(problem.code, &codes::BUNDLE_NOT_FOUND, "{name:?}: {problem}");
    }
}

#[tokio::test]
async fn watcher_receives_each_frame_once_across_reconnects() {
    let server = Server::start(vec![
        stream(&[frame(1), frame(2)]),
        String::new(),
        stream(&[frame(2), ("news", json!({})), frame(3)]),
        stream(&[("end", json!(end()))]),
    ])
    .await;
    let heard = watched(&server, 1).await;
    assert_eq!(heard, Ok((vec![1, 2, 3], Some(end()))));
    let asked = server.asked();
    assert!(
        asked[0].contains("events?from=1 ") && !asked[0].contains("last-event-id"),
        "{}",
        asked[0]
    );
    for (asked, last) in asked[1..].iter().zip([2, 2, 3]) {
        assert!(asked.contains(&format!("last-event-id: {last}\r")), "{asked}");
    }
}

/// While the disk of the daemon was full, a command waited without a word.
#[tokio::test]
async fn a_repeated_delay_is_reported_once() {
    let full = || stream(&[("delay", json!({ "why": "the disk is full" }))]);
    let rest = stream(&[frame(1), ("end", json!(end()))]);
    let server = Server::start(vec![full(), full(), rest]).await;
    let updates = server.colony().jobs.watch(job(1), 1).await;
    let updates = updates.expect("the daemon answers").try_collect::<Vec<_>>().await;
    let updates = updates.expect("the job goes on");
    let is_told =
        |update: &JobUpdate| matches!(update, JobUpdate::Delayed { why } if why == "the disk is full");
    assert_eq!((updates.len(), is_told(&updates[0])), (3, true), "{updates:?}");
}

#[tokio::test]
async fn no_content_yields_the_jobs_final_status() {
    let nothing = "HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n".to_owned();
    let server = Server::start(vec![nothing, ok(&view(1))]).await;
    assert_eq!(watched(&server, 4).await, Ok((Vec::new(), Some(end()))));
}

#[tokio::test]
async fn a_gap_between_frames_is_an_error() {
    let server = Server::start(vec![stream(&[frame(1), frame(3)])]).await;
    let problem = watched(&server, 1).await.expect_err("frame 2 is missing");
    assert_eq!(problem.code, &codes::ANSWER_UNKNOWN, "{problem}");
}

#[tokio::test]
async fn submission_with_an_idempotency_key_is_retried() {
    let spec = json!({ "name": "ants", "goal": "How do ants find food?" });
    let spec: JobSpec = serde_json::from_value(spec).expect("it is a job");
    let submission = |key: Option<&str>| Submission {
        spec: spec.clone(),
        key: key.map(str::to_owned),
    };
    let server = Server::start(vec![String::new(), ok(&json!({ "job_id": job(1) }))]).await;
    let submitted = server.colony().control.submit(submission(Some("once"))).await;
    assert_eq!(submitted, Ok(job(1)));
    let asked = server.asked();
    assert_eq!(asked.len(), 2);
    assert!(
        asked.iter().all(|asked| asked.contains("idempotency-key: once")),
        "{asked:?}"
    );

    let server = Server::start(vec![String::new(), ok(&json!({ "job_id": job(1) }))]).await;
    let refused = server.colony().control.submit(submission(None)).await;
    assert_eq!(refused.map_err(|problem| problem.code), Err(&codes::SERVER_AWAY));
    assert_eq!(server.asked().len(), 1, "a second request would be a second job");
}

/// Without care the last digit of some numbers changes on the way, and a table with it.
#[tokio::test]
async fn floats_round_trip_exactly() {
    let figures = [
        0.1 + 0.2,
        1.0 / 3.0,
        2.0_f64.sqrt(),
        1e22 / 7.0,
        f64::MIN_POSITIVE,
    ];
    for figure in figures {
        let stats = KnowledgeStats {
            stats: KnowledgeBaseStats {
                treated: figure,
                lift: Some(-figure),
                ..KnowledgeBaseStats::default()
            },
            ..KnowledgeStats::default()
        };
        let server = Server::start(vec![ok(&stats)]).await;
        assert_eq!(server.colony().knowledge.stats().await, Ok(stats));
    }
}

#[test]
fn response_size_is_limited() {
    assert!(fits_limit(RESPONSE_BYTES_MAX - 1, 1, RESPONSE_BYTES_MAX));
    assert!(!fits_limit(RESPONSE_BYTES_MAX, 1, RESPONSE_BYTES_MAX));
}
