//! The JSON Schema of a typed model response, and validation against it.

use std::sync::Arc;

use anthill_bundle::Contract;
use anthill_text::line::shorten;
use anthill_text::long_integer::quote_long_integers;
use schemars::JsonSchema;
use serde_json::Value;

/// Maximum number of response characters quoted in an error.
const QUOTED_CHARS_MAX: usize = 200;

/// A wrapper for types that are not JSON objects, because providers accept only an object as a schema's root.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct Response<T> {
    value: T,
}

pub(super) struct ResponseSchema {
    schema: Arc<Value>,
    is_wrapped: bool,
}

impl ResponseSchema {
    pub(super) fn for_type<T: JsonSchema>() -> Self {
        let mut schema = schemars::schema_for!(T).to_value();
        let has_variants = ["oneOf", "anyOf", "allOf"]
            .iter()
            .any(|key| schema.get(key).is_some());
        let is_wrapped = schema["type"] != "object" || has_variants;
        if is_wrapped {
            schema = schemars::schema_for!(Response<T>).to_value();
        }
        if let Some(fields) = schema.as_object_mut() {
            fields.remove("description");
            // Otherwise any object would match a struct whose fields are all optional.
            fields.entry("additionalProperties").or_insert(false.into());
        }
        Self {
            schema: Arc::new(schema),
            is_wrapped,
        }
    }

    pub(super) fn to_value(&self) -> Value {
        Value::clone(&self.schema)
    }

    /// Parses and validates a response, which may be wrapped in a code block.
    pub(super) fn parse(&self, text: &str) -> Result<Value, String> {
        let unfit = |problem: String| {
            format!(
                "the model's response does not fit: {problem}; it was: {}",
                shorten(text, QUOTED_CHARS_MAX)
            )
        };
        let fenced = text
            .trim()
            .strip_prefix("```")
            .and_then(|rest| rest.strip_suffix("```"));
        let json = fenced.map_or(text, |block| block.trim_start_matches("json"));
        let mut value: Value =
            serde_json::from_str(&quote_long_integers(json)).map_err(|error| unfit(error.to_string()))?;
        let contract = Contract::new("response", Arc::clone(&self.schema))?;
        contract.repair(&mut value);
        match contract.violations(&value).into_iter().next() {
            Some(violation) => Err(unfit(violation.detail)),
            None if self.is_wrapped => Ok(value["value"].take()),
            None => Ok(value),
        }
    }
}

#[cfg(test)]
mod tests {
    //! Responses that fit their types, and some that serde alone would accept.

    use serde_json::json;

    use super::*;

    #[derive(JsonSchema)]
    #[expect(dead_code, reason = "only its schema is used")]
    struct Rating {
        #[schemars(range(max = 5))]
        stars: Option<u8>,
    }

    #[test]
    fn a_response_must_fit_the_whole_schema() {
        let rating = ResponseSchema::for_type::<Rating>();
        assert_eq!(
            rating.parse("```json\n{\"stars\": 4}\n```"),
            Ok(json!({ "stars": 4 }))
        );
        for text in [r#"{"stars": 50}"#, r#"{"error": "unreadable"}"#, "Four."] {
            assert!(
                rating.parse(text).is_err_and(|error| error.contains(text)),
                "{text}"
            );
        }
        let list = ResponseSchema::for_type::<Vec<Rating>>();
        assert_eq!(list.to_value()["type"], "object");
        assert_eq!(
            list.parse(r#"{"value": [{"stars": 1}]}"#),
            Ok(json!([{ "stars": 1 }]))
        );
        assert!(list.parse(r#"{"value": [{"stars": 9}]}"#).is_err());
    }
}
