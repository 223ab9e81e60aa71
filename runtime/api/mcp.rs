//! The route of the MCP server. It shares authentication, limits and redaction with all others.

use anthill_contracts::ports::colony::Colony;
use anthill_contracts::ports::identity::Role;
use axum::Extension;
use axum::extract::Request;
use axum::response::Response;
use futures::future::BoxFuture;
use http::StatusCode;
use serde_json::{Map, Value};

use crate::extract::Session;
use crate::route::Route;

/// Responds to an MCP request of the caller whose colony it gets.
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
            .answers_bare(StatusCode::ACCEPTED, "The message was a notification."),
    ]
}

async fn respond(session: Session, Extension(server): Extension<McpServer>, request: Request) -> Response {
    server(session.colony, request).await
}
