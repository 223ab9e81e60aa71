//! A provider's API key, from an environment variable or a command. It is reread on a reload and after the provider
//! rejects it.

use std::sync::{Arc, Mutex, PoisonError};

use anthill_contracts::ports::clock::Clock;

use super::failure::{AttemptFailure, FailureKind};
use super::key::Key;
use super::key_command::KeyCommand;
use crate::config::{ConfigError, KeyResolver, ProviderConfig};

/// The source and the current value of a provider's key.
pub(crate) struct Credentials {
    provider: String,
    config: ProviderConfig,
    keys: KeyResolver,
    /// The key read from the environment variable.
    current: Mutex<Arc<Key>>,
    command: Option<KeyCommand>,
}

impl Credentials {
    /// Creates the credentials with `key` as the initial value.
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
            command: (!config.key_command.is_empty()).then(|| KeyCommand::new(provider, config)),
        })
    }

    /// Returns the key to send, running the key command if necessary.
    pub(crate) async fn current(&self, clock: &dyn Clock) -> Result<Arc<Key>, AttemptFailure> {
        match &self.command {
            Some(command) => command.key(clock).await.map_err(AttemptFailure::transient),
            None => Ok(Arc::clone(
                &self.current.lock().unwrap_or_else(PoisonError::into_inner),
            )),
        }
    }

    /// Discards `key` if `failure` shows that the provider rejected it, and returns whether it did.
    pub(crate) async fn discard_if_rejected(
        self: &Arc<Self>,
        key: &Arc<Key>,
        failure: &AttemptFailure,
    ) -> bool {
        // AWS rejects an expired token with 403.
        let is_forbidden =
            self.command.is_some() && failure.error.as_ref().is_some_and(|error| error.0 == Some(403));
        if failure.is_accepted || !(failure.kind == FailureKind::Key || is_forbidden) {
            return false;
        }
        if let Some(command) = &self.command {
            command.discard(key);
        } else {
            let credentials = Arc::clone(self);
            // If this fails, the old key stays in use.
            let _ = tokio::task::spawn_blocking(move || credentials.renew()).await;
        }
        true
    }

    /// Rereads the key, which may block on a file. If the new key is missing or invalid, the old one is kept, because
    /// the file may be partly written.
    pub(crate) fn renew(&self) {
        if let Some(command) = &self.command {
            command.force_renewal();
        }
        let read = self.config.key(&self.provider, &self.keys).ok().flatten();
        if let Some(Ok(key)) = read.map(|key| Key::new(&self.config, Some(key))) {
            *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(key);
        }
    }
}
