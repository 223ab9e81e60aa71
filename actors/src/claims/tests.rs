//! Tests of the validation of claim names.

use serde_json::Value;

use super::*;

#[test]
fn a_name_is_a_nonempty_string_of_limited_length() {
    let check = |args: Value, expected: bool| {
        let call = ToolCall {
            call: String::new(),
            tool: CLAIM_TOOL.to_owned(),
            args,
        };
        assert_eq!(claimed_name(&call).is_ok(), expected, "{}", call.args);
    };
    check(json!({ "name": "x".repeat(NAME_BYTES_MAX) }), true);
    check(json!({ "name": "x".repeat(NAME_BYTES_MAX + 1) }), false);
    check(json!({ "name": "" }), false);
    check(json!({ "name": 7 }), false);
    check(json!("x"), false);
}
