//! The client's HTTP transport. Every step has a timeout, every body a size limit, and every failure a stable code.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{TenantId, is_name};
use anthill_contracts::ports::services::{PAGE_ROWS_MAX, TENANT_HEADER};
use anthill_endpoint::http::{is_loopback, root_cause};
use axum::body::Bytes;
use reqwest::header::{ACCEPT_ENCODING, AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION};
use reqwest::redirect::Policy;
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Url};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Address;
use crate::wire::{ListQuery, Page};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for a response's headers. The daemon's own timeout is shorter.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(2);

/// The longest allowed pause in a body. An idle event stream sends a comment every 15 seconds.
const READ_TIMEOUT: Duration = Duration::from_mins(1);

/// The maximum size of a response body that is held in memory.
pub(super) const RESPONSE_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// The maximum number of characters of an invalid name or address that an error quotes.
const SHOWN_CHARS_MAX: usize = 80;

/// The maximum size of an error response's body.
const PROBLEM_BYTES_MAX: usize = 64 * 1024;

/// The fields of a problem document that the client uses. A newer daemon may send more.
#[derive(Deserialize)]
struct ProblemFields {
    code: String,
    detail: String,
}

/// An HTTP client for one daemon, key and tenant.
#[derive(Clone)]
pub(super) struct DaemonTransport {
    http: Client,
    base: Url,
    /// The address as it appears in error messages.
    display_address: Arc<str>,
    tenant: Option<TenantId>,
}

impl DaemonTransport {
    pub(super) fn new(address: &Address, key: Option<&str>) -> Result<Self, UserError> {
        let base = base_url(address).map_err(|error| UserError::new(&codes::USAGE, error))?;
        // The crypto provider is process-wide, so this fails harmlessly if one is already installed.
        #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        // A redirect could send the key to another host.
        let mut builder = Client::builder()
            .default_headers(default_headers(key)?)
            .user_agent(concat!("anthill/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            // The daemon closes idle connections after ten seconds, and a request sent at that moment would be lost.
            .pool_idle_timeout(Duration::from_secs(5))
            .redirect(Policy::none());
        if matches!(address, Address::Socket(_)) || is_loopback(&base) {
            // A proxy cannot reach this machine's local servers.
            builder = builder.no_proxy();
            if base.scheme() == "http" {
                // Skip loading the system's certificates, which reads many files.
                builder = builder.tls_certs_only([]);
            }
        }
        let shown = match address {
            Address::Socket(path) => {
                builder = builder.unix_socket(path.clone());
                path.display().to_string()
            }
            Address::Url(url) => url.clone(),
        };
        let http = builder.build().map_err(|error| {
            let cause = root_cause(&error);
            let message =
                format!("no trusted certificate authority is available to verify `{shown}`: {cause}");
            UserError::new(&codes::SERVER_UNTRUSTED, message)
        })?;
        Ok(Self {
            http,
            base,
            display_address: shown.into(),
            tenant: None,
        })
    }

    /// Returns a copy that acts for one of the key's tenants.
    pub(super) fn for_tenant(&self, tenant: Option<TenantId>) -> Self {
        Self {
            tenant,
            ..self.clone()
        }
    }

    pub(super) const fn tenant(&self) -> Option<&TenantId> {
        self.tenant.as_ref()
    }

    /// Builds a request without a body.
    pub(super) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.request_to(method, self.url(path))
    }

    /// Builds a GET request with a query.
    pub(super) fn get(&self, path: &str, query: &impl Serialize) -> Result<RequestBuilder, UserError> {
        self.with_query(Method::GET, path, query)
    }

    /// Builds a request with a query and no body. `query` must serialize to an object of strings, numbers or nulls.
    pub(super) fn with_query(
        &self,
        method: Method,
        path: &str,
        query: &impl Serialize,
    ) -> Result<RequestBuilder, UserError> {
        let mut url = self.url(path);
        let fields = serde_json::to_value(query).map_err(|error| UserError::new(&codes::DEFECT, error))?;
        for (name, value) in fields.as_object().into_iter().flatten() {
            let text = match value {
                Value::Null => continue,
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            url.query_pairs_mut().append_pair(name, &text);
        }
        Ok(self.request_to(method, url))
    }

    /// Builds a POST request with a JSON body.
    pub(super) fn post(&self, path: &str, body: &impl Serialize) -> Result<RequestBuilder, UserError> {
        let body = serde_json::to_vec(body);
        let body = body.map_err(|error| UserError::new(&codes::REQUEST_INVALID, error))?;
        let request = self.request(Method::POST, path);
        Ok(request.header(CONTENT_TYPE, "application/json").body(body))
    }

    fn request_to(&self, method: Method, url: Url) -> RequestBuilder {
        let request = self.http.request(method, url);
        match &self.tenant {
            Some(tenant) => request.header(TENANT_HEADER, tenant.as_str()),
            None => request,
        }
    }

    fn url(&self, path: &str) -> Url {
        let mut url = self.base.clone();
        let before = self.base.path().trim_end_matches('/');
        url.set_path(&format!("{before}{path}"));
        url
    }

    /// Sends a request and parses the JSON response. An empty body counts as null.
    pub(super) async fn fetch_json<T: DeserializeOwned>(
        &self,
        request: RequestBuilder,
    ) -> Result<T, UserError> {
        self.read_json(self.send(request).await?).await
    }

    /// Parses a response's body as JSON.
    pub(super) async fn read_json<T: DeserializeOwned>(&self, response: Response) -> Result<T, UserError> {
        let bytes = self.read_limited(response, RESPONSE_BYTES_MAX).await?;
        let json: &[u8] = if bytes.is_empty() { b"null" } else { &bytes };
        serde_json::from_slice(json).map_err(|error| self.invalid_response(&error))
    }

    /// Fetches a list page by page, up to `rows_max` rows. `page` builds the request from a cursor and a limit. The
    /// cursor is the previous page's `next`, or `None` for the first page.
    pub(super) async fn fetch_pages<T: DeserializeOwned>(
        &self,
        rows_max: usize,
        page: impl Fn(Option<&str>, u32) -> Result<RequestBuilder, UserError> + Send,
    ) -> Result<Vec<T>, UserError> {
        let mut rows = Vec::new();
        let mut next = None::<String>;
        while rows.len() < rows_max {
            let limit = (rows_max - rows.len()).min(PAGE_ROWS_MAX);
            let limit = u32::try_from(limit).unwrap_or(u32::MAX);
            let request = page(next.as_deref(), limit)?;
            let answer: Page<T> = self.fetch_json(request).await?;
            next = answer.next.filter(|_| !answer.rows.is_empty());
            rows.extend(answer.rows);
            if next.is_none() {
                break;
            }
        }
        Ok(rows)
    }

    /// Fetches all pages of a list that is paged with [`ListQuery`].
    pub(super) async fn fetch_all<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>, UserError> {
        let page = |next: Option<&str>, limit| {
            let after = next.map(str::to_owned);
            let limit = Some(limit);
            self.get(path, &ListQuery { after, limit })
        };
        self.fetch_pages(usize::MAX, page).await
    }

    /// Sends a request and returns the response's body.
    pub(super) async fn fetch_bytes(&self, request: RequestBuilder) -> Result<Vec<u8>, UserError> {
        self.read_bytes(self.send(request).await?).await
    }

    /// Reads the whole body of a response.
    pub(super) async fn read_bytes(&self, response: Response) -> Result<Vec<u8>, UserError> {
        self.read_limited(response, RESPONSE_BYTES_MAX).await
    }

    /// Sends a request and waits for the response's headers. Any status other than success is an error.
    pub(super) async fn send(&self, request: RequestBuilder) -> Result<Response, UserError> {
        let answer = tokio::time::timeout(RESPONSE_TIMEOUT, request.send()).await;
        self.check_response(answer.map_err(|_| self.unavailable_error("the request timed out"))?)
            .await
    }

    /// Like [`Self::send`], but takes the result of a request that has already been sent.
    pub(super) async fn check_response(
        &self,
        answer: reqwest::Result<Response>,
    ) -> Result<Response, UserError> {
        let response = answer.map_err(|error| self.connection_error(&error))?;
        if response.status().is_success() {
            return Ok(response);
        }
        Err(self.response_error(response).await)
    }

    /// Returns the next chunk of a body, or `None` at its end.
    pub(super) async fn next_chunk(&self, response: &mut Response) -> Result<Option<Bytes>, UserError> {
        match tokio::time::timeout(READ_TIMEOUT, response.chunk()).await {
            Ok(chunk) => chunk.map_err(|error| self.connection_error(&error)),
            Err(_) => Err(self.unavailable_error("timed out while reading the response")),
        }
    }

    async fn read_limited(&self, mut response: Response, bytes_max: usize) -> Result<Vec<u8>, UserError> {
        let mut bytes = Vec::new();
        while let Some(more) = self.next_chunk(&mut response).await? {
            if !fits_limit(bytes.len(), more.len(), bytes_max) {
                return Err(self.invalid_response(&format!("the body exceeds {bytes_max} bytes")));
            }
            bytes.extend_from_slice(&more);
        }
        Ok(bytes)
    }

    /// Converts an unsuccessful response into an error.
    async fn response_error(&self, response: Response) -> UserError {
        let status = response.status();
        if let Some(place) = response.headers().get(LOCATION) {
            let place = excerpt(&String::from_utf8_lossy(place.as_bytes()));
            return self.unavailable_error(&format!(
                "it redirects to `{place}`; redirects are not followed, to protect the API key"
            ));
        }
        let body = self
            .read_limited(response, PROBLEM_BYTES_MAX)
            .await
            .unwrap_or_default();
        let Ok(problem) = serde_json::from_slice::<ProblemFields>(&body) else {
            if status == StatusCode::BAD_REQUEST && self.base.scheme() == "http" {
                return self.unavailable_error(
                    "status 400; if the daemon uses TLS, start the address with `https://`",
                );
            }
            return self.invalid_response(&format!("status {status}"));
        };
        match codes::find(&problem.code) {
            Some(code) => UserError::new(code, problem.detail),
            // A newer daemon may use codes that this client does not know.
            None => UserError::new(
                &codes::ANSWER_UNKNOWN,
                format!("{}: {}", problem.code, problem.detail),
            ),
        }
    }

    /// Rejects a job name that no daemon would have accepted. Local files and directories are named after
    /// jobs, so a malicious server could otherwise make the client write to any path.
    pub(super) fn check_name(&self, name: &str) -> Result<(), UserError> {
        if is_name(name) {
            return Ok(());
        }
        Err(self.invalid_response(&format!("invalid job name `{}`", excerpt(name))))
    }

    /// Converts the error of a failed or broken connection.
    pub(super) fn connection_error(&self, error: &reqwest::Error) -> UserError {
        let cause = root_cause(error);
        match tls_error(error) {
            Some(rustls::Error::InvalidCertificate(_)) => {
                let message = format!(
                    "the certificate of `{}` is not trusted: {cause}",
                    self.display_address
                );
                UserError::new(&codes::SERVER_UNTRUSTED, message)
            }
            Some(rustls::Error::InvalidMessage(_)) => {
                self.unavailable_error("it does not use TLS; start the address with `http://`")
            }
            _ => self.unavailable_error(&cause),
        }
    }

    /// Returns the error for a daemon that is unreachable or stopped in the middle of a response.
    pub(super) fn unavailable_error(&self, cause: &str) -> UserError {
        let message = format!(
            "no response from the daemon at `{}`: {cause}",
            self.display_address
        );
        UserError::new(&codes::SERVER_AWAY, message)
    }

    /// Returns the error for a response that the client cannot interpret.
    pub(super) fn invalid_response(&self, cause: &dyn std::fmt::Display) -> UserError {
        let message = format!("invalid response from `{}`: {cause}", self.display_address);
        UserError::new(&codes::ANSWER_UNKNOWN, message)
    }
}

/// Returns the base URL of an address. Errors do not quote the URL, which may contain a password.
pub(super) fn base_url(address: &Address) -> Result<Url, String> {
    let text = match address {
        // A placeholder host name, which is sent but ignored.
        Address::Socket(path) if !path.as_os_str().is_empty() => "http://anthill",
        Address::Socket(_) => "",
        Address::Url(url) => url.as_str(),
    };
    let is_plain = |url: &Url| {
        let is_bare = url.username().is_empty() && url.password().is_none();
        matches!(url.scheme(), "http" | "https")
            && is_bare
            && url.query().is_none()
            && url.fragment().is_none()
    };
    let url = Url::parse(text).ok().filter(is_plain);
    url.ok_or_else(|| {
        "invalid address for the daemon: expected `http://HOST:PORT` without a password, or a socket path"
            .to_owned()
    })
}

/// Returns the headers that are sent with every request.
fn default_headers(key: Option<&str>) -> Result<HeaderMap, UserError> {
    let mut headers = HeaderMap::new();
    // Compression buffers data until a block is full, but events must arrive immediately.
    headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    if let Some(key) = key {
        let value = HeaderValue::try_from(format!("Bearer {}", key.trim()));
        let mut value = value.map_err(|_| {
            let message = "invalid API key: expected letters, digits and underscores";
            UserError::new(&codes::CALLER_UNKNOWN, message)
        })?;
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
    }
    Ok(headers)
}

/// Whether `held` plus `more` bytes are within `bytes_max`.
pub(super) const fn fits_limit(held: usize, more: usize, bytes_max: usize) -> bool {
    more <= bytes_max.saturating_sub(held)
}

/// Escapes and truncates a server's text for an error message.
fn excerpt(text: &str) -> String {
    text.escape_debug().take(SHOWN_CHARS_MAX).collect()
}

/// Finds the TLS error in an error's chain. An `io::Error` does not return its inner error as its source, so it is
/// unwrapped explicitly.
fn tls_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    let held = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    match held {
        Some(held) => tls_error(held),
        None => error.downcast_ref().or_else(|| tls_error(error.source()?)),
    }
}
