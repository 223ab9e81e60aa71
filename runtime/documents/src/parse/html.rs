//! HTML and XML parser. Text that a browser shows becomes passages. Scripts, styles, menus and the head are omitted.
//!
//! The tokenizer provides the offsets of tags, comments and text, and a tree provides the structure that a browser
//! would build, so unclosed or misnested tags hide nothing. Text in `<pre>` preserves its lines. Decoration (menus,
//! controls, `<noscript>`, and anything hidden by `hidden` or `display:none`) is read only if the page has little other
//! text. In XML, no element hides its text.

use html5gum::{Token, Tokenizer};

use super::Page;
use super::lines::{Lines, Style};
use crate::render::Range;

mod element;
mod mask;
mod outline;
mod rows;
mod tree;

pub(super) use self::element::{Element, raised};
pub(crate) use self::mask::is_program;
pub(crate) use self::outline::{Around, Begins, Dialect, Outline};
use self::outline::{Item, Kind};
pub(super) use self::rows::Merged;
use self::rows::{OpenRow, Section};
use self::tree::Place;

/// Maximum number of open inline elements that are tracked.
const OPEN_MAX: usize = 64;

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
pub(super) fn parse(text: &str, dialect: Dialect, around: Option<&Around>, page: &mut Page) {
    let outline = Outline::new(text, dialect, around);
    let mut reader = Reader {
        text: outline.text(),
        outline: &outline,
        page,
        open: Vec::new(),
        place: Place::default(),
        lines: Lines::new(Style::Listing),
        is_raised: false,
        row: None,
        section: Section::Body,
    };
    let mut items = outline.items();
    while let [item, rest @ ..] = items {
        reader.follow_table(item, rest);
        reader.take(&item.kind, item.range, outline.place(item));
        items = rest;
    }
    reader.end_row();
    reader.end_block();
    page.is_code = false;
    page.work += outline.work;
}

struct Reader<'a> {
    text: &'a str,
    outline: &'a Outline<'a>,
    page: &'a mut Page,
    open: Vec<Inline>,
    /// The placement of the most recently read text.
    place: Place,
    lines: Lines,
    is_raised: bool,
    /// The open data row. Each of its cells is a single line of text.
    row: Option<OpenRow>,
    section: Section,
}

struct Inline {
    name: String,
    start: usize,
    is_raised: bool,
}

impl Reader<'_> {
    /// Starts and ends tables, rows and cells. `rest` holds the items after `item`.
    fn follow_table(&mut self, item: &Item, rest: &[Item]) {
        match &item.kind {
            Kind::Open(name) if element::is_cell(name) => {
                if let Some(row) = &mut self.row {
                    row.start_cell(item.span, self.page);
                }
            }
            Kind::Open(name) if element::is_row(name) => {
                self.end_row();
                self.end_block();
                self.row = OpenRow::start(rest, self.outline, self.section, self.page);
                self.place = Place::default();
                self.page.is_code = false;
            }
            Kind::Open(name) | Kind::Close(name) if element::ends_row(name) => {
                self.end_row();
                let is_start = matches!(item.kind, Kind::Open(_));
                match (&**name, is_start) {
                    ("table", true) => self.page.tables.open(),
                    ("table", false) => self.page.tables.close(),
                    _ => {}
                }
                if !element::is_row(name) {
                    let is_head = is_start && &**name == "thead";
                    self.section = if is_head { Section::Head } else { Section::Body };
                    self.page.merged = Merged::default();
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
    fn is_permalink(&self, range: Range, place: Place) -> bool {
        let is_link = self.text[range.1..].starts_with("</a>");
        place.heading.is_some() && is_link && PERMALINKS.contains(&self.text[range.0..range.1].trim())
    }

    fn take(&mut self, kind: &Kind, range: Range, place: Place) {
        match kind {
            Kind::Open(name) => self.open(name, range),
            Kind::Close(name) => self.close(name, range),
            Kind::White => self.text(range),
            Kind::Text if self.outline.is_shown(place) && self.row.is_some() => self.text(range),
            Kind::Text if self.outline.is_shown(place) && !self.is_permalink(range, place) => {
                if place.block != self.place.block || place.keeps_lines != self.place.keeps_lines {
                    self.end_block();
                }
                self.place = place;
                self.page.is_code = place.keeps_lines;
                self.text(range);
            }
            // Comments and ruby annotations can occur within a sentence. Other invisible text separates passages
            // through its tags.
            Kind::Text | Kind::Unseen => {}
        }
    }

    /// Whether an XML element is inline, which is assumed if text directly precedes it.
    fn is_inline_by_place(&self, start: usize) -> bool {
        let before = self.text[..start].chars().next_back();
        self.outline.dialect() == Dialect::Xml
            && before.is_some_and(|letter| letter != '>' && !letter.is_control())
            && self.page.current.has_text()
    }

    fn open(&mut self, name: &str, range: Range) {
        match Element::of(name) {
            Element::Inline => self.open_inline(name, range),
            Element::Break => self.line_break(range),
            Element::Reading => {}
            _ if self.is_inline_by_place(range.0) => self.open_inline(name, range),
            _ => self.part(range),
        }
    }

    fn open_inline(&mut self, name: &str, range: Range) {
        if self.open.len() < OPEN_MAX && !Element::is_void(name) {
            self.open.push(Inline {
                name: name.to_owned(),
                start: range.0,
                is_raised: name == "sup",
            });
        }
    }

    fn line_break(&mut self, range: Range) {
        if self.place.keeps_lines {
            self.lines.push('\n', range, self.page);
        } else {
            self.page.current.push_line_end(range);
        }
    }

    fn close(&mut self, name: &str, range: Range) {
        if let Some(at) = self.open.iter().rposition(|open| open.name == name) {
            let start = self.open[at].start;
            self.open.truncate(at);
            // The second child of `<msup>` is the exponent.
            if let Some(power) = self.open.last_mut().filter(|above| above.name == "msup") {
                power.is_raised = true;
            }
            self.page.current.mark_inline((start, range.1));
        } else if Element::of(name).parts_passages() {
            self.part(range);
        }
    }

    /// Handles a tag that ends a passage or, within a table row, a word.
    fn part(&mut self, range: Range) {
        if self.row.is_some() {
            self.open.clear();
            self.page.current.push(' ', range);
        } else {
            self.end_block();
        }
    }

    fn end_block(&mut self) {
        self.open.clear();
        self.lines.finish(self.page);
        match self.place.heading {
            Some(level) => self.page.end_heading(level.into()),
            None => self.page.end_block(),
        }
    }

    fn text(&mut self, range: Range) {
        self.is_raised = self.open.iter().any(|inline| inline.is_raised);
        let text = self.text;
        let mut done = range.0;
        while done < range.1 {
            let rest = &text[done..range.1];
            let plain = rest.find('&').unwrap_or(rest.len());
            for (at, letter) in rest[..plain].char_indices() {
                self.letter(letter, (done + at, done + at + letter.len_utf8()));
            }
            done += plain;
            if plain < rest.len() {
                done += self.reference(&rest[plain..], done);
            }
        }
    }

    fn letter(&mut self, plain: char, place: Range) {
        self.page.work += 1;
        let letter = if self.is_raised { raised(plain) } else { plain };
        if self.place.keeps_lines {
            self.lines.push(letter, place, self.page);
        } else {
            self.page.current.push(letter, place);
        }
    }

    /// Writes the character reference at the start of `rest`, or a literal ampersand if it is not one. Returns the
    /// number of bytes consumed.
    fn reference(&mut self, rest: &str, at: usize) -> usize {
        let length = reference_length(rest);
        if let Some(decoded) = decode(&rest[..length]) {
            for letter in decoded.chars() {
                self.letter(letter, (at, at + length));
            }
            return length;
        }
        self.letter('&', (at, at + 1));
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
