//! Tests that no form of a usage report makes a call free.

use anthill_contracts::ports::model::{Message, ModelRequest, TokenCountSource};
use serde_json::{Value, json};

use super::{PLAUSIBLE_FACTOR_MAX, PLAUSIBLE_SLACK_TOKENS, ReportedUsage, is_plausible, read_count};
use crate::estimate;

fn request() -> ModelRequest {
    ModelRequest {
        model: "test/m".parse().expect("a name"),
        system: String::new(),
        messages: vec![Message::user("x".repeat(400))],
        tools: Vec::new(),
        answer_schema: None,
        answer_tokens_max: 100,
        ..ModelRequest::default()
    }
}

/// The counts of chat completions in `usage`, settled: in, out and where they come from.
fn settled(usage: &Value) -> (u64, u64, TokenCountSource) {
    let tally = ReportedUsage {
        tokens_in: read_count(usage, "/in"),
        cached_in: read_count(usage, "/cached"),
        cache_written: None,
        tokens_out: read_count(usage, "/out"),
        total: read_count(usage, "/total"),
        ..ReportedUsage::default()
    };
    let (usage, counted) = tally.billable_usage(&request(), false);
    (usage.tokens_in, usage.tokens_out, counted)
}

#[test]
fn reported_usage_is_charged_in_any_format() {
    for usage in [
        json!({"in": 50, "out": 5}),
        json!({"in": 50.0, "out": 4.2}),
        json!({"in": "50", "out": " 5 "}),
        json!({"total": 55, "out": 5}),
        json!({"total": 55, "in": 50, "out": 0}),
        json!({"total": 55, "in": 50, "out": 2}),
        json!({"total": 5, "in": 50, "out": 5}),
    ] {
        assert_eq!(settled(&usage), (50, 5, TokenCountSource::Provider), "{usage}");
    }
    // Beyond the bound is charged, too: a provider may put words of its own before the prompt.
    assert_eq!(
        settled(&json!({"in": 5_000, "out": 300})),
        (5_000, 300, TokenCountSource::Provider)
    );
}

#[test]
fn missing_usage_is_charged_at_the_worst_case() {
    let bound = estimate::prompt_tokens_max(&request());
    for usage in [
        json!(null),
        json!({}),
        json!({"in": 0, "out": 0}),
        json!({"in": -5, "out": -1}),
        json!({"in": null, "out": "many"}),
        json!({"in": 1e300, "out": u64::MAX}),
        json!({"in": "inf", "out": "NaN"}),
        json!({"total": u64::MAX}),
        json!({"in": true, "out": [5]}),
    ] {
        assert_eq!(settled(&usage), (bound, 100, TokenCountSource::Bound), "{usage}");
    }
    assert_eq!(settled(&json!({"out": 5})), (bound, 5, TokenCountSource::Partly));
    assert_eq!(
        settled(&json!({"in": 50, "out": 0})),
        (50, 100, TokenCountSource::Partly)
    );
    assert_eq!(
        settled(&json!({"total": 550})),
        (450, 100, TokenCountSource::Partly)
    );
    assert_eq!(settled(&json!({"total": 60})), (0, 60, TokenCountSource::Partly));
}

#[test]
fn zero_output_is_trusted_for_an_empty_response() {
    let tally = ReportedUsage {
        tokens_in: Some(50),
        tokens_out: Some(0),
        ..ReportedUsage::default()
    };
    assert_eq!(
        tally.billable_usage(&request(), true).1,
        TokenCountSource::Provider
    );
}

#[test]
fn later_counts_never_lower_earlier_ones() {
    let mut tally = ReportedUsage {
        tokens_in: Some(50),
        cached_in: Some(20),
        tokens_out: Some(1),
        ..ReportedUsage::default()
    };
    tally.merge(ReportedUsage {
        tokens_in: Some(0),
        cached_in: None,
        tokens_out: Some(7),
        ..ReportedUsage::default()
    });
    tally.merge(ReportedUsage::default());
    let (usage, counted) = tally.billable_usage(&request(), false);
    assert_eq!((usage.tokens_in, usage.cached_in, usage.tokens_out), (50, 20, 7));
    assert_eq!(counted, TokenCountSource::Provider);
}

#[test]
fn cached_count_above_the_input_is_ignored() {
    let tally = ReportedUsage {
        tokens_in: Some(50),
        cached_in: Some(60),
        tokens_out: Some(1),
        ..ReportedUsage::default()
    };
    assert_eq!(tally.billable_usage(&request(), false).0.cached_in, 0);
}

#[test]
fn count_far_above_the_reservation_is_distrusted() {
    let reserved = 1_000;
    let most = reserved * PLAUSIBLE_FACTOR_MAX + PLAUSIBLE_SLACK_TOKENS;
    assert!(is_plausible(most, reserved));
    assert!(!is_plausible(most + 1, reserved));
}

#[test]
fn cached_tokens_missing_from_the_prompt_count_are_added() {
    for (prompt, whole) in [(12, 6_012), (6_012, 6_012)] {
        let usage = json!({ "prompt_tokens": prompt, "cache_creation_input_tokens": 5_000, "cache_read_input_tokens": 1_000 });
        let (usage, _) = ReportedUsage::from_openai(&usage).billable_usage(&request(), false);
        assert_eq!(
            (usage.tokens_in, usage.cache_written, usage.cached_in),
            (whole, 5_000, 1_000)
        );
    }
}
