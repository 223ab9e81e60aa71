//! Escaping of agent output for display, so that a person sees every character and none can control the terminal.
//!
//! Characters are escaped as in JSON instead of replaced, so two different arguments never print the same.

use std::fmt::Write as _;

use icu_properties::props::{
    BinaryProperty as _, DefaultIgnorableCodePoint, EnumeratedProperty as _, GeneralCategory,
    GeneralCategoryGroup,
};
use serde_json::Value;

/// Returns `text` on one line, with control characters and invisible characters escaped.
pub fn line(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' => shown.push_str("\\n"),
            _ if is_hidden(character) => {
                for unit in character.encode_utf16(&mut [0; 2]) {
                    // Writing to a string cannot fail.
                    let _ = write!(shown, "\\u{unit:04x}");
                }
            }
            _ => shown.push(character),
        }
    }
    shown
}

/// Returns `text` as a JSON string on one line.
pub fn quoted(text: &str) -> String {
    compact(&Value::from(text))
}

/// Returns a whole value as JSON on one line.
pub fn compact(value: &Value) -> String {
    line(&value.to_string())
}

/// Returns the lines of a whole value as indented JSON.
pub fn indented(value: &Value) -> Vec<String> {
    format!("{value:#}").lines().map(line).collect()
}

/// Returns the start of a value as JSON on one line, followed by the number of omitted characters.
pub fn preview(value: &Value, chars_max: usize) -> String {
    let whole = compact(value);
    match whole.char_indices().nth(chars_max) {
        None => whole,
        Some((end, _)) => {
            let (start, rest) = whole.split_at(end);
            format!("{start}… ({} more not shown)", rest.chars().count())
        }
    }
}

/// Whether a character controls the terminal, reorders text, or is blank without being a plain space.
fn is_hidden(character: char) -> bool {
    match character {
        ' '..='~' => false,
        // The empty Braille cell is invisible, although Unicode counts it as a symbol.
        '\u{2800}' => true,
        _ => {
            let category = GeneralCategory::for_char(character);
            GeneralCategoryGroup::Other.contains(category)
                || GeneralCategoryGroup::Separator.contains(category)
                || DefaultIgnorableCodePoint::for_char(character)
        }
    }
}

#[cfg(test)]
mod tests;
