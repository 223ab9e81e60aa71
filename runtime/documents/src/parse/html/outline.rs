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

use super::element::{self, CellSpan, ElementKind};
use super::mask::{self, mask_unclosed};
use super::tree::{self, DomNodeId, DomSink, DomTree, NO_NODE, TextPlacement, TextVisibility};
use crate::render::TextRange;

/// Maximum nesting depth. Browsers have such a limit too.
const DEPTH_MAX: u32 = 400;

/// Maximum number of open elements that a segment inherits. The innermost ones are retained.
const INHERITED_ELEMENTS_MAX: usize = 64;

/// Maximum number of items that are scanned to find the elements enclosing an offset.
const LOOKAHEAD_MAX: usize = 1024;

/// Maximum number of tags that are masked because of an unclosed quote. The page is parsed again for each one.
const UNFINISHED_MAX: usize = 4;

/// A page has little text if at most this many letters and digits are visible.
const LITTLE_TEXT_CHARS: usize = 40;

/// Longer attribute values are truncated.
const VALUE_BYTES_MAX: usize = 1024;

/// Names up to this length are stored inline, without interning.
const INLINE_NAME_BYTES: usize = 7;

/// The element name that a visible `<template>` has in the tree.
const VISIBLE_TEMPLATE: &str = "seen-template";

/// The rules for interpreting a page's tags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MarkupDialect {
    /// The rules of a browser.
    Html,
    /// Like HTML, but the content of templates is visible.
    Component,
    /// Tags are taken literally: no name hides text, and elements may be self-closing.
    Xml,
}

/// The state that a segment of a page inherits from the preceding markup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MarkupContext {
    /// Element names, outermost first.
    open_elements: Vec<Box<str>>,
    /// Whether decoration is read, because the page has little other text.
    shows_decoration: bool,
}

/// A tag, comment or run of text.
#[derive(Debug, Clone)]
pub(super) struct MarkupItem {
    pub(super) kind: MarkupItemKind,
    pub(super) range: TextRange,
    /// The columns and rows covered, if the item starts a table cell.
    pub(super) span: CellSpan,
    node: DomNodeId,
    /// Whether the item is inside a hidden formatting element.
    is_hidden: bool,
}

#[derive(Debug, Clone)]
pub(super) enum MarkupItemKind {
    Open(LocalName),
    Close(LocalName),
    Text,
    Whitespace,
    /// A comment, doctype or unterminated tag.
    Ignored,
}

/// The items of a page, with the tree that determines their visibility.
pub(crate) struct MarkupOutline<'a> {
    text: Cow<'a, str>,
    items: Vec<MarkupItem>,
    tree: DomTree,
    dialect: MarkupDialect,
    shows_decoration: bool,
    /// The offset of a tag that is still unterminated at the end of the page.
    unterminated_tag: Option<usize>,
    /// The cost of parsing, counted in tokens and tree insertions.
    pub(super) work: u64,
}

impl<'a> MarkupOutline<'a> {
    /// Parses a whole page, or a segment with the inherited context `around`. Only a whole page is checked for having
    /// little text.
    pub(crate) fn new(text: &'a str, dialect: MarkupDialect, around: Option<&MarkupContext>) -> Self {
        let mut bytes = mask_unclosed(text);
        let mut work = 0;
        let mut outline = Self::build(&bytes, dialect, around);
        for _ in 0..UNFINISHED_MAX {
            let Some(swallowed) = outline.unterminated_tag.filter(|at| bytes[*at..].contains(&b'>')) else {
                break;
            };
            work += outline.work;
            mask::blank_tag(&mut bytes, swallowed);
            outline = Self::build(&bytes, dialect, around);
        }
        outline.work += work;
        outline.text = match bytes {
            Cow::Borrowed(_) => Cow::Borrowed(text),
            Cow::Owned(bytes) => Cow::Owned(String::from_utf8_lossy(&bytes).into_owned()),
        };
        outline.shows_decoration = match around {
            Some(around) => around.shows_decoration,
            None => outline.has_little_text(),
        };
        outline
    }

    fn build(bytes: &[u8], dialect: MarkupDialect, around: Option<&MarkupContext>) -> Self {
        let mut feed = OutlineBuilder::new(bytes, dialect);
        for name in around.iter().flat_map(|around| &around.open_elements) {
            feed.process_tag(tag(
                TagKind::StartTag,
                LocalName::from(&**name),
                Vec::new(),
                SelfClosing::No,
            ));
        }
        let emitter = TreeDrivenEmitter {
            inner: CallbackEmitter::new(&mut feed),
        };
        let Ok(()) = Tokenizer::new_with_emitter(bytes, emitter).try_for_each(|token| token.map(drop));
        feed.finish()
    }

    pub(super) fn items(&self) -> &[MarkupItem] {
        &self.items
    }

    pub(super) const fn dialect(&self) -> MarkupDialect {
        self.dialect
    }

    /// Returns the properties that an item inherits from its ancestors. Items outside the tree are visible by default.
    pub(super) fn placement(&self, item: &MarkupItem) -> TextPlacement {
        let place = self.tree.placements.get(item.node as usize);
        let mut place = place.copied().unwrap_or_default();
        if item.is_hidden {
            place.visibility = place.visibility.max(TextVisibility::IfAlone);
        }
        place
    }

    /// Whether text with this placement is read.
    pub(super) fn is_shown(&self, placement: TextPlacement) -> bool {
        match placement.visibility {
            TextVisibility::Always => true,
            TextVisibility::IfAlone => self.shows_decoration,
            TextVisibility::Never => false,
        }
    }

    /// Returns the text after masking, which preserves its length.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    fn has_little_text(&self) -> bool {
        let mut seen = 0;
        let mut kept_back = 0;
        for item in self
            .items
            .iter()
            .filter(|item| matches!(item.kind, MarkupItemKind::Text))
        {
            let letters = || {
                self.text[item.range.0..item.range.1]
                    .chars()
                    .filter(|letter| letter.is_alphanumeric())
                    .count()
            };
            match self.placement(item).visibility {
                TextVisibility::Always => seen += letters(),
                TextVisibility::IfAlone => kept_back += letters(),
                TextVisibility::Never => {}
            }
        }
        seen <= LITTLE_TEXT_CHARS && kept_back > seen
    }

    /// Returns the context for a segment that starts at offset `at`.
    pub(crate) fn context_at(&self, at: usize) -> MarkupContext {
        let next = self.items.partition_point(|item| item.range.1 <= at);
        let mut ahead = self.items[next..].iter().take(LOOKAHEAD_MAX);
        let node = ahead.find_map(|item| (item.node != NO_NODE).then_some(item.node));
        let open = node.map_or_else(Vec::new, |node| {
            self.tree.ancestor_names(node, INHERITED_ELEMENTS_MAX)
        });
        MarkupContext {
            open_elements: open
                .into_iter()
                .filter(|name| !matches!(&**name, "html" | "head" | "body"))
                .map(|name| match ElementKind::from_name(&name) {
                    // Use a neutral name, because the content was visible although this element normally
                    // hides it.
                    ElementKind::Chrome | ElementKind::Omitted => "div".into(),
                    // A `<textarea>` would treat all markup as text until its end tag, which this segment may not
                    // contain.
                    ElementKind::Preformatted => "pre".into(),
                    _ => (*name).into(),
                })
                .collect(),
            shows_decoration: self.shows_decoration,
        }
    }

    /// Calls `each` with every range of markup and the boundary that it forms. Markup means tags, comments,
    /// and invisible elements with all their content. The ranges are in order and do not overlap.
    pub(crate) fn for_each_markup(&self, each: &mut dyn FnMut(TextRange, MarkupBoundary)) {
        let mut unseen: Option<TextRange> = None;
        for item in &self.items {
            let has_place = item.node != NO_NODE || matches!(item.kind, MarkupItemKind::Text);
            let is_unseen = match item.kind {
                MarkupItemKind::Whitespace => continue,
                _ if has_place => !self.is_shown(self.placement(item)),
                // An end tag, comment or formatting tag after invisible content may belong to that content.
                _ => unseen.is_some(),
            };
            if is_unseen {
                unseen = Some(unseen.map_or(item.range, |open| (open.0, item.range.1)));
                continue;
            }
            if let Some(range) = unseen.take() {
                each(range, MarkupBoundary::Nothing);
            }
            let begins = match &item.kind {
                MarkupItemKind::Text => continue,
                MarkupItemKind::Open(name) if element::is_row(name) => MarkupBoundary::Row,
                MarkupItemKind::Close(name) if element::ends_row(name) => MarkupBoundary::AfterRow,
                MarkupItemKind::Open(name) if ElementKind::from_name(name).separates_passages() => {
                    MarkupBoundary::Passage
                }
                _ => MarkupBoundary::Nothing,
            };
            each(item.range, begins);
        }
        if let Some(range) = unseen {
            each(range, MarkupBoundary::Nothing);
        }
    }
}

/// The kind of boundary that a piece of markup forms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MarkupBoundary {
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
struct OutlineBuilder<'a> {
    bytes: &'a [u8],
    builder: Option<TreeBuilder<DomNodeId, DomSink>>,
    dialect: MarkupDialect,
    items: Vec<MarkupItem>,
    text_count: u32,
    last_item_end: usize,
    pending_tag: Option<(Tag, usize)>,
    /// Whether the value of the most recent attribute is needed.
    wants_value: bool,
    next_state: Option<State>,
    /// Whether the tokenizer is in raw text, which has no markup until its own end tag.
    is_in_raw_text: bool,
    /// Counts of the start tags that were dropped for nesting too deeply, by name.
    too_deep: HashMap<LocalName, u32>,
    /// The open formatting elements by name, each with its item index if it is hidden.
    open_formatting: HashMap<LocalName, Vec<Option<usize>>>,
    /// Ranges of item indices inside hidden formatting elements.
    hidden: Vec<(usize, usize)>,
    open_menus: Vec<DomNodeId>,
    /// Whether each open `<template>` is visible.
    templates: Vec<bool>,
}

impl<'a> OutlineBuilder<'a> {
    fn new(bytes: &'a [u8], dialect: MarkupDialect) -> Self {
        let options = TreeBuilderOpts {
            scripting_enabled: false,
            iframe_srcdoc: true,
            ..TreeBuilderOpts::default()
        };
        Self {
            builder: Some(TreeBuilder::new(DomSink::new(), options)),
            dialect,
            items: Vec::new(),
            text_count: 0,
            bytes,
            last_item_end: 0,
            pending_tag: None,
            wants_value: false,
            next_state: None,
            is_in_raw_text: false,
            too_deep: HashMap::new(),
            open_formatting: HashMap::new(),
            hidden: Vec::new(),
            open_menus: Vec::new(),
            templates: Vec::new(),
        }
    }

    /// Clamps a range from the tokenizer so that it follows the previous item and ends within the text.
    fn clamp_range(&self, start: usize, end: usize) -> TextRange {
        let start = start.clamp(self.last_item_end, self.bytes.len());
        (start, end.clamp(start, self.bytes.len()))
    }

    fn push_item(&mut self, kind: MarkupItemKind, range: TextRange, node: DomNodeId) {
        self.items.push(MarkupItem {
            kind,
            range,
            span: CellSpan::ONE,
            node,
            is_hidden: false,
        });
        self.last_item_end = range.1;
    }

    fn push_text_until(&mut self, end: usize) {
        if end <= self.last_item_end {
            return;
        }
        let range = (self.last_item_end, end);
        if self.bytes[range.0..range.1].trim_ascii().is_empty() {
            self.process_token(Token::CharacterTokens(StrTendril::from(" ")));
            self.push_item(MarkupItemKind::Whitespace, range, NO_NODE);
        } else {
            let number = format!("{};", self.text_count);
            self.text_count += 1;
            self.process_token(Token::CharacterTokens(StrTendril::from(number.as_str())));
            self.push_item(MarkupItemKind::Text, range, NO_NODE);
        }
    }

    fn process_token(&mut self, token: Token) -> Option<DomNodeId> {
        if self.dialect == MarkupDialect::Xml {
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
        builder.sink.take_last_created()
    }

    /// Returns whether the current element is in SVG or `MathML`, and its depth.
    fn innermost_element(&self) -> (bool, u32) {
        let Some(builder) = &self.builder else {
            return (false, 0);
        };
        // The builder does not expose its current element, but this call makes it query the sink for that
        // element's name, which the sink records.
        let is_drawing = builder.adjusted_current_node_present_but_not_in_html_namespace();
        (is_drawing, builder.sink.last_queried_depth())
    }

    /// Whether an element would nest too deeply. Raw text elements in HTML content are always accepted, because the
    /// tree builder determines where their text ends.
    fn is_too_deep(&self, name: &str) -> bool {
        let (is_drawing, depth) = self.innermost_element();
        depth >= DEPTH_MAX && (is_drawing || !is_raw_text_element(name))
    }

    /// Passes a tag to the tree builder, unless it would nest too deeply.
    fn process_tag(&mut self, tag: Tag) -> DomNodeId {
        let is_start = tag.kind == TagKind::StartTag;
        // In raw text the builder accepts only this end tag, so pass it on even if start tags of that name were
        // dropped.
        let ends_text = !is_start && std::mem::take(&mut self.is_in_raw_text);
        if is_start && self.is_too_deep(&tag.name) {
            *self.too_deep.entry(tag.name).or_default() += 1;
            return NO_NODE;
        }
        if !is_start
            && !ends_text
            && let Some(count) = self.too_deep.get_mut(&tag.name).filter(|count| **count > 0)
        {
            *count -= 1;
            return NO_NODE;
        }
        let is_menu = tag.name == local_name!("nav");
        let made = self.process_token(Token::TagToken(tag));
        self.is_in_raw_text = matches!(
            self.next_state,
            Some(State::RcData | State::RawText | State::ScriptData)
        );
        match made {
            Some(node) if is_menu && is_start => self.open_menus.push(node),
            _ if is_menu && !is_start => self.close_menu(),
            _ => {}
        }
        made.unwrap_or(NO_NODE)
    }

    /// Handles the start tag of a formatting element.
    fn open_inline(&mut self, started: Tag) {
        let is_hidden = self.dialect != MarkupDialect::Xml && tree::is_hidden(&started.attrs);
        // Links are valid in SVG. Other formatting elements end an unclosed SVG element, as `<br>` does.
        if !matches!(&*started.name, "a" | "font") && self.innermost_element().0 {
            let line_break = local_name!("br");
            self.process_tag(tag(TagKind::StartTag, line_break, Vec::new(), SelfClosing::No));
        }
        let begins = is_hidden.then_some(self.items.len());
        self.open_formatting.entry(started.name).or_default().push(begins);
    }

    /// Handles the end tag of a formatting element. An unclosed one hides nothing.
    fn close_inline(&mut self, name: &LocalName) {
        let opened = self.open_formatting.get_mut(name).and_then(Vec::pop);
        let hidden = opened.flatten().map(|begins| (begins, self.items.len()));
        self.hidden.extend(hidden);
    }

    /// Records that the innermost open `<nav>` has an end tag.
    fn close_menu(&mut self) {
        if let (Some(node), Some(builder)) = (self.open_menus.pop(), &self.builder) {
            builder.sink.set_closed(node);
        }
    }

    fn finish<'t>(&mut self) -> MarkupOutline<'t> {
        let unterminated_tag = self.pending_tag.take().map(|(_, start)| start);
        let end = unterminated_tag
            .unwrap_or(self.bytes.len())
            .max(self.last_item_end);
        self.push_text_until(end);
        if unterminated_tag.is_some() {
            let range = self.clamp_range(end, self.bytes.len());
            self.push_item(MarkupItemKind::Ignored, range, NO_NODE);
        }
        let _ = self.process_token(Token::EOFToken);
        let tree = match self.builder.take() {
            Some(builder) => builder.sink,
            None => DomSink::new(),
        };
        let work = self.items.len() as u64 + tree.insertions();
        let tree = tree.finish(self.text_count as usize);
        let mut items = std::mem::take(&mut self.items);
        let texts = items
            .iter_mut()
            .filter(|item| matches!(item.kind, MarkupItemKind::Text));
        for (item, node) in texts.zip(&tree.text_nodes) {
            item.node = *node;
        }
        hide_items(&mut items, std::mem::take(&mut self.hidden));
        MarkupOutline {
            text: Cow::Borrowed(""),
            items,
            tree,
            dialect: self.dialect,
            shows_decoration: false,
            unterminated_tag,
            work,
        }
    }
}

impl Callback<(), usize> for &mut OutlineBuilder<'_> {
    fn handle_event(&mut self, event: CallbackEvent<'_>, span: Span<usize>) -> Option<()> {
        match event {
            CallbackEvent::OpenStartTag { name } => {
                let started = tag(TagKind::StartTag, intern_name(name), Vec::new(), SelfClosing::No);
                self.pending_tag = Some((started, span.start));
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
                if let Some((tag, _)) = self.pending_tag.as_mut().filter(|_| self.wants_value) {
                    tag.attrs.push(Attribute {
                        name: QualName::new(None, ns!(), LocalName::from(&*String::from_utf8_lossy(name))),
                        value: StrTendril::new(),
                    });
                }
            }
            CallbackEvent::AttributeValue { value } => {
                if let Some(attribute) = self
                    .pending_tag
                    .as_mut()
                    .and_then(|(tag, _)| tag.attrs.last_mut())
                    && self.wants_value
                {
                    let value = &value[..value.len().min(VALUE_BYTES_MAX)];
                    attribute.value = StrTendril::from(&*String::from_utf8_lossy(value));
                }
            }
            CallbackEvent::CloseStartTag { self_closing } => self.finish_start_tag(span.end, self_closing),
            CallbackEvent::EndTag { name } => {
                let range = self.clamp_range(span.start, span.end);
                self.push_text_until(range.0);
                let mut name = intern_name(name);
                if name == local_name!("template") && self.templates.pop() == Some(true) {
                    name = LocalName::from(VISIBLE_TEMPLATE);
                }
                if is_formatting_element(&name) {
                    self.close_inline(&name);
                } else {
                    self.process_tag(tag(TagKind::EndTag, name.clone(), Vec::new(), SelfClosing::No));
                }
                self.push_item(MarkupItemKind::Close(name), range, NO_NODE);
            }
            CallbackEvent::Comment { .. } | CallbackEvent::Doctype { .. } => {
                let range = self.clamp_range(span.start, span.end);
                self.push_text_until(range.0);
                self.push_item(MarkupItemKind::Ignored, range, NO_NODE);
            }
            _ => {}
        }
        None
    }
}

impl OutlineBuilder<'_> {
    fn finish_start_tag(&mut self, end: usize, self_closing: bool) {
        let Some((mut started, start)) = self.pending_tag.take() else {
            return;
        };
        let range = self.clamp_range(start, end);
        self.push_text_until(range.0);
        started.self_closing = self_closing;
        if started.name == local_name!("template") {
            let is_shadow = |attribute: &Attribute| &*attribute.name.local == "shadowrootmode";
            let is_seen = self.dialect == MarkupDialect::Component || started.attrs.iter().any(is_shadow);
            if is_seen {
                started.name = LocalName::from(VISIBLE_TEMPLATE);
            }
            if !self_closing {
                self.templates.push(is_seen);
            }
        }
        let name = started.name.clone();
        let span = CellSpan {
            columns: span_attribute(&started.attrs, "colspan"),
            rows: span_attribute(&started.attrs, "rowspan"),
        };
        let node = if is_formatting_element(&name) {
            self.open_inline(started);
            NO_NODE
        } else {
            self.process_tag(started)
        };
        self.push_item(MarkupItemKind::Open(name.clone()), range, node);
        if let Some(item) = self.items.last_mut() {
            item.span = span;
        }
        // Browsers ignore self-closing syntax on these elements, but authors expect it to work.
        if self_closing
            && matches!(
                ElementKind::from_name(&name),
                ElementKind::Omitted | ElementKind::Chrome
            )
            && &*name != "svg"
        {
            self.process_tag(tag(TagKind::EndTag, name, Vec::new(), SelfClosing::No));
            self.next_state = None;
        }
    }
}

/// Parses a positive integer attribute, defaulting to 1.
fn span_attribute(attributes: &[Attribute], name: &str) -> u16 {
    let attribute = attributes.iter().find(|attribute| &*attribute.name.local == name);
    let value = attribute.and_then(|attribute| attribute.value.trim().parse().ok());
    value.unwrap_or(1).max(1)
}

/// Marks the items in these index ranges as hidden. The ranges may overlap.
fn hide_items(items: &mut [MarkupItem], mut stretches: Vec<(usize, usize)>) {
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
fn is_formatting_element(name: &str) -> bool {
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

fn is_raw_text_element(name: &str) -> bool {
    matches!(
        name,
        "title" | "textarea" | "script" | "style" | "iframe" | "noembed" | "noframes" | "xmp"
    )
}

/// Returns the interned lowercase name of an element.
///
/// The interner stores long unknown names in linked lists, which a page with many distinct names would grow without
/// limit. Such names are replaced with a short hash, whose `-` prefix cannot start a real name.
fn intern_name(name: &[u8]) -> LocalName {
    let name = String::from_utf8_lossy(name).to_ascii_lowercase();
    if name == "superscript" {
        return local_name!("sup");
    }
    if name.len() <= INLINE_NAME_BYTES {
        return LocalName::from(name);
    }
    LocalName::try_static(&name).unwrap_or_else(|| {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        LocalName::from(format!("-{:06x}", hasher.finish() & 0xff_ffff))
    })
}

/// A token emitter that lets the tree builder choose the tokenizer's state after each tag.
struct TreeDrivenEmitter<'a, 'b> {
    inner: CallbackEmitter<&'a mut OutlineBuilder<'b>, (), usize>,
}

impl ForwardingEmitter for TreeDrivenEmitter<'_, '_> {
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
