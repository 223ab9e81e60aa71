//! Accumulation of a response's text.
//!
//! Servers send it as one string or as a list of parts, some of which are the model's reasoning. Reasoning is stored
//! separately from the text, whichever field it arrives in.

use serde_json::Value;

/// Maximum size of retained reasoning. It is used only if the response has no text.
const REASONING_BYTES_MAX: usize = 1024 * 1024;

/// The tag with which models mark the start of reasoning in text.
const REASONING_OPEN_TAG: &str = "<think>\n";

/// Maximum nesting depth of content parts.
const DEPTH_MAX: usize = 8;

/// The text and reasoning of a response received so far.
#[derive(Debug, Default)]
pub(crate) struct ContentBuffer {
    pub(crate) text: String,
    /// Whether the text is a refusal by the model.
    pub(crate) refused: bool,
    thoughts: String,
    thought_bytes: u64,
}

impl ContentBuffer {
    /// Appends the content of a message or delta, and passes any response text to `on_text`.
    pub(crate) fn push(&mut self, content: &Value, on_text: &mut (dyn FnMut(&str) + Send)) {
        self.push_nested(content, on_text, 0);
    }

    fn push_nested(&mut self, content: &Value, on_text: &mut (dyn FnMut(&str) + Send), depth: usize) {
        match content {
            Value::String(text) if !text.is_empty() => {
                self.text.push_str(text);
                on_text(text);
            }
            Value::Array(parts) if depth < DEPTH_MAX => {
                for part in parts {
                    self.push_nested(part, on_text, depth + 1);
                }
            }
            Value::Object(part) if depth < DEPTH_MAX => {
                let kind = part.get("type").and_then(Value::as_str).unwrap_or("text");
                let inner = ["text", "content", "value", kind]
                    .into_iter()
                    .find_map(|key| part.get(key));
                match (kind, inner) {
                    ("refusal", Some(Value::String(text))) => self.push_refusal(text),
                    (kind, Some(inner)) if is_text(kind) => self.push_nested(inner, on_text, depth + 1),
                    (_, Some(inner)) => self.push_reasoning(inner),
                    (_, None) => {}
                }
            }
            _ => {}
        }
    }

    pub(crate) fn push_refusal(&mut self, text: &str) {
        if !text.is_empty() {
            self.text.push_str(text);
            self.refused = true;
        }
    }

    /// Appends reasoning in any supported form.
    pub(crate) fn push_reasoning(&mut self, thoughts: &Value) {
        self.push_nested_reasoning(thoughts, 0);
    }

    fn push_nested_reasoning(&mut self, thoughts: &Value, depth: usize) {
        match thoughts {
            Value::String(text) => {
                self.thought_bytes += text.len() as u64;
                if self.thoughts.len() + text.len() <= REASONING_BYTES_MAX {
                    self.thoughts.push_str(text);
                }
            }
            Value::Array(parts) if depth < DEPTH_MAX => {
                for part in parts {
                    self.push_nested_reasoning(part, depth + 1);
                }
            }
            Value::Object(part) if depth < DEPTH_MAX => {
                for key in ["text", "thinking", "summary", "content", "reasoning"] {
                    if let Some(inner) = part.get(key) {
                        self.push_nested_reasoning(inner, depth + 1);
                    }
                }
            }
            _ => {}
        }
    }

    /// Returns the total size of the reasoning, including any that was not retained.
    pub(crate) const fn reasoning_bytes(&self) -> u64 {
        self.thought_bytes
    }

    /// Returns the text of a response that ended normally.
    ///
    /// Some servers label all output as reasoning, so the reasoning is returned if the text is blank. It is prefixed
    /// with an unclosed `<think>` tag, so that a draft in the middle of it is not mistaken for the answer at its end.
    pub(crate) fn into_text(self) -> String {
        if self.text.trim().is_empty() && !self.thoughts.trim().is_empty() {
            format!("{REASONING_OPEN_TAG}{}", self.thoughts)
        } else {
            self.text
        }
    }
}

/// Whether parts of this type are response text.
fn is_text(kind: &str) -> bool {
    matches!(
        kind,
        "text" | "output_text" | "input_text" | "message" | "markdown" | "json" | "output_json"
    )
}

#[cfg(test)]
mod tests;
