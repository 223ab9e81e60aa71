//! Tokenization into comparable terms: words are normalized, lowercased and stemmed, and stop words are removed.
//!
//! The language is detected from its stop words. Scripts without spaces are split at particles and then into character
//! bigrams, which needs no dictionary and finds every two-character word. Thai and related scripts use trigrams. A
//! Korean word is reduced to its first two syllables, which its particles and endings do not change.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use icu_normalizer::ComposingNormalizerBorrowed;
use rust_stemmers::{Algorithm, Stemmer};
use unicode_segmentation::UnicodeSegmentation as _;

use crate::fold::FoldedText;
use crate::script;

mod stop_words;

/// Maximum length of a word. Anything longer is treated as data and ignored.
const WORD_BYTES_MAX: usize = 64;

/// Number of words sampled to detect a text's language.
const SAMPLE_WORDS: usize = 2000;

/// A language is detected only if at least one in this many words is one of its stop words.
const STOP_WORD_ONE_IN: usize = 12;

/// The n-gram length for syllabic scripts.
const SYLLABIC_NGRAM_CHARS: usize = 3;

/// Normalizes `text` for word comparison, preserving case.
pub fn normalize(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return Cow::Borrowed(text);
    }
    let folded = FoldedText::new(text).text();
    Cow::Owned(
        ComposingNormalizerBorrowed::new_nfc()
            .normalize(&folded)
            .into_owned(),
    )
}

/// Normalizes `text` for comparison as a whole: lowercases it, collapses white space and removes trailing full stops.
pub fn comparison_key(text: &str) -> String {
    let plain = normalize(text).to_lowercase();
    let words: Vec<&str> = plain.split_whitespace().collect();
    words.join(" ").trim_end_matches(['.', '\u{3002}']).to_owned()
}

/// A language's stemmer and word lists, for turning words into terms.
pub struct Language {
    stemmer: Stemmer,
    is_english: bool,
    stop_words: HashSet<&'static str>,
    weak_terms: HashSet<String>,
}

/// All known languages, built once because indexing the stop words takes longer than tokenizing most texts.
static KNOWN_LANGUAGES: LazyLock<Vec<Language>> =
    LazyLock::new(|| stop_words::LANGUAGES.iter().map(Language::from_spec).collect());

/// For each stop word, the languages that have it, as indices into [`KNOWN_LANGUAGES`].
static LANGUAGES_BY_STOP_WORD: LazyLock<HashMap<&'static str, Vec<usize>>> = LazyLock::new(|| {
    let mut words: HashMap<&'static str, Vec<usize>> = HashMap::new();
    for (place, language) in KNOWN_LANGUAGES.iter().enumerate() {
        for word in &language.stop_words {
            words.entry(word).or_default().push(place);
        }
    }
    words
});

impl Language {
    /// Returns English, the default language.
    pub fn english() -> &'static Self {
        &KNOWN_LANGUAGES[0]
    }

    /// Detects the language of `text`, defaulting to English.
    pub fn detect(text: &str) -> &'static Self {
        let plain = normalize(text);
        let mut counts = vec![0_usize; KNOWN_LANGUAGES.len()];
        let mut words = 0;
        for word in plain.unicode_words().take(SAMPLE_WORDS) {
            words += 1;
            for place in LANGUAGES_BY_STOP_WORD
                .get(word.to_lowercase().as_str())
                .into_iter()
                .flatten()
            {
                counts[*place] += 1;
            }
        }
        let told = counts.into_iter().zip(&*KNOWN_LANGUAGES);
        let best = told
            .filter(|(count, _)| count * STOP_WORD_ONE_IN >= words)
            // The first language wins a tie.
            .min_by_key(|(count, _)| std::cmp::Reverse(*count));
        best.map_or_else(Self::english, |(_, known)| known)
    }

    fn from_spec(known: &stop_words::LanguageSpec) -> Self {
        let stemmer = Stemmer::create(known.algorithm);
        let weak_terms = known
            .weak
            .split_whitespace()
            .map(|word| stemmer.stem(word).into_owned())
            .collect();
        Self {
            stop_words: known.stop.split_whitespace().collect(),
            is_english: known.algorithm == Algorithm::English,
            weak_terms,
            stemmer,
        }
    }

    /// Whether a lowercase word is a stop word.
    pub fn is_stop_word(&self, word: &str) -> bool {
        self.stop_words.contains(word)
    }

    /// Whether a term is so common in questions that it is only weak evidence of relevance.
    pub fn is_weak(&self, term: &str) -> bool {
        self.weak_terms.contains(term)
    }

    /// Returns the terms of `text` in order, including repetitions. An identifier such as `read_file` and a word
    /// hyphenated at a line break both yield the whole as well as the parts.
    pub fn terms(&self, text: &str) -> Vec<String> {
        let plain = normalize(text);
        let mut terms = TermCollector {
            language: self,
            found: Vec::new(),
        };
        let mut run: Option<(usize, usize)> = None;
        let mut before: Option<(usize, &str)> = None;
        for (at, word) in plain.unicode_word_indices() {
            if word.starts_with(script::is_unspaced) {
                run = match run {
                    Some((start, end)) if end == at => Some((start, at + word.len())),
                    open => {
                        terms.add_unspaced(open.map(|(start, end)| &plain[start..end]));
                        Some((at, at + word.len()))
                    }
                };
                continue;
            }
            terms.add_unspaced(run.take().map(|(start, end)| &plain[start..end]));
            if let Some((start, first)) = before
                && is_hyphenated(&plain[start + first.len()..at], word)
            {
                terms.add_word(&format!("{first}{word}"));
            }
            terms.add_word(word);
            before = Some((at, word));
        }
        terms.add_unspaced(run.map(|(start, end)| &plain[start..end]));
        if terms.found.is_empty() {
            terms.add_kana(&plain);
        }
        terms.found
    }

    fn term(&self, word: &str) -> Option<String> {
        let word = word.strip_suffix("'s").unwrap_or(word).trim_matches('_');
        let single_letter = word.len() == 1 && !word.starts_with(|c: char| c.is_ascii_digit());
        // A contraction such as "don't" is tokenized as one word with an apostrophe.
        let contraction = self.is_english && word.contains('\'');
        if word.is_empty() || single_letter || contraction || self.is_stop_word(word) {
            return None;
        }
        let has_stem = !self.is_english || word.bytes().all(|byte| byte.is_ascii_lowercase());
        Some(if has_stem {
            self.stemmer.stem(word).into_owned()
        } else {
            word.to_owned()
        })
    }
}

/// Whether a hyphen followed by white space splits a single word, as in `phero- mone`.
fn is_hyphenated(between: &str, next: &str) -> bool {
    let white = between.strip_prefix('-');
    white.is_some_and(|white| !white.is_empty() && white.trim().is_empty())
        && next.starts_with(char::is_lowercase)
}

/// Returns the first two syllables of a Korean word, which precede its particles and endings.
fn korean_stem(word: &str) -> Option<String> {
    let is_korean = word
        .chars()
        .all(|letter| matches!(letter, '\u{ac00}'..='\u{d7a3}'));
    (is_korean && word.chars().count() > 1).then(|| word.chars().take(2).collect())
}

struct TermCollector<'a> {
    language: &'a Language,
    found: Vec<String>,
}

impl TermCollector<'_> {
    fn add_word(&mut self, word: &str) {
        if word.len() > WORD_BYTES_MAX {
            return;
        }
        let word = word.to_lowercase();
        if let Some(stem) = korean_stem(&word) {
            return self.found.push(stem);
        }
        if word.contains('_') {
            let parts = word.split('_').filter_map(|part| self.language.term(part));
            self.found.extend(parts.collect::<Vec<_>>());
        }
        self.found.extend(self.language.term(&word));
    }

    /// Adds the terms of a run of text in a script without spaces.
    fn add_unspaced(&mut self, run: Option<&str>) {
        let mut rest = run.unwrap_or_default();
        let mut start = 0;
        let mut at = 0;
        while let Some(letter) = rest[at..].chars().next() {
            let particle = stop_words::UNSPACED_PARTICLES
                .iter()
                .find(|particle| rest[at..].starts_with(**particle));
            let skipped = match particle {
                Some(particle) => particle.len(),
                None if script::is_hiragana(letter) => letter.len_utf8(),
                None => {
                    at += letter.len_utf8();
                    continue;
                }
            };
            self.add_ngrams(&rest[start..at]);
            rest = &rest[at + skipped..];
            start = 0;
            at = 0;
        }
        self.add_ngrams(&rest[start..]);
    }

    /// Adds hiragana bigrams, for Japanese that is written only in kana.
    fn add_kana(&mut self, text: &str) {
        let letters: Vec<char> = text
            .chars()
            .filter(|letter| script::is_hiragana(*letter))
            .collect();
        self.found
            .extend(letters.windows(2).map(|pair| pair.iter().collect()));
    }

    fn add_ngrams(&mut self, run: &str) {
        let letters: Vec<char> = run.chars().collect();
        let Some(first) = letters.first() else {
            return;
        };
        let size = if script::is_syllabic(*first) {
            SYLLABIC_NGRAM_CHARS
        } else {
            2
        };
        if letters.len() < size {
            self.found.push(run.to_owned());
        } else {
            let groups = letters.windows(size).map(|group| group.iter().collect());
            self.found.extend(groups);
        }
    }
}

/// Counts the words in `text`. In scripts without spaces, two characters count as one word.
pub fn count(text: &str) -> usize {
    let mut words = 0;
    let mut letters = 0;
    for word in text.unicode_words() {
        if word.starts_with(script::is_unspaced) {
            letters += word.chars().count();
        } else {
            words += 1;
        }
    }
    words + letters.div_ceil(2)
}

#[cfg(test)]
mod tests;
