//! Reads the long integers of a bundle's YAML and JSON Schemas as strings, so that they keep their digits.

use std::borrow::Cow;

use anthill_text::long_integer;
use serde_json::Value;

/// A private-use character. After digits, it makes YAML read them as a string, and it is harmless within a string.
const MARK: char = '\u{E000}';

/// The keywords of JSON Schema whose values must stay numbers.
const BOUNDS: [&str; 5] = [
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "multipleOf",
];

pub(super) fn parse_yaml(text: &str) -> Result<Value, serde_saphyr::Error> {
    let is_separator = |letter: char| !letter.is_alphanumeric() && !".-".contains(letter);
    let mut marked = String::new();
    for piece in text.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        marked.push_str(word);
        marked.extend(long_integer::would_be_rounded(word).then_some(MARK));
        marked.push_str(&piece[word.len()..]);
    }
    if marked == text || text.contains(MARK) {
        return serde_saphyr::from_str(text);
    }
    let mut value = unmark(serde_saphyr::from_str(&marked)?);
    restore_numbers(&mut value, false);
    Ok(value)
}

/// Returns the schema that was parsed from `text`, with its long integers as strings.
pub(crate) fn exact_schema(schema: Value, text: &str) -> Value {
    let Cow::Owned(quoted) = long_integer::quote_long_integers(text) else {
        return schema;
    };
    let mut exact = serde_json::from_str(&quoted).unwrap_or(schema);
    restore_numbers(&mut exact, false);
    exact
}

fn unmark(value: Value) -> Value {
    match value {
        Value::String(text) => text.replace(MARK, "").into(),
        Value::Array(items) => items.into_iter().map(unmark).collect(),
        Value::Object(fields) => fields
            .into_iter()
            .map(|(key, field)| (key.replace(MARK, ""), unmark(field)))
            .collect(),
        other => other,
    }
}

/// Turns a schema's limits back into numbers, and so the floats in the schema of a `number`.
fn restore_numbers(value: &mut Value, wants_float: bool) {
    match value {
        Value::String(text) if wants_float && let Some(float) = long_integer::as_float(text) => {
            *value = float.into();
        }
        Value::Array(items) => {
            for item in items {
                restore_numbers(item, wants_float);
            }
        }
        Value::Object(fields) => {
            let wants_float = fields.get("type").is_some_and(|kind| kind == "number");
            for (key, field) in fields {
                let digits = field.as_str().filter(|text| long_integer::would_be_rounded(text));
                match digits.and_then(|digits| digits.parse::<f64>().ok()) {
                    Some(limit) if BOUNDS.contains(&key.as_str()) => *field = limit.into(),
                    _ => restore_numbers(field, wants_float),
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod fuzz;
