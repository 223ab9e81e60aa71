//! Questions are split into parts and terms.

use super::{ExpectedAnswer, PARTS_MAX, ParsedQuestion, TERMS_MAX};
use crate::extract::words::Language;

fn question(text: &str) -> ParsedQuestion {
    ParsedQuestion::new(text, Language::english())
}

#[test]
fn a_question_without_a_subject_has_no_parts() {
    assert!(question("Summarize these documents").parts.is_empty());
    assert!(question("").parts.is_empty());
    assert_eq!(question("Summarize ownership").parts.len(), 1);
}

#[test]
fn a_synonym_counts_less_than_the_word() {
    let question = question("delete");
    let value = |text: &str| question.hits(&Language::english().terms(text)).value(0);
    assert!(value("deleted") > value("removing") && value("removing") > value("painted"));
}

#[test]
fn wording_determines_the_expected_answer_kind() {
    for (text, expected) in [
        ("How do I fire a pot?", ExpectedAnswer::Instruction),
        ("How do ants dig?", ExpectedAnswer::Anything),
        ("How long is a firing?", ExpectedAnswer::Number),
        ("What is the default heat?", ExpectedAnswer::Number),
        (
            "Which environment variable sets the heat?",
            ExpectedAnswer::Variable,
        ),
        ("Where are logs kept?", ExpectedAnswer::Location),
        ("What is a kiln?", ExpectedAnswer::Definition),
    ] {
        assert_eq!(question(text).parts[0].expects, expected, "{text}");
    }
}

#[test]
fn terms_and_parts_are_limited() {
    let words: Vec<String> = (0..=TERMS_MAX).map(|number| format!("term{number}")).collect();
    assert_eq!(question(&words.join(" ")).terms.len(), TERMS_MAX);
    assert_eq!(question(&words.join("? ")).parts.len(), PARTS_MAX);
}

#[test]
fn compound_questions_are_split() {
    for (question, wanted) in [
        (
            "How do colonies find food, and what keeps them from getting stuck?",
            vec![
                "How do colonies find food,",
                "and what keeps them from getting stuck?",
            ],
        ),
        (
            "How do ants, bees and wasps find food?",
            vec!["How do ants, bees and wasps find food?"],
        ),
        (
            "When and where was it found?",
            vec!["When and where was it found?"],
        ),
        (
            "What is a lease? What ends it?",
            vec!["What is a lease?", "What ends it?"],
        ),
        (
            "Wie finden Ameisen Futter, und was hält sie davon ab?",
            vec!["Wie finden Ameisen Futter,", "und was hält sie davon ab?"],
        ),
        ("", vec![""]),
    ] {
        assert_eq!(super::parts::split(question), wanted);
    }
}
