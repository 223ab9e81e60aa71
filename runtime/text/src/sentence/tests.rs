//! Sentence splitting follows the punctuation of each language.

use super::*;

fn check(text: &str, expected: &[&str]) {
    let found: Vec<&str> = split(text).into_iter().map(|(_, sentence)| sentence).collect();
    assert_eq!(found, expected);
    for (at, sentence) in split(text) {
        assert!(text[at..].starts_with(sentence));
    }
}

#[test]
fn full_stops_of_many_scripts_end_sentences() {
    check("One. Two! Three?  Four", &["One.", "Two!", "Three?", "Four"]);
    check(
        "蚂蚁寻找食物。它们沿着路走！为什么？",
        &["蚂蚁寻找食物。", "它们沿着路走！", "为什么？"],
    );
    check(
        "चींटियाँ भोजन खोजती हैं। वे राह पर चलती हैं।",
        &["चींटियाँ भोजन खोजती हैं।", "वे राह पर चलती हैं।"],
    );
    check(
        "هل يجد النمل الطعام؟ نعم يجده.",
        &["هل يجد النمل الطعام؟", "نعم يجده."],
    );
    check(
        "¿Cómo comen? ¡Así comen! Y ya.",
        &["¿Cómo comen?", "¡Así comen!", "Y ya."],
    );
}

#[test]
fn abbreviations_and_numbers_do_not_end_sentences() {
    check(
        "Use it, e.g. Cargo, as Dr. Smith did. See J. Doe.",
        &["Use it, e.g. Cargo, as Dr. Smith did.", "See J. Doe."],
    );
    check(
        "It costs 3.50 in v1.2 of lib.rs.",
        &["It costs 3.50 in v1.2 of lib.rs."],
    );
    check(
        "Ameisen u.a. Insekten finden z.B. Zucker. Das geht.",
        &["Ameisen u.a. Insekten finden z.B. Zucker.", "Das geht."],
    );
}

#[test]
fn a_space_ends_long_sentences_of_thai() {
    let clause = "มดหาอาหารโดยเดินตามรอยฟีโรโมนที่มดตัวอื่นทิ้งไว้บนพื้นดินก่อนหน้านั้น";
    let text = format!("{clause} {clause} {clause}");
    check(&text, &[clause, clause, clause]);
}

#[test]
fn sentence_terminator_is_detected_and_chosen_by_script() {
    for ended in [
        "It is.",
        "「はい。」",
        "好吗？",
        "ठीक है।",
        "نعم؟",
        "\"So.\"",
        "(so!)",
    ] {
        assert!(has_terminator(ended), "{ended}");
    }
    assert!(!has_terminator("no end"));
    assert_eq!((full_stop("end"), full_stop("蚂蚁")), ('.', '\u{3002}'));
}

#[test]
fn terminating_punctuation_run_is_limited() {
    // The full stop and the space belong to the row.
    let sentences = |signs: usize| split(&format!("One.{} Two.", ")".repeat(signs - 2))).len();
    assert_eq!([SYMBOL_RUN_MAX, SYMBOL_RUN_MAX + 1].map(sentences), [2, 1]);
}

#[test]
fn abbreviation_length_is_limited() {
    let is_known = |bytes: usize| ends_in_abbreviation(&format!("{}dr.", "(".repeat(bytes - 3)));
    assert_eq!(
        [ABBREVIATION_BYTES_MAX, ABBREVIATION_BYTES_MAX + 1].map(is_known),
        [true, false]
    );
}

#[test]
fn closing_punctuation_after_a_terminator_is_limited() {
    let is_found = |signs: usize| has_terminator(&format!("One.{}", ")".repeat(signs)));
    assert_eq!([CLOSING_MAX, CLOSING_MAX + 1].map(is_found), [true, false]);
}
