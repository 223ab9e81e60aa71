//! Conversion of a tool's schema to the form that providers accept: a plain object at the root, and `items` in every
//! array.
//!
//! The result may allow more than the original schema, but the arguments are still validated against the original.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

/// The keywords that providers reject at the root.
const REJECTED_KEYWORDS: [&str; 6] = ["$ref", "allOf", "anyOf", "oneOf", "not", "enum"];

/// Maximum number of subschemas merged into the root. References may form a cycle.
const PARTS_MAX: usize = 256;

pub(super) fn normalize(schema: &Value) -> Value {
    let mut root = schema.as_object().cloned().unwrap_or_default();
    let removed: Map<String, Value> = REJECTED_KEYWORDS
        .iter()
        .filter_map(|key| root.remove_entry(*key))
        .collect();
    root.entry("properties").or_insert_with(|| json!({}));
    let mut root = Value::Object(root);
    root["type"] = "object".into();
    if !removed.is_empty() {
        merge_parts(schema, &mut root);
        root["description"] = format!(
            "{} The arguments must also match: {}",
            schema["description"].as_str().unwrap_or_default(),
            Value::Object(removed)
        )
        .trim_start()
        .into();
    }
    add_missing_items(&mut root);
    root
}

/// Copies the properties of all subschemas to the root. Only subschemas that always apply contribute to `required`.
fn merge_parts(schema: &Value, root: &mut Value) {
    let mut properties = BTreeMap::<&String, Vec<&Value>>::new();
    let mut required = BTreeSet::new();
    let mut open = vec![(schema, true)];
    for _ in 0..PARTS_MAX {
        let Some((part, always_applies)) = open.pop() else {
            break;
        };
        let list = |key: &str| part[key].as_array().into_iter().flatten();
        required.extend(
            list("required")
                .filter(|_| always_applies)
                .filter_map(Value::as_str),
        );
        for (name, property) in part["properties"].as_object().into_iter().flatten() {
            let forms = properties.entry(name).or_default();
            forms.extend((!forms.contains(&property)).then_some(property));
        }
        let target = part["$ref"]
            .as_str()
            .and_then(|path| schema.pointer(path.strip_prefix('#')?));
        open.extend(list("allOf").chain(target).map(|part| (part, always_applies)));
        open.extend(list("anyOf").chain(list("oneOf")).rev().map(|part| (part, false)));
    }
    root["required"] = json!(required);
    root["properties"] = properties
        .into_iter()
        .map(|(name, forms)| {
            (
                name,
                match forms[..] {
                    [only] => only.clone(),
                    _ => json!({ "anyOf": forms }),
                },
            )
        })
        .collect();
}

fn add_missing_items(schema: &mut Value) {
    if schema["type"] == "array" && schema.get("items").is_none() {
        schema["items"] = json!({});
    }
    for (key, value) in schema.as_object_mut().into_iter().flatten() {
        match (key.as_str(), value) {
            ("properties" | "$defs" | "definitions", Value::Object(named)) => {
                named.values_mut().for_each(add_missing_items);
            }
            ("anyOf" | "oneOf" | "allOf", Value::Array(parts)) => {
                parts.iter_mut().for_each(add_missing_items);
            }
            ("items" | "additionalProperties", inner) => add_missing_items(inner),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
