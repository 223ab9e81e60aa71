//! DNS resolution for HTTP tools. A host name may only resolve to public addresses, unless the operator allows more.

use std::error::Error;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anthill_text::network::NetworkRules;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Proxy, Url};

/// The error for a host name that resolves to a disallowed address.
#[derive(Debug)]
pub(super) struct PrivateAddressError(pub(super) String);

impl fmt::Display for PrivateAddressError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "`{}` resolves to a loopback or private address, which is allowed only if `hosts` and `url` name the \
             address itself, or the operator lists it in `network.private`",
            self.0
        )
    }
}

impl Error for PrivateAddressError {}

pub(super) struct SystemResolver;

impl Resolve for SystemResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found: Vec<SocketAddr> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            Ok(Box::new(found.into_iter()) as Addrs)
        })
    }
}

/// Timeout for the local DNS check of a host that is reached through a proxy. It is needed because, behind a
/// proxy, lookups of external names often get no response.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// A resolver that only returns addresses that the network rules allow.
pub(super) struct FilteringResolver(pub(super) Arc<dyn Resolve>, pub(super) NetworkRules);

impl Resolve for FilteringResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let names = Arc::clone(&self.0);
        let rules = self.1.clone();
        Box::pin(async move {
            let asked = name.as_str().to_owned();
            let is_admitted = |found: &SocketAddr| rules.admits(&asked, found.ip());
            let Some(Ok(proxy)) = rules.proxy.as_ref().filter(|_| !rules.is_listed(&asked)) else {
                let admitted: Vec<SocketAddr> = names.resolve(name).await?.filter(is_admitted).collect();
                return if admitted.is_empty() {
                    Err(PrivateAddressError(asked).into())
                } else {
                    Ok(Box::new(admitted.into_iter()) as Addrs)
                };
            };
            if asked != PROXY_PLACEHOLDER
                && let Ok(Ok(mut found)) = tokio::time::timeout(LOOKUP_TIMEOUT, names.resolve(name)).await
                && !found.all(|found| is_admitted(&found))
            {
                return Err(PrivateAddressError(asked).into());
            }
            names
                .resolve(
                    proxy
                        .host_str()
                        .unwrap_or_default()
                        .trim_matches(['[', ']'])
                        .parse()?,
                )
                .await
        })
    }
}

/// The placeholder host name for the proxy, used if a request's host is an IP address.
const PROXY_PLACEHOLDER: &str = "proxy.invalid";

/// Returns a proxy setting that makes the client check each request's host. The proxy's host name is replaced with the
/// request's, so the client looks that up in `FilteringResolver`, which checks it and returns the proxy's real address.
pub(super) fn checked_proxy(proxy: Url, rules: NetworkRules) -> Proxy {
    Proxy::custom(move |url| {
        let mut renamed = proxy.clone();
        // The name comes from a URL, so it is valid.
        let _ = renamed.set_host(url.domain().or(Some(PROXY_PLACEHOLDER)));
        (!rules.is_direct(url)).then_some(renamed)
    })
}
