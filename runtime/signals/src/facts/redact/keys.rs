//! Recognizes secret keys by their shape: a well-known prefix, hexadecimal digits or random characters.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use super::{RedactionCandidate, compile};

pub(super) const BASE64: &str = r"[[:alnum:]+/][[:alnum:]+/=_-]{23,}";

/// A JSON web token, a Google token, a fingerprint, or any long word.
pub(super) const WORD: &str = r"(?:eyJ|ya29\.)[[:word:]-]{8,}(?:\.[[:word:]-]+)*|[[:xdigit:]]{2}(?::[[:xdigit:]]{2}){7,}|[[:word:]-]{12,}";

static PREFIX: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"^(?:(?:sk|xai|glpat|xox[abps]|pypi|key)-|(?:[spr]k|gsk|gh[pousr]|github_pat|hf|npm|dop_v1)_|AIza|A[KS]IA|eyJ|ya29\.)",
    )
});

/// Minimum number of hexadecimal digits for an identifier: half a UUID.
const HEX_MIN: usize = 16;

/// Minimum length for random-looking text to count as a key.
const RANDOM_MIN: usize = 24;

/// Minimum length of an unbroken run of letters and digits that is unusual in a name.
const RUN_MIN: usize = 12;

/// Locates a Base64 secret. Paths and assignments use the same alphabet, so they are left to `locate_key_in_word`,
/// which masks only their random parts.
pub(super) fn locate_base64(found: &RedactionCandidate<'_>) -> Option<Range<usize>> {
    let value = match found.text.split_once('=') {
        Some((_, value)) if value.len() >= RANDOM_MIN => value,
        _ => found.text,
    };
    let is_path = value.contains(['-', '_']) || found.before.ends_with('.') || value.split('/').any(is_hex);
    let is_encoded = value.contains('+') || value.ends_with('=') || (value.contains('/') && !is_path);
    (is_encoded && value.contains(char::is_uppercase) && is_random(value)).then(|| found.suffix_range(value))
}

pub(super) fn locate_key_in_word(found: &RedactionCandidate<'_>) -> Option<Range<usize>> {
    let word = found.text;
    let has_prefix = PREFIX.find(word).is_some_and(|prefix| {
        let rest = &word[prefix.end()..];
        let is_blank = rest.ends_with("xxxx") || rest.ends_with("XXXX");
        !is_blank && (has_long_run(rest) || rest.contains(char::is_numeric) || !reads_as_words(rest))
    });
    let has_hex = word.split('_').chain(word.split('-')).any(is_hex);
    (has_prefix || has_hex || (has_long_run(word) && is_random(word))).then(|| found.range())
}

/// Splits an identifier into its words and numbers: `getAPI_key2` into `get`, `API`, `key` and `2`.
pub(super) fn words(identifier: &str) -> impl Iterator<Item = &str> {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| compile("[A-Z]?[a-z]+|[A-Z]+|[0-9]+"));
    PATTERN.find_iter(identifier).map(|word| word.as_str())
}

/// Returns whether an identifier consists mostly of pronounceable words.
pub(super) fn reads_as_words(identifier: &str) -> bool {
    let is_vowel = |c: char| "aeiouyAEIOUY".contains(c);
    let has_lowercase = identifier.contains(char::is_lowercase);
    let is_word = |word: &&str| {
        word.len() >= 3
            && word.contains(is_vowel)
            && word.split(is_vowel).all(|consonants| consonants.len() <= 4)
            && (!has_lowercase || identifier.contains('_') || word.ends_with(char::is_lowercase))
    };
    let spoken: usize = words(identifier).filter(is_word).map(str::len).sum();
    let numbers = words(identifier).filter(|word| word.starts_with(char::is_numeric));
    numbers.count() <= 2 && spoken * 5 >= identifier.bytes().filter(u8::is_ascii_alphanumeric).count() * 3
}

fn has_long_run(word: &str) -> bool {
    word.split(['-', '_'])
        .any(|run| run.len() >= RUN_MIN || words(run).count() > 4)
}

fn is_hex(word: &str) -> bool {
    let digits = || word.bytes().filter(|byte| !matches!(byte, b'-' | b':'));
    digits().all(|byte| byte.is_ascii_hexdigit())
        && digits().count() >= HEX_MIN
        && digits().any(|byte| byte.is_ascii_digit())
        && digits().any(|byte| byte.is_ascii_alphabetic())
}

/// Returns whether lowercase letters, capitals and digits alternate as they do in random text.
fn is_random(word: &str) -> bool {
    let class = |byte: u8| (byte.is_ascii_digit(), byte.is_ascii_uppercase());
    let changes = word
        .as_bytes()
        .windows(2)
        .filter(|pair| class(pair[0]) != class(pair[1]));
    word.len() >= RANDOM_MIN
        && word.contains(char::is_numeric)
        && changes.count() * 4 >= word.len()
        && !reads_as_words(word)
}
