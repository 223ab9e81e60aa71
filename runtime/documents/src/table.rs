//! Reads a file as the rows of a table job. Cells are never altered, and a file that could be misread is rejected.

use std::io::Read as _;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::document::{Encoding, SkipReason};
use anthill_contracts::job::table::{TableFormat, TableHeader, TableRequest, invalid_table};
use anthill_contracts::job::table_source::{LoadedTable, RowFilter};
use anthill_contracts::ports::extractor::Extractor;

use super::roots::{InputRoots, source_error};
use super::sniff::sniff;

mod columns;
mod doubts;
mod grid;
mod json;
mod separated;
mod workbook;

const FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// The signature of XLS files and of encrypted workbooks.
const COMPOUND_FILE: &[u8] = b"\xd0\xcf\x11\xe0";
const COLUMNS_MAX: usize = 2000;

type TableResult = Result<LoadedTable, UserError>;

pub(super) fn read(
    roots: &InputRoots,
    extractor: Option<&dyn Extractor>,
    request: &TableRequest,
    filter: &RowFilter,
) -> TableResult {
    let (name, (mut file, metadata)) = roots.open_only_file()?;
    if metadata.len() > FILE_BYTES_MAX {
        return Err(invalid_table(format!(
            "`{name}` exceeds {} MiB: split it",
            FILE_BYTES_MAX >> 20
        )));
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)
        .map_err(|error| source_error(&name, &error))?;
    let table = match extractor.filter(|_| bytes.starts_with(b"PK\x03\x04")) {
        Some(extractor) => workbook::read(extractor, bytes, request, filter),
        None if bytes.starts_with(COMPOUND_FILE) => {
            Err(unreadable("it has a password, or is in the XLS format"))
        }
        None if request.sheet.is_some() => Err(invalid_table("it is no XLSX file, so it has no sheets")),
        None => read_text(&name, bytes, request, filter),
    };
    table.map_err(|error| invalid_table(format!("{name}: {}", error.message)))
}

fn unreadable(why: &str) -> UserError {
    invalid_table(format!(
        "it cannot be read as a table ({why}): save it as XLSX, or as CSV or JSON Lines in UTF-8"
    ))
}

fn read_text(name: &str, bytes: Vec<u8>, request: &TableRequest, filter: &RowFilter) -> TableResult {
    let is_utf8 = str::from_utf8(&bytes).is_ok() && !bytes.iter().take(64).any(|byte| *byte == 0);
    let encoding = match &request.encoding {
        Some(label) => anthill_text::encoding::from_label(label)
            .ok_or_else(|| invalid_table(format!("unknown encoding `{label}`: save the file as UTF-8")))?,
        None if is_utf8 => Encoding::Utf8,
        None => detect_encoding(&bytes)?,
    };
    let is_utf8 = encoding == Encoding::Utf8;
    let whole = if is_utf8 {
        String::from_utf8(bytes).ok()
    } else {
        anthill_text::encoding::decode(&bytes, encoding)
    };
    let whole = whole.ok_or_else(|| {
        invalid_table(format!(
            "it is not valid {}: name another `--encoding`",
            encoding.name()
        ))
    })?;
    let text = whole.trim_start_matches('\u{feff}').trim_end_matches('\u{1a}');
    let is_separated = matches!(TableFormat::of(name), Some(TableFormat::Csv | TableFormat::Tsv))
        && !text.starts_with("{\"");
    let is_json = TableFormat::of(name) == Some(TableFormat::Jsonl)
        || !is_separated && text.trim_start().starts_with(['{', '[']);
    let mut table = match is_json {
        true if *filter != RowFilter::default() => {
            return Err(invalid_table(
                "`--skip-rows` applies only to CSV, TSV and XLSX: remove it",
            ));
        }
        true => json::read(name, text)?,
        false => separated::read(name, text, request, filter)?,
    };
    table.settings.insert(0, encoding.name().to_owned());
    let header = &mut table.header;
    require_columns(header, request)?;
    if request.encoding.is_none()
        && !matches!(encoding, Encoding::Utf8 | Encoding::Utf16Le | Encoding::Utf16Be)
    {
        let words: Vec<_> = text
            .split([' ', ',', ';', '\t', '\r', '\n'])
            .filter(|word| !word.is_ascii())
            .take(3)
            .collect();
        header.warnings.push(format!(
            "the encoding was guessed, and gives `{:.60}`; if that is wrong, set `--encoding`",
            words.join(" ")
        ));
    }
    header.needs_mark = !is_utf8 || whole.starts_with('\u{feff}');
    Ok(table)
}

fn detect_encoding(bytes: &[u8]) -> Result<Encoding, UserError> {
    sniff(bytes).map_err(|reason| match (reason, str::from_utf8(bytes)) {
        (SkipReason::UnknownEncoding, Err(error)) => invalid_table(format!(
            "line {} is not UTF-8, and the encoding is unknown: name it, as in `--encoding windows-1252`, or save the file as UTF-8",
            bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count()
        )),
        _ => unreadable(reason.description()),
    })
}

fn too_wide_error() -> UserError {
    invalid_table(format!("it has more than {COLUMNS_MAX} columns: remove some"))
}

fn require_columns(header: &TableHeader, request: &TableRequest) -> Result<(), UserError> {
    request
        .columns
        .iter()
        .try_for_each(|name| header.column(name).map(drop))
}

#[cfg(test)]
mod tests;
