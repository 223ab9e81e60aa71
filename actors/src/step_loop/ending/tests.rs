//! Tests of the error for each stop reason: it gives a remedy, and names a setting only if that setting's limit was
//! hit.

use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{ModelReply, StopReason, TokenCountSource, Usage};

use super::{REFUSAL_CHARS_MAX, ReplyEnding};

fn reply(stop: StopReason, text: &str, tokens_out: u64) -> ModelReply {
    ModelReply {
        text: text.to_owned(),
        tool_calls: Vec::new(),
        stop,
        usage: Usage {
            tokens_in: 10,
            cached_in: 0,
            tokens_out,
            cache_written: 0,
        },
        cost: Amount::ZERO,
        model: "m".to_owned(),
        counted: TokenCountSource::Provider,
        thought_bytes: 0,
        state: None,
        ..ModelReply::default()
    }
}

fn told(reply: &ModelReply) -> (ReasonCode, String) {
    let failure = ReplyEnding::from_reply(reply)
        .failure(1000)
        .expect("not to be asked again");
    assert!(!failure.concerns_job, "another document may do better");
    (failure.reason, failure.detail)
}

#[test]
fn a_normal_stop_is_not_a_failure() {
    for stop in [StopReason::End, StopReason::ToolCalls] {
        assert_eq!(ReplyEnding::from_reply(&reply(stop, "x", 5)).failure(1000), None);
    }
}

#[test]
fn truncation_names_the_setting_only_if_it_was_hit() {
    let (reason, detail) = told(&reply(StopReason::Length, "{\"claims\": [", 1000));
    assert_eq!(reason, ReasonCode::AnswerCut);
    assert!(
        detail.starts_with("AH0312: ") && detail.contains("raise `work.answer_tokens_max`, which is 1000"),
        "{detail}"
    );
    let (_, detail) = told(&reply(StopReason::Length, "{\"claims\": [", 300));
    assert!(
        detail.contains("after 300 tokens") && detail.contains("a server limit") && !detail.contains("raise"),
        "{detail}"
    );
    let mut uncounted = reply(StopReason::Length, "{", 300);
    uncounted.counted = TokenCountSource::Bound;
    assert!(
        told(&uncounted).1.contains("raise `work.answer_tokens_max`"),
        "no provider counted the 300"
    );
}

#[test]
fn tokens_exhausted_by_reasoning_are_reported() {
    let mut thinking = reply(StopReason::Length, "  ", 1000);
    thinking.thought_bytes = 1400;
    assert!(
        told(&thinking)
            .1
            .contains("spent all response tokens on reasoning")
    );
    thinking.text = "{".to_owned();
    assert!(told(&thinking).1.contains("the response was truncated"));
}

#[test]
fn refusals_and_filters_are_distinguished() {
    let (reason, detail) = told(&reply(StopReason::Refusal, "I cannot\nhelp.", 5));
    assert_eq!(reason, ReasonCode::AnswerRefused);
    assert_eq!(detail, "AH0313: the model refused to answer: I cannot help.");
    assert_eq!(
        told(&reply(StopReason::Refusal, "", 5)).1,
        "AH0313: the model refused to answer"
    );
    let (reason, detail) = told(&reply(StopReason::Filtered, "", 5));
    assert_eq!(reason, ReasonCode::AnswerRefused);
    assert!(detail.starts_with("AH0311: "), "{detail}");
    let (reason, detail) = told(&reply(StopReason::Context, "{", 5));
    assert_eq!(reason, ReasonCode::PromptTooLong);
    assert!(detail.starts_with("AH0310: "), "{detail}");
    assert!(
        told(&reply(StopReason::Refusal, &"ä".repeat(900), 5))
            .1
            .chars()
            .count()
            < 300
    );
}

#[test]
fn a_long_refusal_is_truncated() {
    let whole = "ä".repeat(REFUSAL_CHARS_MAX);
    for (said, is_whole) in [(whole.clone(), true), (format!("{whole}ä"), false)] {
        let (_, detail) = told(&reply(StopReason::Refusal, &said, 5));
        assert_eq!(detail.ends_with(&whole), is_whole, "{detail}");
    }
}
