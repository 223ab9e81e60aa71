//! Puts back the digits of long integers that parsing a bundle's file has rounded, such as those in a list of choices.
//!
//! The text is parsed a second time with its long integers as strings. Only those strings are taken from it, and a
//! schema's limits stay numbers, as do the floats in the schema of a `number`.

use std::borrow::Cow;

use anthill_text::long_integer;
use serde_json::Value;

/// Appended to digits, so that YAML reads them as a string.
const MARK: char = 'x';

/// No integer with fewer digits is beyond 64 bits.
const DIGITS_MIN: usize = 19;

/// The keywords of JSON Schema whose values must stay numbers.
const BOUNDS: [&str; 5] = [
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "multipleOf",
];

pub(super) fn restore_in_yaml(value: &mut Value, text: &str) {
    let marked = mark(text);
    if marked != text
        && let Ok(exact) = serde_saphyr::from_str(&marked)
    {
        restore(value, &exact, false);
    }
}

pub(crate) fn restore_in_json(value: &mut Value, text: &str) {
    if let Cow::Owned(quoted) = long_integer::quote_long_integers(text)
        && let Ok(exact) = serde_json::from_str(&quoted)
    {
        restore(value, &exact, false);
    }
}

fn mark(text: &str) -> String {
    let mut marked = String::with_capacity(text.len());
    let mut digits = 0;
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        marked.push(letter);
        digits = if letter.is_ascii_digit() { digits + 1 } else { 0 };
        if digits >= DIGITS_MIN && !letters.peek().is_some_and(char::is_ascii_digit) {
            marked.push(MARK);
        }
    }
    marked
}

fn restore(value: &mut Value, exact: &Value, wants_float: bool) {
    match (&mut *value, exact) {
        (Value::Number(_), Value::String(marked)) => {
            let digits = marked.trim_start_matches('+').trim_end_matches(MARK);
            let is_float = wants_float && long_integer::as_float(digits).is_some();
            if long_integer::would_be_rounded(digits) && !is_float {
                *value = digits.into();
            }
        }
        (Value::Array(items), Value::Array(exact)) => {
            for (item, exact) in items.iter_mut().zip(exact) {
                restore(item, exact, wants_float);
            }
        }
        (Value::Object(fields), Value::Object(exact)) => {
            let wants_float = fields.get("type").is_some_and(|kind| kind == "number");
            for (key, field) in fields {
                if let Some(exact) = exact.get(key).or_else(|| exact.get(&mark(key)))
                    && !(field.is_number() && BOUNDS.contains(&key.as_str()))
                {
                    restore(field, exact, wants_float);
                }
            }
        }
        _ => {}
    }
}
