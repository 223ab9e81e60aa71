//! A provider's API key as an HTTP header.

use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};

use super::redact::KeyRedactor;
use crate::config::{ProviderConfig, ProviderKind};

/// An API key that is ready to send.
pub(crate) struct Key {
    /// The header that carries the key. Empty for a provider without a key.
    pub(crate) headers: HeaderMap,
    /// Removes the key from the provider's messages.
    pub(crate) redactor: KeyRedactor,
}

impl Key {
    pub(super) fn new(config: &ProviderConfig, key: Option<String>) -> Result<Self, &'static str> {
        let redactor = KeyRedactor::new(key.as_deref());
        let name = match (&config.key_header, config.kind) {
            (Some(name), _) => name
                .parse()
                .map_err(|_| "`key_header` is not a valid header name")?,
            (None, ProviderKind::Anthropic) if config.key_command.is_empty() => {
                HeaderName::from_static("x-api-key")
            }
            (None, _) => AUTHORIZATION,
        };
        let mut headers = HeaderMap::new();
        if let Some(key) = key {
            let text = if name == AUTHORIZATION {
                format!("Bearer {key}")
            } else {
                key
            };
            let mut value = HeaderValue::from_str(&text)
                .map_err(|_| "the API key contains characters that are invalid in an HTTP header")?;
            value.set_sensitive(true);
            headers.insert(name, value);
        }
        Ok(Self { headers, redactor })
    }
}
