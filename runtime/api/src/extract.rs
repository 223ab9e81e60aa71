//! Extractors for a request's caller, path, query and body.
//!
//! They wrap the corresponding extractors of `axum`, so that every rejection becomes a problem document.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::services::CallerServices;
use anthill_text::long_integer::quote_long_integers;
use axum::Json;
use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode};
use serde::de::DeserializeOwned;
use tokio::sync::OwnedSemaphorePermit;

use crate::problem::Problem;

/// The caller of a request, and the services that the caller may use. The server attaches this to a request after
/// authentication, and no handler runs without it.
#[derive(Clone)]
pub(crate) struct CallerSession {
    pub(crate) caller: Caller,
    pub(crate) services: CallerServices,
}

impl<S: Send + Sync> FromRequestParts<S> for CallerSession {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let session = parts.extensions.get::<Self>().cloned();
        session.ok_or_else(|| UserError::new(&codes::CALLER_UNKNOWN, "the request has no API key").into())
    }
}

/// The memory reserved for a large body, which is released on drop. A small body needs none.
#[derive(Clone, Default)]
pub(crate) struct BodyPermit(
    #[expect(dead_code, reason = "it is only held")] pub(crate) Option<Arc<OwnedSemaphorePermit>>,
);

impl<S: Send + Sync> FromRequestParts<S> for BodyPermit {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Ok(parts.extensions.remove().unwrap_or_default())
    }
}

/// Extracts the path parameters.
pub(crate) struct InPath<T>(pub(crate) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for InPath<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = Path::<T>::from_request_parts(parts, state).await;
        path.map(|Path(value)| Self(value))
            .map_err(|rejection| Problem::rejected(rejection.status(), &rejection.body_text()))
    }
}

/// Extracts the query string.
pub(crate) struct InQuery<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for InQuery<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let query = Query::<T>::from_request_parts(parts, state).await;
        query
            .map(|Query(value)| Self(value))
            .map_err(|rejection| Problem::rejected(rejection.status(), &rejection.body_text()))
    }
}

/// Extracts a JSON body, whatever its content type. An empty body counts as an empty object.
pub(crate) struct InBody<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for InBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        let InBytes(bytes) = InBytes::from_request(request, state).await?;
        parse_exact_body(&bytes).map(Self)
    }
}

/// Parses a body whose long integers become strings, so that they are not rounded.
pub(crate) fn parse_exact_body<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    let exact = str::from_utf8(bytes).map(quote_long_integers);
    parse_body(exact.as_deref().map_or(bytes, str::as_bytes))
}

/// Parses a body as it is. A schema needs that, because it may have a long integer as a limit.
pub(crate) fn parse_body<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    let json: &[u8] = if bytes.is_empty() { b"{}" } else { bytes };
    Json::<T>::from_bytes(json)
        .map(|Json(value)| value)
        .map_err(|rejection| Problem::rejected(rejection.status(), &rejection.body_text()))
}

/// Extracts the raw body, up to its route's size limit.
pub(crate) struct InBytes(pub(crate) Bytes);

impl<S: Send + Sync> FromRequest<S> for InBytes {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        let bytes = Bytes::from_request(request, state).await;
        bytes
            .map(Self)
            .map_err(|rejection| Problem::rejected(rejection.status(), &rejection.body_text()))
    }
}

/// Returns a header's value as text, if it is present.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Problem> {
    let value = headers.get(name).map(HeaderValue::to_str).transpose();
    value.map_err(|_| {
        let message = format!("invalid header `{name}`: expected visible ASCII characters");
        Problem::rejected(StatusCode::BAD_REQUEST, &message)
    })
}

#[cfg(test)]
mod tests;
