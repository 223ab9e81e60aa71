//! Outbound network rules: the proxy, and the operator's exceptions to the rule that a host name must resolve to a
//! public address.

use std::net::IpAddr;

use ipnet::IpNet;
use url::{Host, Url};

use crate::page_url;

/// Cloud metadata services. No name may resolve to them, even within an allowed range.
const METADATA_RANGES: [&str; 7] = [
    "169.254.0.0/16",
    "fe80::/10",
    "100.100.100.200/32",
    "168.63.129.16/32",
    "192.0.0.192/32",
    "fd00:ec2::/32",
    "fd20:ce::254/128",
];

/// The rules for HTTP tools, MCP servers and webhooks. The default allows nothing private.
#[derive(Clone, Default)]
pub struct NetworkRules {
    /// Allowed names, in lower case. One that starts with a dot matches all of its subdomains.
    names: Vec<String>,
    ranges: Vec<IpNet>,
    /// The proxy, or why it cannot be used.
    pub proxy: Option<Result<Url, String>>,
}

impl NetworkRules {
    /// Allows a host name, its subdomains as in `*.corp.example`, an address or an address range.
    pub fn allow(&mut self, entry: &str) -> Result<(), String> {
        if let Some(range) = entry
            .parse()
            .ok()
            .or_else(|| Some(entry.parse::<IpAddr>().ok()?.into()))
        {
            self.ranges.push(range);
            return Ok(());
        }
        let below = entry.strip_prefix("*.").or_else(|| entry.strip_prefix('.'));
        match Host::parse(below.unwrap_or(entry).trim_end_matches('.')) {
            Ok(Host::Domain(name)) if !name.contains(['*', ',']) => {
                self.names.push(format!("{}{name}", below.map_or("", |_| ".")));
            }
            _ => {
                return Err(format!(
                    "`{entry}`: expected a name without a port, `*.DOMAIN`, or a range such as `10.0.0.0/8`"
                ));
            }
        }
        Ok(())
    }

    /// Whether the operator has listed a name.
    pub fn is_listed(&self, name: &str) -> bool {
        let name = name.trim_end_matches('.');
        self.names
            .iter()
            .any(|listed| name == listed || listed.starts_with('.') && name.ends_with(listed))
    }

    /// Whether `name` is allowed to resolve to `address`.
    pub fn admits(&self, name: &str, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let is_listed = self.is_listed(name) || self.ranges.iter().any(|range| range.contains(&address));
        page_url::is_public(address)
            || is_listed
                && !METADATA_RANGES
                    .into_iter()
                    .flat_map(str::parse::<IpNet>)
                    .any(|range| range.contains(&address))
    }

    /// Whether a URL is requested without the proxy.
    pub fn is_direct(&self, url: &Url) -> bool {
        match url.host() {
            Some(Host::Ipv4(address)) => !page_url::is_public(address.into()),
            Some(Host::Ipv6(address)) => !page_url::is_public(address.into()),
            _ => url.domain().is_some_and(|name| self.is_listed(name)),
        }
    }

    /// Like `page_url::rejection_reason`, but allows plain `http` for a listed name.
    pub fn rejection_reason(&self, url: &Url, hosts: &[String]) -> Option<String> {
        let Some(name) = url.domain().filter(|_| url.scheme() == "http") else {
            return page_url::rejection_reason(url, hosts);
        };
        if !self.is_listed(name) {
            return Some(format!(
                "invalid URL `http://{name}`: expected `https`, or a name that the operator lists in `network.private`"
            ));
        }
        let mut encrypted = url.clone();
        // Neither setter can fail for a URL with a host.
        let _ = encrypted
            .set_scheme("https")
            .and_then(|()| encrypted.set_port(url.port_or_known_default()));
        page_url::rejection_reason(&encrypted, hosts)
    }

    /// Returns the URL to request for a page that a model has named, or the reason why it must not be requested. Plain
    /// `http` becomes `https`, unless the operator has listed the host. A host name is checked when it is resolved.
    pub fn page_url(&self, mut url: Url) -> Result<Url, String> {
        if !["http", "https"].contains(&url.scheme()) {
            return Err("invalid URL: expected one that starts with `https://`".to_owned());
        }
        let address = match url.host() {
            Some(Host::Ipv4(address)) => Some(IpAddr::from(address)),
            Some(Host::Ipv6(address)) => Some(IpAddr::from(address)),
            _ => None,
        };
        if let Some(address) = address.filter(|address| !self.admits("", *address)) {
            return Err(format!(
                "`{address}` is not a public address, and the operator does not list it in `network.private`"
            ));
        }
        if !self.is_direct(&url) {
            // This cannot fail for an `http` or `https` URL.
            let _ = url.set_scheme("https");
        }
        url.set_fragment(None);
        self.endpoint_rejection_reason(&url).map_or(Ok(url), Err)
    }

    /// Like `Self::rejection_reason`, with the URL's own host and port as the only allowed host.
    pub fn endpoint_rejection_reason(&self, url: &Url) -> Option<String> {
        self.rejection_reason(
            url,
            &[format!(
                "{}:{}",
                url.host_str().unwrap_or_default(),
                url.port_or_known_default().unwrap_or_default()
            )],
        )
    }
}

#[cfg(test)]
mod tests;
