//! Reads what calamine does not report about a sheet: its part, its hidden rows and its tables.

use std::collections::HashMap;

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::job::table_source::SheetLayout;

use super::package::Package;
use super::xml::{self, Element};
use crate::kind;
use crate::limits::{Result, damaged};

/// Returns the part that lists the sheets.
pub(super) fn main_part(package: &mut Package) -> Result<String> {
    let root = package.relationships("")?;
    Ok(root
        .of_type("officeDocument")
        .next()
        .unwrap_or("xl/workbook.xml")
        .to_owned())
}

/// Returns the part of each sheet, by the sheet's name.
pub(super) fn sheet_parts(package: &mut Package) -> Result<HashMap<String, String>> {
    let main = &main_part(package)?;
    let relationships = package.relationships(main)?;
    let targets = relationships.by_id();
    let mut parts = HashMap::new();
    xml::for_each_tag(&package.read_xml(main)?, |tag| {
        let part = tag
            .attribute(":id")
            .and_then(|id| targets.get(&*id).map(|&part| part.to_owned()));
        parts.extend(tag.attribute("name").zip(part).filter(|_| tag.name == "sheet"));
        Ok(())
    })?;
    Ok(parts)
}

/// Adds the hidden rows, array formulas and tables of the sheet in `part` to its layout.
pub(super) fn survey(package: &mut Package, part: &str, layout: &mut SheetLayout) -> Result<()> {
    let source = package.read(part)?.ok_or(SkipReason::Damaged)?;
    let mut row = None;
    xml::for_each_tag(&encoding_rs::UTF_8.decode(&source).0, |tag| {
        if tag.name == "f" {
            layout.overhangs.extend(
                range(&tag)
                    .map(|[_, last]| last)
                    .filter(|(_, right)| *right >= layout.width),
            );
        } else if tag.name == "row" {
            row = Some(row_index(&tag, row));
            let is_flat = tag.attribute("ht").is_some_and(|height| height == "0");
            layout
                .hidden_rows
                .extend(row.filter(|_| is_hidden(&tag) || is_flat));
        }
        Ok(())
    })?;
    layout.hidden_rows.sort_unstable();
    str::from_utf8(&source).map_err(damaged)?;
    for table in package.relationships(part)?.of_type("table") {
        let source = package.read_xml(table)?;
        let table = xml::parse(&source)?;
        let [(top, _), (bottom, right)] = range(&table).ok_or(SkipReason::Damaged)?;
        let is_plain = table.number("headerRowCount") != Some(0)
            && table
                .attribute("tableType")
                .is_none_or(|kind| kind == "worksheet");
        layout.tables.push((is_plain.then_some(top), bottom, right));
        layout
            .overhangs
            .extend((right >= layout.width).then_some((bottom, right)));
    }
    let types = package.read("[content_types].xml")?.unwrap_or_default();
    if kind::contains(&types, b"macroEnabled.main") || kind::contains(&types, b"template.main") {
        layout.obstacle = Some("the file has macros or is a template".to_owned());
    }
    Ok(())
}

pub(super) fn is_hidden(tag: &Element) -> bool {
    matches!(tag.attribute("hidden").as_deref(), Some("1" | "true"))
}

/// Returns the index of a row, which follows the previous one unless it states its number.
pub(super) fn row_index(tag: &Element, previous: Option<u32>) -> u32 {
    let stated = tag
        .attribute("r")
        .and_then(|number| number.parse::<u32>().ok()?.checked_sub(1));
    stated.unwrap_or_else(|| previous.map_or(0, |previous| previous.saturating_add(1)))
}

/// Parses a reference such as `B7` into its row and column, from 0.
pub(super) fn position(reference: &str) -> Option<(u32, u32)> {
    let reference = reference.replace('$', "");
    let (letters, digits) = reference.split_at(reference.find(|letter: char| letter.is_ascii_digit())?);
    let column = letters.chars().try_fold(0_u32, |column, letter| {
        column.checked_mul(26)?.checked_add(letter.to_digit(36)? - 9)
    })?;
    Some((
        digits.parse::<u32>().ok()?.checked_sub(1)?,
        column.checked_sub(1)?,
    ))
}

/// Returns the first and last cell of an element's `ref`.
pub(super) fn range(tag: &Element) -> Option<[(u32, u32); 2]> {
    parse_range(&tag.attribute("ref")?)
}

pub(super) fn parse_range(range: &str) -> Option<[(u32, u32); 2]> {
    let (first, last) = range.split_once(':').unwrap_or((range, range));
    Some([position(first)?, position(last)?])
}
