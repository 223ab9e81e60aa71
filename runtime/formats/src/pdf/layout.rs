//! Writes the headings, paragraphs and tables of each page, and joins paragraphs and tables across page breaks.

use super::fragment::Fragment;
use super::grid::{self, HorizontalSpan, PdfTable};
use super::prose;
use crate::limits::Result;
use crate::text::TextBuilder;

/// A heading's font size relative to the page's main text, for levels 1 to 3.
const HEADING_RATIOS: [f64; 3] = [1.7, 1.35, 1.15];
const HEADING_BYTES_MAX: usize = 120;

/// A table that ends less than this many points above the bottom of its page may continue on the next page.
const BOTTOM_MARGIN: f64 = 150.0;

#[derive(Default)]
pub(super) struct Layout {
    /// The last line of the previous page, if it ended with a paragraph.
    last_line: Option<String>,
    /// The columns and header of a table that reached the end of the previous page.
    open_table: Option<(Vec<HorizontalSpan>, Vec<String>)>,
}

impl Layout {
    pub(super) fn write(
        &mut self,
        mut fragments: Vec<Fragment>,
        page: u32,
        text: &mut TextBuilder,
    ) -> Result<()> {
        remove_page_number(&mut fragments, page);
        let main_size = main_size(&fragments);
        let mut open_table = self.open_table.take();
        let mut start = 0;
        for mut table in grid::find_tables(&mut fragments) {
            let before = &fragments[start..table.range.start];
            self.write_prose(before, main_size, text)?;
            // Only a running header and footer may come between the two parts of a table.
            if let Some((columns, header)) = open_table.take()
                && before.len() <= 3
                && before.iter().all(|line| line.size <= main_size * 1.1)
                && table.rows[0] != header
                && columns.len() == table.columns.len()
                && columns
                    .iter()
                    .zip(&table.columns)
                    .all(|(above, below)| above.overlaps(*below))
            {
                table.rows.insert(0, header);
            }
            start = table.range.end;
            self.write_table(table, &fragments, text)?;
        }
        self.write_prose(&fragments[start..], main_size, text)
    }

    fn write_table(
        &mut self,
        mut table: PdfTable,
        fragments: &[Fragment],
        text: &mut TextBuilder,
    ) -> Result<()> {
        text.start_table();
        let has_header = !is_data(&table.rows[0]) && !crate::table::starts_with_data(&table.rows);
        if has_header && crate::table::is_header_doubtful(&table.rows) {
            text.write_paragraph(crate::table::DOUBTFUL_HEADER)?;
        }
        for row in &table.rows {
            if has_header {
                text.write_row(row)?;
            } else {
                text.write_paragraph(&row.join(" | "))?;
            }
        }
        let is_last = has_header
            && fragments[table.range.end - 1].y < BOTTOM_MARGIN
            && fragments.len() - table.range.end <= 3;
        self.open_table = is_last.then(|| (table.columns, table.rows.swap_remove(0)));
        self.last_line = None;
        Ok(())
    }

    fn write_prose(&mut self, fragments: &[Fragment], main_size: f64, text: &mut TextBuilder) -> Result<()> {
        let lines = prose::join_fragments(fragments);
        for (index, paragraph) in prose::paragraphs(&lines).into_iter().enumerate() {
            let content = prose::join_lines(paragraph.iter(), &lines);
            let is_title = content.len() <= HEADING_BYTES_MAX && !content.ends_with(['.', ',', '。']);
            let level = HEADING_RATIOS
                .iter()
                .position(|ratio| is_title && paragraph[0].size >= ratio * main_size);
            let last_line = self.last_line.take().filter(|_| index == 0);
            if let Some(level) = level {
                text.write_heading(level + 1, &content)?;
                continue;
            }
            if last_line.is_some_and(|last| prose::continues_sentence(&last, &content)) {
                text.continue_paragraph(&content)?;
            } else {
                text.write_paragraph(&content)?;
            }
            // A short line is more likely a footer than an interrupted sentence.
            self.last_line = paragraph
                .last()
                .map(|line| line.text.clone())
                .filter(|line| line.len() > 40);
        }
        Ok(())
    }
}

/// Whether a row is data rather than a header of years or dates. A row with a check box is data. Otherwise, most cells must
/// be numbers, and the row must either contain an amount (`1,250`, `7.5`) or start with a number that is not a year.
fn is_data(row: &[String]) -> bool {
    let is_number = |cell: &&String| cell.contains(char::is_numeric) && !cell.contains(char::is_alphabetic);
    let is_amount = |cell: &String| cell.contains(',') || cell.matches('.').count() == 1;
    let has_key = row.first().filter(is_number).is_some_and(|cell| cell.len() != 4);
    let mut numbers = row.iter().filter(is_number);
    row.iter().any(|cell| cell.contains(['☒', '☐']))
        || 2 * numbers.clone().count() > row.len() && (has_key || numbers.any(is_amount))
}

/// Removes the page number if it is the lowest text and alone on its line.
fn remove_page_number(fragments: &mut Vec<Fragment>, page: u32) {
    let is_lowest = |number: &Fragment| {
        fragments
            .iter()
            .filter(|it| it.y < number.y + number.size)
            .count()
            == 1
    };
    let lowest = (0..fragments.len()).min_by(|&one, &other| fragments[one].y.total_cmp(&fragments[other].y));
    if let Some(index) =
        lowest.filter(|&index| fragments[index].text.parse() == Ok(page) && is_lowest(&fragments[index]))
    {
        fragments.remove(index);
    }
}

/// Returns the median font size, weighted by text length.
fn main_size(fragments: &[Fragment]) -> f64 {
    let mut sizes: Vec<(f64, usize)> = fragments.iter().map(|it| (it.size, it.text.len())).collect();
    sizes.sort_by(|one, other| one.0.total_cmp(&other.0));
    let mut remaining = sizes.iter().map(|size| size.1).sum::<usize>() / 2;
    let median = sizes.into_iter().find(|&(_, length)| {
        remaining = remaining.saturating_sub(length);
        remaining == 0
    });
    median.map_or(0.0, |(size, _)| size)
}
