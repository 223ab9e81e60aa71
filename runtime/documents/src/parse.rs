//! Parses document segments into passages: paragraphs, list items and table rows, with their offsets and headings.
//!
//! Everything that a segment inherits from the preceding text is in its [`ParseContext`], which parsing the previous segment
//! produces. Any segment can therefore be parsed alone, in any order, with the same result.

use std::borrow::Cow;
use std::sync::Arc;

use anthill_text::script;

use self::headings::Headings;
use self::table::TableStack;
use super::format::InputFormat;
use super::render::{BlockRole, RenderedBlock, RenderedBlockBuilder};

pub(super) mod delimited;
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

/// The parser state that a segment inherits from the preceding text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ParseContext {
    /// The nearest preceding heading.
    pub(super) heading: Option<Arc<str>>,
    pub(super) position: SegmentPosition,
    pub(super) open_construct: Option<OpenConstruct>,
    /// Whether the segment starts in the middle of a line, so that leading spaces are not indentation.
    starts_mid_line: bool,
    headings: Headings,
    tables: TableStack,
    merged_cells: html::MergedCells,
    markdown: markdown::MarkdownContext,
}

/// A construct that one segment leaves open for the next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum OpenConstruct {
    /// A comment or string in source code.
    Source(source::OpenSourceToken),
    Markup(html::MarkupContext),
    CodeFence(markdown::OpenFences),
    JsonString(json::OpenString),
    /// A multi-line string in a settings file.
    SettingsString(settings::OpenMultilineString),
    Csv(delimited::CsvResumeState),
    /// Code or a table in plain text.
    Prose(prose::ProseBlock),
    Extracted(extracted::ExtractedBlock),
}

/// The position of a segment in its document.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SegmentPosition {
    /// The only segment that can have front matter.
    #[default]
    First,
    Later,
}

pub(super) struct ParsedSegment {
    /// The passages, in reading order.
    pub(super) renderings: Vec<RenderedBlock>,
    /// The context for the next segment. For some formats, the splitter supplies the open construct instead.
    pub(super) context: ParseContext,
    /// The cost of parsing, counted in characters, tokens and steps.
    pub(super) work: u64,
}

pub(super) fn parse(format: InputFormat, text: &str, context: &ParseContext) -> ParsedSegment {
    let text = normalize_line_endings(text);
    let mut page = PassageWriter {
        renderings: Vec::new(),
        current: RenderedBlockBuilder::default(),
        heading: context.heading.clone(),
        headings: context.headings.clone(),
        tables: context.tables.clone(),
        merged_cells: context.merged_cells.clone(),
        markdown: context.markdown,
        starts_mid_line: context.starts_mid_line,
        is_code: format == InputFormat::Listing,
        pending_heading: None,
        work: text.len() as u64,
    };
    let open_construct = parse_as(format, &text, context, &mut page);
    page.end_block();
    page.renderings.extend(page.pending_heading.take());
    ParsedSegment {
        renderings: page.renderings,
        context: ParseContext {
            heading: page.heading,
            position: SegmentPosition::Later,
            open_construct,
            starts_mid_line: !text.ends_with('\n'),
            headings: page.headings,
            tables: page.tables,
            merged_cells: page.merged_cells,
            markdown: page.markdown,
        },
        work: page.work,
    }
}

fn parse_as(
    format: InputFormat,
    text: &str,
    context: &ParseContext,
    page: &mut PassageWriter,
) -> Option<OpenConstruct> {
    let inside = context.open_construct.as_ref();
    match format {
        InputFormat::Markdown | InputFormat::Mdx => {
            if format == InputFormat::Mdx {
                page.markdown.indented = markdown::IndentMode::Prose;
            }
            let fences = match inside {
                Some(OpenConstruct::CodeFence(fences)) => fences.clone(),
                _ => markdown::OpenFences::default(),
            };
            markdown::parse(text, context.position, &fences, page);
        }
        InputFormat::Html | InputFormat::Component | InputFormat::Xml => {
            let dialect = match format {
                InputFormat::Xml => html::MarkupDialect::Xml,
                InputFormat::Component => html::MarkupDialect::Component,
                _ => html::MarkupDialect::Html,
            };
            let around = match inside {
                Some(OpenConstruct::Markup(around)) => Some(around),
                _ => None,
            };
            html::parse(text, dialect, around, page);
        }
        InputFormat::Source(comments) => {
            let open = match inside {
                Some(OpenConstruct::Source(open)) => Some(*open),
                _ => None,
            };
            return source::parse(comments, text, open, page).map(OpenConstruct::Source);
        }
        InputFormat::Json => {
            let open = match inside {
                Some(OpenConstruct::JsonString(open)) => Some(open),
                _ => None,
            };
            return json::parse(text, open, page).map(OpenConstruct::JsonString);
        }
        InputFormat::Settings(dialect) => {
            let open = match inside {
                Some(OpenConstruct::SettingsString(open)) => Some(open.clone()),
                _ => None,
            };
            return settings::parse(dialect, text, open, page).map(OpenConstruct::SettingsString);
        }
        InputFormat::Table => {
            let resume = match inside {
                Some(OpenConstruct::Csv(resume)) => Some(*resume),
                _ => None,
            };
            delimited::parse(text, resume, page);
        }
        InputFormat::Subtitles => subtitles::parse(text, page),
        InputFormat::Log => plain::parse(text, lines::LineStyle::Records, page),
        InputFormat::Listing => plain::parse(text, lines::LineStyle::Listing, page),
        InputFormat::Text => return parse_prose(text, prose::ProseDialect::Plain, inside, page),
        InputFormat::AsciiDoc => return parse_prose(text, prose::ProseDialect::AsciiDoc, inside, page),
        InputFormat::Extracted => {
            let open = match inside {
                Some(OpenConstruct::Extracted(block)) => Some(*block),
                _ => None,
            };
            return extracted::parse(text, open, page).map(OpenConstruct::Extracted);
        }
    }
    None
}

fn parse_prose(
    text: &str,
    dialect: prose::ProseDialect,
    construct: Option<&OpenConstruct>,
    page: &mut PassageWriter,
) -> Option<OpenConstruct> {
    let open = match construct {
        Some(OpenConstruct::Prose(block)) => Some(block.clone()),
        _ => None,
    };
    prose::parse(text, dialect, open, page).map(OpenConstruct::Prose)
}

/// Replaces lone carriage returns, NEL, and the Unicode line and paragraph separators with line feeds, preserving byte
/// offsets. CRLF is unchanged, because all parsers handle it.
pub(super) fn normalize_line_endings(text: &str) -> Cow<'_, str> {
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
            '\r' if is_crlf_next(&letters) => fed.push(' '),
            '\r' => fed.push('\n'),
            '\u{85}' => fed.push_str(" \n"),
            '\u{2028}' => fed.push_str("  \n"),
            '\u{2029}' => fed.push_str(" \n\n"),
            _ => fed.push(letter),
        }
    }
    Cow::Owned(fed)
}

fn is_crlf_next(letters: &std::iter::Peekable<std::str::Chars<'_>>) -> bool {
    let mut ahead = letters.clone();
    ahead.next() == Some('\r') && ahead.next() == Some('\n')
}

/// Longer headings are truncated.
const HEADING_BYTES_MAX: usize = 300;

/// Collects the passages of a segment during parsing.
struct PassageWriter {
    renderings: Vec<RenderedBlock>,
    current: RenderedBlockBuilder,
    heading: Option<Arc<str>>,
    headings: Headings,
    tables: TableStack,
    merged_cells: html::MergedCells,
    markdown: markdown::MarkdownContext,
    starts_mid_line: bool,
    is_code: bool,
    /// The last heading, if no text has followed it yet. A heading without any following text becomes a passage itself.
    pending_heading: Option<RenderedBlock>,
    work: u64,
}

impl PassageWriter {
    fn end_block(&mut self) {
        self.end_passage(None);
    }

    /// Ends the current passage. `header` is set for a table row.
    fn end_passage(&mut self, header: Option<Arc<str>>) {
        if let Some(mut rendering) = self.current.take_block(self.heading.as_ref()) {
            rendering.role = BlockRole {
                headings: self.headings.titles(),
                is_code: self.is_code,
                header,
            };
            self.pending_heading = None;
            self.renderings.push(rendering);
        }
    }

    /// Marks the passages that `read` adds as code.
    fn write_code(&mut self, read: impl FnOnce(&mut Self)) {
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

    /// Makes the current text the nearest heading and returns it. Does not add it to the outline of open headings.
    fn end_title(&mut self) -> Option<Arc<str>> {
        let mut rendering = self.current.take_block(None)?;
        rendering.role.headings = self.headings.titles();
        self.heading = Some(truncate_heading(&rendering.text));
        self.renderings.extend(self.pending_heading.replace(rendering));
        self.heading.clone()
    }
}

fn truncate_heading(text: &str) -> Arc<str> {
    Arc::from(&text[..text.floor_char_boundary(HEADING_BYTES_MAX)])
}

#[cfg(test)]
mod tests;
