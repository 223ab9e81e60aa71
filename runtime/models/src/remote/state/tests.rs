//! Tests that streamed provider state is reassembled, and sent back only to the provider that produced it.

use anthill_contracts::ports::model::ProviderState;
use serde_json::{Map, Value, json};

use super::{OF_MESSAGE, give_back, join, keep, of, of_answer};

#[test]
fn pieces_are_put_together() {
    let mut kept = Map::new();
    for piece in [
        json!({"content": "not kept", "reasoning_content": null}),
        json!({"reasoning_content": "Let me "}),
        json!({"reasoning_content": "see.", "reasoning_details": [{"type": "reasoning.text", "index": 0, "text": "a"}]}),
        json!({"reasoning_details": [{"type": "reasoning.text", "index": 0, "text": "b", "signature": "s"}]}),
        json!({"reasoning_details": [{"type": "reasoning.encrypted", "index": 0, "data": "x"}, {"type": "odd"}]}),
        json!({"reasoning_details": [{"type": "odd"}], "extra_content": {"google": {}}}),
    ] {
        keep(&piece, &OF_MESSAGE, &mut kept);
    }
    assert_eq!(
        Value::Object(kept),
        json!({
            "reasoning_content": "Let me see.",
            "reasoning_details": [
                {"type": "reasoning.text", "index": 0, "text": "ab", "signature": "s"},
                {"type": "reasoning.encrypted", "index": 0, "data": "x"},
                {"type": "odd"},
                {"type": "odd"},
            ],
            "extra_content": {"google": {}},
        })
    );
    let mut block = Map::new();
    join(
        &json!({"type": "thinking", "thinking": "", "signature": ""}),
        &mut block,
    );
    join(&json!({"type": "thinking_delta", "thinking": "hm"}), &mut block);
    join(&json!({"type": "signature_delta", "signature": "s"}), &mut block);
    assert_eq!(
        Value::Object(block),
        json!({"type": "thinking", "thinking": "hm", "signature": "s"})
    );
}

#[test]
fn a_state_goes_back_to_its_provider_alone() {
    let signed = Map::from_iter([("extra_content".to_owned(), json!({"google": "s"}))]);
    assert_eq!(of_answer(&Map::new(), &[&Map::new()]), None);
    let state = ProviderState {
        provider: "here".to_owned(),
        value: of_answer(&Map::new(), &[&Map::new(), &signed]).expect("a signature"),
    };
    assert_eq!(of("elsewhere", Some(&state)), None);
    let mut message = json!({"tool_calls": [{"id": "a"}, {"id": "b"}, {"id": "c"}]});
    give_back(of("here", Some(&state)).expect("its own"), &mut message);
    assert_eq!(
        message["tool_calls"],
        json!([{"id": "a"}, {"id": "b", "extra_content": {"google": "s"}}, {"id": "c"}])
    );
}
