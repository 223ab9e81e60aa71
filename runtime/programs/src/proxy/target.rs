//! The target of a proxied request: whether the host list allows it, and the connection to it. The rules are those of HTTP tools.

use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use anthill_text::page_url;
use hyper::{Method, StatusCode, Uri};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use url::{Host, Url};

/// The longest wait for one address before the next one is tried.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(10);

/// An error response of the proxy itself.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    pub(super) message: String,
}

impl Refusal {
    pub(super) fn unreachable(url: &Url, cause: &dyn Display) -> Self {
        Self {
            status: StatusCode::BAD_GATEWAY,
            message: format!("no response from `{}`: {cause}", entry(url)),
        }
    }

    const fn forbidden(message: String) -> Self {
        Self {
            status: StatusCode::FORBIDDEN,
            message,
        }
    }
}

/// Returns the origin of a request if the list allows it. A tunnel counts as `https`.
pub(super) fn allowed(method: &Method, uri: &Uri, hosts: &[String]) -> Result<Url, Refusal> {
    let scheme = match (method == Method::CONNECT, uri.scheme_str()) {
        (true, None) => Some("https"),
        (false, Some("http")) => Some("http"),
        _ => None,
    };
    let authority = uri
        .authority()
        .filter(|authority| !authority.as_str().contains('@'));
    let url = scheme
        .zip(authority)
        .and_then(|(scheme, authority)| Url::parse(&format!("{scheme}://{authority}/")).ok());
    let url = url.ok_or_else(|| Refusal {
        status: StatusCode::BAD_REQUEST,
        message: "invalid proxy request: expected `CONNECT HOST:PORT` or an absolute `http` URL, without credentials"
            .to_owned(),
    })?;
    if page_url::refusal(&url, hosts).is_none() {
        return Ok(url);
    }
    Err(Refusal::forbidden(match (url.scheme(), url.domain()) {
        ("http", Some(name)) => format!(
            "plain HTTP to `{name}` is not allowed: use `https`, or add its IP address and port to `may.network` and use those"
        ),
        _ => format!("host not allowed: add `{}` to `may.network`", entry(&url)),
    }))
}

/// Connects to an allowed origin. A name is resolved once, so that the checked addresses are the ones that are used.
pub(super) async fn connect(url: &Url) -> Result<TcpStream, Refusal> {
    let port = url.port_or_known_default().unwrap_or_default();
    let addresses = match url.host() {
        Some(Host::Ipv4(address)) => vec![(address, port).into()],
        Some(Host::Ipv6(address)) => vec![(address, port).into()],
        _ => {
            let name = url.domain().unwrap_or_default();
            let found = lookup_host((name, port)).await;
            public(name, found.map_err(|error| Refusal::unreachable(url, &error))?)?
        }
    };
    let mut cause = String::new();
    for address in addresses {
        cause = match timeout(ADDRESS_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(server)) => return Ok(server),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out".to_owned(),
        };
    }
    Err(Refusal::unreachable(url, &cause))
}

/// Keeps the public addresses of a name.
pub(super) fn public(
    name: &str,
    found: impl Iterator<Item = SocketAddr>,
) -> Result<Vec<SocketAddr>, Refusal> {
    let public: Vec<SocketAddr> = found.filter(|found| page_url::is_public(found.ip())).collect();
    if public.is_empty() {
        return Err(Refusal::forbidden(format!(
            "`{name}` resolves to a loopback or private address: add the address itself to `may.network`, and use it in the URL"
        )));
    }
    Ok(public)
}

/// The entry of a host list that allows this origin.
fn entry(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    match (url.scheme(), url.port_or_known_default().unwrap_or_default()) {
        ("https", 443) => host.to_owned(),
        (_, port) => format!("{host}:{port}"),
    }
}
