//! Requests to an identity provider: its discovery document, its signing keys, and the tokens and claims of people who
//! sign in.
//!
//! The provider determines a caller's identity, so every request uses TLS or a loopback address, and is limited in size
//! and time.

use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Url};
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::time;

use anthill_endpoint::http::{root_cause, secure_url};

use super::transport::fits_limit;

/// The path of the discovery document, relative to the issuer's URL.
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

const DOCUMENT_BYTES_MAX: usize = 256 * 1024;

/// The timeout for fetching the discovery document and the keys together. Other requests get twice as long.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of characters shown from a provider's error.
const ERROR_CHARS_MAX: usize = 400;

/// The characters that a form escapes.
const FORM_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'*');

/// The fields of an issuer's discovery document that are used.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    userinfo_endpoint: Option<String>,
}

/// A provider's endpoints for the authorization code flow.
pub struct SignInEndpoints {
    /// The page to which a browser is sent.
    pub authorization: Url,
    token: Url,
    /// The ways to send a client's secret, in the order in which they are tried.
    auth_methods: [ClientAuthMethod; 2],
    http: Client,
}

/// The `client_secret_basic` or the `client_secret_post` method.
#[derive(Clone, Copy)]
enum ClientAuthMethod {
    Header,
    Form,
}

/// The response of a token endpoint.
#[derive(Deserialize)]
pub struct OAuthTokens {
    pub id_token: Option<String>,
    pub access_token: Option<String>,
    pub refresh_token: Option<String>,
}

/// Returns an issuer's endpoints for signing in.
pub async fn sign_in_endpoints(issuer: &str) -> Result<SignInEndpoints, String> {
    let (http, document) = discover(issuer).await?;
    let discovery = parse_discovery(&document, issuer)?;
    let endpoint = |address: Option<String>| {
        secure_url(&address.ok_or_else(|| format!("the issuer `{issuer}` offers no sign-in"))?)
    };
    let methods = discovery
        .token_endpoint_auth_methods_supported
        .unwrap_or_default();
    let offers = |wanted: &str| methods.iter().any(|method| method == wanted);
    let mut auth_methods = [ClientAuthMethod::Header, ClientAuthMethod::Form];
    if offers("client_secret_post") && !offers("client_secret_basic") {
        auth_methods.reverse();
    }
    Ok(SignInEndpoints {
        auth_methods,
        authorization: endpoint(discovery.authorization_endpoint)?,
        token: endpoint(discovery.token_endpoint)?,
        http,
    })
}

impl SignInEndpoints {
    /// Requests tokens for a grant. A public client has no secret.
    pub async fn request_tokens(
        &self,
        grant: &[(&str, &str)],
        client_id: &str,
        secret: Option<&str>,
    ) -> Result<OAuthTokens, String> {
        let [first, second] = self.auth_methods;
        let mut response = send(self.token_request(grant, client_id, secret, first), &self.token).await;
        // A provider may offer both methods, and allow each client only one.
        if let Err(problem) = &response
            && secret.is_some()
            && problem.contains("`invalid_client`")
        {
            let retry = send(self.token_request(grant, client_id, secret, second), &self.token).await;
            response = retry.or(response);
        }
        let body = response.map_err(|problem| match secret.filter(|secret| !secret.is_empty()) {
            Some(secret) => problem.replace(secret, "[redacted]"),
            None => problem,
        })?;
        serde_json::from_slice(&body)
            .map_err(|_| format!("invalid response from `{}`: expected tokens", self.token))
    }

    fn token_request(
        &self,
        grant: &[(&str, &str)],
        client_id: &str,
        secret: Option<&str>,
        place: ClientAuthMethod,
    ) -> RequestBuilder {
        let encoded = |text: &str| utf8_percent_encode(text, FORM_ESCAPED).to_string();
        let mut request = self.http.post(self.token.clone());
        let mut form = grant.to_vec();
        if let (Some(secret), ClientAuthMethod::Header) = (secret, place) {
            request = request.basic_auth(encoded(client_id), Some(encoded(secret)));
        } else {
            form.push(("client_id", client_id));
            form.extend(secret.map(|secret| ("client_secret", secret)));
        }
        let fields: Vec<String> = form
            .iter()
            .map(|(name, value)| format!("{name}={}", encoded(value)))
            .collect();
        request
            .header("content-type", "application/x-www-form-urlencoded")
            .body(fields.join("&"))
    }
}

/// Returns the claims that an issuer's `userinfo` endpoint has for an access token, or `None` without such an endpoint.
pub async fn userinfo(issuer: &str, access_token: &str) -> Result<Option<Map<String, Value>>, String> {
    let (http, document) = discover(issuer).await?;
    let Some(address) = parse_discovery(&document, issuer)?.userinfo_endpoint else {
        return Ok(None);
    };
    let address = secure_url(&address)?;
    let response = send(http.get(address.clone()).bearer_auth(access_token), &address).await;
    let body = response.map_err(|problem| problem.replace(access_token, "[redacted]"))?;
    serde_json::from_slice(&body)
        .map_err(|_| format!("invalid response from `{address}`: expected a JSON object"))
}

/// Formats an OAuth error's code and description as one line of limited length.
pub fn oauth_error(code: &str, description: &str) -> String {
    let separator = if description.is_empty() { "" } else { ": " };
    let text = format!("`{code}`{separator}{description}");
    text.replace(char::is_control, " ")
        .chars()
        .take(ERROR_CHARS_MAX)
        .collect()
}

/// Fetches an issuer's JSON Web Key Set, with a timeout of 5 seconds.
pub async fn signing_keys(issuer: &str) -> Result<Vec<u8>, String> {
    let answer = time::timeout(FETCH_TIMEOUT, fetch_keys(issuer)).await;
    answer.unwrap_or_else(|_| Err(format!("no response from `{issuer}` within {FETCH_TIMEOUT:?}")))
}

async fn fetch_keys(issuer: &str) -> Result<Vec<u8>, String> {
    let (http, document) = discover(issuer).await?;
    let keys = keys_address(&document, issuer)?;
    send(http.get(keys.clone()), &keys).await
}

/// Returns a client for an issuer, and its discovery document.
async fn discover(issuer: &str) -> Result<(Client, Vec<u8>), String> {
    let http = http_client(&secure_url(issuer)?)?;
    let discovery = secure_url(&format!("{}{DISCOVERY_PATH}", issuer.trim_end_matches('/')))?;
    let document = send(http.get(discovery.clone()), &discovery).await?;
    Ok((http, document))
}

/// Returns the address of an issuer's keys.
fn keys_address(document: &[u8], issuer: &str) -> Result<Url, String> {
    secure_url(&parse_discovery(document, issuer)?.jwks_uri)
}

/// Parses a discovery document, and rejects one that was written for another issuer.
fn parse_discovery(document: &[u8], issuer: &str) -> Result<Discovery, String> {
    let discovery: Discovery = serde_json::from_slice(document)
        .map_err(|error| format!("invalid discovery document of the issuer `{issuer}`: {error}"))?;
    if discovery.issuer != issuer {
        return Err(format!(
            "invalid discovery document of the issuer `{issuer}`: it names the issuer `{}`",
            discovery.issuer
        ));
    }
    Ok(discovery)
}

fn http_client(issuer: &Url) -> Result<Client, String> {
    // The crypto provider is process-wide, so this fails harmlessly if one is already installed.
    #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    // A redirect would bypass the check of the address.
    let mut builder = Client::builder()
        .user_agent(concat!("anthill/", env!("CARGO_PKG_VERSION")))
        .redirect(Policy::none());
    if issuer.scheme() == "http" {
        // Plain HTTP is only for loopback addresses, which a proxy cannot reach. Also skip loading
        // certificates, which reads many files.
        builder = builder.no_proxy().tls_certs_only([]);
    }
    builder
        .build()
        .map_err(|error| format!("failed to create an HTTP client: {error}"))
}

/// Sends a request and returns the whole body of a successful response.
async fn send(request: RequestBuilder, address: &Url) -> Result<Vec<u8>, String> {
    let lost = |error: reqwest::Error| format!("no response from `{address}`: {}", root_cause(&error));
    let mut answer = request.timeout(2 * FETCH_TIMEOUT).send().await.map_err(lost)?;
    let mut document = Vec::new();
    while let Some(more) = answer.chunk().await.map_err(lost)? {
        if !fits_limit(document.len(), more.len(), DOCUMENT_BYTES_MAX) {
            return Err(format!(
                "invalid response from `{address}`: the body exceeds {DOCUMENT_BYTES_MAX} bytes"
            ));
        }
        document.extend_from_slice(&more);
    }
    if answer.status().is_success() {
        return Ok(document);
    }
    let body: Value = serde_json::from_slice(&document).unwrap_or_default();
    let description = body["error_description"].as_str().unwrap_or_default();
    let error = body["error"]
        .as_str()
        .map(|code| format!(", {}", oauth_error(code, description)));
    Err(format!(
        "invalid response from `{address}`: status {}{}",
        answer.status(),
        error.unwrap_or_default()
    ))
}

#[cfg(test)]
mod tests;
