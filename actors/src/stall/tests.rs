//! Tests of stall detection, including progress that only resembles a loop.

use serde_json::{Value, json};

use super::*;

fn call(tool: &str, args: Value) -> ToolCall {
    ToolCall {
        call: String::new(),
        tool: tool.to_owned(),
        args,
    }
}

/// Feeds calls, each `TOOL RESULT`. Answers with the number of the one that strikes, from 1, and what was seen.
fn strike(done: &[&str]) -> Option<(usize, String)> {
    let mut detector = StallDetector::default();
    let mut done = (1..).zip(done);
    done.find_map(|(number, done)| {
        let (tool, result) = done.split_once(' ').expect("a tool and its result");
        let seen = detector.record_call(&call(tool, json!({ "n": 1 })), result)?;
        Some((number, seen))
    })
}

#[test]
fn repeated_calls_with_equal_results_are_a_stall() {
    let check = |done: &[&str], expected: Option<usize>| {
        assert_eq!(strike(done).map(|(number, _)| number), expected, "{done:?}");
    };
    let most = SAME_RESULTS_MAX as usize + FRUITLESS_MAX;
    check(&vec!["a x"; most], None);
    check(&vec!["a x"; most + 1], Some(most + 1));
    check(&["a x", "b y"].repeat(3), Some(6));
    check(&["a x", "b y", "c z"].repeat(3), Some(8));
    // Another call between hides no circle.
    check(&["a x", "a x", "a x", "b y", "a x", "a x"], Some(6));
}

#[test]
fn progress_is_not_a_stall() {
    let check = |done: &[&str]| assert_eq!(strike(done), None, "{done:?}");
    let polls: Vec<String> = (0..12).map(|percent| format!("status {percent}")).collect();
    check(&polls.iter().map(String::as_str).collect::<Vec<_>>());
    // It stands still for a while, and moves.
    check(&["status 1", "status 1", "status 1", "status 2"]);
    check(&["get busy", "get busy", "get busy", "get page", "put page"]);
    // A list that is looked at between files.
    let files: Vec<String> = (0..8).map(|file| format!("read_{file} text")).collect();
    let reading: Vec<&str> = files
        .iter()
        .flat_map(|file| [file.as_str(), "list files"])
        .collect();
    check(&reading);
}

#[test]
fn arguments_in_another_order_are_the_same_call() {
    let mut detector = StallDetector::default();
    let orders = [r#"{"a": 1, "b": 2}"#, r#"{ "b": 2, "a": 1 }"#];
    let seen = orders.iter().cycle().take(4).filter_map(|args| {
        let args = serde_json::from_str(args).expect("JSON");
        detector.record_call(&call("search", args), "nothing")
    });
    assert_eq!(
        seen.collect::<Vec<_>>(),
        [r#"it made the call `search {"a":1,"b":2}` 4 times, with the same result each time"#]
    );
}

#[test]
fn several_calls_are_named_once_each() {
    let (_, seen) = strike(&["a x", "b y"].repeat(3)).expect("a circle");
    assert_eq!(
        seen,
        r#"it repeated the same sequence of calls with the same results: `a {"n":1}`, `b {"n":1}`"#
    );
}

#[test]
fn identical_rejections_are_limited() {
    let mut detector = StallDetector::default();
    for _ in 0..REJECTIONS_MAX {
        assert_eq!(detector.record_rejection("the moon", "too_long: 9 words"), None);
        assert_eq!(detector.record_rejection("the moon", "claim_uncited: 1"), None);
        assert_eq!(detector.record_rejection("the sun", "too_long: 9 words"), None);
    }
    assert_eq!(
        detector
            .record_rejection(" the moon\n", "too_long: 9 words")
            .as_deref(),
        Some("it gave the same answer 3 times, and it was rejected each time: too_long: 9 words")
    );
}

#[test]
fn long_reasons_are_truncated() {
    let whole = "é".repeat(SHOWN_CHARS_MAX);
    let check = |reasons: &str, expected: &str| {
        let mut detector = StallDetector::default();
        let told = (0..=REJECTIONS_MAX).find_map(|_| detector.record_rejection("the moon", reasons));
        let told = told.expect("it has stalled");
        assert!(
            told.ends_with(&format!(" rejected each time: {expected}")),
            "{told}"
        );
    };
    check(&whole, &whole);
    let cut: String = whole.chars().skip(1).collect();
    check(&format!("{whole}é"), &format!("{cut}…"));
}
