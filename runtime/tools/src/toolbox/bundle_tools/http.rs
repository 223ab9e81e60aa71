//! HTTP requests for tools, restricted to listed hosts and public addresses.
//!
//! Redirects are followed manually: each is checked against the host list, and secrets are sent only to the origin of
//! the tool's URL. Host names are resolved here, so the client connects to the addresses that were checked. A private
//! address is reachable only if the list contains that address, or the operator allows its name.
//!
//! A read has no side effects, so a transient error counts as an unknown outcome and the next attempt repeats the
//! request. Writes follow the same address rules; see [`send`].

use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::document::Encoding;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use anthill_contracts::ports::tool::{HttpCall, ToolOutput};
use anthill_contracts::secret::Vault;
use anthill_contracts::trace::{TRACEPARENT, TraceParent};
use anthill_text::network::NetworkRules;
use anthill_text::redact::Redactor;
use anthill_text::{encoding, page_url, retry_after};
use reqwest::dns::Resolve;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, LOCATION};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Response, StatusCode, Url};
use rustls::ClientConfig;
use rustls::crypto::{CryptoProvider, ring};
use rustls_platform_verifier::BuilderVerifierExt as _;
use serde_json::{Map, Value};

use self::dns::{FilteringResolver, PrivateAddressError, SystemResolver, checked_proxy};
pub(super) use self::page::Download;
use super::{RESULT_BYTES_MAX, ReadRetries, result_too_long, truncate_failure};

mod dns;
mod page;
mod send;

const REDIRECTS_MAX: usize = 5;

/// The HTTP clients that tools use.
pub(super) struct ToolHttpClients {
    read_client: OnceLock<Result<Client, String>>,
    write_client: OnceLock<Result<Client, String>>,
    resolver: Arc<dyn Resolve>,
    rules: NetworkRules,
}

/// Header names with their secret values.
type SecretHeaders = Vec<(String, String)>;

/// A request that is ready to send.
pub(super) struct ToolHttpRequest<'a> {
    call: &'a HttpCall,
    url: Url,
    /// Headers that are sent only to the origin of `url`, and not to other redirect targets.
    headers: HeaderMap,
    redactor: Redactor,
}

impl<'a> ToolHttpRequest<'a> {
    /// Checks the URL against the tool's hosts, and loads the secret headers.
    pub(super) async fn new(
        call: &'a HttpCall,
        url: Url,
        span: Option<TraceParent>,
        vault: &Arc<dyn Vault>,
        rules: &NetworkRules,
    ) -> Result<Self, ToolOutput> {
        check_host(&url, call, rules)?;
        let secrets = load_secrets(call, vault).await?;
        // A response may echo the token of `Bearer TOKEN` without the scheme.
        let parts = secrets.iter().flat_map(|(name, value)| {
            let last = value.rsplit(' ').next().unwrap_or_default();
            [(name.as_str(), value.as_str()), (name.as_str(), last)]
        });
        let mut headers = build_header_map(&secrets)?;
        if let Some(span) = span.and_then(|span| HeaderValue::try_from(span.to_string()).ok()) {
            headers.insert(TRACEPARENT, span);
        }
        Ok(Self {
            call,
            url,
            headers,
            redactor: Redactor::new(parts),
        })
    }

    pub(super) fn add_idempotency_key(&mut self, name: &str, key: &str) -> Result<(), ToolOutput> {
        self.headers
            .extend(build_header_map(&vec![(name.to_owned(), key.to_owned())])?);
        Ok(())
    }

    /// Redacts a failure message, then truncates it.
    fn redact_failure(&self, text: &str) -> String {
        truncate_failure(&self.redactor.redact(text))
    }

    fn redact_output(&self, output: ToolOutput) -> ToolOutput {
        ToolOutput {
            text: self.redact_failure(&output.text),
            ..output
        }
    }

    /// Reads the redacted text of a response.
    async fn read_text(&self, response: Response) -> Result<String, ToolOutput> {
        match response_text(response, &self.redactor).await {
            Ok(text) => Ok(self.redactor.redact(&text).into_owned()),
            Err(output) => Err(self.redact_output(output)),
        }
    }
}

impl Default for ToolHttpClients {
    fn default() -> Self {
        Self::new(Arc::new(SystemResolver))
    }
}

impl ToolHttpClients {
    fn new(resolver: Arc<dyn Resolve>) -> Self {
        Self {
            read_client: OnceLock::new(),
            write_client: OnceLock::new(),
            resolver,
            rules: NetworkRules::default(),
        }
    }

    pub(super) fn with_rules(rules: &NetworkRules) -> Self {
        Self {
            rules: rules.clone(),
            ..Self::default()
        }
    }

    /// Fetches the tool's URL for these arguments, and returns the body with secrets redacted.
    pub(super) async fn read(
        &self,
        page: &HttpCall,
        args: &Value,
        span: Option<TraceParent>,
        vault: &Arc<dyn Vault>,
    ) -> Result<String, ToolOutput> {
        let url = page_url::expand(&page.url, args.as_object().unwrap_or(&Map::new()));
        let request = ToolHttpRequest::new(
            page,
            url.map_err(|text| invalid_url(&text))?,
            span,
            vault,
            &self.rules,
        )
        .await?;
        let mut patience = ReadRetries::new(page.seconds_max);
        loop {
            let followed = self.get_with_redirects(&request).await;
            let (response, _) = followed.map_err(|output| request.redact_output(output))?;
            match parse_retry_later(&response) {
                Some(RetryLater { wait }) if patience.wait_for_retry(wait).await => {}
                _ => return request.read_text(response).await,
            }
        }
    }

    /// Fetches a probe's URL. Returns `None` if that URL itself responds with 404. A 404 after a redirect is a failure,
    /// because it may come from a login page and proves nothing about the write.
    pub(super) async fn probe(&self, request: &ToolHttpRequest<'_>) -> Result<Option<String>, ToolOutput> {
        let followed = self.get_with_redirects(request).await;
        let (response, hops) = followed.map_err(|output| request.redact_output(output))?;
        if hops == 0 && response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        request.read_text(response).await.map(Some)
    }

    /// Returns the final response to a `GET`, and the number of redirects that led to it.
    async fn get_with_redirects(
        &self,
        request: &ToolHttpRequest<'_>,
    ) -> Result<(Response, usize), ToolOutput> {
        let client = self.read_client.get_or_init(|| build_client(self.builder()?));
        let client = client.as_ref().map_err(ToolOutput::failure)?;
        let mut url = request.url.clone();
        for hops in 0..=REDIRECTS_MAX {
            check_host(&url, request.call, &self.rules)?;
            let mut hop = client.get(url.clone());
            if url.origin() == request.url.origin() {
                hop = hop.headers(request.headers.clone());
            }
            let response = hop.send().await.map_err(|error| transport_error(&error))?;
            match redirect_target(&url, &response) {
                Some(next) => url = next,
                None => return Ok((response, hops)),
            }
        }
        Err(ToolOutput::failure(format!(
            "the URL redirects more than {REDIRECTS_MAX} times"
        )))
    }

    /// Returns a builder with the settings that both clients share.
    fn builder(&self) -> Result<ClientBuilder, String> {
        let builder = Client::builder()
            .user_agent(concat!("anthill/", env!("CARGO_PKG_VERSION")))
            .redirect(Policy::none())
            .no_proxy()
            .dns_resolver(FilteringResolver(Arc::clone(&self.resolver), self.rules.clone()));
        Ok(match self.rules.proxy.clone().transpose()? {
            Some(proxy) => builder.proxy(checked_proxy(proxy, self.rules.clone())),
            None => builder,
        })
    }
}

/// Returns a client that enforces the address rules for tools. It never retries, and follows redirects only as
/// `redirects` allows.
pub fn http_client(rules: &NetworkRules, redirects: Option<Policy>) -> Result<Client, String> {
    build_client(
        ToolHttpClients::with_rules(rules)
            .builder()?
            .redirect(redirects.unwrap_or_else(Policy::none))
            .retry(reqwest::retry::never()),
    )
}

fn build_client(builder: ClientBuilder) -> Result<Client, String> {
    let tls = tls_config().map_err(|error| error.to_string())?;
    let builder = builder.tls_backend_preconfigured(tls);
    builder.build().map_err(|error| error.to_string())
}

/// Uses the crypto provider that an embedding application has installed, if any. Never installs one.
fn tls_config() -> Result<ClientConfig, rustls::Error> {
    let installed = CryptoProvider::get_default().cloned();
    #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
    let provider = installed.unwrap_or_else(|| Arc::new(ring::default_provider()));
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut config = builder.with_platform_verifier()?.with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// Returns the failure for an invalid URL. The message is truncated, because it may include arguments of any length.
pub(super) fn invalid_url(text: &str) -> ToolOutput {
    ToolOutput::failure(truncate_failure(text))
}

fn check_host(url: &Url, call: &HttpCall, rules: &NetworkRules) -> Result<(), ToolOutput> {
    rules
        .rejection_reason(url, &call.hosts)
        .map_or(Ok(()), |rejection| Err(ToolOutput::failure(rejection)))
}

/// Loads the secret values of a call's headers from the vault.
async fn load_secrets(page: &HttpCall, vault: &Arc<dyn Vault>) -> Result<SecretHeaders, ToolOutput> {
    if page.headers.is_empty() {
        return Ok(SecretHeaders::new());
    }
    let wanted = page.headers.clone();
    let vault = Arc::clone(vault);
    let reading = tokio::task::spawn_blocking(move || {
        let values = wanted.into_iter().map(|(name, of)| Ok((name, vault.value(&of)?)));
        values.collect::<Result<SecretHeaders, String>>()
    });
    let read = reading
        .await
        .map_err(|error| ToolOutput::failure(error.to_string()))?;
    read.map_err(|detail| {
        ToolOutput::not_begun(AgentFailure {
            reason: ReasonCode::SecretMissing,
            detail,
            concerns_job: true,
        })
    })
}

fn build_header_map(secrets: &SecretHeaders) -> Result<HeaderMap, ToolOutput> {
    let header = |(name, value): &(String, String)| {
        let wrong =
            |expected: &str| ToolOutput::failure(format!("invalid header `{name}`: expected {expected}"));
        let key = HeaderName::from_bytes(name.as_bytes()).ok();
        let key = key.filter(|_| page_url::is_allowed_header(name));
        let key = key.ok_or_else(|| wrong("a name such as `authorization`"))?;
        let mut held = HeaderValue::from_str(value).map_err(|_| wrong("one line of text"))?;
        held.set_sensitive(true);
        Ok((key, held))
    };
    secrets.iter().map(header).collect()
}

fn redirect_target(url: &Url, response: &Response) -> Option<Url> {
    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    response
        .status()
        .is_redirection()
        .then(|| url.join(location).ok())?
}

/// Reads a body until it ends or exceeds [`RESULT_BYTES_MAX`]. After an error, `bytes` holds the part that arrived.
async fn read_body(mut response: Response, bytes: &mut Vec<u8>) -> reqwest::Result<()> {
    while bytes.len() <= RESULT_BYTES_MAX
        && let Some(more) = response.chunk().await?
    {
        bytes.extend_from_slice(&more);
    }
    Ok(())
}

/// Reads and decodes a response body. Fails if the status is not a success or the body exceeds the size limit.
async fn response_text(response: Response, redactor: &Redactor) -> Result<String, ToolOutput> {
    let status = response.status();
    let encoding = response_encoding(response.headers());
    let mut bytes = Vec::new();
    let read = read_body(response, &mut bytes).await;
    read.map_err(|error| transport_error(&error))?;
    if bytes.len() > RESULT_BYTES_MAX {
        return Err(if status.is_success() {
            result_too_long()
        } else {
            // The partial body may end with part of a secret, so omit all of it.
            status_error(status, &format!("more than {RESULT_BYTES_MAX} bytes"))
        });
    }
    if !status.is_success() {
        // Redact before adding a prefix: JSON may escape a secret, and the redactor recognizes JSON only at
        // the start of a text.
        return Err(status_error(
            status,
            &redactor.redact(&String::from_utf8_lossy(&bytes)),
        ));
    }
    encoding::decode(&bytes, encoding).ok_or_else(|| {
        ToolOutput::failure("invalid answer: expected text in UTF-8, or in the encoding that it names")
    })
}

/// A server's request to retry later.
struct RetryLater {
    wait: Option<Duration>,
}

/// Returns `Some` if a response indicates that nothing was done and that a later attempt may succeed.
fn parse_retry_later(response: &Response) -> Option<RetryLater> {
    let header = |name: &str| response.headers().get(name)?.to_str().ok();
    let now = SystemClock::new().now();
    let asked = retry_after::requested_delay(header, now);
    let reset = retry_after::rate_limit_delay(header, now);
    let should_retry = ["x-should-retry", "stripe-should-retry"]
        .into_iter()
        .find_map(header);
    let is_later = match response.status().as_u16() {
        _ if should_retry == Some("false") => false,
        425 | 429 => true,
        403 => asked.or(reset).is_some(),
        // A 503 without a retry delay may come from a proxy that has already forwarded the request.
        503 => asked.is_some(),
        400..=407 | 409..=499 => asked.is_some() || should_retry == Some("true"),
        _ => false,
    };
    is_later.then_some(RetryLater {
        wait: asked.or(reset),
    })
}

/// Returns the output for an error status. The outcome is unknown for 408, 429 and 5xx.
fn status_error(status: StatusCode, said: &str) -> ToolOutput {
    let text = format!("the server responded with status {status}: {}", said.trim());
    let is_busy = matches!(
        status,
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS
    );
    if is_busy || status.is_server_error() {
        ToolOutput::unknown(text)
    } else {
        ToolOutput::failure(text)
    }
}

/// Returns the charset of the `Content-Type` header, defaulting to UTF-8.
fn response_encoding(headers: &HeaderMap) -> Encoding {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let kind = kind.unwrap_or_default().to_ascii_lowercase();
    let label = kind
        .split("charset=")
        .nth(1)
        .and_then(|rest| rest.split(';').next());
    let label = label.map(|label| label.trim().trim_matches('"'));
    label.and_then(encoding::from_label).unwrap_or(Encoding::Utf8)
}

/// Returns the output for a transport error. It omits the URL and lists the error's sources, which are more informative
/// than the error itself.
fn transport_error(error: &reqwest::Error) -> ToolOutput {
    let mut causes = String::new();
    let mut is_private = false;
    let mut cause = error.source();
    while let Some(inner) = cause {
        causes = format!("{causes}: {inner}");
        is_private |= inner.is::<PrivateAddressError>();
        cause = inner.source();
    }
    let what = if error.is_connect() {
        "cannot connect to the server"
    } else {
        "the connection to the server was lost"
    };
    let text = format!("{what}{causes}");
    if is_private {
        // The address is not allowed, so a retry would be rejected too.
        ToolOutput::failure(text)
    } else {
        ToolOutput::unknown(text)
    }
}

#[cfg(test)]
mod tests;
