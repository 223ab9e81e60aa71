//! Evaluating conditions and extracting lists from node outputs, and the messages when either fails.

use serde_json::json;

use super::*;

fn body(value: &Value) -> (Output, BTreeMap<Digest, Blob>) {
    let (text, is_text) = match value {
        Value::String(text) => (format!("{text}\n"), true),
        value => (value.to_string(), false),
    };
    let blob = Blob::new(text.into_bytes());
    let body = blob.digest();
    (Output { body, is_text }, [(body, blob)].into())
}

fn listed(value: &Value, at: &str) -> Found {
    let (output, bodies) = body(value);
    let place = ListPlace {
        of: "cities".to_owned(),
        at: at.to_owned(),
    };
    let reading = Reading {
        node: 1,
        question: None,
        answers: None,
        condition: None,
        list: Some((output, place)),
    };
    reading.found(&bodies)
}

#[test]
fn lists_are_found_where_the_plan_says() {
    let output = json!({"cities": ["Rome", {"name": "Oslo", "days": 2}], "count": 2});
    let Found::Items(items) = listed(&output, "/cities") else {
        panic!("there is a list");
    };
    let labels: Vec<&str> = items.iter().map(|item| item.label.as_str()).collect();
    assert_eq!(labels, ["Rome", "Oslo"]);
    assert_eq!(listed(&json!([]), ""), Found::Items(Vec::new()));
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
        assert_eq!(listed(&value, at), Found::NoList(told.to_owned()));
    }
}

#[test]
fn a_condition_on_text_reads_all_of_it() {
    let holds = |value: &Value, condition: Value| {
        let (output, bodies) = body(value);
        let condition = serde_json::from_value(condition).expect("a condition");
        let reading = Reading {
            node: 1,
            question: None,
            answers: None,
            condition: Some((output, condition)),
            list: None,
        };
        reading.found(&bodies)
    };
    let yes = json!({"of": "a", "is": "42"});
    assert_eq!(holds(&json!("42"), yes.clone()), Found::Items(Vec::new()));
    let told = "it requires that `a` is `42`, and it is \"41\"".to_owned();
    assert_eq!(holds(&json!("41"), yes), Found::Unmet(told));
}

#[test]
fn a_list_is_taken_up_to_its_bound_of_bytes() {
    let list = |bytes: usize| listed(&json!(["x".repeat(bytes - 1), "y"]), "");
    assert!(matches!(list(LIST_BYTES_MAX), Found::Items(items) if items.len() == 2));
    assert!(matches!(list(LIST_BYTES_MAX + 1), Found::NoList(_)));
}

#[test]
fn a_value_is_shown_up_to_the_bound() {
    let shown = |chars: usize| {
        // Its quotation marks are shown, too.
        let told = in_words(Some(&json!("x".repeat(chars - 2))));
        let value = told.strip_prefix("and it is ").expect("there is a value");
        (value.trim_end_matches('.').chars().count(), value.ends_with(".."))
    };
    assert_eq!(shown(SHOWN_CHARS_MAX), (SHOWN_CHARS_MAX, false));
    assert_eq!(shown(SHOWN_CHARS_MAX + 1), (SHOWN_CHARS_MAX, true));
}
