//! Turns a table with merged and nested cells into plain rows under one header.

use crate::limits::{ByteBudget, Result};
use crate::text::{TextBlock, one_line};

/// Maximum number of columns that one cell can span.
pub(crate) const SPAN_MAX: usize = 256;

/// Precedes a table whose header is only assumed.
pub(crate) const DOUBTFUL_HEADER: &str = "[No header is marked below: the first row may be data.]";

pub(crate) enum SourceCell {
    Content(Vec<TextBlock>),
    /// Merged with the cell to its left.
    Left,
    /// Merged with the cell above.
    Above,
}

/// The cell texts of a row. `None` is a cell that is merged with the one to its left.
pub(crate) type Row = Vec<Option<String>>;

/// Returns a table's titles, the table, and the tables nested in it. A table with a single row or column is treated as
/// layout and flattened. `marks_header` is true if the file marks the first row as a header.
pub(crate) fn to_blocks(
    cells: Vec<Vec<SourceCell>>,
    marks_header: bool,
    budget: &mut ByteBudget,
) -> Result<Vec<TextBlock>> {
    if cells.len() < 2 || cells.iter().all(|row| row.len() < 2) {
        return Ok(flatten(cells));
    }
    let mut rows: Vec<Row> = Vec::new();
    let mut nested = Vec::new();
    for cells in cells {
        let mut row = Row::new();
        for (column, cell) in cells.into_iter().enumerate() {
            let text = match cell {
                SourceCell::Content(blocks) => Some(blocks_to_text(blocks, &mut nested)),
                SourceCell::Left => None,
                // Repeat the text, so that each row is self-contained.
                SourceCell::Above => rows
                    .last()
                    .and_then(|above| above.get(column)?.as_deref().map(one_line)),
            };
            budget.spend(size_of::<String>() + text.as_ref().map_or(0, String::len))?;
            row.push(text);
        }
        rows.push(row);
    }
    rows.retain(|row| {
        row.iter()
            .flatten()
            .any(|text| !text.trim_matches(' ').is_empty())
    });
    let is_title = |row: &&Row| row.iter().skip(1).all(Option::is_none);
    let titles = rows.iter().take_while(is_title).count();
    let mut blocks: Vec<TextBlock> = (rows.drain(..titles).flatten().flatten())
        .map(TextBlock::Paragraph)
        .collect();
    if let [upper, lower, _, ..] = &rows[..]
        && let Some(header) = join_header_rows(upper, lower)
    {
        rows.splice(..2, [header]);
    }
    let rows: Vec<Vec<String>> = rows.into_iter().map(cell_texts).collect();
    if !marks_header && starts_with_data(&rows) {
        blocks.extend(rows.iter().map(|row| TextBlock::Paragraph(row.join(" | "))));
    } else {
        if !marks_header && is_header_doubtful(&rows) {
            blocks.push(TextBlock::Paragraph(DOUBTFUL_HEADER.to_owned()));
        }
        blocks.push(TextBlock::Table(rows));
    }
    blocks.append(&mut nested);
    Ok(blocks)
}

/// Whether a table's first row cannot be distinguished from data, because no column has a label above cells that mostly
/// contain digits.
pub(crate) fn is_header_doubtful(rows: &[Vec<String>]) -> bool {
    let [first, rest @ ..] = rows else { return false };
    let has_digits = |cell: &String| cell.contains(char::is_numeric);
    let has_letters = |cell: &String| cell.contains(char::is_alphabetic);
    let is_label = |(column, upper): (usize, &String)| {
        let values = rest
            .iter()
            .filter_map(|row| row.get(column))
            .filter(|cell| has_digits(cell) && !(has_digits(upper) && has_letters(cell)));
        2 * values.count() > rest.len()
    };
    !rest.is_empty() && !first.iter().enumerate().any(is_label)
}

/// Whether a table has no header. That is the case if every row is a label with its value, or if every numeric
/// column has a number in the first row too. Years, dates and sequences such as 1, 2, 3 count as column names.
pub(crate) fn starts_with_data(rows: &[Vec<String>]) -> bool {
    let [first, second, ..] = rows else { return false };
    let is_number = |cell: &str| cell.contains(char::is_numeric) && !cell.contains(char::is_alphabetic);
    let is_date = |cell: &str| {
        cell.split(|letter: char| !letter.is_ascii_digit())
            .any(|part| matches!(part.parse(), Ok(1900..=2100)))
    };
    let above_numbers: Vec<_> = first
        .iter()
        .zip(second)
        .filter(|(_, lower)| is_number(lower))
        .collect();
    let steps: Vec<u32> = first.iter().flat_map(|cell| cell.trim().parse()).collect();
    rows.iter()
        .all(|row| row.first().is_some_and(|label| label.trim_end().ends_with(':')))
        || !above_numbers.is_empty()
            && !first[0].trim().is_empty()
            && (steps.len() < 3 || !steps.is_sorted())
            && above_numbers
                .iter()
                .all(|(upper, lower)| is_number(upper) && (!is_date(upper) || is_date(lower)))
}

/// Returns the content of a table that is used for layout. A row of short texts stays together.
pub(crate) fn flatten(cells: Vec<Vec<SourceCell>>) -> Vec<TextBlock> {
    let mut all = Vec::new();
    for row in cells {
        let contents = row.into_iter().filter_map(|cell| match cell {
            SourceCell::Content(blocks) if !blocks.is_empty() => Some(blocks),
            _ => None,
        });
        let contents: Vec<Vec<TextBlock>> = contents.collect();
        let lines = contents.iter().map(|blocks| match &blocks[..] {
            [TextBlock::Paragraph(text)] => Some(text.as_str()),
            _ => None,
        });
        match lines.collect::<Option<Vec<&str>>>() {
            Some(lines) if lines.len() > 1 => all.push(TextBlock::Paragraph(lines.join(" | "))),
            _ => all.extend(contents.into_iter().flatten()),
        }
    }
    all
}

pub(crate) fn cell_texts(row: Row) -> Vec<String> {
    row.into_iter().map(Option::unwrap_or_default).collect()
}

/// Joins a header of two rows, such as `Price` across `net` and `gross`. Returns `None` if the lower row is data.
pub(crate) fn join_header_rows(upper: &Row, lower: &Row) -> Option<Row> {
    let mut header = Row::new();
    let mut group = "";
    let mut has_group = false;
    let mut has_single = false;
    for column in 0..upper.len().max(lower.len()) {
        let below = lower.get(column).and_then(Option::as_deref).unwrap_or("");
        let is_merged = |column: usize| upper.get(column) == Some(&None);
        if !is_merged(column) {
            group = upper.get(column).and_then(Option::as_deref).unwrap_or("");
        }
        if is_merged(column) || is_merged(column + 1) {
            has_group = true;
        } else if group.is_empty() || below.is_empty() || one_line(group) == below {
            has_single = true;
        } else {
            return None;
        }
        let is_repeated = one_line(group) == below;
        header.push(Some(if is_repeated {
            group.to_owned()
        } else {
            format!("{group} {below}")
        }));
    }
    let has_number = lower
        .iter()
        .flatten()
        .any(|text| text.starts_with(char::is_numeric));
    (has_group && (has_single || !has_number)).then_some(header)
}

fn blocks_to_text(blocks: Vec<TextBlock>, nested: &mut Vec<TextBlock>) -> String {
    let mut texts = Vec::new();
    for block in blocks {
        match block {
            TextBlock::Paragraph(text) if text == DOUBTFUL_HEADER => nested.push(TextBlock::Paragraph(text)),
            TextBlock::Heading(_, text) | TextBlock::Paragraph(text) => texts.push(text),
            // Each row is read on its own, so it also includes the nested table's text.
            TextBlock::Table(rows) => {
                let lines: Vec<String> = rows.iter().map(|row| one_line(&row.join(", "))).collect();
                texts.push(lines.join("; "));
                nested.push(TextBlock::Table(rows));
            }
        }
    }
    texts.join(" ")
}
