//! Checks the target of a proxied request against the host list and connects to it. The rules are the same as for HTTP
//! tools.

use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use anthill_text::network::NetworkRules;
use hyper::service::Service as _;
use hyper::{Method, StatusCode, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use url::{Host, Url};

/// The connect timeout for one address, after which the next one is tried.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(10);

/// The DNS timeout for checking a name that the upstream proxy will resolve.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// An error response from the proxy itself.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ProxyRejection {
    pub(super) status: StatusCode,
    pub(super) message: String,
}

impl ProxyRejection {
    pub(super) fn unreachable(url: &Url, cause: &dyn Display) -> Self {
        Self {
            status: StatusCode::BAD_GATEWAY,
            message: format!("no response from `{}`: {cause}", host_list_entry(url)),
        }
    }

    const fn forbidden(message: String) -> Self {
        Self {
            status: StatusCode::FORBIDDEN,
            message,
        }
    }
}

/// Returns the origin of a request if the host list allows it. A tunnel counts as `https`.
pub(super) fn allowed_origin(
    method: &Method,
    uri: &Uri,
    hosts: &[String],
    rules: &NetworkRules,
) -> Result<Url, ProxyRejection> {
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
    let url = url.ok_or_else(|| ProxyRejection {
        status: StatusCode::BAD_REQUEST,
        message: "invalid proxy request: expected `CONNECT HOST:PORT` or an absolute `http` URL, without credentials"
            .to_owned(),
    })?;
    if rules.rejection_reason(&url, hosts).is_none() {
        return Ok(url);
    }
    Err(ProxyRejection::forbidden(match (url.scheme(), url.domain()) {
        ("http", Some(name)) if !rules.is_listed(name) => format!(
            "plain HTTP to `{name}` is not allowed: use `https`, or add its IP address and port to `may.network` and use those"
        ),
        _ => format!(
            "host not allowed: add `{}` to `may.network`",
            host_list_entry(&url)
        ),
    }))
}

/// Connects to an allowed origin. A name is resolved only once, so that the addresses used are the ones that were
/// checked.
pub(super) async fn connect(url: &Url, rules: &NetworkRules) -> Result<TcpStream, ProxyRejection> {
    let port = url.port_or_known_default().unwrap_or_default();
    if let Some(proxy) = rules.proxy.as_ref().filter(|_| !rules.is_direct(url)) {
        // Behind a proxy, public names often do not resolve, so a failed lookup is ignored.
        if let Some(name) = url.domain()
            && let Ok(Ok(found)) = timeout(LOOKUP_TIMEOUT, lookup_host((name, port))).await
        {
            for address in found {
                allowed_addresses(name, [address].into_iter(), rules)?;
            }
        }
        let proxy = proxy
            .as_ref()
            .map_err(|problem| ProxyRejection::unreachable(url, problem))?;
        return connect_via_proxy(proxy, url)
            .await
            .map_err(|error| ProxyRejection::unreachable(url, &format!("`network.proxy`: {error}")));
    }
    let addresses = match url.host() {
        Some(Host::Ipv4(address)) => vec![(address, port).into()],
        Some(Host::Ipv6(address)) => vec![(address, port).into()],
        _ => {
            let name = url.domain().unwrap_or_default();
            let found = lookup_host((name, port)).await;
            allowed_addresses(
                name,
                found.map_err(|error| ProxyRejection::unreachable(url, &error))?,
                rules,
            )?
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
    Err(ProxyRejection::unreachable(url, &cause))
}

/// Opens a tunnel through the upstream proxy in `network.proxy`.
async fn connect_via_proxy(
    proxy: &Url,
    url: &Url,
) -> Result<TcpStream, Box<dyn std::error::Error + Send + Sync>> {
    let port = url.port_or_known_default().unwrap_or_default();
    let target: Uri = format!("https://{}:{port}", url.host_str().unwrap_or_default()).parse()?;
    let proxy = Matcher::builder()
        .all(proxy.as_str())
        .build_strict()?
        .intercept(&target)
        .ok_or("invalid URL")?;
    let mut tunnel = Tunnel::new(proxy.uri().clone(), HttpConnector::new());
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    Ok(TowerToHyperService::new(tunnel).call(target).await?.into_inner())
}

/// Returns the addresses of `name` that are public or that the operator allows. Fails if there are none.
pub(super) fn allowed_addresses(
    name: &str,
    found: impl Iterator<Item = SocketAddr>,
    rules: &NetworkRules,
) -> Result<Vec<SocketAddr>, ProxyRejection> {
    let public: Vec<SocketAddr> = found.filter(|found| rules.admits(name, found.ip())).collect();
    if public.is_empty() {
        return Err(ProxyRejection::forbidden(format!(
            "`{name}` resolves to a loopback or private address: add the address itself to `may.network`, and use it in the URL, or list the name in `network.private`"
        )));
    }
    Ok(public)
}

/// Returns the host list entry that would allow this origin.
fn host_list_entry(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    match (url.scheme(), url.port_or_known_default().unwrap_or_default()) {
        ("https", 443) => host.to_owned(),
        (_, port) => format!("{host}:{port}"),
    }
}
