//! Extracts the headings, paragraphs and tables of an HTML body. Layout tables, which are common in email, yield only
//! their content.

use html5gum::{DefaultEmitter, StartTag, Token, Tokenizer};

use crate::limits::{ByteBudget, Result, TEXT_BYTES_MAX};
use crate::table::{self, SPAN_MAX, SourceCell};
use crate::text::{TextBlock, push_struck, to_superscript};

const BLOCK_ELEMENTS: &[&str] = &[
    "p",
    "div",
    "li",
    "dt",
    "dd",
    "ul",
    "ol",
    "blockquote",
    "pre",
    "hr",
    "section",
    "article",
    "header",
    "footer",
    "center",
    "caption",
    "address",
    "figure",
    "nav",
    "main",
    "aside",
];

#[derive(Default)]
struct HtmlTable {
    /// The blocks before the table, in the enclosing cell or body.
    before: Vec<TextBlock>,
    rows: Vec<Vec<SourceCell>>,
    /// For each column, the number of rows that are still covered by the `rowspan` of a cell above.
    covered: Vec<usize>,
    /// The columns and rows that the open cell spans.
    open_cell: Option<(usize, usize)>,
    is_layout: bool,
    /// Whether the first row ends with a `th`.
    marks_header: bool,
}

struct HtmlReader {
    blocks: Vec<TextBlock>,
    line: String,
    heading: Option<usize>,
    is_preformatted: bool,
    /// The open element whose content is not shown.
    hidden: Option<String>,
    /// The open superscript or strikethrough element.
    effect: Option<String>,
    tables: Vec<HtmlTable>,
    budget: ByteBudget,
}

pub(super) fn extract_blocks(html: &str) -> Result<Vec<TextBlock>> {
    let mut emitter = DefaultEmitter::default();
    emitter.naively_switch_states(true);
    let mut reader = HtmlReader {
        blocks: Vec::new(),
        line: String::new(),
        heading: None,
        is_preformatted: false,
        hidden: None,
        effect: None,
        tables: Vec::new(),
        budget: ByteBudget::new(TEXT_BYTES_MAX),
    };
    for token in Tokenizer::new_with_emitter(html, emitter).flatten() {
        match token {
            Token::StartTag(tag) => reader.open(&tag)?,
            Token::EndTag(tag) => reader.close(&String::from_utf8_lossy(&tag.name))?,
            Token::String(text) if reader.hidden.is_none() => {
                let breaks: &[char] = if reader.is_preformatted {
                    &[]
                } else {
                    &['\n', '\r']
                };
                let text = String::from_utf8_lossy(&text).replace(breaks, " ");
                match reader.effect.as_deref() {
                    None => reader.line += &text,
                    Some("sup") => reader.line += &to_superscript(&text),
                    Some(_) => push_struck(&mut reader.line, &text),
                }
            }
            _ => {}
        }
    }
    while !reader.tables.is_empty() {
        reader.close("table")?;
    }
    reader.end_block();
    Ok(reader.blocks)
}

impl HtmlReader {
    fn open(&mut self, tag: &StartTag<()>) -> Result<()> {
        let name = String::from_utf8_lossy(&tag.name);
        let attribute = |name: &str| {
            tag.attributes
                .get(name.as_bytes())
                .map(|it| String::from_utf8_lossy(it))
        };
        let span = |name: &str| {
            attribute(name)
                .and_then(|it| it.parse().ok())
                .unwrap_or(1)
                .clamp(1, SPAN_MAX)
        };
        match name.as_ref() {
            "script" | "style" | "title" => self.hidden = Some(name.into_owned()),
            "sup" | "s" | "strike" | "del" => self.effect = Some(name.into_owned()),
            "br" => self.line.push('\n'),
            "table" => {
                self.end_block();
                if let Some(outer) = self.tables.last_mut() {
                    outer.is_layout = true;
                }
                self.tables.push(HtmlTable {
                    before: std::mem::take(&mut self.blocks),
                    is_layout: attribute("role").as_deref() == Some("presentation"),
                    ..HtmlTable::default()
                });
            }
            "tr" | "td" | "th" => {
                self.end_cell();
                self.budget.spend(span("colspan") * span("rowspan"))?;
                if let Some(table) = self.tables.last_mut() {
                    if name == "tr" || table.rows.is_empty() {
                        table.rows.push(Vec::new());
                        table.fill_covered_columns();
                    }
                    if table.rows.len() == 1 {
                        table.marks_header = name == "th";
                    }
                    table.open_cell = (name != "tr").then(|| (span("colspan"), span("rowspan")));
                }
            }
            _ => {
                self.close(&name)?;
                self.is_preformatted |= name == "pre";
                self.heading = heading_level(&name).or(self.heading);
            }
        }
        Ok(())
    }

    fn close(&mut self, name: &str) -> Result<()> {
        self.hidden.take_if(|hidden| hidden == name);
        self.effect.take_if(|effect| effect == name);
        if name == "table" {
            self.end_cell();
            if let Some(table) = self.tables.pop() {
                self.blocks = table.before;
                self.blocks.extend(if table.is_layout {
                    table::flatten(table.rows)
                } else {
                    table::to_blocks(table.rows, table.marks_header, &mut self.budget)?
                });
            }
        } else if heading_level(name).is_some() || BLOCK_ELEMENTS.contains(&name) {
            self.end_block();
            self.heading = None;
            self.is_preformatted &= name != "pre";
        }
        Ok(())
    }

    fn end_block(&mut self) {
        let text = std::mem::take(&mut self.line);
        match self.heading {
            _ if text.trim().is_empty() => {}
            Some(level) => self.blocks.push(TextBlock::Heading(level, text)),
            None => self.blocks.push(TextBlock::Paragraph(text)),
        }
    }

    fn end_cell(&mut self) {
        self.end_block();
        let Some(table) = self.tables.last_mut() else {
            return;
        };
        let (Some((columns, rows)), Some(row)) = (table.open_cell.take(), table.rows.last_mut()) else {
            // A caption, or other text outside of cells.
            table.before.append(&mut self.blocks);
            return;
        };
        let first = row.len();
        row.push(SourceCell::Content(std::mem::take(&mut self.blocks)));
        row.extend((1..columns).map(|_| SourceCell::Left));
        table.covered.resize(table.covered.len().max(row.len()), 0);
        table.covered[first..row.len()].fill(rows - 1);
        table.fill_covered_columns();
    }
}

impl HtmlTable {
    fn fill_covered_columns(&mut self) {
        if let Some(row) = self.rows.last_mut() {
            while let Some(remaining @ 1..) = self.covered.get_mut(row.len()) {
                *remaining -= 1;
                row.push(SourceCell::Above);
            }
        }
    }
}

fn heading_level(name: &str) -> Option<usize> {
    name.strip_prefix('h')?.parse().ok()
}
