//! `[network]`: private hosts and the proxy for HTTP tools, MCP servers and webhooks.

use anthill_contracts::secret::SecretRef;
use anthill_text::network::NetworkRules;
use anthill_tools::toolbox::WebSettings;
use reqwest::Url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Network access for HTTP tools, MCP servers and webhooks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkConfig {
    /// Private hosts that every tenant's bundles may reach by name: names, `*.DOMAIN`, or ranges such as `10.0.0.0/8`. Since 0.1.
    pub private: Vec<String>,
    /// The proxy for all other names, as `http://HOST:PORT` or `env:NAME`. Since 0.1.
    pub proxy: Option<String>,
}

impl NetworkConfig {
    /// Builds the network rules. An invalid entry allows nothing, and an invalid proxy makes each request fail.
    pub fn rules(&self) -> NetworkRules {
        let mut rules = NetworkRules::default();
        for entry in &self.private {
            let _ = rules.allow(entry);
        }
        rules.proxy = self
            .proxy
            .as_deref()
            .map(|proxy| match proxy.strip_prefix("env:") {
                Some(name) => parse_proxy(&super::key_from_environment(name).ok_or_else(|| {
                    format!("`network.proxy` needs the environment variable `{name}`: set it")
                })?),
                None => parse_proxy(proxy),
            });
        rules
    }

    pub(super) fn check(&self) -> Result<(), String> {
        for entry in &self.private {
            NetworkRules::default()
                .allow(entry)
                .map_err(|why| format!("invalid `network.private` entry {why}"))?;
        }
        // Skip `env:` proxies: a command that only talks to the daemon may not have the variable.
        self.proxy
            .iter()
            .filter(|proxy| !proxy.starts_with("env:"))
            .try_for_each(|proxy| parse_proxy(proxy).map(drop))
    }
}

/// Reads the settings of the web tools from the environment.
pub fn web_settings() -> WebSettings {
    const KEY: &str = "ANTHILL_SEARCH_KEY";
    let read = super::key_from_environment;
    let key = read(KEY).map(|_| {
        (
            "x-subscription-token".to_owned(),
            SecretRef::Variable(KEY.to_owned()),
        )
    });
    WebSettings {
        is_on: read("ANTHILL_WEB").is_some_and(|value| ["1", "on", "true"].contains(&value.as_str())),
        search_url: read("ANTHILL_SEARCH_URL"),
        search_headers: key.into_iter().collect(),
    }
}

/// Parses a proxy URL. The error omits `text`, which may contain a password.
fn parse_proxy(text: &str) -> Result<Url, String> {
    let scheme = if text.contains("://") { "" } else { "http://" };
    Url::parse(&format!("{scheme}{text}"))
        .ok()
        .filter(|url| url.scheme() == "http")
        .ok_or_else(|| "invalid `network.proxy`: expected `http://HOST:PORT` or `env:NAME`".to_owned())
}
