//! Tests that an answer's fields are ordered as in its contract.

use serde_json::json;

use super::SchemaOrdered;

#[test]
fn properties_follow_the_order_of_required() {
    let schema = json!({
        "required": ["reason", "accept"],
        "properties": {
            "accept": {"type": "boolean"},
            "note": {"type": "string"},
            "reason": {"properties": {"b": {}, "a": {}}, "required": ["b"]},
        },
    });
    let text = serde_json::to_string(&SchemaOrdered::new(&json!([schema]))).expect("a value is JSON");
    let expected = concat!(
        r#"[{"properties":{"reason":{"properties":{"b":{},"a":{}},"required":["b"]},"#,
        r#""accept":{"type":"boolean"},"note":{"type":"string"}},"required":["reason","accept"]}]"#,
    );
    assert_eq!(text, expected);
}
