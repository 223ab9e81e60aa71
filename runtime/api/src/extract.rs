//! What a handler is given of a request, each part checked: who asks, the path, the query and the body.
//!
//! They wrap the extractors of `axum` of the same purpose, so that whatever these refuse is told as a problem document.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::colony::Colony;
use anthill_contracts::ports::identity::Caller;
use axum::Json;
use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode};
use serde::de::DeserializeOwned;
use tokio::sync::OwnedSemaphorePermit;

use crate::problem::Problem;

/// The caller of a request, and the colony as it may use it. The server puts it into a request when it has identified the
/// caller; without one no handler is reached.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) caller: Caller,
    pub(crate) colony: Colony,
}

impl<S: Send + Sync> FromRequestParts<S> for Session {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let session = parts.extensions.get::<Self>().cloned();
        session.ok_or_else(|| UserError::new(&codes::CALLER_UNKNOWN, "the request has no API key").into())
    }
}

/// The memory that a long body counts for, until this is dropped. A short one has none.
#[derive(Clone, Default)]
pub(crate) struct BodyShare(
    #[expect(dead_code, reason = "it is only held")] pub(crate) Option<Arc<OwnedSemaphorePermit>>,
);

impl<S: Send + Sync> FromRequestParts<S> for BodyShare {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Ok(parts.extensions.remove().unwrap_or_default())
    }
}

/// The parts of a path that stand in braces.
pub(crate) struct InPath<T>(pub(crate) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for InPath<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = Path::<T>::from_request_parts(parts, state).await;
        path.map(|Path(value)| Self(value))
            .map_err(|rejection| Problem::refused(rejection.status(), &rejection.body_text()))
    }
}

/// What stands behind the question mark.
pub(crate) struct InQuery<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for InQuery<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let query = Query::<T>::from_request_parts(parts, state).await;
        query
            .map(|Query(value)| Self(value))
            .map_err(|rejection| Problem::refused(rejection.status(), &rejection.body_text()))
    }
}

/// A body of JSON, whatever its content type says; none counts as an empty object.
pub(crate) struct InBody<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for InBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        let InBytes(bytes) = InBytes::from_request(request, state).await?;
        let json: &[u8] = if bytes.is_empty() { b"{}" } else { &bytes };
        Json::<T>::from_bytes(json)
            .map(|Json(value)| Self(value))
            .map_err(|rejection| Problem::refused(rejection.status(), &rejection.body_text()))
    }
}

/// A body as it is, up to the bound of its route.
pub(crate) struct InBytes(pub(crate) Bytes);

impl<S: Send + Sync> FromRequest<S> for InBytes {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        let bytes = Bytes::from_request(request, state).await;
        bytes
            .map(Self)
            .map_err(|rejection| Problem::refused(rejection.status(), &rejection.body_text()))
    }
}

/// What a header says, where there is one.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Problem> {
    let value = headers.get(name).map(HeaderValue::to_str).transpose();
    value.map_err(|_| {
        let message = format!("invalid header `{name}`: expected visible ASCII characters");
        Problem::refused(StatusCode::BAD_REQUEST, &message)
    })
}

#[cfg(test)]
mod tests;
