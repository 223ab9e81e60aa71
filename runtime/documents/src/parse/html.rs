//! HTML and XML parser. Text that a browser shows becomes passages. Scripts, styles, menus and the head are omitted.
//!
//! The tokenizer provides the offsets of tags, comments and text, and a tree provides the structure that a browser
//! would build, so unclosed or misnested tags hide nothing. Text in `<pre>` preserves its lines. Decoration (menus,
//! controls, `<noscript>`, and anything hidden by `hidden` or `display:none`) is read only if the page has little other
//! text. In XML, no element hides its text.

use html5gum::{Token, Tokenizer};

use super::PassageWriter;
use super::lines::{LineReader, LineStyle};
use crate::render::TextRange;

mod element;
mod mask;
mod outline;
mod rows;
mod tree;

pub(super) use self::element::{ElementKind, superscript};
pub(crate) use self::mask::is_php_only;
pub(crate) use self::outline::{MarkupBoundary, MarkupContext, MarkupDialect, MarkupOutline};
use self::outline::{MarkupItem, MarkupItemKind};
pub(super) use self::rows::MergedCells;
use self::rows::{OpenRow, TableSection};
use self::tree::TextPlacement;

/// Maximum number of open inline elements that are tracked.
const OPEN_INLINE_MAX: usize = 64;

/// Link texts of the permalinks that site generators append to headings.
const PERMALINKS: [&str; 8] = [
    "#",
    "\u{b6}",
    "&para;",
    "&#182;",
    "\u{a7}",
    "\u{200b}",
    "\u{f0c1}",
    "\u{1f517}",
];

/// Parses a page, or a part of one.
pub(super) fn parse(
    text: &str,
    dialect: MarkupDialect,
    context: Option<&MarkupContext>,
    page: &mut PassageWriter,
) {
    let outline = MarkupOutline::new(text, dialect, context);
    let mut reader = MarkupReader {
        text: outline.text(),
        outline: &outline,
        page,
        open_inlines: Vec::new(),
        placement: TextPlacement::default(),
        lines: LineReader::new(LineStyle::Listing),
        is_superscript: false,
        row: None,
        section: TableSection::Body,
    };
    let mut items = outline.items();
    while let [item, rest @ ..] = items {
        reader.track_table(item, rest);
        reader.handle_item(&item.kind, item.range, outline.placement(item));
        items = rest;
    }
    reader.end_row();
    reader.end_block();
    page.is_code = false;
    page.work += outline.work;
}

struct MarkupReader<'a> {
    text: &'a str,
    outline: &'a MarkupOutline<'a>,
    page: &'a mut PassageWriter,
    open_inlines: Vec<OpenInline>,
    /// The properties that the most recently read text inherits from its enclosing elements.
    placement: TextPlacement,
    lines: LineReader,
    is_superscript: bool,
    /// The open data row. Each of its cells is a single line of text.
    row: Option<OpenRow>,
    section: TableSection,
}

struct OpenInline {
    name: String,
    start: usize,
    is_superscript: bool,
}

impl MarkupReader<'_> {
    /// Starts and ends tables, rows and cells. `rest` holds the items after `item`.
    fn track_table(&mut self, item: &MarkupItem, rest: &[MarkupItem]) {
        match &item.kind {
            MarkupItemKind::Open(name) if element::is_cell(name) => {
                if let Some(row) = &mut self.row {
                    row.start_cell(item.span, self.page);
                }
            }
            MarkupItemKind::Open(name) if element::is_row(name) => {
                self.end_row();
                self.end_block();
                self.row = OpenRow::start(rest, self.outline, self.section, self.page);
                self.placement = TextPlacement::default();
                self.page.is_code = false;
            }
            MarkupItemKind::Open(name) | MarkupItemKind::Close(name) if element::ends_row(name) => {
                self.end_row();
                let is_start = matches!(item.kind, MarkupItemKind::Open(_));
                match (&**name, is_start) {
                    ("table", true) => self.page.tables.open(),
                    ("table", false) => self.page.tables.close(),
                    _ => {}
                }
                if !element::is_row(name) {
                    let is_head = is_start && &**name == "thead";
                    self.section = if is_head {
                        TableSection::Head
                    } else {
                        TableSection::Body
                    };
                    self.page.merged_cells = MergedCells::default();
                }
            }
            _ => {}
        }
    }

    fn end_row(&mut self) {
        if let Some(row) = self.row.take() {
            row.end(self.page);
        }
    }

    /// Whether the text at `range` is a heading's link to itself.
    fn is_permalink(&self, range: TextRange, placement: TextPlacement) -> bool {
        let is_link = self.text[range.1..].starts_with("</a>");
        placement.heading.is_some() && is_link && PERMALINKS.contains(&self.text[range.0..range.1].trim())
    }

    fn handle_item(&mut self, kind: &MarkupItemKind, range: TextRange, placement: TextPlacement) {
        match kind {
            MarkupItemKind::Open(name) => self.open(name, range),
            MarkupItemKind::Close(name) => self.close(name, range),
            MarkupItemKind::Whitespace => self.write_text(range),
            MarkupItemKind::Text if self.outline.is_shown(placement) && self.row.is_some() => {
                self.write_text(range);
            }
            MarkupItemKind::Text
                if self.outline.is_shown(placement) && !self.is_permalink(range, placement) =>
            {
                if placement.block != self.placement.block
                    || placement.is_preformatted != self.placement.is_preformatted
                {
                    self.end_block();
                }
                self.placement = placement;
                self.page.is_code = placement.is_preformatted;
                self.write_text(range);
            }
            // Comments and ruby annotations can occur within a sentence. Other invisible text separates passages
            // through its tags.
            MarkupItemKind::Text | MarkupItemKind::Ignored => {}
        }
    }

    /// Whether an XML element is inline, which is assumed if text directly precedes it.
    fn is_inline_by_position(&self, start: usize) -> bool {
        let before = self.text[..start].chars().next_back();
        self.outline.dialect() == MarkupDialect::Xml
            && before.is_some_and(|letter| letter != '>' && !letter.is_control())
            && self.page.current.has_text()
    }

    fn open(&mut self, name: &str, range: TextRange) {
        match ElementKind::from_name(name) {
            ElementKind::Inline => self.open_inline(name, range),
            ElementKind::Break => self.write_line_break(range),
            ElementKind::RubyAnnotation => {}
            _ if self.is_inline_by_position(range.0) => self.open_inline(name, range),
            _ => self.handle_block_tag(range),
        }
    }

    fn open_inline(&mut self, name: &str, range: TextRange) {
        if self.open_inlines.len() < OPEN_INLINE_MAX && !ElementKind::is_void(name) {
            self.open_inlines.push(OpenInline {
                name: name.to_owned(),
                start: range.0,
                is_superscript: name == "sup",
            });
        }
    }

    fn write_line_break(&mut self, range: TextRange) {
        if self.placement.is_preformatted {
            self.lines.push('\n', range, self.page);
        } else {
            self.page.current.push_line_end(range);
        }
    }

    fn close(&mut self, name: &str, range: TextRange) {
        if let Some(at) = self.open_inlines.iter().rposition(|open| open.name == name) {
            let start = self.open_inlines[at].start;
            self.open_inlines.truncate(at);
            // The second child of `<msup>` is the exponent.
            if let Some(power) = self.open_inlines.last_mut().filter(|above| above.name == "msup") {
                power.is_superscript = true;
            }
            self.page.current.mark_inline((start, range.1));
        } else if ElementKind::from_name(name).separates_passages() {
            self.handle_block_tag(range);
        }
    }

    /// Handles a block-level tag. It ends the current passage, except in a table row, where it only separates words.
    fn handle_block_tag(&mut self, range: TextRange) {
        if self.row.is_some() {
            self.open_inlines.clear();
            self.page.current.push(' ', range);
        } else {
            self.end_block();
        }
    }

    fn end_block(&mut self) {
        self.open_inlines.clear();
        self.lines.finish(self.page);
        match self.placement.heading {
            Some(level) => self.page.end_heading(level.into()),
            None => self.page.end_block(),
        }
    }

    fn write_text(&mut self, range: TextRange) {
        self.is_superscript = self.open_inlines.iter().any(|inline| inline.is_superscript);
        let text = self.text;
        let mut done = range.0;
        while done < range.1 {
            let rest = &text[done..range.1];
            let plain = rest.find('&').unwrap_or(rest.len());
            for (at, letter) in rest[..plain].char_indices() {
                self.write_char(letter, (done + at, done + at + letter.len_utf8()));
            }
            done += plain;
            if plain < rest.len() {
                done += self.write_reference(&rest[plain..], done);
            }
        }
    }

    fn write_char(&mut self, plain: char, place: TextRange) {
        self.page.work += 1;
        let letter = if self.is_superscript {
            superscript(plain)
        } else {
            plain
        };
        if self.placement.is_preformatted {
            self.lines.push(letter, place, self.page);
        } else {
            self.page.current.push(letter, place);
        }
    }

    /// Writes the character reference at the start of `rest`, or a literal ampersand if it is not one. Returns the
    /// number of bytes consumed.
    fn write_reference(&mut self, rest: &str, at: usize) -> usize {
        let length = reference_length(rest);
        if let Some(decoded) = decode(&rest[..length]) {
            for letter in decoded.chars() {
                self.write_char(letter, (at, at + length));
            }
            return length;
        }
        self.write_char('&', (at, at + 1));
        1
    }
}

/// Maximum length of a character reference name. It exceeds the longest name in HTML.
const REFERENCE_BYTES_MAX: usize = 40;

/// Returns the length of the candidate character reference at the start of `rest`. Numeric references have no length
/// limit, because they can have any number of leading zeros.
fn reference_length(rest: &str) -> usize {
    let name = &rest.as_bytes()[1..];
    let digits = |from: usize, is_digit: fn(&u8) -> bool| {
        let digits = name[from..].iter().take_while(|byte| is_digit(byte));
        from + digits.count()
    };
    let length = match name {
        [b'#', b'x' | b'X', ..] => digits(2, u8::is_ascii_hexdigit),
        [b'#', ..] => digits(1, u8::is_ascii_digit),
        _ => name
            .iter()
            .take(REFERENCE_BYTES_MAX)
            .take_while(|byte| byte.is_ascii_alphanumeric())
            .count(),
    };
    let semicolon = usize::from(name.get(length) == Some(&b';'));
    1 + length + semicolon
}

/// Decodes a character reference. Returns `None` if it is not one, which includes anything shorter than `&lt`.
fn decode(reference: &str) -> Option<String> {
    if reference.len() < "&lt".len() {
        return None;
    }
    let mut decoded = String::new();
    for token in Tokenizer::new(reference) {
        let Ok(token) = token;
        if let Token::String(text) = token {
            decoded.push_str(&String::from_utf8_lossy(&text.value));
        }
    }
    (decoded != reference && !decoded.is_empty()).then_some(decoded)
}

#[cfg(test)]
mod tests;
