//! Contracts: the JSON Schemas that model responses and outputs are validated against.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::prompts::PromptVersion;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{AnswerSchema, LessonsAnswer, estimate_tokens};
use anthill_text::long_integer;
use jsonschema::error::{TypeKind, ValidationErrorKind};
use jsonschema::{JsonType, ValidationError, Validator};
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;

/// Maximum number of violations reported for one value.
const VIOLATIONS_MAX: usize = 16;

const VIOLATION_CHARS_MAX: usize = 300;

/// The field of a response that holds the agent's lessons.
const LESSONS: &str = "lessons";

/// A JSON Schema with its validator.
#[derive(Debug)]
pub struct Contract {
    /// The named schema that is sent in model requests.
    pub schema: AnswerSchema,
    /// The estimated size of the schema in a prompt.
    pub tokens: u64,
    lazy_validator: Arc<LazyValidator>,
    /// Whether the runtime added the `lessons` field to the schema. If so, the field is not part of the
    /// output.
    has_lessons: bool,
}

/// A schema that is compiled on first use, because most of a bundle's contracts are usually never needed.
#[derive(Debug)]
struct LazyValidator {
    schema: Arc<Value>,
    compiled: OnceLock<Result<Validator, String>>,
}

impl Contract {
    /// Compiles a schema, or returns the reason why it is invalid.
    pub fn new(name: &str, schema: Arc<Value>) -> Result<Self, String> {
        let contract = Self::lazy(name, schema);
        contract.validator()?;
        Ok(contract)
    }

    /// Wraps a schema that was already checked, and compiles it on first use. An invalid schema rejects every value.
    pub fn lazy(name: &str, schema: Arc<Value>) -> Self {
        Self {
            tokens: estimate_tokens(schema.to_string().len()),
            lazy_validator: Arc::new(LazyValidator {
                schema: Arc::clone(&schema),
                compiled: OnceLock::new(),
            }),
            schema: AnswerSchema {
                name: name.to_owned(),
                schema,
            },
            has_lessons: false,
        }
    }

    fn validator(&self) -> Result<&Validator, &str> {
        let compiled = self.lazy_validator.compiled.get_or_init(|| {
            long_integer::exact_validator(&self.lazy_validator.schema).map_err(|error| {
                let place = error.instance_path().to_string();
                format!("{place}: {error}").trim_start_matches(": ").to_owned()
            })
        });
        compiled.as_ref().map_err(String::as_str)
    }

    /// Replaces the schema that the model is shown with a narrower one. Responses are still validated against the
    /// original.
    #[must_use]
    pub fn with_shown_schema(self, schema: Value) -> Self {
        Self {
            tokens: estimate_tokens(schema.to_string().len()),
            schema: AnswerSchema {
                schema: Arc::new(schema),
                ..self.schema
            },
            ..self
        }
    }

    /// Returns a copy whose schema has an extra `lessons` field, or `None` if the schema has no `properties` or already
    /// has that field.
    #[must_use]
    pub fn with_lessons(&self, version: PromptVersion) -> Option<Self> {
        static LESSONS_SCHEMA: OnceLock<Value> = OnceLock::new();
        let mut schema = Value::clone(&self.schema.schema);
        let fields = schema.get_mut("properties")?.as_object_mut()?;
        if fields.contains_key(LESSONS) {
            return None;
        }
        let lessons = LESSONS_SCHEMA.get_or_init(schema_of::<LessonsAnswer>);
        fields.insert(
            LESSONS.to_owned(),
            crate::v1::restore_schema(version, lessons["properties"][LESSONS].clone()),
        );
        let contract = Self::lazy(&self.schema.name, Arc::new(schema));
        Some(Self {
            // A malformed lesson must not spoil a good response, so only the output is validated.
            lazy_validator: Arc::clone(&self.lazy_validator),
            has_lessons: true,
            ..contract
        })
    }

    /// Removes the fields that are null although the schema forbids null. This is needed because servers that enforce a
    /// schema make the model write every field, so the model writes null for fields that it would have omitted.
    pub fn drop_nulls(&self, value: &mut Value) {
        let Ok(validator) = self.validator() else { return };
        let errors = validator.iter_errors(value);
        let of_nulls = errors.filter_map(|error| rejected_nulls(&error));
        let places: Vec<String> = of_nulls.flatten().collect();
        for place in places {
            let Some((object, name)) = place.rsplit_once('/') else {
                continue;
            };
            if let Some(fields) = value.pointer_mut(object).and_then(Value::as_object_mut) {
                fields.remove(&name.replace("~1", "/").replace("~0", "~"));
            }
        }
    }

    /// Applies [`Self::drop_nulls`] and [`Self::restore_floats`] to a model's answer.
    pub fn repair(&self, value: &mut Value) {
        // Nulls go first, so that a float is not restored for one alternative when another one fits.
        self.drop_nulls(value);
        if has_quoted_float(value) {
            self.restore_floats(value);
            self.drop_nulls(value);
        }
    }

    /// Turns long integers, which arrive as strings, back into floats where the schema asks for a `number` and no digit
    /// changes.
    pub fn restore_floats(&self, value: &mut Value) {
        let Some(validator) = self.validator().ok().filter(|_| has_quoted_float(value)) else {
            return;
        };
        let errors = validator.iter_errors(value);
        let floats: Vec<(String, f64)> = errors.flat_map(|error| rejected_floats(&error)).collect();
        for (place, float) in floats {
            if let Some(quoted) = value.pointer_mut(&place) {
                *quoted = float.into();
            }
        }
    }

    /// Returns whether a value satisfies the contract.
    pub fn is_valid(&self, value: &Value) -> bool {
        self.validator()
            .is_ok_and(|validator| validator.is_valid(&self.without_lessons(value)))
    }

    /// Like [`Self::strip_lessons`], but borrows the value if it has no lessons.
    fn without_lessons<'a>(&self, value: &'a Value) -> Cow<'a, Value> {
        if self.has_lessons && value.get(LESSONS).is_some() {
            Cow::Owned(self.strip_lessons(value.clone()))
        } else {
            Cow::Borrowed(value)
        }
    }

    /// Removes the lessons from a response, leaving the output.
    pub fn strip_lessons(&self, mut value: Value) -> Value {
        if let Some(fields) = value.as_object_mut().filter(|_| self.has_lessons) {
            fields.remove(LESSONS);
        }
        value
    }

    /// Returns a value's violations, each with its JSON path. Empty if the value is valid.
    pub fn violations(&self, value: &Value) -> Vec<Violation> {
        let violation = |detail: String, advice: &str| Violation {
            reason: ReasonCode::ContractViolation,
            detail: format!("{detail:.VIOLATION_CHARS_MAX$}{advice}"),
        };
        let validator = match self.validator() {
            Ok(validator) => validator,
            Err(error) => return vec![violation(format!("invalid JSON Schema: {error}"), "")],
        };
        let work = self.without_lessons(value);
        let errors = validator.iter_errors(&work).take(VIOLATIONS_MAX);
        errors
            .map(|error| {
                let place = error.instance_path().to_string();
                let place = if place.is_empty() {
                    "the answer"
                } else {
                    place.as_str()
                };
                let advice = long_integer::advice_for_error(&error);
                violation(format!("{place}: {}", error.masked()), advice)
            })
            .collect()
    }
}

/// Returns the paths of the nulls that cause a validation error, or `None` if the error has another cause.
/// For `anyOf` and `oneOf`, uses the first alternative that fails only because of nulls.
fn rejected_nulls(error: &ValidationError<'_>) -> Option<Vec<String>> {
    if error.instance().is_null() {
        return Some(vec![error.instance_path().to_string()]);
    }
    match error.kind() {
        ValidationErrorKind::AnyOf { context: forms }
        | ValidationErrorKind::OneOfNotValid { context: forms } => forms.iter().find_map(|errors| {
            let nulls: Option<Vec<Vec<String>>> = errors.iter().map(rejected_nulls).collect();
            Some(nulls?.concat())
        }),
        _ => None,
    }
}

fn has_quoted_float(value: &Value) -> bool {
    match value {
        Value::String(text) => long_integer::as_float(text).is_some(),
        Value::Array(items) => items.iter().any(has_quoted_float),
        Value::Object(fields) => fields.values().any(has_quoted_float),
        _ => false,
    }
}

/// Returns the paths and values of the quoted floats that an error rejects because they are not of type `number`.
fn rejected_floats(error: &ValidationError<'_>) -> Vec<(String, f64)> {
    match error.kind() {
        ValidationErrorKind::Type { kind } => {
            let wants_number = match kind {
                TypeKind::Single(one) => *one == JsonType::Number,
                TypeKind::Multiple(all) => all.contains(JsonType::Number),
            };
            let text = error.instance().as_str().filter(|_| wants_number);
            let float = text.and_then(long_integer::as_float);
            Vec::from_iter(float.map(|float| (error.instance_path().to_string(), float)))
        }
        ValidationErrorKind::AnyOf { context: forms }
        | ValidationErrorKind::OneOfNotValid { context: forms } => {
            forms.iter().flatten().flat_map(rejected_floats).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the schema of a type in the form that providers accept: self-contained, without references or a meta schema.
pub fn schema_of<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.inline_subschemas = true;
        settings.meta_schema = None;
    });
    let mut schema = settings.into_generator().into_root_schema_for::<T>().to_value();
    if let Some(root) = schema.as_object_mut() {
        // These describe the Rust type, which is of no use to a model.
        root.remove("title");
        root.remove("description");
    }
    remove_integer_formats(&mut schema);
    schema
}

/// Removes formats such as `uint32`. They are not part of JSON Schema, and some providers reject unknown formats.
fn remove_integer_formats(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            let is_width = |format: &Value| format.as_str().is_some_and(|text| text.starts_with("uint"));
            if fields.get("format").is_some_and(is_width) {
                fields.remove("format");
            }
            fields.values_mut().for_each(remove_integer_formats);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_integer_formats),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests;
