//! Parser for JSON and related formats. Each string is unescaped and written under its name, and its characters map
//! back to their source bytes.
//!
//! It only handles files that are data throughout, allowing comments and one value per line. Other files are read as
//! plain text. No tree is built, so nesting has no cost.

use std::sync::Arc;

use super::PassageWriter;
use super::fields::{FieldWriter, SpannedChars, spanned_chars, unescape};

pub(crate) use self::grammar::is_json_like;

mod grammar;

/// The state of a string that continues into the next segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OpenString {
    quote: char,
    name: Option<Arc<str>>,
}

/// Parses a segment, which starts inside the string `open` if that is set. Returns the string that the segment leaves
/// open.
pub(super) fn parse(text: &str, open: Option<&OpenString>, page: &mut PassageWriter) -> Option<OpenString> {
    let mut reader = JsonReader {
        text,
        at: 0,
        page,
        fields: FieldWriter::default(),
        lines: SpannedChars::new(),
    };
    if let Some(open) = open {
        let heading = std::mem::replace(&mut reader.page.heading, open.name.clone());
        let left = reader.read_string(open.quote, open.name.clone());
        reader.flush();
        reader.page.heading = heading;
        if left.is_some() {
            return left;
        }
    }
    let left = reader.run();
    reader.flush();
    left
}

struct JsonReader<'a> {
    text: &'a str,
    at: usize,
    page: &'a mut PassageWriter,
    fields: FieldWriter,
    /// Buffers consecutive strings of an array that together form one multi-line text.
    lines: SpannedChars,
}

impl JsonReader<'_> {
    fn run(&mut self) -> Option<OpenString> {
        while let Some(letter) = self.text[self.at..].chars().next() {
            match letter {
                '"' | '\'' => {
                    self.at += 1;
                    let name = self.fields.heading();
                    let left = self.read_string(letter, name);
                    if left.is_some() {
                        return left;
                    }
                }
                '{' | '}' | '[' | ']' => {
                    self.flush();
                    if matches!(letter, '}' | ']') {
                        self.fields.flush_name(self.page);
                    }
                    self.page.end_block();
                    // The elements of an array use the array's name.
                    if letter == '{' {
                        self.fields.flush_name(self.page);
                    }
                    self.at += 1;
                }
                '/' if self.read_comment() => {}
                ',' => {
                    if self.page.current.has_text() {
                        self.page.current.push(',', (self.at, self.at + 1));
                        self.page.current.push(' ', (self.at + 1, self.at + 1));
                    }
                    self.at += 1;
                }
                _ if letter == ':' || letter.is_whitespace() => self.at += letter.len_utf8(),
                _ => self.read_unquoted(),
            }
        }
        None
    }

    /// Reads a string, starting after its opening quote. Returns its state if the text ends first.
    fn read_string(&mut self, quote: char, name: Option<Arc<str>>) -> Option<OpenString> {
        let mut value = SpannedChars::new();
        let mut is_closed = false;
        while let Some(letter) = self.text[self.at..].chars().next() {
            if letter == quote {
                self.at += 1;
                is_closed = true;
                break;
            }
            let escape = (letter == '\\')
                .then(|| unescape(&self.text[self.at..]))
                .flatten();
            let (meant, length) = escape.unwrap_or((letter, letter.len_utf8()));
            value.push((meant, (self.at, self.at + length)));
            self.at += length;
        }
        let is_name = is_closed && self.text[self.at..].trim_start().starts_with(':');
        if is_name {
            self.flush();
            self.fields.set_name(value);
        } else {
            self.write_value(value);
        }
        (!is_closed).then_some(OpenString { quote, name })
    }

    fn write_value(&mut self, value: SpannedChars) {
        let ends_line = value.last().is_some_and(|(letter, _)| *letter == '\n');
        if ends_line || !self.lines.is_empty() {
            self.lines.extend(value);
            if !ends_line {
                self.flush();
            }
        } else {
            self.fields.write_value(&value, self.page);
        }
    }

    fn flush(&mut self) {
        if !self.lines.is_empty() {
            let lines = std::mem::take(&mut self.lines);
            self.fields.write_prose(&lines, self.page);
        }
    }

    /// Reads a `//` or `/*` comment. Returns `false` if none starts here.
    fn read_comment(&mut self) -> bool {
        let rest = &self.text[self.at..];
        let (end, skipped) = if rest.starts_with("//") {
            (rest.find('\n').unwrap_or(rest.len()), 0)
        } else if rest.starts_with("/*") {
            rest.find("*/").map_or((rest.len(), 0), |end| (end, 2))
        } else {
            return false;
        };
        self.fields.flush_name(self.page);
        self.page.end_block();
        let words = spanned_chars(&rest[2.min(end)..end], self.at + 2.min(end));
        self.fields.write_prose(&words, self.page);
        self.at += end + skipped;
        true
    }

    /// Reads a number, a literal such as `true`, or an unquoted name.
    fn read_unquoted(&mut self) {
        let rest = &self.text[self.at..];
        let is_end = |letter: char| {
            letter.is_whitespace() || matches!(letter, ',' | ':' | '{' | '}' | '[' | ']' | '"')
        };
        let end = rest
            .find(is_end)
            .unwrap_or(rest.len())
            .max(rest.chars().next().map_or(1, char::len_utf8));
        let word = spanned_chars(&rest[..end], self.at);
        self.at += end;
        if self.text[self.at..].trim_start().starts_with(':') {
            self.flush();
            self.fields.set_name(word);
        } else if &rest[..end] != "null" || self.fields.heading().is_some() {
            self.fields.write_value(&word, self.page);
        }
    }
}
