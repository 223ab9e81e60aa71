//! The `[models]` table of the configuration: providers, model options, prices and scripts.
//!
//! Every provider setting has a default that depends on the provider's kind and name, so the table may be empty.

mod extras;
mod price;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ModelName, is_provider_name};
use anthill_contracts::job::budget::{Millis, Usd};
use anthill_contracts::ports::model::ModelError;
use reqwest::Url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::processors;

pub use extras::ModelOptions;
pub(crate) use extras::RequestExtras;
pub use price::{LongContextPrice, PriceConfig};

/// The name of the compiled-in provider, which is not a language model.
pub(crate) const BUILTIN: &str = "builtin";
/// The name of the provider that plays back responses from a file.
pub(crate) const SCRIPTED: &str = "scripted";

/// The providers that exist without configuration.
const PRESETS: [(&str, ProviderKind); 3] = [
    ("anthropic", ProviderKind::Anthropic),
    ("gemini", ProviderKind::Openai),
    ("openai", ProviderKind::Responses),
];

const RETRIES_MAX_LIMIT: u32 = 20;
const CONCURRENCY_MAX_LIMIT: u32 = 1024;

/// Looks up an environment variable, such as an API key or a proxy URL.
pub type KeyResolver = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// Model providers and prices.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ModelsConfig {
    /// Providers by name, in addition to `builtin`, `scripted`, `anthropic`, `gemini` and `openai`, which always exist.
    /// The last three can be overridden here.
    pub providers: BTreeMap<String, ProviderConfig>,
    /// Options by model (`"PROVIDER/NAME"`).
    pub options: BTreeMap<String, ModelOptions>,
    /// Prices by model (`"PROVIDER/NAME"`), or for all models of a provider (`"PROVIDER/*"`). They override the built-in
    /// and imported tables. A job with a usd limit rejects a model that has no price. `builtin` and `scripted` are free.
    pub prices: BTreeMap<String, PriceConfig>,
    /// Script files by name, for models called `scripted/NAME`.
    pub scripts: BTreeMap<String, PathBuf>,
}

/// One provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProviderConfig {
    /// The provider's API protocol.
    pub kind: ProviderKind,
    /// The base URL of the API; it may have a query. Default: Anthropic's for the kind `anthropic`, Google's for the
    /// provider `gemini`, and otherwise `https://api.openai.com/v1`.
    #[serde(default)]
    pub base_url: Option<String>,
    /// Base URLs of further servers with the same models. Requests that share a long prefix go to the same one. Default: none.
    #[serde(default)]
    pub replicas: Vec<String>,
    /// The number of slots of each llama.cpp server (its `--parallel`). Requests that share a long prefix go to the same slot.
    /// Default: the server chooses.
    #[serde(default)]
    pub slots: Option<u32>,
    /// Name of the environment variable that contains the API key. Default: `ANTHROPIC_API_KEY`, `GEMINI_API_KEY` or
    /// `OPENAI_API_KEY` for the provider of that name, and no key for other providers. The empty string means no key.
    #[serde(default)]
    pub key_env: Option<String>,
    /// A program and its arguments that print a short-lived key, instead of `key_env`. It runs again before the key expires and
    /// after the provider rejects it. Default: none.
    #[serde(default)]
    pub key_command: Vec<String>,
    /// Name of the header that carries the key, such as `api-key`. Default: `x-api-key` for the kind `anthropic` without
    /// `key_command`, and otherwise `authorization`, which is sent as a bearer token.
    #[serde(default)]
    pub key_header: Option<String>,
    /// Fields merged into the body of every request. Default: none.
    #[serde(default)]
    pub body: Map<String, Value>,
    /// Headers added to every request. Default: none.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// Query parameters added to every request. Default: none.
    #[serde(default)]
    pub query: BTreeMap<String, String>,
    /// Features that clients of the model endpoint may use, such as `web_search` or `service_tier`, each with the
    /// dollars that a call is charged for it in addition to its tokens. Default: none.
    #[serde(default)]
    pub allow: BTreeMap<String, Usd>,
    /// Whether the model endpoint rejects top-level fields that anthill does not know, instead of passing them on.
    /// Default: false.
    #[serde(default)]
    pub refuse_unknown_fields: bool,
    /// Whether to request prompt caching for tool loops and maps. Default: true.
    #[serde(default = "yes")]
    pub prompt_caching: bool,
    /// Timeout for one model call, including all retries and the waits between them, but not time queued behind other
    /// requests. Default: `"10m"`.
    #[serde(default = "ten_minutes")]
    pub timeout: Millis,
    /// Timeout for establishing a connection, and for a run of `key_command`. Default: `"10s"`.
    #[serde(default = "ten_seconds")]
    pub connect_timeout: Millis,
    /// Timeout from sending the request to the first byte of the response. Default: `"5m"`.
    #[serde(default = "five_minutes")]
    pub first_byte_timeout: Millis,
    /// Timeout between chunks of a response; models may reason in silence. Default: `"5m"`.
    #[serde(default = "five_minutes")]
    pub idle_timeout: Millis,
    /// Maximum number of retries of a failed request. For a daemon's jobs, a request that the provider did not accept
    /// is retried until `timeout` expires, unless this is 0. Default: 4.
    #[serde(default = "four")]
    pub retries_max: u32,
    /// Upper bound of the random wait before the first retry; it doubles with each retry. Default: `"500ms"`.
    #[serde(default = "half_a_second")]
    pub retry_wait_first: Millis,
    /// Maximum wait before a retry, even if the provider asks for longer. Default: `"1m"`.
    #[serde(default = "one_minute")]
    pub retry_wait_max: Millis,
    /// Maximum number of concurrent requests. Default: 8.
    #[serde(default = "eight")]
    pub concurrency_max: u32,
    /// Whether to send the response schema, so that the provider enforces it. Turn it off for servers and models that
    /// reject it; the response is validated either way. Default: true.
    #[serde(default = "yes")]
    pub structured_output: bool,
    /// The proxy to use: `"env"` follows `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, except for this
    /// machine's own addresses; `"none"` connects directly; any other value is a proxy URL. Default: `"env"`.
    #[serde(default)]
    pub proxy: Option<String>,
    /// A PEM file of certificates to trust in addition to the system's, for a private certificate authority. Default:
    /// none.
    #[serde(default)]
    pub ca_file: Option<PathBuf>,
}

/// The protocol of a provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProviderKind {
    /// Anthropic Messages.
    Anthropic,
    /// `OpenAI` Chat Completions, which many other servers offer too. Switches to Responses for models that require it.
    Openai,
    /// `OpenAI` Responses.
    Responses,
}

impl ProviderKind {
    /// Returns the protocol's request path, relative to the base URL.
    pub(crate) const fn path(self) -> &'static str {
        match self {
            Self::Anthropic => "messages",
            Self::Openai => "chat/completions",
            Self::Responses => "responses",
        }
    }
}

impl ProviderConfig {
    /// Creates a configuration with default settings.
    pub fn new(kind: ProviderKind) -> Self {
        Self {
            kind,
            base_url: None,
            replicas: Vec::new(),
            slots: None,
            key_env: None,
            key_command: Vec::new(),
            key_header: None,
            body: Map::new(),
            headers: BTreeMap::new(),
            query: BTreeMap::new(),
            allow: BTreeMap::new(),
            refuse_unknown_fields: false,
            prompt_caching: yes(),
            timeout: ten_minutes(),
            connect_timeout: ten_seconds(),
            first_byte_timeout: five_minutes(),
            idle_timeout: five_minutes(),
            retries_max: four(),
            retry_wait_first: half_a_second(),
            retry_wait_max: one_minute(),
            concurrency_max: eight(),
            structured_output: yes(),
            proxy: None,
            ca_file: None,
        }
    }

    /// Returns the name of the environment variable that holds the API key, if the provider uses one.
    pub(crate) fn key_variable(&self, name: &str) -> Option<String> {
        let preset = match (name, self.kind) {
            ("anthropic", ProviderKind::Anthropic) => Some("ANTHROPIC_API_KEY"),
            ("openai", ProviderKind::Openai | ProviderKind::Responses) => Some("OPENAI_API_KEY"),
            ("gemini", ProviderKind::Openai) => Some("GEMINI_API_KEY"),
            _ => None,
        };
        let variable = self.key_env.as_deref().or(preset)?;
        (!variable.trim().is_empty() && self.key_command.is_empty()).then(|| variable.to_owned())
    }

    /// Reads the provider's key, if it needs one.
    pub(crate) fn key(&self, name: &str, keys: &KeyResolver) -> Result<Option<String>, ModelError> {
        let Some(variable) = self.key_variable(name) else {
            return Ok(None);
        };
        match keys(&variable).map(|key| key.trim().to_owned()) {
            Some(key) if !key.is_empty() => Ok(Some(key)),
            // With a custom base URL, `gemini` may be a gateway that needs no key.
            _ if name == "gemini" && self.key_env.is_none() && self.base_url.is_some() => Ok(None),
            _ => Err(ModelError::KeyMissing {
                provider: name.to_owned(),
                variable,
            }),
        }
    }

    /// Returns the body fields, headers and query parameters that the provider adds to every request.
    pub(crate) const fn extras(&self) -> RequestExtras<'_> {
        RequestExtras {
            body: &self.body,
            headers: &self.headers,
            query: &self.query,
        }
    }

    pub(crate) fn with_base_url(&self, base_url: &str) -> Self {
        Self {
            base_url: Some(base_url.to_owned()),
            ..self.clone()
        }
    }

    /// Returns the request URL for the configured protocol.
    pub(crate) fn endpoint(&self, name: &str) -> Result<Url, ConfigError> {
        self.url(name, self.kind.path())
    }

    /// Returns the URL of an operation, such as `embeddings`. The base URL may already end in a protocol's path, as it
    /// does in Azure's portal.
    pub(crate) fn url(&self, name: &str, operation: &str) -> Result<Url, ConfigError> {
        let base = match (&self.base_url, self.kind) {
            (Some(base), _) => base.as_str(),
            (None, ProviderKind::Anthropic) => "https://api.anthropic.com",
            (None, _) if name == "gemini" => "https://generativelanguage.googleapis.com/v1beta/openai",
            (None, _) => "https://api.openai.com/v1",
        };
        let bad = |detail: &str| ConfigError::BaseUrl {
            provider: name.to_owned(),
            detail: detail.to_owned(),
        };
        let mut url = Url::parse(base).map_err(|error| bad(&error.to_string()))?;
        if !matches!(url.scheme(), "http" | "https") || url.host_str().is_none() {
            return Err(bad("it must start with http:// or https:// and include a host"));
        }
        if !url.username().is_empty() || url.password().is_some() {
            return Err(bad(
                "it must not contain credentials; put the API key in the environment variable named by `key_env`",
            ));
        }
        if url.fragment().is_some() {
            return Err(bad("it must not contain `#`"));
        }
        let path = url.path().trim_end_matches('/');
        let mut ends = PRESETS.iter().map(|(_, kind)| format!("/{}", kind.path()));
        let path = ends.find_map(|end| path.strip_suffix(&end)).unwrap_or(path);
        let lacks_version =
            path.is_empty() || (self.kind == ProviderKind::Anthropic && !path.ends_with("/v1"));
        let path = format!("{path}{}/{operation}", if lacks_version { "/v1" } else { "" });
        url.set_path(&path);
        self.extras().add_query(&mut url);
        Ok(url)
    }

    fn check(&self, name: &str) -> Result<(), ConfigError> {
        self.endpoint(name)?;
        for replica in &self.replicas {
            self.with_base_url(replica)
                .endpoint(name)
                .map_err(|error| match error {
                    ConfigError::BaseUrl { detail, .. } => ConfigError::Entry {
                        table: format!("models.providers.{name}"),
                        detail: format!("invalid URL in `replicas`: {detail}"),
                    },
                    error => error,
                })?;
        }
        self.extras().check().map_err(|detail| ConfigError::Entry {
            table: format!("models.providers.{name}"),
            detail,
        })?;
        if self
            .key_env
            .as_deref()
            .is_some_and(|name| name.starts_with("sk-") || name.starts_with("AIza"))
        {
            return Err(ConfigError::Entry {
                table: format!("models.providers.{name}"),
                detail: "`key_env` holds a key; set it to the name of an environment variable that contains the key".to_owned(),
            });
        }
        if !self.key_command.is_empty() && self.key_env.as_deref().is_some_and(|name| !name.is_empty()) {
            return Err(ConfigError::Entry {
                table: format!("models.providers.{name}"),
                detail: "both `key_env` and `key_command` are set; remove one".to_owned(),
            });
        }
        let out_of_range = |key: &'static str, allowed: String| ConfigError::Range {
            provider: name.to_owned(),
            key,
            allowed,
        };
        let spans = [
            ("timeout", self.timeout),
            ("connect_timeout", self.connect_timeout),
            ("first_byte_timeout", self.first_byte_timeout),
            ("idle_timeout", self.idle_timeout),
        ];
        if let Some((key, _)) = spans
            .into_iter()
            .find(|(_, span)| span.duration() == Duration::ZERO)
        {
            return Err(out_of_range(key, "above 0".to_owned()));
        }
        if self
            .slots
            .is_some_and(|slots| !(1..=CONCURRENCY_MAX_LIMIT).contains(&slots))
        {
            return Err(out_of_range("slots", format!("1 to {CONCURRENCY_MAX_LIMIT}")));
        }
        if self.retries_max > RETRIES_MAX_LIMIT {
            return Err(out_of_range("retries_max", format!("0 to {RETRIES_MAX_LIMIT}")));
        }
        if !(1..=CONCURRENCY_MAX_LIMIT).contains(&self.concurrency_max) {
            return Err(out_of_range(
                "concurrency_max",
                format!("1 to {CONCURRENCY_MAX_LIMIT}"),
            ));
        }
        Ok(())
    }
}

impl ModelsConfig {
    /// Returns all remote providers by name, both preset and configured.
    pub fn all_providers(&self) -> BTreeMap<String, ProviderConfig> {
        let mut all =
            BTreeMap::from(PRESETS.map(|(name, kind)| (name.to_owned(), ProviderConfig::new(kind))));
        all.extend(self.providers.clone());
        all
    }

    /// Returns the name and concurrency limit of every remote provider and of the built-in one.
    pub fn concurrency(&self) -> impl Iterator<Item = (String, usize)> {
        let all = self.all_providers().into_iter();
        all.map(|(name, provider)| (name, provider.concurrency_max as usize))
            .chain([(BUILTIN.to_owned(), processors::concurrency_limit())])
    }

    /// Validates the providers, model options and prices.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        for (name, provider) in &self.providers {
            if name == BUILTIN || name == SCRIPTED {
                return Err(ConfigError::Reserved { name: name.clone() });
            }
            if !is_provider_name(name) {
                return Err(ConfigError::ProviderName { name: name.clone() });
            }
            provider.check(name)?;
        }
        let known = self.all_providers();
        for (model, options) in &self.options {
            options
                .check(model, &known)
                .map_err(|detail| ConfigError::Entry {
                    table: format!("models.options.\"{model}\""),
                    detail,
                })?;
        }
        for model in self.prices.keys() {
            let parsed: ModelName = model
                .parse()
                .map_err(|detail| ConfigError::PriceName { detail })?;
            let provider = parsed.provider();
            if provider != BUILTIN && provider != SCRIPTED && !known.contains_key(provider) {
                return Err(ConfigError::PriceProvider {
                    model: model.clone(),
                    known: known.into_keys().collect::<Vec<_>>().join(", "),
                });
            }
        }
        Ok(())
    }
}

/// An error applying the `[models]` table.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A configured provider has the name of a compiled-in one.
    #[error("the provider name `{name}` is taken by a built-in provider")]
    Reserved { name: String },
    /// A provider name that is not valid in a model name or in the scope of a hold.
    #[error("invalid provider name `{name}`: expected 1 to 63 letters, digits, `-`, `_` and `.`")]
    ProviderName { name: String },
    /// An invalid base URL.
    #[error("the base_url of the provider `{provider}` cannot be used: {detail}")]
    BaseUrl { provider: String, detail: String },
    /// A number or duration is out of range.
    #[error("{key} of the provider `{provider}` is out of range: expected {allowed}")]
    Range {
        provider: String,
        key: &'static str,
        allowed: String,
    },
    /// Invalid settings for a provider or a model.
    #[error("invalid `[{table}]`: {detail}")]
    Entry {
        table: String,
        /// The problem and how to fix it.
        detail: String,
    },
    /// A price is keyed by an invalid model name.
    #[error("invalid model name in a price: {detail}")]
    PriceName { detail: String },
    /// A price for a provider that does not exist.
    #[error("the price of `{model}` refers to an unknown provider; known: {known}")]
    PriceProvider {
        model: String,
        /// The known providers, separated by commas.
        known: String,
    },
    /// An invalid proxy. Its URL is omitted because it may contain a password.
    #[error("the proxy of the provider `{provider}`, set by {named_by}, cannot be used: {detail}")]
    Proxy {
        provider: String,
        /// The environment variable or configuration key that set the proxy.
        named_by: String,
        detail: String,
    },
    /// An unusable certificate file.
    #[error("the ca_file `{}` of the provider `{provider}` cannot be used: {detail}", path.display())]
    CaFile {
        provider: String,
        path: PathBuf,
        detail: String,
    },
    /// The HTTP client cannot be built.
    #[error("the HTTP client of the provider `{provider}` cannot be built: {detail}")]
    Client { provider: String, detail: String },
}

impl From<ConfigError> for UserError {
    fn from(error: ConfigError) -> Self {
        Self::new(&codes::CONFIG_INVALID, &error)
    }
}

const fn ten_minutes() -> Millis {
    Millis(600_000)
}

const fn five_minutes() -> Millis {
    Millis(300_000)
}

const fn one_minute() -> Millis {
    Millis(60_000)
}

const fn ten_seconds() -> Millis {
    Millis(10_000)
}

const fn half_a_second() -> Millis {
    Millis(500)
}

const fn four() -> u32 {
    4
}

const fn eight() -> u32 {
    8
}

const fn yes() -> bool {
    true
}

#[cfg(test)]
mod tests;
