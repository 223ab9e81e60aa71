//! The address rules for servers.

use anthill_text::network::NetworkRules;
use reqwest::Url;

/// Checks a URL against the rules for HTTP tools. Over plain HTTP, `localhost` is treated as `127.0.0.1`.
pub(super) fn parse_endpoint(text: &str, rules: &NetworkRules) -> Result<Url, String> {
    let mut url = Url::parse(text).map_err(|error| format!("has an invalid `url`: {error}"))?;
    if url.scheme() == "http" && url.host_str() == Some("localhost") {
        let _ = url.set_host(Some("127.0.0.1"));
    }
    let refusal = rules.endpoint_rejection_reason(&url);
    refusal.map_or(Ok(url), |refusal| Err(format!("cannot be used: {refusal}")))
}

#[cfg(test)]
mod tests;
