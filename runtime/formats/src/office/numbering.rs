//! Computes the numbers that Word shows before list items and clauses, such as `4.2` or `(b)`.

use std::collections::HashMap;

use super::xml::{self, Element};
use crate::limits::Result;

const LEVELS: usize = 9;

#[derive(Default)]
struct ListLevel {
    start: usize,
    format: String,
    /// The label, with `%1` to `%9` for the levels' numbers.
    pattern: String,
    current: Option<usize>,
}

struct NumberedList {
    definition: usize,
    /// Levels and their start values, applied at the list's first item.
    restarts: Vec<(usize, usize)>,
}

/// The list numbering of a document. Lists that share a definition also share its counters.
pub(super) struct Numbering {
    definitions: HashMap<usize, [ListLevel; LEVELS]>,
    lists: HashMap<usize, NumberedList>,
}

impl Numbering {
    pub(super) fn parse(source: &str) -> Result<Self> {
        let root = xml::parse(source)?;
        let definition = |element: &Element| {
            let mut levels = <[ListLevel; LEVELS]>::default();
            for level in element.children_named("lvl") {
                *levels.get_mut(level.number("ilvl")?)? = ListLevel {
                    start: level
                        .at(&["start"])
                        .and_then(|start| start.number("val"))
                        .unwrap_or(1),
                    format: level.value(&["numFmt"]).unwrap_or_default(),
                    pattern: level
                        .value(&["lvlText"])
                        .unwrap_or_default()
                        .chars()
                        .take(64)
                        .collect(),
                    current: None,
                };
            }
            Some((element.number("abstractNumId")?, levels))
        };
        let list = |element: &Element| {
            let restart =
                |it: &Element| Some((it.number("ilvl")?, it.at(&["startOverride"])?.number("val")?));
            let list = NumberedList {
                definition: element.at(&["abstractNumId"])?.number("val")?,
                restarts: element
                    .children_named("lvlOverride")
                    .filter_map(restart)
                    .collect(),
            };
            Some((element.number("numId")?, list))
        };
        Ok(Self {
            definitions: root
                .children_named("abstractNum")
                .filter_map(definition)
                .collect(),
            lists: root.children_named("num").filter_map(list).collect(),
        })
    }

    /// Counts an item and returns its label. A bullet has none.
    pub(super) fn next_label(&mut self, list: usize, depth: usize) -> Option<String> {
        let list = self.lists.get_mut(&list)?;
        let levels = self.definitions.get_mut(&list.definition)?;
        let restart = list.restarts.extract_if(.., |(level, _)| *level == depth).last();
        let level = levels.get_mut(depth)?;
        let next = level
            .current
            .map_or(level.start, |current| current.saturating_add(1));
        level.current = Some(restart.map_or(next, |(_, start)| start));
        let mut label = (level.format != "bullet").then(|| level.pattern.clone())?;
        for (index, level) in levels.iter_mut().enumerate() {
            if index > depth {
                level.current = None;
            }
            let number = format_counter(level.current.unwrap_or(level.start), &level.format);
            label = label.replace(&format!("%{}", index + 1), &number);
        }
        Some(label)
    }
}

fn format_counter(number: usize, format: &str) -> String {
    let text = match (format, number) {
        ("none", _) => String::new(),
        ("decimalZero", _) => format!("{number:02}"),
        ("lowerLetter" | "upperLetter", 1..=260) => {
            let letter = (number - 1) % 26;
            "abcdefghijklmnopqrstuvwxyz"[letter..=letter].repeat(number.div_ceil(26))
        }
        ("lowerRoman" | "upperRoman", 1..400) => {
            let tens = ["", "x", "xx", "xxx", "xl", "l", "lx", "lxx", "lxxx", "xc"][number / 10 % 10];
            let ones = ["", "i", "ii", "iii", "iv", "v", "vi", "vii", "viii", "ix"][number % 10];
            "c".repeat(number / 100) + tens + ones
        }
        _ => number.to_string(),
    };
    if format.starts_with("upper") {
        text.to_uppercase()
    } else {
        text
    }
}
