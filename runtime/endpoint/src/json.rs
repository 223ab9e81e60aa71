//! JSON objects that preserve the order of their fields and the text of their values, so that schemas and numbers stay
//! as written.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeOwned, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

/// The text of one JSON value.
pub type Raw = Box<RawValue>;

/// The result of parsing a request. An error is a message that names the field.
pub type ParseResult<T> = Result<T, String>;

/// A JSON object. A `null` field counts as absent, except when the object is serialized.
#[derive(Debug, Clone, Default)]
pub struct Object(Vec<(String, Raw)>);

/// Builds an [`Object`] from names and serializable values.
macro_rules! object {
    ($($name:expr => $value:expr),* $(,)?) => {
        $crate::json::Object::default()$(.with($name, &$value))*
    };
}
pub(crate) use object;

pub fn to_raw(value: &(impl Serialize + ?Sized)) -> Raw {
    serde_json::value::to_raw_value(value).unwrap_or_default()
}

/// Deserializes the value of the field `name` as `T`.
pub(crate) fn parse_field<T: DeserializeOwned>(name: &str, json: &str) -> ParseResult<T> {
    serde_json::from_str(json).map_err(|error| {
        let error = error.to_string();
        let (cause, _) = error.rsplit_once(" at line ").unwrap_or((&error, ""));
        format!("invalid `{name}`: {cause:.200}")
    })
}

/// Whether a value is `null` or an empty array, object or string.
pub(crate) fn is_empty(value: &RawValue) -> bool {
    ["null", "[]", "{}", "\"\""].contains(&value.get())
}

impl Object {
    /// Parses an object. Any other input yields an empty one.
    pub fn parse(json: &str) -> Self {
        serde_json::from_str(json).unwrap_or_default()
    }

    pub fn get(&self, name: &str) -> Option<&RawValue> {
        self.fields()
            .find(|(own, _)| *own == name)
            .map(|(_, value)| value)
    }

    /// Whether there is a field at a dotted path, as in [`Self::remove`].
    pub fn has(&self, path: &str) -> bool {
        match path.split_once('.') {
            Some((name, rest)) => self.object(name).has(rest),
            None => self.get(path).is_some(),
        }
    }

    /// Returns the non-null fields in order.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &RawValue)> {
        let all = self.0.iter().map(|(name, value)| (name.as_str(), &**value));
        all.filter(|(_, value)| value.get() != "null")
    }

    /// Returns a field's value as `T`, or `T`'s default if it is missing or has another type.
    pub fn read<T: DeserializeOwned + Default>(&self, name: &str) -> T {
        let value = self
            .get(name)
            .and_then(|value| serde_json::from_str(value.get()).ok());
        value.unwrap_or_default()
    }

    /// Returns a string field, or an empty string if it is missing or has another type.
    pub fn text(&self, name: &str) -> String {
        self.read(name)
    }

    /// Returns an object field, or an empty object if it is missing or has another type.
    #[must_use]
    pub fn object(&self, name: &str) -> Self {
        self.read(name)
    }

    /// Returns a field that is a list of objects, or an empty list if it is missing or has another type.
    pub fn list(&self, name: &str) -> Vec<Self> {
        self.read(name)
    }

    /// Removes a field, and returns its value. `a.b` names the field `b` of the field `a`.
    pub fn remove(&mut self, path: &str) -> Option<Raw> {
        if let Some((name, rest)) = path.split_once('.') {
            let mut inner = self.object(name);
            let value = inner.remove(rest)?;
            if inner.0.is_empty() {
                self.remove(name);
            } else {
                self.set(name, &inner);
            }
            return Some(value);
        }
        let place = self.0.iter().position(|(name, _)| name == path)?;
        Some(self.0.remove(place).1).filter(|value| value.get() != "null")
    }

    /// Removes an optional field, and fails if it is not a `T`.
    pub(crate) fn take<T: DeserializeOwned>(&mut self, path: &str) -> ParseResult<Option<T>> {
        self.remove(path)
            .map(|value| parse_field(path, value.get()))
            .transpose()
    }

    /// Removes a required field, and fails if it is missing or not a `T`.
    pub(crate) fn take_required<T: DeserializeOwned>(&mut self, path: &str) -> ParseResult<T> {
        self.take(path)?.ok_or_else(|| format!("missing field `{path}`"))
    }

    /// Sets a field. An existing field keeps its position.
    pub fn set(&mut self, name: &str, value: &(impl Serialize + ?Sized)) {
        self.set_raw(name, to_raw(value));
    }

    /// Like [`Self::set`], but does not copy the value.
    pub(crate) fn set_raw(&mut self, name: &str, value: Raw) {
        match self.0.iter_mut().find(|(own, _)| own == name) {
            Some((_, old)) => *old = value,
            None => self.0.push((name.to_owned(), value)),
        }
    }

    /// Sets the field at a dotted path, as in [`Self::remove`].
    pub(crate) fn set_at(&mut self, path: &str, value: &(impl Serialize + ?Sized)) {
        match path.split_once('.') {
            Some((name, rest)) => self.set(name, &self.object(name).with(rest, value)),
            None => self.set(path, value),
        }
    }

    #[must_use]
    pub fn with(mut self, name: &str, value: &(impl Serialize + ?Sized)) -> Self {
        self.set(name, value);
        self
    }

    /// Sets each non-null field of `other`, replacing existing values.
    #[must_use]
    pub fn with_overrides(mut self, other: &Self) -> Self {
        for (name, value) in other.fields() {
            self.set(name, value);
        }
        self
    }

    /// Appends all fields of `other`, which must have no names in common with this object.
    #[must_use]
    pub(crate) fn concat(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    #[must_use]
    pub(crate) fn without_nulls(mut self) -> Self {
        self.0.retain(|(_, value)| value.get() != "null");
        self
    }

    /// Replaces each value for which `change` returns `Some`.
    pub(crate) fn replace_values(&mut self, change: impl Fn(&str, &RawValue) -> Option<Raw>) {
        for (name, value) in &mut self.0 {
            if let Some(changed) = change(name, value) {
                *value = changed;
            }
        }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(to_raw(self).get())
    }
}

impl Serialize for Object {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Object {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    /// Keeps only the last of duplicate fields, so that a provider cannot read a different value from the one that was
    /// checked.
    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        let mut places = BTreeMap::new();
        while let Some((name, value)) = map.next_entry::<String, Raw>()? {
            let place = *places.entry(name.clone()).or_insert(self.0.len());
            match self.0.get_mut(place) {
                Some((_, old)) => *old = value,
                None => self.0.push((name, value)),
            }
        }
        Ok(self)
    }
}
