//! Parses hand-written files (job file, configuration, bundle) and reports errors in one line.
//!
//! An error has a line, a column and one of three codes: invalid syntax, an unknown key (with the nearest
//! known one), or an invalid value. Files are deserialized directly, because an intermediate value tree would
//! lose the positions. YAML is the exception: its parser's messages differ from serde's, so it goes through a
//! tree, and the position is recovered from the key's path.

use std::path::Path;

use anthill_contracts::codes::{self, Code};
use anthill_contracts::fault::UserError;
use anthill_text::toml_file;
use serde::de::DeserializeOwned;

mod cause;
pub(crate) mod long_integers;

/// The syntax of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileSyntax {
    Toml,
    Json,
    Yaml,
}

impl FileSyntax {
    /// Detects JSON or TOML from the file's extension. If the extension is neither, decides by the first character.
    pub fn detect(path: &Path, text: &str) -> Self {
        let has = |extension: &str| {
            path.extension()
                .is_some_and(|of| of.eq_ignore_ascii_case(extension))
        };
        if has("json") || (!has("toml") && text.trim_start().starts_with('{')) {
            Self::Json
        } else {
            Self::Toml
        }
    }
}

/// A parse error with its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileParseError {
    pub code: &'static Code,
    /// 1-based.
    pub line: usize,
    /// 1-based.
    pub column: usize,
    pub message: String,
}

impl FileParseError {
    /// Converts the error into a user error prefixed with `name:line:column`.
    pub fn in_file(&self, name: &str) -> UserError {
        let Self {
            line,
            column,
            message,
            ..
        } = self;
        UserError::new(self.code, format!("{name}:{line}:{column}: {message}"))
    }

    fn at(column: LineColumn, (code, message): (&'static Code, String)) -> Self {
        Self {
            code,
            line: column.line,
            column: column.column,
            message,
        }
    }
}

/// Parses hand-written text in any format. If the format is known, call its own function instead, because this one
/// compiles all three decoders for `T`.
pub fn parse<T: DeserializeOwned>(format: FileSyntax, text: &str) -> Result<T, FileParseError> {
    match format {
        FileSyntax::Toml => parse_toml(text),
        FileSyntax::Json => parse_json(text),
        FileSyntax::Yaml => parse_yaml(text),
    }
}

pub fn parse_toml<T: DeserializeOwned>(text: &str) -> Result<T, FileParseError> {
    decode_toml(text).map_err(|error| with_likely_cause(error, FileSyntax::Toml, text))
}

pub fn parse_json<T: DeserializeOwned>(text: &str) -> Result<T, FileParseError> {
    decode_json(text).map_err(|error| with_likely_cause(error, FileSyntax::Json, text))
}

/// Replaces the message of a syntax error with its likely cause.
fn with_likely_cause(error: FileParseError, format: FileSyntax, text: &str) -> FileParseError {
    let cause = cause::diagnose(&error, format, text).filter(|_| error.code == &codes::SPEC_SYNTAX);
    let message = cause.unwrap_or(error.message);
    FileParseError { message, ..error }
}

fn decode_toml<T: DeserializeOwned>(text: &str) -> Result<T, FileParseError> {
    let syntax = |error: &toml::de::Error| {
        let place = LineColumn::from_offset(text, error.span().map_or(0, |span| span.start));
        FileParseError::at(place, (&codes::SPEC_SYNTAX, error.message().to_owned()))
    };
    let reader = toml_file::deserializer(text).map_err(|error| syntax(&error))?;
    serde_path_to_error::deserialize(reader).map_err(|error| {
        let key = error.path().to_string();
        let inner = error.into_inner();
        let place = LineColumn::from_offset(text, inner.span().map_or(0, |span| span.start));
        FileParseError::at(place, classify_data_error(&key, inner.message()))
    })
}

fn decode_json<T: DeserializeOwned>(text: &str) -> Result<T, FileParseError> {
    let mut reader = serde_json::Deserializer::from_str(text);
    let value = serde_path_to_error::deserialize(&mut reader).map_err(|error| {
        let key = error.path().to_string();
        json_error(&key, &error.into_inner())
    })?;
    reader.end().map_err(|error| json_error(".", &error))?;
    Ok(value)
}

fn json_error(key: &str, error: &serde_json::Error) -> FileParseError {
    let place = LineColumn {
        line: error.line(),
        column: error.column(),
    };
    let text = error.to_string();
    let message = text.split(" at line ").next().unwrap_or_default();
    let told = if error.is_data() {
        classify_data_error(key, message)
    } else {
        (&codes::SPEC_SYNTAX, message.to_owned())
    };
    FileParseError::at(place, told)
}

pub fn parse_yaml<T: DeserializeOwned>(text: &str) -> Result<T, FileParseError> {
    let value = long_integers::parse_yaml(text).map_err(|error| {
        let at = error.location();
        let place = at.map_or(LineColumn { line: 1, column: 1 }, |at| LineColumn {
            line: usize::try_from(at.line()).unwrap_or(1),
            column: usize::try_from(at.column()).unwrap_or(1),
        });
        let message = error.without_snippet().to_string();
        let message = message.lines().next().unwrap_or_default();
        // Drop the parser's position, because the error reports its own.
        let message = message.split(" at line ").next().unwrap_or_default();
        // Drop the parser's advice about its own options, which users cannot set.
        let advice = message
            .split_once("; set ")
            .or_else(|| message.split_once(", set "));
        let message = advice.map_or(message, |(message, _)| message);
        FileParseError::at(place, (&codes::SPEC_SYNTAX, message.to_owned()))
    })?;
    serde_path_to_error::deserialize(value).map_err(|error| {
        let key = error.path().to_string();
        let message = error.into_inner().to_string();
        FileParseError::at(
            LineColumn::from_yaml_key(text, &key),
            classify_data_error(&key, &message),
        )
    })
}

/// Converts serde's message about a key or value into an error code and a user-facing message.
fn classify_data_error(key: &str, message: &str) -> (&'static Code, String) {
    if let Some(rest) = message.strip_prefix("unknown field ") {
        let (unknown, known) = backticked_names(rest);
        let parent = key
            .strip_suffix(&unknown)
            .unwrap_or_default()
            .trim_end_matches('.');
        let inside = if parent.is_empty() {
            String::new()
        } else {
            format!(" in `{parent}`")
        };
        let hint = hint(&unknown, &known);
        return (&codes::SPEC_KEY, format!("unknown key `{unknown}`{inside}{hint}"));
    }
    let at = if key == "." || message.contains(&format!("`{key}`")) {
        String::new()
    } else {
        format!("`{key}`: ")
    };
    if let Some(rest) = message.strip_prefix("unknown variant ") {
        let (unknown, known) = backticked_names(rest);
        let hint = hint(&unknown, &known);
        return (
            &codes::SPEC_VALUE,
            format!("{at}`{unknown}` is not allowed{hint}"),
        );
    }
    (
        &codes::SPEC_VALUE,
        format!("{at}{}", humanize_serde_message(message)),
    )
}

/// Rewrites a serde error message without Rust type names.
pub(crate) fn humanize_serde_message(message: &str) -> String {
    if let Some(name) = message.strip_prefix("missing field ") {
        return format!("{name} is missing");
    }
    let told = ["invalid type: ", "invalid value: "];
    let told = told.iter().find_map(|start| message.strip_prefix(start));
    let Some((found, expected)) = told.and_then(|told| told.rsplit_once(", expected ")) else {
        return message.to_owned();
    };
    let expected = match expected {
        "u8" | "u16" | "u32" | "u64" | "usize" => "a non-negative integer",
        "i8" | "i16" | "i32" | "i64" | "isize" => "an integer",
        "f32" | "f64" => "a number",
        "a boolean" => "true or false",
        "a borrowed string" => "a string",
        "a sequence" => "a list",
        "a map" => "keys with values",
        name if name.starts_with("struct ") => "keys with values",
        other => other,
    };
    let found = match found.split_once(' ') {
        _ if found == "sequence" => "a list",
        _ if found == "map" => "keys with values",
        _ if found == "null" || found == "unit value" => "nothing",
        Some(("integer" | "boolean" | "string", value)) => value,
        Some(("floating", value)) => value.strip_prefix("point ").unwrap_or(value),
        _ => found,
    };
    format!("expected {expected}, found {found}")
}

/// Returns the names between backticks: the first one, and the rest.
fn backticked_names(text: &str) -> (String, Vec<&str>) {
    let mut names = text.split('`').skip(1).step_by(2);
    let first = names.next().unwrap_or_default().to_owned();
    (first, names.collect())
}

/// Returns a suffix for an error message that suggests the nearest known name, or lists them all.
pub fn hint(unknown: &str, known: &[&str]) -> String {
    if matches!(unknown, "api_key" | "key" | "token") && known.contains(&"key_env") {
        return "; keys are not stored in files: name an environment variable in `key_env`".to_owned();
    }
    match nearest(unknown, known.iter().copied()) {
        Some(name) => format!("; did you mean `{name}`?"),
        None if known.is_empty() => String::new(),
        None => format!("; known: {}", known.join(", ")),
    }
}

/// Returns the known name that is most similar to a misspelled one, if any is close.
pub fn nearest<'a>(unknown: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    const LIKENESS_MIN: f64 = 0.8;
    known
        .into_iter()
        .map(|name| (strsim::jaro_winkler(unknown, name), name))
        .filter(|(likeness, _)| *likeness >= LIKENESS_MIN)
        .max_by(|left, right| left.0.total_cmp(&right.0))
        .map(|(_, name)| name)
}

/// A 1-based line and column.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LineColumn {
    pub(crate) line: usize,
    column: usize,
}

impl LineColumn {
    pub(crate) fn from_offset(text: &str, offset: usize) -> Self {
        let before = text.get(..offset).unwrap_or(text);
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        Self {
            line: before.matches('\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
        }
    }

    /// Locates a key in YAML by searching for each segment of its path in order. Segments that are not found are
    /// skipped.
    fn from_yaml_key(text: &str, path: &str) -> Self {
        let mut offset = 0;
        for name in path.split(['.', '[', ']']).filter(|name| !name.is_empty()) {
            let found = text[offset..].match_indices(name).find(|(start, _)| {
                let before = text[..offset + start].trim_end_matches(['"', '\'']);
                let after = text[offset + start + name.len()..].trim_start_matches(['"', '\'']);
                before.ends_with(['\n', ' ', '{', ',']) | before.is_empty()
                    && after.trim_start().starts_with(':')
            });
            offset += found.map_or(0, |(start, _)| start);
        }
        Self::from_offset(text, offset)
    }
}

#[cfg(test)]
mod tests;
