//! The route of the MCP server. It shares authentication, limits and redaction with all other routes.

use anthill_contracts::ports::colony::Colony;
use anthill_contracts::ports::identity::Role;
use axum::Extension;
use axum::body;
use axum::extract::Request;
use axum::response::Response;
use futures::future::BoxFuture;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use serde_json::{Map, Value};

use crate::extract::Session;
use crate::problem::Problem;
use crate::route::{JSON_BYTES_MAX, Route};

/// Handles an MCP request with the caller's services.
pub type McpServer = fn(Colony, Request) -> BoxFuture<'static, Response>;

pub(crate) fn routes() -> Vec<Route> {
    let route = Route::post(
        "/mcp",
        Role::Developer,
        "Send a message to the MCP server",
        respond,
    );
    vec![
        route
            .takes::<Map<String, Value>>()
            .answers::<Map<String, Value>>()
            .answers_bare(StatusCode::ACCEPTED, "The message was a notification.")
            .answers_bare(
                StatusCode::BAD_REQUEST,
                "An invalid message. The body is a JSON-RPC error or a problem.",
            )
            .answers_bare(
                StatusCode::NOT_FOUND,
                "An unknown method. The body is a JSON-RPC error.",
            ),
    ]
}

async fn respond(session: Session, Extension(server): Extension<McpServer>, request: Request) -> Response {
    let response = server(session.colony, request).await;
    let status = response.status();
    let kind = response.headers().get(CONTENT_TYPE);
    if !status.is_client_error() || kind.is_some_and(|kind| kind == "application/json") {
        return response;
    }
    // The MCP transport rejects requests in plain text, so convert that into a problem document.
    let text = body::to_bytes(response.into_body(), JSON_BYTES_MAX)
        .await
        .unwrap_or_default();
    Problem::refused(status, &String::from_utf8_lossy(&text)).with_status(status)
}
