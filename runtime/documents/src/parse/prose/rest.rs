//! reStructuredText literal blocks, code directives, admonitions and list tables.

use super::{Block, Extent, Opening, end_of_indented, indent, is_blank, push_tail};
use crate::parse::Page;
use crate::parse::lines::{Line, Lines};
use crate::parse::markdown::is_admonition;
use crate::parse::table::{self, Row, RowKind};

const CODE: [&str; 11] = [
    "code",
    "code-block",
    "code-tab",
    "console",
    "doctest",
    "ipython",
    "parsed-literal",
    "prompt",
    "sourcecode",
    "testcode",
    "testoutput",
];

/// A `list-table` directive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListTable {
    outer: usize,
    /// `None` until the first row is read.
    rows: Option<usize>,
    /// Number of header rows that remain to be read.
    header_rows: usize,
    column: usize,
}

/// Returns the name of the directive that a line starts, and the rest of the line.
fn directive(line: &str) -> Option<(&str, &str)> {
    let (name, rest) = line.trim_start().strip_prefix(".. ")?.split_once("::")?;
    Some((name.trim(), rest))
}

/// Returns the block that starts on the first line. A table's title is written to `page`.
pub(super) fn opening(lines: &[Line<'_>], page: &mut Page) -> Option<Opening> {
    let (_, line) = lines[0];
    if line.trim_start().starts_with(">>> ") && !page.current.has_text() && is_session(lines) {
        return Some(Opening {
            markup: 0,
            block: Block::Session,
        });
    }
    let (name, title) = directive(line).filter(|(name, _)| *name == "list-table" || CODE.contains(name))?;
    let outer = indent(line);
    let options = lines[1..].iter().map(|(_, line)| *line);
    let options: Vec<&str> = options
        .take_while(|line| indent(line) > outer && line.trim_start().starts_with(':'))
        .collect();
    let markup = 1 + options.len();
    if name != "list-table" {
        let block = Block::Literal(outer);
        return Some(Opening { markup, block });
    }
    page.end_block();
    push_tail(lines[0], title, page);
    let header_rows = options
        .iter()
        .find_map(|option| option.trim().strip_prefix(":header-rows:")?.trim().parse().ok());
    let block = Block::ListTable(ListTable {
        outer,
        rows: None,
        header_rows: header_rows.unwrap_or(0),
        column: 0,
    });
    Some(Opening { markup, block })
}

/// Whether a line that starts with `>>>` is Python, rather than a quoted reply in an email.
fn is_session(lines: &[Line<'_>]) -> bool {
    let (_, line) = lines[0];
    indent(line) > 0 || line.contains(['(', '=', '[']) || line.contains("import ")
}

/// Returns the literal block that the first line introduces with `::`.
pub(super) fn literal_after(lines: &[Line<'_>]) -> Option<Opening> {
    let (_, line) = lines[0];
    let content = line.trim();
    let is_followed_by_blank = lines.get(1).is_none_or(|(_, next)| is_blank(next));
    if !content.ends_with("::")
        || content.ends_with(":::")
        || content.starts_with(".. ")
        || !is_followed_by_blank
    {
        return None;
    }
    let (marker, text) = content.split_once(' ').unwrap_or_default();
    let number = marker.strip_suffix(['.', ')']).unwrap_or("x");
    let is_item = matches!(marker, "-" | "*" | "+") || number == "#" || number.parse::<u32>().is_ok();
    let outer = indent(line)
        + if is_item {
            content.len() - text.trim_start().len()
        } else {
            0
        };
    Some(Opening {
        markup: 1,
        block: Block::Literal(outer),
    })
}

/// Adds a line of prose, omitting link targets and admonition markers.
pub(super) fn push((start, line): Line<'_>, prose: &mut Lines, page: &mut Page) {
    let content = line.trim();
    let shown = match directive(line) {
        Some((name, rest)) if is_admonition(name) => rest,
        None if content.starts_with(".. _") && content.ends_with(':') => &line[line.trim_end().len()..],
        _ => line,
    };
    prose.push_str(shown, start + line.len() - shown.len(), page);
}

impl ListTable {
    pub(super) fn read(&mut self, lines: &[Line<'_>], page: &mut Page) -> Extent {
        let end = end_of_indented(lines, self.outer, page);
        let mut row = Row::at(self.column);
        for (start, line) in lines[..end.unwrap_or(lines.len())].iter().copied() {
            let mut content = line.trim_start();
            if content.is_empty() {
                continue;
            }
            let rows = *self.rows.get_or_insert_with(|| indent(line));
            if let Some(first) = item(content).filter(|_| indent(line) == rows) {
                self.end_row(std::mem::take(&mut row), page);
                content = item(first).unwrap_or(first);
            } else if let Some(cell) = item(content).filter(|_| indent(line) < rows + 4) {
                row.end_cell(page);
                content = cell;
            }
            page.current.push_line_end((start, start));
            push_tail((start, line), content, page);
        }
        self.column = row.column();
        self.end_row(row, page);
        end.map_or(Extent::Open, Extent::Closed)
    }

    fn end_row(&mut self, mut row: Row, page: &mut Page) {
        row.end_cell(page);
        let kind = if self.header_rows > 0 && row.has_text() {
            self.header_rows -= 1;
            RowKind::Header
        } else {
            RowKind::Data
        };
        table::end_row(row, kind, page);
    }
}

fn item(content: &str) -> Option<&str> {
    let rest = content.strip_prefix(['*', '-', '+'])?;
    (rest.is_empty() || rest.starts_with(char::is_whitespace)).then(|| rest.trim_start())
}
