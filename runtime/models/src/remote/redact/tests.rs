//! Tests that API keys are redacted from errors.

use super::KeyRedactor;

#[test]
fn configured_key_is_redacted_in_every_encoding() {
    let redactor = KeyRedactor::new(Some("s3cret/+=key"));
    for said in [
        "s3cret/+=key",
        "s3cret%2F%2b=key",
        r"s3cret\/+=key",
        "czNjcmV0Lys9a2V5",
    ] {
        assert_eq!(
            redactor.redact(&format!("x={said}&y")),
            "x=[redacted]&y",
            "{said}"
        );
    }
}

#[test]
fn key_like_strings_are_redacted() {
    let redactor = KeyRedactor::new(None);
    assert_eq!(
        redactor.redact("bad key 'sk-proj-0123456789' (AIzaSyA1234567890), sk-abc****wxyz."),
        "bad key '[redacted]' ([redacted]), [redacted]"
    );
}

#[test]
fn ordinary_words_are_not_redacted() {
    for text in [
        "the key-value store of sk-learn, naïvely",
        "",
        "漢字 sk-",
        "key-value",
    ] {
        assert_eq!(
            KeyRedactor::new(Some("abc")).redact(text),
            text,
            "too short a key would hit words"
        );
    }
}
