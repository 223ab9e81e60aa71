//! Parser for plain text, reStructuredText and `AsciiDoc`: paragraphs, titles, code blocks and tables.
//!
//! reStructuredText blocks are recognized in all plain text, because such files are often named `.txt`.

use std::sync::Arc;

use super::PassageWriter;
use super::lines::{self, Line, LineReader, LineStyle};

mod asciidoc;
mod drawn;
mod rst;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProseDialect {
    Plain,
    AsciiDoc,
}

/// A code block or table. It may continue in the next segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ProseBlock {
    /// Code that is indented by more than this many columns.
    Literal(usize),
    /// An interactive Python session, up to the next blank line.
    Doctest,
    /// Code up to this closing line.
    Delimited(Arc<str>),
    Drawn(drawn::DrawnTable),
    ListTable(rst::ListTable),
    AsciiDocTable(asciidoc::AsciiDocTable),
}

struct BlockStart {
    /// Number of markup lines before the block's content.
    markup_lines: usize,
    block: ProseBlock,
}

/// How far a block extends into the lines that it was given.
#[derive(Debug, Clone, Copy)]
enum BlockExtent {
    /// The block ended after this many lines.
    Closed(usize),
    /// The block consumed all lines and may continue.
    Open,
}

/// Parses one segment that starts in `block`, and returns the block in which it ends.
pub(super) fn parse(
    text: &str,
    dialect: ProseDialect,
    mut block: Option<ProseBlock>,
    page: &mut PassageWriter,
) -> Option<ProseBlock> {
    let all: Vec<Line<'_>> = lines::with_offsets(text).collect();
    let mut rest = all.as_slice();
    loop {
        if let Some(open) = &mut block {
            let BlockExtent::Closed(count) = open.read(rest, page) else {
                return block;
            };
            page.tables.close();
            rest = &rest[count..];
        }
        let (count, opening) = parse_paragraphs(rest, dialect, page)?;
        rest = &rest[count + opening.markup_lines..];
        block = Some(opening.block);
    }
}

/// Parses prose up to the next block. Returns that block and the number of lines before it.
fn parse_paragraphs(
    all: &[Line<'_>],
    dialect: ProseDialect,
    page: &mut PassageWriter,
) -> Option<(usize, BlockStart)> {
    let mut prose = LineReader::new(LineStyle::Document);
    let mut found = None;
    for number in 0..all.len() {
        let lines = &all[number..];
        let opening = match dialect {
            ProseDialect::Plain => rst::block_start(lines, page).or_else(|| drawn::block_start(lines)),
            ProseDialect::AsciiDoc => asciidoc::block_start(lines, page),
        };
        if let Some(opening) = opening {
            found = Some((number, opening));
            break;
        }
        if dialect == ProseDialect::AsciiDoc {
            asciidoc::push_line(lines[0], &mut prose, page);
            continue;
        }
        rst::push_line(lines[0], &mut prose, page);
        if let Some(opening) = rst::literal_after(lines) {
            found = Some((number, opening));
            break;
        }
    }
    prose.finish(page);
    page.end_block();
    found
}

impl ProseBlock {
    fn read(&mut self, lines: &[Line<'_>], page: &mut PassageWriter) -> BlockExtent {
        let count_until = |ends: &dyn Fn(&str) -> bool| lines.iter().position(|(_, line)| ends(line));
        let (count, closing) = match self {
            Self::Drawn(table) => return table.read(lines, page),
            Self::ListTable(table) => return table.read(lines, page),
            Self::AsciiDocTable(table) => return table.read(lines, page),
            Self::Literal(outer) => (indented_block_len(lines, *outer, page), 0),
            Self::Doctest => (count_until(&is_blank), 0),
            Self::Delimited(marker) => (count_until(&|line| line.trim_end() == &**marker), 1),
        };
        page.write_code(|page| {
            let mut listing = LineReader::new(LineStyle::Listing);
            for (start, line) in &lines[..count.unwrap_or(lines.len())] {
                listing.push_str(line, *start, page);
            }
            listing.finish(page);
        });
        count.map_or(BlockExtent::Open, |count| BlockExtent::Closed(count + closing))
    }
}

fn is_blank(line: &str) -> bool {
    line.trim().is_empty()
}

/// Returns the width of a line's indentation. A tab counts as eight columns.
fn indent(line: &str) -> usize {
    let white = line.bytes().take_while(|byte| matches!(byte, b' ' | b'\t'));
    white.map(|byte| if byte == b'\t' { 8 } else { 1 }).sum()
}

/// Returns the number of lines before the first non-blank line that is indented by at most `outer`, or `None`
/// if there is no such line.
fn indented_block_len(lines: &[Line<'_>], outer: usize, page: &PassageWriter) -> Option<usize> {
    lines.iter().position(|(start, line)| {
        let is_continued = *start == 0 && page.starts_mid_line;
        !(is_continued || is_blank(line) || indent(line) > outer)
    })
}

/// Appends `tail`, a suffix of the line, to the current text.
fn push_tail((start, line): Line<'_>, tail: &str, page: &mut PassageWriter) {
    page.current.push_str(tail, start + line.len() - tail.len());
}

#[cfg(test)]
mod tests;
