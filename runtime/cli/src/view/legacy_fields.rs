//! Adds the JSON field names of the first release next to the fields that replaced them, for compatibility.
//!
//! Only CLI output has them. The API cannot, because released clients treat the two names as aliases of one
//! field and reject a document that has both.

use anthill_brief::limits::BriefLimits;
use serde_json::{Value, json};

use crate::bundles;

/// Adds the legacy fields to `value`: `findings` in each review, and the brief's limits in a `brief` job's spec.
pub(crate) fn with_legacy_fields(mut value: Value) -> Value {
    add_fields(&mut value);
    value
}

fn add_fields(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(add_fields),
        Value::Object(fields) => {
            if let Some(violations) = fields
                .get("violations")
                .filter(|_| fields.contains_key("artifact_id"))
            {
                fields.insert("findings".to_owned(), violations.clone());
            }
            for (name, field) in fields {
                match name.as_str() {
                    "spec" => add_brief_limits(field),
                    "artifact" | "artifacts" | "review" | "reviews" => add_fields(field),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}

fn add_brief_limits(spec: &mut Value) {
    let own = bundles::default_bundle();
    let own = own.bundle();
    if spec["bundle"]
        .as_str()
        .is_some_and(|bundle| bundle.split('@').next() != Some(&own.name))
    {
        return;
    }
    let Value::Object(defaults) = json!(BriefLimits::default()) else {
        return;
    };
    for (name, default) in defaults {
        let limit = spec["params"].get(&name).cloned().unwrap_or(default);
        if let Some(output) = spec["output"].as_object_mut() {
            output.entry(name).or_insert(limit);
        }
    }
}
