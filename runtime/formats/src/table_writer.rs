//! Writes a table as CSV, TSV, XLSX or JSON Lines. Text cells are written so that a spreadsheet treats them
//! as text.

use std::error::Error;

use anthill_contracts::fault::UserError;
use anthill_contracts::job::table::{TableCell, TableFormat, TableHeader, invalid_table};
use rust_xlsxwriter::{Format, Workbook};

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
}

enum TableFile {
    Separated(u8),
    Workbook(Box<Workbook>),
    Lines,
}

impl TableWriter {
    /// Starts a file with the columns `names`, in the same dialect as the input file that `header` describes.
    pub fn new(format: TableFormat, header: &TableHeader, names: Vec<String>) -> Result<Self, UserError> {
        let file = match format {
            TableFormat::Csv => TableFile::Separated(header.separator.unwrap_or(b',')),
            TableFormat::Tsv => TableFile::Separated(b'\t'),
            TableFormat::Jsonl => TableFile::Lines,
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
        };
        if format != TableFormat::Jsonl {
            writer.push(&first)?;
        }
        Ok(writer)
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
                .write_record(
                    cells
                        .iter()
                        .map(|cell| [if is_formula(cell.text()) { "'" } else { "" }, cell.text()].concat()),
                )?,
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
            TableFile::Workbook(workbook) => {
                let sheet = workbook.worksheet_from_index(0)?;
                for (column, cell) in (0..).zip(cells) {
                    match cell {
                        TableCell::Number { number, format, .. } => sheet.write_number_with_format(
                            self.rows,
                            column,
                            number.parse::<f64>()?,
                            &Format::new().set_num_format(format),
                        ),
                        TableCell::Json { json } if let Ok(truth) = json.parse() => {
                            sheet.write_boolean(self.rows, column, truth)
                        }
                        TableCell::Json { json }
                            if let Ok(number) = json.parse::<f64>()
                                && (json.len() <= DIGITS_MAX || number.fract() != 0.0) =>
                        {
                            sheet.write_number(self.rows, column, number)
                        }
                        _ => sheet.write_string(self.rows, column, cell.text()),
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
            TableFile::Workbook(mut workbook) => {
                let created = rust_xlsxwriter::ExcelDateTime::from_ymd(2000, 1, 1).map_err(invalid_table)?;
                workbook
                    .set_properties(&rust_xlsxwriter::DocProperties::new().set_creation_datetime(&created));
                workbook.save_to_buffer().map_err(invalid_table)
            }
        }
    }
}

/// Whether a spreadsheet would evaluate a CSV cell as a formula. A signed number is not a formula.
fn is_formula(text: &str) -> bool {
    let text = text.trim_start();
    let is_number = || {
        text.len() == 1
            || text.ends_with(|letter: char| letter.is_ascii_digit())
                && text.replace([',', '.'], "").parse::<f64>().is_ok()
    };
    text.starts_with(['=', '@']) || text.starts_with(['+', '-']) && !is_number()
}

/// Returns a cell's text without the apostrophe that escapes a formula.
pub fn unescape_formula(text: &str) -> &str {
    text.strip_prefix('\'')
        .filter(|rest| is_formula(rest))
        .unwrap_or(text)
}
