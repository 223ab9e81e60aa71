//! Renders the schema of an answer as prompt instructions.
//!
//! This is needed because enforcing a schema does not show all of it to the model. Local servers compile the schema to a
//! grammar that the model never sees, and hosted providers reject keywords that set bounds.

use serde_json::{Map, Value};

use super::AnswerSchema;

/// The top-level JSON Schema keywords that can be described as a plain list of fields.
const LISTABLE_KEYWORDS: [&str; 6] = [
    "type",
    "properties",
    "required",
    "additionalProperties",
    "title",
    "$schema",
];

impl AnswerSchema {
    /// Returns prompt text that describes the whole schema. It uses a list of fields if that loses nothing, because
    /// small models tend to copy a JSON Schema.
    pub fn describe(&self) -> String {
        let schema = &*self.schema;
        let instruction = "Give your final answer as ";
        let is_listable = schema["type"] == "object"
            && !schema["additionalProperties"].is_object()
            && (schema.as_object().into_iter().flatten())
                .all(|(keyword, _)| LISTABLE_KEYWORDS.contains(&keyword.as_str()));
        if !is_listable {
            return format!(
                "{instruction}JSON, with no other text. It must match this JSON Schema:\n{schema}"
            );
        }
        let lines = describe_fields(schema);
        let heading = if lines.is_empty() { "" } else { " Its fields:" };
        format!("{instruction}one JSON object, with no other text.{heading}{lines}")
    }
}

/// Returns a line for each field of an object, with the required ones first.
fn describe_fields(schema: &Value) -> String {
    let required = schema["required"].as_array().into_iter().flatten();
    let required: Vec<&str> = required.filter_map(Value::as_str).collect();
    let known = schema["properties"].as_object().into_iter().flat_map(Map::keys);
    let optional = known.map(String::as_str).filter(|name| !required.contains(name));
    let names = required.iter().copied().chain(optional);
    names
        .map(|name| {
            describe_value(
                &Value::from(name).to_string(),
                &schema["properties"][name],
                required.contains(&name),
            )
        })
        .collect()
}

/// Returns the line of one value, with its fields or items indented below it.
fn describe_value(label: &str, schema: &Value, is_required: bool) -> String {
    let mut facts: Vec<String> = schema["type"].as_str().map(str::to_owned).into_iter().collect();
    facts.extend((!is_required).then(|| "optional".to_owned()));
    let mut description = String::new();
    let mut nested = describe_fields(schema);
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        match (keyword.as_str(), value) {
            ("type", Value::String(_))
            | ("properties" | "required", _)
            | ("additionalProperties", Value::Bool(false)) => {}
            ("items", Value::Object(_)) => nested += &describe_value("each item", value, true),
            ("description", Value::String(text)) => description = format!(": {text}"),
            ("enum", Value::Array(values)) => {
                let values: Vec<String> = values.iter().map(Value::to_string).collect();
                facts.push(format!("one of {}", values.join(", ")));
            }
            _ => facts.push(format!("{keyword}: {value}")),
        }
    }
    let facts = if facts.is_empty() {
        String::new()
    } else {
        format!(" ({})", facts.join("; "))
    };
    format!("\n- {label}{facts}{description}{}", nested.replace('\n', "\n  "))
}

#[cfg(test)]
mod tests;
