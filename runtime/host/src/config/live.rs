//! The part of the configuration that may change while a daemon runs.

use std::sync::{Arc, Mutex, PoisonError};

use super::ServeConfig;

/// A shared handle to the current `[serve]` settings, which a reload replaces.
#[derive(Debug, Clone)]
pub struct LiveConfig(Arc<Mutex<Arc<ServeConfig>>>);

impl LiveConfig {
    pub fn new(config: ServeConfig) -> Self {
        Self(Arc::new(Mutex::new(Arc::new(config))))
    }

    /// Returns the current settings.
    pub fn now(&self) -> Arc<ServeConfig> {
        Arc::clone(&self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces the settings for all clones of this handle.
    pub fn set(&self, config: ServeConfig) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(config);
    }
}
