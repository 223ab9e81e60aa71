//! Plain text in a message: flowed lines, quoted replies, and tables with pipes or separators.

use crate::limits::{Result, damaged};
use crate::text::TextBuilder;

/// Joins the lines of `format=flowed` text (RFC 3676). `space` replaces the space that marks a soft break.
pub(super) fn unflow(content: &str, space: &str) -> String {
    let mut text = String::new();
    let mut open_depth = None;
    for line in content.lines() {
        let unquoted = line.trim_start_matches('>');
        let depth = line.len() - unquoted.len();
        if open_depth != Some(depth) {
            text.extend(["\n", &line[..depth], " "]);
        }
        let unstuffed = unquoted.strip_prefix(' ').unwrap_or(unquoted);
        if unstuffed.is_empty() && open_depth == Some(depth) {
            text.push('\n');
        }
        let soft = unstuffed.strip_suffix(' ').filter(|_| unstuffed != "-- ");
        text.extend(soft.map_or([unstuffed, ""], |words| [words, space]));
        open_depth = soft.map(|_| depth);
    }
    text
}

/// Writes paragraphs and Markdown tables. A quoted paragraph keeps only the `>` markers of its first line.
pub(super) fn write(content: &str, text: &mut TextBuilder) -> Result<()> {
    let lines: Vec<(&str, &str)> = content.lines().map(split_quote).collect();
    let depth = |marks: &str| marks.matches('>').count();
    let belong_together = |last: &(&str, &str), next: &(&str, &str)| {
        depth(last.0) == depth(next.0) && last.1.is_empty() == next.1.is_empty()
    };
    for block in lines
        .chunk_by(belong_together)
        .filter(|block| !block[0].1.is_empty())
    {
        let mut rest: Vec<&str> = block.iter().map(|line| line.1).collect();
        let is_rule = |line: &str| {
            line.contains('|') && line.contains("--") && line.chars().all(|it| "|-+: ".contains(it))
        };
        let header = rest
            .windows(2)
            .position(|pair| pair[0].contains('|') && is_rule(pair[1]));
        let table = rest.split_off(header.unwrap_or(rest.len()));
        if !rest.is_empty() {
            text.write_paragraph(&format!("{}{}", block[0].0, rest.join("\n")))?;
        }
        text.start_table();
        let rows = table.iter().take_while(|line| line.contains('|')).count();
        for line in table[..rows].iter().filter(|line| !is_rule(line)) {
            let cells = line.strip_prefix('|').unwrap_or(line).split('|');
            text.write_row(&cells.map(str::to_owned).collect::<Vec<_>>())?;
        }
        text.write_paragraph(&table[rows..].join("\n"))?;
    }
    Ok(())
}

/// Writes comma-, semicolon- or tab-separated values as a table. Lines above the header are paragraphs.
pub(super) fn write_separated(content: &str, text: &mut TextBuilder) -> Result<()> {
    let regularity = |separator: &u8| {
        let lines = content.lines().take(20);
        lines.filter(|line| line.contains(char::from(*separator))).count()
    };
    let separator = b",;\t".iter().copied().max_by_key(regularity).unwrap_or(b',');
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter(separator).has_headers(false).flexible(true);
    let mut has_header = false;
    for record in builder.from_reader(content.as_bytes()).records() {
        let cells: Vec<String> = record.map_err(damaged)?.iter().map(str::to_owned).collect();
        has_header |= cells.iter().skip(1).any(|cell| !cell.trim().is_empty());
        if has_header {
            text.write_row(&cells)?;
        } else {
            text.write_paragraph(&cells.concat())?;
        }
    }
    Ok(())
}

fn split_quote(line: &str) -> (&str, &str) {
    let words = line.trim_start_matches(['>', ' ', '\t']);
    (&line[..line.len() - words.len()], words.trim_end())
}
