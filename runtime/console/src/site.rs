//! The console's settings, and the parts of a request that every handler needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_api::InProcessApi;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Clock;
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::secret::{SecretRef, Vault};
use axum::Json;
use axum::body::{self, Body};
use axum::http::header::{ACCEPT, COOKIE, HOST, SET_COOKIE};
use axum::http::{HeaderMap, HeaderName};
use axum::response::{IntoResponse as _, Redirect, Response};
use serde_json::json;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

/// Maximum size of a form without files. It fits the largest allowed tool call arguments, URL-encoded.
const FORM_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The console of a daemon.
pub struct Console {
    /// Returns the current settings, or `None` while the console is disabled.
    pub settings: Box<dyn Fn() -> Option<ConsoleSettings> + Send + Sync>,
    /// Stores the sessions.
    pub control: Arc<dyn ControlStore>,
    /// Resolves client secrets.
    pub vault: Arc<dyn Vault>,
    pub clock: Arc<dyn Clock>,
    /// The token renewal in progress. Some providers end the session if a refresh token is used twice, so renewals run
    /// one at a time, and finish even if the browser drops its request.
    pub renewal: Mutex<JoinSet<Result<(), UserError>>>,
}

/// The settings that may change while the daemon runs.
#[derive(Clone)]
pub struct ConsoleSettings {
    /// The daemon's URL, without a trailing slash.
    pub url: String,
    /// Whether the operator configured `url` explicitly.
    pub is_public: bool,
    pub providers: Vec<SignInProvider>,
}

/// An OIDC provider with which people can sign in.
#[derive(Clone)]
pub struct SignInProvider {
    pub name: String,
    pub issuer: String,
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<SecretRef>,
    /// Scopes to request in addition to the standard ones.
    pub scopes: Vec<String>,
    /// Extra parameters of the authorization request.
    pub parameters: BTreeMap<String, String>,
}

/// Returns the path part of `url`, or an empty string if it has none. `url` must not have a query.
pub fn base_path(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.find('/').map_or("", |slash| &rest[slash..])
}

/// The fields of a query or a form.
#[derive(Clone, Default)]
pub(crate) struct FormFields(pub(crate) BTreeMap<String, String>);

impl FormFields {
    pub(crate) fn parse(encoded: &[u8]) -> Self {
        Self(serde_urlencoded::from_bytes(encoded).unwrap_or_default())
    }

    pub(crate) async fn read(form: Body, bytes_max: Option<usize>) -> Result<Self, UserError> {
        let bytes = body::to_bytes(form, bytes_max.unwrap_or(FORM_BYTES_MAX)).await;
        Ok(Self::parse(&bytes.map_err(|_| {
            invalid_request("the form is too large or incomplete: shorten its text and send it again")
        })?))
    }

    /// Returns a field's trimmed value, or an empty string if it is missing.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |value| value.trim())
    }
}

/// Appends the non-empty parameters to a path as its query string.
pub(crate) fn url_with_query(path: &str, parameters: &[(&str, &str)]) -> String {
    let given: Vec<_> = parameters.iter().filter(|(_, value)| !value.is_empty()).collect();
    match serde_urlencoded::to_string(given).unwrap_or_default() {
        query if query.is_empty() => path.to_owned(),
        query => format!("{path}?{query}"),
    }
}

pub(crate) fn invalid_request(message: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::REQUEST_INVALID, message)
}

/// The console, its current settings and the headers of one request.
#[derive(Clone)]
pub(crate) struct SiteContext {
    pub(crate) console: Arc<Console>,
    pub(crate) settings: ConsoleSettings,
    pub(crate) api: InProcessApi,
    pub(crate) headers: HeaderMap,
}

impl SiteContext {
    /// Returns the path against which all links are resolved.
    pub(crate) fn root(&self) -> String {
        format!("{}/console/", base_path(&self.settings.url))
    }

    fn header(&self, name: &HeaderName) -> &str {
        self.headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    }

    /// Returns the daemon's public URL. Unless the operator configured one, the host comes from the request's `Host` header.
    pub(crate) fn public_url(&self) -> String {
        match (self.settings.url.split_once("://"), self.header(&HOST)) {
            (Some((scheme, _)), host) if !self.settings.is_public && !host.is_empty() => {
                format!("{scheme}://{host}")
            }
            _ => self.settings.url.clone(),
        }
    }

    /// Returns a cookie's full name. Cookies ignore ports, so daemons on one machine need different names.
    fn cookie_name(&self, name: &str) -> String {
        let port = self
            .header(&HOST)
            .rsplit(':')
            .next()
            .and_then(|port| port.parse::<u16>().ok());
        format!(
            "anthill_{name}{}",
            port.filter(|_| !self.settings.is_public)
                .map_or_else(String::new, |port| format!("_{port}"))
        )
    }

    pub(crate) fn cookie(&self, name: &str) -> Option<&str> {
        let name = self.cookie_name(name);
        let lines = self.headers.get_all(COOKIE).iter();
        let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        pairs.find_map(|pair| {
            str::from_utf8(pair)
                .ok()?
                .trim()
                .strip_prefix(&name)?
                .strip_prefix('=')
                .filter(|value| !value.is_empty())
        })
    }

    /// Returns the header that sets a cookie.
    pub(crate) fn set_cookie(&self, name: &str, value: &str, seconds: u64) -> [(HeaderName, String); 1] {
        let name = self.cookie_name(name);
        let root = self.root();
        let secure = if self.settings.url.starts_with("https:") {
            "; Secure"
        } else {
            ""
        };
        [(
            SET_COOKIE,
            format!("{name}={value}; Path={root}; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}"),
        )]
    }

    /// Whether the console's script sent the request.
    pub(crate) fn is_from_script(&self) -> bool {
        self.header(&ACCEPT) == "application/json"
    }

    /// Redirects the browser to a page. A path that could lead out of the console is replaced by the home page.
    pub(crate) fn redirect(&self, page: &str, notice: &str) -> Response {
        let path = page.split('?').next().unwrap_or_default();
        let is_plain = page.bytes().all(|byte| byte.is_ascii_graphic())
            && !path.contains(['%', '\\'])
            && !path.contains("..");
        let location = format!("{}{}", self.root(), if is_plain { page } else { "" });
        if self.is_from_script() {
            return Json(json!({ "location": location, "notice": notice })).into_response();
        }
        Redirect::to(&location).into_response()
    }
}
