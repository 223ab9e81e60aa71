//! Tests of requests that the knowledge routes reject before querying the knowledge actor.

use anthill_contracts::codes::{self, Code};
use anthill_contracts::ports::identity::Caller;
use axum::body::{Body, to_bytes};
use http::{Request, StatusCode};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use serde_json::Value;

use super::*;
use crate::client::{Address, DaemonClient};
use crate::route::router;

/// Asks as a caller with this role, of a colony that is away: what is let through is answered so.
async fn ask(role: CallerRole, (method, path): (&str, &str), body: Body) -> (StatusCode, String) {
    let away = Address::Socket("/nowhere/anthill.sock".into());
    let caller = Caller {
        role,
        ..Caller::owner()
    };
    let session = CallerSession {
        caller,
        services: DaemonClient::new(&away, None)
            .expect("it sends nothing yet")
            .services(None),
    };
    let request = Request::builder().method(method).uri(path).extension(session);
    let request = request.body(body).expect("it is a request");
    let service = TowerToHyperService::new(router(&routes()));
    let response = service.call(request).await.expect("a router has no errors");
    let status = response.status();
    let body = to_bytes(response.into_body(), usize::MAX).await;
    let problem: Value = serde_json::from_slice(&body.expect("it is in memory")).expect("a problem document");
    (status, problem["code"].as_str().unwrap_or_default().to_owned())
}

#[tokio::test]
async fn an_oversized_import_is_rejected() {
    let import = ("POST", "/v1/knowledge/import");
    for (bytes, code) in [
        (EXPORT_BYTES_MAX, &codes::SERVER_AWAY),
        (EXPORT_BYTES_MAX + 1, &codes::FILE_TOO_LARGE),
    ] {
        let (_, told) = ask(CallerRole::Operator, import, Body::from(vec![0_u8; bytes])).await;
        assert_eq!(told, code.id);
    }
}

#[tokio::test]
async fn invalid_requests_get_specific_error_codes() {
    let cases: [(CallerRole, (&str, &str), &str, &Code); 6] = [
        (
            CallerRole::Viewer,
            ("GET", "/v1/knowledge/stats"),
            "",
            &codes::SERVER_AWAY,
        ),
        (
            CallerRole::Viewer,
            ("GET", "/v1/knowledge/signals?limit=many"),
            "",
            &codes::REQUEST_INVALID,
        ),
        (
            CallerRole::Viewer,
            ("GET", "/v1/knowledge/signals/one"),
            "",
            &codes::REQUEST_INVALID,
        ),
        (
            CallerRole::Viewer,
            ("POST", "/v1/knowledge/query"),
            "{}",
            &codes::REQUEST_INVALID,
        ),
        (
            CallerRole::Viewer,
            ("POST", "/v1/knowledge/signals"),
            "{}",
            &codes::CALLER_REFUSED,
        ),
        (
            CallerRole::Developer,
            ("POST", "/v1/knowledge/revocations"),
            "{}",
            &codes::CALLER_REFUSED,
        ),
    ];
    for (role, place, body, code) in cases {
        let (status, told) = ask(role, place, Body::from(body)).await;
        assert_eq!(told, code.id, "{place:?}: {status}");
    }
}
