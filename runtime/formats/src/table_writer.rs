//! Writes a table as CSV, TSV, XLSX or JSON Lines. Text cells are written so that a spreadsheet treats them
//! as text.

use std::error::Error;

use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::table::{TableCell, TableFormat, TableHeader, invalid_table};
use anthill_contracts::job::table_source::AnswerPlacement;
#[cfg(feature = "documents")]
use rust_xlsxwriter::{Format, Workbook};

use crate::formula::is_formula;
#[cfg(feature = "documents")]
use crate::office::{AddedColumns, SheetCell};

/// The number of digits that a spreadsheet keeps.
const DIGITS_MAX: usize = 15;

/// A streaming writer for a table file.
pub struct TableWriter {
    file: TableFile,
    /// Output that has not been taken yet.
    bytes: Vec<u8>,
    format: TableFormat,
    names: Vec<String>,
    rows: u32,
    escaped: u64,
}

enum TableFile {
    Separated(u8),
    #[cfg(feature = "documents")]
    Workbook(Box<Workbook>),
    /// The input workbook, and the number of the table's columns that it already has.
    #[cfg(feature = "documents")]
    Input(AddedColumns, usize),
    Lines,
}

impl TableWriter {
    /// Starts a file with the columns `names`, in the same dialect as the input file that `header` describes.
    pub fn new(format: TableFormat, header: &TableHeader, names: Vec<String>) -> Result<Self, UserError> {
        let file = match format {
            TableFormat::Csv => TableFile::Separated(header.separator.unwrap_or(b',')),
            TableFormat::Tsv => TableFile::Separated(b'\t'),
            TableFormat::Jsonl => TableFile::Lines,
            #[cfg(not(feature = "documents"))]
            TableFormat::Xlsx => {
                let message =
                    "writing XLSX needs the Cargo feature `documents`, and anthill was built without it";
                return Err(UserError::new(
                    &anthill_contracts::codes::FEATURE_MISSING,
                    message,
                ));
            }
            #[cfg(feature = "documents")]
            TableFormat::Xlsx => {
                let mut workbook = Workbook::new();
                // Constant-memory mode needs a temporary file, so fall back to an in-memory sheet.
                if workbook.add_worksheet_with_constant_memory().is_err() {
                    workbook.add_worksheet();
                }
                TableFile::Workbook(Box::new(workbook))
            }
        };
        let first: Vec<TableCell> = names.iter().cloned().map(TableCell::Text).collect();
        let has_mark = header.needs_mark && matches!(file, TableFile::Separated(_));
        let mut writer = Self {
            bytes: if has_mark { "\u{feff}".into() } else { Vec::new() },
            file,
            format,
            names,
            rows: 0,
            escaped: 0,
        };
        if format != TableFormat::Jsonl {
            writer.push(&first)?;
        }
        Ok(writer)
    }

    /// Starts a copy of the input workbook, to which the columns after those of `header` are added.
    #[cfg(feature = "documents")]
    pub fn for_input_workbook(
        file: Blob,
        placement: AnswerPlacement,
        header: &TableHeader,
        names: Vec<String>,
    ) -> Self {
        let inputs = header.columns.len();
        // The names in a formatted table must differ in more than case. Names are trimmed when they are read.
        let is_taken = |name: &str| {
            header
                .columns
                .iter()
                .any(|column| column.name.to_lowercase() == name.to_lowercase())
        };
        let added = names
            .iter()
            .skip(inputs)
            .map(|name| [name.as_str(), if is_taken(name) { " " } else { "" }].concat())
            .collect();
        Self {
            file: TableFile::Input(AddedColumns::new(file, placement, added), inputs),
            bytes: Vec::new(),
            format: TableFormat::Xlsx,
            names,
            rows: 1,
            escaped: 0,
        }
    }

    /// Returns the number of cells that got an apostrophe, because a spreadsheet would run them as formulas.
    pub const fn escaped_cells(&self) -> u64 {
        self.escaped
    }

    pub fn push(&mut self, cells: &[TableCell]) -> Result<(), UserError> {
        self.write(cells).map_err(|error| {
            invalid_table(format!(
                "row {} needs another format than {}: {error}",
                self.rows,
                self.format.as_str()
            ))
        })?;
        self.rows += 1;
        Ok(())
    }

    fn write(&mut self, cells: &[TableCell]) -> Result<(), Box<dyn Error>> {
        let file = &mut self.bytes;
        match &mut self.file {
            TableFile::Separated(separator) => csv::WriterBuilder::new()
                .delimiter(*separator)
                .buffer_capacity(256)
                .from_writer(file)
                .write_record(cells.iter().map(|cell| {
                    let needs_escape = is_formula(cell.text());
                    self.escaped += u64::from(needs_escape);
                    [if needs_escape { "'" } else { "" }, cell.text()].concat()
                }))?,
            #[cfg(feature = "documents")]
            TableFile::Input(columns, inputs) => columns.push(cells.iter().skip(*inputs).map(sheet_cell))?,
            TableFile::Lines => {
                let present = self
                    .names
                    .iter()
                    .zip(cells)
                    .filter(|(_, cell)| **cell != TableCell::Missing);
                for (position, (name, cell)) in present.enumerate() {
                    file.push(if position == 0 { b'{' } else { b',' });
                    serde_json::to_writer(&mut *file, name)?;
                    file.push(b':');
                    match cell {
                        TableCell::Json { json } => {
                            file.extend(json.bytes().filter(|byte| !matches!(byte, b'\r' | b'\n')));
                        }
                        TableCell::Number { text, number, .. } if text == number => {
                            file.extend(number.bytes());
                        }
                        _ => serde_json::to_writer(&mut *file, cell.text())?,
                    }
                }
                file.extend(b"}\n");
            }
            #[cfg(feature = "documents")]
            TableFile::Workbook(workbook) => {
                let sheet = workbook.worksheet_from_index(0)?;
                for (column, cell) in (0..).zip(cells) {
                    match (cell, sheet_cell(cell)) {
                        (TableCell::Number { number, format, .. }, _) => sheet.write_number_with_format(
                            self.rows,
                            column,
                            number.parse::<f64>()?,
                            &number_format(format),
                        ),
                        (_, SheetCell::Boolean(truth)) => sheet.write_boolean(self.rows, column, truth),
                        (_, SheetCell::Number(number)) => sheet.write_number(self.rows, column, number),
                        (_, SheetCell::Text(text)) => sheet.write_string(self.rows, column, text),
                    }?;
                }
            }
        }
        Ok(())
    }

    /// Takes the output that is complete so far.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.bytes)
    }

    /// Returns the rest of the file. The same rows give the same bytes.
    pub fn finish(self) -> Result<Vec<u8>, UserError> {
        match self.file {
            TableFile::Separated(_) | TableFile::Lines => Ok(self.bytes),
            #[cfg(feature = "documents")]
            TableFile::Input(columns, _) => columns.finish().map_err(|error| {
                invalid_table(format!(
                    "cannot add columns to the workbook ({error}): choose another `--format`"
                ))
            }),
            #[cfg(feature = "documents")]
            TableFile::Workbook(mut workbook) => {
                let created = rust_xlsxwriter::ExcelDateTime::from_ymd(2000, 1, 1).map_err(invalid_table)?;
                workbook
                    .set_properties(&rust_xlsxwriter::DocProperties::new().set_creation_datetime(&created));
                workbook.save_to_buffer().map_err(invalid_table)
            }
        }
    }
}

#[cfg(feature = "documents")]
fn sheet_cell(cell: &TableCell) -> SheetCell<'_> {
    match cell {
        TableCell::Json { json } if let Ok(truth) = json.parse() => SheetCell::Boolean(truth),
        TableCell::Json { json }
            if let Ok(number) = json.parse::<f64>()
                && number.is_finite()
                && (json.len() <= DIGITS_MAX || number.fract() != 0.0) =>
        {
            SheetCell::Number(number)
        }
        _ => SheetCell::Text(cell.text()),
    }
}

/// Returns the format with this code. The built-in formats of dates follow the reader's locale, unlike their codes.
#[cfg(feature = "documents")]
fn number_format(code: &str) -> Format {
    match code {
        "mm-dd-yy" => Format::new().set_num_format_index(14),
        "m/d/yy h:mm" => Format::new().set_num_format_index(22),
        _ => Format::new().set_num_format(code),
    }
}
