//! Moves of widths and debates, written as strings: a letter is an answer, `.` is open, `!` has failed and `$` is out of budget.

use serde_json::json;

use super::*;

fn attempts(text: &str) -> Vec<Attempt> {
    let attempt = |letter: u8| match letter {
        b'.' => Attempt::Open,
        b'!' => Attempt::Failed,
        b'$' => Attempt::OutOfBudget,
        // `a` has the lowest score, and `z` a full one.
        _ => Attempt::Answered {
            key: Digest::of(&[letter]),
            score: u32::from(letter - b'a') * 40,
        },
    };
    text.bytes().map(attempt).collect()
}

fn short(next: &EnsembleAction) -> String {
    match next {
        EnsembleAction::Take(position, _) => format!("Take({position})"),
        other => format!("{other:?}"),
    }
}

#[test]
fn a_width_starts_only_the_attempts_that_can_matter() {
    let cases = [
        (Selector::Majority, "", "Start(3)"),
        (Selector::Majority, "aa.", "Wait"),
        (Selector::Majority, "aaa", "Take(0)"),
        (Selector::Majority, "baa", "Start(1)"),
        (Selector::Majority, "abc", "Start(2)"),
        (Selector::Majority, "b!aa!", "Take(2)"),
        (Selector::Majority, "abcab", "Take(0)"),
        (Selector::Majority, "!!aa.", "Take(2)"),
        (Selector::Majority, "ab$", "Take(0)"),
        (Selector::Majority, "!!!!!", "Fail"),
        (Selector::FirstValid, "!.b", "Take(2)"),
        (Selector::FirstValid, "!!!", "Start(2)"),
        (Selector::Check, ".z.", "Take(1)"),
        (Selector::Check, "acb", "Start(2)"),
        (Selector::Check, "acbca", "Take(1)"),
        (Selector::Judge, "aaa", "Take(0)"),
        (Selector::Judge, "aabbc", "Judge"),
        (Selector::Judge, "!!a!!", "Take(2)"),
        (Selector::All, "aaa", "Start(2)"),
        (Selector::All, "aaab!", "TakeAll"),
    ];
    for (select, text, expected) in cases {
        let next = next_for_width(&Width::new(5, select), &attempts(text));
        assert_eq!(short(&next), expected, "{select:?} after `{text}`");
    }
}

#[test]
fn debate_ends_on_agreement_or_at_its_limits() {
    let debate = Debate {
        rounds: 3,
        tokens: Some(600),
        ..Debate::new(vec!["other".to_owned()])
    };
    let cases = [
        ("", 100, "Start(2)"),
        ("a.", 100, "Wait"),
        ("aa", 100, "Take(0)"),
        ("a!", 100, "Start(2)"),
        ("abbb", 100, "Take(2)"),
        ("abab", 100, "Start(2)"),
        ("abab", 101, "Judge"),
        ("ababab", 1, "Judge"),
        ("a$", 1, "Judge"),
        ("!!!!!!", 1, "Fail"),
    ];
    for (text, tokens, expected) in cases {
        let next = next_for_debate(&debate, &attempts(text), &vec![tokens; text.len()]);
        assert_eq!(short(&next), expected, "after `{text}`");
    }
}

#[test]
fn answers_agree_despite_their_form() {
    let agree = |left: Value, right: Value, compare| {
        comparison_key(&left, compare) == comparison_key(&right, compare)
    };
    assert!(agree(json!("New  York."), json!("new york"), None));
    assert!(agree(json!("So:\r\n42\r\n"), json!("Thus\n42"), Some(LAST_LINE)));
    assert!(agree(
        json!({ "n": 4.0, "why": "a" }),
        json!({ "n": 4, "why": "b" }),
        Some("/n")
    ));
    assert!(!agree(json!("4.1"), json!("41"), None));
    assert!(!agree(
        json!("[89014103211118510720]"),
        json!("[89014103211118510721]"),
        None
    ));
    assert!(!agree(json!({ "a": 1 }), json!({ "a": 2 }), Some("/missing")));
}

#[test]
fn votes_compare_answers_and_not_their_formatting() {
    let key = |text: &str| comparison_key(&text.into(), Some(LAST_LINE));
    for text in [
        "```\n4200\n```",
        "So:\n```text\n4200\n```\n\n---",
        "**Answer:** 4,200.",
        "#### `4200.00`",
        "```4200\n```",
        "$$\n\\boxed{4200}\n$$",
        "<answer>\n4200\n</answer>",
    ] {
        assert_eq!(key(text), key("4200"), "{text}");
        assert_ne!(key(&text.replace("200", "201")), key("4200"), "{text}");
    }
    for (one, other) in [
        ("-4", "4"),
        ("2**3", "23"),
        ("4,2", "42"),
        ("40", "4"),
        ("3.1", "3.10"),
        ("a\n<", "a\n>"),
    ] {
        assert_ne!(key(one), key(other), "{one}");
    }
    let whole = |text: &str| comparison_key(&text.into(), None);
    assert_eq!(
        whole("```json\n{\"a\": 1, \"b\": 2}\n```"),
        whole("{\"b\":2.0,\"a\":1}")
    );
}
