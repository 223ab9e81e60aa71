//! Sends rmcp's requests to an authorization server. The MCP server chooses their URLs, so the address rules of tools
//! apply.

use std::net::IpAddr;
use std::time::Duration;

use anthill_text::network::NetworkRules;
use reqwest::Url;
use rmcp::transport::auth::{OAuthHttpClient, OAuthHttpClientFuture, OAuthHttpRequest};

use crate::client::ClientDependencies;
use crate::client::address::parse_endpoint;

const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

/// Sends the requests that concern one MCP server.
pub(super) struct OAuthRequests {
    client: reqwest::Client,
    rules: NetworkRules,
    server: Url,
}

impl OAuthRequests {
    pub(super) fn new(ports: &ClientDependencies, server: &Url) -> Result<Self, String> {
        Ok(Self {
            client: (ports.http)(&ports.network, None)?,
            rules: ports.network.clone(),
            server: parse_endpoint(server.as_str(), &ports.network)?,
        })
    }
}

impl OAuthHttpClient for OAuthRequests {
    fn execute(&self, asked: OAuthHttpRequest) -> OAuthHttpClientFuture<'_> {
        Box::pin(async move {
            let mut request = reqwest::Request::try_from(asked.request)?;
            *request.url_mut() = check_url(request.url().as_str(), &self.server, &self.rules)?;
            *request.timeout_mut() = Some(Duration::from_secs(super::RENEWAL_SECONDS));
            let is_post = request.method() == "POST";
            let mut response = self.client.execute(request).await?;
            let mut whole = axum::http::Response::new(Vec::new());
            *whole.status_mut() = response.status();
            whole.headers_mut().clone_from(response.headers());
            while let Some(chunk) = response.chunk().await? {
                whole.body_mut().extend(chunk);
                if whole.body().len() > RESPONSE_BYTES_MAX {
                    return Err(format!("the response exceeds {RESPONSE_BYTES_MAX} bytes").into());
                }
            }
            if is_post {
                normalize(&mut whole);
            }
            Ok(whole)
        })
    }
}

/// Repairs nonstandard responses: an `expires_in` that is a string, as Entra sends it, and an error response
/// without a JSON body.
fn normalize(response: &mut axum::http::Response<Vec<u8>>) {
    let mut body: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
    if let Some(Ok(seconds)) = body["expires_in"].as_str().map(str::parse::<u64>) {
        body["expires_in"] = seconds.into();
    } else if response.status() == 401 && !body["error"].is_string() {
        body = serde_json::json!({ "error": "invalid_client" });
    } else if response.status().is_server_error() && body.is_null() {
        body = serde_json::json!({ "error": response.status().to_string() });
    } else {
        return;
    }
    *response.body_mut() = body.to_string().into_bytes();
}

/// Checks a URL that a server supplied. If its host is an IP address other than the MCP server's, the URL must
/// use HTTPS, and the address must be public or in `network.private`.
fn check_url(text: &str, server: &Url, rules: &NetworkRules) -> Result<Url, String> {
    let url = parse_endpoint(text, rules).map_err(|problem| format!("the authorization server {problem}"))?;
    match url
        .host_str()
        .unwrap_or_default()
        .trim_matches(['[', ']'])
        .parse::<IpAddr>()
    {
        Ok(address)
            if url.host() != server.host() && (url.scheme() != "https" || !rules.admits("", address)) =>
        {
            Err(format!(
                "the authorization server at `{address}` needs HTTPS and a public address, or one in `network.private`"
            ))
        }
        _ => Ok(url),
    }
}

#[cfg(test)]
mod tests;
