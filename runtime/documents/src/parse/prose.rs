//! Parser for plain text, reStructuredText and `AsciiDoc`: paragraphs, titles, code blocks and tables.
//!
//! reStructuredText blocks are recognized in all plain text, because such files are often named `.txt`.

use std::sync::Arc;

use super::Page;
use super::lines::{self, Line, Lines, Style};

mod asciidoc;
mod drawn;
mod rest;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Plain,
    AsciiDoc,
}

/// A code block or table. It may continue in the next segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Block {
    /// Code that is indented by more than this many columns.
    Literal(usize),
    /// An interactive Python session, up to the next blank line.
    Session,
    /// Code up to this closing line.
    Delimited(Arc<str>),
    Drawn(drawn::Table),
    ListTable(rest::ListTable),
    AsciiDocTable(asciidoc::Table),
}

struct Opening {
    /// Number of markup lines before the block's content.
    markup: usize,
    block: Block,
}

/// The result of passing lines to a block.
#[derive(Debug, Clone, Copy)]
enum Extent {
    /// The block ended after this many lines.
    Closed(usize),
    /// The block consumed all lines and may continue.
    Open,
}

/// Parses one segment that starts in `block`, and returns the block in which it ends.
pub(super) fn parse(
    text: &str,
    dialect: Dialect,
    mut block: Option<Block>,
    page: &mut Page,
) -> Option<Block> {
    let all: Vec<Line<'_>> = lines::of(text).collect();
    let mut rest = all.as_slice();
    loop {
        if let Some(open) = &mut block {
            let Extent::Closed(count) = open.read(rest, page) else {
                return block;
            };
            page.tables.close();
            rest = &rest[count..];
        }
        let (count, opening) = paragraphs(rest, dialect, page)?;
        rest = &rest[count + opening.markup..];
        block = Some(opening.block);
    }
}

/// Parses prose up to the next block. Returns that block and the number of lines before it.
fn paragraphs(all: &[Line<'_>], dialect: Dialect, page: &mut Page) -> Option<(usize, Opening)> {
    let mut prose = Lines::new(Style::Document);
    let mut found = None;
    for number in 0..all.len() {
        let lines = &all[number..];
        let opening = match dialect {
            Dialect::Plain => rest::opening(lines, page).or_else(|| drawn::opening(lines)),
            Dialect::AsciiDoc => asciidoc::opening(lines, page),
        };
        if let Some(opening) = opening {
            found = Some((number, opening));
            break;
        }
        if dialect == Dialect::AsciiDoc {
            asciidoc::push(lines[0], &mut prose, page);
            continue;
        }
        rest::push(lines[0], &mut prose, page);
        if let Some(opening) = rest::literal_after(lines) {
            found = Some((number, opening));
            break;
        }
    }
    prose.finish(page);
    page.end_block();
    found
}

impl Block {
    fn read(&mut self, lines: &[Line<'_>], page: &mut Page) -> Extent {
        let count_until = |ends: &dyn Fn(&str) -> bool| lines.iter().position(|(_, line)| ends(line));
        let (count, closing) = match self {
            Self::Drawn(table) => return table.read(lines, page),
            Self::ListTable(table) => return table.read(lines, page),
            Self::AsciiDocTable(table) => return table.read(lines, page),
            Self::Literal(outer) => (end_of_indented(lines, *outer, page), 0),
            Self::Session => (count_until(&is_blank), 0),
            Self::Delimited(marker) => (count_until(&|line| line.trim_end() == &**marker), 1),
        };
        page.code(|page| {
            let mut listing = Lines::new(Style::Listing);
            for (start, line) in &lines[..count.unwrap_or(lines.len())] {
                listing.push_str(line, *start, page);
            }
            listing.finish(page);
        });
        count.map_or(Extent::Open, |count| Extent::Closed(count + closing))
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

/// Returns the number of lines in a block whose marker has the indentation `outer`, if the block ends in these lines.
fn end_of_indented(lines: &[Line<'_>], outer: usize, page: &Page) -> Option<usize> {
    lines.iter().position(|(start, line)| {
        let is_continued = *start == 0 && page.is_in_line;
        !(is_continued || is_blank(line) || indent(line) > outer)
    })
}

/// Appends `tail`, a suffix of the line, to the current text.
fn push_tail((start, line): Line<'_>, tail: &str, page: &mut Page) {
    page.current.push_str(tail, start + line.len() - tail.len());
}

#[cfg(test)]
mod tests;
