//! Tokenization: splits a text into terms, which are hashed word stems and hashed character 4-grams.
//!
//! An identifier such as `read_file` counts as its parts and as a whole. All languages get English stems: a wrong stem
//! is equally wrong in the query and the document, and the 4-grams recover the lost matches. In scripts without spaces,
//! each pair of characters counts as a word.

use rust_stemmers::{Algorithm, Stemmer};

/// Maximum length of an indexed word, in bytes. Longer ones are treated as data.
const WORD_BYTES_MAX: usize = 40;

/// Maximum length of a task that gets relevance feedback, in bytes.
const SHORT_TASK_BYTES_MAX: usize = 600;

/// The bit that is set in the term of a 4-gram and clear in that of a word.
const GRAM_BIT: u32 = 1 << 31;

/// Words that are too common to distinguish texts. Sorted for binary search.
const STOP_WORDS: &[&str] = &[
    "a", "about", "all", "also", "an", "and", "any", "are", "as", "at", "be", "because", "been", "but", "by",
    "can", "could", "did", "do", "does", "each", "for", "from", "had", "has", "have", "he", "her", "his",
    "how", "if", "in", "into", "is", "it", "its", "may", "more", "most", "must", "no", "not", "of", "on",
    "one", "only", "or", "other", "our", "over", "shall", "she", "should", "so", "some", "such", "than",
    "that", "the", "their", "them", "then", "there", "these", "they", "this", "those", "to", "too", "up",
    "very", "was", "we", "were", "what", "when", "where", "which", "while", "who", "why", "will", "with",
    "would", "you", "your",
];

/// Returns the hash of one word, as stored in [`anthill_contracts::knowledge::signal::Trigger::terms`].
pub fn hash_word(word: &str) -> u32 {
    hash(&Stemmer::create(Algorithm::English).stem(&word.to_lowercase()))
}

/// Returns the terms of a text and of the already hashed `words`, sorted and with repetitions.
pub(super) fn terms(text: &str, words: &[u32]) -> Vec<u32> {
    let stemmer = Stemmer::create(Algorithm::English);
    let mut terms: Vec<u32> = words.iter().map(|word| word & !GRAM_BIT).collect();
    let is_joint = |c: char| c == '_' || c == '-';
    let lower = text.to_lowercase();
    for name in lower.split(|c: char| is_unspaced(c) || !(c.is_alphanumeric() || is_joint(c))) {
        let name = name.trim_matches(is_joint);
        for part in name
            .split(is_joint)
            .filter(|part| (1..=WORD_BYTES_MAX).contains(&part.len()))
        {
            if STOP_WORDS.binary_search(&part).is_err() {
                terms.push(hash(&stemmer.stem(part)) & !GRAM_BIT);
            }
            terms.extend(grams(&[" ", part, " "].concat(), 4).map(|gram| gram | GRAM_BIT));
        }
        if name.contains(is_joint) && name.len() <= WORD_BYTES_MAX {
            terms.push(hash(name) & !GRAM_BIT);
        }
    }
    for run in lower.split(|c| !is_unspaced(c)).filter(|run| !run.is_empty()) {
        terms.extend(grams(run, 2).map(|pair| pair & !GRAM_BIT));
        terms.extend(grams(run, 1).map(|character| character | GRAM_BIT));
    }
    terms.sort_unstable();
    terms
}

/// Returns the sorted, distinct words of a task, including stop words. Returns nothing for a long task.
pub(super) fn short_task_words(task: &str) -> Vec<u32> {
    if task.len() > SHORT_TASK_BYTES_MAX {
        return Vec::new();
    }
    let lower = task.to_lowercase();
    let all = lower.split(|c: char| !c.is_alphanumeric());
    let stop_words = all.filter(|word| STOP_WORDS.binary_search(word).is_ok());
    let mut words = split_words_and_grams(&terms(task, &[]))[0].to_vec();
    words.extend(stop_words.map(|word| hash(word) | GRAM_BIT));
    words.sort_unstable();
    words.dedup();
    words
}

/// Returns whether a word from [`short_task_words`] is a stop word.
pub(super) const fn is_stop_word(word: u32) -> bool {
    word & GRAM_BIT != 0
}

/// Splits sorted terms into words and 4-grams.
pub(super) fn split_words_and_grams(terms: &[u32]) -> [&[u32]; 2] {
    terms
        .split_at(terms.partition_point(|term| *term < GRAM_BIT))
        .into()
}

/// Returns whether sorted terms contain a hashed word.
pub(super) fn contains(terms: &[u32], word: u32) -> bool {
    terms.binary_search(&(word & !GRAM_BIT)).is_ok()
}

/// Returns whether a character is Thai, Lao, kana, a Chinese character, or Korean, which attaches particles to its words.
pub(super) const fn is_unspaced(c: char) -> bool {
    matches!(c, '\u{e00}'..='\u{eff}' | '\u{3040}'..='\u{30ff}' | '\u{3400}'..='\u{9fff}' | '\u{ac00}'..='\u{d7a3}')
}

fn grams(text: &str, length: usize) -> impl Iterator<Item = u32> {
    let bounds = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    bounds
        .clone()
        .zip(bounds.skip(length))
        .map(|(start, end)| hash(&text[start..end]))
}

/// Hashes a text with FNV-1a, folded to 32 bits.
pub(super) fn hash(text: &str) -> u32 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    fold(text.bytes().fold(0xcbf2_9ce4_8422_2325, step))
}

/// Folds a hash to 32 bits by multiplicative hashing, so that every input bit affects the result.
const fn fold(hash: u64) -> u32 {
    let [.., a, b, c, d] = (hash ^ (hash >> 32))
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
        .to_le_bytes();
    u32::from_le_bytes([a, b, c, d])
}

#[cfg(test)]
mod tests;
