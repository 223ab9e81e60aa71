//! Evaluating conditions and extracting lists from node outputs, and the messages when either fails.

use serde_json::json;

use super::*;

fn body(value: &Value) -> (OutputRef, BTreeMap<Digest, Blob>) {
    let (text, is_text) = match value {
        Value::String(text) => (format!("{text}\n"), true),
        value => (value.to_string(), false),
    };
    let blob = Blob::new(text.into_bytes());
    let body = blob.digest();
    (OutputRef { body, is_text }, [(body, blob)].into())
}

fn listed(value: &Value, at: &str) -> NodeInputs {
    let (output, bodies) = body(value);
    let place = ListLocation {
        node: "cities".to_owned(),
        pointer: at.to_owned(),
    };
    let reading = NodeInputQuery {
        node: 1,
        question: None,
        answers: None,
        condition: None,
        list: Some((output, place)),
    };
    reading.evaluate(&bodies)
}

#[test]
fn lists_are_found_at_the_plans_pointer() {
    let output = json!({"cities": ["Rome", {"name": "Oslo", "days": 2}], "count": 2});
    let NodeInputs::Items(items) = listed(&output, "/cities") else {
        panic!("there is a list");
    };
    let labels: Vec<&str> = items.iter().map(|item| item.label.as_str()).collect();
    assert_eq!(labels, ["Rome", "Oslo"]);
    assert_eq!(listed(&json!([]), ""), NodeInputs::Items(Vec::new()));
    let cases = [
        (
            output.clone(),
            "/count",
            "`/count` in the output of `cities`: expected a list, found a number",
        ),
        (
            output.clone(),
            "/gone",
            "`/gone` in the output of `cities`: no such value",
        ),
        (
            output,
            "",
            "the output of `cities`: expected a list, found an object",
        ),
        (
            json!("Rome, Oslo"),
            "",
            "the output of `cities`: expected a list, found a string",
        ),
        (
            json!(vec![0; ITEMS_MAX + 1]),
            "",
            "the output of `cities`: 100001 elements; at most 100000 are allowed",
        ),
    ];
    for (value, at, told) in cases {
        assert_eq!(listed(&value, at), NodeInputs::NoList(told.to_owned()));
    }
}

#[test]
fn text_condition_compares_the_whole_output() {
    let holds = |value: &Value, condition: Value| {
        let (output, bodies) = body(value);
        let condition = serde_json::from_value(condition).expect("a condition");
        let reading = NodeInputQuery {
            node: 1,
            question: None,
            answers: None,
            condition: Some((output, condition)),
            list: None,
        };
        reading.evaluate(&bodies)
    };
    let yes = json!({"of": "a", "is": "42"});
    assert_eq!(holds(&json!("42"), yes.clone()), NodeInputs::Items(Vec::new()));
    let told = "it requires that `a` is `42`, and it is \"41\"".to_owned();
    assert_eq!(holds(&json!("41"), yes), NodeInputs::Unmet(told));
}

#[test]
fn list_size_is_limited() {
    let list = |bytes: usize| listed(&json!(["x".repeat(bytes - 1), "y"]), "");
    assert!(matches!(list(LIST_BYTES_MAX), NodeInputs::Items(items) if items.len() == 2));
    assert!(matches!(list(LIST_BYTES_MAX + 1), NodeInputs::NoList(_)));
}

#[test]
fn long_value_is_truncated_in_messages() {
    let shown = |chars: usize| {
        // Its quotation marks are shown, too.
        let told = describe_value(Some(&json!("x".repeat(chars - 2))));
        let value = told.strip_prefix("and it is ").expect("there is a value");
        (value.trim_end_matches('.').chars().count(), value.ends_with(".."))
    };
    assert_eq!(shown(SHOWN_CHARS_MAX), (SHOWN_CHARS_MAX, false));
    assert_eq!(shown(SHOWN_CHARS_MAX + 1), (SHOWN_CHARS_MAX, true));
}
