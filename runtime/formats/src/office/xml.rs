//! A small XML tree. Names are compared without their prefix, which covers both strict and transitional Office files.

use anthill_contracts::job::document::SkipReason;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};

use crate::limits::{Result, damaged};

/// Maximum nesting depth of elements, which limits the recursion of the readers.
const DEPTH_MAX: usize = 200;

pub(super) struct Element<'a> {
    pub(super) name: String,
    pub(super) text: String,
    pub(super) children: Vec<Self>,
    tag: BytesStart<'a>,
}

impl<'a> Element<'a> {
    fn new(tag: BytesStart<'a>) -> Self {
        Self {
            name: tag.local_name().as_ref().to_owned(),
            text: String::new(),
            children: Vec::new(),
            tag,
        }
    }

    /// Returns an attribute by its local name. A name such as `:id` matches only an attribute that has a prefix.
    pub(super) fn attribute(&self, name: &str) -> Option<String> {
        let mut attributes = self.tag.attributes();
        let found = attributes
            .with_checks(false)
            .map_while(Result::ok)
            .find(|attribute| {
                let prefix = attribute.key.as_ref().strip_suffix(name);
                prefix
                    .is_some_and(|prefix| prefix.is_empty() || prefix.ends_with(':') || name.starts_with(':'))
            })?;
        Some(found.normalized_value(XmlVersion::Implicit1_0).ok()?.into_owned())
    }

    /// Returns the name's prefix with its colon, or an empty string.
    pub(super) fn prefix(&self) -> String {
        self.tag
            .name()
            .as_ref()
            .strip_suffix(&self.name)
            .unwrap_or_default()
            .to_owned()
    }

    /// Returns the source of the opening tag, with some attributes replaced or removed.
    pub(super) fn tag_with(&self, changes: &[(&str, Option<String>)], is_empty: bool) -> String {
        let mut source = format!("<{}", self.tag.name().as_ref());
        for attribute in self.tag.attributes().with_checks(false).map_while(Result::ok) {
            let name: &str = attribute.key.as_ref();
            let change = changes.iter().find(|(changed, _)| *changed == name);
            if let Some(value) = change.map_or(Some(&*attribute.value), |(_, value)| value.as_deref()) {
                source.extend([" ", name, "=\"", &value.replace('"', "&quot;"), "\""]);
            }
        }
        source + if is_empty { "/>" } else { ">" }
    }

    pub(super) fn number(&self, name: &str) -> Option<usize> {
        self.attribute(name)?.parse().ok()
    }

    pub(super) fn children_named(&self, name: &str) -> impl Iterator<Item = &Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// Returns the first element at a path of child names.
    pub(super) fn at(&self, path: &[&str]) -> Option<&Self> {
        path.iter()
            .try_fold(self, |element, name| element.children_named(name).next())
    }

    /// Returns the `val` attribute of the element at a path.
    pub(super) fn value(&self, path: &[&str]) -> Option<String> {
        self.at(path)?.attribute("val")
    }

    /// Returns the outermost descendants with this name.
    pub(super) fn descendants(&self, name: &str) -> Vec<&Self> {
        let below = |child| {
            if Self::is(child, name) {
                vec![child]
            } else {
                child.descendants(name)
            }
        };
        self.children.iter().flat_map(below).collect()
    }

    fn is(&self, name: &str) -> bool {
        self.name == name
    }
}

pub(super) fn root_name(source: &str) -> Result<String> {
    let mut reader = Reader::from_str(source);
    loop {
        match reader.read_event().map_err(damaged)? {
            Event::Start(tag) | Event::Empty(tag) => return Ok(Element::new(tag).name),
            Event::Eof => return Err(SkipReason::Damaged),
            _ => {}
        }
    }
}

/// Visits each opening tag, as an element without content.
pub(super) fn for_each_tag(source: &str, mut visit: impl FnMut(Element) -> Result<()>) -> Result<()> {
    let mut reader = Reader::from_str(source);
    loop {
        match reader.read_event().map_err(damaged)? {
            Event::Start(tag) | Event::Empty(tag) => visit(Element::new(tag))?,
            Event::Eof => return Ok(()),
            _ => {}
        }
    }
}

/// A tag of a part, or anything between tags.
pub(super) enum Piece<'a> {
    /// An opening tag, and whether it also closes its element.
    Open(Element<'a>, bool),
    /// A closing tag's local name.
    Close(String),
    Other,
}

/// Rewrites a part piece by piece. `visit` appends a piece's replacement, or returns `true` to keep its source.
pub(super) fn rewrite(source: &str, mut visit: impl FnMut(Piece, &mut String) -> bool) -> Result<String> {
    let mut reader = Reader::from_str(source);
    let mut rewritten = String::with_capacity(source.len());
    loop {
        let start = usize::try_from(reader.buffer_position()).map_err(damaged)?;
        let piece = match reader.read_event().map_err(damaged)? {
            Event::Start(tag) => Piece::Open(Element::new(tag), false),
            Event::Empty(tag) => Piece::Open(Element::new(tag), true),
            Event::End(tag) => Piece::Close(tag.local_name().as_ref().to_owned()),
            Event::Eof => return Ok(rewritten),
            _ => Piece::Other,
        };
        let end = usize::try_from(reader.buffer_position()).map_err(damaged)?;
        if visit(piece, &mut rewritten) {
            rewritten.push_str(source.get(start..end).ok_or(SkipReason::Damaged)?);
        }
    }
}

pub(super) fn parse(source: &str) -> Result<Element<'_>> {
    let mut root = None;
    for_each_at_depth(source, 0, |element| {
        root = Some(element);
        Ok(())
    })?;
    root.ok_or(SkipReason::Damaged)
}

/// Visits the elements at one depth, one at a time, so that a large part is never in memory as one tree.
pub(super) fn for_each_at_depth<'a>(
    source: &'a str,
    depth: usize,
    mut visit: impl FnMut(Element<'a>) -> Result<()>,
) -> Result<()> {
    let mut reader = Reader::from_str(source);
    let mut open: Vec<Element> = Vec::new();
    loop {
        let mut closed = match (reader.read_event().map_err(damaged)?, open.last_mut()) {
            (Event::Start(tag), _) => {
                open.push(Element::new(tag));
                if open.len() > DEPTH_MAX {
                    return Err(SkipReason::Damaged);
                }
                continue;
            }
            (Event::Empty(tag), _) => Element::new(tag),
            (Event::End(_), _) => open.pop().ok_or(SkipReason::Damaged)?,
            (Event::Eof, None) => return Ok(()),
            (Event::Eof, Some(_)) => return Err(SkipReason::Damaged),
            (event, Some(parent)) => {
                append_event_text(&event, &mut parent.text);
                continue;
            }
            (_, None) => continue,
        };
        // The branches hold the same content for different programs, so keep only the first.
        if closed.is("AlternateContent") {
            closed.children.truncate(1);
        }
        if open.len() == depth {
            visit(closed)?;
        } else if let Some(parent) = open.last_mut() {
            parent.children.push(closed);
        }
    }
}

fn append_event_text(event: &Event, text: &mut String) {
    match event {
        Event::Text(content) => text.push_str(content),
        Event::CData(content) => text.push_str(content),
        Event::GeneralRef(reference) => match reference.resolve_char_ref() {
            Ok(Some(letter)) => text.push(letter),
            _ => text.push_str(resolve_xml_entity(reference).unwrap_or("")),
        },
        _ => {}
    }
}
