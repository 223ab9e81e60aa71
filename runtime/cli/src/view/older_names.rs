//! Adds the JSON fields of the first release next to their successors.
//!
//! Only commands add them. The API cannot, because released clients read both names into one field and reject having
//! both.

use anthill_brief::limits::Limits;
use serde_json::{Value, json};

use crate::bundles;

/// Adds `findings` to the reviews in `value`, and the limits of a brief to its job spec.
pub(crate) fn with(mut value: Value) -> Value {
    add(&mut value);
    value
}

fn add(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(add),
        Value::Object(fields) => {
            if let Some(violations) = fields
                .get("violations")
                .filter(|_| fields.contains_key("artifact_id"))
            {
                fields.insert("findings".to_owned(), violations.clone());
            }
            for (name, field) in fields {
                match name.as_str() {
                    "spec" => add_limits(field),
                    "artifact" | "artifacts" | "review" | "reviews" => add(field),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}

fn add_limits(spec: &mut Value) {
    let own = bundles::own();
    let own = own.bundle();
    if spec["bundle"]
        .as_str()
        .is_some_and(|bundle| bundle.split('@').next() != Some(&own.name))
    {
        return;
    }
    let Value::Object(defaults) = json!(Limits::default()) else {
        return;
    };
    for (name, default) in defaults {
        let limit = spec["params"].get(&name).cloned().unwrap_or(default);
        if let Some(output) = spec["output"].as_object_mut() {
            output.entry(name).or_insert(limit);
        }
    }
}
