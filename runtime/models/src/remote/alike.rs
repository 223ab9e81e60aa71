//! Detection of account-wide rejections.
//!
//! A rejection normally concerns one request, such as one document. But providers report account problems in the same
//! form, with messages that no list can cover. So if several different requests in a row are rejected with the same
//! message, the account is assumed to be the cause. Any successful response resets the streak.
//!
//! No harmless test request is sent, because it would cost money that no budget has reserved.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Mutex, PoisonError};

/// The streak length that indicates an account problem if no request has succeeded yet.
const ALIKE_MIN: usize = 3;

/// The streak length after a success. It is higher because the account has worked, and a folder may hold several
/// documents that the provider rejects.
const ALIKE_AFTER_ANSWERS_MIN: usize = 12;

/// Tracks a provider's rejections since its last successful response.
#[derive(Default)]
pub(crate) struct Alike(Mutex<Row>);

/// The hashes of consecutive requests that were rejected with the same message.
#[derive(Default)]
struct Row {
    words: String,
    requests: BTreeSet<u64>,
    is_served: bool,
}

impl Alike {
    /// Resets the streak.
    pub(crate) fn answered(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Row {
            is_served: true,
            ..Row::default()
        };
    }

    /// Records that the request `body` was rejected with the message `words`. Returns whether the rejection appears to
    /// be account-wide.
    pub(crate) fn refused(&self, body: &str, words: &str) -> bool {
        let words = without_numbers(words);
        let mut row = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if row.words != words {
            *row = Row {
                words,
                requests: BTreeSet::new(),
                is_served: row.is_served,
            };
        }
        let alike_min = if row.is_served {
            ALIKE_AFTER_ANSWERS_MIN
        } else {
            ALIKE_MIN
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
