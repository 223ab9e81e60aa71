//! Detection of account-wide rejections.
//!
//! A rejection normally concerns one request, such as one document. But providers report account problems in the same
//! form, with messages that no list can cover. So if several different requests in a row are rejected with the same
//! message, the account is assumed to be the cause. Any successful response resets the streak.
//!
//! The diagnosis is not confirmed with a test request, because that would cost money that no budget has
//! reserved.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Mutex, PoisonError};

/// The streak length that indicates an account problem if no request has succeeded yet.
const STREAK_MIN: usize = 3;

/// The streak length that indicates an account problem once a request has succeeded. It is higher because the
/// account is known to work, and because a folder may hold several documents that the provider rejects.
const STREAK_AFTER_SUCCESS_MIN: usize = 12;

/// Tracks a provider's rejections since its last successful response.
#[derive(Default)]
pub(crate) struct RejectionTracker(Mutex<RejectionStreak>);

/// The hashes of consecutive requests that were rejected with the same message.
#[derive(Default)]
struct RejectionStreak {
    message: String,
    requests: BTreeSet<u64>,
    has_succeeded: bool,
}

impl RejectionTracker {
    pub(crate) fn record_success(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = RejectionStreak {
            has_succeeded: true,
            ..RejectionStreak::default()
        };
    }

    /// Records that the request `body` was rejected with the message `words`. Returns whether the rejection appears to
    /// be account-wide.
    pub(crate) fn record_rejection(&self, body: &str, words: &str) -> bool {
        let message = without_numbers(words);
        let mut row = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if row.message != message {
            *row = RejectionStreak {
                message,
                requests: BTreeSet::new(),
                has_succeeded: row.has_succeeded,
            };
        }
        let alike_min = if row.has_succeeded {
            STREAK_AFTER_SUCCESS_MIN
        } else {
            STREAK_MIN
        };
        // Retries of one request count once, and the set never grows beyond the threshold.
        if row.requests.len() < alike_min {
            let mut hasher = DefaultHasher::new();
            body.hash(&mut hasher);
            row.requests.insert(hasher.finish());
        }
        row.requests.len() >= alike_min
    }
}

/// Removes the words that contain a digit, such as timestamps and the request IDs of gateways.
fn without_numbers(words: &str) -> String {
    let is_plain = |word: &&str| !word.contains(|c: char| c.is_ascii_digit());
    words.split(' ').filter(is_plain).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests;
