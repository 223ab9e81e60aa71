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

use super::element::ElementKind;

pub(super) type DomNodeId = u32;

pub(super) const DOCUMENT: DomNodeId = 0;

pub(super) const NO_NODE: DomNodeId = u32::MAX;

struct DomNode {
    parent: DomNodeId,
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
pub(super) struct TextPlacement {
    /// The nearest enclosing element that separates passages.
    pub(super) block: DomNodeId,
    pub(super) visibility: TextVisibility,
    /// The visibility that would apply without an enclosing ruby annotation.
    outer_visibility: TextVisibility,
    pub(super) is_preformatted: bool,
    /// The level of the enclosing heading.
    pub(super) heading: Option<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum TextVisibility {
    #[default]
    Always,
    /// Visible only if the page has little other text.
    IfAlone,
    Never,
}

/// The tree under construction, as a sink for the tree builder.
pub(super) struct DomSink {
    nodes: RefCell<Vec<DomNode>>,
    last_created: Cell<DomNodeId>,
    /// The element whose name the builder queried last.
    last_queried: Cell<DomNodeId>,
    /// The number of insertions, as a measure of cost.
    insertions: Cell<u64>,
}

impl DomSink {
    pub(super) fn new() -> Self {
        let tree = Self {
            nodes: RefCell::new(Vec::new()),
            last_created: Cell::new(NO_NODE),
            last_queried: Cell::new(NO_NODE),
            insertions: Cell::new(0),
        };
        tree.add(QualName::new(None, ns!(), local_name!("")));
        tree
    }

    fn add(&self, name: QualName) -> DomNodeId {
        let mut nodes = self.nodes.borrow_mut();
        let number = DomNodeId::try_from(nodes.len()).unwrap_or(NO_NODE);
        nodes.push(DomNode {
            parent: NO_NODE,
            depth: 0,
            name,
            is_hidden: false,
            is_closed: false,
            text: None,
        });
        number
    }

    /// Returns the last element that was created since the previous call.
    pub(super) fn take_last_created(&self) -> Option<DomNodeId> {
        Some(self.last_created.replace(NO_NODE)).filter(|node| *node != NO_NODE)
    }

    pub(super) fn set_closed(&self, node: DomNodeId) {
        self.nodes.borrow_mut()[node as usize].is_closed = true;
    }

    /// Returns the depth of the element whose name the builder queried last.
    pub(super) fn last_queried_depth(&self) -> u32 {
        let nodes = self.nodes.borrow();
        nodes
            .get(self.last_queried.get() as usize)
            .map_or(0, |entry| entry.depth)
    }

    pub(super) fn insertions(&self) -> u64 {
        self.insertions.get()
    }

    fn attach(&self, parent: DomNodeId, child: DomNodeId) {
        self.insertions.set(self.insertions.get() + 1);
        let mut nodes = self.nodes.borrow_mut();
        let depth = nodes[parent as usize].depth.saturating_add(1);
        nodes[child as usize].parent = parent;
        nodes[child as usize].depth = depth;
    }

    fn attach_node_or_text(&self, parent: DomNodeId, child: NodeOrText<DomNodeId>) {
        match child {
            NodeOrText::AppendNode(node) => self.attach(parent, node),
            NodeOrText::AppendText(text) => {
                // The text is whitespace, or run indices that each end with a semicolon.
                for number in text.split(';').filter_map(|number| number.trim().parse().ok()) {
                    let node = self.add(QualName::new(None, ns!(), local_name!("")));
                    self.nodes.borrow_mut()[node as usize].text = Some(number);
                    self.attach(parent, node);
                }
            }
        }
    }

    /// Finds the node of each text run and computes the placement of each node.
    pub(super) fn finish(self, pieces: usize) -> DomTree {
        let nodes = self.nodes.into_inner();
        let mut text_nodes = vec![NO_NODE; pieces];
        for (number, entry) in (0..).zip(&nodes) {
            if let Some(text) = entry.text.and_then(|text| text_nodes.get_mut(text as usize)) {
                *text = number;
            }
        }
        let revealed = find_content_navs(&nodes);
        DomTree {
            placements: compute_placements(&nodes, &revealed),
            names: nodes.iter().map(|entry| entry.name.local.clone()).collect(),
            parents: nodes.into_iter().map(|entry| entry.parent).collect(),
            text_nodes,
        }
    }
}

pub(super) struct DomTree {
    pub(super) placements: Vec<TextPlacement>,
    pub(super) names: Vec<LocalName>,
    pub(super) parents: Vec<DomNodeId>,
    pub(super) text_nodes: Vec<DomNodeId>,
}

impl DomTree {
    /// Returns the names of a node's innermost ancestors, up to `most` of them, outermost first.
    pub(super) fn ancestor_names(&self, node: DomNodeId, most: usize) -> Vec<LocalName> {
        let mut names = Vec::new();
        let mut at = self.parents.get(node as usize).copied().unwrap_or(NO_NODE);
        while at != NO_NODE && at != DOCUMENT && names.len() < most {
            names.push(self.names[at as usize].clone());
            at = self.parents[at as usize];
        }
        names.reverse();
        names
    }
}

/// Returns for each node whether it is a `<nav>` that must be read, because it is unclosed or contains the page's main
/// content.
fn find_content_navs(nodes: &[DomNode]) -> Vec<bool> {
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
fn compute_placements(nodes: &[DomNode], revealed: &[bool]) -> Vec<TextPlacement> {
    let mut places: Vec<Option<TextPlacement>> = vec![None; nodes.len()];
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
            above = compute_placement(
                &nodes[node],
                DomNodeId::try_from(node).unwrap_or(NO_NODE),
                revealed[node],
                above,
            );
            places[node] = Some(above);
        }
    }
    places.into_iter().map(Option::unwrap_or_default).collect()
}

fn compute_placement(
    entry: &DomNode,
    node: DomNodeId,
    is_revealed: bool,
    above: TextPlacement,
) -> TextPlacement {
    if entry.text.is_some() || node == DOCUMENT {
        return above;
    }
    let element = ElementKind::from_name(&entry.name.local);
    if element == ElementKind::RubyAnnotation {
        return TextPlacement {
            visibility: TextVisibility::Never,
            ..above
        };
    }
    let own = match element {
        ElementKind::Omitted => TextVisibility::Never,
        ElementKind::Chrome if !is_revealed => TextVisibility::IfAlone,
        _ if entry.is_hidden => TextVisibility::IfAlone,
        _ => TextVisibility::Always,
    };
    let outer_visibility = above.outer_visibility.max(own);
    // A block inside an unclosed ruby annotation is not part of the annotation.
    let visibility = if element.separates_passages() {
        outer_visibility
    } else {
        above.visibility.max(own)
    };
    TextPlacement {
        block: if element.separates_passages() {
            node
        } else {
            above.block
        },
        visibility,
        outer_visibility,
        is_preformatted: above.is_preformatted || element == ElementKind::Preformatted,
        heading: above.heading.or_else(|| {
            let is_heading = element == ElementKind::Heading;
            is_heading.then(|| entry.name.local.as_bytes()[1] - b'0')
        }),
    }
}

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

impl TreeSink for DomSink {
    type Handle = DomNodeId;
    type Output = Self;
    type ElemName<'a> = Ref<'a, QualName>;

    fn finish(self) -> Self {
        self
    }

    fn parse_error(&self, _: Cow<'static, str>) {}

    fn get_document(&self) -> DomNodeId {
        DOCUMENT
    }

    fn get_template_contents(&self, target: &DomNodeId) -> DomNodeId {
        *target
    }

    fn set_quirks_mode(&self, _: QuirksMode) {}

    fn same_node(&self, one: &DomNodeId, other: &DomNodeId) -> bool {
        one == other
    }

    fn elem_name<'a>(&'a self, target: &'a DomNodeId) -> Ref<'a, QualName> {
        self.last_queried.set(*target);
        Ref::map(self.nodes.borrow(), |nodes| &nodes[*target as usize].name)
    }

    fn create_element(&self, name: QualName, attributes: Vec<Attribute>, _: ElementFlags) -> DomNodeId {
        let node = self.add(name);
        self.nodes.borrow_mut()[node as usize].is_hidden = is_hidden(&attributes);
        self.last_created.set(node);
        node
    }

    fn create_comment(&self, _: StrTendril) -> DomNodeId {
        self.add(QualName::new(None, ns!(), local_name!("")))
    }

    fn create_pi(&self, _: StrTendril, _: StrTendril) -> DomNodeId {
        self.add(QualName::new(None, ns!(), local_name!("")))
    }

    fn append(&self, parent: &DomNodeId, child: NodeOrText<DomNodeId>) {
        self.attach_node_or_text(*parent, child);
    }

    fn append_before_sibling(&self, sibling: &DomNodeId, child: NodeOrText<DomNodeId>) {
        let parent = self.nodes.borrow()[*sibling as usize].parent;
        self.attach_node_or_text(if parent == NO_NODE { DOCUMENT } else { parent }, child);
    }

    fn append_based_on_parent_node(
        &self,
        element: &DomNodeId,
        previous: &DomNodeId,
        child: NodeOrText<DomNodeId>,
    ) {
        let has_parent = self.nodes.borrow()[*element as usize].parent != NO_NODE;
        if has_parent {
            self.append_before_sibling(element, child);
        } else {
            self.append(previous, child);
        }
    }

    fn append_doctype_to_document(&self, _: StrTendril, _: StrTendril, _: StrTendril) {}

    fn add_attrs_if_missing(&self, _: &DomNodeId, _: Vec<Attribute>) {}

    fn remove_from_parent(&self, target: &DomNodeId) {
        self.nodes.borrow_mut()[*target as usize].parent = NO_NODE;
    }

    fn reparent_children(&self, node: &DomNodeId, new_parent: &DomNodeId) {
        // The builder only reparents children for formatting elements, which it never receives.
        let mut nodes = self.nodes.borrow_mut();
        for child in nodes.iter_mut().filter(|entry| entry.parent == *node) {
            child.parent = *new_parent;
        }
    }
}

#[cfg(test)]
mod tests;
