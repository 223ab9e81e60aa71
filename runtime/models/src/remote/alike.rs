//! Refusals that are all alike.
//!
//! A request that is refused is the failure of what it asked: a document, say. But providers refuse a whole account in
//! the same form and in words that no list holds. What several different requests in a row are told in the same words
//! is about none of them, so it is taken for the account. Any answer in between says that the account is served.
//!
//! Rejected: asking something harmless to find out. It would cost money that no budget has reserved.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Mutex, PoisonError};

/// How many different requests have to be refused alike where the provider has answered none yet.
const ALIKE_MIN: usize = 3;

/// How many where it has: the account was served, and a folder may hold several documents that it refuses.
const ALIKE_AFTER_ANSWERS_MIN: usize = 12;

/// The refusals of one provider since its last answer.
#[derive(Default)]
pub(crate) struct Alike(Mutex<Row>);

/// Requests that were refused in the same words, by their hashes.
#[derive(Default)]
struct Row {
    words: String,
    requests: BTreeSet<u64>,
    /// Whether there was an answer before.
    is_served: bool,
}

impl Alike {
    /// Takes in an answer.
    pub(crate) fn answered(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Row {
            is_served: true,
            ..Row::default()
        };
    }

    /// Takes in a refusal of this request in these words, and answers whether it concerns every request.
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
        // One request that is asked again and again says nothing of others, nor does it need more room.
        if row.requests.len() < alike_min {
            let mut hasher = DefaultHasher::new();
            body.hash(&mut hasher);
            row.requests.insert(hasher.finish());
        }
        row.requests.len() >= alike_min
    }
}

/// The words without those that hold a digit: times, and the ids that gateways give each request.
fn without_numbers(words: &str) -> String {
    let is_plain = |word: &&str| !word.contains(|c: char| c.is_ascii_digit());
    words.split(' ').filter(is_plain).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests;
