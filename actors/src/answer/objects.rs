//! Finds the JSON objects in a model's text that could be its answer.
//!
//! The text is scanned once, from left to right. An object that parses is skipped as a whole, so braces and
//! markers inside its strings are ignored. Between objects, markers delimit the model's reasoning. Each model
//! family has its own (`</think>`, `[/THINK]`, `◁/think▷`, `<|channel|>final<|message|>`), so a marker is
//! recognized by its shape and by a word such as "think" in its name. A fixed list of per-family markers
//! would never be complete, and stripping them would truncate answers that quote one.
//!
//! Objects before an end marker are dropped even without a start marker, because some servers put the start marker in
//! the prompt. Objects before an explicit start marker are retained as a fallback, in case the model reasons again
//! after answering. Unterminated reasoning contains no answer, unless an object is the last thing in the text, in which
//! case the model only forgot the end marker.
//!
//! A malformed object discards all objects before and inside it. They are drafts or fragments, and requesting the
//! answer again is better than guessing. Its end cannot be found, so a later object counts as inside it if the punctuation
//! around it is that of a field or a list item. A bare outline such as `{"claims": [...]}` discards nothing.
//!
//! The cost is linear in the text, and [`CandidateObjects::bytes_scanned`] counts the bytes scanned. A malformed object is rescanned from
//! its next brace, at most once per allowed JSON nesting level. An object truncated by the end of the text ends the
//! scan.

use std::borrow::Cow;

use anthill_text::long_integer::quote_long_integers;
use serde_json::{Deserializer, Value};

/// Words that identify a reasoning marker by its name.
const REASONING_WORDS: [&str; 8] = [
    "think",
    "thought",
    "reason",
    "reflect",
    "analysis",
    "scratchpad",
    "ponder",
    "rumina",
];
/// Maximum length of a marker.
const MARKER_BYTES_MAX: usize = 48;
/// Maximum length of a comment between an object's brace and its first key.
const COMMENT_BYTES_MAX: usize = 200;

/// The result of scanning a text for JSON objects.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct CandidateObjects {
    /// The candidate objects, in text order.
    pub values: Vec<Value>,
    /// The error message, if there is no object or one is malformed.
    pub error: Option<String>,
    pub bytes_scanned: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReasoningMarker {
    Begin,
    End,
}

/// The state of a scan.
#[derive(Default)]
struct ObjectScanner {
    values: Vec<Value>,
    /// The objects that preceded the last completed reasoning section, if it had a start marker.
    before_reasoning: Vec<Value>,
    /// The length of `values` when the currently open reasoning section started.
    reasoning_start: Option<usize>,
    /// The end offset of the last object.
    last_end: usize,
    /// The number of trailing objects separated only by whitespace and commas.
    listed: usize,
    truncation_error: Option<String>,
    syntax_error: Option<String>,
    /// The offset of the syntax error in the last malformed object or outline, or 0 if there is none.
    syntax_error_offset: usize,
    bytes_scanned: u64,
}

/// Finds the candidate objects in `text`.
pub fn objects(text: &str) -> CandidateObjects {
    scan_objects(text).0
}

/// Like [`objects`], but also returns how many objects at the end form a list. Objects form a list if only whitespace and
/// commas separate them.
pub(super) fn scan_objects(text: &str) -> (CandidateObjects, usize) {
    let mut search = ObjectScanner::default();
    let bytes = text.as_bytes();
    let mut position = 0;
    while position < bytes.len() {
        search.bytes_scanned += 1;
        position = match bytes[position] {
            b'{' => search.scan_object(text, position),
            b'<' | b'[' | b'(' | b'a' | 0xE2 => search.scan_marker(text, position),
            _ => position + 1,
        };
    }
    let listed = search.listed;
    (search.finish(text), listed)
}

impl ObjectScanner {
    /// Parses the object at `start` and returns the offset at which to continue.
    fn scan_object(&mut self, text: &str, start: usize) -> usize {
        let is_meant = looks_like_object(&text[start + 1..]);
        let mut values = Deserializer::from_str(&text[start..]).into_iter::<Value>();
        match values.next() {
            Some(Ok(value)) => {
                let end = start + values.byte_offset();
                self.bytes_scanned += (end - start) as u64;
                let is_fragment = start < self.syntax_error_offset
                    || self.syntax_error_offset > 0 && is_nested(&text[..start], &text[end..]);
                if is_fragment {
                    // It may be the answer after all, so no earlier object may take its place.
                    self.discard_drafts();
                } else {
                    let mut between = text[self.last_end..start].chars();
                    let is_listed = between.all(|c| c.is_whitespace() || c == ',');
                    self.listed = if is_listed { self.listed + 1 } else { 1 };
                    self.values.push(match quote_long_integers(&text[start..end]) {
                        Cow::Borrowed(_) => value,
                        Cow::Owned(exact) => serde_json::from_str(&exact).unwrap_or(value),
                    });
                }
                self.last_end = end;
                end
            }
            Some(Err(error)) if error.is_eof() && is_meant => {
                self.bytes_scanned += (text.len() - start) as u64;
                self.truncation_error = Some(format!("the answer's JSON is incomplete: {error}"));
                text.len()
            }
            Some(Err(error)) => {
                let seen = error_offset(&text[start..], &error);
                self.bytes_scanned += seen as u64;
                // Nested objects fail at the same offset, with a less useful error.
                if is_meant && start >= self.syntax_error_offset {
                    self.syntax_error_offset = start + seen;
                    if !is_outline(&text[start..], seen) {
                        self.syntax_error = Some(format!("the answer is not valid JSON: {error}"));
                        self.discard_drafts();
                    }
                }
                start + 1
            }
            None => start + 1,
        }
    }

    fn discard_drafts(&mut self) {
        // Malformed JSON inside reasoning does not discard the objects before the reasoning.
        self.values.truncate(self.reasoning_start.unwrap_or(0));
        if self.reasoning_start.is_none() {
            self.before_reasoning.clear();
        }
    }

    /// Consumes the marker at `start`, if any, and returns the offset at which to continue.
    fn scan_marker(&mut self, text: &str, start: usize) -> usize {
        let Some((marker, length)) = marker_at(&text[start..]) else {
            return start + 1;
        };
        self.bytes_scanned += length as u64;
        match marker {
            ReasoningMarker::Begin => {
                self.reasoning_start.get_or_insert(self.values.len());
            }
            ReasoningMarker::End => {
                let from = self.reasoning_start.take().unwrap_or(0);
                self.values.truncate(from);
                if !self.values.is_empty() {
                    self.before_reasoning = std::mem::take(&mut self.values);
                }
                self.truncation_error = None;
                self.syntax_error = None;
                self.syntax_error_offset = 0;
            }
        }
        start + length
    }

    fn finish(mut self, text: &str) -> CandidateObjects {
        if let Some(from) = self.reasoning_start {
            let rest = text.get(self.last_end..).unwrap_or_default();
            let is_last = rest.chars().all(|c| c.is_whitespace() || c == '`');
            let last = self
                .values
                .len()
                .checked_sub(1)
                .filter(|last| is_last && *last >= from);
            let kept = last.map(|last| self.values.swap_remove(last));
            self.values.truncate(from);
            self.values.extend(kept);
        }
        if self.truncation_error.is_some() {
            // The truncated object would have been the answer.
            self.values.clear();
            self.before_reasoning.clear();
        }
        if self.values.is_empty() {
            self.values = self.before_reasoning;
        }
        let none = || "the answer contains no JSON object".to_owned();
        let error = self.truncation_error.or(self.syntax_error);
        CandidateObjects {
            error: error.or_else(|| self.values.is_empty().then(none)),
            values: self.values,
            bytes_scanned: self.bytes_scanned,
        }
    }
}

/// Whether the text after a brace looks like a JSON object, valid or not. A brace in prose is not followed by a key.
fn looks_like_object(rest: &str) -> bool {
    let rest = rest.trim_start();
    if rest.starts_with(['"', '}']) || rest.starts_with("\\\"") {
        return true;
    }
    if rest.starts_with("//") || rest.starts_with("/*") {
        let window = &rest[..rest.floor_char_boundary(COMMENT_BYTES_MAX)];
        return window.contains("\":");
    }
    // Unquoted or Python-style keys.
    let is_mark = |c: char| matches!(c, '\'' | '`' | '“' | '”');
    let key = rest.trim_start_matches(is_mark);
    let is_quoted = key.len() < rest.len();
    let is_of_key = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-') || is_quoted && c == ' ';
    let behind = key.trim_start_matches(is_of_key);
    behind.len() < key.len() && behind.trim_start_matches(is_mark).trim_start().starts_with(':')
}

/// Whether the text around an object shows it to be a field or a list item of another one.
fn is_nested(before: &str, after: &str) -> bool {
    let before = before.trim_end();
    let key = before.strip_suffix(':').unwrap_or_default();
    key.trim_end().ends_with(['"', '\'', '”'])
        || before.ends_with(['[', ','])
        || after.trim_start().starts_with('}')
}

/// Returns the number of bytes that the parser had consumed when it failed.
fn error_offset(text: &str, error: &serde_json::Error) -> usize {
    let lines = text.split_inclusive('\n').take(error.line().saturating_sub(1));
    let before: usize = lines.map(str::len).sum();
    before + error.column()
}

/// Whether the parser stopped at an ellipsis in place of the first value, as in `{"claims": [...]}`, which only illustrates
/// a format. An ellipsis after a value may abbreviate the answer itself.
fn is_outline(text: &str, seen: usize) -> bool {
    let (before, rest) = text.split_at_checked(seen.saturating_sub(1)).unwrap_or_default();
    let has_no_value = !before.contains(',') && before.trim_end().ends_with([':', '[', '{']);
    has_no_value && (rest.starts_with("..") || rest.starts_with('…'))
}

/// Returns the marker at the start of `text` and its length in bytes.
fn marker_at(text: &str) -> Option<(ReasoningMarker, usize)> {
    let window = (0..=MARKER_BYTES_MAX.min(text.len()))
        .rev()
        .find(|end| text.is_char_boundary(*end))?;
    let window = &text[..window];
    if let Some(rest) = window.strip_prefix("<|") {
        return special_token_marker(rest).map(|(marker, length)| (marker, length + 2));
    }
    // The remains of `<|channel|>final<|message|>` if the server strips special tokens.
    if let Some(rest) = window.strip_prefix("assistantfinal") {
        return (!rest.starts_with(char::is_alphanumeric))
            .then_some((ReasoningMarker::End, "assistantfinal".len()));
    }
    let (open, close) = [("<", '>'), ("[", ']'), ("◁", '▷'), ("(", ')')]
        .into_iter()
        .find(|(open, _)| window.starts_with(open))?;
    let inner = &window[open.len()..];
    let (name, _) = inner.split_once(close)?;
    let length = open.len() + name.len() + close.len_utf8();
    let (marker, name) = match name.strip_prefix('/') {
        Some(name) => (ReasoningMarker::End, name),
        None => (ReasoningMarker::Begin, name),
    };
    // Brackets and parentheses also occur in prose, so markers that use them must meet stricter conditions.
    let is_meant = match (open, marker) {
        ("[", ReasoningMarker::Begin) => !name.contains(|c: char| c.is_ascii_lowercase()),
        ("(", ReasoningMarker::Begin) => false,
        _ => true,
    };
    let is_name = is_meant && is_reasoning_name(name);
    is_name.then_some((marker, length))
}

/// Parses a marker between `<|` and `|>`. It is either `channel` or a name for reasoning, such as `think`. Such a name marks
/// the end of reasoning if it starts with `/` or contains `end`.
fn special_token_marker(rest: &str) -> Option<(ReasoningMarker, usize)> {
    let (name, behind) = rest.split_once("|>")?;
    let length = name.len() + 2;
    if name == "channel" {
        let channel: String = behind
            .trim_start()
            .chars()
            .take_while(char::is_ascii_alphanumeric)
            .collect();
        let marker = match channel.as_str() {
            "final" | "response" | "answer" => ReasoningMarker::End,
            _ => ReasoningMarker::Begin,
        };
        return Some((marker, length));
    }
    let lower = name.to_ascii_lowercase();
    if !is_reasoning_name(lower.trim_start_matches('/')) {
        return None;
    }
    let ends = lower.starts_with('/') || lower.contains("end");
    Some((
        if ends {
            ReasoningMarker::End
        } else {
            ReasoningMarker::Begin
        },
        length,
    ))
}

/// Whether `name` is a single identifier that contains a word for reasoning.
fn is_reasoning_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | ':');
    let lower = name.to_ascii_lowercase();
    !name.is_empty() && name.chars().all(is_plain) && REASONING_WORDS.iter().any(|word| lower.contains(word))
}

/// Returns the text after the last marker that ends reasoning.
pub(super) fn after_reasoning(text: &str) -> &str {
    let end = text
        .rmatch_indices(['<', '[', '◁'])
        .find_map(|(start, _)| match marker_at(&text[start..])? {
            (ReasoningMarker::End, length)
                if !text[start..].starts_with("<|") || text[start..start + length].contains("final") =>
            {
                Some(start + length)
            }
            _ => None,
        });
    &text[end.unwrap_or(0)..]
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
