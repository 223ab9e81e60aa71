//! Tests that extractors report every rejection as a problem document.

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use serde::Deserialize;

use super::*;
use crate::testing::{Answered, ask, request};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Number {
    #[serde(default)]
    number: u8,
}

fn routes() -> Router {
    Router::new()
        .route(
            "/path/{number}",
            get(|InPath(part): InPath<Number>| async move { part.number.to_string() }),
        )
        .route(
            "/query",
            get(|InQuery(part): InQuery<Number>| async move { part.number.to_string() }),
        )
        .route(
            "/body",
            post(|InBody(part): InBody<Number>| async move { part.number.to_string() }),
        )
        .route(
            "/session",
            get(|session: CallerSession| async move { session.caller.name }),
        )
}

async fn asked(method: &str, path: &str, body: &'static str) -> Answered {
    ask(&routes(), request((method, path), "any", Body::from(body))).await
}

#[tokio::test]
async fn each_request_part_is_parsed_by_type() {
    for (method, path, body, expected) in [
        ("GET", "/path/7", "", "7"),
        ("GET", "/query?number=7", "", "7"),
        ("GET", "/query", "", "0"),
        ("POST", "/body", "{\"number\": 7}", "7"),
        // As `curl -X POST` sends it.
        ("POST", "/body", "", "0"),
    ] {
        let answered = asked(method, path, body).await;
        assert_eq!(answered.status, StatusCode::OK, "{method} {path}: {answered:?}");
        assert_eq!(answered.body, expected.as_bytes(), "{method} {path}");
    }
}

#[tokio::test]
async fn invalid_input_is_named_in_the_problem() {
    for (method, path, body, part) in [
        ("GET", "/path/ants", "", "ants"),
        ("GET", "/query?number=ants", "", "number"),
        ("GET", "/query?colour=7", "", "colour"),
        ("POST", "/body", "{\"number\": \"ants\"}", "number"),
        ("POST", "/body", "{\"colour\": 7}", "colour"),
        ("POST", "/body", "number = 7", "line 1"),
    ] {
        let answered = asked(method, path, body).await;
        assert_eq!(answered.status, StatusCode::BAD_REQUEST, "{method} {path} {body}");
        let problem = answered.json();
        assert_eq!(problem["code"], codes::REQUEST_INVALID.id);
        let detail = problem["detail"].as_str().expect("a text");
        assert!(detail.contains(part), "{method} {path} {body}: {detail}");
    }
}

/// The server puts a session into every request; a route that is reached in another way stays shut.
#[tokio::test]
async fn without_a_caller_no_handler_is_reached() {
    let answered = asked("GET", "/session", "").await;
    assert_eq!(answered.status, StatusCode::UNAUTHORIZED);
    assert_eq!(answered.json()["code"], codes::CALLER_UNKNOWN.id);
}

#[test]
fn a_non_text_header_is_rejected() {
    let mut headers = HeaderMap::new();
    assert_eq!(header(&headers, "x-name").expect("none is fine"), None);
    headers.insert("x-name", HeaderValue::from_static("ants"));
    assert_eq!(header(&headers, "x-name").expect("a text"), Some("ants"));
    let letters = HeaderValue::from_bytes(b"\xe4mse").expect("bytes may stand in a header");
    headers.insert("x-name", letters);
    let Problem(error) = header(&headers, "x-name").expect_err("no text");
    assert!(error.message.contains("x-name"), "{error}");
}
