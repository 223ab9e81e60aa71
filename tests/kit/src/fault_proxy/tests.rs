//! Tests that the proxy applies faults exactly as planned.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use super::{FaultProxy, NetFault};
use crate::wait::WAIT_MAX;

const ANSWER: &str = "HTTP/1.1 200 OK\r\nContent-Length: 11\r\nConnection: close\r\n\r\nhello world";

/// A server that answers each of `count` requests with [`ANSWER`].
fn upstream(count: usize) -> (std::net::SocketAddr, std::thread::JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    let thread = std::thread::Builder::new()
        .spawn(move || {
            for _ in 0..count {
                let (mut stream, _) = listener.accept().expect("a connection");
                let mut bytes = [0; 4096];
                let read = stream.read(&mut bytes).expect("a request");
                assert!(
                    bytes[..read].starts_with(b"POST /x HTTP/1.1"),
                    "forwarded as it was sent"
                );
                // The proxy may have hung up on purpose.
                let _ = stream.write_all(ANSWER.as_bytes());
            }
        })
        .expect("a thread");
    (address, thread)
}

/// A connection on which a request was sent.
fn asked(proxy: &FaultProxy) -> TcpStream {
    let mut stream = TcpStream::connect(proxy.address()).expect("the proxy listens");
    stream.set_read_timeout(Some(WAIT_MAX)).expect("a timeout");
    stream
        .write_all(b"POST /x HTTP/1.1\r\nHost: h\r\nConnection: keep-alive\r\nContent-Length: 2\r\n\r\n{}")
        .expect("sent");
    stream
}

/// What comes back before the proxy closes the connection.
fn answered(proxy: &FaultProxy) -> String {
    let mut answer = String::new();
    let ended = asked(proxy).read_to_string(&mut answer);
    ended.expect("the connection ends");
    answer
}

/// Checks that this comes back, and then nothing more.
fn check_hangs(proxy: &FaultProxy, expected: &str) {
    let mut stream = asked(proxy);
    let mut answer = vec![0; expected.len()];
    stream.read_exact(&mut answer).expect("so much comes back");
    assert_eq!(answer, expected.as_bytes());
    let moment = Duration::from_millis(300);
    stream.set_read_timeout(Some(moment)).expect("a timeout");
    assert!(stream.read(&mut [0]).is_err(), "the connection stays open");
}

#[test]
fn planned_faults_apply_in_order_then_requests_pass() {
    let (address, server) = upstream(3);
    let proxy = FaultProxy::start(address).expect("started");
    proxy.plan([
        NetFault::busy("7"),
        NetFault::CutAfter(ANSWER.len() - 4),
        NetFault::Close,
        NetFault::HangAfter(20),
        NetFault::Hang,
    ]);

    let busy = answered(&proxy);
    assert!(
        busy.starts_with("HTTP/1.1 429") && busy.contains("Retry-After: 7\r\n"),
        "{busy}"
    );
    assert_eq!(answered(&proxy), ANSWER[..ANSWER.len() - 4]);
    assert_eq!(answered(&proxy), "");
    check_hangs(&proxy, &ANSWER[..20]);
    check_hangs(&proxy, "");
    assert_eq!(answered(&proxy), ANSWER);

    server.join().expect("the server saw what it expected");
    let seen = proxy.seen();
    assert_eq!(seen.len(), 6);
    assert_eq!(seen[5].fault, NetFault::Pass);
    assert_eq!(seen[0].line, "POST /x HTTP/1.1");
    assert_eq!(seen[0].body, b"{}");
}
