//! Pages that tools read over HTTP: from listed hosts alone, and over the public network alone.
//!
//! The client follows no redirect by itself: each one is held to the list again, and only the host of the tool's own
//! URL is sent its secrets. Names of hosts are looked up here, so the client connects to the addresses that were
//! checked. For the same reason no proxy is used: it would look names up by itself. A page of a private network can be
//! read where the list has its address and not a name.
//!
//! A page is only read, so an error that may pass counts as an unknown outcome: the next attempt asks again.

use std::error::Error;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::document::Encoding;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::tool::{HttpCall, ToolOutput};
use anthill_contracts::secret::Vault;
use anthill_contracts::trace::{TRACEPARENT, TraceParent};
use anthill_text::redact::Redactor;
use anthill_text::{encoding, page_url};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, LOCATION};
use reqwest::redirect::Policy;
use reqwest::{Client, Response, StatusCode, Url};
use serde_json::{Map, Value};

use super::{RESULT_BYTES_MAX, beginning_of_failure, too_long};

/// How often a page may lead to another one.
const HOPS_MAX: usize = 5;

/// Reads pages.
pub(super) struct Pages {
    /// Made with the first page that is read.
    client: OnceLock<Result<Client, String>>,
    /// Looks names of hosts up.
    names: Arc<dyn Resolve>,
}

/// Names of headers and their values.
type Secrets = Vec<(String, String)>;

impl Default for Pages {
    fn default() -> Self {
        Self::new(Arc::new(SystemNames))
    }
}

impl Pages {
    fn new(names: Arc<dyn Resolve>) -> Self {
        Self {
            client: OnceLock::new(),
            names,
        }
    }

    /// What a page says for these arguments, without the secrets that were sent.
    pub(super) async fn read(
        &self,
        page: &HttpCall,
        asked: (&Value, Option<TraceParent>),
        vault: &Arc<dyn Vault>,
    ) -> Result<String, ToolOutput> {
        let secrets = secrets(page, vault).await?;
        // `Bearer TOKEN` may come back without its first word.
        let parts = secrets.iter().flat_map(|(name, value)| {
            let last = value.rsplit(' ').next().unwrap_or_default();
            [(name.as_str(), value.as_str()), (name.as_str(), last)]
        });
        let redactor = Redactor::new(parts);
        let read = self.follow(page, asked, (&secrets, &redactor)).await;
        match read {
            Ok(text) => Ok(redactor.text(&text).into_owned()),
            Err(output) => Err(ToolOutput {
                text: beginning_of_failure(&redactor.text(&output.text)),
                ..output
            }),
        }
    }

    async fn follow(
        &self,
        page: &HttpCall,
        (args, span): (&Value, Option<TraceParent>),
        (secrets, redactor): (&Secrets, &Redactor),
    ) -> Result<String, ToolOutput> {
        let none = Map::new();
        let url = page_url::filled(&page.url, args.as_object().unwrap_or(&none));
        let mut url = url.map_err(ToolOutput::failure)?;
        let (client, mut headers) = (self.client()?, headers(secrets)?);
        if let Some(span) = span.and_then(|span| HeaderValue::try_from(span.to_string()).ok()) {
            headers.insert(TRACEPARENT, span);
        }
        let home = url.origin();
        for _ in 0..=HOPS_MAX {
            if let Some(refusal) = page_url::refusal(&url, &page.hosts) {
                return Err(ToolOutput::failure(refusal));
            }
            let mut request = client.get(url.clone());
            if url.origin() == home {
                request = request.headers(headers.clone());
            }
            let response = request.send().await.map_err(|error| lost(&error))?;
            match leads_to(&url, &response) {
                Some(next) => url = next,
                None => return text_of(response, redactor).await,
            }
        }
        Err(ToolOutput::failure(format!(
            "the page leads to others more than {HOPS_MAX} times"
        )))
    }

    fn client(&self) -> Result<&Client, ToolOutput> {
        let client = self.client.get_or_init(|| {
            // The provider is set once for the whole process; where another client has set it, this fails and does no
            // harm.
            let _ = rustls::crypto::ring::default_provider().install_default();
            let builder = Client::builder()
                .user_agent(concat!("anthill/", env!("CARGO_PKG_VERSION")))
                .redirect(Policy::none())
                .no_proxy()
                .dns_resolver(PublicNames(Arc::clone(&self.names)));
            builder.build().map_err(|error| error.to_string())
        });
        client.as_ref().map_err(ToolOutput::failure)
    }
}

/// The values that a page's headers take from elsewhere.
async fn secrets(page: &HttpCall, vault: &Arc<dyn Vault>) -> Result<Secrets, ToolOutput> {
    if page.headers.is_empty() {
        return Ok(Secrets::new());
    }
    let (wanted, vault) = (page.headers.clone(), Arc::clone(vault));
    let reading = tokio::task::spawn_blocking(move || {
        let values = wanted.into_iter().map(|(name, of)| Ok((name, vault.value(&of)?)));
        values.collect::<Result<Secrets, String>>()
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

fn headers(secrets: &Secrets) -> Result<HeaderMap, ToolOutput> {
    let header = |(name, value): &(String, String)| {
        let invalid =
            |expected: &str| ToolOutput::failure(format!("invalid header `{name}`: expected {expected}"));
        let key = HeaderName::from_bytes(name.as_bytes()).ok();
        let key = key.filter(|_| page_url::is_header(name));
        let key = key.ok_or_else(|| invalid("a name such as `authorization`"))?;
        let mut held = HeaderValue::from_str(value).map_err(|_| invalid("one line of text"))?;
        held.set_sensitive(true);
        Ok((key, held))
    };
    secrets.iter().map(header).collect()
}

/// Where an answer leads, if it does.
fn leads_to(url: &Url, response: &Response) -> Option<Url> {
    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    response
        .status()
        .is_redirection()
        .then(|| url.join(location).ok())?
}

/// The text of an answer, read up to its bound.
async fn text_of(mut response: Response, redactor: &Redactor) -> Result<String, ToolOutput> {
    let (status, encoding) = (response.status(), encoding_of(response.headers()));
    let mut bytes = Vec::new();
    while let Some(more) = response.chunk().await.map_err(|error| lost(&error))? {
        bytes.extend_from_slice(&more);
        if bytes.len() > RESULT_BYTES_MAX {
            return Err(if status.is_success() {
                too_long()
            } else {
                // What was read may end with half of a secret, so none of it is told.
                refused(status, &format!("more than {RESULT_BYTES_MAX} bytes"))
            });
        }
    }
    if !status.is_success() {
        // JSON may write a secret in escapes, and is known for JSON only where nothing stands before it.
        return Err(refused(status, &redactor.text(&String::from_utf8_lossy(&bytes))));
    }
    encoding::decode(&bytes, encoding).ok_or_else(|| {
        ToolOutput::failure("invalid answer: expected text in UTF-8, or in the encoding that it names")
    })
}

/// An answer without the page.
fn refused(status: StatusCode, said: &str) -> ToolOutput {
    let text = format!("it was answered with {status}: {}", said.trim());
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

/// The encoding that an answer says it has.
fn encoding_of(headers: &HeaderMap) -> Encoding {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let kind = kind.unwrap_or_default().to_ascii_lowercase();
    let label = kind
        .split("charset=")
        .nth(1)
        .and_then(|rest| rest.split(';').next());
    let label = label.map(|label| label.trim().trim_matches('"'));
    label.and_then(encoding::by_label).unwrap_or(Encoding::Utf8)
}

/// What has become of a request without an answer, with the causes, which say more than the error itself, and without
/// its URL.
fn lost(error: &reqwest::Error) -> ToolOutput {
    let (mut causes, mut is_private) = (String::new(), false);
    let mut cause = error.source();
    while let Some(inner) = cause {
        causes = format!("{causes}: {inner}");
        is_private |= inner.is::<PrivateName>();
        cause = inner.source();
    }
    let what = if error.is_connect() {
        "there is no connection"
    } else {
        "the connection broke"
    };
    let text = format!("{what}{causes}");
    if is_private {
        // Another attempt would be refused as well.
        ToolOutput::failure(text)
    } else {
        ToolOutput::unknown(text)
    }
}

/// A name that stands for no public address.
#[derive(Debug)]
struct PrivateName(String);

impl fmt::Display for PrivateName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "`{}` resolves to a loopback or private address, which is allowed only if `hosts` and `url` name the \
             address itself",
            self.0
        )
    }
}

impl Error for PrivateName {}

/// Looks names up as every program of this machine does.
struct SystemNames;

impl Resolve for SystemNames {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found: Vec<SocketAddr> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            Ok(Box::new(found.into_iter()) as Addrs)
        })
    }
}

/// Keeps the public ones of the addresses that are found for a name.
struct PublicNames(Arc<dyn Resolve>);

impl Resolve for PublicNames {
    fn resolve(&self, name: Name) -> Resolving {
        let asked = name.as_str().to_owned();
        let finding = self.0.resolve(name);
        Box::pin(async move {
            let public: Vec<SocketAddr> = finding.await?.filter(|found| is_public(found.ip())).collect();
            if public.is_empty() {
                return Err(PrivateName(asked).into());
            }
            Ok(Box::new(public.into_iter()) as Addrs)
        })
    }
}

/// Whether an address is one of the public network, and none of this machine, a private network or a cloud's own
/// services.
fn is_public(address: IpAddr) -> bool {
    let [high, low] = match address {
        IpAddr::V4(address) => return is_public_v4(address),
        // Other ways of writing an address of version 4.
        IpAddr::V6(address) => match address.segments() {
            [0, 0, 0, 0, 0, 0xffff, high, low]
            | [0x64, 0xff9b, 0, 0, 0, 0, high, low]
            | [0x2002, high, low, ..] => [high, low],
            // Below lie tunnels and tests, and two more ranges for examples.
            [0x2001, second, ..] => return second >= 0x200 && second != 0xdb8,
            [0x3fff, 0..=0xfff, ..] => return false,
            [first, ..] => return first & 0xe000 == 0x2000,
        },
    };
    is_public_v4(Ipv4Addr::from_bits(u32::from(high) << 16 | u32::from(low)))
}

const fn is_public_v4(address: Ipv4Addr) -> bool {
    !matches!(
        address.octets(),
        [0 | 10 | 127 | 224..=255, ..]
            | [100, 64..=127, ..]
            // Here one cloud has what others have at 169.254.169.254.
            | [168, 63, 129, 16]
            | [169, 254, ..]
            | [172, 16..=31, ..]
            | [192, 168, ..]
            | [192, 0, 0 | 2, _]
            | [192, 88, 99, _]
            | [198, 18 | 19, ..]
            | [198, 51, 100, _]
            | [203, 0, 113, _]
    )
}

#[cfg(test)]
mod tests;
