//! Tests that contract violations are reported, and limited in number and length.

use serde_json::json;

use super::*;

fn violations(schema: Value, value: &Value) -> Vec<Violation> {
    let contract = Contract::new("sample", Arc::new(schema)).expect("it is a schema");
    contract.violations(value)
}

#[test]
fn reported_violations_are_limited() {
    for count in [VIOLATIONS_MAX, VIOLATIONS_MAX + 1] {
        let told = violations(json!({"items": {"type": "string"}}), &json!(vec![1; count]));
        assert_eq!(told.len(), VIOLATIONS_MAX);
    }
}

#[test]
fn a_pattern_can_match_several_lines() {
    let count = |pattern: &str| violations(json!({ "pattern": pattern }), &json!("a\nb")).len();
    assert_eq!([count("(?s)^.{3}$"), count("^.{3}$")], [0, 1]);
}

#[test]
fn a_long_violation_is_truncated() {
    // The place of the value is a part of what is told.
    let chars = |name: usize| {
        let value = Value::from_iter([("x".repeat(name), 1)]);
        let told = violations(json!({"additionalProperties": {"type": "string"}}), &value);
        told[0].detail.chars().count()
    };
    let fitting = VIOLATION_CHARS_MAX - chars(1) + 1;
    assert_eq!(chars(fitting - 1), VIOLATION_CHARS_MAX - 1);
    assert_eq!(chars(fitting), VIOLATION_CHARS_MAX);
    assert_eq!(chars(fitting + 1), VIOLATION_CHARS_MAX);
}

#[test]
fn validation_uses_the_full_schema_not_the_shown_one() {
    let whole = json!({
        "type": "object", "additionalProperties": false, "required": ["id"],
        "properties": {"id": {"type": "string"}, "given": {"type": "object"}},
    });
    let mut shown = whole.clone();
    shown["properties"] = json!({"id": {"type": "string"}});
    let contract = Contract::new("sample", Arc::new(whole)).expect("it is a schema");
    let tokens = contract.tokens;
    let contract = contract.with_shown_schema(shown.clone());
    assert_eq!(*contract.schema.schema, shown);
    assert!(contract.schema.name == "sample" && contract.tokens < tokens);
    assert!(contract.is_valid(&json!({"id": "a", "given": {}})));
    assert!(!contract.is_valid(&json!({"given": {}})));
}

#[test]
fn no_value_fits_a_lazy_contract_with_an_invalid_schema() {
    let contract = Contract::lazy("odd", Arc::new(serde_json::json!({ "type": 5 })));
    assert!(!contract.is_valid(&Value::Null));
    assert!(
        contract.violations(&Value::Null)[0]
            .detail
            .starts_with("invalid JSON Schema")
    );
}

#[test]
fn only_a_number_field_gets_its_float_back() {
    let round = "100000000000000000000";
    let restored = |schema: Value, text: &str| {
        let contract = Contract::new("sample", Arc::new(json!({ "items": schema }))).expect("a schema");
        let mut value = json!([text]);
        contract.repair(&mut value);
        value[0].take()
    };
    let number = json!({ "type": "number" });
    let optional = json!({ "anyOf": [number, { "type": "null" }] });
    for schema in [number.clone(), optional, json!({ "type": ["number", "null"] })] {
        assert_eq!(restored(schema, round), 1e20);
    }
    for kind in [
        json!("integer"),
        json!(["integer", "null"]),
        json!(["number", "string"]),
    ] {
        assert_eq!(restored(json!({ "type": kind }), round), round);
    }
    assert_eq!(restored(number, "100000000000000000001"), "100000000000000000001");
}
