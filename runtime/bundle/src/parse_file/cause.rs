//! Causes of syntax errors that a parser's message does not name, mostly the result of copying text from a web page.

use super::{FileParseError, FileSyntax};

/// Maximum distance, in characters, from the column of a syntax error to a character that may have caused it.
const DISTANCE_MAX: usize = 2;

/// Returns a better message for a syntax error, if its cause is recognized.
pub(super) fn diagnose(error: &FileParseError, format: FileSyntax, text: &str) -> Option<String> {
    if text.trim().is_empty() {
        return Some("the file is empty".to_owned());
    }
    let line = text.lines().nth(error.line.checked_sub(1)?)?;
    if line.trim_start().starts_with("```") {
        return Some(
            "a Markdown code fence is not part of the file; remove the lines that start with ```".to_owned(),
        );
    }
    if format == FileSyntax::Toml && line.trim_end().contains('\r') {
        return Some(
            "lines end with a carriage return alone; save the file with LF or CRLF line ends".to_owned(),
        );
    }
    let near = line.chars().skip(error.column.saturating_sub(1 + DISTANCE_MAX));
    let near: String = near.take(2 * DISTANCE_MAX + 1).collect();
    if let Some(message) = near.chars().find_map(unexpected_character_message) {
        return Some(message);
    }
    let (rest, _) = line.char_indices().nth(error.column.saturating_sub(1))?;
    let starts_with = |words: &[&str]| {
        format == FileSyntax::Json && words.iter().any(|word| line[rest..].starts_with(word))
    };
    if starts_with(&["//", "/*", "#"]) {
        return Some("JSON does not allow comments; remove the comment, or use TOML".to_owned());
    }
    starts_with(&["NaN", "Infinity"])
        .then(|| "JSON does not allow NaN or Infinity; write a finite number".to_owned())
}

fn unexpected_character_message(sign: char) -> Option<String> {
    let (name, remedy) = match sign {
        '\u{a0}' | '\u{202f}' => ("no-break space", "replace it with a space"),
        '\u{2000}'..='\u{200a}' | '\u{3000}' => ("typographic space", "replace it with a space"),
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => ("invisible character", "remove it"),
        '\u{2018}'..='\u{201f}' => ("typographic quotation mark", "replace it with `\"`"),
        _ => return None,
    };
    Some(format!("unexpected {name} (U+{:04X}); {remedy}", u32::from(sign)))
}
