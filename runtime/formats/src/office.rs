//! Office files: selects the reader by the container's content.

use std::io::Cursor;

use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::ExtractedText;

use self::package::Package;
use crate::kind;
use crate::limits::{ByteBudget, Result, damaged};

mod added_columns;
mod cells;
mod docx;
mod equation;
mod number;
mod numbering;
mod package;
mod pptx;
mod run;
mod sheet;
mod sheet_layout;
mod styles;
mod workbook;
mod xml;

pub(crate) use added_columns::{AddedColumns, SheetCell};
pub(crate) use cells::{read_cells, split_sheets};

#[cfg(test)]
pub(crate) mod tests;

pub(crate) fn read_package(path: &str, bytes: &[u8], budget: &mut ByteBudget) -> Result<ExtractedText> {
    let mut package = Package::open(bytes, budget)?;
    if package
        .read("mimetype")?
        .is_some_and(|name| name.starts_with(kind::ODS_TYPE))
    {
        return workbook::read_ods(&mut package);
    }
    let relationships = package.relationships("")?;
    let Some(main) = relationships.of_type("officeDocument").next() else {
        return Err(if kind::has_office_name(path) {
            SkipReason::Damaged
        } else {
            SkipReason::Binary
        });
    };
    let source = package.read_xml(main)?;
    match xml::root_name(&source)?.as_str() {
        "document" => docx::read(&mut package, main, &source, budget),
        "presentation" => pptx::read(&mut package, main, &source, budget),
        "workbook" => workbook::read_xlsx(&mut package),
        _ => Err(SkipReason::Damaged),
    }
}

pub(crate) fn read_compound(bytes: &[u8]) -> Result<ExtractedText> {
    let file = cfb::CompoundFile::open(Cursor::new(bytes)).map_err(damaged)?;
    let has = |names: &[&str]| names.iter().any(|name| file.is_stream(name));
    if has(&["EncryptedPackage"]) {
        Err(SkipReason::Encrypted)
    } else if has(&["WordDocument", "PowerPoint Document"]) {
        Err(SkipReason::OldFormat)
    } else if has(&["Workbook", "Book"]) {
        workbook::read_xls(bytes)
    } else {
        Err(SkipReason::Binary)
    }
}
