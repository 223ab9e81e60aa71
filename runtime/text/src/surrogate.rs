//! Halves of surrogate pairs in JSON. Python and JavaScript write one when a text was cut within a character, and `serde_json`
//! rejects it.

use std::borrow::Cow;

/// The length of a `\uXXXX` escape.
const ESCAPE_BYTES: usize = 6;

/// Returns the position of the first escaped surrogate that lacks its other half.
pub fn find_lone_surrogate(json: &[u8]) -> Option<usize> {
    // 2 for a high surrogate, and 3 for a low one.
    let half = |at: usize| match json.get(at..at + ESCAPE_BYTES) {
        Some([b'\\', b'u', b'd' | b'D', rest @ ..]) if rest.iter().all(u8::is_ascii_hexdigit) => {
            char::from(rest[0]).to_digit(16).map_or(0, |digit| digit / 4)
        }
        _ => 0,
    };
    let mut at = 0;
    loop {
        at += memchr::memchr(b'\\', json.get(at..)?)?;
        at += match half(at) {
            2 if half(at + ESCAPE_BYTES) == 3 => 2 * ESCAPE_BYTES,
            2 | 3 => return Some(at),
            _ => 2,
        };
    }
}

/// Replaces each escaped surrogate that lacks its other half with the replacement character.
pub fn replace_lone_surrogates(json: &str) -> Cow<'_, str> {
    let mut replaced = Cow::Borrowed(json);
    let mut end = 0;
    while let Some(offset) = find_lone_surrogate(&json.as_bytes()[end..]) {
        end += offset + ESCAPE_BYTES;
        replaced
            .to_mut()
            .replace_range(end - ESCAPE_BYTES..end, r"\ufffd");
    }
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lone_halves_are_replaced() {
        for (json, expected) in [
            (r"a \ud83d", r"a \ufffd"),
            (r"\ude00\ud83d\ud83d\ude00", r"\ufffd\ufffd\ud83d\ude00"),
            (r"\\ud83d \ud7ff \ud8é \", r"\\ud83d \ud7ff \ud8é \"),
        ] {
            assert_eq!(replace_lone_surrogates(json), expected);
        }
    }
}
