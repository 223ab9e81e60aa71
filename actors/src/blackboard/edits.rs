//! Text operations for the blackboard's tools. Errors are messages for the agent.

use std::sync::Arc;

use anthill_bundle::contract::Contract;
use anthill_contracts::job::artifact::encode_body;
use anthill_text::long_integer;
use serde_json::{Value, json};

/// Maximum size of an artifact that is edited through tools.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// Page size, chosen so that a page and its heading fit in the part of a tool result that a model is shown.
const PAGE_BYTES: usize = 15_000;

/// The newest version of an artifact.
#[derive(Debug, Clone, Copy)]
pub struct ArtifactText<'a> {
    pub name: &'a str,
    /// The version number, or 0 if there is no version yet.
    pub version: u32,
    pub text: &'a str,
    /// The schema, if the artifact is JSON.
    pub schema: Option<&'a Arc<Value>>,
}

impl ArtifactText<'_> {
    /// Returns a heading with the version, followed by one page of text starting at `offset`.
    pub fn page(&self, offset: usize) -> String {
        let Self {
            name, version, text, ..
        } = self;
        let start = text.floor_char_boundary(offset);
        let end = text.floor_char_boundary(start + PAGE_BYTES);
        let more = if end < text.len() {
            format!("; this is a part, which continues at `offset` {end}")
        } else {
            String::new()
        };
        format!(
            "Version {version} of `{name}` ({} bytes{more}):\n{}",
            text.len(),
            &text[start..end]
        )
    }

    /// Whether an edit has already been applied: the text contains `new`, and `old` is empty, absent from the text, or part
    /// of `new`.
    pub fn has_edit(&self, old: &str, new: &str) -> bool {
        self.text.contains(new) && (old.is_empty() || !self.text.contains(old) || new.contains(old))
    }

    /// Returns a sentence that states the schema, or an empty string if the artifact has none.
    pub fn schema_hint(&self) -> String {
        self.schema
            .map_or_default(|schema| format!(" It is JSON with this schema: {:.4000}", schema.to_string()))
    }

    /// Returns the text with `entry` appended as a line or, for a JSON artifact, as a list item.
    pub fn with_entry(&self, entry: &Value, list: Option<&str>) -> Result<String, String> {
        let entry = &*entry.as_str().map_or_else(|| entry.to_string(), str::to_owned);
        if entry.trim().is_empty() {
            return Err("invalid `text`: it is empty".to_owned());
        }
        let Some(schema) = self.schema else {
            let line_end = |text: &str| {
                if text.is_empty() || text.ends_with('\n') {
                    ""
                } else {
                    "\n"
                }
            };
            return self.validate([self.text, line_end(self.text), entry, line_end(entry)].concat());
        };
        let mut document = if self.text.is_empty() {
            empty_document(schema)
        } else {
            parse_json(self.text)?
        };
        let field = list
            .map(|list| list.trim_start_matches('/'))
            .filter(|list| !list.is_empty());
        let pointer = match (&document, field) {
            (Value::Array(_), _) => String::new(),
            (_, Some(field)) => format!("/{field}"),
            (document, None) => sole_list_pointer(document).unwrap_or_default(),
        };
        let with = |mut document: Value, entry: Value| {
            let list = document.pointer_mut(&pointer).and_then(Value::as_array_mut);
            list.ok_or_else(|| {
                format!(
                    "invalid `list`: expected the field of a list.{}",
                    self.schema_hint()
                )
            })?
            .push(entry);
            self.validate(String::from_utf8_lossy(&encode_body(&document)).into_owned())
        };
        // Text such as `42` may parse as JSON by accident, so also try it as a string.
        match long_integer::parse(entry.as_bytes()) {
            Ok(value) => with(document.clone(), value)
                .or_else(|problem| with(document.take(), entry.into()).or(Err(problem))),
            Err(error) => with(document, entry.into()).map_err(|problem| {
                format!("{problem} `text` was taken as a string, because it is not JSON: {error}")
            }),
        }
    }

    /// Returns the text with the only occurrence of `old` replaced by `new`. Fails unless `version` is the newest.
    pub fn with_edit(&self, version: u32, old: &str, new: &str) -> Result<String, String> {
        let problem = match (self.text.find(old), self.text.rfind(old)) {
            _ if version != self.version => format!("version {version} is not the current one"),
            (None, _) => "`old` does not occur".to_owned(),
            (first, last) if first != last => "`old` occurs more than once".to_owned(),
            _ => return self.validate(self.text.replacen(old, new, 1)),
        };
        Err(format!("nothing was changed: {problem}. {}", self.page(0)))
    }

    fn validate(&self, text: String) -> Result<String, String> {
        if text.len() > BYTES_MAX {
            return Err(format!(
                "nothing was changed: an artifact may have {BYTES_MAX} bytes; start another one"
            ));
        }
        let Some(schema) = self.schema else {
            return Ok(text);
        };
        let violations = Contract::lazy(self.name, Arc::clone(schema)).violations(&parse_json(&text)?);
        match violations.first() {
            Some(violation) => Err(format!(
                "nothing was changed: the result would break the artifact's contract: {}.{}",
                violation.detail,
                self.schema_hint()
            )),
            None => Ok(long_integer::quote_long_integers(&text).into_owned()),
        }
    }
}

fn parse_json(text: &str) -> Result<Value, String> {
    long_integer::parse(text.as_bytes())
        .map_err(|error| format!("nothing was changed: the artifact must be JSON: {error}"))
}

/// Returns the initial document of a new artifact, in which every list is empty.
fn empty_document(schema: &Value) -> Value {
    let Some(fields) = schema["properties"].as_object() else {
        return json!([]);
    };
    let lists = fields.iter().filter(|(_, field)| field["type"] == "array");
    lists.map(|(name, _)| (name, json!([]))).collect()
}

fn sole_list_pointer(document: &Value) -> Option<String> {
    let mut lists = document.as_object()?.iter().filter(|(_, value)| value.is_array());
    let (name, _) = lists.next()?;
    lists.next().is_none().then(|| format!("/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_keep_the_digits_of_long_integers() {
        let artifact = ArtifactText {
            name: "cards",
            version: 1,
            text: "[89014103211118510720]",
            schema: Some(&Arc::new(json!({ "type": "array" }))),
        };
        let text = artifact
            .with_entry(&json!(r#"{"sim": 89014103211118510721}"#), None)
            .expect("it is appended");
        let expected = json!(["89014103211118510720", { "sim": "89014103211118510721" }]);
        assert_eq!(text.as_bytes(), encode_body(&expected));
        assert_eq!(
            artifact.with_edit(1, "720", "722").as_deref(),
            Ok(r#"["89014103211118510722"]"#)
        );
    }
}
