//! The metadata by which an MCP client finds the daemon's identity providers (RFC 9728).

use std::sync::{Arc, OnceLock};

use anthill_api::{FrontHandler, InProcessApi};
use axum::Json;
use axum::extract::Request;
use axum::http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, HOST};
use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;
use serde_json::json;

use crate::config::LiveConfig;

const PATH: &str = "/.well-known/oauth-protected-resource";

/// Serves the metadata without authentication, if an identity provider is configured.
pub(super) struct ResourceMetadata {
    pub(super) serve: LiveConfig,
    pub(super) local_url: Arc<OnceLock<String>>,
}

impl FrontHandler for ResourceMetadata {
    fn handles(&self, request: &Request) -> bool {
        matches!(request.uri().path().strip_prefix(PATH), Some("" | "/mcp"))
            && request.method().is_safe()
            && !self.serve.now().oidc.is_empty()
    }

    fn respond(self: Arc<Self>, request: Request, _: InProcessApi) -> BoxFuture<'static, Response> {
        let serve = self.serve.now();
        // A client accepts the metadata only if it names the address that the client used.
        let scheme = self.local_url.get().and_then(|url| url.split(':').next());
        let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
        let requested = scheme
            .zip(host)
            .map(|(scheme, host)| format!("{scheme}://{host}"));
        let url = serve.url_or(requested.as_deref()).unwrap_or_default();
        let mut metadata = json!({
            "resource": format!("{}{}", url.trim_end_matches('/'), &request.uri().path()[PATH.len()..]),
            "authorization_servers": serve.oidc.values().map(|provider| &provider.issuer).collect::<Vec<_>>(),
            "bearer_methods_supported": ["header"],
        });
        // Clients use the first provider.
        if let Some(provider) = serve
            .oidc
            .values()
            .next()
            .filter(|provider| !provider.scopes.is_empty())
        {
            metadata["scopes_supported"] = json!(provider.scopes);
        }
        Box::pin(std::future::ready(
            ([(ACCESS_CONTROL_ALLOW_ORIGIN, "*")], Json(metadata)).into_response(),
        ))
    }
}
