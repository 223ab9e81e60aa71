//! Per-model options, and the body fields, headers and query parameters that a provider or model adds to requests.

use std::collections::BTreeMap;

use anthill_contracts::id::ModelName;
use reqwest::Url;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::ProviderConfig;

/// Body fields that cannot be overridden, because budgets and the conversation depend on them.
const RESERVED_FIELDS: [&str; 12] = [
    "model",
    "messages",
    "input",
    "system",
    "instructions",
    "tools",
    "stream",
    "n",
    "previous_response_id",
    "max_tokens",
    "max_completion_tokens",
    "max_output_tokens",
];

/// Headers that frame the request or carry the key.
const RESERVED_HEADERS: [&str; 6] = [
    "host",
    "content-length",
    "transfer-encoding",
    "authorization",
    "x-api-key",
    "api-key",
];

/// Options of one model.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ModelOptions {
    /// The model that takes new tasks while this one is unavailable, as `PROVIDER/NAME`. Default: none.
    pub fallback: Option<ModelName>,
    /// Size of the context window in tokens; the output limit is lowered to fit. Default: from the price table.
    pub context_tokens: Option<u32>,
    /// The largest output limit that the model accepts, in tokens. Default: from the price table.
    pub output_tokens_max: Option<u32>,
    /// Whether the model reads images. Default: from the price table, and otherwise no.
    pub vision: Option<bool>,
    /// Fields merged into the body of every request, overriding the provider's. Default: none.
    pub body: Map<String, Value>,
    /// Headers added to every request, overriding the provider's. Default: none.
    pub headers: BTreeMap<String, String>,
    /// Query parameters added to every request, overriding the provider's. Default: none.
    pub query: BTreeMap<String, String>,
}

impl ModelOptions {
    /// Returns the body fields, headers and query parameters that the model adds to every request.
    pub(crate) const fn extras(&self) -> RequestExtras<'_> {
        RequestExtras {
            body: &self.body,
            headers: &self.headers,
            query: &self.query,
        }
    }

    /// Validates these options for the model named `model`.
    pub(super) fn check(
        &self,
        model: &str,
        providers: &BTreeMap<String, ProviderConfig>,
    ) -> Result<(), String> {
        let model: ModelName = model.parse()?;
        if model.name() == "*" {
            return Err(
                "options belong to one model; set `body`, `headers` and `query` on the provider".to_owned(),
            );
        }
        let mut named = [&model].into_iter().chain(&self.fallback);
        if let Some(unknown) = named.find(|model| !providers.contains_key(model.provider())) {
            let known = providers
                .keys()
                .map(String::as_str)
                .collect::<Vec<_>>()
                .join(", ");
            return Err(format!("`{unknown}` has an unknown provider; known: {known}"));
        }
        if self.fallback.as_ref() == Some(&model) {
            return Err("a model cannot be its own `fallback`; name another one".to_owned());
        }
        if self.context_tokens == Some(0) || self.output_tokens_max == Some(0) {
            return Err("`context_tokens` and `output_tokens_max` must be above 0".to_owned());
        }
        self.extras().check()
    }
}

#[derive(Clone, Copy)]
pub(crate) struct RequestExtras<'a> {
    pub(super) body: &'a Map<String, Value>,
    pub(super) headers: &'a BTreeMap<String, String>,
    pub(super) query: &'a BTreeMap<String, String>,
}

impl RequestExtras<'_> {
    pub(super) fn check(self) -> Result<(), String> {
        if let Some(field) = RESERVED_FIELDS
            .iter()
            .find(|field| self.body.contains_key(**field))
        {
            let remedy = if field.starts_with("max_") {
                "set `work.answer_tokens_max` in the job"
            } else {
                "remove it"
            };
            return Err(format!(
                "`body` cannot set `{field}`, which anthill manages; {remedy}"
            ));
        }
        for (name, value) in self.headers {
            if RESERVED_HEADERS.contains(&name.to_ascii_lowercase().as_str()) {
                return Err(format!(
                    "`headers` cannot set `{name}`; remove it (keys use `key_env` and `key_header`)"
                ));
            }
            if parse_header(name, value).is_none() {
                return Err(format!(
                    "the name or value of the header `{name}` is not valid in HTTP"
                ));
            }
        }
        Ok(())
    }

    /// Merges the fields into a request body.
    pub(crate) fn add_body(self, body: &mut Value) {
        for (name, value) in self.body {
            merge(&mut body[name], value);
        }
    }

    /// Sets the headers. Their values may be secrets.
    pub(crate) fn add_headers(self, headers: &mut HeaderMap) {
        for (name, mut value) in self
            .headers
            .iter()
            .filter_map(|(name, value)| parse_header(name, value))
        {
            value.set_sensitive(true);
            headers.insert(name, value);
        }
    }

    /// Sets the query parameters, replacing any with the same name.
    pub(crate) fn add_query(self, url: &mut Url) {
        if self.query.is_empty() {
            return;
        }
        let others = url.query_pairs().into_owned();
        let others: Vec<_> = others
            .filter(|(name, _)| !self.query.contains_key(name))
            .collect();
        url.query_pairs_mut()
            .clear()
            .extend_pairs(others)
            .extend_pairs(self.query);
    }
}

fn parse_header(name: &str, value: &str) -> Option<(HeaderName, HeaderValue)> {
    name.parse().ok().zip(value.parse().ok())
}

/// Merges tables recursively; any other value replaces the old one.
fn merge(target: &mut Value, value: &Value) {
    match (target, value) {
        (Value::Object(target), Value::Object(fields)) => {
            for (name, value) in fields {
                merge(target.entry(name).or_insert(Value::Null), value);
            }
        }
        (target, value) => target.clone_from(value),
    }
}
