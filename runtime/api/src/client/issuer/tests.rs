//! Tests of the validation and size limit of an issuer's documents.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::*;

#[test]
fn discovery_requires_matching_issuer_and_secure_jwks_uri() {
    let issuer = "https://login.example.com/team";
    let check = |told: (&str, &str), expected: Result<&str, &str>| {
        let (named, place) = told;
        let document = format!(r#"{{"issuer": "{named}", "jwks_uri": "{place}", "more": [1]}}"#);
        match (keys_address(document.as_bytes(), issuer), expected) {
            (Ok(address), Ok(expected)) => assert_eq!(address.as_str(), expected),
            (Err(problem), Err(expected)) => assert!(problem.contains(expected), "{problem}"),
            (found, expected) => panic!("{found:?} instead of {expected:?}"),
        }
    };
    let keys = "https://keys.example.com/jwks?team=1";
    check((issuer, keys), Ok(keys));
    check((issuer, "http://127.0.0.1:80/jwks"), Ok("http://127.0.0.1/jwks"));
    check(
        (issuer, "http://keys.example.com/jwks"),
        Err("expected `https://"),
    );
    check((issuer, "file:///etc/jwks"), Err("expected `https://"));
    check(
        ("https://login.example.com/other", keys),
        Err("it names the issuer"),
    );
    check(
        ("https://login.example.com/team/", keys),
        Err("it names the issuer"),
    );
    assert!(keys_address(b"[]", issuer).is_err());
}

/// An issuer that gives these answers to one connection after the other. `ISSUER` in them stands for its address.
async fn issuer(answers: [String; 2]) -> (String, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = format!("http://{}", listener.local_addr().expect("it has an address"));
    let own = address.clone();
    let mut serving = JoinSet::new();
    serving.spawn(async move {
        for answer in answers {
            let (mut stream, _) = listener.accept().await.expect("it listens");
            // A request without a body comes in one piece.
            let read = stream.read(&mut [0; 4096]).await;
            assert!(read.expect("the client writes") > 0);
            // The client may have read enough before the end.
            let _ = stream.write_all(answer.replace("ISSUER", &own).as_bytes()).await;
        }
    });
    (address, serving)
}

#[tokio::test]
async fn oversized_documents_and_redirects_are_rejected() {
    let ok = |body: &str| format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}");
    let discovery = ok(r#"{"issuer": "ISSUER", "jwks_uri": "ISSUER/jwks"}"#);
    let moved =
        "HTTP/1.1 302 Found\r\nLocation: ISSUER/jwks\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
    for (answers, expected) in [
        (
            [discovery.clone(), ok(&"k".repeat(DOCUMENT_BYTES_MAX))],
            Ok(DOCUMENT_BYTES_MAX),
        ),
        (
            [discovery.clone(), ok(&"k".repeat(DOCUMENT_BYTES_MAX + 1))],
            Err("the body exceeds"),
        ),
        ([moved.to_owned(), ok("{}")], Err("status 302")),
    ] {
        let (address, _serving) = issuer(answers).await;
        match (signing_keys(&address).await, expected) {
            (Ok(keys), Ok(expected)) => assert_eq!(keys.len(), expected),
            (Err(problem), Err(expected)) => assert!(problem.contains(expected), "{problem}"),
            (found, expected) => panic!("{found:?} instead of {expected:?}"),
        }
    }
}
