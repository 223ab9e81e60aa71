//! Conversion of response schemas to the subset that constrained decoding supports.
//!
//! Both major providers require closed objects (`additionalProperties: false`) and reject bounds on numbers and
//! strings. `OpenAI` also requires every property, so optional ones become nullable, and readers treat null as absent.
//! No constraint is lost, because the response is later validated against the full schema. A schema with an open object
//! cannot be converted, which is reported to the caller.
//!
//! `OpenAI` rejects `allOf`, and Anthropic rejects `anyOf` next to other keywords, so the subschemas of both
//! are merged with their sibling keywords.

use std::cell::Cell;

use serde_json::{Map, Value, json};

use crate::config::ProviderKind;

const NAME_CHARS_MAX: usize = 64;
/// Maximum nesting depth of a schema.
const DEPTH_MAX: usize = 64;
/// Maximum number of subschemas visited. Merging and references can multiply them.
const VISITS_MAX: u32 = 10_000;
/// Keywords that are copied unchanged. Other value constraints are dropped, except for supported patterns and formats.
const COPIED_KEYWORDS: [&str; 4] = ["type", "description", "enum", "const"];
/// The string formats that both vendors support.
const FORMATS: [&str; 9] = [
    "date-time",
    "time",
    "date",
    "duration",
    "email",
    "hostname",
    "ipv4",
    "ipv6",
    "uuid",
];
/// Anthropic's limits on the number of optional properties and of union-typed properties in a schema.
const OPTIONAL_MAX: u32 = 24;
const UNIONS_MAX: u32 = 16;

/// The subset of a schema that a server accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SchemaForm {
    /// Everything that the vendors document.
    Full,
    /// No `pattern` and no `format`.
    Plain,
    /// No schema is sent.
    Omitted,
}

/// Returns the schema to send and whether it is closed (allows no additional properties), or `None` if the
/// protocol cannot express it.
pub(crate) fn for_protocol(schema: &Value, kind: ProviderKind, form: SchemaForm) -> Option<(Value, bool)> {
    let narrowing = ClosedSchemaBuilder {
        root: schema,
        requires_all: kind != ProviderKind::Anthropic,
        keeps_patterns: form == SchemaForm::Full,
        visits: Cell::new(0),
    };
    let closed = narrowing.close(schema, 0);
    if kind == ProviderKind::Anthropic {
        let closed = closed?;
        return Complexity::default()
            .is_within_limits(&closed, &closed, 0)
            .then_some((closed, true));
    }
    match closed {
        // Strict decoding needs an object at the root.
        Some(closed) if closed.get("anyOf").is_none() => Some((closed, true)),
        // Gemini writes only the properties that a schema lists, so an object that relies on unlisted
        // properties would come back as `{}`.
        _ => (!has_open_object(schema)).then(|| (schema.clone(), false)),
    }
}

/// Whether a schema contains, at any depth, an object that allows unlisted properties.
fn has_open_object(schema: &Value) -> bool {
    match schema {
        Value::Object(fields) => is_object(fields) && is_open(fields) || fields.values().any(has_open_object),
        Value::Array(items) => items.iter().any(has_open_object),
        _ => false,
    }
}

fn is_open(object: &Map<String, Value>) -> bool {
    match object.get("additionalProperties") {
        Some(others) => *others != false,
        None => object
            .get("properties")
            .and_then(Value::as_object)
            .is_none_or(Map::is_empty),
    }
}

/// Whether the full and the plain form of a schema differ.
pub(crate) fn has_patterns(schema: &Value) -> bool {
    let form = |form| for_protocol(schema, ProviderKind::Openai, form);
    form(SchemaForm::Full) != form(SchemaForm::Plain)
}

/// Converts a schema's name to the characters and length that `OpenAI` allows.
pub(crate) fn sanitize_name(name: &str) -> String {
    let clean: String = name
        .chars()
        .take(NAME_CHARS_MAX)
        .map(|c| {
            if c.is_ascii_alphanumeric() || c == '-' {
                c
            } else {
                '_'
            }
        })
        .collect();
    if clean.is_empty() {
        "answer".to_owned()
    } else {
        clean
    }
}

/// Converts a schema and its subschemas to the closed form.
struct ClosedSchemaBuilder<'a> {
    root: &'a Value,
    /// Whether every property must be required, and optional ones nullable instead.
    requires_all: bool,
    keeps_patterns: bool,
    visits: Cell<u32>,
}

impl ClosedSchemaBuilder<'_> {
    fn close(&self, schema: &Value, depth: usize) -> Option<Value> {
        let fields = schema.as_object().filter(|_| self.may_visit(depth))?;
        let mut closed = self.close_fields(fields, depth)?;
        for key in ["$defs", "definitions"] {
            for (name, definition) in fields.get(key).and_then(Value::as_object).into_iter().flatten() {
                closed[key][name] = self.close(definition, depth + 1)?;
            }
        }
        Some(closed)
    }

    fn may_visit(&self, depth: usize) -> bool {
        self.visits.update(|visits| visits + 1);
        depth < DEPTH_MAX && self.visits.get() < VISITS_MAX
    }

    fn close_fields(&self, fields: &Map<String, Value>, depth: usize) -> Option<Value> {
        if let Some(reference) = fields.get("$ref") {
            // Providers reject keywords next to `$ref`.
            return Some(json!({ "$ref": reference }));
        }
        let list = |key: &'static str| Some((key, fields.get(key)?.as_array()?));
        if let Some((key, parts)) = list("allOf").or_else(|| list("anyOf")).or_else(|| list("oneOf")) {
            let mut base = fields.clone();
            base.retain(|name, _| ![key, "$defs", "definitions"].contains(&name.as_str()));
            return self.close_combination(base, key, parts, depth + 1);
        }
        let is_kept = |(key, value): &(&String, &Value)| match (key.as_str(), value.as_str()) {
            ("pattern", Some(pattern)) => self.keeps_patterns && is_supported_pattern(pattern),
            ("format", Some(format)) => self.keeps_patterns && FORMATS.contains(&format),
            (key, _) => COPIED_KEYWORDS.contains(&key),
        };
        let kept = fields.iter().filter(is_kept);
        let mut out: Map<String, Value> = kept.map(|(key, value)| (key.clone(), value.clone())).collect();
        if let Some(items) = fields.get("items") {
            out.insert("items".to_owned(), self.close(items, depth + 1)?);
        }
        if is_object(fields) {
            self.close_object(fields, &mut out, depth)?;
        }
        (!out.is_empty()).then_some(Value::Object(out))
    }

    /// Converts an `allOf`, `anyOf` or `oneOf` to the closed form. `base` holds its sibling keywords.
    fn close_combination(
        &self,
        mut base: Map<String, Value>,
        key: &str,
        parts: &[Value],
        depth: usize,
    ) -> Option<Value> {
        let is_bare = !is_object(&base)
            && !["type", "enum", "const", "items"]
                .iter()
                .any(|key| base.contains_key(*key));
        if key == "allOf" {
            if let ([only], true) = (parts, is_bare) {
                return self.close(only, depth);
            }
            for part in parts {
                self.merge(&mut base, part, depth)?;
            }
            return self.close(&Value::Object(base), depth);
        }
        let description = base.remove("description");
        let choices = parts.iter().map(|part| {
            if is_bare {
                return self.close(part, depth);
            }
            let mut choice = base.clone();
            self.merge(&mut choice, part, depth)?;
            self.close(&Value::Object(choice), depth)
        });
        let mut closed = json!({ "anyOf": choices.collect::<Option<Vec<Value>>>()? });
        if let Some(description) = description {
            closed["description"] = description;
        }
        Some(closed)
    }

    /// Adds the keywords of `part` to `base`. Properties, `required` lists and lists of subschemas are
    /// combined. For any other keyword, `part` wins.
    fn merge(&self, base: &mut Map<String, Value>, part: &Value, depth: usize) -> Option<()> {
        for (key, value) in part.as_object().filter(|_| self.may_visit(depth))? {
            match (key.as_str(), base.get_mut(key), value) {
                ("$ref", ..) => self.merge(base, resolve_ref(self.root, value)?, depth + 1)?,
                ("required" | "allOf", Some(Value::Array(known)), Value::Array(more)) => {
                    let more: Vec<Value> = more
                        .iter()
                        .filter(|item| !known.contains(item))
                        .cloned()
                        .collect();
                    known.extend(more);
                }
                ("properties", Some(Value::Object(known)), Value::Object(more)) => {
                    for (name, property) in more {
                        match known.get_mut(name) {
                            Some(both) => *both = json!({ "allOf": [both, property] }),
                            None => drop(known.insert(name.clone(), property.clone())),
                        }
                    }
                }
                _ => drop(base.insert(key.clone(), value.clone())),
            }
        }
        Some(())
    }

    fn close_object(
        &self,
        fields: &Map<String, Value>,
        out: &mut Map<String, Value>,
        depth: usize,
    ) -> Option<()> {
        if is_open(fields) {
            return None;
        }
        let properties = fields.get("properties").and_then(Value::as_object)?;
        let demanded = fields
            .get("required")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let demanded = demanded
            .filter_map(Value::as_str)
            .filter(|name| properties.contains_key(*name));
        let mut required: Vec<&str> = demanded.collect();
        let mut closed = Map::new();
        for (name, property) in properties {
            let mut property = self.close(property, depth + 1)?;
            if self.requires_all && !required.contains(&name.as_str()) {
                required.push(name);
                property = make_nullable(property);
            }
            closed.insert(name.clone(), property);
        }
        out.insert(
            "type".to_owned(),
            fields.get("type").cloned().unwrap_or_else(|| "object".into()),
        );
        out.insert("required".to_owned(), required.into());
        out.insert("properties".to_owned(), Value::Object(closed));
        out.insert("additionalProperties".to_owned(), Value::Bool(false));
        Some(())
    }
}

/// Counters for Anthropic's complexity limits on a closed schema.
#[derive(Default)]
struct Complexity {
    optional: u32,
    unions: u32,
    visits: u32,
}

impl Complexity {
    /// Whether Anthropic accepts this subschema. References are followed, so a recursive schema fails at the depth
    /// limit.
    fn is_within_limits(&mut self, root: &Value, schema: &Value, depth: usize) -> bool {
        self.visits += 1;
        let mut constants = schema["enum"]
            .as_array()
            .into_iter()
            .flatten()
            .chain(schema.get("const"));
        if depth >= DEPTH_MAX
            || self.visits >= VISITS_MAX
            || constants.any(|value| value.is_object() || value.is_array())
        {
            return false;
        }
        if let Some(reference) = schema.get("$ref") {
            return resolve_ref(root, reference)
                .is_some_and(|target| self.is_within_limits(root, target, depth + 1));
        }
        let properties = || schema["properties"].as_object().into_iter().flatten();
        for (name, property) in properties() {
            let mut required = schema["required"].as_array().into_iter().flatten();
            self.optional += u32::from(!required.any(|own| own == name));
            let property = resolve_ref(root, &property["$ref"]).unwrap_or(property);
            self.unions += u32::from(property["anyOf"].is_array() || property["type"].is_array());
        }
        let choices = schema["anyOf"].as_array().into_iter().flatten();
        let mut parts = properties()
            .map(|(_, property)| property)
            .chain(choices)
            .chain(schema.get("items"));
        self.optional <= OPTIONAL_MAX
            && self.unions <= UNIONS_MAX
            && parts.all(|part| self.is_within_limits(root, part, depth + 1))
    }
}

fn resolve_ref<'a>(root: &'a Value, reference: &Value) -> Option<&'a Value> {
    root.pointer(reference.as_str()?.strip_prefix('#')?)
}

/// Whether a pattern avoids what grammars cannot express: lookaround, word boundaries and backreferences.
fn is_supported_pattern(pattern: &str) -> bool {
    let is_unsupported = |pair: &[u8]| matches!(pair, [b'\\', b'b' | b'B' | b'1'..=b'9']);
    !["(?=", "(?!", "(?<"].iter().any(|group| pattern.contains(group))
        && !pattern.as_bytes().windows(2).any(is_unsupported)
}

fn is_object(fields: &Map<String, Value>) -> bool {
    let by_type = match &fields.get("type") {
        Some(Value::String(kind)) => kind == "object",
        Some(Value::Array(kinds)) => kinds.iter().any(|kind| kind == "object"),
        _ => false,
    };
    by_type || fields.contains_key("properties")
}

/// Makes the schema of an optional field nullable. A model that is forced to write a value would invent one.
fn make_nullable(schema: Value) -> Value {
    let kinds = schema["type"].as_array();
    if kinds.is_some_and(|kinds| kinds.iter().any(|kind| kind == "null")) {
        return schema;
    }
    json!({ "anyOf": [schema, { "type": "null" }] })
}

#[cfg(test)]
mod tests;
