//! Connection reuse for requests to a provider.
//!
//! Some servers offer keep-alive but close the connection after each streamed response. If the next request
//! has already been sent on that connection, it is lost and charged at its worst-case cost.

use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use reqwest::Client;

use crate::config::ConfigError;

/// How long connection reuse stays disabled after a request to a TLS server was lost. The pause is temporary
/// because TLS connections are expensive to open, and losses on them are usually accidental.
const TLS_PAUSE: Duration = Duration::from_mins(10);

/// Builds a client, given the maximum number of idle connections that it may keep.
type ClientFactory = Box<dyn Fn(usize) -> Result<Client, ConfigError> + Send + Sync>;

/// The HTTP clients of one provider.
pub(super) struct Connections {
    build: ClientFactory,
    pooled: Client,
    unpooled: OnceLock<Client>,
    has_tls: bool,
    /// The time until which no connection is reused.
    paused_until: Mutex<Duration>,
}

impl Connections {
    pub(super) fn new(build: ClientFactory, has_tls: bool) -> Result<Self, ConfigError> {
        Ok(Self {
            pooled: build(usize::MAX)?,
            build,
            unpooled: OnceLock::new(),
            has_tls,
            paused_until: Mutex::default(),
        })
    }

    pub(super) fn client(&self, now: Duration) -> &Client {
        if now >= *self.paused_until.lock().unwrap_or_else(PoisonError::into_inner) {
            return &self.pooled;
        }
        // These settings have already built a client, so this should not fail.
        self.unpooled
            .get_or_init(|| (self.build)(0).unwrap_or_else(|_| self.pooled.clone()))
    }

    /// Disables connection reuse: for [`TLS_PAUSE`] with TLS, and permanently without.
    pub(super) fn stop_reuse(&self, now: Duration) {
        let until = if self.has_tls {
            now + TLS_PAUSE
        } else {
            Duration::MAX
        };
        *self.paused_until.lock().unwrap_or_else(PoisonError::into_inner) = until;
    }
}

#[cfg(test)]
mod tests;
