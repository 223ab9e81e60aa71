//! Tests that streamed provider state is reassembled, and sent back only to the provider that produced it.

use anthill_contracts::ports::model::ProviderState;
use serde_json::{Map, Value, json};

use super::{MESSAGE_FIELDS, chat_state, for_provider, merge_fields, merge_fragment, restore_chat_state};

#[test]
fn fragments_are_reassembled() {
    let mut kept = Map::new();
    for piece in [
        json!({"content": "not kept", "reasoning_content": null}),
        json!({"reasoning_content": "Let me "}),
        json!({"reasoning_content": "see.", "reasoning_details": [{"type": "reasoning.text", "index": 0, "text": "a"}]}),
        json!({"reasoning_details": [{"type": "reasoning.text", "index": 0, "text": "b", "signature": "s"}]}),
        json!({"reasoning_details": [{"type": "reasoning.encrypted", "index": 0, "data": "x"}, {"type": "odd"}]}),
        json!({"reasoning_details": [{"type": "odd"}], "extra_content": {"google": {}}}),
    ] {
        merge_fields(&piece, &MESSAGE_FIELDS, &mut kept);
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
    merge_fragment(
        &json!({"type": "thinking", "thinking": "", "signature": ""}),
        &mut block,
    );
    merge_fragment(&json!({"type": "thinking_delta", "thinking": "hm"}), &mut block);
    merge_fragment(&json!({"type": "signature_delta", "signature": "s"}), &mut block);
    assert_eq!(
        Value::Object(block),
        json!({"type": "thinking", "thinking": "hm", "signature": "s"})
    );
}

#[test]
fn state_is_returned_only_to_its_provider() {
    let signed = Map::from_iter([("extra_content".to_owned(), json!({"google": "s"}))]);
    assert_eq!(chat_state(&Map::new(), &[&Map::new()]), None);
    let state = ProviderState {
        provider: "here".to_owned(),
        value: chat_state(&Map::new(), &[&Map::new(), &signed]).expect("a signature"),
    };
    assert_eq!(for_provider("elsewhere", Some(&state)), None);
    let mut message = json!({"tool_calls": [{"id": "a"}, {"id": "b"}, {"id": "c"}]});
    restore_chat_state(for_provider("here", Some(&state)).expect("its own"), &mut message);
    assert_eq!(
        message["tool_calls"],
        json!([{"id": "a"}, {"id": "b", "extra_content": {"google": "s"}}, {"id": "c"}])
    );
}
