//! Markdown parser. Paragraphs, list items, quotes, table rows, code blocks and HTML blocks become passages. Images are
//! omitted.
//!
//! Parsing is lenient, because hand-written Markdown is loose and programs often wrap their output in fences. Fences
//! around the whole document are ignored, as is an unclosed fence. A code block whose language is Markdown is parsed as
//! Markdown.

use std::borrow::Cow;
use std::ops;
use std::sync::Arc;

use pulldown_cmark::{CodeBlockKind, CowStr, Event, MetadataBlockKind, Options, Parser, Tag, TagEnd};

use super::headings::TITLE_LEVEL;
use super::html::{self, ElementKind, MarkupDialect, superscript};
use super::lines::LineStyle;
use super::table::{self, RowBuilder, RowKind};
use super::{PassageWriter, SegmentPosition, plain, settings};

mod extensions;

pub(super) use self::extensions::{IndentMode, is_admonition};

/// Maximum depth of Markdown nested in Markdown code blocks.
const NESTED_MAX: usize = 2;

/// The blocks that a segment leaves open for the next one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct MarkdownContext {
    /// The number of columns of the open table.
    columns: Option<usize>,
    pub(super) indented: IndentMode,
    /// Whether the current segment ends inside a fenced code block.
    ends_in_code_block: bool,
    starts_mid_line: bool,
}

/// The fenced code blocks that cross a segment's boundaries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct OpenFences {
    /// The fence of the code block in which the segment starts.
    pub(crate) open: Option<Arc<str>>,
    /// Whether the segment ends in a code block that a later segment closes.
    pub(crate) continues: bool,
}

pub(super) fn parse(text: &str, place: SegmentPosition, fences: &OpenFences, page: &mut PassageWriter) {
    page.markdown.ends_in_code_block = fences.continues;
    page.markdown.starts_mid_line = page.starts_mid_line && fences.open.is_none();
    let listing = fences
        .open
        .as_deref()
        .map_or(0, |fence| code_block_end(text, fence));
    if listing > 0 {
        page.write_code(|page| plain::parse(without_fence(&text[..listing]), LineStyle::Listing, page));
    }
    page.markdown = parse_at(text, listing, place, page.markdown, page, 0);
}

/// Parses the text from offset `from`, and returns the blocks that it leaves open.
fn parse_at(
    text: &str,
    from: usize,
    place: SegmentPosition,
    open: MarkdownContext,
    page: &mut PassageWriter,
    nested: usize,
) -> MarkdownContext {
    page.current.shift_by(from);
    let bare = blank_outer_fences(&text[from..]);
    let rewritten = extensions::rewrite(&bare, open);
    let mut reader = MarkdownReader {
        text: &rewritten.text,
        title_ends: &rewritten.title_ends,
        page,
        open_images: 0,
        block: None,
        nested,
        inline: InlineStyle::Plain,
        row: RowBuilder::default(),
        columns: open.columns,
    };
    // To continue a table from the previous segment, the parser needs a header, so prepend an empty one. The events for
    // that header are skipped.
    let header = open
        .columns
        .map_or_else(String::new, |columns| empty_header(columns, &bare));
    let source = [header.as_str(), &rewritten.text].concat();
    for (event, range) in Parser::new_ext(&source, options(place)).into_offset_iter() {
        reader.page.work += 1;
        let is_table_end = event == Event::End(TagEnd::Table);
        if range.start >= header.len() || is_table_end {
            let [start, end] = [range.start, range.end].map(|at| at.saturating_sub(header.len()));
            reader.handle_event(event, start..end);
        }
    }
    let columns = reader.columns;
    page.end_block();
    page.current.shift_back(from);
    MarkdownContext {
        columns,
        indented: rewritten.next_indent_mode,
        ..open
    }
}

/// Returns a Markdown table header with blank labels, to be prepended to `rows` so that they parse as a table.
fn empty_header(columns: usize, rows: &str) -> String {
    let quote = if rows.starts_with('>') { "> " } else { "" };
    let [labels, rule] = [" |", "-|"].map(|cell| cell.repeat(columns));
    format!("{quote}|{labels}\n{quote}|{rule}\n")
}

fn options(place: SegmentPosition) -> Options {
    // Task list markers (`[x]`) remain text, because whether a task is done is part of the content.
    let body = Options::ENABLE_TABLES
        | Options::ENABLE_FOOTNOTES
        | Options::ENABLE_STRIKETHROUGH
        | Options::ENABLE_DEFINITION_LIST;
    match place {
        SegmentPosition::First => {
            body | Options::ENABLE_YAML_STYLE_METADATA_BLOCKS
                | Options::ENABLE_PLUSES_DELIMITED_METADATA_BLOCKS
        }
        // In later segments, a paragraph between two horizontal rules must not be mistaken for front matter.
        SegmentPosition::Later => body,
    }
}

/// Splits a fence line into its run of backticks or tildes and its info string.
pub(crate) fn parse_fence(line: &str) -> Option<(&str, &str)> {
    let content = line.trim();
    let sign = content.chars().next().filter(|sign| matches!(sign, '`' | '~'))?;
    let behind = content.trim_start_matches(sign);
    let marker = &content[..content.len() - behind.len()];
    let is_code_span = sign == '`' && behind.contains('`');
    (marker.len() >= 3 && !is_code_span).then_some((marker, behind.trim()))
}

/// Whether a line closes the code block that the fence `opened` started.
pub(crate) fn closes_fence(line: &str, opened: &str) -> bool {
    parse_fence(line).is_some_and(|(marker, behind)| behind.is_empty() && marker.starts_with(opened))
}

pub(crate) fn is_markdown(info: &str) -> bool {
    let language = info.split([' ', ',', '{', '\t']).next().unwrap_or_default();
    ["markdown", "md", "mdx", "gfm", "commonmark", "rmd", "qmd"]
        .iter()
        .any(|known| language.eq_ignore_ascii_case(known))
}

/// Returns the end of the code block that is open at the start of `text`: after its closing fence, or at the end of the
/// text.
fn code_block_end(text: &str, fence: &str) -> usize {
    let mut end = 0;
    for line in text.split_inclusive('\n') {
        end += line.len();
        if closes_fence(line, fence) {
            break;
        }
    }
    end
}

fn without_fence(listing: &str) -> &str {
    let last = listing.trim_end().rfind('\n').map_or(0, |at| at + 1);
    if parse_fence(&listing[last..]).is_some() {
        &listing[..last]
    } else {
        listing
    }
}

/// Replaces fences that enclose the whole text with spaces.
fn blank_outer_fences(text: &str) -> Cow<'_, str> {
    let first = text.len() - text.trim_start().len();
    let line_end = |from: usize| text[from..].find('\n').map_or(text.len(), |at| from + at);
    let first_end = line_end(first);
    let Some((marker, info)) = parse_fence(&text[first..first_end]) else {
        return Cow::Borrowed(text);
    };
    let last = text.trim_end().rfind('\n').map_or(0, |at| at + 1);
    let is_closed = last >= first_end && closes_fence(&text[last..], marker);
    let bare_fences = text[first_end..]
        .lines()
        .filter(|line| closes_fence(line, marker))
        .count();
    let is_report = is_markdown(info) && (is_closed || bare_fences == 0);
    let is_bare = info.is_empty() && is_closed && bare_fences == 1;
    if !is_report && !is_bare {
        return Cow::Borrowed(text);
    }
    let mut bare = String::with_capacity(text.len());
    bare.push_str(&text[..first]);
    bare.extend(std::iter::repeat_n(' ', first_end - first));
    if is_closed {
        bare.push_str(&text[first_end..last]);
        bare.extend(std::iter::repeat_n(' ', text.len() - last));
    } else {
        bare.push_str(&text[first_end..]);
    }
    Cow::Owned(bare)
}

/// A block whose lines are collected before it is parsed.
struct BufferedBlock {
    kind: BufferedBlockKind,
    range: ops::Range<usize>,
    pieces: Vec<ops::Range<usize>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BufferedBlockKind {
    Html,
    Code,
    Markdown,
    Yaml,
    Toml,
}

struct MarkdownReader<'a> {
    text: &'a str,
    /// The offsets of line ends that also end a passage.
    title_ends: &'a [usize],
    page: &'a mut PassageWriter,
    open_images: usize,
    block: Option<BufferedBlock>,
    nested: usize,
    inline: InlineStyle,
    row: RowBuilder,
    /// The number of columns of the open table.
    columns: Option<usize>,
}

/// The effect of inline HTML tags on the following text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InlineStyle {
    Plain,
    Superscript,
    /// A pronunciation guide for the preceding characters, which is omitted.
    RubyAnnotation,
}

impl MarkdownReader<'_> {
    fn handle_event(&mut self, event: Event<'_>, range: ops::Range<usize>) {
        match event {
            Event::Start(tag) => self.start(&tag, &range),
            Event::End(tag) => self.end(tag, range.end),
            Event::Rule => self.page.end_block(),
            Event::Text(_) | Event::Html(_) if self.block.is_some() => {
                if let Some(block) = &mut self.block {
                    block.pieces.push(range);
                }
            }
            Event::InlineHtml(tag) => self.handle_inline_tag(&tag, &range),
            _ if self.open_images > 0 || self.inline == InlineStyle::RubyAnnotation => {}
            Event::Text(words) => self.write_words(&words, range.start, &range),
            Event::Code(words) => {
                let raw = &self.text[range.clone()];
                let inside = raw.find(words.as_ref()).unwrap_or(0);
                self.page.current.mark_inline((range.start, range.end));
                self.write_words(&words, range.start + inside, &range);
            }
            Event::SoftBreak | Event::HardBreak if self.ends_title(range.end) => self.page.end_block(),
            Event::SoftBreak | Event::HardBreak => self.page.current.push_line_end((range.start, range.end)),
            _ => {}
        }
    }

    /// Whether the line break that ends at `end` follows the title of an admonition.
    fn ends_title(&self, end: usize) -> bool {
        let line_end = self.text[..end].trim_end().len();
        self.title_ends.binary_search(&line_end).is_ok()
    }

    fn handle_inline_tag(&mut self, tag: &str, range: &ops::Range<usize>) {
        let name = tag.trim_start_matches(['<', '/']);
        let end = name.find(|letter: char| !letter.is_ascii_alphanumeric());
        let name = name[..end.unwrap_or(name.len())].to_ascii_lowercase();
        let is_end = tag.starts_with("</");
        match ElementKind::from_name(&name) {
            ElementKind::Break if self.open_images == 0 => {
                self.page.current.push_line_end((range.start, range.end));
            }
            ElementKind::RubyAnnotation if !is_end => self.inline = InlineStyle::RubyAnnotation,
            _ if name == "sup" && !is_end => self.inline = InlineStyle::Superscript,
            _ if is_end => self.inline = InlineStyle::Plain,
            _ => {}
        }
    }

    /// Writes `words`. If they appear verbatim in the source at `start`, each character maps to its own
    /// position there. Otherwise every character maps to the whole of `range`.
    fn write_words(&mut self, words: &CowStr<'_>, start: usize, range: &ops::Range<usize>) {
        self.page.work += words.len() as u64;
        let stands_there = self.text[start..].starts_with(words.as_ref());
        if self.inline == InlineStyle::Superscript {
            for (at, letter) in words.char_indices() {
                let place = (start + at, start + at + letter.len_utf8());
                let place = if stands_there {
                    place
                } else {
                    (range.start, range.end)
                };
                self.page.current.push(superscript(letter), place);
            }
        } else if stands_there {
            self.page.current.push_str(words, start);
        } else {
            self.page.current.push_decoded(words, (range.start, range.end));
        }
    }

    fn start(&mut self, tag: &Tag<'_>, range: &ops::Range<usize>) {
        if matches!(
            tag,
            Tag::Paragraph | Tag::Heading { .. } | Tag::Item | Tag::TableCell
        ) {
            self.inline = InlineStyle::Plain;
        }
        match tag {
            Tag::CodeBlock(kind) => {
                let kind = self.code_block_kind(kind, range);
                self.start_buffering(kind, range);
            }
            Tag::HtmlBlock => self.start_buffering(BufferedBlockKind::Html, range),
            Tag::MetadataBlock(MetadataBlockKind::YamlStyle) => {
                self.start_buffering(BufferedBlockKind::Yaml, range);
            }
            Tag::MetadataBlock(MetadataBlockKind::PlusesStyle) => {
                self.start_buffering(BufferedBlockKind::Toml, range);
            }
            Tag::Image { .. } => self.open_images += 1,
            Tag::Table(columns) => {
                self.page.end_block();
                self.page.tables.open();
                self.columns = Some(columns.len());
            }
            Tag::Emphasis
            | Tag::Strong
            | Tag::Strikethrough
            | Tag::Superscript
            | Tag::Subscript
            | Tag::Link { .. } => self.page.current.mark_inline((range.start, range.end)),
            _ => self.page.end_block(),
        }
    }

    fn start_buffering(&mut self, kind: BufferedBlockKind, range: &ops::Range<usize>) {
        self.page.end_block();
        self.block = Some(BufferedBlock {
            kind,
            range: range.clone(),
            pieces: Vec::new(),
        });
    }

    fn end(&mut self, tag: TagEnd, end: usize) {
        match tag {
            TagEnd::CodeBlock | TagEnd::HtmlBlock | TagEnd::MetadataBlock(_) => {
                if let Some(block) = self.block.take() {
                    self.parse_buffered(&block);
                    self.page.end_block();
                }
            }
            TagEnd::Image => self.open_images = self.open_images.saturating_sub(1),
            TagEnd::Heading(level) => self.page.end_heading(level as usize),
            TagEnd::TableCell => self.row.end_cell(self.page),
            TagEnd::TableHead => table::end_row(std::mem::take(&mut self.row), RowKind::Header, self.page),
            TagEnd::TableRow => table::end_row(std::mem::take(&mut self.row), RowKind::Data, self.page),
            // A table that reaches the end of the segment may continue in the next one.
            TagEnd::Table if end < self.text.len() || self.nested > 0 => {
                self.page.tables.close();
                self.columns = None;
            }
            TagEnd::Emphasis
            | TagEnd::Strong
            | TagEnd::Strikethrough
            | TagEnd::Superscript
            | TagEnd::Subscript
            | TagEnd::Link => {}
            _ => self.page.end_block(),
        }
    }

    /// Decides how to parse the content of a code block.
    fn code_block_kind(&self, kind: &CodeBlockKind<'_>, range: &ops::Range<usize>) -> BufferedBlockKind {
        let CodeBlockKind::Fenced(info) = kind else {
            return BufferedBlockKind::Code;
        };
        let block = self.text[range.clone()].trim_end();
        let opened = block
            .lines()
            .next()
            .and_then(parse_fence)
            .map(|(marker, _)| marker);
        let is_closed = block.rsplit_once('\n').is_some_and(|(_, last)| {
            opened.is_some_and(|opened| closes_fence(last.trim_start_matches(['>', ' ']), opened))
        });
        let directive = info.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let is_note = directive.is_some_and(|(name, _)| is_admonition(name));
        let is_markdown =
            is_markdown(info) || is_note || !(is_closed || self.page.markdown.ends_in_code_block);
        if is_markdown && self.nested < NESTED_MAX {
            BufferedBlockKind::Markdown
        } else {
            BufferedBlockKind::Code
        }
    }

    fn parse_buffered(&mut self, block: &BufferedBlock) {
        let (Some(first), Some(last)) = (block.pieces.first(), block.pieces.last()) else {
            return;
        };
        let start = first.start;
        let end = last.end.min(block.range.end).max(first.start);
        let text = self.text;
        // Quote and list markers between the lines of a block are not part of its content.
        let source = if block.pieces.windows(2).all(|pair| pair[0].end == pair[1].start) {
            Cow::Borrowed(&text[start..end])
        } else {
            Cow::Owned(blank_outside(text, &block.pieces, start..end))
        };
        if block.kind == BufferedBlockKind::Markdown {
            parse_at(
                &text[..end],
                start,
                SegmentPosition::Later,
                MarkdownContext::default(),
                self.page,
                self.nested + 1,
            );
            return;
        }
        self.page.current.shift_by(start);
        match block.kind {
            BufferedBlockKind::Html => html::parse(&source, MarkupDialect::Html, None, self.page),
            BufferedBlockKind::Yaml => drop(settings::parse(
                settings::SettingsDialect::Yaml,
                &source,
                None,
                self.page,
            )),
            BufferedBlockKind::Toml => drop(settings::parse(
                settings::SettingsDialect::Toml,
                &source,
                None,
                self.page,
            )),
            BufferedBlockKind::Code | BufferedBlockKind::Markdown => {
                self.page
                    .write_code(|page| plain::parse(&source, LineStyle::Listing, page));
            }
        }
        self.page.end_block();
        self.page.current.shift_back(start);
        if let (BufferedBlockKind::Yaml | BufferedBlockKind::Toml, Some(title)) =
            (block.kind, front_matter_title(&source))
        {
            self.page
                .headings
                .open(TITLE_LEVEL, super::truncate_heading(title));
        }
    }
}

/// Returns the value of the key `title` in YAML or TOML.
fn front_matter_title(source: &str) -> Option<&str> {
    let value = source
        .lines()
        .find_map(|line| line.strip_prefix("title")?.trim_start().strip_prefix([':', '=']))?;
    Some(value.trim().trim_matches(['"', '\''])).filter(|title| title.contains(char::is_alphanumeric))
}

/// Returns `range` of the text, with everything outside `pieces` replaced by spaces of the same length.
fn blank_outside(text: &str, pieces: &[ops::Range<usize>], range: ops::Range<usize>) -> String {
    let mut alone = String::with_capacity(range.len());
    let mut at = range.start;
    for piece in pieces {
        let start = piece.start.max(at);
        let end = piece.end.clamp(piece.start.max(at), range.end);
        alone.extend(std::iter::repeat_n(' ', start - at));
        alone.push_str(&text[start..end]);
        at = end;
    }
    alone
}

#[cfg(test)]
mod tests;
