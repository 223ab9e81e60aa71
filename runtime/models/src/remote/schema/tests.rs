//! Schemas are sent in the form that providers accept.

use anthill_contracts::job::plan::{Plan, omit_human_only_keys, omit_tool_nodes};
use anthill_contracts::ports::model::{LessonsAnswer, OpinionAnswer};
use serde_json::{Value, json};

use super::{
    DEPTH_MAX, NAME_CHARS_MAX, OPTIONAL_MAX, SchemaForm, UNIONS_MAX, for_protocol, has_patterns,
    sanitize_name,
};
use crate::config::ProviderKind::{self, Anthropic, Openai};

/// Returns the closed form of a schema, if the protocol has one.
fn closed(schema: &Value, kind: ProviderKind) -> Option<Value> {
    let (schema, is_closed) = for_protocol(schema, kind, SchemaForm::Full)?;
    is_closed.then_some(schema)
}

fn every_object_is_closed(schema: &Value) -> bool {
    let own = schema
        .get("properties")
        .is_none_or(|_| schema["additionalProperties"] == false);
    let inner = match schema {
        Value::Object(fields) => fields.values().all(every_object_is_closed),
        Value::Array(items) => items.iter().all(every_object_is_closed),
        _ => true,
    };
    own && inner
}

#[test]
fn the_contracts_of_the_runtime_can_be_closed() {
    let mut plan = schemars::schema_for!(Plan).to_value();
    assert_eq!(closed(&plan, Openai), None, "arguments of calls have any form");
    omit_tool_nodes(&mut plan);
    let schemas = [
        schemars::schema_for!(LessonsAnswer).to_value(),
        schemars::schema_for!(OpinionAnswer).to_value(),
        plan,
    ];
    for schema in schemas {
        let closed = closed(&schema, Openai).expect("a closed form");
        assert!(every_object_is_closed(&closed), "{closed}");
        let text = closed.to_string();
        assert!(
            !text.contains("\"minimum\"") && !text.contains("\"format\"") && !text.contains("\"default\"")
        );
    }
}

#[test]
fn bounds_are_dropped_and_required_follows_the_protocol() {
    let schema = json!({
        "$schema": "x", "title": "T", "type": "object",
        "properties": {
            "n": {"type": "integer", "minimum": 0, "description": "a count"},
            "s": {"$ref": "#/$defs/S", "description": "sibling"},
        },
        "required": ["n"],
        "$defs": {"S": {"oneOf": [{"type": "string", "maxLength": 3}, {"type": "null"}]}},
    });
    let all = closed(&schema, Openai).expect("a closed form");
    assert_eq!(
        all["properties"]["n"],
        json!({"type": "integer", "description": "a count"})
    );
    assert_eq!(
        all["properties"]["s"],
        json!({"anyOf": [{"$ref": "#/$defs/S"}, {"type": "null"}]}),
        "what may be left out is not made up"
    );
    assert_eq!(
        all["$defs"]["S"],
        json!({"anyOf": [{"type": "string"}, {"type": "null"}]})
    );
    assert_eq!(all["required"], json!(["n", "s"]));
    let as_written = closed(&schema, Anthropic).expect("a closed form");
    assert_eq!(as_written["required"], json!(["n"]));
}

#[test]
fn an_open_object_has_no_closed_form() {
    for open in [
        json!({"type": "object"}),
        json!({"type": "object", "additionalProperties": {"type": "string"}}),
        json!({"type": "object", "properties": {"args": {"type": "object", "properties": {}, "additionalProperties": true}}}),
        json!({"type": "array", "items": {}}),
        json!(true),
    ] {
        assert_eq!(closed(&open, Openai), None, "{open}");
    }
}

#[test]
fn schema_names_are_sanitized() {
    assert_eq!(sanitize_name("findings v1/é"), "findings_v1__");
    assert_eq!(sanitize_name(""), "answer");
    for more in [0, 1] {
        assert_eq!(
            sanitize_name(&"x".repeat(NAME_CHARS_MAX + more)).len(),
            NAME_CHARS_MAX
        );
    }
}

#[test]
fn a_too_deep_schema_has_no_closed_form() {
    let mut schema = json!({ "type": "string" });
    for _ in 1..DEPTH_MAX {
        schema = json!({ "type": "array", "items": schema });
    }
    assert_eq!(closed(&schema, Openai).as_ref(), Some(&schema));
    let above = json!({ "type": "array", "items": schema });
    assert_eq!(closed(&above, Openai), None);
}

#[test]
fn combinations_are_merged_with_their_siblings() {
    let text = json!({"type": "string"});
    let number = json!({"type": "integer"});
    let object = |properties: Value, required: Value| json!({"type": "object", "properties": properties, "required": required, "additionalProperties": false});
    let both = || json!({"a": text, "b": number});
    let defs = json!({"A": object(json!({"a": text}), json!(["a"]))});
    for (schema, expected) in [
        (
            json!({"allOf": [{"$ref": "#/$defs/A"}]}),
            json!({"$ref": "#/$defs/A"}),
        ),
        (
            json!({"allOf": [{"$ref": "#/$defs/A"}, {"properties": {"b": number}, "required": ["a", "b"]}]}),
            object(both(), json!(["a", "b"])),
        ),
        (
            json!({"properties": {"a": text}, "allOf": [{"properties": {"a": {"enum": ["x"]}}}]}),
            object(json!({"a": {"type": "string", "enum": ["x"]}}), json!([])),
        ),
        (
            json!({"type": "object", "properties": both(), "anyOf": [{"required": ["a"]}, {"required": ["b"]}]}),
            json!({"anyOf": [object(both(), json!(["a"])), object(both(), json!(["b"]))]}),
        ),
    ] {
        let root = json!({"properties": {"it": schema}, "required": ["it"], "$defs": defs});
        assert_eq!(
            closed(&root, Anthropic).expect("a closed form")["properties"]["it"],
            expected
        );
        assert!(
            !closed(&root, Openai)
                .expect("a closed form")
                .to_string()
                .contains("allOf")
        );
    }
    assert_eq!(
        closed(&json!({"type": "object", "allOf": [{"$ref": "#"}]}), Openai),
        None
    );
}

#[test]
fn patterns_and_formats_stay_if_grammars_support_them() {
    for (key, value, stays) in [
        ("pattern", "^[a-z]+$", true),
        ("pattern", "^(?!x)", false),
        ("pattern", r"(a)\1", false),
        ("format", "date", true),
        ("format", "uint8", false),
    ] {
        let schema = json!({"type": "string", key: value});
        assert_eq!(
            closed(&schema, Anthropic).as_ref() == Some(&schema),
            stays,
            "{schema}"
        );
        assert_eq!(has_patterns(&schema), stays, "{schema}");
    }
}

#[test]
fn oversized_schema_is_omitted_only_for_anthropic() {
    let object = |count: u32, kind: Value, is_required: bool| {
        let names = || (0..count).map(|number| format!("p{number}"));
        let properties: Value = names().map(|name| (name, json!({ "type": kind }))).collect();
        json!({"properties": properties, "required": names().filter(|_| is_required).collect::<Value>()})
    };
    let mut plan = schemars::schema_for!(Plan).to_value();
    omit_human_only_keys(&mut plan);
    omit_tool_nodes(&mut plan);
    for (schema, is_sent) in [
        (object(OPTIONAL_MAX, json!("string"), false), true),
        (object(OPTIONAL_MAX + 1, json!("string"), false), false),
        (object(UNIONS_MAX, json!(["string", "null"]), true), true),
        (object(UNIONS_MAX + 1, json!(["string", "null"]), true), false),
        (
            json!({"properties": {"parts": {"type": "array", "items": {"$ref": "#"}}}, "required": ["parts"]}),
            false,
        ),
        (schemars::schema_for!(LessonsAnswer).to_value(), true),
        (plan, false),
    ] {
        assert_eq!(
            for_protocol(&schema, Anthropic, SchemaForm::Full).is_some(),
            is_sent,
            "{schema}"
        );
        assert!(closed(&schema, Openai).is_some(), "{schema}");
    }
}
