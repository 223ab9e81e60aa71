//! Edits of arguments.

use serde_json::json;

use super::*;

fn set(text: &str) -> Result<Value, String> {
    let mut arguments = json!({ "amount": 80, "order": "7", "note": null });
    let assignment: Assignment = text.parse()?;
    assignment.apply(&mut arguments).map_err(|error| error.message)?;
    Ok(arguments[&assignment.name].take())
}

#[test]
fn a_value_is_json_unless_it_replaces_a_string() {
    assert_eq!(set("amount=12.5"), Ok(json!(12.5)));
    assert_eq!(set("order=8"), Ok(json!("8")));
    assert_eq!(set("order=a=b"), Ok(json!("a=b")));
    assert_eq!(set("note=late"), Ok(json!("late")));
}

#[test]
fn invalid_edits_are_rejected() {
    for (text, expected) in [
        ("amont=5", "did you mean `amount`"),
        ("amount=five", "invalid JSON"),
        ("amount", "expected NAME=VALUE"),
    ] {
        let message = set(text).expect_err(text);
        assert!(message.contains(expected), "{message}");
    }
    for text in ["[1]", "{", "@"] {
        assert_eq!(parse_arguments(text).expect_err(text).code, &codes::USAGE);
    }
}
