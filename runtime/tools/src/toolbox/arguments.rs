//! Tool argument schemas, generated from Rust types, and validation with error messages for the model.

use std::sync::OnceLock;

use anthill_text::long_integer;
use jsonschema::Validator;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Maximum number of violations that are reported at once. More would bury the first.
const VIOLATIONS_MAX: usize = 4;

/// Each violation's message is truncated to this length, because the validator includes the rejected value.
const VIOLATION_CHARS_MAX: usize = 200;

/// The schema of a tool's arguments, compiled on first use.
pub(super) struct ArgumentSchema {
    schema: Value,
    validator: OnceLock<Validator>,
}

impl ArgumentSchema {
    pub(super) fn for_type<T: JsonSchema>() -> Self {
        let settings = SchemaSettings::draft2020_12().with(|settings| {
            settings.inline_subschemas = true;
            settings.meta_schema = None;
        });
        let mut schema = settings.into_generator().into_root_schema_for::<T>();
        // The name and doc comment of a Rust type mean nothing to a model.
        schema.remove("title");
        schema.remove("description");
        Self {
            schema: schema.to_value(),
            validator: OnceLock::new(),
        }
    }

    pub(super) fn schema(&self) -> &Value {
        &self.schema
    }

    /// Validates and deserializes a model's arguments.
    pub(super) fn parse<T: DeserializeOwned>(&self, given: &Value) -> Result<T, String> {
        let compile =
            || jsonschema::validator_for(&self.schema).expect("a generated schema is a valid schema");
        if let Some(flaws) = describe_violations(self.validator.get_or_init(compile), given) {
            return Err(format!("the arguments do not match the schema: {flaws}"));
        }
        serde_json::from_value(given.clone()).map_err(|error| format_violation("", &error.to_string()))
    }
}

/// Describes the schema violations of a value, or returns `None` if it is valid.
pub(super) fn describe_violations(validator: &Validator, given: &Value) -> Option<String> {
    let errors = validator.iter_errors(given).take(VIOLATIONS_MAX);
    let flaws: Vec<String> = errors
        .map(|error| {
            format_violation(&error.instance_path().to_string(), &error.to_string())
                + long_integer::advice_for_error(&error)
        })
        .collect();
    (!flaws.is_empty()).then(|| flaws.join("; "))
}

fn format_violation(place: &str, detail: &str) -> String {
    let detail: String = detail.chars().take(VIOLATION_CHARS_MAX).collect();
    match place.trim_start_matches('/') {
        "" => detail,
        name => format!("`{name}`: {detail}"),
    }
}

#[cfg(test)]
mod tests;
