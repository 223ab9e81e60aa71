//! Tests of checking a job's outcome against an eval's expectations, and of the failure messages.

use anthill_contracts::job::plan::PlanCondition;
use serde_json::json;

use super::*;

fn end(result: Value) -> EvalOutcome {
    EvalOutcome {
        status: JobStatus::Succeeded,
        reason: String::new(),
        score: Some(0.5),
        result,
    }
}

#[track_caller]
fn check(expect: Value, end: &EvalOutcome, reasons_expected: &[&str]) {
    let expect: Expect = serde_json::from_value(expect).expect("it can be read");
    assert_eq!(unmet_expectations(&expect, end), reasons_expected, "{expect:?}");
}

#[test]
fn status_score_and_result_are_checked() {
    let trip = end(json!({ "stops": ["Rome"], "far": false, "days": 3 }));
    check(json!({}), &trip, &[]);
    check(
        json!({ "score_min": 0.5, "result": [{ "at": "/far", "is": false }] }),
        &trip,
        &[],
    );
    check(
        json!({ "score_min": 0.8, "result": [{ "at": "/far", "is": true }, { "at": "/days", "above": 3 }, { "at": "/x", "is": 1 }] }),
        &trip,
        &[
            "expected a score of at least 0.8, found 0.500",
            "expected that `/far` is true, found false",
            "expected that `/days` is above 3, found 3",
            "expected that `/x` is 1, found nothing",
        ],
    );
    let unmeasured = EvalOutcome { score: None, ..trip };
    check(
        json!({ "score_min": 0.8 }),
        &unmeasured,
        &["expected a score of at least 0.8, found none"],
    );
}

/// What else is wrong follows from the end that the job has not come to.
#[test]
fn a_wrong_status_is_the_only_reported_failure() {
    let paused = EvalOutcome {
        status: JobStatus::Paused,
        reason: "(budget_exhausted:steps) the limit on steps is reached".to_owned(),
        ..end(Value::Null)
    };
    let expected = "expected succeeded, found paused (budget_exhausted:steps) the limit on steps is reached";
    check(json!({ "result": [{ "is": "a" }] }), &paused, &[expected]);
    check(json!({ "status": "paused" }), &paused, &[]);
}

#[test]
fn a_result_is_json_or_trimmed_text() {
    let check = |body: &str, expected: Value| assert_eq!(result_value(body.as_bytes()), expected, "{body}");
    check("{\"a\": 1}\n", json!({ "a": 1 }));
    check("[1]", json!([1]));
    check("- one\n- two\n", json!("- one\n- two"));
    check("7\n", json!("7"));
    check("{no data", json!("{no data"));
}

#[test]
fn a_long_value_is_truncated() {
    let shown = |length: usize| {
        let expect = Expect {
            result: vec![PlanCondition {
                is: Some(anthill_contracts::job::plan::Constant::Truth(true)),
                ..PlanCondition::default()
            }],
            ..Expect::default()
        };
        let reason = unmet_expectations(&expect, &end("x".repeat(length).into())).remove(0);
        reason.split("found ").nth(1).map(|found| found.chars().count())
    };
    // Two are the quotation marks.
    assert_eq!(shown(SHOWN_CHARS_MAX - 2), Some(SHOWN_CHARS_MAX));
    assert_eq!(shown(SHOWN_CHARS_MAX + 1), Some(SHOWN_CHARS_MAX));
}
