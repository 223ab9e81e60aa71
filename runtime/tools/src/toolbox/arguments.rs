//! Arguments of tools: a JSON Schema from their type, and a check that tells a model what to mend.

use std::sync::OnceLock;

use jsonschema::Validator;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Most flaws that are told at once; more would bury the first.
const FLAWS_MAX: usize = 4;

/// Longest description of one flaw, in characters; the checker repeats the value that it refuses.
const FLAW_CHARS_MAX: usize = 200;

/// The schema of a tool's arguments, compiled on first use.
pub(super) struct Arguments {
    schema: Value,
    validator: OnceLock<Validator>,
}

impl Arguments {
    /// The arguments that this type describes.
    pub(super) fn of<T: JsonSchema>() -> Self {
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

    /// The schema, for a model.
    pub(super) fn schema(&self) -> &Value {
        &self.schema
    }

    /// Checks what a model gave and takes it apart.
    pub(super) fn take<T: DeserializeOwned>(&self, given: &Value) -> Result<T, String> {
        let compile =
            || jsonschema::validator_for(&self.schema).expect("a generated schema is a valid schema");
        if let Some(flaws) = flaws(self.validator.get_or_init(compile), given) {
            return Err(format!("the arguments do not match the schema: {flaws}"));
        }
        serde_json::from_value(given.clone()).map_err(|error| flaw("", &error.to_string()))
    }
}

/// What is wrong with a value; nothing where it fits.
pub(super) fn flaws(validator: &Validator, given: &Value) -> Option<String> {
    let errors = validator.iter_errors(given).take(FLAWS_MAX);
    let flaws: Vec<String> = errors
        .map(|error| flaw(&error.instance_path().to_string(), &error.to_string()))
        .collect();
    (!flaws.is_empty()).then(|| flaws.join("; "))
}

fn flaw(place: &str, detail: &str) -> String {
    let detail: String = detail.chars().take(FLAW_CHARS_MAX).collect();
    match place.trim_start_matches('/') {
        "" => detail,
        name => format!("`{name}`: {detail}"),
    }
}

#[cfg(test)]
mod tests;
