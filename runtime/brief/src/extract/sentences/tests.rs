//! Tests of sentence splitting, and of filtering out text that is not a sentence.

use super::{CHARS_MAX, split, standalone_score, to_claim_text};
use crate::extract::words::Language;

fn sentences(text: &str) -> Vec<&str> {
    split(text).into_iter().map(|(_, sentence)| sentence).collect()
}

#[test]
fn splitting_ignores_abbreviations_and_decimals() {
    assert_eq!(
        sentences("One. Two! Three?  Four"),
        ["One.", "Two!", "Three?", "Four"]
    );
    assert_eq!(
        sentences("Use a tool, e.g. Cargo, as Dr. Smith did. See J. Doe et al. 2020 too."),
        [
            "Use a tool, e.g. Cargo, as Dr. Smith did.",
            "See J. Doe et al. 2020 too."
        ]
    );
    assert_eq!(
        sentences("It costs 3.50 in v1.2 of lib.rs."),
        ["It costs 3.50 in v1.2 of lib.rs."]
    );
    assert_eq!(sentences(" \n "), Vec::<&str>::new());
}

#[test]
fn offsets_point_at_the_sentence() {
    let text = "  Äpfel fallen.  Birnen auch. ";
    for (offset, sentence) in split(text) {
        assert_eq!(&text[offset..offset + sentence.len()], sentence);
    }
}

/// Korean says in 18 characters what takes 40 letters, and was left out as too short.
#[test]
fn short_korean_sentences_are_accepted() {
    let language = Language::english();
    for text in [
        "\u{ac1c}\u{bbf8}\u{b294} \u{ae38}\u{c744} \u{b530}\u{b77c} \u{ba39}\u{c774}\u{b97c} \u{cc3e}\u{b294}\u{b2e4}.",
        "\u{c77c}\u{bca8}\u{c740} \u{bc24}\u{c5d0}\u{b3c4} \u{ba39}\u{c774}\u{b97c} \u{c9d1}\u{c73c}\u{b85c} \u{b098}\u{b978}\u{b2e4}.",
    ] {
        assert!(standalone_score(text, language).is_some(), "{text}");
    }
}

#[test]
fn non_sentences_are_filtered_out() {
    let language = Language::english();
    for text in [
        "Getting Started With The Async Runtime Book",
        "Home | Docs | Blog | About us and them",
        "let x = vec![1, 2, 3]; println!(\"{}\", x.len());",
        "Too short.",
        "name: value, other_name: other_value = <T as Into<U>>::into",
        "2024-01-01 12:00:00 INFO 192.168.0.1 200 1234 5678",
        "a table with few words",
    ] {
        assert_eq!(standalone_score(text, language), None, "{text}");
    }
    assert_eq!(
        standalone_score(&"A very long sentence goes on. ".repeat(20), language),
        None
    );
}

#[test]
fn a_self_contained_sentence_scores_higher() {
    let language = Language::english();
    let worth = |text: &str| standalone_score(text, language).expect(text);
    let plain = worth("The borrow checker rejects two mutable references at once.");
    assert!((plain - 1.0).abs() < f64::EPSILON);
    for worse in [
        "However, the borrow checker rejects two mutable references.",
        "It rejects two mutable references at the same time.",
        "Does the borrow checker reject two mutable references?",
        "As chapter 4 shows, the borrow checker rejects mutable references.",
        "rejecting two mutable references at once is what the borrow checker does",
        "Copyright of the borrow checker and its references is with the authors.",
    ] {
        assert!(worth(worse) < plain, "{worse}");
    }
}

#[test]
fn list_markers_are_stripped_from_claims() {
    assert_eq!(
        to_claim_text("- Use `clap` for\n arguments"),
        "Use `clap` for arguments."
    );
    assert_eq!(to_claim_text("12. Do this first."), "Do this first.");
    assert_eq!(to_claim_text("--force skips it"), "--force skips it.");
    assert_eq!(to_claim_text("1984 was a book"), "1984 was a book.");
    assert_eq!(to_claim_text("He said \"no.\""), "He said \"no.\"");
    assert_eq!(to_claim_text("As follows:"), "As follows.");
}

#[test]
fn sentence_length_is_limited() {
    let of_length = |chars: usize| {
        let words = format!("The {}", "ants follow trails and ".repeat(CHARS_MAX));
        let text: String = words.chars().take(chars - 1).chain(['.']).collect();
        standalone_score(&text, Language::english())
    };
    assert!(of_length(CHARS_MAX).is_some());
    assert_eq!(of_length(CHARS_MAX + 1), None);
}
