//! Network routes to providers: direct or through a proxy, and the certificates to trust.
//!
//! A provider has one address, so its route is fixed when its client is built. `NO_PROXY` follows the rules of
//! `hyper-util`, which match curl and most other programs. This module does not read the environment: variables come
//! from the same closure as keys.
//!
//! A proxy from the environment is never used for a loopback address. It is meant for outbound traffic and could not
//! reach a model on this machine. A proxy in a provider's configuration is used for any address.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use hyper_util::client::proxy::matcher::Matcher;
use reqwest::{Client, ClientBuilder, Proxy, Url};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::config::{ConfigError, KeyResolver, ProviderConfig};
use crate::tls::{Roots, client_tls};

/// The `proxy` value that selects the proxy from the environment.
const FROM_ENVIRONMENT: &str = "env";
/// The `proxy` value that disables proxies, regardless of the environment.
const NONE: &str = "none";
const CA_FILE_BYTES_MAX: u64 = 1024 * 1024;
/// The supported proxy URL schemes.
const SCHEMES: [&str; 6] = ["http", "https", "socks4", "socks4a", "socks5", "socks5h"];

/// The route to a provider, for display. It contains no usernames or passwords.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The provider's host, with its port unless that is the default.
    pub host: String,
    pub proxy: Option<RouteProxy>,
    /// The file of additional trusted certificates.
    pub ca_file: Option<PathBuf>,
}

/// A proxy and the setting that selected it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteProxy {
    /// Scheme, host and port.
    pub address: String,
    /// The environment variable or configuration key that set the proxy.
    pub named_by: String,
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.proxy {
            None => write!(f, "{} directly", self.host)?,
            Some(proxy) => write!(
                f,
                "{} through the proxy {} ({})",
                self.host, proxy.address, proxy.named_by
            )?,
        }
        match &self.ca_file {
            Some(path) => write!(f, ", also trusting the certificates in {}", path.display()),
            None => Ok(()),
        }
    }
}

/// A route with the proxy and certificates that a client needs to use it.
#[derive(Clone)]
pub(crate) struct ResolvedRoute {
    pub(crate) route: Route,
    proxy: Option<Proxy>,
    certificates: Vec<CertificateDer<'static>>,
    /// Whether the route is plain HTTP without a proxy, and so needs no TLS.
    is_plain: bool,
}

impl ResolvedRoute {
    /// Resolves the proxy and certificates for a provider's URL.
    pub(crate) fn resolve(
        name: &str,
        config: &ProviderConfig,
        url: &Url,
        variables: &KeyResolver,
    ) -> Result<Self, ConfigError> {
        let found = match config.proxy.as_deref().map_or(FROM_ENVIRONMENT, str::trim) {
            NONE => None,
            FROM_ENVIRONMENT | "" => proxy_from_env(name, url, variables)?,
            proxy => Some(parse_proxy(name, proxy, "proxy")?),
        };
        let certificates = match &config.ca_file {
            Some(path) => read_certificates(name, path)?,
            None => Vec::new(),
        };
        let (proxy, shown) = found.map_or((None, None), |(proxy, shown)| (Some(proxy), Some(shown)));
        Ok(Self {
            is_plain: url.scheme() == "http" && proxy.is_none(),
            route: Route {
                host: host_and_port(url),
                proxy: shown,
                ca_file: config.ca_file.clone(),
            },
            proxy,
            certificates,
        })
    }

    /// Builds a client that uses only this route.
    pub(crate) fn build_client(self, name: &str, builder: ClientBuilder) -> Result<Client, ConfigError> {
        let failed = |error: &dyn fmt::Display| ConfigError::Client {
            provider: name.to_owned(),
            detail: error.to_string(),
        };
        let roots = if self.is_plain {
            Roots::Only(self.certificates)
        } else {
            Roots::SystemAnd(self.certificates)
        };
        let tls = client_tls(roots).map_err(|error| failed(&error))?;
        // `no_proxy` also stops the client from reading the environment itself.
        let builder = builder.no_proxy().tls_backend_preconfigured(tls);
        let builder = match self.proxy {
            Some(proxy) => builder.proxy(proxy),
            None => builder,
        };
        builder.build().map_err(|error| failed(&error))
    }
}

type ParsedProxy = (Proxy, RouteProxy);

fn proxy_from_env(
    name: &str,
    url: &Url,
    variables: &KeyResolver,
) -> Result<Option<ParsedProxy>, ConfigError> {
    if is_loopback(url) {
        return Ok(None);
    }
    let of_scheme = if url.scheme() == "https" {
        "HTTPS_PROXY"
    } else {
        "HTTP_PROXY"
    };
    let Some((variable, value)) =
        lookup_variable(of_scheme, variables).or_else(|| lookup_variable("ALL_PROXY", variables))
    else {
        return Ok(None);
    };
    let exceptions = variable_value("NO_PROXY", variables);
    let named = parse_proxy(name, &value, &variable)?;
    // The matcher treats `*` as a host name pattern, which does not match IP addresses.
    if exceptions.split(',').any(|exception| exception.trim() == "*") {
        return Ok(None);
    }
    // Use the matcher only for the `NO_PROXY` exceptions, because it ignores a proxy whose scheme it does not
    // know.
    let matcher = Matcher::builder()
        .all("http://proxy.invalid")
        .no(exceptions)
        .build_lossy();
    let is_asked = url
        .as_str()
        .parse::<http::Uri>()
        .is_ok_and(|uri| matcher.intercept(&uri).is_some());
    Ok(is_asked.then_some(named))
}

/// Returns the name and value of the variable, trying lowercase before uppercase. An empty variable counts as unset.
fn lookup_variable(upper: &str, variables: &KeyResolver) -> Option<(String, String)> {
    [upper.to_lowercase(), upper.to_owned()]
        .into_iter()
        .find_map(|spelling| {
            let value = variables(&spelling)?.trim().to_owned();
            (!value.is_empty()).then_some((spelling, value))
        })
}

fn variable_value(upper: &str, variables: &KeyResolver) -> String {
    lookup_variable(upper, variables).map_or_else(String::new, |(_, value)| value)
}

/// Parses a proxy URL. A bare `HOST:PORT` means an HTTP proxy. Errors omit the URL, which may contain a password.
fn parse_proxy(name: &str, text: &str, named_by: &str) -> Result<ParsedProxy, ConfigError> {
    let bad = |detail: &str| ConfigError::Proxy {
        provider: name.to_owned(),
        named_by: named_by.to_owned(),
        detail: detail.to_owned(),
    };
    let whole = if text.contains("://") {
        text.to_owned()
    } else {
        format!("http://{text}")
    };
    let url = Url::parse(&whole).map_err(|error| bad(&error.to_string()))?;
    if !SCHEMES.contains(&url.scheme()) || url.host_str().is_none_or(str::is_empty) {
        return Err(bad(
            "expected \"env\", \"none\" or a URL such as http://HOST:PORT",
        ));
    }
    let proxy = Proxy::all(url.clone()).map_err(|_| bad("invalid proxy URL"))?;
    let address = format!("{}://{}", url.scheme(), host_and_port(&url));
    Ok((
        proxy,
        RouteProxy {
            address,
            named_by: named_by.to_owned(),
        },
    ))
}

fn host_and_port(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port()
        .map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_end_matches('.');
    let address = host
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse::<IpAddr>();
    match address {
        Ok(address) => address.is_loopback(),
        Err(_) => host == "localhost" || host.ends_with(".localhost"),
    }
}

fn read_certificates(name: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    let bad = |detail: String| ConfigError::CaFile {
        provider: name.to_owned(),
        path: path.to_owned(),
        detail,
    };
    let length = std::fs::metadata(path)
        .map_err(|error| bad(error.to_string()))?
        .len();
    if length > CA_FILE_BYTES_MAX {
        return Err(bad(format!("it is larger than {CA_FILE_BYTES_MAX} bytes")));
    }
    let bytes = std::fs::read(path).map_err(|error| bad(error.to_string()))?;
    let all = CertificateDer::pem_slice_iter(&bytes)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|_| bad("invalid certificates: expected a PEM file".to_owned()))?;
    if all.is_empty() {
        return Err(bad("it contains no PEM certificate".to_owned()));
    }
    Ok(all)
}

#[cfg(test)]
mod tests;
