//! The route of the MCP server. It shares authentication, limits and redaction with all other routes.

use std::borrow::Cow;

use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::services::CallerServices;
use anthill_text::long_integer::quote_long_integers;
use axum::Extension;
use axum::body;
use axum::extract::Request;
use axum::response::Response;
use futures::future::BoxFuture;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use serde_json::{Map, Value};

use crate::extract::{CallerSession, InBytes};
use crate::problem::Problem;
use crate::route::{JSON_BYTES_MAX, Route};

/// Handles an MCP request with the caller's services.
pub type McpServer = fn(CallerServices, Request) -> BoxFuture<'static, Response>;

pub(crate) fn routes() -> Vec<Route> {
    let route = Route::post(
        "/mcp",
        CallerRole::Developer,
        "Send a message to the MCP server",
        respond,
    );
    vec![
        route
            .takes::<Map<String, Value>>()
            .returns::<Map<String, Value>>()
            .returns_empty(StatusCode::ACCEPTED, "The message was a notification.")
            .returns_empty(
                StatusCode::BAD_REQUEST,
                "An invalid message. The body is a JSON-RPC error or a problem.",
            )
            .returns_empty(
                StatusCode::NOT_FOUND,
                "An unknown method. The body is a JSON-RPC error.",
            ),
    ]
}

async fn respond(
    session: CallerSession,
    Extension(server): Extension<McpServer>,
    head: Parts,
    InBytes(bytes): InBytes,
) -> Response {
    let exact = match str::from_utf8(&bytes).map(quote_long_integers) {
        Ok(Cow::Owned(exact)) => exact.into(),
        _ => bytes.into(),
    };
    let response = server(session.services, Request::from_parts(head, exact)).await;
    let status = response.status();
    let kind = response.headers().get(CONTENT_TYPE);
    if !status.is_client_error() || kind.is_some_and(|kind| kind == "application/json") {
        return response;
    }
    // The MCP transport rejects requests in plain text, so convert that into a problem document.
    let text = body::to_bytes(response.into_body(), JSON_BYTES_MAX)
        .await
        .unwrap_or_default();
    Problem::rejected(status, &String::from_utf8_lossy(&text)).with_status(status)
}
