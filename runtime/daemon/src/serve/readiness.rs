//! `/readyz` on the API's address, for a load balancer on another machine.

use std::sync::Arc;

use anthill_api::{FrontHandler, InProcessApi};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::CACHE_CONTROL;
use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;

use crate::services::health::Vitals;

/// Reports readiness without authentication. The response has no body, so that the reasons are not disclosed.
pub(super) struct ReadinessHandler(pub(super) Vitals);

impl FrontHandler for ReadinessHandler {
    fn handles(&self, request: &Request) -> bool {
        request.uri().path() == "/readyz" && request.method().is_safe()
    }

    fn respond(self: Arc<Self>, _: Request, _: InProcessApi) -> BoxFuture<'static, Response> {
        let status = if self.0.unready_reasons().is_empty() {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        let response = (status, [(CACHE_CONTROL, "no-store")]).into_response();
        Box::pin(std::future::ready(response))
    }
}
