//! Assigns locations to the blocks of a Word document. The file has no fixed layout, so page numbers are used only if
//! the page breaks are known.

use anthill_contracts::ports::extractor::DocumentPart;
use anthill_text::line::shorten;

use crate::limits::Result;
use crate::text::{TextBlock, TextBuilder, one_line};

// Both marks are white space, and cannot occur in XML.
/// A page break that the author inserted.
pub(super) const EXPLICIT_BREAK: char = '\u{C}';
/// A page break that Word recorded when it last laid out the document.
pub(super) const RENDERED_BREAK: char = '\u{B}';

/// The number of lines that fit on a page in any common font. `LINE_BYTES` is the length of such a line.
const PAGE_LINES: usize = 24;
const LINE_BYTES: usize = 80;

/// Returns the kind of page break mark that reliably separates all pages, if any. `page_count` is the count
/// that the file states.
pub(super) fn reliable_break(blocks: &[TextBlock], page_count: Option<usize>) -> Option<char> {
    let mut rendered = 0;
    let mut lines = 0;
    let mut lines_max = 0;
    let mut measure = |text: &str| {
        for (index, piece) in text.split(EXPLICIT_BREAK).enumerate() {
            let added: usize = piece.lines().map(|line| line.len().div_ceil(LINE_BYTES)).sum();
            lines = added + if index == 0 { lines } else { 0 };
            lines_max = lines_max.max(lines);
        }
    };
    for block in blocks {
        match block {
            TextBlock::Heading(_, text) | TextBlock::Paragraph(text) => {
                rendered += text.matches(RENDERED_BREAK).count();
                measure(text);
            }
            TextBlock::Table(rows) => {
                for row in rows {
                    rendered += count_breaks(row, RENDERED_BREAK);
                    measure(&row.concat());
                }
            }
        }
    }
    if rendered > 0 {
        (page_count == Some(rendered + 1)).then_some(RENDERED_BREAK)
    } else {
        (lines_max <= PAGE_LINES).then_some(EXPLICIT_BREAK)
    }
}

pub(super) fn write_by_page(blocks: &[TextBlock], mark: char, text: &mut TextBuilder) -> Result<()> {
    let mut page = 1_u32;
    let mut turn = |count: usize, text: &mut TextBuilder| {
        page = page.saturating_add(u32::try_from(count).unwrap_or(u32::MAX));
        text.set_location(DocumentPart::Page(page));
    };
    let leading = |content: &str| {
        content[..content.len() - content.trim_start().len()]
            .matches(mark)
            .count()
    };
    turn(0, text);
    for block in blocks {
        match block {
            TextBlock::Heading(level, content) => {
                turn(leading(content), text);
                text.write_heading(*level, content)?;
                turn(content.trim_start().matches(mark).count(), text);
            }
            TextBlock::Paragraph(content) => {
                let mut is_started = false;
                for (index, piece) in content.split(mark).enumerate() {
                    turn(usize::from(index > 0), text);
                    if is_started {
                        text.continue_paragraph(piece)?;
                    } else {
                        text.write_paragraph(piece)?;
                        is_started = !one_line(piece).is_empty();
                    }
                }
            }
            TextBlock::Table(rows) => {
                text.start_table();
                for row in rows {
                    let before = row.first().map_or(0, |cell| leading(cell));
                    turn(before, text);
                    text.write_row(row)?;
                    turn(count_breaks(row, mark) - before, text);
                }
            }
        }
    }
    Ok(())
}

/// Writes blocks with their section heading as the location. Before the first heading, paragraphs and tables are
/// numbered instead.
pub(super) fn write_by_section(blocks: &[TextBlock], text: &mut TextBuilder) -> Result<()> {
    let mut is_in_section = false;
    let mut paragraphs = 0;
    let mut tables = 0;
    for block in blocks {
        match block {
            TextBlock::Heading(_, content) | TextBlock::Paragraph(content) if content.trim().is_empty() => {}
            TextBlock::Heading(_, title) => {
                is_in_section = true;
                text.set_location(DocumentPart::Named(format!(
                    "section {}",
                    shorten(&one_line(title), 60)
                )));
            }
            _ if is_in_section => {}
            TextBlock::Paragraph(_) => {
                paragraphs += 1;
                text.set_location(DocumentPart::Named(format!("paragraph {paragraphs}")));
            }
            TextBlock::Table(_) => {
                tables += 1;
                text.set_location(DocumentPart::Named(format!("table {tables}")));
            }
        }
        text.write_blocks(std::slice::from_ref(block))?;
    }
    Ok(())
}

/// Counts the page breaks in a table row. Word records a break in each cell of a row that it splits.
fn count_breaks(row: &[String], mark: char) -> usize {
    row.iter()
        .map(|cell| cell.matches(mark).count())
        .max()
        .unwrap_or(0)
}
