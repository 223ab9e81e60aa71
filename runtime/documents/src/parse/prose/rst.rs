//! reStructuredText literal blocks, code directives, admonitions and list tables.

use super::{BlockExtent, BlockStart, ProseBlock, indent, indented_block_len, is_blank, push_tail};
use crate::parse::PassageWriter;
use crate::parse::lines::{Line, LineReader};
use crate::parse::markdown::is_admonition;
use crate::parse::table::{self, RowBuilder, RowKind};

const CODE_DIRECTIVES: [&str; 11] = [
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
    directive_indent: usize,
    /// `None` until the first row is read.
    row_indent: Option<usize>,
    /// Number of header rows that remain to be read.
    header_rows: usize,
    column: usize,
}

/// Returns the name of the directive that a line starts, and the rest of the line.
fn parse_directive(line: &str) -> Option<(&str, &str)> {
    let (name, rest) = line.trim_start().strip_prefix(".. ")?.split_once("::")?;
    Some((name.trim(), rest))
}

/// Returns the block that starts on the first line. A table's title is written to `page`.
pub(super) fn block_start(lines: &[Line<'_>], page: &mut PassageWriter) -> Option<BlockStart> {
    let (_, line) = lines[0];
    if line.trim_start().starts_with(">>> ") && !page.current.has_text() && is_doctest(lines) {
        return Some(BlockStart {
            markup_lines: 0,
            block: ProseBlock::Doctest,
        });
    }
    let (name, title) =
        parse_directive(line).filter(|(name, _)| *name == "list-table" || CODE_DIRECTIVES.contains(name))?;
    let directive_indent = indent(line);
    let options = lines[1..].iter().map(|(_, line)| *line);
    let options: Vec<&str> = options
        .take_while(|line| indent(line) > directive_indent && line.trim_start().starts_with(':'))
        .collect();
    let markup_lines = 1 + options.len();
    if name != "list-table" {
        let block = ProseBlock::Literal(directive_indent);
        return Some(BlockStart { markup_lines, block });
    }
    page.end_block();
    push_tail(lines[0], title, page);
    let header_rows = options
        .iter()
        .find_map(|option| option.trim().strip_prefix(":header-rows:")?.trim().parse().ok());
    let block = ProseBlock::ListTable(ListTable {
        directive_indent,
        row_indent: None,
        header_rows: header_rows.unwrap_or(0),
        column: 0,
    });
    Some(BlockStart { markup_lines, block })
}

/// Whether a line that starts with `>>>` is Python, rather than a quoted reply in an email.
fn is_doctest(lines: &[Line<'_>]) -> bool {
    let (_, line) = lines[0];
    indent(line) > 0 || line.contains(['(', '=', '[']) || line.contains("import ")
}

/// Returns the literal block that the first line introduces with `::`.
pub(super) fn literal_after(lines: &[Line<'_>]) -> Option<BlockStart> {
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
    Some(BlockStart {
        markup_lines: 1,
        block: ProseBlock::Literal(outer),
    })
}

/// Adds a line of prose, omitting link targets and admonition markers.
pub(super) fn push_line((start, line): Line<'_>, prose: &mut LineReader, page: &mut PassageWriter) {
    let content = line.trim();
    let shown = match parse_directive(line) {
        Some((name, rest)) if is_admonition(name) => rest,
        None if content.starts_with(".. _") && content.ends_with(':') => &line[line.trim_end().len()..],
        _ => line,
    };
    prose.push_str(shown, start + line.len() - shown.len(), page);
}

impl ListTable {
    pub(super) fn read(&mut self, lines: &[Line<'_>], page: &mut PassageWriter) -> BlockExtent {
        let end = indented_block_len(lines, self.directive_indent, page);
        let mut row = RowBuilder::starting_at(self.column);
        for (start, line) in lines[..end.unwrap_or(lines.len())].iter().copied() {
            let mut content = line.trim_start();
            if content.is_empty() {
                continue;
            }
            let rows = *self.row_indent.get_or_insert_with(|| indent(line));
            if let Some(first) = list_item_text(content).filter(|_| indent(line) == rows) {
                self.end_row(std::mem::take(&mut row), page);
                content = list_item_text(first).unwrap_or(first);
            } else if let Some(cell) = list_item_text(content).filter(|_| indent(line) < rows + 4) {
                row.end_cell(page);
                content = cell;
            }
            page.current.push_line_end((start, start));
            push_tail((start, line), content, page);
        }
        self.column = row.next_column();
        self.end_row(row, page);
        end.map_or(BlockExtent::Open, BlockExtent::Closed)
    }

    fn end_row(&mut self, mut row: RowBuilder, page: &mut PassageWriter) {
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

fn list_item_text(content: &str) -> Option<&str> {
    let rest = content.strip_prefix(['*', '-', '+'])?;
    (rest.is_empty() || rest.starts_with(char::is_whitespace)).then(|| rest.trim_start())
}
