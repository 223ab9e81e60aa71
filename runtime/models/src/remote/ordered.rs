//! The text of a request in which the fields of an answer stand in the order in which its contract demands them.
//!
//! A model that is held to a schema writes the fields in the schema's order: a contract that demands `reason` before
//! `verdict` wants the reason first. But `serde_json` keeps the fields of an object by name. Rejected: its feature
//! `preserve_order`, under which equal values have several texts, and so several digests.

use serde::{Serialize, Serializer};
use serde_json::Value;

/// A value whose schemas list their properties in the order of `required`, and the others behind them.
pub(crate) struct Ordered<'a> {
    value: &'a Value,
    /// The names that come first, where it is an object.
    first: &'a [Value],
}

impl<'a> Ordered<'a> {
    /// The value of a whole request.
    pub(crate) const fn new(value: &'a Value) -> Self {
        Self { value, first: &[] }
    }
}

impl<'a> Serialize for Ordered<'a> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = match self.value {
            Value::Object(fields) => fields,
            Value::Array(items) => return serializer.collect_seq(items.iter().map(Ordered::new)),
            plain => return plain.serialize(serializer),
        };
        let required = fields.get("required").and_then(Value::as_array);
        let required = required.map_or(&[][..], Vec::as_slice);
        let entry = |(name, value): (&'a String, &'a Value)| {
            let first = if name == "properties" { required } else { &[] };
            (name, Ordered { value, first })
        };
        if self.first.is_empty() {
            return serializer.collect_map(fields.iter().map(entry));
        }
        let mut ordered: Vec<(&String, &Value)> = fields.iter().collect();
        ordered.sort_by_key(|(name, _)| {
            let place = self.first.iter().position(|first| first == name.as_str());
            place.unwrap_or(self.first.len())
        });
        serializer.collect_map(ordered.into_iter().map(entry))
    }
}

#[cfg(test)]
mod tests;
