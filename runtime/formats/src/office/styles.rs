//! The styles of a Word document: which are headings, which are numbered, and how they format text.

use std::collections::HashMap;

use super::run::RunFormat;
use super::xml::{self, Element};
use crate::limits::Result;

/// Maximum length of a chain of base styles, which may be circular.
const INHERITANCE_MAX: usize = 16;

/// The properties of a paragraph or of a style.
#[derive(Default)]
pub(super) struct Properties {
    /// The 0-based outline level. Level 9 is body text.
    outline: Option<usize>,
    pub(super) list: Option<usize>,
    pub(super) list_level: Option<usize>,
    base: Option<String>,
    format: RunFormat,
}

impl Properties {
    fn from_element(element: &Element) -> Self {
        let number = |path: &[&str]| element.at(path)?.number("val");
        Self {
            format: RunFormat::from_element(element),
            outline: number(&["pPr", "outlineLvl"]),
            list: number(&["pPr", "numPr", "numId"]),
            list_level: number(&["pPr", "numPr", "ilvl"]),
            base: element
                .value(&["pPr", "pStyle"])
                .or_else(|| element.value(&["basedOn"])),
        }
    }

    pub(super) fn heading_level(&self) -> Option<usize> {
        self.outline.filter(|&level| level < 9).map(|level| level + 1)
    }
}

pub(super) struct Styles(HashMap<String, Properties>);

impl Styles {
    pub(super) fn parse(source: &str) -> Result<Self> {
        let mut styles = HashMap::new();
        xml::for_each_at_depth(source, 1, |style| {
            let mut properties = Properties::from_element(&style);
            // Ids are localized, but the names of built-in styles are always English.
            properties.outline = properties
                .outline
                .or_else(|| outline_level(&style.value(&["name"])?));
            styles.extend(style.attribute("styleId").map(|id| (id, properties)));
            Ok(())
        })?;
        Ok(Self(styles))
    }

    /// Returns the format of a run in a paragraph of this style.
    pub(super) fn format(&self, run: &Element, paragraph: Option<&String>) -> RunFormat {
        let own = run.value(&["rPr", "rStyle"]);
        self.chain(own.as_ref())
            .chain(self.chain(paragraph))
            .fold(RunFormat::from_element(run), |format, style| {
                format.inherit(&style.format)
            })
    }

    /// Returns a style followed by its base styles.
    fn chain(&self, id: Option<&String>) -> impl Iterator<Item = &Properties> {
        std::iter::successors(id.and_then(|id| self.0.get(id)), |style| {
            self.0.get(style.base.as_ref()?)
        })
        .take(INHERITANCE_MAX)
    }

    /// Returns a paragraph's properties, with unset ones inherited from its style.
    pub(super) fn resolve(&self, paragraph: &Element) -> Properties {
        let mut resolved = Properties::from_element(paragraph);
        let own_style = resolved.base.take();
        for base in self.chain(own_style.as_ref()) {
            resolved.outline = resolved.outline.or(base.outline);
            resolved.list = resolved.list.or(base.list);
            resolved.list_level = resolved.list_level.or(base.list_level);
        }
        resolved.outline = resolved.outline.or_else(|| outline_level(&own_style?));
        resolved
    }
}

fn outline_level(name: &str) -> Option<usize> {
    match name.to_lowercase().as_str() {
        "title" => Some(0),
        other => other
            .strip_prefix("heading")?
            .trim()
            .parse::<usize>()
            .ok()?
            .checked_sub(1),
    }
}
