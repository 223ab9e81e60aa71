//! Serialization of request bodies with schema properties in the order of `required`.
//!
//! A model under constrained decoding writes fields in the schema's order, so a contract that lists `reason` before
//! `verdict` gets the reason first. But `serde_json` sorts object keys by name. Its `preserve_order` feature is not
//! used, because equal values would then have different serializations and so different digests.

use serde::{Serialize, Serializer};
use serde_json::Value;

/// Serializes a value so that each schema in it lists its properties in the order of `required`, followed by the
/// optional ones.
pub(crate) struct SchemaOrdered<'a> {
    value: &'a Value,
    /// The keys to write first if the value is an object.
    first: &'a [Value],
}

impl<'a> SchemaOrdered<'a> {
    pub(crate) const fn new(value: &'a Value) -> Self {
        Self { value, first: &[] }
    }
}

impl<'a> Serialize for SchemaOrdered<'a> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = match self.value {
            Value::Object(fields) => fields,
            Value::Array(items) => return serializer.collect_seq(items.iter().map(SchemaOrdered::new)),
            plain => return plain.serialize(serializer),
        };
        let required = fields.get("required").and_then(Value::as_array);
        let required = required.map_or(&[][..], Vec::as_slice);
        let entry = |(name, value): (&'a String, &'a Value)| {
            let first = if name == "properties" { required } else { &[] };
            (name, SchemaOrdered { value, first })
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
