//! Parses document segments into passages: paragraphs, list items and table rows, with their offsets and headings.
//!
//! Everything that a segment inherits from the preceding text is in its [`Context`], which parsing the previous segment
//! produces. Any segment can therefore be parsed alone, in any order, with the same result.

use std::borrow::Cow;
use std::sync::Arc;

use anthill_text::script;

use self::headings::Headings;
use self::table::Tables;
use super::format::Format;
use super::render::{Builder, Rendering, Role};

mod extracted;
pub(super) mod fields;
pub(super) mod header;
mod headings;
pub(super) mod html;
pub(super) mod json;
pub(super) mod lines;
pub(super) mod markdown;
mod plain;
mod prose;
pub(super) mod settings;
mod source;
mod subtitles;
mod table;
pub(super) mod values;

/// The parser state that a segment inherits from the preceding text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Context {
    /// The nearest preceding heading.
    pub(super) heading: Option<Arc<str>>,
    pub(super) place: Position,
    pub(super) inside: Option<Inside>,
    /// Whether the segment starts in the middle of a line, so that leading spaces are not indentation.
    is_in_line: bool,
    headings: Headings,
    tables: Tables,
    merged: html::Merged,
    markdown: markdown::Open,
}

/// A construct that one segment leaves open for the next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Inside {
    /// A comment or string in source code.
    Source(source::Inside),
    Page(html::Around),
    Listing(markdown::Fences),
    String(json::OpenString),
    /// A multi-line string in a settings file.
    Text(settings::OpenText),
    Values(values::Resume),
    /// Code or a table in plain text.
    Prose(prose::Block),
    Extracted(extracted::Block),
}

/// The position of a segment in its document.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Position {
    /// The only segment that can have front matter.
    #[default]
    First,
    Later,
}

pub(super) struct Parsed {
    /// The passages, in reading order.
    pub(super) renderings: Vec<Rendering>,
    /// The context for the next segment. For some formats, the splitter supplies the open construct instead.
    pub(super) context: Context,
    /// The cost of parsing, counted in characters, tokens and steps.
    pub(super) work: u64,
}

pub(super) fn parse(format: Format, text: &str, context: &Context) -> Parsed {
    let text = with_line_feeds(text);
    let mut page = Page {
        renderings: Vec::new(),
        current: Builder::default(),
        heading: context.heading.clone(),
        headings: context.headings.clone(),
        tables: context.tables.clone(),
        merged: context.merged.clone(),
        markdown: context.markdown,
        is_in_line: context.is_in_line,
        is_code: format == Format::Listing,
        unreported: None,
        work: text.len() as u64,
    };
    let inside = parse_as(format, &text, context, &mut page);
    page.end_block();
    page.renderings.extend(page.unreported.take());
    Parsed {
        renderings: page.renderings,
        context: Context {
            heading: page.heading,
            place: Position::Later,
            inside,
            is_in_line: !text.ends_with('\n'),
            headings: page.headings,
            tables: page.tables,
            merged: page.merged,
            markdown: page.markdown,
        },
        work: page.work,
    }
}

fn parse_as(format: Format, text: &str, context: &Context, page: &mut Page) -> Option<Inside> {
    let inside = context.inside.as_ref();
    match format {
        Format::Markdown | Format::Mdx => {
            if format == Format::Mdx {
                page.markdown.indented = markdown::Indented::Prose;
            }
            let fences = match inside {
                Some(Inside::Listing(fences)) => fences.clone(),
                _ => markdown::Fences::default(),
            };
            markdown::parse(text, context.place, &fences, page);
        }
        Format::Html | Format::Component | Format::Xml => {
            let dialect = match format {
                Format::Xml => html::Dialect::Xml,
                Format::Component => html::Dialect::Component,
                _ => html::Dialect::Html,
            };
            let around = match inside {
                Some(Inside::Page(around)) => Some(around),
                _ => None,
            };
            html::parse(text, dialect, around, page);
        }
        Format::Source(comments) => {
            let open = match inside {
                Some(Inside::Source(open)) => Some(*open),
                _ => None,
            };
            return source::parse(comments, text, open, page).map(Inside::Source);
        }
        Format::Json => {
            let open = match inside {
                Some(Inside::String(open)) => Some(open),
                _ => None,
            };
            return json::parse(text, open, page).map(Inside::String);
        }
        Format::Settings(dialect) => {
            let open = match inside {
                Some(Inside::Text(open)) => Some(open.clone()),
                _ => None,
            };
            return settings::parse(dialect, text, open, page).map(Inside::Text);
        }
        Format::Table => {
            let resume = match inside {
                Some(Inside::Values(resume)) => Some(*resume),
                _ => None,
            };
            values::parse(text, resume, page);
        }
        Format::Subtitles => subtitles::parse(text, page),
        Format::Log => plain::parse(text, lines::Style::Records, page),
        Format::Listing => plain::parse(text, lines::Style::Listing, page),
        Format::Text => return parse_prose(text, prose::Dialect::Plain, inside, page),
        Format::AsciiDoc => return parse_prose(text, prose::Dialect::AsciiDoc, inside, page),
        Format::Extracted => {
            let open = match inside {
                Some(Inside::Extracted(block)) => Some(*block),
                _ => None,
            };
            return extracted::parse(text, open, page).map(Inside::Extracted);
        }
    }
    None
}

fn parse_prose(
    text: &str,
    dialect: prose::Dialect,
    inside: Option<&Inside>,
    page: &mut Page,
) -> Option<Inside> {
    let open = match inside {
        Some(Inside::Prose(block)) => Some(block.clone()),
        _ => None,
    };
    prose::parse(text, dialect, open, page).map(Inside::Prose)
}

/// Replaces lone carriage returns, NEL, and the Unicode line and paragraph separators with line feeds, preserving byte
/// offsets. CRLF is unchanged, because all parsers handle it.
pub(super) fn with_line_feeds(text: &str) -> Cow<'_, str> {
    let is_other_end = |letter: char| script::is_line_end(letter) && letter != '\n';
    if !text.contains(is_other_end) {
        return Cow::Borrowed(text);
    }
    let mut fed = String::with_capacity(text.len());
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            // Some programs write two carriage returns before a line feed. Treat that as one line ending.
            '\r' if matches!(letters.peek(), Some('\n')) => fed.push('\r'),
            '\r' if is_doubled(&letters) => fed.push(' '),
            '\r' => fed.push('\n'),
            '\u{85}' => fed.push_str(" \n"),
            '\u{2028}' => fed.push_str("  \n"),
            '\u{2029}' => fed.push_str(" \n\n"),
            _ => fed.push(letter),
        }
    }
    Cow::Owned(fed)
}

fn is_doubled(letters: &std::iter::Peekable<std::str::Chars<'_>>) -> bool {
    let mut ahead = letters.clone();
    ahead.next() == Some('\r') && ahead.next() == Some('\n')
}

/// Longer headings are truncated.
const HEADING_BYTES_MAX: usize = 300;

/// Collects the passages of a segment during parsing.
struct Page {
    renderings: Vec<Rendering>,
    current: Builder,
    heading: Option<Arc<str>>,
    headings: Headings,
    tables: Tables,
    merged: html::Merged,
    markdown: markdown::Open,
    is_in_line: bool,
    is_code: bool,
    /// The last heading, until text follows it. If none does, the heading becomes a passage itself.
    unreported: Option<Rendering>,
    work: u64,
}

impl Page {
    /// Ends the current passage.
    fn end_block(&mut self) {
        self.end_passage(None);
    }

    /// Ends the current passage. `header` is set for a table row.
    fn end_passage(&mut self, header: Option<Arc<str>>) {
        if let Some(mut rendering) = self.current.take(self.heading.as_ref()) {
            rendering.role = Role {
                headings: self.headings.titles(),
                is_code: self.is_code,
                header,
            };
            self.unreported = None;
            self.renderings.push(rendering);
        }
    }

    /// Marks the passages that `read` adds as code.
    fn code(&mut self, read: impl FnOnce(&mut Self)) {
        self.end_block();
        let outside = std::mem::replace(&mut self.is_code, true);
        read(self);
        self.end_block();
        self.is_code = outside;
    }

    /// Ends the current text as a heading instead of a passage. Levels start at 1.
    fn end_heading(&mut self, level: usize) {
        if self.current.text().contains(char::is_alphanumeric) {
            self.headings.close(level);
        }
        if let Some(title) = self.end_title() {
            self.headings.open(level, title);
        }
    }

    /// Ends the current text as the nearest heading, without changing the outline. Returns that heading.
    fn end_title(&mut self) -> Option<Arc<str>> {
        let mut rendering = self.current.take(None)?;
        rendering.role.headings = self.headings.titles();
        self.heading = Some(heading(&rendering.text));
        self.renderings.extend(self.unreported.replace(rendering));
        self.heading.clone()
    }
}

fn heading(text: &str) -> Arc<str> {
    Arc::from(&text[..text.floor_char_boundary(HEADING_BYTES_MAX)])
}

#[cfg(test)]
mod tests;
