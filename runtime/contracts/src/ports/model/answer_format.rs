//! The schema of an answer as instructions for a prompt.
//!
//! Enforcing a schema does not inform the model: local servers compile it to a grammar that the model never sees, and hosted ones
//! reject its bounds.

use serde_json::{Map, Value};

use super::AnswerSchema;

/// The root keywords that a list of fields expresses.
const LISTED: [&str; 6] = [
    "type",
    "properties",
    "required",
    "additionalProperties",
    "title",
    "$schema",
];

impl AnswerSchema {
    /// The start of every description.
    pub const INSTRUCTION: &str = "Give your final answer as ";

    /// Describes the whole schema: as a list of fields where that loses nothing, because small models tend to copy a JSON Schema.
    pub fn describe(&self) -> String {
        let schema = &*self.schema;
        let instruction = Self::INSTRUCTION;
        let is_listable = schema["type"] == "object"
            && !schema["additionalProperties"].is_object()
            && (schema.as_object().into_iter().flatten())
                .all(|(keyword, _)| LISTED.contains(&keyword.as_str()));
        if !is_listable {
            return format!(
                "{instruction}JSON, with no other text. It must match this JSON Schema:\n{schema}"
            );
        }
        let required = schema["required"].as_array().into_iter().flatten();
        let required: Vec<&str> = required.filter_map(Value::as_str).collect();
        let known = schema["properties"].as_object().into_iter().flat_map(Map::keys);
        let optional = known.map(String::as_str).filter(|name| !required.contains(name));
        let fields = (required.iter().map(|name| (*name, true))).chain(optional.map(|name| (name, false)));
        let lines: String = fields
            .map(|(name, is_required)| field(name, &schema["properties"][name], is_required))
            .collect();
        let heading = if lines.is_empty() { "" } else { " Its fields:" };
        format!("{instruction}one JSON object, with no other text.{heading}{lines}")
    }
}

fn field(name: &str, schema: &Value, is_required: bool) -> String {
    let mut facts: Vec<String> = schema["type"].as_str().map(str::to_owned).into_iter().collect();
    facts.extend((!is_required).then(|| "optional".to_owned()));
    let mut description = String::new();
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        match (keyword.as_str(), value) {
            ("type", Value::String(_)) => {}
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
    format!("\n- {}{facts}{description}", Value::from(name))
}

#[cfg(test)]
mod tests;
