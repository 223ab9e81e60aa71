//! A provider's API key, which is read again on a reload and after the provider has rejected it.

use std::sync::{Arc, Mutex, PoisonError};

use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};

use super::redact::Redactor;
use crate::config::{ConfigError, KeyResolver, ProviderConfig, ProviderKind};

/// The source and the current value of a provider's key.
pub(crate) struct Credentials {
    provider: String,
    config: ProviderConfig,
    keys: KeyResolver,
    current: Mutex<Arc<Key>>,
}

/// One value of a key.
pub(crate) struct Key {
    /// The header that carries it; empty for a provider without a key.
    pub(crate) headers: HeaderMap,
    /// Removes it from what the provider writes.
    pub(crate) redactor: Redactor,
}

impl Credentials {
    /// The credentials of a provider whose key is `key` for now.
    pub(crate) fn new(
        provider: &str,
        config: &ProviderConfig,
        key: Option<String>,
        keys: &KeyResolver,
    ) -> Result<Self, ConfigError> {
        let key = Key::new(config, key).map_err(|detail| ConfigError::Client {
            provider: provider.to_owned(),
            detail: detail.to_owned(),
        })?;
        Ok(Self {
            provider: provider.to_owned(),
            config: config.clone(),
            keys: Arc::clone(keys),
            current: Mutex::new(Arc::new(key)),
        })
    }

    /// Returns the current key.
    pub(crate) fn current(&self) -> Arc<Key> {
        Arc::clone(&self.current.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reads the key again, which may read a file. A key that is missing or unusable leaves the old one in place: its file may be
    /// half written.
    pub(crate) fn renew(&self) {
        let read = self.config.key(&self.provider, &self.keys).ok().flatten();
        if let Some(Ok(key)) = read.map(|key| Key::new(&self.config, Some(key))) {
            *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(key);
        }
    }
}

impl Key {
    fn new(config: &ProviderConfig, key: Option<String>) -> Result<Self, &'static str> {
        let redactor = Redactor::new(key.as_deref());
        let name = match (&config.key_header, config.kind) {
            (Some(name), _) => name
                .parse()
                .map_err(|_| "`key_header` is not a valid header name")?,
            (None, ProviderKind::Anthropic) => HeaderName::from_static("x-api-key"),
            (None, ProviderKind::Openai | ProviderKind::Responses) => AUTHORIZATION,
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
