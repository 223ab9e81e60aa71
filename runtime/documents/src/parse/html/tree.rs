//! A minimal DOM that determines which element contains each text run, following browser rules.
//!
//! The tree holds no text. Each run is represented by its index, which maps back to its range in the file. A node
//! stores only its parent and the properties that follow from its ancestors. Children are in file order, which is the
//! order in which they were written.
//!
//! Some of the tree builder's rules cost time proportional to the page's length for each tag. The builder never
//! receives the input that triggers them: unlimited nesting, and formatting elements that it would reopen in every
//! block.

use std::borrow::Cow;
use std::cell::{Cell, Ref, RefCell};

use html5ever::interface::{Attribute, ElementFlags, NodeOrText, QuirksMode, TreeSink};
use html5ever::tendril::StrTendril;
use html5ever::{LocalName, QualName, local_name, ns};

use super::element::Element;

/// The index of a node.
pub(super) type Node = u32;

/// The root node.
pub(super) const DOCUMENT: Node = 0;

pub(super) const NOWHERE: Node = u32::MAX;

struct Entry {
    parent: Node,
    depth: u32,
    name: QualName,
    /// Whether the element's attributes hide it.
    is_hidden: bool,
    /// Whether the element has its own end tag.
    is_closed: bool,
    /// The index of the text run, for a text node.
    text: Option<u32>,
}

/// The properties that text inherits from its ancestors in the tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Place {
    /// The nearest enclosing element that separates passages.
    pub(super) block: Node,
    pub(super) shown: Shown,
    /// The visibility that would apply without an enclosing ruby annotation.
    around: Shown,
    pub(super) keeps_lines: bool,
    /// The level of the enclosing heading.
    pub(super) heading: Option<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum Shown {
    #[default]
    Always,
    /// Visible only if the page has little other text.
    IfAlone,
    Never,
}

/// The tree under construction, as a sink for the tree builder.
pub(super) struct Tree {
    nodes: RefCell<Vec<Entry>>,
    made: Cell<Node>,
    /// The element whose name the builder queried last.
    named: Cell<Node>,
    /// The number of insertions, as a measure of cost.
    moves: Cell<u64>,
}

impl Tree {
    pub(super) fn new() -> Self {
        let tree = Self {
            nodes: RefCell::new(Vec::new()),
            made: Cell::new(NOWHERE),
            named: Cell::new(NOWHERE),
            moves: Cell::new(0),
        };
        tree.add(QualName::new(None, ns!(), local_name!("")));
        tree
    }

    fn add(&self, name: QualName) -> Node {
        let mut nodes = self.nodes.borrow_mut();
        let number = Node::try_from(nodes.len()).unwrap_or(NOWHERE);
        nodes.push(Entry {
            parent: NOWHERE,
            depth: 0,
            name,
            is_hidden: false,
            is_closed: false,
            text: None,
        });
        number
    }

    /// Returns the last element that was created since the previous call.
    pub(super) fn take_made(&self) -> Option<Node> {
        Some(self.made.replace(NOWHERE)).filter(|node| *node != NOWHERE)
    }

    /// Records that an element has an end tag.
    pub(super) fn set_closed(&self, node: Node) {
        self.nodes.borrow_mut()[node as usize].is_closed = true;
    }

    /// Returns the depth of the element whose name the builder queried last.
    pub(super) fn depth_of_named(&self) -> u32 {
        let nodes = self.nodes.borrow();
        nodes
            .get(self.named.get() as usize)
            .map_or(0, |entry| entry.depth)
    }

    pub(super) fn moves(&self) -> u64 {
        self.moves.get()
    }

    fn put(&self, parent: Node, child: Node) {
        self.moves.set(self.moves.get() + 1);
        let mut nodes = self.nodes.borrow_mut();
        let depth = nodes[parent as usize].depth.saturating_add(1);
        nodes[child as usize].parent = parent;
        nodes[child as usize].depth = depth;
    }

    fn put_either(&self, parent: Node, child: NodeOrText<Node>) {
        match child {
            NodeOrText::AppendNode(node) => self.put(parent, node),
            NodeOrText::AppendText(text) => {
                // The text is whitespace, or run indices that each end with a semicolon.
                for number in text.split(';').filter_map(|number| number.trim().parse().ok()) {
                    let node = self.add(QualName::new(None, ns!(), local_name!("")));
                    self.nodes.borrow_mut()[node as usize].text = Some(number);
                    self.put(parent, node);
                }
            }
        }
    }

    /// Finds the node of each text run and computes the placement of each node.
    pub(super) fn finish(self, pieces: usize) -> Finished {
        let nodes = self.nodes.into_inner();
        let mut texts = vec![NOWHERE; pieces];
        for (number, entry) in (0..).zip(&nodes) {
            if let Some(text) = entry.text.and_then(|text| texts.get_mut(text as usize)) {
                *text = number;
            }
        }
        let revealed = revealed(&nodes);
        Finished {
            places: places(&nodes, &revealed),
            names: nodes.iter().map(|entry| entry.name.local.clone()).collect(),
            parents: nodes.into_iter().map(|entry| entry.parent).collect(),
            texts,
        }
    }
}

pub(super) struct Finished {
    pub(super) places: Vec<Place>,
    pub(super) names: Vec<LocalName>,
    pub(super) parents: Vec<Node>,
    pub(super) texts: Vec<Node>,
}

impl Finished {
    /// Returns the names of a node's `most` innermost ancestors, outermost first.
    pub(super) fn around(&self, node: Node, most: usize) -> Vec<LocalName> {
        let mut names = Vec::new();
        let mut at = self.parents.get(node as usize).copied().unwrap_or(NOWHERE);
        while at != NOWHERE && at != DOCUMENT && names.len() < most {
            names.push(self.names[at as usize].clone());
            at = self.parents[at as usize];
        }
        names.reverse();
        names
    }
}

/// Returns for each node whether it is a `<nav>` that must be read, because it is unclosed or contains the page's main
/// content.
fn revealed(nodes: &[Entry]) -> Vec<bool> {
    let mut holds_page = vec![false; nodes.len()];
    for entry in nodes {
        if !matches!(
            entry.name.local,
            local_name!("main") | local_name!("article") | local_name!("h1")
        ) {
            continue;
        }
        let mut at = entry.parent as usize;
        // The ancestors of a marked node are already marked.
        while holds_page.get(at) == Some(&false) {
            holds_page[at] = true;
            at = nodes[at].parent as usize;
        }
    }
    let marked = nodes.iter().zip(holds_page);
    marked
        .map(|(entry, holds_page)| entry.name.local == local_name!("nav") && (holds_page || !entry.is_closed))
        .collect()
}

/// Computes the placement of every node. A parent may have been created after its children, so this walks up to the
/// nearest computed ancestor. Each node is computed once.
fn places(nodes: &[Entry], revealed: &[bool]) -> Vec<Place> {
    let mut places: Vec<Option<Place>> = vec![None; nodes.len()];
    let mut way = Vec::new();
    for start in 0..nodes.len() {
        let mut at = start;
        while places[at].is_none() {
            way.push(at);
            let parent = nodes[at].parent as usize;
            if parent >= nodes.len() || way.len() > nodes.len() {
                break;
            }
            at = parent;
        }
        let mut above = places[at].unwrap_or_default();
        while let Some(node) = way.pop() {
            above = place(
                &nodes[node],
                Node::try_from(node).unwrap_or(NOWHERE),
                revealed[node],
                above,
            );
            places[node] = Some(above);
        }
    }
    places.into_iter().map(Option::unwrap_or_default).collect()
}

fn place(entry: &Entry, node: Node, is_revealed: bool, above: Place) -> Place {
    if entry.text.is_some() || node == DOCUMENT {
        return above;
    }
    let element = Element::of(&entry.name.local);
    if element == Element::Reading {
        return Place {
            shown: Shown::Never,
            ..above
        };
    }
    let own = match element {
        Element::LeftOut => Shown::Never,
        Element::Chrome if !is_revealed => Shown::IfAlone,
        _ if entry.is_hidden => Shown::IfAlone,
        _ => Shown::Always,
    };
    let around = above.around.max(own);
    // A block inside an unclosed ruby annotation is not part of the annotation.
    let shown = if element.parts_passages() {
        around
    } else {
        above.shown.max(own)
    };
    Place {
        block: if element.parts_passages() {
            node
        } else {
            above.block
        },
        shown,
        around,
        keeps_lines: above.keeps_lines || element == Element::Lines,
        heading: above.heading.or_else(|| {
            let is_heading = element == Element::Heading;
            is_heading.then(|| entry.name.local.as_bytes()[1] - b'0')
        }),
    }
}

/// Whether the attributes hide an element.
pub(super) fn is_hidden(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| match &*attribute.name.local {
        "hidden" => !attribute.value.eq_ignore_ascii_case("until-found"),
        "style" => {
            let style: String = attribute
                .value
                .chars()
                .filter(|letter| !letter.is_whitespace())
                .collect();
            let style = style.to_ascii_lowercase();
            style.contains("display:none") || style.contains("visibility:hidden")
        }
        _ => false,
    })
}

impl TreeSink for Tree {
    type Handle = Node;
    type Output = Self;
    type ElemName<'a> = Ref<'a, QualName>;

    fn finish(self) -> Self {
        self
    }

    fn parse_error(&self, _: Cow<'static, str>) {}

    fn get_document(&self) -> Node {
        DOCUMENT
    }

    fn get_template_contents(&self, target: &Node) -> Node {
        *target
    }

    fn set_quirks_mode(&self, _: QuirksMode) {}

    fn same_node(&self, one: &Node, other: &Node) -> bool {
        one == other
    }

    fn elem_name<'a>(&'a self, target: &'a Node) -> Ref<'a, QualName> {
        self.named.set(*target);
        Ref::map(self.nodes.borrow(), |nodes| &nodes[*target as usize].name)
    }

    fn create_element(&self, name: QualName, attributes: Vec<Attribute>, _: ElementFlags) -> Node {
        let node = self.add(name);
        self.nodes.borrow_mut()[node as usize].is_hidden = is_hidden(&attributes);
        self.made.set(node);
        node
    }

    fn create_comment(&self, _: StrTendril) -> Node {
        self.add(QualName::new(None, ns!(), local_name!("")))
    }

    fn create_pi(&self, _: StrTendril, _: StrTendril) -> Node {
        self.add(QualName::new(None, ns!(), local_name!("")))
    }

    fn append(&self, parent: &Node, child: NodeOrText<Node>) {
        self.put_either(*parent, child);
    }

    fn append_before_sibling(&self, sibling: &Node, child: NodeOrText<Node>) {
        let parent = self.nodes.borrow()[*sibling as usize].parent;
        self.put_either(if parent == NOWHERE { DOCUMENT } else { parent }, child);
    }

    fn append_based_on_parent_node(&self, element: &Node, previous: &Node, child: NodeOrText<Node>) {
        let has_parent = self.nodes.borrow()[*element as usize].parent != NOWHERE;
        if has_parent {
            self.append_before_sibling(element, child);
        } else {
            self.append(previous, child);
        }
    }

    fn append_doctype_to_document(&self, _: StrTendril, _: StrTendril, _: StrTendril) {}

    fn add_attrs_if_missing(&self, _: &Node, _: Vec<Attribute>) {}

    fn remove_from_parent(&self, target: &Node) {
        self.nodes.borrow_mut()[*target as usize].parent = NOWHERE;
    }

    fn reparent_children(&self, node: &Node, new_parent: &Node) {
        // The builder only reparents children for formatting elements, which it never receives.
        let mut nodes = self.nodes.borrow_mut();
        for child in nodes.iter_mut().filter(|entry| entry.parent == *node) {
            child.parent = *new_parent;
        }
    }
}

#[cfg(test)]
mod tests;
