//! Tests of extracting stemmed terms from text.

use super::{Language, Vocabulary, content_words, document_terms, is_literal, query_terms, truncate_bytes};

fn terms(text: &str) -> Vec<String> {
    Language::english().terms(text)
}

#[test]
fn terms_are_stemmed_content_words() {
    assert_eq!(terms("How are the errors handled?"), ["error", "handl"]);
    assert_eq!(terms("Bee's dances, DANCING!"), ["bee", "danc", "danc"]);
    assert_eq!(
        terms("don't call read_file twice"),
        ["call", "read", "file", "read_file", "twice"]
    );
    assert_eq!(terms("Größe 42 x"), ["größe", "42"]);
    assert_eq!(terms(&"x".repeat(100)), Vec::<String>::new(), "data is no word");
}

#[test]
fn content_words_keep_their_spelling() {
    assert_eq!(
        content_words("What does the Borrow Checker check, and when does a borrow end?"),
        ["Borrow", "Checker", "check", "end"]
    );
    assert_eq!(content_words("What is it?"), Vec::<String>::new());
}

#[test]
fn bags_count_terms_with_shared_ids() {
    let mut vocabulary = Vocabulary::default();
    let of = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
    let first = vocabulary.count_terms(&of(&["a", "b", "a"]));
    let second = vocabulary.count_terms(&of(&["b"]));
    assert_eq!(first.into_iter().collect::<Vec<_>>(), [(0, 2), (1, 1)]);
    assert_eq!(second.into_iter().collect::<Vec<_>>(), [(1, 1)]);
}

#[test]
fn head_ends_at_a_char_boundary() {
    assert_eq!(truncate_bytes("aé", 2), "a");
    assert_eq!(truncate_bytes("aé", 9), "aé");
}

#[test]
fn identifiers_count_whole_and_in_parts() {
    let language = Language::english();
    let found = document_terms("Set kiln.heat, maxAge, KILN_DOOR or --dry-run.", language);
    for question in [
        "kiln.heat",
        "heat",
        "maxAge",
        "max age",
        "KILN_DOOR",
        "door",
        "--dry-run",
        "dry",
    ] {
        let asked = query_terms(question, language);
        assert!(
            asked.iter().all(|term| found.contains(term)),
            "{question}: {found:?}"
        );
    }
    assert!(!document_terms("a dry run", language).contains(&"--dry-run".to_owned()));
}

#[test]
fn literals_are_distinguished_from_words() {
    for word in [
        "--force",
        "-x",
        "max_age",
        "open(path)",
        "a=1",
        ".kilnrc",
        "kiln.toml",
        "maxAge",
        "[tool]",
    ] {
        assert!(is_literal(word), "{word}");
    }
    for word in [
        "well-known",
        "e.g.",
        "3.50",
        "(see",
        "-",
        "GitHub",
        "[1]",
        "größer",
    ] {
        assert!(!is_literal(word), "{word}");
    }
}
