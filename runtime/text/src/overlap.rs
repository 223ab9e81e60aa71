//! Word overlap: a cheap measure of a text's relevance to a question.

use std::collections::BTreeSet;

use crate::script;
use crate::word::{self, Language};

/// Shorter words carry too little meaning to count.
const WORD_CHARS_MIN: usize = 3;

/// Returns the distinct lowercase alphanumeric words of at least three characters.
pub fn words(text: &str) -> BTreeSet<String> {
    let plain = word::normalize(text);
    let is_joint = |letter: char| !letter.is_alphanumeric();
    let mut words: BTreeSet<String> = plain
        .split(is_joint)
        .filter(|word| !word.contains(script::is_unspaced) && word.chars().count() >= WORD_CHARS_MIN)
        .map(str::to_lowercase)
        .collect();
    // Scripts without spaces cannot be split into words, so use character pairs instead.
    if plain.contains(script::is_unspaced) {
        let terms = Language::english().terms(&plain);
        words.extend(
            terms
                .into_iter()
                .filter(|term| term.starts_with(script::is_unspaced)),
        );
    }
    words
}

/// Counts the distinct words of `question` that occur in `text`.
pub fn overlap(question: &str, text: &str) -> usize {
    overlap_with(&words(question), text)
}

/// Like [`overlap`], but takes the question's precomputed words.
pub fn overlap_with(question: &BTreeSet<String>, text: &str) -> usize {
    words(text).intersection(question).count()
}

#[cfg(test)]
mod tests;
