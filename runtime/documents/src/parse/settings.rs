//! Parser for line-based settings and data (YAML, TOML, INI and related formats): named values, comments and multi-line
//! strings.
//!
//! Parsing is lenient and line by line, because a file that is invalid in its format still contains readable text.

use std::sync::Arc;

use super::PassageWriter;
use super::fields::{FieldWriter, SpannedChars, is_prose, spanned_chars, unescape};
use super::lines::{LineReader, LineStyle};

/// The syntax of a settings file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SettingsDialect {
    /// `name: value`, with multi-line strings marked by indentation.
    Yaml,
    /// `name = value`, with sections in brackets and triple-quoted strings.
    Toml,
    /// `name = value` or `name: value`. A semicolon starts a comment.
    Ini,
}

/// A multi-line string that continues into the next segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OpenMultilineString {
    /// Ends before the first line with at most this indentation.
    Indented(usize),
    /// Ends at these quotes.
    Quoted(&'static str),
}

/// Parses a segment, which starts inside the string `open` if that is set. Returns the string that the segment leaves
/// open.
pub(super) fn parse(
    dialect: SettingsDialect,
    text: &str,
    open: Option<OpenMultilineString>,
    page: &mut PassageWriter,
) -> Option<OpenMultilineString> {
    let mut reader = SettingsReader {
        dialect,
        page,
        fields: FieldWriter::default(),
        open,
        lines: LineReader::new(LineStyle::Prose),
        saved_heading: SavedHeading::Unchanged,
        in_comment: false,
    };
    let mut start = 0;
    let mut lines = text.split_inclusive('\n').peekable();
    while let Some(line) = lines.next() {
        reader.parse_line(line, start, lines.peek().copied());
        start += line.len();
    }
    reader.fields.flush_name(reader.page);
    reader.end_multiline();
    reader.open
}

struct SettingsReader<'a> {
    dialect: SettingsDialect,
    page: &'a mut PassageWriter,
    fields: FieldWriter,
    open: Option<OpenMultilineString>,
    lines: LineReader,
    /// The previous heading, saved while the name of a multi-line string serves as the heading.
    saved_heading: SavedHeading,
    in_comment: bool,
}

/// The heading to restore when a multi-line string ends.
enum SavedHeading {
    Unchanged,
    Restore(Option<Arc<str>>),
}

impl SettingsReader<'_> {
    fn parse_line(&mut self, line: &str, start: usize, next: Option<&str>) {
        self.page.work += line.len() as u64;
        match self.open.clone() {
            Some(OpenMultilineString::Indented(indent)) => {
                if line.trim().is_empty() || indent_width(line) > indent {
                    return self.lines.push_str(line, start, self.page);
                }
                self.end_multiline();
                self.open = None;
            }
            Some(OpenMultilineString::Quoted(quotes)) => return self.parse_quoted_line(line, start, quotes),
            None => {}
        }
        let content = line.trim();
        let at = start + line.len() - line.trim_start().len();
        if content.is_empty() || matches!(content, "---" | "...") {
            self.end_record();
        } else if let Some(length) = self.comment_marker(content) {
            self.fields.flush_name(self.page);
            self.write_comment(&content[length..], at + length);
        } else if let Some((section, behind)) = self.parse_section(content) {
            self.fields.flush_name(self.page);
            self.end_record();
            let brackets = content.len() - content.trim_start_matches('[').len();
            self.page.current.push_str(section, at + brackets);
            self.page.end_title();
            if !behind.is_empty() {
                let at = at + content.len() - behind.len();
                self.parse_line(behind, at, next);
            }
        } else {
            self.parse_entry(content, at, indent_width(line), next);
        }
    }

    fn comment_marker(&self, content: &str) -> Option<usize> {
        let markers: &[&str] = match self.dialect {
            SettingsDialect::Yaml | SettingsDialect::Toml => &["#"],
            SettingsDialect::Ini => &["#", ";", "//"],
        };
        let marker = markers.iter().find(|marker| content.starts_with(**marker))?;
        let sign = marker.chars().next()?;
        Some(content.len() - content.trim_start_matches(sign).len())
    }

    /// Adds a comment line. Consecutive comment lines form one passage.
    fn write_comment(&mut self, words: &str, at: usize) {
        if !self.in_comment || !words.contains(char::is_alphanumeric) {
            self.end_record();
        }
        self.in_comment = true;
        self.page.current.push_str(words, at);
        let end = at + words.len();
        self.page.current.push_line_end((end, end));
    }

    /// Parses a section header into its name and the rest of the line. A TOML array element looks similar, and is
    /// rejected.
    fn parse_section<'b>(&self, content: &'b str) -> Option<(&'b str, &'b str)> {
        let (inner, behind) = content.strip_prefix('[')?.split_once(']')?;
        let behind = behind.trim_start_matches(']').trim_start();
        let is_section = match self.dialect {
            SettingsDialect::Yaml => false,
            SettingsDialect::Toml => {
                !inner.contains([',', ' ']) && (behind.is_empty() || behind.starts_with('#'))
            }
            SettingsDialect::Ini => !content.contains('='),
        };
        // A second bracket indicates a nested array, since one section header cannot follow another on a line.
        (is_section && !behind.starts_with('[')).then(|| (inner.trim_start_matches('['), behind))
    }

    fn end_record(&mut self) {
        self.in_comment = false;
        self.page.end_block();
    }

    fn parse_entry(&mut self, content: &str, mut at: usize, mut indent: usize, next: Option<&str>) {
        if self.in_comment {
            self.end_record();
        }
        let mut rest = content;
        while let Some(item) = rest
            .strip_prefix("- ")
            .filter(|_| self.dialect == SettingsDialect::Yaml)
        {
            self.end_record();
            let inner = item.trim_start();
            let skipped = rest.len() - inner.len();
            at += skipped;
            indent += skipped;
            rest = inner;
        }
        if let Some((name, value)) = self.split_entry(rest) {
            self.fields.flush_name(self.page);
            let value_at = at + (rest.len() - value.len());
            self.fields.set_name(spanned_chars(
                strip_quotes(name),
                at + (name.len() - name.trim_start_matches(['"', '\'']).len()),
            ));
            self.parse_value(value, value_at, indent, next);
        } else {
            // A value without a name belongs to the pending name, if there is one. Otherwise it starts a new
            // line.
            if self.page.current.has_text() && self.fields.heading().is_none() {
                self.page.current.push_break((at, at));
            }
            self.parse_value(rest, at, indent.saturating_sub(1), next);
        }
    }

    /// Splits a line into its trimmed name and value.
    fn split_entry<'b>(&self, content: &'b str) -> Option<(&'b str, &'b str)> {
        let is_separator = |at: usize, sign: char| match (self.dialect, sign) {
            (SettingsDialect::Yaml, ':') => {
                content[at + 1..].is_empty() || content[at + 1..].starts_with([' ', '\t'])
            }
            (SettingsDialect::Toml | SettingsDialect::Ini, '=') | (SettingsDialect::Ini, ':') => true,
            _ => false,
        };
        let mut quote = None;
        for (at, sign) in content.char_indices() {
            if quote.is_some() {
                quote = quote.filter(|open| *open != sign);
            } else if matches!(sign, '"' | '\'') && at == 0 {
                quote = Some(sign);
            } else if is_separator(at, sign) {
                return Some((content[..at].trim(), content[at + 1..].trim()));
            }
        }
        None
    }

    fn parse_value(&mut self, value: &str, at: usize, indent: usize, next: Option<&str>) {
        let is_yaml = self.dialect == SettingsDialect::Yaml;
        if is_yaml && is_block_header(value) {
            return self.start_multiline(OpenMultilineString::Indented(indent));
        }
        for quotes in ["\"\"\"", "'''"].into_iter().filter(|_| !is_yaml) {
            if let Some(first) = value.strip_prefix(quotes) {
                self.start_multiline(OpenMultilineString::Quoted(quotes));
                return self.parse_quoted_line(first, at + quotes.len(), quotes);
            }
        }
        let continues = is_yaml && next.is_some_and(|next| self.is_continued(next, indent));
        if continues && !value.is_empty() && !value.starts_with(['[', '{', '&', '*', '!']) {
            self.start_multiline(OpenMultilineString::Indented(indent));
            return self.lines.push_str(&format!("{value}\n"), at, self.page);
        }
        // A lone bracket opens or closes a list, whose items use the preceding name.
        if value.contains(char::is_alphanumeric) {
            let (plain, remark) = self.unquote_value(value, at);
            self.fields.write_value(&plain, self.page);
            self.write_trailing_comment(remark, at + value.len() - remark.len());
        }
    }

    /// Writes the comment after a value. It becomes its own passage unless it is very short.
    fn write_trailing_comment(&mut self, remark: &str, at: usize) {
        let words = remark.trim_start_matches('#');
        if is_prose(words) {
            self.fields
                .write_prose(&spanned_chars(words, at + remark.len() - words.len()), self.page);
        } else if !remark.is_empty() {
            self.page.current.push(' ', (at, at));
            self.page.current.push_str(remark, at);
        }
    }

    /// Returns a value with its quotes and escapes removed, and the comment after it.
    fn unquote_value<'b>(&self, value: &'b str, at: usize) -> (SpannedChars, &'b str) {
        let (mut plain, behind) = match value.chars().next() {
            Some(quote @ ('"' | '\'')) => parse_quoted(value, quote, at),
            _ => (SpannedChars::new(), value),
        };
        // In INI, `#` is part of the value.
        let remark = (self.dialect != SettingsDialect::Ini)
            .then(|| trailing_comment_start(behind))
            .flatten()
            .unwrap_or(behind.len());
        let rest = behind[..remark].trim_end();
        // Preserve text after the closing quote, because the line may not be a setting.
        if plain.is_empty() || !matches!(rest.trim(), "," | ";") {
            plain.extend(spanned_chars(rest, at + value.len() - behind.len()));
        }
        (plain, &behind[remark..])
    }

    /// Whether the next line continues the preceding value.
    fn is_continued(&self, next: &str, indent: usize) -> bool {
        let content = next.trim();
        let is_own = content.is_empty()
            || content.starts_with("- ")
            || content.starts_with('#')
            || self.split_entry(content).is_some();
        !is_own && indent_width(next) > indent
    }

    fn start_multiline(&mut self, open: OpenMultilineString) {
        self.end_record();
        self.saved_heading = SavedHeading::Restore(self.page.heading.clone());
        if let Some(name) = self.fields.heading() {
            self.page.heading = Some(name);
        }
        self.fields.clear_name();
        self.open = Some(open);
    }

    /// Flushes the multi-line string read so far, and restores the heading.
    fn end_multiline(&mut self) {
        self.lines.finish(self.page);
        self.page.end_block();
        if let SavedHeading::Restore(heading) =
            std::mem::replace(&mut self.saved_heading, SavedHeading::Unchanged)
        {
            self.page.heading = heading;
        }
    }

    fn parse_quoted_line(&mut self, line: &str, start: usize, quotes: &'static str) {
        if let Some(end) = line.find(quotes) {
            self.lines.push_str(&line[..end], start, self.page);
            self.end_multiline();
            self.open = None;
        } else {
            self.lines.push_str(line, start, self.page);
        }
    }
}

fn indent_width(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

fn strip_quotes(name: &str) -> &str {
    name.trim_matches(['"', '\''])
}

/// Whether a value is a YAML block scalar header: `|` or `>`, with optional chomping and indentation indicators.
fn is_block_header(value: &str) -> bool {
    let header = value.split(" #").next().unwrap_or_default().trim();
    let behind = header.strip_prefix(['|', '>']);
    behind.is_some_and(|behind| {
        behind
            .bytes()
            .all(|byte| matches!(byte, b'+' | b'-' | b'0'..=b'9'))
    })
}

/// Returns the offset of a trailing comment, which starts with `#` after a space.
fn trailing_comment_start(text: &str) -> Option<usize> {
    text.find(" #").map(|at| at + 1)
}

/// Parses a quoted string. Returns its unescaped content and the text after it.
fn parse_quoted(value: &str, quote: char, at: usize) -> (SpannedChars, &str) {
    let mut plain = SpannedChars::new();
    let mut place = 1;
    while let Some(letter) = value[place..].chars().next() {
        let rest = &value[place..];
        let doubled = quote == '\'' && rest.starts_with("''");
        let escape = (quote == '"' && letter == '\\').then(|| unescape(rest)).flatten();
        let (meant, length) = match escape {
            Some(escape) => escape,
            None if doubled => ('\'', 2),
            None if letter == quote => {
                place += 1;
                break;
            }
            None => (letter, letter.len_utf8()),
        };
        plain.push((meant, (at + place, at + place + length)));
        place += length;
    }
    (plain, &value[place.min(value.len())..])
}
