//! Decoded characters map back to their ranges in the original text.

use super::*;

/// Checks what a text says, and which part of it each letter is written as.
#[track_caller]
fn check(reading: Option<UnescapedText>, text: &str, expected: &[(&str, &str)]) {
    let reading = reading.unwrap_or_else(|| panic!("{text} says something else than what stands there"));
    let says: String = expected.iter().map(|(letter, _)| *letter).collect();
    assert_eq!(String::from_utf8_lossy(&reading.bytes), says);
    let mut at = 0;
    for (letter, written) in expected {
        let place = reading.source_range(&(at..at + letter.len()));
        assert_eq!(&text[place], *written, "{letter} in {text}");
        at += letter.len();
    }
}

#[test]
fn escapes_decode_to_their_characters() {
    for (text, expected) in [
        (r"a\nb", [("a", "a"), ("\n", r"\n"), ("b", "b")]),
        (r#"\"\\n"#, [("\"", r#"\""#), ("\\", r"\\"), ("n", "n")]),
        (
            r"\u00f6\ud83d\ude00!",
            [("ö", r"\u00f6"), ("😀", r"\ud83d\ude00"), ("!", "!")],
        ),
        (r"\x41%42\103", [("A", r"\x41"), ("B", "%42"), ("C", r"\103")]),
        (
            "&lt;&#x1F600;&#34;",
            [("<", "&lt;"), ("😀", "&#x1F600;"), ("\"", "&#34;")],
        ),
        (r"%c3%B6x", [("ö", "%c3%B6"), ("x", "x"), ("", "")]),
    ] {
        let expected: Vec<_> = expected
            .into_iter()
            .filter(|(letter, _)| !letter.is_empty())
            .collect();
        check(decode_escapes(text.as_bytes()), text, &expected);
    }
}

#[test]
fn text_without_valid_escapes_is_not_decoded() {
    for text in [
        "",
        "plain",
        "100% sure, 7%z",
        r"\ud83d",
        r"\u12",
        "a & b; &nothing; &#xD800;",
        "\\",
        "%",
    ] {
        assert!(decode_escapes(text.as_bytes()).is_none(), "{text}");
    }
    assert!(strip_punctuation("plain42ö".as_bytes()).is_none());
}

#[test]
fn bare_form_keeps_only_letters_and_digits() {
    check(
        strip_punctuation(b"--ab, c+\n4/"),
        "--ab, c+\n4/",
        &[("ab", "ab"), ("c", "c"), ("4", "4")],
    );
}
