//! Markdown: paragraphs, list items, quotes, table rows, listings and blocks of HTML become passages; images are left
//! out.
//!
//! People write it loosely, and programs wrap what they write: a report that stands whole between fences is read
//! without them, a fence that is never closed fences nothing, and a fence that says it holds Markdown is believed.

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

/// How often Markdown is read inside of Markdown.
const NESTED_MAX: usize = 2;

/// The blocks that a segment leaves open for the next one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Open {
    /// The number of columns of the open table.
    columns: Option<usize>,
    pub(super) indented: Indented,
    /// Whether the current segment ends in a listing.
    is_in_listing: bool,
    /// Whether the current segment starts inside of a line.
    is_in_line: bool,
}

/// The listings that the cuts around a segment have interrupted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Fences {
    /// The marker of the listing in which the segment starts.
    pub(crate) open: Option<Arc<str>>,
    /// Whether it ends in a listing that a later segment closes.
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

/// Parses the text from a position on, and returns the blocks that it leaves open.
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

/// Returns the header of a table that these rows can continue.
fn empty_header(columns: usize, rows: &str) -> String {
    let quote = if rows.starts_with('>') { "> " } else { "" };
    let [labels, rule] = [" |", "-|"].map(|cell| cell.repeat(columns));
    format!("{quote}|{labels}\n{quote}|{rule}\n")
}

fn options(place: Position) -> Options {
    // Boxes of tasks (`[x]`) are left to be words: whether something is done is a part of what a list says.
    let body = Options::ENABLE_TABLES
        | Options::ENABLE_FOOTNOTES
        | Options::ENABLE_STRIKETHROUGH
        | Options::ENABLE_DEFINITION_LIST;
    match place {
        Position::First => {
            body | Options::ENABLE_YAML_STYLE_METADATA_BLOCKS
                | Options::ENABLE_PLUSES_DELIMITED_METADATA_BLOCKS
        }
        // Further on, two rules around a paragraph must not hide it as front matter.
        Position::Later => body,
    }
}

/// The run of back-ticks or tildes that a line consists of or begins with, and what stands behind it.
pub(crate) fn fence_of(line: &str) -> Option<(&str, &str)> {
    let content = line.trim();
    let sign = content.chars().next().filter(|sign| matches!(sign, '`' | '~'))?;
    let behind = content.trim_start_matches(sign);
    let marker = &content[..content.len() - behind.len()];
    let is_code_span = sign == '`' && behind.contains('`');
    (marker.len() >= 3 && !is_code_span).then_some((marker, behind.trim()))
}

/// Whether a line closes a listing that this marker has opened.
pub(crate) fn closes(line: &str, opened: &str) -> bool {
    fence_of(line).is_some_and(|(marker, behind)| behind.is_empty() && marker.starts_with(opened))
}

/// Whether a fence says that it holds Markdown.
pub(crate) fn is_markdown(info: &str) -> bool {
    let language = info.split([' ', ',', '{', '\t']).next().unwrap_or_default();
    ["markdown", "md", "mdx", "gfm", "commonmark", "rmd", "qmd"]
        .iter()
        .any(|known| language.eq_ignore_ascii_case(known))
}

/// Where the listing ends that is open at the start: behind its closing fence, or at the end.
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

/// The text without the fences around all of it, which are turned into spaces.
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

/// A block whose lines are gathered before it is read.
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
    /// The ends of lines that also end a passage.
    title_ends: &'a [usize],
    page: &'a mut Page,
    /// How many images are open.
    images: usize,
    block: Option<Gathered>,
    nested: usize,
    inline: Inline,
    row: Row,
    /// The number of columns of the open table.
    columns: Option<usize>,
}

/// What tags inside of a sentence say of the text behind them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Inline {
    Plain,
    /// It stands above the line.
    Raised,
    /// It says how to read the characters before it.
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

    /// Whether the line break that ends here follows the title of an admonition.
    fn ends_title(&self, end: usize) -> bool {
        let line_end = self.text[..end].trim_end().len();
        self.title_ends.binary_search(&line_end).is_ok()
    }

    /// Takes a tag inside of a sentence.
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

    /// Adds words that stand at `start` if they stand there as they are, else as something decoded from `range`.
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

    /// How the content of a code block is read.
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
        // Marks of quotes and lists between the lines of a block are no part of it.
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

/// A stretch of text in which all but these pieces is white space of the same length.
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
