//! Tests that an answer's fields are ordered as in its contract.

use serde_json::json;

use super::Ordered;

#[test]
fn what_is_demanded_first_is_written_first() {
    let schema = json!({
        "required": ["reason", "accept"],
        "properties": {
            "accept": {"type": "boolean"},
            "note": {"type": "string"},
            "reason": {"properties": {"b": {}, "a": {}}, "required": ["b"]},
        },
    });
    let text = serde_json::to_string(&Ordered::new(&json!([schema]))).expect("a value is JSON");
    let expected = concat!(
        r#"[{"properties":{"reason":{"properties":{"b":{},"a":{}},"required":["b"]},"#,
        r#""accept":{"type":"boolean"},"note":{"type":"string"}},"required":["reason","accept"]}]"#,
    );
    assert_eq!(text, expected);
}
