//! Reads the blocks of a Word document, with all tracked changes accepted.

use std::collections::HashMap;

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::{DocumentPart, ExtractedText};

use self::pages::{EXPLICIT_BREAK, RENDERED_BREAK};
use super::equation;
use super::numbering::Numbering;
use super::package::Package;
use super::run::{self, is_on};
use super::styles::Styles;
use super::xml::{self, Element};
use crate::limits::{ByteBudget, Result};
use crate::table::{self, SPAN_MAX, SourceCell};
use crate::text::{TextBlock, TextBuilder, unread_note};

mod pages;

/// Precedes the placeholder of an empty form control, which may look like a value.
const UNFILLED: &str = "[not filled in] ";

struct DocxReader<'a> {
    styles: Styles,
    numbering: Numbering,
    /// Footnotes and endnotes that were not referenced yet, by element name and id.
    notes: HashMap<(String, String), Element<'a>>,
    /// For each open field, its field code so far, or `None` once the code is complete.
    fields: Vec<Option<String>>,
    budget: &'a mut ByteBudget,
}

/// A paragraph's text, and the notes and text boxes that follow it.
#[derive(Default)]
struct Paragraph {
    text: String,
    after: Vec<TextBlock>,
    style: Option<String>,
}

impl Paragraph {
    /// Adds a field that has no stored result.
    fn push_field(&mut self, code: &str) {
        let code = code.trim();
        let (name, rest) = code.split_at(code.find([' ', '\\']).unwrap_or(0));
        match &*name.to_uppercase() {
            "SYMBOL" => self.text += &run::symbol_field(rest),
            "EQ" => self.push_unread(&format!(" [{code}] "), "An equation field"),
            _ => {}
        }
    }

    fn push_unread(&mut self, mark: &str, what: &str) {
        self.text += mark;
        self.after
            .push(TextBlock::Paragraph(unread_note(what, SkipReason::Binary)));
    }
}

pub(super) fn read(
    package: &mut Package,
    main: &str,
    source: &str,
    budget: &mut ByteBudget,
) -> Result<ExtractedText> {
    let related = package.relationships(main)?;
    let sources = [
        package.read_related(&related, "footnotes")?,
        package.read_related(&related, "endnotes")?,
    ];
    let mut notes = HashMap::new();
    for source in &sources {
        for note in xml::parse(source)?.children {
            notes.insert(
                (note.name.clone(), note.attribute("id").unwrap_or_default()),
                note,
            );
        }
    }
    let styles = package.read_related(&related, "styles")?;
    let has_other_breaks = source.contains(":drawing") || styles.contains("pageBreakBefore");
    let mut reader = DocxReader {
        styles: Styles::parse(&styles)?,
        numbering: Numbering::parse(&package.read_related(&related, "numbering")?)?,
        notes,
        fields: Vec::new(),
        budget,
    };
    let mut blocks = Vec::new();
    xml::for_each_at_depth(source, 2, |element| {
        let before = blocks.len();
        reader.read_block(&element, &mut blocks)?;
        // An empty paragraph still occupies a line of the page.
        if blocks.len() == before && element.name == "p" {
            blocks.push(TextBlock::Paragraph(" ".to_owned()));
        }
        Ok(())
    })?;
    let root = package.relationships("")?;
    let properties = package.read_related(&root, "extended-properties")?;
    let page_count = xml::parse(&properties)
        .ok()
        .and_then(|it| it.at(&["Pages"])?.text.parse().ok());
    let mut text = TextBuilder::default();
    match pages::reliable_break(&blocks, page_count) {
        Some(mark) if mark == RENDERED_BREAK || !has_other_breaks => {
            pages::write_by_page(&blocks, mark, &mut text)?;
        }
        _ => pages::write_by_section(&blocks, &mut text)?,
    }
    for kind in ["header", "footer"] {
        let mut blocks = Vec::new();
        let mut names: Vec<&str> = related.of_type(kind).collect();
        names.sort_unstable();
        names.dedup();
        for source in names.into_iter().filter_map(|name| package.read_xml(name).ok()) {
            xml::for_each_at_depth(&source, 1, |element| reader.read_block(&element, &mut blocks))?;
        }
        blocks.dedup();
        text.set_location(DocumentPart::Named(format!("page {kind}")));
        text.write_blocks(&blocks)?;
    }
    text.finish(package.no_text_reason())
}

impl DocxReader<'_> {
    fn read_block(&mut self, element: &Element, blocks: &mut Vec<TextBlock>) -> Result<()> {
        match element.name.as_str() {
            "p" => self.read_paragraph(element, blocks),
            "tbl" => {
                let rows = element.descendants("tr").into_iter();
                let rows = rows.filter(|row| row.at(&["trPr", "del"]).is_none());
                let cells = rows.map(|row| self.read_row(row)).collect::<Result<_>>()?;
                blocks.extend(table::to_blocks(
                    cells,
                    element.at(&["tr"]).is_some_and(is_marked_header),
                    self.budget,
                )?);
                Ok(())
            }
            "del" | "moveFrom" => Ok(()),
            "oMath" | "oMathPara" => {
                blocks.push(TextBlock::Paragraph(equation::linearize(element)));
                Ok(())
            }
            "sdt" if is_unfilled(element) => {
                let first = blocks.len();
                element
                    .children
                    .iter()
                    .try_for_each(|child| self.read_block(child, blocks))?;
                if let Some(TextBlock::Paragraph(text) | TextBlock::Heading(_, text)) = blocks.get_mut(first)
                {
                    text.insert_str(0, UNFILLED);
                }
                Ok(())
            }
            "altChunk" => {
                blocks.push(TextBlock::Paragraph(unread_note(
                    "An inserted file",
                    SkipReason::Damaged,
                )));
                Ok(())
            }
            _ => element
                .children
                .iter()
                .try_for_each(|child| self.read_block(child, blocks)),
        }
    }

    fn read_row(&mut self, row: &Element) -> Result<Vec<SourceCell>> {
        let count =
            |element: &Element, path: &[&str]| element.at(path)?.number("val").map(|it| it.min(SPAN_MAX));
        let skipped = count(row, &["trPr", "gridBefore"]).unwrap_or(0);
        let mut cells: Vec<SourceCell> = (0..skipped).map(|_| SourceCell::Content(Vec::new())).collect();
        for cell in row.descendants("tc") {
            let continues = |merge: &str| {
                let merge = cell.at(&["tcPr", merge]);
                merge.is_some_and(|merge| merge.attribute("val").as_deref() != Some("restart"))
            };
            let mut blocks = Vec::new();
            // A content control may enclose the whole cell.
            let control = row.children_named("sdt").find(|control| {
                control
                    .at(&["sdtContent", "tc"])
                    .is_some_and(|own| std::ptr::eq(own, cell))
            });
            self.read_block(control.unwrap_or(cell), &mut blocks)?;
            cells.push(match (continues("vMerge"), continues("hMerge")) {
                (true, _) if blocks.is_empty() => SourceCell::Above,
                (_, true) if blocks.is_empty() => SourceCell::Left,
                _ => SourceCell::Content(blocks),
            });
            cells.extend((1..count(cell, &["tcPr", "gridSpan"]).unwrap_or(1)).map(|_| SourceCell::Left));
        }
        Ok(cells)
    }

    fn read_paragraph(&mut self, element: &Element, blocks: &mut Vec<TextBlock>) -> Result<()> {
        let mut paragraph = Paragraph {
            style: element.value(&["pPr", "pStyle"]),
            ..Paragraph::default()
        };
        if is_on(element.at(&["pPr", "pageBreakBefore"])) && !blocks.is_empty() {
            paragraph.text.push(EXPLICIT_BREAK);
        }
        self.read_inline(element, &mut paragraph)?;
        let Paragraph { mut text, after, .. } = paragraph;
        let properties = self.styles.resolve(element);
        if let Some(list) = properties.list
            && let Some(start) = text.find(|letter: char| !letter.is_whitespace())
            && let Some(label) = self
                .numbering
                .next_label(list, properties.list_level.unwrap_or(0))
        {
            text.insert_str(start, &(label + " "));
        }
        if let Some(section) = element.at(&["pPr", "sectPr"])
            && section.value(&["type"]).as_deref() != Some("continuous")
        {
            text.push(EXPLICIT_BREAK);
        }
        match properties.heading_level() {
            _ if text.is_empty() => {}
            // Treat long headings as paragraphs, because legal contracts often give whole clauses a heading
            // style.
            Some(level) if text.len() < 200 => blocks.push(TextBlock::Heading(level, text)),
            _ => blocks.push(TextBlock::Paragraph(text)),
        }
        blocks.extend(after);
        Ok(())
    }

    fn read_inline(&mut self, parent: &Element, paragraph: &mut Paragraph) -> Result<()> {
        for element in &parent.children {
            let is_code = self.fields.iter().any(Option::is_some);
            match element.name.as_str() {
                "pPr" | "rPr" | "del" | "moveFrom" | "rt" => {}
                "r" if is_on(element.at(&["rPr", "vanish"])) && element.at(&["fldChar"]).is_none() => {}
                "t" if !is_code => self
                    .styles
                    .format(parent, paragraph.style.as_ref())
                    .push(&element.text.replace(['\n', '\r'], " "), &mut paragraph.text),
                "oMath" | "oMathPara" => paragraph.text += &equation::linearize_padded(element),
                "sym" => paragraph.text.push(run::symbol(element)),
                // This includes legacy equations.
                "OLEObject" => paragraph.push_unread(" [object] ", "An embedded object"),
                "instrText" => {
                    if let Some(Some(code)) = self.fields.last_mut() {
                        code.push_str(&element.text);
                    }
                }
                "fldSimple"
                    if element.descendants("t").is_empty() && element.descendants("sym").is_empty() =>
                {
                    paragraph.push_field(&element.attribute("instr").unwrap_or_default());
                }
                "sdt" if is_unfilled(element) => {
                    paragraph.text += UNFILLED;
                    self.read_inline(element, paragraph)?;
                }
                "tab" | "ptab" => paragraph.text.push(' '),
                "noBreakHyphen" => paragraph.text.push('-'),
                "br" if element.attribute("type").as_deref() == Some("page") => {
                    paragraph.text.push(EXPLICIT_BREAK);
                }
                "br" | "cr" => paragraph.text.push('\n'),
                "lastRenderedPageBreak" => paragraph.text.push(RENDERED_BREAK),
                "fldChar" => {
                    paragraph
                        .text
                        .extend(element.at(&["ffData"]).and_then(form_value));
                    let kind = element.attribute("fldCharType").unwrap_or_default();
                    if kind != "begin"
                        && let Some(Some(code)) = self.fields.pop()
                        && (kind == "end" || !code.to_uppercase().contains("SYMBOL"))
                    {
                        paragraph.push_field(&code);
                    }
                    if kind != "end" {
                        self.fields.push((kind == "begin").then(String::new));
                    }
                }
                "footnoteReference" | "endnoteReference" => {
                    let name = element.name.trim_end_matches("Reference").to_owned();
                    if let Some(note) = self
                        .notes
                        .remove(&(name, element.attribute("id").unwrap_or_default()))
                    {
                        // A note cannot contain notes, which also limits this recursion.
                        let others = std::mem::take(&mut self.notes);
                        self.read_block(&note, &mut paragraph.after)?;
                        self.notes = others;
                    }
                }
                "txbxContent" => self.read_block(element, &mut paragraph.after)?,
                _ => self.read_inline(element, paragraph)?,
            }
        }
        Ok(())
    }
}

fn is_unfilled(control: &Element) -> bool {
    is_on(control.at(&["sdtPr", "showingPlcHdr"]))
}

fn is_marked_header(row: &Element) -> bool {
    is_on(row.at(&["trPr", "tblHeader"]))
        || row
            .descendants("r")
            .iter()
            .all(|run| is_on(run.at(&["rPr", "b"])))
}

/// Returns the value of a check box or a drop-down list, which is not stored in the text runs.
fn form_value(field: &Element) -> Option<String> {
    if let Some(mark) = field.at(&["checkBox"]) {
        return Some(
            if is_on(mark.at(&["checked"]).or_else(|| mark.at(&["default"]))) {
                "☒"
            } else {
                "☐"
            }
            .to_owned(),
        );
    }
    let list = field.at(&["ddList"])?;
    let chosen = ["result", "default"]
        .into_iter()
        .find_map(|key| list.at(&[key])?.number("val"));
    list.children_named("listEntry")
        .nth(chosen.unwrap_or(0))?
        .attribute("val")
}
