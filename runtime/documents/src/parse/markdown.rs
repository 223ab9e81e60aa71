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
use super::html::{self, Dialect, Element, raised};
use super::lines::Style;
use super::table::{self, Row, RowKind};
use super::{Page, Position, plain, settings};

mod extensions;

pub(super) use self::extensions::{Indented, is_admonition};

/// Maximum depth of Markdown nested in Markdown code blocks.
const NESTED_MAX: usize = 2;

/// The blocks that a segment leaves open for the next one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Open {
    /// The number of columns of the open table.
    columns: Option<usize>,
    pub(super) indented: Indented,
    /// Whether the current segment ends inside a fenced code block.
    is_in_listing: bool,
    is_in_line: bool,
}

/// The fenced code blocks that cross a segment's boundaries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Fences {
    /// The fence of the code block in which the segment starts.
    pub(crate) open: Option<Arc<str>>,
    /// Whether the segment ends in a code block that a later segment closes.
    pub(crate) continues: bool,
}

/// Parses one segment.
pub(super) fn parse(text: &str, place: Position, fences: &Fences, page: &mut Page) {
    page.markdown.is_in_listing = fences.continues;
    page.markdown.is_in_line = page.is_in_line && fences.open.is_none();
    let listing = fences.open.as_deref().map_or(0, |fence| listing_end(text, fence));
    if listing > 0 {
        page.code(|page| plain::parse(without_fence(&text[..listing]), Style::Listing, page));
    }
    page.markdown = parse_at(text, listing, place, page.markdown, page, 0);
}

/// Parses the text from offset `from`, and returns the blocks that it leaves open.
fn parse_at(text: &str, from: usize, place: Position, open: Open, page: &mut Page, nested: usize) -> Open {
    page.current.shift_by(from);
    let bare = unwrapped(&text[from..]);
    let rewritten = extensions::rewrite(&bare, open);
    let mut reader = Reader {
        text: &rewritten.text,
        title_ends: &rewritten.title_ends,
        page,
        images: 0,
        block: None,
        nested,
        inline: Inline::Plain,
        row: Row::default(),
        columns: open.columns,
    };
    // The parser needs a header to continue a table. Its events are skipped.
    let header = open
        .columns
        .map_or_else(String::new, |columns| empty_header(columns, &bare));
    let source = [header.as_str(), &rewritten.text].concat();
    for (event, range) in Parser::new_ext(&source, options(place)).into_offset_iter() {
        reader.page.work += 1;
        let is_table_end = event == Event::End(TagEnd::Table);
        if range.start >= header.len() || is_table_end {
            let [start, end] = [range.start, range.end].map(|at| at.saturating_sub(header.len()));
            reader.take(event, start..end);
        }
    }
    let columns = reader.columns;
    page.end_block();
    page.current.shift_back(from);
    Open {
        columns,
        indented: rewritten.next,
        ..open
    }
}

/// Returns an empty table header that `rows` can follow.
fn empty_header(columns: usize, rows: &str) -> String {
    let quote = if rows.starts_with('>') { "> " } else { "" };
    let [labels, rule] = [" |", "-|"].map(|cell| cell.repeat(columns));
    format!("{quote}|{labels}\n{quote}|{rule}\n")
}

fn options(place: Position) -> Options {
    // Task list markers (`[x]`) remain text, because whether a task is done is part of the content.
    let body = Options::ENABLE_TABLES
        | Options::ENABLE_FOOTNOTES
        | Options::ENABLE_STRIKETHROUGH
        | Options::ENABLE_DEFINITION_LIST;
    match place {
        Position::First => {
            body | Options::ENABLE_YAML_STYLE_METADATA_BLOCKS
                | Options::ENABLE_PLUSES_DELIMITED_METADATA_BLOCKS
        }
        // In later segments, a paragraph between two horizontal rules must not be mistaken for front matter.
        Position::Later => body,
    }
}

/// Splits a fence line into its run of backticks or tildes and its info string.
pub(crate) fn fence_of(line: &str) -> Option<(&str, &str)> {
    let content = line.trim();
    let sign = content.chars().next().filter(|sign| matches!(sign, '`' | '~'))?;
    let behind = content.trim_start_matches(sign);
    let marker = &content[..content.len() - behind.len()];
    let is_code_span = sign == '`' && behind.contains('`');
    (marker.len() >= 3 && !is_code_span).then_some((marker, behind.trim()))
}

/// Whether a line closes the code block that the fence `opened` started.
pub(crate) fn closes(line: &str, opened: &str) -> bool {
    fence_of(line).is_some_and(|(marker, behind)| behind.is_empty() && marker.starts_with(opened))
}

/// Whether a fence's info string names Markdown.
pub(crate) fn is_markdown(info: &str) -> bool {
    let language = info.split([' ', ',', '{', '\t']).next().unwrap_or_default();
    ["markdown", "md", "mdx", "gfm", "commonmark", "rmd", "qmd"]
        .iter()
        .any(|known| language.eq_ignore_ascii_case(known))
}

/// Returns the end of the code block that is open at the start of `text`: after its closing fence, or at the end of the
/// text.
fn listing_end(text: &str, fence: &str) -> usize {
    let mut end = 0;
    for line in text.split_inclusive('\n') {
        end += line.len();
        if closes(line, fence) {
            break;
        }
    }
    end
}

fn without_fence(listing: &str) -> &str {
    let last = listing.trim_end().rfind('\n').map_or(0, |at| at + 1);
    if fence_of(&listing[last..]).is_some() {
        &listing[..last]
    } else {
        listing
    }
}

/// Replaces fences that enclose the whole text with spaces.
fn unwrapped(text: &str) -> Cow<'_, str> {
    let first = text.len() - text.trim_start().len();
    let line_end = |from: usize| text[from..].find('\n').map_or(text.len(), |at| from + at);
    let first_end = line_end(first);
    let Some((marker, info)) = fence_of(&text[first..first_end]) else {
        return Cow::Borrowed(text);
    };
    let last = text.trim_end().rfind('\n').map_or(0, |at| at + 1);
    let is_closed = last >= first_end && closes(&text[last..], marker);
    let bare_fences = text[first_end..]
        .lines()
        .filter(|line| closes(line, marker))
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
struct Gathered {
    kind: BlockKind,
    range: ops::Range<usize>,
    pieces: Vec<ops::Range<usize>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BlockKind {
    Html,
    Listing,
    Markdown,
    Yaml,
    Toml,
}

struct Reader<'a> {
    text: &'a str,
    /// The offsets of line ends that also end a passage.
    title_ends: &'a [usize],
    page: &'a mut Page,
    images: usize,
    block: Option<Gathered>,
    nested: usize,
    inline: Inline,
    row: Row,
    /// The number of columns of the open table.
    columns: Option<usize>,
}

/// The effect of inline HTML tags on the following text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Inline {
    Plain,
    Raised,
    /// A pronunciation guide for the preceding characters, which is omitted.
    Reading,
}

impl Reader<'_> {
    fn take(&mut self, event: Event<'_>, range: ops::Range<usize>) {
        match event {
            Event::Start(tag) => self.start(&tag, &range),
            Event::End(tag) => self.end(tag, range.end),
            Event::Rule => self.page.end_block(),
            Event::Text(_) | Event::Html(_) if self.block.is_some() => {
                if let Some(block) = &mut self.block {
                    block.pieces.push(range);
                }
            }
            Event::InlineHtml(tag) => self.tag(&tag, &range),
            _ if self.images > 0 || self.inline == Inline::Reading => {}
            Event::Text(words) => self.words(&words, range.start, &range),
            Event::Code(words) => {
                let raw = &self.text[range.clone()];
                let inside = raw.find(words.as_ref()).unwrap_or(0);
                self.page.current.mark_inline((range.start, range.end));
                self.words(&words, range.start + inside, &range);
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

    fn tag(&mut self, tag: &str, range: &ops::Range<usize>) {
        let name = tag.trim_start_matches(['<', '/']);
        let end = name.find(|letter: char| !letter.is_ascii_alphanumeric());
        let name = name[..end.unwrap_or(name.len())].to_ascii_lowercase();
        let is_end = tag.starts_with("</");
        match Element::of(&name) {
            Element::Break if self.images == 0 => {
                self.page.current.push_line_end((range.start, range.end));
            }
            Element::Reading if !is_end => self.inline = Inline::Reading,
            _ if name == "sup" && !is_end => self.inline = Inline::Raised,
            _ if is_end => self.inline = Inline::Plain,
            _ => {}
        }
    }

    /// Writes `words`. Their characters map to the source at `start` if they appear there verbatim, and otherwise to
    /// the whole of `range`.
    fn words(&mut self, words: &CowStr<'_>, start: usize, range: &ops::Range<usize>) {
        self.page.work += words.len() as u64;
        let stands_there = self.text[start..].starts_with(words.as_ref());
        if self.inline == Inline::Raised {
            for (at, letter) in words.char_indices() {
                let place = (start + at, start + at + letter.len_utf8());
                let place = if stands_there {
                    place
                } else {
                    (range.start, range.end)
                };
                self.page.current.push(raised(letter), place);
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
            self.inline = Inline::Plain;
        }
        match tag {
            Tag::CodeBlock(kind) => {
                let kind = self.listing_kind(kind, range);
                self.gather(kind, range);
            }
            Tag::HtmlBlock => self.gather(BlockKind::Html, range),
            Tag::MetadataBlock(MetadataBlockKind::YamlStyle) => self.gather(BlockKind::Yaml, range),
            Tag::MetadataBlock(MetadataBlockKind::PlusesStyle) => self.gather(BlockKind::Toml, range),
            Tag::Image { .. } => self.images += 1,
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

    fn gather(&mut self, kind: BlockKind, range: &ops::Range<usize>) {
        self.page.end_block();
        self.block = Some(Gathered {
            kind,
            range: range.clone(),
            pieces: Vec::new(),
        });
    }

    fn end(&mut self, tag: TagEnd, end: usize) {
        match tag {
            TagEnd::CodeBlock | TagEnd::HtmlBlock | TagEnd::MetadataBlock(_) => {
                if let Some(block) = self.block.take() {
                    self.read(&block);
                    self.page.end_block();
                }
            }
            TagEnd::Image => self.images = self.images.saturating_sub(1),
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
    fn listing_kind(&self, kind: &CodeBlockKind<'_>, range: &ops::Range<usize>) -> BlockKind {
        let CodeBlockKind::Fenced(info) = kind else {
            return BlockKind::Listing;
        };
        let block = self.text[range.clone()].trim_end();
        let opened = block.lines().next().and_then(fence_of).map(|(marker, _)| marker);
        let is_closed = block.rsplit_once('\n').is_some_and(|(_, last)| {
            opened.is_some_and(|opened| closes(last.trim_start_matches(['>', ' ']), opened))
        });
        let directive = info.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let is_note = directive.is_some_and(|(name, _)| is_admonition(name));
        let is_markdown = is_markdown(info) || is_note || !(is_closed || self.page.markdown.is_in_listing);
        if is_markdown && self.nested < NESTED_MAX {
            BlockKind::Markdown
        } else {
            BlockKind::Listing
        }
    }

    fn read(&mut self, block: &Gathered) {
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
            Cow::Owned(pieces_alone(text, &block.pieces, start..end))
        };
        if block.kind == BlockKind::Markdown {
            parse_at(
                &text[..end],
                start,
                Position::Later,
                Open::default(),
                self.page,
                self.nested + 1,
            );
            return;
        }
        self.page.current.shift_by(start);
        match block.kind {
            BlockKind::Html => html::parse(&source, Dialect::Html, None, self.page),
            BlockKind::Yaml => drop(settings::parse(settings::Dialect::Yaml, &source, None, self.page)),
            BlockKind::Toml => drop(settings::parse(settings::Dialect::Toml, &source, None, self.page)),
            BlockKind::Listing | BlockKind::Markdown => {
                self.page.code(|page| plain::parse(&source, Style::Listing, page));
            }
        }
        self.page.end_block();
        self.page.current.shift_back(start);
        if let (BlockKind::Yaml | BlockKind::Toml, Some(title)) = (block.kind, front_matter_title(&source)) {
            self.page.headings.open(TITLE_LEVEL, super::heading(title));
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
fn pieces_alone(text: &str, pieces: &[ops::Range<usize>], range: ops::Range<usize>) -> String {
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
