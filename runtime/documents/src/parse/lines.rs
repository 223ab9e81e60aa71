//! Line-based parser: blank lines separate paragraphs, each list item is a passage, and underlined titles become
//! headings.
//!
//! It consumes single characters with their source ranges, so it works for plain files, `<pre>` content, Markdown code
//! blocks and strings with escapes. Titles follow reStructuredText and older text files: one line, followed by a line
//! that repeats one character.

use anthill_text::sentence;

use super::PassageWriter;
use super::headings::Underline;
use crate::render::TextRange;

/// Longer lines cannot be titles.
const TITLE_BYTES_MAX: usize = 200;

/// Number of characters by which an underline may be shorter than its title, since authors miscount.
const UNDERLINE_TOLERANCE: usize = 2;

/// Minimum length in characters of a line that may be hard-wrapped, and so continue on the next line.
const FULL_LINE_CHARS: usize = 45;

/// A line's start offset and its text, including the line ending.
pub(crate) type Line<'a> = (usize, &'a str);

/// The meaning of a line break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LineStyle {
    /// A line break is whitespace within a paragraph.
    Prose,
    /// Like prose, but for a whole document, whose titles form its outline.
    Document,
    /// A line break is preserved, unless the line looks like hard-wrapped prose.
    Listing,
    /// Each line is a passage, and indented lines continue it.
    Records,
}

/// Groups lines into passages.
pub(super) struct LineReader {
    style: LineStyle,
    line: Vec<(char, TextRange)>,
    /// Number of lines in the current paragraph.
    paragraph_lines: usize,
    /// The range of the previous line's ending, and whether that line looks wrapped.
    previous_end: Option<(TextRange, LineBreak)>,
    /// The character of the horizontal rule directly above the paragraph.
    overline: Option<char>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LineBreak {
    Wrapped,
    Intentional,
}

impl LineReader {
    pub(super) const fn new(style: LineStyle) -> Self {
        Self {
            style,
            line: Vec::new(),
            paragraph_lines: 0,
            previous_end: None,
            overline: None,
        }
    }

    pub(super) fn push(&mut self, letter: char, place: TextRange, page: &mut PassageWriter) {
        if letter == '\n' {
            self.end_line(place, page);
        } else {
            self.line.push((letter, place));
        }
    }

    pub(super) fn push_str(&mut self, text: &str, start: usize, page: &mut PassageWriter) {
        for (at, letter) in text.char_indices() {
            self.push(letter, (start + at, start + at + letter.len_utf8()), page);
        }
    }

    /// Ends the last line, leaving the passage open.
    pub(super) fn finish(&mut self, page: &mut PassageWriter) {
        if let Some((_, place)) = self.line.last().copied() {
            self.end_line((place.1, place.1), page);
        }
        self.paragraph_lines = 0;
        self.previous_end = None;
    }

    fn end_line(&mut self, end: TextRange, page: &mut PassageWriter) {
        let line = std::mem::take(&mut self.line);
        page.work += line.len() as u64 + 1;
        let is_white = |(letter, _): &&(char, TextRange)| letter.is_whitespace();
        let indent = line.iter().take_while(is_white).count();
        let trailing = line[indent..].iter().rev().take_while(is_white).count();
        let content = &line[indent..line.len() - trailing];
        if content.is_empty() {
            page.end_block();
            self.paragraph_lines = 0;
            self.previous_end = None;
            self.overline = None;
        } else if is_underline(content) {
            self.handle_rule(content[0].0, content.len(), page);
            self.paragraph_lines = 0;
            self.previous_end = None;
        } else {
            self.handle_content(content, indent, page);
            self.previous_end = Some((end, classify_break(content)));
        }
        // Reuse the allocation.
        self.line = line;
        self.line.clear();
    }

    fn handle_rule(&mut self, character: char, length: usize, page: &mut PassageWriter) {
        let has_overline = self.overline.take() == Some(character);
        if self.paragraph_lines != 1 || !is_title(page.current.text(), length) {
            page.end_block();
            self.overline = Some(character);
        } else if self.style == LineStyle::Document {
            let level = page.headings.underline_level(Underline {
                character,
                has_overline,
            });
            page.end_heading(level);
        } else {
            page.end_title();
        }
    }

    fn handle_content(&mut self, content: &[(char, TextRange)], indent: usize, page: &mut PassageWriter) {
        let bullet = bullet_length(content);
        let is_record = self.style == LineStyle::Records && indent == 0;
        if bullet > 0 || is_record {
            page.end_block();
            self.paragraph_lines = 0;
        } else if let Some((end, goes)) = self.previous_end.filter(|_| self.paragraph_lines > 0) {
            if self.style == LineStyle::Listing && goes == LineBreak::Intentional {
                page.current.push_break(end);
            } else {
                page.current.push_line_end(end);
            }
        }
        for (letter, place) in &content[bullet..] {
            page.current.push(*letter, *place);
        }
        self.paragraph_lines += 1;
    }
}

/// Returns the lines of a text with their offsets.
pub(crate) fn with_offsets(text: &str) -> impl Iterator<Item = Line<'_>> {
    let mut start = 0;
    text.split_inclusive('\n').map(move |line| {
        let at = start;
        start += line.len();
        (at, line)
    })
}

/// Whether a line is a horizontal rule of a text-drawn table.
pub(crate) fn is_rule(line: &str) -> bool {
    let is_stroke = |sign: char| matches!(sign, '-' | '=' | '\u{2500}' | '\u{2501}' | '\u{2550}');
    let is_joint =
        |sign: char| matches!(sign, '|' | '+' | ':' | '\u{2500}'..='\u{257f}') || sign.is_whitespace();
    line.chars().all(|sign| is_stroke(sign) || is_joint(sign)) && line.matches(is_stroke).count() >= 2
}

/// Guesses whether a line is hard-wrapped: it is long, consists mostly of words, and does not end like a line of code.
fn classify_break(content: &[(char, TextRange)]) -> LineBreak {
    let words = content
        .iter()
        .filter(|(letter, _)| letter.is_alphabetic() || *letter == ' ')
        .count();
    let is_code_end = content
        .last()
        .is_some_and(|(letter, _)| matches!(letter, '{' | '}' | ';' | '(' | '[' | '\\' | '|' | '='));
    if content.len() >= FULL_LINE_CHARS && words * 10 >= content.len() * 8 && !is_code_end {
        LineBreak::Wrapped
    } else {
        LineBreak::Intentional
    }
}

/// Whether a line with an underline of this length is a title, rather than text above a horizontal rule.
fn is_title(line: &str, underline: usize) -> bool {
    line.len() <= TITLE_BYTES_MAX
        && line.chars().count() <= underline + UNDERLINE_TOLERANCE
        && !sentence::has_terminator(line)
}

fn is_underline(content: &[(char, TextRange)]) -> bool {
    let first = content[0].0;
    "=-~^\"'`#*+.:_".contains(first)
        && content.len() >= 3
        && content.iter().all(|(letter, _)| *letter == first)
}

/// Returns the length of a leading bullet and its space, or 0.
fn bullet_length(content: &[(char, TextRange)]) -> usize {
    match content {
        [('-' | '*' | '+' | '\u{2022}', _), (' ', _), ..] => 2,
        _ => 0,
    }
}

#[cfg(test)]
mod tests;
