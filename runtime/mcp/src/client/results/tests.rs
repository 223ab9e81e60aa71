//! Tests of results as servers send them.

use serde_json::json;

use super::*;

#[test]
fn structured_content_is_added_unless_the_text_has_it() {
    for (content, structured, expected) in [
        (
            json!([{ "text": "2 orders" }]),
            json!({ "ids": [7, 8] }),
            "2 orders\n{\"ids\":[7,8]}",
        ),
        (
            json!([{ "text": "{ \"a\": 1 }" }]),
            json!({ "a": 1 }),
            "{ \"a\": 1 }",
        ),
        (
            json!([{ "text": "a" }, { "text": "5" }]),
            json!({ "result": ["a", 5] }),
            "a\n5",
        ),
        (json!("plain"), json!(null), "plain"),
    ] {
        assert_eq!(
            result_text(
                &json!({ "content": content, "structuredContent": structured }),
                false
            ),
            expected
        );
    }
    let both = json!({ "content": [{ "text": "[1]" }], "structuredContent": { "a": 2 } });
    assert_eq!(result_text(&both, true), "[1]");
    assert_eq!(
        result_text(&json!({ "toolResult": 1 }), false),
        r#"{"toolResult":1}"#
    );
}
