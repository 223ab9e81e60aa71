//! Terms of questions and documents, including identifiers and command-line flags.

use std::collections::{BTreeMap, HashMap};

use anthill_text::script;
pub(super) use anthill_text::word::Language;
use unicode_segmentation::UnicodeSegmentation as _;

/// Assigns a numeric ID to each term, for use in term vectors.
#[derive(Default)]
pub(super) struct Vocabulary {
    numbers: HashMap<String, u32>,
}

impl Vocabulary {
    /// Counts the occurrences of each term, keyed by the term's ID.
    pub(super) fn count_terms(&mut self, terms: &[String]) -> BTreeMap<u32, u32> {
        let mut bag = BTreeMap::new();
        for term in terms {
            let fresh = u32::try_from(self.numbers.len()).unwrap_or(u32::MAX);
            let number = match self.numbers.get(term) {
                Some(number) => *number,
                None => *self.numbers.entry(term.clone()).or_insert(fresh),
            };
            *bag.entry(number).or_insert(0) += 1;
        }
        bag
    }
}

/// Returns the terms of a question. A flag such as `--dry-run` yields its separate words and also the whole flag.
pub(super) fn query_terms(text: &str, language: &Language) -> Vec<String> {
    let mut terms = language.terms(text);
    let flags = tokens(text).filter(|token| token.starts_with("--") && is_flag(token));
    terms.extend(flags.map(str::to_lowercase));
    terms
}

/// Returns the terms of a document's text. Names such as `build.jobs` and `maxAge` also yield their separate words.
pub(super) fn document_terms(text: &str, language: &Language) -> Vec<String> {
    let mut terms = query_terms(text, language);
    for token in tokens(text) {
        let mut start = 0;
        let mut words = Vec::new();
        for (at, pair) in token.as_bytes().windows(2).enumerate() {
            let is_hump = pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase();
            if is_hump || (pair[0] == b'.' && pair[1].is_ascii_alphabetic()) {
                words.push(&token[start..=at]);
                start = at + 1;
            }
        }
        if start > 0 {
            words.push(&token[start..]);
            terms.extend(language.terms(&words.join(" ")));
        }
    }
    terms
}

fn tokens(text: &str) -> impl Iterator<Item = &str> {
    let tokens =
        text.split(|letter: char| !letter.is_ascii_alphanumeric() && !matches!(letter, '-' | '_' | '.'));
    tokens.map(|token| token.trim_end_matches('.'))
}

fn is_flag(word: &str) -> bool {
    word.starts_with('-')
        && word
            .trim_start_matches('-')
            .starts_with(|letter: char| letter.is_ascii_alphabetic())
}

/// Whether a word is code rather than prose: a flag, an identifier, a call, an assignment or a file name.
pub(super) fn is_literal(word: &str) -> bool {
    let word = word.trim_start_matches(['(', '"', '\'']);
    let is_joined = word.as_bytes().windows(3).any(|three| match *three {
        [before, b'_' | b'=', _] | [_, before, b'('] => before.is_ascii_alphanumeric(),
        [b'.', first, second] => first.is_ascii_lowercase() && second.is_ascii_lowercase(),
        [first, second, third] => {
            first.is_ascii_lowercase()
                && second.is_ascii_lowercase()
                && third.is_ascii_uppercase()
                && word.starts_with(char::is_lowercase)
        }
        _ => false,
    });
    is_flag(word)
        || is_joined
        || word == "="
        || (word.starts_with('[') && word[1..].starts_with(char::is_lowercase))
}

/// Whether any word of a text [`is_literal`].
pub(super) fn has_literal(text: &str) -> bool {
    text.split_whitespace().any(is_literal)
}

/// Returns the distinct content words of a question, as written.
pub(super) fn content_words(question: &str) -> Vec<String> {
    let language = Language::detect(question);
    let mut seen = Vec::new();
    let mut words = Vec::new();
    let mut take = |term: String, word: &str| {
        if !seen.contains(&term) {
            seen.push(term);
            words.push(word.to_owned());
        }
    };
    for word in question
        .unicode_words()
        .filter(|word| !word.contains(script::is_unspaced))
    {
        if let Some(term) = language.terms(word).into_iter().next_back() {
            take(term, word);
        }
    }
    // Scripts without spaces cannot be split into words, so their terms are searched for instead.
    for term in language.terms(question) {
        if term.contains(script::is_unspaced) {
            take(term.clone(), &term);
        }
    }
    words
}

/// Returns the longest prefix of a text with at most `bytes_max` bytes.
pub(super) fn truncate_bytes(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

#[cfg(test)]
mod tests;
