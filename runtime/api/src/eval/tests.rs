//! The expectations of a recorded eval.

use serde_json::json;

use super::*;

#[test]
fn only_booleans_of_model_output_become_expectations() {
    let result = json!({ "far": true, "days": 3, "title": "Rome", "a/b": null, "stops": ["Rome"] });
    let named = |by_models| {
        let conditions = conditions(&result, by_models);
        let names = conditions.iter().map(ToString::to_string);
        names.collect::<Vec<_>>()
    };
    assert_eq!(named(true), ["`/far` is true"]);
    assert_eq!(
        named(false),
        ["`/days` is 3", "`/far` is true", "`/title` is `Rome`"]
    );
    let text = |length: usize| conditions(&"x".repeat(length).into(), false).len();
    assert_eq!([text(TEXT_BYTES_MAX), text(TEXT_BYTES_MAX + 1)], [1, 0]);
}
