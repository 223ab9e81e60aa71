//! Reads the slides of a presentation, with their diagrams and speaker notes.

use std::collections::HashSet;

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::{DocumentPart, ExtractedText};

use super::package::Package;
use super::xml::{self, Element};
use crate::limits::{ByteBudget, Result};
use crate::table::{self, SourceCell};
use crate::text::{TextBlock, TextBuilder, push_struck, to_superscript};

pub(super) fn read(
    package: &mut Package,
    main: &str,
    source: &str,
    budget: &mut ByteBudget,
) -> Result<ExtractedText> {
    let relationships = package.relationships(main)?;
    let targets = relationships.by_id();
    let presentation = xml::parse(source)?;
    let mut text = TextBuilder::default();
    let mut has_text = false;
    let mut reason = package.no_text_reason();
    let mut visited = HashSet::new();
    let slides = presentation
        .at(&["sldIdLst"])
        .map_or(&[][..], |list| &list.children);
    for (slide, number) in slides.iter().zip(1..) {
        let name = slide.attribute(":id").and_then(|id| targets.get(id.as_str()));
        let blocks = name
            .ok_or(SkipReason::Damaged)
            .and_then(|name| slide_blocks(package, name, &mut visited, budget));
        text.set_location(DocumentPart::Slide(number));
        match blocks {
            Ok(blocks) => {
                has_text |= !blocks.is_empty();
                text.write_blocks(&blocks)?;
            }
            Err(SkipReason::Damaged) => {
                reason = SkipReason::Damaged;
                text.note_unread(&format!("Slide {number}"), reason)?;
            }
            Err(other) => return Err(other),
        }
    }
    if has_text {
        text.finish(reason)
    } else {
        Err(reason)
    }
}

/// Reads a slide and its related parts. A part that is read repeatedly is charged to `budget` each time.
fn slide_blocks(
    package: &mut Package,
    name: &str,
    visited: &mut HashSet<String>,
    budget: &mut ByteBudget,
) -> Result<Vec<TextBlock>> {
    let related = package.relationships(name)?;
    let parts = related
        .of_type("diagramData")
        .chain(related.of_type("notesSlide"));
    let mut blocks = Vec::new();
    for name in [name].into_iter().chain(parts) {
        let source = package.read_xml(name)?;
        if !visited.insert(name.to_owned()) {
            budget.spend(source.len())?;
        }
        read_shapes(&xml::parse(&source)?, &mut blocks, budget)?;
    }
    // A title may be anywhere in the drawing order.
    blocks.sort_by_key(|block| !matches!(block, TextBlock::Heading(..)));
    Ok(blocks)
}

fn read_shapes(element: &Element, blocks: &mut Vec<TextBlock>, budget: &mut ByteBudget) -> Result<()> {
    let placeholder = element
        .at(&["nvSpPr", "nvPr", "ph"])
        .and_then(|it| it.attribute("type"));
    match (element.name.as_str(), placeholder.as_deref()) {
        (_, Some("sldNum" | "sldImg" | "dt")) => {}
        (_, Some("title" | "ctrTitle")) => {
            let title = paragraphs(element).collect::<Vec<_>>().join(" ");
            blocks.extend((!title.is_empty()).then_some(TextBlock::Heading(1, title)));
        }
        ("txBody" | "t", _) => blocks.extend(paragraphs(element).map(TextBlock::Paragraph)),
        ("tbl", _) => {
            let marks_header = matches!(
                element
                    .at(&["tblPr"])
                    .and_then(|it| it.attribute("firstRow"))
                    .as_deref(),
                Some("1" | "true")
            );
            let cells = element
                .children_named("tr")
                .map(|row| row.children_named("tc").map(read_cell).collect());
            blocks.extend(table::to_blocks(cells.collect(), marks_header, budget)?);
        }
        _ => {
            for child in &element.children {
                read_shapes(child, blocks, budget)?;
            }
        }
    }
    Ok(())
}

fn read_cell(element: &Element) -> SourceCell {
    let is = |merge: &str| matches!(element.attribute(merge).as_deref(), Some("1" | "true"));
    if is("hMerge") {
        SourceCell::Left
    } else if is("vMerge") {
        SourceCell::Above
    } else {
        SourceCell::Content(paragraphs(element).map(TextBlock::Paragraph).collect())
    }
}

fn paragraphs(element: &Element) -> impl Iterator<Item = String> {
    let texts = element.descendants("p").into_iter().map(paragraph_text);
    texts.filter(|text| !text.trim().is_empty())
}

fn paragraph_text(element: &Element) -> String {
    let mut line = String::new();
    for run in &element.children {
        let text: String = run.descendants("t").iter().map(|it| it.text.as_str()).collect();
        let properties = run.at(&["rPr"]);
        let [font, symbols] = ["latin", "sym"].map(|kind| run.at(&["rPr", kind])?.attribute("typeface"));
        // The symbol font applies only to characters in the private use area.
        let font_of = |letter| {
            symbols
                .as_deref()
                .filter(|_| ('\u{f000}'..='\u{f0ff}').contains(&letter))
                .or(font.as_deref())
        };
        let text: String = text
            .chars()
            .map(|letter| super::run::decode_symbol_font(font_of(letter), letter.encode_utf8(&mut [0; 4])))
            .collect();
        if run.name == "m" {
            line += &super::equation::linearize_padded(run);
        } else if run.name == "br" {
            line.push('\n');
        } else if properties
            .and_then(|it| it.attribute("strike"))
            .is_some_and(|it| it != "noStrike")
        {
            push_struck(&mut line, &text);
        } else if properties.and_then(|it| it.number("baseline")) > Some(0) {
            line.push_str(&to_superscript(&text));
        } else {
            line.push_str(&text);
        }
    }
    line
}
