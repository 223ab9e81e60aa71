//! The cache of an identity provider's keys, and its refresh schedule. It does no I/O and reads no clock.
//!
//! Keys rotate while tokens signed by older ones are still in use, and a provider may be unavailable for a while. The
//! last good keys therefore stay valid until newer ones arrive, but for at most a day, so that a withdrawn key is not
//! accepted forever.

use std::sync::Arc;
use std::time::Duration;

use super::jwk::PublicKey;

/// The minimum interval between two fetches from a provider.
pub(super) const ASK_EVERY: Duration = Duration::from_secs(5);

/// The refresh interval while the cached keys suffice for every token.
const READ_EVERY: Duration = Duration::from_mins(10);

/// The maximum age of keys that cannot be refreshed.
const AGE_MAX: Duration = Duration::from_hours(24);

/// A provider's cached keys and the outcome of the last fetch. Times are monotonic.
#[derive(Clone, Default)]
pub(super) struct KeySet {
    keys: Arc<[PublicKey]>,
    /// The time of the last successful fetch.
    read: Option<Duration>,
    /// The time of the last attempted fetch.
    asked: Option<Duration>,
    /// The error of the last fetch, if it failed.
    trouble: Option<String>,
}

impl KeySet {
    /// Applies the result of a fetch.
    pub(super) fn take(&mut self, answer: Result<Vec<PublicKey>, String>, now: Duration) {
        self.asked = Some(now);
        match answer {
            Ok(keys) => (self.keys, self.read, self.trouble) = (keys.into(), Some(now), None),
            Err(problem) => self.trouble = Some(problem),
        }
    }

    /// Returns the keys that are valid at `now`. The slice is empty if none were fetched or they are too old.
    pub(super) fn keys(&self, now: Duration) -> &[PublicKey] {
        match self.read {
            Some(read) if now.saturating_sub(read) <= AGE_MAX => &self.keys,
            _ => &[],
        }
    }

    /// Whether the minimum interval since the last fetch has passed.
    pub(super) fn may_ask(&self, now: Duration) -> bool {
        self.asked
            .is_none_or(|asked| now.saturating_sub(asked) >= ASK_EVERY)
    }

    /// Whether a fetch has completed, successfully or not.
    pub(super) const fn was_asked(&self) -> bool {
        self.asked.is_some()
    }

    /// Returns the delay before the next fetch if no caller needs a new key. It is added to the minimum interval.
    pub(super) const fn rest(&self) -> Duration {
        match self.trouble {
            Some(_) => ASK_EVERY,
            None => READ_EVERY,
        }
    }

    /// Returns the error of the last fetch, if it failed.
    pub(super) fn trouble(&self) -> Option<&str> {
        self.trouble.as_deref()
    }
}

#[cfg(test)]
mod tests;
