//! Requests to the HTTP API with one person's credential.

use anthill_api::{Decode, InProcessApi, Page};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::identity::Credential;
use anthill_contracts::ports::services::TENANT_HEADER;
use axum::body::{self, Body, Bytes};
use axum::http::request::Builder;
use axum::http::{Method, Request};
use serde_json::Value;

use crate::site::{invalid_request, url_with_query};

/// An API client that is bound to one person's credential.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) server: InProcessApi,
    pub(crate) credential: Credential,
    /// The tenant to act for; empty for the credential's own.
    pub(crate) tenant: String,
}

impl Api {
    pub(crate) fn new(server: &InProcessApi, credential: Credential) -> Self {
        Self {
            server: server.clone(),
            credential,
            tenant: String::new(),
        }
    }

    /// Returns a client for `tenant`, or for the credential's own tenant if the name is empty.
    pub(crate) fn for_tenant(&self, tenant: &str) -> Self {
        Self {
            tenant: tenant.to_owned(),
            ..self.clone()
        }
    }

    /// Starts a request to a path below `/v1/`.
    pub(crate) fn request(&self, method: Method, path: &str) -> Builder {
        Request::builder()
            .method(method)
            .uri(format!("/v1/{path}"))
            .header(TENANT_HEADER, &self.tenant)
    }

    /// Sends a request and returns the response body. An error response (a problem document) becomes a
    /// `UserError`.
    pub(crate) async fn send(&self, request: Builder, body: Body) -> Result<Bytes, UserError> {
        let request = request
            .body(body)
            .map_err(|_| invalid_request("invalid address: check the link that led here"))?;
        let (head, body) = self
            .server
            .send(self.credential.clone(), request)
            .await
            .into_parts();
        let bytes = body::to_bytes(body, usize::MAX)
            .await
            .map_err(|error| UserError::new(&codes::SERVER_AWAY, error))?;
        if head.status.is_success() {
            return Ok(bytes);
        }
        let problem = Value::decode(&bytes).unwrap_or_default();
        let code = problem["code"]
            .as_str()
            .and_then(codes::find)
            .unwrap_or(&codes::DEFECT);
        Err(UserError::new(
            code,
            problem["detail"].as_str().unwrap_or_default(),
        ))
    }

    pub(crate) async fn bytes(&self, path: &str, query: &[(&str, &str)]) -> Result<Bytes, UserError> {
        self.send(
            self.request(Method::GET, &url_with_query(path, query)),
            Body::empty(),
        )
        .await
    }

    pub(crate) async fn get<T: Decode>(&self, path: &str, query: &[(&str, &str)]) -> Result<T, UserError> {
        parse(&self.bytes(path, query).await?)
    }

    /// Returns the first page of a list.
    pub(crate) async fn rows<T>(&self, path: &str) -> Result<Vec<T>, UserError>
    where
        Page<T>: Decode,
    {
        Ok(self.get::<Page<T>>(path, &[]).await?.rows)
    }

    /// Posts JSON, and returns the response, or null if it is empty or not JSON.
    pub(crate) async fn post(&self, path: &str, body: &Value) -> Result<Value, UserError> {
        let bytes = self
            .send(self.request(Method::POST, path), body.to_string().into())
            .await?;
        Ok(Value::decode(&bytes).unwrap_or_default())
    }
}

pub(crate) fn parse<T: Decode>(bytes: &[u8]) -> Result<T, UserError> {
    T::decode(bytes).map_err(|error| {
        UserError::new(
            &codes::DEFECT,
            format!("cannot read a response of the API: {error}"),
        )
    })
}
