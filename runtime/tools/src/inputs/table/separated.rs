//! The rows of a CSV or TSV file.

use std::collections::BTreeSet;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::table::{Cell, TableFormat, TableRequest, invalid};

use super::{Table, find_header, has_text, of_grid};
use crate::inputs::parse::header::SAMPLE_ROWS;
use crate::inputs::parse::values::{DELIMITERS, declaration, delimiter};

/// The separator of a file with one column. UTF-8 never has this byte.
const NONE: u8 = 0xff;

#[derive(Clone, Copy)]
struct Dialect {
    separator: u8,
    has_quotes: bool,
}

pub(super) fn read(name: &str, whole: &str, request: &TableRequest) -> Table {
    let declared = declaration(whole);
    let text = &whole[declared.map_or(0, |(_, length)| length)..];
    let is_tsv = TableFormat::of(name) == Some(TableFormat::Tsv);
    let guess = if is_tsv && declared.is_none() && text.contains('\t') {
        b'\t'
    } else {
        delimiter(whole)
    };
    // The best separator gives the earliest header with several columns.
    let rank = |separator| {
        let rows = rows(
            text,
            Dialect {
                separator,
                has_quotes: true,
            },
        )
        .take(SAMPLE_ROWS)
        .filter_map(Result::ok);
        let (header, range) = find_header(&rows.collect::<Vec<_>>(), request).ok()?;
        Some((header.columns.len() == 1, range.start))
    };
    let others = DELIMITERS
        .into_iter()
        .filter(|_| declared.is_none() && (!request.columns.is_empty() || request.header.is_some()));
    let best = [guess]
        .into_iter()
        .chain(others)
        .filter_map(|separator| Some((rank(separator)?, separator)))
        .min_by_key(|(rank, _)| *rank);
    let separator = best.map_or(
        guess,
        |((is_single, _), separator)| if is_single { NONE } else { separator },
    );
    let read = |has_quotes| {
        of_grid(
            rows(
                text,
                Dialect {
                    separator,
                    has_quotes,
                },
            ),
            request,
        )
    };
    // Many programs write tabs, or a single column, without any quoting.
    let (mut header, batches) = read(true).or_else(|error| {
        let widths = rows(
            text,
            Dialect {
                separator,
                has_quotes: false,
            },
        )
        .flatten()
        .map(|row| row.len());
        if [b'\t', NONE].contains(&separator) && widths.collect::<BTreeSet<_>>().len() == 1 {
            read(false)
        } else {
            Err(error)
        }
    })?;
    header.separator = Some(separator).filter(|separator| ![b'\t', NONE].contains(separator));
    if is_tsv || separator == b'\t' {
        header.format = TableFormat::Tsv;
    }
    Ok((header, batches))
}

fn rows(text: &str, dialect: Dialect) -> impl Iterator<Item = Result<Vec<Cell>, UserError>> {
    let reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(dialect.separator)
        .quoting(dialect.has_quotes)
        .from_reader(text.as_bytes());
    reader.into_records().map(move |record| {
        let record = record.map_err(invalid)?;
        let start = usize::try_from(record.position().map_or(0, csv::Position::byte)).map_err(invalid)?;
        let written = text[start..].trim_start_matches(['\r', '\n']);
        if dialect.has_quotes && !is_written_as(&record, written) {
            let line = text[..text.len() - written.len()].lines().count() + 1;
            return Err(invalid(format!("line {line} has an unbalanced quotation mark: enclose the cell in `\"`, and double each `\"` in it")));
        }
        Ok(record.iter().map(|cell| Cell::Text(cell.to_owned())).collect())
    }).filter(has_text)
}

/// Whether a text starts with exactly these cells. The parser accepts a stray quotation mark, and drops it or joins rows.
fn is_written_as(record: &csv::StringRecord, text: &str) -> bool {
    record
        .iter()
        .try_fold(text, |rest, cell| {
            let after = match rest.strip_prefix('"') {
                Some(inner) => inner
                    .strip_prefix(&cell.replace('"', "\"\""))?
                    .strip_prefix('"')?,
                None => rest.strip_prefix(cell)?,
            };
            Some(after.get(1..).unwrap_or_default())
        })
        .is_some()
}
