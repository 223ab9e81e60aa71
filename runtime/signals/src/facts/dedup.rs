//! Content-addressed signal IDs. Case and punctuation affect an ID, because a corrected lesson may differ
//! only in those.
//!
//! Up to knowledge format 3, a lesson's ID was the hash of its [`canonical_text`]. Such IDs remain valid.

pub mod near;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{Polarity, Signal, SignalBody};
use anthill_contracts::ports::tool::canonical_json;
use icu_normalizer::ComposingNormalizerBorrowed;
use serde_json::Value;

/// Symbols for operations and units, which the canonical form retains like letters.
const OPERATORS: &str = "<>=+*%&|/\\~^$@#°€£±×÷≤≥≠";

/// Returns the ID of a new signal: the hash of its scope, its polarity and its body.
pub fn signal_id(scope: &ScopePath, polarity: Polarity, body: &SignalBody) -> SignalId {
    let Some(text) = body.text() else {
        return legacy_id(scope, polarity, body);
    };
    let visible: String = text.chars().filter(|c| !is_invisible(*c)).collect();
    let text = ComposingNormalizerBorrowed::new_nfc().normalize(visible.trim());
    SignalId::of_parts(&[scope.as_str(), polarity.as_str(), "exact text", &text].map(str::as_bytes))
}

/// Returns whether a signal's ID is the hash of its content.
pub fn has_valid_id(signal: &Signal) -> bool {
    !has_legacy_id(signal) || signal.id == legacy_id(&signal.scope, signal.polarity, &signal.body)
}

/// Returns whether a valid signal is a lesson from knowledge format 3 or earlier.
pub fn has_legacy_id(signal: &Signal) -> bool {
    signal.id != signal_id(&signal.scope, signal.polarity, &signal.body)
}

/// Returns the ID that knowledge format 3 gave a signal.
pub fn legacy_id(scope: &ScopePath, polarity: Polarity, body: &SignalBody) -> SignalId {
    let kind: &[u8] = match body {
        SignalBody::Text { .. } => b"text",
        SignalBody::Action { .. } => b"action",
    };
    let (schema, rest) = match body {
        SignalBody::Text { text } => ("", canonical_text(text)),
        SignalBody::Action { schema, args } => (schema.as_str(), canonical_args(args)),
    };
    SignalId::of_parts(&[
        scope.as_str().as_bytes(),
        polarity.as_str().as_bytes(),
        kind,
        schema.as_bytes(),
        rest.as_bytes(),
    ])
}

/// Returns the canonical form of a text: NFC, lower case, one space between words, and no sentence punctuation.
///
/// The function is idempotent.
pub fn canonical_text(text: &str) -> String {
    let nfc = ComposingNormalizerBorrowed::new_nfc();
    let seen: String = text.chars().filter(|c| !is_invisible(*c)).collect();
    let lower = nfc.normalize(&seen).to_lowercase();
    let chars: Vec<char> = nfc.normalize(&lower).chars().collect();
    let mut canonical = String::with_capacity(text.len());
    let mut gap = false;
    for (place, &c) in chars.iter().enumerate() {
        let before = place.checked_sub(1).map(|place| chars[place]);
        let after = chars.get(place + 1).copied();
        match char_treatment(c, before, after) {
            CharTreatment::Keep => {
                if gap && !canonical.is_empty() {
                    canonical.push(' ');
                }
                gap = false;
                canonical.push(c);
            }
            CharTreatment::Separate => gap = true,
            CharTreatment::Remove => {}
        }
    }
    // Removing an apostrophe may allow further characters to compose.
    nfc.normalize(&canonical).into_owned()
}

/// The treatment of one character in the canonical form.
enum CharTreatment {
    Keep,
    Separate,
    Remove,
}

fn char_treatment(c: char, before: Option<char>, after: Option<char>) -> CharTreatment {
    let is = |side: Option<char>, test: fn(char) -> bool| side.is_some_and(test);
    let in_word = is(before, is_word) && is(after, is_word);
    match c {
        c if is_word(c) || OPERATORS.contains(c) => CharTreatment::Keep,
        // `don't` and `dont` are equal.
        '\'' | '\u{2019}' if in_word => CharTreatment::Remove,
        // `1.5`, `main.rs`, `10:30`.
        '.' if in_word => CharTreatment::Keep,
        ':' | ',' if is(before, char::is_numeric) && is(after, char::is_numeric) => CharTreatment::Keep,
        // `-5` and `-v`, but neither `- item` nor `well-known`.
        '-' | '\u{2212}' if !is(before, is_word) && is(after, is_word) => CharTreatment::Keep,
        // `!=`
        '!' if after == Some('=') => CharTreatment::Keep,
        _ => CharTreatment::Separate,
    }
}

/// Whether a character is invisible, and so must not affect an ID.
const fn is_invisible(c: char) -> bool {
    matches!(c, '\u{200B}'..='\u{200F}' | '\u{202A}'..='\u{202E}' | '\u{2060}'..='\u{2064}' | '\u{FEFF}' | '\u{00AD}')
}

fn is_word(c: char) -> bool {
    // Combining marks remain after their letter if NFC has no precomposed character.
    c.is_alphanumeric() || c == '_' || matches!(c, '\u{0300}'..='\u{036F}')
}

/// Returns the canonical form of arguments: JSON with sorted keys and no spaces. Values are unchanged, because a
/// program will act on them. Invalid JSON is only trimmed.
pub fn canonical_args(args: &str) -> String {
    match serde_json::from_str::<Value>(args) {
        Ok(value) => canonical_json(&value),
        Err(_) => args.trim().to_owned(),
    }
}

#[cfg(test)]
mod tests;
