//! Contracts: the JSON Schemas that answers and outputs are held to.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use anthill_contracts::job::artifact::Violation;
use anthill_contracts::job::prompts::PromptVersion;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::{AnswerSchema, LessonsAnswer, usual_tokens};
use jsonschema::error::ValidationErrorKind;
use jsonschema::{ValidationError, Validator};
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;

/// Most violations that are told of one value.
const VIOLATIONS_MAX: usize = 16;

/// Most characters of one violation.
const VIOLATION_CHARS_MAX: usize = 300;

/// The field of an answer that holds what its agent has learned.
const LESSONS: &str = "lessons";

/// A schema, ready to hold values to it.
#[derive(Debug)]
pub struct Contract {
    /// The schema as a request names it.
    pub schema: AnswerSchema,
    /// The tokens that it takes in a prompt.
    pub tokens: u64,
    rules: Arc<Rules>,
    /// Whether the field for lessons is no part of the work.
    has_lessons: bool,
}

/// A schema that is compiled on first use: most runs use few of their bundle's contracts.
#[derive(Debug)]
struct Rules {
    schema: Arc<Value>,
    compiled: OnceLock<Result<Validator, String>>,
}

impl Contract {
    /// Compiles a schema, or says why it is invalid.
    pub fn new(name: &str, schema: Arc<Value>) -> Result<Self, String> {
        let contract = Self::lazy(name, schema);
        contract.validator()?;
        Ok(contract)
    }

    /// Takes a schema that was checked before, and compiles it on first use. No value fits an invalid one.
    pub fn lazy(name: &str, schema: Arc<Value>) -> Self {
        Self {
            tokens: usual_tokens(schema.to_string().len()),
            rules: Arc::new(Rules {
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
        let compiled = self.rules.compiled.get_or_init(|| {
            jsonschema::validator_for(&self.rules.schema).map_err(|error| {
                let place = error.instance_path().to_string();
                format!("{place}: {error}").trim_start_matches(": ").to_owned()
            })
        });
        compiled.as_ref().map_err(String::as_str)
    }

    /// The same for a model that is shown a narrower schema. Whatever it answers is held to the whole one.
    #[must_use]
    pub fn shown_as(self, schema: Value) -> Self {
        Self {
            tokens: usual_tokens(schema.to_string().len()),
            schema: AnswerSchema {
                schema: Arc::new(schema),
                ..self.schema
            },
            ..self
        }
    }

    /// The same for an answer that may hold lessons beside the work; nothing where it has no room for a further field.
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
            crate::v1::schema(version, lessons["properties"][LESSONS].clone()),
        );
        let contract = Self::lazy(&self.schema.name, Arc::new(schema));
        Some(Self {
            // A lesson out of form spoils no good answer, so the work alone is held to its contract.
            rules: Arc::clone(&self.rules),
            has_lessons: true,
            ..contract
        })
    }

    /// Takes away the fields that are null where they may not be. Servers that hold a model to a schema have it write every
    /// field, and null is how it says that there is nothing to say.
    pub fn drop_nulls(&self, value: &mut Value) {
        let Ok(validator) = self.validator() else { return };
        let errors = validator.iter_errors(value);
        let of_nulls = errors.filter_map(|error| refused_nulls(&error));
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

    /// Whether a value fits.
    pub fn fits(&self, value: &Value) -> bool {
        self.validator()
            .is_ok_and(|validator| validator.is_valid(&self.work_of(value)))
    }

    /// The work in a value, whatever its form.
    fn work_of<'a>(&self, value: &'a Value) -> Cow<'a, Value> {
        if self.has_lessons && value.get(LESSONS).is_some() {
            Cow::Owned(self.work_in(value.clone()))
        } else {
            Cow::Borrowed(value)
        }
    }

    /// The work in a value that fits: what is left without the lessons beside it.
    pub fn work_in(&self, mut value: Value) -> Value {
        if let Some(fields) = value.as_object_mut().filter(|_| self.has_lessons) {
            fields.remove(LESSONS);
        }
        value
    }

    /// Why a value does not fit, each with its place; none where it does.
    pub fn violations(&self, value: &Value) -> Vec<Violation> {
        let violation = |detail: String| Violation {
            reason: ReasonCode::ContractViolation,
            detail: detail.chars().take(VIOLATION_CHARS_MAX).collect(),
        };
        let validator = match self.validator() {
            Ok(validator) => validator,
            Err(error) => return vec![violation(format!("invalid JSON Schema: {error}"))],
        };
        let work = self.work_of(value);
        let errors = validator.iter_errors(&work).take(VIOLATIONS_MAX);
        errors
            .map(|error| {
                let place = error.instance_path().to_string();
                let place = if place.is_empty() {
                    "the answer"
                } else {
                    place.as_str()
                };
                violation(format!("{place}: {}", error.masked()))
            })
            .collect()
    }
}

/// The places of the nulls that are all that an error is about; `None` where something else is wrong as well. Of a value that may
/// have one of several forms, they are those of the first form that it has without them.
fn refused_nulls(error: &ValidationError<'_>) -> Option<Vec<String>> {
    if error.instance().is_null() {
        return Some(vec![error.instance_path().to_string()]);
    }
    match error.kind() {
        ValidationErrorKind::AnyOf { context: forms }
        | ValidationErrorKind::OneOfNotValid { context: forms } => forms.iter().find_map(|errors| {
            let nulls: Option<Vec<Vec<String>>> = errors.iter().map(refused_nulls).collect();
            Some(nulls?.concat())
        }),
        _ => None,
    }
}

/// The schema of a type, in the form that providers take: self-contained, without references or a meta schema.
pub fn schema_of<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.inline_subschemas = true;
        settings.meta_schema = None;
    });
    let mut schema = settings.into_generator().into_root_schema_for::<T>().to_value();
    if let Some(root) = schema.as_object_mut() {
        // These name the type and its place in our sources, which tells a model nothing.
        root.remove("title");
        root.remove("description");
    }
    without_widths(&mut schema);
    schema
}

/// Drops formats such as `uint32`: they are no part of JSON Schema, and some providers refuse what they do not know.
fn without_widths(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            let is_width = |format: &Value| format.as_str().is_some_and(|text| text.starts_with("uint"));
            if fields.get("format").is_some_and(is_width) {
                fields.remove("format");
            }
            fields.values_mut().for_each(without_widths);
        }
        Value::Array(items) => items.iter_mut().for_each(without_widths),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests;
