//! Parses TOML into values that JSON can represent. Every TOML file that a person writes is read through here.
//!
//! Dates and times become RFC 3339 text, and `inf` and `nan` are errors. The `toml` crate alone would turn the former into
//! an object with a private key, and `serde_json` the latter into `null`.

use std::fmt;

use serde::de::{self, DeserializeOwned, Deserializer as _, Visitor};
use toml::Spanned;
use toml::de::{DeTable, DeValue, Deserializer, Error, ValueDeserializer};

/// A visitor that accepts only finite numbers. Unlike a plain check, its errors carry the position of the value.
struct FiniteNumberVisitor;

impl Visitor<'_> for FiniteNumberVisitor {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a finite number")
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<(), E> {
        if number.is_finite() {
            return Ok(());
        }
        Err(E::custom(
            "`inf` and `nan` are not allowed; write a finite number, or add quotes to pass text",
        ))
    }
}

pub fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    T::deserialize(deserializer(text)?)
}

/// Parses a document and returns a deserializer whose errors have positions in `text`.
pub fn deserializer(text: &str) -> Result<Deserializer<'_>, Error> {
    let mut root = DeTable::parse(text)?;
    for (_, value) in root.get_mut().iter_mut() {
        convert(value, text)?;
    }
    Ok(root.into())
}

/// Converts dates to strings and rejects non-finite numbers. The parser limits nesting, which limits this recursion.
fn convert(value: &mut Spanned<DeValue<'_>>, text: &str) -> Result<(), Error> {
    let span = value.span();
    match value.get_mut() {
        DeValue::Datetime(_) => {
            // Taken from the source, since formatting the parsed value would drop trailing zeros of a fraction.
            let written = text[span].replace(' ', "T").to_ascii_uppercase();
            *value.get_mut() = DeValue::String(written.into());
            Ok(())
        }
        DeValue::Float(_) => ValueDeserializer::from(value.clone()).deserialize_any(FiniteNumberVisitor),
        DeValue::Array(items) => items.iter_mut().try_for_each(|item| convert(item, text)),
        DeValue::Table(table) => table.iter_mut().try_for_each(|(_, item)| convert(item, text)),
        DeValue::String(_) | DeValue::Integer(_) | DeValue::Boolean(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests;
