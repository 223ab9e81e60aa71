//! The outline of a page: its markup and pieces of text in the order of the file, each with its place in the tree.
//!
//! Tokens tell where things stand, the tree tells what they mean. A tag that would nest deeper than browsers nest is
//! left out together with its end tag, so that no page makes the tree walk long ways. Bold words, links and their kin say
//! nothing of where a text stands: they are no part of the tree, which would open them again in every paragraph behind.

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

/// Elements nest no deeper; it is where browsers stop too.
const DEPTH_MAX: u32 = 400;

/// Most of what stands before a page in its context: the innermost elements that are open.
const AROUND_MAX: usize = 64;

/// Pieces of markup that are passed over, at most, to find out what stands around a place.
const AHEAD_MAX: usize = 1024;

/// Tags whose quotation marks are never closed, and which are read over.
const UNFINISHED_MAX: usize = 4;

/// A page says little where this many letters or fewer are seen of it.
const LITTLE_LETTERS: usize = 40;

/// Longest value of an attribute that is looked at, in bytes.
const VALUE_BYTES_MAX: usize = 1024;

/// Names of this length and less take no room of their own.
const SHORT_BYTES: usize = 7;

/// The name under which the tree knows a template that is seen.
const SEEN_TEMPLATE: &str = "seen-template";

/// How a page's tags are understood.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// As a browser does.
    Html,
    /// As a browser does once a program has filled in the templates, which are what people see.
    Component,
    /// As they stand: names mean nothing that hides text, and an element may close itself.
    Xml,
}

/// What a page inherits from the one before it, of which it is the next part.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Around {
    /// Names of the elements that are open, from the outside in.
    open: Vec<Box<str>>,
    /// Whether what is mostly left out is read, because there is little else.
    reveals: bool,
}

/// A piece of markup or text.
#[derive(Debug, Clone)]
pub(super) struct Item {
    pub(super) kind: Kind,
    pub(super) range: Range,
    /// The columns and rows that it covers, if it starts a table cell.
    pub(super) span: CellSpan,
    node: Node,
    /// Whether a bold word, a link or their kin stands around it that is not to be seen.
    is_hidden: bool,
}

/// What a piece is.
#[derive(Debug, Clone)]
pub(super) enum Kind {
    Open(LocalName),
    Close(LocalName),
    Text,
    /// White space between pieces of markup.
    White,
    /// A comment or a declaration.
    Unseen,
}

/// The whole of it.
pub(crate) struct Outline<'a> {
    text: Cow<'a, str>,
    items: Vec<Item>,
    tree: Finished,
    dialect: Dialect,
    reveals: bool,
    /// Where a tag begins that does not end before the page does.
    unfinished: Option<usize>,
    /// Tokens and moves in the tree.
    pub(super) work: u64,
}

impl<'a> Outline<'a> {
    /// Reads a page, or a part of one that stands in `around`. Only a whole page is asked whether it says little.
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

    /// Where a piece of text stands; what no tree took is shown.
    pub(super) fn place(&self, item: &Item) -> Place {
        let place = self.tree.places.get(item.node as usize);
        let mut place = place.copied().unwrap_or_default();
        if item.is_hidden {
            place.shown = place.shown.max(Shown::IfAlone);
        }
        place
    }

    /// Whether a reader sees what is at this place.
    pub(super) fn is_shown(&self, place: Place) -> bool {
        match place.shown {
            Shown::Always => true,
            Shown::IfAlone => self.reveals,
            Shown::Never => false,
        }
    }

    /// The text as it was looked at: with what would hide its end turned into spaces, and of the same length.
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

    /// What a part of the page inherits that begins at this place.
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
                    // It was seen although its name says otherwise.
                    Element::Chrome | Element::LeftOut => "div".into(),
                    // In a text field there is no markup until its end tag, which this part may not have.
                    Element::Lines => "pre".into(),
                    _ => (*name).into(),
                })
                .collect(),
            reveals: self.reveals,
        }
    }

    /// Calls `each` for every stretch of markup with whether a passage begins there: tags, comments, and elements that
    /// are not seen with all that they hold. The stretches come in order and do not overlap.
    pub(crate) fn for_each_markup(&self, each: &mut dyn FnMut(Range, Begins)) {
        let mut unseen: Option<Range> = None;
        for item in &self.items {
            let has_place = item.node != NOWHERE || matches!(item.kind, Kind::Text);
            let is_unseen = match item.kind {
                Kind::White => continue,
                _ if has_place => !self.is_shown(self.place(item)),
                // An end tag, a comment or a bold word behind what is not seen may belong to it.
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

/// Whether a passage begins with a piece of markup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Begins {
    Passage,
    /// A table row.
    Row,
    /// Whatever follows a table row.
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

/// Hands tokens on to the tree and notes where they stand.
struct Feed<'a> {
    bytes: &'a [u8],
    builder: Option<TreeBuilder<Node, Tree>>,
    dialect: Dialect,
    items: Vec<Item>,
    texts: u32,
    finished_at: usize,
    started: Option<(Tag, usize)>,
    /// Whether the value of the attribute that was named last is asked for.
    wants_value: bool,
    next_state: Option<State>,
    /// Whether a text is read in which there is no markup until its own end tag.
    is_in_text: bool,
    /// Start tags that were left out because they would nest too deep, by name.
    too_deep: HashMap<LocalName, u32>,
    /// Bold words, links and their kin that are open, by name: with the number of its piece where one is not to be seen.
    inline: HashMap<LocalName, Vec<Option<usize>>>,
    /// The pieces from and up to which such an element hides them.
    hidden: Vec<(usize, usize)>,
    /// Menus that are open.
    menus: Vec<Node>,
    /// Whether each open template is seen.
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

    /// A range that begins after the last one and ends inside the text, whatever the tokenizer says.
    fn range(&self, start: usize, end: usize) -> Range {
        let start = start.clamp(self.finished_at, self.bytes.len());
        (start, end.clamp(start, self.bytes.len()))
    }

    /// Notes the text before a piece of markup, and the markup.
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

    /// Whether a drawing or a formula is open, and how deep the innermost element stands.
    fn innermost(&self) -> (bool, u32) {
        let Some(builder) = &self.builder else {
            return (false, 0);
        };
        // The builder shows that element to no caller, but asks the tree for its name here.
        let is_drawing = builder.adjusted_current_node_present_but_not_in_html_namespace();
        (is_drawing, builder.sink.depth_of_named())
    }

    /// Whether an element would nest too deep. One that holds nothing but text is always let in, because the tree says
    /// where that ends.
    fn is_too_deep(&self, name: &str) -> bool {
        let (is_drawing, depth) = self.innermost();
        depth >= DEPTH_MAX && (is_drawing || !holds_text_alone(name))
    }

    /// Gives a tag to the tree, unless it would nest too deep.
    fn process(&mut self, tag: Tag) -> Node {
        let is_start = tag.kind == TagKind::StartTag;
        // The tree takes nothing but this end tag, whatever was left out before under its name.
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

    /// Takes the start tag of a bold word, a link or their kin.
    fn open_inline(&mut self, started: Tag) {
        let is_hidden = self.dialect != Dialect::Xml && tree::is_hidden(&started.attrs);
        // There are links in drawings. Other such elements end a drawing that was never closed, as a line break does.
        if !matches!(&*started.name, "a" | "font") && self.innermost().0 {
            let line_break = local_name!("br");
            self.process(tag(TagKind::StartTag, line_break, Vec::new(), SelfClosing::No));
        }
        let begins = is_hidden.then_some(self.items.len());
        self.inline.entry(started.name).or_default().push(begins);
    }

    /// Takes the end tag of one. What is never closed hides nothing.
    fn close_inline(&mut self, name: &LocalName) {
        let opened = self.inline.get_mut(name).and_then(Vec::pop);
        let hidden = opened.flatten().map(|begins| (begins, self.items.len()));
        self.hidden.extend(hidden);
    }

    /// Remembers that a menu has got an end tag.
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
        // Browsers do not know elements that close themselves; people who write them do.
        if self_closing && matches!(Element::of(&name), Element::LeftOut | Element::Chrome) && &*name != "svg"
        {
            self.process(tag(TagKind::EndTag, name, Vec::new(), SelfClosing::No));
            self.next_state = None;
        }
    }
}

/// Returns the value of an attribute that counts from 1.
fn count(attributes: &[Attribute], name: &str) -> u16 {
    let attribute = attributes.iter().find(|attribute| &*attribute.name.local == name);
    let value = attribute.and_then(|attribute| attribute.value.trim().parse().ok());
    value.unwrap_or(1).max(1)
}

/// Marks the pieces in these stretches, which may overlap.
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

/// Whether a browser opens such an element again in each block behind the one that it was opened in, until its end tag.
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

/// Whether an element holds text without markup.
fn holds_text_alone(name: &str) -> bool {
    matches!(
        name,
        "title" | "textarea" | "script" | "style" | "iframe" | "noembed" | "noframes" | "xmp"
    )
}

/// The name of an element in lower case.
///
/// The library keeps long names that HTML does not know in lists, which a page of ever new names would make longer and
/// longer. So these are told apart by a short form, which begins as no name does.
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

/// The emitter of tokens; the tree says how the tokenizer goes on behind a tag.
struct Emit<'a, 'b> {
    inner: CallbackEmitter<&'a mut Feed<'b>, (), usize>,
}

impl ForwardingEmitter for Emit<'_, '_> {
    type Token = ();

    fn inner(&mut self) -> &mut impl Emitter<Token = ()> {
        &mut self.inner
    }

    fn emit_current_tag(&mut self) -> Option<State> {
        // The tree says it, not the guess of the tokenizer.
        let _ = self.inner.emit_current_tag();
        self.inner.callback_mut().next_state.take()
    }
}

#[cfg(test)]
mod tests;
