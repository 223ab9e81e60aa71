//! Tests of a request's worst-case estimate, and of detecting truncated prompts.

use anthill_contracts::ports::model::{AnswerSchema, Message, ModelRequest, Price, Usage};
use serde_json::json;

use super::{cost, is_truncated, prompt_tokens_max, prompt_tokens_typical, worst_case};

fn request() -> ModelRequest {
    ModelRequest {
        model: "p/m".parse().expect("a name"),
        system: "1234".to_owned(),
        messages: vec![Message::user("123456")],
        tools: Vec::new(),
        answer_schema: None,
        answer_tokens_max: 50,
        ..ModelRequest::default()
    }
}

#[test]
fn worst_case_counts_everything_that_is_sent() {
    let bare = prompt_tokens_max(&request());
    assert_eq!(
        bare,
        5 + 2 * 16,
        "half of ten bytes, and two messages with the instructions"
    );
    assert_eq!(prompt_tokens_typical(&request()), 3);
    let mut more = request();
    more.answer_schema = Some(AnswerSchema {
        name: "ab".to_owned(),
        schema: std::sync::Arc::new(json!({"type": "object"})),
    });
    assert_eq!(prompt_tokens_max(&more), bare + 10, "29 bytes instead of 10");
    more.messages.push(Message::Tool {
        call: "1".to_owned(),
        tool: "22".to_owned(),
        text: "333".to_owned(),
    });
    assert!(prompt_tokens_max(&more) > bare + 16);
}

#[test]
fn costs_round_up_and_missing_prices_are_flagged() {
    let price = Price::flat(1, 3_000_000);
    let bound = worst_case(&request(), Some(price));
    assert!(bound.priced);
    assert_eq!(bound.amount.usd_micro, 1 + 150);
    assert_eq!((bound.amount.tokens_out, bound.amount.steps), (50, 1));
    let unpriced = worst_case(&request(), None);
    assert!(!unpriced.priced);
    assert_eq!(unpriced.amount.usd_micro, 0);

    let usage = Usage {
        tokens_in: 10,
        tokens_out: 2,
        ..Usage::default()
    };
    let spent = cost(&usage, Some(price));
    assert_eq!(
        (spent.usd_micro, spent.tokens_in, spent.tokens_out, spent.steps),
        (7, 10, 2, 1)
    );
}

#[test]
fn only_a_count_far_below_the_text_shows_truncation() {
    // Each sample has about as few tokens as a large vocabulary needs for it.
    for (sample, tokens) in [
        (
            "The committee approved the proposal after a long discussion. ",
            10,
        ),
        ("                if let Some(value) = map.get(&key) {\n", 13),
        (
            "| name | value |\n|--------------------------------|--------------------------------|\n",
            10,
        ),
        ("委员会经过长时间的讨论批准了这项提案。", 10),
        ("委員会は長い議論の末にその提案を承認しました。", 13),
        ("Комитет одобрил предложение после длительного обсуждения. ", 12),
        ("समिति ने लंबी चर्चा के बाद प्रस्ताव को मंजूरी दी। ", 13),
    ] {
        let repeated = |times: usize| ModelRequest {
            messages: vec![Message::user(sample.repeat(times))],
            ..request()
        };
        for times in [1, 300, 3_000] {
            assert!(
                !is_truncated(&repeated(times), times as u64 * tokens),
                "{times} times {sample}"
            );
        }
        assert!(is_truncated(&repeated(1_000), 2_050), "{sample}");
    }
}
