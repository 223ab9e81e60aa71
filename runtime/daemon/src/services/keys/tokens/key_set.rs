//! What is known of the keys of an identity provider, and when it is asked for them. Without I/O and without a clock.
//!
//! Keys change while tokens of older ones are under way, and a provider may be away for a while. So the last good keys
//! count until there are newer ones, for a day at most: a key that was taken back must not be good for ever.

use std::sync::Arc;
use std::time::Duration;

use super::jwk::PublicKey;

/// Shortest time between two questions to a provider.
pub(super) const ASK_EVERY: Duration = Duration::from_secs(5);

/// How long a provider is left alone whose keys do for every token that comes.
const READ_EVERY: Duration = Duration::from_mins(10);

/// How long keys count that cannot be read anew.
const AGE_MAX: Duration = Duration::from_hours(24);

/// The keys of a provider, and how it answered last. Times are those of the monotonic clock.
#[derive(Clone, Default)]
pub(super) struct KeySet {
    keys: Arc<[PublicKey]>,
    /// When the keys were read.
    read: Option<Duration>,
    /// When the provider was last asked.
    asked: Option<Duration>,
    /// Why it was asked in vain.
    trouble: Option<String>,
}

impl KeySet {
    /// Takes in what came of asking the provider.
    pub(super) fn take(&mut self, answer: Result<Vec<PublicKey>, String>, now: Duration) {
        self.asked = Some(now);
        match answer {
            Ok(keys) => (self.keys, self.read, self.trouble) = (keys.into(), Some(now), None),
            Err(problem) => self.trouble = Some(problem),
        }
    }

    /// The keys that count now; none where there are no good ones.
    pub(super) fn keys(&self, now: Duration) -> &[PublicKey] {
        match self.read {
            Some(read) if now.saturating_sub(read) <= AGE_MAX => &self.keys,
            _ => &[],
        }
    }

    /// Whether the provider can be asked once more.
    pub(super) fn may_ask(&self, now: Duration) -> bool {
        self.asked
            .is_none_or(|asked| now.saturating_sub(asked) >= ASK_EVERY)
    }

    /// Whether the provider has answered yet, or was asked in vain.
    pub(super) const fn was_asked(&self) -> bool {
        self.asked.is_some()
    }

    /// How long it is left alone, beside the shortest time between two questions, if no caller needs a new key.
    pub(super) const fn rest(&self) -> Duration {
        match self.trouble {
            Some(_) => ASK_EVERY,
            None => READ_EVERY,
        }
    }

    /// Why the keys cannot be read anew; nothing where they can.
    pub(super) fn trouble(&self) -> Option<&str> {
        self.trouble.as_deref()
    }
}

#[cfg(test)]
mod tests;
