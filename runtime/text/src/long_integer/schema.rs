//! Validation against JSON Schemas in which an `integer` keeps all its digits.

use jsonschema::error::{TypeKind, ValidationErrorKind};
use jsonschema::{JsonType, Keyword, ValidationError, Validator};
use serde_json::Value;

use super::{ADVICE, FLOAT_ADVICE, NUMBER_ADVICE, may_have_lost_digits, would_be_rounded};

/// The keyword that is added to each schema of an `integer`.
const EXACT: &str = "x-anthill-exact";

/// Compiles a schema. JSON Schema counts any whole float as an `integer`; this validator rejects one that parsing may have
/// rounded, such as `1234567890123456789.0`.
pub fn exact_validator(schema: &Value) -> Result<Validator, ValidationError<'static>> {
    let mut marked = schema.clone();
    mark_integers(&mut marked);
    jsonschema::options()
        .with_keyword(EXACT, |_, _, _| Ok(Box::new(ExactInteger)))
        .build(&marked)
}

/// Returns what to add to a validation error that a large number caused, or else an empty string.
pub fn advice_for_error(error: &ValidationError<'_>) -> &'static str {
    match error.kind() {
        ValidationErrorKind::Custom { .. } => FLOAT_ADVICE,
        ValidationErrorKind::Type { kind } if error.instance().as_str().is_some_and(would_be_rounded) => {
            let is_wanted = |wanted: JsonType| match kind {
                TypeKind::Single(one) => *one == wanted,
                TypeKind::Multiple(all) => all.contains(wanted),
            };
            match (is_wanted(JsonType::Number), is_wanted(JsonType::Integer)) {
                (true, _) => NUMBER_ADVICE,
                (false, true) => ADVICE,
                (false, false) => "",
            }
        }
        // An alternative that has other faults may not be the one that was meant.
        ValidationErrorKind::AnyOf { context } | ValidationErrorKind::OneOfNotValid { context } => context
            .iter()
            .filter_map(|errors| {
                errors
                    .iter()
                    .map(advice_for_error)
                    .min_by_key(|advice| advice.len())
            })
            .find(|advice| !advice.is_empty())
            .unwrap_or_default(),
        _ => "",
    }
}

fn mark_integers(schema: &mut Value) {
    match schema {
        Value::Array(schemas) => schemas.iter_mut().for_each(mark_integers),
        Value::Object(keywords) => {
            for (keyword, value) in keywords.iter_mut() {
                match (keyword.as_str(), value) {
                    // These hold data, or a schema whose stricter form would let more values through.
                    ("const" | "enum" | "dependentRequired" | "not" | "if", _) => {}
                    (
                        "properties" | "patternProperties" | "dependentSchemas" | "$defs" | "definitions",
                        Value::Object(named),
                    ) => named.values_mut().for_each(mark_integers),
                    (_, value) => mark_integers(value),
                }
            }
            let allows = |name: &str| match keywords.get("type") {
                Some(Value::Array(kinds)) => kinds.iter().any(|kind| kind == name),
                kind => kind.is_some_and(|kind| kind == name),
            };
            if allows("integer") && !allows("number") {
                keywords.insert(EXACT.to_owned(), true.into());
            }
        }
        _ => {}
    }
}

struct ExactInteger;

impl<'i> Keyword<'i> for ExactInteger {
    fn validate(&self, instance: &'i Value) -> Result<(), ValidationError<'i>> {
        if self.is_valid(instance) {
            Ok(())
        } else {
            Err(ValidationError::custom("value is not an exact integer"))
        }
    }

    fn is_valid(&self, instance: &'i Value) -> bool {
        !(instance.is_f64() && instance.as_f64().is_some_and(may_have_lost_digits))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::long_integer::parse;

    /// Returns the advice for the first error, or `None` if the value is valid.
    fn advice(schema: &Value, json: &str) -> Option<&'static str> {
        let validator = exact_validator(schema).expect("a valid schema");
        let value = parse(json.as_bytes()).expect("JSON");
        let error = validator.iter_errors(&value).next();
        assert_eq!(validator.is_valid(&value), error.is_none());
        error.map(|error| advice_for_error(&error))
    }

    #[test]
    fn an_integer_is_exact_or_rejected_wherever_it_is_declared() {
        let integer = json!({ "type": "integer" });
        let object = json!({ "type": "object", "properties": { "enum": integer } });
        for (schema, form) in [
            (integer.clone(), "N"),
            (json!({ "type": ["integer", "null"] }), "N"),
            (json!({ "items": integer }), "[N]"),
            (
                json!({ "$ref": "#/$defs/const", "$defs": { "const": integer } }),
                "N",
            ),
            (json!({ "anyOf": [{ "type": "null" }, object] }), r#"{"enum": N}"#),
            (json!({ "oneOf": [{ "type": "null" }, integer] }), "N"),
        ] {
            let check = |number: &str| advice(&schema, &form.replace('N', number));
            for exact in ["3.0", "1e3", "9007199254740991.0", "1234567890123456789"] {
                assert_eq!(check(exact), None, "{exact} in {schema}");
            }
            for rounded in [
                "9007199254740993.0",
                "-1234567890123456789.0",
                "8.901410321111851e19",
            ] {
                assert_eq!(check(rounded), Some(FLOAT_ADVICE), "{rounded} in {schema}");
            }
            assert_eq!(check("89014103211118510721"), Some(ADVICE), "{schema}");
            assert_eq!(check("1.5"), Some(""), "{schema}");
        }
    }

    #[test]
    fn other_schemas_keep_their_meaning() {
        let integer = json!({ "type": "integer" });
        assert_eq!(advice(&json!({ "type": ["integer", "number"] }), "1e30"), None);
        assert_eq!(
            advice(&json!({ "anyOf": [integer, { "type": "number" }] }), "1e30"),
            None
        );
        assert_eq!(advice(&json!({ "not": integer }), "1e30"), Some(""));
        assert_eq!(
            advice(&json!({ "type": "number" }), "89014103211118510721"),
            Some(NUMBER_ADVICE)
        );
        assert_eq!(advice(&json!({ "const": integer }), &integer.to_string()), None);
        assert_eq!(advice(&json!({ "enum": [integer] }), &integer.to_string()), None);
        assert_eq!(
            advice(&json!({ "type": "boolean" }), "89014103211118510721"),
            Some("")
        );
    }
}
