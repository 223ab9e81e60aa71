//! Tests of certificate validation and of client connections to a TLS listener.

use anthill_contracts::ports::clock::SystemClock;
use anthill_kit::certificates::Authority;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time;

use super::*;
use crate::server::{ApiServer, Listener, ServerArguments, ServerLimits};
use crate::testing::{Gate, Kept, Roles};

/// 2100-01-01.
const END: Timestamp = Timestamp(4_102_444_800_000);

#[test]
fn a_certificate_requires_its_matching_key() {
    let authority = Authority::generate();
    let one = authority.issue(END);
    let other = authority.issue(END);
    let check = |[certificate, key]: [&str; 2], expected: Result<Timestamp, &str>| {
        let read = Certificate::from_pem(certificate.as_bytes(), key.as_bytes());
        match expected {
            Ok(end) => assert_eq!(read.expect("they are a pair").expires_at(), end),
            Err(part) => {
                let told = read.expect_err("they are no pair").to_string();
                assert!(told.contains(part), "{told}");
            }
        }
    };
    let chain = format!("{}{}", one.certificate, authority.pem());
    check([&one.certificate, &one.key], Ok(END));
    check([&chain, &one.key], Ok(END));
    check(
        [&one.certificate, &other.key],
        Err("does not match the certificate"),
    );
    check([&one.key, &one.key], Err("no PEM certificate"));
    check(
        [&one.certificate, &one.certificate],
        Err("no unencrypted PEM key"),
    );
    check(["", ""], Err("no PEM certificate"));
}

/// What a server that speaks TLS answers to these bytes, to the end of the connection.
async fn answered(bytes: &[u8], headers_time_max: Duration) -> Vec<u8> {
    let issued = Authority::generate().issue(END);
    let certificate = Certificate::from_pem(issued.certificate.as_bytes(), issued.key.as_bytes());
    let tls = ServerTls::new(certificate.expect("they are a pair"));
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a free port");
    let address = listener.local_addr().expect("an address");
    let arguments = ServerArguments {
        clock: Arc::new(SystemClock::new()),
        services: Arc::new(Gate),
        identities: Arc::new(Roles),
        responses: Arc::new(Kept::default()),
        metrics: Arc::new(String::new),
        fronts: Vec::new(),
        request_rate: Arc::new(|| 1000),
        limits: ServerLimits {
            headers_time_max,
            ..ServerLimits::default()
        },
        mcp: |_, _| Box::pin(async { axum::response::Response::default() }),
    };
    let _server = ApiServer::start(vec![Listener::Tls(listener, tls)], &arguments)
        .await
        .expect("it starts");
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    stream.write_all(bytes).await.expect("it is sent");
    let mut answer = Vec::new();
    let reading = time::timeout(Duration::from_mins(1), stream.read_to_end(&mut answer));
    // The connection may end in one way or the other.
    let _ = reading.await.expect("the server ends it");
    answer
}

#[tokio::test]
async fn a_plaintext_client_is_pointed_to_https() {
    let request = b"GET /v1/jobs HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    let answer =
        String::from_utf8(answered(request, Duration::from_secs(30)).await).expect("the answer is text");
    assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
    assert!(answer.contains("https://"), "{answer}");
}

#[tokio::test]
async fn an_incomplete_handshake_times_out() {
    // Nothing, and the beginning of a first message.
    for bytes in [&b""[..], &[22, 3, 1, 1, 0, 1]] {
        assert_eq!(answered(bytes, Duration::from_millis(100)).await, b"");
    }
}
