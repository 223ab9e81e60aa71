//! Tests that a mismatch names the first location that differs.

use serde_json::json;

use super::*;

#[test]
fn a_difference_shows_its_pointer_and_context() {
    let long = "x".repeat(500);
    let request =
        |time: &str| json!({ "system": "s", "messages": [{ "text": format!("{long} at {time} {long}") }] });
    let found = describe_difference("", &request("10:00"), &request("10:05"));
    assert!(found.starts_with(" at `/messages/0/text`"), "{found}");
    assert!(
        found.contains("10:00") && found.contains("10:05") && found.len() < 200,
        "{found}"
    );

    let call = |tool: &str| json!({ "args": { tool: 1 }, "tool": tool });
    assert!(describe_difference("", &call("a"), &call("b")).starts_with(" at `/tool`"));
    assert_eq!(
        describe_difference("", &call("a"), &request("")),
        ", which called `a` instead of the model"
    );
}
