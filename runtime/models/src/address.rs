//! Matches provider URLs against the address of the model server that an SDK worker's agent called.

use std::net::IpAddr;

use reqwest::Url;

/// Top-level domains that exist only on private networks.
const PRIVATE_DOMAINS: [&str; 7] = ["localhost", "local", "internal", "lan", "corp", "svc", "arpa"];

/// Names that agent frameworks use for local model servers.
const LOCAL_SERVERS: [&str; 6] = ["ollama", "llamacpp", "lmstudio", "vllm", "localai", "localhost"];

fn parse(address: &str) -> Option<Url> {
    Url::parse(&format!("any://{address}")).ok()
}

fn host_ip(url: &Url) -> Option<IpAddr> {
    url.host_str()?.trim_matches(['[', ']']).parse().ok()
}

/// Whether `address` refers to a local server. `address` is either `HOST[:PORT]` or `NAME.anthill.invalid`,
/// where `NAME` is what an agent framework calls the provider.
pub fn is_local(address: &str) -> bool {
    if let Some(name) = address.strip_suffix(".anthill.invalid") {
        return LOCAL_SERVERS
            .iter()
            .any(|server| name.replace('-', "").contains(server));
    }
    !address.is_empty() && parse(address).is_some_and(|url| !is_hosted(&url))
}

/// Whether `url` looks like a hosted provider's: a public domain name and a standard port.
pub(crate) fn is_hosted(url: &Url) -> bool {
    let domain = url.host_str().and_then(|host| host.rsplit_once('.'));
    host_ip(url).is_none()
        && matches!(url.port(), None | Some(443))
        && domain.is_some_and(|(_, top)| !PRIVATE_DOMAINS.contains(&top))
}

/// Whether `url` points at `address`. An address without a port matches any port, because older SDKs omit it.
pub(crate) fn matches(address: &str, url: &Url) -> bool {
    let is_loopback =
        |url: &Url| url.host_str() == Some("localhost") || host_ip(url).is_some_and(|ip| ip.is_loopback());
    parse(address).is_some_and(|own| {
        (own.host_str() == url.host_str() || is_loopback(&own) && is_loopback(url))
            && own
                .port()
                .is_none_or(|port| Some(port) == url.port_or_known_default())
    })
}

#[cfg(test)]
mod tests;
