//! Reads rows from a CSV or TSV file.

use std::collections::BTreeSet;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::table::{TableCell, TableFormat, TableRequest, invalid_table};
use anthill_contracts::job::table_source::RowFilter;

use super::columns::{find_header, is_headerless};
use super::{COLUMNS_MAX, TableResult, grid, too_wide_error};
use crate::parse::delimited::{DELIMITERS, declared_delimiter, detect_delimiter};
use crate::parse::header::SAMPLE_ROWS;

/// The separator for a single-column file. This byte never occurs in UTF-8.
const NO_SEPARATOR: u8 = 0xff;

/// Maximum number of bytes of a row to scan. A row this large exceeds the limit for a stored row, regardless
/// of its quoting.
const SCANNED_BYTES_MAX: usize = 2 << 20;

#[derive(Clone, Copy)]
struct CsvDialect {
    separator: u8,
    has_quotes: bool,
}

pub(super) fn read(name: &str, whole: &str, request: &TableRequest, filter: &RowFilter) -> TableResult {
    let declared = declared_delimiter(whole);
    let text = &whole[declared.map_or(0, |(_, length)| length)..];
    let is_tsv = TableFormat::of(name) == Some(TableFormat::Tsv);
    let guess = if is_tsv && declared.is_none() && text.contains('\t') {
        b'\t'
    } else {
        detect_delimiter(whole)
    };
    let separator = choose_separator(text, guess, declared.is_some(), request);
    let read = |has_quotes| {
        let mut empty = 0;
        let mut has_started = false;
        // With one column, an empty cell is a missing value whose row must keep its place.
        let rows = rows(
            text,
            CsvDialect {
                separator,
                has_quotes,
            },
        )
        .filter(|row| {
            let is_kept = has_text(row)
                || has_started
                    && separator == NO_SEPARATOR
                    && row.as_ref().is_ok_and(|cells| !cells.is_empty());
            has_started |= is_kept;
            empty += u64::from(!is_kept);
            is_kept
        });
        let mut table = grid::read(rows, request, filter, None)?.table;
        grid::note_left_out(&mut table, empty, "empty row");
        table
            .settings
            .extend((!has_quotes).then(|| "quotation marks read as text".to_owned()));
        Ok(table)
    };
    // Many programs write TSV or single-column files without any quoting.
    let mut table = read(true).or_else(|error: UserError| {
        let widths = rows(
            text,
            CsvDialect {
                separator,
                has_quotes: false,
            },
        )
        .filter(has_text)
        .flatten()
        .map(|row| row.len());
        if [b'\t', NO_SEPARATOR].contains(&separator) && widths.collect::<BTreeSet<_>>().len() == 1 {
            read(false)
        } else {
            Err(error)
        }
    })?;
    let header = &mut table.header;
    header.separator = Some(separator).filter(|separator| ![b'\t', NO_SEPARATOR].contains(separator));
    if is_tsv || separator == b'\t' {
        header.format = TableFormat::Tsv;
    }
    table.settings.insert(
        0,
        match separator {
            NO_SEPARATOR => "one column".to_owned(),
            b'\t' => "separated by tabs".to_owned(),
            _ => format!("separated by `{}`", char::from(separator)),
        },
    );
    Ok(table)
}

/// Returns the separator that yields the earliest header with several columns.
fn choose_separator(text: &str, guess: u8, is_declared: bool, request: &TableRequest) -> u8 {
    let sample = |separator| {
        rows(
            text,
            CsvDialect {
                separator,
                has_quotes: true,
            },
        )
        .filter(has_text)
        .take(SAMPLE_ROWS)
    };
    let rank = |separator| {
        let (header, range) = find_header(&sample(separator).flatten().collect::<Vec<_>>(), request).ok()?;
        Some((header.columns.len() == 1, range.start))
    };
    let is_regular = |separator| {
        let widths: BTreeSet<_> = sample(separator)
            .map(|row| row.map_or(0, |cells| cells.len()))
            .collect();
        widths.len() == 1 && widths.first() > Some(&1)
    };
    let is_single = rank(guess).is_some_and(|(is_single, _)| is_single);
    let has_hint = !is_headerless(request) && (!request.columns.is_empty() || request.header.is_some());
    let others = DELIMITERS
        .into_iter()
        .filter(|other| !is_declared && (has_hint || is_single && is_regular(*other)));
    let ranked = [guess]
        .into_iter()
        .chain(others)
        .filter_map(|separator| Some((rank(separator)?, separator)));
    match ranked.min_by_key(|(rank, _)| *rank) {
        Some(((true, _), _)) => NO_SEPARATOR,
        Some((_, separator)) => separator,
        None => guess,
    }
}

fn has_text(row: &Result<Vec<TableCell>, UserError>) -> bool {
    !row.as_ref()
        .is_ok_and(|cells| cells.iter().all(|cell| cell.text().trim().is_empty()))
}

fn rows(text: &str, dialect: CsvDialect) -> impl Iterator<Item = Result<Vec<TableCell>, UserError>> {
    let reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(dialect.separator)
        .quoting(dialect.has_quotes)
        .from_reader(text.as_bytes());
    let mut records = Some(reader.into_records());
    let checked = std::iter::from_fn(move || {
        let start = usize::try_from(records.as_ref()?.reader().position().byte()).ok()?;
        if let Err(error) = check_size(text[start..].trim_start_matches(['\r', '\n']), dialect) {
            records = None;
            return Some(Err(error));
        }
        Some(records.as_mut()?.next()?.map_err(invalid_table))
    });
    let parsed = checked.map(move |record| {
        let record = record?;
        let start = usize::try_from(record.position().map_or(0, csv::Position::byte)).map_err(invalid_table)?;
        let written = text[start..].trim_start_matches(['\r', '\n']);
        if dialect.has_quotes && !matches_source(&record, written) {
            let line = text[..text.len() - written.len()].lines().count() + 1;
            return Err(invalid_table(format!("line {line} has an unbalanced quotation mark: enclose the cell in `\"`, and double each `\"` in it")));
        }
        let cells: Vec<_> = record.iter().map(|cell| TableCell::Text(cell.to_owned())).collect();
        Ok((final_blank_lines(&text[..text.len() - written.len()]), cells))
    });
    // The parser passes over blank lines. Each becomes a row without cells, so that it is counted.
    parsed.flat_map(|row: Result<_, UserError>| {
        let blanks = row.as_ref().map_or(0, |(blanks, _)| *blanks);
        std::iter::repeat_with(|| Ok(Vec::new()))
            .take(blanks)
            .chain([row.map(|(_, cells)| cells)])
    })
}

/// Returns the number of blank lines at the end of a text.
fn final_blank_lines(text: &str) -> usize {
    let breaks = &text[text.trim_end_matches(['\r', '\n']).len()..];
    let line_end = if breaks.contains('\n') { '\n' } else { '\r' };
    breaks
        .matches(line_end)
        .count()
        .saturating_sub(usize::from(breaks.len() < text.len()))
}

/// Checks the size of the first row of a text, before the parser allocates memory for it.
fn check_size(text: &str, dialect: CsvDialect) -> Result<(), UserError> {
    let mut cells = 1;
    let mut is_quoted = false;
    // A quotation mark is only special at the start of a cell or inside a quoted one.
    let mut may_quote = true;
    for byte in text.bytes().take(SCANNED_BYTES_MAX) {
        match byte {
            b'"' if dialect.has_quotes && may_quote => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'\r' | b'\n' => return Ok(()),
            _ => {
                may_quote = byte == dialect.separator;
                cells += usize::from(may_quote);
                if cells > COLUMNS_MAX {
                    return Err(too_wide_error());
                }
            }
        }
    }
    if text.len() <= SCANNED_BYTES_MAX {
        return Ok(());
    }
    Err(invalid_table(format!(
        "the row `{}` exceeds {} MiB: shorten it, or close its quotation mark",
        format!("{text:.40}").escape_debug(),
        SCANNED_BYTES_MAX >> 20
    )))
}

/// Whether the source `text` starts with exactly the cells of `record`. This detects a stray quotation mark,
/// which makes the CSV parser silently drop the mark or join rows.
fn matches_source(record: &csv::StringRecord, text: &str) -> bool {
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
