//! Tables read from files: their columns, and their rows in batches.

use std::path::Path;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::codes;
use crate::digest::Blob;
use crate::fault::UserError;

/// Maximum number of rows in a batch. A batch also ends when it reaches `BATCH_BYTES`.
pub const BATCH_ROWS: u64 = 1000;
const BATCH_BYTES: usize = 2 * 1024 * 1024;

const ROW_BYTES_MAX: usize = 1024 * 1024;
const BYTES_MAX: usize = 512 * 1024 * 1024;

/// Returns the error for an invalid table.
pub fn invalid_table(message: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::TABLE_INVALID, message)
}

/// Returns a warning if `path` is a table that the job would read as a document.
pub fn chunk_warning(path: &str) -> Option<String> {
    TableFormat::of(path).map(|_| format!("the table `{path}` is read in chunks, with one answer for each; for one answer for each row, use `--rows`, or `rows` in the job"))
}

/// The file format of a table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TableFormat {
    /// Comma-separated values, or values with another separator.
    #[default]
    Csv,
    /// Tab-separated values.
    Tsv,
    /// An Excel workbook.
    Xlsx,
    /// JSON Lines.
    Jsonl,
}

impl TableFormat {
    pub const ALL: [Self; 4] = [Self::Csv, Self::Tsv, Self::Xlsx, Self::Jsonl];

    /// Returns the format's file extension.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Csv => "csv",
            Self::Tsv => "tsv",
            Self::Xlsx => "xlsx",
            Self::Jsonl => "jsonl",
        }
    }

    /// Returns the format indicated by a file's extension.
    pub fn of(path: impl AsRef<Path>) -> Option<Self> {
        path.as_ref().extension()?.to_str()?.parse().ok()
    }
}

impl FromStr for TableFormat {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|format| text.eq_ignore_ascii_case(format.as_str()))
            .ok_or("expected csv, tsv, xlsx or jsonl")
    }
}

/// A table cell, with everything needed to write it back unchanged.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(rename = "Cell")]
pub enum TableCell {
    /// Text.
    Text(String),
    /// A JSON value other than a string.
    Json {
        /// The value as it was written.
        json: String,
    },
    /// A number or date in a workbook.
    Number {
        /// The displayed text.
        text: String,
        /// The value as a decimal string, since JSON parsers may round numbers.
        number: String,
        /// The number format.
        format: String,
    },
    /// A key that a JSON object lacks.
    #[default]
    Missing,
}

impl TableCell {
    /// Returns the cell's text, which is empty for a null or missing value. Python writes the latter as `NaN`.
    pub fn text(&self) -> &str {
        match self {
            Self::Json { json } if json == "null" || json == "NaN" => "",
            Self::Text(text) | Self::Json { json: text } | Self::Number { text, .. } => text,
            Self::Missing => "",
        }
    }

    /// Returns the value that is passed to an agent. A JSON cell is passed as text if parsing it would round a number.
    pub fn value(&self) -> Value {
        let is_exact = |json: &str| {
            json.split(|letter: char| !letter.is_ascii_digit())
                .all(|digits| digits.len() < 19 || digits.parse::<i64>().is_ok())
        };
        match self {
            Self::Missing => Value::Null,
            Self::Json { json } if json == "NaN" => Value::Null,
            Self::Json { json } if is_exact(json) => {
                serde_json::from_str(json).unwrap_or_else(|_| json.as_str().into())
            }
            _ => self.text().into(),
        }
    }

    /// Whether `other`, written by a person or a spreadsheet, has the same value as this cell. Ignores case,
    /// surrounding whitespace and the formatting of JSON values.
    pub fn agrees_with(&self, other: &Self) -> bool {
        let [own, theirs] = [self, other].map(|cell| cell.text().trim().to_lowercase());
        if let Self::Number { number, .. } = other
            && own.parse::<f64>() == number.parse()
        {
            return true;
        }
        let json = |text: &str| serde_json::from_str::<Value>(text).ok();
        own == theirs
            || matches!(self, Self::Json { .. })
                && match json(&own) {
                    Some(Value::Bool(truth)) => {
                        if truth { ["yes", "1"] } else { ["no", "0"] }.contains(&theirs.as_str())
                    }
                    // The comma in `1,000` separates thousands, so it is not the integer 1.
                    Some(Value::Number(number)) if !number.is_f64() && theirs.ends_with(",000") => false,
                    Some(Value::Number(_))
                        if let (Ok(own), Ok(theirs)) = (own.parse::<i128>(), theirs.parse::<i128>()) =>
                    {
                        own == theirs
                    }
                    Some(Value::Number(number)) => number.as_f64() == theirs.replace(',', ".").parse().ok(),
                    value => value.is_some() && value == json(&theirs),
                }
    }
}

impl From<Value> for TableCell {
    fn from(value: Value) -> Self {
        match value {
            Value::String(text) => Self::Text(text),
            value => Self::Json {
                json: value.to_string(),
            },
        }
    }
}

/// A table row: its number among the data rows, starting at 1, and its cells.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TableRow(pub u64, pub Vec<TableCell>);

impl TableRow {
    /// Parses the rows of a batch.
    pub fn all_in(batch: &Blob) -> Result<Vec<Self>, UserError> {
        let rows = serde_json::Deserializer::from_slice(batch.bytes()).into_iter();
        rows.collect::<Result<_, _>>()
            .map_err(|error| UserError::new(&codes::DATA_CORRUPT, error))
    }

    /// Returns the cell in `column`, or [`TableCell::Missing`] if the row is shorter.
    pub fn cell(&self, column: usize) -> &TableCell {
        self.1.get(column).unwrap_or(&TableCell::Missing)
    }
}

/// A column of a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Column {
    /// The column's name, unique within the table.
    pub name: String,
    /// The header text. Two header rows are joined by a space.
    pub heading: String,
}

/// The columns of a table, and the format of its file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TableHeader {
    /// The columns.
    pub columns: Vec<Column>,
    /// Warnings about guesses that were needed to read the table.
    pub warnings: Vec<String>,
    /// The format.
    pub format: TableFormat,
    /// The separator, if it is a CSV file.
    pub separator: Option<u8>,
    /// Whether CSV output needs a byte order mark, so that the application that wrote the input can read it.
    pub needs_mark: bool,
}

impl TableHeader {
    /// Returns the position of the column with this name or heading. An exact match is preferred; otherwise case,
    /// whitespace and underscores are ignored. Fails if no column or several columns match.
    pub fn column(&self, name: &str) -> Result<usize, UserError> {
        let forms: [fn(&str) -> String; 2] = [str::to_owned, |text| {
            text.to_lowercase()
                .replace(|letter: char| letter.is_whitespace() || letter == '_', "")
        }];
        for form in forms {
            let mut found = self
                .columns
                .iter()
                .enumerate()
                .filter(|(_, column)| [form(&column.name), form(&column.heading)].contains(&form(name)));
            match (found.next(), found.next()) {
                (Some((position, _)), None) => return Ok(position),
                (Some(_), Some(_)) => {
                    return Err(invalid_table(format!(
                        "several columns are named `{name}`: rename all but one"
                    )));
                }
                _ => {}
            }
        }
        let names: Vec<_> = self
            .columns
            .iter()
            .map(|column| format!("`{:.40}`", column.name))
            .collect();
        Err(invalid_table(format!(
            "the table has no column `{name}`; its columns are {:.1000}",
            names.join(", ")
        )))
    }
}

/// Criteria for finding and reading a table in a file.
#[derive(Debug, Clone, Default)]
pub struct TableRequest {
    /// The columns that the table must have.
    pub columns: Vec<String>,
    /// The sheet, if the file is a workbook.
    pub sheet: Option<String>,
    /// The header rows, as `N` or `N-M`, or `none`.
    pub header: Option<String>,
    /// The name of the file's encoding.
    pub encoding: Option<String>,
    /// Whether the agent is shown all columns, and not only `columns`.
    pub shows_all: bool,
}

/// Collects rows into batches. Each batch is a blob with one line of JSON per row.
#[derive(Debug, Default)]
pub struct BatchBuilder {
    full: Vec<Blob>,
    open: Vec<u8>,
    bytes: usize,
    /// Number of rows added so far.
    pub rows: u64,
}

impl BatchBuilder {
    /// Adds a row. Fails if the row or the whole table exceeds its size limit.
    pub fn push(&mut self, row: &TableRow) -> Result<(), UserError> {
        let before = self.open.len();
        serde_json::to_writer(&mut self.open, row).map_err(invalid_table)?;
        self.open.push(b'\n');
        self.rows += 1;
        self.bytes += self.open.len() - before;
        if self.open.len() - before > ROW_BYTES_MAX {
            return Err(invalid_table(format!(
                "row {} exceeds {ROW_BYTES_MAX} bytes: shorten it",
                row.0
            )));
        }
        if self.bytes > BYTES_MAX {
            return Err(invalid_table(format!(
                "the rows exceed {BYTES_MAX} bytes: split the table"
            )));
        }
        if self.rows.is_multiple_of(BATCH_ROWS) || self.open.len() >= BATCH_BYTES {
            self.full.push(Blob::new(self.open.clone()));
            self.open.clear();
        }
        Ok(())
    }

    /// Returns all batches, including a final partial one.
    pub fn finish(mut self) -> Vec<Blob> {
        self.full
            .extend((!self.open.is_empty()).then(|| Blob::new(self.open)));
        self.full
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{BatchBuilder as Batches, TableCell as Cell, invalid_table as invalid};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_agree_only_in_all_digits() {
        let cell = TableCell::from(Value::from(1_234_567_890_123_456_789_i64));
        let agrees = |text: &str| cell.agrees_with(&TableCell::Text(text.to_owned()));
        assert!(agrees("01234567890123456789"));
        assert!(!agrees("1234567890123456788"));
    }
}
