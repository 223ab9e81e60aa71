//! The cache of an identity provider's keys, and its refresh schedule. It does no I/O and reads no clock.
//!
//! Keys rotate while tokens signed by older ones are still in use, and a provider may be unavailable for a while. The
//! last good keys therefore stay valid until newer ones arrive, but for at most a day, so that a withdrawn key is not
//! accepted forever.

use std::sync::Arc;
use std::time::Duration;

use super::jwk::PublicKey;

/// The minimum interval between two fetches from a provider.
pub(super) const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(5);

/// The interval between routine refreshes. A token with an unknown key, or a failed fetch, causes an earlier one.
const REFRESH_INTERVAL: Duration = Duration::from_mins(10);

/// The maximum age of keys that cannot be refreshed.
const AGE_MAX: Duration = Duration::from_hours(24);

/// A provider's cached keys and the outcome of the last fetch. Times are monotonic.
#[derive(Clone, Default)]
pub(super) struct KeySet {
    keys: Arc<[PublicKey]>,
    /// The time of the last successful fetch.
    fetched_at: Option<Duration>,
    /// The time of the last attempted fetch.
    attempted_at: Option<Duration>,
    /// The error of the last fetch, if it failed.
    last_error: Option<String>,
}

impl KeySet {
    pub(super) fn apply_fetch(&mut self, answer: Result<Vec<PublicKey>, String>, now: Duration) {
        self.attempted_at = Some(now);
        match answer {
            Ok(keys) => (self.keys, self.fetched_at, self.last_error) = (keys.into(), Some(now), None),
            Err(problem) => self.last_error = Some(problem),
        }
    }

    /// Returns the keys that are valid at `now`. The slice is empty if none were fetched or they are too old.
    pub(super) fn keys(&self, now: Duration) -> &[PublicKey] {
        match self.fetched_at {
            Some(read) if now.saturating_sub(read) <= AGE_MAX => &self.keys,
            _ => &[],
        }
    }

    /// Whether the minimum interval since the last fetch has passed.
    pub(super) fn may_fetch(&self, now: Duration) -> bool {
        self.attempted_at
            .is_none_or(|asked| now.saturating_sub(asked) >= FETCH_INTERVAL_MIN)
    }

    /// Whether a fetch has completed, successfully or not.
    pub(super) const fn was_attempted(&self) -> bool {
        self.attempted_at.is_some()
    }

    /// Returns the delay before the next routine fetch, in addition to the minimum interval between fetches.
    pub(super) const fn refresh_delay(&self) -> Duration {
        match self.last_error {
            Some(_) => FETCH_INTERVAL_MIN,
            None => REFRESH_INTERVAL,
        }
    }

    /// Returns the error of the last fetch, if it failed.
    pub(super) fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }
}

#[cfg(test)]
mod tests;
