//! Handlers in front of the API that authenticate requests themselves, such as the console.
//!
//! They reach the services by sending in-process requests to the API, so its permissions, limits and redaction apply.

use std::sync::Arc;

use anthill_contracts::ports::identity::Credential;
use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tower_service::Service as _;

/// A handler that serves some paths in front of the API.
pub trait FrontHandler: Send + Sync {
    /// Returns whether this handler serves `request`.
    fn handles(&self, request: &Request) -> bool;

    /// Responds to a request for which [`Self::handles`] returned true.
    fn respond(self: Arc<Self>, request: Request, api: InProcessApi) -> BoxFuture<'static, Response>;
}

/// In-process access to the API, on behalf of one connection.
#[derive(Clone)]
pub struct InProcessApi {
    pub(crate) api: Router,
    /// The extensions that the connection gives its requests.
    pub(crate) connection: http::Extensions,
    /// Becomes true when the server stops.
    pub(crate) stopping: Option<watch::Receiver<bool>>,
    /// The credential of the client's own request, if any: its bearer key or its Unix socket user.
    pub credential: Option<Credential>,
}

/// The credential of an in-process request. A browser may hold it, so it never grants access to host paths, even to the
/// daemon's owner.
#[derive(Clone)]
pub(crate) struct DelegatedCredential(pub(crate) Credential);

impl InProcessApi {
    /// Waits until the server stops, so that a stream can end.
    pub async fn stopped(&self) {
        match self.stopping.clone() {
            Some(mut stopping) => drop(stopping.wait_for(|is_stopping| *is_stopping).await),
            None => std::future::pending().await,
        }
    }

    /// Sends a request with a credential.
    pub fn send(&self, credential: Credential, mut request: Request) -> BoxFuture<'static, Response> {
        request.extensions_mut().extend(self.connection.clone());
        request.extensions_mut().insert(DelegatedCredential(credential));
        let responding = self.api.clone().call(request);
        Box::pin(async move {
            let Ok(response) = responding.await;
            response
        })
    }
}
