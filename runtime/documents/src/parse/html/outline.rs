//! The outline of a page: its markup and text runs in file order, each linked to its tree node.
//!
//! The tokenizer provides offsets, and the tree provides structure. A tag that would nest deeper than browsers allow is
//! dropped with its end tag, which limits the cost of tree walks. Formatting elements such as `<b>` and `<a>` do not
//! affect structure, so they are not added to the tree, whose builder would reopen them in every later paragraph.

use std::borrow::Cow;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use html5ever::interface::Attribute;
use html5ever::tendril::StrTendril;
use html5ever::tokenizer::states::RawKind;
use html5ever::tokenizer::{Tag, TagKind, Token, TokenSink as _, TokenSinkResult};
use html5ever::tree_builder::{TreeBuilder, TreeBuilderOpts};
use html5ever::{LocalName, QualName, local_name, ns};
use html5gum::emitters::callback::{Callback, CallbackEmitter, CallbackEvent};
use html5gum::{Emitter, ForwardingEmitter, Span, State, Tokenizer};

use super::element::{self, Element, Span as CellSpan};
use super::mask::{self, masked};
use super::tree::{self, Finished, NOWHERE, Node, Place, Shown, Tree};
use crate::render::Range;

/// Maximum nesting depth. Browsers have such a limit too.
const DEPTH_MAX: u32 = 400;

/// Maximum number of open elements that a segment inherits. The innermost ones are retained.
const AROUND_MAX: usize = 64;

/// Maximum number of items that are scanned to find the elements enclosing an offset.
const AHEAD_MAX: usize = 1024;

/// Maximum number of tags with an unclosed quote that are masked, each of which requires parsing again.
const UNFINISHED_MAX: usize = 4;

/// A page has little text if at most this many letters and digits are visible.
const LITTLE_LETTERS: usize = 40;

/// Longer attribute values are truncated.
const VALUE_BYTES_MAX: usize = 1024;

/// Names up to this length are stored inline, without interning.
const SHORT_BYTES: usize = 7;

/// The element name that a visible `<template>` has in the tree.
const SEEN_TEMPLATE: &str = "seen-template";

/// The rules for interpreting a page's tags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// The rules of a browser.
    Html,
    /// Like HTML, but the content of templates is visible.
    Component,
    /// Tags are taken literally: no name hides text, and elements may be self-closing.
    Xml,
}

/// The state that a segment of a page inherits from the preceding markup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Around {
    /// Element names, outermost first.
    open: Vec<Box<str>>,
    /// Whether decoration is read, because the page has little other text.
    reveals: bool,
}

/// A tag, comment or run of text.
#[derive(Debug, Clone)]
pub(super) struct Item {
    pub(super) kind: Kind,
    pub(super) range: Range,
    /// The columns and rows covered, if the item starts a table cell.
    pub(super) span: CellSpan,
    node: Node,
    /// Whether the item is inside a hidden formatting element.
    is_hidden: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Kind {
    Open(LocalName),
    Close(LocalName),
    Text,
    White,
    /// A comment, doctype or unterminated tag.
    Unseen,
}

/// The items of a page, with the tree that determines their visibility.
pub(crate) struct Outline<'a> {
    text: Cow<'a, str>,
    items: Vec<Item>,
    tree: Finished,
    dialect: Dialect,
    reveals: bool,
    /// The offset of a tag that is still unterminated at the end of the page.
    unfinished: Option<usize>,
    /// The cost of parsing, counted in tokens and tree insertions.
    pub(super) work: u64,
}

impl<'a> Outline<'a> {
    /// Parses a whole page, or a segment with the inherited context `around`. Only a whole page is checked for having
    /// little text.
    pub(crate) fn new(text: &'a str, dialect: Dialect, around: Option<&Around>) -> Self {
        let mut bytes = masked(text);
        let mut work = 0;
        let mut outline = Self::of(&bytes, dialect, around);
        for _ in 0..UNFINISHED_MAX {
            let Some(swallowed) = outline.unfinished.filter(|at| bytes[*at..].contains(&b'>')) else {
                break;
            };
            work += outline.work;
            mask::blank_tag(&mut bytes, swallowed);
            outline = Self::of(&bytes, dialect, around);
        }
        outline.work += work;
        outline.text = match bytes {
            Cow::Borrowed(_) => Cow::Borrowed(text),
            Cow::Owned(bytes) => Cow::Owned(String::from_utf8_lossy(&bytes).into_owned()),
        };
        outline.reveals = match around {
            Some(around) => around.reveals,
            None => outline.says_little(),
        };
        outline
    }

    fn of(bytes: &[u8], dialect: Dialect, around: Option<&Around>) -> Self {
        let mut feed = Feed::new(bytes, dialect);
        for name in around.iter().flat_map(|around| &around.open) {
            feed.process(tag(
                TagKind::StartTag,
                LocalName::from(&**name),
                Vec::new(),
                SelfClosing::No,
            ));
        }
        let emitter = Emit {
            inner: CallbackEmitter::new(&mut feed),
        };
        let Ok(()) = Tokenizer::new_with_emitter(bytes, emitter).try_for_each(|token| token.map(drop));
        feed.finish()
    }

    pub(super) fn items(&self) -> &[Item] {
        &self.items
    }

    pub(super) const fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// Returns the placement of an item. Items that are not in the tree are visible by default.
    pub(super) fn place(&self, item: &Item) -> Place {
        let place = self.tree.places.get(item.node as usize);
        let mut place = place.copied().unwrap_or_default();
        if item.is_hidden {
            place.shown = place.shown.max(Shown::IfAlone);
        }
        place
    }

    /// Whether text with this placement is read.
    pub(super) fn is_shown(&self, place: Place) -> bool {
        match place.shown {
            Shown::Always => true,
            Shown::IfAlone => self.reveals,
            Shown::Never => false,
        }
    }

    /// Returns the text after masking, which preserves its length.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    fn says_little(&self) -> bool {
        let mut seen = 0;
        let mut kept_back = 0;
        for item in self.items.iter().filter(|item| matches!(item.kind, Kind::Text)) {
            let letters = || {
                self.text[item.range.0..item.range.1]
                    .chars()
                    .filter(|letter| letter.is_alphanumeric())
                    .count()
            };
            match self.place(item).shown {
                Shown::Always => seen += letters(),
                Shown::IfAlone => kept_back += letters(),
                Shown::Never => {}
            }
        }
        seen <= LITTLE_LETTERS && kept_back > seen
    }

    /// Returns the context for a segment that starts at offset `at`.
    pub(crate) fn around(&self, at: usize) -> Around {
        let next = self.items.partition_point(|item| item.range.1 <= at);
        let mut ahead = self.items[next..].iter().take(AHEAD_MAX);
        let node = ahead.find_map(|item| (item.node != NOWHERE).then_some(item.node));
        let open = node.map_or_else(Vec::new, |node| self.tree.around(node, AROUND_MAX));
        Around {
            open: open
                .into_iter()
                .filter(|name| !matches!(&**name, "html" | "head" | "body"))
                .map(|name| match Element::of(&name) {
                    // The content was visible despite the element's name.
                    Element::Chrome | Element::LeftOut => "div".into(),
                    // A `<textarea>` would treat all markup as text until its end tag, which this segment may not
                    // contain.
                    Element::Lines => "pre".into(),
                    _ => (*name).into(),
                })
                .collect(),
            reveals: self.reveals,
        }
    }

    /// Calls `each` with every range of markup and the boundary that it forms. Markup is tags, comments, and invisible
    /// elements with all their content. The ranges are in order and do not overlap.
    pub(crate) fn for_each_markup(&self, each: &mut dyn FnMut(Range, Begins)) {
        let mut unseen: Option<Range> = None;
        for item in &self.items {
            let has_place = item.node != NOWHERE || matches!(item.kind, Kind::Text);
            let is_unseen = match item.kind {
                Kind::White => continue,
                _ if has_place => !self.is_shown(self.place(item)),
                // An end tag, comment or formatting tag after invisible content may belong to that content.
                _ => unseen.is_some(),
            };
            if is_unseen {
                unseen = Some(unseen.map_or(item.range, |open| (open.0, item.range.1)));
                continue;
            }
            if let Some(range) = unseen.take() {
                each(range, Begins::Nothing);
            }
            let begins = match &item.kind {
                Kind::Text => continue,
                Kind::Open(name) if element::is_row(name) => Begins::Row,
                Kind::Close(name) if element::ends_row(name) => Begins::AfterRow,
                Kind::Open(name) if Element::of(name).parts_passages() => Begins::Passage,
                _ => Begins::Nothing,
            };
            each(item.range, begins);
        }
        if let Some(range) = unseen {
            each(range, Begins::Nothing);
        }
    }
}

/// The structure that starts at a piece of markup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Begins {
    Passage,
    Row,
    AfterRow,
    Nothing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SelfClosing {
    Yes,
    No,
}

fn tag(kind: TagKind, name: LocalName, attrs: Vec<Attribute>, self_closing: SelfClosing) -> Tag {
    Tag {
        kind,
        name,
        self_closing: self_closing == SelfClosing::Yes,
        attrs,
        had_duplicate_attributes: false,
    }
}

/// Feeds tokens to the tree builder and records their offsets.
struct Feed<'a> {
    bytes: &'a [u8],
    builder: Option<TreeBuilder<Node, Tree>>,
    dialect: Dialect,
    items: Vec<Item>,
    texts: u32,
    finished_at: usize,
    started: Option<(Tag, usize)>,
    /// Whether the value of the most recent attribute is needed.
    wants_value: bool,
    next_state: Option<State>,
    /// Whether the tokenizer is in raw text, which has no markup until its own end tag.
    is_in_text: bool,
    /// Counts of the start tags that were dropped for nesting too deeply, by name.
    too_deep: HashMap<LocalName, u32>,
    /// The open formatting elements by name, each with its item index if it is hidden.
    inline: HashMap<LocalName, Vec<Option<usize>>>,
    /// Ranges of item indices inside hidden formatting elements.
    hidden: Vec<(usize, usize)>,
    menus: Vec<Node>,
    /// Whether each open `<template>` is visible.
    templates: Vec<bool>,
}

impl<'a> Feed<'a> {
    fn new(bytes: &'a [u8], dialect: Dialect) -> Self {
        let options = TreeBuilderOpts {
            scripting_enabled: false,
            iframe_srcdoc: true,
            ..TreeBuilderOpts::default()
        };
        Self {
            builder: Some(TreeBuilder::new(Tree::new(), options)),
            dialect,
            items: Vec::new(),
            texts: 0,
            bytes,
            finished_at: 0,
            started: None,
            wants_value: false,
            next_state: None,
            is_in_text: false,
            too_deep: HashMap::new(),
            inline: HashMap::new(),
            hidden: Vec::new(),
            menus: Vec::new(),
            templates: Vec::new(),
        }
    }

    /// Clamps a range from the tokenizer so that it follows the previous item and ends within the text.
    fn range(&self, start: usize, end: usize) -> Range {
        let start = start.clamp(self.finished_at, self.bytes.len());
        (start, end.clamp(start, self.bytes.len()))
    }

    fn note(&mut self, kind: Kind, range: Range, node: Node) {
        self.items.push(Item {
            kind,
            range,
            span: CellSpan::ONE,
            node,
            is_hidden: false,
        });
        self.finished_at = range.1;
    }

    fn text_until(&mut self, end: usize) {
        if end <= self.finished_at {
            return;
        }
        let range = (self.finished_at, end);
        if self.bytes[range.0..range.1].trim_ascii().is_empty() {
            self.token(Token::CharacterTokens(StrTendril::from(" ")));
            self.note(Kind::White, range, NOWHERE);
        } else {
            let number = format!("{};", self.texts);
            self.texts += 1;
            self.token(Token::CharacterTokens(StrTendril::from(number.as_str())));
            self.note(Kind::Text, range, NOWHERE);
        }
    }

    fn token(&mut self, token: Token) -> Option<Node> {
        if self.dialect == Dialect::Xml {
            return None;
        }
        let builder = self.builder.as_ref()?;
        let result = builder.process_token(token, 1);
        self.next_state = match result {
            TokenSinkResult::Plaintext => Some(State::PlainText),
            TokenSinkResult::RawData(RawKind::Rcdata) => Some(State::RcData),
            TokenSinkResult::RawData(RawKind::Rawtext) => Some(State::RawText),
            TokenSinkResult::RawData(RawKind::ScriptData | RawKind::ScriptDataEscaped(_)) => {
                Some(State::ScriptData)
            }
            _ => None,
        };
        builder.sink.take_made()
    }

    /// Returns whether the current element is in SVG or `MathML`, and its depth.
    fn innermost(&self) -> (bool, u32) {
        let Some(builder) = &self.builder else {
            return (false, 0);
        };
        // The builder does not expose its current element, but this call queries the tree for that element's name.
        let is_drawing = builder.adjusted_current_node_present_but_not_in_html_namespace();
        (is_drawing, builder.sink.depth_of_named())
    }

    /// Whether an element would nest too deeply. Raw text elements in HTML content are always accepted, because the
    /// tree builder determines where their text ends.
    fn is_too_deep(&self, name: &str) -> bool {
        let (is_drawing, depth) = self.innermost();
        depth >= DEPTH_MAX && (is_drawing || !holds_text_alone(name))
    }

    /// Passes a tag to the tree builder, unless it would nest too deeply.
    fn process(&mut self, tag: Tag) -> Node {
        let is_start = tag.kind == TagKind::StartTag;
        // In raw text the builder accepts only this end tag, so pass it on even if start tags of that name were
        // dropped.
        let ends_text = !is_start && std::mem::take(&mut self.is_in_text);
        if is_start && self.is_too_deep(&tag.name) {
            *self.too_deep.entry(tag.name).or_default() += 1;
            return NOWHERE;
        }
        if !is_start
            && !ends_text
            && let Some(count) = self.too_deep.get_mut(&tag.name).filter(|count| **count > 0)
        {
            *count -= 1;
            return NOWHERE;
        }
        let is_menu = tag.name == local_name!("nav");
        let made = self.token(Token::TagToken(tag));
        self.is_in_text = matches!(
            self.next_state,
            Some(State::RcData | State::RawText | State::ScriptData)
        );
        match made {
            Some(node) if is_menu && is_start => self.menus.push(node),
            _ if is_menu && !is_start => self.close_menu(),
            _ => {}
        }
        made.unwrap_or(NOWHERE)
    }

    /// Handles the start tag of a formatting element.
    fn open_inline(&mut self, started: Tag) {
        let is_hidden = self.dialect != Dialect::Xml && tree::is_hidden(&started.attrs);
        // Links are valid in SVG. Other formatting elements end an unclosed SVG element, as `<br>` does.
        if !matches!(&*started.name, "a" | "font") && self.innermost().0 {
            let line_break = local_name!("br");
            self.process(tag(TagKind::StartTag, line_break, Vec::new(), SelfClosing::No));
        }
        let begins = is_hidden.then_some(self.items.len());
        self.inline.entry(started.name).or_default().push(begins);
    }

    /// Handles the end tag of a formatting element. An unclosed one hides nothing.
    fn close_inline(&mut self, name: &LocalName) {
        let opened = self.inline.get_mut(name).and_then(Vec::pop);
        let hidden = opened.flatten().map(|begins| (begins, self.items.len()));
        self.hidden.extend(hidden);
    }

    /// Records that the innermost open `<nav>` has an end tag.
    fn close_menu(&mut self) {
        if let (Some(node), Some(builder)) = (self.menus.pop(), &self.builder) {
            builder.sink.set_closed(node);
        }
    }

    fn finish<'t>(&mut self) -> Outline<'t> {
        let unfinished = self.started.take().map(|(_, start)| start);
        let end = unfinished.unwrap_or(self.bytes.len()).max(self.finished_at);
        self.text_until(end);
        if unfinished.is_some() {
            let range = self.range(end, self.bytes.len());
            self.note(Kind::Unseen, range, NOWHERE);
        }
        let _ = self.token(Token::EOFToken);
        let tree = match self.builder.take() {
            Some(builder) => builder.sink,
            None => Tree::new(),
        };
        let work = self.items.len() as u64 + tree.moves();
        let tree = tree.finish(self.texts as usize);
        let mut items = std::mem::take(&mut self.items);
        let texts = items.iter_mut().filter(|item| matches!(item.kind, Kind::Text));
        for (item, node) in texts.zip(&tree.texts) {
            item.node = *node;
        }
        hide(&mut items, std::mem::take(&mut self.hidden));
        Outline {
            text: Cow::Borrowed(""),
            items,
            tree,
            dialect: self.dialect,
            reveals: false,
            unfinished,
            work,
        }
    }
}

impl Callback<(), usize> for &mut Feed<'_> {
    fn handle_event(&mut self, event: CallbackEvent<'_>, span: Span<usize>) -> Option<()> {
        match event {
            CallbackEvent::OpenStartTag { name } => {
                let started = tag(TagKind::StartTag, local(name), Vec::new(), SelfClosing::No);
                self.started = Some((started, span.start));
            }
            CallbackEvent::AttributeName { name } => {
                self.wants_value = matches!(
                    name,
                    b"hidden"
                        | b"style"
                        | b"encoding"
                        | b"type"
                        | b"shadowrootmode"
                        | b"colspan"
                        | b"rowspan"
                );
                if let Some((tag, _)) = self.started.as_mut().filter(|_| self.wants_value) {
                    tag.attrs.push(Attribute {
                        name: QualName::new(None, ns!(), LocalName::from(&*String::from_utf8_lossy(name))),
                        value: StrTendril::new(),
                    });
                }
            }
            CallbackEvent::AttributeValue { value } => {
                if let Some(attribute) = self.started.as_mut().and_then(|(tag, _)| tag.attrs.last_mut())
                    && self.wants_value
                {
                    let value = &value[..value.len().min(VALUE_BYTES_MAX)];
                    attribute.value = StrTendril::from(&*String::from_utf8_lossy(value));
                }
            }
            CallbackEvent::CloseStartTag { self_closing } => self.opened(span.end, self_closing),
            CallbackEvent::EndTag { name } => {
                let range = self.range(span.start, span.end);
                self.text_until(range.0);
                let mut name = local(name);
                if name == local_name!("template") && self.templates.pop() == Some(true) {
                    name = LocalName::from(SEEN_TEMPLATE);
                }
                if is_opened_again(&name) {
                    self.close_inline(&name);
                } else {
                    self.process(tag(TagKind::EndTag, name.clone(), Vec::new(), SelfClosing::No));
                }
                self.note(Kind::Close(name), range, NOWHERE);
            }
            CallbackEvent::Comment { .. } | CallbackEvent::Doctype { .. } => {
                let range = self.range(span.start, span.end);
                self.text_until(range.0);
                self.note(Kind::Unseen, range, NOWHERE);
            }
            _ => {}
        }
        None
    }
}

impl Feed<'_> {
    fn opened(&mut self, end: usize, self_closing: bool) {
        let Some((mut started, start)) = self.started.take() else {
            return;
        };
        let range = self.range(start, end);
        self.text_until(range.0);
        started.self_closing = self_closing;
        if started.name == local_name!("template") {
            let is_shadow = |attribute: &Attribute| &*attribute.name.local == "shadowrootmode";
            let is_seen = self.dialect == Dialect::Component || started.attrs.iter().any(is_shadow);
            if is_seen {
                started.name = LocalName::from(SEEN_TEMPLATE);
            }
            if !self_closing {
                self.templates.push(is_seen);
            }
        }
        let name = started.name.clone();
        let span = CellSpan {
            columns: count(&started.attrs, "colspan"),
            rows: count(&started.attrs, "rowspan"),
        };
        let node = if is_opened_again(&name) {
            self.open_inline(started);
            NOWHERE
        } else {
            self.process(started)
        };
        self.note(Kind::Open(name.clone()), range, node);
        if let Some(item) = self.items.last_mut() {
            item.span = span;
        }
        // Browsers ignore self-closing syntax on these elements, but authors expect it to work.
        if self_closing && matches!(Element::of(&name), Element::LeftOut | Element::Chrome) && &*name != "svg"
        {
            self.process(tag(TagKind::EndTag, name, Vec::new(), SelfClosing::No));
            self.next_state = None;
        }
    }
}

/// Parses a positive integer attribute, defaulting to 1.
fn count(attributes: &[Attribute], name: &str) -> u16 {
    let attribute = attributes.iter().find(|attribute| &*attribute.name.local == name);
    let value = attribute.and_then(|attribute| attribute.value.trim().parse().ok());
    value.unwrap_or(1).max(1)
}

/// Marks the items in these index ranges as hidden. The ranges may overlap.
fn hide(items: &mut [Item], mut stretches: Vec<(usize, usize)>) {
    stretches.sort_unstable();
    let mut done = 0;
    for (begin, end) in stretches {
        for item in items.get_mut(done.max(begin)..end).into_iter().flatten() {
            item.is_hidden = true;
        }
        done = done.max(end);
    }
}

/// Whether this is a formatting element, which a browser reopens in each following block until its end tag.
fn is_opened_again(name: &str) -> bool {
    matches!(
        name,
        "a" | "b"
            | "big"
            | "code"
            | "em"
            | "font"
            | "i"
            | "nobr"
            | "s"
            | "small"
            | "strike"
            | "strong"
            | "tt"
            | "u"
    )
}

fn holds_text_alone(name: &str) -> bool {
    matches!(
        name,
        "title" | "textarea" | "script" | "style" | "iframe" | "noembed" | "noframes" | "xmp"
    )
}

/// Returns the interned lowercase name of an element.
///
/// The interner stores long unknown names in linked lists, which a page with many distinct names would grow without
/// limit. Such names are replaced with a short hash, whose `-` prefix cannot start a real name.
fn local(name: &[u8]) -> LocalName {
    let name = String::from_utf8_lossy(name).to_ascii_lowercase();
    if name == "superscript" {
        return local_name!("sup");
    }
    if name.len() <= SHORT_BYTES {
        return LocalName::from(name);
    }
    LocalName::try_static(&name).unwrap_or_else(|| {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        LocalName::from(format!("-{:06x}", hasher.finish() & 0xff_ffff))
    })
}

/// A token emitter that lets the tree builder choose the tokenizer's state after each tag.
struct Emit<'a, 'b> {
    inner: CallbackEmitter<&'a mut Feed<'b>, (), usize>,
}

impl ForwardingEmitter for Emit<'_, '_> {
    type Token = ();

    fn inner(&mut self) -> &mut impl Emitter<Token = ()> {
        &mut self.inner
    }

    fn emit_current_tag(&mut self) -> Option<State> {
        // Use the tree builder's state instead of the tokenizer's guess.
        let _ = self.inner.emit_current_tag();
        self.inner.callback_mut().next_state.take()
    }
}

#[cfg(test)]
mod tests;
