//! Tests that an answer format's description covers its whole schema.

use serde_json::{Value, json};

use super::AnswerSchema;

fn described(schema: Value) -> String {
    let answer = AnswerSchema {
        name: "answer".to_owned(),
        schema: schema.into(),
    };
    answer.describe()
}

#[test]
fn fields_are_listed_in_order_with_values_bounds_and_descriptions() {
    let schema = json!({ "type": "object", "required": ["risk", "queue"], "properties": {
        "queue": { "type": "string", "enum": ["a", "b"] },
        "risk": { "type": "number", "minimum": 0, "maximum": 250, "description": "Of churn." },
        "tags": { "type": "array", "items": { "type": "object", "required": ["name"], "properties": { "name": { "maxLength": 9 } } } },
    } });
    assert_eq!(
        described(schema).lines().skip(1).collect::<Vec<_>>(),
        [
            r#"- "risk" (number; maximum: 250; minimum: 0): Of churn."#,
            r#"- "queue" (string; one of "a", "b")"#,
            r#"- "tags" (array; optional)"#,
            "  - each item (object)",
            r#"    - "name" (maxLength: 9)"#,
        ]
    );
}

#[test]
fn a_schema_that_a_list_cannot_express_is_shown_whole() {
    for schema in [
        json!({ "type": "array" }),
        json!({ "type": "object", "$defs": { "a": { "const": 1 } } }),
        json!({ "type": "object", "additionalProperties": { "type": "number" } }),
    ] {
        assert!(described(schema.clone()).ends_with(&schema.to_string()));
    }
}
