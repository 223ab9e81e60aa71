//! The part of the configuration that may change while a daemon runs.

use std::sync::{Arc, Mutex, PoisonError};

use super::ServeConfig;

/// What `[serve]` says now. Clones are the same.
#[derive(Debug, Clone)]
pub struct LiveConfig(Arc<Mutex<Arc<ServeConfig>>>);

impl LiveConfig {
    /// As a daemon begins.
    pub fn new(config: ServeConfig) -> Self {
        Self(Arc::new(Mutex::new(Arc::new(config))))
    }

    /// What holds now.
    pub fn now(&self) -> Arc<ServeConfig> {
        Arc::clone(&self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Lets another one hold.
    pub fn set(&self, config: ServeConfig) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(config);
    }
}
