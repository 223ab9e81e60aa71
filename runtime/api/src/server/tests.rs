//! Tests of the server's authentication, concurrency limits and timeouts, over real sockets if these matter.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use anthill_contracts::id::TaskId;
use futures::future::{BoxFuture, join_all};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use anthill_contracts::ports::clock::SystemClock;

use super::*;
use crate::idempotency::{KEY_HEADER, NOT_STORED};
use crate::testing::{Answered, FULL_DISK, Gate, Kept, OneJob, Roles, ask, request};

/// The only job that there is.
fn job_path() -> String {
    format!("/v1/jobs/{}", OneJob::new(0, 0).row.job_id)
}

fn arguments(limits: ServerLimits) -> ServerArguments {
    ServerArguments {
        services: Arc::new(Gate),
        identities: Arc::new(Roles),
        responses: Arc::new(Kept::default()),
        metrics: Arc::new(String::new),
        fronts: Vec::new(),
        request_rate: Arc::new(|| 1000),
        limits,
        clock: Arc::new(SystemClock::new()),
        mcp: |_, _| Box::pin(async { Response::default() }),
    }
}

/// The answer without a socket.
async fn answered(method: &str, path: &str, key: &str) -> Answered {
    let service = build_router(&arguments(ServerLimits::default()));
    ask(&service, request((method, path), key, Body::empty())).await
}

/// Every reference of a document.
fn references<'a>(value: &'a Value, found: &mut BTreeSet<&'a str>) {
    match value {
        Value::Object(fields) => {
            found.extend(fields.get("$ref").and_then(Value::as_str));
            fields.values().for_each(|field| references(field, found));
        }
        Value::Array(items) => items.iter().for_each(|item| references(item, found)),
        _ => {}
    }
}

#[tokio::test]
async fn every_route_is_served_once_and_described() {
    // A route that stands twice would panic here.
    let answered = answered("GET", "/v1/openapi.json", "viewer").await;
    assert_eq!(answered.headers[CONTENT_TYPE], "application/json");
    let document = answered.json();
    let paths = document["paths"].as_object().expect("paths");
    let operations = paths.values().filter_map(Value::as_object).map(Map::len);
    assert_eq!(operations.sum::<usize>(), all_routes().len());
    let mut found = BTreeSet::new();
    references(&document, &mut found);
    assert!(found.len() > 20, "the references are found: {found:?}");
    for reference in found {
        let pointer = reference.trim_start_matches('#');
        assert!(document.pointer(pointer).is_some(), "{reference} leads nowhere");
    }
}

/// Under another path, documents that take longer than a request may would be cut off.
#[tokio::test]
async fn the_uploads_path_is_a_served_route() {
    let document = answered("GET", "/v1/openapi.json", "viewer").await.json();
    assert!(
        document["paths"][UPLOADS_PATH]["post"].is_object(),
        "{UPLOADS_PATH}"
    );
}

/// Two bodies of any length are read to find out that they are too long to be compared, and jobs may have any number of tasks.
#[tokio::test]
async fn comparisons_count_as_large_requests() {
    let document = answered("GET", "/v1/openapi.json", "viewer").await.json();
    let paths = document["paths"].as_object().expect("paths");
    let compares: Vec<_> = paths.keys().filter(|path| path.ends_with(DIFF_SUFFIX)).collect();
    assert_eq!(compares.len(), 2, "{compares:?}");
    let compares = compares.into_iter().map(|path| (path.as_str(), true));
    for (path, expected) in compares.chain([("/v1/jobs", false)]) {
        let path = path.replace(['{', '}'], "");
        let asked = request(("GET", &path), "viewer", Body::empty());
        assert_eq!(holds_large_bodies(&asked), expected, "{path}");
    }
}

#[tokio::test]
async fn responses_with_secrets_are_not_stored() {
    let document = answered("GET", "/v1/openapi.json", "viewer").await.json();
    for (path, why) in NOT_STORED {
        let about = document["paths"][path]["post"]["description"].to_string();
        assert!(about.contains(why), "{path}: {about}");
    }
    let kept = Arc::new(Kept::default());
    let service = build_router(&ServerArguments {
        responses: Arc::clone(&kept) as _,
        ..arguments(ServerLimits::default())
    });
    let create = || {
        let mut asked = request(("POST", "/v1/keys"), "admin", r#"{"name": "ci"}"#);
        asked
            .headers_mut()
            .insert(KEY_HEADER.0, HeaderValue::from_static("once"));
        ask(&service, asked)
    };
    let made = create().await;
    assert_eq!(
        (made.status, &made.json()["key"]),
        (StatusCode::OK, &json!("a secret"))
    );
    let again = create().await;
    assert_eq!(again.status, StatusCode::CONFLICT, "no second one is made");
    let told = again.json()["detail"].to_string();
    assert!(told.contains("the API key `none`"), "{told}");
    let kept = format!("{:?}", kept.0);
    assert!(kept.contains("`none`") && !kept.contains("a secret"), "{kept}");
}

#[tokio::test]
async fn an_unknown_caller_learns_nothing() {
    for path in ["/v1/jobs", &job_path(), "/v1/nothing", "/"] {
        for key in ["wrong", ""] {
            let answered = answered("GET", path, key).await;
            assert_eq!(answered.status, StatusCode::UNAUTHORIZED, "{path}");
            assert_eq!(answered.json()["code"], codes::CALLER_UNKNOWN.id);
        }
    }
}

#[tokio::test]
async fn unknown_routes_and_methods_return_problems() {
    let path = format!("/v1/nothing/{}", "x".repeat(2 * SHOWN_CHARS_MAX));
    let missing = answered("GET", &path, "viewer").await;
    assert_eq!(missing.status, StatusCode::NOT_FOUND);
    assert_eq!(missing.json()["status"], 404);
    let detail = missing.json()["detail"].to_string();
    assert!(detail.contains("/v1/nothing/xxx"), "{detail}");
    assert!(detail.len() < 2 * SHOWN_CHARS_MAX, "{detail}");

    let wrong = answered("PUT", "/v1/jobs", "admin").await;
    assert_eq!(wrong.status, StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(wrong.json()["status"], 405);
    let allowed = wrong.headers["allow"].to_str().expect("methods");
    assert!(allowed.contains("GET") && allowed.contains("POST"), "{allowed}");
}

#[test]
fn a_key_takes_precedence_over_the_socket_user() {
    let with = |value: &'static [u8]| {
        let value = HeaderValue::from_bytes(value).expect("a header");
        HeaderMap::from_iter([(AUTHORIZATION, value)])
    };
    let user = Some(7);
    for (headers, user, expected) in [
        (HeaderMap::new(), user, Some(Credential::User(7))),
        (HeaderMap::new(), None, None),
        (
            with(b"Bearer a_key"),
            user,
            Some(Credential::Key("a_key".to_owned())),
        ),
        (
            with(b"bearer  a_key "),
            None,
            Some(Credential::Key("a_key".to_owned())),
        ),
        // A caller who means to use a key must not become the owner by a typing error.
        (with(b"Bearer"), user, None),
        (with(b"Basic YTpi"), user, None),
        (with(b"Bearer \xe4"), user, None),
    ] {
        let found = extract_credential(&headers, user);
        assert!(found.ok() == expected, "{headers:?}");
    }
}

#[tokio::test]
async fn a_global_caller_selects_a_tenant_by_header() {
    let service = build_router(&arguments(ServerLimits::default()));
    for (tenant, status) in [
        ("shop", StatusCode::OK),
        ("", StatusCode::OK),
        ("No Name", StatusCode::BAD_REQUEST),
    ] {
        let mut asked = request(("GET", &job_path()), "admin", Body::empty());
        let name = HeaderValue::from_static(tenant);
        asked.headers_mut().insert(TENANT_HEADER, name);
        let answered = ask(&service, asked).await;
        assert_eq!(answered.status, status);
        if tenant == "shop" {
            assert_eq!(answered.json()["tenant"], tenant);
        }
    }
}

/// The lead of the job never answers, and the one that judges is broken.
#[tokio::test(start_paused = true)]
async fn hung_or_broken_handlers_still_get_a_response() {
    let late = answered("POST", &format!("{}/cancel", job_path()), "admin").await;
    assert_eq!(late.status, StatusCode::GATEWAY_TIMEOUT);
    assert_eq!(late.json()["code"], codes::SERVER_AWAY.id);

    let task = TaskId::planning(OneJob::new(0, 0).row.job_id);
    let path = format!("{}/tasks/{task}/verdict", job_path());
    let asked = request(("POST", &path), "admin", json!({ "rating": "good" }).to_string());
    let service = build_router(&arguments(ServerLimits::default()));
    let broken = ask(&service, asked).await;
    assert_eq!(broken.status, StatusCode::INTERNAL_SERVER_ERROR);
    assert_eq!(broken.json()["code"], codes::DEFECT.id);
}

/// A request of an admin for a tenant, with a body of this length.
fn of_tenant(tenant: &str, place: (&str, &str), bytes: usize) -> Request {
    // White space behind a value is JSON.
    let body = format!("{{}}{}", " ".repeat(bytes.saturating_sub(2)));
    let mut asked = request(place, "admin", body);
    let name = HeaderValue::from_str(tenant).expect("the name of a tenant");
    asked.headers_mut().insert(TENANT_HEADER, name);
    asked
}

/// Each may have 64 MiB, and a few hundred connections would bring more of them than there is memory.
#[tokio::test(start_paused = true)]
async fn large_bodies_are_limited_globally_and_per_tenant() {
    let small = usize::try_from(SMALL_BODY_BYTES).expect("it is small");
    let all = ["one", "two", "three", "four"];
    assert_eq!(all.len() * LARGE_BODIES_PER_TENANT_MAX, LARGE_BODIES_MAX);
    for (holding, tenant, bytes, is_taken) in [
        (&all[..1], "one", small + 1, false),
        (&all[..1], "one", small, true),
        (&all[..1], "two", small + 1, true),
        (&all[..], "five", small + 1, false),
        (&all[..], "five", small, true),
    ] {
        let service = build_router(&arguments(ServerLimits::default()));
        let send = |tenant: &str, verb: &str, bytes: usize| {
            let path = format!("{}/{verb}", job_path());
            ask(&service, of_tenant(tenant, ("POST", &path), bytes))
        };
        let held = holding.iter().flat_map(|tenant| {
            let of_one = (0..LARGE_BODIES_PER_TENANT_MAX).map(|_| send(tenant, "cancel", small + 1));
            of_one.collect::<Vec<_>>()
        });
        let other = async {
            let second = Duration::from_secs(1);
            time::sleep(second).await;
            let answered = time::timeout(second, send(tenant, "resume", bytes)).await;
            assert_eq!(answered.is_ok(), is_taken, "{tenant} beside {holding:?}");
        };
        tokio::select! {
            _ = join_all(held) => panic!("a cancel is never answered here"),
            () = other => {}
        }
        let after = send(tenant, "resume", small + 1).await;
        assert_eq!(after.status, StatusCode::OK, "the others have gone away");
    }
}

/// Told that it may have begun, its caller would not dare to send it again.
#[tokio::test(start_paused = true)]
async fn large_body_without_capacity_gets_retry_after() {
    let service = build_router(&arguments(ServerLimits::default()));
    let bytes = usize::try_from(SMALL_BODY_BYTES).expect("it is small") + 1;
    let send = |verb: &str| {
        let path = format!("{}/{verb}", job_path());
        ask(&service, of_tenant("web", ("POST", &path), bytes))
    };
    let held = join_all((0..LARGE_BODIES_PER_TENANT_MAX).map(|_| send("cancel")));
    let other = async {
        time::sleep(Duration::from_secs(1)).await;
        send("resume").await
    };
    tokio::select! {
        _ = held => panic!("a cancel is never answered here"),
        refused = other => {
            assert_eq!(refused.status, StatusCode::SERVICE_UNAVAILABLE);
            assert!(refused.headers.contains_key("retry-after"));
        }
    }
}

/// One that watches its jobs on every connection would keep all others out.
#[tokio::test]
async fn connections_are_limited_per_tenant() {
    let limits = ServerLimits {
        connections_max: 4,
        ..ServerLimits::default()
    };
    let service = build_router(&arguments(limits));
    let events = format!("{}/events", job_path());
    let watch = async |tenant: &str| {
        let asked = of_tenant(tenant, ("GET", &events), 0);
        let Ok::<_, Infallible>(answer) = TowerToHyperService::new(service.clone()).call(asked).await;
        answer
    };
    let mut open = Vec::new();
    for status in [200, 200, 200, 429] {
        let answer = watch("web").await;
        assert_eq!(answer.status(), status);
        assert_eq!(answer.headers().contains_key("retry-after"), status == 429);
        open.push(answer);
    }
    assert_eq!(watch("shop").await.status(), StatusCode::OK);
    open.remove(0);
    assert_eq!(watch("web").await.status(), StatusCode::OK, "one has gone away");
}

#[tokio::test]
async fn a_rate_limited_caller_gets_retry_after() {
    let service = build_router(&ServerArguments {
        request_rate: Arc::new(|| 1),
        ..arguments(ServerLimits::default())
    });
    let ask_as = |key: &str| ask(&service, request(("GET", &job_path()), key, Body::empty()));
    for _ in 0..10 {
        assert_eq!(ask_as("viewer").await.status, StatusCode::OK);
    }
    let refused = ask_as("viewer").await;
    assert_eq!(refused.status, StatusCode::TOO_MANY_REQUESTS);
    let wait = refused.headers["retry-after"].to_str().expect("a number");
    let seconds: u64 = wait.parse().expect("a number");
    assert!((1..=10).contains(&seconds), "{seconds}");
    assert_eq!(
        ask_as("developer").await.status,
        StatusCode::OK,
        "it has asked once"
    );
}

/// Keys that hold until a test changes them all into this one.
struct Changing {
    has_changed: AtomicBool,
    next: &'static str,
}

impl Identities for Changing {
    fn identify(&self, credential: Credential) -> BoxFuture<'_, Result<Caller, UserError>> {
        let has_changed = self.has_changed.load(Ordering::SeqCst);
        let held = if has_changed {
            Credential::Key(self.next.to_owned())
        } else {
            credential
        };
        Box::pin(async move { Roles.identify(held).await })
    }
}

/// A stolen key would else go on to hear of every job that it was watching, and so would one that stands for another caller
/// by now.
#[tokio::test(start_paused = true)]
async fn a_stream_ends_when_its_key_changes() {
    for next in ["revoked", "developer"] {
        let keys = Arc::new(Changing {
            has_changed: AtomicBool::new(false),
            next,
        });
        let service = build_router(&ServerArguments {
            identities: Arc::clone(&keys) as _,
            ..arguments(ServerLimits::default())
        });
        let events = format!("{}/events", job_path());
        let mut watching = pin!(ask(&service, request(("GET", &events), "viewer", Body::empty())));
        let early = time::timeout(LONG, watching.as_mut()).await;
        assert!(early.is_err(), "nothing happens to the job, and the key holds");
        keys.has_changed.store(true, Ordering::SeqCst);
        let heard = time::timeout(2 * REAUTHENTICATE_INTERVAL, watching)
            .await
            .expect("it hears no more");
        assert_eq!(heard.status, StatusCode::OK, "{next}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_times_out_only_when_stalled() {
    let time_max = ServerLimits::default().request_time_max;
    for (pause, comes) in [(time_max / 2, true), (time_max * 2, false)] {
        let pieces = stream::iter(0..5).then(move |_| async move {
            time::sleep(pause).await;
            Ok::<_, io::Error>(Bytes::from_static(b"x"))
        });
        let mut body = with_chunk_timeout(Body::from_stream(pieces), time_max).into_data_stream();
        let mut bytes = 0;
        let end = loop {
            match body.next().await {
                Some(Ok(piece)) => bytes += piece.len(),
                end => break end,
            }
        };
        assert_eq!((bytes, end.is_none()), if comes { (5, true) } else { (0, false) });
    }
}

/// A server on a free port.
async fn started(limits: ServerLimits) -> (ApiServer, SocketAddr) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a free port");
    let address = listener.local_addr().expect("an address");
    let server = ApiServer::start(vec![Listener::Tcp(listener)], &arguments(limits)).await;
    (server.expect("it starts"), address)
}

/// Sends some bytes, and reads what comes back to the end of the connection.
async fn exchanged(mut stream: impl AsyncRead + AsyncWrite + Unpin, bytes: &[u8]) -> String {
    let mut answer = Vec::new();
    // The server may close the connection before it has read everything.
    if stream.write_all(bytes).await.is_ok() {
        let _ = stream.read_to_end(&mut answer).await;
    }
    String::from_utf8(answer).expect("the answer is text")
}

/// A request with this many headers.
fn with_headers(count: usize) -> Vec<u8> {
    let first =
        "GET /v1/jobs HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nauthorization: Bearer viewer\r\n";
    let more = (3..count).map(|number| format!("x-{number}: y\r\n"));
    format!("{first}{}\r\n", more.collect::<String>()).into_bytes()
}

#[tokio::test]
async fn request_headers_are_limited() {
    let (_server, address) = started(ServerLimits::default()).await;
    let long = format!("GET / HTTP/1.1\r\nx: {}", "x".repeat(2 * HEAD_BYTES_MAX)).into_bytes();
    for (head, status) in [
        (with_headers(HEADERS_MAX), "200"),
        (with_headers(HEADERS_MAX + 1), "431"),
        (long, "431"),
    ] {
        let stream = TcpStream::connect(address).await.expect("it listens");
        let answer = exchanged(stream, &head).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{answer}");
    }
}

/// Room for two connections.
async fn started_small() -> (ApiServer, SocketAddr) {
    let limits = ServerLimits {
        connections_max: 2,
        ..ServerLimits::default()
    };
    started(limits).await
}

/// A few hundred of them would else keep every caller out.
#[tokio::test]
async fn a_new_caller_evicts_a_silent_client() {
    let (_server, address) = started_small().await;
    let mut silent = Vec::new();
    for _ in 0..2 {
        silent.push(TcpStream::connect(address).await.expect("it listens"));
    }
    let request = with_headers(3);
    let caller = TcpStream::connect(address).await.expect("it listens");
    let answer = exchanged(caller, &request).await;
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    let mut answers = Vec::new();
    for stream in silent {
        answers.push(exchanged(stream, &request).await.is_empty());
    }
    assert_eq!(answers, [true, false], "the oldest one was closed, and no other");
}

/// The programs of one tenant would else keep the others out, each with a connection on which it asks now and then.
#[tokio::test]
async fn a_new_caller_evicts_an_idle_connection() {
    let (_server, address) = started_small().await;
    let list = "/v1/jobs?limit=1";
    let idle = [asking(address, list).await, asking(address, list).await];
    let caller = TcpStream::connect(address).await.expect("it listens");
    let answer = exchanged(caller, &with_headers(3)).await;
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    drop(idle);
}

#[tokio::test]
async fn watchers_are_never_evicted() {
    let (_server, address) = started_small().await;
    let events = format!("{}/events", job_path());
    let known = [asking(address, &events).await, asking(address, &events).await];
    let above = TcpStream::connect(address).await.expect("it listens");
    assert_eq!(exchanged(above, &with_headers(3)).await, "");
    for mut watcher in known {
        let mut rest = Vec::new();
        let ended = time::timeout(Duration::from_millis(20), watcher.read_to_end(&mut rest)).await;
        assert!(ended.is_err(), "the stream goes on");
    }
}

#[tokio::test]
async fn incomplete_headers_time_out() {
    let limits = ServerLimits {
        headers_time_max: Duration::from_millis(50),
        ..ServerLimits::default()
    };
    let (_server, address) = started(limits).await;
    for head in [&b""[..], b"GET /v1/jobs HTTP/1.1\r\nhost: "] {
        let stream = TcpStream::connect(address).await.expect("it listens");
        assert_eq!(exchanged(stream, head).await, "");
    }
}

/// Its bytes are still on their way when it is refused. A closed socket would answer them with a reset, and the client
/// would not know why.
#[tokio::test]
async fn an_oversized_request_receives_its_error() {
    let (_server, address) = started(ServerLimits::default()).await;
    let bytes = 2 * route::JSON_BYTES_MAX;
    let head = format!(
        "POST /v1/jobs HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer admin\r\ncontent-length: {bytes}\r\n\r\n"
    );
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    stream.write_all(head.as_bytes()).await.expect("it is sent");
    stream
        .write_all(&vec![b' '; bytes])
        .await
        .expect("the server reads on");
    let mut answer = String::new();
    stream
        .read_to_string(&mut answer)
        .await
        .expect("the connection ends in order");
    assert!(answer.starts_with("HTTP/1.1 413 "), "{answer}");
    assert!(answer.contains(codes::FILE_TOO_LARGE.id), "{answer}");
}

/// A server that listens at this path.
async fn started_at(path: &Path) -> ApiServer {
    let listener = UnixListener::bind(path).expect("a socket can be made");
    let limits = ServerLimits::default();
    ApiServer::start(vec![Listener::Unix(listener)], &arguments(limits))
        .await
        .expect("it starts")
}

/// What a server answers at its socket.
async fn told_to_owner(socket: &Path, path: &str) -> String {
    let stream = UnixStream::connect(socket).await.expect("it listens");
    let asked = format!("GET {path} HTTP/1.1\r\nhost: anthill\r\nconnection: close\r\n\r\n");
    exchanged(stream, asked.as_bytes()).await
}

/// Tenants were told where a daemon has its data, and by hashes what others keep there.
#[tokio::test]
async fn only_the_owner_sees_disk_error_details() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("socket");
    let _server = started_at(&path).await;
    let answer = told_to_owner(&path, "/v1/tenants").await;
    assert!(answer.starts_with("HTTP/1.1 507 "), "{answer}");
    assert!(answer.contains(FULL_DISK), "{answer}");
    for role in CallerRole::ALL
        .into_iter()
        .filter(|role| *role >= CallerRole::Viewer)
    {
        let answered = answered("GET", "/v1/tenants", role.as_str()).await;
        assert_eq!(answered.status, StatusCode::INSUFFICIENT_STORAGE);
        let told = answered.json();
        assert_eq!(told["detail"], codes::DISK_FULL.title);
        assert!(!told.to_string().contains(FULL_DISK), "{told}");
    }
}

#[tokio::test]
async fn unix_socket_callers_are_identified_by_user() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("socket");
    let server = started_at(&path).await;
    let answer = told_to_owner(&path, &job_path()).await;
    assert!(answer.contains("\"submitter\":\"user "), "{answer}");
    server.stop(Duration::ZERO).await;
    assert!(
        UnixStream::connect(&path).await.is_err(),
        "it takes no connection any more"
    );
}

/// Longer than any test waits.
const LONG: Duration = Duration::from_mins(10);

/// A connection on which a request was begun to be answered.
async fn asking(address: SocketAddr, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer viewer\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("it is sent");
    let mut first = [0; 12];
    stream.read_exact(&mut first).await.expect("it is answered");
    assert_eq!(&first, b"HTTP/1.1 200");
    stream
}

#[tokio::test]
async fn shutdown_does_not_wait_for_idle_clients() {
    let (server, address) = started(ServerLimits::default()).await;
    let silent = TcpStream::connect(address).await.expect("it listens");
    let idle = asking(address, "/v1/jobs?limit=1").await;
    let stopped = time::timeout(LONG / 10, server.stop(LONG)).await;
    assert!(stopped.is_ok(), "they have asked for nothing");
    drop((silent, idle));
}

#[tokio::test]
async fn shutdown_aborts_open_streams() {
    let (server, address) = started(ServerLimits::default()).await;
    let mut watcher = asking(address, &format!("{}/events", job_path())).await;
    let stopped = time::timeout(LONG, server.stop(Duration::from_millis(50))).await;
    assert!(stopped.is_ok());
    let mut rest = Vec::new();
    // It ends in one way or the other.
    let _ = time::timeout(LONG, watcher.read_to_end(&mut rest))
        .await
        .expect("the stream ends");
    assert!(
        TcpStream::connect(address).await.is_err(),
        "it takes no connection any more"
    );
}

/// What `hyper` does with a body when it has all of it, and the socket takes no more.
#[tokio::test]
async fn large_response_holds_its_permit_until_read() {
    const BYTES: usize = 4 * 1024 * 1024;
    let places = Arc::new(Semaphore::new(1));
    let service = service_fn(|_| {
        let place = Arc::clone(&places).try_acquire_owned().ok();
        let body = BodyWithPermit {
            body: vec![0; BYTES].into(),
            _permit: place,
        };
        async { Ok::<_, Infallible>(Response::new(Body::new(body))) }
    });
    let (mut client, server) = tokio::io::duplex(64 * 1024);
    let serving = http1::Builder::new().serve_connection(TokioIo::new(server), service);
    let reading = async {
        let asked = client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
        asked.await.expect("it is sent");
        let mut first = [0; 1024];
        let mut rest = Vec::new();
        client.read_exact(&mut first).await.expect("it answers");
        let held = places.available_permits() == 0;
        client.read_to_end(&mut rest).await.expect("it goes on");
        (held, String::from_utf8_lossy(&first).into_owned(), rest.len())
    };
    let (ended, (held, first, rest)) = tokio::join!(serving, reading);
    ended.expect("the connection ends in order");
    assert!(held, "its client has yet to read it");
    assert!(first.contains(&format!("content-length: {BYTES}")), "{first}");
    assert!(rest > BYTES - 1024, "{rest}");
    assert_eq!(places.available_permits(), 1);
}
